//! Unsynced watchers catch up by reading history, in turns.
//!
//! A turn goes to the watcher that has waited longest. It scans history from that watcher's next
//! revision, and other waiting watchers join as the scan reaches theirs. The turn ends at a
//! revision boundary: its watchers are sent their events, and become synced or go to the back of
//! the queue. So a watcher far behind delays the others by one turn, not by its whole history.
//! Between turns only each watcher's next revision is kept.
//!
//! An unsynced watcher is *waiting* in the queue for its turn, or *parked* while its stream's
//! window is exhausted. When the window reopens, the stream *thaws*: its parked watchers join the
//! queue, a limited number at a time.
//!
//! A *slice* is the catching up that one step of the member does, and may have several turns. Its
//! budget is counted in the units of `work::STEP_BUDGET`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::iter::Peekable;

use litemap::LiteMap;

use super::large::UNSYNCED_FACTOR;
use super::load::{JobState, LOADED_BYTES, try_pin_all};
use super::matcher::Matcher;
use super::{History, WatchHub, empty_response};
use crate::id::StreamId;
use crate::member::events::watcher::{Slot, SyncState, Watcher, encoded_bytes};
use crate::member::io::Outputs;
use crate::member::work::Job;
use crate::mvcc::{Change, units_of};
use crate::planted::Defect;
use crate::proto::etcdserverpb::WatchResponse;
use crate::proto::mvccpb::Event;
use crate::stored::{Pins, StoredRow};
use crate::time::Monotonic;

/// The limit on changes visited per turn, for fairness: enough for several full responses to a
/// watcher of all keys.
const TURN_CHANGES: u64 = 4_096;

/// Watchers that wait for a turn.
#[derive(Debug, Default)]
pub struct Waiting {
    /// The watchers by place in the queue, which is the order in which they lead a turn.
    by_place: BTreeSet<(u64, Slot)>,
    /// The same watchers by next revision, to find those that can join a turn or are compacted.
    by_next: BTreeSet<(i64, Slot)>,
}

impl Waiting {
    /// Adds a watcher with its place and its next revision.
    pub fn insert(&mut self, place: u64, next: i64, slot: Slot) {
        let is_new = self.by_place.insert((place, slot)) && self.by_next.insert((next, slot));
        assert!(is_new, "a watcher waits once");
    }

    /// Removes a watcher.
    pub fn remove(&mut self, place: u64, next: i64, slot: Slot) {
        let was_waiting =
            self.by_place.remove(&(place, slot)) && self.by_next.remove(&(next, slot));
        assert!(was_waiting, "a watcher's place and revision stay the same while it waits");
    }

    /// Whether a watcher waits at this place.
    pub fn has(&self, place: u64, slot: Slot) -> bool {
        self.by_place.contains(&(place, slot))
    }

    /// The place and the slot of the watcher at the front of the queue.
    fn first(&self) -> Option<(u64, Slot)> {
        self.by_place.first().copied()
    }

    /// The watchers whose next revision is below `revision`, in revision order from `first` on.
    fn below(&self, revision: i64, first: (i64, Slot)) -> impl Iterator<Item = (i64, Slot)> {
        self.by_next.range(first..).copied().take_while(move |&(next, _)| next < revision)
    }

    /// Up to `count` watchers whose next revision is at least `revision`, in revision order.
    pub fn at_or_after(&self, revision: i64, count: usize) -> Vec<(i64, Slot)> {
        self.by_next.range((revision, Slot::MIN)..).take(count).copied().collect()
    }
}

/// A watcher that takes part in a turn.
struct Reader {
    slot: Slot,
    stream: StreamId,
    /// The events that were found and not yet sent.
    events: Vec<Event>,
    /// The number of revisions in `events`.
    revisions: usize,
    /// The revision of the last event found in this turn.
    last_revision: Option<i64>,
    /// The first revision that did not fit into its stream's window.
    blocked_at: Option<i64>,
}

/// The watchers of a turn.
struct Turn {
    /// The readers that are not blocked, as indexes into `readers`.
    matcher: Matcher<usize>,
    readers: Vec<Reader>,
    /// The bytes of unsent events, by stream.
    held: LiteMap<StreamId, u64>,
    /// The number of changes visited.
    changes: u64,
    /// The cost of the turn so far.
    units: u64,
}

/// What a finished turn counts against the limits of its slice.
struct TurnCost {
    units: u64,
    readers: usize,
}

impl Turn {
    fn new(seed: u64) -> Turn {
        Turn {
            matcher: Matcher::new(seed),
            readers: Vec::new(),
            held: LiteMap::new(),
            changes: 0,
            units: 0,
        }
    }

    /// The bytes of a stream's unsent events.
    fn held(&mut self, stream: StreamId) -> &mut u64 {
        self.held.entry(stream).or_default()
    }
}

impl WatchHub {
    /// Runs due progress ticks and history reads. Stops after about `budget` units, and returns the
    /// units spent, for the caller to account for.
    pub fn tick(
        &mut self,
        history: &impl History,
        now: Monotonic,
        budget: u64,
        out: &mut Outputs,
    ) -> u64 {
        let mut spent = self.tick_progress(now, budget, out);
        if self.sync_at.is_some_and(|at| at <= now) && spent < budget {
            self.sync_at = None;
            spent += self.catch_up(history, now, budget - spent, out);
        }
        spent
    }

    /// Runs one slice of catching up: requeues parked watchers, cancels those whose next revision
    /// is compacted, and gives out turns. Returns the units spent.
    fn catch_up(
        &mut self,
        history: &impl History,
        now: Monotonic,
        budget: u64,
        out: &mut Outputs,
    ) -> u64 {
        if self.settings.defect.is(Defect::WatchCompactFullChan) {
            self.skip_compacted(history.compact_revision());
        }
        // Half of the budget is left for turns, so that requeueing cannot starve them.
        let mut spent = self.thaw(now, budget / 2);
        // No watcher is canceled while a job is pending. The job reads a view from before any newer
        // compaction, so it may still advance its watchers to an uncompacted revision.
        let mut last = (i64::MIN, Slot::MIN);
        while spent < budget
            && !self.job.is_pending()
            && let Some((next, slot)) = self.next_compacted(history, last)
        {
            self.cancel_compacted(slot, history.compact_revision(), out);
            last = (next, slot);
            spent += 1;
        }
        // A watcher with a later place has been requeued after a turn in this slice.
        let place_max = self.last_place;
        let mut readers = 0;
        // The values that a job has loaded are read first, and are unpinned after that one turn.
        if let JobState::Done(revision, _) = self.job
            && spent < budget
        {
            if let Some(&(_, slot)) = self.waiting.at_or_after(revision, 1).first() {
                let cost = self.take_turn(slot, history, now, budget - spent, out);
                spent += cost.units;
                readers = cost.readers;
            }
            self.job = JobState::Idle;
        }
        while spent < budget
            && !self.job.is_pending()
            && readers < self.settings.sync_watchers_max
            && let Some((place, slot)) = self.waiting.first()
            && place <= place_max
        {
            let cost = self.take_turn(slot, history, now, budget - spent, out);
            spent += cost.units;
            readers += cost.readers;
        }
        let has_turns = match self.job {
            JobState::Idle => self.waiting.first().is_some(),
            JobState::Wanted(..) | JobState::Running(_) => false,
            JobState::Done(..) => true,
        };
        let is_done = !has_turns && self.thawing.is_empty();
        self.sync_at = (!is_done).then(|| now.after(self.settings.slice_period));
        spent
    }

    /// Requeues the parked watchers of streams whose window has reopened. It moves a limited number
    /// at a time, since the window may suffice for only a few. Returns the units spent.
    fn thaw(&mut self, now: Monotonic, budget: u64) -> u64 {
        let mut spent = 0;
        for _ in 0..self.thawing.len() {
            if spent >= budget {
                break;
            }
            let id = self.thawing.pop_front().expect("each iteration takes one stream");
            for _ in 0..self.settings.sync_watchers_max {
                spent += 1;
                let Some(stream) = self.streams.get_mut(&id) else {
                    break;
                };
                if stream.has_window()
                    && let Some(&(_, slot)) = stream.parked.first()
                {
                    self.detach(slot);
                    self.attach(slot, now);
                } else {
                    stream.is_thawing = false;
                    break;
                }
            }
            if self.streams.get(&id).is_some_and(|stream| stream.is_thawing) {
                self.thawing.push_back(id);
            }
        }
        spent
    }

    /// Planted defect: parked watchers skip compacted history instead of being canceled.
    fn skip_compacted(&mut self, compact_revision: i64) {
        for id in &self.thawing {
            let Some(stream) = self.streams.get(id) else { continue };
            for &(_, slot) in &stream.parked {
                let watcher = self.watchers.get_mut(slot);
                watcher.next = watcher.next.max(compact_revision);
            }
        }
    }

    /// A waiting watcher that can no longer be sent its next revision, with that revision. The
    /// search begins at `first`.
    fn next_compacted(&self, history: &impl History, first: (i64, Slot)) -> Option<(i64, Slot)> {
        let mut behind = self.waiting.below(history.compact_revision(), first);
        behind.find(|(next, slot)| {
            *next < history.retained_revision() || !self.deferred.contains(slot)
        })
    }

    /// Cancels a watcher whose next revision is compacted.
    fn cancel_compacted(&mut self, slot: Slot, compact_revision: i64, out: &mut Outputs) {
        let watcher = self.remove(slot);
        // As in etcd, the header of this response has revision 0.
        let response =
            WatchResponse { canceled: true, compact_revision, ..empty_response(watcher.id, 0) };
        self.send_control(watcher.stream, response, out);
    }

    /// Reads history for a watcher, and for other watchers that can share the read.
    ///
    /// A large revision, or one with values that are not in memory, ends the turn and needs a job.
    /// A turn that follows a finished job asks for none, so that other watchers get their turns.
    fn take_turn(
        &mut self,
        head: Slot,
        history: &impl History,
        now: Monotonic,
        budget: u64,
        out: &mut Outputs,
    ) -> TurnCost {
        let from = self.watchers.get(head).next;
        assert!(from <= self.notified, "only a watcher that is behind waits for a turn");
        assert!(from >= history.retained_revision(), "a turn reads no history that is gone");
        let mut turn = Turn::new(self.matcher_seed);
        let mut joining = self.candidates(head).peekable();
        let mut changes = history.events(from).peekable();
        let mut of_revision = Vec::new();
        let mut large_at = None;
        // Read one revision at a time. The loop yields the last revision that was read completely.
        let up_to = loop {
            let next = changes.peek().map(|change| change.revision().main);
            let Some(revision) = next.filter(|&revision| revision <= self.notified) else {
                self.join(&mut turn, &mut joining, self.notified);
                break self.notified;
            };
            self.join(&mut turn, &mut joining, revision);
            if turn.matcher.is_empty() {
                // All joined watchers are blocked, and no other needs this revision.
                break revision - 1;
            }
            of_revision.clear();
            let all =
                std::iter::from_fn(|| changes.next_if(|change| change.revision().main == revision));
            // One change more than the limit is enough to tell that the revision is large.
            of_revision.extend(all.take(self.settings.step_keys_max + 1));
            let borrowed = of_revision.iter().map(|change| &**change);
            if self.is_large(borrowed, &turn.matcher, UNSYNCED_FACTOR) {
                large_at = Some(revision);
                turn.units += of_revision.len() as u64;
                break revision - 1;
            }
            // The pins keep the values in memory until the events are built.
            let mut pins = Pins::default();
            let is_in_memory = !history.has_stored_values()
                || try_pin_all(self.sources(&turn, &of_revision, history), &mut pins);
            if !is_in_memory {
                if self.job.is_idle() {
                    let job = Job::Load(self.rows_ahead(&turn, revision, history));
                    self.job = JobState::Wanted(revision, Box::new(job));
                }
                break revision - 1;
            }
            let before = turn.units;
            self.read_revision(&mut turn, &of_revision, history, out);
            // A revision cannot be split across steps, so it may exceed the step's budget.
            out.exempt(turn.units - before);
            if turn.units >= budget || turn.changes >= TURN_CHANGES {
                break revision;
            }
        };
        assert!(up_to <= self.notified, "history is read no further than synced watchers are");
        let cost = TurnCost { units: turn.units, readers: turn.readers.len() };
        for reader in turn.readers {
            self.end_turn(reader, up_to, now, out);
        }
        // This job is made last, because it takes the watchers that `end_turn` has requeued.
        if let Some(revision) = large_at
            && self.job.is_idle()
        {
            let job = Job::Events(self.large_revision(revision));
            self.job = JobState::Wanted(revision, Box::new(job));
        }
        cost
    }

    /// The watchers that may join the turn of `head`, each with its next revision, in that order.
    fn candidates(&self, head: Slot) -> impl Iterator<Item = (i64, Slot)> + use<> {
        let from = self.watchers.get(head).next;
        let limit = self.settings.sync_watchers_max;
        let mut waiting = self.waiting.at_or_after(from, limit);
        waiting.retain(|&(_, slot)| slot != head);
        std::iter::once((from, head)).chain(waiting).take(limit)
    }

    /// The changes whose values are needed to build the turn's events for `changes`.
    fn sources<'h>(
        &self,
        turn: &Turn,
        changes: &'h [Cow<'_, Change>],
        history: &'h impl History,
    ) -> Vec<Cow<'h, Change>> {
        let mut sources = Vec::new();
        for change in changes {
            // A watcher with `prev_kv` needs the most values, so one such watcher stands for all.
            let mut neediest: Option<&Watcher> = None;
            turn.matcher.find(change.key(), |reader| {
                let watcher = self.watchers.get(turn.readers[reader].slot);
                if watcher.wants(change) && neediest.is_none_or(|other| !other.wants_prev_kv) {
                    neediest = Some(watcher);
                }
            });
            sources
                .extend(neediest.into_iter().flat_map(|watcher| watcher.sources(change, history)));
        }
        sources
    }

    /// The stored rows that the watchers of a turn need for a revision, and for some later ones.
    fn rows_ahead(&self, turn: &Turn, revision: i64, history: &impl History) -> Vec<StoredRow> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        for (count, change) in (0..).zip(history.events(revision)) {
            if change.revision().main > revision && (bytes >= LOADED_BYTES || count >= TURN_CHANGES)
            {
                break;
            }
            let sources = self.sources(turn, std::slice::from_ref(&change), history);
            for row in sources.iter().filter_map(|source| source.stored_row()) {
                bytes += row.size_bytes;
                rows.push(row);
            }
        }
        rows
    }

    /// Adds the watchers whose next revision is at most `revision` to the turn.
    fn join(
        &mut self,
        turn: &mut Turn,
        joining: &mut Peekable<impl Iterator<Item = (i64, Slot)>>,
        revision: i64,
    ) {
        while let Some((next, slot)) = joining.next_if(|&(next, _)| next <= revision) {
            turn.units += 1;
            let watcher = self.watchers.get(slot);
            let stream = self.streams.get(&watcher.stream).expect("a watcher's stream is open");
            let blocked_at = (!stream.has_window()).then_some(next);
            if blocked_at.is_none() {
                turn.matcher.insert(&watcher.range, turn.readers.len());
            }
            let reader = Reader {
                slot,
                stream: watcher.stream,
                events: Vec::new(),
                revisions: 0,
                last_revision: None,
                blocked_at,
            };
            turn.readers.push(reader);
        }
    }

    /// Reads all changes of one revision.
    fn read_revision(
        &mut self,
        turn: &mut Turn,
        changes: &[Cow<'_, Change>],
        history: &impl History,
        out: &mut Outputs,
    ) {
        let mut found = Vec::new();
        for change in changes {
            turn.changes += 1;
            turn.units += 1;
            turn.matcher.find(change.key(), |reader| found.push(reader));
            for reader in found.drain(..) {
                turn.units += 1;
                self.offer(turn, reader, change, history, out);
            }
        }
    }

    /// Offers a change to a reader. A new revision is not started if the turn's unsent events
    /// already fill the stream's window.
    fn offer(
        &mut self,
        turn: &mut Turn,
        at: usize,
        change: &Change,
        history: &impl History,
        out: &mut Outputs,
    ) {
        let Reader { slot, stream, revisions, last_revision, blocked_at, .. } = turn.readers[at];
        let watcher = self.watchers.get(slot);
        if blocked_at.is_some() || !watcher.wants(change) {
            return;
        }
        let revision = change.revision().main;
        assert!(last_revision <= Some(revision), "a watcher's events are in order");
        if last_revision != Some(revision) {
            if revisions == self.settings.response_revisions_max {
                self.send_found(turn, at, out);
            }
            let window = self.streams.get(&stream).expect("a reader's stream is open").window;
            if *turn.held(stream) >= window.bytes_left() {
                turn.readers[at].blocked_at = Some(revision);
                turn.matcher.remove(&self.watchers.get(slot).range, at);
                return;
            }
            turn.readers[at].revisions += 1;
            turn.readers[at].last_revision = Some(revision);
        }
        let mut event = self.watchers.get(slot).event(change, history);
        // Planted defect: an event from history lacks its previous value.
        if self.settings.defect.is(Defect::WatchHistoryNoPrev) {
            event.prev_kv = None;
        }
        let bytes = encoded_bytes(&event);
        turn.units += units_of(bytes);
        *turn.held(stream) += bytes as u64;
        turn.readers[at].events.push(event);
    }

    /// Sends a full response in the middle of a turn.
    fn send_found(&mut self, turn: &mut Turn, at: usize, out: &mut Outputs) {
        let reader = &mut turn.readers[at];
        let bytes: u64 = reader.events.iter().map(|event| encoded_bytes(event) as u64).sum();
        reader.revisions = 0;
        let slot = reader.slot;
        let events = std::mem::take(&mut reader.events);
        *turn.held(turn.readers[at].stream) -= bytes;
        self.send_events(slot, events, out);
    }

    /// Sends a reader's remaining events, and advances it past `up_to` unless it was blocked.
    fn end_turn(&mut self, reader: Reader, up_to: i64, now: Monotonic, out: &mut Outputs) {
        self.send_events(reader.slot, reader.events, out);
        self.detach(reader.slot);
        let watcher = self.watchers.get_mut(reader.slot);
        assert_ne!(watcher.sync_state, SyncState::Synced, "only watchers behind read history");
        let next = reader.blocked_at.unwrap_or(up_to.saturating_add(1));
        assert!(watcher.next <= next, "a turn never rewinds a watcher");
        // Planted defect: a watcher that has found no event never becomes synced.
        let is_starved =
            self.settings.defect.is(Defect::WatchProgressStarve) && reader.last_revision.is_none();
        watcher.next = if is_starved { next.min(self.notified) } else { next };
        self.attach(reader.slot, now.after(self.settings.slice_period));
    }

    /// Sends events, if there are any, in one response or in its fragments.
    pub(super) fn send_events(&mut self, slot: Slot, events: Vec<Event>, out: &mut Outputs) {
        if events.is_empty() {
            return;
        }
        let watcher = self.watchers.get_mut(slot);
        let stream = self.streams.get_mut(&watcher.stream).expect("a watcher's stream is open");
        assert_eq!(stream.queued_answers(), 0, "no event overtakes a control response");
        let response = WatchResponse { events, ..empty_response(watcher.id, self.notified) };
        watcher.is_idle = false;
        if watcher.fragment {
            self.sender.send_fragments(stream, response, out);
        } else {
            self.sender.send(stream, response, out);
        }
    }
}
