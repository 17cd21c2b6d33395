//! Checks that no process exits on its own or fails during shutdown. An exit is allowed if the
//! scenario expects it, or if its error matches something that the harness did, such as an injected
//! disk error. A panic is never allowed.

use std::time::Duration;

use detsim_record::{CheckReport, Exemption, History, ProcessExit, Rule};
use detsim_spec::exits::{exemption, is_torn_wal};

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
            Some(Exemption::DiskError)
                if is_torn_wal(&exit.reason) && !is_of_starting_etcd(history, exit) =>
            {
                None
            }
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

/// Whether the process that has exited is etcd, and has not answered any request.
fn is_of_starting_etcd(history: &History, exit: &ProcessExit) -> bool {
    let process = history.process_at(exit.member, exit.at.before(Duration::from_nanos(1)));
    process.is_some_and(|process| {
        let mut answered = history.sent_to(exit.member).filter(|it| it.has_succeeded());
        process.release.is_some()
            && answered.all(|it| {
                !(process.started..=exit.at).contains(&it.invoked) || exit.at < it.completed
            })
    })
}

#[cfg(test)]
mod tests {
    use detsim_record::{ExitCause, Release, ServerProcess};

    use super::*;
    use crate::check::tests::script::{Script, us};

    #[test]
    fn a_full_disk_excuses_a_torn_wal_only_for_etcd_at_its_start() {
        let passes = |release: &str, has_served| {
            let mut script = Script::new();
            let release = Release::parse(release);
            script.history.processes.push(ServerProcess { release, ..Default::default() });
            if has_served {
                script.put(1, 2, "a", "1", 2);
            }
            let (reason, causes) = ("unexpected EOF".to_owned(), vec![ExitCause::NoSpace]);
            let exit = ProcessExit { at: us(3), code: 1, reason, causes, ..Default::default() };
            script.history.exits.push(exit);
            check(&script.history, &[]).findings.is_empty()
        };
        assert!(passes("3.7.5", false));
        assert!(!passes("3.7.5", true) && !passes("detcd", false));
    }
}
