//! Revisions that have too many changes or events for one step, such as the deletion of a long
//! range. The affected watchers become unsynced, and a worker makes their events, for a few
//! watchers at a time. Each watcher still gets the whole revision in one response.

use super::matcher::Matcher;
use super::{LargeEvents, LargeRevision, WatchHub};
use crate::member::events::large::WatcherEvents;
use crate::member::events::watcher::{Slot, SyncState};
use crate::member::io::Outputs;
use crate::mvcc::Change;
use crate::time::Monotonic;

/// The limit on the events that a step builds from one revision for all synced watchers together,
/// as a multiple of `step_keys_max`. That many take 10 to 20 ms.
pub(super) const SYNCED_FACTOR: usize = 20;
/// The same limit for unsynced watchers. It is lower because they do not share their events.
pub(super) const UNSYNCED_FACTOR: usize = 4;

impl WatchHub {
    /// Whether a revision is too large for a step that serves these watchers. A revision with a
    /// single change never is, because a worker would not reduce the number of responses to send.
    /// `factor` is `SYNCED_FACTOR` or `UNSYNCED_FACTOR`.
    pub(super) fn is_large<'c, W: Copy + Ord>(
        &self,
        changes: impl ExactSizeIterator<Item = &'c Change>,
        watchers: &Matcher<W>,
        factor: usize,
    ) -> bool {
        let count = changes.len();
        let keys_max = self.settings.step_keys_max;
        if count > keys_max {
            return true;
        }
        let events_max = keys_max.saturating_mul(factor);
        if count <= 1 || count * watchers.len() <= events_max {
            return false;
        }
        let mut events = 0;
        for change in changes {
            watchers.find(change.key(), |_| events += 1);
            if events > events_max {
                return true;
            }
        }
        false
    }

    /// Unsyncs the watchers of any key from the least to the greatest that a revision changes.
    pub(super) fn defer(&mut self, revision: i64, changes: &[Change], now: Monotonic) {
        let keys = || changes.iter().map(Change::key);
        let (least, greatest) = keys().min().zip(keys().max()).expect("a revision has changes");
        let is_concerned = |slot: &Slot| {
            let watcher = self.watchers.get(*slot);
            watcher.sync_state == SyncState::Synced
                && watcher.next <= revision
                && watcher.range.overlaps(least, greatest)
        };
        for slot in self.watchers.slots().filter(is_concerned).collect::<Vec<_>>() {
            self.defer_watcher(slot, revision, now);
        }
    }

    /// The job for the watchers that wait at a large revision.
    pub(super) fn large_revision(&self, revision: i64) -> LargeRevision {
        let waiting =
            self.waiting.at_or_after(revision, self.settings.sync_watchers_max).into_iter();
        let watchers = waiting.take_while(|&(next, _)| next == revision);
        let watchers = watchers.map(|(_, slot)| (slot, self.watchers.get(slot).clone())).collect();
        LargeRevision { revision, watchers, events_max: self.settings.step_keys_max }
    }

    /// Sends a worker's events, and advances their watchers. A watcher that has events but whose
    /// stream's window is exhausted stays at the revision, and its events are made again later.
    pub(super) fn send_large(&mut self, large: LargeEvents, now: Monotonic, out: &mut Outputs) {
        for WatcherEvents { slot, watcher, events } in large.0 {
            // No place in the queue is given twice. So if the slot still waits at this place, it
            // holds the same watcher at the same revision.
            let SyncState::Waiting(place) = watcher.sync_state else {
                unreachable!("jobs are for waiting watchers")
            };
            if !self.waiting.has(place, slot) {
                continue;
            }
            self.detach(slot);
            let stream = self.streams.get(&watcher.stream).expect("a watcher's stream is open");
            if events.is_empty() || stream.has_window() {
                self.watchers.get_mut(slot).next += 1;
                out.spend(1 + events.len() as u64);
                // A revision cannot be split across steps, so it may exceed the step's budget.
                out.exempt(events.len() as u64);
                self.send_events(slot, events, out);
            }
            self.attach(slot, now);
        }
    }
}
