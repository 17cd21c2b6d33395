//! Thrifty reads: a busy leader confirms a read index with a bare quorum instead of all followers
//! ("thrifty" as in Moraru et al., "There is more consensus in egalitarian parliaments", 2013).
//!
//! Raft confirms each read index with a round of heartbeats. Here the heartbeats of a round go to
//! the followers that confirmed the previous round. The heartbeats for the other followers are
//! withheld, and sent only if the round is slow. To raft they are delayed or lost messages, so
//! safety is unaffected. The first round after each tick goes to all followers, to find the fastest
//! ones.

use std::mem::take;

use raft::eraftpb::{Message, MessageType};

use super::Consensus;
use crate::time::Monotonic;

/// Heartbeats are withheld for the heartbeat interval divided by this number, which is 5 ms by
/// default. A longer wait saves more messages, but a follower that fails delays one round by that
/// long.
const WITHHOLD_DIVISOR: u32 = 20;

#[derive(Debug, Default)]
pub(super) struct Thrifty {
    /// Followers that acknowledged the latest round before it was confirmed.
    responders: Vec<u64>,
    /// The tick that preceded the latest round.
    tick: Option<Monotonic>,
    /// Heartbeats of the unconfirmed round, and when to send them.
    withheld: Option<(Monotonic, Vec<Message>)>,
}

impl Thrifty {
    /// The round is confirmed, so its withheld heartbeats are not needed.
    pub fn confirmed(&mut self) {
        self.withheld = None;
    }
}

impl Consensus {
    /// Records the sender if this message, which raft has not seen yet, helps to confirm a read.
    pub(super) fn note_responder(&mut self, message: &Message) {
        if let Some(thrifty) = &mut self.thrifty
            && message.msg_type == MessageType::MsgHeartbeatResponse
            && self.node.raft.read_only.pending_read_index.contains_key(&message.context[..])
            && !thrifty.responders.contains(&message.from)
        {
            thrifty.responders.push(message.from);
        }
    }

    /// Withholds the heartbeats that a new round can probably do without. raft has queued the
    /// round's messages from position `first` on.
    pub(super) fn withhold_heartbeats(&mut self, first: usize, now: Monotonic) {
        if !self.is_leader() {
            return;
        }
        let Some(thrifty) = &mut self.thrifty else { return };
        let raft = &mut self.node.raft;
        let mut quorum = take(&mut thrifty.responders);
        // A follower that is writing entries answers only after its sync, so it is not relied on.
        let last_index = raft.raft_log.last_index();
        quorum.retain(|id| raft.prs().get(*id).is_some_and(|peer| peer.matched == last_index));
        quorum.push(raft.id);
        let is_same_tick = thrifty.tick.replace(self.last_tick) == Some(self.last_tick);
        if is_same_tick && raft.prs().has_quorum(&quorum.iter().copied().collect()) {
            let others =
                raft.msgs.extract_if(first.., |message| !quorum.contains(&message.to)).collect();
            // This drops any heartbeats still withheld from an earlier round. Raft confirms all
            // earlier reads together with a later one, so they are not needed.
            thrifty.withheld = Some((now.after(self.tick_interval / WITHHOLD_DIVISOR), others));
        }
    }

    /// When `release_heartbeats` is due.
    pub fn withheld_until(&self) -> Option<Monotonic> {
        self.thrifty.as_ref()?.withheld.as_ref().map(|(until, _)| *until)
    }

    /// Sends the withheld heartbeats of a round that is taking too long.
    pub fn release_heartbeats(&mut self, now: Monotonic) {
        if let Some(thrifty) = &mut self.thrifty
            && let Some((_, heartbeats)) = thrifty.withheld.take_if(|(until, _)| *until <= now)
        {
            self.node.raft.msgs.extend(heartbeats);
        }
    }
}
