//! Authentication and authorization of callers (contract-api.md, section 6.5).
//!
//! Permissions for an entry are checked when it is applied (`state/rights`), for a read when it is
//! served, and for other requests here, on arrival. A call that stays open acts for its `Owner`,
//! with the permissions that this user has at the time.

use super::logins::Logins;
use crate::api::{ApiError, Request};
use crate::auth::{Caller, ROOT};
use crate::config::CompatVersion;
use crate::lease::LeaseId;
use crate::member::clients::lock_keys::keys_of;
use crate::member::clients::streams::Owner;
use crate::member::cluster::reconfigure::parse_urls;
use crate::member::io::Credentials;
use crate::member::part::waiters::ReadWaiter;
use crate::proto::etcdserverpb as pb;
use crate::proto::v3electionpb::{ProclaimRequest, ResignRequest};
use crate::proto::v3lockpb::UnlockRequest;
use crate::state::State;
use pb::alarm_request::AlarmAction;

/// A read-only view that identifies callers and checks their permissions.
pub struct Callers<'a> {
    pub logins: &'a Logins,
    pub state: &'a State,
}

impl Callers<'_> {
    /// The user that the credentials identify, even while auth is disabled. `None` if their token
    /// is invalid, which the checks of the call itself report.
    pub fn owner_of(&self, credentials: &Credentials) -> Option<Owner> {
        let caller = self.identify(credentials).ok()?;
        Some(Owner(caller.user))
    }

    /// The user that the credentials currently identify; anonymous if auth is disabled.
    pub fn caller_of(&self, credentials: &Credentials) -> Result<Caller, ApiError> {
        if self.state.auth.is_enabled() {
            self.identify(credentials)
        } else {
            Ok(Caller::default())
        }
    }

    fn identify(&self, credentials: &Credentials) -> Result<Caller, ApiError> {
        let auth = &self.state.auth;
        let user = match credentials {
            Credentials::None => return Ok(Caller::default()),
            Credentials::Token(token) => return self.logins.caller(token, auth.revision()),
            Credentials::Certificate(name) => name,
            Credentials::Process => ROOT,
        };
        Ok(Caller { user: user.to_owned(), revision: auth.revision() })
    }

    /// Checks a request's permissions on arrival.
    pub fn authorize(
        &self,
        request: &Request,
        credentials: &Credentials,
        compat: CompatVersion,
    ) -> Result<(), ApiError> {
        let auth = &self.state.auth;
        if !auth.is_enabled() {
            return Ok(());
        }
        match request {
            // These are checked when they are served or applied.
            Request::Range(_)
            | Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Auth(_)
            | Request::Authenticate(_) => Ok(()),
            Request::Alarm(alarm) if alarm.action == AlarmAction::Get as i32 => {
                auth.require_user(&self.caller_of(credentials)?)
            }
            // etcd finds these malformed before it looks at the caller, and so does their service.
            Request::Unlock(UnlockRequest { key }) if key.is_empty() => Ok(()),
            Request::Proclaim(ProclaimRequest { leader, .. })
            | Request::Resign(ResignRequest { leader })
                if leader.as_ref().is_none_or(|it| it.key.is_empty() && it.lease != 0) =>
            {
                Ok(())
            }
            Request::LeaseGrant(_)
            | Request::LeaseRevoke(_)
            | Request::Status(_)
            | Request::LeaseTimeToLive(_)
            | Request::MemberList(_)
            | Request::Lock(_)
            | Request::Unlock(_)
            | Request::Campaign(_)
            | Request::Proclaim(_)
            | Request::Leader(_)
            | Request::Resign(_) => auth.require_user(&self.caller_of(credentials)?),
            Request::LeaseLeases(_) => self.may_list_leases(&self.caller_of(credentials)?),
            // etcd validates the URLs before it authenticates the caller.
            Request::MemberAdd(add) => {
                parse_urls(&add.peer_ur_ls)?;
                auth.require_root(&self.caller_of(credentials)?)
            }
            Request::Defragment(_) | Request::Hash(_) | Request::HashKv(_) => {
                self.may_access_database(credentials, compat)
            }
            Request::Compact(_)
            | Request::MemberRemove(_)
            | Request::MemberUpdate(_)
            | Request::MemberPromote(_)
            | Request::Alarm(_)
            | Request::MoveLeader(_)
            | Request::Downgrade(_) => auth.require_root(&self.caller_of(credentials)?),
        }
    }

    /// Checks that the caller may defragment, hash or save the database.
    pub fn may_access_database(
        &self,
        credentials: &Credentials,
        compat: CompatVersion,
    ) -> Result<(), ApiError> {
        let allowed = self.caller_of(credentials).and_then(|it| self.state.auth.require_root(&it));
        allowed.map_err(|error| error.for_database_call(compat))
    }

    /// Listing leases requires read permission on all their keys.
    fn may_list_leases(&self, caller: &Caller) -> Result<(), ApiError> {
        let auth = &self.state.auth;
        let lessor = &self.state.lessor;
        auth.require_user(caller)?;
        if auth.require_root(caller).is_ok() {
            return Ok(());
        }
        auth.may_read_all(caller, lessor.key_sets())
    }

    /// Checks the permissions for a read.
    pub fn may_read(&self, reader: &ReadWaiter) -> Result<(), ApiError> {
        let auth = &self.state.auth;
        if !auth.is_enabled() {
            return Ok(());
        }
        match reader {
            ReadWaiter::Range(_, credentials, range) => {
                self.may_read_keys(credentials, &range.key, &range.range_end)
            }
            ReadWaiter::Txn(_, credentials, txn) => {
                let caller = self.caller_of(credentials)?;
                self.state.allows_txn(txn, &caller)?;
                // An outdated token is refused even if the transaction names no key. Revision 0
                // belongs to an anonymous caller.
                let is_outdated = (1..auth.revision()).contains(&caller.revision);
                if is_outdated { Err(ApiError::AuthRevisionOld) } else { Ok(()) }
            }
            ReadWaiter::ElectionLeader(_, credentials, name) => self.may_observe(credentials, name),
            // The lock, election and range services hold the credentials of these readers, and
            // check them before they send a key.
            ReadWaiter::Contender(_)
            | ReadWaiter::Observer(_)
            | ReadWaiter::RangeStream(_)
            // These readers return no keys. `authorize` has checked those that need a user.
            | ReadWaiter::MemberList(_)
            | ReadWaiter::Downgrade(_)
            | ReadWaiter::Login(_)
            // A lease task checks its client's access to the keys that it lists.
            | ReadWaiter::LeaseTask(_)
            // These reads serve a peer or the member itself.
            | ReadWaiter::DowngradeEnabled(_)
            | ReadWaiter::LeaseScan
            | ReadWaiter::CorruptionCheck => Ok(()),
        }
    }

    /// Checks that the caller may read an election's leader.
    pub fn may_observe(&self, credentials: &Credentials, name: &[u8]) -> Result<(), ApiError> {
        let (key, range_end) = keys_of(name);
        self.may_read_keys(credentials, &key, &range_end)
    }

    /// Checks that the caller may read a key or a range.
    pub fn may_read_keys(
        &self,
        credentials: &Credentials,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), ApiError> {
        self.state.auth.may_read(&self.caller_of(credentials)?, key, range_end)
    }

    /// Checks the permissions for a new watcher.
    pub fn may_watch(
        &self,
        credentials: &Credentials,
        request: &pb::WatchCreateRequest,
    ) -> Result<(), ApiError> {
        // An empty key means the smallest key.
        let key = if request.key.is_empty() { b"\0" } else { &request.key[..] };
        // etcd refuses a negative revision before it looks at the caller.
        let is_negative = request.start_revision < 0;
        self.may_read_keys(credentials, key, &request.range_end)
            .map_err(|error| if is_negative { ApiError::Compacted } else { error })
    }

    /// Checks that the caller may renew a lease.
    pub fn may_keep_alive(
        &self,
        credentials: &Credentials,
        lease: LeaseId,
    ) -> Result<(), ApiError> {
        if !self.state.auth.is_enabled() {
            return Ok(());
        }
        let caller = self.caller_of(credentials)?;
        self.state.auth.require_user(&caller)?;
        self.state.allows_use_of(lease, &caller)
    }
}

/// The reason that a watcher is given for an error of `may_watch`. An authorization error is
/// formatted as Go prints a gRPC status (contract-api.md, section 3.9).
pub fn watch_refusal(error: ApiError) -> String {
    let (code, error) = match error {
        ApiError::Compacted => return error.to_string(),
        ApiError::UserEmpty | ApiError::AuthRevisionOld => ("InvalidArgument", error),
        ApiError::InvalidAuthToken => ("Unauthenticated", error),
        _ => ("PermissionDenied", ApiError::PermissionDenied),
    };
    format!("rpc error: code = {code} desc = {error}")
}
