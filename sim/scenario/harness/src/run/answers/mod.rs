//! Compares a response with what a script expects after `; expect`.

mod fields;
pub mod hints;
mod metrics;

use detsim_language::ast::{Answer, Operation, Request, WatchEnd};
use detsim_record::{
    AlarmEntry, Blob, Body, Call, DeviationKind, History, KeyValue, OpId, Outcome, Reason, Reply,
    Rule, TxnOpReply, TxnReply, Unchecked, words,
};
use detsim_world::{Detail, RawResponse};

use self::hints::hint;
use super::runner::{Ended, Runner};
use crate::stop::Stop;

/// The number of key-value pairs that an error message lists at most.
const PAIRS_SHOWN: usize = 5;

/// How much of the response must be kept to check an operation's expectations. For a watch that
/// stays open everything is kept, because a later line may ask about any field.
pub fn detail(operation: &Operation) -> Detail {
    let reads_content = |answer: &Answer| {
        matches!(answer, Answer::Field(_) | Answer::Metric(_) | Answer::NoMetric(_))
    };
    let stays_open = matches!(operation.request, Request::Watch { end: WatchEnd::Named(_), .. });
    if stays_open || operation.expect.iter().any(reads_content) {
        Detail::Content
    } else {
        Detail::Code
    }
}

/// Checks a response against one expectation, and records a deviation if the expectation fails.
/// `alarm` is the alarm that `answer` names, with its member resolved to an ID. For an error that
/// meets the expectation, the time is noted in `last_expected_error`.
pub fn require(
    runner: &mut Runner<'_>,
    operation: &Operation,
    answer: &Answer,
    alarm: Option<AlarmEntry>,
    ended: &Ended,
) -> Result<(), Stop> {
    let Err(found) = evaluate(runner, operation, answer, alarm, ended) else {
        if !ended.outcome.is_ok() {
            runner.traffic.last_expected_error = runner.world.now();
        }
        return Ok(());
    };
    let code = match (raw_response(runner, ended).code, answer) {
        (None, Answer::Code(_)) => " without a gRPC status".to_owned(),
        (None | Some("OK"), _) => String::new(),
        (Some(code), _) => format!(" code={code}"),
    };
    let what = format!("`{operation}`: expected {answer}, found {found}{code}{}", hint(&found));
    let shown = ended.op.map(|op| (op, runner.world.now()));
    let stop =
        runner.observe_in(DeviationKind::Unmet(Rule::ExpectAnswer.name().to_owned()), what, shown);
    // Shrinking requires the response to stay the same. The revision is left out of that
    // comparison, because it drops with each write that shrinking removes.
    let matters =
        |word: &&str| matches!(answer, Answer::Revision(_)) || !word.starts_with("revision=");
    let kept_words: Vec<&str> = found.split(' ').filter(matters).collect();
    let deviation =
        runner.execution.deviations.last_mut().expect("`observe_in` has just recorded a deviation");
    deviation.response = Some(kept_words.join(" ") + &code);
    Err(stop)
}

/// Like [`compare`], but also handles the expectations that need the raw response or the events of
/// a watch.
fn evaluate(
    runner: &mut Runner<'_>,
    operation: &Operation,
    answer: &Answer,
    alarm: Option<AlarmEntry>,
    ended: &Ended,
) -> Result<(), String> {
    let outcome = &ended.outcome;
    let watch = ended.op.filter(|op| matches!(runner.history.operation(*op).call, Call::Watch(_)));
    // A watch that has failed has fields too. They are compared only if the scenario allows the
    // failure, or a broken watch would pass as an idle one.
    let may_fail = operation.expect.iter().any(|answer| {
        matches!(answer, Answer::Fail(_) | Answer::Unknown(_) | Answer::Error(_) | Answer::Any)
    });
    let has_fields = outcome.is_ok() || (watch.is_some() && may_fail);
    match answer {
        Answer::Code(code) if raw_response(runner, ended).code == Some(code) => Ok(()),
        Answer::Field(comparison) if has_fields => {
            let member_id = member_id(runner, &comparison.operand);
            fields::compare(comparison, member_id, &raw_response(runner, ended).fields)
        }
        Answer::Metric(comparison) if outcome.is_ok() => {
            let page = raw_response(runner, ended).page;
            let sides = [&comparison.subject, &comparison.operand];
            for side in sides.into_iter().filter(|side| metrics::has_no_series(side, &page)) {
                let what = format!(
                    "the spelling of the labels in `{side}`: no series has them, which counts as 0"
                );
                runner.execution.limits.push(Unchecked::new(Reason::Undecidable, what));
            }
            metrics::compare(comparison, &page)
        }
        Answer::NoMetric(selector) if outcome.is_ok() => {
            metrics::absent(selector, &raw_response(runner, ended).page)
        }
        _ => match watch {
            Some(watch) => compare_events(answer, &events_of(&runner.history, watch), outcome),
            None => compare(answer, alarm, outcome),
        },
    }
}

/// The response as the client has kept it. It is empty for a request that was never sent.
fn raw_response(runner: &Runner<'_>, ended: &Ended) -> RawResponse {
    ended.op.map(|op| runner.world.response(op)).unwrap_or_default()
}

/// The ID of the member with this name, as far as it is known without a request.
pub fn member_id(runner: &mut Runner<'_>, name: &str) -> Option<u64> {
    runner.world.status(runner.cluster.index_of(name).ok()?).identity
}

/// The events that a watch has received.
fn events_of(history: &History, watch: OpId) -> Vec<String> {
    let watched = history.watched.iter().filter(|watched| watched.op == watch);
    let events = watched.flat_map(|watched| &watched.message.events);
    let text = |blob: &Blob| String::from_utf8_lossy(&blob.0).into_owned();
    let received = events.map(|event| {
        if event.is_delete {
            format!("delete {}", text(&event.kv.key))
        } else {
            format!("put {} {}", text(&event.kv.key), text(&event.kv.value))
        }
    });
    received.collect()
}

/// Checks an outcome against an expectation. `alarm` is the alarm that `answer` names, with its
/// member resolved to an ID. On a mismatch, the error describes the actual outcome.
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
        (expected, Outcome::Ok(reply)) => reply_matches(expected, reply),
        _ => false,
    };
    if holds { Ok(()) } else { Err(describe(answer, outcome)) }
}

/// Like `compare`, for the events of a watch.
fn compare_events(answer: &Answer, received: &[String], outcome: &Outcome) -> Result<(), String> {
    let holds = match answer {
        Answer::Events(expected) => received == expected,
        Answer::None => received.is_empty(),
        Answer::Count(count) => received.len() as i64 == *count,
        Answer::Value(_) | Answer::Keys(_) => false,
        _ => return compare(answer, None, outcome),
    };
    match outcome {
        Outcome::Ok(_) if holds => Ok(()),
        Outcome::Ok(_) if received.is_empty() => Err("no events".to_owned()),
        Outcome::Ok(_) => Err(format!("events=\"{}\"", received.join(", "))),
        _ => Err(describe(answer, outcome)),
    }
}

/// Whether a successful response meets an expectation about its content.
fn reply_matches(expected: &Answer, reply: &Reply) -> bool {
    match expected {
        Answer::Value(value) => {
            matches!(key_values(&reply.body)[..], [kv] if kv.value == Blob::text(value))
        }
        Answer::ClusterVersion(expected) => {
            matches!(&reply.body, Body::Downgrade { version } if version == expected)
        }
        Answer::None => count(&reply.body) == Some(0),
        Answer::Count(total) => count(&reply.body) == Some(*total),
        Answer::Keys(expected) => {
            let found = key_values(&reply.body).into_iter().map(|kv| kv.key.clone());
            found.eq(expected.iter().map(|key| Blob::text(key)))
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

/// The key-value pairs in a response; for a write, the previous ones.
fn key_values(body: &Body) -> Vec<&KeyValue> {
    match body {
        Body::Range(range) => range.kvs.iter().collect(),
        Body::Put { prev_kv } => prev_kv.iter().collect(),
        Body::DeleteRange { prev_kvs, .. } => prev_kvs.iter().collect(),
        Body::Txn(txn) => read_by(txn),
        Body::Leader(kv) => vec![kv],
        Body::Observed(all) => all.iter().map(|observed| &observed.kv).collect(),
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

/// The number that `count=` is compared with. `None` for a response that has no list, such as that
/// of `defragment`.
fn count(body: &Body) -> Option<i64> {
    Some(match body {
        Body::Range(range) => range.count,
        Body::DeleteRange { deleted, .. } => *deleted,
        Body::Members { members, .. } => members.len() as i64,
        Body::LeaseLeases { ids } => ids.len() as i64,
        Body::Alarms(active) => active.len() as i64,
        Body::LeaseTimeToLive { keys, .. } => keys.len() as i64,
        Body::Names(names) => names.len() as i64,
        Body::Permissions(permissions) => permissions.len() as i64,
        Body::Put { .. } | Body::Txn(_) | Body::Leader(_) | Body::Observed(_) => {
            key_values(body).len() as i64
        }
        _ => return None,
    })
}

/// Describes an outcome, including the value that `expected` asks about.
fn describe(expected: &Answer, outcome: &Outcome) -> String {
    let reply = match outcome {
        Outcome::Fail(text) => return format!("fail \"{text}\""),
        Outcome::Unknown(text) => return format!("unknown \"{text}\""),
        Outcome::Ok(reply) => reply,
    };
    let content = match &reply.body {
        Body::LeaseGrant { ttl_s, .. } | Body::LeaseKeepAlive { ttl_s, .. } => {
            format!("ttl={ttl_s}s")
        }
        body @ (Body::Range(_) | Body::Put { .. } | Body::DeleteRange { .. } | Body::Txn(_)) => {
            let pair = |kv: &KeyValue| format!("{:?}={:?}", kv.key, kv.value);
            let pairs = Vec::from_iter(key_values(body).into_iter().take(PAIRS_SHOWN).map(pair));
            let branch = match body {
                Body::Txn(txn) if txn.succeeded => "succeeded ",
                Body::Txn(_) => "not-succeeded ",
                _ => "",
            };
            format!("{branch}count={} {}", count(body).unwrap_or_default(), pairs.join(" "))
        }
        body if matches!(expected, Answer::Count(_) | Answer::None) => match count(body) {
            Some(count) => format!("count={count} {}", words::body(body)),
            None => format!("{}, which has no list to count", words::body(body)),
        },
        body @ Body::LeaseTimeToLive { keys, .. } if !keys.is_empty() => {
            format!("{} keys={keys:?}", words::body(body))
        }
        body => words::body(body),
    };
    format!("ok revision={} {content}", reply.header.revision).trim_end().to_owned()
}
