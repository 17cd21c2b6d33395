//! A connection on the client port, in either protocol: gRPC, or HTTP with JSON.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BytesMut;
use detcd::api::CallError;
use detcd::config::Config;
use detcd::id::{CallId, RequestId, StreamId};
use detcd::member::io::{Credentials, Input, PeerResult, Recipient, StreamItem};
use detcd::time::Monotonic;

use crate::grpc::{
    Answer, CallLog, Compressor, GrpcConnection, GrpcSettings, Handled, Health, PREFIX_BYTES,
    SharedResponses, Traced, UnaryCall,
};
use crate::h2::PREFACE;
use crate::http::{Access, Awaited, Bridge, HttpConnection};
pub use crate::http::{ClientSettings, MetricsRequest, PortRole};
use crate::ids;
use crate::sizes::OUTPUT_MAX;
use crate::tally::Tally;

/// Limit on the input buffered behind an unanswered HTTP/1.1 request.
const BACKLOG_MAX: usize = 1 << 16;

/// No HTTP/1.1 request line shares this many bytes with the start of the HTTP/2 preface, `PRI `.
const DECISIVE_BYTES: usize = 4;

/// Builds the client settings from the server's flags.
pub fn settings(config: &Config) -> ClientSettings {
    ClientSettings {
        grpc: GrpcSettings::of(config),
        compressor: Compressor::default(),
        access: Arc::new(Access::of(&config.flags)),
        has_common_name: false,
        defect: config.planted,
    }
}

#[derive(Debug)]
enum Protocol {
    /// The protocol is not detected yet, or the connection is rejected. The vector stays empty, and
    /// exists only so that `output` has a buffer to return.
    None(Vec<u8>),
    Grpc(Box<GrpcConnection>),
    Http(Box<HttpConnection>),
}

/// A client's connection.
#[derive(Debug)]
pub struct ClientConnection {
    number: u32,
    /// The client's address, for traces and the log.
    pub(crate) address: Option<SocketAddr>,
    settings: ClientSettings,
    role: PortRole,
    is_secure: bool,
    /// The client's identity, from its certificate.
    caller: Credentials,
    protocol: Protocol,
    /// The port does not serve the protocol, or shutdown began before it was detected.
    is_rejected: bool,
    /// Bytes received but not yet consumed.
    backlog: usize,
    health: Health,
}

impl ClientConnection {
    /// Creates a connection. `number` must be unique within the process. `is_secure` says that it
    /// uses TLS; on a port that accepts both, `secured` tells that later.
    pub fn new(
        number: u32,
        settings: ClientSettings,
        role: PortRole,
        is_secure: bool,
    ) -> ClientConnection {
        ClientConnection {
            number,
            address: None,
            settings,
            role,
            is_secure,
            caller: Credentials::None,
            protocol: Protocol::None(Vec::new()),
            is_rejected: false,
            backlog: 0,
            health: Health::Serving,
        }
    }

    /// Changes what the gRPC health service reports.
    pub fn set_health(&mut self, health: Health) {
        self.health = health;
        if let Protocol::Grpc(grpc) = &mut self.protocol {
            grpc.set_health(health);
        }
    }

    /// Whether the protocol is still undetected.
    pub fn is_undetected(&self) -> bool {
        matches!(self.protocol, Protocol::None(_)) && !self.is_rejected
    }

    /// Records that the connection uses TLS, before anything is received.
    pub fn secured(&mut self) {
        self.is_secure = true;
    }

    /// Records the name in the client's certificate. It does not authenticate JSON requests: as
    /// in etcd, the gateway refuses a client with a name while authentication is enabled.
    pub fn certified(&mut self, name: String) {
        self.settings.has_common_name = !name.is_empty();
        self.caller = Credentials::Certificate(name);
    }

    /// Bytes to write to the socket. Call `drained` after writing any.
    pub fn output(&mut self) -> &mut Vec<u8> {
        match &mut self.protocol {
            Protocol::None(output) => output,
            Protocol::Grpc(grpc) => grpc.output(),
            Protocol::Http(http) => http.output(),
        }
    }

    /// Whether to keep reading. False while responses or requests are backed up.
    pub fn wants_read(&mut self) -> bool {
        let is_held_up = match &self.protocol {
            Protocol::None(_) => false,
            Protocol::Grpc(grpc) => grpc.is_paused(),
            Protocol::Http(http) => self.backlog > BACKLOG_MAX && !http.takes_input(),
        };
        !is_held_up && self.output().len() <= OUTPUT_MAX
    }

    /// Whether an HTTP response is still being encoded. That takes time, so the driver serves such
    /// a connection in small shares, between which other connections get their turns.
    pub fn is_encoding(&self) -> bool {
        matches!(&self.protocol, Protocol::Http(http) if http.is_encoding())
    }

    /// Whether the socket is to be closed once the output is written.
    pub fn is_over(&self) -> bool {
        match &self.protocol {
            Protocol::None(_) => self.is_rejected,
            Protocol::Grpc(grpc) => grpc.is_over(),
            Protocol::Http(http) => http.is_over(),
        }
    }

    /// Whether the socket is to be closed at once.
    pub fn is_timed_out(&self) -> bool {
        matches!(&self.protocol, Protocol::Grpc(grpc) if grpc.is_timed_out())
    }

    /// Takes the calls started and the calls finished since the last invocation.
    pub fn take_calls(&mut self) -> CallLog {
        match &mut self.protocol {
            Protocol::Grpc(grpc) => std::mem::take(&mut grpc.log),
            Protocol::Http(http) => std::mem::take(&mut http.counts.log),
            Protocol::None(_) => CallLog::default(),
        }
    }

    /// The connection's counters, once its protocol is known.
    pub(crate) fn tally(&mut self) -> Option<&mut Tally> {
        match &mut self.protocol {
            Protocol::Grpc(grpc) => Some(&mut grpc.tally),
            Protocol::Http(http) => Some(&mut http.counts.tally),
            Protocol::None(_) => None,
        }
    }

    /// Takes the trace data of the gRPC calls finished since the last invocation.
    pub fn take_traced(&mut self) -> Vec<(Handled, Traced)> {
        match &mut self.protocol {
            Protocol::Grpc(grpc) => std::mem::take(&mut grpc.traced),
            Protocol::None(_) | Protocol::Http(_) => Vec::new(),
        }
    }

    /// Takes the unary gRPC calls that were slow. One that has just finished is timed up to `now`.
    pub fn take_slow(&mut self, now: Monotonic) -> Vec<UnaryCall> {
        let Protocol::Grpc(grpc) = &mut self.protocol else { return Vec::new() };
        grpc.time_calls(now);
        std::mem::take(&mut grpc.slow)
    }

    /// The handler of the request or stream with this id, unless it is gRPC.
    fn http_handler(&mut self, id: u64) -> Option<&mut HttpConnection> {
        match &mut self.protocol {
            Protocol::None(_) => None,
            Protocol::Grpc(grpc) => {
                let (_, stream) = ids::split(id);
                Bridge::of(grpc)?.get(stream)
            }
            Protocol::Http(http) => Some(http),
        }
    }

    /// The handler that may be waiting for metrics or a profile.
    fn waiting(&mut self, awaited: Awaited) -> Option<&mut HttpConnection> {
        match &mut self.protocol {
            Protocol::None(_) => None,
            Protocol::Grpc(grpc) => Bridge::of(grpc)?.waiting(awaited),
            Protocol::Http(http) => Some(http),
        }
    }

    /// Returns the pending metrics request, only once.
    pub fn take_metrics_request(&mut self) -> Option<MetricsRequest> {
        [Awaited::Text, Awaited::Profile]
            .into_iter()
            .find_map(|awaited| self.waiting(awaited)?.take_metrics_request())
    }

    /// Answers the pending metrics request.
    pub fn provide_metrics(&mut self, text: &str) {
        if let Some(http) = self.waiting(Awaited::Text) {
            http.provide_metrics(text);
        }
    }

    /// Answers the pending profile request with a profile or an error.
    pub fn profiled(&mut self, profile: &Result<Vec<u8>, String>) {
        if let Some(http) = self.waiting(Awaited::Profile) {
            http.profiled(profile);
        }
    }

    /// Sets up the handler of the protocol that the client's first bytes show, or rejects the
    /// connection if its port does not serve that protocol. Does nothing if the bytes are too few.
    fn detect_protocol(&mut self, bytes: &[u8]) {
        let known = PREFACE.len().min(bytes.len());
        let is_http2 = bytes[..known] == PREFACE[..known];
        if is_http2 && known < DECISIVE_BYTES {
            return;
        }
        // With TLS, every port serves HTTP/2. Without TLS, only the ports for gRPC do.
        if is_http2 && (self.is_secure || matches!(self.role, PortRole::All | PortRole::Grpc)) {
            let caller = std::mem::take(&mut self.caller);
            let mut grpc = GrpcConnection::new(self.number, self.settings.grpc, caller);
            grpc.set_health(self.health);
            grpc.compressor = self.settings.compressor.clone();
            // As in etcd, HTTP endpoints are served over HTTP/2 only with TLS.
            if self.is_secure && self.role != PortRole::Grpc {
                let bridge = Bridge::new(self.number, self.settings.clone(), self.role);
                grpc.bridge = Some(Box::new(bridge));
            }
            self.protocol = Protocol::Grpc(Box::new(grpc));
        } else if !is_http2 && self.role != PortRole::Grpc {
            let settings = self.settings.clone();
            let http = HttpConnection::new(self.number, settings, self.role, self.is_secure);
            self.protocol = Protocol::Http(Box::new(http));
        } else {
            self.is_rejected = true;
        }
    }

    /// Processes received bytes. What is not consumed stays in `bytes`, and must be passed again.
    pub fn receive(&mut self, bytes: &mut BytesMut, now: Monotonic, inputs: &mut Vec<Input>) {
        if self.is_undetected() {
            self.detect_protocol(bytes);
        }
        match &mut self.protocol {
            Protocol::None(_) => {}
            Protocol::Grpc(grpc) => grpc.receive(bytes, now, inputs),
            Protocol::Http(http) => http.receive(bytes, now, inputs),
        }
        self.backlog = bytes.len();
        if bytes.is_empty() {
            *bytes = BytesMut::new(); // An idle connection holds no buffer.
        }
    }

    /// Resumes sending when the socket can accept more.
    pub fn drained(&mut self, now: Monotonic, inputs: &mut Vec<Input>) {
        match &mut self.protocol {
            Protocol::None(_) => {}
            Protocol::Grpc(grpc) => grpc.drained(now, inputs),
            Protocol::Http(http) => http.drained(inputs),
        }
    }

    /// When `tick` is due, if ever.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        match &self.protocol {
            Protocol::None(_) => None,
            Protocol::Grpc(grpc) => grpc.next_deadline(),
            Protocol::Http(http) => http.next_deadline(),
        }
    }

    /// Handles expired deadlines.
    pub fn tick(&mut self, now: Monotonic, inputs: &mut Vec<Input>) {
        match &mut self.protocol {
            Protocol::None(_) => {}
            Protocol::Grpc(grpc) => grpc.tick(now, inputs),
            Protocol::Http(http) => http.tick(now, inputs),
        }
    }

    /// Cancels all open calls after the socket has closed.
    pub fn close(&mut self, inputs: &mut Vec<Input>) {
        match &mut self.protocol {
            Protocol::None(_) => {}
            Protocol::Grpc(grpc) => grpc.close(inputs),
            Protocol::Http(http) => http.close(inputs),
        }
    }

    /// Starts a graceful shutdown: finishes open requests and accepts no new ones.
    pub fn shut_down(&mut self) {
        match &mut self.protocol {
            Protocol::None(_) => self.is_rejected = true,
            Protocol::Grpc(grpc) => grpc.shut_down(),
            Protocol::Http(http) => http.shut_down(),
        }
    }

    /// Answers a request.
    pub fn reply(
        &mut self,
        id: RequestId,
        result: Result<Answer, CallError>,
        inputs: &mut Vec<Input>,
    ) {
        if let Some(http) = self.http_handler(id.0) {
            http.reply(id, result, inputs);
        } else if let Protocol::Grpc(grpc) = &mut self.protocol {
            grpc.reply(id, result);
        }
    }

    /// Answers a client request that is served as a peer call (`/version`).
    pub fn peer_answer(&mut self, id: CallId, result: &PeerResult) {
        if let Some(http) = self.http_handler(id.0) {
            http.peer_answer(id, result);
        }
    }

    /// Sends a message on a stream.
    ///
    /// `bytes` is what the message took of the member's window for the stream.
    pub fn item(&mut self, id: StreamId, item: StreamItem, bytes: u64, inputs: &mut Vec<Input>) {
        if let Some(http) = self.http_handler(id.0) {
            http.item(id, item, bytes, inputs);
        } else if let Protocol::Grpc(grpc) = &mut self.protocol {
            grpc.item(id, item, bytes, inputs);
        }
    }

    /// Sends the responses of broadcasts to one recipient.
    pub fn shared_items(
        &mut self,
        to: &Recipient,
        shared: &mut SharedResponses,
        inputs: &mut Vec<Input>,
    ) {
        if let Some(http) = self.http_handler(to.stream.0) {
            for message in shared.for_gateway(to.watch_id) {
                let bytes = (message.len() - PREFIX_BYTES) as u64;
                http.message(to.stream, message, bytes, inputs);
            }
        } else if let Protocol::Grpc(grpc) = &mut self.protocol {
            grpc.shared_items(to, shared, inputs);
        }
    }

    /// Ends a stream.
    pub fn stream_end(&mut self, id: StreamId, result: &Result<(), CallError>) {
        if let Some(http) = self.http_handler(id.0) {
            http.stream_end(id, result);
        } else if let Protocol::Grpc(grpc) = &mut self.protocol {
            grpc.stream_end(id, result);
        }
    }
}
