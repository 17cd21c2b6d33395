//! Tells the runner whether to keep waiting before it ends a run, for example because a watch still
//! lags. The runner waits until nothing is pending or a deadline passes.
//!
//! These functions read only the history, and report no violations. A wrong answer only wastes
//! time, or causes a check to be waived under the exemption `unhealed`.

use detsim_record::{Blob, Call, History, MemberIndex, Operation, Time, Watch};

use super::Health;
use super::liveness::recovery::Service;
pub use super::safety::leases::abandoned_leases;
use super::safety::watch::{Deliveries, delivered_up_to};
use super::support::steps::{Step, taken};
use crate::model::Span;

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
    let mut open = history.own_operations().filter(|it| it.outcome.is_none());
    open.any(|operation| {
        let Call::Watch(watch) = &operation.call else { return false };
        survivors.contains(&operation.member)
            && deliveries.exemption(operation, watch, now).is_none()
            && next_revision(history, operation, watch).is_some_and(|next| {
                history.operations.iter().any(|it| changes(it, watch, next))
                    || deliveries.awaits_progress(operation, watch, since)
            })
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
fn next_revision(history: &History, operation: &Operation, watch: &Watch) -> Option<i64> {
    let received = history.watched.iter().rev().filter(|it| it.op == operation.id);
    let mut messages = received.map(|it| &it.message).take_while(|it| !it.canceled);
    messages.find_map(|message| match (message.created, watch.start_revision) {
        (true, 0) => Some(message.revision + 1),
        (true, start) => Some(start),
        (false, start) => Some(start.max(delivered_up_to(message)? + 1)),
    })
}

/// Whether an operation's reply shows a change that a watch wants, at revision `next` or later.
fn changes(operation: &Operation, watch: &Watch, next: i64) -> bool {
    let Some(reply) = operation.reply().filter(|it| it.header.revision >= next) else {
        return false;
    };
    let holds = |key: &Blob| Span::new(&watch.key, &watch.range_end).holds(key);
    taken(&operation.call, reply).steps.iter().any(|step| match step {
        Step::Put { put, .. } => !watch.no_put && holds(&put.key),
        Step::Delete { delete, deleted: 1.., prev_kvs, .. } if !watch.no_delete => {
            delete.range_end.is_empty() && holds(&delete.key)
                || prev_kvs.iter().any(|it| holds(&it.key))
        }
        Step::Delete { .. } | Step::Range { .. } => false,
    })
}
