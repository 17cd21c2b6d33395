//! The lease part: renewals, time-to-live requests and expiry. The leases themselves are replicated
//! state, and are in `crate::lease`.

pub(super) mod expiry;
pub(super) mod tasks;
