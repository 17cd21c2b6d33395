//! Checks watch guarantees, by etcd's names: filter, ordered, unique, atomic, bookmarkable,
//! resumable, is-create, prev-kv and reliable. Also checks that creation comes first and
//! cancellation last, and that events are delivered once faults are healed.
//!
//! A watch is one request and its responses. Events are checked against the timeline from the
//! linearizability checker; without one, responses are checked only against each other.

mod require_leader;
mod state;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use detsim_reports::record::{
    Call, CheckReport, FaultKind, History, Incident, Internals, Mark, OpId, Operation, Outcome,
    Severity, Time, Watch, WatchMessage, Watched,
};

use self::require_leader::Leaders;
use self::state::WatchState;
use super::Checker;
use super::describe;
use super::linearizability::Timeline;
use super::report::{Evidence, Report};
use crate::model::Change;

/// Checks every watch.
pub(super) fn check(
    history: &History,
    internals: Option<&Internals>,
    timeline: Option<&Timeline>,
) -> CheckReport {
    check_some(history, internals, timeline, &|_, _| true)
}

/// Checks only the watches that must have delivered by the end of the history.
pub(super) fn check_delivery(history: &History, timeline: Option<&Timeline>) -> CheckReport {
    let is_due = |it: &Operation, watch: &Watch| delivery_due_since(history, it, watch).is_some();
    check_some(history, None, timeline, &is_due)
}

fn check_some(
    history: &History,
    internals: Option<&Internals>,
    timeline: Option<&Timeline>,
    is_wanted: &dyn Fn(&Operation, &Watch) -> bool,
) -> CheckReport {
    let mut report = Report::new(Checker::Watch);
    let watches = history.operations.iter().filter_map(|operation| match &operation.call {
        Call::Watch(watch) if is_wanted(operation, watch) => Some((operation, watch)),
        _ => None,
    });
    let watches: Vec<(&Operation, &Watch)> = watches.collect();
    if watches.is_empty() {
        return report.finish();
    }
    let mut messages: BTreeMap<OpId, Vec<&Watched>> = BTreeMap::new();
    for watched in &history.watched {
        messages.entry(watched.op).or_default().push(watched);
    }
    let (mut events, mut owed, mut insisted) = (0, 0, 0);
    let acknowledged = Acknowledged::of(history);
    let newest = acknowledged.by(history.ended);
    // A slowly drained watch delays the others on its stream. No watch on a stream gets progress
    // notifications while one of them waits for a future revision.
    let slow = shared_streams(history, |watch| watch.drain_bytes_per_s > 0);
    let early = shared_streams(history, |watch| watch.start_revision > newest);
    let leaders = internals.map(|internals| Leaders::of(history, internals));
    for &(operation, watch) in &watches {
        let received = messages.get(&operation.id).map_or(&[][..], Vec::as_slice);
        let mut viewer = WatchState::new(history, operation, watch, timeline, &mut report);
        for watched in received {
            viewer.receive(watched);
        }
        events += viewer.events();
        let (next, is_complete) = (viewer.next(), timeline.is_some() && viewer.next().is_some());
        let is_slow =
            watch.drain_bytes_per_s > 0 || slow.contains(&(operation.member, watch.stream));
        let delivery_due_since = delivery_due_since(history, operation, watch).filter(|_| !is_slow);
        let since = delivery_due_since.filter(|_| is_complete);
        let missing = since.and_then(|since| viewer.first_undelivered(acknowledged.by(since)));
        owed += usize::from(since.is_some());
        if let Some(missing) = missing {
            undelivered(history, operation, missing, &mut report);
        }
        let has_started = next.is_some_and(|next| next <= newest + 1)
            && !early.contains(&(operation.member, watch.stream));
        if let Some(since) = delivery_due_since.filter(|_| has_started) {
            progress(history, operation, (watch, since), received, &mut report);
        }
        // A slow client's receive times do not show when the responses were sent.
        let prompt = if is_slow { &[][..] } else { received };
        let has_ended =
            |leaders: &Leaders<'_>| leaders.check(operation, watch, prompt, &mut report);
        insisted += usize::from(leaders.as_ref().is_some_and(has_ended));
    }
    report.checked(watches.len(), "watches");
    let basis = timeline.map(|it| format!(", against {}", it.basis.name())).unwrap_or_default();
    report.checked(events, &format!("events of watches{basis}"));
    report.checked(owed, "watches required to deliver every acknowledged event");
    report.checked(insisted, "watches ended for lack of a leader");
    not_checked(history, timeline, &mut report);
    report.finish()
}

/// Reports the watch guarantees that were not checked.
fn not_checked(history: &History, timeline: Option<&Timeline>, report: &mut Report) {
    if timeline.is_none() {
        report.not_checked(
            "events against the state: no order of effects is known, so that gaps, wrong values \
             and undelivered events go unseen",
        );
    }
    if history.healed.is_none() || history.survivors.is_empty() {
        report
            .not_checked("delivery: the run did not end healed, with members that must provide it");
    }
}

/// The shared streams that carry a matching watch, as member and stream id.
fn shared_streams(history: &History, is_such: impl Fn(&Watch) -> bool) -> BTreeSet<(usize, u32)> {
    let such = history.operations.iter().filter_map(|operation| match &operation.call {
        Call::Watch(watch) if watch.stream > 0 && is_such(watch) => {
            Some((operation.member, watch.stream))
        }
        _ => None,
    });
    such.collect()
}

/// The newest revision that any operation had reported, by time.
pub(super) struct Acknowledged(Vec<(Time, i64)>);

impl Acknowledged {
    /// Collects the revisions of all replies.
    pub fn of(history: &History) -> Acknowledged {
        let revision = |operation: &Operation| match &operation.outcome {
            Some(Outcome::Ok(reply)) => Some((operation.completed, reply.header.revision)),
            _ => None,
        };
        let mut reported: Vec<(Time, i64)> =
            history.operations.iter().filter_map(revision).collect();
        reported.sort_unstable();
        let mut newest = 1;
        for (_, revision) in &mut reported {
            newest = newest.max(*revision);
            *revision = newest;
        }
        Acknowledged(reported)
    }

    /// The newest revision reported by then.
    pub fn by(&self, at: Time) -> i64 {
        let before = self.0.partition_point(|&(reported, _)| reported <= at);
        before.checked_sub(1).map_or(1, |last| self.0[last].1)
    }
}

/// The revision up to which a message shows all events delivered, if any. The last revision of a
/// fragment may be incomplete.
pub(super) fn delivered_up_to(message: &WatchMessage) -> Option<i64> {
    match message.events.last() {
        Some(event) => Some(event.kv.mod_revision - i64::from(message.fragment)),
        None => message.progress.then_some(message.revision),
    }
}

/// The time up to which acknowledged writes must have been delivered on this watch, if any. The
/// watch must have stayed open on a survivor for the whole recovery bound after healing. Watches
/// severed by a power loss or a half-open connection are exempt: a client that only receives never
/// notices that the connection is dead.
pub(super) fn delivery_due_since(
    history: &History,
    operation: &Operation,
    watch: &Watch,
) -> Option<Time> {
    let healed = history.healed?;
    let within = Duration::from_millis(history.settings.recovery_within_ms).as_nanos() as u64;
    let until = operation.completed.min(history.ended);
    let since = Time(until.0.checked_sub(within)?);
    let is_severed = history.incidents.iter().any(|incident| {
        incident.at >= operation.invoked && ends_untold(incident, operation.member)
    });
    let is_owed = since >= healed
        && !is_severed
        && operation.invoked <= since
        && watch.drain_bytes_per_s == 0
        && history.survivors.contains(&operation.member);
    is_owed.then_some(since)
}

/// Whether an incident silently drops a member's client connections.
fn ends_untold(incident: &Incident, member: usize) -> bool {
    let link = (None, Some(member));
    incident.marks.contains(&Mark::PowerLost(member))
        || incident
            .faults()
            .any(|fault| fault.kind == FaultKind::HalfOpen && fault.links.contains(&link))
}

/// Reports an acknowledged change that was not delivered in time.
fn undelivered(history: &History, operation: &Operation, missing: &Change, report: &mut Report) {
    report.find(
        Severity::Liveness,
        "undelivered",
        Evidence { at: history.ended, ..Evidence::of(&[operation]) },
        format!(
            "{} through {} has not received the change of {:?} at revision {}, which was \
             acknowledged more than {} ms before the end of the healed run",
            describe::operation(operation),
            describe::member(history, operation.member),
            missing.kv.key,
            missing.kv.mod_revision,
            history.settings.recovery_within_ms
        ),
    );
}

/// Checks that progress requests are answered once the cluster has healed.
fn progress(
    history: &History,
    operation: &Operation,
    (watch, since): (&Watch, Time),
    received: &[&Watched],
    report: &mut Report,
) {
    let asked_ms = watch.request_progress_ms;
    if asked_ms == 0 || asked_ms.saturating_mul(2) > history.settings.recovery_within_ms {
        return;
    }
    let is_silent = received.last().is_none_or(|last| last.at < since && !last.message.canceled);
    if is_silent {
        report.find(
            Severity::Liveness,
            "progress-unanswered",
            Evidence { at: history.ended, ..Evidence::of(&[operation]) },
            format!(
                "{} asks for progress every {} ms and has received nothing for the last {} ms of \
                 the healed run",
                describe::operation(operation),
                watch.request_progress_ms,
                history.settings.recovery_within_ms
            ),
        );
    }
}
