//! Detects hanging requests of every kind, even while unrelated faults are active: a member must
//! answer within its bound once it has a working leader, and has had the time to catch up.
//!
//! This is a white-box check, since only internals show the leader. It also checks that a leader
//! accepts valid member additions, and transfers leadership before a graceful stop. One rule is
//! black-box: a "too large" or "no space" error must be plausible for the data that was sent.

mod growth;
mod observers;
#[cfg(test)]
pub(super) mod tests;
mod transfers;

use std::time::Duration;

use detsim_record::{
    CheckReport, Exemption, History, Internals, Operation, Outcome, Rule, Time, Waiver,
};
use detsim_spec::describe;
use detsim_spec::model::Model;
use detsim_spec::outcomes::{TOO_LARGE, is_client_timeout, is_no_space_error};
use detsim_spec::requests::takes_space;

use crate::check::Checker;
use crate::check::health::Health;
use crate::check::report::{Evidence, Report};

/// Checks that requests are answered in time.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
    health: &Health<'_>,
) -> CheckReport {
    let mut report = Report::new(Checker::Responsiveness);
    refusals(history, health, &mut report);
    observers::check(history, health, &mut report);
    if !history.apps.is_empty() {
        report.not_checked(
            "how soon applications get answers and events: they set their own deadlines, and read \
             at their own pace",
        );
    }
    let Some(internals) = internals else {
        report.not_checked("response deadlines, because this world records no internal state");
        return report.finish();
    };
    if internals.is_inferred && !health.knows_voters() {
        report.not_checked("response deadlines: the WALs do not show which members are voters");
        return report.finish();
    }
    for operation in history.own_operations() {
        let Some(usual) = health.bounds.response(&operation.call) else { continue };
        let (due, cause) = deadline(operation, usual, health);
        let ended = operation.completed.min(history.ended);
        let has_given_up = operation.outcome.as_ref().is_none_or(is_client_timeout);
        let exemption = match due {
            Some(due) if ended > due => {
                let late = ended.since(due);
                let lost = health
                    .overtaken_proposal(operation)
                    .filter(|_| late <= health.bounds.lost_proposal());
                lost.or_else(|| health.slow_transfer(operation, late))
            }
            Some(_) if has_given_up => cause.or(health.grant(Exemption::ClientTimeout, ended)),
            None if has_given_up => cause,
            // A response that came in the usual time has needed no exemption.
            _ => cause.filter(|_| ended > operation.invoked.after(usual)),
        };
        if report.is_owed(Rule::Hangs, exemption)
            && let Some(due) = due.filter(|due| ended > *due || has_given_up)
        {
            hangs(history, operation, due, &mut report);
        }
    }
    report.summarize(Rule::Hangs, "requests that a member with a working leader had to answer");
    growth::check(history, health, &mut report);
    transfers::check(history, internals, health, &mut report);
    report.finish()
}

/// Checks that a cluster over its quota still serves reads and requests that free space, and that
/// only large requests are too large.
fn refusals(history: &History, health: &Health<'_>, report: &mut Report) {
    for operation in &history.operations {
        let call = &operation.call;
        let (rule, is_justified, what) = match &operation.outcome {
            Some(outcome) if is_no_space_error(outcome) && Model::covers(call) => (
                Rule::NeedsNoSpace,
                takes_space(call),
                "for lack of space, though it needs no space",
            ),
            Some(Outcome::Fail(text)) if text == TOO_LARGE => {
                let is_large = health.bounds.may_be_too_large(call);
                (Rule::NotTooLarge, is_large, "as too large, though it is below the size limit")
            }
            _ => continue,
        };
        report.count(&[rule], 1);
        if !is_justified {
            let member = describe::member(history, operation.member);
            let text = format!("{} on {member} is refused {what}", describe::operation(operation));
            report.find(rule, Evidence::of(&[operation]), text);
        }
    }
}

/// When a request must have been answered, if ever; and the exemption that has postponed or waived
/// its deadline, if any. `usual` is its response time.
fn deadline(
    operation: &Operation,
    usual: Duration,
    health: &Health<'_>,
) -> (Option<Time>, Option<Waiver>) {
    let Operation { call, invoked, completed, .. } = operation;
    let bounds = &health.bounds;
    if let Some(exemption) =
        health.competing_change(operation).or_else(|| health.aborted_transfer(operation))
    {
        return (None, Some(exemption));
    }
    let disconnection = health.disconnection(operation);
    // The first span without a working leader explains why earlier ones were too short.
    let mut cause = None;
    for span in health.spans_from(operation.member, *invoked) {
        if let Err(exemption) = span.term {
            cause.get_or_insert(exemption);
            continue;
        }
        if span.since > *completed {
            break;
        }
        let may_be_lost = *invoked < span.reliable_since && call.is_proposal();
        // Only its client ends a membership change that was lost.
        let is_endless = may_be_lost && call.is_membership_change();
        if let Some(exemption) =
            health.grant(Exemption::MembershipChange, *invoked).filter(|_| is_endless)
        {
            return (None, Some(exemption));
        }
        let caught_up = span.since.after(bounds.catch_up());
        let lost = if may_be_lost { bounds.lost_proposal() } else { Duration::ZERO };
        let due = caught_up.max(*invoked).after(usual + lost);
        if let Some(window) = disconnection.filter(|window| window.from <= due) {
            return (None, cause.or(Some(window.waiver())));
        }
        if due < span.until {
            return (Some(due), cause);
        }
    }
    // Two spans with different leaders may follow each other directly.
    (None, cause.or(Some(health.election(*completed))))
}

fn hangs(history: &History, operation: &Operation, due: Time, report: &mut Report) {
    let text = format!(
        "{} on {} has no answer {} ms after it was sent, though the member has a working leader \
         and no fault affects their links or the client's",
        describe::operation(operation),
        describe::member(history, operation.member),
        due.min(operation.completed).since(operation.invoked).as_millis()
    );
    let evidence = Evidence { at: due, ..Evidence::of(&[operation]) };
    report.find(Rule::Hangs, evidence, text);
}
