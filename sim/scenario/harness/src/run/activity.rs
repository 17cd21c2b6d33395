//! Finds out from an application's calls whether it keeps doing something, such as watching.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use detsim_record::{Activity, App, Blob, Body, Call, FaultKind, History, Operation, Time, words};
use detsim_spec::errors::error_of;
use detsim_spec::requests::{Step, taken};
use detsim_spec::watches::{AppWatch, watches_of};

/// etcd first creates a watch on a compacted revision, and then cancels it well within this time.
const CANCELLED_WITHIN: Duration = Duration::from_millis(500);

/// The keys on which an application shows an activity during `period`, which must not extend into
/// the future. For an activity without keys, such as renewing, the set holds the empty key if the
/// activity is shown.
///
/// A key that was registered before the period counts only if some client reads it during the
/// period.
pub fn shown(
    history: &History,
    app: &App,
    activity: Activity,
    period: &Range<Time>,
) -> BTreeSet<Blob> {
    let mut calls = history.calls_of(app).filter(|call| period.contains(&call.invoked));
    let keyless = |is_shown: bool| is_shown.then(Blob::default).into_iter().collect();
    match activity {
        Activity::Registered => registrations(history, app, period),
        Activity::Renewing => keyless(calls.any(|call| call.renewal().is_some())),
        Activity::Watching => {
            let working = watches_of(history, app)
                .into_iter()
                .filter(|watch| is_working(history, app, watch, period));
            working.map(|watch| watch.request.key.clone()).collect()
        }
        Activity::Calling | Activity::Writing => keyless(calls.any(|call| {
            call.has_succeeded()
                && (activity == Activity::Calling || call.call.is_mutation())
                && matches!(
                    call.call,
                    Call::Range(_) | Call::Put(_) | Call::DeleteRange(_) | Call::Txn(_)
                )
        })),
    }
}

/// An application's last attempt at an activity, which explains why the activity has stopped.
pub struct LastAttempt<'a> {
    /// The application's last call of the relevant kind.
    pub call: Option<&'a Operation>,
    /// A short label that is the same in all runs with the same cause.
    pub cause: &'static str,
    /// A description whose subject is left out, such as `tried once to watch k from revision 7,
    /// which is compacted`.
    pub story: String,
}

impl<'a> LastAttempt<'a> {
    /// Finds the last call with which an application has attempted an activity.
    pub fn at(history: &'a History, app: &'a App, activity: Activity) -> LastAttempt<'a> {
        let is_attempt =
            |operation: &&Operation| match super::nemesis::kind_of_call(&operation.call) {
                "watch" => activity == Activity::Watching,
                "lease" => matches!(activity, Activity::Registered | Activity::Renewing),
                "write" => !matches!(activity, Activity::Watching | Activity::Renewing),
                // The remaining kind is "read".
                _ => activity == Activity::Calling,
            };
        let mut attempts = history.calls_of(app).rev().filter(is_attempt);
        let Some(latest) = attempts.next() else {
            return LastAttempt {
                call: None,
                cause: "no attempt",
                story: "never tried".to_owned(),
            };
        };
        // A call that is still in flight explains less than the one before it, unless its
        // connection is dead.
        let last = match latest.outcome {
            None if !is_half_open(history, app, latest) => attempts.next().unwrap_or(latest),
            _ => latest,
        };
        LastAttempt::of(history, app, last)
    }

    /// Describes the call `last` of an application, and how often the application has made that
    /// same call.
    pub fn of(history: &History, app: &App, last: &'a Operation) -> LastAttempt<'a> {
        let call = words::call(&last.call);
        let times =
            match history.calls_of(app).filter(|other| words::call(&other.call) == call).count() {
                1 => "once".to_owned(),
                count => format!("{count} times"),
            };
        let cancelled = history
            .watched
            .iter()
            .rfind(|watched| watched.op == last.id && watched.message.canceled);
        let is_compacted = cancelled.is_some_and(|watched| watched.message.compact_revision > 0);
        let error =
            cancelled.map(|watched| watched.message.cancel_reason.as_str()).or(error_of(last));
        let (cause, story) = match error {
            _ if is_compacted => {
                ("compacted revision", format!("tried {times} to {call}, which is compacted"))
            }
            Some(error) => ("failed call", format!("called `{call}` {times}, and got: {error}")),
            None if last.outcome.is_some() => {
                let at = words::duration(last.invoked.0);
                ("no error", format!("last called `{call}` at {at}, and got no error"))
            }
            None if is_half_open(history, app, last) => {
                ("dead connection", format!("still waits for `{call}` on a dead connection"))
            }
            None => ("open call", format!("still waits for `{call}`")),
        };
        LastAttempt { call: Some(last), cause, story }
    }
}

/// The keys that an application has acquired during a period, or that have a lease it has renewed.
fn registrations(history: &History, app: &App, period: &Range<Time>) -> BTreeSet<Blob> {
    let is_within = |operation: &&Operation| period.contains(&operation.invoked);
    let renewed = BTreeSet::from_iter(
        history.calls_of(app).filter(is_within).filter_map(|call| Some(call.renewal()?.0)),
    );
    let mut keys = BTreeSet::new();
    for operation in history.operations.iter().filter(is_within) {
        let Some(reply) = operation.reply() else { continue };
        if let Body::Acquired { key, .. } = &reply.body
            && app.clients.contains(&operation.client)
        {
            keys.insert(key);
        }
        for step in taken(operation).steps {
            match step {
                Step::Put { put, .. } if renewed.contains(&put.lease) => {
                    keys.insert(&put.key);
                }
                Step::Range { reply, .. } => keys.extend(
                    reply.kvs.iter().filter(|kv| renewed.contains(&kv.lease)).map(|kv| &kv.key),
                ),
                Step::Put { .. } | Step::Delete { .. } => {}
            }
        }
    }
    keys.into_iter().cloned().collect()
}

/// Whether a watch has delivered events during a period, or would have if there had been any.
fn is_working(history: &History, app: &App, watch: &AppWatch<'_>, period: &Range<Time>) -> bool {
    let open = watch.created.max(period.start)..watch.operation.completed.min(period.end);
    let mut received = watch.messages.iter().filter(|watched| period.contains(&watched.at));
    let has_delivered = received.any(|watched| !watched.message.events.is_empty());
    let has_stayed_open = open.start.after(CANCELLED_WITHIN) <= open.end;
    has_delivered || (has_stayed_open && !is_half_open(history, app, watch.operation))
}

/// Whether the member has lost an operation's connection without the application being notified.
fn is_half_open(history: &History, app: &App, operation: &Operation) -> bool {
    let facts = history.facts();
    let open = operation.invoked..operation.completed;
    // A fault names either the application's host, or all clients as `None`.
    let links = [app.host, None].map(|end| (end, Some(operation.member)));
    let is_dropped = facts.faults.instant.iter().any(|instant| {
        instant.fault.kind == FaultKind::HalfOpen
            && open.contains(&instant.at)
            && links.iter().any(|link| instant.fault.links.contains(link))
    });
    is_dropped || facts.processes.lost_power(operation.member).any(|at| open.contains(&at))
}
