//! Output for operators: the process's log, metrics, traces and profiles.

pub(super) mod collector;
pub(super) mod log;
pub(super) mod metered;
pub(super) mod metrics;
pub(super) mod profile;
mod rotation;
