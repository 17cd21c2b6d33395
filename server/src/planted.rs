//! Historical bugs of etcd and raft behind named switches, to test the harness: each must be found.
//!
//! The names always exist so that scenarios and settings can speak of them; a defect can be
//! switched on only in a build with the `planted` feature (`Config::defect`).

use std::fmt;
use std::str::FromStr;

macro_rules! defects {
    ($($(#[$doc:meta])* $defect:ident $name:literal;)*) => {
        /// A defect of the catalogue.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Defect { $($(#[$doc])* $defect,)* }

        impl Defect {
            /// All of them.
            pub const ALL: &'static [Defect] = &[$(Defect::$defect,)*];

            /// The switch's name in the catalogue.
            pub const fn name(self) -> &'static str {
                match self { $(Defect::$defect => $name,)* }
            }
        }
    };
}

defects! {
    /// B01: the database has the index of an entry before it has what the entry changed.
    ApplyCiBeforeData "apply.ci_before_data";
    /// B02: what a defragmentation writes first has the index of an entry whose changes come later.
    BackendDefragCi "backend.defrag_ci";
    /// B03: after a snapshot the database is given the index of what the member had before.
    SnapCiOverwrite "snap.ci_overwrite";
    /// B06: the log says that a snapshot was taken before the database covers it.
    SnapRecordBeforeDb "snap.record_before_db";
    /// B07: writes that are committed together lose their order.
    BackendBufferDup "backend.buffer_dup";
    /// B09: a defragmentation puts its copy in place although a snapshot came meanwhile.
    SnapDefragRace "snap.defrag_race";
    /// B10: a snapshot that arrives removes the one that is about to be installed.
    SnapGcPending "snap.gc_pending";
    /// B11: a member that starts from a snapshot's database goes on reading the one before.
    SnapStaleTx "snap.stale_tx";
    /// B13: members that answer nobody leave out a transaction's ranges, and with them the reason
    /// for which it fails elsewhere.
    ApplySkipRangeRemote "apply.skip_range_remote";
    /// B17: entries are applied, and clients answered, before the log write is durable.
    WalApplyBeforeFsync "wal.apply_before_fsync";
    /// B18: a follower does not sync what it appends to its log.
    WalSkipFsyncFollower "wal.skip_fsync_follower";
    /// B20: a segment of the log is confirmed before its name is durable.
    WalNoDirsync "wal.no_dirsync";
    /// B21: a log whose end a power loss has torn is refused.
    WalFatalOnHole "wal.fatal_on_hole";
    /// B22: a snapshot is recorded in the log before it has a file, and no older one will do.
    SnapOrder "snap.order";
    /// B23: the log before a snapshot that arrived goes before the snapshot's record is durable.
    WalReleaseBeforeSync "wal.release_before_sync";
    /// B26: what an interrupted reception has left is taken for the database.
    SnapTmpUsed "snap.tmp_used";
    /// B25: the database has the index of an alarm request before the log has the request.
    WalCiAhead "wal.ci_ahead";
    /// B16: messages for another member at this address are taken.
    RaftAcceptForeignTo "raft.accept_foreign_to";
    /// B27: votes and acknowledgements leave before term, vote and entries are durable.
    RaftSendBeforePersist "raft.send_before_persist";
    /// B80: a leader proposes a configuration change before its term has committed anything.
    RaftCcBeforeTermCommit "raft.cc_before_term_commit";
    /// B81: several configuration changes are under way at once.
    RaftMultiPendingCc "raft.multi_pending_cc";
    /// B92: an elected leader takes what it holds of older terms for committed.
    RaftCommitOldTerm "raft.commit_old_term";
    /// B95: a snapshot that raft refuses, for it is older than what is committed, is installed.
    RaftOldSnapshot "raft.old_snapshot";
    /// B94: a member votes for whoever asks first, also for one that lacks entries.
    RaftVoteShortLog "raft.vote_short_log";
    /// B93: a log ends where an append ends, also when the append is an old one that it holds.
    RaftTruncateAlways "raft.truncate_always";
    /// B91: an acknowledgement of an earlier term counts for what now stands at its index.
    RaftAsyncAckAba "raft.async_ack_aba";
    /// B89: heartbeats tell followers to commit what they do not have.
    RaftCommitPastLast "raft.commit_past_last";
    /// B82: the last entry of a page of committed entries is not applied, if more follow.
    RaftPageSkip "raft.page_skip";
    /// B97: a leader that was removed goes on counting itself.
    RaftRemovedLeaderCounts "raft.removed_leader_counts";
    /// B85: a learner stands for election.
    RaftLearnerCampaign "raft.learner_campaign";
    /// B85: a leader that stops hands over to a learner.
    RaftTransferLearner "raft.transfer_learner";
    /// B83: who asks for votes still believes in the leader that it wants to replace.
    RaftPrecandVotes "raft.precand_votes";
    /// B84: a member does not answer candidates of an older term, who never learn of its own.
    RaftPrevoteDeadlock "raft.prevote_deadlock";
    /// B74: a learner of which nothing is known counts as ready.
    MemberPromoteUnstarted "member.promote_unstarted";
    /// B71: a promotion reaches raft, and not the member list.
    MemberPromoteUnlisted "member.promote_unlisted";
    /// B77: who is added again at an address gets the ID that its predecessor there had.
    MemberIdReuse "member.id_reuse";
    /// B74: an addition asks for connections to all voters, not to a quorum of them.
    MemberQuorumMath "member.quorum_math";
    /// B28: after a snapshot watchers start again where they were synced last.
    WatchRestoreMinrev "watch.restore_minrev";
    /// B29: watchers count as synced with a store that came with a snapshot.
    WatchRestoreSilent "watch.restore_silent";
    /// B31: a watcher of a future revision is told of everything once it counts as synced.
    WatchFutureRev "watch.future_rev";
    /// B31: with a snapshot a watcher of a future revision forgets from where on it is to be told.
    WatchRestoreFutureRev "watch.restore_future_rev";
    /// B32: progress that is asked for overtakes events.
    WatchProgressBypass "watch.progress_bypass";
    /// B33: a watcher that never had an event is never synced, so its stream never has progress.
    WatchProgressStarve "watch.progress_starve";
    /// B34: a watcher whose history was compacted while its stream was full goes on after the gap.
    WatchCompactFullChan "watch.compact_full_chan";
    /// B35: compaction at the revision of a delete removes the delete.
    MvccCompactTombstoneEq "mvcc.compact_tombstone_eq";
    /// B36: what was deleted and compacted is forgotten at a restart, the delete with it.
    MvccRestoreDropTombstone "mvcc.restore_drop_tombstone";
    /// B42: after a restart the revision is that of the newest row, and compaction has taken that.
    MvccRevFromRows "mvcc.rev_from_rows";
    /// B44: a member that has compacted the revision of a check counts as corrupt.
    HashCompacted "hash.compacted";
    /// B45: nobody's name is on the alarm that a member is corrupt.
    AlarmZeroId "alarm.zero_id";
    /// B46: hashes are told to members of other clusters.
    HashNoClusterId "hash.no_cluster_id";
    /// B47: a member that cannot tell its hash counts as checked.
    HashIgnoreErrors "hash.ignore_errors";
    /// Of no entry: a client's snapshot lacks what waits to be written to the database.
    BackupStaleSave "backup.stale_save";
    /// Of no entry: a restore leaves revisions as they are, although it was to raise them.
    BackupBumpLost "backup.bump_lost";
    /// Of no entry: a restore raises revisions and leaves what is below to be read.
    BackupUnmarked "backup.unmarked";
    /// Of no entry: a restore founds every cluster with the token that is meant when none is given.
    BackupSameToken "backup.same_token";
    /// Of no entry: a restore leaves out leases.
    BackupLeasesLost "backup.leases_lost";
    /// Of no entry: a restore leaves out what keys were before, as if it had been compacted.
    BackupHistoryLost "backup.history_lost";
    /// B40: watchers of one revision share events, whatever each of them asked for.
    WatchSharedEvents "watch.shared_events";
    /// B41: a watcher that its client has cancelled stays.
    WatchLeak "watch.leak";
    /// B105: a stream that insists on a leader goes on when its member has had none for long.
    WatchNoRequireLeader "watch.no_require_leader";
    /// Of no entry: events leave although their stream has no room for them.
    WatchNoRoom "watch.no_room";
    /// Of no entry: the log in memory is never cut.
    RaftLogKept "raft.log_kept";
    /// Of no entry: proposals are taken however far applying is behind.
    RaftNoBacklogLimit "raft.no_backlog_limit";
    /// Of no entry: as many appends as there are entries are on their way to a peer at once.
    RaftNoInflightLimit "raft.no_inflight_limit";
    /// Of no entry: snapshots and segments that nobody starts from are never removed.
    FilesKept "files.kept";
    /// Of no entry: a renewal leaves the time before in the queue of leases that will expire.
    LeaseQueueGrows "lease.queue_grows";
    /// Of no entry: readers whose clients have given up stay.
    ReadKept "read.kept";
    /// Of no entry: nothing is held against the quota.
    QuotaIgnored "quota.ignored";
    /// B49: a leader that was asleep revokes what expired meanwhile, through its successor.
    LeaseStaleRevoke "lease.stale_revoke";
    /// B51: a leader that was deposed goes on telling how long leases have left.
    LeaseCkptAfterDemote "lease.ckpt_after_demote";
    /// B54: renewals do not wait until what was committed before them is applied.
    LeaseGrantRace "lease.grant_race";
    /// A leader that was removed from a cluster of two confirms reads alone.
    ReadRemovedLeader "read.removed_leader";
    /// A leader skips the round of heartbeats for a follower with which it is no quorum.
    ReadDirectMinority "read.direct_minority";
    /// B58: every question for a read index has the same id.
    ReadReuseCtx "read.reuse_ctx";
    /// B58: reads that wait when the leader changes are served as if the old one had confirmed.
    ReadNoLeaderRecheck "read.no_leader_recheck";
    /// B58: readers join a round whose question was asked before they came.
    ReadJoinInflightBatch "read.join_inflight_batch";
    /// B59: a leader answers reads before it has committed anything in its term.
    ReadNoTermCommit "read.no_term_commit";
    /// B62: a leader answers reads without asking, and never checks whether it still leads.
    ReadLeaseNoCheckquorum "read.lease_no_checkquorum";
    /// B62: a leader answers reads without asking for as long as nobody else can lead, by its wall
    /// clock.
    ReadLeaseWallclock "read.lease_wallclock";
    /// B63: a leader answers reads with what it has applied, not with what is committed.
    ReadMixedCommit "read.mixed_commit";
    /// B60: a question for a read index that was lost is never repeated.
    ReadNoResend "read.no_resend";
    /// B55: a leader is nobody to itself, and may not end leases whose time is up.
    AuthRevokeDenied "auth.revoke_denied";
    /// B65, B66: what roles grant is not known of users that come from a database.
    AuthCacheBoot "auth.cache_boot";
    /// B04: changes of users and roles are in the database before the index of their entry is.
    AuthNoCi "auth.no_ci";
    /// B68: a member that restarts counts changes of users and roles from the beginning.
    AuthRevCheck "auth.rev_check";
    /// B69: what puts within transactions read, and whose lease they use, is not asked.
    AuthNestedTxn "auth.nested_txn";
    /// B69: who may read one key may watch all that follow it.
    AuthOpenRangeWatch "auth.open_range_watch";
    /// B69: everybody is told which keys a lease has.
    AuthTtlKeys "auth.ttl_keys";
    /// B56: members of different versions judge differently whether a lease may expire.
    AuthLeaseVersion "auth.lease_version";
    /// B70: a removal reaches the members in memory, and not those in the database.
    MemberDualStore "member.dual_store";
    /// B75: learners that a snapshot tells of stay with who is forced to go on alone.
    BootFncLeftover "boot.fnc_leftover";
    /// B78: the identities of members and clusters do not depend on the cluster's token.
    BootNoToken "boot.no_token";
    /// B103: what transactions within transactions put is not held against the quota.
    QuotaNested "quota.nested";
    /// B30: a member dies of a watcher of the future when a snapshot comes.
    WatchFuturePanic "watch.future_panic";
    /// B38: a watch may begin with a negative revision.
    WatchNegRev "watch.neg_rev";
    /// Of no entry (etcd #22340): the names of files that a snapshot brings are not durable.
    SnapNoDirsync "snap.no_dirsync";
    /// Of no entry: a member keeps its alarms when a snapshot brings others.
    SnapAlarmsKept "snap.alarms_kept";
    /// The only voter sends entries of a term that is not durable yet.
    RaftUnsavedTerm "raft.unsaved_term";
    /// Of no entry (etcd #22209): a range of keys only leaves out their leases.
    RangeKeysOnlyLease "range.keys_only_lease";
    /// Of no entry (etcd 3.7.0 to 3.7.2): a range that is told in pieces goes on at the wrong key.
    RangeStreamContinuation "range.stream_continuation";
    /// Of no entry: the count of a range ends at its limit.
    RangeCountLimited "range.count_limited";
    /// Of no entry: ranges of a transaction do not see what it has put before them.
    TxnStaleRange "txn.stale_range";
    /// B101: a member dies of a transaction that only reads, and fails.
    TxnRoErrorPanic "txn.ro_error_panic";
    /// B103: transactions that need no space are refused where there is none.
    QuotaBlocksReads "quota.blocks_reads";
    /// Of no entry: the keys of a lease end with it at the leader only.
    LeaseKeysLeft "lease.keys_left";
    /// Of no entry: a lease is renewed though it has expired and is about to be revoked.
    LeaseRenewExpired "lease.renew_expired";
    /// Of no entry: a key that gets another lease ends with the one before as well.
    LeaseNeverDetached "lease.never_detached";
    /// Of no entry: leases that come from a database have no keys.
    LeaseRestoreKeyless "lease.restore_keyless";
    /// Of no entry: a member that restarts forgets what is compacted.
    CompactForgotten "compact.forgotten";
    /// Of no entry: a role that is revoked is still the user's in the database.
    AuthRevokeUnsaved "auth.revoke_unsaved";
    /// Of no entry: the tokens of who gets another password, or is deleted, go on working.
    AuthTokensKept "auth.tokens_kept";
    /// Of no entry (CVE-2026-33413): whoever is known may compact.
    AuthOpenCompaction "auth.open_compaction";
    /// Of no entry: a watcher whose stream is full never gets the event that had no room.
    WatchVictimLost "watch.victim_lost";
    /// Of no entry: events that are read from history lack the previous values.
    WatchHistoryNoPrev "watch.history_no_prev";
    /// Of no entry (etcd 3.7.3): a hash is told with the revision of a later moment.
    HashLateRevision "hash.late_revision";
    /// B86: a snapshot does not know of learners.
    SnapLearnersLost "snap.learners_lost";
    /// Of no entry (etcd 3.7.4): a member whose database is ahead of its log starts all the same.
    BootDatabaseAhead "boot.database_ahead";
    /// B61: a member that believes itself leader answers linearizable reads from local state.
    ReadLocal "read.local";
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Defect {
    type Err = String;

    fn from_str(name: &str) -> Result<Defect, String> {
        let known = Defect::ALL.iter().copied().find(|defect| defect.name() == name);
        known.ok_or_else(|| format!("no defect is called {name}"))
    }
}

/// The defects that a component has, if any; none in a build without the `planted` feature.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Planted(u128);

const _: () = assert!(Defect::ALL.len() <= u128::BITS as usize, "each defect has a bit");

impl Planted {
    /// None.
    pub const NONE: Planted = Planted(0);

    /// Whether this one is among them.
    pub fn is(self, defect: Defect) -> bool {
        cfg!(feature = "planted") && self.names(defect)
    }

    fn names(self, defect: Defect) -> bool {
        self.0 & (1 << defect as u32) != 0
    }
}

impl FromIterator<Defect> for Planted {
    fn from_iter<I: IntoIterator<Item = Defect>>(defects: I) -> Planted {
        Planted(defects.into_iter().fold(0, |all, defect| all | 1 << defect as u32))
    }
}

impl fmt::Display for Planted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = Defect::ALL.iter().filter(|defect| self.names(**defect));
        let names: Vec<&str> = named.map(|defect| defect.name()).collect();
        f.write_str(&names.join(","))
    }
}

impl FromStr for Planted {
    type Err = String;

    fn from_str(names: &str) -> Result<Planted, String> {
        names.split(',').map(str::parse::<Defect>).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_defects_are_named_by_a_list_and_each_is_switched_on() {
        let planted: Planted = "watch.leak,read.local".parse().unwrap();
        assert_eq!(planted.to_string(), "watch.leak,read.local");
        let is_on = |defect| planted.is(defect) == cfg!(feature = "planted");
        assert!(is_on(Defect::WatchLeak) && is_on(Defect::ReadLocal));
        assert!(!planted.is(Defect::ReadKept));
        assert_eq!("read.local,reed".parse::<Planted>(), Err("no defect is called reed".into()));
    }
}
