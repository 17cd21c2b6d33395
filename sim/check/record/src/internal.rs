//! The members' internal state, recorded for white-box checks. Black-box verdicts never depend on
//! it. They may try the raft log's order as a candidate linearization, but they verify that order.
//!
//! One type is shared with the history: [`Imported`] is the content of a snapshot file, which can
//! be read from outside the members.

use serde::{Deserialize, Serialize};

use super::{
    AlarmEntry, Call, Event, KeyValue, MemberEntry, MemberIndex, OpId, RaftEvent, RaftFact,
    SharedVec, Time,
};

/// The content of a committed log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A client's write, as the log holds it. A lease grant carries the id that the server chose.
    /// Passwords are empty, because the log has only their hashes.
    Client(Call),
    /// The no-op entry at the start of a term.
    TermStart,
    /// A configuration change.
    ConfChange {
        /// A description: `add 8e9e05c52164694d`.
        what: String,
        /// The requested change, if it can be derived from the entry.
        #[serde(default)]
        change: Option<MembershipChange>,
    },
    /// A member publishes its name and client URLs.
    Attributes {
        /// The member ID.
        member: u64,
        /// Its name.
        name: String,
        /// Its client URLs.
        client_urls: Vec<String>,
    },
    /// The leader sets the cluster version to this minor version of etcd 3.
    ClusterVersion(u32),
    /// A downgrade to this minor version begins. With `None`, the current downgrade ends.
    Downgrade(Option<u32>),
    /// The leader saves the remaining TTLs of leases: ID and seconds. 0 stands for the whole TTL.
    LeaseCheckpoints(Vec<(i64, i64)>),
    /// Anything else, such as a login: no effect on keys, leases and members.
    Internal {
        /// A description.
        what: String,
    },
    /// An entry that detsim cannot decode. It may have changed anything.
    Undecoded,
    /// The log starts from the state in another cluster's snapshot. If the revision is bumped, all
    /// earlier revisions are compacted.
    Restored {
        /// The revision bump; 0 for none.
        bumped: i64,
        /// The size of the snapshot's file, with its free pages.
        #[serde(default)]
        size_bytes: u64,
    },
    /// Loads the state from an external snapshot of unknown history.
    Imported(Box<Imported>),
    /// The leader revokes an expired lease.
    LeaseExpired {
        /// The lease ID.
        id: i64,
    },
}

/// The content of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Imported {
    /// The newest revision.
    pub revision: i64,
    /// The revision up to which history is compacted, -1 if it never was.
    pub compact_revision: i64,
    /// The uncompacted history in revision order: puts with the resulting key-value, and deletions.
    pub changes: SharedVec<Event>,
    /// Leases, with their granted TTL in seconds.
    pub leases: Vec<(i64, i64)>,
    /// Active alarms.
    pub alarms: Vec<AlarmEntry>,
    /// The cluster version, `3.6`, if recorded.
    pub cluster_version: Option<String>,
    /// Whether authentication is enabled.
    #[serde(default)]
    pub is_guarded: bool,
    /// Whether the snapshot has users or roles.
    #[serde(default)]
    pub has_users: bool,
    /// The version to which a downgrade is under way, if one is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub downgrade: Option<String>,
    /// Whether the snapshot is a user's file, which may be large and hold secrets. A saved history
    /// leaves such content out.
    #[serde(skip)]
    pub is_private: bool,
}

/// What a configuration change asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipChange {
    /// A new member, a voter or a learner.
    Add(MemberEntry),
    /// A new member of which only the ID is recorded, such as a founder of a restored cluster.
    AddById {
        /// The member ID.
        member: u64,
        /// Whether it is a learner.
        is_learner: bool,
    },
    /// A learner becomes a voter.
    Promote(u64),
    /// A member is removed.
    Remove(u64),
    /// A member's peer URLs change.
    Update {
        /// The member ID.
        member: u64,
        /// The new URLs.
        peer_urls: Vec<String>,
    },
}

/// One committed entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Committed {
    /// When the first member applied it. In an inferred log, when the first member synced it, which
    /// is after its proposal, and before it is applied.
    pub at: Time,
    /// The cluster ID. A run may have several clusters, each with its own log.
    pub cluster: u64,
    /// The cluster's number in the run: 0 for the original, higher for restored clusters.
    #[serde(default, rename = "era")]
    pub generation: usize,
    /// Its index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The entry's content.
    pub command: Command,
    /// The client operation that proposed it, if any.
    pub op: Option<OpId>,
    /// The authenticated user who proposed the entry, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller: Option<Box<Caller>>,
}

/// The authenticated user in an entry's header.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// The user's name.
    pub user: String,
    /// The auth revision at which the user was authenticated.
    pub auth_revision: u64,
}

/// A member's replicated state after an entry. Recorded for every applied entry, and once for a
/// state loaded at startup or installed from a snapshot, under that state's last index. Entries
/// skipped because the loaded state already includes them are not recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The time of the observation.
    pub at: Time,
    /// The cluster ID.
    pub cluster: u64,
    /// The member's index.
    pub member: MemberIndex,
    /// The process's restart count. A restart applies the log again.
    pub incarnation: u32,
    /// The entry's index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The store's revision afterwards.
    pub revision: i64,
    /// Digest of the replicated state afterwards.
    pub digest: u64,
}

/// A member's full replicated state after an entry, for comparison with the model. Recorded for
/// every running member at the end of a run, and when two members diverge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    /// The time of the observation.
    pub at: Time,
    /// The cluster ID.
    pub cluster: u64,
    /// Which of the run's clusters, as in `Committed`.
    #[serde(rename = "era")]
    pub generation: usize,
    /// The member's index.
    pub member: MemberIndex,
    /// The last entry that the state holds.
    pub index: u64,
    /// The store's revision.
    pub revision: i64,
    /// The store's compact revision, -1 before the first compaction.
    pub compact_revision: i64,
    /// Live keys in ascending order.
    pub keys: SharedVec<KeyValue>,
    /// Leases in ascending order: ID and granted TTL in seconds.
    pub leases: Vec<(i64, i64)>,
    /// Members in ascending order.
    pub members: Vec<MemberEntry>,
    /// Active alarms.
    pub alarms: Vec<AlarmEntry>,
}

/// A vote sent by a member: a granted vote response, or a candidate's vote request, which implies a
/// vote for itself. Pre-votes do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteSent {
    /// The time of the observation.
    pub at: Time,
    /// The cluster ID.
    pub cluster: u64,
    /// The voter's member index.
    pub member: MemberIndex,
    /// The voter's member ID. A host that is wiped and added again gets a new one.
    pub identity: u64,
    /// The term of the vote.
    pub term: u64,
    /// The candidate's member ID.
    pub candidate: u64,
    /// The durable term and vote when this was sent, if the voter's disk was observed.
    #[serde(default)]
    pub durable: Option<(u64, u64)>,
}

/// A member's raft state, recorded on every change other than growth of the last or commit index.
/// If those have grown, the state just before the change is recorded too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct RaftState {
    pub at: Time,
    pub cluster: u64,
    pub member: MemberIndex,
    /// The member ID.
    pub identity: u64,
    pub incarnation: u32,
    pub term: u64,
    /// The member ID voted for in this term, 0 for none.
    pub vote: u64,
    pub role: RaftRole,
    /// The known leader's member ID, 0 for none.
    pub leader: u64,
    pub commit: u64,
    pub last_index: u64,
}

/// A raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum RaftRole {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// A starting member truncated a log tail torn by a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repair {
    /// The time of the observation.
    pub at: Time,
    /// The member's index.
    pub member: MemberIndex,
}

/// A member's disk began a job that writes, after a job of another kind. Each pair of kinds is
/// recorded once per process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskTransition {
    /// The time of the observation.
    pub at: Time,
    /// The member's index.
    pub member: MemberIndex,
    /// The two kinds: `install after receive snapshot`.
    pub name: String,
}

/// A member began to serve clients: it knows its cluster, and has published itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ready {
    /// The time of the observation.
    pub at: Time,
    /// The member's index.
    pub member: MemberIndex,
}

/// The extent of a member's in-memory Raft log, and the values that limit its compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogStats {
    /// The index before its first entry.
    pub base: u64,
    /// Its last index.
    pub last: u64,
    /// The size of its entries.
    #[serde(default)]
    pub bytes: u64,
    /// The last index that was applied.
    pub applied: u64,
    /// The consistent index of the on-disk database.
    #[serde(default)]
    pub covered: u64,
    /// The index of the newest snapshot.
    pub snapshot: u64,
    /// How many times a database state was pinned.
    pub holds: u64,
    /// Whether log compaction is held back for a peer.
    pub is_held: bool,
    /// `--snapshot-catchup-entries`.
    pub catchup_entries: u64,
    /// Whether the log is compacted every hundred entries, and not only when a snapshot is saved.
    pub is_cut_early: bool,
}

/// A member's files other than the database, as of its last purge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileStats {
    /// Purges requested since the process started.
    #[serde(rename = "asked")]
    pub requested: u64,
    /// Purges completed.
    pub done: u64,
    /// `.snap` files.
    pub snapshots: u64,
    /// `.snap.db` files of snapshots that were installed.
    pub received: u64,
    /// Segments of the log.
    pub segments: u64,
    /// The second segment's first index. A snapshot at that index makes the first segment obsolete.
    pub second_begins: u64,
}

/// A member's resource usage and the world's matching counts, sampled about once a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceSample {
    /// The time of the observation.
    pub at: Time,
    /// The cluster ID.
    pub cluster: u64,
    /// The member's index.
    pub member: MemberIndex,
    /// The process's restart count.
    pub incarnation: u32,
    /// Its log in memory.
    pub log: LogStats,
    /// The number of streams that the member has open, and the number that clients still hold.
    pub streams: (u64, u64),
    /// The number of watchers that the member has registered, and the number confirmed to clients.
    pub watchers: (u64, u64),
    /// Responses to watch requests that wait for flow-control window.
    pub queued_answers: u64,
    /// Responses sent on streams with an exhausted window, since the process started.
    pub without_room: u64,
    /// The largest apply lag at which a client's write was accepted.
    pub taken_behind: u64,
    /// The most appends in flight to one peer.
    pub appends_in_flight: u64,
    /// The number of requests that are pending in the member, and the number that clients wait for.
    pub requests: (u64, u64),
    /// Leases, and entries in the lease expiry queue.
    pub leases: (u64, u64),
    /// The member's monotonic clock.
    pub clock_ms: u64,
    /// Its files.
    pub files: FileStats,
    /// `--max-snapshots` and `--max-wals`. A value of 0 means that there is no limit.
    pub files_max: (u64, u64),
    /// Raft messages sent since the process started.
    pub sent: u64,
    /// Syncs of its disk since the run began.
    pub syncs: u64,
    /// How long the oldest proposal has waited, by the member's clock.
    pub longest_wait_ms: u64,
    /// The longest that a proposal may wait.
    pub wait_limit_ms: u64,
    /// The size that counts against the quota.
    pub database_bytes: u64,
    /// The quota, if there is one.
    pub quota_bytes: Option<u64>,
    /// The resources held for snapshot transfers and defragmentations.
    pub held: Held,
    /// How often the process has taken some rare code paths.
    pub paths: RarePaths,
}

/// Resources that a process should hold only during a snapshot transfer or a defragmentation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// Pinned database states, excluding those that raft has not yet decided to send.
    pub pins: u64,
    /// Databases that are being received.
    pub receipts: u64,
    /// Files in its `snap` directory that are neither a database nor a snapshot.
    pub temporary_files: u64,
}

/// How often a process has taken rare code paths. Sweeps use the counts as coverage goals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RarePaths {
    /// How often a read index round was delayed to batch more reads.
    pub lingered: u64,
    /// Append responses that were sent by HTTP POST because no peer stream was open.
    pub posted_acknowledgements: u64,
    /// Databases whose transfer to this process broke off.
    pub abandoned_transfers: u64,
}

/// How much history automatic compaction keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retention {
    /// Everything: automatic compaction is off.
    #[default]
    All,
    /// The history of this many milliseconds is kept.
    Period(u64),
    /// This many revisions are kept.
    Revisions(i64),
}

/// The flag values of one process, against which the `flags` checker checks its behavior.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessFlags {
    /// When the process started.
    pub at: Time,
    /// The member's index.
    pub member: MemberIndex,
    /// `--auto-compaction-mode` and `--auto-compaction-retention`.
    pub retention: Retention,
    /// `--snapshot-count`.
    pub snapshot_count: u64,
    /// `--pre-vote`.
    pub pre_vote: bool,
    /// `--strict-reconfig-check`.
    pub strict_reconfig_check: bool,
    /// `--max-request-bytes`.
    pub max_request_bytes: u64,
    /// `--watch-progress-notify-interval`.
    pub progress_interval_ms: u64,
    /// `--auth-token-ttl`, unless tokens are signed.
    pub token_ttl_ms: Option<u64>,
}

/// A member's response to a Status call that is not recorded in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusSample {
    /// When the answer came.
    pub at: Time,
    /// The cluster ID.
    pub cluster: u64,
    /// The member's index.
    pub member: MemberIndex,
    /// The ID of its leader, 0 for none.
    pub leader: u64,
    /// The last index that it has applied.
    pub applied: u64,
}

/// The state of a real server's WAL when the server synced any file, or ended. It is an upper bound
/// on what was durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalSync {
    /// The time of the observation.
    pub at: Time,
    /// The cluster ID.
    pub cluster: u64,
    /// The member's index.
    pub member: MemberIndex,
    /// The member's term, and the ID of the candidate that it voted for in that term; 0 for none.
    pub vote: (u64, u64),
    /// The term and the index of its last entry.
    pub last: (u64, u64),
    /// The commit index of its hard state.
    #[serde(default)]
    pub commit: u64,
}

/// The beginning or the end of the transfer of a Raft snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotTransfer {
    /// The time of the observation.
    pub at: Time,
    /// The leader's index.
    pub sender: MemberIndex,
    /// Whether the transfer begins. Otherwise it has succeeded or failed.
    pub begins: bool,
}

/// All white-box observations.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Internals {
    /// Committed entries by cluster and index, from the first member that applied each. Complete
    /// from index 1, because the model applies them independently.
    pub committed: Vec<Committed>,
    /// Every application of an entry by a member, in order.
    pub applied: Vec<Applied>,
    /// Changes of raft state, in order.
    pub raft: Vec<RaftState>,
    /// Votes sent, in order.
    #[serde(default)]
    pub votes: Vec<VoteSent>,
    /// Changes to the members' logs and configurations, in order.
    #[serde(default)]
    pub facts: Vec<RaftFact>,
    /// Full states at some indices, in order.
    #[serde(default)]
    pub samples: Vec<Sample>,
    /// Resource samples, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub measured: Vec<ResourceSample>,
    /// The flags of each process, in the order of their starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flags: Vec<ProcessFlags>,
    /// Repairs of torn logs, in order.
    #[serde(default)]
    pub repairs: Vec<Repair>,
    /// Transitions between kinds of disk jobs, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transitions: Vec<DiskTransition>,
    /// Members that began to serve clients, in order.
    #[serde(default)]
    pub ready: Vec<Ready>,
    /// When `--force-new-cluster` first discarded committed entries. From then on one index can
    /// belong to two different entries, so `committed` mixes the logs of the old and the new
    /// cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discarded: Option<Time>,
    /// Member IDs by member index, where known.
    pub identities: Vec<u64>,
    /// Whether the observations were inferred from real servers' WALs, logs and Status responses.
    /// If so, only `identities`, `ready`, `statuses`, `syncs`, `installs`, `transfers`, `flags`,
    /// `committed`, and the terms, roles and leaders in `raft` are filled. `committed` may then be
    /// missing, or end with uncommitted entries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_inferred: bool,
    /// Answers to Status, in order. They stand in for `applied` if that is not recorded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub statuses: Vec<StatusSample>,
    /// Each change of the synced state of real servers' WALs, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub syncs: Vec<WalSync>,
    /// When real servers logged that they had installed a leader's snapshot, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub installs: Vec<(MemberIndex, Time)>,
    /// When real servers logged that their Raft loop had waited a second to hand over a read index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_index_waits: Vec<(MemberIndex, Time)>,
    /// The starts and ends of leaders' snapshot transfers, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transfers: Vec<SnapshotTransfer>,
}

impl Internals {
    /// The member that was last seen as a leader before a time, if any was.
    pub fn leader_by(&self, time: Time) -> Option<MemberIndex> {
        let before = &self.raft[..self.raft.partition_point(|state| state.at < time)];
        before.iter().rfind(|state| state.role == RaftRole::Leader).map(|state| state.member)
    }

    /// When simulated members loaded a state, from a snapshot or at a start, in order.
    pub fn loads(&self) -> impl Iterator<Item = (MemberIndex, Time)> {
        let all = self.facts.iter().filter(|fact| matches!(fact.event, RaftEvent::Loaded { .. }));
        all.map(|fact| (fact.member, fact.at))
    }
}
