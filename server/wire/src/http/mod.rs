//! HTTP/1.1 on the client port: health, the version, and etcd's methods as JSON, also over a
//! WebSocket. One request at a time; others wait. Source: contract-api.md, section 8.
//!
//! Long because `HttpConnection` is one state machine, with a handler for each kind of request and
//! each output of the member.

mod access;
mod bridge;
mod counts;
mod gateway;
mod health;
mod metrics;
mod outbox;
mod routing;
mod settings;
mod socket;
#[cfg(test)]
mod tests;
mod timers;
mod transcode;

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use detcd::api::{CallError, Code, Request};
use detcd::config::CompatVersion;
use detcd::id::{CallId, RequestId, StreamId};
use detcd::member::io::{
    CallOptions, Credentials, Input, PeerAnswer, PeerResult, StreamItem, StreamKind,
};
use detcd::planted::Defect;
use detcd::time::Monotonic;

pub use self::access::Access;
use self::access::cors;
pub use self::bridge::Bridge;
use self::counts::CallCounts;
pub(crate) use self::gateway::Gateway;
pub use self::gateway::gateway_request;
use self::gateway::{call_options, error_json, http_status, stream_error_json};
use self::health::Health;
pub use self::metrics::{Awaited, MetricsRequest};
use self::outbox::{Outbox, Text, Wrapping};
pub use self::settings::{ClientSettings, PortRole};
use self::socket::WebSocket;
use self::timers::HEAD_TIMEOUT;
use self::transcode::PART_BYTES;
use crate::grpc::{
    Answer, Framed, Method, STREAM_WINDOW, Status, Streaming, find_method, framed_item,
    parse_timeout,
};
use crate::h1::{self, Framing, Head, Reader, Start};
use crate::ids;
use crate::peer;
use crate::sizes::OUTPUT_MAX;

const JSON: (&str, &str) = ("Content-Type", "application/json");
const GRPC_METADATA: (&str, &str) = ("Grpc-Metadata-Content-Type", "application/grpc");
const TEXT: (&str, &str) = ("Content-Type", "text/plain; charset=utf-8");
const NO_SNIFF: (&str, &str) = ("X-Content-Type-Options", "nosniff");

/// A larger stream message is converted to JSON only when it reaches the front of the send queue,
/// because one step may send the same event to hundreds of watchers.
const WHOLE_ITEM_BYTES_MAX: usize = 1 << 10;

/// How the messages of a stream are delimited.
#[derive(Debug)]
enum Form {
    /// One line each, with chunked encoding.
    Chunks,
    /// One line each, until the connection closes.
    Lines,
    /// One WebSocket message each.
    Socket(Box<WebSocket>),
}

impl Form {
    /// The text that follows the JSON of a message.
    fn delimiter(&self) -> &'static str {
        if matches!(self, Form::Socket(_)) { "" } else { "\n" }
    }

    fn wrapping(&self) -> Wrapping {
        match self {
            Form::Chunks => Wrapping::Chunks,
            Form::Lines => Wrapping::Plain,
            Form::Socket(_) => Wrapping::Frames { is_begun: false },
        }
    }
}

/// The request in progress.
#[derive(Debug)]
enum Exchange {
    /// A unary call.
    Call(Gateway),
    /// A streaming call.
    Stream(Gateway, &'static Streaming, Form),
    Version,
    MetricsRequest {
        page: MetricsRequest,
        /// `take_metrics_request` has already returned this request.
        is_requested: bool,
        /// The response is compressed with gzip.
        compresses: bool,
    },
    /// A health check, and the request that the member is working on for it.
    Health(Box<Health>, Box<Request>),
}

/// A client's connection.
#[derive(Debug)]
pub struct HttpConnection {
    /// The connection number: the upper 32 bits of its request ids.
    number: u32,
    settings: ClientSettings,
    role: PortRole,
    is_secure: bool,
    /// The allowed CORS origin for the current response.
    origin: Option<String>,
    reader: Reader,
    output: Outbox,
    /// The sequence number of the latest request. It may wrap, because only one is in progress.
    sequence: u32,
    /// The HTTP/2 stream served, if any. It replaces `sequence` in request ids.
    stream: Option<u32>,
    exchange: Option<Exchange>,
    /// The client's deadline for the current request, if it set one.
    deadline: Option<Monotonic>,
    /// The deadline for completing a partially received request head.
    head_deadline: Option<Monotonic>,
    /// Call counts for the metrics.
    pub counts: CallCounts,
    /// The head of a streaming response has been written.
    has_stream_head: bool,
    /// Stream bytes not yet returned to the member as window credit.
    uncredited_bytes: u64,
    /// Keep-alive requests in the body that await a response.
    pending_keep_alives: usize,
    /// The form of the current response.
    framing: Framing,
    /// No further request is served. The socket closes once the output is encoded and written.
    is_closing: bool,
}

impl HttpConnection {
    /// Creates a connection. `number` must be unique within the process.
    pub fn new(
        number: u32,
        settings: ClientSettings,
        role: PortRole,
        is_secure: bool,
    ) -> HttpConnection {
        HttpConnection {
            number,
            settings,
            role,
            is_secure,
            origin: None,
            reader: Reader::of_requests(),
            output: Outbox::default(),
            sequence: 0,
            stream: None,
            exchange: None,
            deadline: None,
            head_deadline: None,
            counts: CallCounts::default(),
            has_stream_head: false,
            uncredited_bytes: 0,
            pending_keep_alives: 0,
            framing: Framing::default(),
            is_closing: false,
        }
    }

    /// The maximum body size, allowing for JSON being larger than protobuf.
    fn body_max(&self) -> usize {
        self.settings.grpc.message_bytes * 2
    }

    fn id(&self) -> u64 {
        ids::join(self.number, self.stream.unwrap_or(self.sequence))
    }

    /// Bytes to write to the socket.
    pub fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output.ready
    }

    /// Whether the socket is to be closed once the output is written.
    pub fn is_over(&self) -> bool {
        self.is_closing && self.output.is_encoded()
    }

    /// Whether some output is still to be converted to JSON.
    pub fn is_encoding(&self) -> bool {
        !self.output.is_encoded()
    }

    /// Whether `receive` currently consumes input.
    pub fn takes_input(&self) -> bool {
        let listens = matches!(self.exchange, None | Some(Exchange::Stream(.., Form::Socket(_))));
        listens && !self.is_closing && self.output.is_encoded()
    }

    /// Processes received bytes. They stay in `bytes` during an exchange, except for a WebSocket's,
    /// and a new request also waits while the output is backed up.
    pub fn receive(&mut self, bytes: &mut BytesMut, now: Monotonic, inputs: &mut Vec<Input>) {
        if !self.output.is_encoded() {
            return;
        }
        while self.exchange.is_none() && !self.is_closing && self.output.ready.len() <= OUTPUT_MAX {
            let head_deadline = self.head_deadline.take();
            let message = self.reader.next(bytes, self.body_max());
            if message.is_ok() {
                self.reader.write_continue(self.output.tail());
            }
            match message {
                // Only a partly received head has a deadline, which further bytes do not extend.
                Ok(None) if bytes.is_empty() || self.reader.is_in_body() => return,
                Ok(None) => {
                    self.head_deadline = head_deadline.or(Some(now.after(HEAD_TIMEOUT)));
                    return;
                }
                Ok(Some(message)) => self.request(message, now, inputs),
                Err(error) => {
                    self.framing = Framing { is_last: true, ..Framing::default() };
                    self.answer(400, &[TEXT], &format!("400 Bad Request: {error}"));
                }
            }
        }
        if let Some(Exchange::Stream(gateway, method, Form::Socket(_))) = &self.exchange {
            let gateway = gateway.clone();
            let method = *method;
            self.read_socket(&gateway, method, bytes, inputs);
        }
    }

    /// Sends a health check's next request to the member, or answers the client if none is left.
    fn continue_health(&mut self, health: Health, inputs: &mut Vec<Input>) {
        let Some(request) = health.next_request() else {
            let (status, text) = health.response();
            self.counts.tally.checks.extend(health.results());
            self.counts.tally.warnings.extend(health.warnings(status, &text));
            // As in etcd, only a passing `/health` lacks `nosniff`. Its JSON is labeled as text.
            let is_sniffable = status == 200 && health.answers_in_json();
            return self.answer(
                status,
                if is_sniffable { &[TEXT] } else { &[TEXT, NO_SNIFF] },
                &text,
            );
        };
        self.sequence = self.sequence.wrapping_add(1);
        let id = RequestId(self.id());
        let options = CallOptions { credentials: Credentials::Process, ..CallOptions::default() };
        // The planted defect changes only the copy that is sent, so the check does not notice it.
        let mut sent = Box::new(request.clone());
        if let Request::Range(range) = &mut *sent {
            range.serializable |= self.settings.defect.is(Defect::HealthLocalRead);
        }
        self.exchange = Some(Exchange::Health(Box::new(health), Box::new(request)));
        inputs.push(Input::Request { id, request: sent, options });
    }

    /// Starts a gateway call, or refuses it if its HTTP method, timeout or body is invalid.
    fn call(
        &mut self,
        gateway: Gateway,
        head: &Head,
        body: &[u8],
        now: Monotonic,
        inputs: &mut Vec<Input>,
    ) {
        let method = find_method(gateway.method, self.settings.grpc.compat)
            .expect("the gateway knows no others");
        let is_upgrade = head.websocket_key().is_some() && matches!(method, Method::Streaming(_));
        let is_post = matches!(&head.start, Start::Request { method, .. } if method == "POST");
        if !is_post && !is_upgrade {
            // From etcd 3.6 on, the gateway derives the status from the gRPC code `Unimplemented`.
            let status = if self.settings.grpc.compat == CompatVersion::V3_5 { 405 } else { 501 };
            return self.no_route(status, Code::Unimplemented, "Method Not Allowed");
        }
        if let Some(field) = head.field("Grpc-Timeout") {
            match parse_timeout(field.as_bytes()) {
                // In the gateway, zero means no timeout.
                Ok(Duration::ZERO) => {}
                Ok(timeout) => self.deadline = Some(now.after(timeout)),
                Err(_) => {
                    let text = format!("invalid grpc-timeout: {field}");
                    return self.fail(&Status::new(Code::InvalidArgument, text));
                }
            }
        }
        let options = call_options(head);
        // The messages of a WebSocket arrive only after the upgrade.
        let messages = if is_upgrade {
            Vec::new()
        } else {
            match gateway.read(body, self.settings.grpc.txn_ops) {
                Ok(messages) => messages,
                Err(status) => return self.fail(&status),
            }
        };
        self.counts.start(method);
        match method {
            Method::Unary(unary) => {
                // As over gRPC, a unary call ignores messages after the first.
                let message = messages.into_iter().next().expect("even an empty body is a message");
                self.counts.received(&message);
                let request = Box::new((unary.decode)(message).expect("it was encoded here"));
                inputs.push(Input::Request { id: RequestId(self.id()), request, options });
                self.exchange = Some(Exchange::Call(gateway));
            }
            Method::Streaming(streaming) => {
                let id = StreamId(self.id());
                let kind = streaming.kind;
                let form = self.negotiate_form(head);
                inputs.push(Input::StreamOpen { id, kind, options, window_bytes: STREAM_WINDOW });
                self.has_stream_head = false;
                self.pending_keep_alives = messages.len();
                self.exchange = Some(Exchange::Stream(gateway, streaming, form));
                self.forward(streaming, messages, inputs);
            }
            Method::HealthCheck | Method::HealthList | Method::HealthWatch => {
                unreachable!("the gateway has no route to the health service")
            }
        }
    }

    /// Chooses how a stream's messages are delimited, and accepts the upgrade to a WebSocket if the
    /// client asks for it.
    fn negotiate_form(&mut self, head: &Head) -> Form {
        if let Some(key) = head.websocket_key() {
            WebSocket::accept(key, head, self.output.tail());
            Form::Socket(Box::new(WebSocket::new(self.body_max())))
        } else if head.is_http_1_0 {
            self.framing.is_last = true;
            Form::Lines
        } else {
            Form::Chunks
        }
    }

    /// Writes the head of a streaming response. Deferred because the first item may be an error.
    fn begin_stream(&mut self, status: u16) {
        let Some(Exchange::Stream(_, _, form)) = &self.exchange else { return };
        if self.has_stream_head {
            return;
        }
        self.has_stream_head = true;
        // An error response has no gRPC metadata.
        let fields = [JSON, GRPC_METADATA];
        let fields = if status == 200 { &fields[..] } else { &[JSON] };
        let fields = with_common_headers(fields, self.origin.as_deref(), self.framing);
        match form {
            Form::Chunks => h1::chunked_response(self.output.tail(), status, &fields),
            Form::Lines => h1::endless_response(self.output.tail(), status, &fields),
            Form::Socket(_) => {}
        }
    }

    /// Passes a client's messages, already converted to protobuf, to the member's stream.
    fn forward(&mut self, method: &Streaming, messages: Vec<Bytes>, inputs: &mut Vec<Input>) {
        let id = StreamId(self.id());
        for message in messages {
            self.counts.received(&message);
            let message = Box::new((method.decode)(message).expect("it was encoded here"));
            inputs.push(Input::StreamMessage { id, message });
        }
    }

    /// Forwards the complete messages of a WebSocket. An invalid one closes the connection.
    fn read_socket(
        &mut self,
        gateway: &Gateway,
        method: &Streaming,
        bytes: &mut BytesMut,
        inputs: &mut Vec<Input>,
    ) {
        while let Some(Exchange::Stream(_, _, Form::Socket(socket))) = &mut self.exchange {
            match socket.read(bytes, self.output.tail()) {
                Ok(None) => return,
                Ok(Some(text)) => match gateway.read(&text, self.settings.grpc.txn_ops) {
                    Ok(messages) => self.forward(method, messages, inputs),
                    Err(status) => {
                        self.write_failure(&status);
                        return self.close(inputs);
                    }
                },
                Err(_) => return self.close(inputs),
            }
        }
    }

    /// Encodes more output when the socket can accept it. Once all is written, the stream's window
    /// is returned to the member, so a slow client holds back its own stream.
    pub fn drained(&mut self, inputs: &mut Vec<Input>) {
        self.output.refill();
        if self.output.ready.is_empty() && self.uncredited_bytes > 0 {
            let bytes = std::mem::take(&mut self.uncredited_bytes);
            inputs.push(Input::StreamWindow { id: StreamId(self.id()), bytes });
        }
    }

    /// Cancels the open request and serves no more, because the socket or its WebSocket has ended.
    pub fn close(&mut self, inputs: &mut Vec<Input>) {
        self.counts.end(Code::Cancelled);
        self.is_closing = true;
        match self.exchange.take() {
            Some(Exchange::Call(_) | Exchange::Health(..)) => {
                inputs.push(Input::Cancel(RequestId(self.id())));
            }
            Some(Exchange::Stream(..)) => inputs.push(Input::StreamClose(StreamId(self.id()))),
            Some(Exchange::Version | Exchange::MetricsRequest { .. }) | None => {}
        }
    }

    /// Starts a graceful shutdown: closes after the current response.
    pub fn shut_down(&mut self) {
        self.framing.is_last = true;
        self.is_closing |= self.exchange.is_none();
    }

    /// Handles the member's response to a request.
    pub fn reply(
        &mut self,
        id: RequestId,
        result: Result<Answer, CallError>,
        inputs: &mut Vec<Input>,
    ) {
        if id.0 != self.id() {
            return;
        }
        match (self.exchange.take(), result) {
            (Some(Exchange::Call(gateway)), Ok(answer)) => {
                let (_, message) = answer.framed();
                match message.check_size() {
                    Ok(message) => self.call_answered(&gateway, message),
                    Err(status) => self.fail(&status),
                }
            }
            (Some(Exchange::Call(_)), Err(error)) => {
                self.fail(&Status::of(&error, self.settings.grpc.compat));
            }
            (Some(Exchange::Health(mut health, request)), result) => {
                let result =
                    result.map(|answer| answer.typed().expect("a health check lists no keys"));
                health.record(&request, result);
                self.continue_health(*health, inputs);
            }
            // No other exchange waits for a reply, so this one is for a request that has ended.
            (other, _) => self.exchange = other,
        }
    }

    /// Writes the response to a unary call. A large one is converted to JSON as the client reads
    /// it, so its length is unknown and it has no `Content-Length`.
    fn call_answered(&mut self, gateway: &Gateway, message: Framed) {
        self.counts.sent(&message);
        self.counts.end(Code::Ok);
        let fields = [JSON, GRPC_METADATA];
        let text = match gateway.write(message, PART_BYTES, "", "") {
            Text::Whole(text) => return self.answer(200, &fields, &text),
            parts => parts,
        };
        // HTTP/1.0 has no chunks, so the end of the connection marks the end of the body.
        self.framing.is_last |= self.framing.is_http_1_0;
        let fields = with_common_headers(&fields, self.origin.as_deref(), self.framing);
        if self.framing.is_http_1_0 {
            h1::endless_response(self.output.tail(), 200, &fields);
            self.output.push(text, Wrapping::Plain);
        } else {
            h1::chunked_response(self.output.tail(), 200, &fields);
            self.output.push(text, Wrapping::Chunks);
            h1::last_chunk(self.output.tail());
        }
        self.is_closing |= self.framing.is_last;
    }

    /// Handles the member's response to `/version`, which is served as a peer call.
    pub fn peer_answer(&mut self, id: CallId, result: &PeerResult) {
        if id.0 == self.id() && matches!(self.exchange, Some(Exchange::Version)) {
            self.exchange = None;
            match result {
                Ok(PeerAnswer::Version { server, cluster }) => {
                    let text = peer::version_json(server, cluster, self.settings.grpc.compat);
                    self.answer(200, &[JSON], &text);
                }
                _ => self.answer(503, &[TEXT, NO_SNIFF], "Service Unavailable\n"),
            }
        }
    }

    /// Sends a message on a stream. `bytes` is its share of the stream's window, which `drained`
    /// returns to the member.
    pub fn item(&mut self, id: StreamId, item: StreamItem, bytes: u64, inputs: &mut Vec<Input>) {
        self.message(id, framed_item(item), bytes, inputs);
    }

    /// Like `item`, for a message that is already encoded as protobuf.
    pub(crate) fn message(
        &mut self,
        id: StreamId,
        item: Framed,
        bytes: u64,
        inputs: &mut Vec<Input>,
    ) {
        let Some(Exchange::Stream(gateway, method, form)) = &self.exchange else { return };
        if id.0 != self.id() {
            return;
        }
        self.counts.sent(&item);
        let text = gateway.write(
            item,
            WHOLE_ITEM_BYTES_MAX,
            r#"{"result":"#,
            &["}", form.delimiter()].concat(),
        );
        // A keep-alive ends once all requests in its body are answered; a watch stays open.
        let is_finite = method.kind == StreamKind::KeepAlive && !matches!(form, Form::Socket(_));
        self.uncredited_bytes += bytes;
        self.write_message(text);
        // Other streams send any number of messages, and ignore this count.
        self.pending_keep_alives = self.pending_keep_alives.saturating_sub(1);
        if is_finite && self.pending_keep_alives == 0 {
            inputs.push(Input::StreamClose(id));
            self.end_stream();
        }
    }

    /// Ends a stream that the member has ended, with its error as the last message.
    pub fn stream_end(&mut self, id: StreamId, result: &Result<(), CallError>) {
        if id.0 != self.id() || !matches!(self.exchange, Some(Exchange::Stream(..))) {
            return;
        }
        if let Err(error) = result {
            self.write_failure(&Status::of(error, self.settings.grpc.compat));
        }
        self.begin_stream(200);
        self.end_stream();
    }

    /// Writes an error on a stream. It sets the HTTP status only if it is the first message.
    fn write_failure(&mut self, status: &Status) {
        self.counts.end(status.code);
        self.begin_stream(http_status(status.code));
        let Some(Exchange::Stream(_, _, form)) = &self.exchange else { return };
        let text = stream_error_json(status, self.settings.grpc.compat) + form.delimiter();
        self.write_message(Text::Whole(text));
    }

    fn write_message(&mut self, text: Text) {
        self.begin_stream(200);
        if let Some(Exchange::Stream(_, _, form)) = &self.exchange {
            self.output.push(text, form.wrapping());
        }
    }

    fn end_stream(&mut self) {
        self.counts.end(Code::Ok);
        match self.exchange.take() {
            Some(Exchange::Stream(_, _, Form::Chunks)) => h1::last_chunk(self.output.tail()),
            Some(Exchange::Stream(_, _, Form::Socket(mut socket))) => {
                socket.close(self.output.tail());
                self.is_closing = true;
            }
            // Only `Form::Lines` is left. Its body ends with the connection, and `negotiate_form`
            // has set `is_last` for that.
            _ => {}
        }
        self.uncredited_bytes = 0;
        self.is_closing |= self.framing.is_last;
    }

    /// Rejects a path or HTTP method for which the gateway has no route.
    fn no_route(&mut self, status: u16, code: Code, text: &'static str) {
        match self.settings.grpc.compat {
            CompatVersion::V3_5 => self.answer(status, &[TEXT, NO_SNIFF], &format!("{text}\n")),
            _ => self.fail_with(status, &Status::new(code, text)),
        }
    }

    /// Fails a call with the HTTP status that corresponds to its gRPC code.
    fn fail(&mut self, status: &Status) {
        self.fail_with(http_status(status.code), status);
    }

    fn fail_with(&mut self, code: u16, status: &Status) {
        self.counts.end(status.code);
        let compat = self.settings.grpc.compat;
        let mut fields = vec![JSON];
        if status.code == Code::Unauthenticated && compat > CompatVersion::V3_5 {
            fields.push(("Www-Authenticate", &status.message));
        }
        self.answer(code, &fields, &error_json(status, compat));
    }

    fn answer<T>(&mut self, status: u16, fields: &[(&str, &str)], body: &T)
    where
        T: AsRef<[u8]> + ?Sized,
    {
        let fields = with_common_headers(fields, self.origin.as_deref(), self.framing);
        let start = self.output.tail().len();
        h1::response(self.output.tail(), status, &fields, body.as_ref());
        self.framing.adapt(self.output.tail(), start);
        self.is_closing |= self.framing.is_last;
    }
}

/// Adds the CORS and `Connection` headers to `fields`.
fn with_common_headers<'a>(
    fields: &[(&'a str, &'a str)],
    origin: Option<&'a str>,
    framing: Framing,
) -> Vec<(&'a str, &'a str)> {
    let mut all = fields.to_vec();
    all.extend(cors(origin));
    all.extend(framing.connection());
    all
}
