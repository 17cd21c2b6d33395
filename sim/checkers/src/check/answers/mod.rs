//! Detects hanging requests, even while unrelated faults are active. A member must answer once it
//! has had a working leader for some election timeouts, and no link between client, member and
//! leader is cut or slow.
//!
//! This is a white-box check, since only internals show the leader. A leader is working while a
//! majority of its voters are running, follow it, can reach it, and have no active fault. An
//! instantaneous fault, such as a connection reset, may lose messages in flight, so it restarts the
//! waiting period of every member.
//!
//! Also checked: a leader that is stopped gracefully transfers leadership before it exits, and a
//! request that needs no space is not refused for lack of it. The latter needs no internals.

mod growth;
mod steady;
#[cfg(test)]
mod tests;
mod transfers;

use std::time::Duration;

use detsim_reports::record::{Call, CheckReport, History, Internals, Operation, Severity, Time};

use self::growth::additions;
use self::steady::{Steady, steady};
use self::transfers::successions;
use super::Checker;
use super::describe;
use super::fate::{is_no_space_error, is_write};
use super::replay::takes_space;
use super::report::{Evidence, Report};
use crate::model::Model;

/// A leader counts as working after this many election timeouts.
const SETTLED_ELECTIONS: u32 = 10;
/// A member must answer within this time plus `ANSWER_ELECTIONS` election timeouts. It covers the
/// renewal of an expired lease, which blocks until the leader's expiry scan has revoked the lease.
const ANSWERS: Duration = Duration::from_secs(2);
const ANSWER_ELECTIONS: u32 = 3;
/// etcd times out a proposal after this time plus two election timeouts.
const GIVES_UP: Duration = Duration::from_secs(5);

/// Checks that requests are answered in time.
pub(super) fn check(history: &History, internals: Option<&Internals>) -> CheckReport {
    let mut report = Report::new(Checker::Answers);
    refused_for_space(history, &mut report);
    let Some(internals) = internals else {
        report.not_checked("answers: who leads, because the world shows no internals");
        return report.finish();
    };
    let election = Duration::from_millis(history.settings.election_timeout_ms);
    let steady = steady(history, internals);
    let mut count = 0;
    for operation in history.operations.iter().filter(|it| is_owed(&it.call)) {
        let spells = &steady[operation.member];
        // The periods are sorted and disjoint.
        let first = spells.partition_point(|period| period.until <= operation.invoked);
        for period in spells[first..].iter().take_while(|it| it.since < operation.completed) {
            let Some((due, patience)) = due(operation, period, election) else { continue };
            count += 1;
            if operation.completed > due {
                hangs(history, operation, (due, patience), &mut report);
                break;
            }
        }
    }
    report.checked(count, "requests that a member with a working leader had to answer");
    additions(history, internals, election * ANSWER_ELECTIONS, &mut report);
    successions(history, internals, &steady, &mut report);
    report.finish()
}

/// Checks that a cluster over its quota still serves reads and requests that free space.
fn refused_for_space(history: &History, report: &mut Report) {
    let is_refused = |it: &&Operation| it.outcome.as_ref().is_some_and(is_no_space_error);
    for operation in history.operations.iter().filter(is_refused) {
        if Model::covers(&operation.call) && !takes_space(&operation.call) {
            let text = format!(
                "{} through {} is refused for lack of space, and needs none",
                describe::operation(operation),
                describe::member(history, operation.member),
            );
            report.find(Severity::Liveness, "needs-no-space", Evidence::of(&[operation]), text);
        }
    }
}

/// Whether the request takes at most one raft round. Requests that purge, rewrite or stream the
/// database have no deadline.
fn is_owed(call: &Call) -> bool {
    Model::covers(call) && !matches!(call, Call::Compact { physical: true, .. })
}

/// The deadline that a steady period imposes on a request, and the wait it allows; `None` if the
/// period ends before the deadline.
fn due(operation: &Operation, period: &Steady, election: Duration) -> Option<(Time, Duration)> {
    if operation.invoked < period.serves_since {
        return None;
    }
    let settled = period.since.after(election * SETTLED_ELECTIONS);
    // An earlier proposal may be lost, and then has to time out.
    let reliable = settled.max(period.streams_since);
    let may_be_lost = operation.invoked < reliable && is_write(&operation.call);
    let lost = if may_be_lost { GIVES_UP } else { Duration::ZERO };
    let patience = ANSWERS + election * ANSWER_ELECTIONS + lost;
    let due = operation.invoked.max(settled).after(patience);
    (due < period.until).then_some((due, patience))
}

fn hangs(
    history: &History,
    operation: &Operation,
    (due, patience): (Time, Duration),
    report: &mut Report,
) {
    let text = format!(
        "{} through {} has no answer {} ms after it could have had one: its member has a working \
         leader, and nothing between them and the client is broken",
        describe::operation(operation),
        describe::member(history, operation.member),
        patience.as_millis()
    );
    let evidence = Evidence { at: due, ..Evidence::of(&[operation]) };
    report.find(Severity::Liveness, "hangs", evidence, text);
}
