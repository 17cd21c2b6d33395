//! A watch stream: its watcher IDs, its flow-control window, and its queued responses.
//!
//! The window counts bytes. A response is sent whenever the window is positive, even if it is
//! larger; the stream then blocks until the client catches up. Control responses (created,
//! canceled, progress) are queued in order, and no event overtakes them. Events are never queued:
//! their watchers reread them from history later.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use prost::Message;
use prost::encoding::encoded_len_varint;

use crate::id::StreamId;
use crate::member::events::watcher::{Slot, encoded_bytes};
use crate::member::io::{Output, Outputs, Recipient, StreamItem};
use crate::member::window::Window;
use crate::proto::etcdserverpb::{ResponseHeader, WatchResponse};
use crate::time::Monotonic;

/// The id of responses that are for no watcher, or for all watchers of a stream.
pub const NO_WATCHER: i64 = -1;

/// The limit on queued control responses. A client that exceeds it sends requests without reading,
/// and its stream is ended. The value is a chosen margin, which trades the memory of such a stream
/// against the burst of requests that a client may send.
pub const CONTROL_MAX: usize = 65_536;

/// An open stream.
#[derive(Debug)]
pub struct Stream {
    id: StreamId,
    pub window: Window,
    control: VecDeque<WatchResponse>,
    /// The stream's watchers, by ID.
    pub watchers: BTreeMap<i64, Slot>,
    /// The next ID to allocate. Skips IDs in use and never decreases.
    next_id: i64,
    /// An upper bound on the start revisions of the synced watchers that start in the future.
    pub latest_start: i64,
    /// How many watchers are not synced.
    pub unsynced: usize,
    /// Watchers blocked by the window, by their place in the queue.
    pub parked: BTreeSet<(u64, Slot)>,
    /// Whether the stream is in the hub's `thawing` queue.
    pub is_thawing: bool,
    /// The schedule of progress notifications for idle watchers.
    pub ticker: Ticker,
}

impl Stream {
    /// Creates a stream without watchers.
    pub fn new(id: StreamId, window_bytes: u64, ticker: Ticker) -> Stream {
        Stream {
            id,
            window: Window::new(window_bytes),
            control: VecDeque::new(),
            watchers: BTreeMap::new(),
            next_id: 0,
            latest_start: 0,
            unsynced: 0,
            parked: BTreeSet::new(),
            is_thawing: false,
            ticker,
        }
    }

    /// The smallest free ID that was not allocated before.
    pub fn allocate_id(&mut self) -> i64 {
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        let id = self.next_id;
        self.next_id += 1;
        id
    }

    /// Whether the window allows sending a response.
    pub fn has_window(&self) -> bool {
        self.window.is_open()
    }

    /// The number of queued control responses.
    pub fn queued_answers(&self) -> usize {
        self.control.len()
    }

    /// Charges the window for a response that is `shared_bytes` long without its watch ID.
    pub fn charge(&mut self, watch_id: i64, shared_bytes: usize) -> Recipient {
        // Protobuf omits a field that is 0. Otherwise the field takes a tag byte and a varint.
        let id_bytes = if watch_id == 0 { 0 } else { 1 + encoded_len_varint(watch_id as u64) };
        let bytes = (shared_bytes + id_bytes) as u64;
        self.window.charge(bytes);
        Recipient { stream: self.id, watch_id, bytes }
    }

    /// Sends a control response, or queues it if the window is exhausted.
    ///
    /// # Errors
    ///
    /// `Overflow` if `CONTROL_MAX` responses are queued already.
    pub fn control(
        &mut self,
        response: WatchResponse,
        sender: &Sender,
        out: &mut Outputs,
    ) -> Result<(), Overflow> {
        if self.has_window() {
            assert!(self.control.is_empty(), "responses are queued only while the window is shut");
            sender.send(self, response, out);
            return Ok(());
        }
        if self.control.len() >= CONTROL_MAX {
            return Err(Overflow);
        }
        self.control.push_back(response);
        Ok(())
    }

    /// Like `control`, but replaces an outdated stream-wide progress response at the queue's end.
    ///
    /// # Errors
    ///
    /// `Overflow` if `CONTROL_MAX` responses are queued already.
    pub fn control_progress(
        &mut self,
        response: WatchResponse,
        sender: &Sender,
        out: &mut Outputs,
    ) -> Result<(), Overflow> {
        // The only other response with `NO_WATCHER` is a refusal, which has `created` set.
        let is_progress = |waiting: &WatchResponse| {
            waiting.watch_id == NO_WATCHER && !waiting.created && waiting.events.is_empty()
        };
        if self.control.back().is_some_and(is_progress) {
            self.control.pop_back();
        }
        self.control(response, sender, out)
    }

    /// Sends queued control responses until the window is exhausted.
    pub fn flush(&mut self, sender: &Sender, out: &mut Outputs) {
        while self.has_window() {
            let Some(response) = self.control.pop_front() else {
                return;
            };
            out.spend(1);
            sender.send(self, response, out);
        }
    }
}

/// Too many control responses are queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overflow;

/// The progress ticks of a stream: one phase and interval for all its watchers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticker {
    interval: Duration,
    next: Monotonic,
    /// The number of watchers with `progress_notify`.
    pub listeners: usize,
    /// The watcher with which an unfinished tick continues.
    pub resume: Option<i64>,
}

impl Ticker {
    /// The first tick comes an interval after `now`.
    pub fn new(now: Monotonic, interval: Duration) -> Ticker {
        Ticker { interval, next: now.after(interval), listeners: 0, resume: None }
    }

    /// The time of the next tick.
    pub fn next(&self) -> Monotonic {
        self.next
    }

    /// Advances to the first tick after `now`, skipping missed ticks.
    pub fn advance(&mut self, now: Monotonic) {
        if self.next <= now {
            self.next = self.next.tick_after(now, self.interval);
        }
    }
}

/// Sends responses on streams: completes the header, charges the window, and fragments.
#[derive(Debug)]
pub struct Sender {
    /// The common header fields; each response has its own revision.
    pub header: ResponseHeader,
    /// The size limit of responses to watchers that accept fragments.
    pub fragment_bytes: usize,
}

impl Sender {
    /// Sends a response unfragmented.
    pub fn send(&self, stream: &mut Stream, mut response: WatchResponse, out: &mut Outputs) {
        self.complete(&mut response);
        emit(stream, response, out);
    }

    /// Sends a response, in fragments if it is too large.
    pub fn send_fragments(
        &self,
        stream: &mut Stream,
        mut response: WatchResponse,
        out: &mut Outputs,
    ) {
        self.complete(&mut response);
        for chunk in fragments(response, self.fragment_bytes) {
            emit(stream, chunk, out);
        }
    }

    fn complete(&self, response: &mut WatchResponse) {
        let revision = response.header.expect("every response names its revision").revision;
        response.header = Some(ResponseHeader { revision, ..self.header });
    }
}

fn emit(stream: &mut Stream, response: WatchResponse, out: &mut Outputs) {
    let bytes = response.encoded_len() as u64;
    stream.window.charge(bytes);
    let item = Box::new(StreamItem::Watch(response));
    out.push(Output::StreamItem { id: stream.id, item, bytes });
}

/// Splits a response into fragments below `limit_bytes`. A single larger event is not split.
fn fragments(mut response: WatchResponse, limit_bytes: usize) -> Vec<WatchResponse> {
    if response.events.len() < 2 || response.encoded_len() < limit_bytes {
        return vec![response];
    }
    let events = std::mem::take(&mut response.events);
    let empty = WatchResponse { fragment: true, ..response };
    let empty_bytes = empty.encoded_len();
    let mut chunks = Vec::new();
    let mut chunk = empty.clone();
    let mut chunk_bytes = empty_bytes;
    for event in events {
        let bytes = encoded_bytes(&event);
        if !chunk.events.is_empty() && chunk_bytes + bytes >= limit_bytes {
            chunks.push(std::mem::replace(&mut chunk, empty.clone()));
            chunk_bytes = empty_bytes;
        }
        chunk.events.push(event);
        chunk_bytes += bytes;
    }
    chunk.fragment = false;
    chunks.push(chunk);
    chunks
}
