//! The replicated state: keys, leases, members, alarms, users and roles. It is identical on all
//! members at the same log index.
//!
//! Only commands change it, deterministically, and it knows nothing of raft or clients. `take_rows`
//! returns the resulting database writes.

mod alarms;
mod command;
mod fork;
mod load;
mod nested;
mod repair;
mod rights;

pub(crate) use alarms::Alarms;
pub use command::{Command, Proposal, Unreadable};
pub use fork::{Fork, Forked, Prepared};
pub use load::Recovered;
pub use repair::{RaftRecord, Repair};

use crate::api::{ApiError, AuthRequest, AuthResponse, Response, check};
use crate::auth::{AuthStore, Caller, LoggedOut, Outcome, Row, Tokens};
use crate::config::{CompatVersion, Config};
use crate::exit;
use crate::id::MemberId;
use crate::lease::{CheckpointStorage, LeaseId, Lessor, LessorConfig};
use crate::membership::{Downgrade, Identity, MemberChange, Membership};
use crate::mvcc::Store;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::report::{LogLine, Stop};
use crate::storage::database::{BucketChange, concat_changes};
use crate::storage::schema;
use crate::time::Monotonic;
use crate::version::Version;
use pb::request_op::Request as Op;

/// Everything that is replicated.
pub struct State {
    pub(crate) store: Store,
    pub(crate) lessor: Lessor,
    pub(crate) membership: Membership,
    pub(crate) alarms: Alarms,
    pub(crate) auth: AuthStore,
    /// Pending database writes, other than the store's; `None` until `start_recording` is called.
    rows: Option<Vec<BucketChange>>,
}

/// The context in which a command is applied.
#[derive(Clone, Copy, Debug)]
pub struct Applier<'a> {
    /// The local IDs, for log lines.
    pub identity: Identity,
    /// The member's configuration.
    pub config: &'a Config,
    /// The current time.
    pub now: Monotonic,
    /// The entry's log index.
    pub index: u64,
    /// The identity of the requester.
    pub caller: &'a Caller,
    /// Whether a local client waits for the response. If not, it need not be built.
    pub is_answered: bool,
}

/// The result of applying a command.
#[derive(Debug)]
pub struct Applied {
    /// The response, whose header has only the revision. Internal commands have none.
    pub answer: Result<Option<Response>, ApiError>,
    /// The lines to log.
    pub lines: Vec<LogLine>,
    /// A follow-up action for the member.
    pub consequence: Option<Consequence>,
}

/// An action that a member must take after a command, besides responding.
#[derive(Debug, PartialEq, Eq)]
pub enum Consequence {
    /// The member must stop.
    Stop(Stop),
    /// Physical compaction must run.
    Compacting {
        /// Whether the client waits for it to finish.
        is_physical: bool,
    },
    /// The cluster version was set. Holds the previous version.
    VersionSet(Option<Version>),
    /// A downgrade to this version has begun.
    Downgrading(String),
    /// A token was issued to a user.
    LoggedIn {
        /// The token.
        token: String,
        /// The user.
        user: String,
    },
    /// Tokens must be invalidated.
    LoggedOut(LoggedOut),
}

impl Applied {
    fn answer(answer: Result<Response, ApiError>) -> Applied {
        Applied { answer: answer.map(Some), lines: Vec::new(), consequence: None }
    }

    fn nothing() -> Applied {
        Applied { answer: Ok(None), lines: Vec::new(), consequence: None }
    }

    fn line(line: Option<LogLine>) -> Applied {
        Applied { lines: line.into_iter().collect(), ..Applied::nothing() }
    }

    fn with_consequence(self, consequence: Consequence) -> Applied {
        Applied { consequence: Some(consequence), ..self }
    }

    fn stop(stop: Stop) -> Applied {
        Applied::nothing().with_consequence(Consequence::Stop(stop))
    }
}

impl State {
    /// An empty state.
    pub fn new(config: &Config) -> State {
        State {
            store: Store::from_config(config),
            lessor: Lessor::new(LessorConfig::of(config)).with_defect(config.planted),
            membership: Membership::default(),
            alarms: Alarms::default(),
            auth: AuthStore::default(),
            rows: None,
        }
    }

    /// Starts recording changes for the database.
    pub fn start_recording(&mut self) {
        self.store.start_recording();
        self.rows.get_or_insert_default();
    }

    /// The rows changed since the last call.
    pub fn take_rows(&mut self) -> Vec<BucketChange> {
        let rows = self.rows.as_mut().map(std::mem::take).unwrap_or_default();
        concat_changes(rows, self.store.take_changes())
    }

    /// Adds a pending database write, if recording is on.
    fn record(&mut self, row: impl FnOnce() -> BucketChange) {
        if let Some(rows) = &mut self.rows {
            rows.push(row());
        }
    }

    /// Digest of the whole replicated state.
    pub fn digest(&self) -> u64 {
        let parts = [
            self.store.digest(),
            self.lessor.digest(),
            self.membership.digest(),
            self.alarms.digest(),
        ];
        let auth = self.auth.digest();
        // Rotating makes the result depend on which part has which digest. The amount is arbitrary.
        parts.iter().fold(auth, |digest: u64, part| digest.rotate_left(17) ^ part)
    }

    /// Applies a command. The effect is the same on every member; only the response may differ.
    ///
    /// The commands that are matched by name here skip `check_admission`. No alarm may stop the
    /// cluster's own commands or the disarming of an alarm, and a login needs no permission.
    pub fn apply(&mut self, command: Command, by: &Applier<'_>) -> Applied {
        match command {
            Command::ClusterVersion(text) => self.set_cluster_version(&text, by),
            Command::Attributes(member, attributes) => {
                let pb::Attributes { name, client_urls } = attributes;
                match self.membership.set_attributes(member, name, client_urls, by.identity) {
                    Ok(line) => {
                        if let Some(row) = self.membership.get(member).map(schema::member_saved) {
                            self.record(|| row);
                        }
                        Applied::line(line)
                    }
                    Err(stop) => Applied::stop(stop),
                }
            }
            Command::Downgrade(downgrade) => self.set_downgrade(downgrade),
            Command::Alarm(request) => self.set_alarm(&request, by),
            Command::Authenticate(login) => self.log_in(login, by),
            command => match self.check_admission(&command, by) {
                Ok(()) => self.apply_allowed(command, by),
                Err(error) => Applied::answer(Err(error)),
            },
        }
    }

    /// Checks a client's command against alarms and permissions.
    fn check_admission(&self, command: &Command, by: &Applier<'_>) -> Result<(), ApiError> {
        self.check_alarms(command)?;
        self.allows(command, by.caller, by.config.compat)
    }

    /// Applies a command that has passed `check_admission`.
    fn apply_allowed(&mut self, command: Command, by: &Applier<'_>) -> Applied {
        match command {
            Command::Put(_) | Command::DeleteRange(_) | Command::Txn(_) | Command::DeepTxn(_) => {
                let answer =
                    change_keys(&mut self.store, &mut self.lessor, &command, by.is_answered);
                Applied { answer, ..Applied::nothing() }
            }
            Command::Compact(request) => match self.store.compact(request.revision) {
                Ok(response) => {
                    let next = Consequence::Compacting { is_physical: request.physical };
                    Applied::answer(Ok(Response::Compact(response))).with_consequence(next)
                }
                Err(error) => Applied::answer(Err(error)),
            },
            Command::LeaseGrant(grant) => {
                Applied::answer(self.grant(&grant, by.now).map(Response::LeaseGrant))
            }
            Command::LeaseRevoke(revoke) => {
                Applied::answer(self.revoke(&revoke).map(Response::LeaseRevoke))
            }
            Command::LeaseCheckpoint(checkpoint) => {
                self.set_checkpoints(&checkpoint, by);
                Applied::nothing()
            }
            Command::Auth(request) => self.apply_auth(*request, by.config.compat),
            Command::VersionTest(_) if by.config.compat >= CompatVersion::V3_6 => {
                Applied::nothing()
            }
            Command::NoOp => Applied::nothing(),
            // `apply` has handled the commands that need no admission. That leaves `Unknown`, and
            // `VersionTest` before 3.6. Only a newer etcd writes those.
            _ => Applied::stop(exit::panic("not implemented apply")),
        }
    }

    /// Issues a token that every member accepts: the proposer's random string and the log index.
    fn log_in(&self, login: pb::InternalAuthenticateRequest, by: &Applier<'_>) -> Applied {
        if let Err(error) = self.auth.may_log_in(&login.name) {
            return Applied::answer(Err(error));
        }
        let token = Tokens::text(&login.simple_token, by.index);
        let user = login.name;
        let response = pb::AuthenticateResponse { header: self.header(), token: token.clone() };
        let answer = Ok(Response::Auth(AuthResponse::Authenticate(response)));
        Applied::answer(answer).with_consequence(Consequence::LoggedIn { token, user })
    }

    /// Applies a request of the auth service, and records the rows that it changes.
    fn apply_auth(&mut self, request: AuthRequest, compat: CompatVersion) -> Applied {
        // Planted defect: revoking a user's role is not written to the database.
        let is_unsaved = self.store.defect().is(Defect::AuthRevokeUnsaved)
            && matches!(request, AuthRequest::UserRevokeRole(_));
        let Outcome { mut response, changed } = match self.auth.apply(request, compat) {
            Ok(outcome) => outcome,
            Err(error) => return Applied::answer(Err(error)),
        };
        *response.header_mut() = self.header();
        let applied = Applied::answer(Ok(Response::Auth(response)));
        let Some(changed) = changed else { return applied };
        for row in changed.rows {
            let row = match row {
                Row::Enabled => schema::auth_enabled(self.auth.is_enabled()),
                Row::Revision => schema::auth_revision(self.auth.revision()),
                Row::User(_) if is_unsaved => continue,
                Row::User(name) => match self.auth.user(&name) {
                    Some(user) => schema::user_saved(user),
                    None => schema::user_deleted(name),
                },
                Row::Role(name) => match self.auth.role(&name) {
                    Some(role) => schema::role_saved(role),
                    None => schema::role_deleted(name),
                },
            };
            self.record(|| row);
        }
        let consequence = changed.logged_out.map(Consequence::LoggedOut);
        Applied { lines: vec![changed.line], consequence, ..applied }
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        let revision = self.store.revision();
        Some(pb::ResponseHeader { revision, ..pb::ResponseHeader::default() })
    }

    fn grant(
        &mut self,
        grant: &pb::LeaseGrantRequest,
        now: Monotonic,
    ) -> Result<pb::LeaseGrantResponse, ApiError> {
        let ttl = self.lessor.grant(grant.id, grant.ttl, now)?;
        // A remaining TTL of 0 means that the lease has no checkpoint.
        self.record(|| schema::lease_saved(grant.id, ttl, 0));
        let header = self.header();
        Ok(pb::LeaseGrantResponse { header, id: grant.id, ttl, error: String::new() })
    }

    fn revoke(
        &mut self,
        revoke: &pb::LeaseRevokeRequest,
    ) -> Result<pb::LeaseRevokeResponse, ApiError> {
        let keys = self.lessor.revoke(revoke.id)?;
        // With the planted defect, only the primary lessor's member deletes the keys.
        if self.lessor.is_primary() || !self.store.defect().is(Defect::LeaseKeysLeft) {
            self.store.delete_leased(&keys);
        }
        Ok(self.finish_revoke(revoke.id))
    }

    /// Ends a revocation, once the lease and its keys are gone.
    fn finish_revoke(&mut self, id: LeaseId) -> pb::LeaseRevokeResponse {
        self.record(|| schema::lease_revoked(id));
        pb::LeaseRevokeResponse { header: self.header() }
    }

    /// Whether lease checkpoints are persisted. Before 3.6 they are only in memory unless a flag is
    /// set, so once all members have restarted, a lease has its full TTL again
    /// (etcd-io/etcd#17132).
    pub fn keeps_checkpoints(&self, config: &Config) -> bool {
        let version = self.membership.cluster_version();
        config.lease_checkpoint_persist
            || version.is_some_and(|version| *version >= Version::new(3, 6, 0))
    }

    fn set_checkpoints(&mut self, request: &pb::LeaseCheckpointRequest, by: &Applier<'_>) {
        let is_kept = self.keeps_checkpoints(by.config);
        let storage =
            if is_kept { CheckpointStorage::InDatabase } else { CheckpointStorage::InMemory };
        for checkpoint in &request.checkpoints {
            let id = checkpoint.id;
            let remaining = checkpoint.remaining_ttl;
            // A checkpoint for a revoked lease is ignored.
            self.lessor.set_checkpoint(id, remaining, storage, by.now);
            if is_kept && let Some((ttl, remaining)) = self.lessor.stored(id) {
                self.record(|| schema::lease_saved(id, ttl, remaining));
            }
        }
    }

    /// Whether a planted defect exempts a transaction from the quota: it has no top-level put.
    pub fn skips_quota(&self, txn: &pb::TxnRequest) -> bool {
        let puts = |op: &pb::RequestOp| matches!(op.request, Some(Op::RequestPut(_)));
        self.store.defect().is(Defect::QuotaNested)
            && !txn.success.iter().chain(&txn.failure).any(puts)
    }

    /// Rejects commands that an active alarm forbids, identically on every member. `CORRUPT`
    /// forbids writes, compactions, grants and revocations. `NOSPACE` forbids only commands that
    /// take space, so that clients can still delete and compact.
    fn check_alarms(&self, command: &Command) -> Result<(), ApiError> {
        let is_refused_if_corrupt = match command {
            Command::Txn(txn) => !check::is_read_only(txn),
            Command::Put(_)
            | Command::DeleteRange(_)
            | Command::Compact(_)
            | Command::DeepTxn(_)
            | Command::LeaseGrant(_)
            | Command::LeaseRevoke(_) => true,
            _ => false,
        };
        if is_refused_if_corrupt && self.alarms.is_active(pb::AlarmType::Corrupt) {
            return Err(ApiError::Corrupt);
        }
        let skips_quota = matches!(command, Command::Txn(txn) if self.skips_quota(txn));
        let takes_space = command.cost() > 0 && !skips_quota;
        if takes_space && self.alarms.is_active(pb::AlarmType::Nospace) {
            return Err(ApiError::NoSpace);
        }
        Ok(())
    }

    /// Lists, raises or disarms alarms, and records the rows that change.
    fn set_alarm(&mut self, request: &pb::AlarmRequest, by: &Applier<'_>) -> Applied {
        use pb::alarm_request::AlarmAction;
        let alarms = self.alarms.apply(request);
        let mut lines = Vec::new();
        for alarm in &alarms {
            let (row, text) = match request.action() {
                AlarmAction::Activate => (schema::alarm_activated(alarm), "alarm raised"),
                AlarmAction::Deactivate => (schema::alarm_deactivated(alarm), "alarm disarmed"),
                AlarmAction::Get => continue,
            };
            self.record(|| row);
            // Later versions do not log this.
            if by.config.compat == CompatVersion::V3_5 {
                let line = LogLine::warn(text)
                    .with("alarm", alarm.alarm().as_str_name())
                    .with("from", MemberId(alarm.member_id));
                lines.push(line);
            }
        }
        let response = pb::AlarmResponse { header: self.header(), alarms };
        Applied { lines, ..Applied::answer(Ok(Response::Alarm(response))) }
    }

    /// Sets the cluster version. The member stops if the version is malformed or newer than its
    /// own.
    fn set_cluster_version(&mut self, text: &str, by: &Applier<'_>) -> Applied {
        let Ok(version) = Version::parse(text) else {
            return Applied::stop(exit::panic(format!("{text} is not in dotted-tri format")));
        };
        let before = self.membership.cluster_version().cloned();
        let compat = by.config.compat;
        match self.membership.set_cluster_version(version.clone(), by.identity, compat) {
            Ok(line) => {
                self.record(|| schema::cluster_version(&version));
                Applied::line(Some(line)).with_consequence(Consequence::VersionSet(before))
            }
            Err(stop) => Applied::stop(stop),
        }
    }

    fn set_downgrade(&mut self, downgrade: Downgrade) -> Applied {
        self.record(|| schema::downgrade(&downgrade));
        let consequence =
            downgrade.enabled.then(|| Consequence::Downgrading(downgrade.target.clone()));
        self.membership.set_downgrade(downgrade);
        Applied { consequence, ..Applied::nothing() }
    }

    /// Applies a membership change that passed `Membership::validate`, and returns a line to log.
    pub fn change_members(&mut self, change: MemberChange, identity: Identity) -> LogLine {
        let id = change.id();
        let line = self.membership.apply(change, identity);
        match self.membership.get(id).map(schema::member_saved) {
            Some(row) => self.record(|| row),
            // Planted defect: the removal is applied in memory, but not to the database.
            None if self.store.defect().is(Defect::MemberDualStore) => {}
            None => {
                for row in schema::member_removed(id) {
                    self.record(|| row);
                }
            }
        }
        line
    }
}

/// Applies a put, a deletion or a transaction.
fn change_keys(
    store: &mut Store,
    lessor: &mut Lessor,
    command: &Command,
    is_answered: bool,
) -> Result<Option<Response>, ApiError> {
    Ok(Some(match command {
        // Previous values may be on the disk, so they are read only for a client.
        Command::Put(put) if put.prev_kv && !is_answered => {
            Response::Put(store.put(&pb::PutRequest { prev_kv: false, ..put.clone() }, lessor)?)
        }
        Command::DeleteRange(delete) if delete.prev_kv && !is_answered => {
            let delete = pb::DeleteRangeRequest { prev_kv: false, ..delete.clone() };
            Response::DeleteRange(store.delete_range(&delete, lessor)?)
        }
        Command::Put(put) => Response::Put(store.put(put, lessor)?),
        Command::DeleteRange(delete) => Response::DeleteRange(store.delete_range(delete, lessor)?),
        Command::Txn(txn) if is_answered => Response::Txn(store.txn(txn, lessor)?),
        Command::Txn(txn) => return store.txn_unanswered(txn, lessor).map(|()| None),
        Command::DeepTxn(txn) => {
            let flat = Command::Txn(txn.taken_path(store)?);
            return change_keys(store, lessor, &flat, is_answered);
        }
        _ => unreachable!("{command:?} changes no keys"),
    }))
}
