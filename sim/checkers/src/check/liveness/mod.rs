//! Checkers of progress: members answer in time, recover after faults, and keep running.

pub(super) mod answers;
pub mod availability;
pub mod exits;
pub(super) mod recovery;
