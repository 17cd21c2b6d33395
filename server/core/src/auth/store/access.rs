//! Checks a caller's permissions against the roles of its user.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Account, AuthStore};
use crate::api::ApiError;
use crate::auth::Caller;

impl AuthStore {
    /// Checks that the caller is authenticated, if auth is enabled.
    ///
    /// # Errors
    ///
    /// `UserEmpty` if auth is enabled and the caller is anonymous.
    pub fn require_user(&self, caller: &Caller) -> Result<(), ApiError> {
        if self.is_enabled && caller.user.is_empty() {
            return Err(ApiError::UserEmpty);
        }
        Ok(())
    }

    /// Checks that the caller has the root role, if auth is enabled. As in etcd, the caller's auth
    /// revision is not checked.
    ///
    /// # Errors
    ///
    /// If auth is enabled, and the caller is anonymous, is no user or lacks the role.
    pub fn require_root(&self, caller: &Caller) -> Result<(), ApiError> {
        if !self.is_enabled {
            return Ok(());
        }
        self.require_user(caller)?;
        let account = self.users.get(caller.user.as_bytes()).ok_or(ApiError::UserNotFound)?;
        if account.is_root() { Ok(()) } else { Err(ApiError::PermissionDenied) }
    }

    /// Whether the caller may read all of a range.
    ///
    /// # Errors
    ///
    /// If auth is enabled, and the caller is anonymous, has an outdated auth revision or lacks the
    /// permission.
    pub fn may_read(&self, caller: &Caller, key: &[u8], end: &[u8]) -> Result<(), ApiError> {
        self.check_permission(caller, |account| account.reads.cover(key, end))
    }

    /// Whether the caller may write all of a range.
    ///
    /// # Errors
    ///
    /// If auth is enabled, and the caller is anonymous, has an outdated auth revision or lacks the
    /// permission.
    pub fn may_write(&self, caller: &Caller, key: &[u8], end: &[u8]) -> Result<(), ApiError> {
        self.check_permission(caller, |account| account.writes.cover(key, end))
    }

    /// Like `may_read`, for each key of these sets. If all sets are empty, any caller is allowed.
    ///
    /// # Errors
    ///
    /// As `may_read`.
    pub fn may_read_all<'k>(
        &self,
        caller: &Caller,
        sets: impl Iterator<Item = &'k BTreeSet<Bytes>>,
    ) -> Result<(), ApiError> {
        let mut sets = sets.filter(|keys| !keys.is_empty()).peekable();
        if sets.peek().is_none() {
            return Ok(());
        }
        self.check_permission(caller, |account| sets.all(|keys| account.reads.cover_all(keys)))
    }

    /// Like `may_write`, for each of these keys. If there are none, any caller is allowed.
    ///
    /// # Errors
    ///
    /// As `may_write`.
    pub fn may_write_all(&self, caller: &Caller, keys: &BTreeSet<Bytes>) -> Result<(), ApiError> {
        if keys.is_empty() {
            return Ok(());
        }
        self.check_permission(caller, |account| account.writes.cover_all(keys))
    }

    fn check_permission(
        &self,
        caller: &Caller,
        covers: impl FnOnce(&Account) -> bool,
    ) -> Result<(), ApiError> {
        if !self.is_enabled {
            return Ok(());
        }
        // Auth revisions start at 1, so only an anonymous caller has the revision 0.
        if caller.revision == 0 {
            return Err(ApiError::UserEmpty);
        }
        if caller.revision < self.revision {
            return Err(ApiError::AuthRevisionOld);
        }
        let account = self.users.get(caller.user.as_bytes());
        if account.is_some_and(|account| account.is_root() || covers(account)) {
            Ok(())
        } else {
            Err(ApiError::PermissionDenied)
        }
    }
}
