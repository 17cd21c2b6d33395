//! Checkers of progress: members answer in time, recover after faults, and keep running.

pub mod availability;
pub mod exits;
pub(super) mod recovery;
pub(super) mod responsiveness;
