//! Keeps the sandbox's limitations from being blamed on an application. The sandbox refuses some
//! system calls and files that Linux would provide. If a process fails after such a refusal, it is
//! not known what the process would have done on Linux.
//!
//! The run is then undecided, even if the scenario tolerates or expects the exit. Possible
//! consequences of that failure are not findings either. Violated guarantees and assertions remain
//! findings.
//!
//! If the process kept working after a refusal, the refusal excuses nothing, and is only mentioned
//! in a remark.
//!
//! A statement whose response detsim could not decode has failed for a limitation too, and is
//! excused in the same way.

use detsim_record::{
    App, Claim, Deviation, DeviationKind, Finding, History, Refused, Remark, Rule, RunRecord, Time,
    words,
};

/// The first failure of a run that a limitation of detsim may have caused.
pub(crate) struct Excuse {
    /// When the application or the statement failed.
    since: Time,
    /// Why the run is undecided.
    pub reason: String,
}

impl Excuse {
    /// `None` if no failure followed a refusal that the application had not coped with, and no
    /// statement failed for a response that could not be decoded.
    pub fn of(run: &RunRecord) -> Option<Excuse> {
        let excuses = failures(run).filter_map(|failure| {
            Some(Excuse { since: failure.at, reason: reason(&run.history, &failure)? })
        });
        let undecoded = run.execution.deviations.iter().filter_map(|deviation| {
            let mut all = run.history.undecoded.iter();
            let (_, why) = all.find(|(op, _)| deviation.operations.contains(op))?;
            Some(Excuse { since: deviation.at, reason: format!("{}, but {why}", deviation.what) })
        });
        excuses.chain(undecoded).min_by_key(|it| it.since)
    }

    /// Whether a finding is an application's exit or panic that may follow from the failure.
    pub fn covers_exit(&self, finding: &Finding) -> bool {
        // A panic is printed just before its exit, so its time is not compared.
        finding.is(Rule::AppPanic) || (finding.is(Rule::AppExit) && self.since <= finding.at)
    }

    /// Whether a failed expectation may follow from the failure: the expectation is about an
    /// application, or about data that an application may have had to write.
    pub fn covers(&self, deviation: &Deviation) -> bool {
        let is_answer = matches!(&deviation.event, DeviationKind::Unmet(kind) if kind == Rule::ExpectAnswer.name());
        self.since <= deviation.at && (!deviation.apps.is_empty() || is_answer)
    }
}

/// An application's exit with an error, or a failed expectation about an application.
struct Failure<'a> {
    app: &'a App,
    at: Time,
    /// A clause that says what happened.
    what: String,
}

/// The failures of a run: first the exits, and then the expectations.
fn failures(run: &RunRecord) -> impl Iterator<Item = Failure<'_>> {
    let history = &run.history;
    let exits = history.own_exits().filter(|it| it.code != 0).filter_map(|exit| {
        let app = history.app_on(exit.member)?;
        let what = format!("{} exited with code {}", history.app_name(app), exit.code);
        Some(Failure { app, at: exit.at, what })
    });
    exits.chain(run.execution.deviations.iter().flat_map(|deviation| {
        let apps = deviation.apps.iter().filter_map(|host| history.app_on(*host));
        apps.map(|app| Failure { app, at: deviation.at, what: deviation.what.clone() })
    }))
}

/// Lists refusals as the predicate of a sentence about the sandbox.
fn describe(refusals: &[&Refused]) -> String {
    words::and(refusals.iter().map(|it| format!("cannot {}", it.what)).collect())
}

/// What the sandbox had refused the application's latest process by the time `at`.
fn refused<'a>(history: &History, app: &'a App, at: Time) -> impl Iterator<Item = &'a Refused> {
    let started = app
        .host
        .and_then(|host| history.facts().processes.starts(host).rfind(|started| *started < at));
    app.refusals.iter().filter(move |it| (started.unwrap_or(Time::ZERO)..=at).contains(&it.at))
}

/// Whether a process coped with a refusal. It did if it later made a successful call to etcd or Kubernetes, or
/// made a `Claim` other than a release, such as an assertion, before it failed. It also did if it
/// only missed a file, because libraries probe for files that describe the machine. Neither counts
/// if its last output has an error that the sandbox returns, or names the missing file.
fn has_coped_with(history: &History, app: &App, refusal: &Refused, failed: Time) -> bool {
    // Lower-case parts of the messages for the errors with which the sandbox refuses a call.
    const ERRORS: [&str; 6] = [
        "no such file",
        "not implemented",
        "not supported",
        "not permitted",
        "not available",
        "invalid argument",
    ];
    // The record has a refusal only as text. For a missing file, that is `provide <path>`.
    let file = refusal.what.strip_prefix("provide ").filter(|it| it.starts_with('/'));
    let output = refusal.last_words.as_deref().unwrap_or_default().to_lowercase();
    let is_later = |at: Time| refusal.at < at && at <= failed;
    let mut calls = history.calls_of(app);
    let has_worked = calls.any(|it| is_later(it.invoked) && it.has_succeeded())
        || history.api_requests_of(app).any(|(at, it)| is_later(at) && it.has_succeeded())
        || app
            .claims
            .iter()
            .any(|it| is_later(it.earliest) && !matches!(it.claim, Claim::Release(_)));
    let has_complained =
        ERRORS.into_iter().chain(file).any(|it| output.contains(&it.to_lowercase()));
    (has_worked || file.is_some()) && !has_complained
}

/// A remark on one failure of an application that had coped with some refusals. Exits come before
/// failed expectations. `None` if the run has no findings.
pub(crate) fn remark(run: &RunRecord) -> Option<Remark> {
    if run.findings.is_empty() {
        return None;
    }
    let history = &run.history;
    failures(run).find_map(|Failure { app, at, .. }| {
        let coped_with = Vec::from_iter(
            refused(history, app, at).filter(|it| has_coped_with(history, app, it, at)),
        );
        if coped_with.is_empty() {
            return None;
        }
        let refusals = coped_with.iter().map(|refused| refused.what.clone()).collect();
        Some(Remark::AppCoped { app: history.app_name(app).to_string(), refusals })
    })
}

/// Describes a failure by the refusals that may have caused it, if there are any.
fn reason(history: &History, failure: &Failure<'_>) -> Option<String> {
    let &Failure { app, at, ref what } = failure;
    let refusals = Vec::from_iter(
        refused(history, app, at).filter(|it| !has_coped_with(history, app, it, at)),
    );
    let name = history.app_name(app);
    let last_words = match refusals.last()?.last_words.as_deref() {
        None | Some("") => String::new(),
        Some(output) => format!(". The last output of {name}: {output}"),
    };
    Some(format!(
        "for {}, the sandbox {}. Then {what}{last_words}",
        history.app_and_line(app),
        describe(&refusals)
    ))
}

#[cfg(test)]
mod tests {
    use detsim_record::{App, FaultEvent, MemberIndex, MemberName, ProcessExit, Verdict};

    use super::*;
    use crate::check::tests::script::{Script, us};
    use crate::judge;

    const APP: MemberIndex = MemberIndex(3);

    /// A run whose application is refused something at 10 µs, and exits at 20 µs.
    fn judged(code: i32, change: fn(&mut Script)) -> RunRecord {
        let mut script = Script::new();
        let (what, last_words) = ("fly".to_owned(), Some("no wings".to_owned()));
        let refusals = vec![Refused { at: us(10), what, last_words }];
        let history = &mut script.history;
        history.members.push(MemberName("a".to_owned()));
        history.apps.push(App { host: Some(APP), line: 2, refusals, ..App::default() });
        history.exits.push(ProcessExit { at: us(20), member: APP, code, ..Default::default() });
        change(&mut script);
        let mut run = detsim_record::Observed { history: script.history, ..Default::default() };
        run.policy.checkers.push("linearizability".to_owned());
        judge(run, &[])
    }

    #[test]
    fn a_failure_after_a_refusal_is_undecided_even_if_it_is_expected() {
        let reason = "for a (line 2), the sandbox cannot fly. Then a exited with code 1. The last \
             output of a: no wings";
        for run in [judged(1, |_| {}), judged(1, |it| it.history.exits[0].expected = true)] {
            assert_eq!((run.verdict, &*run.reason), (Verdict::Undecided, reason));
        }
    }

    #[test]
    fn a_program_that_does_without_passes() {
        let run = judged(0, |_| {});
        assert_eq!(run.verdict, Verdict::Passed);
        assert!(run.not_checked.iter().any(|it| it.text.ends_with("the sandbox cannot fly")));
    }

    #[test]
    fn a_refusal_that_was_outlived_is_only_a_remark() {
        fn works(script: &mut Script) {
            script.put(12, 13, "k", "v", 2);
            script.history.apps[0].clients.insert(detsim_record::ClientId(0));
        }
        fn probes(script: &mut Script) {
            script.history.apps[0].refusals[0].what = "provide /proc/1/smaps".to_owned();
        }
        for run in [judged(1, works), judged(1, probes)] {
            assert_eq!(run.signature, "app/exit");
            assert!(
                matches!(&run.remarks[0], Remark::AppCoped { app, .. } if app == "a"),
                "{:?}",
                run.remarks
            );
        }
        let run = judged(1, |run| {
            probes(run);
            run.history.apps[0].refusals[0].last_words =
                Some("cannot read /proc/1/smaps".to_owned());
        });
        assert_eq!(run.verdict, Verdict::Undecided);
    }

    #[test]
    fn a_complaint_may_name_a_file_with_capital_letters() {
        let run = judged(1, |script| {
            let refusal = &mut script.history.apps[0].refusals[0];
            refusal.what = "provide /proc/net/IPv6".to_owned();
            refusal.last_words = Some("cannot read /proc/net/IPv6".to_owned());
        });
        assert_eq!(run.verdict, Verdict::Undecided);
    }

    #[test]
    fn a_refusal_excuses_no_other_process() {
        assert_eq!(judged(1, |it| it.history.exits[0].at = us(5)).signature, "app/exit");
        let later = judged(1, |it| it.nemesis_event(15, APP.0, &[FaultEvent::Started(APP)]));
        assert_eq!(later.signature, "app/exit");
    }

    #[test]
    fn a_violated_guarantee_outranks_a_refusal() {
        let run = judged(1, |run| {
            run.put(30, 31, "k", "1", 2);
            run.put(32, 33, "k", "2", 2);
        });
        assert_eq!(run.signature, "linearizability/wrong-revision");
    }
}
