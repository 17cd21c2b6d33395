//! Read index requests from peers.
//!
//! raft-rs identifies them by the sender's ID for the request, and counts acknowledgements of one
//! request for a later one with the same ID, even if the leader was replaced in between
//! (`findings/raft/rust/raft-old-heartbeat.sh`). etcd before 3.5.28 and 3.6.9 retries with the same
//! ID. So the leader appends a unique number to each request, and strips it from the response.

use raft::eraftpb::{Message, MessageType};

use super::Consensus;
use crate::planted::Defect;

const NUMBER_BYTES: usize = size_of::<u64>();

impl Consensus {
    /// Whether this leader and the requesting follower form a quorum, as in a cluster of three.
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
        // A member's own request can be forwarded back to it after it has become leader.
        let is_follower = follower != raft.id && follower != raft::INVALID_ID;
        self.direct_follower_reads && is_follower && raft.commit_to_current_term() && is_quorum()
    }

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

/// Appends a unique number to a request's context.
pub(super) fn number(request: &mut Message, number: u64) {
    if let Some(entry) = request.entries.first_mut() {
        entry.data = [&entry.data[..], &number.to_be_bytes()].concat().into();
    }
}

/// Strips the number if the message is a read index response.
pub(super) fn unnumber(message: &mut Message) {
    if message.msg_type == MessageType::MsgReadIndexResp
        && let Some(entry) = message.entries.first_mut()
    {
        entry.data.truncate(entry.data.len().saturating_sub(NUMBER_BYTES));
    }
}
