//! Byte-level tests of HTTP requests.

use std::sync::Arc;
use std::time::Duration;

use detcd::api::Response;
use detcd::config::CompatVersion;
use detcd::proto::etcdserverpb as pb;
use detcd::proto::mvccpb::{Event, KeyValue};
use detcd::time::Monotonic;

use super::*;
use crate::grpc::GrpcSettings;

const UPGRADE: &str = "Upgrade: websocket\r\nSec-WebSocket-Key: a\r\n";

fn connection() -> HttpConnection {
    let compat = CompatVersion::V3_6;
    let message_bytes = 1000;
    let streams = 1;
    let pings_apart = Duration::ZERO;
    let has_traces = false;
    let grpc = GrpcSettings {
        compat,
        message_bytes,
        txn_ops: 128,
        streams,
        pings_apart,
        keep_alive: None,
        has_traces,
        slow_after: Duration::MAX,
    };
    let settings = ClientSettings {
        compressor: Default::default(),
        grpc,
        access: Arc::default(),
        has_common_name: false,
        defect: Default::default(),
    };
    HttpConnection::new(1, settings, PortRole::All, false)
}

fn take_output(connection: &mut HttpConnection) -> String {
    String::from_utf8(std::mem::take(connection.output())).unwrap()
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    let mut http = connection();
    let mut inputs = Vec::new();
    let put = "POST /v3/kv/put HTTP/1.1\r\nContent-Length: 14\r\n\r\n{\"key\":\"YQ==\"}";
    let put = put.replace("14", &"{\"key\":\"YQ==\"}".len().to_string());
    let mut bytes = BytesMut::from(&*(put.clone() + &put));
    for sequence in [1, 2] {
        http.receive(&mut bytes, Monotonic::ZERO, &mut inputs);
        let request = inputs.pop().unwrap();
        assert!(matches!(request, Input::Request { id, .. } if id.0 == 1 << 32 | sequence));
        assert!(inputs.is_empty());
        let answer = Ok(Response::Put(pb::PutResponse::default()).into());
        http.reply(RequestId(1 << 32 | sequence), answer, &mut inputs);
        assert!(take_output(&mut http).starts_with("HTTP/1.1 200 OK"));
    }
    assert!(bytes.is_empty());
}

#[test]
fn a_stream_is_sent_as_json_lines_until_it_ends() {
    let mut http = connection();
    let mut inputs = Vec::new();
    let body = r#"{"create_request":{"key":"YQ=="}}"#;
    let head = format!("POST /v3/watch HTTP/1.1\r\nContent-Length: {}\r\n\r\n", body.len());
    http.receive(&mut BytesMut::from(&*(head + body)), Monotonic::ZERO, &mut inputs);
    let id = StreamId(1 << 32 | 1);
    assert!(matches!(inputs[..], [Input::StreamOpen { .. }, Input::StreamMessage { .. }]));
    let item = StreamItem::Watch(pb::WatchResponse { created: true, ..Default::default() });
    http.item(id, item, 7, &mut inputs);
    assert!(take_output(&mut http).ends_with("1c\r\n{\"result\":{\"created\":true}}\n\r\n"));
    http.drained(&mut inputs);
    assert!(matches!(inputs.pop(), Some(Input::StreamWindow { bytes: 7, .. })));
    http.stream_end(id, &Err(detcd::api::ApiError::NoLeader.into()));
    let response = take_output(&mut http);
    assert!(response.contains(r#"{"error":{"code":14,"message":"etcdserver: no leader"}}"#));
    assert!(response.ends_with("0\r\n\r\n"), "{response}");
}

#[test]
fn invalid_requests_get_the_matching_http_status() {
    let mut http = connection();
    let mut inputs = Vec::new();
    for (line, status) in [
        ("GET /v3/kv/put", "501"),
        ("POST /v3/kv/nothing", "404"),
        ("POST /health", "405"),
        ("GET /nothing", "404"),
        ("OPTIONS /v3/kv/put", "200"),
    ] {
        let request = format!("{line} HTTP/1.1\r\n\r\n");
        http.receive(&mut BytesMut::from(&*request), Monotonic::ZERO, &mut inputs);
        let response = take_output(&mut http);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{line}: {response}");
    }
    http.receive(&mut BytesMut::from("no HTTP\r\n\r\n"), Monotonic::ZERO, &mut inputs);
    assert!(take_output(&mut http).starts_with("HTTP/1.1 400") && http.is_over());
}

#[test]
fn a_response_to_head_leaves_the_connection_usable() {
    let mut http = connection();
    let requests = "HEAD /nothing HTTP/1.1\r\n\r\nGET /nothing HTTP/1.1\r\n\r\n";
    http.receive(&mut BytesMut::from(requests), Monotonic::ZERO, &mut Vec::new());
    let responses = take_output(&mut http);
    assert!(responses.contains("Content-Length: 19\r\n\r\nHTTP/1.1 404"), "{responses}");
    assert_eq!(responses.matches("page not found").count(), 1);
}

#[test]
fn a_client_that_holds_back_its_body_is_told_to_continue() {
    let mut http = connection();
    let mut inputs = Vec::new();
    let head = "POST /v3/kv/put HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n";
    for (sent, received) in [(head, "HTTP/1.1 100 Continue\r\n\r\n"), ("{", ""), ("}", "")] {
        http.receive(&mut BytesMut::from(sent), Monotonic::ZERO, &mut inputs);
        assert_eq!(take_output(&mut http), received);
    }
    assert!(matches!(inputs[..], [Input::Request { .. }]));
}

#[test]
fn a_call_is_cancelled_at_its_deadline() {
    let mut http = connection();
    let mut inputs = Vec::new();
    let request = |path, timeout: &str| {
        format!("POST /v3/{path} HTTP/1.1\r\nGrpc-Timeout: {timeout}\r\n\r\n")
    };
    http.receive(&mut BytesMut::from(&*request("kv/range", "5x")), Monotonic::ZERO, &mut inputs);
    assert!(take_output(&mut http).ends_with(r#"{"code":3,"message":"invalid grpc-timeout: 5x"}"#));
    for path in ["kv/range", "watch"] {
        http.receive(
            &mut BytesMut::from(&*request(path, "7n")),
            Monotonic::from_nanos(100),
            &mut inputs,
        );
        assert_eq!(http.next_deadline(), Some(Monotonic::from_nanos(107)));
        http.tick(Monotonic::from_nanos(106), &mut inputs);
        assert_eq!(take_output(&mut http), "");
        http.tick(Monotonic::from_nanos(107), &mut inputs);
        let response = take_output(&mut http);
        assert!(response.starts_with("HTTP/1.1 504"), "{response}");
        assert!(
            response.contains(r#"{"code":4,"message":"context deadline exceeded"}"#),
            "{response}"
        );
        assert!(matches!(inputs.pop(), Some(Input::Cancel(_) | Input::StreamClose(_))));
        assert_eq!(http.next_deadline(), None);
    }
}

#[test]
fn the_bearer_websocket_subprotocol_is_echoed() {
    for field in ["Sec-WebSocket-Protocol: Bearer, word.1\r\n", ""] {
        let mut http = connection();
        let request = format!("GET /v3/watch HTTP/1.1\r\n{UPGRADE}{field}\r\n");
        http.receive(&mut BytesMut::from(&*request), Monotonic::ZERO, &mut Vec::new());
        let response = take_output(&mut http);
        assert!(response.starts_with("HTTP/1.1 101"), "{response}");
        assert_eq!(
            response.ends_with("\nSec-WebSocket-Protocol: Bearer\r\n\r\n"),
            !field.is_empty()
        );
    }
}

#[test]
fn each_renewal_of_a_body_is_answered() {
    let mut http = connection();
    let mut inputs = Vec::new();
    let request = "POST /v3/lease/keepalive HTTP/1.1\r\nContent-Length: 4\r\n\r\n{}{}";
    http.receive(&mut BytesMut::from(request), Monotonic::ZERO, &mut inputs);
    let item = StreamItem::KeepAlive(pb::LeaseKeepAliveResponse::default());
    for is_last in [false, true] {
        http.item(StreamId(1 << 32 | 1), item.clone(), 1, &mut inputs);
        let response = take_output(&mut http);
        assert!(response.contains("result"), "{response}");
        assert_eq!(response.ends_with("0\r\n\r\n"), is_last);
    }
}

#[test]
fn a_head_has_five_minutes_from_its_first_byte() {
    let mut http = connection();
    let mut bytes = BytesMut::new();
    for (now_s, text, deadline_s) in [
        (1, "POST / HTTP/1.1\r\n", Some(301)),
        (2, "Content-Length: 1\r\n", Some(301)),
        (3, "\r\n", None),
        (4, "?", None),
        (5, "G", Some(305)),
    ] {
        bytes.extend(text.bytes());
        http.receive(&mut bytes, Monotonic::from_nanos(now_s * 1_000_000_000), &mut Vec::new());
        assert_eq!(
            http.next_deadline().map(|at| at.as_nanos() / 1_000_000_000),
            deadline_s,
            "{text}"
        );
    }
    http.tick(Monotonic::from_nanos(305_000_000_000), &mut Vec::new());
    assert!(http.is_over() && http.next_deadline().is_none());
}

#[test]
fn a_get_that_is_not_upgraded_starts_no_call() {
    let key = "Sec-WebSocket-Key: a\r\n";
    for (path, fields) in [("auth/disable", key), ("auth/disable", UPGRADE), ("watch", key)] {
        let mut http = connection();
        let mut inputs = Vec::new();
        let request = format!("GET /v3/{path} HTTP/1.1\r\n{fields}\r\n");
        http.receive(&mut BytesMut::from(&*request), Monotonic::ZERO, &mut inputs);
        assert!(
            inputs.is_empty() && take_output(&mut http).starts_with("HTTP/1.1 501"),
            "{request}"
        );
    }
}

/// Pairs whose JSON takes several parts.
fn many_pairs() -> Vec<KeyValue> {
    vec![KeyValue { key: "k".into(), value: vec![1; 1000].into(), ..KeyValue::default() }; 300]
}

/// Reads as a slow client does. The connection must neither end nor give credit before the end.
fn read_slowly(http: &mut HttpConnection, inputs: &mut Vec<Input>) -> Vec<u8> {
    let mut all = std::mem::take(http.output());
    inputs.clear();
    while !http.output.is_encoded() {
        assert!(!http.is_over() && !http.takes_input() && inputs.is_empty());
        http.drained(inputs);
        assert!(http.output().len() < 2 * transcode::PART_BYTES);
        all.append(http.output());
    }
    all
}

#[test]
fn a_large_response_is_encoded_as_it_is_read() {
    for version in ["1.1", "1.0"] {
        let mut http = connection();
        let mut inputs = Vec::new();
        let request = format!(
            "POST /v3/kv/deleterange HTTP/{version}\r\nConnection: keep-alive\r\n\
             Content-Length: 0\r\n\r\n"
        );
        http.receive(&mut BytesMut::from(&*request), Monotonic::ZERO, &mut inputs);
        let deleted = pb::DeleteRangeResponse { prev_kvs: many_pairs(), ..Default::default() };
        http.reply(RequestId(1 << 32 | 1), Ok(Response::DeleteRange(deleted).into()), &mut inputs);
        let mut bytes = BytesMut::from(&*read_slowly(&mut http, &mut inputs));
        assert_eq!(http.is_over(), version == "1.0");
        let body = match version {
            "1.1" => Reader::of_responses().next(&mut bytes, usize::MAX).unwrap().unwrap().body,
            _ => bytes.split_off(bytes.iter().position(|it| *it == b'{').unwrap()).freeze(),
        };
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(body["prev_kvs"].as_array().unwrap().len(), 300);
    }
}

#[test]
fn a_large_websocket_message_is_fragmented_and_keeps_its_place() {
    let mut http = connection();
    let mut inputs = Vec::new();
    let request = format!("GET /v3/watch HTTP/1.1\r\n{UPGRADE}\r\n");
    http.receive(&mut BytesMut::from(&*request), Monotonic::ZERO, &mut inputs);
    assert!(take_output(&mut http).starts_with("HTTP/1.1 101"));
    let id = StreamId(1 << 32 | 1);
    let counts = [1, 300, 2, 300];
    for count in counts {
        let pairs = many_pairs().into_iter().take(count);
        let events = pairs.map(|kv| Event { kv: Some(kv), ..Event::default() }).collect();
        let response = pb::WatchResponse { events, ..Default::default() };
        http.item(id, StreamItem::Watch(response), 1, &mut inputs);
    }
    http.stream_end(id, &Ok(()));
    let bytes = std::io::Cursor::new(read_slowly(&mut http, &mut inputs));
    let role = tungstenite::protocol::Role::Client;
    let mut client = tungstenite::WebSocket::from_raw_socket(bytes, role, None);
    for count in counts {
        let text = client.read().unwrap().into_text().unwrap();
        let message: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(message["result"]["events"].as_array().unwrap().len(), count);
    }
    assert!(client.read().unwrap().is_close() && http.is_over());
}

#[test]
fn request_numbers_wrap_around() {
    let mut http = connection();
    http.sequence = u32::MAX;
    let mut inputs = Vec::new();
    let mut bytes = BytesMut::from("POST /v3/kv/put HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}");
    http.receive(&mut bytes, Monotonic::ZERO, &mut inputs);
    assert!(matches!(inputs[..], [Input::Request { id, .. }] if id.0 == 1 << 32));
}
