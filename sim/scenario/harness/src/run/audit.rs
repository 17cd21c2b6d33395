//! Implements `option audit`, which reads every kind of stored state from a member after each
//! restart and after a recovery. If a member has failed to save or rebuild something, that shows
//! only when a client asks for it, and only until a later write or compaction hides it.
//!
//! An audit runs concurrently with the scenario, and each response leads to the next requests. It
//! writes nothing. The checkers examine its responses like those of any other client.

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_language::ast::WatchEnd;
use detsim_record::{
    AuthCall, Blob, Body, Call, History, MemberIndex, OpId, Operation, Outcome, Range, Reply, Time,
    Watch,
};

use super::runner::Runner;
use super::watches;

/// A read at this revision sees the newest one.
pub const NEWEST: i64 = 0;
/// The number of leases, of users and of roles that an audit inspects at most.
const ITEMS_MAX: usize = 4;
/// The number of keys that a read returns at most. The response still counts all keys, and hashes
/// cover the rest.
const KEYS_MAX: i64 = 32;
/// An audit opens a watch only if it has to deliver at most this many revisions.
const REVISIONS_MAX: i64 = 100;
/// How long an audit's watch stays open. etcd serves watches on past revisions every 100 ms.
const WATCH_TIME: Duration = Duration::from_millis(250);
/// The interval at which the audit checks whether a restarted member serves. The audit needs its
/// own timer, because the runner wakes at different moments when it replays a plan.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Follow-up responses may be as large as the one before them, and share a connection. Their
/// timeout is therefore at least this chosen multiple of that response's duration.
const PATIENCE_FACTOR: u32 = 4;

/// The audits that are due or under way.
#[derive(Debug, Default)]
pub struct Audits {
    /// The number of entries of `History::processes` that have been examined.
    seen: usize,
    /// When to check each restarted process, with its index in `History::processes`.
    due: BTreeSet<(Time, usize)>,
    /// The open requests of all audits.
    pending: BTreeSet<OpId>,
    /// The processes whose first read has failed and was retried. That read fails if the process
    /// has forgotten the client's auth token.
    retried: BTreeSet<usize>,
}

impl Audits {
    /// Schedules audits for the restarts since the last call, and returns when [`poll`] is due
    /// next.
    pub fn next_at(&mut self, history: &History) -> Time {
        for (index, process) in history.processes.iter().enumerate().skip(self.seen) {
            if history.processes[..index].iter().any(|earlier| earlier.member == process.member) {
                self.due.insert((process.started.after(POLL_INTERVAL), index));
            }
        }
        self.seen = history.processes.len();
        self.due.first().map_or(Time::NEVER, |(at, _)| *at)
    }

    /// Whether no request of an audit is open.
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }
}

/// Begins the audit of each restarted voter that is serving by now.
pub fn poll(runner: &mut Runner<'_>) {
    let now = runner.world.now();
    while let Some(&(at, index)) = runner.audits.as_ref().and_then(|audits| audits.due.first())
        && at <= now
    {
        audits_of(runner).due.pop_first();
        let member = runner.history.processes[index].member;
        let is_replaced =
            runner.history.processes[index + 1..].iter().any(|later| later.member == member);
        if is_replaced || !runner.cluster[member].is_up() {
            continue;
        }
        if runner.world.status(member).ready {
            begin(runner, member);
        } else {
            audits_of(runner).due.insert((now.after(POLL_INTERVAL), index));
        }
    }
}

/// Begins the audit of a member. A linearizable read comes first, so that the later serializable
/// reads are up to date too. The run must have `option audit`.
pub fn begin(runner: &mut Runner<'_>, member: MemberIndex) {
    ask(runner, member, all_keys(NEWEST), Duration::ZERO);
}

/// Continues the audit that a completed operation belongs to, if it belongs to one.
pub fn answered(runner: &mut Runner<'_>, op: OpId) {
    let Some(audits) = &mut runner.audits else { return };
    if !audits.pending.remove(&op) {
        return;
    }
    let operation = runner.history.operation(op);
    let member = operation.member;
    let patience = operation.completed.since(operation.invoked) * PATIENCE_FACTOR;
    let Some(reply) = operation.reply() else {
        // A failure ends the audit, unless it is that of the first read.
        if operation.call == all_keys(NEWEST) {
            schedule_retry(audits, &runner.history, operation);
        }
        return;
    };
    for call in follow_ups(&operation.call, reply, &runner.history) {
        ask(runner, member, call.clone(), patience);
        // A hash proves nothing until it is compared with another member's, so a peer is asked too.
        if let Call::HashKv { .. } = call
            && let Some(peer) = healthy_peer(runner, member)
        {
            ask(runner, peer, call, patience);
        }
    }
}

/// Schedules another audit of the process whose first read has `failed`, once for each process.
fn schedule_retry(audits: &mut Audits, history: &History, failed: &Operation) {
    let process = history
        .processes
        .iter()
        .rposition(|process| process.member == failed.member && process.started <= failed.invoked);
    let Some(index) = process else { return };
    if audits.retried.insert(index) {
        audits.due.insert((failed.completed.after(POLL_INTERVAL), index));
    }
}

/// Another healthy voter of a member's cluster.
fn healthy_peer(runner: &Runner<'_>, member: MemberIndex) -> Option<MemberIndex> {
    let cluster = &runner.cluster;
    let generation = cluster[member].membership.generation;
    let peers = cluster.select(|host| host.is_voter() && host.membership.generation == generation);
    peers.into_iter().find(|peer| *peer != member && cluster.is_healthy(*peer))
}

/// The calls that an audit sends after a response.
fn follow_ups(call: &Call, reply: &Reply, history: &History) -> Vec<Call> {
    let auth = |call| Call::Auth(Box::new(call));
    match (call, &reply.body) {
        (Call::Range(Range { revision: NEWEST, .. }), _) => {
            let mut calls = historical_reads(last_compaction(history), reply.header.revision);
            // `Status` includes the alarms. Unlike `AlarmList`, it adds no entry to the Raft log.
            calls.extend([
                Call::LeaseLeases,
                Call::MemberList { linearizable: true },
                Call::Status,
            ]);
            if history.operations.iter().any(|operation| matches!(operation.call, Call::Auth(_))) {
                calls.extend([AuthCall::Status, AuthCall::UserList, AuthCall::RoleList].map(auth));
            }
            calls
        }
        // A revision without keys is skipped, because etcd can give two different hashes for it
        // (the known bug `empty-hash`).
        (&Call::Range(Range { revision, .. }), Body::Range(found)) if found.count > 0 => {
            vec![Call::HashKv { revision }]
        }
        (_, Body::LeaseLeases { ids }) => {
            let ids = BTreeSet::from_iter(ids).into_iter().take(ITEMS_MAX);
            ids.map(|&id| Call::LeaseTimeToLive { id, keys: true }).collect()
        }
        (Call::Auth(list), Body::Names(names)) => {
            let get = |name| match **list {
                AuthCall::UserList => Some(AuthCall::UserGet { user: name }),
                AuthCall::RoleList => Some(AuthCall::RoleGet { role: name }),
                _ => None,
            };
            names.iter().take(ITEMS_MAX).cloned().filter_map(get).map(auth).collect()
        }
        _ => Vec::new(),
    }
}

/// Reads just before the compaction revision, at it, and halfway to the newest revision. Also
/// watches from the compaction revision, if that is recent.
fn historical_reads(compacted: i64, newest: i64) -> Vec<Call> {
    let mut revisions = BTreeSet::from([compacted - 1, compacted, compacted.midpoint(newest + 1)]);
    // Revision 1 is the empty store.
    revisions.retain(|revision| (2..=newest).contains(revision));
    let watch = Watch {
        key: Blob::UNBOUNDED,
        range_end: Blob::UNBOUNDED,
        start_revision: compacted,
        ..Watch::default()
    };
    // `last_compaction` gives 1 if nothing was compacted.
    let is_recent = compacted > 1 && (0..=REVISIONS_MAX).contains(&(newest - compacted));
    revisions.into_iter().map(all_keys).chain(is_recent.then_some(Call::Watch(watch))).collect()
}

/// Sends a call of an audit, with a timeout of at least `patience`. Sends nothing unless the member
/// is a running voter with an intact disk.
fn ask(runner: &mut Runner<'_>, member: MemberIndex, call: Call, patience: Duration) {
    let host = &runner.cluster[member];
    // A scenario that damages a disk decides for itself whether a client reads from that member.
    if !host.is_voter() || !host.is_up() || !host.disk.is_intact() {
        return;
    }
    // A linearizable call may have to wait for an election, which can take two election timeouts.
    let usual = runner.time_limit(runner.traffic.timeout().max(runner.election() * 2));
    let timeout = Some(usual.max(patience));
    let op = if let Call::Watch(_) = call {
        watches::open(runner, member, call, &WatchEnd::After(WATCH_TIME), timeout)
    } else {
        runner.invoke_detached(member, call, timeout)
    };
    audits_of(runner).pending.insert(op);
}

fn audits_of<'a>(runner: &'a mut Runner<'_>) -> &'a mut Audits {
    runner.audits.as_mut().expect("the run has `option audit`")
}

/// A read of all keys at a revision, which may be [`NEWEST`]. A read of a past revision is
/// serializable, since it needs no quorum.
pub fn all_keys(revision: i64) -> Call {
    let all = Range::between(Blob::UNBOUNDED, Blob::UNBOUNDED);
    Call::Range(Range { revision, serializable: revision > 0, limit: KEYS_MAX, ..all })
}

/// The revision of the last compaction that may have taken effect, or 1. Unknown outcomes count,
/// because a crash during a compaction leaves the client without a response.
fn last_compaction(history: &History) -> i64 {
    let mut all = history.operations.iter().rev();
    let last = all.find_map(|operation| match (&operation.call, &operation.outcome) {
        (_, Some(Outcome::Fail(_))) => None,
        (Call::Compact { revision: revision @ 2.., .. }, _) => Some(*revision),
        _ => None,
    });
    last.unwrap_or(1)
}
