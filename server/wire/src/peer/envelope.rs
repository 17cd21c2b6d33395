//! The header fields that a response on the peer port gets from its request, whoever writes it.

use detcd::member::io::PeerHeader;

use crate::h1::{self, Head, Start};

/// What is added to the response to one request.
#[derive(Debug, Default)]
pub struct Envelope {
    /// Which cluster and version responds.
    identity: Vec<(&'static str, String)>,
    /// Errors go without `identity`.
    is_for_success: bool,
    /// The connection ends with the response.
    pub is_last: bool,
}

impl Envelope {
    /// For a request to the member `own`.
    pub fn of(head: &Head, own: Option<PeerHeader>) -> Envelope {
        let mut envelope = Envelope { is_last: head.is_last(), ..Envelope::default() };
        let (Start::Request { target, .. }, Some(own)) = (&head.start, own) else {
            return envelope;
        };
        let path = target.split('?').next().unwrap_or_default();
        let cluster = ("X-Etcd-Cluster-Id", own.cluster.to_string());
        envelope.is_for_success = path == "/members/hashkv";
        envelope.identity = match path {
            "/raft" | "/raft/snapshot" | "/members/hashkv" | "/downgrade/enabled" => vec![cluster],
            _ if path.starts_with("/members/promote/") => vec![cluster],
            // etcd heeds the refusal of a stream only if it comes with a version.
            _ if path.starts_with("/raft/stream/") => {
                vec![cluster, ("X-Server-Version", own.version)]
            }
            _ => Vec::new(),
        };
        envelope
    }

    /// Writes a response, with the fields after its status line.
    pub fn write(&self, out: &mut Vec<u8>, response: &[u8]) {
        let line = response.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        out.extend_from_slice(line);
        if !self.is_for_success || line.starts_with(b"HTTP/1.1 200") {
            h1::write_fields(out, &self.identity);
        }
        if self.is_last {
            h1::write_fields(out, &[("Connection", "close")]);
        }
        out.extend_from_slice(&response[line.len()..]);
    }
}
