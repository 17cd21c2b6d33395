//! Non-raft calls between members (contract-cluster.md, section 5.1): their paths, and their
//! responses in JSON, text or protobuf.

use bytes::Bytes;
use detcd::config::CompatVersion;
use detcd::id::{ClusterId, MemberId};
use detcd::member::io::{PeerAnswer, PeerCall, PeerCallError, PeerResult};
use detcd::membership::json::{decode_members, encode_members};
use detcd::proto::etcdserverpb as pb;
use prost::Message as _;
use serde_json::{Value, json};

use super::dial::{MIME_PROTOBUF, hex, write_error};
use crate::h1::{self, Head, Message};

const MIME_JSON: &str = "application/json";

/// Writes the request for a call. `read_call` is the inverse.
pub fn write_call(out: &mut Vec<u8>, host: &str, call: &PeerCall) {
    let mut fields = Vec::new();
    let mut cluster = None;
    let (method, target, body) = match call {
        PeerCall::Members => ("GET", "/members".to_owned(), Vec::new()),
        PeerCall::Version => ("GET", "/version".to_owned(), Vec::new()),
        PeerCall::DowngradeEnabled => ("GET", "/downgrade/enabled".to_owned(), Vec::new()),
        PeerCall::Promote(id, token) => {
            // A header's value must be text here, so any other token is left out, and the leader
            // sees a caller without credentials.
            let token = token.as_deref().and_then(|token| std::str::from_utf8(token).ok());
            fields.extend(token.map(|token| ("Authorization", token)));
            ("POST", format!("/members/promote/{}", id.0), Vec::new())
        }
        PeerCall::LeaseKeepAlive(request) => {
            fields.push(("Content-Type", MIME_PROTOBUF));
            ("POST", "/leases".to_owned(), request.encode_to_vec())
        }
        PeerCall::LeaseTimeToLive(request) => {
            fields.push(("Content-Type", MIME_PROTOBUF));
            let request = pb::LeaseInternalRequest { lease_time_to_live_request: Some(*request) };
            ("POST", "/leases/internal".to_owned(), request.encode_to_vec())
        }
        PeerCall::HashKv { cluster: requested, revision } => {
            cluster = requested.map(|cluster| cluster.to_string());
            let body = json!({ "revision": revision }).to_string();
            ("GET", "/members/hashkv".to_owned(), body.into_bytes())
        }
    };
    fields.extend(cluster.as_deref().map(|cluster| ("X-Etcd-Cluster-ID", cluster)));
    h1::request(out, method, &target, host, &fields, &body);
}

/// Why a request is no call. The text is the body of the response.
#[derive(Debug, PartialEq, Eq)]
pub struct NoCall {
    pub status: u16,
    pub text: String,
}

/// Parses a call.
///
/// # Errors
///
/// If the path is unknown, the body is unreadable, or the ID of a member to promote is no number.
pub fn read_call(head: &Head, body: &Bytes) -> Result<PeerCall, NoCall> {
    let path = head.path();
    let unreadable = || NoCall { status: 400, text: "error unmarshalling request".to_owned() };
    Ok(match path {
        "/members" => PeerCall::Members,
        "/version" => PeerCall::Version,
        "/downgrade/enabled" => PeerCall::DowngradeEnabled,
        "/leases" => {
            let request =
                pb::LeaseKeepAliveRequest::decode(body.clone()).map_err(|_| unreadable())?;
            PeerCall::LeaseKeepAlive(request)
        }
        "/leases/internal" => {
            let request =
                pb::LeaseInternalRequest::decode(body.clone()).map_err(|_| unreadable())?;
            PeerCall::LeaseTimeToLive(request.lease_time_to_live_request.ok_or_else(unreadable)?)
        }
        "/members/hashkv" => {
            let requested: Value = serde_json::from_slice(body).map_err(|_| unreadable())?;
            // Go leaves out a revision of 0, which stands for the newest.
            let revision = match &requested["revision"] {
                Value::Null => 0,
                revision => revision.as_i64().ok_or_else(unreadable)?,
            };
            PeerCall::HashKv { cluster: named_cluster(head), revision }
        }
        _ => {
            let Some(id) = path.strip_prefix("/members/promote/") else {
                return Err(NoCall { status: 404, text: "404 page not found".to_owned() });
            };
            let id = id.parse().map_err(|_| NoCall {
                status: 404,
                text: format!("member {id} not found in cluster"),
            })?;
            PeerCall::Promote(MemberId(id), token(head))
        }
    })
}

/// The cluster ID in a request. A malformed ID reads as 0, which matches no cluster.
fn named_cluster(head: &Head) -> Option<ClusterId> {
    let field = head.field("X-Etcd-Cluster-ID").filter(|field| !field.is_empty())?;
    Some(ClusterId(hex(field).unwrap_or_default()))
}

/// Whether this is a hash request from another cluster. That error outranks a malformed body.
pub fn is_foreign_hash(head: &Head, own: Option<ClusterId>) -> bool {
    head.path() == "/members/hashkv" && named_cluster(head).is_some_and(|named| Some(named) != own)
}

/// etcd forwards the client's token verbatim, so it may have a `Bearer` prefix.
fn token(head: &Head) -> Option<Bytes> {
    let field = head.field("Authorization")?;
    Some(field.strip_prefix("Bearer ").unwrap_or(field).to_owned().into())
}

/// Writes the response to a call.
pub fn write_answer(out: &mut Vec<u8>, result: &PeerResult, compat: CompatVersion) {
    let reply = match result {
        Err(PeerCallError::Refused { status, body }) => return write_error(out, *status, body),
        Err(PeerCallError::Unreachable(text)) => return write_error(out, 503, text),
        Ok(reply) => reply,
    };
    let mut cluster_id = None;
    let (content_type, body) = match reply {
        PeerAnswer::Members { cluster, members } => {
            cluster_id = Some(cluster.to_string());
            (MIME_JSON, (encode_members(members) + "\n").into_bytes())
        }
        PeerAnswer::Promoted(members) => (MIME_JSON, (encode_members(members) + "\n").into_bytes()),
        PeerAnswer::Version { server, cluster } => {
            (MIME_JSON, version_json(server, cluster, compat).into_bytes())
        }
        PeerAnswer::DowngradeEnabled(is_enabled) => {
            ("text/plain", is_enabled.to_string().into_bytes())
        }
        PeerAnswer::LeaseKeepAlive(response) => (MIME_PROTOBUF, response.encode_to_vec()),
        PeerAnswer::LeaseTimeToLive(response) => {
            let response =
                pb::LeaseInternalResponse { lease_time_to_live_response: Some(response.clone()) };
            (MIME_PROTOBUF, response.encode_to_vec())
        }
        PeerAnswer::HashKv(response) => (MIME_JSON, hash_kv_json(response).into_bytes()),
    };
    let mut fields = vec![("Content-Type", content_type)];
    fields.extend(cluster_id.as_deref().map(|id| ("X-Etcd-Cluster-Id", id)));
    h1::response(out, 200, &fields, &body);
}

/// The body of `/version`, on both the client and the peer port.
pub fn version_json(server: &str, cluster: &str, compat: CompatVersion) -> String {
    let storage = if cluster == "not_decided" { "unknown" } else { cluster };
    let [server, cluster, storage] = [server, cluster, storage].map(Value::from);
    match compat {
        CompatVersion::V3_5 => format!(r#"{{"etcdserver":{server},"etcdcluster":{cluster}}}"#),
        _ => format!(r#"{{"etcdserver":{server},"etcdcluster":{cluster},"storage":{storage}}}"#),
    }
}

/// Encodes as JSON, omitting zero fields. The header has only its revision.
fn hash_kv_json(response: &pb::HashKvResponse) -> String {
    let mut text = String::from("{");
    if let Some(header) = &response.header {
        text += &format!(r#""header":{{"revision":{}}}"#, header.revision);
    }
    for (name, value) in [
        ("hash", i64::from(response.hash)),
        ("compact_revision", response.compact_revision),
        ("hash_revision", response.hash_revision),
    ] {
        if value != 0 {
            let comma = if text.len() > 1 { "," } else { "" };
            text += &format!(r#"{comma}"{name}":{value}"#);
        }
    }
    text + "}"
}

/// Parses the response to a call.
///
/// # Errors
///
/// `Refused` if the status is not one of success. `Unreachable` if the body is not an answer to
/// this call, because the caller then knows as little as if the peer had not answered.
pub fn read_answer(call: &PeerCall, message: &Message) -> PeerResult {
    let body = &message.body;
    let status = message.head.status();
    if !(200..300).contains(&status) {
        let body = String::from_utf8_lossy(body).trim_end_matches('\n').to_owned();
        return Err(PeerCallError::Refused { status, body });
    }
    // Go leaves zero values out of JSON, and reads a missing field as zero or as empty. In a
    // version or a hash, a field of the wrong type counts as missing here.
    let answer = match call {
        PeerCall::Members => decode_members(body).ok().and_then(|members| {
            // A joining member adopts this ID, so an answer without a valid one is unusable.
            let cluster = ClusterId(hex(message.head.field("X-Etcd-Cluster-ID")?)?);
            Some(PeerAnswer::Members { cluster, members })
        }),
        PeerCall::Promote(..) => decode_members(body).ok().map(PeerAnswer::Promoted),
        PeerCall::Version => serde_json::from_slice(body).ok().map(|reply: Value| {
            let text = |name: &str| reply[name].as_str().unwrap_or_default().to_owned();
            PeerAnswer::Version { server: text("etcdserver"), cluster: text("etcdcluster") }
        }),
        PeerCall::DowngradeEnabled => match body.trim_ascii() {
            b"true" => Some(PeerAnswer::DowngradeEnabled(true)),
            b"false" => Some(PeerAnswer::DowngradeEnabled(false)),
            _ => None,
        },
        PeerCall::LeaseKeepAlive(_) => {
            pb::LeaseKeepAliveResponse::decode(body.clone()).ok().map(PeerAnswer::LeaseKeepAlive)
        }
        PeerCall::LeaseTimeToLive(_) => pb::LeaseInternalResponse::decode(body.clone())
            .ok()
            .and_then(|response| response.lease_time_to_live_response)
            .map(PeerAnswer::LeaseTimeToLive),
        PeerCall::HashKv { .. } => serde_json::from_slice(body).ok().map(|reply: Value| {
            let number = |name: &str| reply[name].as_i64().unwrap_or_default();
            let revision = reply["header"]["revision"].as_i64().unwrap_or_default();
            PeerAnswer::HashKv(pb::HashKvResponse {
                header: Some(pb::ResponseHeader { revision, ..Default::default() }),
                hash: number("hash") as u32,
                compact_revision: number("compact_revision"),
                hash_revision: number("hash_revision"),
            })
        }),
    };
    answer.ok_or_else(|| PeerCallError::Unreachable("malformed response".to_owned()))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use detcd::membership::MemberInfo;

    use super::*;
    use crate::h1::Reader;

    #[test]
    fn requests_and_responses_round_trip() {
        let members =
            vec![MemberInfo { id: MemberId(u64::MAX), name: "a".to_owned(), ..Default::default() }];
        let hash = pb::HashKvResponse {
            header: Some(pb::ResponseHeader { revision: 5, ..Default::default() }),
            hash: 7,
            compact_revision: 0,
            hash_revision: 4,
        };
        let server = "3.6.14".to_owned();
        let cluster = "not_decided".to_owned();
        for (call, reply) in [
            (
                PeerCall::Members,
                PeerAnswer::Members { cluster: ClusterId(255), members: members.clone() },
            ),
            (PeerCall::Version, PeerAnswer::Version { server, cluster }),
            (PeerCall::DowngradeEnabled, PeerAnswer::DowngradeEnabled(true)),
            (PeerCall::Promote(MemberId(1), None), PeerAnswer::Promoted(members.clone())),
            (
                PeerCall::Promote(MemberId(1 << 60), Some("word.7".into())),
                PeerAnswer::Promoted(members),
            ),
            (
                PeerCall::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id: 3 }),
                PeerAnswer::LeaseKeepAlive(pb::LeaseKeepAliveResponse::default()),
            ),
            (
                PeerCall::LeaseTimeToLive(pb::LeaseTimeToLiveRequest { id: 3, keys: true }),
                PeerAnswer::LeaseTimeToLive(pb::LeaseTimeToLiveResponse::default()),
            ),
            (
                PeerCall::HashKv { cluster: Some(ClusterId(255)), revision: 4 },
                PeerAnswer::HashKv(hash),
            ),
        ] {
            let mut out = Vec::new();
            write_call(&mut out, "a:1", &call);
            let read = |reader: &mut Reader, out: &[u8]| {
                reader.next(&mut BytesMut::from(out), usize::MAX).unwrap().unwrap()
            };
            let message = read(&mut Reader::of_requests(), &out);
            assert_eq!(read_call(&message.head, &message.body), Ok(call.clone()));
            for result in [
                Ok(reply),
                Err(PeerCallError::Refused { status: 412, body: "cluster ID mismatch".to_owned() }),
            ] {
                out.clear();
                write_answer(&mut out, &result, CompatVersion::V3_6);
                assert_eq!(read_answer(&call, &read(&mut Reader::of_responses(), &out)), result);
            }
        }
    }

    #[test]
    fn invalid_calls_get_etcds_error_messages() {
        for (method, target, status, text) in [
            ("POST", "/members/promote/x", 404, "member x not found in cluster"),
            ("GET", "/members/x", 404, "404 page not found"),
            ("GET", "/health", 404, "404 page not found"),
        ] {
            let method = method.to_owned();
            let target = target.to_owned();
            let start = h1::Start::Request { method, target };
            let head = Head { start, is_http_1_0: false, fields: Vec::new() };
            assert_eq!(
                read_call(&head, &Bytes::new()),
                Err(NoCall { status, text: text.to_owned() })
            );
        }
    }

    #[test]
    fn a_member_list_without_a_cluster_id_is_no_answer() {
        let mut out = Vec::new();
        h1::response(&mut out, 200, &[], encode_members(&[MemberInfo::default()]).as_bytes());
        let mut bytes = BytesMut::from(&out[..]);
        let message = Reader::of_responses().next(&mut bytes, usize::MAX).unwrap().unwrap();
        let answer = read_answer(&PeerCall::Members, &message);
        assert!(matches!(answer, Err(PeerCallError::Unreachable(_))), "{answer:?}");
    }

    #[test]
    fn the_revision_of_a_hash_request_is_an_integer_or_absent() {
        let target = "/members/hashkv".to_owned();
        let start = h1::Start::Request { method: "GET".to_owned(), target };
        let head = Head { start, is_http_1_0: false, fields: Vec::new() };
        let read = |body: &'static str| read_call(&head, &Bytes::from(body));
        assert_eq!(read("{}"), Ok(PeerCall::HashKv { cluster: None, revision: 0 }));
        assert_eq!(read(r#"{"revision":"4"}"#).unwrap_err().status, 400);
    }
}
