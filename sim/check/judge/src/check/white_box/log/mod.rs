//! The rules of the checker `log` that go beyond keys. They run once `linearizability` has verified
//! the log. Every entry needs a reason, and every reply must show a state that the log has had.
//!
//! Other checkers judge the remaining entries that servers write by themselves: `leases` their
//! expiries and checkpoints, `flags` their compactions, and `replicas` their alarms.

mod entries;
mod replies;
#[cfg(test)]
mod tests;

use detsim_record::{CheckReport, Reason};

use crate::check::Checker;
use crate::check::report::Report;
use crate::check::support::progress::Progress;

/// Checks the log against the history. `log` is `None` unless all responses about keys agree with
/// the log. `unusable` says why the run has no usable log.
pub(in crate::check) fn check(log: Option<&Progress<'_>>, unusable: Option<&str>) -> CheckReport {
    let mut report = Report::new(Checker::Log);
    if let Some(log) = log {
        entries::check(log, &mut report);
        replies::check(log, &mut report);
        report.list_checked(log.own().len(), "log entries");
    } else {
        let why = unusable.unwrap_or("responses about keys contradict the log");
        report.not_checked(
            Reason::NotRecorded,
            format!("whether the raft log matches the history: {why}"),
        );
    }
    report.finish()
}
