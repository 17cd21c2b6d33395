//! Checks that no process exits on its own or fails during shutdown. An exit is allowed if the
//! scenario expects it, or if its error matches something that the harness did, such as an injected
//! disk error. A panic is never allowed.

use detsim_record::{CheckReport, Exemption, History, Rule};
use detsim_spec::exits::exemption;

use crate::check::Checker;
use crate::check::report::Report;

/// Checks every exit of a member's process. The checker `app` checks the exits of applications.
pub(in crate::check) fn check(history: &History, withheld: &[Exemption]) -> CheckReport {
    let mut report = Report::new(Checker::Process);
    let started = history.facts().processes.uptimes.len();
    report.count(&[Rule::Panic], started);
    // A process that exited by itself is counted separately: below if it is a member's, and by the
    // checker `app` otherwise.
    report.count(&[Rule::UnexpectedExit], started.saturating_sub(history.own_exits().count()));
    for exit in history.own_exits().filter(|exit| history.app_on(exit.member).is_none()) {
        let waiver = match exemption(exit) {
            Some(cause) if !exit.panicked && !withheld.contains(&cause) => {
                Some(cause.since(exit.at))
            }
            _ => None,
        };
        let is_required = report.count_obligation(Rule::UnexpectedExit, waiver);
        let (rule, how) = if exit.panicked {
            (Rule::Panic, "panicked")
        } else if !is_required || exit.expected {
            continue;
        } else if exit.requested {
            (Rule::UnexpectedExit, "failed during a graceful stop,")
        } else {
            (Rule::UnexpectedExit, "exited unexpectedly")
        };
        let name = history.member_name(exit.member);
        let text = format!("{name} {how} with code {}: \"{}\"", exit.code, exit.reason);
        report.find_on(rule, exit.member, exit.at, text);
    }
    report.finish()
}
