//! Groups the concerns of all steps into decisions. A decision is one change that the user should
//! make, with all of its reasons.

use crate::engine::interrupt;
use detsim_deployment::{Deployment, Edit};
use detsim_outcomes::advice::Advice;
use detsim_record::Located;
use detsim_reports::rehearsal::advice::sentence;
use detsim_reports::rehearsal::{Decision, Lost, Outcome};

use super::concern::Concern;
use super::round::Judged;
use super::steps::Step;

/// The decisions of all rounds so far. Concerns whose remedies have the same advice share one.
#[derive(Default)]
pub struct Decisions {
    all: Vec<Decision>,
    /// The advice of each decision.
    advice: Vec<Advice>,
    /// The edits of files, in the order in which the rounds make them.
    edits: Vec<Proposed>,
}

/// An edit that a decision needs.
struct Proposed {
    edit: Edit,
    /// The index of the decision.
    decision: usize,
    /// The description of the edit for the user.
    words: Option<Located>,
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
        let advice = if step.is_change() {
            Advice::AvoidChange
        } else {
            Advice::InspectStep { step: row.name.to_string() }
        };
        all.push((row.outcome, Concern::manual("", advice)));
    }
    all
}

/// Whether two edits are equal, or set the same flag of the same member. Only one can be made.
fn conflict(one: &Edit, other: &Edit) -> bool {
    match (one, other) {
        (
            Edit::Set { member, flag, .. },
            Edit::Set { member: other_member, flag: other_flag, .. },
        ) => member == other_member && flag == other_flag,
        _ => one == other,
    }
}

/// Whether a step's result leaves no doubt about the earlier decisions for that step.
///
/// A step that still fails with a concern may fail for a new reason, so the earlier decision can be
/// fixed all the same. That does not hold for the step `quota`: if it fails, the quota is still too
/// small.
fn is_settled(Judged { step, row, concerns, .. }: &Judged) -> bool {
    let was_tested = row.run.is_some() || *step == Step::Settings;
    match row.outcome {
        Outcome::Undecided => false,
        Outcome::Failed if concerns.is_empty() || *step == Step::Quota => false,
        _ => was_tested,
    }
}

/// Records in a decision that a step calls for it, and why.
fn add_reasons(
    decision: &mut Decision,
    Judged { step, row, .. }: &Judged,
    outcome: Outcome,
    Concern { why, remedy, .. }: Concern,
) {
    let has_failed = outcome == Outcome::Failed;
    let loses_data = has_failed && row.lost == Some(Lost::Acknowledged);
    decision.outcome = decision.outcome.max(outcome);
    decision.loses_data |= loses_data;
    // What the run showed is quoted if the concern has no reason of its own, and also for lost
    // data and failed scripts, whose details only the run has.
    if why.text.is_empty() || loses_data || has_failed && *step == Step::Runbook {
        let seen = row.seen.first().map(|seen| format!("{}: {seen}", row.name).into());
        merge(&mut decision.reasons, seen);
    }
    if !why.text.is_empty() {
        merge(&mut decision.reasons, [why]);
    }
    merge(&mut decision.steps, [row.name]);
    merge(&mut decision.procedure, remedy.procedure);
}

impl Decisions {
    /// Adds the concerns of one round of steps, and updates which earlier decisions are fixed.
    /// Returns the edits that no earlier round has tried.
    pub fn add(&mut self, steps: &[Judged], deployment: &Deployment) -> Vec<Edit> {
        let earlier_count = self.all.len();
        let mut untried = Vec::new();
        let settles =
            |name: &&str| steps.iter().any(|judged| judged.row.name == *name && is_settled(judged));
        for decision in &mut self.all {
            decision.is_fixed = decision.steps.iter().all(settles) && !interrupt::is_requested();
        }
        for judged in steps {
            for (outcome, concern) in concerns(judged) {
                let advice = &concern.remedy.advice;
                let found = self.advice.iter().position(|known| known == advice);
                let at = found.unwrap_or(self.all.len());
                if found.is_none() {
                    self.advice.push(advice.clone());
                    self.all.push(Decision {
                        title: sentence(advice),
                        follows_patch: earlier_count > 0 && !judged.is_uncompared,
                        ..Decision::default()
                    });
                }
                // A decision that is called for again has not been fixed.
                self.all[at].is_fixed = false;
                if at < earlier_count {
                    // An earlier round has already tried this decision's edits.
                    continue;
                }
                for edit in &concern.remedy.edits {
                    if !untried.iter().any(|other| conflict(edit, other)) {
                        untried.push(edit.clone());
                        self.edits.push(Proposed {
                            words: edit.words(deployment),
                            edit: edit.clone(),
                            decision: at,
                        });
                    }
                }
                add_reasons(&mut self.all[at], judged, outcome, concern);
            }
        }
        untried
    }

    /// Returns the decisions, worst first. `patched` is the deployment after the first
    /// `edit_count` edits.
    pub fn ranked(mut self, patched: &Deployment, edit_count: usize) -> Vec<Decision> {
        for (at, decision) in self.all.iter_mut().enumerate() {
            for (index, Proposed { edit, decision: owner, words }) in self.edits.iter().enumerate()
            {
                if *owner != at {
                    continue;
                }
                let is_in_patch = index < edit_count && !patched.by_hand.contains(edit);
                let list = if is_in_patch { &mut decision.patched } else { &mut decision.by_hand };
                merge(list, words.clone());
            }
            decision.by_hand.retain(|words| !decision.patched.contains(words));
        }
        // Drop a decision that has no edits of its own, and that another decision's edits have
        // fixed.
        let has_edits = |at| self.edits.iter().any(|edit| edit.decision == at);
        let kept =
            self.all.into_iter().enumerate().filter(|(at, it)| !it.is_fixed || has_edits(*at));
        let mut all = Vec::from_iter(kept.map(|(_, decision)| decision));
        all.sort_by_key(|decision| std::cmp::Reverse((decision.outcome, decision.loses_data)));
        all
    }
}
