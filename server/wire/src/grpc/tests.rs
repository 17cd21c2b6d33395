//! Byte-level tests of gRPC calls.

use std::time::Duration;

use detcd::api::{ApiError, Request, Response};
use detcd::member::io::{CallOptions, StreamKind, StreamMessage};
use detcd::proto::etcdserverpb as pb;
use detcd::proto::mvccpb::KeyValue;
use detcd::time::Monotonic;
use prost::Message;

use super::message::frame as message;
use super::*;
use crate::h2::PREFACE;
use crate::h2::testing::{Kind, flag, frame, frames, head};

const SECOND: Duration = Duration::from_secs(1);

struct Client {
    server: GrpcConnection,
    now: Monotonic,
    inputs: Vec<Input>,
}

fn client() -> Client {
    let settings = GrpcSettings {
        compat: CompatVersion::V3_6,
        message_bytes: 1000,
        txn_ops: 128,
        streams: u32::MAX,
        pings_apart: 5 * SECOND,
        keep_alive: None,
        has_traces: false,
        slow_after: Duration::MAX,
    };
    let server = GrpcConnection::new(7, settings, Credentials::Certificate("host".to_owned()));
    let mut client = Client { server, now: Monotonic::ZERO, inputs: vec![] };
    client.send_bytes(PREFACE);
    client.send_bytes(&frame(Kind::Settings, 0, 0, &[]));
    client.hear();
    client
}

/// The request id of a stream on the test connection.
const fn id(stream: u32) -> u64 {
    7 << 32 | stream as u64
}

impl Client {
    fn send_bytes(&mut self, bytes: &[u8]) {
        self.server.receive(&mut BytesMut::from(bytes), self.now, &mut self.inputs);
    }

    fn begin(&mut self, stream: u32, path: &str, fields: &[(&str, &str)]) {
        let mut all = vec![(":method", "POST"), (":scheme", "http"), (":path", path)];
        all.extend([("content-type", "application/grpc"), ("te", "trailers")]);
        all.extend(fields);
        self.send_bytes(&frame(Kind::Headers, flag::END_HEADERS, stream, &head(&all)));
    }

    fn send(&mut self, stream: u32, sent: &impl Message) {
        self.send_bytes(&frame(Kind::Data, 0, stream, &message(sent)));
    }

    fn finish(&mut self, stream: u32) {
        self.send_bytes(&frame(Kind::Data, flag::END_STREAM, stream, &[]));
    }

    /// The frames that the server sent: headers as text, others as type and length.
    fn hear(&mut self) -> Vec<String> {
        self.server.drained(self.now, &mut self.inputs);
        let received =
            frames(self.server.output()).into_iter().map(|(kind, _, _, payload)| match kind {
                Kind::Headers => format!("fields {}", String::from_utf8_lossy(&payload)),
                _ => format!("{kind:?} {}", payload.len()),
            });
        received.collect()
    }

    fn ask(&mut self, stream: u32, method: &str, request: &impl Message) {
        self.begin(stream, &format!("/etcdserverpb.KV/{method}"), &[("token", "t")]);
        self.send(stream, request);
        self.finish(stream);
    }

    /// Answers all that the member was asked with a value of `bytes`. Returns how many that was.
    fn answer(&mut self, bytes: usize) -> usize {
        let kvs = vec![KeyValue { value: vec![0; bytes].into(), ..Default::default() }];
        let answer = Response::Range(pb::RangeResponse { kvs, ..Default::default() });
        let inputs = self.inputs();
        for input in &inputs {
            let Input::Request { id, options, .. } = input else { panic!("{input:?}") };
            assert_eq!(options.credentials, Credentials::Token("t".into()));
            self.server.reply(*id, Ok(answer.clone().into()));
        }
        inputs.len()
    }

    /// Reads until nothing is left, and calls `answer` meanwhile. Returns the sum of its results.
    fn read_all(&mut self, bytes: usize) -> usize {
        self.send_bytes(&frame(Kind::Settings, 0, 0, &[0, 4, 0x40, 0, 0, 0]));
        self.send_bytes(&frame(Kind::WindowUpdate, 0, 0, &[0x40, 0, 0, 0]));
        let mut asked = 0;
        while !self.hear().is_empty() {
            asked += self.answer(bytes);
        }
        asked
    }

    fn count(&self, code: Code) -> usize {
        self.server.log.handled.iter().filter(|call| call.code == code).count()
    }

    fn inputs(&mut self) -> Vec<Input> {
        std::mem::take(&mut self.inputs)
    }
}

#[test]
fn a_request_reaches_the_member_with_its_metadata_and_is_answered() {
    let mut client = client();
    client.begin(1, "/etcdserverpb.KV/Put", &[("hasleader", "true"), ("token", "t")]);
    assert!(client.inputs().is_empty(), "nothing is asked yet");
    let put = pb::PutRequest { key: "a".into(), ..Default::default() };
    client.send(1, &put);
    client.finish(1);
    let inputs = client.inputs();
    let [Input::Request { id: request_id, request, options }] = &inputs[..] else {
        panic!("one request: {inputs:?}")
    };
    assert_eq!((request_id.0, &**request), (id(1), &Request::Put(put)));
    let credentials = Credentials::Token("t".into());
    assert_eq!(*options, CallOptions { require_leader: true, credentials });
    client.server.reply(RequestId(id(1)), Ok(Response::Put(pb::PutResponse::default()).into()));
    let received = client.hear();
    assert_eq!(received.len(), 3, "{received:?}");
    assert!(received[0].contains("application/grpc") && received[1] == "Data 5", "{received:?}");
    assert!(received[2].contains("grpc-status"), "{received:?}");
}

#[test]
fn errors_are_trailers_only_responses() {
    let mut client = client();
    for (stream, path) in [(1, "/etcdserverpb.KV/Put"), (3, "/etcdserverpb.KV/Nothing")] {
        client.begin(stream, path, &[]);
        client.send(stream, &pb::PutRequest::default());
        client.finish(stream);
        client.server.reply(RequestId(id(stream)), Err(ApiError::EmptyKey.into()));
        let received = client.hear();
        let text = if stream == 1 { ApiError::EmptyKey.text() } else { "unknown method Nothing" };
        assert!(received[0].contains("grpc-status") && received[0].contains(text), "{received:?}");
    }
    client.begin(5, "/etcdserverpb.KV/Put", &[]);
    client.send_bytes(&frame(Kind::Data, 0, 5, &[0, 0, 1, 0, 0]));
    assert!(client.hear()[0].contains("received message larger than max (65536 vs. 1000)"));
}

#[test]
fn cancellation_reaches_the_member() {
    let mut client = client();
    for (stream, path) in [(1, "/etcdserverpb.KV/Range"), (3, "/etcdserverpb.Watch/Watch")] {
        client.begin(stream, path, &[]);
    }
    client.send(1, &pb::RangeRequest::default());
    client.inputs();
    client.send_bytes(&frame(Kind::ResetStream, 0, 1, &[0, 0, 0, 8]));
    client.server.close(&mut client.inputs);
    let inputs = client.inputs();
    assert!(
        matches!(&inputs[..], [Input::Cancel(RequestId(one)), Input::StreamClose(StreamId(two))]
        if (*one, *two) == (id(1), id(3))),
        "{inputs:?}"
    );
}

#[test]
fn a_call_ends_at_its_deadline() {
    let mut client = client();
    let calls = [(1, "/etcdserverpb.KV/Range", "2S"), (3, "/etcdserverpb.Watch/Watch", "1S")];
    for (stream, path, timeout) in calls {
        client.begin(stream, path, &[("grpc-timeout", timeout)]);
    }
    client.send(1, &pb::RangeRequest::default());
    client.inputs();
    for (stream, timeout) in [(3, SECOND), (1, 2 * SECOND)] {
        let due = Monotonic::ZERO.after(timeout);
        assert_eq!(client.server.next_deadline(), Some(due));
        client.server.tick(Monotonic::from_nanos(due.as_nanos() - 1), &mut client.inputs);
        assert!(client.inputs().is_empty() && client.hear().is_empty());
        client.server.tick(due, &mut client.inputs);
        let given_up = match &client.inputs()[..] {
            [Input::Cancel(RequestId(id)) | Input::StreamClose(StreamId(id))] => *id,
            inputs => panic!("{inputs:?}"),
        };
        assert_eq!(given_up, id(stream));
        // Check only the frame type: HPACK replaces repeated fields with an index.
        let received = client.hear();
        assert!(received[0].starts_with("fields"), "{received:?}");
    }
    let handled = client.server.log.handled.iter().map(|call| call.code);
    assert_eq!(handled.collect::<Vec<_>>(), [Code::DeadlineExceeded; 2]);
    client.server.reply(RequestId(id(1)), Ok(Response::Range(pb::RangeResponse::default()).into()));
    assert!(client.hear().is_empty(), "an answer comes too late");
}

#[test]
fn a_call_that_is_answered_in_time_leaves_no_deadline() {
    let mut client = client();
    for (stream, timeout) in [(1, "5S"), (3, "0S")] {
        client.begin(stream, "/etcdserverpb.KV/Put", &[("grpc-timeout", timeout)]);
        client.send(stream, &pb::PutRequest::default());
    }
    assert_eq!(client.inputs().len(), 1, "who does not wait at all asks nothing");
    client.server.reply(RequestId(id(1)), Ok(Response::Put(pb::PutResponse::default()).into()));
    assert_eq!(client.server.next_deadline(), None);
}

#[test]
fn an_expired_stream_with_unread_data_is_reset() {
    let mut client = client();
    client.begin(1, "/etcdserverpb.Watch/Watch", &[("grpc-timeout", "1S")]);
    let cancel_reason = "x".repeat(100_000);
    let item = StreamItem::Watch(pb::WatchResponse { cancel_reason, ..Default::default() });
    client.server.item(StreamId(id(1)), item.clone(), 1, &mut client.inputs);
    client.hear();
    client.server.tick(Monotonic::ZERO.after(SECOND), &mut client.inputs);
    assert_eq!(client.hear(), ["ResetStream 4"]);
}

#[test]
fn a_watch_survives_half_close_and_returns_window_credit() {
    let mut client = client();
    client.begin(1, "/etcdserverpb.Watch/Watch", &[]);
    let inputs = client.inputs();
    assert!(matches!(&inputs[..], [Input::StreamOpen { kind: StreamKind::Watch, .. }]));
    client.send(1, &pb::WatchRequest::default());
    let inputs = client.inputs();
    let [Input::StreamMessage { message, .. }] = &inputs[..] else { panic!("{inputs:?}") };
    assert_eq!(**message, StreamMessage::Watch(pb::WatchRequest::default()));
    client.finish(1);
    let item = StreamItem::Watch(pb::WatchResponse { watch_id: 1, ..Default::default() });
    client.server.item(StreamId(id(1)), item.clone(), 99, &mut client.inputs);
    assert_eq!(client.hear().len(), 2);
    let inputs = client.inputs();
    assert!(matches!(&inputs[..], [Input::StreamWindow { bytes: 99, .. }]), "{inputs:?}");
    client.send_bytes(&frame(Kind::ResetStream, 0, 1, &[0, 0, 0, 8]));
    assert!(matches!(&client.inputs()[..], [Input::StreamClose(_)]));
}

#[test]
fn a_half_closed_keep_alive_ends_after_the_last_response() {
    let mut client = client();
    client.begin(1, "/etcdserverpb.Lease/LeaseKeepAlive", &[]);
    client.send(1, &pb::LeaseKeepAliveRequest { id: 1 });
    client.send(1, &pb::LeaseKeepAliveRequest { id: 2 });
    client.finish(1);
    let item = StreamItem::KeepAlive(pb::LeaseKeepAliveResponse::default());
    client.server.item(StreamId(id(1)), item.clone(), 5, &mut client.inputs);
    assert_eq!(client.hear().len(), 2, "one answer is missing");
    client.server.item(StreamId(id(1)), item.clone(), 5, &mut client.inputs);
    assert!(client.hear().last().unwrap().contains("grpc-status"));
}

#[test]
fn health_check_reports_serving() {
    let mut client = client();
    client.begin(1, "/grpc.health.v1.Health/Check", &[]);
    client.send(1, &());
    client.finish(1);
    assert_eq!(client.hear()[1], "Data 7");
}

/// contract-api.md, section 9.4.
#[test]
fn pings_that_come_too_early_end_the_connection() {
    let mut client = client();
    client.begin(1, "/etcdserverpb.Watch/Watch", &[]);
    let mut pings = |apart, count: u32| {
        (0..count).all(|_| {
            client.now = client.now.after(apart);
            client.send_bytes(&frame(Kind::Ping, 0, 0, &[0; 8]));
            !client.server.is_over()
        })
    };
    assert!(pings(5 * SECOND, 10), "as often as they may");
    assert!(pings(SECOND, 2), "two are overlooked");
    assert!(!pings(SECOND, 1));
}

#[test]
fn an_idle_client_is_pinged_and_dropped_unless_it_responds() {
    let mut client = client();
    client.server.settings.keep_alive =
        Some(KeepAlive { interval: Duration::from_nanos(100), timeout: Duration::from_nanos(10) });
    let wait = |client: &mut Client| {
        client.now = client.server.next_deadline().unwrap();
        client.server.tick(client.now, &mut client.inputs);
        (client.now.as_nanos(), client.hear().concat(), client.server.is_timed_out())
    };
    assert_eq!(wait(&mut client), (100, "Ping 8".to_owned(), false));
    client.send_bytes(&frame(Kind::Ping, flag::ACK, 0, &[0; 8]));
    assert_eq!(wait(&mut client), (200, "Ping 8".to_owned(), false));
    assert_eq!(wait(&mut client), (210, String::new(), true));
}

/// While receiving data, clients ping once per round trip to estimate the bandwidth-delay product.
#[test]
fn pings_during_a_response_are_not_strikes() {
    let mut client = client();
    client.begin(1, "/etcdserverpb.KV/Range", &[]);
    client.send(1, &pb::RangeRequest::default());
    client.finish(1);
    let kv = KeyValue { value: vec![0; 200_000].into(), ..Default::default() };
    let answer = pb::RangeResponse { kvs: vec![kv], ..Default::default() };
    client.server.reply(RequestId(id(1)), Ok(Response::Range(answer).into()));
    let mut sent = 0;
    while sent < 200_000 {
        let received = client.hear();
        let data = received.iter().filter_map(|received| received.strip_prefix("Data "));
        sent += data.map(|size| size.parse::<usize>().unwrap()).sum::<usize>();
        client.send_bytes(&frame(Kind::Ping, 0, 0, &[0; 8]));
        for stream in [0, 1] {
            client.send_bytes(&frame(Kind::WindowUpdate, 0, stream, &[0, 0, 0x40, 0]));
        }
        assert!(!client.server.is_over(), "after {sent} bytes");
    }
}

#[test]
fn invalid_content_type_and_timeout_are_rejected() {
    let mut client = client();
    let all = [(":method", "GET"), (":scheme", "http"), (":path", "/"), ("a", "b")];
    client.send_bytes(&frame(Kind::Headers, flag::END_HEADERS | flag::END_STREAM, 1, &head(&all)));
    let received = client.hear();
    assert!(
        received[0].contains("415") && received[0].contains("invalid gRPC request"),
        "{received:?}"
    );
    client.begin(3, "/etcdserverpb.KV/Put", &[("grpc-timeout", "5x")]);
    let received = client.hear();
    assert!(received[0].contains("malformed grpc-timeout"), "{received:?}");
}

#[test]
fn the_certificate_of_a_gateway_names_no_user() {
    for (field, known) in [
        ("accept", Credentials::Certificate("host".to_owned())),
        ("grpcgateway-accept", Credentials::None),
    ] {
        let mut client = client();
        client.begin(1, "/etcdserverpb.Watch/Watch", &[(field, "*/*")]);
        let inputs = client.inputs();
        let [Input::StreamOpen { options, .. }] = &inputs[..] else { panic!("{inputs:?}") };
        assert_eq!(options.credentials, known);
    }
}

#[test]
fn a_connection_that_has_decompressed_much_waits_for_the_next_step() {
    let mut client = client();
    client.begin(1, "/etcdserverpb.Watch/Watch", &[("grpc-encoding", "gzip")]);
    client.inputs();
    let create = pb::WatchCreateRequest { key: vec![0; 990].into(), ..Default::default() };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let packed = message(&pb::WatchRequest { request_union });
    let packed = Compressor::default().apply(packed.into(), true).first;
    let mut bytes = BytesMut::from(&frame(Kind::Data, 0, 1, &packed).repeat(200)[..]);
    for (messages, deadline) in [(132, Some(Monotonic::ZERO)), (68, None)] {
        client.server.receive(&mut bytes, client.now, &mut client.inputs);
        assert_eq!((client.inputs().len(), client.server.next_deadline()), (messages, deadline));
        client.server.tick(client.now, &mut client.inputs);
    }
}

#[test]
fn a_transaction_of_too_many_operations_is_refused_undecoded() {
    let mut client = client();
    client.server.settings.message_bytes = 1 << 20;
    client.begin(1, "/etcdserverpb.KV/Txn", &[]);
    let compare = vec![pb::Compare::default(); 128 * 128 + 1];
    for part in message(&pb::TxnRequest { compare, ..Default::default() }).chunks(10_000) {
        client.send_bytes(&frame(Kind::Data, 0, 1, part));
    }
    assert!(client.inputs().is_empty());
    assert!(client.hear().concat().contains(ApiError::TooManyOps.text()));
}

#[test]
fn lists_without_room_wait_while_small_calls_pass_them() {
    let mut client = client();
    (0..40).for_each(|at| client.ask(2 * at + 1, "Range", &pb::RangeRequest::default()));
    assert_eq!((client.answer(100_000), client.count(Code::Ok)), (40, 6));
    client.ask(101, "Put", &pb::PutRequest::default());
    client.ask(103, "Put", &pb::PutRequest { prev_kv: true, ..Default::default() });
    client.ask(105, "Range", &pb::RangeRequest::default());
    assert_eq!((client.answer(500), client.count(Code::Ok)), (3, 9));
    client.send_bytes(&frame(Kind::ResetStream, 0, 79, &[0, 0, 0, 8]));
    client.hear();
    assert!(client.inputs().is_empty(), "the client has not read enough");
    assert_eq!(client.read_all(100_000), 33, "each is repeated once, unless it was cancelled");
    assert_eq!(client.count(Code::Ok), 42);
}

#[test]
fn a_write_waits_before_it_is_applied_and_is_then_answered_whatever_is_unsent() {
    let mut client = client();
    let all = pb::DeleteRangeRequest { key: "a".into(), range_end: "z".into(), prev_kv: true };
    (0..40).for_each(|at| client.ask(2 * at + 1, "DeleteRange", &all));
    assert_eq!((client.answer(100_000), client.count(Code::Ok)), (17, 17));
    client.ask(101, "Put", &pb::PutRequest::default());
    client.begin(103, "/etcdserverpb.KV/Put", &[("grpc-timeout", "1S")]);
    client.send(103, &pb::PutRequest::default());
    client.server.tick(Monotonic::ZERO.after(SECOND), &mut client.inputs);
    assert!(client.inputs().is_empty());
    assert_eq!(client.read_all(100_000), 24, "none is applied twice, or after its deadline");
    assert_eq!((client.count(Code::Ok), client.count(Code::DeadlineExceeded)), (41, 1));
}
