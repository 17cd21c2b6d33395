//! Raft in a member: consensus and its log, leadership, proposals and linearizable reads.

pub(super) mod applied;
pub(super) mod consensus;
pub(super) mod leadership;
pub(super) mod linger;
pub(super) mod proposals;
mod raftlog;
pub(super) mod reads;
