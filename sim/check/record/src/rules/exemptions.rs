//! An exemption is a named reason to waive a check: for example, a paused member need not answer in
//! time. Checkers may waive a check for no other reason. Each exemption has a cause in the run's
//! record, a scope and an end. Reports count how often each was used.
//!
//! Each exemption has a scenario in `scenarios/exemptions` that fails without it, and a test that
//! finds a bug just outside its scope. In `detsim_judge`, the module `health` decides when a
//! fault's exemption applies.

use crate::{Rule, Time};

/// An exemption that is in force, and the event that has caused it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Waiver {
    /// The exemption.
    pub exemption: Exemption,
    /// When its cause happened: a nemesis event, a client's request or an election.
    pub since: Time,
}

/// The definition of an exemption, as `detsim list exemptions` prints it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Definition {
    /// Its name in reports and in `option without-exemption=`.
    pub name: &'static str,
    /// What must have happened.
    pub cause: &'static str,
    /// Which obligations it waives.
    pub scope: &'static str,
    /// When it ends.
    pub end: &'static str,
}

macro_rules! exemptions {
    ($($(#[$source:meta])* $exemption:ident $name:literal,
       $cause:literal, $scope:expr, $end:literal;)*) => {
        /// A reason to waive an obligation.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Exemption { $($(#[$source])* $exemption,)* }

        impl Exemption {
            /// All exemptions.
            pub const ALL: &'static [Exemption] = &[$(Exemption::$exemption,)*];
            /// Their names, in the same order.
            pub const NAMES: &'static [&'static str] = &[$($name,)*];

            /// Its name, cause, scope and end.
            pub const fn definition(self) -> Definition {
                match self {
                    $(Exemption::$exemption => Definition {
                        name: $name, cause: $cause, scope: $scope, end: $end,
                    },)*
                }
            }
        }
    };
}

// The scopes that several exemptions share.
const SLOW_CLUSTER: &str =
    "requests may time out or be refused, and events and expiries may be late";
const LATE_MEMBER: &str = "the member's responses and timers may be late, and it does not count \
    toward a quorum; if it is the leader, its followers need not answer either";
const SILENT_MEMBER: &str = "the member need not answer and does not count toward a quorum; if it \
    is the leader, its followers need not answer either";
const FAULTY_LINK: &str =
    "a request need not be answered if it, or its quorum, needs the faulty link";

exemptions! {
    /// A member serves once its cluster has a leader, and it has published its client URLs.
    Starting "starting",
        "a member has not served yet, or its new cluster is electing a leader",
        "the member need not answer and does not count toward a quorum",
        "when the member is ready to serve and has a leader";
    /// Under overload, queues grow until any deadline is missed, including Raft's.
    Overload "overload",
        "clients have at least 100 requests, or 1 MiB of them, in flight",
        SLOW_CLUSTER,
        "ten election timeouts after the load has fallen, or when the member answers a new \
         request";
    /// Hardware that is too slow lets queues grow, as overload does.
    SlowHardware "slow-hardware",
        "even without faults, links or disks are too slow for the data or for the election \
         timeout",
        SLOW_CLUSTER,
        "when the data has been transferred";
    /// In real time, a client that does not get to run cannot read its answer.
    BusyHarness "busy-harness",
        "detsim's own clients are short of processor time",
        "requests may time out, and events may be late",
        "when the clients run on time again";
    /// A member refuses streams beyond `--max-concurrent-streams` (RFC 9113, section 5.1.2).
    StreamLimit "stream-limit",
        "a member has as many calls open as its --max-concurrent-streams allows",
        "further calls to that member may be refused",
        "when the member has fewer calls open";
    /// A member answers a proposal when it applies its entry. It never applies the entries that a
    /// snapshot covers.
    OvertakenProposal "overtaken-proposal",
        "a member installs a snapshot while one of its proposals is in flight",
        "that proposal may time out",
        "one request timeout after it was proposed";
    /// In each round, etcd lets only a limited number of lagging watchers catch up, chosen at
    /// random.
    WatcherLimit "watcher-limit",
        "a member has more watches open than etcd lets catch up at once",
        "the events of those watches may be late",
        "after 14 rounds of 100 ms for each such batch of watches";
    /// `Observe` watches from the newest revision on, and ends without an error if that watch does.
    CompactedObserver "compacted-observer",
        "a compaction overtakes the internal watch that serves an election's observer",
        "the observer's stream may end",
        "at once: a new observer begins at the newest revision";
    /// Raft is available only while a majority runs (Raft paper, section 2).
    MemberDown "member-down",
        "a member is down, restarting or stopping",
        SILENT_MEMBER,
        "when the member is ready to serve";
    /// To its peers, a paused member is the same as one that is down.
    Paused "paused",
        "a process is paused",
        LATE_MEMBER,
        "when it resumes";
    /// Progress needs messages handled well within an election timeout (Raft paper, section 5.6).
    SlowProcessor "slow-processor",
        "a member's CPU is slowed down, or its threads are stalled",
        LATE_MEMBER,
        "when the fault ends";
    /// Entries are durable before they are acknowledged (Raft paper, figure 2).
    SlowDisk "slow-disk",
        "a disk hangs, is slow, full or read-only",
        SILENT_MEMBER,
        "when the operations that were issued under the fault have completed";
    /// Timers run on the monotonic clock. Faults of the wall clock exempt nothing.
    ClockDrift "clock-drift",
        "a monotonic clock drifts or is frozen",
        LATE_MEMBER,
        "when the fault ends";
    /// TCP doubles its retransmission timeout after each attempt (RFC 6298, section 5).
    Partition "partition",
        "a partition blocks a link",
        FAULTY_LINK,
        "at TCP's first retransmission after the partition, or when a dropped snapshot has timed \
         out";
    /// TCP delivers in order, so a late segment delays those behind it.
    DegradedLink "degraded-link",
        "a network link has high latency, low bandwidth or packet loss",
        FAULTY_LINK,
        "when the data sent during the fault has arrived";
    /// etcd's peer transport does not resend, and a forwarded proposal is not retried.
    ConnectionLoss "connection-loss",
        "connections are reset, or connections between two members are half-open",
        FAULTY_LINK,
        "at once after a reset; otherwise when the streams have timed out and are dialed again";
    /// A client that only receives never notices that its peer is gone (RFC 9293, section 3.5.1).
    DeadConnection "dead-connection",
        "a member lost power or dropped its connections, and no TCP reset reached its clients",
        "requests and watches that were open on the lost connections may hang forever",
        "at once: later requests use new connections";
    /// Raft is unavailable for about an election timeout (Raft paper, section 5.6).
    NoLeader "no-leader",
        "a member has no leader, or follows a deposed leader",
        "the leaderless member need not answer and does not count toward a quorum",
        "when it follows a leader";
    /// Raft is available only while a majority runs (Raft paper, section 2).
    NoQuorum "no-quorum",
        "a leader is not followed by a majority of healthy voters",
        "the leader and its followers need not answer requests",
        "when a majority follows the leader again";
    /// A leader drops proposals while it transfers leadership (Ongaro's thesis, section 3.10), and
    /// a new leader renews all leases.
    LeaderTransfer "leader-transfer",
        "a client asked for a leadership transfer",
        "requests in flight on any member may fail, leases may expire late, and a transfer to an \
         impaired member may hang in etcd",
        "at once";
    /// Raft drops a configuration change while another is pending (Ongaro's thesis, section 4.1),
    /// and etcd waits for it as long as its client does. A change may also replace the leader.
    MembershipChange "membership-change",
        "a client asked for a membership change",
        "concurrent membership changes may fail, a change whose proposal was lost may hang, and \
         leases may expire late",
        "when the change is answered. After a URL update, additions may fail until peers have \
         dialed the new URL";
    /// Nobody knows whether the member would have answered in time.
    ClientTimeout "client-timeout",
        "the client gave up before the member's deadline",
        "the abandoned request need not succeed",
        "at the deadline";
    /// Raft promises a stable leader only once the network has been stable for long enough.
    Unhealed "unhealed",
        "the run ended while a fault was active or recent, or while no intact quorum was left",
        "the cluster need not have a stable leader, and members need not have caught up",
        "when the recovery deadline has passed, or earlier if the cluster was seen to recover";
    /// etcd refuses writes above `--quota-backend-bytes` until the alarm is disarmed.
    Quota "quota",
        "clients wrote enough to fill the database, or a client raised the NOSPACE alarm",
        "members may refuse writes for lack of space",
        "when all members are compacted and defragmented, and the alarm is disarmed";
    /// The watches of a stream share its flow-control window (RFC 9113, section 5.2).
    SlowReader "slow-reader",
        "a client reads a watch at a limited rate",
        "all watches that share the slow reader's gRPC stream may get their events late",
        "when the stream closes";
    /// etcd reports progress only if every watcher of the stream is synced (etcd-io/etcd#15237).
    FutureRevision "future-revision",
        "a watch waits for a revision that does not exist yet",
        "progress requests on the watch's gRPC stream may go unanswered",
        "when that revision exists";
    /// A leader renews leases and reports their TTL without a quorum.
    StaleLeader "stale-leader",
        "a member without a working leader answered a keep-alive or a TTL request",
        "the response may come from a deposed leader, and be wrong about the lease",
        "when a response comes from the term in which the lease was renewed, or when the member \
         has a working leader again";
    /// Renewals are not replicated, so a new leader counts a lease's TTL from its own election.
    DeposedRenewal "deposed-renewal",
        "a leader answered a keep-alive after its successor had been elected",
        "the lease may expire early, by the time between that election and the keep-alive",
        "when the successor renews the lease";
    /// Until a leader has applied `auth enable`, it proposes to revoke expired leases without a
    /// user.
    ExpiryInFlight "expiry-in-flight",
        "the expiry of a lease was in flight when authentication was enabled",
        "the leader's first attempt to revoke the expired lease may be denied",
        "one request timeout after the leader applied `auth enable`, or when a later client \
         request is in the Raft log";
    /// As in etcd, a process derives IDs from a counter and from the wall clock's time at its
    /// start.
    RepeatedWallTime "repeated-wall-time",
        "a member's clock was wrong before its process started",
        "the member may generate lease IDs that are already in use",
        "when that process exits";
    /// A request that timed out may take effect at any later time (etcd's API guarantees).
    UnknownAuthChange "unknown-auth-change",
        "a change of users or roles has an unknown outcome",
        "requests whose permission depends on the change may be either served or denied",
        "when an acknowledged change of users or roles overrides the uncertain one";
    /// bbolt has no checksum over values. If a client reads the damaged value, that is still a
    /// finding.
    BitRot "bit-rot",
        "a bit of a value was flipped in a member's database",
        "the member whose bit was flipped is allowed to differ in that bit and in its hashes, and \
         to refuse a backup or a defragmentation",
        "when its disk is wiped or restored";
    /// `--force-new-cluster` keeps only the entries that its member's disk knows to be committed.
    /// A client's write that is lost in this way is still a finding, unless the scenario has
    /// `option forced-loss`.
    ForcedNewCluster "forced-new-cluster",
        "a forced new cluster has discarded committed entries, or reuses a term",
        "most checks of internal state stop at the first such entry. With `option forced-loss`, \
         writes that the WAL did not record \
         as committed may be lost",
        "when the run ends";
    /// etcd exits when it cannot write or read its files.
    DiskError "disk-error",
        "an injected I/O error has occurred, or the disk was full or read-only",
        "the member may fail requests, and exit with the disk error",
        "when that process exits";
    /// etcd refuses to start from files that fail their checks.
    DamagedFiles "damaged-files",
        "a member's log, database or snapshot was damaged",
        "the member may fail to start, with an error about the damaged files. It may also stop \
         later because of a damaged value",
        "when its disk is wiped or restored, or, unless a value is damaged, when it serves";
    /// A member stops when it learns that it is not in the cluster any more.
    Removed "removed",
        "a member was removed, or left out of a forced new cluster, and has logged that",
        "the removed member may shut itself down",
        "when the member starts with a new member ID";
    /// A joining member exits unless a peer answers with the member list that it expects.
    FailedJoin "failed-join",
        "a member joins during faults, or after its removal",
        "the joining member may fail to start because no peer returns the expected member list",
        "when it has joined";
}

impl Exemption {
    /// Its name: `slow-disk`.
    pub const fn name(self) -> &'static str {
        self.definition().name
    }

    /// Applies the exemption for a cause that happened at this time.
    pub const fn since(self, since: Time) -> Waiver {
        Waiver { exemption: self, since }
    }

    /// The rules that it may waive.
    pub fn rules(self) -> impl Iterator<Item = Rule> {
        Rule::all().filter(move |rule| rule.exemptions().any(|exemption| exemption == self))
    }

    /// The exemption with this name, if there is one.
    pub fn named(name: &str) -> Option<Exemption> {
        Exemption::ALL.iter().copied().find(|exemption| exemption.name() == name)
    }
}
