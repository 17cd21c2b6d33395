//! The settings and the hardware of a run, on which the expected replies and deadlines depend.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The cluster configuration that replies and time bounds depend on. The defaults are etcd's flag
/// defaults, and generous bounds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// The largest `--max-txn-ops` of any process.
    pub max_txn_ops: usize,
    /// The largest `--max-learners` of any process.
    pub max_learners: usize,
    /// The longest `--election-timeout` of any process.
    pub election_timeout_ms: u64,
    /// The shortest TTL that any process gives a lease: 1.5 election timeouts, rounded up.
    pub lease_ttl_min_s: i64,
    /// After healing, every operation through a survivor must succeed once this has passed, and
    /// every watch must have delivered what was written before.
    pub recovery_within_ms: u64,
    /// The smallest `--quota-backend-bytes` of any process. A database of this size may refuse
    /// writes.
    pub quota_bytes: u64,
    /// The smallest `--max-request-bytes` of any member.
    pub max_request_bytes: u64,
    /// The smallest `--compaction-batch-limit` of any member.
    pub compaction_batch_limit: u64,
    /// The longest `--compaction-sleep-interval` of any member.
    pub compaction_sleep_ms: u64,
    /// The shortest `--auth-token-ttl` of any member.
    pub auth_token_ttl_s: u64,
    /// How many revisions a watcher that is far behind gets at a time.
    pub watch_batch_revisions: u64,
    /// How many watchers that are behind catch up at a time.
    pub watchers_per_sync: u64,
    /// The shortest `--grpc-keepalive-interval` of any member that sets one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keepalive_interval_ms: Option<u64>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            max_txn_ops: 128,
            max_learners: 1,
            election_timeout_ms: 1_000,
            lease_ttl_min_s: 2,
            recovery_within_ms: 10_000,
            quota_bytes: 2 << 30,
            max_request_bytes: 1536 << 10,
            compaction_batch_limit: 1_000,
            compaction_sleep_ms: 10,
            auth_token_ttl_s: 300,
            watch_batch_revisions: 1_000,
            watchers_per_sync: 512,
            keepalive_interval_ms: None,
        }
    }
}

/// The speed of links and disks, as far as a scenario describes them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hardware {
    /// The longest round trip, in nanoseconds.
    pub round_trip_ns: u64,
    /// The time of a slow sync, in nanoseconds.
    pub sync_ns: u64,
    /// The lowest bandwidth, in bytes per second; `None` if nothing has a limit.
    pub bandwidth: Option<u64>,
}

impl Hardware {
    /// Merges in another link or disk, keeping the worse value of each figure.
    pub fn add(&mut self, other: Hardware) {
        self.round_trip_ns = self.round_trip_ns.max(other.round_trip_ns);
        self.sync_ns = self.sync_ns.max(other.sync_ns);
        self.bandwidth = self.bandwidth.into_iter().chain(other.bandwidth).min();
    }

    /// Checks that the hardware is fast enough for this election timeout.
    ///
    /// # Errors
    ///
    /// Returns the reason if round trips or syncs are too slow.
    pub fn fits(&self, election: Duration) -> Result<(), &'static str> {
        // Raft needs round trips well within an election timeout (Raft paper, section 5.6).
        if Duration::from_nanos(self.round_trip_ns) >= election {
            return Err("even without faults, a round trip takes an election timeout");
        }
        // An election needs two syncs in a row, and the first write after it two more.
        if Duration::from_nanos(self.sync_ns) * 4 >= election {
            return Err("even without faults, a few syncs take an election timeout");
        }
        Ok(())
    }
}
