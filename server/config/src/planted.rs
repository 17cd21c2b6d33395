//! Planted defects: historical bugs of etcd and raft that can be switched on in detcd. They test
//! the harness, which must find each of them.
//!
//! The names always exist so that scenarios and settings can refer to them; a defect can be
//! switched on only in a build with the `planted` feature (`Config::planted`).

use std::fmt;
use std::str::FromStr;

macro_rules! defects {
    ($($(#[$doc:meta])* $defect:ident $name:literal;)*) => {
        /// A planted defect. `Bnn` is its entry in historical-bugs.md, if it has one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Defect { $($(#[$doc])* $defect,)* }

        impl Defect {
            /// All defects.
            pub const ALL: &'static [Defect] = &[$(Defect::$defect,)*];

            /// The switch's name.
            pub const fn name(self) -> &'static str {
                match self { $(Defect::$defect => $name,)* }
            }
        }
    };
}

defects! {
    /// B01: the consistent index is persisted before the entry's changes.
    ApplyCiBeforeData "apply.ci_before_data";
    /// B02: the commit before a defragmentation has an entry's index but not its changes.
    BackendDefragCi "backend.defrag_ci";
    /// B06: a snapshot is recorded in the log before the database covers it.
    SnapRecordBeforeDb "snap.record_before_db";
    /// B07: writes in one commit are reordered.
    BackendBufferDup "backend.buffer_dup";
    /// A stored value keeps its offset when its leaf page is rewritten elsewhere.
    BackendStaleOffset "backend.stale_offset";
    /// A member starts without comparing its database's pages with their checksum.
    BootDamageAccepted "boot.damage_accepted";
    /// A snapshot is sent without comparing the database's pages with their checksums.
    BackupDamageCopied "backup.damage_copied";
    /// B13: members with no waiting client skip a transaction's ranges, and so miss the error that
    /// makes it fail on another member.
    ApplySkipRangeRemote "apply.skip_range_remote";
    /// B17: entries are applied, and clients answered, before the log write is durable.
    WalApplyBeforeFsync "wal.apply_before_fsync";
    /// B18: a follower does not sync what it appends to its log.
    WalSkipFsyncFollower "wal.skip_fsync_follower";
    /// B20: writes to a new log segment are acknowledged before its directory entry is durable.
    WalNoDirsync "wal.no_dirsync";
    /// B21: a log whose tail was torn by a power loss is rejected.
    WalFatalOnHole "wal.fatal_on_hole";
    /// B22: a snapshot is logged before its file exists, and recovery tries no older snapshot.
    SnapOrder "snap.order";
    /// The temporary file of a snapshot transfer that broke off is kept.
    SnapTmpKept "snap.tmp_kept";
    /// A contender wins when its predecessor leaves, though there may be an older one.
    LockSkipsOlder "lock.skips_older";
    /// Observers are told of a new leader, but not of what it proclaims.
    ElectionProclaimUnseen "election.proclaim_unseen";
    /// B26: the temporary file of an interrupted snapshot transfer is used as the database.
    SnapTmpUsed "snap.tmp_used";
    /// B25: the consistent index covers an alarm request that is not in the log yet.
    WalCiAhead "wal.ci_ahead";
    /// B27: votes and acknowledgements are sent before term, vote and entries are durable.
    RaftSendBeforePersist "raft.send_before_persist";
    /// B80: a leader proposes a configuration change before its term has committed anything.
    RaftCcBeforeTermCommit "raft.cc_before_term_commit";
    /// B81: several configuration changes are pending at once.
    RaftMultiPendingCc "raft.multi_pending_cc";
    /// B92: a new leader treats its entries from older terms as committed.
    RaftCommitOldTerm "raft.commit_old_term";
    /// B95: a snapshot that raft rejects as older than the commit index is installed anyway.
    RaftOldSnapshot "raft.old_snapshot";
    /// B94: a member votes for a candidate whose log is behind its own.
    RaftVoteShortLog "raft.vote_short_log";
    /// B93: a follower truncates its log after every append, even a stale one with no conflict.
    RaftTruncateAlways "raft.truncate_always";
    /// B91: an acknowledgement from an earlier term counts for the entry now at its index.
    RaftAsyncAckAba "raft.async_ack_aba";
    /// B89: heartbeats carry a commit index beyond the follower's log.
    RaftCommitPastLast "raft.commit_past_last";
    /// B82: the last entry of a page of committed entries is not applied, if more follow.
    RaftPageSkip "raft.page_skip";
    /// B97: a removed leader still counts itself towards the quorum.
    RaftRemovedLeaderCounts "raft.removed_leader_counts";
    /// B85: a learner campaigns.
    RaftLearnerCampaign "raft.learner_campaign";
    /// B85: a stopping leader transfers leadership to a learner.
    RaftTransferLearner "raft.transfer_learner";
    /// B83: a pre-candidate still recognizes the leader that it is trying to replace.
    RaftPrecandVotes "raft.precand_votes";
    /// B74: a learner with no known progress counts as ready for promotion.
    MemberPromoteUnstarted "member.promote_unstarted";
    /// B71: a promotion is applied to raft but not to the member list.
    MemberPromoteUnlisted "member.promote_unlisted";
    /// B77: a member added at a removed member's address gets the same ID.
    MemberIdReuse "member.id_reuse";
    /// B74: adding a member requires connections to all voters instead of a quorum.
    MemberQuorumMath "member.quorum_math";
    /// B28: after a snapshot install, watchers resume from where they were last synced.
    WatchRestoreMinrev "watch.restore_minrev";
    /// B29: watchers are still considered synced after a snapshot replaces the store.
    WatchRestoreSilent "watch.restore_silent";
    /// B31: a watcher of a future revision gets earlier events once it is synced.
    WatchFutureRev "watch.future_rev";
    /// B31: a snapshot install makes a watcher of a future revision lose its start revision.
    WatchRestoreFutureRev "watch.restore_future_rev";
    /// B32: a requested progress notification overtakes events.
    WatchProgressBypass "watch.progress_bypass";
    /// B33: a watcher that never had an event is never synced, so its stream never has progress.
    WatchProgressStarve "watch.progress_starve";
    /// B34: a watcher skips history that was compacted while its stream was full.
    WatchCompactFullChan "watch.compact_full_chan";
    /// B35: compaction at the revision of a delete removes its tombstone.
    MvccCompactTombstoneEq "mvcc.compact_tombstone_eq";
    /// B36: a restart drops a tombstone if the key's earlier versions were compacted.
    MvccRestoreDropTombstone "mvcc.restore_drop_tombstone";
    /// B42: a restart takes the revision from the newest row, though compaction removed later ones.
    MvccRevFromRows "mvcc.rev_from_rows";
    /// B44: a member that has compacted the revision of a check counts as corrupt.
    HashCompacted "hash.compacted";
    /// B45: the corruption alarm has member ID 0.
    AlarmZeroId "alarm.zero_id";
    /// B46: hashes are served to members of other clusters.
    HashNoClusterId "hash.no_cluster_id";
    /// B47: a member that fails to report its hash counts as checked.
    HashIgnoreErrors "hash.ignore_errors";
    /// A client's snapshot lacks changes that are not written to the database yet.
    BackupStaleSave "backup.stale_save";
    /// A restore ignores the requested revision bump.
    BackupBumpLost "backup.bump_lost";
    /// A restore bumps the revision but does not mark it compacted.
    BackupUnmarked "backup.unmarked";
    /// A restore always uses the default cluster token.
    BackupSameToken "backup.same_token";
    /// A restore drops leases.
    BackupLeasesLost "backup.leases_lost";
    /// A restore drops the keys' history, as if it had been compacted.
    BackupHistoryLost "backup.history_lost";
    /// B40: watchers share the events of a revision regardless of their options.
    WatchSharedEvents "watch.shared_events";
    /// B41: a cancelled watcher is never removed.
    WatchLeak "watch.leak";
    /// B105: a require-leader stream stays open long after its member has lost the leader.
    WatchNoRequireLeader "watch.no_require_leader";
    /// Events are sent although their stream's window is full.
    WatchNoRoom "watch.no_room";
    /// The in-memory raft log is never compacted.
    RaftLogKept "raft.log_kept";
    /// Proposals are accepted however large the apply backlog is.
    RaftNoBacklogLimit "raft.no_backlog_limit";
    /// The number of appends in flight to a peer is effectively unlimited.
    RaftNoInflightLimit "raft.no_inflight_limit";
    /// Obsolete snapshots and log segments are never purged.
    FilesKept "files.kept";
    /// A renewal leaves the lease's old deadline in the expiry queue.
    LeaseQueueGrows "lease.queue_grows";
    /// Reads that their clients have cancelled are not removed.
    ReadKept "read.kept";
    /// The quota is not enforced.
    QuotaIgnored "quota.ignored";
    /// B49: after a pause, a deposed leader has its successor revoke the leases it saw expire.
    LeaseStaleRevoke "lease.stale_revoke";
    /// B51: a deposed leader keeps checkpointing leases.
    LeaseCkptAfterDemote "lease.ckpt_after_demote";
    /// B54: renewals do not wait for previously committed entries to be applied.
    LeaseGrantRace "lease.grant_race";
    /// A leader that was removed from a cluster of two confirms reads alone.
    ReadRemovedLeader "read.removed_leader";
    /// A leader skips the heartbeat round for a follower's read although the two are not a quorum.
    ReadDirectMinority "read.direct_minority";
    /// B58: every read index request has the same ID.
    ReadReuseCtx "read.reuse_ctx";
    /// B58: reads pending at a leader change are served as if the old leader had confirmed them.
    ReadNoLeaderRecheck "read.no_leader_recheck";
    /// B58: reads join a read index request that was sent before they arrived.
    ReadJoinInflightBatch "read.join_inflight_batch";
    /// B59: a leader serves reads before it has committed an entry in its term.
    ReadNoTermCommit "read.no_term_commit";
    /// B62: a leader serves reads without confirming its leadership, and with check-quorum off.
    ReadLeaseNoCheckquorum "read.lease_no_checkquorum";
    /// B62: a leader serves reads under a leader lease that it measures with the wall clock.
    ReadLeaseWallclock "read.lease_wallclock";
    /// B63: a leader uses its applied index, not its commit index, as the read index.
    ReadMixedCommit "read.mixed_commit";
    /// B60: a lost read index request is never retried.
    ReadNoResend "read.no_resend";
    /// B55: the leader revokes expired leases without credentials, and is denied.
    AuthRevokeDenied "auth.revoke_denied";
    /// B65, B66: users loaded from a database have an empty permission cache.
    AuthCacheBoot "auth.cache_boot";
    /// B04: auth changes are persisted without advancing the consistent index.
    AuthNoCi "auth.no_ci";
    /// B68: a restart resets the auth revision.
    AuthRevCheck "auth.rev_check";
    /// An error reaches the client with its text, but with the code `Unknown`.
    ApiLostCode "api.lost_code";
    /// B56: members of different versions disagree on whether an expiry's revoke is permitted.
    AuthLeaseVersion "auth.lease_version";
    /// B70: a member removal is applied in memory but not to the database.
    MemberDualStore "member.dual_store";
    /// B75: `--force-new-cluster` does not remove the learners listed in the snapshot.
    BootFncLeftover "boot.fnc_leftover";
    /// B78: member and cluster IDs do not depend on the cluster token.
    BootNoToken "boot.no_token";
    /// B103: puts in nested transactions do not count against the quota.
    QuotaNested "quota.nested";
    /// B38: a watch may begin with a negative revision.
    WatchNegRev "watch.neg_rev";
    /// A member keeps its own alarms instead of those of an installed snapshot.
    SnapAlarmsKept "snap.alarms_kept";
    /// A keys-only range omits the keys' leases (etcd #22209).
    RangeKeysOnlyLease "range.keys_only_lease";
    /// A streamed range resumes at the wrong key (etcd 3.7.0 to 3.7.2).
    RangeStreamContinuation "range.stream_continuation";
    /// A range's count is capped at its limit.
    RangeCountLimited "range.count_limited";
    /// Ranges in a transaction do not see its earlier puts.
    TxnStaleRange "txn.stale_range";
    /// B103: transactions that need no space are rejected when the quota is exhausted.
    QuotaBlocksReads "quota.blocks_reads";
    /// A revoked lease's keys are deleted only on the leader.
    LeaseKeysLeft "lease.keys_left";
    /// A lease is renewed although it has expired and is about to be revoked.
    LeaseRenewExpired "lease.renew_expired";
    /// A key that moves to another lease also stays attached to the old one.
    LeaseNeverDetached "lease.never_detached";
    /// The IDs that a process chooses do not depend on when it started.
    LeaseIdsRepeat "lease.ids_repeat";
    /// Leases loaded from a database have no keys attached.
    LeaseRestoreKeyless "lease.restore_keyless";
    /// A restart loses the compacted revision.
    CompactForgotten "compact.forgotten";
    /// Revoking a role from a user is not persisted.
    AuthRevokeUnsaved "auth.revoke_unsaved";
    /// A user's tokens stay valid after a password change or the user's deletion.
    AuthTokensKept "auth.tokens_kept";
    /// A watcher whose stream is full loses the event that did not fit.
    WatchVictimLost "watch.victim_lost";
    /// Events read from history lack their previous values.
    WatchHistoryNoPrev "watch.history_no_prev";
    /// A hash is reported with a later revision than the one hashed (etcd 3.7.3).
    HashLateRevision "hash.late_revision";
    /// B86: a snapshot omits learners.
    SnapLearnersLost "snap.learners_lost";
    /// A member starts although its database is ahead of its log (etcd 3.7.4).
    BootDatabaseAhead "boot.database_ahead";
    /// `etcd_server_has_leader` is set by the first leader, and never cleared.
    MetricsStaleLeader "metrics.stale_leader";
    /// The linearizable reads of `/health` and `/readyz` are local.
    HealthLocalRead "health.local_read";
    /// B61: a member that believes itself leader answers linearizable reads from local state.
    ReadLocal "read.local";
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A name that is not a defect's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no defect is called {0}: `detsim list` shows the names")]
pub struct UnknownDefect(String);

impl FromStr for Defect {
    type Err = UnknownDefect;

    fn from_str(name: &str) -> Result<Defect, UnknownDefect> {
        let known = Defect::ALL.iter().copied().find(|defect| defect.name() == name);
        known.ok_or_else(|| UnknownDefect(name.to_owned()))
    }
}

/// Whether this build can plant defects.
pub const IS_BUILT_IN: bool = cfg!(feature = "planted");

/// The length of the bit set of defects.
const WORDS: usize = if IS_BUILT_IN { Defect::ALL.len().div_ceil(64) } else { 0 };

/// The defects that a component has, if any. Without the `planted` feature it has none, and no
/// size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Planted([u64; WORDS]);

const _: () = assert!(IS_BUILT_IN || size_of::<(Planted, Stash<u64>)>() == 0);

impl Planted {
    /// No defects.
    pub const NONE: Planted = Planted([0; WORDS]);

    /// Whether a defect is enabled.
    #[inline]
    pub fn is(self, defect: Defect) -> bool {
        let bit = defect as usize;
        IS_BUILT_IN && self.0[bit / 64] & (1 << (bit % 64)) != 0
    }
}

/// Without the `planted` feature this drops the defects. A caller that must not ignore them checks
/// `IS_BUILT_IN`.
impl FromIterator<Defect> for Planted {
    fn from_iter<I: IntoIterator<Item = Defect>>(defects: I) -> Planted {
        let mut planted = Planted::NONE;
        for bit in defects.into_iter().map(|defect| defect as usize) {
            if let Some(word) = planted.0.get_mut(bit / 64) {
                *word |= 1 << (bit % 64);
            }
        }
        planted
    }
}

/// Parses names that are separated by commas.
impl FromStr for Planted {
    type Err = UnknownDefect;

    fn from_str(names: &str) -> Result<Planted, UnknownDefect> {
        names.split(',').map(str::parse::<Defect>).collect()
    }
}

/// State that only a planted defect keeps. Without the `planted` feature it has no size, and always
/// reads as the default.
#[derive(Clone, Debug)]
pub struct Stash<T>([T; IS_BUILT_IN as usize]);

impl<T: Default> Default for Stash<T> {
    fn default() -> Stash<T> {
        Stash(std::array::from_fn(|_| T::default()))
    }
}

impl<T: Default> Stash<T> {
    /// Changes the state, if this build keeps it.
    pub fn update(&mut self, change: impl FnOnce(&mut T)) {
        if let Some(state) = self.0.first_mut() {
            change(state);
        }
    }

    /// Takes the state, and leaves the default.
    pub fn take(&mut self) -> T {
        self.0.first_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Reads the state. A build that does not keep it returns the default of the result.
    pub fn read<R: Default>(&self, read: impl FnOnce(&T) -> R) -> R {
        self.0.first().map(read).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_defects_are_named_by_a_list_and_each_is_switched_on() {
        let planted: Planted = "watch.leak,read.local".parse().unwrap();
        let on: Vec<_> = Defect::ALL.iter().copied().filter(|defect| planted.is(*defect)).collect();
        let named = [Defect::WatchLeak, Defect::ReadLocal];
        assert_eq!(on, if IS_BUILT_IN { &named[..] } else { &[] });
        let unknown = "read.local,reed".parse::<Planted>().unwrap_err();
        assert_eq!(unknown.to_string(), "no defect is called reed: `detsim list` shows the names");
    }
}
