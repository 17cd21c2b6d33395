//! Checks that a connection's memory stays bounded under various attacks by its client. This is a
//! single test so that no other test allocates during the measurements.

use std::alloc::System;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cap::Cap;
use detcd::api::Response;
use detcd::config::CompatVersion;
use detcd::id::RequestId;
use detcd::member::io::Input;
use detcd::proto::{etcdserverpb as pb, mvccpb};
use detcd::time::Monotonic;
use detcd_wire::client::{ClientConnection, ClientSettings, PortRole};
use detcd_wire::grpc::{GrpcSettings, STREAMS_MAX};
use detcd_wire::h2::PREFACE;

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// The process stops reading from a client with more buffered output than this.
const OUTPUT_MAX: usize = MIB;

const MESSAGE_MAX: usize = 64 * KIB;

const HEADERS: u8 = 1;
const RESET: u8 = 3;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// A client that reads nothing, and the server's end of its connection.
struct Client {
    server: ClientConnection,
    input: BytesMut,
    inputs: Vec<Input>,
    /// The next stream.
    stream: u32,
    /// Allocated bytes at the start, and the peak since.
    before: usize,
    most: usize,
}

impl Client {
    fn new() -> Client {
        let before = ALLOCATOR.allocated();
        let grpc = GrpcSettings {
            compat: CompatVersion::V3_6,
            message_bytes: MESSAGE_MAX,
            txn_ops: 128,
            streams: STREAMS_MAX,
            pings_apart: Duration::ZERO,
            keep_alive: None,
            has_traces: false,
            slow_after: Duration::MAX,
        };
        let settings = ClientSettings {
            compressor: Default::default(),
            grpc,
            access: Arc::default(),
            has_common_name: false,
            defect: Default::default(),
        };
        let server = ClientConnection::new(1, settings, PortRole::All, false);
        let input = BytesMut::new();
        let inputs = Vec::new();
        Client { server, input, inputs, stream: 1, before, most: before }
    }

    /// An HTTP/2 client with a zero stream window.
    fn http2() -> Client {
        let mut client = Client::new();
        client.send(PREFACE);
        client.frame(4, 0, 0, &[0, 4, 0, 0, 0, 0]);
        client
    }

    /// Sends bytes. Returns false once the server has stopped reading.
    fn send(&mut self, bytes: &[u8]) -> bool {
        if self.server.is_over() || self.server.output().len() > OUTPUT_MAX {
            return false;
        }
        self.input.extend_from_slice(bytes);
        self.server.receive(&mut self.input, Monotonic::ZERO, &mut self.inputs);
        self.server.take_calls();
        self.most = self.most.max(ALLOCATOR.allocated());
        true
    }

    fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> bool {
        let length = (payload.len() as u32).to_be_bytes();
        let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
        self.send(&head) && self.send(payload)
    }

    /// Starts a call. HPACK indexes its headers, so later calls take four bytes.
    fn call(&mut self, path: &str) -> u32 {
        let field = |name: &str, value: &str| {
            let lengths = (name.len() as u8, value.len() as u8);
            [&[0x40, lengths.0], name.as_bytes(), &[lengths.1], value.as_bytes()].concat()
        };
        let first = [field(":path", path), field("content-type", "application/grpc")].concat();
        let fields = if self.stream == 1 { &first[..] } else { &[0xbf, 0xbe] };
        let stream = self.stream;
        self.stream += 2;
        self.frame(HEADERS, END_HEADERS, stream, &[&[0x83, 0x86], fields].concat());
        stream
    }

    /// Answers all pending requests.
    fn answer(&mut self, value: Bytes) {
        let kvs = vec![mvccpb::KeyValue { value, ..Default::default() }];
        let answer = Ok(Response::Range(pb::RangeResponse { kvs, ..Default::default() }));
        for input in std::mem::take(&mut self.inputs) {
            if let Input::Request { id: RequestId(id), .. } = input {
                self.server.reply(RequestId(id), answer.clone().map(Into::into), &mut self.inputs);
            }
        }
    }
}

/// Repeats `act` until it returns false, at most `times` times.
fn repeat(mut client: Client, times: usize, mut act: impl FnMut(&mut Client) -> bool) -> Client {
    for _ in 0..times {
        if !act(&mut client) {
            break;
        }
        client.inputs.clear();
    }
    client
}

fn header_fields_without_end() -> Client {
    let mut client = Client::http2();
    client.frame(HEADERS, 0, 1, &[0x83]);
    repeat(client, 10_000, |client| client.frame(9, 0, 1, &[0; 16_000]))
}

fn calls_without_end() -> Client {
    repeat(Client::http2(), 150_000, |client| {
        client.call("/etcdserverpb.Watch/Watch");
        !client.server.is_over()
    })
}

/// The responses wait for the connection window, which the client never replenishes.
fn calls_that_are_given_up() -> Client {
    let mut client = Client::http2();
    client.frame(4, 0, 0, &[0, 4, 0, 1, 0, 0]);
    repeat(client, 150_000, |client| {
        let stream = client.call("/etcdserverpb.KV/Range");
        client.frame(0, END_STREAM, stream, &[0; 5]);
        client.answer(vec![7; 100].into());
        client.server.drained(Monotonic::ZERO, &mut Vec::new());
        client.server.output().clear();
        client.frame(RESET, 0, stream, &[0; 4])
    })
}

fn the_same_question_on_a_stream() -> Client {
    let mut client = Client::http2();
    let stream = client.call("/grpc.health.v1.Health/Watch");
    repeat(client, 150_000, |client| client.frame(0, 0, stream, &[0; 5]))
}

fn refusals_that_are_longer_than_what_they_refuse() -> Client {
    let mut client = Client::http2();
    // A 4,000-byte content type is indexed once, and every rejection echoes it.
    let kind = [&[0x40, 12][..], b"content-type", &[0x7f, 0xa1, 0x1e], &[b'"'; 4000]].concat();
    client.frame(HEADERS, END_HEADERS | END_STREAM, 1, &[&[0x83, 0x86, 0x84][..], &kind].concat());
    let request = |number: u32| {
        let stream = (number * 2 + 3).to_be_bytes();
        [&[0, 0, 4, HEADERS, END_HEADERS | END_STREAM][..], &stream, &[0x83, 0x86, 0x84, 0xbe]]
            .concat()
    };
    let all: Vec<u8> = (0..50_000).flat_map(request).collect();
    client.send(&all);
    client
}

fn messages_that_are_not_finished() -> Client {
    let message = [&[0, 0, 0, 0xff, 0][..], &[7; 16_000]].concat();
    repeat(Client::http2(), 20_000, |client| {
        let stream = client.call("/etcdserverpb.KV/Put");
        client.frame(0, 0, stream, &message)
    })
}

fn answers_that_are_not_read() -> Client {
    repeat(Client::http2(), 20_000, |client| {
        let stream = client.call("/etcdserverpb.KV/Range");
        client.frame(0, END_STREAM, stream, &[0; 5]);
        client.answer(vec![7; MESSAGE_MAX].into());
        !client.server.is_over()
    })
}

/// Writes that wait for room keep their requests.
fn writes_whose_answers_are_not_read() -> Client {
    let put = pb::PutRequest { value: vec![7; 16_000].into(), prev_kv: true, ..Default::default() };
    let message = detcd_wire::grpc::framed(&put);
    repeat(Client::http2(), 20_000, |client| {
        let stream = client.call("/etcdserverpb.KV/Put");
        client.frame(0, END_STREAM, stream, &message);
        client.answer(vec![7; MESSAGE_MAX].into());
        client.server.drained(Monotonic::ZERO, &mut client.inputs);
        !client.server.is_over()
    })
}

/// Values that the member holds anyway are not copied for a stalled client.
fn answers_with_the_same_value() -> Client {
    let value = Bytes::from(vec![7; MESSAGE_MAX]);
    repeat(Client::http2(), 500, |client| {
        let stream = client.call("/etcdserverpb.KV/Range");
        client.frame(0, END_STREAM, stream, &[0; 5]);
        client.answer(value.clone());
        !client.server.is_over()
    })
}

/// Large responses are encoded only as the client reads them.
fn json_that_is_not_read() -> Client {
    let mut client = Client::new();
    client.send(b"POST /v3/kv/range HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}");
    let kv = mvccpb::KeyValue { value: vec![7; MESSAGE_MAX].into(), ..Default::default() };
    let answer = pb::RangeResponse { kvs: vec![kv; 500], ..Default::default() };
    let answer = Ok(Response::Range(answer));
    for input in std::mem::take(&mut client.inputs) {
        if let Input::Request { id, .. } = input {
            client.server.reply(id, answer.clone().map(Into::into), &mut client.inputs);
        }
    }
    client.server.output().clear();
    client.server.drained(Monotonic::ZERO, &mut client.inputs);
    assert!(client.server.output().len() > MESSAGE_MAX);
    repeat(client, 10, |client| client.send(b"GET / HTTP/1.1\r\n\r\n"))
}

fn pages_that_are_not_read() -> Client {
    let requests = "GET /nothing HTTP/1.1\r\n\r\n".repeat(100_000);
    repeat(Client::new(), 10, |client| client.send(requests.as_bytes()))
}

fn a_head_without_end() -> Client {
    let client = Client::new();
    let mut client = repeat(client, 1, |client| client.send(b"GET / HTTP/1.1\r\nA: "));
    client = repeat(client, 1000, |client| client.send(&[b'a'; 16_000]));
    client
}

fn a_body_without_end() -> Client {
    let mut client = Client::new();
    client.send(b"POST /v3/kv/put HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nffffffffff\r\n");
    repeat(client, 1000, |client| client.send(&[b'a'; 16_000]))
}

fn a_message_on_a_websocket_without_end() -> Client {
    let mut client = Client::new();
    client.send(b"GET /v3/watch HTTP/1.1\r\nUpgrade: websocket\r\nSec-WebSocket-Key: YQ==\r\n\r\n");
    // Each part is a non-final frame.
    client.send(&[0x01, 0xfe, 0x10, 0, 0, 0, 0, 0]);
    client.send(&[b'a'; 0x1000]);
    repeat(client, 1000, |client| {
        client.send(&[0x00, 0xfe, 0x10, 0, 0, 0, 0, 0]) && client.send(&[b'a'; 0x1000])
    })
}

/// A client that is idle after a large request.
fn silence() -> Client {
    let mut client = Client::new();
    let body = "a".repeat(2 * MESSAGE_MAX - 100);
    let length = body.len();
    client.send(
        format!("POST /v3/kv/put HTTP/1.1\r\nContent-Length: {length}\r\n\r\n{body}").as_bytes(),
    );
    drop(std::mem::take(client.server.output()));
    client
}

#[test]
fn memory_per_connection_is_bounded() {
    // Warm up, to exclude one-time allocations.
    drop(silence());
    let silent = silence();
    assert!(ALLOCATOR.allocated() - silent.before < 4 * KIB);
    drop(silent);
    type Attack = fn() -> Client;
    let attacks: [(Attack, usize); 14] = [
        (header_fields_without_end, 40 * MIB),
        (calls_without_end, 80 * MIB),
        (calls_that_are_given_up, 100 * KIB),
        (the_same_question_on_a_stream, 100 * KIB),
        (refusals_that_are_longer_than_what_they_refuse, 4 * MIB),
        (messages_that_are_not_finished, 48 * MIB),
        (answers_that_are_not_read, 48 * MIB),
        (writes_whose_answers_are_not_read, 112 * MIB),
        (answers_with_the_same_value, MIB),
        (json_that_is_not_read, MIB),
        (pages_that_are_not_read, 8 * MIB),
        (a_head_without_end, 4 * MIB),
        (a_body_without_end, MIB),
        (a_message_on_a_websocket_without_end, MIB),
    ];
    for (index, (attack, max)) in attacks.into_iter().enumerate() {
        let client = attack();
        let kept = client.most - client.before;
        println!("attack {index} takes {kept} bytes of {max}");
        assert!(kept <= max);
    }
}
