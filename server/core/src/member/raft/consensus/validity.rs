//! Validates the log that was read from disk, and each message from a peer. raft-rs assumes that
//! both are well formed.

use raft::eraftpb::{ConfState, Entry, Message, MessageType};

use super::{Consensus, Fatal, Origin, Refusal};
use crate::id::MemberId;

/// No cluster reaches this term or index, and below it raft's arithmetic cannot overflow.
const NUMBER_MAX: u64 = i64::MAX as u64;

/// Fails if raft cannot start from a log.
pub(super) fn check_origin(id: MemberId, origin: &Origin<'_>) -> Result<(), Fatal> {
    if id.0 == raft::INVALID_ID {
        return Err(Fatal("cannot use none as id".to_owned()));
    }
    let base = origin.snapshot.index;
    let commit = origin.hard_state.commit;
    let last = origin.entries.last().map_or(base, |entry| entry.index);
    if !(base..=last).contains(&commit) {
        return Err(Fatal(format!("{id} state.commit {commit} is out of range [{base}, {last}]")));
    }
    let term = origin.hard_state.term;
    if term.max(last) > NUMBER_MAX {
        return Err(Fatal(format!("{id} term {term} or index {last} is too large")));
    }
    Ok(())
}

fn require(holds: bool, invariant: &'static str) -> Result<(), Refusal> {
    if holds { Ok(()) } else { Err(Refusal::Malformed(invariant)) }
}

impl Consensus {
    /// Fails if no correct raft peer could have sent this message.
    pub(super) fn check_form(&self, message: &Message) -> Result<(), Refusal> {
        let snapshot = message.get_snapshot().get_metadata();
        let largest = message.term.max(message.index).max(snapshot.index);
        require(largest <= NUMBER_MAX, "terms and indexes are below 2^63")?;
        if matches!(message.msg_type, MessageType::MsgPropose | MessageType::MsgReadIndex) {
            let is_forwarded = message.term == 0 && !message.entries.is_empty();
            return require(is_forwarded, "a forwarded request has entries and no term");
        }
        require(message.term > 0, "a message has its sender's term")?;
        match message.msg_type {
            // A follower would forward this message together with its term, on which raft-rs
            // panics.
            MessageType::MsgTransferLeader => require(
                self.is_leader() || message.term != self.term(),
                "a transfer is asked of its term's leader",
            ),
            MessageType::MsgAppend => {
                require(self.is_contiguous(message), "entries follow their append's index")
            }
            MessageType::MsgSnapshot => require(
                snapshot.index > 0 && is_simple(snapshot.get_conf_state()),
                "a snapshot has an index and a simple configuration",
            ),
            _ => Ok(()),
        }
    }

    /// Whether an append's entries have terms and follow its index without a gap. raft-rs gives a
    /// missing entry the term 0, so an append with `log_term` 0 would match beyond the end of the
    /// log.
    fn is_contiguous(&self, append: &Message) -> bool {
        let follows = |(entry, index): (&Entry, u64)| entry.index == index && entry.term > 0;
        let is_past_end = append.log_term == 0 && append.index > self.node.store().last();
        let are_consecutive = append.entries.iter().zip(append.index + 1..).all(follows);
        append.entries.is_empty() || (!is_past_end && are_consecutive)
    }
}

/// Whether a configuration is valid for etcd: it is not joint, it has a voter, and its IDs are
/// distinct and not 0.
fn is_simple(state: &ConfState) -> bool {
    let mut ids: Vec<u64> = state.voters.iter().chain(&state.learners).copied().collect();
    let count = ids.len();
    ids.sort_unstable();
    ids.dedup();
    let is_single =
        state.voters_outgoing.is_empty() && state.learners_next.is_empty() && !state.auto_leave;
    is_single && !state.voters.is_empty() && ids.len() == count && ids[0] != raft::INVALID_ID
}
