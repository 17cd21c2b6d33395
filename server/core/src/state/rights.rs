//! The permissions that are checked when an entry is applied, identically on every member
//! (contract-api.md, section 6.5). They cover keys, the leases of keys, and users and roles. The
//! member that receives a request checks the other permissions, in `Callers::authorize`.

use pb::request_op::Request as Op;

use super::{Command, State};
use crate::api::{ApiError, AuthRequest};
use crate::auth::Caller;
use crate::lease::LeaseId;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::version::CompatVersion;

impl State {
    /// Checks that the caller may run a command.
    pub(super) fn allows(
        &self,
        command: &Command,
        caller: &Caller,
        compat: CompatVersion,
    ) -> Result<(), ApiError> {
        if !self.auth.is_enabled() {
            return Ok(());
        }
        match command {
            Command::Put(put) => self.allows_put(put, caller),
            Command::DeleteRange(delete) => self.allows_delete(delete, caller),
            Command::Txn(txn) => self.allows_txn(txn, caller),
            Command::DeepTxn(txn) => self.allows_txn(&txn.all_paths(), caller),
            // Planted defect: a member that imitates 3.5 skips the check, so that members of
            // different versions disagree on whether a revocation is permitted.
            Command::LeaseRevoke(_)
                if self.store.defect().is(Defect::AuthLeaseVersion)
                    && compat == CompatVersion::V3_5 =>
            {
                Ok(())
            }
            Command::LeaseRevoke(revoke) => self.allows_use_of(revoke.id, caller),
            Command::Auth(request) => self.allows_auth(request, caller, compat),
            // The member that proposes one of these for a client has checked the request first:
            // the password of a login, and the caller of the others in `Callers::authorize`.
            Command::Compact(_)
            | Command::LeaseGrant(_)
            | Command::Alarm(_)
            | Command::Downgrade(_)
            | Command::Authenticate(_) => Ok(()),
            // Members propose these on their own behalf.
            Command::LeaseCheckpoint(_) | Command::ClusterVersion(_) | Command::Attributes(..) => {
                Ok(())
            }
            // These neither reveal nor change any state.
            Command::VersionTest(_) | Command::NoOp | Command::Unknown => Ok(()),
        }
    }

    /// Checks the caller's permissions for a transaction's comparisons and both of its branches.
    ///
    /// # Errors
    ///
    /// If the caller may not read or write one of the keys, or use one of the leases.
    pub fn allows_txn(&self, txn: &pb::TxnRequest, caller: &Caller) -> Result<(), ApiError> {
        for compare in &txn.compare {
            self.auth.may_read(caller, &compare.key, &compare.range_end)?;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Op::RequestRange(range)) => {
                    self.auth.may_read(caller, &range.key, &range.range_end)?;
                }
                Some(Op::RequestPut(put)) => self.allows_put(put, caller)?,
                Some(Op::RequestDeleteRange(delete)) => self.allows_delete(delete, caller)?,
                Some(Op::RequestTxn(nested)) => self.allows_txn(nested, caller)?,
                None => {}
            }
        }
        Ok(())
    }

    fn allows_put(&self, put: &pb::PutRequest, caller: &Caller) -> Result<(), ApiError> {
        self.auth.may_write(caller, &put.key, b"")?;
        self.allows_use_of(put.lease, caller)?;
        if put.prev_kv { self.auth.may_read(caller, &put.key, b"") } else { Ok(()) }
    }

    fn allows_delete(
        &self,
        delete: &pb::DeleteRangeRequest,
        caller: &Caller,
    ) -> Result<(), ApiError> {
        self.auth.may_write(caller, &delete.key, &delete.range_end)?;
        if delete.prev_kv {
            self.auth.may_read(caller, &delete.key, &delete.range_end)
        } else {
            Ok(())
        }
    }

    /// Checks that the caller may revoke a lease, renew it or attach keys to it. This requires
    /// write permission on all of the lease's keys.
    ///
    /// # Errors
    ///
    /// If the caller is not root and may not write one of the keys.
    pub fn allows_use_of(&self, lease: LeaseId, caller: &Caller) -> Result<(), ApiError> {
        if self.auth.require_root(caller).is_ok() {
            return Ok(());
        }
        // An unknown lease has no keys to protect. The request itself reports it.
        let Some(keys) = self.lessor.key_set(lease) else { return Ok(()) };
        self.auth.may_write_all(caller, keys)
    }

    fn allows_auth(
        &self,
        request: &AuthRequest,
        caller: &Caller,
        compat: CompatVersion,
    ) -> Result<(), ApiError> {
        // Users may read their own record and roles. Since 3.7, anyone may read the status.
        let is_open = match request {
            AuthRequest::Status(_) => compat >= CompatVersion::V3_7,
            AuthRequest::UserGet(request) => request.name == caller.user,
            AuthRequest::RoleGet(request) => self.auth.has_role(&caller.user, &request.role),
            _ => false,
        };
        if is_open { Ok(()) } else { self.auth.require_root(caller) }
    }
}
