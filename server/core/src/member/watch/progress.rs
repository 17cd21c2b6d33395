//! Progress notifications: responses without events which state that a watcher, or all watchers of
//! a stream, have received everything up to a revision. They are sent only for synced watchers that
//! have reached their start revision, and on the same path as events.

use super::stream::NO_WATCHER;
use super::{WatchHub, empty_response};
use crate::id::StreamId;
use crate::member::events::watcher::{Slot, SyncState, Watcher};
use crate::member::io::Outputs;
use crate::planted::Defect;
use crate::time::Monotonic;

impl WatchHub {
    /// Answers a progress request. Sends nothing if the stream has no watchers, or one that is
    /// unsynced or has not reached its start revision.
    pub(super) fn request_progress(&mut self, id: StreamId, out: &mut Outputs) {
        let stream = self.streams.get_mut(&id).expect("the caller passes an open stream");
        // Planted defect: the notification overtakes the events of unsynced watchers.
        if self.settings.defect.is(Defect::WatchProgressBypass) {
            return self.sender.send(stream, empty_response(NO_WATCHER, self.notified), out);
        }
        if stream.watchers.is_empty() || stream.unsynced > 0 {
            return;
        }
        if stream.latest_start > self.notified {
            // `latest_start` is only an upper bound, so compute the exact value.
            out.spend(stream.watchers.len() as u64);
            let starts =
                stream.watchers.values().map(|&slot| self.watchers.get(slot).progress_from());
            stream.latest_start = starts.max().expect("the stream has watchers");
            if stream.latest_start > self.notified {
                return;
            }
        }
        let response = empty_response(NO_WATCHER, self.notified);
        let sent = stream.control_progress(response, &self.sender, out);
        self.end_on_overflow(id, sent, out);
    }

    /// Serves the streams whose progress tick is due. Returns the units spent.
    pub(super) fn tick_progress(&mut self, now: Monotonic, budget: u64, out: &mut Outputs) -> u64 {
        let mut spent = 0;
        while let Some(&(at, id)) = self.tickers.first()
            && at <= now
            && spent < budget
        {
            spent += self.tick_stream(id, budget - spent, out);
            let ticker = &mut self.streams.get_mut(&id).expect("only an open stream ticks").ticker;
            if ticker.resume.is_none() {
                assert_eq!(ticker.next(), at, "a stream is queued at its next tick");
                self.tickers.remove(&(at, id));
                ticker.advance(now);
                self.tickers.insert((ticker.next(), id));
            }
        }
        spent
    }

    /// Notifies a stream's idle watchers, resuming where this tick's last slice stopped. A watcher
    /// is idle if it was sent no events since the previous tick. Returns the units spent: one for
    /// each watcher visited, or one for the stream if the remaining watchers were canceled.
    fn tick_stream(&mut self, id: StreamId, budget: u64, out: &mut Outputs) -> u64 {
        let stream = self.streams.get_mut(&id).expect("the caller passes an open stream");
        let from = stream.ticker.resume.take().unwrap_or(i64::MIN);
        // A budget that does not fit into a `usize` suffices for all watchers of any stream.
        let limit = budget.try_into().unwrap_or(usize::MAX);
        let mut rest = stream.watchers.range(from..);
        let slots: Vec<Slot> = rest.by_ref().take(limit).map(|(_, &slot)| slot).collect();
        stream.ticker.resume = rest.next().map(|(&id, _)| id);
        for &slot in &slots {
            let watcher = self.watchers.get_mut(slot);
            let was_idle = std::mem::replace(&mut watcher.is_idle, true);
            if watcher.progress_notify
                && was_idle
                && stream.has_window()
                && is_up_to_date(watcher, self.notified)
            {
                self.sender.send(stream, empty_response(watcher.id, self.notified), out);
            }
        }
        slots.len().max(1) as u64
    }
}

/// Whether a watcher is synced up to revision `notified` and has reached its start revision.
fn is_up_to_date(watcher: &Watcher, notified: i64) -> bool {
    watcher.sync_state == SyncState::Synced && watcher.progress_from() <= notified
}
