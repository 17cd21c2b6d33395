//! Questions of other members for a read index.
//!
//! raft-rs tells them apart by the ids that who asks gives them, and takes what others answered to
//! one for an answer to the next of the same id, also when the leader was replaced in between
//! (`findings/raft-old-heartbeat.sh`). etcd before 3.5.28 and 3.6.9 asks again under the same id.
//! So each gets a number from its leader, which is taken off its answer.

use raft::eraftpb::{Message, MessageType};

use super::Consensus;
use crate::planted::Defect;

const NUMBER_BYTES: usize = size_of::<u64>();

impl Consensus {
    /// Whether this leader and the follower that asks are a quorum, as in a cluster of three.
    ///
    /// A read index is safe once a quorum is known to have been in no later term when the read
    /// began (Ongaro's thesis, section 6.4). The leader vouches for itself by answering, and the
    /// follower by accepting the answer, because raft drops messages of earlier terms. So a round
    /// of heartbeats would add nothing, and two messages do the work of six.
    pub(super) fn may_answer_directly(&self, follower: u64) -> bool {
        let raft = &self.node.raft;
        let is_quorum = || {
            raft.prs().has_quorum(&[raft.id, follower].into_iter().collect())
                || self.defect.is(Defect::ReadDirectMinority)
        };
        // A question of its own can come back to a member that has become leader since.
        let is_follower = follower != raft.id && follower != raft::INVALID_ID;
        self.direct_follower_reads && is_follower && raft.commit_to_current_term() && is_quorum()
    }

    pub(super) fn answer_directly(&mut self, question: Message) {
        let raft = &mut self.node.raft;
        let answer = Message {
            msg_type: MessageType::MsgReadIndexResp,
            from: raft.id,
            to: question.from,
            term: raft.term,
            index: raft.raft_log.committed,
            entries: question.entries,
            ..Message::default()
        };
        raft.msgs.push(answer);
    }
}

/// Gives a question a number that no other has.
pub(super) fn number(question: &mut Message, number: u64) {
    if let Some(entry) = question.entries.first_mut() {
        entry.data = [&entry.data[..], &number.to_be_bytes()].concat().into();
    }
}

/// Takes the number off, if this is an answer.
pub(super) fn unnumber(message: &mut Message) {
    if message.msg_type == MessageType::MsgReadIndexResp
        && let Some(entry) = message.entries.first_mut()
    {
        entry.data.truncate(entry.data.len().saturating_sub(NUMBER_BYTES));
    }
}
