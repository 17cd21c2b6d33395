//! Raft's status and the replication progress of each member.

use raft::ProgressState;

use super::{Consensus, RaftView};
use crate::id::MemberId;

/// A member's replication progress, as seen by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftProgress {
    /// The member.
    pub member: MemberId,
    /// The highest index known to match the leader's log.
    pub matched: u64,
    /// The index of the next entry to send.
    pub next: u64,
    /// etcd's name for the progress state.
    pub state: &'static str,
}

/// Raft's status, as etcd reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    /// The member's own view.
    pub view: RaftView,
    /// The progress of all members; empty on a non-leader.
    pub progress: Vec<RaftProgress>,
    /// The target of the leadership transfer in progress.
    pub transferee: Option<MemberId>,
}

impl Consensus {
    pub fn status(&self) -> RaftStatus {
        let raft = &self.node.raft;
        let progress = raft.prs().iter().map(|(member, progress)| RaftProgress {
            member: MemberId(*member),
            matched: progress.matched,
            next: progress.next_idx,
            state: match progress.state {
                ProgressState::Probe => "StateProbe",
                ProgressState::Replicate => "StateReplicate",
                ProgressState::Snapshot => "StateSnapshot",
            },
        });
        let mut progress: Vec<RaftProgress> =
            if self.is_leader() { progress.collect() } else { Vec::new() };
        progress.sort_by_key(|progress| progress.member);
        let transferee = raft.lead_transferee.map(MemberId);
        RaftStatus { view: self.view(), progress, transferee }
    }
}
