//! The ways in which a member's process ends, each with the exit code that etcd has in that case.

use crate::report::Stop;

/// A requested or expected stop.
pub fn clean(reason: impl Into<String>) -> Stop {
    Stop { exit_code: 0, reason: reason.into() }
}

/// A failure for which etcd logs a fatal line, after which its logger exits.
pub fn fatal(reason: impl Into<String>) -> Stop {
    Stop { exit_code: 1, reason: reason.into() }
}

/// A failure at which etcd panics, so that Go's runtime ends the process.
pub fn panic(reason: impl Into<String>) -> Stop {
    Stop { exit_code: 2, reason: reason.into() }
}
