//! Tests of users and their permissions.

mod permissions;
pub(super) mod users;
