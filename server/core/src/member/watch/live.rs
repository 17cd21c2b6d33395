//! Notifies synced watchers as revisions are applied, with one response per matching revision. A
//! watcher whose stream's window is exhausted, or whose event must wait for the disk, becomes
//! unsynced and reads the revision later.

use std::collections::BTreeMap;

use prost::Message;

use super::large::SYNCED_FACTOR;
use super::load::try_pin_all;
use super::{History, WatchHub};
use crate::member::events::watcher::{Slot, SyncState};
use crate::member::io::Outputs;
use crate::mvcc::{Change, units_of};
use crate::planted::Defect;
use crate::proto::etcdserverpb::{ResponseHeader, WatchResponse};
use crate::proto::mvccpb::Event;
use crate::stored::Pins;
use crate::time::Monotonic;

/// A watcher, and the position in a revision of a change within the watcher's range.
struct Match {
    slot: Slot,
    change_at: usize,
}

/// All matches of one watcher, of which there is at least one.
struct Run<'m>(&'m [Match]);

impl Run<'_> {
    fn slot(&self) -> Slot {
        self.0[0].slot
    }

    /// The positions of the matched changes, in order.
    fn positions(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(|found| found.change_at)
    }
}

impl WatchHub {
    /// Notifies watchers of an applied revision. After the store has advanced, call this before
    /// any other method.
    pub fn notify(&mut self, history: &impl History, now: Monotonic, out: &mut Outputs) {
        let revision = history.revision();
        assert!(revision >= self.notified, "only a snapshot can take the store's revision back");
        if revision == self.notified {
            return;
        }
        // Some revisions were compacted before they were sent, so all watchers must resync.
        if self.notified + 1 < history.compact_revision() {
            return self.resync_all(history, now);
        }
        if self.synced.is_empty() {
            self.notified = revision;
            return;
        }
        // Usually only the last revision is new, and its changes need no lookup.
        let last = history.last_changes();
        if last.first().is_some_and(|first| first.revision().main == self.notified + 1) {
            self.send_revision(revision, last, history, now, out);
        } else {
            let mut changes = history.events(self.notified + 1).peekable();
            let mut of_revision: Vec<Change> = Vec::new();
            while let Some(change) = changes.next() {
                let main = change.revision().main;
                of_revision.push(change.into_owned());
                if changes.peek().is_none_or(|next| next.revision().main != main) {
                    self.send_revision(main, &of_revision, history, now, out);
                    of_revision.clear();
                }
            }
        }
        self.notified = revision;
    }

    /// Sends all changes of one revision.
    fn send_revision(
        &mut self,
        revision: i64,
        changes: &[Change],
        history: &impl History,
        now: Monotonic,
        out: &mut Outputs,
    ) {
        assert!(revision > self.notified, "each revision is sent once, in order");
        let last = changes.last().map(|change| change.revision().main);
        assert_eq!(last, Some(revision), "a response has the changes of its revision");
        self.notified = revision;
        if self.is_large(changes.iter(), &self.synced, SYNCED_FACTOR) {
            return self.defer(revision, changes, now);
        }
        let matches = self.find_matches(changes, out);
        let runs: Vec<_> = matches.chunk_by(|one, other| one.slot == other.slot).map(Run).collect();
        let mut ungrouped = &runs[..];
        // The pins keep the values in memory, so they must live until all events are built.
        let mut pins = Pins::default();
        let mut wrongly_reused = BTreeMap::new();
        while let Some(group) = self.take_group(&mut ungrouped) {
            // The first watcher stands for its whole group.
            let run = &group[0];
            let watcher = self.watchers.get(run.slot());
            let slots = group.iter().map(Run::slot);
            let sources = |at: usize| watcher.sources(&changes[at], history);
            let is_in_memory = !history.has_stored_values()
                || try_pin_all(run.positions().flat_map(sources), &mut pins);
            if !is_in_memory {
                for slot in slots {
                    self.defer_watcher(slot, revision, now);
                }
                continue;
            }
            let build = |at: usize| watcher.event(&changes[at], history);
            let events = if self.settings.defect.is(Defect::WatchSharedEvents) {
                // Planted defect: watchers reuse an event that was built for another format.
                let reuse = |at| wrongly_reused.entry(at).or_insert_with(|| build(at)).clone();
                run.positions().map(reuse).collect()
            } else {
                run.positions().map(build).collect()
            };
            self.send_to_all(slots, revision, events, now, out);
        }
    }

    /// Pairs the changes with the synced watchers that want them, in the order of the watchers.
    fn find_matches(&self, changes: &[Change], out: &mut Outputs) -> Vec<Match> {
        let mut matches = Vec::new();
        for (change_at, change) in changes.iter().enumerate() {
            self.synced.find(change.key(), |slot| matches.push(Match { slot, change_at }));
        }
        out.spend((changes.len() + matches.len()) as u64);
        matches.retain(|found| self.watchers.get(found.slot).wants(&changes[found.change_at]));
        // A stable sort keeps each watcher's changes in order.
        matches.sort_by_key(|found| found.slot);
        matches
    }

    /// Takes the leading runs whose watchers get the same events, and so can share one response.
    fn take_group<'r>(&self, runs: &mut &'r [Run<'r>]) -> Option<&'r [Run<'r>]> {
        let first = runs.first()?;
        let watcher = self.watchers.get(first.slot());
        let is_alike = |run: &&Run<'_>| {
            watcher.has_format_of(self.watchers.get(run.slot()))
                && run.positions().eq(first.positions())
        };
        let len = runs.iter().take_while(is_alike).count();
        runs.split_off(..len)
    }

    /// Sends the same events to watchers that want them in the same format.
    fn send_to_all(
        &mut self,
        slots: impl Iterator<Item = Slot>,
        revision: i64,
        events: Vec<Event>,
        now: Monotonic,
        out: &mut Outputs,
    ) {
        let header = Some(ResponseHeader { revision, ..self.sender.header });
        let response = WatchResponse { header, events, ..WatchResponse::default() };
        let shared_bytes = response.encoded_len();
        out.spend(units_of(shared_bytes));
        let mut recipients = Vec::new();
        for slot in slots {
            let watcher = self.watchers.get_mut(slot);
            let stream = self.streams.get_mut(&watcher.stream).expect("a watcher's stream is open");
            assert_eq!(
                watcher.sync_state,
                SyncState::Synced,
                "only synced watchers get live events"
            );
            if !stream.has_window() && !self.settings.defect.is(Defect::WatchNoRoom) {
                self.fall_behind(slot, revision, now);
                continue;
            }
            watcher.is_idle = false;
            if watcher.fragment && response.events.len() > 1 {
                let response = WatchResponse { watch_id: watcher.id, ..response.clone() };
                self.sender.send_fragments(stream, response, out);
            } else {
                recipients.push(stream.charge(watcher.id, shared_bytes));
            }
        }
        out.broadcast(response, &recipients);
    }

    /// Unsyncs a watcher whose events of `revision` need a worker.
    pub(super) fn defer_watcher(&mut self, slot: Slot, revision: i64, now: Monotonic) {
        self.deferred.insert(slot);
        self.fall_behind(slot, revision, now);
    }

    /// Unsyncs a watcher that cannot be sent `revision` now.
    fn fall_behind(&mut self, slot: Slot, revision: i64, now: Monotonic) {
        self.detach(slot);
        // Planted defect: the watcher skips the revision.
        let is_lost = self.settings.defect.is(Defect::WatchVictimLost);
        self.watchers.get_mut(slot).next = if is_lost { revision + 1 } else { revision };
        self.attach(slot, now);
    }
}
