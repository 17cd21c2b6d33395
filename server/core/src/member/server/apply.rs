//! Applies committed entries to the replicated state.
//!
//! Every member applies the same entries in the same order with the same effect; only the member
//! that proposed an entry has a client to answer (contract-cluster.md, section 4.9).
//!
//! An entry that would cost more than a slice of the step's budget, or wait for the disk, is
//! visited twice: first to hand it to a worker with a fork of the store, then to join the result.
//! Later entries wait, while heartbeats, votes and serializable reads go on.

use std::time::Duration;

use prost::Message as _;
use raft::eraftpb::{Entry, EntryType};

use super::{LargeEntry, Server};
use crate::api::{ApiError, Response};
use crate::auth::{Caller, LoggedOut};
use crate::config::CompatVersion;
use crate::exit;
use crate::member::clients::pending_requests::WaitReason;
use crate::member::clients::quota;
use crate::member::cluster::reconfigure::{change_response, configuration_line};
use crate::member::cluster::storage_version::log_ready_to_downgrade;
use crate::member::cluster::{downgrade, promotions};
use crate::member::io::{Note, Output, Outputs};
use crate::member::part::facts::completed;
use crate::member::part::waiters::{Answer, Promoter, ProposalWaiter, WorkWaiter};
use crate::member::raft::consensus::into_log_entry;
use crate::member::work::{Job, SLICE_BUDGET, WorkResult};
use crate::membership::MemberChange;
use crate::planted::Defect;
use crate::proto::{etcdserverpb as pb, raftpb};
use crate::report::LogLine;
use crate::state::{Applied, Applier, Command, Consequence, Prepared, Proposal};
use crate::storage::snap::V2Data;
use crate::stored::Pins;
use crate::time::{Monotonic, Now};

impl Server {
    /// Whether a worker is still applying the next entry.
    pub(super) fn awaits_large_entry(&self) -> bool {
        matches!(self.large_entry, Some(LargeEntry::Running(_)))
    }

    pub(super) fn large_entry_done(&mut self, result: Result<WorkResult, ApiError>) {
        assert!(self.awaits_large_entry(), "an abandoned entry has no waiter");
        let Ok(WorkResult::Entry(forked)) = result else {
            unreachable!("an awaited entry has no result like {result:?}")
        };
        self.large_entry = Some(LargeEntry::Done(forked));
    }

    /// Gives up the next entry, because a snapshot includes it.
    pub(super) fn abandon_large_entry(&mut self) {
        if let Some(LargeEntry::Running(work)) = self.large_entry.take() {
            self.waiting.work.take(work);
        }
    }

    /// Applies one entry, or hands a large entry to a worker and queues the entry again.
    pub(super) fn apply(&mut self, entry: Entry, now: Now, out: &mut Outputs) {
        assert_eq!(entry.index, self.applied.next_index(), "unexpected committed entry index");
        if entry.index <= self.persistence.consistent_index() {
            return self.apply_again(&entry, now, out);
        }
        self.persistence.begin_entry();
        let auth_revision_before = self.state.auth.revision();
        let had_auth = self.state.auth.is_enabled();
        match entry.entry_type {
            EntryType::EntryConfChange => self.apply_conf_change(&entry, now, out),
            EntryType::EntryNormal if entry.data.is_empty() => self.apply_empty(now, out),
            EntryType::EntryNormal => self.apply_normal(&entry, now, out),
            EntryType::EntryConfChangeV2 => self.panic(
                "unknown entry type; must be either EntryNormal or EntryConfChange".to_owned(),
            ),
        }
        if self.awaits_large_entry() {
            return self.consensus.apply_later(entry);
        }
        self.applied.advance(&entry);
        self.persistence.record_rows(&mut self.state);
        let have_users_changed = self.state.auth.revision() != auth_revision_before;
        // Planted defect: a change of users or roles does not advance the consistent index.
        let skips_index = self.config.planted.is(Defect::AuthNoCi) && have_users_changed;
        if !skips_index {
            self.persistence.advance(entry.index, entry.term);
        }
        out.push(Output::Note(Note::Applied {
            entry: into_log_entry(entry),
            revision: self.state.store.revision(),
            digest: self.state.digest(),
        }));
        let has_enabled_auth = !had_auth && self.state.auth.is_enabled();
        if have_users_changed || has_enabled_auth {
            self.reauthorize_streams(out);
        }
        // One revision's events cannot be split over steps, so their cost is exempt from the
        // budget.
        let before = out.spent();
        self.hub.notify(&self.state.store, now.monotonic, out);
        out.exempt(out.spent() - before);
        self.contenders_advance(now, out);
        self.observers_advance(now, out);
    }

    /// Replays an entry that the database already includes. Only this member's own removal has an
    /// effect.
    fn apply_again(&mut self, entry: &Entry, now: Now, out: &mut Outputs) {
        self.applied.advance(entry);
        if entry.entry_type == EntryType::EntryConfChange
            && let Ok(change) = raftpb::ConfChange::decode(entry.data.clone())
            && change.r#type() == raftpb::ConfChangeType::ConfChangeRemoveNode
            && change.node_id() == self.id().0
            && self.state.membership.is_removed(self.id())
        {
            self.apply_own_removal(now, out);
        }
    }

    /// Stops as etcd does when it panics.
    pub(super) fn panic(&mut self, reason: String) {
        self.shutdown.stop(exit::panic(reason));
    }

    /// Applies an empty entry. That is usually the first entry of a term, which shows that the
    /// leader's log is committed. A configuration change that raft refused also becomes an empty
    /// entry, and is treated alike.
    fn apply_empty(&mut self, now: Now, out: &mut Outputs) {
        let action = self.waiting.reads.first_commit_in_term(now.monotonic);
        if action.is_some() {
            out.log(LogLine::info("first commit in current term: resending ReadIndex request"));
        }
        self.perform_read_actions(action, now, out);
        // A leader may commit its own removal together with the first entry of its term.
        if self.consensus.is_leader() && !self.shutdown.is_removed() {
            // As in etcd, every lease gets one more election timeout, because its client could not
            // renew it during the election.
            let grace = Duration::from_millis(self.config.election_timeout_ms);
            self.state.lessor.promote(now.monotonic, grace);
            self.cluster.versions.check_now();
        }
    }

    fn apply_normal(&mut self, entry: &Entry, now: Now, out: &mut Outputs) {
        let Proposal { id, caller, mut command } = match Proposal::decode(&entry.data) {
            Ok(proposal) => proposal,
            Err(error) => return self.shutdown.stop(error.into()),
        };
        if matches!(command, Command::NoOp) {
            self.check_v2_request(entry, out);
        }
        // etcd 3.5 never answers a downgrade request, so the client times out.
        let is_left_to_time_out =
            self.config.compat == CompatVersion::V3_5 && matches!(command, Command::Downgrade(_));
        let is_awaited = self.waiting.proposals.awaits(id, &entry.data);
        // The pins keep the values in memory until the command is applied.
        let Some(_pins) = self.pin_or_fork(&command, &caller, is_awaited, now, out) else { return };
        let waiter =
            if is_left_to_time_out { None } else { self.waiting.proposals.take(id, &entry.data) };
        // Planted defect: a member without a waiter skips the transaction's reads.
        if self.config.planted.is(Defect::ApplySkipRangeRemote)
            && waiter.is_none()
            && let Command::Txn(txn) = &mut command
        {
            txn.success.retain(may_write);
            txn.failure.retain(may_write);
        }
        // `apply_command` takes the large entry, so this must be read first.
        let is_large = self.large_entry.is_some();
        let answer = self.apply_command(command, &caller, waiter.is_some(), now, out);
        if self.has_just_exceeded_quota(&answer, entry.index) {
            self.quota_exceeded(waiter, now, out);
        } else if let Some(waiter) = waiter {
            self.finish_proposal(waiter, answer, now, out);
        } else if is_large && let Ok(Some(response)) = answer {
            // The client may have left while the fork ran. A worker frees the large response.
            out.push(Output::Work(self.waiting.work.discard(self.state.store.view(), response)));
        }
    }

    /// Pins the values that the next entry's command reads. Returns `None` if the command was
    /// handed to a worker instead.
    fn pin_or_fork(
        &mut self,
        command: &Command,
        caller: &Caller,
        is_answered: bool,
        now: Now,
        out: &mut Outputs,
    ) -> Option<Pins> {
        if self.large_entry.is_some() {
            // This is the second visit, and the worker has read the values.
            return Some(Pins::default());
        }
        let index = self.applied.next_index();
        let by = Applier {
            identity: self.identity,
            config: &self.config,
            now: now.monotonic,
            index,
            caller,
            is_answered,
        };
        match self.state.prepare(command, &by, SLICE_BUDGET) {
            Prepared::InStep(pins) => Some(pins),
            Prepared::OnFork(fork) => {
                let work = self.start_work(WorkWaiter::LargeEntry, Job::Entry(fork), out);
                self.large_entry = Some(LargeEntry::Running(work));
                None
            }
        }
    }

    /// Stops the member if the entry is a write that an etcd member accepted through its v2 API,
    /// because the next snapshot would lose that data. Replayed entries are skipped: they were
    /// checked together with later deletions when the log was opened.
    fn check_v2_request(&mut self, entry: &Entry, out: &mut Outputs) {
        if self.applied.is_replayed(entry.index) {
            return;
        }
        let mut data = V2Data::default();
        data.apply(&entry.data);
        match data.check("a new raft entry", self.config.v2_data_policy()) {
            Ok(line) => out.extend_lines(line),
            Err(error) => {
                out.log(LogLine::fatal("illegal v2store content").with("error", error));
                self.shutdown.stop(exit::fatal("illegal v2store content"));
            }
        }
    }

    /// Applies a command to the replicated state, or merges the result of the worker that applied
    /// it.
    fn apply_command(
        &mut self,
        command: Command,
        caller: &Caller,
        is_answered: bool,
        now: Now,
        out: &mut Outputs,
    ) -> Answer {
        if matches!(command, Command::Auth(_)) {
            // An auth command may rebuild the permissions of all users of a role.
            out.spend(SLICE_BUDGET);
        }
        // Only a planted defect exempts a transaction from the quota.
        let skips_quota = matches!(&command, Command::Txn(txn) if self.state.skips_quota(txn));
        let has_space =
            skips_quota || quota::has_space(command.cost(), &self.config, &self.persistence);
        let index = self.applied.next_index();
        let by = Applier {
            identity: self.identity,
            config: &self.config,
            now: now.monotonic,
            index,
            caller,
            is_answered,
        };
        let before = self.state.store.revision();
        let is_owed = |revision| self.retained.wants_view(&self.hub, revision);
        let uncompacted = matches!(&command, Command::Compact(it) if is_owed(it.revision))
            .then(|| self.state.store.view());
        let Applied { answer, lines, consequence } = match self.large_entry.take() {
            None => self.state.apply(command, &by),
            Some(LargeEntry::Done(forked)) => {
                // The fork has done most of the work. Freeing the old index is slow, so a worker
                // does it.
                out.push(Output::Work(self.waiting.work.discard(self.state.store.view(), ())));
                out.spend(SLICE_BUDGET);
                self.state.join(&command, *forked)
            }
            Some(LargeEntry::Running(_)) => unreachable!("nothing is applied beside a fork"),
        };
        let added = self.state.store.revision() - before;
        assert!(matches!(added, 0 | 1), "a command makes at most one revision");
        assert!(added == 0 || answer.is_ok(), "a command that fails changes no key");
        if let Some(view) = uncompacted
            && view.compact_revision() < self.state.store.compact_revision()
        {
            self.retained.keep(view, &self.state.store, now.monotonic);
        }
        self.leases.count_applied(&answer, out);
        out.spend(self.state.store.take_units());
        out.extend_lines(lines);
        if let Some(consequence) = consequence {
            self.apply_consequence(consequence, now.monotonic, out);
        }
        // The command takes effect anyway: quotas and database sizes differ between members.
        if has_space { answer } else { answer.and(Err(ApiError::NoSpace)) }
    }

    /// Carries out a command's side effects on this member.
    fn apply_consequence(&mut self, consequence: Consequence, now: Monotonic, out: &mut Outputs) {
        match consequence {
            Consequence::Stop(stop) => self.shutdown.stop(stop),
            Consequence::Compacting { is_physical } => {
                self.maintenance.removal.begin(&self.state.store, now, out);
                self.begin_removal();
                self.persistence.flush_soon();
                if is_physical {
                    self.maintenance.removal.set_awaited_index(self.applied.next_index());
                }
            }
            // After a downgrade, the older binary must not replay entries of the newer version, so
            // a lowered version forces a snapshot.
            Consequence::VersionSet(before) => {
                let version = self.state.membership.cluster_version().cloned();
                if let (Some(before), Some(version)) = (before, version)
                    && version < before
                {
                    self.force_snapshot(&before, &version, out);
                }
                self.cluster.storage.schedule_check();
            }
            Consequence::Downgrading(target) if self.config.compat == CompatVersion::V3_5 => {
                log_ready_to_downgrade(&target, self.config.compat, out);
            }
            // Later versions are ready once their database is in the older format.
            Consequence::Downgrading(_) => {}
            Consequence::LoggedIn { token, user } => self.logins.add(token, user, now),
            Consequence::LoggedOut(LoggedOut::All) => self.logins.log_out_all(),
            Consequence::LoggedOut(LoggedOut::User(_))
                if self.config.planted.is(Defect::AuthTokensKept) => {}
            Consequence::LoggedOut(LoggedOut::User(user)) => {
                self.logins.log_out(&user, self.state.auth.revision());
            }
        }
    }

    /// Passes the result of a proposal to its waiter. A publication or a downgrade counts as
    /// successful here, whatever the `answer`; `fail_proposal` handles their failures.
    pub(super) fn finish_proposal(
        &mut self,
        waiter: ProposalWaiter,
        answer: Answer,
        now: Now,
        out: &mut Outputs,
    ) {
        match waiter {
            // `completed` keeps the revision of the answer, and ignores the 0.
            ProposalWaiter::Client(id) => match completed(answer, self.header(0)) {
                Ok(response @ Response::Compact(_)) => {
                    self.waiting.pending_requests.enter(Some(id), WaitReason::Compaction);
                    let index = self.applied.next_index();
                    let store = &self.state.store;
                    let actions = self.maintenance.removal.applied(id, response, index, store);
                    self.perform_all(actions, now, out);
                }
                result => self.reply(id, result, out),
            },
            ProposalWaiter::PeerPromote(call) => {
                let by = Promoter::Peer(call);
                let members = self.state.membership.members().cloned().collect();
                let action = match answer {
                    Ok(_) => promotions::promoted(by, members, &self.facts(now)),
                    Err(error) => promotions::refuse(by, error),
                };
                self.perform(action, now, out);
            }
            ProposalWaiter::Publish => self.cluster.publish.published(&self.facts(now), out),
            ProposalWaiter::NoSpace(id) => self.reply(id, Err(ApiError::NoSpace), out),
            ProposalWaiter::Compactor => {
                self.maintenance.compactor.compacted(answer.map(|_| ()), &self.facts(now), out)
            }
            ProposalWaiter::Downgrade(pending) => {
                let actions =
                    downgrade::succeeded(&pending, &self.facts(now), &self.state.membership);
                self.perform_all(actions, now, out);
            }
            ProposalWaiter::Login(login) => {
                let header = self.header(0);
                let auth = &self.state.auth;
                let action = self.logins.logged_in(login, answer, header, auth, now, out);
                self.perform(action, now, out);
            }
            ProposalWaiter::ContenderStep(id, step) => self.step_done(id, step, answer, now, out),
            ProposalWaiter::Unawaited => {}
        }
    }

    fn apply_conf_change(&mut self, entry: &Entry, now: Now, out: &mut Outputs) {
        match raftpb::ConfChange::decode(entry.data.clone()) {
            Ok(change) => self.apply_member_change(&change, &entry.data, now, out),
            Err(error) => self.panic(format!("unmarshal should never fail ({error})")),
        }
    }

    /// Applies a committed configuration change, or reports why it is invalid. `data` is the
    /// content of its entry.
    fn apply_member_change(
        &mut self,
        conf_change: &raftpb::ConfChange,
        data: &[u8],
        now: Now,
        out: &mut Outputs,
    ) {
        let change = match MemberChange::decode(conf_change) {
            Ok(change) => change,
            Err(error) => return self.panic(error.to_string()),
        };
        let waiter = self.waiting.proposals.take(conf_change.id(), data);
        if self.config.planted.is(Defect::MemberIdReuse) {
            self.state.membership.readmit(change.id());
        }
        if let Err(error) = self.state.membership.validate(&change, self.config.max_learners) {
            let line = LogLine::error("Validation on configuration change failed")
                .with("shouldApplyV3", "true")
                .with("error", error);
            out.log(line);
            if let Some(waiter) = waiter {
                self.fail_proposal(waiter, error.api(), now, out);
            }
            return;
        }
        if let Err(error) = self.consensus.apply_conf_change(conf_change) {
            return self.panic(error);
        }
        let voters = self.consensus.voters();
        let learners = self.consensus.learners();
        let index = self.applied.next_index();
        out.log(configuration_line(self.id(), &voters, &learners));
        let line = LogLine::info("applied a configuration change through raft")
            .with("local-member-id", self.id())
            .with("raft-conf-change", conf_change.r#type().as_str_name())
            .with("raft-conf-change-node-id", change.id());
        out.log(line);
        out.push(Output::Note(Note::Configured { index, voters, learners }));
        self.cluster.peers.follow(self.id(), &change, out);
        // Planted defect: a promotion reaches raft but not the list of members.
        let is_unlisted = self.config.planted.is(Defect::MemberPromoteUnlisted)
            && matches!(change, MemberChange::Promote(_));
        if !is_unlisted {
            out.log(self.state.change_members(change.clone(), self.identity));
            self.persistence.record_conf_state();
        }
        if self.state.membership.is_removed(self.id()) {
            self.apply_own_removal(now, out);
        }
        match waiter {
            Some(ProposalWaiter::Client(id)) => {
                let response = change_response(&change, &self.facts(now), &self.state.membership);
                self.reply(id, Ok(response), out);
            }
            Some(waiter @ ProposalWaiter::PeerPromote(_)) => {
                self.finish_proposal(waiter, Ok(None), now, out)
            }
            // No other kind of waiter proposes a change of members.
            _ => {}
        }
    }

    /// Handles this member's removal. It lingers for a second so that peers learn of it, then
    /// stops.
    fn apply_own_removal(&mut self, now: Now, out: &mut Outputs) {
        if !self.shutdown.is_removed() {
            self.shutdown.mark_removed(now.monotonic);
            // Raft keeps a removed member as leader, but its successor would not learn of lease
            // renewals served here. So this member stops renewing, although etcd continues.
            self.state.lessor.demote();
            self.log_removed(out);
        }
    }

    /// Whether an entry exceeded this member's quota and the alarm is not raised yet. False during
    /// replay after a restart, because the alarm may have been disarmed since.
    fn has_just_exceeded_quota(&self, answer: &Answer, index: u64) -> bool {
        matches!(answer, Err(ApiError::NoSpace))
            && !self.state.alarms.is_active(pb::AlarmType::Nospace)
            && !self.applied.is_replayed(index)
    }

    /// Raises the alarm after an entry was applied. The entry's client waits for the alarm.
    fn quota_exceeded(&mut self, waiter: Option<ProposalWaiter>, now: Now, out: &mut Outputs) {
        out.log(quota::exceeded_line(&self.config));
        let waiter = match waiter {
            Some(ProposalWaiter::Client(id)) => ProposalWaiter::NoSpace(id),
            Some(other) => {
                self.fail_proposal(other, ApiError::NoSpace, now, out);
                ProposalWaiter::Unawaited
            }
            None => ProposalWaiter::Unawaited,
        };
        self.perform(quota::raise_alarm(self.id(), waiter), now, out);
    }
}

/// Whether an operation of a transaction is anything other than a range read.
fn may_write(op: &pb::RequestOp) -> bool {
    !matches!(op.request, Some(pb::request_op::Request::RequestRange(_)))
}
