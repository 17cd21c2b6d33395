//! Checkers of what clients saw: no response or event may contradict etcd's guarantees.

pub(super) mod answers;
pub(super) mod apps;
pub(super) mod authorization;
pub(super) mod by_revision;
pub(super) mod headers;
pub(super) mod leases;
pub(super) mod linearizability;
pub(super) mod monitoring;
pub(super) mod reads;
pub(super) mod restores;
pub(super) mod uninterrupted;
pub(super) mod watch;
