//! Turns raft-rs's readies into log writes and messages, and releases the messages that wait for a
//! write once it is durable.

use std::mem::take;
use std::time::Duration;

use raft::Ready;
use raft::eraftpb::{Message, MessageType};

use super::convert::{addressed, into_log_entry, to_hard_state};
use super::{Behind, Changes, Consensus, Outstanding, RaftView, ReadState};
use crate::config::quote;
use crate::id::MemberId;
use crate::member::io::{Note, Output, Outputs};
use crate::message::RaftMessage;
use crate::planted::Defect;
use crate::report::LogLine;
use crate::storage::log::{LogDurable, LogEntry, LogNumber, LogWrite, Staged};
use crate::time::Monotonic;

/// Slower syncs are logged: etcd's `warnSyncDuration`.
const SYNC_WARNING: Duration = Duration::from_secs(1);

/// The part of the hard state that must be synced whenever it changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ballot {
    term: u64,
    vote: u64,
}

impl Consensus {
    /// Processes all of raft's readies: stages writes, sends the messages that need not wait, and
    /// queues committed entries.
    pub fn pump(&mut self, now: Monotonic, out: &mut Outputs) -> Changes {
        let mut changes =
            Changes { read_states: self.unguarded.take(), is_role_or_leader_new: false };
        self.tamper();
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            changes.is_role_or_leader_new |= ready.ss().is_some();
            if ready.ss().is_some() || (ready.hs().is_some() && ready.must_sync()) {
                let RaftView { term, leader, role, .. } = self.view();
                out.push(Output::Note(Note::Role { term, leader, role }));
            }
            self.collect_read_states(&mut ready, &mut changes.read_states);
            if self.is_leader() && self.term() > self.ballot().term {
                self.term_write = LogNumber(self.next_number);
            }
            // A leader's messages may be sent before its own write is durable.
            let mut immediate = ready.take_messages();
            if self.holds_messages(now) {
                self.leader_backlog.extend(addressed(&mut immediate));
            } else {
                self.send(addressed(&mut immediate), out);
            }
            // Hand a buffer back to raft-rs, which would otherwise allocate a new one.
            self.node.raft.msgs = if self.is_leader() { immediate } else { take(&mut self.spare) };
            self.store_ready(ready, now, out);
        }
        changes
    }

    /// Adds a ready to the log, queues its committed entries, and stages its write together with
    /// the messages that must wait for it, which are those of a non-leader.
    fn store_ready(&mut self, mut ready: Ready, now: Monotonic, out: &mut Outputs) {
        let ballot = self.ballot();
        let mut held = ready.take_persisted_messages();
        if self.defect.is(Defect::RaftSendBeforePersist) {
            self.send(addressed(&mut held), out);
        }
        let hard_state = ready.hs().map(to_hard_state);
        let entries = self.update_log(&mut ready, now, out);
        self.to_apply.extend(ready.take_committed_entries());
        if self.defect.is(Defect::RaftPageSkip) {
            self.skip_end_of_page();
        }
        let ready_number = ready.number();
        let sync = ready.must_sync() && !self.skips_sync(ballot);
        self.node.advance_append_async(ready);
        // Stage the write. If nothing needs a sync, the messages wait only for earlier writes.
        let is_empty = entries.is_empty() && hard_state.is_none();
        let write = LogWrite::Save { entries, hard_state, sync };
        if is_empty {
            self.queue_behind(ready_number, &mut held, out);
        } else if write.is_commit_index_only() {
            assert_eq!(self.ballot(), ballot, "a new term or vote is synced");
            // Nothing waits for a write of the commit index, so it is not outstanding.
            out.push(Output::Log(Staged::new(self.next_write(), write, Vec::new())));
            self.queue_behind(ready_number, &mut held, out);
        } else {
            self.stage(ready_number, write, addressed(&mut held).collect(), now, out);
        }
        self.spare = held;
        if !is_empty && self.defect.is(Defect::WalApplyBeforeFsync) {
            self.node.on_persist_ready(ready_number);
        }
    }

    /// Moves a ready's confirmed read indexes to `states`.
    fn collect_read_states(&mut self, ready: &mut Ready, states: &mut Vec<ReadState>) {
        for state in ready.take_read_states() {
            if let Some(thrifty) = &mut self.thrifty {
                thrifty.confirmed();
            }
            // A context of another length answers no request of this member.
            if let Ok(context) = state.request_ctx.as_slice().try_into() {
                states.push(ReadState { context: u64::from_be_bytes(context), index: state.index });
            }
        }
    }

    /// Puts a ready's hard state, snapshot and entries into the in-memory log. Returns the entries,
    /// for writing to disk.
    fn update_log(
        &mut self,
        ready: &mut Ready,
        now: Monotonic,
        out: &mut Outputs,
    ) -> Vec<LogEntry> {
        let before = to_hard_state(self.node.store().hard_state());
        if let Some(state) = ready.hs() {
            assert!(state.term >= before.term, "the term never decreases");
            assert!(state.commit >= before.commit, "the commit index never decreases");
            let may_vote = state.term > before.term || before.vote == 0;
            assert!(may_vote || state.vote == before.vote, "a member votes once in a term");
            self.node.mut_store().set_hard_state(state.clone());
        }
        if !ready.snapshot().is_empty() {
            assert!(self.accepted.is_none(), "the member installs each snapshot that raft accepts");
            self.accepted = Some(self.stage_install(ready, now, out));
        }
        let mut entries = Vec::new();
        if let Some(first) = ready.entries().first() {
            assert!(first.index > before.commit, "a committed entry is never replaced");
            entries = ready.take_entries().into_iter().map(into_log_entry).collect();
            self.node.mut_store().append(&entries);
        }
        let log = self.node.store();
        let indexes = log.base()..=log.last();
        assert!(
            indexes.contains(&log.hard_state().commit),
            "the staged log holds what is committed"
        );
        entries
    }

    /// The last staged term and vote.
    fn ballot(&self) -> Ballot {
        let state = self.node.store().hard_state();
        Ballot { term: state.term, vote: state.vote }
    }

    /// Planted defect: a follower does not sync entries unless its term or vote changed too.
    fn skips_sync(&self, before: Ballot) -> bool {
        self.defect.is(Defect::WalSkipFsyncFollower) && !self.is_leader() && self.ballot() == before
    }

    /// Stages a ready's log write.
    pub(super) fn stage(
        &mut self,
        ready: u64,
        write: LogWrite,
        held: Vec<(MemberId, RaftMessage)>,
        now: Monotonic,
        out: &mut Outputs,
    ) {
        assert!(!write.is_commit_index_only(), "only a write that gets a receipt is outstanding");
        assert!(
            self.outstanding.back().is_none_or(|last| last.ready <= ready),
            "readies are written in order"
        );
        let number = self.next_write();
        self.outstanding.push_back(Outstanding { number, ready, since: now });
        out.push(Output::Log(Staged::new(number, write, held)));
    }

    fn next_write(&mut self) -> LogNumber {
        let number = LogNumber(self.next_number);
        self.next_number += 1;
        number
    }

    /// Sends messages, setting snapshot messages aside.
    fn send(
        &mut self,
        messages: impl IntoIterator<Item = (MemberId, RaftMessage)>,
        out: &mut Outputs,
    ) {
        for (to, mut message) in messages {
            if self.defect.is(Defect::RaftCommitPastLast)
                && message.0.msg_type == MessageType::MsgHeartbeat
            {
                message.0.commit = self.commit();
            }
            if message.0.msg_type == MessageType::MsgSnapshot {
                self.snapshots.push((to, message));
            } else {
                out.push(Output::Send { to, message });
            }
        }
    }

    /// Orders a ready that needs no sync behind the outstanding writes.
    fn queue_behind(&mut self, ready: u64, held: &mut Vec<Message>, out: &mut Outputs) {
        match self.outstanding.back() {
            Some(last) => {
                let messages = addressed(held).collect();
                self.behind.push_back(Behind { number: last.number, ready, messages });
            }
            None => {
                self.report_persisted(ready);
                self.send(addressed(held), out);
            }
        }
    }

    /// Whether a leader's messages must wait for its disk, because a sync is slow or its term is
    /// not durable yet. A sole voter wins a term before that term is durable, and would win the
    /// same term again after a crash. Its learners could then get two entries with the same index
    /// and term (`docs/findings/raft/rust/raft-term-led-twice.sh`).
    fn holds_messages(&self, now: Monotonic) -> bool {
        // The oldest write that is not durable may be one that has yet to be staged.
        let oldest =
            self.outstanding.front().map_or(LogNumber(self.next_number), |write| write.number);
        oldest <= self.term_write || self.is_stuck(now)
    }

    /// Handles a staged write becoming durable.
    pub fn durable(&mut self, durable: LogDurable, now: Monotonic, out: &mut Outputs) {
        let number = durable.number();
        assert!(number.0 < self.next_number, "only a staged write becomes durable");
        assert!(
            self.outstanding.front().is_none_or(|oldest| oldest.number >= number),
            "writes are reported durable in order, and none is left out"
        );
        self.note_sync(now, out);
        let mut ready = None;
        while let Some(write) = self.outstanding.pop_front_if(|write| write.number <= number) {
            ready = Some(write.ready);
        }
        let mut released = durable.into_held();
        while let Some(behind) = self.behind.pop_front_if(|behind| behind.number <= number) {
            ready = ready.max(Some(behind.ready));
            released.extend(behind.messages);
        }
        assert!(
            self.behind.is_empty() || !self.outstanding.is_empty(),
            "messages wait only behind an outstanding write"
        );
        if let Some(ready) = ready {
            self.report_persisted(ready);
            self.finish_install();
        }
        if !self.holds_messages(now) {
            let backlog = take(&mut self.leader_backlog);
            self.send(backlog, out);
        }
        self.send(released, out);
        if self.tick_waits_for.is_some_and(|waits_for| waits_for <= number) {
            self.tick_waits_for = None;
            self.tick(now);
        }
    }

    /// Records the end of a sync, and logs it if it was slow.
    fn note_sync(&mut self, now: Monotonic, out: &mut Outputs) {
        let took = self.syncing_for(now);
        if took > SYNC_WARNING {
            out.log(
                LogLine::warn("slow fdatasync")
                    .with("took", quote::span(took))
                    .with("expected-duration", quote::span(SYNC_WARNING)),
            );
        }
        self.synced_at = now;
    }

    /// Tells raft that the readies up to this number are durable. A removed leader does not,
    /// because raft-rs would panic when it looks up the leader's own progress.
    fn report_persisted(&mut self, ready: u64) {
        if !self.is_removed_leader() {
            self.node.on_persist_ready(ready);
        }
    }
}
