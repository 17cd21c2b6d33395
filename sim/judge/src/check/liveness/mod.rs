//! Checkers of progress: members answer in time, recover after faults, and keep running.

pub(super) mod exits;
pub(super) mod recovery;
pub(super) mod responsiveness;
