//! Raft in a member: consensus and its log, leadership, proposals, linearizable reads, snapshots.

pub(super) mod consensus;
pub(super) mod leadership;
pub(super) mod linger;
pub(super) mod proposals;
mod raftlog;
pub(super) mod reads;
pub(super) mod snapshots;
pub(super) mod transfer;
