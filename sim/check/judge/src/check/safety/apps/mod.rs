//! Checks users' applications by what they print: their assertions must hold, and no exclusive
//! resource, such as a lock, may have two holders at once. No application process may fail.
//!
//! An application holds a resource from its "acquire" line until its "release" line or its exit. If
//! the times of these lines are inexact, only a definite overlap is a violation.

mod leaders;
mod leases;
#[cfg(test)]
mod tests;
mod watches;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use detsim_record::{
    App, AssertionKind, CheckReport, ExitCause, FaultKind, History, Internals, Reason, Remark,
    Rule, Tenure, Time,
};

use self::leases::HeldLease;
use super::linearizability::Timeline;
use crate::check::Checker;
use crate::check::report::{Evidence, Report};

/// Checks every application. `timelines` has the order of effects of each cluster, where that is
/// known.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
    timelines: &[Option<&Timeline>],
) -> CheckReport {
    let mut report = Report::new(Checker::App);
    note_unchecked(history, &mut report);
    check_assertions(history, &mut report);
    check_holders(history, internals, &mut report);
    // Watches are compared with the cluster's changes only if the run has a single cluster.
    let model = if let [Some(only)] = timelines { Some(&only.model) } else { None };
    // Only a Kubernetes API server has API requests. Its watches are not checked here.
    for app in history.apps.iter().filter(|app| app.api_requests().next().is_none()) {
        watches::check(history, app, model, &mut report);
    }
    leaders::check(history, &mut report);
    report.list_rule_total(Rule::WatchGap, "resumed watches of applications");
    check_exits(history, &mut report);
    check_panics(history, &mut report);
    report.finish()
}

/// Reports the first panic of each of the user's programs. Kubernetes' API server is not among
/// them: it aborts the handlers of requests that time out by panicking.
fn check_panics(history: &History, report: &mut Report) {
    let api_server = history.api_server().map(|app| app.host);
    for app in history.apps.iter().filter(|app| Some(app.host) != api_server) {
        report.count(&[Rule::AppPanic], 1);
        if let Some((at, message)) = &app.panic {
            let text = format!("{} reports: {message}", history.app_and_line(app));
            report.find(Rule::AppPanic, evidence(&[app], *at), text);
        }
    }
}

/// Reports each unexpected exit with a code other than 0, and remarks on other exits that may
/// surprise.
fn check_exits(history: &History, report: &mut Report) {
    let mut remarks = BTreeSet::new();
    for exit in history.own_exits() {
        let Some(app) = history.app_on(exit.member) else { continue };
        report.count(&[Rule::AppExit], 1);
        let last = if exit.reason.is_empty() { "no output" } else { &exit.reason };
        let when = if exit.requested { " after SIGTERM" } else { "" };
        let how = format!("exits with code {}{when}", exit.code);
        if exit.code != 0 && !exit.expected {
            let text = format!("{} {how}: {last}", history.app_and_line(app));
            report.find(Rule::AppExit, evidence(&[app], exit.at), text);
        } else if exit.requested {
            remarks.insert(Remark::AppStopped { code: exit.code });
        } else if exit.causes.contains(&ExitCause::FailedStart) {
            remarks.insert(Remark::AppRestarted);
        }
    }
    for remark in remarks {
        report.remark(remark);
    }
}

/// Evidence that cites the applications' hosts.
fn evidence(apps: &[&App], at: Time) -> Evidence {
    Evidence::internal(apps.iter().filter_map(|app| app.host).collect(), at)
}

/// Notes the calls that were not decoded, and what the sandbox has refused to do.
fn note_unchecked(history: &History, report: &mut Report) {
    let calls = history.between_apps.iter().flat_map(|it| &it.operations);
    let decoded: BTreeSet<_> = calls.map(|it| (it.client.0 as usize, it.member)).collect();
    let api_server = history.api_server().and_then(|it| it.host);
    // In a call between applications, the client's number is the index of the caller.
    for (index, app) in history.apps.iter().enumerate() {
        let name = history.app_name(app);
        for callee in app.callees.iter().filter(|it| Some(**it) != api_server) {
            if app.unread_callees.contains(callee) || !decoded.contains(&(index, *callee)) {
                let to = &history.members[callee.0].0;
                report.not_checked(
                    Reason::NotDecoded,
                    format!("the calls of {name} to {to} that were not decoded"),
                );
            }
        }
        for what in app.refusals.iter().map(|it| &it.what).collect::<BTreeSet<_>>() {
            report.not_checked(
                Reason::NotSpecified,
                format!("what {name} does on Linux: the sandbox cannot {what}"),
            );
        }
    }
}

/// Reports the first violation of each assertion that applications have printed.
fn check_assertions(history: &History, report: &mut Report) {
    let all = history.apps.iter().flat_map(|app| app.assertions().map(move |it| (it, app)));
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|((at, _), _)| *at);
    let mut evaluated = BTreeSet::new();
    let mut violated = BTreeSet::new();
    for ((at, assertion), app) in all {
        let rule = match assertion.kind {
            AssertionKind::Always | AssertionKind::AlwaysOrUnreachable => Rule::Always,
            AssertionKind::Unreachable => Rule::Unreachable,
            AssertionKind::Sometimes | AssertionKind::Reachable => continue,
        };
        if assertion.holds.is_some() && evaluated.insert((rule, &assertion.message)) {
            report.count(&[rule], 1);
        }
        if assertion.is_violated() && violated.insert((rule, &assertion.message)) {
            let text = assertion.violation(history.app_name(app));
            report.find(rule, evidence(&[app], at), text);
            report.name_assertion(&assertion.message);
        }
    }
    report.list_checked(evaluated.len(), "assertions of applications");
    for (message, _) in history.app_goals().into_iter().filter(|(_, is_reached)| !is_reached) {
        report.not_checked(
            Reason::NotReached,
            format!("\"{message}\": this run has not reached this assertion"),
        );
    }
}

/// Reports each acquisition of a resource that another holder has not released yet.
fn check_holders(history: &History, internals: Option<&Internals>, report: &mut Report) {
    let mut all: Vec<_> = history.apps.iter().flat_map(|it| it.tenures(history.ended)).collect();
    report.count_and_list(
        &[Rule::AppTwoHolders, Rule::AppTwoLiveHolders, Rule::PausedHolder],
        all.len(),
        "acquisitions of exclusive resources",
    );
    // With inexact times, a short tenure may have no moment at which it certainly lasted.
    all.retain(|it| it.from <= it.until);
    all.sort_by_key(|it| it.from);
    // For each resource, the tenure that ends last among those that have begun so far.
    let mut longest: BTreeMap<&str, &Tenure<'_>> = BTreeMap::new();
    for next in &all {
        let earlier = longest.get(&*next.holding.name).copied();
        if let Some(earlier) = earlier
            && next.from < earlier.until
        {
            let (rule, text) = describe_overlap(history, internals, earlier, next);
            report.find(rule, evidence(&[next.app, earlier.app], next.from), text);
        }
        if earlier.is_none_or(|it| it.until <= next.until) {
            longest.insert(&next.holding.name, next);
        }
    }
}

/// The rule and the text of the finding for a tenure that begins before an `earlier` one has ended.
fn describe_overlap(
    history: &History,
    internals: Option<&Internals>,
    earlier: &Tenure<'_>,
    next: &Tenure<'_>,
) -> (Rule, String) {
    let name = &next.holding.name;
    let overlap = next.from..next.until.min(earlier.until);
    let lease = leases::of_holder(history, internals, earlier, next.from);
    let is_paused = |tenure: &Tenure<'_>| is_paused_throughout(history, tenure.app, &overlap);
    if is_paused(next) || (is_paused(earlier) && lease.is_none_or(|it| !it.is_alive)) {
        let text = format!(
            "a paused process still claims \"{name}\" after another process has acquired it, so \
             its work needs a fencing token"
        );
        return (Rule::PausedHolder, text);
    }
    let holder_name = |Tenure { app, holding, .. }: &Tenure<'_>| match &*holding.holder {
        "" => history.app_name(app).to_owned(),
        holder => format!("{holder} in {}", history.app_name(app)),
    };
    let text = format!(
        "{} acquires \"{name}\" while {} holds it, and both hold it for {} ms",
        holder_name(next),
        holder_name(earlier),
        overlap.end.since(overlap.start).as_millis()
    );
    match lease {
        Some(HeldLease { id, is_alive: true }) => {
            (Rule::AppTwoLiveHolders, format!("{text}. The first holder's lease {id} is alive"))
        }
        Some(HeldLease { id, is_alive: false }) => {
            (Rule::AppTwoHolders, format!("{text}. The first holder's lease {id} has ended"))
        }
        None => (Rule::AppTwoHolders, text),
    }
}

/// Whether an application was paused for the whole `period`, after a pause long enough to lose its
/// lease. A short time after the pause counts too, because the application needs it to notice the
/// loss.
fn is_paused_throughout(history: &History, app: &App, period: &Range<Time>) -> bool {
    // A chosen margin. A longer one turns more overlaps into mere warnings.
    const NOTICES_WITHIN: Duration = Duration::from_secs(2);
    history.facts().faults.of_kind(FaultKind::Pause).any(|pause| {
        app.host.is_some_and(|host| pause.fault.members.contains(&host))
            // The lease may have had only a part of its TTL left. Half is a chosen share.
            && history
                .ttl_of(app, pause.from)
                .is_some_and(|ttl| pause.from.after(ttl / 2) <= period.start)
            && period.end <= pause.to.after(NOTICES_WITHIN)
    })
}
