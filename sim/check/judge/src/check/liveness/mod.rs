//! Checkers of progress: members respond in time, recover after faults, and keep running.
//!
//! A checker only lists the obligations that members have not met, such as a response that came
//! late. [`check`] is the one place that decides whether a fault or overload excuses them.

mod excuses;
pub(super) mod exits;
pub(super) mod recovery;
pub(super) mod responsiveness;
mod space;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_record::{History, Operation, Rule, Time};

pub(super) use self::excuses::{competing_change, excuse, slow_reader};
pub(super) use self::space::SpaceEstimate;
use crate::check::health::Needs;
use crate::check::{Health, Report};

/// Something that a member had to deliver to a client, and did not deliver in time.
pub(super) struct Obligation<'a> {
    /// The rule that is violated unless there is an excuse.
    pub rule: Rule,
    pub operation: &'a Operation,
    /// The parts of the cluster that must work for the member to deliver.
    pub needs: Needs,
    /// When the client began to wait.
    pub from: Time,
    /// When the wait ended: the member delivered after all, or the client got an error or gave up.
    pub until: Time,
    /// How long a healthy member may take. `None` if the request has failed, which needs a cause
    /// however soon it happens.
    pub allowed: Option<Duration>,
    /// The extra time that the member may take beyond the deadline for recovery.
    pub grace: Duration,
    /// What happened, as the rest of a sentence that begins with the operation and its member.
    pub fact: String,
}

impl Obligation<'_> {
    /// A sentence about the operation, its member and what happened.
    pub fn describe(&self, history: &History) -> String {
        let member = history.member_name(self.operation.member);
        format!("{} on {member} {}", self.operation, self.fact)
    }
}

/// Reports each obligation that has no excuse, and counts the exemptions of the others. One call
/// makes at most one finding for each rule and operation.
pub(super) fn check<'a>(
    obligations: impl IntoIterator<Item = Obligation<'a>>,
    health: &Health<'_>,
    report: &mut Report,
) {
    let mut reported = BTreeSet::new();
    for obligation in obligations {
        // Every obligation is counted, even if its operation already has a finding.
        let waiver = excuse(health, &obligation);
        let is_required = report.count_obligation(obligation.rule, waiver);
        if let Some(waiver) = waiver {
            report.note_excuse(waiver.exemption);
        }
        if is_required && reported.insert((obligation.rule, obligation.operation.id)) {
            let text = format!(
                "{}, and no fault or load explains that",
                obligation.describe(health.history)
            );
            report.find_timed(obligation.rule, obligation.operation, obligation.until, text);
        }
    }
}
