//! A member among its peers: changes of membership, versions and downgrades, and the peer traffic
//! that is not raft's.

pub(super) mod calls;
pub mod dial;
pub(super) mod downgrade;
pub(super) mod peer_table;
pub(super) mod peers;
pub(super) mod promotions;
pub(super) mod publish;
pub(super) mod reconfigure;
pub(super) mod storage_version;
pub(super) mod versions;
