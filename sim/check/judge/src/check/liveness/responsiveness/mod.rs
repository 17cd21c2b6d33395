//! Detects hanging requests of every kind, even while unrelated faults are active: a member must
//! respond within its deadline once it has a working leader, and has had the time to catch up.
//!
//! Only internals show the leader. Without internals, a request is due at the deadline for
//! recovery. With internals, a leader must also accept valid additions of members, and transfer its
//! leadership before a graceful stop. A "too large" or "no space" error must be plausible for the
//! data that was sent.

mod growth;
mod observers;
#[cfg(test)]
pub(in crate::check) mod tests;
mod transfers;

use detsim_record::{CheckReport, History, Internals, Outcome, Reason, Rule};
use detsim_spec::model::Model;
use detsim_spec::outcomes::{TOO_LARGE, is_client_timeout, is_no_space_error};
use detsim_spec::requests::takes_space;

use crate::check::Checker;
use crate::check::health::{Health, Needs};
use crate::check::liveness::{self, Obligation};
use crate::check::report::Report;

/// Checks that requests are answered in time.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
    health: &Health<'_>,
) -> CheckReport {
    let mut report = Report::new(Checker::Responsiveness);
    check_refusals(history, health, &mut report);
    observers::check(history, health, &mut report);
    if !history.apps.is_empty() {
        report.not_checked(
            Reason::NotSpecified,
            "how soon applications get responses and events: they set their own deadlines, and \
             read at their own pace",
        );
    }
    let mut late = Vec::new();
    for operation in history.own_operations() {
        let Some(allowed) = health.bounds.response(&operation.call) else { continue };
        let from = operation.invoked;
        let until = operation.completed.min(history.ended);
        if until > from.after(allowed) {
            let fact = format!("has had no response for {} ms", until.since(from).as_millis());
            // The deadline for recovery already includes one raft round.
            let grace = allowed - health.bounds.round();
            late.push(Obligation {
                rule: Rule::Hangs,
                operation,
                needs: Needs::Leader,
                from,
                until,
                allowed: Some(allowed),
                grace,
                fact,
            });
        } else if operation.outcome.as_ref().is_some_and(|outcome| !is_client_timeout(outcome)) {
            report.count(&[Rule::Hangs], 1);
        }
    }
    liveness::check(late, health, &mut report);
    report
        .list_rule_total(Rule::Hangs, "requests that a member with a working leader had to answer");
    match internals.filter(|_| health.knows_voters()) {
        Some(internals) => {
            growth::check(history, health, &mut report);
            transfers::check(history, internals, health, &mut report);
        }
        None => report.not_checked(
            Reason::NotRecorded,
            "response deadlines during faults: the leader and its voters are not recorded",
        ),
    }
    report.finish()
}

/// Checks that a cluster over its quota still serves reads and requests that free space, and that
/// only large requests are too large.
fn check_refusals(history: &History, health: &Health<'_>, report: &mut Report) {
    for operation in &history.operations {
        let call = &operation.call;
        let (is_justified, what) = match &operation.outcome {
            Some(outcome) if is_no_space_error(outcome) && Model::covers(call) => {
                (takes_space(call), "for lack of space, although it needs no space")
            }
            Some(Outcome::Fail(text)) if text == TOO_LARGE => (
                health.bounds.may_be_too_large(call),
                "as too large, although it is below the size limit",
            ),
            _ => continue,
        };
        report.count(&[Rule::FalseRefusal], 1);
        if !is_justified {
            let member = history.member_name(operation.member);
            let fact = format!("was refused by {member} {what}");
            report.blame(Rule::FalseRefusal, operation, fact);
        }
    }
}
