//! Tests the tap on traffic between our gRPC client and server, and on the JSON of etcd's gateway.

use bytes::BytesMut;
use detcd::api::{ApiError, CallError, Response};
use detcd::config::CompatVersion;
use detcd::id::{RequestId, StreamId};
use detcd::member::io::{CallOptions, Credentials, StreamItem};
use detcd::proto::etcdserverpb as pb;
use detcd::time::Monotonic;
use detcd_wire::grpc::{GrpcConnection, GrpcSettings};
use detsim_record::{Blob, OpId, Put, Watch, words};

use super::*;
use crate::ClientFrame;
use crate::convert::{Shape, shape};
use crate::{Codec, Protocol};

/// A tap that is fed one byte at a time, and the events that it has reported, as text.
struct Listener(Taps<()>, Vec<String>);

impl Listener {
    fn new() -> Listener {
        let mut taps = Taps::default();
        taps.open((), MemberIndex(0));
        Listener(taps, Vec::new())
    }

    fn hear(&mut self, sent: impl AsRef<[u8]>, received: impl AsRef<[u8]>) {
        let mut events = Vec::new();
        sent.as_ref().chunks(1).for_each(|byte| events.extend(self.0.sent(&(), byte)));
        received.as_ref().chunks(1).for_each(|byte| events.extend(self.0.received(&(), byte)));
        self.note(events);
    }

    fn note(&mut self, events: Vec<AppEvent>) {
        self.1.extend(events.into_iter().map(|event| match event {
            AppEvent::Invoked(CallId(id), _, call) => format!("{id} {}", words::call(&call)),
            AppEvent::Completed(CallId(id), Outcome::Ok(it)) => {
                format!("{id} ok at {}", it.header.revision)
            }
            AppEvent::Completed(CallId(id), outcome) => format!("{id} {outcome:?}"),
            AppEvent::Watched(CallId(id), it) => format!("{id} message at {}", it.revision),
            other => format!("{other:?}"),
        }));
    }
}

struct Conversation {
    client: Codec,
    server: GrpcConnection,
    listener: Listener,
}

impl Conversation {
    fn new() -> Conversation {
        let settings = GrpcSettings {
            compat: CompatVersion::V3_7,
            message_bytes: 1 << 20,
            txn_ops: 128,
            streams: 100,
            pings_apart: std::time::Duration::ZERO,
            keep_alive: None,
            has_traces: false,
            slow_after: std::time::Duration::MAX,
        };
        let server = GrpcConnection::new(0, settings, Credentials::None);
        Conversation {
            client: Codec::new(crate::Speech { protocol: Protocol::Grpc, dialect: None }, 1 << 16),
            server,
            listener: Listener::new(),
        }
    }

    fn send(&mut self, frame: ClientFrame) {
        self.client.encode(frame);
        self.exchange();
    }

    fn begin(&mut self, op: u32, call: &Call) {
        self.send(ClientFrame::Begin(OpId(op), shape(call), CallOptions::default(), None));
    }

    fn exchange(&mut self) {
        self.listener.hear("", std::mem::take(self.server.output()));
        let sent = self.client.take_output();
        self.server.receive(&mut BytesMut::from(&sent[..]), Monotonic::ZERO, &mut Vec::new());
        self.listener.hear(sent, std::mem::take(self.server.output()));
    }

    fn end(mut self) -> Vec<String> {
        self.exchange();
        let events = self.listener.0.close(&());
        self.listener.note(events);
        self.listener.1
    }
}

fn put(value: &str) -> Call {
    Call::Put(Put { key: Blob::text("k"), value: Blob::text(value), ..Put::default() })
}

fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { revision, ..Default::default() })
}

#[test]
fn a_write_fails_only_if_it_is_refused_for_certain() {
    let mut it = Conversation::new();
    (0..5).for_each(|op| it.begin(op, &put(&op.to_string())));
    let done = Response::Put(pb::PutResponse { header: header(7), prev_kv: None });
    it.server.reply(RequestId(3), Ok(done.into()));
    it.server.reply(RequestId(1), Err(CallError::Api(ApiError::NoLeader)));
    it.server.reply(RequestId(5), Err(CallError::Api(ApiError::Timeout)));
    it.send(ClientFrame::Cancel(OpId(3)));
    let told = it.end();
    assert_eq!(told[0], format!("1 {}", words::call(&put("0"))));
    let expected = [
        "2 ok at 7",
        r#"1 Fail("etcdserver: no leader")"#,
        r#"3 Unknown("etcdserver: request timed out")"#,
        r#"4 Unknown("context canceled")"#,
        r#"5 Unknown("connection lost")"#,
    ];
    assert_eq!(told[5..], expected);
}

#[test]
fn the_watches_of_one_stream_are_told_apart() {
    let mut it = Conversation::new();
    let watch = Call::Watch(Watch { key: Blob::text("k"), ..Watch::default() });
    it.begin(0, &watch);
    for _ in 0..2 {
        let Shape::Stream(_, message) = shape(&watch) else { panic!() };
        it.send(ClientFrame::Message(OpId(0), message));
    }
    // Three create responses, of which the second is a rejection. Then come an event, a progress
    // notification for all watches, and a compaction.
    let responses = [(0, true, false), (-1, true, true), (1, true, false)];
    let responses =
        responses.into_iter().chain([(1, false, false), (-1, false, false), (0, false, true)]);
    for (revision, (watch_id, created, canceled)) in (10..).zip(responses) {
        let header = header(revision);
        let item = pb::WatchResponse { header, watch_id, created, canceled, ..Default::default() };
        it.server.item(StreamId(1), StreamItem::Watch(item), 0, &mut Vec::new());
    }
    let expected = "1 message at 10, 2 message at 11, 2 ok at 11, 3 message at 12, \
                    3 message at 13, 1 message at 14, 3 message at 14, 1 message at 15, \
                    1 ok at 15, 3 Fail(\"connection lost\")";
    assert_eq!(it.end()[3..].join(", "), expected);
}

#[test]
fn the_gateway_is_read_with_its_errors_and_streams() {
    let message = |start: &str, body: &str| {
        format!("{start}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    };
    let post = |path: &str, body: &str| message(&format!("POST /v3/{path} HTTP/1.1"), body);
    let mut it = Listener::new();
    it.hear("GET /health HTTP/1.1\r\n\r\n", message("HTTP/1.1 200 OK", r#"{"health":"true"}"#));
    let done = message("HTTP/1.1 200 OK", r#"{"header":{"revision":"5"}}"#);
    it.hear(post("kv/put", r#"{"key":"aw==","value":"dg=="}"#), done);
    let text = r#"{"code":5,"message":"etcdserver: requested lease not found"}"#;
    it.hear(post("lease/revoke", r#"{"ID":9}"#), message("HTTP/1.1 404 Not Found", text));
    let chunk = |line: &str| format!("{:x}\r\n{line}\n\r\n", line.len() + 1);
    let stream = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_owned()
        + &chunk(r#"{"result":{"header":{"revision":"5"},"created":true}}"#)
        + &chunk(r#"{"error":{"code":14,"message":"etcdserver: no leader"}}"#);
    it.hear(post("watch", r#"{"create_request":{"key":"aw=="}}"#), stream);
    assert_eq!(it.1[0], format!("1 {}", words::call(&put("v"))));
    let ends = [1, 3, 5, 6].map(|at| &*it.1[at]);
    let gone = "etcdserver: requested lease not found";
    let leaderless = "etcdserver: no leader";
    let gone = format!("2 Fail({gone:?})");
    let leaderless = format!("3 Fail({leaderless:?})");
    assert_eq!(ends, ["1 ok at 5", &gone, "3 message at 5", &leaderless]);
}

#[test]
fn what_cannot_be_read_is_said_once() {
    let mut it = Listener::new();
    it.hear([22, 3, 1, 0, 0], "");
    assert_eq!(it.1, [r#"Unread("it uses TLS")"#]);
}
