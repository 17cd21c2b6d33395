//! The conditions of the coverage goals for requests, watches, leases and locks.
//!
//! The entries of `GOALS` describe the conditions. A comment here adds only limits and reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_record::{Blob, Body, Call, Command, ConcurrencyCall, Time};

use super::evidence::{Evidence, pairs};

pub fn unknown_lost(run: &Evidence<'_>) -> Option<Time> {
    run.invocation(|operation| {
        let is_write = operation.call.is_write();
        is_write && operation.is_indefinite() && run.committed_at(operation.id).is_none()
    })
}

/// A revision is old if a later one was acknowledged before the read was invoked.
pub fn stale_serializable(run: &Evidence<'_>) -> Option<Time> {
    let writes = run.operations().filter(|operation| operation.call.is_write());
    let acknowledged = writes.filter_map(|write| Some((write.completed, write.revision()?)));
    let mut acknowledged = BTreeSet::from_iter(acknowledged).into_iter().peekable();
    let mut newest = 0;
    for operation in run.operations() {
        while let Some((_, revision)) = acknowledged.next_if(|(at, _)| *at < operation.invoked) {
            newest = revision.max(newest);
        }
        let is_serializable = matches!(&operation.call, Call::Range(range) if range.serializable);
        if is_serializable && operation.revision().is_some_and(|revision| revision < newest) {
            return Some(operation.invoked);
        }
    }
    None
}

/// The threshold is 500 ms because etcd repeats a ReadIndex request after that time.
pub fn read_delayed(run: &Evidence<'_>) -> Option<Time> {
    run.success(|operation, _| {
        matches!(&operation.call, Call::Range(range) if !range.serializable)
            && operation.completed.since(operation.invoked) >= Duration::from_millis(500)
    })
}

/// Only puts count, not deletes or transactions.
pub fn write_race(run: &Evidence<'_>) -> Option<Time> {
    let mut completions = BTreeMap::new();
    for operation in run.operations() {
        let Call::Put(put) = &operation.call else { continue };
        let previous = completions.insert(&put.key, operation.completed);
        if previous.is_some_and(|completed| operation.invoked < completed) {
            return Some(operation.invoked);
        }
    }
    None
}

/// A watch is invalid if its start revision is negative, or its range is empty. Stream 0 is never
/// shared, and streams with the same number are the same only on one member.
pub fn invalid_watch_on_shared_stream(run: &Evidence<'_>) -> Option<Time> {
    let with_events =
        run.record.history.watched.iter().filter(|watched| !watched.message.events.is_empty());
    let notified: BTreeSet<_> = with_events.map(|watched| watched.op).collect();
    let shared = || {
        run.operations().filter_map(|operation| match &operation.call {
            Call::Watch(watch) if watch.stream > 0 => Some((operation, watch)),
            _ => None,
        })
    };
    let mut invalid = shared().filter(|(_, watch)| {
        let has_end = !watch.range_end.is_empty() && watch.range_end != Blob::UNBOUNDED;
        watch.start_revision < 0 || (has_end && watch.range_end <= watch.key)
    });
    let (wrong, _) = invalid.find(|(wrong, watch)| {
        shared().any(|(right, other)| {
            (right.member, other.stream) == (wrong.member, watch.stream)
                && right.invoked < wrong.invoked
                && wrong.invoked < right.completed
                && notified.contains(&right.id)
        })
    })?;
    Some(wrong.invoked)
}

pub fn watch_leaderless(run: &Evidence<'_>) -> Option<Time> {
    run.invocation(|operation| {
        let is_refused =
            operation.outcome.as_ref().is_some_and(|outcome| outcome.failed_with("no leader"));
        is_refused && matches!(operation.call, Call::Watch(_))
    })
}

pub fn lease_expired_unrenewed(run: &Evidence<'_>) -> Option<Time> {
    let mut first_failed_renewals = BTreeMap::new();
    for operation in run.operations().filter(|operation| !operation.has_succeeded()) {
        if let Call::LeaseKeepAlive { id } = operation.call {
            first_failed_renewals.entry(id).or_insert(operation.invoked);
        }
    }
    run.commit(|entry| match entry.command {
        Command::LeaseExpired { id } => {
            first_failed_renewals.get(&id).is_some_and(|requested| *requested < entry.at)
        }
        _ => false,
    })
}

/// An expiry advances the revision only if the lease has keys.
pub fn lease_takes_keys(run: &Evidence<'_>) -> Option<Time> {
    let internals = &run.record.internals;
    let mut expiries = BTreeSet::new();
    for entry in &internals.committed {
        if let Command::LeaseExpired { .. } = entry.command {
            expiries.insert((entry.cluster, entry.index));
        }
    }
    let mut steps = pairs(&internals.applied, |applied| applied.member);
    let (_, expiry) = steps.find(|(before, after)| {
        after.index == before.index + 1
            && after.revision > before.revision
            && expiries.contains(&(after.cluster, after.index))
    })?;
    Some(expiry.at)
}

pub fn lease_outlived_leader(run: &Evidence<'_>) -> Option<Time> {
    let mut first_terms = BTreeMap::new();
    for operation in run.operations() {
        if let Some(reply) = operation.reply()
            && let Body::LeaseKeepAlive { id, ttl_s: 1.. } = reply.body
        {
            let first_term = *first_terms.entry(id).or_insert(reply.header.raft_term);
            if first_term < reply.header.raft_term {
                return Some(operation.invoked);
            }
        }
    }
    None
}

pub fn lease_asked_at_once(run: &Evidence<'_>) -> Option<Time> {
    let mut just_granted = BTreeMap::new();
    for operation in run.operations() {
        match operation.body() {
            Some(Body::LeaseGrant { id, .. }) => {
                let at = operation.completed;
                just_granted.insert(id, at..at.after(Duration::from_millis(100)));
            }
            Some(Body::LeaseKeepAlive { id, .. } | Body::LeaseTimeToLive { id, .. })
                if just_granted
                    .get(id)
                    .is_some_and(|period| period.contains(&operation.invoked)) =>
            {
                return Some(operation.invoked);
            }
            _ => {}
        }
    }
    None
}

/// This is an approximation, because the release may be that of another lock or election.
pub fn lock_handed_over(run: &Evidence<'_>) -> Option<Time> {
    let releases = |call: &Call| {
        let Call::Concurrency(call) = call else { return false };
        matches!(**call, ConcurrencyCall::Unlock(_) | ConcurrencyCall::Resign { .. })
    };
    run.success(|operation, reply| {
        matches!(reply.body, Body::Acquired { .. }) && run.is_invoked_during(operation, releases)
    })
}
