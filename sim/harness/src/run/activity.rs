//! Finds out from an application's calls whether it keeps doing something, such as watching.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use detsim_record::{Activity, App, Blob, Body, Call, FaultKind, History, Operation, Time};
use detsim_spec::requests::{Step, taken};
use detsim_spec::watches::{AppWatch, watches_of};

/// etcd creates a watch on a compacted revision, and cancels it well within this time.
const CANCELLED_WITHIN: Duration = Duration::from_millis(500);

/// The keys with which an application shows an activity in a period, which must not reach beyond
/// the present. The empty key stands for an activity that has none.
///
/// A registration that is older than the period shows only if some client reads it in the period.
pub fn shown(
    history: &History,
    app: &App,
    activity: Activity,
    period: &Range<Time>,
) -> BTreeSet<Blob> {
    let mut calls = history.calls_of(app).filter(|it| period.contains(&it.invoked));
    let keyless = |is_shown: bool| is_shown.then(Blob::default).into_iter().collect();
    match activity {
        Activity::Registered => registrations(history, app, period),
        Activity::Renewing => keyless(calls.any(|it| it.renewal().is_some())),
        Activity::Watching => {
            let working =
                watches_of(history, app).into_iter().filter(|it| works(history, app, it, period));
            working.map(|it| it.request.key.clone()).collect()
        }
        Activity::Calling | Activity::Writing => keyless(calls.any(|call| {
            call.reply().is_some()
                && (activity == Activity::Calling || call.call.is_mutation())
                && matches!(
                    call.call,
                    Call::Range(_) | Call::Put(_) | Call::DeleteRange(_) | Call::Txn(_)
                )
        })),
    }
}

fn registrations(history: &History, app: &App, period: &Range<Time>) -> BTreeSet<Blob> {
    let is_within = |operation: &&Operation| period.contains(&operation.invoked);
    let renewed = BTreeSet::from_iter(
        history.calls_of(app).filter(is_within).filter_map(|it| Some(it.renewal()?.0)),
    );
    let mut keys = BTreeSet::new();
    for operation in history.operations.iter().filter(is_within) {
        let Some(reply) = operation.reply() else { continue };
        if let Body::Acquired { key, .. } = &reply.body
            && app.clients.contains(&operation.client)
        {
            keys.insert(key);
        }
        for step in taken(&operation.call, reply).steps {
            match step {
                Step::Put { put, .. } => {
                    keys.extend(renewed.contains(&put.lease).then_some(&put.key))
                }
                Step::Range { reply, .. } => keys.extend(
                    reply.kvs.iter().filter(|it| renewed.contains(&it.lease)).map(|it| &it.key),
                ),
                Step::Delete { .. } => {}
            }
        }
    }
    keys.into_iter().cloned().collect()
}

/// Whether a watch has delivered events in a period, or would have.
fn works(history: &History, app: &App, watch: &AppWatch<'_>, period: &Range<Time>) -> bool {
    let open = watch.created.max(period.start)..watch.operation.completed.min(period.end);
    watch.messages.iter().any(|it| period.contains(&it.at) && !it.message.events.is_empty())
        || open.start.after(CANCELLED_WITHIN) <= open.end
            && !is_half_open(history, app, watch.operation)
}

/// Whether the member has lost an operation's connection, and the application was not told.
fn is_half_open(history: &History, app: &App, operation: &Operation) -> bool {
    let (facts, open) = (history.facts(), operation.invoked..operation.completed);
    let links = [app.host, None].map(|end| (end, Some(operation.member)));
    let mut dropped = facts.faults.instant.iter().filter(|it| it.fault.kind == FaultKind::HalfOpen);
    dropped
        .any(|it| open.contains(&it.at) && links.iter().any(|link| it.fault.links.contains(link)))
        || facts.processes.lost_power(operation.member).any(|at| open.contains(&at))
}
