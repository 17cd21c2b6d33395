//! Checks of what raft is given from a disk or a peer. raft-rs trusts both, and panics on a log or
//! a message that no raft would have written.

use raft::eraftpb::{Entry, Message, MessageType};

use super::{Consensus, Fatal, Origin};
use crate::id::MemberId;

/// No cluster reaches this term or index, and below it raft's arithmetic cannot overflow.
const NUMBER_MAX: u64 = i64::MAX as u64;

/// Fails if raft cannot start from a log.
pub(super) fn check_origin(id: MemberId, origin: &Origin<'_>) -> Result<(), Fatal> {
    if id.0 == raft::INVALID_ID {
        return Err(Fatal("cannot use none as id".to_owned()));
    }
    let (base, commit) = (origin.snapshot.index, origin.hard_state.commit);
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

impl Consensus {
    /// Whether a peer's raft can have sent this message. Others are dropped.
    pub(super) fn is_well_formed(&self, message: &Message) -> bool {
        let snapshot = message.snapshot.as_ref().map_or(0, |it| it.get_metadata().index);
        if message.term.max(message.index).max(snapshot) > NUMBER_MAX {
            return false;
        }
        match message.msg_type {
            // These are forwarded as they are. All others have their sender's term.
            MessageType::MsgPropose | MessageType::MsgReadIndex => {
                message.term == 0 && !message.entries.is_empty()
            }
            _ if message.term == 0 => false,
            // Only a term's leader is sent this. A follower would forward it with its term.
            MessageType::MsgTransferLeader => self.is_leader() || message.term != self.term(),
            MessageType::MsgAppend => self.has_appendable_entries(message),
            _ => true,
        }
    }

    /// Whether an append's entries would leave no gap. Raft gives an entry that it lacks the term
    /// 0, so that term must not stand for one that is missing here.
    fn has_appendable_entries(&self, append: &Message) -> bool {
        let follows = |(entry, index): (&Entry, u64)| entry.index == index && entry.term > 0;
        let is_lacking = append.log_term == 0 && append.index > self.node.store().last();
        append.entries.is_empty()
            || !is_lacking && append.entries.iter().zip(append.index + 1..).all(follows)
    }
}
