//! Every rule, in order of precedence. Among a run's findings of the worst severity, the one whose
//! rule comes first is the primary finding. Causes are listed before symptoms, because a bug's
//! cause shows in every run that it affects, while its symptoms depend on what the clients happened
//! to ask next.
//!
//! An entry says what the rule finds. Then come its checker and name, its severity, its source, and
//! the exemptions that may waive it. `=>` gives the [sentence](super::Entry::sentence) for the
//! rules above it.
//!
//! Long because the order of all rules is one decision.

use super::Exemption::{self, *};
use super::{Authority, Entry};
use crate::Severity;

/// The exemptions for a member that has no working leader.
const UNAVAILABLE: [Exemption; 6] =
    [Starting, MemberDown, SlowDisk, ConnectionLoss, NoLeader, NoQuorum];
/// The exemptions for a member whose timers or responses are late.
const DELAYED: [Exemption; 5] = [Paused, SlowProcessor, ClockDrift, Partition, DegradedLink];

/// The remaining exemptions for a member that is not healthy.
const DISTURBED: [Exemption; 7] = [
    Overload,
    SlowHardware,
    BusyHarness,
    DiskError,
    DeadConnection,
    LeaderTransfer,
    MembershipChange,
];

macro_rules! rules {
    ($($($(#[doc = $summary:literal])+
         $rule:ident $($checker:literal)|+ / $name:literal, $severity:ident,
         $source:ident $(($part:literal))? $(, unless $($exemptions:expr),+)?;)+
       => $sentence:literal)*) => {
        /// A guarantee that must hold in a run. The comment of each variant describes a violation.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Rule { $($($(#[doc = $summary])+ $rule,)+)* }

        pub(super) static ENTRIES: &[Entry] = &[$($(Entry {
            rule: Rule::$rule,
            checkers: &[$($checker),+],
            name: $name,
            severity: Severity::$severity,
            summary: concat!($($summary),+).trim_ascii(),
            source: Authority::$source $(($part))?,
            exemptions: &[$($(&$exemptions),+)?],
            sentence: $sentence,
        },)+)*];
    };
}

rules! {
    // Backups and restores

    /// A member serves although its log is damaged.
    DamageAccepted "disk" / "damage-accepted", Safety, Cluster("6.3");
    => "Clients may have been served corrupt data: {why}"

    /// The retry of an interrupted restore fails, and leftover files are not the reason.
    RestoreRefusal "restore" / "refusal", Safety, Cluster("7.5");
    => "An interrupted restore could not be repeated: {why}"

    /// A saved snapshot does not contain the state at the log index that it records.
    WrongSnapshot "restores" / "wrong-snapshot", Safety, Cluster("7.1");
    => "A backup is wrong: the snapshot of {who} does not hold the state at its own index"

    /// A saved snapshot is older than a response that its member had already given.
    StaleSnapshot "restores" / "stale-snapshot", Safety, Cluster("7.1");
    => "A backup lacks writes: the snapshot of {who} is older than an answer that it had already \
        given"

    /// One revision has different hashes before and after a restore.
    HashChanged "restores" / "hash-changed", Safety, Cluster("7.5");
    => "A restore changed the history of keys: the same revision has a different hash than \
        before"

    /// A restored cluster and the old one answer with the same cluster ID.
    SharedCluster "restores" / "shared-cluster", Safety, Cluster("7.5");
    => "A restored cluster and the old one cannot be told apart: {who} answered with the same \
        cluster ID"

    /// A client sees a lower revision in the restored cluster than it saw in the old one.
    RevisionDecreased "restores" / "revision-decreased", Safety, Cluster("7.5");
    => "[A client|# clients] saw the cluster go back in time: {revisions}"

    /// A lock or an election issues a fencing token that the old cluster had issued.
    TokenGivenAgain "restores" / "token-given-again", Safety, Cluster("7.5");
    => "Fencing no longer protects a lock: the same token was given to two holders"

    /// A watch resumes from a revision that the restored cluster has not reached.
    WatchAheadOfCluster "restores" / "watch-ahead-of-cluster", Safety, Cluster("7.5");
    => "A watcher will silently miss changes: {who} accepted {last} from a revision that its \
        cluster has not reached"

    /// A watcher resumes on a restored cluster with cached data that this cluster never had.
    StaleCache "restores" / "stale-cache", Safety, Cluster("7.5");
    => "A cache kept data of the old cluster that the restored one does not hold"

    // Durability in Raft

    /// A member starts from a database whose structure is damaged.
    DatabaseDamaged "raft" / "database-damaged", Safety, Cluster("6.5");
    => "Stored data is at risk: {who} started from a damaged database"

    /// A member starts from a database that has entries which its log lacks.
    DatabaseAheadOfLog "raft" / "database-ahead-of-log", Safety, Cluster("6.5");
    => "Stored data is at risk: {who} started from a database that is ahead of its log"

    /// A member starts from a database that is older than its Raft snapshot.
    DatabaseBehindSnapshot "raft" / "database-behind-snapshot", Safety, Cluster("6.5");
    => "Stored data is at risk: {who} started from a database that is older than its raft \
        snapshot"

    /// A member starts from a database that lacks changes which it had synced.
    DatabaseLost "raft" / "database-lost", Safety, Cluster("6.5");
    => "Stored data is at risk: {who} started from an older database than its disk had synced"

    /// A member sends a vote before it has synced it.
    VoteDurable "raft" / "vote-durable", Safety, Raft("figure 2");
    => "Acknowledged writes are at risk: {who} sent a vote before it was on disk"

    /// A follower acknowledges entries before it has synced them.
    AckDurable "raft" / "ack-durable", Safety, Raft("figure 2");
    => "Acknowledged writes are at risk: {who} acknowledged log entries before they were on disk"

    /// A member starts without entries that its disk had synced.
    LogLost "raft" / "log-lost", Safety, Raft("figure 2");
    => "Acknowledged writes are at risk: {who} started without log entries that its disk had \
        synced"

    /// A member starts without the term or the vote that its disk had synced.
    VoteLost "raft" / "vote-lost", Safety, Raft("figure 2");
    => "Acknowledged writes are at risk: {who} started without the term or vote that its disk had \
        synced"

    // Membership

    /// A leader appends a configuration change before it has applied the previous one.
    OneChange "raft" / "one-change", Safety, Thesis("section 4.1");
    => "The quorum is at risk: {who} began a membership change before the previous one was \
        applied"

    /// A learner without any log entry is promoted.
    PromotedUnready "raft" / "promoted-unready", Safety, Cluster("2.9");
    => "The quorum is at risk: a learner without any log entry was promoted to a voter"

    /// A member ignores a valid configuration change.
    IgnoredChange "membership" / "ignored-change", Safety, Cluster("2.9");
    => "The quorum is at risk: {who} ignored a committed membership change"

    /// A member carries out a configuration change that should have had no effect.
    VoidChange "membership" / "void-change", Safety, Cluster("2.9");
    => "The quorum is at risk: {who} carried out a membership change that it should have \
        rejected"

    /// A member's voters or learners differ from what the log implies.
    WrongConfiguration "membership" / "wrong-configuration", Safety, Cluster("2.9");
    => "The quorum is at risk: {who} had voters or learners that contradict the log"

    /// Two members have different voters or learners at one log index.
    ConfigurationAgreement "raft" / "configuration-agreement", Safety, Thesis("section 4.1");
    => "The quorum is at risk: {who} had different voters or learners at the same log index"

    /// The voters change so much at once that two majorities need not overlap.
    QuorumOverlap "raft" / "quorum-overlap", Safety, Thesis("section 4.1");
    => "The quorum is at risk: {who} changed its voters so that two majorities need not overlap"

    // Elections and commits

    /// A member that is not a voter becomes leader.
    LeaderNotVoter "raft" / "leader-not-voter", Safety, Cluster("2.9");
    => "Acknowledged writes are at risk: {who} became leader without being a voter"

    /// A member becomes leader without the votes of a quorum.
    ElectionQuorum "raft" / "election-quorum", Safety, Raft("figure 2");
    => "Acknowledged writes are at risk: {who} became leader without the votes of a quorum"

    /// A member votes for two candidates in one term.
    VoteOnce "raft" / "vote-once", Safety, Raft("figure 2");
    => "Acknowledged writes are at risk: {who} voted twice in one term"

    /// Members name different leaders for one term.
    ElectionSafety "raft" / "election-safety", Safety, Raft("figure 3"),
        unless [ForcedNewCluster];
    => "Acknowledged writes are at risk: one term had two leaders"

    /// A leader commits an entry of an earlier term by counting replicas.
    CommitOldTerm "raft" / "commit-old-term", Safety, Raft("section 5.4.2");
    => "Acknowledged writes are at risk: {who} committed an entry of an earlier term by counting \
        replicas"

    /// A leader commits an entry that no quorum has synced.
    CommitQuorum "raft" / "commit-quorum", Safety, Raft("figure 2");
    => "Acknowledged writes are at risk: {who} committed entries that no quorum had on disk"

    /// A member's commit index is beyond the end of its log.
    CommitBeyondLog "raft" / "commit-beyond-log", Safety, Raft("figure 2");
    => "Acknowledged writes are at risk: {who} committed entries that its log does not hold"

    /// A new leader lacks an entry that was committed in an earlier term.
    LeaderCompleteness "raft" / "leader-completeness", Safety, Raft("figure 3"),
        unless [ForcedNewCluster];
    => "Acknowledged writes are at risk: a member became leader without all committed entries"

    /// A leader overwrites its own log.
    LeaderAppendOnly "raft" / "leader-append-only", Safety, Raft("figure 3");
    => "Acknowledged writes are at risk: {who} overwrote its own log while it was leader"

    /// A member overwrites a committed entry.
    CommittedReplaced "raft" / "committed-replaced", Safety, Raft("figure 3");
    => "Acknowledged writes are at risk: {who} overwrote committed log entries"

    /// Two logs have an entry with the same index and term, but differ at or before that entry.
    LogMatching "raft" / "log-matching", Safety, Raft("figure 3"),
        unless [ForcedNewCluster];
    => "Acknowledged writes are at risk: the log of {who} broke Raft's log matching property"

    /// A member's term decreases while its process runs.
    TermMonotone "raft" / "term-monotone", Safety, Raft("figure 2");
    => "Acknowledged writes are at risk: the term of {who} decreased"

    /// A member's commit index decreases while its process runs.
    CommitMonotone "raft" / "commit-monotone", Safety, Raft("figure 2");
    => "Acknowledged writes are at risk: the commit index of {who} decreased"

    /// A member does not apply entries in the order of the log.
    AppliedOrder "raft" / "applied-order", Safety, Raft("figure 2");
    => "Stored data is at risk: {who} applied log entries out of order"

    /// A read index is lower than the commit index at the time of the request.
    ReadIndex "raft" / "read-index", Safety, Thesis("section 6.4");
    => "Linearizable reads are at risk: {who} was given a read index below the commit index"

    // The replicated state

    /// The revocation of an expired lease is refused.
    ExpiryRefused "replicas" / "expiry-refused", Safety, Api("4"),
        unless [ExpiryInFlight];
    => "The keys of an expired lease were not deleted: its revocation was refused"

    /// Two members hold different states after the same entries.
    ReplicaDivergence "replicas" / "replica-divergence", Safety, Raft("figure 3"),
        unless [BitRot];
    => "The data diverged: {who} have different contents after the same Raft entry"

    /// A member's state differs from what a model of etcd computes from the committed entries.
    ModelDivergence "replicas" / "model-divergence", Safety, Cluster("4.9"),
        unless [BitRot];
    => "Stored data is wrong: the state of {who} is not what the committed writes imply"

    /// `HashKV` gives different hashes for the same revisions.
    HashMismatch "replicas" / "hash-mismatch", Safety, Cluster("8.6"),
        unless [BitRot];
    => "A consistency check would fail: {who} gave different hashes for the same revision"

    /// A member raises CORRUPT without a cause, or NOSPACE although it has room.
    FalseAlarm "replicas" / "false-alarm", Safety, Cluster("8");
    => "Writes were blocked for no reason: {why}"

    // Permissions and flags

    /// A request succeeds although its user lacks permission, or a login succeeds with a wrong
    /// password.
    NotAllowed "authorization" / "not-allowed", Safety, Api("6.5"),
        unless [UnknownAuthChange];
    => "A client got access without permission: {who} served {last}"

    /// A request is served although its user's password changed after the login.
    LoggedOut "authorization" / "logged-out", Safety, Api("6.4");
    => "A client kept its access after its password had changed: {who} served {last}"

    /// A permitted request is denied, or a login fails with the right password.
    Denied "authorization" / "denied", Safety, Api("6.5"),
        unless [UnknownAuthChange];
    => "A client was denied access despite having permission: {who} refused {last}"

    /// A response about users, roles or permissions contradicts those that exist.
    WrongAuthReply "authorization" / "wrong-reply", Safety, Api("6.3"),
        unless [UnknownAuthChange];
    => "A client got a wrong answer about users or roles: {last} on {who}"

    /// A member accepts a token that was unused for longer than `--auth-token-ttl`.
    TokenKept "flags" / "token-kept", Safety, Api("6.4"),
        unless UNAVAILABLE, DELAYED, [DeadConnection, LeaderTransfer];
    => "A client kept its access with a token that had expired: {who} served {last}"

    /// A member refuses a token that was last used within `--auth-token-ttl`.
    TokenDropped "flags" / "token-dropped", Safety, Api("6.4"),
        unless UNAVAILABLE, DELAYED, [DeadConnection, LeaderTransfer];
    => "A client's token was refused before it had expired: {last} on {who}"

    /// The leader compacts revisions within `--auto-compaction-retention`.
    CompactedEarly "flags" / "compacted-early", Safety, Cluster("8.5"),
        unless [ClockDrift];
    => "Automatic compaction removed revisions that were still within the retention: \
        {why}"

    /// Despite `--strict-reconfig-check`, a member is added or removed although the running voters
    /// are not a quorum afterwards.
    UnsafeChange "flags" / "unsafe-change", Safety, Cluster("2.9"),
        unless UNAVAILABLE, DELAYED, [DeadConnection, LeaderTransfer, MembershipChange];
    => "The quorum is at risk: {who} accepted {last}, although too few voters were running"

    /// A write above `--max-request-bytes` is acknowledged.
    TooLarge "flags" / "too-large", Safety, Api("2.10");
    => "The request size limit was not enforced: {who} acknowledged {last}"

    /// Despite `--pre-vote`, a candidate campaigns in a higher term without a pre-vote.
    NoPreVote "flags" / "no-pre-vote", Safety, Thesis("section 9.6");
    => "A member can depose a working leader: {who} raised its term without a pre-vote"

    /// A member keeps fewer than `--snapshot-catchup-entries` when it compacts its log.
    CatchupCut "flags" / "catchup-cut", Safety, Cluster("4.5");
    => "Followers will need snapshots too soon: {who} compacted log entries that it should have \
        kept"

    /// A request is refused because users or roles have supposedly changed, but they have not.
    Outdated "authorization" / "outdated", Safety, Api("6.4"),
        unless [UnknownAuthChange];
    => "A client was told that the auth store had changed, though it had not: {who} refused \
        {last}"

    // Keys, as clients see them

    /// A read returns a value that only a failed or refused request has written (Adya's G1a).
    AbortedRead "linearizability" / "aborted-read", Safety, Adya;
    => "A client read a value whose write had failed: {last} saw {first}"

    /// An acknowledged write is missing from the committed log, or from all later reads.
    LostWrite "linearizability" | "app" / "lost-write", Safety, Linearizability;
    => "An acknowledged write was lost: {revisions}"

    /// A linearizable read returns a state from before an operation that preceded it.
    StaleRead "linearizability" | "app" / "stale-read", Safety, Linearizability;
    => "[A linearizable read|# linearizable reads] returned stale data: {revisions}"

    /// One write is in the log more than once.
    DoubleWrite "linearizability" / "double-write", Safety, Linearizability;
    => "A write took effect twice: {first} is in the log more than once"

    /// A write takes effect although it was reported as failed.
    FailedRequestApplied "linearizability" / "failed-write-applied", Safety, Linearizability;
    => "A write that was reported as failed took effect: {first}"

    /// A log entry differs from the client request that it stands for.
    AlteredWrite "linearizability" / "altered-write", Safety, Linearizability;
    => "A write was altered before it was committed: the log holds something other than {first}"

    /// The log has a write that no client has sent.
    UnowedWrite "linearizability" / "unowed-write", Safety, Linearizability;
    => "Data was written that no client had sent"

    /// Two transactions require the same version of a key, and both change it.
    LostUpdate "linearizability" / "lost-update", Safety, Adya;
    => "An update was lost: two transactions changed the same version of a key"

    /// A read returns a value that no request has written.
    UnwrittenValue "linearizability" / "unwritten-value", Safety, Elle;
    => "A client read a value that nobody had written"

    /// A response differs from the one that a model of etcd gives after the same writes.
    WrongReply "linearizability" | "app" / "wrong-reply", Safety, Api("2");
    => "The answer to {last} contradicts the writes before it"

    /// A response has a revision that the writes before it do not explain.
    WrongRevision "linearizability" | "app" / "wrong-revision", Safety, Api("2");
    => "A client saw a revision on {who} that the writes before it do not explain"

    /// The order of the log contradicts the order of requests and responses.
    RealTimeOrder "linearizability" / "real-time-order", Safety, Linearizability;
    => "Operations took effect in an order that contradicts when they were sent and answered"

    /// In another tool's history, no order of the operations explains their results.
    NoOrder "linearizability" / "no-order", Safety, Linearizability;
    => "The history is not linearizable: no order of the operations explains what clients saw"

    // Leases

    /// A lease ends before its TTL has passed since its grant or renewal.
    ExpiredEarly "leases" / "expired-early", Safety, Api("4"),
        unless [StaleLeader, DeposedRenewal];
    => "A client lost its lease before its TTL had passed"

    /// A new leader reports a lease as gone before it has applied its grant.
    GrantUnseen "leases" / "grant-unseen", Safety, Api("4");
    => "A new leader told a client that its lease was gone, before it had applied the grant"

    /// A member chooses a lease ID that is in use.
    IdTaken "leases" / "id-taken", Safety, Api("4"),
        unless [RepeatedWallTime];
    => "A member chose an ID for a new lease that was already in use"

    /// A lease or one of its keys exists after the lease was reported as gone.
    Resurrected "leases" / "resurrected", Safety, Api("4"),
        unless [StaleLeader];
    => "A lease came back after clients had been told that it was gone"

    /// A response or a checkpoint has a wrong granted TTL, or gives a lease too much remaining
    /// time.
    WrongTtl "leases" / "wrong-ttl", Safety, Api("4"),
        unless [StaleLeader];
    /// A response or a checkpoint gives a lease too little remaining time.
    TtlTooShort "leases" / "ttl-too-short", Safety, Api("4");
    => "A client was told a wrong TTL for its lease, in the answer to {last}"

    /// A lease lists a key that was never attached to it.
    ForeignKey "leases" / "foreign-key", Safety, Api("4");
    => "A lease listed a key that was never attached to it, in the answer to {last}"

    // Headers and serializable reads

    /// Two members answer with the same member ID.
    SharedIdentity "headers" / "shared-identity", Safety, Cluster("3.1");
    => "Clients cannot tell two members apart: {who} answered with the same member ID"

    /// A member's ID or cluster ID changes although it has kept its data.
    HeaderIdentity "headers" / "header-identity", Safety, Cluster("3.1");
    => "{who} changed its member ID or cluster ID though it had kept its data"

    /// The revision in the responses of one process decreases.
    RevisionWentBack "headers" / "revision-went-back", Safety, Api("2.2");
    => "A client saw the cluster go back in time: {revisions}"

    /// The term in the responses of one process decreases.
    TermWentBack "headers" / "term-went-back", Safety, Api("2.2");
    => "A client saw the raft term of {who} go back"

    /// A refusal has the right message and the wrong gRPC status code.
    StatusCode "headers" / "status-code", Safety, Api("7");
    => "A client was refused with the right message, but with the wrong gRPC status code"

    /// A serializable read returns data that matches no committed state of its member.
    WrongLocalRead "reads" / "wrong-local-read", Safety, Api("9.1");
    => "A serializable read got a wrong answer: {last} on {who}"

    // The sets and transactions of other tools. `Rule::is_foreign` takes the rules from
    // `LostElement` to `G2ItemRealtime` as a range, so no other rule may stand among them.

    /// In another tool's history, an element that was added is missing from all later reads.
    LostElement "linearizability" / "lost-element", Safety, SetFull;
    => "Data was lost: an element that had been added is missing from later reads"

    /// In another tool's history, a read returns one element twice.
    DuplicateElement "linearizability" / "duplicate-element", Safety, Elle;
    => "A read returned the same element twice"

    /// In another tool's history, a read returns a value from the middle of another transaction.
    IntermediateRead "linearizability" / "intermediate-read", Safety, Elle;
    => "A client read a value from the middle of another transaction"

    /// In another tool's history, reads show the same writes in incompatible orders.
    IncompatibleOrder "linearizability" / "incompatible-order", Safety, Elle;
    => "Clients saw the same writes in incompatible orders"

    /// A transaction contradicts its own earlier reads or writes.
    Internal "linearizability" / "internal", Safety, Elle;
    => "A transaction contradicted its own earlier reads or writes"

    /// Write dependencies form a cycle.
    G0 "linearizability" / "G0", Safety, Adya;
    /// Write and read dependencies form a cycle.
    G1c "linearizability" / "G1c", Safety, Adya;
    /// Dependencies form a cycle with exactly one anti-dependency.
    GSingle "linearizability" / "G-single", Safety, Adya;
    /// Dependencies form a cycle with several anti-dependencies.
    G2Item "linearizability" / "G2-item", Safety, Adya;
    => "Transactions were not serializable: their reads and writes depend on each other in a \
        cycle"

    /// Dependencies and the real-time order together form a `G0` cycle.
    G0Realtime "linearizability" / "G0-realtime", Safety, Elle;
    /// Dependencies and the real-time order together form a `G1c` cycle.
    G1cRealtime "linearizability" / "G1c-realtime", Safety, Elle;
    /// Dependencies and the real-time order together form a `G-single` cycle.
    GSingleRealtime "linearizability" / "G-single-realtime", Safety, Elle;
    /// Dependencies and the real-time order together form a `G2-item` cycle.
    G2ItemRealtime "linearizability" / "G2-item-realtime", Safety, Elle;
    => "Transactions were not strictly serializable: one took effect before another that had \
        already returned"

    // Members, alarms, lists of leases, and status

    /// A member list, or the learner flag in a status, matches no membership from the time of the
    /// request.
    WrongList "membership" / "wrong-list", Safety, Api("5.1");
    => "A client got a wrong list of members from {who}"

    /// The log has a change of members, users, alarms or versions that no request or flag explains.
    UnowedEntry "log" / "unowed-entry", Safety, Cluster("4.6");
    => "The cluster changed its own state without a reason: {why}"

    /// A list of alarms, a health check or a refusal for corruption contradicts the active alarms.
    WrongAlarms "log" / "wrong-alarms", Safety, Api("5.3");
    => "A client got a response from {who} that contradicts the cluster's active alarms"

    /// A list of leases, or of a lease's keys, has extra or missing items.
    WrongLeases "log" / "wrong-leases", Safety, Api("4");
    => "A client got a wrong list of leases, or of a lease's keys, from {who}"

    /// A member reports a wrong revision, compact revision, auth status, cluster version or
    /// downgrade.
    WrongStatus "log" / "wrong-status", Safety, Api("5.2");
    => "A client got a wrong status from {who}: {why}"

    // Watches, and what is built on them

    /// A watch does not begin with exactly one `created` response.
    CreatedFirst "watch" / "created-first", Safety, Api("3.2");
    => "A watch did not begin with exactly one `created` response: {last} on {who}"

    /// A watch with a negative start revision is accepted.
    NotRefused "watch" / "not-refused", Safety, Api("3.2");
    => "An invalid watch was accepted: {last} on {who}"

    /// A watch does not begin with the first change from its start revision on.
    Resumable "watch" | "app" / "resumable", Safety, Api("3.10");
    => "A watcher did not get the events from its start revision on: {last} on {who}"

    /// Events arrive out of order.
    Ordered "watch" | "app" / "ordered", Safety, Api("3.10");
    => "A watcher got events out of order: {last} on {who}"

    /// A progress notification names a revision that does not match the delivered events.
    Bookmarkable "watch" | "app" / "bookmarkable", Safety, Api("3.10");
    => "A watcher that resumes from a progress notification may miss or repeat events: {who} sent \
        a wrong one to {last}"

    /// A new watch gets a progress notification that was meant for the older watches of its stream.
    OvertakenProgress "watch" / "overtaken-progress", Safety, Api("3.8");
    => "A watcher that resumes from a progress notification may miss events: {who} sent {last} a \
        notification that was meant for the older watches of its stream"

    /// A watch skips an event.
    Reliable "watch" | "app" / "reliable", Safety, Api("3.10");
    => "A watcher missed an event: {last} on {who}"

    /// An event arrives twice.
    Unique "watch" | "app" / "unique", Safety, Api("3.10");
    => "A watcher got an event twice: {last} on {who}"

    /// The events of one revision arrive in separate responses, or in fragments that the watch did
    /// not ask for.
    Atomic "watch" | "app" / "atomic", Safety, Api("3.10");
    => "A watcher got the events of one revision in separate responses: {last} on {who}"

    /// An event does not match its write.
    WrongEvent "watch" | "app" / "wrong-event", Safety, Api("3.4");
    /// An event is wrong about whether it creates its key.
    IsCreate "watch" / "is-create", Safety, Api("3.4");
    => "A watcher got an event that does not match the write: {last} on {who}"

    /// An event's previous value is wrong, missing or unrequested.
    PrevKv "watch" | "app" / "prev-kv", Safety, Api("3.4");
    => "A watcher got a wrong previous value with an event: {last} on {who}"

    /// An event has a key or a type that the watch did not ask for.
    Filter "watch" | "app" / "filter", Safety, Api("3.4");
    => "A watcher got an event that it did not ask for: {last} on {who}"

    /// A watch response has an impossible revision in its header.
    WatchHeader "watch" / "header", Safety, Api("3.7");
    => "A watcher got a response with a wrong revision in its header: {last} on {who}"

    /// A response arrives after the watch was canceled.
    AfterCancel "watch" | "app" / "after-cancel", Safety, Api("3.3");
    => "A watcher got a response after its watch was canceled: {last} on {who}"

    /// A member cancels a watch for a reason that is untrue or does not apply to the watch.
    CancelReason "watch" / "cancel-reason", Safety, Api("3.3"), unless DELAYED, [SlowReader];
    => "A watch was canceled without a valid reason: {last} on {who}"

    /// A watch that requires a leader stays open although its member has none.
    KeptWithoutLeader "watch" / "kept-without-leader", Safety, Api("9.3"),
        unless DELAYED, [SlowReader];
    => "A watcher that requires a leader was not told that {who} had none"

    /// The `Lock` or `Election` service picks an owner whose key is not the oldest, or keeps a
    /// released key.
    WrongOwner "log" | "answers" / "wrong-owner", Safety, Api("10.2");
    => "The lock or election service answered {last} in a way that contradicts its own keys"

    // Any other answer

    /// A field of a response matches no possible state of its member.
    WrongField "answers" / "wrong-field", Safety, Api("2.2");
    => "A client got a wrong response from {who}: {why}"

    /// An error or a cancellation gives a reason that is not true.
    FalseError "answers" | "log" | "membership" / "false-error", Safety, Api("7");
    => "A client got an untrue error message from {who}: {why}"

    // Crash enumeration and resources

    /// A crash changes the state that the log entries produce, or changes a key that nobody wrote.
    StateDiffers "uninterrupted" / "state-differs", Safety, Detsim;
    => "A crash changed the data: it differs from that of the same run without the crash"

    /// The membership differs from that of the run without the crash.
    MembersDiffer "uninterrupted" / "members-differ", Safety, Detsim;
    => "A crash changed the membership: it differs from that of the same run without the crash"

    /// A member whose database is above its quota acknowledges a put.
    QuotaExceeded "resources" / "quota-exceeded", Safety, Cluster("8.2");
    => "The quota was not enforced: {who} acknowledged a write while its database exceeded the \
        quota"

    /// A member purges files too late, or keeps more snapshots or WAL segments than its flags
    /// allow.
    FilesKept "resources" / "files-kept", Safety, Cluster("6");
    => "The disk of {who} will fill up: it kept files that it should have purged"

    /// After recovery, a member still holds a pinned database, a partly received one or a temporary
    /// file.
    LeftBehind "resources" / "left-behind", Safety, Detsim;
    => "The disk or the memory of {who} will fill up: {why}"

    /// A member keeps entries in memory that its database includes and no peer needs.
    LogKept "resources" / "log-kept", Safety, Cluster("4.5");
    => "The memory of {who} will fill up: it kept log entries that it should have compacted"

    /// A member keeps streams, watchers, requests or timers that are no longer needed.
    StateKept "resources" / "state-kept", Safety, Detsim;
    => "The memory of {who} will fill up: it kept state that nothing needs: {why}"

    /// A member ignores a client's flow-control window, has over 512 appends in flight to a peer,
    /// or accepts writes with over 5000 entries unapplied.
    FlowControl "resources" / "flow-control", Safety, Api("2.10");
    => "The memory of {who} will fill up under load: it ignored a limit of flow control"

    // Monitoring

    /// A member without a leader passes a health check that needs a quorum.
    HealthyWithoutLeader "monitoring" / "healthy-without-leader", Safety, Api("8.3");
    => "A load balancer would send clients to {who}, which could not serve them: {why}"

    /// A health check fails for an excluded alarm, or its body contradicts its status.
    WrongPage "monitoring" / "wrong-page", Safety, Api("8.3");
    => "A health check of {who} gave a wrong answer: {why}"

    /// A gauge is negative, or contradicts another gauge, the Raft state or the member's responses.
    WrongGauge "monitoring" / "wrong-gauge", Safety, Api("8.5");
    /// A counter of calls, bytes, events or leases contradicts what clients saw, or decreases while
    /// its process runs.
    CallsMiscounted "monitoring" / "calls-miscounted", Safety, Api("8.5");
    => "The metrics of {who} were wrong: {why}"

    // Applications. What the cluster did wrong comes first, since it may be the cause.

    /// Two applications claim the same exclusive resource at once, while the first one's lease is
    /// alive.
    AppTwoLiveHolders "app" / "two-live-holders", Safety, User;
    /// Two applications claim the same exclusive resource at once, and the first one has no live
    /// lease.
    AppTwoHolders "app" / "two-holders", Safety, User;
    => "An exclusive resource had two holders at once: {why}"

    /// An assertion that must always hold is false.
    Always "app" / "always", Safety, User;
    /// An application reaches code that it has marked as unreachable.
    Unreachable "app" / "unreachable", Safety, User;
    => "An assertion of the application was violated: {why}"

    /// An application resumes a broken watch past a change, and never reads the changed key.
    SkippedEvents "app" / "skipped-events", Safety, User;
    => "The application missed a change: {why}"

    /// After a long pause, an application briefly claims a resource that it has lost. Only a
    /// fencing token makes this harmless.
    PausedHolder "app" / "paused-holder", Safety, User;
    => "A paused application held a resource too long: {why}"

    /// An application resumes a broken watch at a later revision without reading the keys again, so
    /// it could miss a change.
    WatchGap "app" / "watch-gap", Safety, User;
    => "The application can miss changes: {why}"

    /// A Kubernetes controller still writes long after another copy has taken over its Lease.
    DeposedLeader "app" / "deposed-leader", Safety, User;
    => "A controller acted as the leader without its Lease: {why}"

    /// An application fails, and the scenario does not expect that.
    AppExit "app" / "exit", Crash, User;
    => "The application failed: {why}"

    /// An application of Go or Rust panics, even if it recovers or is restarted.
    AppPanic "app" / "panic", Crash, User;
    => "The application panicked: {why}"

    // Liveness

    /// A process still runs when the time for a graceful stop has passed.
    DoesNotStop "process" / "does-not-stop", Liveness, Cluster("9.2");
    => "A graceful shutdown hung: {why}"

    /// After the faults, an application does not register its key with a live lease again.
    NotRegistered "app" / "not-registered", Liveness, User;
    /// After the faults, an application does not resume renewing a lease.
    NotRenewing "app" / "not-renewing", Liveness, User;
    /// After the faults, an application does not have a working watch again.
    NotWatching "app" / "not-watching", Liveness, User;
    /// After the faults, an application does not read or write as it did before.
    NotCalling "app" / "not-calling", Liveness, User;
    => "The application did not recover: {why}"

    /// A Kubernetes controller writes one object 150 times without a pause.
    EndlessWrites "app" / "endless-writes", Liveness, User;
    => "The controller triggers itself without end: {why}"

    /// After the faults, the objects in Kubernetes differ from those of a run without faults.
    Objects "app" / "objects", Liveness, User;
    => "The controller's objects differ from those of a run without faults: {why}"

    /// An application repeats a failing call 200 times within two seconds.
    RetryStorm "app" / "retry-storm", Liveness, User;
    => "The application retries without a pause: {why}"

    /// The cluster does not recover in time, although a quorum is intact and connected.
    Stuck "converge" / "stuck", Liveness, Raft("section 2");
    => "The cluster did not recover in time, though a quorum was intact and connected"

    /// No surviving member has a leader after the recovery deadline.
    NoLeader "recovery" / "no-leader", Liveness, Raft("section 2"),
        unless [Unhealed];
    => "The cluster stayed unavailable once the faults had ended: it elected no leader"

    /// The members go through many terms after the recovery deadline.
    ElectionStorm "recovery" / "election-storm", Liveness, Raft("section 2"),
        unless [Unhealed];
    => "The cluster stayed unstable once the faults had ended: it kept electing leaders"

    /// A surviving member does not catch up with the committed index.
    Lagging "recovery" / "lagging", Liveness, Raft("section 2"),
        unless [Unhealed];
    => "{who} kept serving old data once the faults had ended: it did not catch up"

    /// A healthy member does not answer within two seconds plus three election timeouts (longer for
    /// calls that process the whole database), or long after the recovery deadline.
    Hangs "responsiveness" / "hangs", Liveness, Detsim,
        unless UNAVAILABLE, DELAYED, [DeadConnection, LeaderTransfer, MembershipChange,
            SlowHardware, OvertakenProposal, BusyHarness];
    => "A request hung though its member was healthy: {last} on {who}"

    /// A request fails, or a watch breaks off, although its member is healthy or the recovery
    /// deadline has passed.
    NotServing "recovery" / "not-serving", Liveness, Raft("section 2"),
        unless UNAVAILABLE, DELAYED, DISTURBED, [ClientTimeout, Quota, SlowReader, StreamLimit,
            OvertakenProposal, CompactedObserver, BitRot];
    => "A request failed without a cause: {last} on {who}"

    /// The leader of a healthy cluster refuses to add a member, claiming that the cluster is
    /// unhealthy.
    CannotGrow "responsiveness" / "cannot-grow", Liveness, Cluster("2.9"),
        unless UNAVAILABLE, DELAYED, [MembershipChange];
    => "A healthy cluster refused to add a member"

    /// A leader stops gracefully without a transfer, although all voters follow it.
    NoSuccessor "responsiveness" / "no-successor", Liveness, Cluster("4.8"),
        unless UNAVAILABLE, DELAYED, [LeaderTransfer];
    => "Clients had to wait for an election: {who} stopped without transferring its leadership"

    /// A request is refused for its size although it is within the limit, or for lack of space
    /// although it needs none.
    FalseRefusal "responsiveness" / "false-refusal", Liveness, Api("2.10");
    => "A request was refused for a limit that does not apply to it: {last} on {who}"

    /// A lease that nobody renews exists long after its TTL has passed.
    ExpiredLate "leases" / "expired-late", Liveness, Api("4"),
        unless UNAVAILABLE, DELAYED, DISTURBED;
    => "A lease and its keys stayed long after the TTL had passed"

    /// A watch is not created, or does not get an acknowledged change, although its member is
    /// healthy or has recovered.
    Undelivered "watch" | "app" / "undelivered", Liveness, Api("3.10"),
        unless UNAVAILABLE, DELAYED, DISTURBED, [SlowReader, WatcherLimit];
    => "A watcher never got an acknowledged change: {last} on {who}"

    /// An election's observer does not receive a value that the election's leader has proclaimed.
    Unobserved "responsiveness" / "unobserved", Liveness, Api("10.3"),
        unless UNAVAILABLE, DELAYED, DISTURBED;
    => "An election's observer did not receive a value that the leader had proclaimed: {last} on \
        {who}"

    /// A working leader does not compact revisions beyond `--auto-compaction-retention`.
    CompactionMissed "flags" / "compaction-missed", Liveness, Cluster("8.5"),
        unless UNAVAILABLE, DELAYED, [DeadConnection, LeaderTransfer];
    => "The database will fill up: the leader did not compact history that is older than the \
        retention"

    /// A member applies more than `--snapshot-count` entries without taking a snapshot.
    SnapshotMissed "flags" / "snapshot-missed", Liveness, Cluster("4.5"),
        unless UNAVAILABLE, DELAYED, [DeadConnection, LeaderTransfer];
    => "The log of {who} will fill up its disk: it did not take a snapshot that was due"

    /// An idle watch that asked for progress notifications gets none.
    ProgressMissed "flags" / "progress-missed", Liveness, Api("3.8"),
        unless UNAVAILABLE, DELAYED, [DeadConnection, LeaderTransfer, SlowReader];
    => "A watcher got no progress notifications: {last} on {who}"

    /// Progress requests go unanswered when the cluster has recovered.
    ProgressUnanswered "watch" / "progress-unanswered", Liveness, Api("3.8"),
        unless UNAVAILABLE, DELAYED, DISTURBED, [SlowReader, FutureRevision, WatcherLimit];
    => "A watcher's progress requests were not answered: {last} on {who}"

    // Applications on another simulator

    /// The test of an application on turmoil or madsim fails.
    ApplicationFailed "application" / "failed", Safety, User;
    => "The application's test failed: {why}"

    /// The test of an application on turmoil or madsim does not finish.
    ApplicationUnfinished "application" / "unfinished", Unmet, User;
    => "The application's test did not finish: {why}"

    // Crashes, expectations and the harness

    /// A member panics.
    Panic "process" / "panic", Crash, Cluster("9.3");
    /// A member exits, and no injected fault or removal explains its error message.
    UnexpectedExit "process" / "unexpected-exit", Crash, Cluster("9.3"),
        unless [DiskError, DamagedFiles, Removed, FailedJoin];
    => "{who} crashed: {exit}"

    /// A response does not meet its `; expect`, or a request without `; expect` fails.
    ExpectAnswer "expect" / "answer", Unmet, User;
    /// A process does not exit, although the scenario expects it to.
    ExpectExits "expect" / "exits", Unmet, User;
    /// A process exits with an unexpected code.
    ExpectExitCode "expect" / "exit-code", Unmet, User;
    /// A process exits without logging the expected text.
    ExpectExitLog "expect" / "exit-log", Unmet, User;
    /// A process exits during `expect running`.
    ExpectRunning "expect" / "running", Unmet, User;
    /// A liveness or startup probe restarts a member.
    ExpectProbe "expect" / "probe", Unmet, User;
    /// A member does not become ready to serve clients in time.
    ExpectReady "expect" / "ready", Unmet, User;
    /// A member does not log the expected text.
    ExpectLog "expect" / "log", Unmet, User;
    /// A member logs a forbidden text.
    ExpectNoLog "expect" / "no-log", Unmet, User;
    /// The members do not agree on one of the named leaders.
    ExpectLeader "expect" / "leader", Unmet, User;
    /// A member still has a leader after `expect no-leader`.
    ExpectNoLeader "expect" / "no-leader", Unmet, User;
    /// Members that should have the same data do not.
    ExpectSameData "expect" / "same-data", Unmet, User;
    /// Members that should have different data do not.
    ExpectDifferentData "expect" / "different-data", Unmet, User;
    /// The members' cluster IDs contradict `same-cluster` or `different-cluster`.
    ExpectClusterId "expect" / "cluster-id", Unmet, User;
    /// The member list differs from the expected one.
    ExpectMembers "expect" / "members", Unmet, User;
    /// A member reaches the limit of `expect term`.
    ExpectTerm "expect" / "term", Unmet, User;
    /// A linearizable read fails without an election or a restart.
    ExpectReads "expect" / "reads", Unmet, User;
    /// Latency exceeds the limit of a performance expectation.
    ExpectLatency "expect" / "latency", Unmet, User;
    /// An outage exceeds the limit of a performance expectation.
    ExpectOutage "expect" / "outage", Unmet, User;
    /// The error rate exceeds the limit of a performance expectation.
    ExpectErrors "expect" / "errors", Unmet, User;
    /// Throughput is below the limit of a performance expectation.
    ExpectThroughput "expect" / "throughput", Unmet, User;
    /// The cluster does not keep up with the load that a performance expectation measures.
    ExpectShortfall "expect" / "shortfall", Unmet, User;
    /// A performance expectation has no requests to measure.
    ExpectUnmeasured "expect" / "unmeasured", Unmet, User;
    /// A restore has an unexpected result.
    ExpectRestore "expect" / "restore", Unmet, User;
    /// The status of a saved snapshot differs from the expected one.
    ExpectBackup "expect" / "backup", Unmet, User;
    /// An offline defragmentation has an unexpected result.
    ExpectDefragment "expect" / "defragment", Unmet, User;
    /// A statement cannot be carried out.
    ExpectPossible "expect" / "possible", Unmet, User;
    /// No checker reports the expected finding.
    ExpectFinding "expect" / "finding", Unmet, User;
    /// No checker has checked the expected item.
    ExpectChecked "expect" / "checked", Unmet, User;
    => "The scenario's expectation was not met: {why}"

    /// The harness fails while it runs the scenario.
    HarnessScript "harness" / "script", Harness, Detsim;
    /// The harness cannot complete a run.
    HarnessBroken "harness" / "broken", Harness, Detsim;
    /// Two runs of one seed differ.
    TraceHash "determinism" / "trace-hash", Harness, Detsim;
    /// The runs with and without a crash differ even before the crash.
    AnotherRun "uninterrupted" / "another-run", Harness, Detsim;
    => "The run says nothing about the cluster, because the harness failed: {why}"
}
