//! The authentication part: it logs clients in, keeps their tokens and checks their permissions.
//! Users and roles are replicated state, and are in `crate::auth`.

pub(super) mod callers;
pub(super) mod logins;
pub(super) mod token_waiters;
