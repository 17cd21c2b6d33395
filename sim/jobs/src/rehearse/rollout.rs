//! Tells an operator whether a change is safe, and how to make it.

use detsim_deployment::Topic;
use detsim_record::words::and;
use detsim_reports::rehearsal::{Outcome, Rollout};

use super::change::Kind;
use super::round::Judged;
use super::steps::Step;
use super::subject::Subject;

/// Describes the result of the step `change` or `upgrade`, and of rolling it back. `worse` lists
/// the other steps that fail because of the change.
pub fn rollout(subject: &Subject<'_>, step: Step, judged: &[Judged], worse: &[Step]) -> Rollout {
    let row = |step| Some(&judged.iter().find(|other| other.step == step)?.row);
    let outcome = |step| row(step).map_or(Outcome::Skipped, |row| row.outcome);
    let seen = |step| row(step).and_then(|row| row.seen.first().cloned()).unwrap_or_default();
    let plan = subject.plan(step);
    let [old, new] = subject.versions(step);
    let announcement = subject.downgrade_target(old.server, new.server).map(|minor| {
        format!("Run `etcdctl downgrade enable 3.{minor}`, and wait until all members are ready.")
    });
    let is_data_unknown = old.deployment.guesses.iter().any(|guess| guess.topic == Topic::Storage);
    let is_simple = !is_data_unknown && announcement.is_none() && !plan.has_further_steps();
    // Warnings that the old files had too were already excused, so any remaining warning is new.
    let has_warning = step == Step::Change && outcome(Step::Settings) == Outcome::Warning;
    let outage =
        row(step).and_then(|row| row.outage).map(|outage| outage.words()).unwrap_or_default();
    let verdict = match outcome(step) {
        Outcome::Failed if row(step).is_some_and(|row| row.is_found_by_reading) => {
            "is not safe, for the reason below.".to_owned()
        }
        Outcome::Failed if plan.moves().any(|planned| planned.kind() == Kind::Replace) => {
            format!("is not safe: the new files keep the data in another place. {}", seen(step))
        }
        Outcome::Failed => format!("is not safe. {}", seen(step)),
        _ if !worse.is_empty() => {
            let names = and(worse.iter().map(|step| step.name().to_owned()).collect());
            format!("is not safe: afterwards, the cluster does worse in {names}.")
        }
        Outcome::Skipped | Outcome::Undecided | Outcome::Allowed => {
            "is not shown to be safe.".to_owned()
        }
        _ if judged.iter().any(|other| other.row.outcome == Outcome::Undecided) => {
            "is not shown to be safe: the restarts went well, but other steps are undecided."
                .to_owned()
        }
        passed => {
            let condition = if passed == Outcome::Warning || has_warning {
                " if you act on the warning below"
            } else if is_simple {
                ""
            } else {
                " only with the steps below"
            };
            format!("is safe{condition}. The longest outage took {outage}. {}", seen(step))
        }
    };
    let is_safe = (Outcome::Passed..=Outcome::Warning).contains(&outcome(step)) && worse.is_empty();
    if outcome(step) == Outcome::Failed || !worse.is_empty() {
        return Rollout { verdict, is_safe, steps: Vec::new() };
    }
    let mut steps = Vec::new();
    if is_data_unknown {
        steps.push("Check that each member's data outlasts a restart. If not, stop here.".into());
    }
    steps.extend(announcement);
    steps.extend(plan.steps());
    match outcome(Step::Rollback) {
        Outcome::Passed => {
            steps.push("Halfway, you can roll back by undoing the steps in reverse order.".into());
        }
        Outcome::Failed => steps.push("Rolling back halfway has failed.".into()),
        _ => {}
    }
    Rollout { verdict, is_safe, steps }
}
