//! Tests with valid and invalid client frames, in the order of RFC 9113.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};

use super::frame::{Kind, flag, write};
use super::testing::{Frame, frames, head};
use super::{Connection, ErrorCode, Event, Head, Limits, PREFACE};

/// A client that writes frames by hand.
struct Client {
    server: Connection,
    events: Vec<Event>,
    /// What the server sent.
    frames: Vec<Frame>,
}

/// `:method: POST`, `:scheme: http`, `:path: /`.
const REQUEST: &[u8] = &[0x83, 0x86, 0x84];

fn client() -> Client {
    let server = Connection::new(Limits { streams: 3, header_bytes: 1000 });
    let mut client = Client { server, events: Vec::new(), frames: Vec::new() };
    client.send(PREFACE);
    client.frame(Kind::Settings, 0, 0, &[]);
    client.frames.clear();
    client
}

impl Client {
    fn send(&mut self, bytes: &[u8]) {
        let mut input = BytesMut::from(bytes);
        self.server.receive(&mut input, &mut self.events);
        self.listen();
    }

    fn listen(&mut self) {
        self.frames.extend(frames(self.server.output()));
    }

    fn frame(&mut self, kind: Kind, flags: u8, stream: u32, payload: &[u8]) {
        let mut bytes = Vec::new();
        write(&mut bytes, kind, flags, stream, payload);
        self.send(&bytes);
    }

    /// Begins a request that has a body.
    fn open(&mut self, stream: u32) {
        self.frame(Kind::Headers, flag::END_HEADERS, stream, REQUEST);
    }

    /// The code with which the connection ended.
    fn gone(&self) -> Option<ErrorCode> {
        let gone = self.frames.iter().find(|(kind, ..)| *kind == Kind::GoAway)?;
        assert!(self.server.is_over());
        ErrorCode::of(u32::from_be_bytes(*gone.3[4..].first_chunk().unwrap()))
    }

    /// The codes with which streams were reset.
    fn resets(&self) -> Vec<(u32, ErrorCode)> {
        let resets = self.frames.iter().filter(|(kind, ..)| *kind == Kind::ResetStream);
        let code = |payload: &[u8]| u32::from_be_bytes(payload.try_into().unwrap());
        resets.map(|(_, _, id, code_of)| (*id, ErrorCode::of(code(code_of)).unwrap())).collect()
    }

    /// Lengths of the DATA frames sent since the last call.
    fn data(&mut self) -> Vec<usize> {
        self.listen();
        let frames = std::mem::take(&mut self.frames);
        let data = frames.into_iter().filter(|(kind, ..)| *kind == Kind::Data);
        data.map(|(.., payload)| payload.len()).collect()
    }
}

#[test]
fn a_request_is_answered() {
    let mut client = client();
    client.open(1);
    client.frame(Kind::Data, flag::END_STREAM, 1, b"abc");
    let path = Bytes::from_static(b"/");
    let method = Bytes::from_static(b"POST");
    let head = Rc::new(Head { method, path, ..Head::default() });
    let data = Bytes::from_static(b"abc");
    assert_eq!(
        client.events,
        [
            Event::Request { stream: 1, head, is_whole: false },
            Event::Data { stream: 1, data, is_last: true }
        ]
    );
    client.events.clear();
    client.server.respond(1, &vec![(":status", "200".into())]);
    client.server.send(1, [Bytes::from_static(b"defg")], &mut client.events);
    client.server.end(1, vec![("grpc-status", "0".into())], &mut client.events);
    client.listen();
    let kinds: Vec<(Kind, u8)> =
        client.frames.iter().map(|(kind, flags, ..)| (*kind, *flags)).collect();
    let ends = flag::END_HEADERS | flag::END_STREAM;
    let expected = [(Kind::Headers, flag::END_HEADERS), (Kind::Data, 0), (Kind::Headers, ends)];
    assert_eq!(kinds, expected);
    assert_eq!(client.events, [Event::Sent { stream: 1, bytes: 4 }]);
    assert_eq!(client.server.open_streams(), 0);
}

#[test]
fn connection_errors_cause_goaway() {
    use ErrorCode::{
        CompressionError, FlowControlError, FrameSizeError, ProtocolError, StreamClosed,
    };
    let ends = flag::END_HEADERS | flag::END_STREAM;
    let too_large = [0, 4, 0x80, 0, 0, 0];
    for (frames, code) in [
        (&[(Kind::Data, 0, 0, &b"a"[..])][..], ProtocolError),
        (&[(Kind::Data, 0, 1, b"a")], ProtocolError),
        (&[(Kind::Headers, ends, 2, REQUEST)], ProtocolError),
        (&[(Kind::Headers, ends, 0, REQUEST)], ProtocolError),
        (&[(Kind::Headers, ends, 5, REQUEST), (Kind::Headers, ends, 3, REQUEST)], ProtocolError),
        (&[(Kind::Headers, ends, 1, b"\x80")], CompressionError),
        (&[(Kind::Headers, 0, 1, REQUEST), (Kind::Ping, 0, 0, &[0; 8])], ProtocolError),
        (&[(Kind::Headers, 0, 1, REQUEST), (Kind::Continuation, 4, 3, &[])], ProtocolError),
        (&[(Kind::Continuation, flag::END_HEADERS, 1, REQUEST)], ProtocolError),
        (&[(Kind::Headers, ends | flag::PADDED, 1, &[9, 0x83])], ProtocolError),
        (&[(Kind::ResetStream, 0, 1, &[0; 4])], ProtocolError),
        (&[(Kind::ResetStream, 0, 0, &[0; 4])], ProtocolError),
        (&[(Kind::Settings, flag::ACK, 0, &[0; 6])], FrameSizeError),
        (&[(Kind::Settings, 0, 0, &[0; 5])], FrameSizeError),
        (&[(Kind::Settings, 0, 1, &[])], ProtocolError),
        (&[(Kind::Settings, 0, 0, &[0, 2, 0, 0, 0, 2])], ProtocolError),
        (&[(Kind::Settings, 0, 0, &too_large)], FlowControlError),
        (&[(Kind::Settings, 0, 0, &[0, 5, 0, 0, 0x3f, 0xff])], ProtocolError),
        (&[(Kind::PushPromise, 0, 1, &[0; 4])], ProtocolError),
        (&[(Kind::Ping, 0, 0, &[0; 7])], FrameSizeError),
        (&[(Kind::Ping, 0, 1, &[0; 8])], ProtocolError),
        (&[(Kind::GoAway, 0, 1, &[0; 8])], ProtocolError),
        (&[(Kind::WindowUpdate, 0, 0, &[0; 4])], ProtocolError),
        (&[(Kind::WindowUpdate, 0, 0, &[0; 3])], FrameSizeError),
        (&[(Kind::WindowUpdate, 0, 1, &[0, 0, 0, 1])], ProtocolError),
        (&[(Kind::WindowUpdate, 0, 0, &[0x7f, 0xff, 0xff, 0xff])], FlowControlError),
        (
            &[
                (Kind::Headers, flag::END_HEADERS, 1, REQUEST),
                (Kind::ResetStream, 0, 1, &[0; 4]),
                (Kind::Data, 0, 1, b"a"),
            ],
            StreamClosed,
        ),
    ] {
        let mut client = client();
        for (kind, flags, stream, payload) in frames {
            assert_eq!(client.gone(), None, "{frames:x?}");
            client.frame(*kind, *flags, *stream, payload);
        }
        assert_eq!(client.gone(), Some(code), "{frames:x?}");
    }
}

#[test]
fn an_invalid_preface_causes_goaway() {
    let mut client = client();
    client.server = Connection::new(Limits { streams: 1, header_bytes: 1000 });
    client.send(b"GET / HTTP/1.1\r\n");
    assert_eq!(client.gone(), Some(ErrorCode::ProtocolError));
    client.frames.clear();
    client.server = Connection::new(Limits { streams: 1, header_bytes: 1000 });
    client.send(PREFACE);
    client.frame(Kind::Ping, 0, 0, &[0; 8]);
    assert_eq!(client.gone(), Some(ErrorCode::ProtocolError), "settings come first");
}

/// Sections 8.1.1, 8.2 and 8.3.
#[test]
fn a_malformed_request_resets_only_its_stream() {
    let good = [(":method", "POST"), (":scheme", "http"), (":path", "/")];
    let with = |field| [&good[..], &[field]].concat();
    let bad = [
        with(("TE", "trailers")),
        with(("te", "gzip")),
        with(("connection", "close")),
        with((":status", "200")),
        with((":path", "/a")),
        with(("content-length", "5")),
        with(("a", "b\n")),
        good[1..].to_vec(),
        good[..2].to_vec(),
        vec![good[0], good[1], (":path", "")],
        vec![good[0], good[1], (":path", "/a\r\nb")],
        vec![("a", "b"), good[0], good[1], good[2]],
    ];
    let mut client = client();
    for (index, fields) in bad.iter().enumerate() {
        let stream = index as u32 * 2 + 1;
        let ends = flag::END_HEADERS | flag::END_STREAM;
        client.frame(Kind::Headers, ends, stream, &head(fields));
        let last = client.resets().pop();
        assert_eq!(last, Some((stream, ErrorCode::ProtocolError)), "{fields:?}");
    }
    assert_eq!((client.gone(), client.events.len()), (None, 0));
}

#[test]
fn an_invalid_body_resets_only_its_stream_and_is_reported() {
    let mut client = client();
    client.open(1);
    client.frame(Kind::Data, flag::END_STREAM, 1, b"");
    client.frame(Kind::Data, 0, 1, b"a");
    let length =
        [(":method", "POST"), (":scheme", "http"), (":path", "/"), ("content-length", "2")];
    client.frame(Kind::Headers, flag::END_HEADERS, 3, &head(&length));
    client.frame(Kind::Data, flag::END_STREAM, 3, b"abc");
    client.open(5);
    client.frame(Kind::Headers, flag::END_HEADERS, 5, &head(&[("a", "b")]));
    client.open(7);
    client.frame(Kind::WindowUpdate, 0, 7, &[0; 4]);
    assert_eq!(
        client.resets(),
        [
            (1, ErrorCode::StreamClosed),
            (3, ErrorCode::ProtocolError),
            (5, ErrorCode::ProtocolError),
            (7, ErrorCode::ProtocolError)
        ]
    );
    let count = client.events.iter().filter(|event| matches!(event, Event::Reset { .. }));
    assert_eq!((count.count(), client.gone()), (4, None));
}

#[test]
fn no_more_streams_are_served_than_allowed() {
    let mut client = client();
    [1, 3, 5, 7].into_iter().for_each(|stream| client.open(stream));
    assert_eq!(client.resets(), [(7, ErrorCode::RefusedStream)]);
}

/// Section 6.9.2: SETTINGS adjust the windows of open streams, even below zero.
#[test]
fn bodies_wait_for_the_clients_windows() {
    let mut client = client();
    client.frame(Kind::Settings, 0, 0, &[0, 4, 0, 0, 0, 3]);
    client.open(1);
    client.server.respond(1, &vec![(":status", "200".into())]);
    client.server.send(1, [Bytes::from_static(b"0123456789")], &mut client.events);
    assert_eq!(client.data(), [3]);
    client.frame(Kind::Settings, 0, 0, &[0, 4, 0, 0, 0, 1]);
    client.frame(Kind::WindowUpdate, 0, 1, &[0, 0, 0, 2]);
    assert_eq!(client.data(), [0; 0], "two more than -2 are none");
    client.frame(Kind::WindowUpdate, 0, 1, &[0, 0, 0, 1]);
    assert_eq!(client.data(), [1]);
    client.frame(Kind::Settings, 0, 0, &[0, 4, 0, 0, 0xff, 0xff]);
    assert_eq!(client.data(), [6]);
}

#[test]
fn streams_take_turns_and_share_the_connections_window() {
    let mut client = client();
    client.frame(Kind::Settings, 0, 0, &[0, 4, 0, 1, 0, 0]);
    for stream in [1, 3] {
        client.open(stream);
        client.server.respond(stream, &vec![(":status", "200".into())]);
    }
    let body = Bytes::from(vec![7; 60_000]);
    client.server.send(1, [body.clone()], &mut client.events);
    assert_eq!(client.data(), [16_384, 16_384, 16_384, 10_848]);
    client.server.send(3, [body], &mut client.events);
    assert_eq!(client.data(), [5_535], "65,535 in all");
    client.server.end(1, Vec::new(), &mut client.events);
    client.frame(Kind::WindowUpdate, 0, 0, &[0, 1, 0, 0]);
    assert_eq!(client.data().iter().sum::<usize>(), 54_465);
    assert!(!client.server.is_open(1) && client.server.is_open(3));
}

#[test]
fn unproductive_frames_exhaust_the_flood_budget() {
    type Flood<'a> = &'a dyn Fn(&mut Client, u32);
    let floods: [Flood<'_>; 4] = [
        &|client, _| client.frame(Kind::Ping, 0, 0, &[0; 8]),
        &|client, _| client.frame(Kind::Settings, 0, 0, &[]),
        &|client, turn| {
            client.open(turn * 2 + 3);
            client.frame(Kind::ResetStream, 0, turn * 2 + 3, &[0; 4]);
        },
        &|client, _| client.frame(Kind::Data, 0, 1, &[]),
    ];
    for flood in floods {
        let mut client = client();
        client.open(1);
        let borne = (0..5_000).take_while(|turn| {
            flood(&mut client, *turn);
            !client.server.is_over()
        });
        let borne = borne.count();
        assert!((900..1_100).contains(&borne), "{borne}");
        assert_eq!(client.gone(), Some(ErrorCode::EnhanceYourCalm));
    }
}

#[test]
fn late_frames_on_long_closed_streams_are_ignored() {
    let mut client = client();
    for stream in (1..400).step_by(2) {
        client.open(stream);
        client.server.respond_without_body(stream, &vec![(":status", "200".into())]);
    }
    client.frame(Kind::Data, flag::END_STREAM, 1, b"");
    client.frame(Kind::Data, flag::END_STREAM, 399, b"");
    assert_eq!(client.gone(), None);
}

#[test]
fn oversized_trailers_reset_their_stream() {
    let mut client = client();
    client.open(1);
    // Each byte is the static entry `accept-encoding: gzip, deflate`, which counts as 60 bytes.
    client.frame(Kind::Headers, flag::END_HEADERS | flag::END_STREAM, 1, &[0x90; 20]);
    assert_eq!(client.resets(), [(1, ErrorCode::ProtocolError)]);
}

#[test]
fn an_oversized_header_block_causes_goaway() {
    let mut client = client();
    client.frame(Kind::Headers, 0, 1, REQUEST);
    client.frame(Kind::Continuation, 0, 1, &[0; 999]);
    assert_eq!(client.gone(), Some(ErrorCode::EnhanceYourCalm));
}

#[test]
fn a_stream_keeps_its_turn_when_closed_ones_are_swept_from_the_queue() {
    let mut client = client();
    client.frame(Kind::Settings, 0, 0, &[0, 4, 0, 16, 0, 0]);
    let answer = |client: &mut Client, stream, bytes| {
        client.frame(Kind::Headers, flag::END_HEADERS | flag::END_STREAM, stream, REQUEST);
        client.server.send(stream, [Bytes::from(vec![0; bytes])], &mut client.events);
        client.server.end(stream, Vec::new(), &mut client.events);
    };
    // The first response exhausts the connection's window, so that all others wait.
    answer(&mut client, 1, 65_536);
    answer(&mut client, 3, 2);
    for stream in (5..).step_by(2).take(66) {
        answer(&mut client, stream, 3);
        client.frame(Kind::ResetStream, 0, stream, &[0; 4]);
    }
    client.data();
    client.frame(Kind::WindowUpdate, 0, 0, &100_u32.to_be_bytes());
    assert_eq!(client.data(), [1, 2]);
}

#[test]
fn a_second_goaway_does_not_name_a_later_stream() {
    let mut client = client();
    client.open(1);
    client.server.shut_down(b"");
    client.open(3);
    client.frame(Kind::Data, 0, 0, b"a");
    let gone = client.frames.iter().filter(|(kind, ..)| *kind == Kind::GoAway);
    let streams: Vec<u32> =
        gone.map(|(.., payload)| u32::from_be_bytes(*payload.first_chunk().unwrap())).collect();
    assert_eq!(streams, [1, 1]);
}
