//! Groups the concerns of all steps into decisions. A decision is one change that the user should
//! make, with all of its reasons.

use detsim_campaign::interrupt;
use detsim_deployment::{Deployment, Edit};
use detsim_record::Located;
use detsim_reports::rehearsal::{Decision, Lost, Outcome};

use super::concern::Concern;
use super::round::Judged;
use super::steps::Step;

#[derive(Default)]
pub struct Decisions {
    all: Vec<Decision>,
    /// Each edit of a file, with the title of its decision and its description for the user.
    edits: Vec<(Edit, String, Option<Located>)>,
}

/// Appends the items that a list lacks.
pub fn merge<T: PartialEq>(list: &mut Vec<T>, more: impl IntoIterator<Item = T>) {
    for item in more {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}

/// The concerns of a step. If none of them explains why the step failed or is undecided, one is
/// added that says so, because every such step needs a decision.
fn concerns(Judged { step, row, concerns, .. }: &Judged) -> Vec<(Outcome, Concern)> {
    let mut all = concerns.clone();
    if !interrupt::is_requested()
        && row.outcome > Outcome::Warning
        && all.iter().all(|(outcome, _)| *outcome != row.outcome)
    {
        let title = if step.is_change() {
            "Do not make this change as it is: detsim knows no safe way.".to_owned()
        } else {
            format!("Look at the step {}: detsim knows no remedy.", row.name)
        };
        all.push((row.outcome, Concern::manual("", title)));
    }
    all
}

/// Whether two edits cannot both be made.
fn conflict(one: &Edit, other: &Edit) -> bool {
    let target = |edit: &Edit| match edit {
        Edit::Set { member, flag, .. } => Some((member.clone(), flag.clone())),
        _ => None,
    };
    one == other || target(one).is_some() && target(one) == target(other)
}

impl Decisions {
    /// Adds the concerns of one round of steps, and updates which earlier decisions are fixed.
    /// Returns the edits that no earlier round has tried.
    pub fn add(&mut self, steps: &[Judged], deployment: &Deployment) -> Vec<Edit> {
        let known = self.all.len();
        let mut new = Vec::new();
        // A step that still fails with a concern may fail for a new reason, so the earlier decision
        // can be fixed all the same. That does not hold for the step `quota`: if it fails, the
        // quota is still too small.
        let is_settled = |name: &&str| {
            steps.iter().any(|step| {
                step.row.name == *name
                    && step.row.outcome != Outcome::Undecided
                    && !(step.row.outcome == Outcome::Failed
                        && (step.concerns.is_empty() || *name == Step::Quota.name()))
                    && (step.row.run.is_some() || *name == Step::Settings.name())
            })
        };
        for decision in &mut self.all {
            decision.is_fixed = decision.steps.iter().all(is_settled) && !interrupt::is_requested();
        }
        for step in steps {
            for (outcome, Concern { why, remedy, .. }) in concerns(step) {
                let found = self.all.iter().position(|decision| decision.title == remedy.title);
                let at = found.unwrap_or_else(|| {
                    let title = remedy.title.clone();
                    self.all.push(Decision {
                        title,
                        follows_patch: known > 0,
                        ..Decision::default()
                    });
                    self.all.len() - 1
                });
                let decision = &mut self.all[at];
                let row = &step.row;
                decision.is_fixed = false;
                if at < known {
                    continue;
                }
                decision.outcome = decision.outcome.max(outcome);
                decision.loses_data |=
                    outcome == Outcome::Failed && row.lost == Some(Lost::Acknowledged);
                let seen = row.seen.first().filter(|_| {
                    why.text.is_empty()
                        || outcome == Outcome::Failed
                            && (row.lost == Some(Lost::Acknowledged) || step.step == Step::Runbook)
                });
                merge(
                    &mut decision.reasons,
                    seen.map(|seen| format!("{}: {seen}", row.name).into()),
                );
                merge(&mut decision.reasons, (!why.text.is_empty()).then_some(why));
                merge(&mut decision.steps, [row.name]);
                merge(&mut decision.procedure, remedy.procedure);
                for edit in remedy.edits {
                    if !new.iter().any(|other| conflict(&edit, other)) {
                        self.edits.push((
                            edit.clone(),
                            remedy.title.clone(),
                            edit.words(deployment),
                        ));
                        new.push(edit);
                    }
                }
            }
        }
        new
    }

    /// Returns the decisions, worst first. `patched` is the deployment after the first `count`
    /// edits.
    pub fn ranked(mut self, patched: &Deployment, count: usize) -> Vec<Decision> {
        for decision in &mut self.all {
            for (index, (edit, _, words)) in
                self.edits.iter().enumerate().filter(|(_, edit)| edit.1 == decision.title)
            {
                let is_in_patch = index < count && !patched.by_hand.contains(edit);
                merge(
                    if is_in_patch { &mut decision.patched } else { &mut decision.by_hand },
                    words.clone(),
                );
            }
        }
        self.all.iter_mut().for_each(|it| it.by_hand.retain(|words| !it.patched.contains(words)));
        // Drop a decision that has no edits of its own, and that another decision's edits have
        // fixed.
        self.all.retain(|decision| {
            !decision.is_fixed || self.edits.iter().any(|edit| edit.1 == decision.title)
        });
        self.all.sort_by_key(|decision| std::cmp::Reverse((decision.outcome, decision.loses_data)));
        self.all
    }
}
