//! Tells the runner whether to keep waiting before it ends a run, for example because a watch still
//! lags. The runner waits until nothing is pending or a deadline passes.
//!
//! These functions read only the history, and report no violations. A wrong answer only wastes
//! time, or leaves a deadline unchecked.

use std::collections::BTreeMap;

use detsim_record::{
    Blob, Call, History, MemberIndex, OpId, Operation, Reply, Time, Watch, WatchMessage,
};

use super::Health;
use super::liveness::recovery::Service;
pub use super::safety::leases::abandoned_leases;
use super::safety::watch::{Deliveries, delivered_up_to};
use detsim_spec::model::Span;
use detsim_spec::requests::{Step, taken};

/// Whether a request that a survivor got from `since` on has failed, and no exemption covers that.
pub fn has_failed_request(history: &History, survivors: &[MemberIndex], since: Time) -> bool {
    let recent = history.operations.iter().rev().take_while(|it| it.invoked >= since);
    let own =
        recent.filter(|it| survivors.contains(&it.member) && history.app_of(it.client).is_none());
    let mut errors = own.filter(|it| it.outcome.is_some() && it.reply().is_none()).peekable();
    if errors.peek().is_none() {
        return false;
    }
    let health = Health::of(history, None, &[]);
    let service = Service::of(history, None, &health);
    errors.any(|it| matches!(service.failure(it), Some((_, None))))
}

/// Whether an open watch on a survivor lacks an acknowledged change, or an answer to the progress
/// requests that it has sent `since`, and no exemption covers that.
pub fn has_lagging_watch(
    history: &History,
    survivors: &[MemberIndex],
    since: Time,
    now: Time,
) -> bool {
    let health = Health::of(history, None, &[]);
    let deliveries = Deliveries::of(history, &health);
    let mut replies = Vec::from_iter(
        history
            .operations
            .iter()
            .filter(|it| it.call.is_write())
            .filter_map(|it| Some((it, it.reply()?))),
    );
    replies.sort_by_key(|(_, reply)| reply.header.revision);
    // By key, the revisions of its last put and its last deletion.
    let mut newest: BTreeMap<&Blob, [i64; 2]> = BTreeMap::new();
    for (operation, reply) in replies {
        for (key, is_delete) in changes(operation, reply) {
            newest.entry(key).or_insert([i64::MIN; 2])[usize::from(is_delete)] =
                reply.header.revision;
        }
    }
    let lacks = |watch: &Watch, next: i64| {
        let bounds = Span::new(&watch.key, &watch.range_end).bounds();
        let mut own = bounds.into_iter().flat_map(|it| newest.range::<Blob, _>(it));
        own.any(|(_, [put, deleted])| {
            !watch.no_put && next <= *put || !watch.no_delete && next <= *deleted
        })
    };
    let mut received: BTreeMap<OpId, Vec<&WatchMessage>> = BTreeMap::new();
    history.watched.iter().for_each(|it| received.entry(it.op).or_default().push(&it.message));
    let mut open = history.own_operations().filter(|it| it.outcome.is_none());
    open.any(|operation| {
        let Call::Watch(watch) = &operation.call else { return false };
        survivors.contains(&operation.member)
            && deliveries.exemption(operation, watch, now).is_none()
            && received.get(&operation.id).and_then(|it| next_revision(it, watch)).is_some_and(
                |next| lacks(watch, next) || deliveries.awaits_progress(operation, watch, since),
            )
    })
}

/// Whether a quorum's disks were lost after the last linearizable answer, so that no answer can
/// have shown the loss.
pub fn has_unread_loss(history: &History) -> bool {
    let mut requests = history.operations.iter().filter(|it| it.call.is_linearizable());
    let answered = requests.rfind(|it| it.reply().is_some());
    answered.is_some_and(|it| history.has_lost_quorum_data(it.invoked, Time::NEVER))
}

/// Whether a quorum's disks were lost after a lease was granted. No revision shows that loss.
pub fn may_have_lost_leases(history: &History) -> bool {
    let mut grants =
        history.operations.iter().filter(|it| matches!(it.call, Call::LeaseGrant { .. }));
    let granted = grants.find(|it| it.reply().is_some());
    granted.is_some_and(|it| history.has_lost_quorum_data(it.invoked, Time::NEVER))
}

/// The first revision that a watch may still have to deliver; `None` unless it is established.
fn next_revision(received: &[&WatchMessage], watch: &Watch) -> Option<i64> {
    let mut messages = received.iter().rev().take_while(|it| !it.canceled);
    messages.find_map(|message| match (message.created, watch.start_revision) {
        (true, 0) => Some(message.revision + 1),
        (true, start) => Some(start),
        (false, start) => Some(start.max(delivered_up_to(message)? + 1)),
    })
}

/// The keys that a reply shows to be changed, and whether each was deleted.
fn changes<'a>(operation: &'a Operation, reply: &'a Reply) -> Vec<(&'a Blob, bool)> {
    let mut all = Vec::new();
    for step in taken(&operation.call, reply).steps {
        match step {
            Step::Put { put, .. } => all.push((&put.key, false)),
            Step::Delete { delete, deleted: 1.., prev_kvs, .. } => {
                all.extend(delete.range_end.is_empty().then_some((&delete.key, true)));
                all.extend(prev_kvs.iter().map(|it| (&it.key, true)));
            }
            Step::Delete { .. } | Step::Range { .. } => {}
        }
    }
    all
}
