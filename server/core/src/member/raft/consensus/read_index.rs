//! Read index requests, from this member and from its peers.
//!
//! raft-rs identifies a peer's request by the sender's ID for it, and counts acknowledgements of
//! one request for a later one with the same ID, even if the leader was replaced in between
//! (`docs/findings/raft/rust/raft-old-heartbeat.sh`). etcd before 3.5.28 and 3.6.9 retries with the
//! same ID. So the leader appends a unique number to each such request, and strips it from the
//! response.

use raft::eraftpb::{Message, MessageType};

use super::{Consensus, ReadState};
use crate::planted::Defect;
use crate::time::Monotonic;

const NUMBER_BYTES: usize = size_of::<u64>();

impl Consensus {
    /// Requests a read index under `context`. Without a leader the request is dropped.
    pub fn read_index(&mut self, context: u64, now: Monotonic) {
        // Only planted defects let a leader confirm a read by itself.
        if self.is_leader() && self.confirms_alone() {
            let index = self.commit();
            self.unguarded.update(|reads| reads.push(ReadState { context, index }));
            return;
        }
        if self.may_confirm_reads() {
            let first = self.node.raft.msgs.len();
            self.node.read_index(context.to_be_bytes().to_vec());
            self.withhold_heartbeats(first, now);
        }
    }

    /// Whether raft may be given a read index request. A removed leader must drop it: with one
    /// voter left, raft-rs takes this member for that voter and skips the quorum check, although
    /// that voter may lead by now (`docs/findings/raft/rust/raft-removed-leader-reads.sh`).
    pub(super) fn may_confirm_reads(&self) -> bool {
        !self.is_removed_leader() || self.defect.is(Defect::ReadRemovedLeader)
    }

    /// Whether this leader and the requesting follower form a quorum, as in a cluster of three.
    ///
    /// A read index is safe once a quorum is known to have been in no later term when the read
    /// began (Ongaro's thesis, section 6.4). The leader vouches for itself by answering, and the
    /// follower by accepting the answer, because raft drops messages of earlier terms. So a round
    /// of heartbeats would add nothing. In a cluster of three, skipping it saves two heartbeats and
    /// their two responses.
    pub(super) fn may_answer_directly(&self, follower: u64) -> bool {
        let raft = &self.node.raft;
        let is_quorum = || {
            raft.prs().has_quorum(&[raft.id, follower].into_iter().collect())
                || self.defect.is(Defect::ReadDirectMinority)
        };
        // A member's own request can be forwarded back to it after it has become leader.
        let is_follower = follower != raft.id && follower != raft::INVALID_ID;
        self.direct_follower_reads && is_follower && raft.commit_to_current_term() && is_quorum()
    }

    /// Answers a follower's request with the commit index, without a round of heartbeats.
    pub(super) fn answer_directly(&mut self, request: Message) {
        let raft = &mut self.node.raft;
        let answer = Message {
            msg_type: MessageType::MsgReadIndexResp,
            from: raft.id,
            to: request.from,
            term: raft.term,
            index: raft.raft_log.committed,
            entries: request.entries,
            ..Message::default()
        };
        raft.msgs.push(answer);
    }
}

/// Appends a unique number to a request's context, which is the data of its first entry.
pub(super) fn append_number(request: &mut Message, number: u64) {
    if let Some(entry) = request.entries.first_mut() {
        entry.data = [&entry.data[..], &number.to_be_bytes()].concat().into();
    }
}

/// Strips the number if the message is a read index response.
pub(super) fn strip_number(message: &mut Message) {
    if message.msg_type == MessageType::MsgReadIndexResp
        && let Some(entry) = message.entries.first_mut()
    {
        entry.data.truncate(entry.data.len().saturating_sub(NUMBER_BYTES));
    }
}
