//! etcd's peer protocol: HTTP/1.1, and within it streams of raft messages.
//! Source: contract-cluster.md, section 5.

mod call;
mod dial;
mod envelope;
mod stream;

pub use call::{NoCall, answer, is_foreign_hash, read_answer, read_call, request, version};
pub use dial::{
    BODY_MAX, LENGTH_BYTES, MIME_PROTOBUF, MIME_STREAM, RaftRequest, SnapshotStartError, detour,
    error, fields, is_snapshot, read, read_refusal, read_snapshot, refuse, snapshot_start,
    stream_target, wrong_method,
};
pub use envelope::Envelope;
pub use stream::{StreamError, StreamReader, StreamWriter};
