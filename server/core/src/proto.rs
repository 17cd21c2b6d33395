//! Generated protobuf types, one module per package. The definitions are in `server/proto`.
//! After changing them, run the test in `server/proto/generate.rs` with `DETCD_BLESS=1`.
#![allow(clippy::all, clippy::pedantic, missing_docs)]

/// All definitions, as a `google.protobuf.FileDescriptorSet`. The JSON mapping is built from it.
pub const DESCRIPTORS: &[u8] = include_bytes!("../../proto/generated/descriptors.bin");

/// Keys, values and events.
pub mod mvccpb {
    include!("../../proto/generated/mvccpb.rs");
}
/// Users, roles and permissions.
pub mod authpb {
    include!("../../proto/generated/authpb.rs");
}
/// The client API and the requests that raft entries carry.
pub mod etcdserverpb {
    include!("../../proto/generated/etcdserverpb.rs");
}
/// The lock service.
pub mod v3lockpb {
    include!("../../proto/generated/v3lockpb.rs");
}
/// The election service.
pub mod v3electionpb {
    include!("../../proto/generated/v3electionpb.rs");
}
/// etcd's raft messages. The `message` module converts to and from raft-rs's types.
pub mod raftpb {
    include!("../../proto/generated/raftpb.rs");
}
/// Records of the write-ahead log.
pub mod walpb {
    include!("../../proto/generated/walpb.rs");
}
/// Leases as stored in the database.
pub mod leasepb {
    include!("../../proto/generated/leasepb.rs");
}
/// The v2 requests of 3.4 and 3.5, and WAL metadata.
pub mod v2pb {
    include!("../../proto/generated/v2pb.rs");
}
