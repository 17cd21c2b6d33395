//! What checkers share to read a history: splitting, classifying and replaying operations, and
//! comparing and describing replies. Nothing here is a checker.

pub(super) mod acknowledged;
pub(super) mod ascending;
pub(super) mod attribution;
pub(crate) mod concurrency;
pub(super) mod floors;
pub(crate) mod lock_queue;
pub(super) mod probes;
pub(super) mod progress;
pub(crate) mod real_time;
pub(crate) mod replay;
pub(super) mod writes;
