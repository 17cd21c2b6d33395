//! The client side of watches: streams that one or more of them share, slow readers, and requests
//! for progress.
//!
//! The ID of a stream is that of the operation which opened it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use detcd::member::io::StreamMessage;
use detcd::proto::etcdserverpb as pb;
use detcd::proto::etcdserverpb::watch_request::RequestUnion;
use detsim_record::{Body, Header, OpId, Outcome, Reply, Time, Watch};
use prost::Message;

use super::{Awaited, ClientEvent, ClientFrame, Clients, Route, Sockets, Timer};
use crate::convert::{self, Shape};

/// The watch ID of responses that apply to all watches of a stream. The rejection of a create
/// request has it too, because the rejected watch gets no ID.
pub(super) const TO_ALL: i64 = -1;

#[derive(Debug)]
pub(super) struct WatchState {
    /// Whether the member has confirmed the watch's creation.
    pub is_created: bool,
    /// The idle time after which the client requests progress, or zero if it never does.
    progress_after: Duration,
    /// The client's read rate, or 0 if it is unlimited.
    drain_bytes_per_s: u64,
    /// When the last message was consumed.
    last_at: Time,
    last_header: Header,
}

/// What watches must have in common to share a stream.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SharedStream {
    endpoint: usize,
    number: u32,
    requires_leader: bool,
}

/// A stream that carries one or more watches.
#[derive(Debug, Default)]
pub(super) struct WatchStream {
    pub watches: BTreeSet<OpId>,
    /// Whether further watches may join the stream. If not, every response is for its one watch.
    is_shared: bool,
    /// The watch IDs that the member has assigned, as it does for etcd's own client. `None` if the
    /// client chooses the IDs, or if the stream is not shared and so needs none.
    assigned_ids: Option<BTreeMap<OpId, i64>>,
    /// The watches that have left the stream, by watch ID. Later responses to them are still
    /// recorded, so that the checkers see what a member sends after a cancellation.
    departed: BTreeMap<i64, OpId>,
    /// Whether the member closes the stream when it has had no leader for too long.
    pub requires_leader: bool,
    /// The watches whose create request has no response yet, in order. Some may have ended since.
    /// The queue is accurate only on a shared stream, where it matches responses to watches.
    pub unanswered: VecDeque<OpId>,
    /// Whether any watch of the stream has a limited read rate.
    is_slow: bool,
    /// When the client will have consumed everything received so far.
    free_at: Time,
    /// Responses that are received and not yet consumed, with their sizes.
    unread: VecDeque<(pb::WatchResponse, u64)>,
}

impl WatchState {
    /// The outcome of the watch if it is closed now.
    pub fn closed(&self) -> Outcome {
        Outcome::Ok(Reply { header: self.last_header, body: Body::WatchClosed })
    }
}

impl WatchStream {
    /// Removes a watch, and remembers it in `departed` unless its create request still awaits a
    /// response. Returns whether other watches are left.
    pub fn leave(&mut self, op: OpId) -> bool {
        self.watches.remove(&op);
        if let Some(id) = self.id(op)
            && !self.unanswered.contains(&op)
        {
            self.departed.insert(id, op);
        }
        if let Some(ids) = &mut self.assigned_ids {
            ids.remove(&op);
        }
        !self.watches.is_empty()
    }

    /// The ID of a watch on a shared stream, once it has one.
    pub fn id(&self, op: OpId) -> Option<i64> {
        match &self.assigned_ids {
            Some(ids) => ids.get(&op).copied(),
            None => Some(own_id(op)),
        }
    }

    /// Notes the response to a create request. If the member has assigned an ID to a watch that the
    /// client has abandoned, this returns that ID, and the client must now cancel the watch.
    fn note_creation(&mut self, response: &pb::WatchResponse) -> Option<i64> {
        // The member responds to create requests in order. So a response is for the oldest request,
        // unless it repeats an ID that the client has chosen.
        let is_answered = |op: &OpId| {
            self.assigned_ids.is_some() || [TO_ALL, own_id(*op)].contains(&response.watch_id)
        };
        let at = self.unanswered.iter().position(is_answered)?;
        let op = self.unanswered.remove(at).expect("the position was just found");
        let ids = self.assigned_ids.as_mut()?;
        // A rejected watch has no ID to remember or to cancel.
        if response.canceled {
            return None;
        }
        if !self.watches.contains(&op) {
            return Some(response.watch_id);
        }
        ids.insert(op, response.watch_id);
        None
    }
}

/// The ID that a client gives to a watch on a shared stream. It is never 0, which asks the member
/// to choose.
fn own_id(op: OpId) -> i64 {
    i64::from(op.0) + 1
}

fn request_frame(stream_id: OpId, request: RequestUnion) -> ClientFrame {
    let request = pb::WatchRequest { request_union: Some(request) };
    ClientFrame::Message(stream_id, Box::new(StreamMessage::Watch(request)))
}

/// The request that cancels one watch of a shared stream.
pub(super) fn cancel_frame(stream_id: OpId, watch_id: i64) -> ClientFrame {
    request_frame(stream_id, RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }))
}

impl Clients {
    /// Adds a watch to the member's stream with the same number, or to a new stream. Returns the
    /// stream's ID and the operation's state. If the client chooses the watch's ID, it is
    /// written into the request in `shape`.
    pub(super) fn add_watch(
        &mut self,
        sockets: &mut impl Sockets,
        op: OpId,
        route: Route,
        watch: &Watch,
        shape: &mut Shape,
    ) -> (OpId, Awaited) {
        let is_shared = watch.stream > 0;
        let stream_id = if is_shared { self.join_stream(op, route, watch) } else { op };
        // With dialects, the odd-numbered streams leave the choice of IDs to the member, so that a
        // run tests both ways.
        let server_assigns_ids = self.pool.dialects.is_some() && watch.stream % 2 == 1;
        if is_shared
            && !server_assigns_ids
            && let Shape::Stream(_, message) = shape
            && let StreamMessage::Watch(request) = &mut **message
            && let Some(RequestUnion::CreateRequest(create)) = &mut request.request_union
        {
            create.watch_id = own_id(op);
        }
        let stream = self.open_call(sockets, stream_id, route).watches.get_or_insert_default();
        stream.is_shared = is_shared;
        stream.requires_leader = watch.require_leader;
        if server_assigns_ids {
            stream.assigned_ids.get_or_insert_default();
        }
        stream.is_slow |= watch.drain_bytes_per_s > 0;
        stream.watches.insert(op);
        let state = WatchState {
            is_created: false,
            progress_after: Duration::from_millis(watch.request_progress_ms),
            drain_bytes_per_s: watch.drain_bytes_per_s,
            last_at: Time::default(),
            last_header: Header::default(),
        };
        (stream_id, Awaited::Watch(Box::new(state)))
    }

    /// Returns the ID of the shared stream for a watch. This is `op`, for a new stream, if the last
    /// one has ended or its connection is retired. A watch does join a stream whose connection is
    /// half open, as it would in a real client.
    fn join_stream(&mut self, op: OpId, route: Route, watch: &Watch) -> OpId {
        let key = SharedStream {
            endpoint: route.endpoint,
            number: watch.stream,
            requires_leader: watch.require_leader,
        };
        let stream_id = self.joinable.entry(key).or_insert(op);
        if self.calls.get(stream_id).is_none_or(|call| self.pool.is_retired(call.connection)) {
            *stream_id = op;
        }
        *stream_id
    }

    /// Closes a watch, if it is still open.
    pub fn close_watch(&mut self, sockets: &mut impl Sockets, op: OpId) {
        if let Some(outcome) = self.watch(op).map(WatchState::closed) {
            self.send_cancel(sockets, op);
            self.complete(sockets, op, outcome);
        }
    }

    fn watch(&self, op: OpId) -> Option<&WatchState> {
        let Awaited::Watch(watch) = &self.pending.get(&op)?.awaited else { return None };
        Some(watch)
    }

    fn stream(&mut self, stream_id: OpId) -> Option<&mut WatchStream> {
        self.calls.get_mut(&stream_id)?.watches.as_deref_mut()
    }

    /// The watches of a stream that a response is for.
    fn recipients(&self, stream_id: OpId, response: &pb::WatchResponse) -> Vec<OpId> {
        let stream =
            self.calls[&stream_id].watches.as_ref().expect("a watch response is on a watch stream");
        let watches = stream.watches.iter().copied();
        match response.watch_id {
            _ if !stream.is_shared => watches.collect(),
            // A rejected watch gets no ID, but the member responds to create requests in order.
            id if response.created && (id == TO_ALL || stream.assigned_ids.is_some()) => {
                watches.filter(|op| stream.unanswered.front() == Some(op)).collect()
            }
            TO_ALL => {
                watches.filter(|op| self.watch(*op).is_some_and(|watch| watch.is_created)).collect()
            }
            id => watches.filter(|op| stream.id(*op) == Some(id)).collect(),
        }
    }

    /// Handles a response. On a stream with slow watches, it is consumed at the rate of its slowest
    /// recipient.
    pub(super) fn watch_response(
        &mut self,
        sockets: &mut impl Sockets,
        stream_id: OpId,
        response: pb::WatchResponse,
        bytes: u64,
    ) {
        let Some(stream) = self.stream(stream_id) else { return };
        if !stream.is_slow {
            return self.consume(sockets, stream_id, response, bytes);
        }
        let watches =
            self.recipients(stream_id, &response).into_iter().filter_map(|op| self.watch(op));
        let rate = watches.map(|watch| watch.drain_bytes_per_s).filter(|rate| *rate > 0).min();
        let takes_ns = rate.map_or(0, |rate| bytes.max(1) * 1_000_000_000 / rate);
        let stream =
            self.stream(stream_id).expect("nothing has closed the stream since the check above");
        let at = stream.free_at.max(sockets.now()).after(Duration::from_nanos(takes_ns));
        stream.free_at = at;
        stream.unread.push_back((response, bytes));
        self.timers.push(Reverse((at, stream_id, Timer::Drain)));
    }

    /// Lets a slow client consume the next response.
    pub(super) fn drain(&mut self, sockets: &mut impl Sockets, stream_id: OpId) {
        if let Some((response, bytes)) =
            self.stream(stream_id).and_then(|stream| stream.unread.pop_front())
        {
            self.consume(sockets, stream_id, response, bytes);
        }
    }

    /// Reports a response to its recipients, and closes them if the response cancels them.
    fn consume(
        &mut self,
        sockets: &mut impl Sockets,
        stream_id: OpId,
        response: pb::WatchResponse,
        bytes: u64,
    ) {
        // `recipients` needs the queue of create requests as it is before `note_creation`.
        let recipients = self.recipients(stream_id, &response);
        let now = sockets.now();
        let stream = self.stream(stream_id).expect("a stream that has received a response is open");
        let departed = stream.departed.get(&response.watch_id).copied();
        let id_to_cancel = if response.created { stream.note_creation(&response) } else { None };
        if let Some(watch_id) = id_to_cancel {
            sockets.send(self.calls[&stream_id].connection, cancel_frame(stream_id, watch_id));
        }
        for op in &recipients {
            self.kept.add(*op, || response.encode_to_vec());
        }
        if let Some(op) = departed {
            self.events
                .push_back(ClientEvent::Watched(op, convert::watch_message(response.clone())));
        }
        let header = convert::header(response.header);
        let has_ended = response.canceled;
        // `repeat_n` moves the message to its last recipient, so a single one costs no copy.
        let messages = std::iter::repeat_n(convert::watch_message(response), recipients.len());
        for (&op, message) in recipients.iter().zip(messages) {
            let pending = self.pending.get_mut(&op).expect("a stream's watches are pending");
            let Awaited::Watch(watch) = &mut pending.awaited else {
                unreachable!("a watch stream has only watches")
            };
            watch.last_at = now;
            watch.last_header = header;
            if !watch.is_created && !watch.progress_after.is_zero() {
                self.timers.push(Reverse((now.after(watch.progress_after), op, Timer::Progress)));
            }
            // The first response to a watch is the one to its create request.
            watch.is_created = true;
            self.events.push_back(ClientEvent::Watched(op, message));
        }
        self.acknowledge(sockets, stream_id, bytes);
        if has_ended {
            for op in recipients {
                self.close_watch(sockets, op);
            }
        }
    }

    /// Requests progress on a watch if it has been idle for long enough.
    pub(super) fn request_progress(&mut self, sockets: &mut impl Sockets, op: OpId) {
        let Some(watch) = self.watch(op) else { return };
        let now = sockets.now();
        let mut due = watch.last_at.after(watch.progress_after);
        if due <= now {
            due = now.after(watch.progress_after);
            let stream_id = self.pending[&op].call_id;
            let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
            sockets.send(self.calls[&stream_id].connection, request_frame(stream_id, progress));
        }
        self.timers.push(Reverse((due, op, Timer::Progress)));
    }
}
