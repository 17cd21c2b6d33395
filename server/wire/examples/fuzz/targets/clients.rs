//! Fuzz targets for the protocols of the client port.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use detcd::api::ApiError;
use detcd::config::CompatVersion;
use detcd::member::io::Input;
use detcd::proto::etcdserverpb as pb;
use detcd::time::Monotonic;
use detcd_wire::client::{ClientConnection, ClientSettings, PortRole};
use detcd_wire::grpc::{Channel, GrpcSettings};
use detcd_wire::h2::{Connection, Event, Limits, PREFACE};
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;

use super::{chunk_sizes, finished, frames};

/// Limits so low that short inputs reach them.
const LIMITS: Limits = Limits { streams: 3, header_bytes: 1000 };

/// The size of a body that takes several frames, and of which two exceed the initial window.
const BODY_BYTES: usize = 40_000;

/// A connection's events, output and final state after receiving `bytes` in chunks.
fn events_of(bytes: &[u8], chunk_bytes: usize) -> (Vec<Event>, Vec<u8>, bool) {
    let mut connection = Connection::new(LIMITS);
    let mut input = BytesMut::new();
    let mut events = Vec::new();
    for part in bytes.chunks(chunk_bytes) {
        input.extend_from_slice(part);
        connection.receive(&mut input, &mut events);
        assert!(connection.open_streams() <= LIMITS.streams as usize);
    }
    (events, std::mem::take(connection.output()), connection.is_over())
}

/// Requests over HTTP/2.
pub fn http2(bytes: &[u8]) {
    let [all, others @ ..] = chunk_sizes(bytes);
    let expected = events_of(bytes, all);
    for chunk_bytes in others {
        assert_eq!(events_of(bytes, chunk_bytes), expected);
    }
    answer(bytes);
}

/// Replays the input with interleaved responses, which flow control may block.
fn answer(bytes: &[u8]) {
    let mut connection = Connection::new(LIMITS);
    let mut input = BytesMut::new();
    let mut events = Vec::new();
    for part in bytes.chunks(30) {
        input.extend_from_slice(part);
        connection.receive(&mut input, &mut events);
        for event in std::mem::take(&mut events) {
            if let Event::Request { stream, .. } = event {
                connection.respond(stream, &vec![(":status", "200".into())]);
                connection.send(stream, [Bytes::from(vec![7; BODY_BYTES])], &mut events);
                connection.end(stream, Vec::new(), &mut events);
            }
        }
        connection.output().clear();
        connection.resume(&mut events);
    }
    let open = connection.open_streams();
    assert!(connection.unsent_bytes() <= open * BODY_BYTES);
}

/// gRPC calls, and HTTP and JSON gateway requests.
pub fn client(bytes: &[u8]) {
    if bytes.starts_with(&PREFACE[..4]) && !bytes.starts_with(PREFACE) {
        // The detected protocol would depend on how the input is split.
        return;
    }
    let bytes = &finished(bytes);
    let [all, others @ ..] = chunk_sizes(bytes);
    for is_secure in [false, true] {
        let expected = served(bytes, all, is_secure);
        for chunk_bytes in others {
            assert_eq!(served(bytes, chunk_bytes, is_secure), expected);
        }
    }
}

/// The member's inputs, the output to the client, and whether the connection ended.
fn served(bytes: &[u8], chunk_bytes: usize, is_secure: bool) -> (String, Vec<u8>, bool) {
    let grpc = GrpcSettings {
        compat: CompatVersion::V3_6,
        message_bytes: 1000,
        txn_ops: 128,
        streams: LIMITS.streams,
        pings_apart: Duration::ZERO,
        keep_alive: None,
        has_traces: true,
        slow_after: Duration::ZERO,
    };
    let settings = ClientSettings {
        compressor: Default::default(),
        grpc,
        access: Arc::default(),
        has_common_name: false,
        defect: Default::default(),
    };
    let mut connection = ClientConnection::new(1, settings, PortRole::All, is_secure);
    let mut input = BytesMut::new();
    let mut inputs = Vec::new();
    for part in bytes.chunks(chunk_bytes) {
        input.extend_from_slice(part);
        connection.receive(&mut input, Monotonic::ZERO, &mut inputs);
    }
    // On HTTP/1.1 the next request is read only after a response.
    let mut requests = 0;
    while requests < inputs.len() {
        if let Input::Request { id, .. } = inputs[requests] {
            connection.reply(id, Err(ApiError::NoLeader.into()), &mut inputs);
            connection.receive(&mut input, Monotonic::ZERO, &mut inputs);
        }
        requests += 1;
    }
    connection.drained(Monotonic::ZERO, &mut inputs);
    connection.close(&mut inputs);
    (format!("{inputs:?}"), std::mem::take(connection.output()), connection.is_over())
}

/// Responses to our own calls, such as those of a trace collector.
pub fn channel(bytes: &[u8]) {
    let [all, others @ ..] = chunk_sizes(bytes).map(|chunk_bytes| {
        let mut channel = Channel::new(1000);
        let mut events = Vec::new();
        for _ in 0..2 {
            let stream = channel.call("/a/b", Vec::new());
            channel.send(stream, &[0; BODY_BYTES], true);
        }
        let read =
            bytes.chunks(chunk_bytes).try_for_each(|part| channel.receive(part, &mut events));
        (events, read.is_ok())
    });
    for other in others {
        assert_eq!(other, all);
    }
}

/// Encodes a length-prefixed gRPC message.
fn message(message: &impl Message, compresses: bool) -> Vec<u8> {
    let mut body = message.encode_to_vec();
    if compresses {
        let mut packer = GzEncoder::new(Vec::new(), Compression::default());
        packer.write_all(&body).expect("a vector grows");
        body = packer.finish().expect("a vector grows");
    }
    [&[u8::from(compresses)], &(body.len() as u32).to_be_bytes()[..], &body].concat()
}

/// Valid client inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let put = pb::PutRequest { key: "a".into(), value: vec![7; 90].into(), ..Default::default() };
    let range = pb::RangeRequest { key: "a".into(), limit: 5, ..Default::default() };
    let union = pb::request_op::Request::RequestPut(put.clone());
    let success = vec![pb::RequestOp { request: Some(union) }];
    let txn = pb::TxnRequest { success, ..Default::default() };
    let create = pb::WatchCreateRequest { key: "a".into(), ..Default::default() };
    let union = pb::watch_request::RequestUnion::CreateRequest(create);
    let watch = message(&pb::WatchRequest { request_union: Some(union) }, false);
    let keep_alive = message(&pb::LeaseKeepAliveRequest { id: 7 }, false);
    let gzip = [("grpc-encoding", "gzip"), ("hasleader", "true"), ("token", "t")];
    let parent = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01";
    let traced = [("traceparent", parent), ("grpc-timeout", "5S")];
    let mut seeds = vec![
        frames::calls(&[
            ("/etcdserverpb.KV/Put", &gzip, message(&put, true)),
            ("/etcdserverpb.KV/Range", &traced, message(&range, false)),
        ]),
        frames::calls(&[
            ("/etcdserverpb.KV/Txn", &[], message(&txn, false)),
            ("/etcdserverpb.Watch/Watch", &[], [&watch[..], &watch].concat()),
        ]),
        frames::calls(&[
            ("/etcdserverpb.Lease/LeaseKeepAlive", &[], [&keep_alive[..], &keep_alive].concat()),
            ("/grpc.health.v1.Health/Watch", &[], vec![0; 10]),
            ("/no.Such/Method", &[], vec![0; 5]),
        ]),
    ];
    for (path, body) in [
        ("kv/put", r#"{"key":"YQ==","value":"Yg==","lease":"7"}"#),
        (
            "kv/txn",
            r#"{"compare":[{"key":"YQ==","target":"MOD","modRevision":"1"}],"success":[{"requestRange":{"key":"YQ=="}}]}"#,
        ),
        (
            "watch",
            r#"{"create_request":{"key":"YQ==","filters":["NOPUT"]}}{"progress_request":{}}"#,
        ),
        ("lease/keepalive", r#"{"ID":"7"}{"ID":"8"}"#),
    ] {
        seeds.push(frames::calls(&[(&format!("/v3/{path}"), &[], body.into())]));
        let length = body.len();
        let text = format!(
            "POST /v3/{path} HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n{body}\
             GET /health?exclude=NOSPACE HTTP/1.1\r\n\r\nGET /metrics HTTP/1.1\r\n\r\n"
        );
        seeds.push(text.into());
    }
    let upgrade = "GET /v3/watch HTTP/1.1\r\nUpgrade: websocket\r\nSec-WebSocket-Key: YQ==\r\n\r\n";
    let text = br#"{"create_request":{"key":"YQ=="}}"#;
    // Text frames with a zero mask, a ping and a close frame.
    let head = [0x81, 0x80 | text.len() as u8, 0, 0, 0, 0];
    let rest = [0x89, 0x80, 0, 0, 0, 0, 0x88, 0x80, 0, 0, 0, 0];
    seeds.push([upgrade.as_bytes(), &head, text, &head, text, &rest].concat());
    seeds
}
