//! The replicated state: keys, leases, members, alarms, users and roles, as every member has them
//! at the same index of the log.
//!
//! It changes only by commands, in the same way on every member, and knows neither raft nor
//! clients. What the database must be told of a change are rows, taken with `take_rows`.

mod alarms;
mod command;
mod load;
mod nested;
mod rights;

pub(crate) use alarms::Alarms;
pub use command::{Command, Proposal, Unreadable};
pub use load::Recovered;

use crate::api::{ApiError, AuthRequest, AuthResponse, Response, check};
use crate::auth::{AuthStore, Caller, LoggedOut, Outcome, Row, Tokens};
use crate::config::{CompatVersion, Config};
use crate::lease::{CheckpointStorage, Lessor, LessorConfig};
use crate::membership::{Downgrade, Identity, MemberChange, Membership};
use crate::mvcc::Store;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::report::{Level, LogLine, Stop};
use crate::storage::database::BucketChange;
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
    /// Changed since they were taken, beside those of the store; nothing where no database is kept.
    rows: Option<Vec<BucketChange>>,
}

/// Who applies a command, and when.
#[derive(Clone, Copy, Debug)]
pub struct Applier<'a> {
    /// For the lines of its log.
    pub identity: Identity,
    /// Its flags.
    pub config: &'a Config,
    /// Now.
    pub now: Monotonic,
    /// The entry's place in the log.
    pub index: u64,
    /// Who asked for it.
    pub caller: &'a Caller,
    /// Whether anybody waits for the answer: others need not build it.
    pub is_answered: bool,
}

/// What came of a command.
#[derive(Debug)]
pub struct Applied {
    /// For who asked. Headers have the revision and nothing else; commands that no client can ask
    /// for answer nothing.
    pub answer: Result<Option<Response>, ApiError>,
    /// For the member's log.
    pub lines: Vec<LogLine>,
    /// What it means for the member itself.
    pub consequence: Option<Consequence>,
}

/// What a member has to do after a command, beside answering.
#[derive(Debug, PartialEq, Eq)]
pub enum Consequence {
    /// It cannot go on.
    Stop(Stop),
    /// Old versions are to be removed.
    Compacting {
        /// Whether who asked waits for that.
        is_physical: bool,
    },
    /// The cluster's version is decided anew. It was the other one before.
    VersionSet(Option<Version>),
    /// A downgrade to this version has begun.
    Downgrading(String),
    /// A user is known by this token from now on.
    LoggedIn {
        /// The token.
        token: String,
        /// The user.
        user: String,
    },
    /// Tokens are worth nothing any more.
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

    fn then(self, consequence: Consequence) -> Applied {
        Applied { consequence: Some(consequence), ..self }
    }

    /// As etcd panics.
    fn stop(reason: impl Into<String>) -> Applied {
        let reason = reason.into();
        Applied::nothing().then(Consequence::Stop(Stop { exit_code: 2, reason }))
    }
}

impl State {
    /// Nothing is in it yet.
    pub fn new(config: &Config) -> State {
        State {
            store: Store::with_defect(config.defect()),
            lessor: Lessor::new(LessorConfig::of(config)).with_defect(config.defect()),
            membership: Membership::default(),
            alarms: Alarms::default(),
            auth: AuthStore::default(),
            rows: None,
        }
    }

    /// From now on there is a database that must be told of changes.
    pub fn note_rows(&mut self) {
        self.store.note_written();
        self.rows.get_or_insert_default();
    }

    /// Rows that have changed since they were taken last.
    pub fn take_rows(&mut self) -> impl Iterator<Item = BucketChange> + use<> {
        let rows = self.rows.as_mut().map(std::mem::take).unwrap_or_default();
        rows.into_iter().chain(self.store.take_changes())
    }

    fn record(&mut self, row: impl FnOnce() -> BucketChange) {
        if let Some(rows) = &mut self.rows {
            rows.push(row());
        }
    }

    /// Digest of everything.
    pub fn digest(&self) -> u64 {
        let parts = [
            self.store.digest(),
            self.lessor.digest(),
            self.membership.digest(),
            self.alarms.digest(),
        ];
        let auth = self.auth.digest();
        parts.iter().fold(auth, |digest: u64, part| digest.rotate_left(17) ^ part)
    }

    /// Carries out a command. The answer alone depends on who does.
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
                    Err(stop) => Applied::nothing().then(Consequence::Stop(stop)),
                }
            }
            Command::Downgrade(downgrade) => self.set_downgrade(downgrade),
            Command::Alarm(request) => self.set_alarm(&request, by),
            Command::Authenticate(login) => self.log_in(login, by),
            command => {
                let allowed = self.alarms_allow(&command);
                match allowed.and_then(|()| self.allows(&command, by.caller, by.config.compat)) {
                    Ok(()) => self.apply_allowed(command, by),
                    Err(error) => Applied::answer(Err(error)),
                }
            }
        }
    }

    fn apply_allowed(&mut self, command: Command, by: &Applier<'_>) -> Applied {
        let (store, lessor) = (&mut self.store, &mut self.lessor);
        Applied::answer(match command {
            Command::Put(put) => store.put(&put, lessor).map(Response::Put),
            Command::DeleteRange(delete) => {
                store.delete_range(&delete, lessor).map(Response::DeleteRange)
            }
            Command::Txn(txn) if by.is_answered => store.txn(&txn, lessor).map(Response::Txn),
            Command::Txn(txn) => match store.txn_unanswered(&txn, lessor) {
                Ok(()) => return Applied::nothing(),
                Err(error) => Err(error),
            },
            Command::DeepTxn(txn) => {
                let flat = Command::Txn(txn.taken_path(store));
                return self.apply_allowed(flat, by);
            }
            Command::Compact(pb::CompactionRequest { revision, physical }) => {
                match store.compact(revision) {
                    Ok(response) => {
                        let next = Consequence::Compacting { is_physical: physical };
                        return Applied::answer(Ok(Response::Compact(response))).then(next);
                    }
                    Err(error) => Err(error),
                }
            }
            Command::LeaseGrant(grant) => self.grant(&grant, by.now).map(Response::LeaseGrant),
            Command::LeaseRevoke(revoke) => self.revoke(&revoke).map(Response::LeaseRevoke),
            Command::LeaseCheckpoint(checkpoint) => {
                self.set_checkpoints(&checkpoint, by);
                return Applied::nothing();
            }
            Command::Auth(request) => {
                let is_unsaved = self.store.defect().is(Defect::AuthRevokeUnsaved)
                    && matches!(*request, AuthRequest::UserRevokeRole(_));
                match self.auth.apply(*request, by.config.compat) {
                    Ok(mut outcome) => {
                        if let Some(changed) = outcome.changed.as_mut().filter(|_| is_unsaved) {
                            changed.rows.retain(|row| !matches!(row, Row::User(_)));
                        }
                        return self.users_changed(outcome);
                    }
                    Err(error) => Err(error),
                }
            }
            Command::VersionTest(_) if by.config.compat >= CompatVersion::V3_6 => {
                return Applied::nothing();
            }
            Command::Idle => return Applied::nothing(),
            _ => return Applied::stop("not implemented apply"),
        })
    }

    /// Gives a user a token that every member takes: the word that its proposer drew, and where in
    /// the log that was.
    fn log_in(&self, login: pb::InternalAuthenticateRequest, by: &Applier<'_>) -> Applied {
        if let Err(error) = self.auth.may_log_in(&login.name) {
            return Applied::answer(Err(error));
        }
        let (token, user) = (Tokens::text(&login.simple_token, by.index), login.name);
        let response = pb::AuthenticateResponse { header: self.header(), token: token.clone() };
        let answer = Ok(Response::Auth(AuthResponse::Authenticate(response)));
        Applied::answer(answer).then(Consequence::LoggedIn { token, user })
    }

    fn users_changed(&mut self, outcome: Outcome) -> Applied {
        let Outcome { mut response, changed } = outcome;
        *response.header_mut() = self.header();
        let applied = Applied::answer(Ok(Response::Auth(response)));
        let Some(changed) = changed else { return applied };
        for row in changed.rows {
            let row = match row {
                Row::Enabled => schema::auth_enabled(self.auth.is_enabled()),
                Row::Revision => schema::auth_revision(self.auth.revision()),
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
        self.record(|| schema::lease_granted(grant.id, ttl, 0));
        let (header, error) = (self.header(), String::new());
        Ok(pb::LeaseGrantResponse { header, id: grant.id, ttl, error })
    }

    fn revoke(
        &mut self,
        revoke: &pb::LeaseRevokeRequest,
    ) -> Result<pb::LeaseRevokeResponse, ApiError> {
        let keys = self.lessor.revoke(revoke.id)?;
        if self.lessor.is_primary() || !self.store.defect().is(Defect::LeaseKeysLeft) {
            self.store.delete_leased(&keys);
        }
        self.record(|| schema::lease_revoked(revoke.id));
        Ok(pb::LeaseRevokeResponse { header: self.header() })
    }

    /// Before 3.6 only the memory of members has checkpoints, unless a flag says otherwise: a
    /// member that restarts has forgotten them, and once all have, a lease has its whole time again
    /// (etcd-io/etcd#17132).
    pub fn keeps_checkpoints(&self, config: &Config) -> bool {
        let version = self.membership.cluster_version();
        config.lease_checkpoint_persist
            || version.is_some_and(|version| *version >= Version::new(3, 6, 0))
    }

    fn set_checkpoints(&mut self, request: &pb::LeaseCheckpointRequest, by: &Applier<'_>) {
        let is_kept = self.keeps_checkpoints(by.config);
        let keeping =
            if is_kept { CheckpointStorage::InDatabase } else { CheckpointStorage::InMemory };
        for checkpoint in &request.checkpoints {
            let (id, remaining) = (checkpoint.id, checkpoint.remaining_ttl);
            // A checkpoint of a lease that is gone has nothing to say.
            self.lessor.set_checkpoint(id, remaining, keeping, by.now);
            if is_kept && let Some((ttl, remaining)) = self.lessor.stored(id) {
                self.record(|| schema::lease_granted(id, ttl, remaining));
            }
        }
    }

    /// Whether a planted defect takes a transaction to need no space: only those within it put.
    pub fn overlooks(&self, txn: &pb::TxnRequest) -> bool {
        let puts = |op: &pb::RequestOp| matches!(op.request, Some(Op::RequestPut(_)));
        self.store.defect().is(Defect::QuotaNested)
            && !txn.success.iter().chain(&txn.failure).any(puts)
    }

    /// What active alarms forbid, alike on every member.
    fn alarms_allow(&self, command: &Command) -> Result<(), ApiError> {
        let is_read = matches!(command, Command::Txn(txn) if check::is_read_only(txn));
        let changes_keys = match command {
            Command::Put(_) | Command::DeleteRange(_) | Command::Txn(_) | Command::Compact(_) => {
                !is_read
            }
            Command::DeepTxn(_) | Command::LeaseGrant(_) | Command::LeaseRevoke(_) => true,
            _ => false,
        };
        if changes_keys && self.alarms.is_active(pb::AlarmType::Corrupt) {
            return Err(ApiError::Corrupt);
        }
        let is_overlooked = matches!(command, Command::Txn(txn) if self.overlooks(txn));
        let takes_space = command.cost() > 0 && !is_overlooked;
        if takes_space && self.alarms.is_active(pb::AlarmType::Nospace) {
            return Err(ApiError::NoSpace);
        }
        Ok(())
    }

    fn set_alarm(&mut self, request: &pb::AlarmRequest, by: &Applier<'_>) -> Applied {
        use pb::alarm_request::AlarmAction;
        let alarms = self.alarms.apply(request);
        let (row, text): (fn(&pb::AlarmMember) -> BucketChange, _) = match request.action() {
            AlarmAction::Activate => (schema::alarm_activated, "alarm raised"),
            AlarmAction::Deactivate => (schema::alarm_deactivated, "alarm disarmed"),
            AlarmAction::Get => {
                let response = pb::AlarmResponse { header: self.header(), alarms };
                return Applied::answer(Ok(Response::Alarm(response)));
            }
        };
        let mut lines = Vec::new();
        for alarm in &alarms {
            self.record(|| row(alarm));
            // Later versions say nothing of it.
            if by.config.compat == CompatVersion::V3_5 {
                let line = LogLine::new(Level::Warn, text)
                    .with("alarm", alarm.alarm().as_str_name())
                    .with("from", format!("{:x}", alarm.member_id));
                lines.push(line);
            }
        }
        let response = pb::AlarmResponse { header: self.header(), alarms };
        Applied { lines, ..Applied::answer(Ok(Response::Alarm(response))) }
    }

    /// A decision on the cluster's version.
    fn set_cluster_version(&mut self, text: &str, by: &Applier<'_>) -> Applied {
        let Ok(version) = Version::parse(text) else {
            return Applied::stop(format!("{text} is not in dotted-tri format"));
        };
        let before = self.membership.cluster_version().cloned();
        let compat = by.config.compat;
        match self.membership.set_cluster_version(version.clone(), by.identity, compat) {
            Ok(line) => {
                self.record(|| schema::cluster_version(&version));
                Applied::line(Some(line)).then(Consequence::VersionSet(before))
            }
            Err(stop) => Applied::nothing().then(Consequence::Stop(stop)),
        }
    }

    fn set_downgrade(&mut self, downgrade: Downgrade) -> Applied {
        self.record(|| schema::downgrade(&downgrade));
        let target = downgrade.enabled.then(|| downgrade.target.clone());
        self.membership.set_downgrade(downgrade);
        match target {
            Some(target) => Applied::nothing().then(Consequence::Downgrading(target)),
            None => Applied::nothing(),
        }
    }

    /// Carries out a change of members that `Membership::validate` has passed, and tells it.
    pub fn change_members(&mut self, change: MemberChange, identity: Identity) -> LogLine {
        let id = change.id();
        let line = self.membership.apply(change, identity);
        match self.membership.get(id).map(schema::member_saved) {
            Some(row) => self.record(|| row),
            None if self.store.defect().is(Defect::MemberDualStore) => {}
            None => schema::member_removed(id).into_iter().for_each(|row| self.record(|| row)),
        }
        line
    }
}
