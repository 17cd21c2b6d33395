//! Tells an operator whether a change is safe, and how to make it.

use detsim_deployment::Topic;
use detsim_record::words::and;
use detsim_reports::rehearsal::{Outcome, Rollout};

use super::change::Kind;
use super::round::Judged;
use super::steps::Step;
use super::subject::Subject;

/// Describes the result of the step `change` or `upgrade`, and of rolling it back. `was_better`
/// says whether a step that fails in `judged` went better before the change, which makes the change
/// unsafe.
pub fn rollout(
    subject: &Subject<'_>,
    step: Step,
    judged: &[Judged],
    was_better: impl Fn(Step) -> bool,
) -> Rollout {
    let row_of = |step| {
        // A step that was not rehearsed gets the default row, which says that it was skipped.
        judged
            .iter()
            .find(|other| other.step == step)
            .map(|other| other.row.clone())
            .unwrap_or_default()
    };
    let row = row_of(step);
    let seen = row.seen.first().map_or("", String::as_str);
    let plan = subject.plan(step);
    let unsafe_because = |verdict| Rollout { verdict, is_safe: false, steps: Vec::new() };
    if row.outcome == Outcome::Failed {
        return unsafe_because(if row.is_found_by_reading {
            "is not safe, for the reason below.".to_owned()
        } else if plan.moves().any(|planned| planned.kind() == Kind::Replace) {
            format!("is not safe: the new files keep the data in another place. {seen}")
        } else {
            format!("is not safe. {seen}")
        });
    }
    if let Some(verdict) = later_failures(judged, was_better) {
        return unsafe_because(verdict);
    }

    let mut steps = preparations(subject, step);
    // New files also bring the warnings of the step `settings`. With `--to`, those that the old
    // files had too are already excused.
    let has_warning = row.outcome == Outcome::Warning
        || step == Step::Change && row_of(Step::Settings).outcome == Outcome::Warning;
    let has_passed = matches!(row.outcome, Outcome::Passed | Outcome::Warning);
    let is_safe = has_passed && judged.iter().all(|other| other.row.outcome != Outcome::Undecided);
    let verdict = if is_safe {
        let condition = if has_warning {
            " if you act on the warning below"
        } else if steps.is_empty() && !plan.has_further_steps() {
            ""
        } else {
            " only with the steps below"
        };
        let outage =
            row.outage.map(|outage| format!(" The longest outage took {}.", outage.describe()));
        format!("is safe{condition}.{} {seen}", outage.unwrap_or_default())
    } else if has_passed {
        "is not shown to be safe: the restarts went well, but other steps are undecided.".to_owned()
    } else if row.run.is_some() && plan.has_further_steps() {
        // Steps that have not worked are no instructions.
        return unsafe_because(format!("is not shown to be safe. {seen}"));
    } else {
        "is not shown to be safe.".to_owned()
    };
    steps.extend(plan.steps());
    match row_of(Step::Rollback).outcome {
        Outcome::Passed => {
            let [old, new] = subject.versions(step);
            let cancel = match subject.downgrade_target(old.server, new.server) {
                Some(_) => "running `etcdctl downgrade cancel`, and then ",
                None => "",
            };
            steps.push(format!(
                "Halfway, you can roll back by {cancel}undoing the steps in reverse order."
            ));
        }
        Outcome::Failed => steps.push("Rolling back halfway has failed.".into()),
        Outcome::Undecided => steps.push("No way back from halfway is known.".into()),
        _ => {}
    }
    Rollout { verdict, is_safe, steps }
}

/// The verdict if steps fail after the change, and are not known to have failed before it.
fn later_failures(judged: &[Judged], was_better: impl Fn(Step) -> bool) -> Option<String> {
    let failed = judged.iter().filter(|it| it.row.outcome == Outcome::Failed);
    let new = failed.filter(|it| !it.step.is_change() && was_better(it.step));
    let (uncompared, worse): (Vec<&Judged>, Vec<&Judged>) = new.partition(|it| it.is_uncompared);
    let names = |steps: Vec<&Judged>| and(steps.iter().map(|it| it.row.name.to_owned()).collect());
    if !worse.is_empty() {
        return Some(format!(
            "is not safe: afterwards, the cluster does worse in {}.",
            names(worse)
        ));
    }
    (!uncompared.is_empty()).then(|| {
        format!(
            "is not shown to be safe: afterwards, the cluster fails {}, and detsim has no result \
             from before to compare with.",
            names(uncompared)
        )
    })
}

/// What the operator must do before the first member is changed.
fn preparations(subject: &Subject<'_>, step: Step) -> Vec<String> {
    let [old, new] = subject.versions(step);
    let mut steps = Vec::new();
    if old.deployment.guesses.iter().any(|guess| guess.topic == Topic::Storage) {
        steps.push("Check that each member's data outlasts a restart. If not, stop here.".into());
    }
    if let Some(minor) = subject.downgrade_target(old.server, new.server) {
        steps.push(format!(
            "Run `etcdctl downgrade enable 3.{minor}`, and wait until all members are ready."
        ));
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::super::{Conditions, Options, deployments};
    use super::*;

    fn judged(step: Step, outcome: Outcome) -> Judged {
        let mut judged = Judged::new(step);
        judged.row.outcome = outcome;
        judged
    }

    #[test]
    fn a_change_is_blamed_only_for_a_step_that_was_compared() {
        let options = Options::default();
        let (_, deployment) = deployments(&options).unwrap();
        let conditions = Conditions::of(&options, &Default::default()).unwrap();
        let subject = Subject::new(&deployment, &options, &conditions);
        for (is_uncompared, verdict) in [(false, "is not safe"), (true, "is not shown to be safe")]
        {
            let failed = Judged { is_uncompared, ..judged(Step::Partition, Outcome::Failed) };
            let steps = [judged(Step::Change, Outcome::Passed), failed];
            let result = rollout(&subject, Step::Change, &steps, |_| true);
            assert!(!result.is_safe && result.verdict.starts_with(verdict), "{result:?}");
        }
    }

    #[test]
    fn the_flag_says_safe_only_if_the_verdict_does() {
        let options = Options::default();
        let (_, deployment) = deployments(&options).unwrap();
        let conditions = Conditions::of(&options, &Default::default()).unwrap();
        let subject = Subject::new(&deployment, &options, &conditions);
        for (change, other, is_safe) in [
            (Outcome::Passed, Outcome::Passed, true),
            (Outcome::Warning, Outcome::Allowed, true),
            (Outcome::Passed, Outcome::Undecided, false),
            (Outcome::Allowed, Outcome::Passed, false),
            (Outcome::Failed, Outcome::Passed, false),
        ] {
            let steps = [judged(Step::Change, change), judged(Step::Partition, other)];
            let result = rollout(&subject, Step::Change, &steps, |_| true);
            assert_eq!(result.is_safe, is_safe, "{result:?}");
            assert_eq!(result.verdict.starts_with("is safe"), is_safe, "{result:?}");
            assert!(!result.verdict.contains("outage"), "none was measured: {result:?}");
        }
    }
}
