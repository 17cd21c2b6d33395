//! What a member offers on top of keys: leases and their expiry, locks and elections.

pub(super) mod concurrency;
pub(super) mod lease_expiry;
pub(super) mod leases;
mod observers;
pub(super) mod search;
