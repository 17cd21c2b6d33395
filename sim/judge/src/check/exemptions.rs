//! An exemption is a named reason to waive a check: for example, a paused member need not answer in
//! time. Checkers may waive a check for no other reason. Each exemption has a cause in the run's
//! record, a scope and an end. Reports count how often each was used.
//!
//! Each exemption has a scenario in `scenarios/exemptions` that fails without it, and a test that
//! finds a defect just outside it. When a fault's exemption is in force is decided in `health`, and
//! how long a member may take otherwise in `bounds`.

/// What an exemption is for, in the words that `detsim list exemptions` prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Definition {
    /// Its name in reports and in `option without-exemption=`.
    pub name: &'static str,
    /// The rules that it applies to.
    pub rules: &'static [&'static str],
    /// What must have happened.
    pub cause: &'static str,
    /// Which obligations it waives.
    pub scope: &'static str,
    /// When it ends.
    pub end: &'static str,
}

macro_rules! exemptions {
    ($($(#[$source:meta])* $exemption:ident $name:literal $rules:expr,
       $cause:literal, $scope:literal, $end:literal;)*) => {
        /// A reason to waive an obligation.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Exemption { $($(#[$source])* $exemption,)* }

        impl Exemption {
            /// All exemptions.
            pub const ALL: &'static [Exemption] = &[$(Exemption::$exemption,)*];
            /// Their names, in the same order.
            pub const NAMES: &'static [&'static str] = &[$($name,)*];

            /// Its name, rules, cause, scope and end.
            pub const fn definition(self) -> Definition {
                match self {
                    $(Exemption::$exemption => Definition {
                        name: $name, rules: $rules, cause: $cause, scope: $scope, end: $end,
                    },)*
                }
            }
        }
    };
}

/// The rules that are waived whenever a member cannot serve, and these.
macro_rules! serving {
    ($($rule:literal),*) => {
        &["hangs", "compaction-missed", "snapshot-missed", "unsafe-change", "progress-missed",
          "token-kept", "token-dropped", $($rule),*]
    };
}

/// The rules that need a working leader.
const LED: &[&str] = serving!("cannot-grow", "no-successor");
/// The same, and the rules that need a member's timers and responses to be on time.
const TIMED: &[&str] = serving!(
    "cannot-grow",
    "no-successor",
    "kept-without-leader",
    "needless-end",
    "unobserved",
    "compacted-early"
);

exemptions! {
    /// Raft is available only while a majority runs (Raft paper, section 2).
    MemberDown "member-down" LED,
        "a member is down, starting or stopping",
        "the member need not answer and does not count toward a quorum; if it is the leader, its \
         followers need not answer either",
        "when the member is ready to serve";
    /// As `MemberDown`.
    Paused "paused" TIMED,
        "a process is paused",
        "the member's responses and timers may be late, and it does not count toward a quorum; if \
         it is the leader, its followers need not answer either",
        "when it resumes";
    /// Progress needs messages handled well within an election timeout (Raft paper, section 5.6).
    SlowProcessor "slow-processor" TIMED,
        "a member's CPU is slowed down, or its threads are stalled",
        "the member's responses and timers may be late, and it does not count toward a quorum; if \
         it is the leader, its followers need not answer either",
        "when the fault ends";
    /// Entries are durable before they are acknowledged (Raft paper, figure 2).
    SlowDisk "slow-disk" LED,
        "a disk hangs, is slow, full or read-only",
        "the member need not answer and does not count toward a quorum; if it is the leader, its \
         followers need not answer either",
        "when the operations that were issued under the fault have completed";
    /// Timers run on the monotonic clock. Faults of the wall clock exempt nothing.
    ClockDrift "clock-drift" TIMED,
        "a monotonic clock drifts or is frozen",
        "the member's responses and timers may be late, and it does not count toward a quorum; if \
         it is the leader, its followers need not answer either",
        "when the fault ends";
    /// TCP doubles its retransmission timeout after each attempt (RFC 6298, section 5).
    Partition "partition" TIMED,
        "a link is cut",
        "a request need not be answered if it, or its quorum, needs the faulty link",
        "at TCP's next retransmission (after the heal, at most the cut's duration later), or when \
         a snapshot that the cut dropped has timed out";
    /// TCP delivers in order, so a late segment delays those behind it.
    DegradedLink "degraded-link" TIMED,
        "a network link has high latency, low bandwidth or packet loss",
        "a request need not be answered if it, or its quorum, needs the faulty link",
        "when the data sent during the fault has arrived";
    /// etcd's peer transport does not resend, and a forwarded proposal is not retried.
    ConnectionLoss "connection-loss" LED,
        "connections between two members are reset or half-open",
        "a request need not be answered if it, or its quorum, needs the faulty link",
        "at once after a reset; otherwise when the streams have timed out and are dialed again";
    /// A client that only receives never notices that its peer is gone (RFC 9293, section 3.5.1).
    DeadConnection "dead-connection"
        serving!("unanswered", "undelivered", "progress-unanswered", "not-converged", "unobserved"),
        "a member lost power or dropped its connections, and its clients were not told",
        "requests and watches that were open on the lost connections may hang forever",
        "at once: later requests use new connections";
    /// Raft is unavailable for about an election timeout (Raft paper, section 5.6).
    NoLeader "no-leader" LED,
        "a member knows no leader, or one that no longer leads",
        "the leaderless member need not answer and does not count toward a quorum",
        "when it follows a leader";
    /// As `MemberDown`.
    NoQuorum "no-quorum" LED,
        "a leader is not followed by a majority of healthy voters",
        "the leader and its followers need not answer requests",
        "when a majority follows the leader again";
    /// A leader drops proposals while it transfers leadership (Ongaro's thesis, section 3.10), and
    /// a new leader renews all leases.
    LeaderTransfer "leader-transfer" serving!("no-successor", "not-serving", "expired-late"),
        "a client asked for a leadership transfer",
        "requests in flight on any member may fail, and leases may expire late",
        "at once";
    /// Raft drops a configuration change while another is pending (Ongaro's thesis, section 4.1),
    /// and etcd waits for it as long as its client does. A change may also replace the leader.
    MembershipChange "membership-change"
        &["hangs", "unanswered", "not-serving", "expired-late", "unsafe-change"],
        "a client asked for a membership change",
        "concurrent membership changes may fail, a change whose proposal was lost may hang, and \
         leases may expire late",
        "when the change is answered";
    /// Nobody knows whether the member would have answered in time.
    ClientTimeout "client-timeout" &["hangs", "not-serving"],
        "the client gave up before the member's deadline",
        "the abandoned request need not succeed",
        "at the deadline";
    /// A black-box checker cannot see leaders, so it requires progress only after all faults.
    Unhealed "unhealed"
        &["not-serving", "no-leader", "election-storm", "lagging", "undelivered",
          "progress-unanswered", "not-converged", "not-listed-again", "expired-late"],
        "a fault is active or recent, or a member is not among those required to recover",
        "members need not yet serve requests, deliver watch events or expire leases",
        "when the time allowed for recovery after healing has passed, or earlier if the run waited \
         and saw the cluster recover";
    /// etcd refuses writes above `--quota-backend-bytes` until the alarm is disarmed.
    Quota "quota" &["not-serving"],
        "clients wrote enough to fill the database, or a client raised the NOSPACE alarm",
        "members may refuse writes for lack of space",
        "when all members are compacted and defragmented, and the alarm is disarmed";
    /// The watches of a stream share its flow-control window (RFC 9113, section 5.2).
    SlowReader "slow-reader"
        &["undelivered", "progress-unanswered", "not-converged", "kept-without-leader",
          "needless-end", "progress-missed"],
        "a client reads a watch at a limited rate",
        "all watches that share the slow reader's gRPC stream may get their events late",
        "when the stream closes";
    /// etcd reports progress only if every watcher of the stream is synced (etcd-io/etcd#15237).
    FutureRevision "future-revision" &["progress-unanswered"],
        "a watch waits for a revision that does not exist yet",
        "progress requests on the watch's gRPC stream may go unanswered",
        "when that revision exists";
    /// A leader renews leases and reports their TTL without a quorum.
    StaleLeader "stale-leader" &["expired-early", "resurrected", "wrong-ttl"],
        "a leader that may be deposed or behind answered a keep-alive or a TTL request",
        "the stale leader's response about the lease may be wrong",
        "when a response comes from the term in which the lease was renewed, or one response \
         deadline into a fault-free period";
    /// Renewals are not replicated, so a new leader counts a lease's TTL from its own election.
    DeposedRenewal "deposed-renewal" &["expired-early"],
        "a leader acknowledged a keep-alive after its successor had been elected",
        "the lease may expire early, by the time between that election and the keep-alive",
        "when the successor renews the lease";
    /// A leader revokes expired leases in nobody's name until it has applied `auth enable`.
    ExpiryInFlight "expiry-in-flight" &["expiry-refused"],
        "the expiry of a lease was in flight when authentication was enabled",
        "the leader's first attempt to revoke the expired lease may be denied",
        "one request timeout after the leader applied `auth enable`, or when a later client \
         request is in the raft log";
    /// As in etcd, a process makes IDs of the wall clock's time at its start and of a counter.
    RepeatedWallTime "repeated-wall-time" &["id-taken"],
        "a member's clock was wrong before its process started",
        "the member may generate lease IDs that are already in use",
        "when that process exits";
    /// A request that timed out may take effect at any later time (etcd's API guarantees).
    UnknownAuthChange "unknown-auth-change" &["not-allowed", "denied", "outdated", "wrong-reply"],
        "a change of users or roles has an unknown outcome",
        "requests whose permission depends on the change may be either served or denied",
        "when an acknowledged change of users or roles overrides the uncertain one";
    /// bbolt has no checksum over values. A client that reads the value still makes a finding.
    BitRot "bit-rot" &["replica-divergence", "hash-mismatch", "model-divergence"],
        "a bit of a value was flipped in a member's database",
        "the corrupted member may differ from the others in its hashes and in one bit of one value",
        "when its disk is wiped or restored";
    /// `--force-new-cluster` keeps only the entries that its member's disk knows to be committed.
    /// A client's write that is lost in this way is still a finding.
    ForcedNewCluster "forced-new-cluster" &["leader-completeness", "log-matching"],
        "a forced new cluster has discarded committed entries",
        "checks of the members' internal state are skipped, because they assume a single raft log; \
         the run is checked like a run of real processes",
        "when the run ends";
    /// etcd exits when it cannot write or read its files.
    DiskError "disk-error" &["unexpected-exit"],
        "an injected I/O error has occurred, or the disk was full or read-only",
        "the member may exit with the disk error",
        "when that process exits";
    /// etcd refuses to start from files that fail their checks.
    DamagedFiles "damaged-files" &["unexpected-exit"],
        "a member's log, database or snapshot was damaged",
        "the member may fail to start, with an error about the damaged files",
        "when the member serves, or its disk is wiped or restored";
    /// A member stops when it learns that it is not in the cluster any more.
    Removed "removed" &["unexpected-exit"],
        "a member was removed, or left out of a forced new cluster, and has logged that",
        "the removed member may shut itself down",
        "when the member starts with a new member ID";
    /// A joining member exits unless a peer answers with the member list that it expects.
    FailedJoin "failed-join" &["unexpected-exit"],
        "a member joins during faults, or after its removal",
        "the joining member may fail to start because no peer returns the expected member list",
        "when it has joined";
}

impl Exemption {
    /// Its name: `slow-disk`.
    pub const fn name(self) -> &'static str {
        self.definition().name
    }

    /// The exemption with this name, if there is one.
    pub fn named(name: &str) -> Option<Exemption> {
        Exemption::ALL.iter().copied().find(|exemption| exemption.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Checker;

    #[test]
    fn exemptions_name_rules_that_exist() {
        for exemption in Exemption::ALL {
            for rule in exemption.definition().rules {
                let is_known = Checker::ALL.iter().any(|it| it.rules().any(|known| known == *rule));
                assert!(is_known, "{exemption:?} names {rule}");
            }
        }
    }
}
