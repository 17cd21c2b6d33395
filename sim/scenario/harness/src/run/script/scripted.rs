//! Executes scripted client operations and checks their responses.
//!
//! Like a dialing client, the script waits, up to its timeout, until the member is ready and the
//! cluster version is decided. It then sends the request once, or twice if the member has yet to learn
//! of a login at another member. Nothing else is retried.

use std::time::Duration;

use detsim_language::ast::{self, Answer, Operation, Request, Target, WatchEnd};
use detsim_record::{AlarmEntry, Body, Call, MemberIndex, Outcome, Reply, Time};
use detsim_world::Detail;

use crate::run::answers::{detail, require};
use crate::run::calls::{call_with_lookup, lookup};
use crate::run::runner::{Ended, Runner};
use crate::run::watches;
use crate::stop::Stop;
use crate::workload::LOGGED_OUT;

/// The error before the cluster version is decided. The request has no effect.
const NOT_CAPABLE: &str = "etcdserver: not capable";
/// The pause before a request that was refused with `NOT_CAPABLE` is sent again.
const RETRY: Duration = Duration::from_millis(50);

/// Performs an operation and checks its response. For the plan, it resolves the targets in place.
pub fn perform_scripted(runner: &mut Runner<'_>, operation: &mut Operation) -> Result<(), Stop> {
    runner.execution.has_expectations = true;
    match &operation.request {
        Request::WatchCancel { watch } => watches::cancel(runner, watch).map(drop),
        Request::WatchEvents { watch, lasts } => {
            let op = runner.watches.named(watch)?;
            runner.pass(*lasts)?;
            let via = runner.history.operation(op).member;
            let ended = watches::result(&runner.history, op);
            check(runner, via, operation, &ended)
        }
        _ => {
            let via = resolve_targets(runner, operation)?;
            let ended = send(runner, via, operation)?;
            runner.named.extend(operation.name.clone().zip(ended.op));
            runner.cluster.note_configuration(
                runner.world.now(),
                via,
                &operation.request,
                &ended.outcome,
            );
            check(runner, via, operation, &ended)
        }
    }
}

/// Replaces the targets of an operation with names. Returns the member that gets the request.
fn resolve_targets(
    runner: &mut Runner<'_>,
    operation: &mut Operation,
) -> Result<MemberIndex, Stop> {
    let via = match (&operation.via, &operation.request) {
        (Some(target), _) => runner.one(target)?,
        (None, Request::MoveLeader { .. }) => runner.one(&Target::Leader)?,
        (None, Request::MemberRemove { member }) => {
            let leaving = runner.cluster.index_of(member)?;
            runner.control().any_ready(Some(leaving))
        }
        (None, _) => runner.control().any_ready(None),
    };
    operation.via = Some(runner.cluster.name_of(via));
    if let Request::MoveLeader { to } = &mut operation.request {
        let successor = runner.one(to)?;
        *to = runner.cluster.name_of(successor);
    }
    Ok(via)
}

/// Sends the calls that an operation consists of, and returns the result of the last one.
fn send(runner: &mut Runner<'_>, via: MemberIndex, operation: &Operation) -> Result<Ended, Stop> {
    let request = &operation.request;
    let timeout = operation.timeout.unwrap_or(runner.traffic.timeout());
    let call = match resolve_call(runner, via, request, timeout)? {
        Ok(call) => call,
        Err(failed_lookup) => return Ok(failed_lookup),
    };
    runner.cluster.note_leaving(request)?;
    if let Request::Watch { end, .. } = request {
        return watch(runner, via, call, end, detail(operation), timeout);
    }
    let mut ended = ask_capable(runner, via, &call, detail(operation), timeout)?;
    if operation.expect.is_empty() && has_overtaken_login(runner, &ended) {
        ended = ask_capable(runner, via, &call, detail(operation), timeout)?;
    }
    match request {
        // The call has only listed the alarms.
        Request::AlarmDisarm(None) => disarm(runner, via, ended, timeout),
        _ => Ok(ended),
    }
}

/// Whether a member has refused a token that another one had only just issued. etcd's token names the
/// entry before the login, so a member may look for it one entry too early.
fn has_overtaken_login(runner: &Runner<'_>, ended: &Ended) -> bool {
    let Some(op) = ended.op.filter(|_| ended.outcome.failed_with(LOGGED_OUT)) else { return false };
    let refused = runner.history.operation(op);
    let mut earlier = runner.history.operations[..op.0 as usize].iter();
    let login = earlier.rfind(|it| matches!(it.call, Call::Authenticate { .. }));
    login.is_some_and(|it| {
        it.member != refused.member && refused.invoked <= it.completed.after(RETRY)
    })
}

/// Checks a response against what its operation expects, which is success by default.
fn check(
    runner: &mut Runner<'_>,
    via: MemberIndex,
    operation: &Operation,
    ended: &Ended,
) -> Result<(), Stop> {
    let timeout = operation.timeout.unwrap_or(runner.traffic.timeout());
    let expected = if operation.expect.is_empty() { &[Answer::Ok] } else { &operation.expect[..] };
    for answer in expected {
        let alarm = match answer {
            Answer::Alarm(alarm) => resolve_alarm(runner, via, alarm, timeout)?,
            _ => None,
        };
        require(runner, operation, answer, alarm, ended)?;
    }
    Ok(())
}

/// Disarms the alarms in the response `listed`, until a call fails. Returns the result of the last
/// call.
fn disarm(
    runner: &mut Runner<'_>,
    via: MemberIndex,
    listed: Ended,
    timeout: Duration,
) -> Result<Ended, Stop> {
    let Outcome::Ok(Reply { body: Body::Alarms(active), .. }) = &listed.outcome else {
        return Ok(listed);
    };
    let active = active.clone();
    if active.is_empty() {
        runner.omissions.leave_out(&Request::AlarmDisarm(None), "did nothing: no alarm was active");
    }
    let mut last = listed;
    for entry in active {
        last = runner.ask(via, Call::AlarmDisarm(entry), timeout)?;
        if !last.outcome.is_ok() {
            break;
        }
    }
    Ok(last)
}

/// Resolves an alarm's member to its ID. The result is `None` if the lookup fails, and no response
/// then meets the expectation of that alarm.
fn resolve_alarm(
    runner: &mut Runner<'_>,
    via: MemberIndex,
    alarm: &ast::AlarmOf,
    timeout: Duration,
) -> Result<Option<AlarmEntry>, Stop> {
    let raised = Request::AlarmRaise(alarm.clone());
    Ok(match resolve_call(runner, via, &raised, timeout)? {
        Ok(Call::AlarmRaise(entry)) => Some(entry),
        _ => None,
    })
}

/// Like `Runner::ask`, but retries until the cluster version is decided or `timeout` has passed.
fn ask_capable(
    runner: &mut Runner<'_>,
    via: MemberIndex,
    call: &Call,
    detail: Detail,
    timeout: Duration,
) -> Result<Ended, Stop> {
    let until = runner.world.now().after(timeout);
    loop {
        if let Some(unsent) = runner.dial(via, timeout)? {
            return Ok(unsent);
        }
        let op = runner.send(via, call.clone(), timeout);
        runner.keep_response(op, detail);
        let ended = runner.await_end(op, timeout)?;
        let is_early = matches!(&ended.outcome, Outcome::Fail(text) if text == NOT_CAPABLE);
        if !is_early || runner.world.now() >= until {
            return Ok(ended);
        }
        runner.pass(RETRY)?;
    }
}

/// Opens a watch, and waits until it ends. A watch with a name stays open, so the wait lasts only
/// until its first message.
fn watch(
    runner: &mut Runner<'_>,
    via: MemberIndex,
    call: Call,
    end: &WatchEnd,
    detail: Detail,
    timeout: Duration,
) -> Result<Ended, Stop> {
    let limit = match end {
        WatchEnd::After(lasts) => *lasts + timeout,
        WatchEnd::Named(_) => timeout,
    };
    if let Some(unsent) = runner.dial(via, limit)? {
        return Ok(unsent);
    }
    let op = match end {
        WatchEnd::After(_) => runner.send(via, call, limit),
        WatchEnd::Named(_) => watches::open(runner, via, call, end, Some(limit)),
    };
    runner.keep_response(op, detail);
    if let WatchEnd::After(lasts) = end {
        runner.pass(*lasts)?;
        runner.world.close(op);
        runner.await_end(op, timeout)?;
    } else {
        let earlier = runner.history.watched.len();
        runner.pass_until(Time::NEVER, &mut |runner| {
            runner.history.operation(op).outcome.is_some()
                || runner.history.watched[earlier..].iter().any(|watched| watched.op == op)
        })?;
    }
    Ok(watches::result(&runner.history, op))
}

/// Translates a request into a call. Some requests need a lookup first, for example of a member's
/// ID. If the lookup fails, the inner error holds its result, which stands for that of the request.
fn resolve_call(
    runner: &mut Runner<'_>,
    via: MemberIndex,
    request: &Request,
    timeout: Duration,
) -> Result<Result<Call, Ended>, Stop> {
    let Some(lookup) = lookup(request) else {
        return call_with_lookup(runner, request, None).map(Ok);
    };
    let ended = runner.ask(via, lookup, timeout)?;
    match &ended.outcome {
        Outcome::Ok(reply) => call_with_lookup(runner, request, Some(reply)).map(Ok),
        _ => Ok(Err(ended)),
    }
}
