//! Varies how a client uses gRPC: deadlines, compression, metadata, growing windows, pings and
//! health checks. It also sends invalid calls, which must not affect the connection's other calls.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use detcd::api::Code;
use detcd_wire::capture::{Capture, Captured, Events};
use detcd_wire::grpc::{Channel, ChannelEvent, Ending, Fields, PREFIX_BYTES};
use detsim_kernel::seed::Draw;
use flate2::Compression;
use flate2::write::GzEncoder;

use super::Dialect;
use super::framing::DrawnFramer;

/// The initial window of a client that grows its window, as grpc-go does when it estimates the
/// bandwidth.
const FIRST_WINDOW_BYTES: u32 = 16 << 10;

const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";
const HEALTH_LIST: &str = "/grpc.health.v1.Health/List";
const HEALTH_WATCH: &str = "/grpc.health.v1.Health/Watch";
/// The method for invalid calls. Any method would do whose calls no checker counts.
const STATUS: &str = "/etcdserverpb.Maintenance/Status";
/// The bytes of a health list before its only `HealthCheckResponse`. In protobuf, they begin a map
/// entry of 6 bytes, with an empty key (the name for the whole server) and a value of 2 bytes.
const SERVER_ENTRY: &[u8] = b"\x0a\x06\x0a\0\x12\x02";
/// A message without fields, which consists only of gRPC's prefix.
const EMPTY_MESSAGE: &[u8] = &[0; PREFIX_BYTES];

/// A call that is not recorded in the history, with the status codes that etcd's releases return
/// for it.
#[derive(Debug)]
struct ExtraCall {
    path: &'static str,
    field: Option<(&'static str, &'static str)>,
    body: &'static [u8],
    codes: &'static [Code],
}

const fn extra(path: &'static str, body: &'static [u8], codes: &'static [Code]) -> ExtraCall {
    ExtraCall { path, field: None, body, codes }
}

const fn with_field(name: &'static str, value: &'static str, codes: &'static [Code]) -> ExtraCall {
    ExtraCall { field: Some((name, value)), ..extra(STATUS, EMPTY_MESSAGE, codes) }
}

/// Each body begins with gRPC's prefix: a compression flag, and a big-endian length of four bytes.
const EXTRA_CALLS: &[ExtraCall] = &[
    extra(HEALTH_CHECK, EMPTY_MESSAGE, &[Code::Ok]),
    // This asks for the health of a service called `kv`, which does not exist.
    extra(HEALTH_CHECK, b"\0\0\0\0\x04\x0a\x02kv", &[Code::NotFound]),
    extra(HEALTH_LIST, EMPTY_MESSAGE, &[Code::Ok, Code::Unimplemented]),
    extra("/etcdserverpb.KV/Scan", EMPTY_MESSAGE, &[Code::Unimplemented]),
    extra("/etcdserverpb.KV/100%25", EMPTY_MESSAGE, &[Code::Unimplemented]),
    extra("/grpc.reflection.v2.Reflection/List", EMPTY_MESSAGE, &[Code::Unimplemented]),
    // These have no message, half a message, and a field of an unknown wire type.
    extra(STATUS, b"", &[Code::Unknown, Code::Internal]),
    extra(STATUS, b"\0\0\0\0\x02\x08", &[Code::Unknown, Code::Internal]),
    extra(HEALTH_CHECK, b"\0\0\0\0\x01\x0f", &[Code::Internal]),
    // These have a length over the limit, and compression flags without a declared encoding.
    extra(STATUS, b"\0\x10\0\0\0", &[Code::ResourceExhausted]),
    extra(STATUS, b"\x01\0\0\0\x01\0", &[Code::Internal]),
    extra(STATUS, b"\x02\0\0\0\x01\0", &[Code::Internal]),
    with_field("grpc-encoding", "snappy", &[Code::Unimplemented]),
    // These timeouts have an undefined unit, and more than eight digits.
    with_field("grpc-timeout", "5s", &[Code::Internal]),
    with_field("grpc-timeout", "123456789S", &[Code::Internal]),
];

/// The randomly chosen behaviour of one gRPC connection. The odds are not modelled on any client.
#[derive(Debug)]
pub struct Habits {
    dialect: Dialect,
    /// The metadata that is sent with every call.
    metadata: Fields,
    compresses: bool,
    sets_deadlines: bool,
    /// The size up to which the window may grow.
    window_bytes: u32,
    /// The value of `newest_stream` at the last ping, 0 before the first ping, or `None` if this
    /// client never pings. Clients that estimate bandwidth ping after responses. A server closes a
    /// connection that pings too often, but resets its count when it responds. So the client pings
    /// again only after the response on a later stream.
    newest_stream_at_ping: Option<u32>,
    /// The stream of the latest call.
    newest_stream: u32,
    /// The extra calls that have not ended, by stream.
    extra_calls: BTreeMap<u32, &'static ExtraCall>,
    /// The stream of the client's health watch, if it has one.
    health_stream: Option<u32>,
    /// The last message of the health watch.
    last_health: Bytes,
    /// A copy of the decoder that records applications' connections. It is tested here, and must
    /// see what the client sees.
    capture: Option<Capture>,
}

impl Habits {
    /// Chooses the behaviour of a new connection, and opens the connection.
    pub fn open(mut dialect: Dialect, window_bytes: u32) -> (Habits, Channel) {
        let first_window = if dialect.one_in(2) { FIRST_WINDOW_BYTES } else { window_bytes };
        let framer = Box::new(DrawnFramer::new(dialect.split()));
        let mut channel = Channel::with_framer(first_window.min(window_bytes), framer);
        // This value has all printable ASCII characters, and its length needs more than one byte in
        // any HPACK encoding.
        let long: String = (b'!'..=b'~').chain(b'!'..=b'~').map(char::from).collect();
        let mut metadata: Fields = vec![
            ("content-type", "application/grpc+proto".into()),
            ("user-agent", "grpc-go/1.71.0".into()),
            ("client-api-version", "3.6.0".into()),
            ("x-request-notes", long.into()),
        ];
        metadata.retain(|_| dialect.one_in(2));
        let compresses = dialect.one_in(6);
        metadata.extend(compresses.then(|| ("grpc-encoding", "gzip".into())));
        let health_stream = dialect.one_in(3).then(|| channel.call(HEALTH_WATCH, Fields::new()));
        if let Some(stream) = health_stream {
            channel.send(stream, EMPTY_MESSAGE, true);
        }
        let sets_deadlines = dialect.one_in(2);
        let newest_stream_at_ping = dialect.one_in(2).then_some(0);
        let capture = dialect.one_in(4).then(Capture::default);
        let habits = Habits {
            dialect,
            metadata,
            compresses,
            sets_deadlines,
            window_bytes,
            newest_stream_at_ping,
            newest_stream: 0,
            extra_calls: BTreeMap::new(),
            health_stream,
            last_health: Bytes::new(),
            capture,
        };
        (habits, channel)
    }

    /// Begins a call, and returns its stream. Sometimes an [`ExtraCall`] is sent first, but never
    /// on a connection with a capture, which accepts only valid requests.
    pub fn begin_call(
        &mut self,
        channel: &mut Channel,
        path: &'static str,
        mut fields: Fields,
        timeout: Option<Duration>,
    ) -> u32 {
        if self.capture.is_none() && self.dialect.one_in(40) {
            let extra = self.dialect.stream.pick(EXTRA_CALLS);
            let field = extra.field.map(|(name, value)| (name, value.into()));
            let stream = channel.call(extra.path, field.into_iter().collect());
            channel.send(stream, extra.body, true);
            self.extra_calls.insert(stream, extra);
        }
        // etcd accepts a token under either name.
        for (name, _) in fields.iter_mut().filter(|(name, _)| *name == "token") {
            *name = *self.dialect.stream.pick(&["token", "authorization"]);
        }
        fields.extend(self.metadata.iter().cloned());
        if self.sets_deadlines
            && let Some(left) = timeout
        {
            fields.push(("grpc-timeout", self.dialect.timeout(left).into()));
        }
        if self.dialect.one_in(8) {
            // This is the header of W3C Trace Context: version, trace ID, parent ID and flags.
            // An ID must not be zero. The lowest flag says whether the trace is sampled.
            let id = self.dialect.stream.within(1..=u64::MAX - 1);
            let parent = format!("00-{id:032x}-{id:016x}-{:02x}", id % 2);
            fields.push(("traceparent", parent.into()));
        }
        self.newest_stream = channel.call(path, fields);
        self.newest_stream
    }

    /// Takes a message with its gRPC prefix, and possibly compresses it. gRPC lets each message
    /// decide that separately.
    pub fn maybe_compress(&mut self, message: Bytes) -> Bytes {
        if !self.compresses || self.dialect.one_in(2) {
            return message;
        }
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        let written = encoder.write_all(&message[PREFIX_BYTES..]);
        let packed = written.and_then(|()| encoder.finish()).expect("a vector grows");
        // gRPC's prefix is the flag for compression and the length.
        [&[1], &(packed.len() as u32).to_be_bytes()[..], &packed].concat().into()
    }

    /// Feeds the bytes that the client sends to the capture, if there is one.
    pub fn sent(&mut self, bytes: &[u8]) {
        if let Some(capture) = &mut self.capture {
            capture.sent(bytes, &mut Events::new()).expect("requests are valid");
        }
    }

    /// Feeds received bytes to the capture, if there is one, and compares its events with the
    /// `events` that the client has decoded from the same bytes.
    ///
    /// # Errors
    ///
    /// If the capture cannot read the bytes, or lacks one of those events.
    pub fn check_capture(&mut self, bytes: &[u8], events: &[ChannelEvent]) -> Result<(), String> {
        let Some(capture) = &mut self.capture else { return Ok(()) };
        let mut captured = Events::new();
        capture.received(bytes, &mut captured).map_err(|opaque| opaque.to_string())?;
        // The events must occur in the capture in the same order. The capture may have additional
        // ones, for calls whose cancellation has not been sent yet.
        let mut remaining = captured.iter();
        for event in events {
            let is_captured = match event {
                // The capture is not expected to report these.
                ChannelEvent::Ready
                | ChannelEvent::GoAway
                | ChannelEvent::Ended { ending: Ending::Unprocessed, .. } => continue,
                ChannelEvent::Message { stream, message, .. } => {
                    remaining.any(|(number, other)| {
                        number == stream
                            && matches!(other, Captured::Response(copy) if copy == message)
                    })
                }
                ChannelEvent::Ended { stream, ending } => remaining.any(|(number, other)| {
                    number == stream && matches!(other, Captured::Ended(copy) if copy == ending)
                }),
            };
            if !is_captured {
                return Err(format!("a capture misses {event:?}"));
            }
        }
        Ok(())
    }

    /// Reacts to an event. Returns true if the event belongs to no operation, so that the caller
    /// must ignore it.
    ///
    /// # Errors
    ///
    /// If the event is a wrong response to an extra call or to the health watch.
    pub fn intercept(
        &mut self,
        event: &ChannelEvent,
        channel: &mut Channel,
    ) -> Result<bool, String> {
        let is_health = |stream: &u32| self.health_stream == Some(*stream);
        match event {
            ChannelEvent::Message { stream, message, .. } if is_health(stream) => {
                if self.last_health == message {
                    return Err("a gRPC health watch got the same status twice in a row".to_owned());
                }
                check_health(message)?;
                self.last_health = message.clone();
            }
            ChannelEvent::Message { stream, message, .. }
                if self.extra_calls.contains_key(stream) =>
            {
                // The only extra calls that may succeed are health checks and health lists.
                let listed = message
                    .strip_prefix(SERVER_ENTRY)
                    .filter(|_| self.extra_calls[stream].path == HEALTH_LIST);
                check_health(listed.unwrap_or(message))?;
            }
            ChannelEvent::Ended { stream, .. } if is_health(stream) => {}
            ChannelEvent::Ended { stream, ending } => match self.extra_calls.remove(stream) {
                Some(extra) => check_ending(extra, ending)?,
                None => {
                    self.after_call(*stream, ending, channel);
                    return Ok(false);
                }
            },
            ChannelEvent::GoAway => {
                // Cancel the health watch, or a server that stops gracefully would wait for it.
                if let Some(stream) = self.health_stream {
                    channel.cancel(stream);
                }
                return Ok(false);
            }
            ChannelEvent::Ready | ChannelEvent::Message { .. } => return Ok(false),
        }
        Ok(true)
    }

    /// Sometimes pings, or widens the window, after the call of an operation has ended.
    fn after_call(&mut self, stream: u32, ending: &Ending, channel: &mut Channel) {
        let is_due = self.newest_stream_at_ping.is_some_and(|after| stream > after);
        if *ending == Ending::Done && is_due && self.dialect.one_in(8) {
            channel.ping();
            self.newest_stream_at_ping = Some(self.newest_stream);
        }
        if self.dialect.one_in(16) {
            channel.widen(self.window_bytes.min(channel.window_bytes().saturating_mul(2)));
        }
    }
}

/// Checks that a health response says `SERVING` or `NOT_SERVING`.
fn check_health(message: &[u8]) -> Result<(), String> {
    match message {
        // Field 1 is a varint with the status.
        [8, 1 | 2] => Ok(()),
        _ => Err(format!("a gRPC health check returned the invalid status {message:?}")),
    }
}

fn check_ending(extra: &ExtraCall, ending: &Ending) -> Result<(), String> {
    match ending {
        Ending::Unprocessed => Ok(()),
        Ending::Done if extra.codes.contains(&Code::Ok) => Ok(()),
        Ending::Failed(code, _) if extra.codes.contains(code) => Ok(()),
        // A learner refuses health checks like most other calls. Only the text tells this refusal
        // from other failures.
        Ending::Failed(_, why)
            if [HEALTH_CHECK, HEALTH_LIST].contains(&extra.path)
                && why.ends_with("not supported for learner") =>
        {
            Ok(())
        }
        _ => Err(format!("{extra:?} ends as {ending:?}")),
    }
}
