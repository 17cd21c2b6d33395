//! Who a client is: logins, tokens and permissions. Users and roles are in `crate::auth`.

pub(super) mod callers;
pub(super) mod logins;
pub(super) mod token_waiters;
