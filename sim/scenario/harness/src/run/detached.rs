//! Sends the requests of `at` lines and nemeses. Each has its own client, and the scenario does not
//! wait for it. When the response arrives, the runner checks the request's expectations and updates
//! its view of the Raft configuration.

use detsim_language::ast::{AlarmOf, Answer, Operation, Request, Target};
use detsim_record::{AlarmEntry, Body, Call, MemberIndex, OpId, Outcome, Reply, Rule};

use super::answers::{detail, member_id, require};
use super::calls::{call_with_lookup, lookup};
use super::runner::{Ended, Runner};
use super::watches;
use crate::cluster::member::Restart;
use crate::stop::Stop;

/// A request of an `at` line or a nemesis that is in flight.
#[derive(Clone, Debug)]
pub struct PendingRequest {
    operation: Operation,
    /// The member that the request was sent to.
    via: MemberIndex,
    /// Whether the call in flight is only the lookup that precedes the request.
    is_lookup: bool,
}

/// Sends a request if that is possible and safe now, and writes its resolved targets back. Returns
/// the member that it was sent to, or `None` if it was not sent.
pub fn request_detached(
    runner: &mut Runner<'_>,
    operation: &mut Operation,
) -> Result<Option<MemberIndex>, Stop> {
    runner.control().note_joined();
    if let Request::WatchCancel { watch } = &operation.request {
        let op = watches::cancel(runner, watch)?;
        return Ok(Some(runner.history.operation(op).member));
    }
    let Some(via) = recipient(runner, operation)? else { return Ok(None) };
    if let Request::MoveLeader { to } = &operation.request {
        let Some(to) = resolve_now(runner, to)? else { return Ok(None) };
        operation.request = Request::MoveLeader { to: runner.cluster.name_of(to) };
    }
    // `may_ask` goes by the known configuration, which a change in flight would make outdated.
    let overlaps = operation.request.reconfigures().is_some() && is_changing(runner);
    if !runner.cluster.may_ask(&operation.request)? || overlaps {
        return Ok(None);
    }
    runner.cluster.note_leaving(&operation.request)?;
    operation.via = Some(runner.cluster.name_of(via));
    let lookup = lookup(&operation.request);
    // The alarm list is the lookup for disarming all alarms.
    let is_lookup = lookup.is_some() || matches!(operation.request, Request::AlarmDisarm(None));
    let call = match lookup {
        Some(lookup) => lookup,
        None => call_with_lookup(runner, &operation.request, None)?,
    };
    let pending = PendingRequest { operation: operation.clone(), via, is_lookup };
    send(runner, pending, call);
    Ok(Some(via))
}

/// Sends a request's call or its lookup. [`answered`] gets the response.
fn send(runner: &mut Runner<'_>, pending: PendingRequest, call: Call) {
    let via = pending.via;
    let timeout = pending.operation.timeout;
    let op = if let Request::Watch { end, .. } = &pending.operation.request {
        watches::open(runner, via, call, end, timeout)
    } else {
        runner.invoke_detached(via, call, timeout)
    };
    runner.keep_response(op, detail(&pending.operation));
    if let Some(name) = &pending.operation.name {
        runner.named.insert(name.clone(), op);
    }
    runner.detached.insert(op, pending);
}

/// Records the first expectation of an operation that the response does not meet. The run is not
/// stopped, because the scenario has moved on to another line.
fn check(runner: &mut Runner<'_>, operation: &Operation, ended: &Ended) {
    runner.execution.has_expectations |= !operation.expect.is_empty();
    for answer in &operation.expect {
        let alarm = if let Answer::Alarm(of) = answer { alarm_entry(runner, of) } else { None };
        if require(runner, operation, answer, alarm, ended).is_err() {
            // `require` has recorded the deviation.
            return;
        }
    }
}

/// Records a failed expectation for a request that could not be sent.
pub fn note_unsent(runner: &mut Runner<'_>, operation: &Operation) {
    let why = "its member was down, or the request could have cost the cluster its quorum";
    runner.unmet(Rule::ExpectAnswer, format!("`{operation}` was not sent: {why}"));
}

/// An alarm with its member's ID, as far as that is known without a request.
fn alarm_entry(runner: &mut Runner<'_>, of: &AlarmOf) -> Option<AlarmEntry> {
    let member = match &of.member {
        Some(name) => member_id(runner, name)?,
        None => 0,
    };
    Some(AlarmEntry { member, alarm: of.alarm })
}

/// Handles the completion of a detached operation or its lookup. Fails if the request names a
/// member that this run does not have.
pub fn answered(
    runner: &mut Runner<'_>,
    pending: PendingRequest,
    op: OpId,
    outcome: Outcome,
) -> Result<(), Stop> {
    let PendingRequest { operation, via, is_lookup } = &pending;
    let ended = Ended { op: Some(op), outcome };
    if let Request::Watch { .. } = operation.request {
        check(runner, operation, &watches::result(&runner.history, op));
        return Ok(());
    }
    if !is_lookup {
        finish(runner, *via, operation, &ended);
        return Ok(());
    }
    let follow_up = || PendingRequest { is_lookup: false, ..pending.clone() };
    match &ended.outcome {
        // Only the lookup for disarming all alarms returns a list of alarms.
        Outcome::Ok(Reply { body: Body::Alarms(active), .. }) => {
            // Without an alarm to disarm, the empty list is the response to the request.
            if active.is_empty() {
                check(runner, operation, &ended);
            }
            for entry in active {
                send(runner, follow_up(), Call::AlarmDisarm(*entry));
            }
        }
        Outcome::Ok(reply) => {
            let call = call_with_lookup(runner, &operation.request, Some(reply))?;
            send(runner, follow_up(), call);
        }
        // The request cannot be sent, so it ends with the failure of its lookup.
        _ => check(runner, operation, &ended),
    }
    Ok(())
}

/// Checks the response to a request, updates the configuration from it, and records it as a nemesis
/// event.
fn finish(runner: &mut Runner<'_>, via: MemberIndex, operation: &Operation, ended: &Ended) {
    check(runner, operation, ended);
    runner.cluster.note_configuration(runner.world.now(), via, &operation.request, &ended.outcome);
    note_membership(runner, via, &operation.request, ended);
    let what = match &ended.outcome {
        Outcome::Ok(_) => format!("{operation} succeeds"),
        Outcome::Fail(text) => format!("{operation} fails: {text}"),
        Outcome::Unknown(text) => format!("{operation} may have failed: {text}"),
    };
    runner.control().nemesis_event(vec![via], what);
}

/// Updates the members after a successful addition or member list. An added member is marked so
/// that `heal` starts it, unless something else does so first.
fn note_membership(runner: &mut Runner<'_>, via: MemberIndex, request: &Request, ended: &Ended) {
    let is_current = |op| runner.history.operation(op).invoked >= runner.cluster.reconfigured;
    match (request, &ended.outcome) {
        (Request::MemberAdd { member, .. }, Outcome::Ok(_)) => {
            let index = runner.cluster.index_of(member).expect("the request had its URLs");
            runner.cluster[index].restart = Restart::ByHeal;
        }
        (Request::MemberList { serializable: false }, Outcome::Ok(reply))
            if ended.op.is_some_and(is_current) =>
        {
            if let Body::Members { members, .. } = &reply.body {
                runner.cluster.learn_members(runner.world, via, members);
            }
        }
        _ => {}
    }
}

/// The member to send to: the named one, the leader for a transfer, or any ready member.
fn recipient(runner: &mut Runner<'_>, operation: &Operation) -> Result<Option<MemberIndex>, Stop> {
    let via = match (&operation.via, &operation.request) {
        (Some(target), _) => resolve_now(runner, target)?,
        (None, Request::MoveLeader { .. }) => runner.control().leader(),
        (None, _) => Some(runner.control().any_ready(None)),
    };
    // A request that names a paused member is sent anyway, and waits in the socket until the member
    // resumes.
    let is_named = matches!(operation.via, Some(Target::Name(_)));
    let can_receive = |member: &MemberIndex| {
        runner.cluster[*member].is_up() && (is_named || !runner.cluster.is_paused(*member))
    };
    Ok(via.filter(can_receive))
}

/// Resolves a target to one member, without waiting for a leader.
fn resolve_now(runner: &mut Runner<'_>, target: &Target) -> Result<Option<MemberIndex>, Stop> {
    match target {
        Target::Leader => Ok(runner.control().leader()),
        Target::Follower if runner.control().leader().is_none() => Ok(None),
        target => Ok(runner.indices_of(std::slice::from_ref(target))?.first().copied()),
    }
}

/// Whether a detached membership change is in flight.
pub fn is_changing(runner: &Runner<'_>) -> bool {
    runner.detached.values().any(|pending| pending.operation.request.reconfigures().is_some())
}
