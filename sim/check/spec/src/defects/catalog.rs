//! The catalog of etcd's known bugs, each with the releases that have it.
//!
//! The fixed releases come from etcd's `CHANGELOG/CHANGELOG-3.*.md`, and the first affected
//! releases from its `tests/robustness/README.md`. Releases before 3.4 are left out.

use detsim_record::Release;

use super::Workaround::{Avoid, OnlyRoot, Restart, SyncRename};
use super::{Affected, Defect};

/// The newest minor version of etcd that the catalog covers.
pub const NEWEST_MINOR: u32 = 7;

/// The releases from `3.minor.first` on, up to but not including `3.minor.fixed`.
const fn fixed(minor: u32, first: u32, fixed: u32) -> Affected {
    Affected { first: Release { minor, patch: first }, fixed: Some(fixed) }
}

/// All releases of `3.minor`.
const fn unfixed(minor: u32) -> Affected {
    Affected { first: Release { minor, patch: 0 }, fixed: None }
}

// Each of these lists has all releases from one minor version up to `NEWEST_MINOR`.
const UNFIXED_SINCE_3_4: &[Affected] = &[unfixed(4), unfixed(5), unfixed(6), unfixed(7)];
const UNFIXED_SINCE_3_5: &[Affected] = &[unfixed(5), unfixed(6), unfixed(7)];
const UNFIXED_SINCE_3_6: &[Affected] = &[unfixed(6), unfixed(7)];

/// The known bugs of etcd. `docs/real-etcd.md` has the same list, which a test enforces.
pub const DEFECTS: &[Defect] = &[
    Defect {
        name: "13632",
        what: "a keep-alive that its client cancels is counted as Unavailable \
               (etcd-io/etcd#13632)",
        releases: &[unfixed(4), unfixed(5), unfixed(6)],
        fix: "",
        workaround: None,
    },
    Defect {
        name: "13766",
        what: "a member that crashes under load skips an entry, and its data differs from then \
               on (etcd-io/etcd#13766)",
        releases: &[fixed(5, 0, 3)],
        fix: "#13908",
        workaround: None,
    },
    Defect {
        name: "14370",
        what: "the only member of a cluster loses an acknowledged write in a crash \
               (etcd-io/etcd#14370)",
        releases: &[fixed(4, 0, 21), fixed(5, 0, 5)],
        fix: "#14423, #14424",
        workaround: None,
    },
    Defect {
        name: "14685",
        what: "revisions differ between members after a crash during a defragmentation \
               (etcd-io/etcd#14685)",
        releases: &[fixed(5, 0, 6)],
        fix: "#14733",
        workaround: None,
    },
    Defect {
        name: "15220",
        what: "a requested progress notification overtakes events (etcd-io/etcd#15220)",
        releases: &[fixed(4, 0, 25), fixed(5, 0, 8)],
        fix: "#15697, #15695",
        workaround: Some(Avoid("progress-requests")),
    },
    Defect {
        name: "15247",
        what: "a leader that was paused, or whose disk stalled, revokes leases that its successor \
             has kept alive (etcd-io/etcd#15247)",
        releases: UNFIXED_SINCE_3_4,
        fix: "#17465 and #17425 fix only the case in which the raft timer has not ticked again",
        workaround: None,
    },
    Defect {
        name: "15271",
        what: "a watch goes back in time when its member is sent a snapshot \
               (etcd-io/etcd#15271)",
        releases: &[fixed(4, 0, 25), fixed(5, 0, 8)],
        fix: "#15520, #15515",
        workaround: None,
    },
    Defect {
        name: "17506",
        what: "a leader that is being deposed reports a lease's TTL as endless \
               (etcd-io/etcd#17506)",
        releases: &[fixed(4, 0, 32), fixed(5, 0, 14)],
        fix: "#17705, #17704",
        workaround: None,
    },
    Defect {
        name: "17529",
        what: "a watch whose stream is read slowly skips compacted events (etcd-io/etcd#17529)",
        releases: &[fixed(4, 0, 31), fixed(5, 0, 13)],
        fix: "#17610, #17612",
        workaround: None,
    },
    Defect {
        name: "17780",
        what: "the revision decreases after a crash during a compaction (etcd-io/etcd#17780)",
        releases: &[fixed(4, 0, 32), fixed(5, 0, 14)],
        fix: "#17864, #17865",
        workaround: None,
    },
    Defect {
        name: "18089",
        what: "a watch loses a deletion at the compacted revision (etcd-io/etcd#18089)",
        releases: &[fixed(4, 0, 36), fixed(5, 0, 16)],
        fix: "#18474; for 3.4 unconfirmed, and assumed to be no later than that of 19179",
        workaround: None,
    },
    Defect {
        name: "18667",
        what: "members apply a transaction differently if it writes and also reads at a \
               compacted or future revision (etcd-io/etcd#18667)",
        releases: &[unfixed(4), unfixed(5), unfixed(6)],
        fix: "#21432",
        workaround: Some(Avoid("past-in-txn")),
    },
    Defect {
        name: "19179",
        what: "a watch from the compacted revision misses its deletion after a restart \
               (etcd-io/etcd#19179)",
        releases: &[fixed(4, 0, 36), fixed(5, 0, 18)],
        fix: "#19251, #19249",
        workaround: None,
    },
    Defect {
        name: "20221",
        what: "a watch from a future revision gets earlier events or progress notifications \
               (etcd-io/etcd#20221)",
        releases: &[fixed(4, 0, 38), fixed(5, 0, 22), fixed(6, 0, 2)],
        fix: "#20291, #20290, #20286",
        workaround: None,
    },
    Defect {
        name: "20418",
        what: "a member that was paused serves stale linearizable reads (etcd-io/etcd#20418)",
        releases: &[fixed(4, 20, 42), fixed(5, 0, 28), fixed(6, 0, 9)],
        fix: "#21423, #21421, #21417",
        workaround: None,
    },
    Defect {
        name: "20707",
        what: "a watch from a negative revision is accepted (etcd-io/etcd#20707)",
        releases: &[unfixed(4), fixed(5, 0, 24), fixed(6, 0, 6)],
        fix: "#20709, #20707; for 3.4 unconfirmed",
        workaround: Some(Avoid("negative-revision")),
    },
    Defect {
        name: "21174",
        what: "a watch receives several cancellations for the same compaction, if more watches are \
             behind than its member serves at once (etcd-io/etcd#21174)",
        releases: UNFIXED_SINCE_3_4,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "21671",
        what: "a leader that is delayed refuses a keep-alive with the status code Unknown \
               (etcd-io/etcd#21671)",
        releases: UNFIXED_SINCE_3_4,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "22209",
        what: "ranges with keys_only leave out leases (etcd-io/etcd#22209)",
        releases: &[unfixed(7)],
        fix: "",
        workaround: Some(Avoid("keys-only")),
    },
    Defect {
        name: "22442",
        what: "overwritten entries come back from the WAL at a restart, so a member can elect a \
               leader that lacks committed entries (etcd-io/etcd#22442)",
        releases: UNFIXED_SINCE_3_5,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "snapshot-rename",
        what: "a member that loses power soon after it has installed a snapshot comes back with \
               its old data, and serves that as current",
        releases: UNFIXED_SINCE_3_5,
        fix: "",
        workaround: Some(SyncRename(".snap.db")),
    },
    Defect {
        name: "overtaken-progress",
        what: "a new watch on a shared stream gets a progress notification before the events up to \
               that revision",
        releases: UNFIXED_SINCE_3_5,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "checkpointed-renewal",
        what: "a keep-alive that races with a checkpoint of its lease reports the full TTL, but \
             the lease gets only the remaining TTL that the checkpoint saved",
        releases: UNFIXED_SINCE_3_6,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "overtaken-renewal",
        what: "a keep-alive reports the full TTL although its lease has expired meanwhile and is \
             being revoked",
        releases: UNFIXED_SINCE_3_5,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "compact-zero",
        what: "after a compaction at revision 0, the corruption check can raise a false alarm",
        releases: UNFIXED_SINCE_3_5,
        fix: "",
        workaround: Some(Avoid("compact-zero")),
    },
    Defect {
        name: "quiet-watch",
        what: "a watch that has missed nothing is cancelled as compacted when its member is sent \
               a snapshot",
        releases: UNFIXED_SINCE_3_4,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "empty-hash",
        what: "the hash of a revision without keys changes when it is compacted, so corruption \
               checks raise a false alarm, or keep an intact member from starting",
        releases: UNFIXED_SINCE_3_5,
        fix: "",
        workaround: Some(Avoid("empty-store")),
    },
    Defect {
        name: "grant-unseen",
        what: "a new or restarted leader answers that an acknowledged lease is gone, until it has \
               applied the grant",
        releases: UNFIXED_SINCE_3_4,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "stale-voters",
        what: "a leader that is slow to apply its log accepts a second change of voters, and \
             commits entries with a quorum of the voters from before both changes",
        releases: UNFIXED_SINCE_3_5,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "last-voter",
        what: "the only voter that remains after the leader was removed serves stale linearizable \
               reads, until it has committed an entry in its term",
        releases: UNFIXED_SINCE_3_6,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "refused-update",
        what: "a change of peer URLs that was refused takes effect at a member that restarts",
        releases: &[unfixed(7)],
        fix: "",
        workaround: None,
    },
    Defect {
        name: "keepalive-clock",
        what: "after a member's wall clock was set back, its gRPC keepalive closes client \
               connections that are alive",
        releases: UNFIXED_SINCE_3_5,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "late-read-index",
        what: "each read index that arrives after its read has ended stops a member's Raft loop for \
               a second",
        releases: UNFIXED_SINCE_3_5,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "unpinned-stream",
        what: "a range that is streamed at a negative revision mixes revisions",
        releases: &[unfixed(7)],
        fix: "",
        workaround: Some(Avoid("negative-stream")),
    },
    Defect {
        name: "requeued-lock",
        what: "a lock is granted to a second holder, if that holder's key was deleted and created \
             again while its Lock call waited",
        releases: UNFIXED_SINCE_3_5,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "waiter-token",
        what: "a lock or a campaign fails with \"invalid auth token\", because the token of \
               another waiting call has become invalid",
        releases: UNFIXED_SINCE_3_5,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "auth-divergence",
        what: "with authentication enabled, the members' data can diverge",
        releases: &[unfixed(4), unfixed(5), unfixed(6)],
        fix: "",
        workaround: Some(OnlyRoot),
    },
    Defect {
        name: "previous",
        what: "on a busy member, the first events of a watch may lack the prev_kv that it asked \
               for",
        releases: UNFIXED_SINCE_3_4,
        fix: "",
        workaround: Some(Avoid("previous")),
    },
    Defect {
        name: "removed",
        what: "a removed member may crash instead of shutting down gracefully",
        releases: UNFIXED_SINCE_3_4,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "snapshot-assertion",
        what: "etcd's assertion about the index of a snapshot can fail in an intact member",
        releases: UNFIXED_SINCE_3_6,
        fix: "",
        workaround: Some(Restart),
    },
    Defect {
        name: "request-crash",
        what: "a request can crash its member on a nil pointer in bbolt",
        releases: UNFIXED_SINCE_3_6,
        fix: "",
        workaround: Some(Restart),
    },
    Defect {
        name: "compactor-crash",
        what: "the periodic compactor can crash its member on a nil pointer",
        releases: UNFIXED_SINCE_3_6,
        fix: "",
        workaround: Some(Restart),
    },
    Defect {
        name: "campaign-crash",
        what: "a member can crash in the Raft library when it begins an election",
        releases: UNFIXED_SINCE_3_6,
        fix: "",
        workaround: Some(Restart),
    },
    Defect {
        name: "stop-hangs",
        what: "a graceful stop can wait forever for a compaction request",
        releases: UNFIXED_SINCE_3_6,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "tracing-stop",
        what: "with distributed tracing, a graceful stop waits for a collector that is down",
        releases: UNFIXED_SINCE_3_5,
        fix: "",
        workaround: None,
    },
    Defect {
        name: "stale-probe",
        what: "a health probe fails with `revision in header is old` if \
               users or roles change meanwhile",
        releases: &[unfixed(7)],
        fix: "",
        workaround: None,
    },
    Defect {
        name: "unread-meta",
        what: "a member reports its database as invalid if the first read of it fails",
        releases: &[unfixed(4), fixed(5, 0, 8)],
        fix: "#15222, which brings bbolt 1.3.7; for 3.4 unconfirmed",
        workaround: None,
    },
];
