//! The wording that findings and reports share: counts, lists, times, and one-line descriptions of
//! operations, replies and faults. Long values are truncated and marked as such.

#[cfg(test)]
mod tests;

use std::fmt::Display;

use crate::{
    Alarm, AlarmEntry, AuthCall, Blob, Body, Call, Clock, Compare, ConcurrencyCall, DeleteRange,
    Effect, Event, FaultEvent, KeyValue, NemesisEvent, Operation, Operator, Outcome, Range,
    RangeReply, Reply, RunRecord, Target, Time, Txn, TxnOp, TxnOpReply, TxnReply, WatchMessage,
};

/// Maximum number of characters shown of a key or value.
const BLOB_CHARS_MAX: usize = 60;
/// Maximum number of bytes shown of a key or value that is not UTF-8.
const HEX_BYTES_MAX: usize = 16;
/// Maximum number of characters shown of a request that a finding cites.
const CITED_CHARS_MAX: usize = 70;
/// Maximum number of reply keys or transaction operations shown.
const LISTED_MAX: usize = 6;

/// Formats a key or value, quoting it if it would be ambiguous.
pub fn blob(blob: &Blob) -> String {
    let Ok(text) = std::str::from_utf8(&blob.0) else {
        let hex: String =
            blob.0.iter().take(HEX_BYTES_MAX).map(|byte| format!("{byte:02x}")).collect();
        let rest = if blob.0.len() > HEX_BYTES_MAX { "…" } else { "" };
        return format!("\\x{hex}{rest} ({})", counted(blob.0.len(), "bytes"));
    };
    let is_plain = |character: char| character.is_alphanumeric() || "/._-:+@#".contains(character);
    let is_long = text.chars().count() > BLOB_CHARS_MAX;
    let shown: String = text.chars().take(BLOB_CHARS_MAX).collect();
    let rest = if is_long { format!("… ({} bytes)", text.len()) } else { String::new() };
    if !shown.is_empty() && shown.chars().all(is_plain) {
        return format!("{shown}{rest}");
    }
    format!("\"{}\"{rest}", shown.escape_debug().to_string().replace("\\'", "'"))
}

/// Truncates `text` to `capacity` characters, adding an ellipsis if it was longer.
pub fn cut(text: &str, capacity: usize) -> String {
    match text.char_indices().nth(capacity) {
        Some((at, _)) => format!("{}…", text[..at].trim_end()),
        None => text.to_owned(),
    }
}

/// A count with its noun, which is given in the plural: `1 more run`, `2 messages lost`. The noun
/// is the first word that ends in `s`, but not in `us`, as the adjective `spurious` does.
pub fn counted<N: Display>(count: N, plural: &str) -> String {
    let count = count.to_string();
    let mut words: Vec<String> = plural.split(' ').map(str::to_owned).collect();
    let is_noun = |word: &&mut String| word.ends_with('s') && !word.ends_with("us");
    if count == "1"
        && let Some(noun) = words.iter_mut().find(is_noun)
    {
        let endings = [("ies", "y"), ("ches", "ch"), ("shes", "sh"), ("sses", "ss"), ("s", "")];
        let singular = |(many, one)| Some(format!("{}{one}", noun.strip_suffix(many)?));
        *noun = endings.into_iter().find_map(singular).expect("the noun ends in s");
    }
    format!("{count} {}", words.join(" "))
}

/// Joins items into an English list: `a, b and c`.
pub fn and(mut items: Vec<String>) -> String {
    let last = items.pop().unwrap_or_default();
    if items.is_empty() { last } else { format!("{} and {last}", items.join(", ")) }
}

/// The text of a caught panic.
pub fn panic_message(payload: &(dyn std::any::Any + Send)) -> String {
    let text = payload.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
    text.unwrap_or("a panic without a message").to_owned()
}

/// Nanoseconds in the unit that suits them: `4.759 s`, `206.373 ms`.
pub fn duration(nanos: u64) -> String {
    match nanos {
        1_000_000_000.. => format!("{} s", seconds(nanos, 3)),
        1_000.. => format!("{} ms", seconds(nanos * 1_000, 3)),
        _ => "less than 1 µs".to_owned(),
    }
}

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

/// The kind of an operation as one letter, for the HTML report: `r`ead, `w`rite, `d`elete,
/// `t`ransaction, w`a`tch, `l`ease or `o`ther.
pub const fn kind(call: &Call) -> char {
    match call {
        Call::Range(_) => 'r',
        Call::Put(_) => 'w',
        Call::DeleteRange(_) => 'd',
        Call::Txn(_) => 't',
        Call::Watch(_) => 'a',
        Call::LeaseGrant { .. }
        | Call::LeaseRevoke { .. }
        | Call::LeaseKeepAlive { .. }
        | Call::LeaseTimeToLive { .. }
        | Call::LeaseLeases => 'l',
        _ => 'o',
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
        _ if is_prefix(key, end) => format!("{}*", blob(key)),
        _ => format!("[{}, {})", blob(key), blob(end)),
    }
}

/// Whether `end` is `key` with its last byte incremented, so that the range is a prefix.
fn is_prefix(key: &Blob, end: &Blob) -> bool {
    match (key.0.split_last(), end.0.split_last()) {
        (Some((last, begin)), Some((end_last, end_begin))) => {
            begin == end_begin && last.checked_add(1) == Some(*end_last)
        }
        _ => false,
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

fn listed<T>(items: &[T], word: impl Fn(&T) -> String) -> String {
    let mut words: Vec<String> = items.iter().take(LISTED_MAX).map(word).collect();
    if items.len() > LISTED_MAX {
        words.push(format!("{} more", items.len() - LISTED_MAX));
    }
    words.join(", ")
}

/// A fault's effects, most frequent first: `12 messages lost`.
pub fn effect(effect: &Effect) -> Vec<String> {
    let mut given: Vec<(&String, &u64)> = effect.iter().collect();
    given.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    given.into_iter().map(|(what, count)| counted(count, what)).collect()
}

/// A nemesis event with the effects of the faults that it ends: `heal (12 messages held)`.
pub fn nemesis_event(event: &NemesisEvent) -> String {
    let mut done = Effect::new();
    for (what, count) in event.fault_events.iter().filter_map(FaultEvent::effect).flatten() {
        *done.entry(what.clone()).or_default() += count;
    }
    match effect(&done).as_slice() {
        [] => event.what.clone(),
        done => format!("{} ({})", event.what, done.join(", ")),
    }
}

/// A time of a run, no later than its end: `6.004 s`, or `time 158` on a logical clock.
pub fn moment(run: &RunRecord, at: Time) -> String {
    let at = at.min(run.history.ended).0;
    match run.clock() {
        Clock::Nanoseconds => format!("{} s", seconds(at, 3)),
        Clock::Logical => format!("time {at}"),
    }
}

/// Nanoseconds as seconds, rounded to `digits` decimals, but at most nine: `12.345678`.
pub fn seconds(nanos: u64, digits: usize) -> String {
    let digits = digits.min(9);
    let scale = 10_u64.pow(9 - digits as u32);
    let rounded = nanos / scale + u64::from(nanos % scale >= scale.div_ceil(2));
    if digits == 0 {
        return rounded.to_string();
    }
    let unit = 10_u64.pow(digits as u32);
    format!("{}.{:0digits$}", rounded / unit, rounded % unit)
}

/// Formats nanoseconds as a scenario would write them, rounded down to three significant digits:
/// `3.59ms`. `u64::MAX` stands for a request that got no response.
pub fn measured(nanos: u64) -> String {
    if nanos == u64::MAX {
        return "no answer".to_owned();
    }
    let Some(exponent) = nanos.checked_ilog10() else { return "0s".to_owned() };
    let (unit, name) = match exponent {
        0..3 => (1, "ns"),
        3..6 => (1_000, "us"),
        6..9 => (1_000_000, "ms"),
        _ => (1_000_000_000, "s"),
    };
    let step = 10_u64.pow(exponent.saturating_sub(2));
    format!("{}{name}", (nanos / step * step) as f64 / f64::from(unit))
}
