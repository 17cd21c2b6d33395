//! Raft snapshots: taking them, sending them to lagging peers, and installing received ones
//! (contract-cluster.md, sections 4.5 and 5.7).
//!
//! A *mark* is a snapshot's position in the log: its index, term and raft configuration. A *pin* is
//! a read transaction on the database, which keeps one state readable while it is being sent.
//!
//! When raft needs a snapshot for a peer, the member pins the database, and *offers* raft the mark
//! of the pinned state. Raft then produces a snapshot message, which the driver sends together with
//! that state. The pin is released when the transfer ends or times out.
//!
//! The log is compacted only up to an index that is durable in the database, and not while a peer
//! is being sent a snapshot. etcd limits only the number of its entries, and detcd also their size
//! (`log_bytes_max`). At most one install runs at a time, and none while the database is
//! being defragmented.

use std::collections::BTreeSet;
use std::time::Duration;

use litemap::LiteMap;
use raft::SnapshotStatus;

use super::Server;
use crate::config::CompatVersion;
use crate::id::MemberId;
use crate::member::io::{Note, Output, Outputs};
use crate::member::raft::consensus::Consensus;
use crate::membership::{Membership, check_downgrade};
use crate::message::{RaftMessage, SnapshotMark};
use crate::planted::Defect;
use crate::proto::raftpb::ConfState;
use crate::report::{Level, LogLine};
use crate::state::{Proposal, Recovered};
use crate::storage::database::{PinId, SnapshotTask};
use crate::storage::snap::MembersImage;
use crate::time::{Monotonic, Now};
use crate::version::Version;

/// Entries applied between compactions of the in-memory log, since etcd 3.6: its
/// `memorySnapshotCount`.
const COMPACT_AFTER: u64 = 100;
/// The size of the entries that are kept for slow followers, for every 5,000 of them that
/// `--snapshot-catchup-entries` allows. So entries of up to 13 kB are kept as in etcd.
const CATCHUP_BYTES: u64 = 64 << 20;
/// How many times as large the log may grow while it is retained for a peer that gets a snapshot.
const HELD_FACTOR: u64 = 16;
/// How long the log is retained after a snapshot was delivered, so that the peer can catch up:
/// etcd's `releaseDelayAfterSnapshot`.
const HOLD_AFTER_SEND: Duration = Duration::from_secs(30);
/// How long the database stays pinned while raft has not sent the offered snapshot. This limit and
/// the next are chosen margins: they only keep a lost transfer from holding the log forever.
const OFFER_LIMIT: Duration = Duration::from_secs(30);
/// How long the transfer of a snapshot may take.
const SEND_LIMIT: Duration = Duration::from_secs(600);

/// A database pin for a peer.
#[derive(Debug)]
struct Pin {
    to: MemberId,
    /// Whether raft has produced the snapshot message, so that the transfer has begun.
    is_sent: bool,
    /// When the pin is released at the latest.
    until: Monotonic,
    /// The membership in the pinned state. A receiver may prefer it to the database's.
    membership: Membership,
}

/// A snapshot being saved.
#[derive(Debug)]
struct Saving {
    mark: SnapshotMark,
    /// The members at the mark; handed to the driver once the database covers the index.
    members: Option<MembersImage>,
}

/// The member's snapshots.
#[derive(Debug, Default)]
pub struct Snapshots {
    /// The index of the last snapshot on disk.
    pub saved: u64,
    saving: Option<Saving>,
    /// Take a snapshot as soon as any entry has been applied since the last one.
    is_forced: bool,
    pins: LiteMap<PinId, Pin>,
    /// How many pins have been taken, for peers and for clients. This is also the last pin's ID.
    pub pin_count: u64,
    /// The log is not compacted before this time, so that a peer can catch up from its snapshot.
    hold_until: Option<Monotonic>,
    /// The applied index at the last attempt to compact the log.
    compacted_at: u64,
    /// `RaftLog::appended_bytes` when the last snapshot was begun.
    appended_at_save: u64,
    last_members: Option<CachedMembers>,
}

/// An encoded membership, with the values that it was encoded from.
#[derive(Debug)]
struct CachedMembers {
    conf_state: Option<ConfState>,
    membership: Membership,
    image: MembersImage,
}

impl Snapshots {
    /// The members as of `mark`. They rarely change between snapshots, and are slow to encode.
    fn members_at(&mut self, mark: &SnapshotMark, membership: &Membership) -> MembersImage {
        self.last_members
            .take_if(|last| last.conf_state != mark.conf_state || last.membership != *membership);
        let cached = self.last_members.get_or_insert_with(|| CachedMembers {
            conf_state: mark.conf_state.clone(),
            membership: membership.clone(),
            image: MembersImage::at(mark, membership),
        });
        cached.image.clone()
    }

    /// `saved` is the index of the snapshot that the log follows at startup.
    pub fn new(saved: u64) -> Snapshots {
        Snapshots { saved, compacted_at: saved, ..Snapshots::default() }
    }

    /// How many pins wait for raft to send their snapshot.
    pub fn offers(&self) -> usize {
        self.pins.values().filter(|pin| !pin.is_sent).count()
    }

    /// Whether log compaction is suspended for a peer.
    pub fn holds_log(&self, now: Monotonic) -> bool {
        !self.pins.is_empty() || self.hold_until.is_some_and(|until| now < until)
    }

    /// The highest etcd version required by an in-memory entry after the last snapshot.
    pub fn log_version(&self, consensus: &Consensus) -> Option<Version> {
        let entries = consensus.log().after(self.saved);
        entries.filter_map(Proposal::min_version).max()
    }
}

impl Server {
    /// Takes a snapshot if enough entries were applied since the last one, and compacts the log.
    pub(super) fn snapshot_and_compact(&mut self, now: Now, out: &mut Outputs) {
        // After a restart or an install, the database may be ahead of the applied index. A snapshot
        // would then pair that index with the membership of a later one.
        let is_replaying = self.applied.index() < self.persistence.consistent_index();
        let unsaved = self.applied.index().saturating_sub(self.snapshots.saved);
        // A restart loads all entries after the last snapshot, so their size is limited too.
        let unsaved_bytes = self.consensus.log().appended_bytes() - self.snapshots.appended_at_save;
        let is_due = self.snapshots.is_forced || unsaved_bytes > self.log_bytes_max();
        let is_enough = unsaved > self.config.snapshot_count || (is_due && unsaved > 0);
        if is_enough && !is_replaying && self.snapshots.saving.is_none() {
            self.begin_saving(out);
        }
        self.save_covered(out);
        let uncompacted = self.applied.index().saturating_sub(self.snapshots.compacted_at);
        if self.config.compat >= CompatVersion::V3_6 && uncompacted > COMPACT_AFTER {
            self.compact_log(self.applied.index(), now, out);
        }
    }

    /// The size of the entries between two snapshots, and of those that are kept before one.
    fn log_bytes_max(&self) -> u64 {
        CATCHUP_BYTES.saturating_mul(self.config.snapshot_catchup_entries.div_ceil(5_000).max(1))
    }

    /// Forces a snapshot after the cluster version was lowered, so that the older binary replays no
    /// entry that it does not understand.
    pub(super) fn force_snapshot(&mut self, from: &Version, to: &Version, out: &mut Outputs) {
        if self.config.compat < CompatVersion::V3_6 {
            return;
        }
        let line = LogLine::info("Cluster version downgrade detected, forcing snapshot")
            .with("prev-cluster-version", from)
            .with("new-cluster-version", to);
        out.log(line);
        self.snapshots.is_forced = true;
    }

    fn begin_saving(&mut self, out: &mut Outputs) {
        let mut line = LogLine::info("triggering snapshot")
            .with("local-member-id", self.id())
            .with("local-member-applied-index", self.applied.index())
            .with("local-member-snapshot-index", self.snapshots.saved)
            .with("local-member-snapshot-count", self.config.snapshot_count);
        if self.config.compat >= CompatVersion::V3_6 {
            line = line.with("snapshot-forced", self.snapshots.is_forced);
        }
        self.snapshots.is_forced = false;
        self.snapshots.appended_at_save = self.consensus.log().appended_bytes();
        out.log(line);
        let conf_state = Some(self.consensus.conf_state());
        let mark =
            SnapshotMark { index: self.applied.index(), term: self.applied.term(), conf_state };
        assert!(mark.index > self.snapshots.saved, "a snapshot is newer than the last one");
        assert!(mark.index <= self.consensus.commit(), "a snapshot holds only committed entries");
        let members = Some(self.snapshots.members_at(&mark, &self.state.membership));
        self.snapshots.saving = Some(Saving { mark, members });
        if !self.config.planted.is(Defect::SnapRecordBeforeDb) {
            self.persistence.write_changes(&self.consensus, out);
        }
    }

    /// Asks the driver to save the pending snapshot once the database covers it.
    fn save_covered(&mut self, out: &mut Outputs) {
        // Planted defect: the snapshot is saved before the database is durable.
        let durable = if self.config.planted.is(Defect::SnapRecordBeforeDb) {
            self.applied.index()
        } else {
            self.persistence.durable_index()
        };
        if let Some(saving) = &mut self.snapshots.saving
            && saving.mark.index <= durable
            && let Some(members) = saving.members.take()
        {
            let mark = Box::new(saving.mark.clone());
            out.push(Output::Snapshot(SnapshotTask::Save { mark, members }));
        }
    }

    /// Compacts the log after a snapshot was saved.
    pub(super) fn snapshot_saved(&mut self, mark: &SnapshotMark, now: Now, out: &mut Outputs) {
        // An install since then has made this snapshot obsolete.
        if self.snapshots.saving.as_ref().is_none_or(|saving| saving.mark != *mark) {
            return;
        }
        self.snapshots.saving = None;
        let defect = self.config.planted;
        // Two planted defects break the invariant that is asserted here.
        let is_early = defect.is(Defect::SnapRecordBeforeDb) || defect.is(Defect::RaftOldSnapshot);
        let is_covered = mark.index <= self.persistence.durable_index();
        assert!(is_covered || is_early, "the database covers a saved snapshot");
        self.snapshots.saved = self.snapshots.saved.max(mark.index);
        let text = match self.config.compat {
            CompatVersion::V3_5 => "saved snapshot",
            _ => "saved snapshot to disk",
        };
        out.log(LogLine::info(text).with("snapshot-index", mark.index));
        self.compact_log(mark.index, now, out);
    }

    /// Compacts the log up to `index`, less the entries kept for slow followers.
    fn compact_log(&mut self, index: u64, now: Now, out: &mut Outputs) {
        // A skipped attempt counts too, so that it is not repeated and logged at every step.
        self.snapshots.compacted_at = self.applied.index();
        let bytes_max = self.log_bytes_max();
        if self.snapshots.holds_log(now.monotonic)
            && self.consensus.log().bytes() <= bytes_max.saturating_mul(HELD_FACTOR)
        {
            return out.log(LogLine::info("skip compaction since there is an inflight snapshot"));
        }
        // Planted defect: the log is never compacted.
        if self.config.planted.is(Defect::RaftLogKept) {
            return;
        }
        // After a crash, the member replays the entries that are not durable in its database.
        let covered = index.min(self.persistence.durable_index());
        let kept = self.config.snapshot_catchup_entries;
        // As in etcd, the first entry is discarded even if the log is shorter than `kept`.
        let by_count = covered.saturating_sub(kept).max(1);
        let by_size = self.consensus.log().base_for(covered, bytes_max);
        if let Some(index) = self.consensus.compact_log(by_count.max(by_size)) {
            let level = match self.config.compat {
                CompatVersion::V3_5 => Level::Info,
                _ => Level::Debug,
            };
            out.log(LogLine::new(level, "compacted Raft logs").with("compact-index", index));
        }
    }

    /// Pins the database for peers that need a snapshot, and sends raft's snapshot messages.
    pub(super) fn send_snapshots(&mut self, now: Now, out: &mut Outputs) {
        for to in self.consensus.take_snapshot_requests() {
            if self.snapshots.pins.values().all(|pin| pin.to != to) {
                self.pin_for_peer(to, now, out);
            }
        }
        for (to, mut message) in self.consensus.take_snapshot_messages() {
            let Some((&id, pin)) = self.snapshots.pins.iter_mut().find(|(_, pin)| pin.to == to)
            else {
                // The pin has timed out since raft took the offer.
                self.consensus.report_snapshot(to, SnapshotStatus::Failure);
                continue;
            };
            pin.is_sent = true;
            pin.until = now.monotonic.after(SEND_LIMIT);
            if let Some(mark) = message.snapshot() {
                let membership = pin.membership.clone();
                let members = self.snapshots.members_at(&mark, &membership);
                message.set_v2_store(members.to_json());
            }
            out.push(self.transfer_line("sending merged snapshot", to));
            out.push(Output::Snapshot(SnapshotTask::Send { to, message, pin: id }));
        }
    }

    fn transfer_line(&self, text: &str, to: MemberId) -> Output {
        Output::LogLine(LogLine::info(text).with("from", self.id()).with("to", to))
    }

    fn pin_for_peer(&mut self, to: MemberId, now: Now, out: &mut Outputs) {
        let id = self.pin_applied(out);
        let until = now.monotonic.after(OFFER_LIMIT);
        let membership = self.state.membership.clone();
        self.snapshots.pins.insert(id, Pin { to, is_sent: false, until, membership });
    }

    /// Pins the database with everything applied so far.
    pub(super) fn pin_applied(&mut self, out: &mut Outputs) -> PinId {
        self.persistence.write_changes(&self.consensus, out);
        self.pin_written(out)
    }

    /// Pins the database as of the writes already issued.
    pub(super) fn pin_written(&mut self, out: &mut Outputs) -> PinId {
        self.snapshots.pin_count += 1;
        let id = PinId(self.snapshots.pin_count);
        out.push(Output::Snapshot(SnapshotTask::Pin(id)));
        id
    }

    /// Offers raft the mark of a pinned database. A pin that is not in `pins` has timed out, or
    /// belongs to a client's snapshot stream.
    pub(super) fn snapshot_pinned(&mut self, id: PinId, mark: &SnapshotMark, out: &mut Outputs) {
        let Some(pin) = self.snapshots.pins.get(&id) else { return };
        if !self.consensus.offer_snapshot(pin.to, mark) {
            self.unpin(id, out);
        }
    }

    fn unpin(&mut self, id: PinId, out: &mut Outputs) {
        let pin = self.snapshots.pins.remove(&id).expect("a pin is released once");
        self.consensus.withdraw_snapshot(pin.to);
        out.push(Output::Snapshot(SnapshotTask::Unpin(id)));
    }

    /// Handles the outcome of sending a snapshot.
    pub(super) fn snapshot_status(
        &mut self,
        peer: MemberId,
        delivered: bool,
        now: Now,
        out: &mut Outputs,
    ) {
        let sent = self.snapshots.pins.iter().find(|(_, pin)| pin.to == peer && pin.is_sent);
        if let Some((&id, _)) = sent {
            self.unpin(id, out);
            if delivered {
                out.push(self.transfer_line("sent merged snapshot", peer));
                self.snapshots.hold_until = Some(now.monotonic.after(HOLD_AFTER_SEND));
            }
        }
        let status = if delivered { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.consensus.report_snapshot(peer, status);
    }

    /// Releases pins that have timed out.
    pub(super) fn snapshot_timers(&mut self, now: Now, out: &mut Outputs) {
        let late = self.snapshots.pins.iter().filter(|(_, pin)| now.monotonic >= pin.until);
        let late: Vec<PinId> = late.map(|(id, _)| *id).collect();
        for id in late {
            let Pin { to, is_sent, .. } = self.snapshots.pins[&id];
            self.unpin(id, out);
            if is_sent {
                self.consensus.report_snapshot(to, SnapshotStatus::Failure);
            }
        }
    }

    /// Handles a peer's snapshot and its database.
    pub(super) fn snapshot_arrived(
        &mut self,
        from: MemberId,
        message: RaftMessage,
        recovered: Recovered,
        now: Now,
        out: &mut Outputs,
    ) {
        // The message comes from the network, so it may lack a snapshot. It is dropped then.
        let Some(snapshot) = message.snapshot() else { return };
        let is_busy = self.consensus.is_installing() || self.maintenance.tasks.is_defragmenting();
        let is_foreign = message.to() != self.id() || self.state.membership.is_removed(from);
        // Like any raft message, a snapshot may be dropped. The leader sends another one when it
        // finds that this member is still behind.
        if is_busy || is_foreign {
            return;
        }
        // Raft answers a snapshot below the commit index and discards it, so its database is not
        // checked.
        let is_old = snapshot.index < self.consensus.commit();
        // Planted defect: the member installs such a snapshot anyway.
        let installs_old = is_old && self.config.planted.is(Defect::RaftOldSnapshot);
        // The database records its own index, which may be later than the snapshot's but not
        // earlier.
        if (!is_old || installs_old) && recovered.mark.index < snapshot.index {
            let text = "database snapshot is older than its message";
            return out.log(
                LogLine::error(text)
                    .with("consistent-index", recovered.mark.index)
                    .with("snapshot-index", snapshot.index),
            );
        }
        if let Err(refusal) = self.consensus.step_snapshot(message) {
            return self.message_refused(from, refusal, out);
        }
        // Whether raft has accepted the snapshot shows only in its next `Ready`.
        self.pump(now, out);
        if let Some(mark) = self.consensus.take_accepted() {
            assert!(mark.index >= self.applied.index(), "an install undoes no applied entry");
            assert!(recovered.mark.index >= mark.index, "a snapshot's database covers its index");
            self.install(&mark, recovered, now, out);
        } else if installs_old {
            self.install_old(&snapshot, recovered, now, out);
        }
    }

    /// Planted defect: installs an outdated snapshot, which rolls back the state but not the log.
    fn install_old(
        &mut self,
        mark: &SnapshotMark,
        recovered: Recovered,
        now: Now,
        out: &mut Outputs,
    ) {
        let reached = self.applied;
        self.install(mark, recovered, now, out);
        self.applied = reached;
    }

    /// Replaces the member's state with the leader's.
    fn install(
        &mut self,
        mark: &SnapshotMark,
        mut recovered: Recovered,
        now: Now,
        out: &mut Outputs,
    ) {
        let saved = self.snapshots.saved;
        let applied = self.applied.index();
        let log_line = |text: &str| {
            LogLine::info(text)
                .with("current-snapshot-index", saved)
                .with("current-applied-index", applied)
                .with("incoming-leader-snapshot-index", mark.index)
                .with("incoming-leader-snapshot-term", mark.term)
        };
        out.log(LogLine::info("applied incoming Raft snapshot").with("snapshot-index", mark.index));
        out.log(log_line("applying snapshot"));
        out.log(
            LogLine::info("restored mvcc store").with("consistent-index", recovered.mark.index),
        );
        self.persistence.replaced(&recovered.mark, recovered.size);
        self.applied.skip_to(mark);
        self.abandon_large_entry();
        self.snapshots.saving = None;
        // Tokens may have been invalidated by the entries that this member skipped.
        self.logins.log_out_all();
        // Planted defect: the member keeps its own alarms instead of the snapshot's.
        if self.config.planted.is(Defect::SnapAlarmsKept) {
            recovered.state.alarms = self.state.alarms.clone();
        }
        self.adopt(recovered, now, out);
        out.log(log_line("applied snapshot"));
        self.snapshots.saved = mark.index;
        self.snapshots.compacted_at = mark.index;
        let actions = self.waiting.reads.applied(self.applied.index(), now.monotonic);
        self.perform_read_actions(actions, now, out);
    }

    /// Adopts the state loaded from a database, at startup or from a snapshot. The state is
    /// replaced first. Then the parts that derive data from it follow, and waiting clients come
    /// last.
    pub(super) fn adopt(&mut self, recovered: Recovered, now: Now, out: &mut Outputs) {
        out.extend_lines(recovered.lines(self.identity));
        let before = std::mem::replace(&mut self.state, recovered.state);
        // The metrics count from the start of the process, so they outlive the store.
        self.state.store.counts = before.store.counts.clone();
        self.state.start_recording();
        self.begin_removal();
        if let Some(version) = self.state.membership.cluster_version()
            && let Err(stop) = check_downgrade(self.config.compat, version)
        {
            self.shutdown.stop(stop);
        }
        let term = self.persistence.consistent_term();
        let membership = &self.state.membership;
        self.cluster.storage.adopt(recovered.storage_version, term, &self.facts(now), membership);
        self.cluster.peers.adopt(self.id(), &before.membership, membership, out);
        if recovered.mark.index > 0 {
            self.note_loaded(&recovered.mark, out);
        }
        for view in self.retained.take_all() {
            out.push(Output::Work(self.waiting.work.discard(view, ())));
        }
        self.hub.resync_all(&self.state.store, now.monotonic);
        // Apply changed passwords and permissions before anything is sent from the new state.
        for user in self.state.auth.passwords_changed_since(&before.auth) {
            self.logins.log_out(&user, self.state.auth.revision());
        }
        self.reauthorize_streams(out);
        self.contenders_recheck(now, out);
        self.observers_resync(now, out);
        let actions = self.maintenance.removal.adopt(&self.state.store, now.monotonic, out);
        self.perform_all(actions, now, out);
    }

    /// Reports the state that was loaded at `mark`. If raft's voters or learners differ from the
    /// ones that the database records, the next database write stores raft's.
    fn note_loaded(&mut self, mark: &SnapshotMark, out: &mut Outputs) {
        let SnapshotMark { index, term, .. } = *mark;
        let revision = self.state.store.revision();
        let digest = self.state.digest();
        let voters = self.consensus.voters();
        let learners = self.consensus.learners();
        let differ = |stored: &[u64], ids: &[MemberId]| {
            BTreeSet::from_iter(stored) != ids.iter().map(|id| &id.0).collect()
        };
        let is_outdated = |stored: &ConfState| {
            differ(&stored.voters, &voters) || differ(&stored.learners, &learners)
        };
        if mark.conf_state.as_ref().is_none_or(is_outdated) {
            self.persistence.record_conf_state();
        }
        out.push(Output::Note(Note::Loaded { index, term, revision, digest, voters, learners }));
    }
}
