//! Connects the server to its parts: lends them what they need, fires their timers, and performs
//! the actions that they return. `member/part` describes the interface.

use bytes::Bytes;
use prost::Message as _;

use super::Server;
use crate::exit;
use crate::id::{CallId, MemberId, RequestId, StreamId};
use crate::member::auth::callers::Callers;
use crate::member::auth::token_waiters::Admission;
use crate::member::clients::pending_requests::WaitReason;
use crate::member::clients::quota;
use crate::member::cluster::promotions;
use crate::member::cluster::reconfigure::Reconfigure;
use crate::member::io::{Credentials, Input, Note, Output, Outputs, PeerResult};
use crate::member::leases::tasks::{LeaseRequest, LeaseView, Requester};
use crate::member::maintenance::transfer;
use crate::member::part::waiters::{Promoter, ProposalWaiter};
use crate::member::part::{Action, Facts, v2_put};
use crate::proto::etcdserverpb::AlarmType;
use crate::report::LogLine;
use crate::state::State;
use crate::storage::database::{DatabaseAnswer, DatabaseTask, DatabaseTaskId};
use crate::storage::log::EntryKind;
use crate::time::{Monotonic, Now};

impl Server {
    pub(super) fn facts(&self, now: Now) -> Facts {
        Facts {
            now: now.monotonic,
            identity: self.identity,
            compat: self.config.compat,
            defect: self.config.planted,
            request_timeout: self.config.request_timeout(),
            leader: self.consensus.leader(),
            is_leader: self.consensus.is_leader(),
            is_doubtful: self.leadership.is_doubtful(),
            term: self.consensus.term(),
            commit: self.consensus.commit(),
            applied: self.applied.index(),
            applied_term: self.applied.term(),
            revision: self.state.store.revision(),
        }
    }

    pub(super) fn callers(&self) -> Callers<'_> {
        Callers { logins: &self.logins, state: &self.state }
    }

    pub(super) fn reconfigure(&self, now: Now) -> Reconfigure<'_> {
        let membership = &self.state.membership;
        let peers = &self.cluster.peers;
        Reconfigure { now, identity: self.identity, config: &self.config, membership, peers }
    }

    pub(super) fn perform_all(
        &mut self,
        actions: impl IntoIterator<Item = Action>,
        now: Now,
        out: &mut Outputs,
    ) {
        for action in actions {
            self.perform(action, now, out);
        }
    }

    pub(super) fn perform(&mut self, action: Action, now: Now, out: &mut Outputs) {
        match action {
            Action::Emit(output) => out.push(output),
            Action::Reply(id, result) => self.reply(id, result, out),
            Action::Fail(id, error) => self.answer(id, Err(error), out),
            Action::EndStream(id, result) => self.stream_end(id, result, out),
            Action::Renew(stream) => self.renew(stream, now, out),
            Action::Read(waiter) => self.register_read(waiter, now, out),
            Action::Work(waiter, job) => {
                self.start_work(waiter, job, out);
            }
            Action::Database(client, id, task) => {
                // The task reads the database, which must first get the changes applied so far.
                // The two writes differ only in the planted defect that they are subject to.
                match task {
                    DatabaseTask::Defragment => {
                        self.persistence.write_before_copy(&self.consensus, out)
                    }
                    DatabaseTask::Hash => self.persistence.write_changes(&self.consensus, out),
                }
                self.waiting.pending_requests.enter(Some(client), WaitReason::Task(id));
                out.push(Output::DatabaseTask { id, task });
            }
            Action::Write(id, command, credentials) => {
                if let Err(error) = self.write(id, command, &credentials, now, out) {
                    self.reply(id, Err(error), out);
                }
            }
            Action::Submit(command, waiter) => {
                let proposal = self.internal_proposal(command);
                self.submit(proposal.id, EntryKind::Normal, proposal.encode(), waiter, now, out);
            }
            Action::SubmitV2 { path, value, waiter } => {
                let id = self.ids.next_id();
                self.submit(id, EntryKind::Normal, v2_put(id, path, value), waiter, now, out);
            }
            Action::Configure(change, waiter) => {
                let id = self.ids.next_id();
                let data = change.encode(Some(id)).encode_to_vec();
                self.submit(id, EntryKind::ConfChange, data, Some(waiter), now, out);
            }
            Action::Promote(by, learner) => {
                let matched = |member| self.consensus.matched(member);
                let checked = self.reconfigure(now).promote(learner, by.into(), matched, out);
                let action = checked.unwrap_or_else(|error| promotions::refuse(by, error));
                self.perform(action, now, out);
            }
        }
    }

    /// Proposes a part's entry. If an entry without a waiter is lost, a timer proposes it again.
    fn submit(
        &mut self,
        id: u64,
        kind: EntryKind,
        data: Vec<u8>,
        waiter: Option<ProposalWaiter>,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(waiter) = waiter else {
            // A dropped entry is lost like any other, and nobody waits to be told.
            let _ = self.consensus.propose([(kind, data.into())]);
            return;
        };
        // The note lets the simulator link the entry to the client's operation that it performs.
        if matches!(waiter, ProposalWaiter::Client(_) | ProposalWaiter::Downgrade(_))
            && let Some(request) = waiter.client()
        {
            out.push(Output::Note(Note::Proposed { request, entry_id: id }));
        }
        self.propose(id, kind, data.into(), waiter, now, out);
    }

    /// Fires the parts' timers. No timer applies an entry or changes this member's role, so one
    /// copy of the `Facts` serves them all.
    pub(super) fn part_timers(&mut self, now: Now, out: &mut Outputs) {
        let facts = &self.facts(now);
        let actions = self.cluster.publish.timer(facts, &self.config);
        self.perform_all(actions, now, out);
        let actions =
            self.cluster.versions.timer(facts, &self.state.membership, &mut self.calls, out);
        self.perform_all(actions, now, out);
        self.advance_all_leases(now, out);
        let actions = self.expiry.timer(facts, &mut self.state.lessor, out);
        self.perform_all(actions, now, out);
        for promoter in self.cluster.promotions.due(facts.now) {
            self.attempt_promotion(promoter, now, out);
        }
        self.transfer_timers(now, out);
        self.stream_timers(now, out);
        self.snapshot_timers(now, out);
        self.maintenance.purge_timer(facts.now, out);
        let term = self.persistence.consistent_term();
        let membership = &self.state.membership;
        let log_version = || self.snapshots.log_version(&self.consensus);
        for row in self.cluster.storage.timer(term, log_version, facts, membership, out) {
            self.persistence.record(row);
        }
        let period = self.config.downgrade_check_time;
        let actions =
            self.cluster.downgrades.timer(period, facts, membership, &mut self.calls, out);
        self.perform_all(actions, now, out);
        let actions = self.maintenance.compactor.timer(self.has_apply_gap(), facts, out);
        self.perform_all(actions, now, out);
        let actions = self.maintenance.periodic_check.timer(facts);
        self.perform_all(actions, now, out);
        let State { store, membership, .. } = &self.state;
        let action =
            self.maintenance.compact_check.timer(store, facts, membership, &mut self.calls, out);
        self.perform_all(action, now, out);
        if self.removal_deadline().is_some_and(|at| at <= facts.now) && out.has_budget() {
            self.remove_old_versions(facts, now, out);
        }
    }

    /// Removes one batch of the key versions that a compaction has made obsolete.
    fn remove_old_versions(&mut self, facts: &Facts, now: Now, out: &mut Outputs) {
        let removal = &mut self.maintenance.removal;
        let state = &mut self.state;
        let actions = removal.remove_batch(&mut state.store, &self.config, facts.now, out);
        self.persistence.record_rows(state);
        self.persistence.flush_soon();
        if state.store.compacting().is_none() {
            self.persistence.end_removal();
        }
        removal.log_finished(&state.store, self.persistence.size(), facts, out);
        self.perform_all(actions, now, out);
    }

    /// When the next batch of old versions is removed. `None` while the database's backlog is full
    /// or a worker has a fork of the store. The pause between batches exists to let entries be
    /// applied, so it is skipped when the next entry itself waits for the removal.
    pub(super) fn removal_deadline(&self) -> Option<Monotonic> {
        let at = self.maintenance.removal.next_deadline(&self.state.store)?;
        if self.large_entry.is_some() || !self.persistence.accepts_removals() {
            return None;
        }
        Some(if self.awaits_removal() { Monotonic::ZERO } else { at })
    }

    /// Limits the database's growth while the store has a compaction to finish.
    pub(super) fn begin_removal(&mut self) {
        if let Some(quota) = quota::limit(&self.config)
            && self.state.store.compacting().is_some()
        {
            self.persistence.begin_removal(quota);
        }
    }

    /// Whether the next entry waits for the pages that a compaction is freeing. A forked entry must
    /// not wait, since the removal waits for the fork. Under the NOSPACE alarm, puts fail and so
    /// need no pages.
    pub(super) fn awaits_removal(&self) -> bool {
        self.consensus
            .next_to_apply_bytes()
            .is_some_and(|bytes| self.persistence.awaits_removal(bytes))
            && self.large_entry.is_none()
            && !self.state.alarms.is_active(AlarmType::Nospace)
    }

    /// Offers the result of a call to each part. Only the part that made the call reacts.
    pub(super) fn peer_call_done(
        &mut self,
        id: CallId,
        result: PeerResult,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(id) = self.calls.call_ended(id, &result, out) else { return };
        let facts = &self.facts(now);
        let membership = &self.state.membership;
        let calls = &mut self.calls;
        let alarms =
            self.maintenance.compact_check.answered(id, &result, facts, membership, calls, out);
        let action = self
            .cluster
            .answered(id, &result, facts, membership, out)
            .or_else(|| self.maintenance.periodic_check.answered(id, &result, calls, out))
            .or_else(|| self.leases.answered(id, result, facts, &self.state.auth, out));
        self.perform_all(alarms.into_iter().chain(action), now, out);
    }

    /// Processes an input, unless it must wait for the entry that issued its token.
    pub(super) fn await_token(&mut self, input: Input, now: Now, out: &mut Outputs) {
        match self.waiting.token_waiters.arrive(input, self.applied.index(), now.monotonic) {
            Admission::Now(input) => self.accept(now, input, out),
            Admission::Later(id) => self.waiting.pending_requests.enter(id, WaitReason::Token),
            Admission::Overflow(inputs) => {
                for input in inputs {
                    self.accept(now, input, out);
                }
            }
        }
    }

    /// Processes the inputs that no longer wait for their tokens.
    pub(super) fn admit_waiters(&mut self, now: Now, out: &mut Outputs) {
        for input in self.waiting.token_waiters.take_due(self.applied.index(), now.monotonic) {
            self.accept(now, input, out);
        }
    }

    /// Advances a lease task. If that answers a stream's renewal, it returns the stream instead of
    /// beginning the next renewal, so that `renew` can call it without recursion.
    fn step_lease(&mut self, task: u64, now: Now, out: &mut Outputs) -> Option<StreamId> {
        let facts = &self.facts(now);
        let State { lessor, auth, membership, .. } = &mut self.state;
        let is_defragmenting = self.maintenance.tasks.is_defragmenting();
        let calls = &mut self.calls;
        let mut view = LeaseView { facts, lessor, auth, membership, calls, is_defragmenting };
        match self.leases.advance(task, &mut view, out)? {
            Action::Renew(stream) => return Some(stream),
            action => self.perform(action, now, out),
        }
        None
    }

    /// Advances a lease task, and then begins the next renewals of its stream.
    pub(super) fn advance_lease(&mut self, task: u64, now: Now, out: &mut Outputs) {
        if let Some(stream) = self.step_lease(task, now, out) {
            self.renew(stream, now, out);
        }
    }

    /// Begins a stream's queued renewals in order, until one has to wait. This is a loop because
    /// recursion would grow the stack with the queue.
    fn renew(&mut self, stream: StreamId, now: Now, out: &mut Outputs) {
        while let Some(lease) = self.leases.next_renewal(stream) {
            let credentials = self.streams.credentials(stream).unwrap_or(&Credentials::None);
            if let Err(error) = self.callers().may_keep_alive(credentials, lease) {
                return self.stream_end(stream, Err(error.into()), out);
            }
            let requester = Requester::Stream(stream);
            let task = self.leases.add(requester, LeaseRequest::Renew, lease, &self.facts(now));
            // If the renewal is answered at once, this loop itself begins the next one.
            self.step_lease(task, now, out);
        }
    }

    /// Advances all lease tasks after time has passed, entries were applied or the leader changed.
    pub(super) fn advance_all_leases(&mut self, now: Now, out: &mut Outputs) {
        for task in self.leases.ids() {
            self.advance_lease(task, now, out);
        }
    }

    /// Promotes a learner, or forwards the request to the leader with the requester's token.
    pub(super) fn promote(
        &mut self,
        by: Promoter,
        learner: MemberId,
        token: Option<Bytes>,
        now: Now,
        out: &mut Outputs,
    ) {
        match self.cluster.promotions.begin(by, learner, token, &self.facts(now)) {
            Some(action) => self.perform(action, now, out),
            None => self.attempt_promotion(by, now, out),
        }
    }

    fn attempt_promotion(&mut self, by: Promoter, now: Now, out: &mut Outputs) {
        let facts = &self.facts(now);
        let membership = &self.state.membership;
        let actions = self.cluster.promotions.attempt(by, facts, membership, &mut self.calls, out);
        self.perform_all(actions, now, out);
    }

    /// Handles a finished defragmentation or hash of the database.
    pub(super) fn task_done(
        &mut self,
        id: DatabaseTaskId,
        answer: DatabaseAnswer,
        now: Now,
        out: &mut Outputs,
    ) {
        if let DatabaseAnswer::Defragmented(size) = answer {
            self.persistence.resized(size);
        }
        let actions = self.maintenance.tasks.done(id, answer, &self.facts(now), out);
        self.perform_all(actions, now, out);
    }

    /// Begins to hand leadership to a voter.
    pub(super) fn begin_transfer(
        &mut self,
        client: Option<RequestId>,
        to: MemberId,
        now: Now,
        out: &mut Outputs,
    ) {
        self.maintenance.transfers.begin(client, to, &self.facts(now), out);
        self.waiting.pending_requests.enter(client, WaitReason::Transfer);
        if to != self.id() {
            self.consensus.transfer_leader(to);
        }
        self.transfer_timers(now, out);
    }

    /// Finishes completed or timed-out transfers, and then a graceful stop that waited for one.
    pub(super) fn transfer_timers(&mut self, now: Now, out: &mut Outputs) {
        let actions = self.maintenance.transfers.timer(&self.facts(now));
        self.perform_all(actions, now, out);
        let Some(leaves_by) = self.shutdown.leaves_by() else { return };
        if !self.maintenance.transfers.delays_stop() || now.monotonic >= leaves_by {
            self.shutdown.stop(exit::clean("received signal"));
        }
    }

    /// Stops gracefully. A leader hands over its leadership first.
    pub(super) fn begin_shutdown(&mut self, now: Now, out: &mut Outputs) {
        if self.shutdown.is_leaving() {
            return;
        }
        let facts = &self.facts(now);
        self.shutdown.begin_graceful(facts.now.after(facts.request_timeout));
        out.log(LogLine::info("closing etcd server"));
        let peers = &self.cluster.peers;
        let is_voter = |peer| self.consensus.is_voter(peer);
        match transfer::successor(facts, &self.state.membership, peers, is_voter, out) {
            Some(to) => self.begin_transfer(None, to, now, out),
            None => self.transfer_timers(now, out),
        }
    }
}
