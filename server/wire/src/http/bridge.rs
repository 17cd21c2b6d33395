//! HTTP endpoints and the gateway over HTTP/2, which etcd serves only with TLS (contract-api.md,
//! section 8.1). Each stream has its own `HttpConnection`, whose response is translated into
//! frames.

use std::any::Any;
use std::collections::BTreeMap;

use bytes::BytesMut;
use detcd::member::io::Input;
use detcd::time::Monotonic;

use super::{Awaited, ClientSettings, Exchange, HttpConnection, MetricsRequest, PortRole, TEXT};
use crate::grpc::{CallLog, GrpcConnection, OtherStreams};
use crate::h1::{HEAD_MAX, Head, Malformed, Message, Reader, Start};
use crate::h2::{self, ErrorCode, Event};
use crate::tally::Tally;
use crate::target;

/// Limit on concurrent requests: each may buffer a body, and every flush visits all of them.
const REQUESTS_MAX: usize = 250;

/// The response headers that are forwarded over HTTP/2. Any other is dropped, so a header that a
/// handler newly writes must be added here.
const FIELDS: [&str; 11] = [
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-allow-origin",
    "allow",
    "content-disposition",
    "content-encoding",
    "content-length",
    "content-type",
    "grpc-metadata-content-type",
    "location",
    "x-content-type-options",
];

/// A request and its response.
#[derive(Debug)]
struct BridgedRequest {
    http: HttpConnection,
    /// The request, buffered until it is complete.
    request: Option<(Head, BytesMut)>,
    /// False for `HEAD`.
    wants_body: bool,
    /// Parses the HTTP/1.1 response that `http` writes.
    response: Reader,
}

impl BridgedRequest {
    /// Sends the available part of the response, subject to flow control.
    fn flush(
        &mut self,
        stream: u32,
        frames: &mut h2::Connection,
        events: &mut Vec<Event>,
        inputs: &mut Vec<Input>,
    ) {
        while frames.is_open(stream) && !frames.has_unsent(stream) {
            self.http.drained(inputs);
            let mut written = BytesMut::from(&*std::mem::take(self.http.output()));
            if written.is_empty() {
                return;
            }
            // `http` writes a head in one piece, so it is complete here. It can still be malformed,
            // because a redirect repeats the client's path, which may contain control characters
            // other than line ends.
            if !self.response.is_in_body() {
                let Ok(Some(head @ Head { start: Start::Response { status }, .. })) =
                    self.response.head(&mut written)
                else {
                    return frames.reset(stream, ErrorCode::Cancel);
                };
                let field = |name| Some((name, head.field(name)?.to_owned().into()));
                let mut fields = vec![(":status", status.to_string().into())];
                fields.extend(FIELDS.into_iter().filter_map(field));
                frames.respond(stream, &fields);
            }
            let (part, is_last) = self.response.part(&mut written).expect("it was written here");
            if self.wants_body && !part.is_empty() {
                frames.send(stream, [part], events);
            }
            if is_last {
                frames.end(stream, Vec::new(), events);
            }
        }
    }
}

/// The streams of a connection that are not gRPC.
#[derive(Debug)]
pub struct Bridge {
    number: u32,
    settings: ClientSettings,
    role: PortRole,
    requests: BTreeMap<u32, BridgedRequest>,
}

impl Bridge {
    /// Creates the bridge for connection `number`.
    pub fn new(number: u32, settings: ClientSettings, role: PortRole) -> Bridge {
        Bridge { number, settings, role, requests: BTreeMap::new() }
    }

    /// The bridge that a connection has been given, if any.
    pub fn of(connection: &mut GrpcConnection) -> Option<&mut Bridge> {
        (connection.bridge.as_deref_mut()? as &mut dyn Any).downcast_mut()
    }

    /// The handler of a stream.
    pub fn get(&mut self, stream: u32) -> Option<&mut HttpConnection> {
        self.requests.get_mut(&stream).map(|bridged| &mut bridged.http)
    }

    /// The handlers of all streams.
    fn all(&mut self) -> impl Iterator<Item = &mut HttpConnection> {
        self.requests.values_mut().map(|bridged| &mut bridged.http)
    }

    /// The next request waiting for metrics, or for a profile. A request that the process is
    /// already working on comes first.
    pub fn waiting(&mut self, awaited: Awaited) -> Option<&mut HttpConnection> {
        let waiting = self
            .all()
            .filter(|http| http.metrics_request().map(MetricsRequest::awaited) == Some(awaited));
        waiting.max_by_key(|http| {
            matches!(http.exchange, Some(Exchange::MetricsRequest { is_requested: true, .. }))
        })
    }

    /// Whether a request is for the bridge. Only a port that serves everything has gRPC requests
    /// too.
    fn serves(&self, head: &h2::Head) -> bool {
        self.role != PortRole::All
            || !head.field("content-type").is_some_and(|kind| kind.starts_with(b"application/grpc"))
    }

    /// Translates a request's head to HTTP/1.1, and creates the handler of its stream.
    fn begin(&mut self, stream: u32, head: &h2::Head) {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        // A stream cannot be upgraded.
        let fields = head.fields.iter().filter(|field| field.name != "sec-websocket-key");
        let fields = fields.map(|field| (text(&field.name), text(&field.value))).collect();
        let path = text(&head.path);
        // A malformed path is routed as it is, and matches no handler.
        let target = target::normalize(&path).map_or_else(|| path.clone(), |(_, target)| target);
        let start = Start::Request { method: text(&head.method), target };
        let request = Some((Head { start, is_http_1_0: false, fields }, BytesMut::new()));
        // HTTP over HTTP/2 is served only with TLS.
        let is_secure = true;
        let mut http =
            HttpConnection::new(self.number, self.settings.clone(), self.role, is_secure);
        http.stream = Some(stream);
        let wants_body = head.method != "HEAD";
        self.requests.insert(
            stream,
            BridgedRequest { http, request, wants_body, response: Reader::of_responses() },
        );
    }
}

impl OtherStreams for Bridge {
    fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.requests.values().filter_map(|bridged| bridged.http.next_deadline()).min()
    }

    fn try_handle(
        &mut self,
        event: &Event,
        frames: &mut h2::Connection,
        now: Monotonic,
        inputs: &mut Vec<Input>,
    ) -> bool {
        let (stream, data, is_last) = match event {
            Event::Request { stream, head, is_whole } if self.serves(head) => {
                let size: usize = head.fields.iter().map(h2::Field::size).sum();
                let size = size + head.method.len() + head.path.len();
                if self.requests.len() == REQUESTS_MAX || size > HEAD_MAX {
                    frames.reset(*stream, ErrorCode::RefusedStream);
                    return true;
                }
                self.begin(*stream, head);
                (stream, &[][..], *is_whole)
            }
            Event::Data { stream, data, is_last } => (stream, &data[..], *is_last),
            // The gRPC layer takes its own requests, and counts pings and sent data. `sweep` finds
            // a stream of the bridge that was reset.
            _ => return false,
        };
        let Some(BridgedRequest { http, request, .. }) = self.requests.get_mut(stream) else {
            return false;
        };
        let Some((head, mut body)) = request.take() else { return true };
        body.extend_from_slice(data);
        if body.len() > http.body_max() {
            http.answer(400, &[TEXT], &format!("400 Bad Request: {}", Malformed::TooLarge));
        } else if is_last {
            http.request(Message { head, body: body.freeze() }, now, inputs);
        } else {
            *request = Some((head, body));
        }
        true
    }

    fn flush(
        &mut self,
        frames: &mut h2::Connection,
        events: &mut Vec<Event>,
        inputs: &mut Vec<Input>,
    ) {
        for (stream, bridged) in &mut self.requests {
            bridged.flush(*stream, frames, events, inputs);
        }
    }

    fn sweep(
        &mut self,
        is_open: &dyn Fn(u32) -> bool,
        log: &mut CallLog,
        tally: &mut Tally,
        inputs: &mut Vec<Input>,
    ) {
        self.requests.retain(|stream, bridged| {
            if !is_open(*stream) {
                bridged.http.close(inputs);
            }
            let counts = &mut bridged.http.counts;
            log.started.append(&mut counts.log.started);
            log.handled.append(&mut counts.log.handled);
            tally.add(&std::mem::take(&mut counts.tally));
            is_open(*stream)
        });
    }

    fn tick(&mut self, now: Monotonic, inputs: &mut Vec<Input>) {
        for http in self.all() {
            http.tick(now, inputs);
        }
    }
}
