//! etcd's peer protocol: HTTP/1.1, and within it streams of raft messages.
//! Source: contract-cluster.md, section 5.

mod call;
mod dial;
mod envelope;
mod stream;

pub use call::{
    NoCall, is_foreign_hash, read_answer, read_call, version_json, write_answer, write_call,
};
pub use dial::{
    BODY_MAX, LENGTH_BYTES, MIME_PROTOBUF, MIME_STREAM, RaftRequest, SnapshotStartError, detour,
    identity_fields, is_snapshot, read_raft_request, read_refusal, read_snapshot, refuse,
    snapshot_start, stream_target, write_error, wrong_method,
};
pub use envelope::Envelope;
pub use stream::{StreamError, StreamReader, StreamWriter};
