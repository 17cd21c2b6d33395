//! The watch hub: every watch stream of one member, with its watchers.
//!
//! A *synced* watcher is notified of each revision as it is applied (`live`). An *unsynced* watcher
//! reads history from the store in bounded slices (`sync`), because it starts in the past, its
//! stream's window was exhausted, a value is on the disk (`load`), a revision is large (`large`),
//! or a snapshot replaced the store. No events are buffered for it: its position is a single
//! revision, `Watcher::next`. If it fell behind only because of the disk or a large revision, it is
//! *deferred*, and a compaction does not take its events (`retained`).
//!
//! Invariants: each watcher gets its events in order, once, without gaps, and each revision in one
//! response (or one run of fragments); nothing follows a cancellation; a progress revision is sent
//! only after all events up to it. Sources: contract-api.md, section 3.
//!
//! The member, not the hub, decides about authorization (see `refuse` and `cancel_refused`), and
//! whether a stream needs a leader.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use crate::api::ApiError;
use crate::config::{Config, STEP_KEYS_MAX};
use crate::id::StreamId;
use crate::member::io::{Output, Outputs};
use crate::mvcc::{Change, Store};
use crate::planted::{Defect, Planted};
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};
use crate::time::Monotonic;

mod large;
mod live;
mod load;
mod matcher;
mod progress;
mod retained;
mod stream;
mod sync;

#[cfg(test)]
mod tests;

pub use crate::member::events::large::{LargeEvents, LargeRevision};
use crate::member::events::range::KeyRange;
pub use crate::member::events::watcher::Changes;
use crate::member::events::watcher::{Slot, SyncState, Watcher, Watchers};
use load::JobState;
use matcher::Matcher;
pub use retained::Retained;
use stream::{NO_WATCHER, Overflow, Sender, Stream, Ticker};
use sync::Waiting;

/// By how much a response may exceed the request size limit before it is fragmented: etcd's
/// `grpcOverheadBytes`.
const FRAGMENT_MARGIN: usize = 512 * 1024;

/// The shortest interval between progress ticks: etcd's `minWatchProgressInterval`.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// etcd's reason for refusing a watcher whose range has no keys.
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";

/// etcd's reason for refusing a watcher whose ID is taken.
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

/// The part of the store's interface that watchers use.
pub trait History: Changes {
    /// The newest revision.
    fn revision(&self) -> i64;

    /// The oldest revision with complete history; below 1 before any compaction.
    fn compact_revision(&self) -> i64;

    /// Like `compact_revision`, but including the history that is kept for deferred watchers.
    fn retained_revision(&self) -> i64 {
        self.compact_revision()
    }

    /// The changes of the newest request that made any, in order.
    fn last_changes(&self) -> &[Change];

    /// Whether changes must be pinned before their values are read.
    fn has_stored_values(&self) -> bool;
}

impl History for Store {
    fn revision(&self) -> i64 {
        Store::revision(self)
    }

    fn compact_revision(&self) -> i64 {
        Store::compact_revision(self)
    }

    fn last_changes(&self) -> &[Change] {
        Store::last_changes(self)
    }

    fn has_stored_values(&self) -> bool {
        Store::has_stored_values(self)
    }
}

/// A hub's configuration.
#[derive(Clone, Debug)]
pub struct WatchSettings {
    /// `--watch-progress-notify-interval`. Each stream adds a random jitter of up to a tenth.
    pub progress_interval: Duration,
    /// `--max-request-bytes`.
    pub max_request_bytes: usize,
    /// How many revisions a response from history may hold.
    pub response_revisions_max: usize,
    /// How many watchers read history together.
    pub sync_watchers_max: usize,
    /// See `Config::step_keys_max`.
    pub step_keys_max: usize,
    /// How soon a new watcher begins to read history.
    pub sync_period: Duration,
    /// How soon a watcher resumes after its stream's window opens.
    pub retry_period: Duration,
    /// The pause between two slices of history reading, while work remains.
    pub slice_period: Duration,
    /// The planted defects that are switched on.
    pub defect: Planted,
}

impl WatchSettings {
    /// The settings for a member's configuration.
    pub fn of(config: &Config) -> WatchSettings {
        let interval = config.watch_progress_notify_interval;
        let defaults = WatchSettings::new(interval, config.max_request_bytes);
        WatchSettings { defect: config.planted, step_keys_max: config.step_keys_max, ..defaults }
    }

    /// The defaults, with the two settings that are flags. The limits on revisions and watchers are
    /// etcd's `watchBatchMaxRevs` and `maxWatchersPerSync`, and the sync and retry periods are
    /// those of its `syncWatchersLoop` and `syncVictimsLoop`.
    /// etcd has no counterpart of the others.
    pub fn new(progress_interval: Duration, max_request_bytes: usize) -> WatchSettings {
        WatchSettings {
            progress_interval,
            max_request_bytes,
            response_revisions_max: 1000,
            sync_watchers_max: 512,
            step_keys_max: STEP_KEYS_MAX,
            sync_period: Duration::from_millis(100),
            retry_period: Duration::from_millis(10),
            slice_period: Duration::from_millis(1),
            defect: Planted::default(),
        }
    }
}

/// A hub's stream and watcher counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchCounts {
    /// Open streams.
    pub streams: usize,
    /// Watchers of all streams.
    pub watchers: usize,
    /// Watchers that are behind.
    pub unsynced: usize,
    /// Control responses blocked by flow control.
    pub queued_answers: usize,
}

/// All watch streams of a member.
#[derive(Debug)]
pub struct WatchHub {
    settings: WatchSettings,
    entropy: ChaCha8Rng,
    sender: Sender,
    streams: BTreeMap<StreamId, Stream>,
    watchers: Watchers,
    /// The revision up to which synced watchers have been notified.
    notified: i64,
    /// The synced watchers, indexed by their key ranges.
    synced: Matcher<Slot>,
    /// The secret seed of `synced`, and of the matchers that `sync` builds to read history.
    matcher_seed: u64,
    /// The queue of the unsynced watchers that can read history. An unsynced watcher whose stream's
    /// window is exhausted is instead *parked*, in `Stream::parked`.
    waiting: Waiting,
    /// The watchers that have been unsynced ever since the hub deferred their events to a worker.
    deferred: BTreeSet<Slot>,
    /// The streams whose window has reopened, and whose parked watchers have yet to move to
    /// `waiting`. A stream may have been closed since it was added.
    thawing: VecDeque<StreamId>,
    /// The last place in the queue that was given to a watcher. No place is given twice.
    last_place: u64,
    /// When waiting watchers read history.
    sync_at: Option<Monotonic>,
    /// Streams with `progress_notify` watchers, by their next progress tick.
    tickers: BTreeSet<(Monotonic, StreamId)>,
    /// Streams that the hub has ended since the last `take_ended`.
    ended: Vec<StreamId>,
    /// The one job that a worker may be running for unsynced watchers.
    job: JobState,
}

impl WatchHub {
    /// Creates an empty hub for a store at `revision`. The jitter of progress ticks is drawn from
    /// `entropy`.
    pub fn new(settings: WatchSettings, entropy: ChaCha8Rng, revision: i64) -> WatchHub {
        let fragment_bytes = settings.max_request_bytes + FRAGMENT_MARGIN;
        // Clients can observe the jitter, so the secret seed comes from another random stream. This
        // also leaves the sequence of jitters as `entropy` gives it.
        let mut separate = entropy.clone();
        separate.set_stream(!entropy.get_stream());
        let matcher_seed = separate.next_u64();
        WatchHub {
            settings,
            entropy,
            sender: Sender { header: ResponseHeader::default(), fragment_bytes },
            streams: BTreeMap::new(),
            watchers: Watchers::default(),
            notified: revision,
            synced: Matcher::new(matcher_seed),
            matcher_seed,
            waiting: Waiting::default(),
            deferred: BTreeSet::new(),
            thawing: VecDeque::new(),
            last_place: 0,
            sync_at: None,
            tickers: BTreeSet::new(),
            ended: Vec::new(),
            job: JobState::Idle,
        }
    }

    /// Replaces the random stream.
    pub fn reseed(&mut self, entropy: ChaCha8Rng) {
        self.entropy = entropy;
    }

    /// Sets the response header fields other than the revision.
    pub fn set_header(&mut self, header: ResponseHeader) {
        self.sender.header = header;
    }

    /// The current stream and watcher counts.
    pub fn counts(&self) -> WatchCounts {
        WatchCounts {
            streams: self.streams.len(),
            watchers: self.watchers.len(),
            unsynced: self.watchers.len() - self.synced.len(),
            queued_answers: self.streams.values().map(Stream::queued_answers).sum(),
        }
    }

    /// When `tick` has something to do.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        let tick = self.tickers.first().map(|&(at, _)| at);
        [self.sync_at, tick].into_iter().flatten().min()
    }

    /// Whether a deferred watcher has yet to be sent this revision, or an earlier one.
    fn has_deferred_up_to(&self, revision: i64) -> bool {
        self.deferred.iter().any(|&slot| self.watchers.get(slot).next <= revision)
    }

    /// Opens a stream with its initial flow-control window. The ID must not be in use.
    pub fn open(&mut self, id: StreamId, window_bytes: u64, now: Monotonic) {
        let interval = self.settings.progress_interval.max(PROGRESS_INTERVAL_MIN);
        // As in etcd, up to a tenth is added, so that streams do not all tick at the same time.
        let jitter_max = u64::try_from(interval.as_nanos() / 10).unwrap_or(u64::MAX);
        let jitter = Duration::from_nanos(self.entropy.next_u64() % jitter_max);
        let stream = Stream::new(id, window_bytes, Ticker::new(now, interval + jitter));
        let replaced = self.streams.insert(id, stream);
        assert!(replaced.is_none(), "a stream is opened once");
    }

    /// Closes a stream and removes its watchers. Like `message` and `grow_window`, it ignores an
    /// unknown stream, because the hub may have ended that stream itself (see `take_ended`).
    pub fn close(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get(&id) else {
            return;
        };
        let slots: Vec<Slot> = stream.watchers.values().copied().collect();
        for slot in slots {
            self.remove(slot);
        }
        let stream = self.streams.remove(&id).expect("the stream was found above");
        assert!(stream.unsynced == 0 && stream.parked.is_empty(), "no watcher outlives its stream");
        assert_eq!(stream.ticker.listeners, 0, "a stream ticks only for its watchers");
    }

    /// Takes the streams that the hub itself has ended since the last call. Their `StreamEnd`
    /// outputs were already emitted.
    pub fn take_ended(&mut self) -> Vec<StreamId> {
        std::mem::take(&mut self.ended)
    }

    /// Grows a stream's flow-control window.
    pub fn grow_window(&mut self, id: StreamId, bytes: u64, now: Monotonic, out: &mut Outputs) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        stream.window.grow(bytes);
        stream.flush(&self.sender, out);
        if stream.has_window() && !stream.parked.is_empty() {
            if !stream.is_thawing {
                stream.is_thawing = true;
                self.thawing.push_back(id);
            }
            self.schedule(now.after(self.settings.retry_period));
        }
    }

    /// Handles a request on a stream. The caller must have authorized it.
    pub fn message(
        &mut self,
        stream: StreamId,
        request: &WatchRequest,
        history: &impl History,
        now: Monotonic,
        out: &mut Outputs,
    ) {
        if !self.streams.contains_key(&stream) {
            return;
        }
        out.spend(1);
        match &request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                self.create(stream, create, history, now, out);
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                self.cancel(stream, cancel.watch_id, history, out);
            }
            Some(RequestUnion::ProgressRequest(_)) => self.request_progress(stream, out),
            // As in etcd, a request of an unknown kind is ignored.
            None => {}
        }
    }

    /// Refuses a create request with the caller's reason.
    pub fn refuse(
        &mut self,
        stream: StreamId,
        reason: &str,
        history: &impl History,
        out: &mut Outputs,
    ) {
        let response = WatchResponse {
            created: true,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..empty_response(NO_WATCHER, history.revision())
        };
        self.send_control(stream, response, out);
    }

    /// Cancels each watcher of a stream for which `refusal`, given its key and range end, returns a
    /// reason.
    pub fn cancel_refused(
        &mut self,
        stream: StreamId,
        refusal: impl Fn(&[u8], &[u8]) -> Option<String>,
        history: &impl History,
        out: &mut Outputs,
    ) {
        let Some(open) = self.streams.get(&stream) else { return };
        let refused = open.watchers.values().filter_map(|&slot| {
            let (key, range_end) = self.watchers.get(slot).range.fields();
            Some((slot, refusal(key, range_end)?))
        });
        let refused: Vec<(Slot, String)> = refused.collect();
        // Remove all watchers before responding: a response may overflow the stream, which closes
        // it.
        let mut removed = Vec::new();
        for (slot, reason) in refused {
            removed.push((self.remove(slot).id, reason));
        }
        for (watch_id, cancel_reason) in removed {
            let canceled = WatchResponse {
                canceled: true,
                cancel_reason,
                ..empty_response(watch_id, history.revision())
            };
            self.send_control(stream, canceled, out);
        }
    }

    /// Resyncs all watchers after the store was replaced, or has compacted revisions that they were
    /// not notified of.
    pub fn resync_all(&mut self, history: &impl History, now: Monotonic) {
        let notified = std::mem::replace(&mut self.notified, history.revision());
        // Planted defect: the watchers stay synced, and so miss the revisions in between.
        if self.settings.defect.is(Defect::WatchRestoreSilent) {
            return;
        }
        // Planted defects: a watcher forgets how far it was notified, or its future start.
        let forgets = self.settings.defect.is(Defect::WatchRestoreMinrev);
        let forgets_start = self.settings.defect.is(Defect::WatchRestoreFutureRev);
        self.synced = Matcher::new(self.matcher_seed);
        // The revision may have gone back, so that a watcher's start is in the future again. The
        // next progress request recomputes `latest_start`.
        for stream in self.streams.values_mut() {
            stream.latest_start = i64::MAX;
        }
        for slot in self.watchers.slots().collect::<Vec<_>>() {
            let watcher = self.watchers.get_mut(slot);
            if watcher.sync_state == SyncState::Synced {
                let notified = if forgets { 0 } else { notified };
                watcher.next = watcher.next.max(notified.saturating_add(1));
                if forgets_start {
                    watcher.next = watcher.next.min(self.notified + 1);
                }
                self.attach(slot, now.after(self.settings.sync_period));
            } else if watcher.next > self.notified {
                // The watcher is ahead of the new store, which happens only if the old store had
                // diverged. It has no history left to read, so attaching it again makes it synced.
                self.detach(slot);
                self.attach(slot, now);
            }
        }
    }

    fn create(
        &mut self,
        stream_id: StreamId,
        request: &WatchCreateRequest,
        history: &impl History,
        now: Monotonic,
        out: &mut Outputs,
    ) {
        let revision = history.revision();
        let (id, range) = match self.admit(stream_id, request) {
            Ok(admitted) => admitted,
            Err(reason) => return self.refuse(stream_id, reason, history, out),
        };
        // A start revision of 0 asks for the changes after the current revision.
        let next = match request.start_revision {
            0 => revision + 1,
            start => start,
        };
        let slot = self.watchers.insert(Watcher::new(stream_id, id, range, next, request));
        let stream = self.streams.get_mut(&stream_id).expect("the caller passes an open stream");
        stream.latest_start = stream.latest_start.max(self.watchers.get(slot).progress_from());
        let replaced = stream.watchers.insert(id, slot);
        assert!(replaced.is_none(), "a stream's watchers have distinct IDs");
        if request.progress_notify {
            stream.ticker.listeners += 1;
            if stream.ticker.listeners == 1 {
                stream.ticker.advance(now);
                let is_new = self.tickers.insert((stream.ticker.next(), stream_id));
                assert!(is_new, "a stream without listeners has no tick");
            }
        }
        let created = WatchResponse { created: true, ..empty_response(id, revision) };
        self.attach(slot, now.after(self.settings.sync_period));
        self.send_control(stream_id, created, out);
    }

    /// Validates a create request, and returns the new watcher's ID and range, or the reason for
    /// its refusal.
    fn admit(
        &mut self,
        stream: StreamId,
        request: &WatchCreateRequest,
    ) -> Result<(i64, KeyRange), &'static str> {
        // Planted defect: a negative start revision is accepted.
        if request.start_revision < 0 && !self.settings.defect.is(Defect::WatchNegRev) {
            return Err(ApiError::Compacted.text());
        }
        let range = KeyRange::of_request(&request.key, &request.range_end).ok_or(EMPTY_RANGE)?;
        let stream = self.streams.get_mut(&stream).expect("the caller passes an open stream");
        let id = match request.watch_id {
            0 => stream.allocate_id(),
            // This ID is reserved for responses to the whole stream.
            NO_WATCHER => return Err(DUPLICATE_ID),
            id if stream.watchers.contains_key(&id) => return Err(DUPLICATE_ID),
            id => id,
        };
        Ok((id, range))
    }

    /// Cancels a watcher at its client's request. As in etcd, an unknown ID gets no response.
    fn cancel(&mut self, stream: StreamId, id: i64, history: &impl History, out: &mut Outputs) {
        let open = self.streams.get(&stream).expect("the caller passes an open stream");
        let Some(&slot) = open.watchers.get(&id) else {
            return;
        };
        // Planted defect: the canceled watcher is never removed.
        if !self.settings.defect.is(Defect::WatchLeak) {
            self.remove(slot);
        }
        let canceled = WatchResponse { canceled: true, ..empty_response(id, history.revision()) };
        self.send_control(stream, canceled, out);
    }

    /// Sends or queues a control response, and ends the stream if too many are queued.
    fn send_control(&mut self, id: StreamId, response: WatchResponse, out: &mut Outputs) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        let sent = stream.control(response, &self.sender, out);
        self.end_on_overflow(id, sent, out);
    }

    fn end_on_overflow(&mut self, id: StreamId, sent: Result<(), Overflow>, out: &mut Outputs) {
        if let Err(Overflow) = sent {
            self.close(id);
            self.ended.push(id);
            out.push(Output::StreamEnd { id, result: Err(ApiError::TooManyRequests.into()) });
        }
    }

    /// Places a detached watcher among the synced, waiting or parked watchers. If it has to wait,
    /// history reading is scheduled for `sync_at` at the latest.
    fn attach(&mut self, slot: Slot, sync_at: Monotonic) {
        let watcher = self.watchers.get_mut(slot);
        if watcher.next > self.notified {
            // Planted defect: a watcher of a future revision gets earlier events.
            if self.settings.defect.is(Defect::WatchFutureRev) {
                watcher.next = self.notified + 1;
            }
            watcher.sync_state = SyncState::Synced;
            self.synced.insert(&watcher.range, slot);
            self.deferred.remove(&slot);
            return;
        }
        self.last_place += 1;
        let stream = self.streams.get_mut(&watcher.stream).expect("a watcher's stream is open");
        stream.unsynced += 1;
        if stream.has_window() {
            watcher.sync_state = SyncState::Waiting(self.last_place);
            self.waiting.insert(self.last_place, watcher.next, slot);
            self.schedule(sync_at);
        } else {
            watcher.sync_state = SyncState::Parked(self.last_place);
            stream.parked.insert((self.last_place, slot));
        }
    }

    /// Detaches a watcher from the synced, waiting or parked ones.
    fn detach(&mut self, slot: Slot) {
        let watcher = self.watchers.get(slot);
        let stream = self.streams.get_mut(&watcher.stream).expect("a watcher's stream is open");
        match watcher.sync_state {
            SyncState::Synced => return self.synced.remove(&watcher.range, slot),
            SyncState::Waiting(place) => self.waiting.remove(place, watcher.next, slot),
            SyncState::Parked(place) => {
                let was_parked = stream.parked.remove(&(place, slot));
                assert!(was_parked, "a parked watcher is in its stream's queue");
            }
        }
        stream.unsynced -= 1;
    }

    /// Removes a watcher.
    fn remove(&mut self, slot: Slot) -> Watcher {
        self.detach(slot);
        self.deferred.remove(&slot);
        let watcher = self.watchers.remove(slot);
        let stream = self.streams.get_mut(&watcher.stream).expect("a watcher's stream is open");
        let listed = stream.watchers.remove(&watcher.id);
        assert_eq!(listed, Some(slot), "a stream lists each of its watchers");
        assert!(stream.unsynced <= stream.watchers.len(), "a removed watcher is not counted");
        if watcher.progress_notify {
            stream.ticker.listeners -= 1;
            if stream.ticker.listeners == 0 {
                stream.ticker.resume = None;
                let was_ticking = self.tickers.remove(&(stream.ticker.next(), watcher.stream));
                assert!(was_ticking, "a stream with listeners has a tick");
            }
        }
        watcher
    }

    /// Makes sure that waiting watchers read history at `at` or earlier.
    fn schedule(&mut self, at: Monotonic) {
        self.sync_at = Some(self.sync_at.map_or(at, |other| other.min(at)));
    }
}

/// A response without events or flags. The sender completes its header.
fn empty_response(watch_id: i64, revision: i64) -> WatchResponse {
    let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
    WatchResponse { header, watch_id, ..WatchResponse::default() }
}
