//! Leases, their attached keys and their expiry.
//!
//! Grants, revokes, attachments and checkpoints are applied from the log identically on every
//! member. Expiry is not replicated: only the primary lessor (the raft leader's) has deadlines, and
//! it revokes expired leases through the log.

mod lessor;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use lessor::Lessor;

use crate::config::Config;

/// A lease's id as clients see it; 0 means none.
pub type LeaseId = i64;

/// How often the primary looks for expired leases and due checkpoints, as in etcd.
pub const SCAN_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of leases that one scan expires. With two scans per second, this gives
/// etcd's `defaultLeaseRevokeRate` of 1,000 per second.
pub const SCAN_LIMIT: usize = 500;
/// With at least this many leases, a new primary spreads out their expiries. Fewer can all be
/// revoked within a second.
pub const SPREAD_LEASES_MIN: usize = 1000;
/// The maximum number of expiries per second after spreading: as in etcd, three quarters of the
/// revoke rate.
pub const SPREAD_PER_SECOND: usize = 750;
/// How often the remaining TTL of a longer lease is checkpointed: etcd's
/// `defaultLeaseCheckpointInterval`.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300);

/// The lessor's settings.
#[derive(Clone, Copy, Debug)]
pub struct LessorConfig {
    /// Smaller TTLs are raised to this: ceil(1.5 × election timeout).
    pub ttl_seconds_min: i64,
    /// An expired lease is reported again if its revoke is not applied within this time.
    pub retry: Duration,
    /// Whether remaining TTLs are checkpointed.
    pub checkpoint: bool,
}

impl LessorConfig {
    /// Derives the settings from a member's configuration.
    pub fn of(config: &Config) -> LessorConfig {
        // etcd rounds one and a half election timeouts down to whole heartbeats.
        let ticks = config.election_timeout_ms / config.heartbeat_interval_ms * 3 / 2;
        LessorConfig {
            ttl_seconds_min: (ticks * config.heartbeat_interval_ms).div_ceil(1_000) as i64,
            retry: config.request_timeout(),
            checkpoint: config.lease_checkpoint,
        }
    }
}

/// Where a checkpoint is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointStorage {
    /// Only in memory, so a restart loses it.
    InMemory,
    /// In the database as well.
    InDatabase,
}

/// Why a lease was not renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenewError {
    /// There is no such lease.
    NotFound,
    /// The lease has expired and is being revoked. Respond once the revoke is applied.
    Expired,
    /// Only the primary renews.
    NotPrimary,
}

/// A lease's TTL, as reported to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeToLive {
    /// Whole seconds left; 0 also when it has expired and is not revoked yet.
    pub ttl_seconds: i64,
    /// The granted TTL.
    pub granted_seconds: i64,
}
