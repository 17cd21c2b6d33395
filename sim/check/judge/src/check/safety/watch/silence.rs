//! Finds watches that waited too long. At every moment, a healthy member must send a watch its
//! confirmation, the events of acknowledged changes, and the responses to progress requests. A
//! watch that is far behind need not catch up at once, but it must keep receiving events, and catch
//! up within the time for recovery. That time is checked only after a long gap and at the end of
//! the watch.

use std::time::Duration;

use detsim_record::{KeyValue, Operation, Rule, Time, Watch, Watched};

use super::state::WatchState;
use crate::check::Health;
use crate::check::health::Needs;
use crate::check::liveness::Obligation;

/// Measures the gaps between the responses of one watch.
pub(super) struct Silences<'a> {
    operation: &'a Operation,
    watch: &'a Watch,
    health: &'a Health<'a>,
    /// When the watch got its last response; `None` until its creation is confirmed.
    last_response: Option<Time>,
    /// When the watch got its last response that was not a progress notification.
    last_delivery: Time,
    /// The gaps that are too long for a healthy member.
    pub overdue: Vec<Obligation<'a>>,
}

impl<'a> Silences<'a> {
    pub fn new(operation: &'a Operation, watch: &'a Watch, health: &'a Health<'a>) -> Silences<'a> {
        Silences {
            operation,
            watch,
            health,
            last_response: None,
            last_delivery: Time::ZERO,
            overdue: Vec::new(),
        }
    }

    /// Measures the gap before the `next` response, or before the end of the watch if `next` is
    /// `None`. `state` must not include that response yet.
    pub fn measure_gap(&mut self, state: &WatchState<'_>, next: Option<&Watched>) {
        let Silences { operation, watch, health, .. } = *self;
        let until = operation.completed.min(next.map_or(health.history.ended, |it| it.at));
        let silence_max = health.bounds.silence();
        // Records an obligation if the wait that began at `from` took longer than `allowed`.
        let mut require = |rule, from: Time, allowed, pending: &str| {
            if from.after(allowed) < until {
                let fact = format!("has waited {} ms for {pending}", until.since(from).as_millis());
                self.overdue.push(Obligation {
                    rule,
                    operation,
                    needs: Needs::Quorum,
                    from,
                    until,
                    allowed: Some(allowed),
                    grace: Duration::ZERO,
                    fact,
                });
            }
        };
        let previous_delivery = self.last_delivery;
        let Some(previous_response) = self.last_response.replace(until) else {
            self.last_delivery = until;
            return require(
                Rule::Undelivered,
                operation.invoked,
                silence_max,
                "the response that confirms its creation",
            );
        };
        // A progress notification delivers no event, so it does not end a gap between deliveries.
        let is_progress = next.is_some_and(|it| it.message.progress);
        if !is_progress {
            self.last_delivery = until;
        }
        if !is_progress
            && (next.is_none() || previous_delivery.after(silence_max) < until)
            && let Some(change) = state.first_undelivered(health.acknowledged.by(until))
        {
            let KeyValue { key, mod_revision, .. } = &change.kv;
            let pending = format!("the change of {key:?} at revision {mod_revision}");
            // The event is due once the change is acknowledged and the watch has been requested.
            let since = health.acknowledged.first(*mod_revision).max(operation.invoked);
            require(Rule::Undelivered, since.max(previous_delivery), silence_max, &pending);
            // The watch has received other events since the change, so it is catching up, which
            // must not take longer than recovery.
            if since < previous_delivery {
                require(Rule::Undelivered, since, health.history.recovery_within(until), &pending);
            }
        }
        // A client passes on no event of a fragmented response until it has the last fragment.
        if state.awaits_fragment() {
            let pending = "the rest of a fragmented response";
            require(Rule::Undelivered, previous_response, silence_max, pending);
        }
        if watch.request_progress_ms > 0
            && let Some(next_revision) = state.next_revision()
        {
            // A member ignores a progress request while any watcher of the stream is behind. A
            // watcher whose filters drop all events sends nothing while it catches up.
            let catch_up =
                health.bounds.watch_catch_up(health.acknowledged.by(until) - next_revision);
            // Two intervals allow for one request that the member has ignored.
            let allowed =
                silence_max + catch_up + Duration::from_millis(watch.request_progress_ms) * 2;
            require(
                Rule::ProgressUnanswered,
                previous_response,
                allowed,
                "a response to its progress requests",
            );
        }
    }
}
