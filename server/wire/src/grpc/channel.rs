//! A gRPC client without I/O: encodes calls, and decodes response messages and statuses.

use std::collections::BTreeMap;

use bytes::Bytes;
use detcd::api::Code;
use percent_encoding::percent_decode;

use super::message::Messages;
use crate::h2::{Answer, Broken, Caller, ErrorCode, Field, Fields, Framer};

/// An event received from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChannelEvent {
    /// The server accepts calls.
    Ready,
    /// A response message.
    Message {
        /// The call's stream.
        stream: u32,
        /// The message.
        message: Bytes,
        /// Bytes of the stream's flow-control window that the message uses.
        bytes: u32,
    },
    /// A call ended.
    Ended {
        /// The call's stream.
        stream: u32,
        /// The outcome.
        ending: Ending,
    },
    /// The server sent GOAWAY and accepts no new calls on this connection.
    GoAway,
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The call succeeded.
    Done,
    /// The server did not process the call.
    Unprocessed,
    /// The call failed with this status code and message.
    Failed(Code, String),
}

#[derive(Debug, Default)]
struct Call {
    messages: Messages,
    /// The remaining receive window, as advertised to the server.
    window: u32,
    /// Bytes of messages delivered to the application but not yet consumed.
    unconsumed: u32,
    /// Bytes consumed but not yet returned in a window update.
    unacknowledged: u32,
    /// Extra window granted in advance so that a large message can complete.
    ahead: u32,
}

impl Call {
    /// The window increment to send now. Nonzero once a quarter of the window is consumed, or when
    /// a partial message needs more window and the application has nothing else to read. Without
    /// the second rule, a message that is larger than the window could never arrive. The increment
    /// is added to `window`, so the caller must send it.
    fn take_window_increment(&mut self, window_bytes: u32) -> u32 {
        let missing = self.messages.missing() as u32;
        let lacking = if self.unconsumed == 0 { missing.saturating_sub(self.window) } else { 0 };
        if lacking == 0 && self.unacknowledged < window_bytes / 4 {
            return 0;
        }
        let more = lacking.max(self.unacknowledged);
        // Whatever exceeds the consumed bytes is granted in advance.
        self.ahead += more - self.unacknowledged;
        self.window += more;
        self.unacknowledged = 0;
        more
    }

    /// Records consumed bytes. Window that was granted in advance is not granted a second time.
    fn consumed(&mut self, bytes: u32) {
        let paid = self.ahead.min(bytes);
        self.ahead -= paid;
        self.unacknowledged += bytes - paid;
        self.unconsumed = self.unconsumed.saturating_sub(bytes);
    }
}

/// A client's connection.
#[derive(Debug)]
pub struct Channel {
    caller: Caller,
    calls: BTreeMap<u32, Call>,
    window_bytes: u32,
    /// Empty between calls of `receive`, and kept only for its allocation.
    answers: Vec<Answer>,
    is_ready: bool,
}

impl Channel {
    /// Creates a connection. The server may send up to `window_bytes` of unconsumed data per
    /// stream.
    pub fn new(window_bytes: u32) -> Channel {
        Channel::with_caller(Caller::new(window_bytes), window_bytes)
    }

    /// Like [`Channel::new`], but `framer` decides how requests are split into frames.
    pub fn with_framer(window_bytes: u32, framer: Box<dyn Framer>) -> Channel {
        Channel::with_caller(Caller::with_framer(window_bytes, framer), window_bytes)
    }

    fn with_caller(caller: Caller, window_bytes: u32) -> Channel {
        Channel {
            caller,
            calls: BTreeMap::new(),
            window_bytes,
            answers: Vec::new(),
            is_ready: false,
        }
    }

    /// How many bytes of a stream the server may send ahead.
    pub fn window_bytes(&self) -> u32 {
        self.window_bytes
    }

    /// Raises the receive window of all streams, including open ones, but not that of the
    /// connection. A smaller value is ignored.
    pub fn widen(&mut self, window_bytes: u32) {
        if window_bytes > self.window_bytes {
            let more = window_bytes - self.window_bytes;
            self.window_bytes = window_bytes;
            for call in self.calls.values_mut() {
                call.window += more;
            }
            self.caller.set_window(window_bytes);
        }
    }

    /// Whether the server accepts calls.
    pub fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Takes the bytes to send.
    pub fn take_output(&mut self) -> Vec<u8> {
        self.caller.take_output()
    }

    /// Starts a call and returns its stream id. `more` adds to the standard headers, or replaces
    /// them.
    pub fn call(&mut self, path: &'static str, more: Fields) -> u32 {
        let mut fields: Fields = vec![
            (":method", "POST".into()),
            (":scheme", "http".into()),
            (":path", path.into()),
            (":authority", "etcd".into()),
            ("content-type", "application/grpc".into()),
            ("te", "trailers".into()),
        ];
        fields.retain(|(name, _)| more.iter().all(|(given, _)| given != name));
        fields.extend(more);
        let stream = self.caller.begin(&fields);
        let call = Call { window: self.window_bytes, ..Call::default() };
        self.calls.insert(stream, call);
        stream
    }

    /// Sends a message that already has its length prefix. `is_last` ends the request after it.
    pub fn send(&mut self, stream: u32, message: &[u8], is_last: bool) {
        self.caller.send(stream, message, is_last);
    }

    /// Pings the server, which closes the connection if that happens too often.
    pub fn ping(&mut self) {
        self.caller.ping();
    }

    /// Cancels a call.
    pub fn cancel(&mut self, stream: u32) {
        self.calls.remove(&stream);
        self.caller.cancel(stream);
    }

    /// Returns the `bytes` of consumed messages to the stream's window.
    pub fn consumed(&mut self, stream: u32, bytes: u32) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        call.consumed(bytes);
        let more = call.take_window_increment(self.window_bytes);
        self.caller.send_window_update(stream, more);
    }

    /// Processes received bytes.
    ///
    /// # Errors
    ///
    /// If the server violates HTTP/2 or gRPC; the connection is then unusable.
    pub fn receive(
        &mut self,
        bytes: &[u8],
        received: &mut Vec<ChannelEvent>,
    ) -> Result<(), Broken> {
        let mut answers = std::mem::take(&mut self.answers);
        let read = self.caller.receive(bytes, &mut answers);
        for answer in answers.drain(..) {
            match answer {
                Answer::Ready => {
                    self.is_ready = true;
                    received.push(ChannelEvent::Ready);
                }
                Answer::Data { stream, data, is_last } => {
                    self.data(stream, data, received)?;
                    if is_last {
                        let text = "server closed the stream without sending trailers".to_owned();
                        self.end(stream, Ending::Failed(Code::Internal, text), received);
                    }
                }
                Answer::Fields { stream, fields, is_last: true } => {
                    self.end(stream, Ending::of_trailers(&fields)?, received);
                }
                Answer::Fields { fields, .. } => {
                    let kind = Field::find(&fields, "content-type");
                    if !kind.is_some_and(|kind| kind.starts_with(b"application/grpc")) {
                        return Err(Broken("a response is not gRPC"));
                    }
                }
                Answer::Reset { stream, code } => {
                    self.end(stream, Ending::of_reset(code), received)
                }
                Answer::GoAway { last } => {
                    self.is_ready = false;
                    received.push(ChannelEvent::GoAway);
                    for stream in self.calls.split_off(&last.saturating_add(1)).into_keys() {
                        received.push(ChannelEvent::Ended { stream, ending: Ending::Unprocessed });
                    }
                }
            }
        }
        self.answers = answers;
        read
    }

    fn end(&mut self, stream: u32, ending: Ending, received: &mut Vec<ChannelEvent>) {
        if self.calls.remove(&stream).is_some() {
            received.push(ChannelEvent::Ended { stream, ending });
        }
    }

    fn data(
        &mut self,
        stream: u32,
        data: Bytes,
        received: &mut Vec<ChannelEvent>,
    ) -> Result<(), Broken> {
        let Some(call) = self.calls.get_mut(&stream) else { return Ok(()) };
        let window = call.window.checked_sub(data.len() as u32);
        call.window = window.ok_or(Broken("the flow-control window was exceeded"))?;
        let fed = call.messages.feed(data, |message, bytes| {
            let bytes = bytes as u32;
            call.unconsumed += bytes;
            received.push(ChannelEvent::Message { stream, message, bytes });
        });
        fed.map_err(|_| Broken("a message cannot be read"))?;
        let more = call.take_window_increment(self.window_bytes);
        self.caller.send_window_update(stream, more);
        Ok(())
    }
}

impl Ending {
    /// Reads the outcome of a call from its trailers.
    pub(crate) fn of_trailers(fields: &[Field]) -> Result<Ending, Broken> {
        let code = Field::find(fields, "grpc-status").ok_or(Broken("a call has no status"))?;
        if &**code == b"0" {
            return Ok(Ending::Done);
        }
        let text = Field::find(fields, "grpc-message").map_or(&b""[..], |text| text);
        let number = str::from_utf8(code).ok().and_then(|digits| digits.parse().ok());
        let text = percent_decode(text).decode_utf8_lossy().into_owned();
        Ok(Ending::Failed(Code::of_number(number), text))
    }

    /// The outcome of a call whose stream the server has reset with this error code. Only
    /// REFUSED_STREAM guarantees that the call had no effect (RFC 9113, section 8.7). All other
    /// codes become `Internal`, and appear in the message.
    pub(crate) fn of_reset(code: u32) -> Ending {
        if code == ErrorCode::RefusedStream as u32 {
            return Ending::Unprocessed;
        }
        let text = format!("stream terminated by RST_STREAM with error code: {code}");
        Ending::Failed(Code::Internal, text)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::BytesMut;
    use detcd::api::{ApiError, CallError, Request, Response};
    use detcd::config::CompatVersion;
    use detcd::id::{RequestId, StreamId};
    use detcd::member::io::{Credentials, Input, StreamItem, StreamMessage};
    use detcd::proto::etcdserverpb as pb;
    use detcd::proto::mvccpb::{Event, KeyValue};
    use detcd::time::Monotonic;

    use super::*;
    use crate::grpc::{GrpcConnection, GrpcSettings, encode_message, encode_request, read_item};

    /// A client connected to the real server-side connection.
    struct Both {
        channel: Channel,
        server: GrpcConnection,
        inputs: Vec<Input>,
    }

    impl Both {
        fn with_window(bytes: u32) -> Both {
            let settings = GrpcSettings {
                compat: CompatVersion::V3_7,
                message_bytes: 1 << 20,
                txn_ops: 128,
                streams: u32::MAX,
                pings_apart: Duration::ZERO,
                keep_alive: None,
                has_traces: false,
                slow_after: Duration::MAX,
            };
            let server = GrpcConnection::new(1, settings, Credentials::None);
            let mut both = Both { channel: Channel::new(bytes), server, inputs: vec![] };
            assert_eq!(both.exchange(), [ChannelEvent::Ready]);
            both
        }

        /// Delivers all pending output in both directions, in small chunks.
        fn exchange(&mut self) -> Vec<ChannelEvent> {
            let mut received = Vec::new();
            loop {
                let up = self.channel.take_output();
                let down = std::mem::take(self.server.output());
                self.server.drained(Monotonic::ZERO, &mut self.inputs);
                if up.is_empty() && down.is_empty() {
                    return received;
                }
                let mut input = BytesMut::new();
                for chunk in up.chunks(7) {
                    input.extend_from_slice(chunk);
                    self.server.receive(&mut input, Monotonic::ZERO, &mut self.inputs);
                }
                for chunk in down.chunks(1_000) {
                    self.channel.receive(chunk, &mut received).expect("the server keeps the rules");
                }
            }
        }

        fn watch(&mut self) -> (u32, StreamId) {
            let (method, message) =
                encode_message(&StreamMessage::Watch(pb::WatchRequest::default()));
            let stream = self.channel.call(method.path, Fields::new());
            self.channel.send(stream, &message, false);
            self.exchange();
            (stream, StreamId(1 << 32 | u64::from(stream)))
        }
    }

    fn events(bytes: usize) -> StreamItem {
        let cancel_reason = "x".repeat(bytes);
        StreamItem::Watch(pb::WatchResponse { cancel_reason, ..pb::WatchResponse::default() })
    }

    #[test]
    fn request_and_response_round_trip() {
        let mut both = Both::with_window(65_535);
        let put = Request::Put(pb::PutRequest {
            value: vec![b'v'; 300_000].into(),
            ..pb::PutRequest::default()
        });
        let question = encode_request(&put);
        let stream = both.channel.call(question.path, Fields::new());
        both.channel.send(stream, &question.message, true);
        assert_eq!(both.exchange(), []);
        let [Input::Request { id, request, .. }] = &both.inputs[..] else {
            panic!("one request: {:?}", both.inputs.len())
        };
        assert_eq!((**request).clone(), put);
        let id = *id;
        let answer = Response::Put(pb::PutResponse::default());
        both.server.reply(id, Ok(answer.clone().into()));
        let received = both.exchange();
        let [
            ChannelEvent::Message { message, .. },
            ChannelEvent::Ended { ending: Ending::Done, .. },
        ] = &received[..]
        else {
            panic!("{received:?}")
        };
        assert_eq!((question.read)(message.clone()), Ok(answer));
    }

    #[test]
    fn errors_carry_the_servers_message() {
        let mut both = Both::with_window(65_535);
        let question = encode_request(&Request::Put(pb::PutRequest::default()));
        for error in [CallError::Api(ApiError::EmptyKey), CallError::Disk("50% voll, é".to_owned())]
        {
            let stream = both.channel.call(question.path, Fields::new());
            both.channel.send(stream, &question.message, true);
            both.exchange();
            both.server.reply(RequestId(1 << 32 | u64::from(stream)), Err(error.clone()));
            let ending =
                Ending::Failed(error.code_for(CompatVersion::V3_7), error.text().to_owned());
            assert_eq!(both.exchange(), [ChannelEvent::Ended { stream, ending }]);
        }
    }

    #[test]
    fn a_slow_reader_receives_no_more_than_its_window() {
        let mut both = Both::with_window(10_000);
        let (stream, id) = both.watch();
        for _ in 0..5 {
            both.server.item(id, events(4_000), 4_000, &mut Vec::new());
        }
        let received = both.exchange();
        assert_eq!(received.len(), 2, "the third does not fit");
        both.channel.consumed(stream, 2_000);
        assert_eq!(both.exchange(), [], "there is something else to read");
        both.channel.consumed(stream, 6_022);
        let more = both.exchange();
        let [ChannelEvent::Message { message, .. }, ..] = &more[..] else { panic!("{more:?}") };
        let method = encode_message(&StreamMessage::Watch(pb::WatchRequest::default())).0;
        assert_eq!(read_item(method.kind, message.clone()), Ok(events(4_000)));
    }

    #[test]
    fn a_message_larger_than_the_window_arrives_and_the_window_is_restored() {
        let mut both = Both::with_window(1_000);
        let (stream, id) = both.watch();
        both.server.item(id, events(100_000), 100_000, &mut Vec::new());
        let received = both.exchange();
        let [ChannelEvent::Message { bytes, .. }] = &received[..] else {
            panic!("{}", received.len())
        };
        both.channel.consumed(stream, *bytes);
        for _ in 0..3 {
            both.server.item(id, events(600), 600, &mut Vec::new());
        }
        assert_eq!(both.exchange().len(), 1, "there is as much room as at first");
        both.channel.consumed(stream, 615);
        assert_eq!(both.exchange().len(), 1, "the next one has begun");
    }

    #[test]
    fn a_watch_response_above_two_gibibytes_ends_its_stream() {
        let mut both = Both::with_window(65_535);
        let (_, id) = both.watch();
        // The events share one value, so they take little memory.
        let kv = Some(KeyValue { value: vec![7; 1 << 20].into(), ..KeyValue::default() });
        let events = vec![Event { kv, ..Event::default() }; 2_048];
        let item = StreamItem::Watch(pb::WatchResponse { events, ..Default::default() });
        both.server.item(id, item, 1 << 31, &mut both.inputs);
        assert!(matches!(both.inputs.last(), Some(Input::StreamClose(_))));
        let received = both.exchange();
        let [ChannelEvent::Ended { ending, .. }] = &received[..] else { panic!("{received:?}") };
        assert!(matches!(ending, Ending::Failed(Code::ResourceExhausted, _)), "{ending:?}");
    }

    #[test]
    fn calls_after_goaway_are_reported_as_unprocessed() {
        let mut both = Both::with_window(65_535);
        let (incoming, _) = both.watch();
        both.server.shut_down();
        let question = encode_request(&Request::Put(pb::PutRequest::default()));
        let unheard = both.channel.call(question.path, Fields::new());
        both.channel.send(unheard, &question.message, true);
        let received = both.exchange();
        assert_eq!(
            received,
            [
                ChannelEvent::GoAway,
                ChannelEvent::Ended { stream: unheard, ending: Ending::Unprocessed }
            ]
        );
        assert!(both.channel.calls.contains_key(&incoming));
    }

    #[test]
    fn protocol_violations_by_the_server_are_errors() {
        let read = |bytes: &[u8]| Channel::new(100).receive(bytes, &mut Vec::new()).unwrap_err().0;
        assert_eq!(
            read(&[0, 0, 8, 6, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8]),
            "the first frame is not SETTINGS"
        );
        assert_eq!(read(&[1, 0, 0, 4, 0, 0, 0, 0, 0]), "a frame is too long");
    }
}
