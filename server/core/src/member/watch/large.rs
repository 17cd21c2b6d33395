//! Revisions that have too many changes or events for one step, such as the deletion of a long
//! range. The affected watchers become unsynced, and a worker makes their events, for a few
//! watchers at a time. Each watcher still gets the whole revision in one response.

use super::matcher::Matcher;
use super::{LargeEvents, LargeRevision, WatchHub};
use crate::member::events::watcher::{Slot, SyncState};
use crate::member::io::Outputs;
use crate::mvcc::Change;
use crate::time::Monotonic;

/// How many events of one revision a step makes for all watchers together, as a multiple of
/// `step_keys_max`. Either takes 10 to 20 ms: synced watchers share their events, others do not.
pub(super) const SYNCED_FACTOR: usize = 20;
pub(super) const UNSYNCED_FACTOR: usize = 4;

impl WatchHub {
    /// Whether a revision is too large for a step that serves these watchers. A single change never
    /// is: a worker would send as many responses.
    pub(super) fn is_large<'c, W: Copy + Ord>(
        &self,
        mut changes: impl ExactSizeIterator<Item = &'c Change>,
        watchers: &Matcher<W>,
        factor: usize,
    ) -> bool {
        let count = changes.len();
        let keys_max = self.settings.step_keys_max;
        let mut events = 0;
        let events_max = keys_max.saturating_mul(factor);
        let exceeds = |change: &Change| {
            watchers.find(change.key(), |_| events += 1);
            events > events_max
        };
        count > keys_max
            || (count > 1 && count * watchers.len() > events_max && changes.any(exceeds))
    }

    /// Unsyncs the watchers of any key from the least to the greatest that a revision changes.
    pub(super) fn defer(&mut self, revision: i64, changes: &[Change], now: Monotonic) {
        let keys = || changes.iter().map(Change::key);
        let (least, greatest) = keys().min().zip(keys().max()).expect("a revision has changes");
        let is_concerned = |slot: &Slot| {
            let watcher = self.watchers.get(*slot);
            watcher.sync_state == SyncState::Synced
                && watcher.next <= revision
                && watcher.range.meets(least, greatest)
        };
        for slot in self.watchers.slots().filter(is_concerned).collect::<Vec<_>>() {
            self.fall_behind(slot, revision, now);
        }
    }

    /// The job for the watchers that wait at a large revision.
    pub(super) fn large_revision(&self, revision: i64) -> LargeRevision {
        let waiting = self.waiting.from(revision, self.settings.sync_watchers_max).into_iter();
        let watchers = waiting.take_while(|&(next, _)| next == revision);
        let watchers = watchers.map(|(_, slot)| (slot, self.watchers.get(slot).clone())).collect();
        LargeRevision { revision, watchers, events_max: self.settings.step_keys_max }
    }

    /// Sends a worker's events, and advances their watchers.
    pub(super) fn send_large(&mut self, events: LargeEvents, now: Monotonic, out: &mut Outputs) {
        for (slot, watcher, events) in events.0 {
            // Turns are unique, so this is the same watcher and it has not moved.
            let SyncState::Waiting(turn) = watcher.sync_state else { unreachable!("it waited") };
            if !self.waiting.has(turn, slot) {
                continue;
            }
            self.detach(slot);
            let stream = self.streams.get(&watcher.stream).expect("a watcher's stream is open");
            if events.is_empty() || stream.has_window() {
                self.watchers.get_mut(slot).next += 1;
                out.spend(1 + events.len() as u64);
                out.exempt(events.len() as u64);
                self.send_events(slot, events, out);
            }
            self.settle(slot, now);
        }
    }
}
