//! Decides what a sweep runs next: a fresh seed, or a branch of an earlier run. This module runs
//! nothing.
//!
//! A branch crashes a member within a rare disk job, such as the first commit after an installed
//! snapshot, and ends soon after. Random faults seldom hit so short a window.
//!
//! The choice depends on measured CPU time, so two sweeps take different branches. Each branch is a
//! complete scenario, which replays like any other.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::ops::Range;
use std::time::Duration;

use detsim_kernel::seed::{Draw, Streams};

use detsim_language::ast::{Action, Branch, Line, Statement, Target};
use detsim_language::fault::{CrashPoint, CrashTrigger, Side};
use detsim_language::value::{Settings, Value};
use detsim_record::{DiskTransition, RunRecord, Time, Verdict};

use super::{Drawn, Swarm};

/// How long a run continues after its branch: long enough for the member to start again.
const HORIZON: Duration = Duration::from_secs(1);
/// How long the crashed member stays down.
const DOWN: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(300));
/// The feature of a scenario whose members cannot survive a power loss.
const NO_SYNCS: &str = "flag unsafe-no-fsync=true";
/// How many moments are kept for each kind of transition.
const ORIGINS_MAX: usize = 32;

/// A run to be done.
#[derive(Clone, Debug, PartialEq)]
pub struct Trial {
    /// Its seed.
    pub seed: u64,
    /// Its scenario.
    pub drawn: Drawn,
    /// The number of the branch; 0 for a fresh seed.
    pub branch: u64,
    /// The name of the transition at which it branches.
    pub transition: Option<String>,
}

impl Trial {
    /// A seed's own scenario.
    pub fn fresh(seed: u64, swarm: &Swarm) -> Trial {
        Trial { seed, drawn: swarm.draw(seed), branch: 0, transition: None }
    }
}

/// A moment to branch from.
struct Origin {
    seed: u64,
    drawn: Drawn,
    /// The index of the line that is its fault phase, and when that began.
    phase: (usize, Time),
    transition: DiskTransition,
    /// The name of the member that makes the transition.
    member: String,
    /// The CPU time of its latest branch; an estimate before the first.
    cpu_ns: u64,
    branches: u64,
}

impl Origin {
    /// Lower is better: cheap, and little tried.
    fn price(&self) -> u64 {
        self.cpu_ns * (self.branches + 1)
    }

    /// The run up to this moment, a crash at one of the job's operations, and a short rest.
    fn branch(&self, number: u64) -> Trial {
        let mut stream = Streams::new(self.seed).stream(&format!("branch/{number}"));
        let crash_point = CrashPoint {
            names_only: false,
            side: *stream.pick(&[Side::Before, Side::Within, Side::After]),
            occasion: CrashTrigger::Disk,
            count: stream.within(1..=self.transition.operations) as u32,
            power: stream.below(2) == 0 && !self.drawn.features.iter().any(|it| it == NO_SYNCS),
            back: Some(stream.duration(DOWN.0, DOWN.1)),
        };
        // A nanosecond early, because a script acts after the world's events of the same instant.
        let at = self.transition.at.since(Time(1));
        let crash = Action::KillAt(vec![Target::Name(self.member.clone())], Some(crash_point));
        let until = Settings(vec![("until".to_owned(), Value::Duration(at + HORIZON))]);
        let mut script = self.drawn.script.clone();
        let (line, began) = self.phase;
        let statement = Some(Statement::At(at - began.since(Time::ZERO), crash));
        script.lines.insert(line, Line { statement, ..Line::default() });
        let script = (script.before_cluster(Statement::Option(until)))
            .before_cluster(Statement::From(Branch { at, number, of: Vec::new() }));
        let name = self.transition.name.clone();
        let features = [&self.drawn.features[..], &[format!("branch at {name}")]].concat();
        let drawn = Drawn { script, features, profiles: Vec::new(), ..self.drawn };
        Trial { seed: self.seed, drawn, branch: number, transition: Some(name) }
    }
}

/// The moments of one kind of transition. All kinds get the same time, however rare they are.
#[derive(Default)]
struct TransitionKind {
    origins: Vec<Origin>,
    /// The CPU time of its branches.
    cpu_ns: u64,
}

impl TransitionKind {
    fn keep(&mut self, origin: Origin) {
        self.origins.push(origin);
        self.origins.sort_by_key(Origin::price);
        self.origins.truncate(ORIGINS_MAX);
    }

    fn observe(&mut self, branch: &RunRecord) {
        self.cpu_ns += branch.cpu_ns;
        let Some(index) = self.origins.iter().position(|it| it.seed == branch.seed) else { return };
        match branch.verdict {
            Verdict::Passed => self.origins[index].cpu_ns = branch.cpu_ns,
            // More branches would mostly repeat the failure.
            _ => _ = self.origins.remove(index),
        }
    }
}

/// A sweep's runs, as an iterator that ends with the seeds.
pub struct Explorer<S: Iterator<Item = u64>> {
    seeds: Peekable<S>,
    swarm: Swarm,
    share_per_10k: u32,
    /// By the name of the transition.
    kinds: BTreeMap<String, TransitionKind>,

    branches: u64,
    /// The CPU time of all finished runs, and of the branches among them.
    cpu_ns: u64,
    spent_ns: u64,
}

impl<S: Iterator<Item = u64>> Explorer<S> {
    /// Spends `share_per_10k` of the CPU time on branches, which must be less than all of it.
    pub fn new(seeds: S, swarm: Swarm, share_per_10k: u32) -> Explorer<S> {
        assert!(share_per_10k < 10_000, "the seeds would never end");
        let seeds = seeds.peekable();
        let kinds = BTreeMap::new();
        Explorer { seeds, swarm, share_per_10k, kinds, branches: 0, cpu_ns: 0, spent_ns: 0 }
    }

    /// Takes note of a finished run.
    pub fn observe(&mut self, trial: &Trial, run: &RunRecord) {
        self.cpu_ns += run.cpu_ns;
        self.spent_ns += if trial.branch > 0 { run.cpu_ns } else { 0 };
        if let Some(name) = &trial.transition {
            self.kinds.get_mut(name).expect("kinds stay").observe(run);
        } else if self.share_per_10k > 0 && run.verdict == Verdict::Passed {
            for origin in origins(trial, run) {
                self.kinds.entry(origin.transition.name.clone()).or_default().keep(origin);
            }
        }
    }

    fn branch(&mut self) -> Option<Trial> {
        let spent_ns = u128::from(self.spent_ns);
        if spent_ns * 10_000 >= u128::from(self.cpu_ns) * u128::from(self.share_per_10k) {
            return None;
        }

        let kinds = self.kinds.values_mut().filter(|kind| !kind.origins.is_empty());
        let kind = kinds.min_by_key(|kind| kind.cpu_ns)?;
        let origin = kind.origins.iter_mut().min_by_key(|origin| origin.price())?;
        origin.branches += 1;
        self.branches += 1;
        Some(origin.branch(self.branches))
    }
}

impl<S: Iterator<Item = u64>> Iterator for Explorer<S> {
    type Item = Trial;

    fn next(&mut self) -> Option<Trial> {
        self.seeds.peek()?;
        self.branch().or_else(|| Some(Trial::fresh(self.seeds.next()?, &self.swarm)))
    }
}

/// A run's first transition of each kind, within its fault phase and after the cluster's first
/// start, which crash enumeration covers. Other statements may rely on members being up.
fn origins(trial: &Trial, run: &RunRecord) -> Vec<Origin> {
    let ready = run.internals.ready.first().map_or(Time::NEVER, |ready| ready.at);
    let Some((line, phase)) = fault_phase(&trial.drawn, run) else { return Vec::new() };
    let during = ready.max(Time(phase.start.0 + 1))..phase.end;
    let mut names = BTreeSet::new();
    let transitions = run.internals.transitions.iter();
    let firsts = transitions.filter(|it| during.contains(&it.at) && names.insert(&it.name));
    let origin = |transition: &DiskTransition| {
        let lasts_ns = u128::from(transition.at.after(HORIZON * 2).0);
        Origin {
            seed: trial.seed,
            drawn: trial.drawn.clone(),
            phase: (line, phase.start),
            transition: transition.clone(),
            member: run.history.members[transition.member].0.clone(),
            cpu_ns: (u128::from(run.cpu_ns) * lasts_ns / u128::from(run.simulated_ns)) as u64,
            branches: 0,
        }
    };
    firsts.map(origin).collect()
}

/// The index of the line that is a scenario's fault phase, and its time in a run.
fn fault_phase(drawn: &Drawn, run: &RunRecord) -> Option<(usize, Range<Time>)> {
    let runs =
        drawn.script.lines.iter().enumerate().filter_map(|(index, line)| match line.statement {
            Some(Statement::Run(length)) => Some((index, length)),
            _ => None,
        });
    let ((line, length), began) = runs.zip(&run.execution.runs).nth(drawn.fault_phase?)?;
    Some((line, *began..began.after(length)))
}

#[cfg(test)]
mod tests {
    use detsim_harness::run::Registry;
    use detsim_record::{MemberIndex, MemberName, Ready};

    use super::*;
    use crate::swarm::tests::simulated;

    /// A run with transitions of these names, one per 100 ms.
    fn made_up(seed: u64, cpu_ns: u64, names: &[&str]) -> RunRecord {
        let mut run = RunRecord { cpu_ns, simulated_ns: 2_000_000_000, ..RunRecord::of("", seed) };
        run.verdict = Verdict::Passed;
        run.execution.runs = vec![Time::ZERO; 20];
        run.history.members.push(MemberName("n1".to_owned()));
        run.internals.ready.push(Ready { at: Time(1), member: MemberIndex(0) });
        for (nth, name) in (1..).zip(names) {
            let at = Time(nth * 100_000_000);
            let name = (*name).to_owned();
            run.internals.transitions.push(DiskTransition {
                at,
                member: MemberIndex(0),
                name,
                operations: 3,
            });
        }
        run
    }

    /// The branches of a sweep of 61 seeds.
    fn branches(share: u32, run: fn(&Trial) -> RunRecord) -> Vec<Trial> {
        let mut explorer = Explorer::new(1..=61, simulated(), share);
        let mut branches = Vec::new();
        let script = Registry::BUILT_IN.parse("", "cluster n1\nstart all\nrun 2s").unwrap();
        while let Some(mut trial) = explorer.next() {
            trial.drawn = Drawn { script: script.clone(), fault_phase: Some(0), ..trial.drawn };
            explorer.observe(&trial, &run(&trial));
            branches.extend((trial.branch > 0).then_some(trial));
        }
        branches
    }

    #[test]
    fn branches_get_their_share_and_a_rare_kind_as_much_as_a_common_one() {
        let run = |trial: &Trial| match trial.seed {
            12 => made_up(12, 1_000, &["common", "rare"]),
            seed => made_up(seed, 1_000, &["common"]),
        };
        assert_eq!(branches(0, run), []);
        let branches = branches(2_500, run);
        let rare = branches.iter().filter(|it| it.transition.as_deref() == Some("rare"));
        assert_eq!((branches.len(), rare.count()), (20, 10));
    }

    #[test]
    fn cheap_moments_get_more_branches_and_failing_ones_no_more() {
        let branches = branches(5_000, |trial| match (trial.seed, trial.branch) {
            (1, _) => made_up(1, 1_000, &["save"]),
            (2, _) => made_up(2, 100, &["save"]),
            (3, 0) => made_up(3, 100, &["save"]),
            (3, _) => RunRecord { verdict: Verdict::Safety, ..made_up(3, 100, &[]) },
            (seed, _) => made_up(seed, 1_000, &[]),
        });
        let count = |seed| branches.iter().filter(|it| it.seed == seed).count();
        assert!(count(1) > 1 && count(2) > 8 * count(1), "{} and {}", count(1), count(2));
        assert_eq!(count(3), 1);
    }
}
