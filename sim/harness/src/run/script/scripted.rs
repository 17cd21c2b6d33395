//! Executes scripted client operations and checks their responses.
//!
//! Like a dialing client, the script waits, up to its timeout, until the member is ready and the
//! cluster version is decided. It then sends the request once. Nothing else is retried.

use std::time::Duration;

use detsim_language::ast;
use detsim_language::ast::{Answer, Operation, Request, Target};
use detsim_record::{
    AlarmEntry, Blob, Body, Call, KeyValue, MemberIndex, Observed, Outcome, Reply, TxnOpReply,
    TxnReply, WatchMessage,
};

use super::hints::hint;
use crate::run::calls::{LookupResult, call_with_lookup, lookup};
use crate::run::runner::{Ended, Runner};
use crate::stop::Stop;

/// The error before the cluster version is decided. The request has no effect.
const NOT_CAPABLE: &str = "etcdserver: not capable";

/// Performs an operation and checks its response. Returns it with targets resolved.
pub fn perform_scripted(runner: &mut Runner<'_>, operation: &Operation) -> Result<Operation, Stop> {
    let via = match (&operation.via, &operation.request) {
        (Some(target), _) => runner.one(target)?,
        (None, Request::MoveLeader { .. }) => runner.one(&Target::Leader)?,
        (None, Request::MemberRemove { member }) => {
            let leaving = runner.cluster.index_of(member)?;
            runner.control().any_ready(Some(leaving))
        }
        (None, _) => runner.control().any_ready(None),
    };
    runner.execution.has_expectations = true;
    let mut concrete = operation.clone();
    concrete.via = Some(runner.cluster.name_of(via));
    if let Request::MoveLeader { to } = &operation.request {
        let to = runner.one(to)?;
        let to = runner.cluster.name_of(to);
        concrete.request = Request::MoveLeader { to };
    }
    let timeout = operation.timeout.unwrap_or(runner.traffic.timeout());
    let ended = match call(runner, via, &concrete.request, timeout)? {
        Ok(call) => {
            runner.cluster.note_leaving(&concrete.request)?;
            match &concrete.request {
                Request::Watch { lasts, .. } => watch(runner, via, call, *lasts, timeout)?,
                _ => ask_capable(runner, via, &call, timeout)?,
            }
        }
        Err(ended) => ended,
    };
    let ended = match &concrete.request {
        Request::AlarmDisarm(None) => disarm(runner, via, ended, timeout)?,
        _ => ended,
    };
    runner.cluster.note_configuration(via, &concrete.request, &ended.outcome);
    let expected = match operation.expect.as_slice() {
        [] => &[Answer::Ok],
        some => some,
    };
    for answer in expected {
        let alarm = match answer {
            Answer::Alarm(alarm) => resolve_alarm(runner, via, alarm, timeout)?,
            _ => None,
        };
        let compared = match &concrete.request {
            Request::Watch { .. } => {
                compare_events(answer, &events_of(runner, &ended), &ended.outcome)
            }
            _ => compare(answer, alarm, &ended.outcome),
        };
        if let Err(found) = compared {
            let hint = hint(&found);
            let what = format!("`{concrete}`: expected {answer}, found {found}{hint}");
            let shown = ended.op.map(|op| (op, runner.world.now()));
            return Err(runner.observe_in(Observed::Unmet("answer".to_owned()), what, shown));
        }
    }
    if !matches!(ended.outcome, Outcome::Ok(_)) {
        runner.traffic.last_expected_error = runner.world.now();
    }
    Ok(concrete)
}

/// Disarms the listed alarms. Returns the result of the last call.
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
        if !matches!(last.outcome, Outcome::Ok(_)) {
            break;
        }
    }
    Ok(last)
}

/// Resolves an alarm's member to its id.
fn resolve_alarm(
    runner: &mut Runner<'_>,
    via: MemberIndex,
    alarm: &ast::AlarmOf,
    timeout: Duration,
) -> Result<Option<AlarmEntry>, Stop> {
    let raised = Request::AlarmRaise(alarm.clone());
    Ok(match call(runner, via, &raised, timeout)? {
        Ok(Call::AlarmRaise(entry)) => Some(entry),
        _ => None,
    })
}

/// Like `ask`, but retries until the cluster version is decided.
fn ask_capable(
    runner: &mut Runner<'_>,
    via: MemberIndex,
    call: &Call,
    timeout: Duration,
) -> Result<Ended, Stop> {
    let until = runner.world.now().after(timeout);
    loop {
        let ended = runner.ask(via, call.clone(), timeout)?;
        let is_early = matches!(&ended.outcome, Outcome::Fail(text) if text == NOT_CAPABLE);
        if !is_early || runner.world.now() >= until {
            return Ok(ended);
        }
        runner.pass(Duration::from_millis(50))?;
    }
}

/// Watches for a while.
fn watch(
    runner: &mut Runner<'_>,
    via: MemberIndex,
    call: Call,
    lasts: Duration,
    timeout: Duration,
) -> Result<Ended, Stop> {
    let op = match runner.send(via, call, lasts + timeout)? {
        Ok(op) => op,
        Err(ended) => return Ok(ended),
    };
    runner.pass(lasts)?;
    runner.world.close(op);
    let ended = runner.await_end(op, timeout)?;
    // The stream of a watch that a member cancels ends well; to the script, the watch failed.
    let messages = runner.history.watched.iter().filter(|it| it.op == op).map(|it| &it.message);
    let outcome = messages.filter_map(cancellation).next().map(Outcome::Fail);
    Ok(Ended { outcome: outcome.unwrap_or(ended.outcome), ..ended })
}

/// The events that a watch received.
fn events_of(runner: &Runner<'_>, ended: &Ended) -> Vec<String> {
    let watched = runner.history.watched.iter().filter(|watched| Some(watched.op) == ended.op);
    let events = watched.flat_map(|watched| &watched.message.events);
    let text = |blob: &Blob| String::from_utf8_lossy(&blob.0).into_owned();
    let received = events.map(|event| match event.is_delete {
        true => format!("delete {}", text(&event.kv.key)),
        false => format!("put {} {}", text(&event.kv.key), text(&event.kv.value)),
    });
    received.collect()
}

/// The call for a request, or the result of its failed lookup.
fn call(
    runner: &mut Runner<'_>,
    via: MemberIndex,
    request: &Request,
    timeout: Duration,
) -> Result<Result<Call, Ended>, Stop> {
    let Some(lookup) = lookup(request) else {
        return call_with_lookup(runner, request, &LookupResult::default()).map(Ok);
    };
    let ended = runner.ask(via, lookup, timeout)?;
    match &ended.outcome {
        Outcome::Ok(reply) => call_with_lookup(runner, request, &LookupResult::from(reply)).map(Ok),
        _ => Ok(Err(ended)),
    }
}

/// Checks an outcome against `answer`, whose alarm is resolved in `alarm`. On a mismatch, returns
/// the actual outcome as text.
pub fn compare(
    answer: &Answer,
    alarm: Option<AlarmEntry>,
    outcome: &Outcome,
) -> Result<(), String> {
    let holds = match (answer, outcome) {
        (Answer::Any, _) | (Answer::Ok, Outcome::Ok(_)) => true,
        (Answer::Fail(expected), Outcome::Fail(text))
        | (Answer::Unknown(expected), Outcome::Unknown(text))
        | (Answer::Error(expected), Outcome::Fail(text) | Outcome::Unknown(text)) => {
            text.contains(expected.as_str())
        }
        (Answer::Alarm(_), Outcome::Ok(Reply { body: Body::Alarms(active), .. })) => {
            alarm.is_some_and(|alarm| active.contains(&alarm))
        }
        (expected, Outcome::Ok(reply)) => compare_reply(expected, reply),
        _ => false,
    };
    match (answer, outcome) {
        _ if holds => Ok(()),
        (Answer::Metric(series, _), Outcome::Ok(reply)) => Err(match metric(reply, series) {
            Some(value) => format!("{series} {value}"),
            None => "no such series".to_owned(),
        }),
        _ => Err(show(outcome)),
    }
}

/// Why a member canceled a watch, as etcd's client reports it.
fn cancellation(message: &WatchMessage) -> Option<String> {
    if message.compact_revision != 0 {
        return Some("etcdserver: mvcc: required revision has been compacted".to_owned());
    }
    Some(message.cancel_reason.clone()).filter(|reason| !reason.is_empty())
}

/// Like `compare`, for the events of a watch.
fn compare_events(answer: &Answer, received: &[String], outcome: &Outcome) -> Result<(), String> {
    let holds = match answer {
        Answer::Events(expected) => received == expected,
        Answer::None => received.is_empty(),
        Answer::Count(count) => received.len() as i64 == *count,
        _ => return compare(answer, None, outcome),
    };
    match outcome {
        Outcome::Ok(_) if holds => Ok(()),
        Outcome::Ok(_) if received.is_empty() => Err("no events".to_owned()),
        Outcome::Ok(_) => Err(format!("events=\"{}\"", received.join(", "))),
        _ => Err(show(outcome)),
    }
}

fn compare_reply(expected: &Answer, reply: &Reply) -> bool {
    match expected {
        Answer::Value(value) => {
            let kvs = keys(&reply.body);
            matches!(kvs.as_slice(), [kv] if kv.value == Blob::text(value))
        }
        Answer::ClusterVersion(expected) => {
            matches!(&reply.body, Body::Downgrade { version } if version == expected)
        }
        Answer::Metric(series, value) => metric(reply, series) == Some(*value),
        Answer::None => count(&reply.body) == 0,
        Answer::Count(total) => count(&reply.body) == *total,
        Answer::Keys(expected) => {
            let found = keys(&reply.body).into_iter().map(|kv| &kv.key);
            found.eq(&expected.iter().map(|key| Blob::text(key)).collect::<Vec<Blob>>())
        }
        Answer::Ttl(seconds) => match &reply.body {
            Body::LeaseGrant { ttl_s, .. }
            | Body::LeaseKeepAlive { ttl_s, .. }
            | Body::LeaseTimeToLive { granted_ttl_s: ttl_s, .. } => ttl_s == seconds,
            _ => false,
        },
        Answer::Revision(revision) => reply.header.revision == *revision,
        Answer::Succeeded => matches!(&reply.body, Body::Txn(txn) if txn.succeeded),
        Answer::NotSucceeded => matches!(&reply.body, Body::Txn(txn) if !txn.succeeded),
        _ => false,
    }
}

fn metric(reply: &Reply, series: &str) -> Option<i64> {
    if let Body::Metrics(metrics) = &reply.body { metrics.sum(series) } else { None }
}

/// The key-value pairs in a response; for a write, the previous ones.
fn keys(body: &Body) -> Vec<&KeyValue> {
    match body {
        Body::Range(range) => range.kvs.iter().collect(),
        Body::Put { prev_kv } => prev_kv.iter().collect(),
        Body::DeleteRange { prev_kvs, .. } => prev_kvs.iter().collect(),
        Body::Txn(txn) => read_by(txn),
        Body::Leader(kv) => vec![kv],
        Body::Observed(all) => all.iter().map(|it| &it.kv).collect(),
        _ => Vec::new(),
    }
}

/// The key-value pairs read by a transaction, including nested ones.
fn read_by(txn: &TxnReply) -> Vec<&KeyValue> {
    let read = txn.responses.iter().flat_map(|response| match response {
        TxnOpReply::Range { reply, .. } => reply.kvs.iter().collect(),
        TxnOpReply::Txn(inner) => read_by(inner),
        _ => Vec::new(),
    });
    read.collect()
}

fn count(body: &Body) -> i64 {
    match body {
        Body::Range(range) => range.count,
        Body::DeleteRange { deleted, .. } => *deleted,
        Body::Members { members, .. } => members.len() as i64,
        Body::LeaseLeases { ids } => ids.len() as i64,
        Body::Alarms(active) => active.len() as i64,
        other => keys(other).len() as i64,
    }
}

fn show(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Fail(text) => format!("fail \"{text}\""),
        Outcome::Unknown(text) => format!("unknown \"{text}\""),
        Outcome::Ok(reply) => {
            let kvs = keys(&reply.body);
            let shown = kvs.iter().take(5).map(|kv| format!("{:?}={:?}", kv.key, kv.value));
            let shown: Vec<String> = shown.collect();
            let revision = reply.header.revision;
            let total = count(&reply.body);
            format!("ok revision={revision} count={total} {}", shown.join(" "))
                .trim_end()
                .to_owned()
        }
    }
}
