//! Answers clients, and routes to their waiters the results of read indexes and of jobs, and the
//! failures of proposals.

use super::Server;
use crate::api::{ApiError, CallError, Response};
use crate::config::CompatVersion;
use crate::exit;
use crate::id::RequestId;
use crate::member::auth::logins;
use crate::member::clients::pending_requests::WaitReason;
use crate::member::cluster::downgrade;
use crate::member::cluster::reconfigure::member_list;
use crate::member::io::{Output, Outputs, PeerAnswer};
use crate::member::maintenance::corruption::CompactCheck;
use crate::member::part::calls::{peer_refusal, status};
use crate::member::part::facts::completed;
use crate::member::part::waiters::{ProposalWaiter, ReadWaiter, Search, WorkWaiter};
use crate::member::work::{Job, SLICE_BUDGET, WorkDone, WorkId, WorkResult};
use crate::mvcc::Counting;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::report::LogLine;
use crate::storage::damage;
use crate::time::Now;

impl Server {
    /// Answers a client. An error keeps its own gRPC code.
    pub(super) fn reply(
        &mut self,
        id: RequestId,
        result: Result<Response, ApiError>,
        out: &mut Outputs,
    ) {
        // Planted defect: an error loses its gRPC code.
        let is_lost = self.config.planted.is(Defect::ApiLostCode);
        let error = |error| if is_lost { CallError::Relayed(error) } else { CallError::Api(error) };
        self.answer(id, result.map_err(error), out);
    }

    /// Like `reply`, but also accepts disk errors, and relayed errors, which lose their gRPC code.
    pub(super) fn answer(
        &mut self,
        id: RequestId,
        result: Result<Response, CallError>,
        out: &mut Outputs,
    ) {
        self.waiting.pending_requests.remove(id);
        out.push(Output::Reply { id, result: Box::new(result) });
    }

    /// Drops a canceled request. It may still take effect.
    pub(super) fn cancel(&mut self, id: RequestId, now: Now, out: &mut Outputs) {
        // Planted defect: a canceled read stays queued.
        let is_kept = self.config.planted.is(Defect::ReadKept)
            && matches!(self.waiting.pending_requests.reason(id), Some(WaitReason::Read(_)));
        if !is_kept {
            match self.waiting.pending_requests.remove(id) {
                Some(WaitReason::Read(number)) => self.waiting.reads.forget(number),
                Some(WaitReason::Proposal(entry)) => drop(self.waiting.proposals.give_up(entry)),
                Some(WaitReason::Token) => self.waiting.token_waiters.forget(id),
                Some(WaitReason::Work(work)) => drop(self.waiting.work.take(work)),
                Some(WaitReason::Promotion) => self.cluster.promotions.forget(id),
                Some(WaitReason::Lease(task)) => self.leases.forget(task),
                Some(WaitReason::Compaction) => self.maintenance.removal.forget(id),
                Some(WaitReason::Transfer) => self.maintenance.transfers.forget(id),
                Some(WaitReason::Task(task)) => self.maintenance.tasks.forget(task),
                None => {}
            }
        }
        self.contender_cancel(id, now, out);
    }

    /// Tells a waiter that its proposal has failed or timed out.
    pub(super) fn fail_proposal(
        &mut self,
        waiter: ProposalWaiter,
        error: ApiError,
        now: Now,
        out: &mut Outputs,
    ) {
        match waiter {
            ProposalWaiter::Publish => {
                self.cluster.publish.failed(error, &self.facts(now), &self.config, out)
            }
            ProposalWaiter::Downgrade(pending) => {
                let facts = &self.facts(now);
                let membership = &self.state.membership;
                let actions = downgrade::failed(&pending, error, facts, membership, out);
                self.perform_all(actions, now, out);
            }
            other => self.finish_proposal(other, Err(error), now, out),
        }
    }

    /// Fails all waiters and ends all streams, when the member stops.
    pub(super) fn fail_all_waiters(&mut self, error: ApiError, now: Now, out: &mut Outputs) {
        for waiter in self.waiting.proposals.drain() {
            // A failed publication would be logged and retried, but the member is stopping.
            if !matches!(waiter, ProposalWaiter::Publish) {
                self.fail_proposal(waiter, error, now, out);
            }
        }
        for reader in self.waiting.reads.drain() {
            self.fail_read(reader, error, now, out);
        }
        for id in self.streams.drain() {
            self.maintenance.exports.close(id, out);
            out.push(Output::StreamEnd { id, result: Err(error.into()) });
        }
        let mut actions = self.cluster.promotions.fail_all(error);
        actions.extend(self.maintenance.removal.answer_all(Err(error)));
        self.perform_all(actions, now, out);
        let transfers = self.maintenance.transfers.drain();
        for id in transfers.into_iter().chain(self.maintenance.tasks.take_waiters()) {
            self.reply(id, Err(error), out);
        }
        for waiter in self.waiting.work.drain() {
            self.fail_work(waiter, error, now, out);
        }
        let mut actions = self.waiting.token_waiters.fail_all(error);
        actions.extend(self.leases.fail_all(error));
        self.perform_all(actions, now, out);
        self.fail_all_contenders(error, out);
    }

    /// Answers a read from the present state.
    pub(super) fn serve_read(&mut self, reader: ReadWaiter, now: Now, out: &mut Outputs) {
        if let Err(error) = self.callers().may_read(&reader) {
            return self.fail_read(reader, error, now, out);
        }
        match reader {
            ReadWaiter::Range(id, _, range) => self.serve_range(id, range, out),
            ReadWaiter::Txn(id, _, txn) => self.serve_txn(id, txn, out),
            ReadWaiter::MemberList(id) => {
                self.perform(member_list(id, &self.facts(now), &self.state.membership), now, out)
            }
            ReadWaiter::Login(login) => {
                self.perform(logins::log_in(login, &self.state.auth, out), now, out)
            }
            ReadWaiter::Contender(id) => self.contender_confirmed(id, now, out),
            ReadWaiter::ElectionLeader(id, _, name) => {
                self.search(Search::Leader(id), &name, now, out);
            }
            ReadWaiter::Observer(id) => self.observe_begin(id, now, out),
            ReadWaiter::RangeStream(id) => self.range_begin(id, out),
            ReadWaiter::DowngradeEnabled(id) => {
                let answer =
                    PeerAnswer::DowngradeEnabled(self.state.membership.downgrade().enabled);
                out.push(Output::PeerAnswer { id, result: Ok(answer) });
            }
            ReadWaiter::Downgrade(pending) => {
                let actions =
                    downgrade::confirmed(pending, &self.facts(now), &self.state.membership, out);
                self.perform_all(actions, now, out);
            }
            ReadWaiter::LeaseTask(task) => {
                self.leases.confirmed(task, &self.facts(now));
                self.advance_lease(task, now, out);
            }
            ReadWaiter::LeaseScan => {
                let actions = self.expiry.scan(&self.facts(now), &mut self.state.lessor, out);
                self.perform_all(actions, now, out);
            }
            ReadWaiter::CorruptionCheck => {
                let action = self.maintenance.periodic_check.confirmed();
                self.perform(action, now, out);
            }
        }
    }

    /// Answers the read of a single key within the step if possible. A worker reads anything else.
    fn serve_range(&mut self, id: RequestId, range: pb::RangeRequest, out: &mut Outputs) {
        let store = &self.state.store;
        // A key whose value is in memory costs so little that it is read even without budget.
        // Copying a value from the page cache does need budget.
        let is_cheap = range.range_end.is_empty()
            && (out.has_budget() || !store.has_stored_values_at(range.revision));
        let result = if is_cheap { store.try_get(&range) } else { None };
        out.spend(store.take_units());
        let Some(result) = result else {
            store.counts.add_range();
            self.start_work(WorkWaiter::Client(id), Job::Range(range, Counting::Range), out);
            return;
        };
        let header = Some(self.header(store.revision()));
        self.reply(
            id,
            result.map(|range| Response::Range(pb::RangeResponse { header, ..range })),
            out,
        );
    }

    /// Answers a read-only transaction within the step if it is cheap and its values are in memory.
    /// Otherwise a worker runs it.
    fn serve_txn(&mut self, id: RequestId, txn: pb::TxnRequest, out: &mut Outputs) {
        let store = &self.state.store;
        let is_cheap = out.affords(store.txn_cost(&txn, SLICE_BUDGET));
        // The client gets the results of the ranges, so their values must be pinned too.
        let is_answered = true;
        let pins = if is_cheap { store.pin_txn(&txn, is_answered) } else { None };
        // The pins keep the values in memory until the read ends.
        let result = pins.map(|_pins| store.read_txn(&txn));
        out.spend(store.take_units());
        let Some(result) = result else {
            self.start_work(WorkWaiter::Client(id), Job::Txn(txn), out);
            return;
        };
        let header = Some(self.header(store.revision()));
        self.reply(id, result.map(|txn| Response::Txn(pb::TxnResponse { header, ..txn })), out);
    }

    /// Tells a reader that it has no read index, or lacks permission.
    pub(super) fn fail_read(
        &mut self,
        reader: ReadWaiter,
        error: ApiError,
        now: Now,
        out: &mut Outputs,
    ) {
        match reader {
            ReadWaiter::Range(id, ..) | ReadWaiter::Txn(id, ..) | ReadWaiter::MemberList(id) => {
                self.reply(id, Err(error), out);
            }
            ReadWaiter::Login(login) => self.reply(login.client, Err(error), out),
            ReadWaiter::Contender(id) => self.contender_unconfirmed(id, error, now, out),
            ReadWaiter::ElectionLeader(id, ..) => self.fail_relayed(id, error, out),
            ReadWaiter::Observer(id) => self.observe_fail(id, error, out),
            ReadWaiter::RangeStream(id) => self.range_fail(id, error, out),
            ReadWaiter::DowngradeEnabled(call) => out.push(peer_refusal(
                call,
                status::INTERNAL_ERROR,
                &format!("failed linearized read: {error}"),
            )),
            ReadWaiter::Downgrade(pending) => {
                self.fail_proposal(ProposalWaiter::Downgrade(pending), error, now, out)
            }
            ReadWaiter::LeaseTask(task) => self.leases.unconfirmed(task),
            // The next scan retries.
            ReadWaiter::LeaseScan => self.expiry.confirmation_failed(),
            ReadWaiter::CorruptionCheck => self.maintenance.periodic_check.failed(error, out),
        }
    }

    /// Hands a job to a worker. If a client waits for the job, its cancellation drops the waiter.
    pub(super) fn start_work(&mut self, waiter: WorkWaiter, job: Job, out: &mut Outputs) -> WorkId {
        let client = waiter.client();
        let call = waiter.call();
        let work = self.waiting.work.register(waiter, call, job, &self.state.store);
        let id = work.id;
        out.push(Output::Work(Box::new(work)));
        self.waiting.pending_requests.enter(client, WaitReason::Work(id));
        id
    }

    /// Fails the waiter of unfinished work when the member stops. Streams are ended separately.
    pub(super) fn fail_work(
        &mut self,
        waiter: WorkWaiter,
        error: ApiError,
        now: Now,
        out: &mut Outputs,
    ) {
        match waiter {
            WorkWaiter::Client(id) | WorkWaiter::Password(id, ..) => {
                self.reply(id, Err(error), out);
            }
            WorkWaiter::Login(login) => self.reply(login.client, Err(error), out),
            WorkWaiter::PeerHashKv(call) => self.answer_hash_kv(call, Err(error), out),
            WorkWaiter::Search(Search::Leader(id)) => self.fail_relayed(id, error, out),
            WorkWaiter::Search(Search::Observer(id)) => self.observe_fail(id, error, out),
            WorkWaiter::Search(Search::Predecessor(id, _)) => {
                self.contender_unconfirmed(id, error, now, out);
            }
            WorkWaiter::CorruptionCheck
            | WorkWaiter::CompactCheck
            | WorkWaiter::LargeEntry
            | WorkWaiter::RangeStream(_)
            | WorkWaiter::Watchers => {}
        }
    }

    /// Passes a job's result to its waiter. If the waiter is gone, a worker frees the result.
    pub(super) fn work_done(&mut self, done: WorkDone, now: Now, out: &mut Outputs) {
        if let Some(error) = done.read_failure {
            let text = "failed to read a value from the database";
            out.log(damage::with_remedy(LogLine::fatal(text).with("error", &*error)));
            return self.shutdown.stop(exit::fatal(format!("{text}: {error}")));
        }
        out.extend_lines(done.damage.map(damage::found_line));
        let Some(waiter) = self.waiting.work.take(done.id) else {
            if let Ok(result) = done.result {
                out.push(Output::Work(self.waiting.work.discard(self.state.store.view(), result)));
            }
            return;
        };
        let result = done.result;
        match waiter {
            WorkWaiter::Client(id) => {
                // `completed` keeps the revision at which the worker read, and ignores the 0.
                let answer = result.map(|result| Some(self.work_response(result)));
                self.reply(id, completed(answer, self.header(0)), out);
            }
            WorkWaiter::PeerHashKv(call) => self.answer_hash_kv(call, result, out),
            WorkWaiter::CorruptionCheck if done.damage.is_some() => {
                let facts = &self.facts(now);
                let alarm = self.maintenance.periodic_check.found_damage(facts);
                self.perform(alarm, now, out);
            }
            WorkWaiter::CompactCheck => {
                let alarm = done.damage.map(|_| CompactCheck::found_damage(&self.facts(now)));
                self.perform_all(alarm, now, out);
            }
            WorkWaiter::CorruptionCheck => {
                let facts = &self.facts(now);
                let check = &mut self.maintenance.periodic_check;
                let actions =
                    check.hashed(result, facts, &self.state.membership, &mut self.calls, out);
                self.perform_all(actions, now, out);
            }
            WorkWaiter::Login(login) => {
                let action = self.logins.password_checked(login, result, out);
                self.perform(action, now, out);
            }
            WorkWaiter::Password(id, credentials, request) => {
                self.perform(logins::password_hashed(id, credentials, *request, result), now, out);
            }
            WorkWaiter::LargeEntry => self.large_entry_done(result),
            WorkWaiter::RangeStream(id) => self.range_chunk_read(id, result, out),
            WorkWaiter::Watchers => {
                let result = result.expect("a job of watchers fails only by a read failure");
                self.hub.job_done(result, now.monotonic, out);
            }
            WorkWaiter::Search(search) => self.search_done(search, result, now, out),
        }
    }

    /// Turns the result of a client's job into its response, whose header has only the revision.
    fn work_response(&self, result: WorkResult) -> Response {
        match result {
            WorkResult::Range(response) => Response::Range(response),
            WorkResult::Txn(response) => {
                self.state.store.counts.add_read(&response);
                Response::Txn(response)
            }
            WorkResult::HashKv(mut response) => {
                let hashed = response.header.as_ref().map(|header| header.revision);
                let is_newest = hashed == Some(response.hash_revision);
                response.hash_revision = self.reported_hash_revision(&response);
                // Planted defect: the hash is labeled with the revision at the time of the reply.
                if self.config.planted.is(Defect::HashLateRevision) && is_newest {
                    response.hash_revision = self.state.store.revision();
                }
                Response::HashKv(response)
            }
            WorkResult::Password(_)
            | WorkResult::PasswordMatches(_)
            | WorkResult::Entry(_)
            | WorkResult::Events(_)
            | WorkResult::Loaded(_) => {
                unreachable!("no job of a client has such a result")
            }
        }
    }

    /// Before etcd 3.6, the response omits the hashed revision.
    pub(super) fn reported_hash_revision(&self, response: &pb::HashKvResponse) -> i64 {
        if self.config.compat == CompatVersion::V3_5 { 0 } else { response.hash_revision }
    }
}
