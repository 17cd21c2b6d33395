//! Unary requests of clients. Each is admitted, checked against the quota and authorized. It then
//! becomes a proposal, a read, or an input of a part.
//!
//! `route`, `route_concurrency` and `route_cluster` are one `match`, divided by service: each
//! passes the requests that it does not know to the next.

use super::Server;
use super::concurrency::Primitive;
use crate::api::{ApiError, Request, Response, check};
use crate::config::CompatVersion;
use crate::id::{MemberId, RequestId};
use crate::member::clients::pending_requests::WaitReason;
use crate::member::clients::quota;
use crate::member::cluster::downgrade;
use crate::member::cluster::reconfigure::member_list;
use crate::member::io::{CallOptions, Credentials, Note, Output, Outputs};
use crate::member::leases::tasks::{LeaseRequest, Requester};
use crate::member::maintenance::transfer;
use crate::member::part::Action;
use crate::member::part::waiters::{
    ContenderStep, Login, Promoter, ProposalWaiter, ReadWaiter, WorkWaiter,
};
use crate::member::work::Job;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::proto::v3electionpb::{CampaignRequest, ProclaimRequest};
use crate::proto::v3lockpb::LockRequest;
use crate::state::{Command, Proposal};
use crate::storage::database::DatabaseTask;
use crate::storage::log::EntryKind;
use crate::time::{Monotonic, Now, Wall};

/// Committed entries may be this far ahead of applied ones before new proposals are refused: etcd's
/// `maxGapBetweenApplyAndCommitIndex`.
const APPLY_GAP_MAX: u64 = 5_000;

/// An estimate of what it costs to check one operation of a transaction, in keys visited.
const OPERATION_CHECK_UNITS: u64 = 16;

impl Server {
    /// Admits, authorizes and dispatches a client request.
    pub(super) fn request(
        &mut self,
        id: RequestId,
        request: Request,
        options: &CallOptions,
        now: Now,
        out: &mut Outputs,
    ) {
        // Checking a transaction and listing all leases cannot be split across steps, so their cost
        // is exempt from the step's budget. It is spent up front, even if the request is refused.
        let units = match &request {
            Request::LeaseLeases(_) => self.state.lessor.lease_count() as u64,
            Request::Txn(txn) => OPERATION_CHECK_UNITS * check::operations(txn),
            _ => 0,
        };
        out.spend(units);
        out.exempt(units);
        if let Err(error) = self.admit(&request, options) {
            return self.reply(id, Err(error), out);
        }
        // In etcd, a lock or an election is refused by the requests that it makes internally.
        let is_relayed = request.is_lock_or_election();
        let cost = quota::request_cost(&request, &self.state, self.config.planted);
        if !quota::has_space(cost, &self.config, &self.persistence) {
            // The client gets `NoSpace` once the alarm's proposal is applied or has failed.
            let waiter = if is_relayed {
                ProposalWaiter::ContenderStep(id, ContenderStep::NoSpace)
            } else {
                ProposalWaiter::NoSpace(id)
            };
            return self.perform(quota::raise_alarm(self.id(), waiter), now, out);
        }
        let credentials = &options.credentials;
        let allowed = self.callers().authorize(&request, credentials, self.config.compat);
        match allowed.and_then(|()| self.route(id, request, credentials, now, out)) {
            Ok(()) => {}
            Err(error) if is_relayed => self.fail_relayed(id, error, out),
            Err(error) => self.reply(id, Err(error), out),
        }
    }

    /// Refuses a request that the member cannot serve in its current state.
    fn admit(&self, request: &Request, options: &CallOptions) -> Result<(), ApiError> {
        if self.shutdown.is_leaving() {
            return Err(ApiError::Stopped);
        }
        // The remaining checks apply only to clients. A health check must also work on a learner.
        if options.credentials == Credentials::Process {
            return Ok(());
        }
        let is_for_learners = matches!(
            request,
            Request::Status(_) | Request::Range(pb::RangeRequest { serializable: true, .. })
        );
        self.admit_call(options, is_for_learners)
    }

    /// Makes the checks that the requests and the streams of clients have in common.
    pub(super) fn admit_call(
        &self,
        options: &CallOptions,
        is_for_learners: bool,
    ) -> Result<(), ApiError> {
        if self.state.membership.cluster_version().is_none() {
            return Err(ApiError::NotCapable);
        }
        if self.is_learner() && !is_for_learners {
            return Err(ApiError::NotSupportedForLearner);
        }
        if options.require_leader && self.consensus.leader().is_none() {
            return Err(ApiError::NoLeader);
        }
        Ok(())
    }

    /// Routes key-value, lease, alarm and login requests, and passes the others on.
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
                    grant.id = self.lease_ids.next_lease_id();
                }
                self.write(id, Command::LeaseGrant(grant), credentials, now, out)?;
            }
            Request::LeaseRevoke(revoke) => {
                self.write(id, Command::LeaseRevoke(revoke), credentials, now, out)?;
            }
            Request::Alarm(alarm) => self.alarm(id, alarm, credentials, now, out)?,
            Request::Authenticate(request) => {
                self.register_read(ReadWaiter::Login(Login::new(id, request)), now, out);
            }
            Request::LeaseTimeToLive(request) => {
                let requester = Requester::Client(id, self.callers().caller_of(credentials)?);
                let question = LeaseRequest::TimeToLive { keys: request.keys };
                let task = self.leases.add(requester, question, request.id, &self.facts(now));
                self.waiting.pending_requests.enter(Some(id), WaitReason::Lease(task));
                self.advance_lease(task, now, out);
            }
            Request::LeaseLeases(_) => {
                let header = Some(self.header(self.state.store.revision()));
                let ids = self.state.lessor.leases().into_iter();
                let leases = ids.map(|id| pb::LeaseStatus { id }).collect();
                let response = pb::LeaseLeasesResponse { header, leases };
                self.reply(id, Ok(Response::LeaseLeases(response)), out);
            }
            other => return self.route_concurrency(id, other, credentials, now, out),
        }
        Ok(())
    }

    /// Routes lock and election requests, and passes the others on.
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

    /// Routes requests about users, members and maintenance.
    fn route_cluster(
        &mut self,
        id: RequestId,
        request: Request,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        let facts = &self.facts(now);
        let membership = &self.state.membership;
        let action = match request {
            Request::Auth(request) => self.logins.request(id, request, credentials.clone()),
            Request::Downgrade(request) => downgrade::request(id, &request, out)?,
            Request::MemberAdd(request) => self.reconfigure(now).add(id, request, out)?,
            Request::MemberRemove(request) => self.reconfigure(now).remove(id, &request, out)?,
            Request::MemberUpdate(request) => self.reconfigure(now).update(id, request)?,
            Request::MemberPromote(request) => {
                // As in etcd, a client with only a certificate must contact the leader directly.
                let token = match credentials {
                    Credentials::Token(token) if self.state.auth.is_enabled() => {
                        Some(token.clone())
                    }
                    _ => None,
                };
                self.waiting.pending_requests.enter(Some(id), WaitReason::Promotion);
                self.promote(Promoter::Client(id), MemberId(request.id), token, now, out);
                return Ok(());
            }
            Request::MemberList(list) if list.linearizable => {
                Action::Read(ReadWaiter::MemberList(id))
            }
            Request::MemberList(_) => member_list(id, facts, membership),
            Request::Status(_) => Action::Reply(id, Ok(Response::Status(Box::new(self.status())))),
            Request::Defragment(_) => {
                self.maintenance.tasks.start(id, DatabaseTask::Defragment, out)
            }
            Request::Hash(_) => self.maintenance.tasks.start(id, DatabaseTask::Hash, out),
            Request::HashKv(request) => {
                Action::Work(WorkWaiter::Client(id), Job::HashKv(request.revision))
            }
            Request::MoveLeader(request) => {
                let to = MemberId(request.target_id);
                transfer::may_move_leader(to, facts, membership)?;
                self.begin_transfer(Some(id), to, now, out);
                return Ok(());
            }
            // `route` and `route_concurrency` take all other requests.
            _ => return Err(ApiError::UnknownMethod),
        };
        self.perform(action, now, out);
        Ok(())
    }

    /// Whether new proposals are refused until more is applied.
    pub(super) fn has_apply_gap(&self) -> bool {
        let is_unlimited = self.config.planted.is(Defect::RaftNoBacklogLimit);
        self.consensus.commit() > self.applied.index() + APPLY_GAP_MAX && !is_unlimited
    }

    /// Proposes a client's write.
    pub(super) fn write(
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

    /// Proposes a command on behalf of a client, with the given waiter. Fails if applying is too
    /// far behind, the token is invalid or the entry is too large; the caller must then answer.
    pub(super) fn write_for(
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
        let caller = self.callers().caller_of(credentials)?;
        let id = self.ids.next_id();
        let data = Proposal { id, caller, command }.encode();
        if data.len() > self.config.max_request_bytes {
            return Err(ApiError::RequestTooLarge);
        }
        out.push(Output::Note(Note::Proposed { request, entry_id: id }));
        self.propose(id, EntryKind::Normal, data.into(), waiter, now, out);
        Ok(())
    }

    /// Proposes an alarm request. It is an ordinary write, except under a planted defect.
    fn alarm(
        &mut self,
        id: RequestId,
        alarm: pb::AlarmRequest,
        credentials: &Credentials,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApiError> {
        // Planted defect: the database claims the alarm's entry before the log has it.
        if self.config.planted.is(Defect::WalCiAhead) && self.consensus.is_leader() {
            let view = self.consensus.view();
            self.persistence.run_ahead(view.last_index + 1, view.term);
            self.persistence.write_changes(&self.consensus, out);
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
        // Planted defects: the leader skips the read index, always or during a wall-clock lease.
        let is_leased = self.config.planted.is(Defect::ReadLeaseWallclock)
            && self.waiting.reads.leased_until.read(|until| now.wall < *until);
        let skips_index =
            (self.config.planted.is(Defect::ReadLocal) || is_leased) && self.consensus.is_leader();
        if is_serializable || skips_index {
            self.serve_read(reader, now, out);
        } else {
            self.register_read(reader, now, out);
        }
    }

    /// Planted defect: treats a quorum's confirmation as a wall-clock lease of one election
    /// timeout.
    pub(super) fn extend_read_lease(&mut self, requested_at: Monotonic, now: Now) {
        // The lease runs from the wall-clock time at which the confirmation was requested.
        let since = now.wall.unix_nanos() - now.monotonic.since(requested_at).as_nanos() as i64;
        let timeout = self.config.election_timeout_ms as i64 * 1_000_000;
        let until = Wall::from_unix_nanos(since + timeout);
        self.waiting.reads.leased_until.update(|leased_until| *leased_until = until);
    }

    /// Queues a reader for the next read index.
    pub(super) fn register_read(&mut self, reader: ReadWaiter, now: Now, out: &mut Outputs) {
        let client = reader.client();
        let number = self.waiting.reads.register(reader);
        self.waiting.pending_requests.enter(client, WaitReason::Read(number));
        self.start_reads(now, out);
    }

    /// The response to `Maintenance.Status`, without the fields that the imitated version lacks.
    fn status(&self) -> pb::StatusResponse {
        let compat = self.config.compat;
        let mut errors = Vec::new();
        if self.consensus.leader().is_none() {
            errors.push(ApiError::NoLeader.text().to_owned());
        }
        for alarm in self.state.alarms.all() {
            let name = alarm.alarm().as_str_name();
            // Before 3.7, etcd ends this text with a space.
            let end = if compat >= CompatVersion::V3_7 { "" } else { " " };
            errors.push(format!("memberID:{} alarm:{name}{end}", alarm.member_id));
        }
        let is_since_3_6 = compat >= CompatVersion::V3_6;
        let quota = self.config.quota_or_default();
        let size = self.persistence.size();
        let downgrade = self.state.membership.downgrade();
        let view = self.consensus.view();
        let storage_version = self.cluster.storage.current(self.persistence.consistent_term());
        pb::StatusResponse {
            header: Some(self.header(self.state.store.revision())),
            version: compat.server_version().to_owned(),
            leader: view.leader.0,
            raft_index: view.commit,
            raft_term: view.term,
            raft_applied_index: self.applied.index(),
            errors,
            is_learner: self.is_learner(),
            storage_version: match storage_version {
                Some(version) if is_since_3_6 => version.to_string(),
                _ => String::new(),
            },
            db_size_quota: if is_since_3_6 { quota } else { 0 },
            downgrade_info: is_since_3_6.then(|| pb::DowngradeInfo {
                enabled: downgrade.enabled,
                target_version: downgrade.target.clone(),
            }),
            db_size: size.total_bytes as i64,
            db_size_in_use: size.in_use_bytes as i64,
        }
    }
}
