//! The raft side of snapshots: a received snapshot replaces the log, and a peer that needs
//! compacted entries is sent one.
//!
//! raft-rs asks for a snapshot while sending, and continues if none is available. So the log
//! records which peer needs one, and the member pins the database and offers its mark here.

use raft::eraftpb::MessageType;
use raft::{Ready, SnapshotStatus};

use super::convert::to_raft_snapshot;
use super::{Consensus, Refusal};
use crate::id::MemberId;
use crate::member::io::Outputs;
use crate::member::raft::raftlog::RaftLog;
use crate::message::{RaftMessage, SnapshotMark};
use crate::planted::Defect;
use crate::proto::raftpb;
use crate::storage::log::LogWrite;
use crate::time::Monotonic;

impl Consensus {
    /// The snapshot that was stepped, if raft has accepted it.
    pub fn take_accepted(&mut self) -> Option<SnapshotMark> {
        self.accepted.take()
    }

    /// Steps a snapshot message whose database has arrived. The outcome shows after the next
    /// `pump`. Raft ignores a snapshot older than the local commit index.
    pub fn step_snapshot(&mut self, message: RaftMessage) -> Result<(), Refusal> {
        if message.0.msg_type != MessageType::MsgSnapshot {
            return Err(Refusal::Malformed("a database comes with a snapshot"));
        }
        self.step(message)
    }

    /// Whether a snapshot is being written to disk. A snapshot that arrives meanwhile is dropped.
    pub fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// Replaces the log with a ready's snapshot, and drops the entries waiting to be applied.
    pub(super) fn stage_install(
        &mut self,
        ready: &Ready,
        now: Monotonic,
        out: &mut Outputs,
    ) -> SnapshotMark {
        assert!(self.installing.is_none(), "one snapshot is installed at a time");
        let mark = RaftMessage::mark_of(ready.snapshot());
        self.node.mut_store().install(mark.index, mark.term);
        self.to_apply.clear();
        self.installing = Some(mark.index);
        // This write counts as part of the previous ready. Raft must not take this ready for
        // durable until its hard state, which the next write stores, is durable too.
        let before = ready.number() - 1;
        self.stage(before, LogWrite::Snapshot(Box::new(mark.clone())), Vec::new(), now, out);
        mark
    }

    /// A snapshot counts as applied for raft once it is durable.
    pub(super) fn finish_install(&mut self) {
        let persisted = self.node.raft.raft_log.persisted;
        if let Some(index) = self.installing.take_if(|index| *index <= persisted) {
            self.node.advance_apply_to(index);
        }
    }

    /// Discards applied entries up to `index`. Returns the last discarded index, or `None` if there
    /// was nothing to discard.
    pub fn compact_log(&mut self, index: u64) -> Option<u64> {
        let index = index.min(self.node.raft.raft_log.applied);
        assert!(index <= self.node.store().hard_state().commit, "applied entries are committed");
        let has_discarded = self.node.mut_store().compact(index);
        has_discarded.then(|| self.log().base())
    }

    /// The entries in memory.
    pub fn log(&self) -> &RaftLog {
        self.node.store()
    }

    /// Peers that need a snapshot and got none since the last call.
    pub fn take_snapshot_requests(&self) -> impl Iterator<Item = MemberId> + use<> {
        self.node.store().take_requested().into_iter().map(MemberId)
    }

    /// Offers raft a snapshot for a peer. Returns false if the snapshot is of no use to the peer.
    pub fn offer_snapshot(&mut self, to: MemberId, mark: &SnapshotMark) -> bool {
        let is_complete = mark.index > 0 && mark.conf_state.is_some();
        let is_peer = self.is_leader() && self.node.raft.prs().get(to.0).is_some();
        // After a snapshot below the log's base, the peer would still need compacted entries.
        if !is_complete || !is_peer || mark.index < self.node.store().base() {
            return false;
        }
        self.node.store().offer(to.0, to_raft_snapshot(mark));
        self.node.raft.send_append(to.0);
        true
    }

    /// Withdraws an offer that raft has not taken.
    pub fn withdraw_snapshot(&mut self, to: MemberId) {
        self.node.store().withdraw(to.0);
    }

    /// Messages with snapshots, which are sent together with a database.
    pub fn take_snapshot_messages(&mut self) -> Vec<(MemberId, RaftMessage)> {
        std::mem::take(&mut self.snapshots)
    }

    /// Tells raft whether a snapshot was delivered.
    pub fn report_snapshot(&mut self, peer: MemberId, status: SnapshotStatus) {
        self.node.report_snapshot(peer.0, status);
    }

    /// The raft configuration in its stored form.
    pub fn conf_state(&self) -> raftpb::ConfState {
        let ids = |members: Vec<MemberId>| members.into_iter().map(|id| id.0).collect();
        let loses_learners = self.defect.is(Defect::SnapLearnersLost);
        raftpb::ConfState {
            voters: ids(self.voters()),
            learners: if loses_learners { Vec::new() } else { ids(self.learners()) },
            auto_leave: Some(false),
            ..raftpb::ConfState::default()
        }
    }
}
