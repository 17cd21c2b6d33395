//! Short, human-readable descriptions of operations and replies, for findings.

use detsim_record::words;
use detsim_record::{
    Blob, Body, Call, Command, History, KeyValue, MemberIndex, Operation, PerMember, Range,
    RangeReply, Txn, TxnOp, TxnOpReply, UNRECORDED,
};

/// A member's name in the scenario.
pub(in crate::check) fn member(history: &History, member: MemberIndex) -> String {
    history.members.at(member).map_or_else(|| format!("#{member}"), |name| name.0.clone())
}

/// Member ids as etcd prints them: `[8211f1d0f64f3269 91bc3c398fb3c146]`.
pub(in crate::check) fn identities(identities: &[u64]) -> String {
    let names: Vec<_> = identities.iter().map(|identity| format!("{identity:x}")).collect();
    format!("[{}]", names.join(" "))
}

/// An operation with its number: `op 4 (put "a"="1")`.
pub(in crate::check) fn operation(operation: &Operation) -> String {
    /// The most characters to print, so that a long transaction does not bury what is said of it.
    const CHARS_MAX: usize = 70;
    format!("op {} ({})", operation.id.0, words::cut(&call(&operation.call), CHARS_MAX))
}

/// A request.
pub(in crate::check) fn call(call: &Call) -> String {
    match call {
        Call::Range(range) => self::range(range),
        Call::Put(put) => {
            let lease =
                if put.lease == 0 { String::new() } else { format!(" lease {}", put.lease) };
            format!("put {:?}={:?}{lease}", put.key, put.value)
        }
        Call::DeleteRange(delete) => format!("delete {}", span(&delete.key, &delete.range_end)),
        Call::Txn(txn) => self::txn(txn),
        Call::Compact { revision, .. } => format!("compact {revision}"),
        Call::LeaseGrant { id, ttl_s } => format!("grant lease {id} for {ttl_s} s"),
        Call::LeaseRevoke { id } => format!("revoke lease {id}"),
        Call::LeaseKeepAlive { id } => format!("keep lease {id} alive"),
        Call::LeaseTimeToLive { id, .. } => format!("time to live of lease {id}"),
        Call::LeaseLeases => "list leases".to_owned(),
        Call::Watch(watch) => {
            format!(
                "watch {} from {}",
                span(&watch.key, &watch.range_end),
                match watch.start_revision {
                    0 => "now".to_owned(),
                    start => format!("revision {start}"),
                }
            )
        }
        other => words::call(other),
    }
}

/// The command of a log entry.
pub(in crate::check) fn command(command: &Command) -> String {
    match command {
        Command::Client(call) => self::call(call),
        Command::TermStart => "a term begins".to_owned(),
        Command::ConfChange { what, .. } => format!("member change: {what}"),
        Command::Attributes { name, .. } => format!("{name} publishes its attributes"),
        Command::ClusterVersion(minor) => format!("the cluster version becomes 3.{minor}"),
        Command::Downgrade(Some(minor)) => format!("a downgrade to 3.{minor} begins"),
        Command::Downgrade(None) => "the downgrade ends".to_owned(),
        Command::LeaseCheckpoints(_) => "a checkpoint of leases".to_owned(),
        Command::Internal { what } => what.clone(),
        Command::Restored { bumped: 0, .. } => "a snapshot's content".to_owned(),
        Command::Restored { bumped, .. } => {
            format!("a snapshot's content, {bumped} revisions higher")
        }
        Command::Imported(imported) => {
            format!("an imported snapshot's content, at revision {}", imported.revision)
        }
        Command::LeaseExpired { id } => format!("lease {id} expires"),
    }
}

fn span(key: &Blob, end: &Blob) -> String {
    match (key.0.as_ref(), end.0.as_ref()) {
        (_, []) => format!("{key:?}"),
        ([0], [0]) => "all keys".to_owned(),
        (_, [0]) => format!("keys from {key:?}"),
        _ => format!("[{key:?}, {end:?})"),
    }
}

fn range(range: &Range) -> String {
    let what = if range.serializable { "get locally" } else { "get" };
    let at = if range.revision > 0 { format!(" at {}", range.revision) } else { String::new() };
    format!("{what} {}{at}", span(&range.key, &range.range_end))
}

fn txn(txn: &Txn) -> String {
    let ops = |ops: &[TxnOp]| {
        let ops: Vec<String> = ops
            .iter()
            .map(|op| match op {
                TxnOp::Range(range) => self::range(range),
                TxnOp::Put(put) => format!("put {:?}={:?}", put.key, put.value),
                TxnOp::DeleteRange(delete) => {
                    format!("delete {}", span(&delete.key, &delete.range_end))
                }
                TxnOp::Txn(nested) => self::txn(nested),
            })
            .collect();
        ops.join(", ")
    };
    let compares: Vec<String> = txn.compare.iter().map(words::compare).collect();
    let parts =
        [("if", compares.join(" and ")), ("then", ops(&txn.success)), ("else", ops(&txn.failure))];
    let parts = parts.iter().filter(|(_, part)| !part.is_empty());
    parts.fold("txn".to_owned(), |text, (word, part)| format!("{text} {word} {part}"))
}

/// A reply's body.
pub(in crate::check) fn body(body: &Body) -> String {
    match body {
        Body::Range(reply) => range_reply(reply),
        Body::Put { prev_kv: None } => "a put without previous value".to_owned(),
        Body::Put { prev_kv: Some(kv) } => format!("a put over {}", key_value(kv)),
        Body::DeleteRange { deleted, prev_kvs } => {
            format!("{deleted} deleted{}", listed(prev_kvs))
        }
        Body::Txn(reply) => {
            let responses: Vec<String> = reply.responses.iter().map(op_reply).collect();
            let outcome = if reply.succeeded { "succeeded" } else { "not succeeded" };
            format!("{outcome} [{}]", responses.join(", "))
        }
        other => words::body(other),
    }
}

fn op_reply(reply: &TxnOpReply) -> String {
    match reply {
        TxnOpReply::Range { revision, reply } => {
            format!("{}{}", range_reply(reply), recorded(" at", *revision))
        }
        TxnOpReply::Put { revision, prev_kv } => {
            let over = prev_kv.as_ref().map_or(String::new(), |kv| format!(" {}", key_value(kv)));
            format!("put{}{over}", recorded(" at", *revision))
        }
        TxnOpReply::DeleteRange { revision, deleted, prev_kvs } => {
            format!("{deleted} deleted{}{}", recorded(" at", *revision), listed(prev_kvs))
        }
        TxnOpReply::Txn(reply) => body(&Body::Txn(reply.clone())),
    }
}

fn range_reply(reply: &RangeReply) -> String {
    let more = if reply.more { " and more" } else { "" };
    format!("count {}{}{more}", reply.count, listed(&reply.kvs))
}

fn listed(kvs: &[KeyValue]) -> String {
    /// The most key-value pairs to print.
    const SHOWN_MAX: usize = 4;
    if kvs.is_empty() {
        return String::new();
    }
    let shown: Vec<String> = kvs.iter().take(SHOWN_MAX).map(key_value).collect();
    let rest = match kvs.len().saturating_sub(SHOWN_MAX) {
        0 => String::new(),
        rest => format!(", {rest} more"),
    };
    format!(" ({}{rest})", shown.join(", "))
}

/// A key with its counters, as far as they are recorded.
pub(in crate::check) fn key_value(kv: &KeyValue) -> String {
    let lease = if kv.lease == 0 { String::new() } else { recorded(" lease", kv.lease) };
    format!(
        "{:?}={}{}{}{}{lease}",
        kv.key,
        value(&kv.value),
        recorded(" created", kv.create_revision),
        recorded(" modified", kv.mod_revision),
        recorded(" version", kv.version)
    )
}

/// A value, truncated if long.
fn value(value: &Blob) -> String {
    const SHOWN_MAX: usize = 400;
    match value.0.len() {
        ..=SHOWN_MAX => format!("{value:?}"),
        bytes => format!("{:?}… ({bytes} bytes)", Blob(value.0[..SHOWN_MAX / 4].into())),
    }
}

/// A labelled number; empty if an imported history does not record it.
fn recorded(what: &str, number: i64) -> String {
    match number {
        UNRECORDED => String::new(),
        crate::check::CREATED_EARLIER => format!("{what} earlier"),
        _ => format!("{what} {number}"),
    }
}
