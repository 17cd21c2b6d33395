//! Checkers that read the members' internals: raft, membership, replicas and resource use.

pub(super) mod flags;
pub(super) mod log;
pub(super) mod membership;
pub(crate) mod raft;
pub(super) mod replicas;
pub(super) mod resources;
