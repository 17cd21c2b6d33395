//! A member's settings, as etcd's flags name them.
//! Source: contract-cluster.md, section 1.
//!
//! This is the module `detcd::config`. It is a crate of its own so that programs can read settings
//! without the server.
#![forbid(unsafe_code)]

pub mod flags;
pub mod json;
pub mod planted;
pub mod quote;
pub mod report;
pub mod rotation;
pub mod tokens;
pub mod url;
mod v2;
pub mod value;
pub mod version;
pub mod yaml;

use std::time::Duration;

use self::flags::Settings;
use self::tokens::Signer;
pub use self::v2::V2DataPolicy;
use crate::planted::Planted;
pub use crate::version::CompatVersion;

/// Which changes of the store's history are archived, so that their values leave memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Archiving {
    /// How many of the latest changes stay unarchived, for watchers that are a little behind.
    pub recent_changes: usize,
    /// The limit on the total size of those recent changes.
    pub recent_bytes: usize,
    /// The maximum number of changes that are archived together.
    pub segment_changes: usize,
    /// A key's current value stays in memory after it is archived, if it is no longer than this.
    pub resident_value_bytes_max: usize,
    /// Archived values stay in memory only while the store has at most this many keys.
    pub resident_keys_max: usize,
}

impl Archiving {
    /// The limits of a `detcd` process. Higher limits would trade memory for fewer disk reads.
    /// These allow 4 MiB of recent changes and 8 MiB of archived values in memory.
    pub const DEFAULT: Archiving = Archiving {
        recent_changes: 4_096,
        recent_bytes: 4 << 20,
        segment_changes: 128,
        resident_value_bytes_max: 512,
        resident_keys_max: 16_384,
    };
    /// So small that short tests reach the archive.
    pub const TINY: Archiving = Archiving {
        recent_changes: 2,
        segment_changes: 3,
        resident_keys_max: 12,
        ..Archiving::DEFAULT
    };
    /// Every value leaves memory as soon as it is committed.
    pub const ALL: Archiving =
        Archiving { recent_bytes: 0, resident_keys_max: 0, ..Archiving::TINY };
}

/// etcd's error for more learners than `--max-learners` allows.
pub const TOO_MANY_LEARNERS: &str = "membership: too many learner members in cluster";

/// The default of `Config::step_keys_max`. It must not exceed the member's `SLICE_BUDGET`, which
/// bounds how long one request may delay all others.
pub const STEP_KEYS_MAX: usize = 5_000;

/// The default of `--initial-cluster-token`.
pub const DEFAULT_CLUSTER_TOKEN: &str = "etcd-cluster";

const DEFAULT_NAME: &str = "default";
const DEFAULT_CLUSTER: &str = "default=http://localhost:2380";
const DEFAULT_PEER_URL: &str = "http://localhost:2380";
const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";

/// etcd's quota if `--quota-backend-bytes` is 0.
const DEFAULT_QUOTA_BYTES: i64 = 2 << 30;

/// `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterState {
    #[default]
    New,
    Existing,
}

/// The automatic compaction policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Disabled.
    #[default]
    Off,
    /// Keep history for this long.
    Periodic(Duration),
    /// Keep this many revisions.
    Revisions(i64),
}

/// The settings that the member itself acts on. Listeners, TLS and log outputs belong to the shell.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    pub name: String,
    pub data_dir: String,
    /// Empty: `<data-dir>/member/wal`.
    pub wal_dir: String,
    /// As given, `name=url,...`.
    pub initial_cluster: String,
    pub initial_cluster_state: ClusterState,
    pub initial_cluster_token: String,
    pub initial_advertise_peer_urls: Vec<String>,
    pub listen_peer_urls: Vec<String>,
    pub advertise_client_urls: Vec<String>,
    pub listen_client_urls: Vec<String>,
    /// The v2 discovery URL (3.4 to 3.6); empty for none.
    pub discovery: String,
    /// The endpoints of the etcd cluster used for v3 discovery; empty for none.
    pub discovery_endpoints: Vec<String>,
    pub discovery_token: String,
    /// The domain whose SRV records list the members; empty for none.
    pub discovery_srv: String,
    /// Why SRV discovery failed; empty if it did not.
    pub srv_failure: String,
    pub force_new_cluster: bool,
    pub heartbeat_interval_ms: u64,
    pub election_timeout_ms: u64,
    pub initial_election_tick_advance: bool,
    pub pre_vote: bool,
    pub strict_reconfig_check: bool,
    pub max_learners: usize,
    pub max_txn_ops: usize,
    pub max_request_bytes: usize,
    /// 0 means 2 GiB; a negative value disables the quota.
    pub quota_backend_bytes: i64,
    pub snapshot_count: u64,
    pub snapshot_catchup_entries: u64,
    pub watch_progress_notify_interval: Duration,
    /// Whether, since 3.7, a known lease is renewed without waiting for entries to be applied.
    pub fast_lease_keep_alive: bool,
    pub lease_checkpoint: bool,
    pub lease_checkpoint_persist: bool,
    pub auto_compaction: AutoCompaction,
    pub compaction_batch_limit: usize,
    pub compaction_sleep_interval: Duration,
    /// How long changes are collected for one commit of the database.
    pub backend_batch_interval: Duration,
    /// The number of changes that make a batch of the database full. The default is a tenth of
    /// etcd's, to save memory: until a change is committed, both its log entry and its database
    /// page stay in memory. If the disk cannot keep up with that many commits, the driver commits
    /// the waiting batches together.
    pub backend_batch_limit: usize,
    /// How long a peer may be silent on a stream, or take to answer a request.
    pub raft_read_timeout: Duration,
    /// How long a peer may refuse what is written to it.
    pub raft_write_timeout: Duration,
    pub initial_corrupt_check: bool,
    /// Zero disables the periodic check.
    pub corrupt_check_time: Duration,
    pub compact_hash_check: bool,
    pub compact_hash_check_time: Duration,
    /// Whether the gRPC health service reports `NOT_SERVING` during a defragmentation.
    pub stop_grpc_service_on_defrag: bool,
    /// Whether peers are dialed from an advertised address: see `local_address`.
    pub set_member_local_addr: bool,
    pub downgrade_check_time: Duration,
    /// Reads and writes that take longer are logged.
    pub warning_apply_duration: Duration,
    /// Unary calls that take longer are logged.
    pub warning_unary_request_duration: Duration,
    /// Snapshot files to keep, 0 for all.
    pub max_snapshots: usize,
    /// Log segments to keep, 0 for all.
    pub max_wals: usize,
    /// Defragment at startup if that frees at least this much; 0 disables it.
    pub bootstrap_defrag_bytes: u64,
    /// Nothing is synced, so a power loss loses acknowledged writes.
    pub unsafe_no_fsync: bool,
    pub auth_token: String,
    /// The JWT signer; `None` for simple tokens.
    pub signer: Option<Signer>,
    pub auth_token_ttl: Duration,
    pub bcrypt_cost: u64,
    pub compat: CompatVersion,
    /// Every flag's explicit or default value, for listeners and logging; empty if the
    /// configuration was not built from flags.
    pub flags: Settings,
    /// Whether a leader gives a follower its read index without a round of heartbeats where the two
    /// are a quorum. etcd never does, so a simulation that is to predict etcd turns it off.
    pub direct_follower_reads: bool,
    /// Whether a busy member saves messages on linearizable reads. It briefly delays a read index
    /// request so that more reads can share it, and as a leader it sends the confirming heartbeats
    /// to the fastest quorum first. etcd does neither.
    pub thrifty_reads: bool,
    /// Whether lease renewals avoid three waits that they have in etcd. A renewal then does not
    /// wait for the end of the leader's defragmentation. A forwarded renewal also benefits from
    /// `fast_lease_keep_alive`. And a member stops waiting for the answer of an old leader as soon
    /// as it knows a new one.
    pub prompt_renewals: bool,
    /// `None` keeps all values in memory.
    pub archiving: Option<Archiving>,
    /// The most keys that one task, such as building the watch events of a revision or searching
    /// the keys of a lock, may visit within a step. A larger task goes to a background worker, so
    /// that it does not stall the member.
    pub step_keys_max: usize,
    /// Planted defects; they have an effect only in a build with the `planted` feature.
    pub planted: Planted,
}

/// What an empty command line gives, except for `data_dir` and `flags`. A test keeps these values
/// in step with the defaults of `flags::TABLE`.
impl Default for Config {
    fn default() -> Config {
        Config {
            name: DEFAULT_NAME.to_owned(),
            data_dir: String::new(),
            wal_dir: String::new(),
            initial_cluster: DEFAULT_CLUSTER.to_owned(),
            initial_cluster_state: ClusterState::New,
            initial_cluster_token: DEFAULT_CLUSTER_TOKEN.to_owned(),
            initial_advertise_peer_urls: vec![DEFAULT_PEER_URL.to_owned()],
            listen_peer_urls: vec![DEFAULT_PEER_URL.to_owned()],
            advertise_client_urls: vec![DEFAULT_CLIENT_URL.to_owned()],
            listen_client_urls: vec![DEFAULT_CLIENT_URL.to_owned()],
            discovery: String::new(),
            discovery_endpoints: Vec::new(),
            discovery_token: String::new(),
            discovery_srv: String::new(),
            srv_failure: String::new(),
            force_new_cluster: false,
            heartbeat_interval_ms: 100,
            election_timeout_ms: 1000,
            initial_election_tick_advance: true,
            pre_vote: true,
            strict_reconfig_check: true,
            max_learners: 1,
            max_txn_ops: 128,
            max_request_bytes: 1_572_864,
            quota_backend_bytes: 0,
            snapshot_count: 10_000,
            snapshot_catchup_entries: 5_000,
            watch_progress_notify_interval: Duration::from_secs(600),
            fast_lease_keep_alive: true,
            lease_checkpoint: false,
            lease_checkpoint_persist: false,
            auto_compaction: AutoCompaction::Off,
            compaction_batch_limit: 1000,
            backend_batch_interval: Duration::from_millis(100),
            backend_batch_limit: 1_000,
            raft_read_timeout: Duration::from_secs(5),
            raft_write_timeout: Duration::from_secs(5),
            compaction_sleep_interval: Duration::from_millis(10),
            initial_corrupt_check: false,
            corrupt_check_time: Duration::ZERO,
            compact_hash_check: false,
            compact_hash_check_time: Duration::from_secs(60),
            stop_grpc_service_on_defrag: false,
            set_member_local_addr: false,
            downgrade_check_time: Duration::from_secs(5),
            warning_apply_duration: Duration::from_millis(100),
            warning_unary_request_duration: Duration::from_millis(300),
            max_snapshots: 5,
            max_wals: 5,
            bootstrap_defrag_bytes: 0,
            unsafe_no_fsync: false,
            auth_token: "simple".to_owned(),
            signer: None,
            auth_token_ttl: Duration::from_secs(300),
            bcrypt_cost: 10,
            compat: CompatVersion::default(),
            flags: Settings::default(),
            direct_follower_reads: true,
            archiving: Some(Archiving::DEFAULT),
            step_keys_max: STEP_KEYS_MAX,
            thrifty_reads: true,
            prompt_renewals: true,
            planted: Planted::NONE,
        }
    }
}

impl Config {
    /// The quota in bytes as etcd reports it, which is negative if there is none.
    pub fn quota_or_default(&self) -> i64 {
        if self.quota_backend_bytes == 0 { DEFAULT_QUOTA_BYTES } else { self.quota_backend_bytes }
    }

    /// Whether the initial members are still to be fetched from a v2 or v3 discovery service.
    /// Discovery through SRV records does not count.
    pub fn discovers(&self) -> bool {
        !self.discovery.is_empty() || !self.discovery_endpoints.is_empty()
    }

    /// Records the result of discovery: the initial members in `initial_cluster` syntax, or the
    /// reason why the SRV lookup failed. On success, the shared discovery token or URL becomes the
    /// cluster token, and the discovery settings are cleared, so that the member bootstraps as if
    /// the members had been given in `--initial-cluster`.
    pub fn discovered(&mut self, founders: Result<String, String>) {
        match founders {
            Ok(founders) => self.initial_cluster = founders,
            Err(reason) => {
                self.srv_failure = reason;
                return;
            }
        }
        if !self.discovery_endpoints.is_empty() {
            self.initial_cluster_token = std::mem::take(&mut self.discovery_token);
            self.discovery_endpoints.clear();
        }
        if !self.discovery.is_empty() {
            self.initial_cluster_token = std::mem::take(&mut self.discovery);
        }
        self.discovery_srv.clear();
    }

    /// How long a request may wait (contract-cluster.md, section 4.2). As in etcd, it is five
    /// seconds for queueing, computation and disk I/O, and two election timeouts for a possible
    /// change of leader.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + Duration::from_millis(2 * self.election_timeout_ms)
    }

    /// The timeout for connecting to a peer. As in etcd, it is a second for queueing, and an
    /// election timeout for the round trip.
    pub fn dial_timeout(&self) -> Duration {
        Duration::from_secs(1) + Duration::from_millis(self.election_timeout_ms)
    }

    /// The WAL directory.
    pub fn wal_dir(&self) -> String {
        if self.wal_dir.is_empty() {
            format!("{}/member/wal", self.data_dir)
        } else {
            self.wal_dir.clone()
        }
    }

    /// The directory of the snapshots and the database.
    pub fn snap_dir(&self) -> String {
        format!("{}/member/snap", self.data_dir)
    }
}
