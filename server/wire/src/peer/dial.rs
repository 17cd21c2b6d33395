//! Raft requests on the peer port: the sender's identity headers and the possible refusals
//! (contract-cluster.md, sections 5.2, 5.3 and 5.7).

use bytes::{Buf, BytesMut};
use detcd::driver::peers::Stream;
use detcd::id::{ClusterId, MemberId};
use detcd::member::io::{DialRefusal, PeerHeader};
use detcd::message::{MessageError, RaftMessage};

use crate::h1::{self, Head, Start};
use crate::target::Detour;

/// The content type of raft messages and of lease requests and responses.
pub const MIME_PROTOBUF: &str = "application/protobuf";

/// The content type of a snapshot with its database.
pub const MIME_STREAM: &str = "application/octet-stream";

/// Why the body of a snapshot does not start with its raft message.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotStartError {
    /// The announced length exceeds `BODY_MAX`.
    #[error("failed to decode raft message ({0} bytes are too many)")]
    TooLong(u64),
    /// The bytes are no raft message.
    #[error("failed to decode raft message ({0})")]
    Undecodable(#[from] MessageError),
    /// The message carries no snapshot.
    #[error("wrong raft message type")]
    WrongType,
}

/// A raft request that the member must approve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRequest {
    /// The peer dials a stream to receive messages on.
    Stream(Stream),
    /// The peer posts a message.
    Message,
    /// The peer posts a snapshot message with a database.
    Snapshot,
    /// A stream path that is invalid for this reason. Version and cluster are checked first.
    Invalid(&'static str),
}

/// The largest body that is buffered before the request is approved. Larger raft messages use
/// streams, and databases arrive in chunks.
pub const BODY_MAX: usize = 64 << 20;

/// The size of a big-endian integer, such as the length that precedes a message.
pub const LENGTH_BYTES: usize = size_of::<u64>();

/// Whether a request posts a snapshot, whose size is unlimited.
pub fn is_snapshot(head: &Head) -> bool {
    head.path() == "/raft/snapshot"
}

/// The request path for dialing a stream.
pub fn stream_target(stream: Stream, from: MemberId) -> String {
    let name = match stream {
        Stream::Message => "message",
        Stream::Append => "msgapp",
    };
    format!("/raft/stream/{name}/{from}")
}

/// The headers that identify a member.
pub fn identity_fields(header: &PeerHeader) -> Vec<(&'static str, String)> {
    let mut fields = vec![
        ("X-Server-From", header.from.to_string()),
        ("X-Server-Version", header.version.clone()),
        ("X-Min-Cluster-Version", header.min_cluster_version.clone()),
        ("X-Etcd-Cluster-ID", header.cluster.to_string()),
        ("X-PeerURLs", header.peer_urls.join(",")),
    ];
    fields.extend(header.to.map(|to| ("X-Raft-To", to.to_string())));
    fields
}

/// Parses the ID of a member or a cluster.
pub(super) fn hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

/// Parses a raft request. Returns `None` for other paths.
pub fn read_raft_request(head: &Head) -> Option<(RaftRequest, PeerHeader)> {
    let path = head.path();
    let request = match path.strip_prefix("/raft")? {
        "" => RaftRequest::Message,
        "/snapshot" => RaftRequest::Snapshot,
        rest => match rest.strip_prefix("/stream/")?.rsplit_once('/') {
            Some(("message" | "msgapp", from)) if hex(from).is_none() => {
                RaftRequest::Invalid("invalid from")
            }
            Some(("message", _)) => RaftRequest::Stream(Stream::Message),
            Some(("msgapp", _)) => RaftRequest::Stream(Stream::Append),
            _ => RaftRequest::Invalid("invalid path"),
        },
    };
    // A missing or malformed header reads as empty or as 0. The member then decides whether to
    // refuse the request, so that its checks come in the order of etcd's.
    let text = |name| head.field(name).unwrap_or_default().to_owned();
    let id = |name| head.field(name).and_then(hex).unwrap_or_default();
    let urls = head.field("X-PeerURLs").unwrap_or_default();
    let (from, urls) = match request {
        RaftRequest::Stream(_) => (path.rsplit('/').next().and_then(hex)?, urls),
        RaftRequest::Message | RaftRequest::Snapshot => (id("X-Server-From"), urls),
        // The member registers an unknown sender that names URLs. An invalid path must not do so.
        RaftRequest::Invalid(_) => (id("X-Server-From"), ""),
    };
    let urls = urls.split(',').map(str::trim_ascii).filter(|url| !url.is_empty());
    let header = PeerHeader {
        from: MemberId(from),
        to: matches!(request, RaftRequest::Stream(_)).then(|| MemberId(id("X-Raft-To"))),
        cluster: ClusterId(id("X-Etcd-Cluster-ID")),
        version: text("X-Server-Version"),
        min_cluster_version: text("X-Min-Cluster-Version"),
        peer_urls: urls.map(str::to_owned).collect(),
    };
    Some((request, header))
}

/// Refuses a dial or a message.
pub fn refuse(out: &mut Vec<u8>, refusal: DialRefusal) {
    let (status, text) = match refusal {
        DialRefusal::IncompatibleVersion => (412, "incompatible version"),
        DialRefusal::ClusterIdMismatch => (412, "cluster ID mismatch"),
        DialRefusal::Removed => (410, "removed member"),
        DialRefusal::SenderNotFound => (404, "error sender not found"),
        DialRefusal::ToMismatch => (412, "to field mismatch"),
        DialRefusal::NotServing => (503, "not serving"),
    };
    write_error(out, status, text);
}

/// The router's own response, if the request reaches no handler.
pub fn detour(head: &Head) -> Option<Vec<u8>> {
    let Start::Request { method, target } = &head.start else { return None };
    let detour = Detour::of(method, target, &["/raft/stream/", "/members/promote/"])?;
    let mut answer = Vec::new();
    h1::response(&mut answer, detour.status, &detour.fields(), detour.body.as_bytes());
    Some(answer)
}

/// The 405 response if the method is wrong for the path. Every handler checks this first.
pub fn wrong_method(head: &Head) -> Option<Vec<u8>> {
    let Start::Request { method, .. } = &head.start else { return None };
    let path = head.path();
    let allowed = match path {
        "/raft" | "/raft/snapshot" | "/leases" | "/leases/internal" => "POST",
        "/members" | "/members/hashkv" | "/version" | "/downgrade/enabled" => "GET",
        _ if path.starts_with("/members/promote/") => "POST",
        _ if path.starts_with("/raft/stream/") => "GET",
        _ => return None,
    };
    if method == allowed {
        return None;
    }
    // etcd's lease handlers send no `Allow` header.
    let allow = (!path.starts_with("/leases")).then_some(("Allow", allowed));
    let mut answer = Vec::new();
    error_with(&mut answer, 405, "Method Not Allowed", allow);
    Some(answer)
}

/// Writes a plain-text error response, like Go's `http.Error`.
pub fn write_error(out: &mut Vec<u8>, status: u16, text: &str) {
    error_with(out, status, text, None);
}

fn error_with(out: &mut Vec<u8>, status: u16, text: &str, more: Option<(&str, &str)>) {
    let mut fields =
        vec![("Content-Type", "text/plain; charset=utf-8"), ("X-Content-Type-Options", "nosniff")];
    fields.extend(more);
    h1::response(out, status, &fields, format!("{text}\n").as_bytes());
}

/// Parses a refusal that `refuse` or etcd has written. The protocol distinguishes those with status
/// 412 only by their text. Any other response, including `NotServing`, gives `None`, and counts as
/// an ordinary failure.
pub fn read_refusal(status: u16, body: &[u8]) -> Option<DialRefusal> {
    match (status, body.trim_ascii()) {
        (410, _) => Some(DialRefusal::Removed),
        (404, _) => Some(DialRefusal::SenderNotFound),
        (412, b"incompatible version") => Some(DialRefusal::IncompatibleVersion),
        (412, b"cluster ID mismatch") => Some(DialRefusal::ClusterIdMismatch),
        (412, b"to field mismatch") => Some(DialRefusal::ToMismatch),
        _ => None,
    }
}

/// The start of a snapshot body: the length-prefixed raft message. The database follows.
pub fn snapshot_start(message: &RaftMessage) -> Vec<u8> {
    let message = message.encode();
    let mut body = (message.len() as u64).to_be_bytes().to_vec();
    body.extend_from_slice(&message);
    body
}

/// Takes the raft message from the start of a snapshot body, once it is complete.
///
/// # Errors
///
/// If the message is too long, cannot be decoded, or carries no snapshot.
pub fn read_snapshot(body: &mut BytesMut) -> Result<Option<RaftMessage>, SnapshotStartError> {
    let Some(length) = body.first_chunk().map(|bytes| u64::from_be_bytes(*bytes)) else {
        return Ok(None);
    };
    if length > BODY_MAX as u64 {
        return Err(SnapshotStartError::TooLong(length));
    }
    let length = length as usize;
    if body.len() - LENGTH_BYTES < length {
        return Ok(None);
    }
    body.advance(LENGTH_BYTES);
    let message = RaftMessage::decode(body.split_to(length).freeze())?;
    // The index is 0 if the message has no snapshot, or an empty one.
    match message.snapshot_index() {
        0 => Err(SnapshotStartError::WrongType),
        _ => Ok(Some(message)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_round_trip() {
        for refusal in [
            DialRefusal::IncompatibleVersion,
            DialRefusal::ClusterIdMismatch,
            DialRefusal::Removed,
            DialRefusal::SenderNotFound,
            DialRefusal::ToMismatch,
        ] {
            let mut out = Vec::new();
            refuse(&mut out, refusal);
            let mut bytes = BytesMut::from(&out[..]);
            let message = h1::Reader::of_responses().next(&mut bytes, BODY_MAX).unwrap().unwrap();
            assert_eq!(read_refusal(message.head.status(), &message.body), Some(refusal));
        }
    }
}
