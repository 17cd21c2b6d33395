//! Derives what `expect reconciled` requires from two runs of the same scenario without its faults.
//! That comparison is the idea of Sieve (Sun et al., OSDI 2022).

use std::collections::VecDeque;
use std::time::Duration;

use detsim_language::ast::{Action, Expect, Line, StartAction, Statement, Target};
use detsim_language::value::Settings;
use detsim_language::{Script, apps};
use detsim_record::Observed;

use super::expected::Expected;
use super::scope::Scope;

/// In the two runs, a step is over when nothing has changed for this long. The shorter time outlasts a
/// requeue after 30 s. The longer one shows what a controller does every minute, and what depends on
/// the time.
const QUIET: [Duration; 2] = [Duration::from_secs(35), Duration::from_secs(70)];

/// A scenario without its faults. Scenarios that differ only in their faults have the same statements.
#[derive(Debug)]
pub struct WithoutFaults {
    /// Its statements, with exactly one `expect reconciled` after each step.
    statements: Vec<Statement>,
    /// For each `expect reconciled` of the scenario, the number of the one that stands for it here.
    checks: Vec<usize>,
}

/// The objects after each step of a scenario without faults.
#[derive(Debug)]
pub struct Learned {
    statements: Vec<Statement>,
    steps: Vec<Expected>,
    /// Why the runs did not get past the last of those steps, if they failed.
    failure: Option<String>,
}

/// What each `expect reconciled` of a run requires.
#[derive(Debug, Default)]
pub struct Reference {
    checks: VecDeque<Expected>,
    failure: Option<String>,
}

impl WithoutFaults {
    /// `None` if a scenario has no `expect reconciled`.
    pub fn of(script: &Script) -> Option<WithoutFaults> {
        let reconciled = Statement::Expect(Expect::Reconciled);
        let last = script.steps().iter().rposition(|step| *step.statement == reconciled)?;
        let is_app_that = |target: &Target, test: fn(&Settings) -> bool| {
            script.has(|statement| {
                matches!((statement, target), (Statement::App { name, settings }, Target::Name(own)) if name == own && test(settings))
            })
        };
        let is_controller = |target: &Target| is_app_that(target, apps::is_controller);
        let is_app = |target: &Target| {
            is_app_that(target, |it| !it.has("kubernetes") && !it.has("built-in"))
        };
        let is_shared = script.has(|statement| *statement == Statement::Reseed);
        let (mut statements, mut checks) = (Vec::new(), Vec::new());
        // The setup ends with the start of a controller. From then on, each program starts once.
        let mut started: Option<Vec<Target>> = None;
        for statement in script.statements().take(last + 1) {
            let start = match statement.action() {
                Some(Action::Start(start)) => Some(start),
                _ => None,
            };
            if started.is_none() && start.is_some_and(|it| it.targets.iter().any(is_controller)) {
                let has_reseeded = statements.contains(&Statement::Reseed);
                statements.extend((is_shared && !has_reseeded).then_some(Statement::Reseed));
                started = Some(Vec::new());
            }
            match (statement, start, &mut started) {
                (Statement::Seed(_) | Statement::From(_) | Statement::Nemesis(_), ..) => {}
                (Statement::Expect(Expect::Reconciled), ..) => {
                    statements.extend(
                        (statements.last() != Some(&reconciled)).then(|| reconciled.clone()),
                    );
                    checks.push(statements.iter().filter(|it| **it == reconciled).count() - 1);
                }
                (_, Some(start), Some(started)) => {
                    let new = Vec::from_iter(
                        start
                            .targets
                            .iter()
                            .filter(|it| is_app(it) && !started.contains(it))
                            .cloned(),
                    );
                    // The user waits for the controller before each step.
                    let is_step = !new.is_empty() && !new.iter().any(is_controller);
                    statements.extend(
                        (is_step && statements.last() != Some(&reconciled))
                            .then(|| reconciled.clone()),
                    );
                    started.extend(new.clone());
                    statements.extend(
                        (!new.is_empty())
                            .then(|| Statement::Do(Action::Start(StartAction::plain(new)))),
                    );
                }
                (_, _, Some(_)) | (Statement::At(..), ..) => {}
                (Statement::Do(action), None, None)
                    if !crate::faults::faults_of(action).is_empty() => {}
                (_, _, None) => statements.push(statement.clone()),
            }
        }
        Some(WithoutFaults { statements, checks })
    }

    /// The scripts of the two runs. The first shares its start with the scenario. The second begins later,
    /// and with its own seed, because the API server draws all generated names from its time of start.
    pub fn scripts(&self) -> [Script; 2] {
        let [first, mut second] = QUIET.map(|time| {
            let lines = self.statements.iter().map(|statement| match statement {
                Statement::Expect(Expect::Reconciled) => {
                    Statement::StandIn { time, is_quiet: true }
                }
                other => other.clone(),
            });
            let check = Statement::Check { checkers: Vec::new() };
            Script { lines: lines.chain([check]).map(Line::from).collect() }.lenient()
        });
        second.lines.retain(|line| line.statement != Some(Statement::Reseed));
        let is_action = |line: &Line| matches!(line.statement, Some(Statement::Do(_)));
        [first, second.with_above(Statement::Wait(Duration::from_secs(1)), is_action)]
    }

    /// Derives the objects from the runs of [`Self::scripts`]. A `failure` is a clause that says why
    /// they are no reference.
    pub fn learn(&self, runs: [&Observed; 2], failure: Option<String>) -> Learned {
        let scope = Scope::of(&self.scripts()[0]);
        let [one, other] = runs.map(|run| {
            let reads = run.execution.reconciled.iter().filter(|_| failure.is_none());
            Vec::from_iter(reads.map(|read| scope.objects(run.history.registry_read(*read))))
        });
        let mut earlier: [&[_]; 2] = [&[], &[]];
        let steps = one.iter().zip(&other).map(|(one, other)| {
            Expected::learn(&scope, [one, other], std::mem::replace(&mut earlier, [one, other]))
        });
        Learned { statements: self.statements.clone(), steps: steps.collect(), failure }
    }

    /// The reference for the scenario, if the `learned` runs began with all its statements.
    pub fn reference(&self, learned: &Learned) -> Option<Reference> {
        let is_longer =
            learned.failure.is_none() && learned.statements.starts_with(&self.statements);
        if !is_longer && learned.statements != self.statements {
            return None;
        }
        let checks = self.checks.iter().enumerate().map_while(|(index, step)| {
            let expected = learned.steps.get(*step)?;
            Some(if self.checks[..index].contains(step) {
                expected.repeated()
            } else {
                expected.clone()
            })
        });
        Some(Reference { checks: checks.collect(), failure: learned.failure.clone() })
    }
}

impl Reference {
    /// What the next `expect reconciled` requires, if that is known.
    pub(crate) fn next(&mut self) -> Option<Expected> {
        self.checks.pop_front()
    }

    /// A clause that says why it is not known.
    pub(crate) fn why_missing(&self) -> &str {
        self.failure.as_deref().unwrap_or("only the command `detsim` makes the runs without faults")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::Registry;

    fn without_faults(steps: &str) -> WithoutFaults {
        let setup = "cluster n1\napp api cmd=x kubernetes restart=1s\napp a1 cmd=x restart=1s\n\
            app s cmd=x step\nstart all\nstart api\nwait 3s\nstart a1\nexpect reconciled\n";
        WithoutFaults::of(&Registry::BUILT_IN.parse("", &format!("{setup}{steps}")).unwrap())
            .unwrap()
    }

    #[test]
    fn scenarios_that_differ_only_in_their_faults_share_their_runs_without_faults() {
        let plain = without_faults("reseed\nstart s\nexpect reconciled");
        let [first, second] = plain.scripts().map(|script| script.to_string());
        assert!(
            first.contains("wait 3s\nreseed\nstart a1\nstand-in 35s quiet\nstart s\n"),
            "{first}"
        );
        assert!(second.contains("wait 1s\nstart all\nstart api\nwait 3s\nstart a1\n"), "{second}");
        for (steps, checks) in [
            (
                "kill a1\nreseed\nat 1s start s\nrun 9s\nstart a1 api s\nexpect reconciled",
                &[0, 1][..],
            ),
            (
                "reseed\nstart s\nexpect reconciled\nintercept a1 lag=all\nheal\nexpect reconciled",
                &[0, 1, 1],
            ),
        ] {
            let faulty = without_faults(steps);
            assert_eq!((&faulty.statements, &faulty.checks[..]), (&plain.statements, checks));
        }
    }
}
