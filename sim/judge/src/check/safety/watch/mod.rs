//! Checks watch guarantees, by etcd's names: filter, ordered, unique, atomic, bookmarkable,
//! resumable, is-create, prev-kv and reliable. Also checks that creation comes first and
//! cancellation last, and that events are delivered by every healthy member.
//!
//! A watch is one request and its responses. Events are checked against the timeline from the
//! linearizability checker; without one, responses are checked only against each other.

mod delivery;
mod require_leader;
mod silence;
mod state;
#[cfg(test)]
mod tests;
mod words;

use std::collections::BTreeMap;

use detsim_record::words::counted;
use detsim_record::{
    Call, CheckReport, History, Internals, OpId, Operation, Rule, Unknown, Waiver, Watch,
    WatchMessage, Watched,
};
use detsim_spec::deadlines::TIMER_DELAY;
use detsim_spec::describe;
use detsim_spec::model::Change;
use detsim_spec::watches::responses;

pub(in crate::check) use self::delivery::{Deliveries, Due};
use self::require_leader::Leaders;
use self::silence::Silences;
use self::state::WatchState;
use super::linearizability::Timeline;
use crate::check::health::Health;
use crate::check::report::{Evidence, Report};
use crate::check::{Checker, obligations};

/// Checks every watch.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
    timeline: Option<&Timeline>,
    health: &Health<'_>,
) -> CheckReport {
    let mut report = Report::new(Checker::Watch);
    let watches: Vec<(&Operation, &Watch)> = watches(history).collect();
    if watches.is_empty() {
        return report.finish();
    }
    let messages = responses(history);
    let (mut events, mut ended, mut silent, mut is_event_owed) = (0, 0, Vec::new(), false);
    let deliveries = Deliveries::of(history, health);
    let leaders = internals.map(|internals| Leaders::of(history, internals, health));
    for &(operation, watch) in &watches {
        let received = messages.get(&operation.id).map_or(&[][..], Vec::as_slice);
        let mut state = WatchState::new(history, operation, watch, timeline, &mut report);
        // For each delivery that is due: what is missing, and the next revision of an open watch.
        let mut owed = Vec::new();
        let mut silences = Silences::new((operation, watch), &deliveries, health);
        let mut rest = received.iter().peekable();
        for due in deliveries.of_watch(operation, watch) {
            while let Some(watched) = rest.next_if(|it| due.is_ok_and(|due| it.at <= due.until)) {
                silences.note(&state, Some(watched));
                state.receive(watched);
            }
            let missing = due.ok().and_then(|due| state.first_undelivered(due.revision));
            owed.push((due, missing, state.next()));
        }
        for watched in rest {
            silences.note(&state, Some(watched));
            state.receive(watched);
        }
        silences.note(&state, None);
        events += state.events();
        let end = operation.completed.min(history.ended).before(TIMER_DELAY);
        is_event_owed |= state.first_undelivered(deliveries.newest(end)).is_some();
        silent.extend(silences.check(&mut report));
        for (due, missing, next) in owed {
            // A watch that has ended, or is wrong already, owes nothing more.
            if due.is_ok() && next.is_none() {
                continue;
            }
            if timeline.is_some()
                && Due::is_reached(due, missing.is_some())
                && report.is_owed(Rule::Undelivered, due.err())
                && let (Ok(due), Some(missing)) = (due, missing)
            {
                undelivered(history, operation, (missing, due), &mut report);
            }
            if deliveries.asks_for_progress(watch) {
                let due = due.and_then(|due| deliveries.of_progress(operation, watch, due));
                progress(history, (operation, watch), due, received, &mut report);
            }
        }
        let reports = received.iter().filter(|it| it.message.progress).count();
        report.count(&[Rule::Bookmarkable, Rule::OvertakenProgress], reports);
        let slow = deliveries.slow_reader(operation, watch);
        let has_ended =
            |leaders: &Leaders<'_>| leaders.check((operation, watch), received, slow, &mut report);
        let is_own = history.app_of(operation.client).is_none();
        ended += usize::from(is_own && leaders.as_ref().is_some_and(has_ended));
    }
    report.checked(obligations::WATCHES, watches.len(), "watches");
    let basis = timeline.map(|it| format!(", against {}", it.basis.name())).unwrap_or_default();
    report.checked(obligations::EVENTS, events, &format!("events of watches{basis}"));
    report.count(obligations::EVENT_CONTENTS, timeline.map_or(0, |_| events));
    report.summarize(Rule::Undelivered, "watches required to deliver every acknowledged event");
    report.note(ended, "watches ended for lack of a leader");
    if history.external.is_some() {
        report_external(history, &silent, (events, is_event_owed), &mut report);
    }
    not_checked(timeline, &mut report);
    report.finish()
}

/// Reports the watch guarantees that were not checked.
fn not_checked(timeline: Option<&Timeline>, report: &mut Report) {
    if timeline.is_none() {
        report.not_checked(
            "whether events match the writes: no linearization is known, so gaps, wrong values and \
             undelivered events cannot be detected",
        );
    }
}

fn watches(history: &History) -> impl Iterator<Item = (&Operation, &Watch)> {
    history.operations.iter().filter_map(|operation| match &operation.call {
        Call::Watch(watch) => Some((operation, watch)),
        _ => None,
    })
}

/// Reports an acknowledged change that was not delivered in time.
fn undelivered(
    history: &History,
    operation: &Operation,
    (missing, due): (&Change, Due),
    report: &mut Report,
) {
    report.find(
        Rule::Undelivered,
        Evidence { at: due.until, ..Evidence::of(&[operation]) },
        format!(
            "{} on {} has not received the change of {:?} at revision {}, which was acknowledged \
             more than {} ms before the end of the fault-free period",
            describe::operation(operation),
            describe::member(history, operation.member),
            missing.kv.key,
            missing.kv.mod_revision,
            history.recovery_within(due.until).as_millis()
        ),
    );
}

/// Checks that progress requests are answered once the cluster has healed.
fn progress(
    history: &History,
    (operation, watch): (&Operation, &Watch),
    due: Result<Due, Waiver>,
    received: &[&Watched],
    report: &mut Report,
) {
    let is_unanswered =
        due.is_ok_and(|due| !received.iter().any(|it| (due.since..=due.until).contains(&it.at)));
    if Due::is_reached(due, is_unanswered)
        && report.is_owed(Rule::ProgressUnanswered, due.err())
        && is_unanswered
        && let Ok(due) = due
    {
        report.find(
            Rule::ProgressUnanswered,
            Evidence { at: due.until, ..Evidence::of(&[operation]) },
            format!(
                "{} asks for progress every {} ms and has received nothing for the last {} ms of \
                 the fault-free period",
                describe::operation(operation),
                watch.request_progress_ms,
                history.recovery_within(due.until).as_millis()
            ),
        );
    }
}

/// The faults of an external cluster are not recorded, so its silences fail no run.
fn report_external(
    history: &History,
    silent: &[String],
    (events, is_event_owed): (usize, bool),
    report: &mut Report,
) {
    if let Some(first) = silent.first() {
        report.remark(format!(
            "{} stayed silent for no known reason; {first}",
            counted(silent.len(), "watches")
        ));
    }
    if events == 0
        && (is_event_owed
            || !history.watched.iter().any(|it| it.message.created && !it.message.canceled)
            || history.watched.iter().any(|it| it.message.canceled))
    {
        report.unknown(Unknown::NoAnswers, "the watches: none of them got an event");
    }
}
