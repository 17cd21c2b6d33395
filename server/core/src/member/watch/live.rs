//! Notifies synced watchers as revisions are applied, with one response per matching revision. A
//! watcher whose stream's window is exhausted, or whose event must wait for the disk, becomes
//! unsynced and reads the revision later.

use std::borrow::Cow;
use std::collections::BTreeMap;

use prost::Message;

use super::large::SYNCED_FACTOR;
use super::{History, WatchHub};
use crate::member::events::watcher::{Slot, SyncState};
use crate::member::io::Outputs;
use crate::mvcc::{Change, units_of};
use crate::planted::Defect;
use crate::proto::etcdserverpb::{ResponseHeader, WatchResponse};
use crate::proto::mvccpb::Event;
use crate::stored::Pins;
use crate::time::Monotonic;

impl WatchHub {
    /// Notifies watchers of an applied revision. Call it after each one, before any other method.
    pub fn notify(&mut self, history: &impl History, now: Monotonic, out: &mut Outputs) {
        let revision = history.revision();
        assert!(revision >= self.notified, "only a snapshot can take the store's revision back");
        if revision == self.notified {
            return;
        }
        if self.notified + 1 < history.compact_revision() {
            return self.on_snapshot_installed(history, now);
        }
        let last = history.last_changes();
        if self.synced.len() == 0 {
            // There are no watchers to notify.
        } else if last.first().is_some_and(|first| first.revision().main == self.notified + 1) {
            self.send_revision(revision, last, history, now, out);
        } else {
            let mut changes = history.events(self.notified + 1).peekable();
            let mut same: Vec<Change> = Vec::new();
            while let Some(change) = changes.next() {
                let own = change.revision().main;
                same.push(change.into_owned());
                if changes.peek().is_none_or(|next| next.revision().main != own) {
                    self.send_revision(own, &same, history, now, out);
                    same.clear();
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
        let mut touched: Vec<(Slot, usize)> = Vec::new();
        for (at, change) in changes.iter().enumerate() {
            self.synced.find(change.key(), |slot| touched.push((slot, at)));
        }
        out.spend((changes.len() + touched.len()) as u64);
        touched.retain(|&(slot, at)| self.watchers.get(slot).wants(&changes[at]));
        // A stable sort keeps each watcher's changes in order.
        touched.sort_by_key(|&(slot, _)| slot);
        let mut shared = BTreeMap::new();
        let is_sharing = self.settings.defect.is(Defect::WatchSharedEvents);
        let runs: Vec<_> = touched.chunk_by(|one, other| one.0 == other.0).collect();
        let mut rest = &runs[..];
        let mut pins = Pins::default();
        while let Some(first) = rest.first() {
            // Neighbours that see the same events share one response.
            let watcher = self.watchers.get(first[0].0);
            let is_alike = |run: &&&[(Slot, usize)]| {
                watcher.has_format_of(self.watchers.get(run[0].0))
                    && run.iter().map(|it| it.1).eq(first.iter().map(|it| it.1))
            };
            let group;
            (group, rest) = rest.split_at(rest.iter().take_while(is_alike).count());
            let sources = |touch: &(Slot, usize)| watcher.sources(&changes[touch.1], history);
            let pin = |change: Cow<'_, Change>| change.try_pin(&mut pins);
            if history.has_stored_values() && !first.iter().flat_map(sources).all(pin) {
                group.iter().for_each(|run| self.fall_behind(run[0].0, revision, now));
                continue;
            }
            let event = |&(_, at): &(Slot, usize)| match is_sharing {
                true => {
                    let event = shared.entry(at);
                    event.or_insert_with(|| watcher.event(&changes[at], history)).clone()
                }
                false => watcher.event(&changes[at], history),
            };
            let events = first.iter().map(event).collect();
            self.send_to_all(group.iter().map(|run| run[0].0), revision, events, now, out);
        }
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

    /// Unsyncs a watcher that cannot be sent `revision` now.
    pub(super) fn fall_behind(&mut self, slot: Slot, revision: i64, now: Monotonic) {
        self.detach(slot);
        let is_lost = self.settings.defect.is(Defect::WatchVictimLost);
        self.watchers.get_mut(slot).next = revision + i64::from(is_lost);
        self.settle(slot, now);
    }
}
