//! Response headers on the peer port that depend on the request rather than on its handler.

use detcd::member::io::PeerHeader;

use crate::h1::{self, Framing, Head};

/// The headers to add to one response.
#[derive(Debug, Default)]
pub struct Envelope {
    /// The responder's cluster ID and version.
    identity: Vec<(&'static str, String)>,
    /// Error responses omit `identity`.
    is_only_for_success: bool,
    /// The form of the response.
    pub framing: Framing,
}

impl Envelope {
    /// Builds the envelope for a request to the member `own`. Without `own`, the response does not
    /// identify the member. The paths below are those whose handlers in etcd do so.
    pub fn of(head: &Head, own: Option<PeerHeader>) -> Envelope {
        let mut envelope = Envelope { framing: Framing::of(head), ..Envelope::default() };
        let Some(own) = own else { return envelope };
        let path = head.path();
        let cluster = ("X-Etcd-Cluster-Id", own.cluster.to_string());
        envelope.is_only_for_success = path == "/members/hashkv";
        envelope.identity = match path {
            "/raft" | "/raft/snapshot" | "/members/hashkv" | "/downgrade/enabled" => vec![cluster],
            _ if path.starts_with("/members/promote/") => vec![cluster],
            // etcd honors a stream refusal only if it carries a version.
            _ if path.starts_with("/raft/stream/") => {
                vec![cluster, ("X-Server-Version", own.version)]
            }
            _ => Vec::new(),
        };
        envelope
    }

    /// Copies a complete HTTP/1.1 `response` to `out`, with the fields after its status line.
    pub fn write(&self, out: &mut Vec<u8>, response: &[u8]) {
        let line = response
            .split_inclusive(|byte| *byte == b'\n')
            .next()
            .expect("a response has a status line");
        let start = out.len();
        out.extend_from_slice(line);
        if !self.is_only_for_success || line.starts_with(b"HTTP/1.1 200") {
            h1::write_fields(out, &self.identity);
        }
        h1::write_fields(out, self.framing.connection().as_slice());
        out.extend_from_slice(&response[line.len()..]);
        self.framing.adapt(out, start);
    }
}
