//! Raft as etcd runs it: raft-rs's `RawNode` with ticks, staged writes and the hand-over to apply.
//!
//! Invariants:
//!
//! * A non-leader sends a message only after every write staged before it is durable.
//! * An entry is applied only when it is committed and locally durable.
//! * A non-leader does not tick while a write is outstanding. A leader whose current sync has
//!   exceeded a heartbeat interval neither ticks nor sends. etcd's loop does both by blocking.
//!
//! raft-rs is unmodified. Its only source of entropy, the election timeout, is overwritten from the
//! member's random stream after every reset.

mod convert;
mod planted;
mod read_index;
mod readies;
mod snapshots;
mod status;
#[cfg(test)]
mod tests;
mod thrifty;
mod validity;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use raft::eraftpb::{self, Entry, EntryType, MessageType};
use raft::{RawNode, StateRole};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use super::raftlog::{RaftLog, to_raft_kind};
use crate::config::Config;
use crate::id::MemberId;
use crate::member::io::Role;
use crate::message::{RaftMessage, SnapshotMark, conf_state_from_raftpb};
use crate::planted::{Defect, Planted, Stash};
use crate::proto::raftpb;
use crate::storage::log::{EntryKind, HardState, LogEntry, LogNumber};
use crate::time::Monotonic;
pub(in crate::member) use convert::into_log_entry;
use convert::{role, to_raft_hard_state};
pub use status::{RaftProgress, RaftStatus};
use thrifty::Thrifty;

/// The heartbeat interval is cut into this many steps, and the first tick comes after a random
/// number of them.
const PHASES: u32 = 1_000;

/// etcd's compile-time constants (contract-cluster.md, section 4.1).
pub(in crate::member) const MAX_SIZE_PER_MESSAGE: u64 = 1024 * 1024;
const MAX_INFLIGHT: usize = 512;
/// Replaces `MAX_INFLIGHT` under a planted defect.
const TOO_MANY_INFLIGHT: usize = 1 << 14;

/// Why raft cannot go on with this log.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::member) struct Fatal(pub String);

/// Why raft was not given a peer's message.
pub(in crate::member) enum Refusal {
    /// The message violates the named invariant, and is dropped.
    Malformed(&'static str),
    /// The member must stop.
    Fatal(Fatal),
}

/// Raft dropped the proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::member) struct Dropped;

/// A quorum confirmed that reads registered under `context` may be served at `index`.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::member) struct ReadState {
    pub context: u64,
    pub index: u64,
}

/// A log write that is not durable yet, with the number of the raft-rs `Ready` that it stores.
struct Outstanding {
    number: LogNumber,
    ready: u64,
    since: Monotonic,
}

/// The messages of a `Ready` that needs no sync. They wait until the earlier write `number` is
/// durable.
struct Behind {
    number: LogNumber,
    ready: u64,
    messages: Vec<(MemberId, RaftMessage)>,
}

/// The changes in raft since the last `pump`.
#[derive(Debug, Default)]
pub(in crate::member) struct Changes {
    pub read_states: Vec<ReadState>,
    pub is_role_or_leader_new: bool,
}

/// The state from which raft starts.
pub(in crate::member) struct Origin<'a> {
    pub hard_state: HardState,
    /// The snapshot that the entries follow.
    pub snapshot: &'a SnapshotMark,
    /// The member's raft configuration. It is empty if the log's entries rebuild it.
    pub conf_state: raftpb::ConfState,
    pub entries: Vec<LogEntry>,
    /// The number of the next log write.
    pub next_number: u64,
}

/// Raft's view of itself, for white-box checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftView {
    pub term: u64,
    pub vote: u64,
    pub role: Role,
    pub leader: MemberId,
    pub commit: u64,
    pub applied: u64,
    pub last_index: u64,
}

pub(in crate::member) struct Consensus {
    node: RawNode<RaftLog>,
    entropy: ChaCha8Rng,
    /// Term and role at the last draw of the election timeout.
    drawn_for: (u64, StateRole),
    /// The shortest election timeout, in ticks.
    pub election_ticks: usize,
    /// The heartbeat interval.
    pub tick_interval: Duration,
    next_tick: Monotonic,
    last_tick: Monotonic,
    outstanding: VecDeque<Outstanding>,
    /// Messages of readies that need no sync, queued behind earlier writes.
    behind: VecDeque<Behind>,
    /// An empty message buffer, for reuse.
    spare: Vec<eraftpb::Message>,
    next_number: u64,
    /// A non-leader's postponed tick happens once this write is durable.
    tick_waits_for: Option<LogNumber>,
    /// When the last write became durable, which is when the writes queued behind it started.
    synced_at: Monotonic,
    /// The write that stores the last term which this member won before that term was durable. It
    /// is 0, which precedes all writes, if there was no such term. See `holds_messages`.
    term_write: LogNumber,
    /// A leader's messages, held back while it waits for its disk.
    leader_backlog: Vec<(MemberId, RaftMessage)>,
    to_apply: VecDeque<Entry>,
    /// Index of a snapshot from the leader whose install is not durable yet.
    installing: Option<u64>,
    /// A snapshot that raft has accepted and whose state the member has not installed yet.
    accepted: Option<SnapshotMark>,
    /// Snapshot messages, which are sent separately.
    snapshots: Vec<(MemberId, RaftMessage)>,
    /// Reads that a planted defect confirms without raft.
    unguarded: Stash<Vec<ReadState>>,
    /// The number of peers' read index requests that this member has accepted as the leader. It
    /// makes their IDs unique, as the module `read_index` explains.
    peer_read_count: u64,
    /// See `Config::direct_follower_reads`.
    direct_follower_reads: bool,
    /// `None` if every read is confirmed by heartbeats to all followers.
    thrifty: Option<Thrifty>,
    defect: Planted,
}

impl Consensus {
    /// Starts raft from its durable state. Fails if that state is inconsistent.
    pub fn new(
        config: &Config,
        id: MemberId,
        origin: Origin<'_>,
        mut entropy: ChaCha8Rng,
        now: Monotonic,
    ) -> Result<Consensus, Fatal> {
        validity::check_origin(id, &origin)?;
        let log = RaftLog::new(
            to_raft_hard_state(origin.hard_state),
            conf_state_from_raftpb(origin.conf_state),
            origin.snapshot,
            origin.entries,
        );
        let election_ticks = (config.election_timeout_ms / config.heartbeat_interval_ms) as usize;
        let settings = raft_config(config, id, election_ticks, origin.snapshot.index);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&settings, log, &logger)
            .map_err(|error| Fatal(format!("raft cannot start: {error}")))?;
        let tick_interval = Duration::from_millis(config.heartbeat_interval_ms);
        // Members that start together would tick together, and so split their votes more often.
        let phase = tick_interval / PHASES * (1 + entropy.next_u32() % PHASES);
        let mut consensus = Consensus {
            // No term is that high, so the first timeout is always drawn.
            drawn_for: (u64::MAX, StateRole::Follower),
            node,
            entropy,
            election_ticks,
            tick_interval,
            next_tick: now.after(phase),
            last_tick: now,
            outstanding: VecDeque::new(),
            behind: VecDeque::new(),
            spare: Vec::new(),
            next_number: origin.next_number,
            tick_waits_for: None,
            synced_at: now,
            term_write: LogNumber(0),
            leader_backlog: Vec::new(),
            to_apply: VecDeque::new(),
            installing: None,
            accepted: None,
            snapshots: Vec::new(),
            unguarded: Stash::default(),
            peer_read_count: 0,
            direct_follower_reads: config.direct_follower_reads,
            thrifty: config.thrifty_reads.then(Thrifty::default),
            defect: config.planted,
        };
        consensus.draw_election_timeout();
        Ok(consensus)
    }

    pub fn next_tick(&self) -> Monotonic {
        self.next_tick
    }

    /// When raft last ticked. A leader that has not ticked for three intervals may have been
    /// deposed without knowing.
    pub fn last_tick(&self) -> Monotonic {
        self.last_tick
    }

    /// Ticks once if a tick is due, however many were missed. As the module's invariants require, a
    /// leader with a slow sync drops the tick, and a non-leader postpones it until its writes are
    /// durable.
    pub fn tick_if_due(&mut self, now: Monotonic) {
        if now < self.next_tick {
            return;
        }
        self.next_tick = self.next_tick.tick_after(now, self.tick_interval);
        if self.is_leader() {
            if self.is_stuck(now) {
                return;
            }
        } else if let Some(last) = self.outstanding.back() {
            self.tick_waits_for.get_or_insert(last.number);
            return;
        }
        self.tick(now);
    }

    fn tick(&mut self, now: Monotonic) {
        self.last_tick = now;
        if self.defect.is(Defect::RaftPrecandVotes) {
            self.tick_with_leader();
        } else {
            self.node.tick();
        }
        if self.defect.is(Defect::RaftLearnerCampaign) {
            self.campaign_as_learner();
        }
        self.draw_election_timeout();
    }

    /// Advances the election clock at start, when peers are connected or there are none.
    pub fn fast_forward(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.node.tick();
            self.draw_election_timeout();
        }
    }

    /// How long the oldest outstanding write has been running, excluding the time it was queued.
    fn syncing_for(&self, now: Monotonic) -> Duration {
        let Some(write) = self.outstanding.front() else { return Duration::ZERO };
        now.since(write.since.max(self.synced_at))
    }

    /// Whether the disk has taken more than a heartbeat interval for the current sync. Earlier
    /// syncs do not count, so a leader sends between two slow syncs, as in etcd.
    fn is_stuck(&self, now: Monotonic) -> bool {
        self.syncing_for(now) > self.tick_interval
    }

    /// Replaces the random stream.
    pub fn reseed(&mut self, entropy: ChaCha8Rng) {
        self.entropy = entropy;
    }

    /// Overrides the timeout that raft-rs draws at each reset, detected as a new term or role.
    fn draw_election_timeout(&mut self) {
        let term = self.node.raft.term;
        let role = self.node.raft.state;
        let (last_term, last_role) = std::mem::replace(&mut self.drawn_for, (term, role));
        // raft-rs does not reset its timeout when it becomes a pre-candidate.
        if term == last_term && (role == last_role || role == StateRole::PreCandidate) {
            return;
        }
        let spread = self.entropy.next_u32() as usize % self.election_ticks;
        self.node.raft.set_randomized_election_timeout(self.election_ticks + spread);
    }

    /// Steps a message from a peer. `Ok` does not mean that raft has acted on the message, since
    /// any message may be dropped.
    pub fn step(&mut self, message: RaftMessage) -> Result<(), Refusal> {
        let mut message = message.0;
        self.check_form(&message)?;
        self.check_fatal(&message).map_err(Refusal::Fatal)?;
        self.misinterpret(&mut message);
        self.note_responder(&message);
        if message.msg_type == MessageType::MsgReadIndex && self.is_leader() {
            if !self.may_confirm_reads() {
                return Ok(());
            }
            self.peer_read_count += 1;
            read_index::append_number(&mut message, self.peer_read_count);
            if self.may_answer_directly(message.from) {
                self.answer_directly(*message);
                return Ok(());
            }
        }
        if message.msg_type == MessageType::MsgAppendResponse
            && !self.counts_response(message.index)
        {
            return Ok(());
        }
        let last_index = self.node.raft.raft_log.last_index();
        let persisted = self.node.raft.raft_log.persisted;
        if message.msg_type == MessageType::MsgTimeoutNow && persisted < last_index {
            // This message starts a campaign at once, and raft-rs asserts that the winner's whole
            // log is durable. So the message is dropped, and the leader retries or aborts the
            // transfer.
            return Ok(());
        }
        // An error means that raft has dropped the message, such as a proposal during a leadership
        // transfer or a response from an unknown peer. To the sender, that is a lost message.
        if message.msg_type == MessageType::MsgPropose {
            let _ = self.step_proposal(*message);
        } else {
            let _ = self.node.step(*message);
        }
        self.draw_election_timeout();
        Ok(())
    }

    /// Whether raft may be told of a peer's response to an append. An index beyond this log cannot
    /// belong to an entry that this member has sent, and must not count towards a quorum.
    fn counts_response(&self, index: u64) -> bool {
        !self.is_removed_leader() && index <= self.node.raft.raft_log.last_index()
    }

    /// Fails, with etcd's error, if the message shows that this member has lost part of its log.
    fn check_fatal(&self, message: &eraftpb::Message) -> Result<(), Fatal> {
        let raft = &self.node.raft;
        let last_index = raft.raft_log.last_index();
        let commit = match message.msg_type {
            MessageType::MsgHeartbeat => message.commit,
            // raft-rs gives a missing entry the term 0, so such an append matches beyond the end of
            // the log. It then commits up to the append's index, or to the leader's commit index if
            // that is lower.
            MessageType::MsgAppend if message.log_term == 0 => message.commit.min(message.index),
            _ => return Ok(()),
        };
        // Raft ignores a message of an earlier term, so such a message proves nothing.
        if message.term < raft.term || commit <= last_index {
            return Ok(());
        }
        Err(Fatal(format!(
            "tocommit({commit}) is out of range [lastIndex({last_index})]. \
             Was the raft log corrupted, truncated, or lost?"
        )))
    }

    /// Appends entries, or forwards them to the leader in one message, fire and forget.
    pub fn propose(
        &mut self,
        entries: impl IntoIterator<Item = (EntryKind, Bytes)>,
    ) -> Result<(), Dropped> {
        let entry = |(kind, data)| Entry { entry_type: to_raft_kind(kind), data, ..Entry::new() };
        self.step_proposal(eraftpb::Message {
            msg_type: MessageType::MsgPropose,
            from: self.node.raft.id,
            entries: entries.into_iter().map(entry).collect(),
            ..Default::default()
        })
    }

    /// raft-rs decodes proposed configuration changes with its own numbering, and drops those of
    /// etcd's that it cannot decode. So a leader appends them here, following raft-rs's rule: one
    /// unapplied change at a time; further ones become empty entries.
    ///
    /// That decoding is raft-rs's only use of the parser of the crate `protobuf`, whose stack can
    /// overflow (RUSTSEC-2024-0437). So no leader may step a configuration change into raft-rs.
    fn step_proposal(&mut self, mut message: eraftpb::Message) -> Result<(), Dropped> {
        let raft = &mut self.node.raft;
        let is_change = |entry: &Entry| entry.entry_type != EntryType::EntryNormal;
        if raft.state != StateRole::Leader || !message.entries.iter().any(is_change) {
            return raft.step(message).map_err(|_| Dropped);
        }
        if raft.prs().get(raft.id).is_none() || raft.lead_transferee.is_some() {
            return Err(Dropped);
        }
        let ignores_pending = self.defect.is(Defect::RaftMultiPendingCc)
            || self.defect.is(Defect::RaftCcBeforeTermCommit) && !raft.commit_to_current_term();
        let mut index = raft.raft_log.last_index();
        for entry in message.entries.iter_mut() {
            index += 1;
            if !is_change(entry) {
                continue;
            }
            if raft.has_pending_conf() && !ignores_pending {
                *entry = Entry::default();
            } else {
                raft.pending_conf_index = index;
            }
        }
        if !raft.append_entry(&mut message.entries) {
            return Err(Dropped);
        }
        raft.bcast_append();
        Ok(())
    }

    /// Tells raft to hand leadership to a voter.
    pub fn transfer_leader(&mut self, to: MemberId) {
        self.node.transfer_leader(to.0);
    }

    pub fn report_unreachable(&mut self, peer: MemberId) {
        self.node.report_unreachable(peer.0);
    }

    /// Whether this member still leads although it has applied its own removal. raft-rs does not
    /// make such a leader step down, so `Consensus` keeps it from committing anything more.
    fn is_removed_leader(&self) -> bool {
        let raft = &self.node.raft;
        raft.state == StateRole::Leader && raft.prs().get(raft.id).is_none()
    }

    /// The next entry to apply.
    pub fn next_to_apply(&mut self) -> Option<Entry> {
        let entry = self.to_apply.pop_front()?;
        let log = &self.node.raft.raft_log;
        assert!(entry.index <= log.committed, "only a committed entry is applied");
        assert!(entry.index <= log.persisted, "only a locally durable entry is applied");
        Some(entry)
    }

    /// Whether raft has something that `pump` would take.
    pub fn has_ready(&self) -> bool {
        self.node.has_ready() || self.unguarded.read(|reads| !reads.is_empty())
    }

    /// Puts an entry back at the front of the queue of entries to apply.
    pub fn apply_later(&mut self, entry: Entry) {
        self.to_apply.push_front(entry);
    }

    /// The size of the next entry to apply, if there is one.
    pub fn next_to_apply_bytes(&self) -> Option<u64> {
        self.to_apply.front().map(|entry| entry.data.len() as u64)
    }

    pub fn has_to_apply(&self) -> bool {
        !self.to_apply.is_empty()
    }

    /// Tells raft that all entries up to `index` are applied.
    pub fn applied_to(&mut self, index: u64) {
        self.node.advance_apply_to(index);
    }

    /// Applies a configuration change that was committed. Fails with raft's reason, and changes
    /// nothing, if the new configuration would be invalid.
    pub fn apply_conf_change(&mut self, change: &raftpb::ConfChange) -> Result<(), String> {
        let node_id = change.node_id();
        let change_type = match change.r#type() {
            raftpb::ConfChangeType::ConfChangeAddNode => eraftpb::ConfChangeType::AddNode,
            raftpb::ConfChangeType::ConfChangeRemoveNode => eraftpb::ConfChangeType::RemoveNode,
            raftpb::ConfChangeType::ConfChangeAddLearnerNode => {
                eraftpb::ConfChangeType::AddLearnerNode
            }
            raftpb::ConfChangeType::ConfChangeUpdateNode => return Ok(()),
        };
        if self.defect.is(Defect::RaftRemovedLeaderCounts)
            && change_type == eraftpb::ConfChangeType::RemoveNode
            && node_id == self.node.raft.id
            && self.is_leader()
        {
            return Ok(());
        }
        let single = eraftpb::ConfChange { change_type, node_id, ..Default::default() };
        self.node.apply_conf_change(&single).map_err(|error| error.to_string())?;
        self.draw_election_timeout();
        Ok(())
    }

    pub fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    pub fn leader(&self) -> Option<MemberId> {
        let leader = self.node.raft.leader_id;
        (leader != raft::INVALID_ID).then_some(MemberId(leader))
    }

    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    pub fn commit(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// The largest number of appends in flight to any peer; 0 on a non-leader.
    pub fn appends_in_flight(&self) -> usize {
        if !self.is_leader() {
            return 0;
        }
        let peers = self.node.raft.prs().iter();
        peers.map(|(_, progress)| progress.ins.count()).max().unwrap_or_default()
    }

    /// A peer's match index.
    pub fn matched(&self, peer: MemberId) -> Option<u64> {
        self.node.raft.prs().get(peer.0).map(|progress| progress.matched)
    }

    pub fn is_voter(&self, peer: MemberId) -> bool {
        self.node.raft.prs().conf().voters().contains(peer.0)
    }

    /// The voters, in ascending order.
    pub fn voters(&self) -> Vec<MemberId> {
        sorted_ids(self.node.raft.prs().conf().voters().ids().iter())
    }

    /// The learners, in ascending order.
    pub fn learners(&self) -> Vec<MemberId> {
        sorted_ids(self.node.raft.prs().conf().learners().iter().copied())
    }

    /// The entry at an index of the log.
    pub fn entry(&self, index: u64) -> Option<LogEntry> {
        self.node.store().get(index).cloned()
    }

    pub fn view(&self) -> RaftView {
        let raft = &self.node.raft;
        RaftView {
            term: raft.term,
            vote: raft.vote,
            role: role(raft.state),
            leader: MemberId(raft.leader_id),
            commit: raft.raft_log.committed,
            applied: raft.raft_log.applied,
            last_index: raft.raft_log.last_index(),
        }
    }
}

/// raft-rs keeps IDs in hash sets, whose order must not show.
fn sorted_ids(ids: impl Iterator<Item = u64>) -> Vec<MemberId> {
    let mut ids: Vec<_> = ids.map(MemberId).collect();
    ids.sort_unstable();
    ids
}

fn raft_config(config: &Config, id: MemberId, election_ticks: usize, applied: u64) -> raft::Config {
    let is_unlimited = config.planted.is(Defect::RaftNoInflightLimit);
    raft::Config {
        id: id.0,
        election_tick: election_ticks,
        heartbeat_tick: 1,
        applied,
        max_size_per_msg: MAX_SIZE_PER_MESSAGE,
        max_inflight_msgs: if is_unlimited { TOO_MANY_INFLIGHT } else { MAX_INFLIGHT },
        check_quorum: !config.planted.is(Defect::ReadLeaseNoCheckquorum),
        pre_vote: config.pre_vote,
        min_election_tick: election_ticks,
        max_election_tick: 2 * election_ticks,
        max_committed_size_per_ready: MAX_SIZE_PER_MESSAGE,
        ..raft::Config::default()
    }
}
