//! Checkers that read the members' internals: raft, the log, membership, replicas, resource use
//! and the effects of command-line flags.

pub(super) mod flags;
pub(super) mod log;
pub(super) mod membership;
pub(crate) mod raft;
pub(super) mod replicas;
pub(super) mod resources;
