//! Tells the runner whether to keep waiting before it ends a run, for example because a watch still
//! lags. The runner waits until nothing is pending, or until a deadline passes.
//!
//! These functions apply no exemptions and report no findings. If one of them is wrong, the run
//! only lasts longer, or ends before the checkers can verify a deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_record::{Blob, Call, History, MemberIndex, Operation, Time};
use detsim_spec::deadlines::{Bounds, PATIENCE};
use detsim_spec::errors::{error_of, is_unserved};
use detsim_spec::model::{Refusal, Span};
use detsim_spec::outcomes::{Completion, completion, is_client_timeout};
use detsim_spec::requests::{Step, leases_of, taken};
use detsim_spec::watches::{position, responses, stream_of};

/// A run waits for the leases whose TTL ends within this time.
const EXPIRY_AWAITED: Duration = Duration::from_secs(5);

/// Whether one of the `survivors` has failed to serve a request about keys or leases that was sent
/// at `since` or later. Requests of applications do not count, nor do those whose client gave up
/// within `PATIENCE`.
pub fn has_failed_request(history: &History, survivors: &[MemberIndex], since: Time) -> bool {
    let recent = history.operations.iter().rev().take_while(|operation| operation.invoked >= since);
    let mut own = recent.filter(|operation| {
        survivors.contains(&operation.member) && history.app_of(operation.client).is_none()
    });
    own.any(|operation| {
        let is_impatient = operation.outcome.as_ref().is_some_and(is_client_timeout)
            && operation.completed.since(operation.invoked) < PATIENCE;
        error_of(operation).is_some_and(|text| is_unserved(&operation.call, text)) && !is_impatient
    })
}

/// Whether an open watch on one of the `survivors` lacks an acknowledged change, or has got no
/// response to its progress requests since `since`. Watches whose client reads slowly on purpose,
/// or whose connection may be gone, do not count.
pub fn has_lagging_watch(history: &History, survivors: &[MemberIndex], since: Time) -> bool {
    let newest = newest_changes(history);
    // The newest revision in a response up to `since`. An empty store is at revision 1.
    let early = history.operations.iter().filter(|operation| operation.completed <= since);
    let acknowledged = early.filter_map(Operation::revision).fold(1, i64::max);
    let received = responses(history);
    let mut open = history
        .own_operations()
        .filter(|operation| operation.outcome.is_none() && survivors.contains(&operation.member));
    open.any(|operation| {
        let (Call::Watch(watch), Some(received)) = (&operation.call, received.get(&operation.id))
        else {
            return false;
        };
        let span = Span::new(&watch.key, &watch.range_end);
        let reached = position(watch, received);
        let lacks_change = newest.iter().any(|(change, &revision)| {
            reached < revision
                && match change {
                    Change::Put(key) => !watch.no_put && span.holds(key),
                    Change::Delete(key) => !watch.no_delete && span.holds(key),
                }
        });
        // An interval of 0 means that the watch never asks for progress. An interval of at most
        // half the recovery period leaves the other half for the response. etcd sends no progress
        // on a stream that has a watch on a future revision.
        let awaits_progress = (1..=history.settings.recovery_within_ms / 2)
            .contains(&watch.request_progress_ms)
            && received.iter().all(|watched| watched.at < since)
            && stream_of(history, operation).all(|shared| shared.start_revision <= acknowledged);
        (lacks_change || awaits_progress)
            && stream_of(history, operation).all(|shared| shared.drain_bytes_per_s == 0)
            && !may_be_disconnected(history, operation)
    })
}

/// Whether a watch's connection may be gone without its client's knowledge.
fn may_be_disconnected(history: &History, watch: &Operation) -> bool {
    let mut losses =
        history.facts().unnoticed_disconnections().chain(history.tcp_timeouts.iter().copied());
    losses.any(|(at, member)| member == watch.member && watch.invoked <= at)
}

/// A change of a key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Change<'a> {
    Put(&'a Blob),
    Delete(&'a Blob),
}

/// The revision of the last acknowledged put and of the last acknowledged deletion of each key.
fn newest_changes(history: &History) -> BTreeMap<Change<'_>, i64> {
    let mut newest = BTreeMap::new();
    for operation in &history.operations {
        let Some(reply) = operation.reply() else { continue };
        let mut note = |change| {
            let last = newest.entry(change).or_default();
            *last = reply.header.revision.max(*last);
        };
        for step in taken(operation).steps {
            match step {
                Step::Put { put, .. } => note(Change::Put(&put.key)),
                Step::Delete { delete, deleted: 1.., prev_kvs } => {
                    if delete.range_end.is_empty() {
                        note(Change::Delete(&delete.key));
                    }
                    for kv in prev_kvs {
                        note(Change::Delete(&kv.key));
                    }
                }
                Step::Delete { .. } | Step::Range { .. } => {}
            }
        }
    }
    newest
}

/// The IDs of the leases that may still exist and whose TTL has ended, or ends within
/// `EXPIRY_AWAITED`. The time is the one after which the runner stops waiting for their removal.
pub fn abandoned_leases(history: &History, now: Time) -> (BTreeSet<i64>, Time) {
    // The time and the TTL of the last renewal of each lease that may still exist.
    let mut renewed = BTreeMap::new();
    for operation in &history.operations {
        let is_gone = completion(operation) == Completion::Refused(Refusal::LeaseNotFound);
        match (&operation.call, operation.renewal()) {
            (_, Some((id, ttl))) => {
                renewed.insert(id, (operation.completed, ttl));
            }
            // The arm above has taken every keep-alive that renewed its lease. Any other reply to a
            // keep-alive has a TTL of 0, which is how etcd says that the lease is gone.
            (Call::LeaseRevoke { id } | Call::LeaseKeepAlive { id }, _)
                if is_gone || operation.has_succeeded() =>
            {
                renewed.remove(id);
            }
            // The error identifies the lease only if the call names just one.
            (call, _) if is_gone => renewed.retain(|id, _| leases_of(call) != [*id].into()),
            _ => {}
        }
    }
    // A new leader may have renewed all leases when the faults ended.
    let healed = history.healed.unwrap_or_default();
    renewed.retain(|_, (at, ttl)| healed.max(*at).after(*ttl) <= now.after(EXPIRY_AWAITED));
    let longest = renewed.values().map(|(_, ttl)| *ttl).max().unwrap_or_default();
    let bounds = Bounds::of(history, None);
    // The wait follows the deadline of `Rule::ExpiredLate`, which counts from the last possible
    // renewal. A leader that is elected during the recovery renews all leases, and a member keeps
    // trying an unanswered keep-alive for one request timeout. After the later of the two, a lease
    // may exist for its whole life again.
    let last_renewal = now.after(history.recovery_within(now).max(bounds.request_timeout()));
    (renewed.into_keys().collect(), last_renewal.after(bounds.lease_life(longest)))
}

/// Whether a quorum has lost its data after the last successful linearizable request. No response
/// can have revealed the loss then.
pub fn has_unread_loss(history: &History) -> bool {
    let mut requests = history.operations.iter();
    let answered = requests.rfind(|it| it.call.is_linearizable() && it.has_succeeded());
    answered.is_some_and(|request| history.has_lost_quorum_data(request.invoked, Time::NEVER))
}

/// Whether a quorum has lost its data after a lease was granted. A grant does not change the
/// revision, so a read cannot reveal that loss.
pub fn may_have_lost_leases(history: &History) -> bool {
    let granted = history
        .operations
        .iter()
        .find(|request| matches!(request.call, Call::LeaseGrant { .. }) && request.has_succeeded());
    granted.is_some_and(|grant| history.has_lost_quorum_data(grant.invoked, Time::NEVER))
}
