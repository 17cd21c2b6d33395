//! gRPC on the client port: decodes received bytes into member inputs and encodes member outputs.
//! Sources: contract-api.md, sections 1, 7 and 9.
//!
//! Long because `GrpcConnection` is one state machine, with a handler for each HTTP/2 event and
//! each output of the member.

mod backlog;
mod broadcast;
mod call;
mod calls;
mod channel;
mod health;
mod keepalive;
mod large;
mod message;
mod methods;
mod opening;
mod others;
mod parts;
mod paths;
mod status;
#[cfg(test)]
mod tests;
mod trace;
mod txn;
mod unary;

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use detcd::api::{CallError, Code};
use detcd::config::flags::Tracing;
use detcd::config::{CompatVersion, Config};
use detcd::id::{RequestId, StreamId};
use detcd::member::io::{Credentials, Input, Recipient, StreamItem};
use detcd::time::Monotonic;

use self::backlog::Backlog;
pub use self::broadcast::{Broadcasts, SharedResponses};
pub use self::call::STREAM_WINDOW;
pub(crate) use self::call::bearer;
use self::call::{Call, Progress};
use self::calls::Calls;
pub use self::channel::{Channel, ChannelEvent, Ending};
pub use self::health::Health;
pub use self::keepalive::KeepAlive;
use self::keepalive::KeepAliveState;
pub use self::large::{Answer, LargeResponses};
use self::message::MESSAGE_MAX;
pub use self::message::{Compressor, PREFIX_BYTES, frame as framed};
pub(crate) use self::message::{Framed, Messages};
pub(crate) use self::methods::framed_item;
pub use self::methods::{
    EncodedRequest, Method, Streaming, Unary, UnknownMethod, encode_message, encode_request,
    find_method, method_paths, read_item, response_payload,
};
pub(crate) use self::opening::parse_timeout;
use self::opening::{Refusal, answer_type, first_fields};
pub(crate) use self::others::OtherStreams;
pub(crate) use self::paths::PATHS;
pub use self::paths::method_for_path;
pub use self::status::Status;
pub use self::trace::{Parent, Traced};
pub use self::unary::{AnswerSummary, UnaryCall};
pub use crate::h2::Fields;
use crate::h2::{self, ErrorCode, Event, Head, Limits};
use crate::ids;
use crate::sizes::OUTPUT_MAX;
use crate::tally::Tally;

/// How far a gRPC message may exceed `--max-request-bytes`.
const OVERHEAD_BYTES: usize = 512 * 1024;

/// The limit on a request's headers, which may carry long tokens (contract-api.md, section 9.4).
const HEADER_BYTES_MAX: usize = 16 << 20;

/// Cap on concurrent calls per connection, even if the flags allow more.
pub const STREAMS_MAX: u32 = 1 << 17;

/// The limit on a connection's buffers in each direction, in multiples of the maximum message size,
/// which makes 1 GiB by default. Calls fail once incomplete and delayed requests exceed it. Calls
/// with large responses are delayed once unsent responses exceed it (see `Backlog`).
const BUFFERED_MESSAGES_MAX: usize = 512;

/// After decompressing this many bytes, a connection waits for the node's next step. The data of
/// one socket read may expand a thousandfold.
const INFLATED_BYTES_MAX: usize = 128 << 10;

/// The minimum ping interval for a client without open calls (contract-api.md, section 9.4).
const IDLE_PINGS_APART: Duration = Duration::from_secs(2 * 3600);

/// gRPC's own minimum ping interval, which applies if the flag sets none.
const DEFAULT_PINGS_APART: Duration = Duration::from_secs(5 * 60);

/// Early pings tolerated before the connection is closed.
const PING_STRIKES: u32 = 2;

/// Settings and limits of a gRPC connection.
#[derive(Clone, Copy, Debug)]
pub struct GrpcSettings {
    /// The etcd version whose error codes are used.
    pub compat: CompatVersion,
    /// The maximum request message size.
    pub message_bytes: usize,
    /// `--max-txn-ops`.
    pub txn_ops: usize,
    /// The maximum number of concurrent streams.
    pub streams: u32,
    /// The minimum interval between client pings.
    pub pings_apart: Duration,
    /// Server-side keepalive, if enabled.
    pub keep_alive: Option<KeepAlive>,
    /// Whether calls are timed, for tracing or metrics.
    pub has_traces: bool,
    /// Unary calls that take longer are reported as slow.
    pub slow_after: Duration,
}

impl GrpcSettings {
    fn buffered_bytes_max(&self) -> usize {
        BUFFERED_MESSAGES_MAX.saturating_mul(self.message_bytes)
    }

    /// Reads the server's flags.
    pub fn of(config: &Config) -> GrpcSettings {
        let flags = &config.flags;
        GrpcSettings {
            compat: config.compat,
            message_bytes: config.max_request_bytes + OVERHEAD_BYTES,
            txn_ops: config.max_txn_ops,
            streams: match flags.uint("max-concurrent-streams") {
                0 => STREAMS_MAX,
                streams => streams.min(STREAMS_MAX.into()) as u32,
            },
            pings_apart: match flags.duration("grpc-keepalive-min-time") {
                Duration::ZERO => DEFAULT_PINGS_APART,
                time => time,
            },
            keep_alive: KeepAlive::of(flags),
            has_traces: Tracing::of(flags).is_some() || flags.text("metrics") == "extensive",
            // `SlowLog` has a log line for each of these limits, so it needs the calls that exceed
            // either one.
            slow_after: config.warning_unary_request_duration.min(config.warning_apply_duration),
        }
    }
}

/// The method path and status code of a finished call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Handled {
    pub path: &'static str,
    pub code: Code,
}

/// The calls that have started and finished since the metrics last collected them.
#[derive(Debug, Default)]
pub struct CallLog {
    /// The method path of each started call.
    pub started: Vec<&'static str>,
    pub handled: Vec<Handled>,
}

/// A client's connection.
#[derive(Debug)]
pub struct GrpcConnection {
    /// The connection number: the upper 32 bits of its request ids.
    number: u32,
    settings: GrpcSettings,
    /// The client's identity, from its certificate.
    caller: Credentials,
    http: h2::Connection,
    calls: Calls,
    /// Serves requests that are not gRPC; without it they are refused.
    pub(crate) bridge: Option<Box<dyn OtherStreams>>,
    pub(crate) compressor: Compressor,
    /// The bytes that `receive` has decompressed. Beyond `INFLATED_BYTES_MAX`, `receive` pauses
    /// until `tick` resets this count.
    inflated: usize,
    /// HTTP/2 events that sending has caused, until `receive` or `drained` handles them. None may
    /// be dropped, because they carry the window credit of the member's streams.
    events: Vec<Event>,
    /// When the last ping arrived. Cleared whenever a response is sent.
    pinged_at: Option<Monotonic>,
    /// The pings that came too early since a response was last sent.
    strikes: u32,
    keep_alive: KeepAliveState,
    health: Health,
    pub log: CallLog,
    pub(crate) tally: Tally,
    /// Trace data of finished calls.
    pub traced: Vec<(Handled, Traced)>,
    /// Unary calls that have ended, and whose duration `time_calls` has yet to measure.
    untimed: Vec<UnaryCall>,
    /// Slow unary calls that have ended and are not logged yet.
    pub slow: Vec<UnaryCall>,
}

impl GrpcConnection {
    /// Creates a connection. `number` must be unique within the process.
    pub fn new(number: u32, settings: GrpcSettings, caller: Credentials) -> GrpcConnection {
        let limits = Limits { streams: settings.streams, header_bytes: HEADER_BYTES_MAX };
        GrpcConnection {
            number,
            settings,
            caller,
            http: h2::Connection::new(limits),
            calls: Calls::new(Backlog::new(settings.message_bytes, settings.buffered_bytes_max())),
            bridge: None,
            compressor: Compressor::default(),
            inflated: 0,
            events: Vec::new(),
            pinged_at: None,
            strikes: 0,
            keep_alive: KeepAliveState::New,
            health: Health::Serving,
            log: CallLog::default(),
            tally: Tally::default(),
            traced: Vec::new(),
            untimed: Vec::new(),
            slow: Vec::new(),
        }
    }

    fn id(&self, stream: u32) -> u64 {
        ids::join(self.number, stream)
    }

    /// Bytes to write to the socket. Call `drained` after writing any.
    pub fn output(&mut self) -> &mut Vec<u8> {
        self.http.output()
    }

    /// Whether the socket is to be closed once the output is written.
    pub fn is_over(&self) -> bool {
        self.http.is_over()
    }

    /// Processes received frames until the output buffer is full, since replies can be much larger
    /// than the input. The rest stays in `bytes` until some output is written.
    pub fn receive(&mut self, bytes: &mut BytesMut, now: Monotonic, inputs: &mut Vec<Input>) {
        let mut events = std::mem::take(&mut self.events);
        while self.http.output().len() <= OUTPUT_MAX
            && !self.is_paused()
            && self.http.receive_one(bytes, &mut events)
        {
            self.keep_alive = KeepAliveState::ReceivedAt(now);
            self.handle(&mut events, now, inputs);
        }
        self.restore_events(events);
    }

    /// Whether `receive` consumes nothing until the next `tick`, which is then due at once.
    pub fn is_paused(&self) -> bool {
        self.inflated > INFLATED_BYTES_MAX
    }

    /// Resumes sending when the socket can accept more.
    pub fn drained(&mut self, now: Monotonic, inputs: &mut Vec<Input>) {
        let mut events = std::mem::take(&mut self.events);
        self.http.resume(&mut events);
        if let Some(bridge) = self.bridge.as_mut().filter(|bridge| !bridge.is_empty()) {
            bridge.flush(&mut self.http, &mut events, inputs);
            bridge.sweep(&|id| self.http.is_open(id), &mut self.log, &mut self.tally, inputs);
        }
        self.handle(&mut events, now, inputs);
        self.restore_events(events);
        self.calls.resume(self.number, self.http.unsent_bytes(), inputs);
        self.time_calls(now);
    }

    /// Moves the slow calls from `untimed` to `slow`, taking `now` as their end. They are not timed
    /// in `reply`, because the step that produced the response may itself have been slow.
    pub fn time_calls(&mut self, now: Monotonic) {
        let is_slow = |call: &UnaryCall| now.since(call.began_at) > self.settings.slow_after;
        self.slow.extend(self.untimed.drain(..).filter(is_slow));
    }

    /// Cancels all open calls after the socket has closed.
    pub fn close(&mut self, inputs: &mut Vec<Input>) {
        if let Some(bridge) = &mut self.bridge {
            bridge.sweep(&|_| false, &mut self.log, &mut self.tally, inputs);
        }
        while let Some((stream, call)) = self.calls.pop() {
            self.record_end(&call, Code::Cancelled);
            inputs.extend(cancellation(self.id(stream), &call));
        }
    }

    /// When `tick` is due: the earliest call deadline or keepalive timer.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        if self.is_paused() {
            return Some(Monotonic::ZERO);
        }
        let keep_alive = self.keep_alive.due(self.settings.keep_alive);
        let http_requests = self.bridge.as_ref().and_then(|bridge| bridge.next_deadline());
        self.calls.next_deadline().into_iter().chain(keep_alive).chain(http_requests).min()
    }

    /// Whether a keepalive ping timed out. Such a client will not read pending output either.
    pub fn is_timed_out(&self) -> bool {
        self.keep_alive == KeepAliveState::TimedOut
    }

    /// Ends a pause of `receive`, runs the keepalive timer, and fails calls past their deadline.
    pub fn tick(&mut self, now: Monotonic, inputs: &mut Vec<Input>) {
        self.inflated = 0;
        if self.keep_alive.due(self.settings.keep_alive).is_some_and(|due| due <= now) {
            if let KeepAliveState::ReceivedAt(_) = self.keep_alive {
                self.http.send_ping();
                self.keep_alive = KeepAliveState::PingedAt(now);
            } else {
                self.keep_alive = KeepAliveState::TimedOut;
            }
        }
        if let Some(bridge) = &mut self.bridge {
            bridge.tick(now, inputs);
        }
        while let Some((stream, call)) = self.calls.pop_late(now) {
            inputs.extend(cancellation(self.id(stream), &call));
            if self.http.has_unsent(stream) {
                // Trailers would queue behind data that the client is not reading.
                self.record_end(&call, Code::DeadlineExceeded);
                self.http.reset(stream, ErrorCode::Cancel);
            } else {
                self.end(stream, &call, Status::DEADLINE_EXCEEDED);
            }
        }
    }

    /// Starts a graceful shutdown: finishes open calls and accepts no new ones.
    pub fn shut_down(&mut self) {
        self.http.shut_down(b"graceful_stop");
    }

    /// Puts back the queue that was taken from `self.events`, ahead of what was added meanwhile.
    fn restore_events(&mut self, mut taken: Vec<Event>) {
        taken.append(&mut self.events);
        self.events = taken;
    }

    fn handle(&mut self, events: &mut Vec<Event>, now: Monotonic, inputs: &mut Vec<Input>) {
        for event in events.drain(..) {
            if let Some(bridge) = &mut self.bridge
                && bridge.try_handle(&event, &mut self.http, now, inputs)
            {
                continue;
            }
            match event {
                Event::Request { stream, head, is_whole } => {
                    self.begin(stream, &head, is_whole, now, inputs);
                }
                Event::Data { stream, data, is_last } => {
                    self.receive_data(stream, data, is_last, inputs);
                }
                Event::Reset { stream } => {
                    if let Some(call) = self.calls.remove(stream) {
                        self.record_end(&call, Code::Cancelled);
                        inputs.extend(cancellation(self.id(stream), &call));
                    }
                }
                Event::Sent { stream, bytes } => {
                    self.reset_ping_strikes();
                    let id = StreamId(self.id(stream));
                    if let Some(call) = self.calls.get_mut(stream)
                        && let Some(bytes) = call.record_sent(bytes)
                    {
                        inputs.push(Input::StreamWindow { id, bytes });
                    }
                }
                Event::Ping => self.count_ping(now),
            }
        }
    }

    /// As in grpc-go, sending headers or data to the client excuses its earlier pings.
    fn reset_ping_strikes(&mut self) {
        self.pinged_at = None;
        self.strikes = 0;
    }

    /// Counts pings that come too early (contract-api.md, section 9.4).
    fn count_ping(&mut self, now: Monotonic) {
        let has_http_requests = self.bridge.as_ref().is_some_and(|bridge| !bridge.is_empty());
        let apart = if self.calls.is_empty() && !has_http_requests {
            IDLE_PINGS_APART.max(self.settings.pings_apart)
        } else {
            self.settings.pings_apart
        };
        let is_early = self.pinged_at.is_some_and(|before| now < before.after(apart));
        self.pinged_at = Some(now);
        if is_early {
            self.strikes += 1;
        } else {
            self.http.refill_flood_budget();
        }
        if self.strikes > PING_STRIKES {
            self.http.fail(ErrorCode::EnhanceYourCalm, b"too_many_pings");
        }
    }

    fn begin(
        &mut self,
        stream: u32,
        head: &Head,
        is_whole: bool,
        now: Monotonic,
        inputs: &mut Vec<Input>,
    ) {
        let timeout = match opening::check(head) {
            Ok(timeout) => timeout,
            Err(Refusal { http_status, status }) => {
                return self.refuse(stream, http_status, head, &status);
            }
        };
        let mut call = match Call::new(head, self.settings.compat, &self.caller, now) {
            Ok(call) => Box::new(call),
            Err(status) => return self.refuse(stream, "200", head, &status),
        };
        if self.settings.has_traces {
            let parent = head.field("traceparent").and_then(|field| Parent::read(field));
            call.traced = Some(Traced { parent, began_at: now });
        }
        call.deadline = timeout.map(|timeout| now.after(timeout));
        inputs.extend(call.open(StreamId(self.id(stream))));
        self.log.started.push(call.method.path());
        let api_version = || head.field("client-api-version").map(Bytes::as_ref);
        self.tally.count_call(call.method.is_stream(), api_version);
        self.calls.insert(stream, call);
        if is_whole {
            self.receive_data(stream, Bytes::new(), true, inputs);
        }
    }

    /// Rejects an invalid call with a trailers-only response (contract-api.md, section 8.1).
    fn refuse(&mut self, stream: u32, http_status: &'static str, head: &Head, status: &Status) {
        self.reset_ping_strikes();
        let mut fields = first_fields(http_status, answer_type(head));
        fields.extend(status.fields());
        self.http.respond_without_body(stream, &fields);
    }

    fn receive_data(&mut self, stream: u32, data: Bytes, is_last: bool, inputs: &mut Vec<Input>) {
        let id = self.id(stream);
        let progress = self.calls.update(stream, |call| {
            let progress = call.receive(data, is_last, id, &self.settings, inputs);
            self.inflated += call.take_inflated();
            self.tally.entry(call.method.path()).add(&std::mem::take(&mut call.counts));
            progress
        });
        let Some(mut progress) = progress else { return };
        inputs.extend(self.calls.admit(stream, id, self.http.unsent_bytes()));
        if self.calls.buffered_bytes() > self.settings.buffered_bytes_max() {
            progress = Err(Status::too_much_buffered());
        }
        match progress {
            Ok(Progress::Open) => {}
            Ok(Progress::Complete) => self.finish_stream(stream, Status::OK, inputs),
            Ok(Progress::Health { is_last }) => {
                self.send_health(stream);
                if is_last {
                    self.finish_stream(stream, Status::OK, inputs);
                }
            }
            Err(status) => {
                let call = self.calls.get_mut(stream).expect("the call has just taken data");
                self.tally.entry(call.method.path()).receive_failures += 1;
                self.finish_stream(stream, status, inputs);
            }
        }
    }

    /// Changes what the health service reports, and tells its watchers.
    pub fn set_health(&mut self, health: Health) {
        if self.health != health {
            self.health = health;
            for stream in self.calls.health_watches() {
                self.send_health(stream);
            }
        }
    }

    fn send_health(&mut self, stream: u32) {
        let call = self.calls.get_mut(stream).expect("only an open call is told the health");
        let question = call.question.expect("a question precedes its answer");
        let fields = call.begin_answer();
        let response = question.answer(self.health);
        self.tally.entry(call.method.path()).count_sent(1, response.len());
        let response = self.compressor.apply(response.into(), call.compresses);
        self.send(stream, fields, response);
    }

    /// Ends a call that the member has not ended, and cancels it in the member.
    fn finish_stream(&mut self, stream: u32, status: Status, inputs: &mut Vec<Input>) {
        let call = self.calls.remove(stream).expect("a call is finished once");
        inputs.extend(cancellation(self.id(stream), &call));
        self.end(stream, &call, status);
    }

    /// Answers a request, or delays a read if the buffer has no room for its response.
    pub fn reply(&mut self, id: RequestId, result: Result<Answer, CallError>) {
        let (_, stream) = ids::split(id.0);
        let Some(mut call) = self.calls.remove(stream) else { return };
        let (summary, answer) = match result {
            Ok(answer) => answer.framed(),
            Err(error) => return self.end(stream, &call, Status::of(&error, self.settings.compat)),
        };
        let answer = match answer.check_size() {
            Ok(answer) => answer,
            Err(status) => return self.end(stream, &call, status),
        };
        let unsent = self.http.unsent_bytes();
        if call.is_repeatable && !self.calls.backlog.has_room(answer.len(), call.claim, unsent) {
            call.delay(answer.len());
            if self.calls.buffered_bytes() + call.buffered_bytes()
                > self.settings.buffered_bytes_max()
            {
                return self.end(stream, &call, Status::too_much_buffered());
            }
            return self.calls.insert(stream, call);
        }
        self.tally.entry(call.method.path()).count_sent(1, answer.len());
        call.answer = Some(AnswerSummary { bytes: answer.len() - PREFIX_BYTES, ..summary });
        let answer = self.compressor.apply(answer, call.compresses);
        self.send(stream, call.begin_answer(), answer);
        self.end(stream, &call, Status::OK);
    }

    /// Sends a message on a stream. `bytes` is what it took of the member's window.
    pub fn item(&mut self, id: StreamId, item: StreamItem, bytes: u64, inputs: &mut Vec<Input>) {
        let (_, stream) = ids::split(id.0);
        let Some(call) = self.calls.get_mut(stream) else { return };
        let message = match framed_item(item).check_size() {
            Ok(message) => message,
            Err(status) => return self.finish_stream(stream, status, inputs),
        };
        self.tally.entry(call.method.path()).count_sent(1, message.len());
        let message = self.compressor.apply(message, call.compresses);
        call.record_queued(message.len() as u64, bytes);
        let fields = call.begin_answer();
        let is_done = call.record_response();
        self.send(stream, fields, message);
        if is_done {
            self.finish_stream(stream, Status::OK, inputs);
        }
    }

    /// Sends the responses of broadcasts to one recipient.
    pub fn shared_items(
        &mut self,
        to: &Recipient,
        shared: &mut SharedResponses,
        inputs: &mut Vec<Input>,
    ) {
        let (_, stream) = ids::split(to.stream.0);
        let call = self.calls.get_mut(stream).filter(|call| call.has_begun && !call.compresses);
        let Some(call) = call.filter(|_| to.bytes <= MESSAGE_MAX as u64) else {
            // Only `item` sends response headers, compresses, and checks the size of each message.
            // It ignores a call that has ended.
            for (item, bytes) in shared.items(to.watch_id) {
                self.item(to.stream, item, bytes, inputs);
            }
            return;
        };
        let count = shared.count();
        let parts = shared.messages(to.watch_id);
        let bytes = parts.iter().map(Bytes::len).sum();
        self.tally.entry(call.method.path()).count_sent(count, bytes);
        call.record_queued(bytes as u64, to.bytes);
        self.reset_ping_strikes();
        self.http.send(stream, parts.iter().cloned(), &mut self.events);
    }

    /// Ends a stream.
    pub fn stream_end(&mut self, id: StreamId, result: &Result<(), CallError>) {
        let (_, stream) = ids::split(id.0);
        let Some(call) = self.calls.remove(stream) else { return };
        let status = match result {
            Ok(()) => Status::OK,
            Err(error) => Status::of(error, self.settings.compat),
        };
        self.end(stream, &call, status);
    }

    fn send(&mut self, stream: u32, first_fields: Option<Fields>, message: Framed) {
        if let Some(fields) = first_fields {
            self.http.respond(stream, &fields);
        }
        self.reset_ping_strikes();
        let events = &mut self.events;
        let Framed { first, later } = message;
        if let Some(later) = later {
            self.http.send_later(stream, first, later, events);
        } else if !self.http.send_at_once(stream, &first, events) {
            self.http.send(stream, [first], events);
        }
    }

    /// Records a finished call for the metrics, the slow-request log and traces.
    fn record_end(&mut self, call: &Call, code: Code) {
        let handled = Handled { path: call.method.path(), code };
        self.log.handled.push(handled);
        if let Method::Unary(method) = call.method
            && let Some(request) = call.request.clone()
        {
            let Call { began_at, answer, .. } = *call;
            self.untimed.push(UnaryCall { method, request, began_at, answer });
        }
        self.traced.extend(call.traced.map(|traced| (handled, traced)));
    }

    /// Ends a call, with a trailers-only response if no headers were sent yet.
    fn end(&mut self, stream: u32, call: &Call, status: Status) {
        self.reset_ping_strikes();
        self.record_end(call, status.code);
        if call.has_begun {
            self.http.end(stream, status.fields(), &mut self.events);
        } else {
            let mut fields = first_fields("200", call.content_type.clone());
            fields.extend(status.fields());
            self.http.respond_without_body(stream, &fields);
        }
    }
}

/// The input that cancels a call, if the member knows about the call.
fn cancellation(id: u64, call: &Call) -> Option<Input> {
    match call.method {
        Method::Unary(_) if call.is_dispatched => Some(Input::Cancel(RequestId(id))),
        Method::Streaming(_) if call.is_dispatched => Some(Input::StreamClose(StreamId(id))),
        _ => None,
    }
}
