//! How each known bug shows in a finding. A bug that is not listed cannot be distinguished from
//! real corruption, so a run that hits it fails without a label.

use detsim_record::{Checker, ExitCause, Rule};

use self::Symptoms::Rules;
use super::evidence::Case;
use super::leases::Race;

/// The findings that a known bug can cause.
#[derive(Clone, Copy, Debug)]
pub(super) enum Symptoms {
    Rules(&'static [Rule]),
    Checkers(&'static [Checker]),
    /// The bug breaks Raft itself, so any finding can follow.
    Anything,
}

/// The checkers that can notice wrong data on a member.
const WRONG_DATA: Symptoms = Symptoms::Checkers(&[
    Checker::Linearizability,
    Checker::Log,
    Checker::Reads,
    Checker::Headers,
    Checker::Answers,
    Checker::Replicas,
]);
const STALE_READS: Symptoms = Rules(&[Rule::StaleRead]);
const WRONG_READS: Symptoms = Rules(&[Rule::WrongReply, Rule::WrongLocalRead]);
const SHORT_LEASE: Symptoms = Rules(&[Rule::ExpiredEarly, Rule::TtlTooShort]);
const EXIT: Symptoms = Rules(&[Rule::UnexpectedExit]);
const LOST_EVENTS: Symptoms = Rules(&[
    Rule::Resumable,
    Rule::Reliable,
    // If a transaction's first event is lost, its other events seem to come too early.
    Rule::Ordered,
    Rule::Bookmarkable,
    Rule::Undelivered,
]);
const REPEATED_EVENTS: Symptoms =
    Rules(&[Rule::Ordered, Rule::Unique, Rule::Resumable, Rule::Bookmarkable]);

/// A bug's name, its symptoms, and a test of whether a finding with such a symptom has the bug's
/// evidence.
type Sign = (&'static str, Symptoms, fn(&Case<'_>) -> bool);

/// The signs of each known bug that can be recognized, under its name in `DEFECTS`. A number is
/// that of an issue or a pull request in etcd's repository.
pub(super) const SIGNS: &[Sign] = &[
    ("13632", Rules(&[Rule::CallsMiscounted]), |case| case.renewal_was_cancelled()),
    ("13766", WRONG_DATA, |case| case.skipped_an_entry_in_a_crash()),
    ("14370", WRONG_DATA, |case| case.lone_member_lost_unsaved_writes()),
    ("14685", WRONG_DATA, |case| case.repeated_entries_after_a_defragmentation()),
    ("15220", Rules(&[Rule::Bookmarkable, Rule::OvertakenProgress]), |case| {
        case.stream_requests_progress()
    }),
    ("15247", Rules(&[Rule::ExpiredEarly]), |case| case.woken_leader_revoked_the_lease()),
    ("15271", REPEATED_EVENTS, |case| case.watch_repeats_an_event() && case.watch_saw_a_snapshot()),
    ("17506", Rules(&[Rule::WrongTtl]), |case| case.ttl_is_endless()),
    ("17529", LOST_EVENTS, |case| case.starved_watch_was_compacted()),
    ("17780", WRONG_DATA, |case| case.forgot_the_revision_of_a_compacted_deletion()),
    ("18089", LOST_EVENTS, |case| case.watch_missed_a_compacted_deletion()),
    ("18667", WRONG_DATA, |case| case.refused_transaction_was_applied()),
    ("19179", LOST_EVENTS, |case| {
        case.watch_missed_a_compacted_deletion()
            && case.crashes_after_compacting_a_deletion().next().is_some()
    }),
    ("20221", Rules(&[Rule::Bookmarkable, Rule::Resumable]), |case| {
        case.future_watch_began_early()
    }),
    ("20418", STALE_READS, |case| case.leader_was_replaced_before_the_read()),
    ("20707", Rules(&[Rule::NotRefused]), |case| {
        case.watch().is_some_and(|(_, watch)| watch.start_revision < 0)
    }),
    ("21174", Rules(&[Rule::AfterCancel]), |case| case.compaction_was_reported_again()),
    ("21671", Rules(&[Rule::StatusCode]), |case| case.lessor_was_not_primary()),
    ("22209", WRONG_READS, |case| case.only_lacks_leases_of_keys_only_ranges()),
    ("22442", Symptoms::Anything, |case| case.revived_entries_decided_an_election()),
    ("snapshot-rename", WRONG_DATA, |case| case.lost_power_after_a_snapshot()),
    ("overtaken-progress", Rules(&[Rule::OvertakenProgress]), |case| {
        case.stream_requests_progress()
    }),
    ("checkpointed-renewal", SHORT_LEASE, |case| case.lost_race() == Some(Race::Checkpoint)),
    ("overtaken-renewal", SHORT_LEASE, |case| case.lost_race() == Some(Race::Expiry)),
    ("quiet-watch", Rules(&[Rule::CancelReason]), |case| case.snapshot_cancelled_the_watch()),
    ("grant-unseen", Rules(&[Rule::GrantUnseen]), |case| case.leader_had_just_begun()),
    ("stale-voters", Rules(&[Rule::CommitQuorum]), |case| case.slow_leader_changed_voters_twice()),
    ("last-voter", STALE_READS, |case| case.last_voter_took_over_at_the_read()),
    ("refused-update", Rules(&[Rule::WrongList]), |case| {
        case.only_lists_urls_refused_before_a_restart()
    }),
    ("keepalive-clock", Rules(&[Rule::NotServing]), |case| {
        case.connection_ended_after_a_clock_step()
    }),
    ("late-read-index", Rules(&[Rule::NotServing]), |case| case.timed_out_behind_a_read_index()),
    ("unpinned-stream", WRONG_READS, |case| case.streamed_at_a_negative_revision()),
    ("requeued-lock", Rules(&[Rule::WrongOwner]), |case| case.lock_was_won_with_a_newer_key()),
    ("waiter-token", Rules(&[Rule::FalseError]), |case| case.waited_beside_an_invalid_token()),
    ("previous", Rules(&[Rule::PrevKv]), |case| case.first_events_lack_previous_values()),
    ("removed", EXIT, |case| {
        (case.exited_with(None, "failed to find local ID in cluster members")
            && case.follows_a_removal())
            || case.exited_with(Some(ExitCause::Removal), "nil pointer dereference, in bbolt")
    }),
    ("snapshot-assertion", EXIT, |case| case.database_was_ahead_of_its_snapshot()),
    ("request-crash", EXIT, |case| case.has_trace()),
    ("compactor-crash", EXIT, |case| case.has_trace()),
    ("campaign-crash", EXIT, |case| case.has_trace()),
    ("stop-hangs", Rules(&[Rule::DoesNotStop]), |case| case.has_trace()),
    ("tracing-stop", Rules(&[Rule::DoesNotStop]), |case| case.has_trace()),
    ("stale-probe", Rules(&[Rule::NotServing]), |case| case.probe_met_a_change_of_users()),
    ("unread-meta", EXIT, |case| case.exited_with(Some(ExitCause::IoError), "invalid database")),
];
