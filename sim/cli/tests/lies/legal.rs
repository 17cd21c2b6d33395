//! Recognizes falsified responses that a correct etcd could have given, and explains why the
//! checkers miss some illegal ones.

use detsim_record::{Call, Header, History, Operation};

use super::falsify::Lie;

/// Says why a correct etcd could have given a falsified response. If in doubt, it returns `None`,
/// and the response counts as illegal.
pub fn reason(history: &History, lie: &Lie) -> Option<&'static str> {
    let operation = &history.operations[lie.op.0 as usize];
    let (field, how) = lie.what.split_once(' ')?;
    let is_of_keys = operation.call.is_linearizable() || operation.call.is_serializable_read();
    Some(match (lie.kind.as_str(), field, how) {
        (_, ".at" | ".progress" | ".size_bytes", _) => "the client makes this field",
        ("Authenticated", ".token", "replaced") | ("Hash", "", _) => "the value is opaque",
        ("HashKv", ".hash", _) if !is_hashed_twice(history, operation) => "the value is opaque",
        ("Snapshot", ".version", "emptied")
        | ("WatchClosed", ".header.revision", "zeroed")
        | ("Metrics", ".buckets", _) => "etcd may leave this field out",
        ("LeaseTimeToLive", ".ttl_s", "plus one") => "a leader may extend a lease",
        ("LeaseTimeToLive", ".ttl_s", "zeroed") if is_overdue(history, operation) => {
            "a lease that has outlived its promised TTL may expire at any time"
        }
        ("WatchEvents", ".events.prev_kv", "left out") if lie.follows_cancellation(history) => {
            "etcd forgets the options of a watch that its client has cancelled"
        }
        ("Observed", "", "without its first") => "an observer may begin later",
        ("Status", ".raft_index", "plus one") | ("Observed", ".revision", "plus one") => {
            "the next value may exist already"
        }
        (_, ".header.raft_term", "plus one") if rises(history, operation, |it| it.raft_term) => {
            "the next value may exist already"
        }
        (_, ".header.revision", "plus one")
            if !is_of_keys && rises(history, operation, |it| it.revision as u64) =>
        {
            "the next value may exist already"
        }
        (.., "not leader for MoveLeader") => "the error became true during the request",
        _ => return None,
    })
}

/// Whether a request that began by the end of an operation has a higher value in its header.
fn rises(history: &History, operation: &Operation, field: fn(&Header) -> u64) -> bool {
    let value = |operation: &Operation| operation.reply().map(|reply| field(&reply.header));
    let mut begun = history.operations.iter().take_while(|it| it.invoked <= operation.completed);
    value(operation) > Some(0) && begun.any(|it| value(it) > value(operation))
}

/// Whether an operation asks about a lease whose acknowledged TTLs have all run out.
fn is_overdue(history: &History, operation: &Operation) -> bool {
    let Call::LeaseTimeToLive { id, .. } = operation.call else { return false };
    history.operations.iter().filter(|it| it.precedes(operation)).all(|earlier| {
        let renewal = earlier.renewal().filter(|(renewed, _)| *renewed == id);
        renewal.is_none_or(|(_, ttl)| earlier.invoked.after(ttl) <= operation.completed)
    })
}

fn is_hashed_twice(history: &History, operation: &Operation) -> bool {
    history.operations.iter().any(|it| it.id != operation.id && it.body() == operation.body())
}

/// Why the checkers miss a falsified response. The first entry whose text is in its description
/// applies.
const SURVIVALS: [(&str, &str); 19] = [
    (", now undecided", "the search for an order gave up, so the run neither fails nor passes"),
    ("AuthStatus .revision zeroed without a Raft log", "only the log shows the auth revision"),
    ("AuthStatus .revision far higher without a Raft log", "only the log shows the auth revision"),
    (
        "lease not found for Concurrency without a Raft log",
        "only the log shows which writes the lock and election services make",
    ),
    ("Status .leader zeroed", "a real follower may forget its leader while it has an excuse"),
    ("WatchCanceled .canceled flipped", "a client's cancellation need not be confirmed"),
    ("connection lost", "the connection may have been to the member's previous process"),
    ("member not found for MemberAdd", "a member with the same URLs had been added and removed"),
    (".keys without", "the leader is not known to have applied the put"),
    ("plus one", "some member may have had the next value, and the judge does not know which"),
    (
        "invalid auth token",
        "the token may have expired, or have been lost in a restart or a snapshot",
    ),
    ("user name is empty", "the member may not have applied `auth enable` yet"),
    ("permission denied", "a caller other than root used a lock, or a lease whose keys changed"),
    (
        "space exceeded",
        "the run has a NOSPACE alarm, and the judge does not know the size at each time",
    ),
    ("compacted", "a compaction may have overtaken the request"),
    (
        ".compact_revision",
        "the hash of an earlier revision may be one that an earlier compaction kept",
    ),
    ("Metrics ", "only the series that `monitoring` names are checked"),
    ("WatchEvents ", "nothing followed, and the watch reads slowly or was closed too soon"),
    (
        "omission ",
        "the watch shares its stream with a slow reader, or was closed before the rest was due",
    ),
];

/// Says why the checkers miss an illegal history, if the reason is known.
pub fn survival(description: &str) -> Option<&'static str> {
    SURVIVALS.iter().find(|(text, _)| description.contains(text)).map(|(_, why)| *why)
}
