//! A request that hangs is a finding, whatever else is wrong meanwhile: once a member has had a
//! working leader for some election timeouts, and nothing between the two and the client is cut or
//! slow, it answers.
//!
//! White box, for only from inside can be seen who leads. A leader works while a majority of its
//! voters run, know it, and can talk with it, and no fault lasts with any of these. What is over in
//! a moment, such as a connection that is reset, may lose what is on its way: everybody begins
//! anew.
//!
//! Nor does anybody have to wait for an election because a leader is stopped: it hands over before
//! it ends. And what needs no space is not refused for want of it, which any history shows.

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

/// A leader counts as working after so many election timeouts.
const SETTLED_ELECTIONS: u32 = 10;
/// A member answers what it is asked within this, and so many election timeouts: who renews a lease
/// that has expired waits until the leader has looked for such leases and revoked it.
const ANSWERS: Duration = Duration::from_secs(2);
const ANSWER_ELECTIONS: u32 = 3;
/// etcd gives up on what it has proposed after this and two election timeouts.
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
        // Spells follow each other.
        let first = spells.partition_point(|spell| spell.until <= operation.invoked);
        for spell in spells[first..].iter().take_while(|it| it.since < operation.completed) {
            let Some((due, patience)) = due(operation, spell, election) else { continue };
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

/// Whoever has no space left must be able to read, and to make room.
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

/// Whether it takes no longer than a round through the log. What is removed, rewritten or sent
/// takes what it takes.
fn is_owed(call: &Call) -> bool {
    Model::covers(call) && !matches!(call, Call::Compact { physical: true, .. })
}

/// By when a request must be answered for a spell's sake, and how long it waits in it until then;
/// `None` if the spell is over before.
fn due(operation: &Operation, spell: &Steady, election: Duration) -> Option<(Time, Duration)> {
    if operation.invoked < spell.serves_since {
        return None;
    }
    let settled = spell.since.after(election * SETTLED_ELECTIONS);
    // What was proposed before may be lost, and its member waits for it.
    let may_be_lost = operation.invoked < settled && is_write(&operation.call);
    let lost = if may_be_lost { GIVES_UP } else { Duration::ZERO };
    let patience = ANSWERS + election * ANSWER_ELECTIONS + lost;
    let due = operation.invoked.max(settled).after(patience);
    (due < spell.until).then_some((due, patience))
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
