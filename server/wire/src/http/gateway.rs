//! JSON encoding of messages (contract-api.md, section 8.2). Field names and types come from the
//! same protobuf definitions as the generated messages.

use std::sync::LazyLock;

use bytes::Bytes;
use detcd::api::Code;
use detcd::config::CompatVersion;
use detcd::member::io::{CallOptions, Credentials};
use detcd::proto::DESCRIPTORS;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, SerializeOptions,
};
use serde_json::Value;

use super::outbox::Text;
use super::transcode::Transcoder;
use crate::grpc::{Framed, PATHS, Status, bearer, method_for_path};
use crate::h1::{self, Head};
use crate::nesting::{decode_dynamic, encode_dynamic, json_values};

pub(super) static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).expect("they were made with the program"));

/// Limit on messages per body: a short JSON message takes far more memory once decoded.
const MESSAGES_MAX: usize = 10_000;

/// Limit on the JSON values of a body, each of which takes 2 µs to convert.
const VALUES_MAX: usize = 20_000;

/// A high `--max-txn-ops` raises that limit, to ten values for each operation of a transaction's
/// three lists.
const VALUES_PER_TXN_OP: usize = 3 * 10;

/// A method exposed by the gateway.
#[derive(Clone, Debug)]
pub(crate) struct Gateway {
    /// The gRPC method path.
    pub method: &'static str,
    input: MessageDescriptor,
    output: MessageDescriptor,
}

impl Gateway {
    /// Looks up the method at a gateway path.
    pub fn find(path: &str) -> Option<Gateway> {
        let method = method_for_path(path)?;
        let (service, name) = method.trim_start_matches('/').split_once('/')?;
        let service = POOL.get_service_by_name(service)?;
        let found = service.methods().find(|method| method.name() == name)?;
        Some(Gateway { method, input: found.input(), output: found.output() })
    }

    /// Converts the concatenated JSON messages of a body to protobuf. An empty body is one empty
    /// message. `txn_ops` is the value of `--max-txn-ops`.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` if the body is not JSON of the method's request, or has too many messages
    /// or values.
    pub fn read(&self, body: &[u8], txn_ops: usize) -> Result<Vec<Bytes>, Status> {
        let refuse =
            |error: serde_json::Error| Status::new(Code::InvalidArgument, error.to_string());
        // Estimate the number of values without parsing: every nested value follows one of these
        // bytes, and base64 strings contain none of them.
        let values = body.iter().filter(|byte| matches!(byte, b'{' | b'[' | b',')).count();
        if values > VALUES_MAX.max(txn_ops.saturating_mul(VALUES_PER_TXN_OP)) {
            return Err(Status::new(Code::InvalidArgument, "too many values in a body"));
        }
        let mut messages = Vec::new();
        for value in json_values(body) {
            let value = value.map_err(refuse)?;
            if messages.len() == MESSAGES_MAX {
                return Err(Status::new(Code::InvalidArgument, "too many messages in a body"));
            }
            messages.push(self.request(value).map_err(refuse)?);
        }
        if messages.is_empty() {
            messages.push(Bytes::new());
        }
        Ok(messages)
    }

    /// Converts a JSON request to protobuf.
    pub fn request(&self, value: Value) -> serde_json::Result<Bytes> {
        to_protobuf(&self.input, value)
    }

    /// Converts a JSON response to protobuf.
    pub fn response(&self, value: Value) -> serde_json::Result<Bytes> {
        to_protobuf(&self.output, value)
    }

    /// Converts a response to JSON, between a prefix and a suffix. A response of more than
    /// `whole_max` bytes is converted in parts, on demand.
    pub(super) fn write(
        &self,
        message: Framed,
        whole_max: usize,
        prefix: &str,
        suffix: &str,
    ) -> Text {
        let (bytes, parts) = message.into_payload();
        if bytes > whole_max {
            let parts = Transcoder::new(self.output.clone(), bytes, parts, prefix, suffix);
            return Text::Parts(Box::new(parts));
        }
        let text = to_json(&self.output, parts.collect::<Vec<_>>().concat().into());
        Text::Whole([prefix, &text, suffix].concat())
    }
}

/// The path and the JSON body with which a client calls a gRPC method through the gateway; `None`
/// if the gateway lacks the method. `message` must be the method's request.
pub fn gateway_request(method: &str, message: Bytes) -> Option<(String, String)> {
    let (route, _) = PATHS.iter().find(|(_, known)| *known == method)?;
    let path = format!("/v3{route}");
    let body = to_json(&Gateway::find(&path)?.input, message);
    Some((path, body))
}

/// Reads the call options from request headers (contract-api.md, sections 8.2 and 9.3).
pub(super) fn call_options(head: &Head) -> CallOptions {
    let field = |name: &str| head.field(&format!("Grpc-Metadata-{name}"));
    // This is the only header that a web page can set on a WebSocket.
    let of_page = || head.field("Sec-WebSocket-Protocol")?.strip_prefix("Bearer,").map(str::trim);
    let token = head.field("Authorization").or_else(|| field("token")).or_else(of_page);
    CallOptions {
        require_leader: field("hasleader") == Some("true"),
        credentials: token
            .map_or(Credentials::None, |token| bearer(&Bytes::copy_from_slice(token.as_bytes()))),
    }
}

/// Converts JSON to a protobuf message of type `kind`. Unknown fields are ignored, as in etcd.
fn to_protobuf(kind: &MessageDescriptor, value: Value) -> serde_json::Result<Bytes> {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let message = DynamicMessage::deserialize_with_options(kind.clone(), value, &options)?;
    Ok(encode_dynamic(message).into())
}

/// Converts a protobuf message of type `kind` to JSON.
///
/// # Panics
///
/// If `message` is not a valid encoding of that type.
pub(super) fn to_json(kind: &MessageDescriptor, message: Bytes) -> String {
    let options = SerializeOptions::new()
        .stringify_64_bit_integers(true)
        .use_proto_field_name(true)
        .skip_default_fields(true);
    let message =
        decode_dynamic(kind.clone(), message).expect("it was encoded from the same definitions");
    let mut text = Vec::new();
    message
        .serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options)
        .expect("messages have no values that JSON lacks");
    String::from_utf8(text).expect("JSON is text")
}

/// The JSON body of an error. etcd 3.5 uses an older format.
pub(super) fn error_json(status: &Status, compat: CompatVersion) -> String {
    let code = status.code as u8;
    let message = Value::from(&*status.message);
    match compat {
        CompatVersion::V3_5 => {
            format!(r#"{{"error":{message},"message":{message},"code":{code}}}"#)
        }
        _ => format!(r#"{{"code":{code},"message":{message}}}"#),
    }
}

/// The JSON form of an error within a stream.
pub(super) fn stream_error_json(status: &Status, compat: CompatVersion) -> String {
    if compat > CompatVersion::V3_5 {
        return format!(r#"{{"error":{}}}"#, error_json(status, compat));
    }
    let code = status.code as u8;
    let message = Value::from(&*status.message);
    let http = http_status(status.code);
    let reason = h1::reason(http);
    format!(
        r#"{{"error":{{"grpc_code":{code},"http_code":{http},"message":{message},"http_status":"{reason}"}}}}"#
    )
}

/// Maps a gRPC code to an HTTP status.
pub(super) fn http_status(code: Code) -> u16 {
    match code {
        Code::Ok => 200,
        Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Cancelled => 499,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    }
}

#[cfg(test)]
mod tests {
    use detcd::proto::etcdserverpb as pb;
    use prost::Message;

    use super::*;

    #[test]
    fn every_path_leads_to_a_method() {
        for (path, method) in PATHS {
            let gateway = Gateway::find(&format!("/v3{path}"));
            assert_eq!(gateway.expect(path).method, *method);
        }
        assert!(Gateway::find("/v3beta/kv/put").is_some());
        assert!(Gateway::find("/v3alpha/kv/put").is_none());
    }

    /// Bytes are base64 and 64-bit integers are strings. Both spellings of a field name are
    /// accepted, as are enum names and numbers.
    #[test]
    fn json_is_written_and_read_as_etcds_gateway_does() {
        let gateway = Gateway::find("/v3/kv/range").unwrap();
        let body = br#"{"key":"YQ==","rangeEnd":"Yg==","limit":"5","sort_order":"DESCEND","x":1}"#;
        let messages = gateway.read(body, 128).unwrap();
        let range = pb::RangeRequest::decode(messages[0].clone()).unwrap();
        assert_eq!((&*range.key, &*range.range_end, range.limit), (&b"a"[..], &b"b"[..], 5));
        assert_eq!(range.sort_order(), pb::range_request::SortOrder::Descend);
        assert_eq!(gateway.read(b"", 128).unwrap(), [Bytes::new()]);
        assert_eq!(gateway.read(b"{}{}", 128).unwrap().len(), 2);
        assert_eq!(gateway.read(b"{", 128).unwrap_err().code, Code::InvalidArgument);
        let many = format!(r#"{{"x":[{}0]}}"#, "0,".repeat(VALUES_MAX));
        assert!(gateway.read(many.as_bytes(), 128).unwrap_err().message.contains("many values"));
        assert!(gateway.read(many.as_bytes(), 1_000).is_ok());
        let answer = pb::RangeResponse {
            header: Some(pb::ResponseHeader { cluster_id: u64::MAX, ..Default::default() }),
            count: 1,
            ..Default::default()
        };
        assert_eq!(
            to_json(&gateway.output, answer.encode_to_vec().into()),
            r#"{"header":{"cluster_id":"18446744073709551615"},"count":"1"}"#
        );
    }

    #[test]
    fn the_deepest_transaction_is_converted_in_both_directions() {
        let (before, after) = (r#"{"success":[{"request_txn":"#, "}]}");
        let levels = detcd::api::nesting::NESTED_MAX - 1;
        let put = r#"{"success":[{"request_put":{"key":"aw=="}}]}"#;
        let text = format!("{}{put}{}", before.repeat(levels), after.repeat(levels));
        let gateway = Gateway::find("/v3/kv/txn").unwrap();
        let message = gateway.read(text.as_bytes(), 128).unwrap().remove(0);
        assert_eq!(to_json(&gateway.input, message), text);
    }
}
