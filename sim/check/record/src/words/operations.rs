//! Describes requests, replies and watch messages, each on one line.

use std::fmt::Display;

use super::{blob, counted, cut};
use crate::{
    Alarm, AlarmEntry, AuthCall, Blob, Body, Call, Compare, ConcurrencyCall, DeleteRange, Event,
    KeyValue, Operation, Operator, Outcome, Range, RangeReply, Reply, Target, Txn, TxnOp,
    TxnOpReply, TxnReply, WatchMessage,
};

/// Maximum number of characters shown of a request that a finding cites.
const CITED_CHARS_MAX: usize = 70;
/// Maximum number of reply keys or transaction operations shown.
const LISTED_MAX: usize = 6;

/// Shows the number and the request, as findings cite them: `op 4 (put a = 1)`.
impl Display for Operation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // A long transaction is truncated, so that it does not bury the rest of the sentence.
        write!(f, "op {} ({})", self.id.0, cut(&call(&self.call), CITED_CHARS_MAX))
    }
}

/// Describes a request.
pub fn call(call: &Call) -> String {
    match call {
        Call::Range(read) => range(read),
        Call::Put(put) => {
            let mut text = if put.ignore_value {
                format!("put {} with ignore_value", blob(&put.key))
            } else {
                format!("put {}", assignment(&put.key, &put.value))
            };
            if put.lease != 0 {
                text += &format!(" lease {}", put.lease);
            }
            text
        }
        Call::DeleteRange(delete) => deletion(delete),
        Call::Txn(request) => txn(request),
        Call::Compact { revision, physical } => {
            format!("compact {revision}{}", if *physical { " physically" } else { "" })
        }
        Call::LeaseGrant { id: 0, ttl_s } => format!("grant a lease for {ttl_s} s"),
        Call::LeaseGrant { id, ttl_s } => format!("grant lease {id} for {ttl_s} s"),
        Call::LeaseRevoke { id } => format!("revoke lease {id}"),
        Call::LeaseKeepAlive { id } => format!("keep lease {id} alive"),
        Call::LeaseTimeToLive { id, .. } => format!("time to live of lease {id}"),
        Call::LeaseLeases => "list leases".to_owned(),
        Call::Watch(watch) => {
            let from = match watch.start_revision {
                0 => "now".to_owned(),
                start => format!("revision {start}"),
            };
            format!("watch {} from {from}", span(&watch.key, &watch.range_end))
        }
        Call::MemberAdd { peer_urls, is_learner } => {
            let what = if *is_learner { "learner" } else { "member" };
            format!("add {what} {}", peer_urls.join(" "))
        }
        Call::MemberRemove { id } => format!("remove member {id:x}"),
        Call::MemberUpdate { id, peer_urls } => {
            format!("update member {id:x} to {}", peer_urls.join(" "))
        }
        Call::MemberPromote { id } => format!("promote member {id:x}"),
        Call::MemberList { linearizable: true } => "list members".to_owned(),
        Call::MemberList { linearizable: false } => "list members locally".to_owned(),
        Call::MoveLeader { target } => format!("move leader to {target:x}"),
        Call::Status => "status".to_owned(),
        Call::Http { path } => format!("GET {path}"),
        Call::Snapshot { into } => format!("save snapshot {into}"),
        Call::Authenticate { user, .. } => format!("log in as {user}"),
        Call::Auth(requested) => auth(requested),
        Call::Concurrency(requested) => concurrency(requested),
        Call::Foreign { what } => what.clone(),
        Call::Hash => "hash database".to_owned(),
        Call::HashKv { revision: 0 } => "hash".to_owned(),
        Call::HashKv { revision } => format!("hash at {revision}"),
        Call::AlarmList => "list alarms".to_owned(),
        Call::AlarmRaise(entry) => format!("raise alarm {}", alarm(entry)),
        Call::AlarmDisarm(entry) => format!("disarm alarm {}", alarm(entry)),
        Call::Defragment => "defragment".to_owned(),
        Call::Downgrade { action, version } => {
            format!("downgrade {} {version}", action.word()).trim_end().to_owned()
        }
    }
}

fn concurrency(call: &ConcurrencyCall) -> String {
    let mut text = format!("{} {}", call.word(), blob(call.name()));
    if let Some(value) = call.value() {
        text += &format!(" = {}", blob(value));
    }
    if let Some(contender) = call.contender() {
        text += &format!(" lease {}", contender.lease);
    }
    text
}

fn auth(requested: &AuthCall) -> String {
    match requested {
        AuthCall::Enable => "enable authentication".to_owned(),
        AuthCall::Disable => "disable authentication".to_owned(),
        AuthCall::Status => "status of authentication".to_owned(),
        AuthCall::UserAdd { user, .. } => format!("add user {user}"),
        AuthCall::UserDelete { user } => format!("delete user {user}"),
        AuthCall::UserPassword { user, .. } => format!("change the password of {user}"),
        AuthCall::UserGrant { user, role } => format!("grant role {role} to {user}"),
        AuthCall::UserRevoke { user, role } => format!("revoke role {role} from {user}"),
        AuthCall::RoleAdd { role } => format!("add role {role}"),
        AuthCall::RoleDelete { role } => format!("delete role {role}"),
        AuthCall::RoleGrant { role, right, key, range_end } => {
            format!("grant {role} to {} {}", right.word(), span(key, range_end))
        }
        AuthCall::RoleRevoke { role, key, range_end } => {
            format!("revoke from {role} {}", span(key, range_end))
        }
        AuthCall::UserGet { user } => format!("get the roles of {user}"),
        AuthCall::UserList => "list users".to_owned(),
        AuthCall::RoleGet { role } => format!("get role {role}"),
        AuthCall::RoleList => "list roles".to_owned(),
    }
}

fn alarm(entry: &AlarmEntry) -> String {
    let name = match entry.alarm {
        Alarm::NoSpace => "no space",
        Alarm::Corrupt => "corrupt",
    };
    format!("{name} of {:x}", entry.member)
}

fn assignment(key: &Blob, value: &Blob) -> String {
    format!("{} = {}", blob(key), blob(value))
}

fn deletion(delete: &DeleteRange) -> String {
    format!("delete {}", span(&delete.key, &delete.range_end))
}

/// Describes the keys that a key and a `range_end` select.
fn span(key: &Blob, end: &Blob) -> String {
    match end.0.as_ref() {
        [] => blob(key),
        [0] if key.0.as_ref() == [0] => "all keys".to_owned(),
        [0] => format!("keys from {}", blob(key)),
        _ if *end == key.prefix_end() => format!("{}*", blob(key)),
        _ => format!("[{}, {})", blob(key), blob(end)),
    }
}

fn range(range: &Range) -> String {
    let verb = if range.count_only { "count" } else { "get" };
    let locally = if range.serializable { " locally" } else { "" };
    let mut text = format!("{verb}{locally} {}", span(&range.key, &range.range_end));
    if range.revision > 0 {
        text += &format!(" at revision {}", range.revision);
    }
    if range.limit > 0 {
        text += &format!(" limit {}", range.limit);
    }
    if range.streamed {
        text.push_str(" streamed");
    }
    text
}

fn txn(txn: &Txn) -> String {
    let compares: Vec<String> = txn.compare.iter().map(compare).collect();
    let mut text = "txn".to_owned();
    if !compares.is_empty() {
        text += &format!(" if {}", compares.join(" and "));
    }
    for (word, ops) in [("then", &txn.success), ("else", &txn.failure)] {
        if !ops.is_empty() {
            text += &format!(" {word} {}", listed(ops, txn_op));
        }
    }
    text
}

/// Describes a transaction's condition.
fn compare(compare: &Compare) -> String {
    let (field, value) = match &compare.target {
        Target::Version(value) => ("version", value.to_string()),
        Target::Create(value) => ("create revision", value.to_string()),
        Target::Mod(value) => ("mod revision", value.to_string()),
        Target::Value(value) => ("value", blob(value)),
        Target::Lease(value) => ("lease", value.to_string()),
    };
    let sign = match compare.operator {
        Operator::Equal => "=",
        Operator::Greater => ">",
        Operator::Less => "<",
        Operator::NotEqual => "≠",
    };
    format!("{field} of {} {sign} {value}", span(&compare.key, &compare.range_end))
}

fn txn_op(op: &TxnOp) -> String {
    match op {
        TxnOp::Range(read) => range(read),
        TxnOp::Put(put) => format!("put {}", assignment(&put.key, &put.value)),
        TxnOp::DeleteRange(delete) => deletion(delete),
        TxnOp::Txn(nested) => format!("({})", txn(nested)),
    }
}

/// Describes how an operation ended. For a read of a single key, the key is not repeated.
pub fn outcome(operation: &Operation) -> String {
    match &operation.outcome {
        Some(Outcome::Ok(Reply { header, body: Body::Range(RangeReply { kvs, .. }) }))
            if is_single_key(&operation.call, kvs) =>
        {
            format!("{} · rev {}", value_at_revision(&kvs[0]), header.revision)
        }
        Some(Outcome::Ok(Reply { body: Body::Foreign, .. })) => "ok".to_owned(),
        Some(Outcome::Ok(reply)) => self::reply(reply),
        Some(Outcome::Fail(text)) if text.is_empty() => "failed".to_owned(),
        Some(Outcome::Fail(text)) => format!("failed: {text}"),
        Some(Outcome::Unknown(text)) => format!("unknown: {text}"),
        None if matches!(operation.call, Call::Watch(_)) => "open when the run ended".to_owned(),
        None => "no answer before the run ended".to_owned(),
    }
}

/// Whether a read of a single key has returned exactly that key.
fn is_single_key(call: &Call, kvs: &[KeyValue]) -> bool {
    matches!((call, kvs), (Call::Range(get), [kv]) if get.range_end.is_empty() && get.key == kv.key)
}

fn reply(reply: &Reply) -> String {
    match body(&reply.body).as_str() {
        "" => format!("rev {}", reply.header.revision),
        body => format!("{body} · rev {}", reply.header.revision),
    }
}

/// Describes a reply's body.
pub fn body(body: &Body) -> String {
    match body {
        Body::Range(reply) => range_reply(reply),
        Body::Put { prev_kv } => overwritten(prev_kv),
        Body::DeleteRange { deleted, .. } => format!("{deleted} deleted"),
        Body::Txn(reply) => txn_reply(reply),
        Body::LeaseGrant { id, ttl_s } => format!("lease {id} for {ttl_s} s"),
        Body::LeaseKeepAlive { ttl_s: 0, .. } | Body::LeaseTimeToLive { ttl_s: -1, .. } => {
            "the lease is gone".to_owned()
        }
        Body::LeaseKeepAlive { ttl_s, .. } => format!("{ttl_s} s"),
        Body::LeaseTimeToLive { ttl_s, granted_ttl_s, .. } => {
            format!("{ttl_s} of {granted_ttl_s} s")
        }
        Body::LeaseLeases { ids } => counted(ids.len(), "leases"),
        Body::Members { members, .. } => {
            listed(members, |member| format!("{} {:x}", member.name, member.id))
        }
        Body::Status { leader, raft_index, raft_applied_index, .. } => {
            format!("leader {leader:x} index {raft_index} applied {raft_applied_index}")
        }
        Body::Page(text) => text.lines().last().unwrap_or_default().to_owned(),
        Body::Metrics(all) => format!("{} series", all.counters.len() + all.gauges.len()),
        Body::Hash(hash) => format!("hash {hash:08x}"),
        Body::HashKv { hash, hash_revision, .. } => format!("hash {hash:08x} at {hash_revision}"),
        Body::Snapshot { size_bytes, revision, index, .. } => {
            format!("{size_bytes} bytes at revision {revision}, index {index}")
        }
        Body::Downgrade { version } => format!("cluster version {version}"),
        Body::Authenticated { .. } => "logged in".to_owned(),
        Body::AuthStatus { is_enabled, revision } => {
            format!("{}, revision {revision}", if *is_enabled { "enabled" } else { "disabled" })
        }
        Body::Acquired { key, .. } => format!("acquired as {}", blob(key)),
        Body::Leader(kv) => assignment(&kv.key, &kv.value),
        Body::Observed(all) => listed(all, |seen| assignment(&seen.kv.key, &seen.kv.value)),
        Body::Names(names) => listed(names, String::clone),
        Body::Permissions(all) => listed(all, |granted| {
            format!("{} {}", granted.right.word(), span(&granted.key, &granted.range_end))
        }),
        Body::WatchClosed => "closed".to_owned(),
        Body::Alarms(alarms) if alarms.is_empty() => "no alarm".to_owned(),
        Body::Alarms(alarms) => listed(alarms, alarm),
        Body::Compact
        | Body::LeaseRevoke
        | Body::MoveLeader
        | Body::Defragment
        | Body::Auth
        | Body::Concurrency
        | Body::Foreign => String::new(),
    }
}

/// Describes the value that a put has overwritten, if the response has it.
fn overwritten(previous: &Option<KeyValue>) -> String {
    previous.as_ref().map_or(String::new(), |kv| format!("over {}", blob(&kv.value)))
}

fn range_reply(reply: &RangeReply) -> String {
    match reply.kvs.as_slice() {
        [] if reply.count == 0 => "none".to_owned(),
        [] => format!("count {}", reply.count),
        kvs => {
            let more = if reply.more { format!(" of {}", reply.count) } else { String::new() };
            format!("{}{more}", listed(kvs, key_value))
        }
    }
}

fn txn_reply(reply: &TxnReply) -> String {
    let what = if reply.succeeded { "succeeded" } else { "not succeeded" };
    let shown: Vec<&TxnOpReply> = reply
        .responses
        .iter()
        .filter(|response| !matches!(response, TxnOpReply::Put { prev_kv: None, .. }))
        .collect();
    if shown.is_empty() {
        return what.to_owned();
    }
    let each = |op: &&TxnOpReply| match op {
        TxnOpReply::Range { reply, .. } => range_reply(reply),
        TxnOpReply::Put { prev_kv, .. } => overwritten(prev_kv),
        TxnOpReply::DeleteRange { deleted, .. } => format!("{deleted} deleted"),
        TxnOpReply::Txn(reply) => format!("({})", txn_reply(reply)),
    };
    format!("{what}: {}", listed(&shown, each))
}

/// A key with its value and the revision that wrote it.
fn key_value(kv: &KeyValue) -> String {
    format!("{} = {}", blob(&kv.key), value_at_revision(kv))
}

fn value_at_revision(kv: &KeyValue) -> String {
    format!("{} @{}", blob(&kv.value), kv.mod_revision)
}

fn event(event: &Event) -> String {
    if event.is_delete {
        format!("delete {} @{}", blob(&event.kv.key), event.kv.mod_revision)
    } else {
        format!("put {}", key_value(&event.kv))
    }
}

/// Describes a watch message.
pub fn message(message: &WatchMessage) -> String {
    let mut parts = Vec::new();
    if message.created {
        parts.push("created".to_owned());
    }
    if message.canceled {
        let mut text = "cancelled".to_owned();
        if message.compact_revision > 0 {
            text += &format!(", compacted at {}", message.compact_revision);
        }
        if !message.cancel_reason.is_empty() {
            text += &format!(": {}", message.cancel_reason);
        }
        parts.push(text);
    }
    if message.progress {
        parts.push("progress".to_owned());
    }
    if !message.events.is_empty() {
        parts.push(listed(&message.events, event));
    }
    if message.fragment {
        parts.push("to be continued".to_owned());
    }
    parts.push(format!("rev {}", message.revision));
    parts.join(" · ")
}

/// Describes the first [`LISTED_MAX`] items, and counts the rest.
fn listed<T>(items: &[T], describe: impl Fn(&T) -> String) -> String {
    let mut words: Vec<String> = items.iter().take(LISTED_MAX).map(describe).collect();
    if items.len() > LISTED_MAX {
        words.push(format!("{} more", items.len() - LISTED_MAX));
    }
    words.join(", ")
}
