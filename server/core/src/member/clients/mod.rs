//! What a member tracks about its clients: pending requests, open streams and the space quota.

pub(super) mod lock_keys;
pub(super) mod pending_requests;
pub(super) mod quota;
pub(super) mod streams;
