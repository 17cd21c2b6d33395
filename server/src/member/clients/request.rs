//! Requests of the client API: which path each takes, and how reads are served.

use super::pending_requests::WaitReason;
use crate::api::{ApiError, Request, Response, check};
use crate::config::CompatVersion;
use crate::id::RequestId;
use crate::member::Server;
use crate::member::auth::logins::Login;
use crate::member::io::{Credentials, Output, Outputs, SLICE_BUDGET};
use crate::member::server::{ProposalWaiter, ReadWaiter, WorkWaiter};
use crate::member::services::concurrency::Primitive;
use crate::member::services::search::Search;
use crate::member::work::{Job, WorkDone, WorkId, WorkResult};
use crate::mvcc::Counting;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::proto::v3electionpb::{CampaignRequest, ProclaimRequest};
use crate::proto::v3lockpb::LockRequest;
use crate::report::{Level, LogLine};
use crate::state::{Command, Proposal};
use crate::storage::database::DatabaseTask;
use crate::storage::log::EntryKind;
use crate::time::{Monotonic, Now, Wall};

/// Committed entries may be this far ahead of applied ones before new proposals are refused.
const APPLY_GAP_MAX: u64 = 5_000;

impl Server {
    /// Dispatches a request; the reply follows now or later.
    pub(in crate::member) fn dispatch(
        &mut self,
        id: RequestId,
        request: Request,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) {
        if self.refuse_for_space(id, &request, now, out) {
            return;
        }
        let result = self.route(id, request, credentials, now, out);
        if let Err(error) = result {
            self.reply(id, Err(error), out);
        }
    }

    fn route(
        &mut self,
        id: RequestId,
        request: Request,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        match request {
            Request::Range(range) => {
                check::range(&range)?;
                let reader = ReadWaiter::Range(id, credentials.clone(), range);
                self.read(reader, now, out);
            }
            Request::Put(put) => {
                check::put(&put)?;
                self.write(id, Command::Put(put), credentials, now, out)?;
            }
            Request::DeleteRange(delete) => {
                check::delete_range(&delete)?;
                self.write(id, Command::DeleteRange(delete), credentials, now, out)?;
            }
            Request::Txn(txn) => {
                check::txn(&txn, self.config.max_txn_ops)?;
                if check::is_read_only(&txn) {
                    self.read(ReadWaiter::Txn(id, credentials.clone(), txn), now, out);
                } else {
                    self.write(id, Command::Txn(txn), credentials, now, out)?;
                }
            }
            Request::Compact(compaction) => {
                self.write(id, Command::Compact(compaction), credentials, now, out)?;
            }
            Request::LeaseGrant(mut grant) => {
                check::lease_grant(&grant)?;
                if grant.id == 0 {
                    grant.id = self.ids.next_lease_id();
                }
                self.write(id, Command::LeaseGrant(grant), credentials, now, out)?;
            }
            Request::LeaseRevoke(revoke) => {
                self.write(id, Command::LeaseRevoke(revoke), credentials, now, out)?;
            }
            Request::Alarm(alarm) => self.alarm(id, alarm, credentials, now, out)?,
            Request::Downgrade(request) => self.downgrade(id, &request, now, out)?,
            Request::Auth(request) => self.auth(id, request, credentials, now, out)?,
            Request::Authenticate(request) => {
                self.register_read(ReadWaiter::Login(Login::new(id, request)), now, out);
            }
            Request::LeaseTimeToLive(request) => {
                let caller = self.caller_of(credentials)?;
                self.lease_time_to_live(id, caller, request, now, out);
            }
            other => return self.route_concurrency(id, other, credentials, now, out),
        }
        Ok(())
    }

    /// Routes lock and election requests.
    fn route_concurrency(
        &mut self,
        id: RequestId,
        request: Request,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        match request {
            Request::Lock(LockRequest { name, lease }) => {
                self.contend(id, (name, lease), Primitive::Lock, credentials, now, out);
            }
            Request::Campaign(CampaignRequest { name, lease, value }) => {
                self.contend(id, (name, lease), Primitive::Election(value), credentials, now, out);
            }
            Request::Unlock(request) => self.unlock(id, request.key, credentials, now, out),
            Request::Proclaim(ProclaimRequest { leader, value }) => {
                self.proclaim_or_resign(id, leader, Some(value), credentials, now, out);
            }
            Request::Resign(request) => {
                self.proclaim_or_resign(id, request.leader, None, credentials, now, out);
            }
            Request::Leader(request) => {
                let reader = ReadWaiter::ElectionLeader(id, credentials.clone(), request.name);
                self.register_read(reader, now, out);
            }
            other => self.route_cluster(id, other, credentials, now, out)?,
        }
        Ok(())
    }

    fn route_cluster(
        &mut self,
        id: RequestId,
        request: Request,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        match request {
            Request::LeaseLeases(_) => {
                let leases =
                    self.state.lessor.leases().into_iter().map(|id| pb::LeaseStatus { id });
                let response = pb::LeaseLeasesResponse {
                    header: Some(self.header(self.state.store.revision())),
                    leases: leases.collect(),
                };
                self.reply(id, Ok(Response::LeaseLeases(response)), out);
            }
            Request::MemberAdd(request) => self.member_add(id, request, now, out)?,
            Request::MemberRemove(request) => self.member_remove(id, &request, now, out)?,
            Request::MemberUpdate(request) => self.member_update(id, request, now, out)?,
            Request::MemberPromote(request) => {
                self.member_promote(id, &request, credentials, now, out)?
            }
            Request::MemberList(request) if request.linearizable => {
                self.register_read(ReadWaiter::MemberList(id), now, out);
            }
            Request::MemberList(_) => self.member_list(id, out),
            Request::Status(_) => {
                let status = self.status();
                self.reply(id, Ok(Response::Status(Box::new(status))), out);
            }
            Request::Defragment(_) if self.persistence.has_database() => {
                self.start_task(id, DatabaseTask::Defragment, out);
            }
            Request::Defragment(_) => {
                self.state.store.defragment();
                self.reply(id, Ok(Response::Defragment(pb::DefragmentResponse::default())), out);
            }
            Request::Hash(_) if self.persistence.has_database() => {
                self.start_task(id, DatabaseTask::Hash, out);
            }
            Request::Hash(_) => self.start_work(WorkWaiter::Client(id), Job::Hash, out),
            Request::HashKv(request) => {
                self.start_work(WorkWaiter::Client(id), Job::HashKv(request.revision), out);
            }
            Request::MoveLeader(request) => self.move_leader(id, request.target_id, now, out)?,
            _ => return Err(ApiError::UnknownMethod),
        }
        Ok(())
    }

    /// Whether new proposals are refused until more is applied.
    pub(in crate::member) fn has_apply_gap(&self) -> bool {
        let is_planted = self.config.defect().is(Defect::RaftNoBacklogLimit);
        self.consensus.commit() > self.applied.index() + APPLY_GAP_MAX && !is_planted
    }

    /// Proposes a client's write.
    pub(in crate::member) fn write(
        &mut self,
        request: RequestId,
        command: Command,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        let waiter = ProposalWaiter::Client(request);
        self.write_for(waiter, request, command, credentials, now, out)
    }

    /// Proposes a command on behalf of a client, with the given waiter.
    pub(in crate::member) fn write_for(
        &mut self,
        waiter: ProposalWaiter,
        request: RequestId,
        command: Command,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        if self.has_apply_gap() {
            return Err(ApiError::TooManyRequests);
        }
        let caller = self.caller_of(credentials)?;
        let id = self.ids.next_id();
        let data = Proposal { id, caller, command }.encode();
        if data.len() > self.config.max_request_bytes {
            return Err(ApiError::RequestTooLarge);
        }
        out.push(Output::Note(crate::member::io::Note::Proposed { request, entry_id: id }));
        self.propose(id, EntryKind::Normal, data.into(), waiter, now, out);
        Ok(())
    }

    fn alarm(
        &mut self,
        id: RequestId,
        alarm: pb::AlarmRequest,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        if self.config.defect().is(Defect::WalCiAhead) && self.consensus.is_leader() {
            let view = self.consensus.view();
            self.persistence.run_ahead((view.last_index + 1, view.term));
            self.write_changes(out);
        }
        self.write(id, Command::Alarm(alarm), credentials, now, out)
    }

    /// Serves a serializable read at once, and registers any other.
    fn read(&mut self, reader: ReadWaiter, now: Now, out: &mut Outputs) {
        let is_serializable = match &reader {
            ReadWaiter::Range(_, _, range) => range.serializable,
            ReadWaiter::Txn(_, _, txn) => check::is_serializable(txn),
            _ => false,
        };
        let is_leased = self.config.defect().is(Defect::ReadLeaseWallclock)
            && self.waiting.reads.leased_until.read(|until| now.wall < *until);
        let is_planted =
            (self.config.defect().is(Defect::ReadLocal) || is_leased) && self.consensus.is_leader();
        if is_serializable || is_planted {
            self.serve_read(reader, now, out);
        } else {
            self.register_read(reader, now, out);
        }
    }

    /// Planted defect: treats a quorum's confirmation as a wall-clock lease of one election
    /// timeout.
    pub(in crate::member) fn extend_read_lease(&mut self, requested_at: Monotonic, now: Now) {
        let since = now.wall.unix_nanos() - now.monotonic.since(requested_at).as_nanos() as i64;
        let timeout = self.config.election_timeout_ms as i64 * 1_000_000;
        let until = Wall::from_unix_nanos(since + timeout);
        self.waiting.reads.leased_until.update(|it| *it = until);
    }

    pub(in crate::member) fn register_read(
        &mut self,
        reader: ReadWaiter,
        now: Now,
        out: &mut Outputs,
    ) {
        let client = reader.client();
        let number = self.waiting.reads.register(reader);
        self.waiting.pending_requests.enter(client, WaitReason::Read(number));
        self.start_reads(now, out);
    }

    /// Answers a read from the present state.
    pub(in crate::member) fn serve_read(
        &mut self,
        reader: ReadWaiter,
        now: Now,
        out: &mut Outputs,
    ) {
        if let Err(error) = self.may_read(&reader) {
            return self.fail_read(reader, error, now, out);
        }
        match reader {
            ReadWaiter::Range(id, _, range) => self.serve_range(id, range, out),
            ReadWaiter::Txn(id, _, txn) => self.serve_txn(id, txn, out),
            ReadWaiter::MemberList(id) => self.member_list(id, out),
            ReadWaiter::Login(login) => self.log_in(login, out),
            ReadWaiter::Contender(id) => self.contender_confirmed(id, now, out),
            ReadWaiter::ElectionLeader(id, _, name) => self.find_leader(id, &name, now, out),
            ReadWaiter::Observer(id) => self.observe_begin(id, now, out),
            ReadWaiter::RangeStream(id) => self.range_begin(id, out),
            ReadWaiter::DowngradeEnabled(call) => self.answer_downgrade_enabled(call, out),
            ReadWaiter::Downgrade(pending) => self.downgrade_confirmed(pending, now, out),
            ReadWaiter::LeaseTask(task) => self.lease_confirmed(task, now, out),
            ReadWaiter::LeaseScan => self.lease_scan(now, out),
            ReadWaiter::CorruptionCheck => self.check_confirmed(out),
        }
    }

    fn serve_range(&mut self, id: RequestId, range: pb::RangeRequest, out: &mut Outputs) {
        let store = &self.state.store;
        let is_cheap =
            range.range_end.is_empty() && (out.has_budget() || !store.has_stored_values());
        let pins = is_cheap.then(|| store.pin_range(&range)).flatten();
        let result = pins.map(|_pins| store.range(&range));
        out.spend(store.take_units());
        let Some(result) = result else {
            store.counts.add_range();
            return self.start_work(
                WorkWaiter::Client(id),
                Job::Range(range, Counting::Range),
                out,
            );
        };
        let header = Some(self.header(store.revision()));
        self.reply(id, result.map(|it| Response::Range(pb::RangeResponse { header, ..it })), out);
    }

    fn serve_txn(&mut self, id: RequestId, txn: pb::TxnRequest, out: &mut Outputs) {
        let store = &self.state.store;
        let is_cheap = out.affords(store.txn_cost(&txn, SLICE_BUDGET));
        let pins = is_cheap.then(|| store.pin_txn(&txn, true)).flatten();
        let result = pins.map(|_pins| store.read_txn(&txn));
        out.spend(store.take_units());
        let Some(result) = result else {
            return self.start_work(WorkWaiter::Client(id), Job::Txn(txn), out);
        };
        let header = Some(self.header(store.revision()));
        self.reply(id, result.map(|it| Response::Txn(pb::TxnResponse { header, ..it })), out);
    }

    pub(in crate::member) fn fail_read(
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
            ReadWaiter::ElectionLeader(id, ..) => self.contender_fail(id, error, out),
            ReadWaiter::Observer(id) => self.observe_fail(id, error, out),
            ReadWaiter::RangeStream(id) => self.range_fail(id, error, out),
            ReadWaiter::DowngradeEnabled(call) => self.refuse_downgrade_enabled(call, error, out),
            ReadWaiter::Downgrade(pending) => self.downgrade_refused(pending, error, out),
            ReadWaiter::LeaseTask(task) => self.lease_unconfirmed(task),
            // The next scan retries.
            ReadWaiter::LeaseScan => self.maintenance.lease_scan.unconfirmed(),
            ReadWaiter::CorruptionCheck => self.check_failed(error, out),
        }
    }

    pub(in crate::member) fn start_work(
        &mut self,
        worker: WorkWaiter,
        job: Job,
        out: &mut Outputs,
    ) {
        let client = worker.client();
        let id = self.hand_out(worker, job, out);
        self.waiting.pending_requests.enter(client, WaitReason::Work(id));
    }

    /// Like `start_work`, for a waiter that keeps the ID in order to give the work up.
    pub(in crate::member) fn hand_out(
        &mut self,
        worker: WorkWaiter,
        job: Job,
        out: &mut Outputs,
    ) -> WorkId {
        let work = self.waiting.work.register(worker, job, &self.state.store);
        let id = work.id;
        out.push(Output::Work(Box::new(work)));
        id
    }

    /// Fails the waiter of unfinished work.
    pub(in crate::member) fn fail_work(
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
            WorkWaiter::Search(Search::Leader(id)) => self.contender_fail(id, error, out),
            WorkWaiter::Search(Search::Observer(id)) => self.observe_fail(id, error, out),
            WorkWaiter::Search(Search::Predecessor(id, _)) => {
                self.contender_unconfirmed(id, error, now, out);
            }
            WorkWaiter::CorruptionCheck
            | WorkWaiter::LargeEntry
            | WorkWaiter::RangeStream(_)
            | WorkWaiter::Watchers => {}
        }
    }

    pub(in crate::member) fn work_done(&mut self, done: WorkDone, now: Now, out: &mut Outputs) {
        if let Some(error) = done.read_failure {
            let text = "failed to read a value from the database";
            out.push(Output::LogLine(LogLine::new(Level::Fatal, text).with("error", &*error)));
            return self.ending.stop(1, format!("{text}: {error}"));
        }
        let Some(worker) = self.waiting.work.take(done.id) else {
            if let Ok(result) = done.result {
                out.push(self.waiting.work.discard(self.state.store.view(), result));
            }
            return;
        };
        let id = match worker {
            WorkWaiter::PeerHashKv(call) => return self.answer_hash_kv(call, done.result, out),
            WorkWaiter::CorruptionCheck => return self.own_hash(done.result, now, out),
            WorkWaiter::Login(login) => return self.password_checked(login, done.result, now, out),
            WorkWaiter::Password(id, credentials, request) => {
                return self.password_hashed(id, &credentials, *request, done.result, now, out);
            }
            WorkWaiter::LargeEntry => return self.large_entry_done(done.result),
            WorkWaiter::RangeStream(id) => return self.range_read(id, done.result, out),
            WorkWaiter::Watchers => {
                let result = done.result.expect("their job is done or the member stops");
                return self.hub.job_done(result, now.monotonic, out);
            }
            WorkWaiter::Search(search) => return self.searched(search, done.result, now, out),
            WorkWaiter::Client(id) => id,
        };
        let result = done.result.map(|result| match result {
            WorkResult::Range(mut response) => {
                self.complete_header(&mut response.header);
                Response::Range(response)
            }
            WorkResult::Txn(mut response) => {
                self.state.store.counts.add_read(&response);
                self.complete_header(&mut response.header);
                Response::Txn(response)
            }
            WorkResult::HashKv(mut response) => {
                let hashed = response.header.as_ref().map(|header| header.revision);
                let is_newest = hashed == Some(response.hash_revision);
                self.complete_header(&mut response.header);
                response.hash_revision = self.reported_hash_revision(&response);
                if self.config.defect().is(Defect::HashLateRevision) && is_newest {
                    response.hash_revision = self.state.store.revision();
                }
                Response::HashKv(response)
            }
            WorkResult::Hash(hash) => Response::Hash(pb::HashResponse {
                header: Some(self.header(self.state.store.revision())),
                hash,
            }),
            WorkResult::Password(_)
            | WorkResult::PasswordMatches(_)
            | WorkResult::Entry(_)
            | WorkResult::Events(_)
            | WorkResult::Loaded(_) => {
                unreachable!("these results are handled above")
            }
        });
        self.reply(id, result, out);
    }

    /// Before etcd 3.6, the response omits the hashed revision.
    pub(in crate::member) fn reported_hash_revision(&self, response: &pb::HashKvResponse) -> i64 {
        if self.config.compat == CompatVersion::V3_5 { 0 } else { response.hash_revision }
    }

    /// Fills in the header fields that the store does not know: all but the revision.
    pub(in crate::member) fn complete_header(&self, header: &mut Option<pb::ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        *header = Some(self.header(revision));
    }

    fn downgrade_info(&self) -> pb::DowngradeInfo {
        let crate::membership::Downgrade { enabled, target } =
            self.state.membership.downgrade().clone();
        pb::DowngradeInfo { enabled, target_version: target }
    }

    fn status(&self) -> pb::StatusResponse {
        let compat = self.config.compat;
        let mut errors = Vec::new();
        if self.consensus.leader().is_none() {
            errors.push(ApiError::NoLeader.text().to_owned());
        }
        for alarm in self.state.alarms.all() {
            let name = alarm.alarm().as_str_name();
            let end = if compat >= CompatVersion::V3_7 { "" } else { " " };
            errors.push(format!("memberID:{} alarm:{name}{end}", alarm.member_id));
        }
        let is_36 = compat >= CompatVersion::V3_6;
        let quota = super::quota::limit(&self.config).unwrap_or_default();
        let size = self.database_size();
        let view = self.consensus.view();
        pb::StatusResponse {
            header: Some(self.header(self.state.store.revision())),
            version: compat.server_version().to_owned(),
            leader: view.leader.0,
            raft_index: view.commit,
            raft_term: view.term,
            raft_applied_index: self.applied.index(),
            errors,
            is_learner: self.is_learner(),
            storage_version: self
                .storage_version()
                .filter(|_| is_36)
                .map_or_else(String::new, |version| version.to_string()),
            db_size_quota: if is_36 { quota as i64 } else { 0 },
            downgrade_info: is_36.then(|| self.downgrade_info()),
            db_size: size.total_bytes as i64,
            db_size_in_use: size.in_use_bytes as i64,
        }
    }
}
