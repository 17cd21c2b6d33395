//! Planted raft defects. raft-rs is unmodified, so they work from outside, by altering its incoming
//! messages and its state.

use raft::eraftpb::{Entry, Message, MessageType};
use raft::{CAMPAIGN_ELECTION, CAMPAIGN_PRE_ELECTION, StateRole};

use super::Consensus;
use crate::planted::Defect;

impl Consensus {
    /// Whether a leader answers reads without asking a quorum whether it still leads.
    pub(super) fn confirms_alone(&self) -> bool {
        let is_settled = || self.node.raft.commit_to_current_term();
        (self.defect.is(Defect::ReadLeaseNoCheckquorum) && is_settled())
            || (self.defect.is(Defect::ReadNoTermCommit) && !is_settled())
    }

    /// Alters raft's state before its readies are taken.
    pub(super) fn tamper(&mut self) {
        if self.defect.is(Defect::RaftCommitOldTerm) {
            self.commit_old_term();
        }
        if self.defect.is(Defect::ReadMixedCommit) {
            self.read_what_is_applied();
        }
    }

    /// A new leader commits its entries of older terms as if the votes had acknowledged them.
    fn commit_old_term(&mut self) {
        let raft = &mut self.node.raft;
        if raft.state == StateRole::Leader && !raft.commit_to_current_term() {
            let term = raft.term;
            let log = &mut raft.raft_log;
            let is_old = |index: &u64| log.term(*index).is_ok_and(|entry_term| entry_term < term);
            let old = (log.committed..=log.last_index()).take_while(is_old).last();
            if let Some(index) = old {
                log.commit_to(index);
            }
        }
    }

    /// Makes raft misinterpret an incoming message.
    pub(super) fn misinterpret(&mut self, message: &mut Message) {
        let raft = &mut self.node.raft;
        match message.msg_type {
            // Every candidate's log looks up to date, so a candidate that lacks entries gets votes.
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
                if self.defect.is(Defect::RaftVoteShortLog) =>
            {
                message.log_term = u64::MAX;
            }
            // An acknowledgement from an earlier term counts for the entry now at its index.
            MessageType::MsgAppendResponse
                if self.defect.is(Defect::RaftAsyncAckAba)
                    && raft.state == StateRole::Leader
                    && message.term < raft.term
                    && message.index <= raft.raft_log.last_index() =>
            {
                message.term = raft.term;
            }
            // An append whose entries the log already holds still truncates the log after them.
            MessageType::MsgAppend
                if self.defect.is(Defect::RaftTruncateAlways) && message.term == raft.term =>
            {
                let log = &mut raft.raft_log;
                let is_held = log.match_term(message.index, message.log_term)
                    && log.find_conflict(&message.entries) == 0;
                if is_held && message.index >= log.committed && !message.entries.is_empty() {
                    log.append(&message.entries);
                    log.persisted = log.persisted.min(message.index);
                }
            }
            _ => {}
        }
    }

    /// A pre-candidate keeps its previous leader.
    pub(super) fn tick_with_leader(&mut self) {
        let leader = self.node.raft.leader_id;
        self.node.tick();
        if self.node.raft.state == StateRole::PreCandidate {
            self.node.raft.leader_id = leader;
        }
    }

    /// A learner campaigns after its election timeout, like a voter.
    pub(super) fn campaign_as_learner(&mut self) {
        let raft = &mut self.node.raft;
        let is_learner = raft.prs().conf().learners().contains(&raft.id);
        if is_learner && raft.state != StateRole::Leader && raft.pass_election_timeout() {
            raft.election_elapsed = 0;
            raft.campaign(if raft.pre_vote { CAMPAIGN_PRE_ELECTION } else { CAMPAIGN_ELECTION });
        }
    }

    /// Pending read index requests get the applied index instead of the commit index.
    fn read_what_is_applied(&mut self) {
        let raft = &mut self.node.raft;
        let applied = raft.raft_log.applied;
        for read in raft.read_only.pending_read_index.values_mut() {
            read.index = read.index.min(applied);
        }
    }

    /// A page of committed entries that hit the size limit loses its last entry.
    pub(super) fn skip_end_of_page(&mut self) {
        let log = &self.node.raft.raft_log;
        let has_more = |last: &Entry| log.has_next_entries_since(last.index);
        if self.to_apply.back().is_some_and(has_more) {
            self.to_apply.pop_back();
        }
    }
}
