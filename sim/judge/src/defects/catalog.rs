//! The catalog of known etcd defects, each with its affected releases, symptoms and evidence.
//!
//! The fixed releases come from etcd's `CHANGELOG/CHANGELOG-3.*.md`, and the first affected ones
//! from its `tests/robustness/README.md`. Releases before 3.4 are left out.

use detsim_record::{ExitCause, Release, Rule};

use super::Symptoms::{self, Rules};
use super::Workaround::{Avoid, OnlyRoot, Restart, SyncRename};
use super::evidence::SNAPSHOT_ASSERTION;
use super::leases::Race;
use super::{Affected, Defect};
use crate::check::Checker;

/// The newest minor version of etcd whose defects are known.
pub const NEWEST_MINOR: u32 = 7;

const fn fixed(minor: u32, first: u32, fixed: u32) -> Affected {
    Affected { first: Release { minor, patch: first }, fixed: Some(fixed) }
}

const fn unfixed(minor: u32) -> Affected {
    Affected { first: Release { minor, patch: 0 }, fixed: None }
}

/// The checkers that see a member's data go wrong, each for the workloads that it reads.
const WRONG_DATA: Symptoms = Symptoms::Checkers(&[
    Checker::Linearizability,
    Checker::Log,
    Checker::Reads,
    Checker::Headers,
    Checker::Answers,
    Checker::Replicas,
]);
const STALE_READS: Symptoms = Rules(&[Rule::StaleRead]);
const LOST_EVENTS: Symptoms = Rules(&[
    Rule::Resumable,
    Rule::Reliable,
    // The rest of a transaction's events seem to come too early.
    Rule::Ordered,
    Rule::Bookmarkable,
    Rule::Undelivered,
]);
const REPEATED_EVENTS: Symptoms =
    Rules(&[Rule::Ordered, Rule::Unique, Rule::Resumable, Rule::Bookmarkable]);

/// The known defects.
pub const DEFECTS: &[Defect] = &[
    Defect {
        name: "13632",
        what: "a keep-alive that its client cancels is counted as Unavailable \
               (etcd-io/etcd#13632)",
        releases: &[unfixed(4), unfixed(5), unfixed(6)],
        fix: "",
        workaround: None,
        symptoms: Rules(&[Rule::CallsMiscounted]),
        evidence: |it| it.renewal_was_cancelled(),
    },
    Defect {
        name: "13766",
        what: "a member that crashes under load skips an entry, and its data differs from then \
               on (etcd-io/etcd#13766)",
        releases: &[fixed(5, 0, 3)],
        fix: "#13908",
        workaround: None,
        symptoms: WRONG_DATA,
        evidence: |it| it.skipped_an_entry_in_a_crash(),
    },
    Defect {
        name: "14370",
        what: "the only member of a cluster loses an acknowledged write in a crash \
               (etcd-io/etcd#14370)",
        releases: &[fixed(4, 0, 21), fixed(5, 0, 5)],
        fix: "#14423, #14424",
        workaround: None,
        symptoms: WRONG_DATA,
        evidence: |it| it.lone_member_lost_unsaved_writes(),
    },
    Defect {
        name: "14685",
        what: "revisions differ between members after a crash during a defragmentation \
               (etcd-io/etcd#14685)",
        releases: &[fixed(5, 0, 6)],
        fix: "#14733",
        workaround: None,
        symptoms: WRONG_DATA,
        evidence: |it| it.repeated_entries_after_a_defragmentation(),
    },
    Defect {
        name: "15220",
        what: "a requested progress notification overtakes events (etcd-io/etcd#15220)",
        releases: &[fixed(4, 0, 25), fixed(5, 0, 8)],
        fix: "#15697, #15695",
        workaround: Some(Avoid("progress-requests")),
        symptoms: Rules(&[Rule::Bookmarkable, Rule::OvertakenProgress]),
        evidence: |it| it.stream_requests_progress(),
    },
    Defect {
        name: "15247",
        what: "a leader that was paused, or whose disk stalled, revokes leases which its successor \
               keeps (etcd-io/etcd#15247)",
        releases: &[unfixed(4), unfixed(5), unfixed(6), unfixed(7)],
        fix: "#17465 and #17425, only for leaders whose raft timer has not ticked again",
        workaround: None,
        symptoms: Rules(&[Rule::ExpiredEarly]),
        evidence: |it| it.woken_leader_revoked_the_lease(),
    },
    Defect {
        name: "15271",
        what: "a watch goes back in time when its member is sent a snapshot \
               (etcd-io/etcd#15271)",
        releases: &[fixed(4, 0, 25), fixed(5, 0, 8)],
        fix: "#15520, #15515",
        workaround: None,
        symptoms: REPEATED_EVENTS,
        evidence: |it| it.watch_repeats_an_event() && it.watch_saw_a_snapshot(),
    },
    Defect {
        name: "17506",
        what: "a leader that is being deposed reports a lease's TTL as endless \
               (etcd-io/etcd#17506)",
        releases: &[fixed(4, 0, 32), fixed(5, 0, 14)],
        fix: "#17705, #17704",
        workaround: None,
        symptoms: Rules(&[Rule::TtlTooLong]),
        evidence: |it| it.ttl_is_endless(),
    },
    Defect {
        name: "17529",
        what: "a starved watch stream skips compacted events (etcd-io/etcd#17529)",
        releases: &[fixed(4, 0, 31), fixed(5, 0, 13)],
        fix: "#17610, #17612",
        workaround: None,
        symptoms: LOST_EVENTS,
        evidence: |it| it.starved_watch_was_compacted(),
    },
    Defect {
        name: "17780",
        what: "the revision decreases after a crash during a compaction (etcd-io/etcd#17780)",
        releases: &[fixed(4, 0, 32), fixed(5, 0, 14)],
        fix: "#17864, #17865",
        workaround: None,
        symptoms: WRONG_DATA,
        evidence: |it| it.forgot_the_revision_of_a_compacted_deletion(),
    },
    Defect {
        name: "18089",
        what: "a watch loses a deletion at the compacted revision (etcd-io/etcd#18089)",
        releases: &[fixed(4, 0, 36), fixed(5, 0, 16)],
        fix: "#18474; for 3.4 unconfirmed, and assumed to be no later than that of 19179",
        workaround: None,
        symptoms: LOST_EVENTS,
        evidence: |it| it.watch_missed_a_compacted_deletion(),
    },
    Defect {
        name: "18667",
        what: "members apply a transaction differently if it writes and also reads at a \
               compacted or future revision (etcd-io/etcd#18667)",
        releases: &[unfixed(4), unfixed(5), unfixed(6)],
        fix: "#21432",
        workaround: Some(Avoid("past-in-txn")),
        symptoms: WRONG_DATA,
        evidence: |it| it.peers_applied_a_refused_transaction(),
    },
    Defect {
        name: "19179",
        what: "a watch from the compacted revision misses its deletion after a restart \
               (etcd-io/etcd#19179)",
        releases: &[fixed(4, 0, 36), fixed(5, 0, 18)],
        fix: "#19251, #19249",
        workaround: None,
        symptoms: LOST_EVENTS,
        evidence: |it| {
            it.watch_missed_a_compacted_deletion()
                && it.crashes_after_compacting_a_deletion().next().is_some()
        },
    },
    Defect {
        name: "20221",
        what: "a watch from a future revision gets earlier events or progress notifications \
               (etcd-io/etcd#20221)",
        releases: &[fixed(4, 0, 38), fixed(5, 0, 22), fixed(6, 0, 2)],
        fix: "#20291, #20290, #20286",
        workaround: None,
        symptoms: Rules(&[Rule::Bookmarkable, Rule::Resumable]),
        evidence: |it| it.future_watch_began_early(),
    },
    Defect {
        name: "20418",
        what: "a member that was paused serves stale linearizable reads (etcd-io/etcd#20418)",
        releases: &[fixed(4, 20, 42), fixed(5, 0, 28), fixed(6, 0, 9)],
        fix: "#21423, #21421, #21417",
        workaround: None,
        symptoms: STALE_READS,
        evidence: |it| it.leader_was_replaced_before_the_read(),
    },
    Defect {
        name: "20707",
        what: "a watch from a negative revision is accepted (etcd-io/etcd#20707)",
        releases: &[unfixed(4), fixed(5, 0, 24), fixed(6, 0, 6)],
        fix: "#20709, #20707; for 3.4 unconfirmed",
        workaround: Some(Avoid("negative-revision")),
        symptoms: Rules(&[Rule::NotRefused]),
        evidence: |it| it.watch().is_some_and(|(_, watch)| watch.start_revision < 0),
    },
    Defect {
        name: "21671",
        what: "a leader that is held up refuses a keep-alive with the status code Unknown \
               (etcd-io/etcd#21671)",
        releases: &[unfixed(4), unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        workaround: None,
        symptoms: Rules(&[Rule::StatusCode]),
        evidence: |it| it.lessor_was_not_primary(),
    },
    Defect {
        name: "22209",
        what: "ranges with keys_only leave out leases (etcd-io/etcd#22209)",
        releases: &[unfixed(7)],
        fix: "",
        workaround: Some(Avoid("keys-only")),
        symptoms: Rules(&[Rule::WrongReply, Rule::WrongLocalRead]),
        evidence: |it| it.only_lacks_leases_of_keys_only_ranges(),
    },
    Defect {
        name: "snapshot-rename",
        what: "a member that loses power soon after it has installed a snapshot comes back with \
               its old data, and serves that as current",
        releases: &[unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        workaround: Some(SyncRename(".snap.db")),
        symptoms: WRONG_DATA,
        evidence: |it| it.lost_power_after_a_snapshot(),
    },
    Defect {
        name: "overtaken-progress",
        what: "a new watch on a shared stream gets a progress notification before the events up to \
               that revision",
        releases: &[unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        workaround: None,
        symptoms: Rules(&[Rule::OvertakenProgress]),
        evidence: |it| it.stream_requests_progress(),
    },
    Defect {
        name: "checkpointed-renewal",
        what: "a keep-alive that races with a checkpoint of its lease promises the whole TTL, but \
               renews only what the checkpoint saved",
        releases: &[unfixed(6), unfixed(7)],
        fix: "",
        workaround: None,
        symptoms: Rules(&[Rule::ExpiredEarly, Rule::TtlTooShort]),
        evidence: |it| it.lost_race() == Some(Race::Checkpoint),
    },
    Defect {
        name: "overtaken-renewal",
        what: "a keep-alive promises the whole TTL although its lease has expired meanwhile, and \
               is being revoked",
        releases: &[unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        workaround: None,
        symptoms: Rules(&[Rule::ExpiredEarly, Rule::TtlTooShort]),
        evidence: |it| it.lost_race() == Some(Race::Expiry),
    },
    Defect {
        name: "compact-zero",
        what: "after a compaction at revision 0, the corruption check can raise a false alarm",
        releases: &[unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        workaround: Some(Avoid("compact-zero")),
        // Nothing in a finding tells this from real corruption.
        symptoms: Rules(&[]),
        evidence: |_| false,
    },
    Defect {
        name: "quiet-watch",
        what: "a watch that has missed nothing is cancelled as compacted when its member is sent \
               a snapshot",
        releases: &[unfixed(4), unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        workaround: None,
        symptoms: Rules(&[Rule::CancelReason]),
        evidence: |it| it.snapshot_cancelled_the_watch(),
    },
    Defect {
        name: "empty-hash",
        what: "the hash of a revision without keys changes when it is compacted, so corruption \
               checks raise a false alarm, or keep an intact member from starting",
        releases: &[unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        workaround: Some(Avoid("empty-store")),
        // Nothing in a finding tells this from real corruption.
        symptoms: Rules(&[]),
        evidence: |_| false,
    },
    Defect {
        name: "grant-unseen",
        what: "a new or restarted leader answers that an acknowledged lease is gone, until it has \
               applied the grant",
        releases: &[unfixed(4), unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        workaround: None,
        symptoms: Rules(&[Rule::GrantUnseen]),
        evidence: |it| it.leader_had_just_begun(),
    },
    Defect {
        name: "last-voter",
        what: "the only voter that remains after the leader was removed serves stale linearizable \
               reads, until it has committed an entry in its term",
        releases: &[unfixed(6), unfixed(7)],
        fix: "",
        workaround: None,
        symptoms: STALE_READS,
        evidence: |it| it.last_voter_took_over_at_the_read(),
    },
    Defect {
        name: "refused-update",
        what: "a change of peer URLs that was refused takes effect at a member that restarts",
        releases: &[unfixed(7)],
        fix: "",
        workaround: None,
        symptoms: Rules(&[Rule::WrongList, Rule::WrongLocalList]),
        evidence: |it| it.only_lists_urls_refused_before_a_restart(),
    },
    Defect {
        name: "unpinned-stream",
        what: "a range that is streamed at a negative revision mixes revisions",
        releases: &[unfixed(7)],
        fix: "",
        workaround: Some(Avoid("negative-stream")),
        symptoms: Rules(&[Rule::WrongReply, Rule::WrongLocalRead]),
        evidence: |it| it.streamed_at_a_negative_revision(),
    },
    Defect {
        name: "requeued-lock",
        what: "a lock is granted to a second lease, if that lease's key was deleted and created \
               again while its call waited",
        releases: &[unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        workaround: None,
        symptoms: Rules(&[Rule::WrongOwner]),
        evidence: |it| it.lock_was_won_with_a_newer_key(),
    },
    Defect {
        name: "waiter-token",
        what: "a lock or a campaign fails with \"invalid auth token\", because the token of \
               another waiting call has become invalid",
        releases: &[unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        workaround: None,
        symptoms: Rules(&[Rule::FalseError]),
        evidence: |it| it.waited_beside_an_invalid_token(),
    },
    Defect {
        name: "auth-divergence",
        what: "with authentication enabled, the members' data can diverge",
        releases: &[unfixed(4), unfixed(5), unfixed(6)],
        fix: "",
        workaround: Some(OnlyRoot),
        // A run that meets it fails, like any other with a divergence.
        symptoms: Rules(&[]),
        evidence: |_| false,
    },
    Defect {
        name: "previous",
        what: "on a busy member, the first events of a watch may lack the prev_kv that it asked \
               for",
        releases: &[unfixed(4), unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        workaround: Some(Avoid("previous")),
        symptoms: Rules(&[Rule::PrevKv]),
        evidence: |it| it.first_events_lack_previous_values(),
    },
    Defect {
        name: "removed",
        what: "a removed member may crash instead of shutting down gracefully",
        releases: &[unfixed(4), unfixed(5), unfixed(6), unfixed(7)],
        fix: "",
        workaround: None,
        symptoms: Rules(&[Rule::UnexpectedExit]),
        evidence: |it| {
            it.exited_with(None, "failed to find local ID in cluster members")
                && it.follows_a_removal()
                || it.exited_with(Some(ExitCause::Removal), "nil pointer dereference, in bbolt")
        },
    },
    Defect {
        name: "snapshot-assertion",
        what: "etcd's assertion about the index of a snapshot can fail in an intact member",
        releases: &[unfixed(6), unfixed(7)],
        fix: "",
        workaround: Some(Restart(SNAPSHOT_ASSERTION)),
        symptoms: Rules(&[Rule::UnexpectedExit]),
        evidence: |it| it.database_was_ahead_of_its_snapshot(),
    },
    Defect {
        name: "unread-meta",
        what: "a member reports its database as invalid if the first read of it fails",
        releases: &[unfixed(4), fixed(5, 0, 8)],
        fix: "#15222, which brings bbolt 1.3.7; for 3.4 unconfirmed",
        workaround: None,
        symptoms: Rules(&[Rule::UnexpectedExit]),
        evidence: |it| it.exited_with(Some(ExitCause::IoError), "invalid database"),
    },
];
