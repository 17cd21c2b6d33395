//! The etcd client that every world uses. It does no I/O: the world owns the sockets and the clock.
//!
//! [`Clients`] turns a scenario's operations into requests, and responses into outcomes. [`Codec`]
//! encodes them as gRPC or HTTP/1.1. [`convert`] maps the history's types to etcd's protobuf types.
//! [`tap`] and [`app`] read the calls and the output of a user's application.
//!
//! A client talks only to the member that it was given, and never retries. An operation has failed
//! if the member refused it or it was never sent. A write without a response has an unknown
//! outcome.

mod answers;
pub mod app;
mod codec;
pub mod convert;
mod dialect;
mod frame;
mod grpc;
mod http;
mod kept;
mod pool;
pub mod requests;
pub mod tap;
mod watches;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::time::Duration;

use detcd::api::{CallError, Code, Request, Response};
use detcd::config::CompatVersion;
use detcd::member::io::{CallOptions, Credentials, StreamItem};
use detcd::proto::etcdserverpb as pb;
use detcd_wire::grpc::response_payload;
use detsim_kernel::seed::Streams;
use detsim_record::{
    Body, Call, ConcurrencyCall, Header, Observation, OpId, Outcome, Reply, Time, WatchMessage,
};
use detsim_spec::errors;
use detsim_world::options::Options;
use detsim_world::{Detail, LoginScope, RawResponse, WorldEvent};
use prost::Message;

pub use self::answers::Unreadable;
use self::answers::{merge_chunk, miscoded, refused, unanswered};
pub use self::codec::Codec;
pub use self::dialect::Dialect;
pub use self::frame::{ClientFrame, ServerFrame};
pub use self::http::gateway_request;
use self::kept::KeptResponses;
pub use self::pool::{ConnectionId, Protocol, Sockets, Speech};
use self::pool::{Pool, Route};
use self::watches::{SharedStream, WatchState, WatchStream};
use crate::convert::Shape;

/// How clients use their connections.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How many calls share a gRPC connection at a time.
    pub calls_per_connection: usize,
    /// How many bytes of a stream a client consumes before it sends a window update.
    pub window_update_bytes: u64,
}

/// What has happened to an operation.
#[derive(Debug)]
pub enum ClientEvent {
    /// The operation has completed.
    Completed(OpId, Outcome),
    /// The operation is a watch, and has received a message.
    Watched(OpId, WatchMessage),
    /// The operation has received a whole snapshot in these chunks, which must be saved under this
    /// name.
    Saved(OpId, String, Vec<pb::SnapshotResponse>),
}

impl ClientEvent {
    /// Converts the event to the one that a world reports. `save` stores a snapshot, and returns
    /// the operation's outcome.
    pub fn into_world(
        self,
        save: impl FnOnce(&str, Vec<pb::SnapshotResponse>) -> Outcome,
    ) -> WorldEvent {
        match self {
            ClientEvent::Completed(op, outcome) => WorldEvent::Completed { op, outcome },
            ClientEvent::Watched(op, message) => WorldEvent::Watched { op, message },
            ClientEvent::Saved(op, name, chunks) => {
                WorldEvent::Completed { op, outcome: save(&name, chunks) }
            }
        }
    }
}

/// What an operation waits for.
#[derive(Debug)]
enum Awaited {
    Reply,
    /// The first message of a keep-alive stream.
    KeepAlive,
    /// The end of a snapshot. The fields are the name to save it under, and the chunks so far.
    Snapshot(String, Vec<pb::SnapshotResponse>),
    /// The end of a streamed range. The field holds the merged chunks so far.
    Range(Option<Box<pb::RangeResponse>>),
    Watch(Box<WatchState>),
    /// The leaders of an election, until the operation times out. The fields are the last header
    /// and all responses so far.
    Observations(Header, Vec<Observation>),
}

#[derive(Debug)]
struct Pending {
    /// The RPC that carries the operation. This is the operation's own ID, unless it is a watch on
    /// a shared stream.
    call_id: OpId,
    /// Whether the operation is read-only, so that every failure is definite.
    is_read: bool,
    /// Whether the operation calls the lock or the election service, which pass errors on without
    /// their status codes.
    is_relayed: bool,
    /// The request, for as long as the connection is not ready.
    unsent: Option<Shape>,
    awaited: Awaited,
    /// When the operation times out.
    deadline: Time,
    /// The credentials at the time of the invocation. The checkers assume these, even if the
    /// request is sent later.
    credentials: Credentials,
}

/// An RPC, identified by the operation that began it.
#[derive(Debug)]
struct OpenCall {
    connection: ConnectionId,
    /// Whether the call's first frame has been sent.
    is_begun: bool,
    /// Bytes consumed since the last window update.
    unacknowledged_bytes: u64,
    /// The watches that the call carries, if it is a watch stream.
    watches: Option<Box<WatchStream>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Timeout,
    /// A slow client consumes the next message of a watch stream.
    Drain,
    /// A progress request may be due on an idle watch.
    Progress,
}

/// All clients of a run, with their connections and their operations in flight.
#[derive(Debug)]
pub struct Clients {
    /// The credentials that all clients present from now on.
    pub credentials: Credentials,
    /// Whether clients use the JSON gateway for the calls that it supports.
    pub use_gateway: bool,
    /// The credentials that only the next operation presents, instead of the shared ones.
    own_credentials: Option<Credentials>,
    /// The events that the world has not taken yet.
    pub events: VecDeque<ClientEvent>,
    /// See `History::undecoded`.
    pub undecoded: Vec<(OpId, String)>,
    settings: Settings,
    pool: Pool,
    pending: BTreeMap<OpId, Pending>,
    calls: BTreeMap<OpId, OpenCall>,
    /// The watch streams that more watches may join.
    joinable: BTreeMap<SharedStream, OpId>,
    timers: BinaryHeap<Reverse<(Time, OpId, Timer)>>,
    kept: KeptResponses,
}

impl Pending {
    /// Whether the operation cannot have changed anything, whatever happens to it.
    fn has_no_effect(&self) -> bool {
        self.is_read || self.unsent.is_some()
    }

    /// The outcome if no response arrives.
    fn unanswered(&self, why: &str) -> Outcome {
        unanswered(self.has_no_effect(), why)
    }

    /// The outcome if the member returns `error`. A refusal with the wrong status code is not
    /// trusted, and counts like a missing response.
    fn refused(&self, error: &CallError) -> Outcome {
        // Any release would do here, because they all give a refusal the same code.
        match miscoded(error.code_for(CompatVersion::V3_7), error.text()) {
            Some(text) if !self.is_relayed => self.unanswered(&text),
            _ => refused(self.has_no_effect(), error),
        }
    }

    /// The outcome if the member responds. Only a response to `Leader` without its key is unusable.
    fn answered(&self, response: Response) -> Outcome {
        let wrong = || self.unanswered("a response of the wrong type");
        convert::reply(response).map_or_else(wrong, Outcome::Ok)
    }
}

impl Clients {
    /// Clients without connections.
    pub fn new(settings: Settings) -> Clients {
        Clients {
            credentials: Credentials::None,
            use_gateway: false,
            own_credentials: None,
            events: VecDeque::new(),
            undecoded: Vec::new(),
            pool: Pool::new(settings.calls_per_connection),
            settings,
            pending: BTreeMap::new(),
            calls: BTreeMap::new(),
            joinable: BTreeMap::new(),
            timers: BinaryHeap::new(),
            kept: KeptResponses::default(),
        }
    }

    /// Applies a run's options for clients, in a world of real servers.
    pub fn use_options(&mut self, options: &Options, seed: u64) {
        self.use_gateway = options.gateway();
        self.use_connections(options.connections());
        if options.dialects() {
            let is_secure = false;
            self.use_dialects(Dialect::new(Streams::new(seed).stream("dialects"), is_secure));
        }
    }

    /// Spreads gRPC calls round-robin over `count` connections to each endpoint.
    pub fn use_connections(&mut self, count: usize) {
        self.pool.connections_per_endpoint = count;
    }

    /// Gives each new connection its own random dialect, which is split from `dialects`.
    pub fn use_dialects(&mut self, dialects: Dialect) {
        self.pool.dialects = Some(dialects);
    }

    /// Presents a token in all later operations, or only in the next one, according to `scope`.
    pub fn log_in(&mut self, token: &str, scope: LoginScope) {
        let credentials = Credentials::Token(token.to_owned().into());
        match scope {
            LoginScope::All => self.credentials = credentials,
            LoginScope::NextOperation => self.own_credentials = Some(credentials),
        }
    }

    /// Keeps the response to the operation that was just invoked with this call.
    pub fn keep_response(&mut self, op: OpId, call: &Call, detail: Detail) {
        self.kept.keep(op, call, detail);
    }

    /// What was kept of the response to an operation.
    pub fn response(&self, op: OpId) -> RawResponse {
        self.kept.get(op)
    }

    /// Sends an operation to an endpoint. A watch times out only until it is created.
    ///
    /// # Panics
    ///
    /// If `op` is still pending, or the call is `Call::Foreign`.
    pub fn invoke(
        &mut self,
        sockets: &mut impl Sockets,
        op: OpId,
        endpoint: usize,
        request: &Call,
        timeout: Duration,
    ) {
        let mut shape = convert::shape(request);
        let route = Route { endpoint, protocol: self.protocol(request) };
        let (call_id, awaited) = match request {
            Call::Watch(watch) => self.add_watch(sockets, op, route, watch, &mut shape),
            Call::LeaseKeepAlive { .. } => (op, Awaited::KeepAlive),
            Call::Snapshot { into } => (op, Awaited::Snapshot(into.clone(), Vec::new())),
            Call::Range(range) if range.streamed => (op, Awaited::Range(None)),
            Call::Concurrency(call) if matches!(**call, ConcurrencyCall::Observe { .. }) => {
                (op, Awaited::Observations(Header::default(), Vec::new()))
            }
            _ => (op, Awaited::Reply),
        };
        let connection = self.open_call(sockets, call_id, route).connection;
        let deadline = sockets.now().after(timeout);
        let pending = Pending {
            call_id,
            is_read: request.is_read(),
            is_relayed: matches!(request, Call::Concurrency(_)),
            unsent: Some(shape),
            awaited,
            deadline,
            credentials: self.own_credentials.take().unwrap_or_else(|| self.credentials.clone()),
        };
        assert!(self.pending.insert(op, pending).is_none(), "operations have distinct IDs");
        self.timers.push(Reverse((deadline, op, Timer::Timeout)));
        if self.pool.is_ready(connection) {
            self.send_request(sockets, op);
        }
    }

    /// Chooses the gateway if it is in use and can carry the call, and gRPC otherwise.
    fn protocol(&self, request: &Call) -> Protocol {
        let has_route = match request {
            Call::Http { .. } => return Protocol::Http,
            Call::Range(range) => !range.streamed,
            // Over the gateway, a watch can neither send further requests nor use flow control.
            Call::Watch(watch) => {
                watch.stream == 0 && watch.request_progress_ms == 0 && watch.drain_bytes_per_s == 0
            }
            _ => true,
        };
        // The gateway does not authenticate a user by a client certificate.
        let is_certified = matches!(self.credentials, Credentials::Certificate(_));
        if self.use_gateway && has_route && !is_certified { Protocol::Http } else { Protocol::Grpc }
    }

    /// Returns the RPC with this ID. If it does not exist, it is created and given a connection.
    fn open_call(
        &mut self,
        sockets: &mut impl Sockets,
        call_id: OpId,
        route: Route,
    ) -> &mut OpenCall {
        self.calls.entry(call_id).or_insert_with(|| OpenCall {
            connection: self.pool.acquire(sockets, route, call_id),
            is_begun: false,
            unacknowledged_bytes: 0,
            watches: None,
        })
    }

    /// Sends an operation's request, unless it was sent before.
    fn send_request(&mut self, sockets: &mut impl Sockets, op: OpId) {
        let pending = self.pending.get_mut(&op).expect("only a pending operation begins");
        let Some(shape) = pending.unsent.take() else { return };
        let call = self.calls.get_mut(&pending.call_id).expect("an operation has a call");
        if let Some(stream) = &mut call.watches {
            stream.unanswered.push_back(op);
        }
        let frame = match shape {
            // A watch that joins a shared stream is created by a further message of that stream.
            Shape::Stream(_, message) if call.is_begun => {
                ClientFrame::Message(pending.call_id, message)
            }
            shape => {
                // As in etcd's client, a login carries no earlier token.
                let is_login = match &shape {
                    Shape::Unary(request) => matches!(**request, Request::Authenticate(_)),
                    _ => false,
                };
                let credentials = match &pending.credentials {
                    Credentials::Token(_) if is_login => Credentials::None,
                    credentials => credentials.clone(),
                };
                let require_leader =
                    call.watches.as_ref().is_some_and(|stream| stream.requires_leader);
                let options = CallOptions { require_leader, credentials };
                // The member gets no deadline for a stream that the client ends itself. A watch
                // outlives its timeout, and an observation succeeds when its timeout expires.
                let stays_open =
                    matches!(pending.awaited, Awaited::Watch(_) | Awaited::Observations(..));
                let timeout = (!stays_open).then(|| pending.deadline.since(sockets.now()));
                ClientFrame::Begin(pending.call_id, shape, options, timeout)
            }
        };
        call.is_begun = true;
        sockets.send(call.connection, frame);
    }

    /// Handles a frame from a member.
    pub fn receive(&mut self, sockets: &mut impl Sockets, from: ConnectionId, frame: ServerFrame) {
        match frame {
            ServerFrame::Ready => {
                self.pool.set_ready(from);
                for op in self.operations_on(from) {
                    self.send_request(sockets, op);
                }
            }
            ServerFrame::GoAway => self.pool.retire(sockets, from),
            ServerFrame::Reply(op, result, code) => {
                let Some(pending) = self.pending.get(&op) else { return };
                self.kept.add_code(op, code);
                let outcome = match *result {
                    Ok(response) => {
                        self.kept.add(op, || response_payload(response.clone()));
                        pending.answered(response)
                    }
                    Err(error) => pending.refused(&error),
                };
                self.complete(sockets, op, outcome);
            }
            ServerFrame::Page(op, status, body) => {
                if self.pending.contains_key(&op) {
                    self.kept.add(op, || body.to_vec());
                    self.complete(sockets, op, convert::page(status, &body));
                }
            }
            ServerFrame::Item(call_id, item, bytes) => {
                self.receive_item(sockets, call_id, *item, bytes)
            }
            ServerFrame::End(call_id, result, code) => {
                for op in self.operations_of(call_id) {
                    self.kept.add_code(op, code);
                    self.end_by_member(sockets, op, &result);
                }
            }
            ServerFrame::Unprocessed(call_id) => {
                for op in self.operations_of(call_id) {
                    self.complete(sockets, op, Outcome::Fail(errors::REFUSED.to_owned()));
                }
            }
        }
    }

    /// Handles the loss of a connection, which ends its calls. The clients then close it.
    pub fn closed(&mut self, sockets: &mut impl Sockets, connection: ConnectionId) {
        let operations = self.operations_on(connection);
        self.pool.retire(sockets, connection);
        for op in operations {
            let pending = &self.pending[&op];
            let why =
                if pending.unsent.is_some() { errors::REFUSED } else { errors::CONNECTION_LOST };
            self.complete(sockets, op, pending.unanswered(why));
        }
    }

    /// When [`Self::tick`] must be called next. This first discards the timeouts of operations that
    /// have ended, which a heap cannot remove earlier.
    pub fn next_deadline(&mut self) -> Time {
        while let Some(Reverse((at, op, timer))) = self.timers.peek() {
            if *timer != Timer::Timeout || self.pending.contains_key(op) {
                return *at;
            }
            self.timers.pop();
        }
        Time::NEVER
    }

    /// Runs the timers that are due.
    pub fn tick(&mut self, sockets: &mut impl Sockets) {
        while self.next_deadline() <= sockets.now() {
            let Reverse((_, op, timer)) = self.timers.pop().expect("one is due");
            match timer {
                Timer::Timeout => self.time_out(sockets, op),
                Timer::Drain => self.drain(sockets, op),
                Timer::Progress => self.request_progress(sockets, op),
            }
        }
    }

    fn time_out(&mut self, sockets: &mut impl Sockets, op: OpId) {
        let pending = &self.pending[&op];
        let outcome = match (&pending.awaited, &pending.unsent) {
            (Awaited::Watch(watch), _) if watch.is_created => return,
            (Awaited::Observations(header, all), _) if !all.is_empty() => {
                Outcome::Ok(Reply { header: *header, body: Body::Observed(all.clone()) })
            }
            (_, None) => pending.unanswered(detsim_spec::outcomes::TIMED_OUT),
            (_, Some(_)) => pending.unanswered(errors::UNCONNECTED),
        };
        self.send_cancel(sockets, op);
        self.complete(sockets, op, outcome);
    }

    /// Tells the member that the client has canceled an operation, if its request was sent. An
    /// HTTP/1.1 connection is then retired too. The caller must still complete the operation.
    fn send_cancel(&mut self, sockets: &mut impl Sockets, op: OpId) {
        let pending = &self.pending[&op];
        let call = &self.calls[&pending.call_id];
        if pending.unsent.is_some() {
            return;
        }
        let frame = match &call.watches {
            // The stream stays open for its other watches. If this watch has no ID yet, it is
            // canceled when it gets one.
            Some(stream) if stream.watches.len() > 1 => {
                stream.id(op).map(|id| watches::cancel_frame(pending.call_id, id))
            }
            _ => Some(ClientFrame::Cancel(pending.call_id)),
        };
        if let Some(frame) = frame {
            sockets.send(call.connection, frame);
        }
        // HTTP/1.1 can cancel a request only by closing its connection.
        if self.pool.protocol(call.connection) == Protocol::Http {
            self.pool.retire(sockets, call.connection);
        }
    }

    /// Handles a message of a stream. It is dropped if its operation has already ended.
    fn receive_item(
        &mut self,
        sockets: &mut impl Sockets,
        call_id: OpId,
        item: StreamItem,
        bytes: u64,
    ) {
        let awaited = self.pending.get_mut(&call_id).map(|pending| &mut pending.awaited);
        match (item, awaited) {
            (StreamItem::Watch(response), _) => {
                self.watch_response(sockets, call_id, response, bytes)
            }
            (StreamItem::KeepAlive(response), Some(Awaited::KeepAlive)) => {
                self.kept.add(call_id, || response.encode_to_vec());
                self.kept.add_code(call_id, Code::Ok);
                self.send_cancel(sockets, call_id);
                self.complete(sockets, call_id, Outcome::Ok(convert::keep_alive(&response)));
            }
            (StreamItem::Snapshot(chunk), Some(Awaited::Snapshot(_, chunks))) => {
                chunks.push(chunk);
                self.acknowledge(sockets, call_id, bytes);
            }
            (StreamItem::Range(chunk), Some(Awaited::Range(all))) => {
                merge_chunk(all, chunk);
                self.acknowledge(sockets, call_id, bytes);
            }
            (StreamItem::Observe(response), Some(Awaited::Observations(header, all))) => {
                self.kept.add(call_id, || response.encode_to_vec());
                *header = convert::header(response.header);
                let kv = response.kv.map(convert::key_value).unwrap_or_default();
                all.push(Observation { at: sockets.now(), revision: header.revision, kv });
                self.acknowledge(sockets, call_id, bytes);
            }
            (item, awaited) => assert!(awaited.is_none(), "{item:?} does not answer {awaited:?}"),
        }
    }

    /// Returns consumed bytes to a stream's flow-control window, once they are worth a window
    /// update.
    fn acknowledge(&mut self, sockets: &mut impl Sockets, call_id: OpId, bytes: u64) {
        let call = self.calls.get_mut(&call_id).expect("a call that has received bytes is open");
        call.unacknowledged_bytes += bytes;
        if call.unacknowledged_bytes >= self.settings.window_update_bytes {
            let bytes = std::mem::take(&mut call.unacknowledged_bytes);
            sockets.send(call.connection, ClientFrame::Window(call_id, bytes));
        }
    }

    /// Ends an operation whose stream the member has ended.
    fn end_by_member(
        &mut self,
        sockets: &mut impl Sockets,
        op: OpId,
        result: &Result<(), CallError>,
    ) {
        let mut pending = self.remove(sockets, op);
        let outcome = match (result, std::mem::replace(&mut pending.awaited, Awaited::Reply)) {
            (Ok(()), Awaited::Snapshot(name, chunks)) => {
                return self.events.push_back(ClientEvent::Saved(op, name, chunks));
            }
            (Ok(()), Awaited::Range(Some(all))) => pending.answered(Response::Range(*all)),
            (Ok(()), _) => pending.unanswered(errors::STREAM_ENDED),
            // After the first chunk, an error is about a later state than the read's revision, so
            // it must not count as a refusal.
            (Err(error), Awaited::Range(Some(_))) => {
                pending.unanswered(&format!("{}{}", errors::STREAM_BROKE, error.text()))
            }
            (Err(error), _) => pending.refused(error),
        };
        self.events.push_back(ClientEvent::Completed(op, outcome));
    }

    fn complete(&mut self, sockets: &mut impl Sockets, op: OpId, outcome: Outcome) {
        self.remove(sockets, op);
        self.events.push_back(ClientEvent::Completed(op, outcome));
    }

    /// Removes an operation. Its RPC is removed too, unless other watches share it.
    fn remove(&mut self, sockets: &mut impl Sockets, op: OpId) -> Pending {
        let pending = self.pending.remove(&op).expect("an operation ends once");
        let mut call = self.calls.remove(&pending.call_id).expect("an operation has a call");
        let has_other_watches = match &mut call.watches {
            Some(stream) => stream.leave(op),
            None => false,
        };
        if has_other_watches {
            self.calls.insert(pending.call_id, call);
        } else {
            self.pool.release(sockets, call.connection, pending.call_id);
        }
        pending
    }

    /// The operations that a call carries.
    fn operations_of(&self, call_id: OpId) -> Vec<OpId> {
        match self.calls.get(&call_id) {
            Some(OpenCall { watches: Some(stream), .. }) => {
                stream.watches.iter().copied().collect()
            }
            Some(_) => vec![call_id],
            None => Vec::new(),
        }
    }

    fn operations_on(&self, connection: ConnectionId) -> Vec<OpId> {
        self.pool.calls(connection).flat_map(|call_id| self.operations_of(call_id)).collect()
    }
}
