//! Checks that a healthy member serves: an error that asserts nothing about the cluster's state
//! needs a cause.
//!
//! After the deadline for recovery, no earlier fault explains a timeout, or an error of a request
//! about keys or leases. Then even a true error, such as one about an alarm, shows that the cluster
//! has not recovered. Other errors, such as those of watches, are treated the same at all times.

use std::time::Duration;

use detsim_record::{
    Blob, Call, CheckReport, ConcurrencyCall, External, Internals, Operation, Remark, Rule, Unknown,
};
use detsim_spec::errors::{Meaning, STREAM_ENDED, error_of, is_auth_error, meaning, waits};
use detsim_spec::model::Refusal;

use crate::check::Checker;
use crate::check::health::{Health, Needs};
use crate::check::liveness::excuses::{has_given_up, is_after_recovery};
use crate::check::liveness::{self, Obligation, excuse, slow_reader};
use crate::check::report::Report;
use crate::check::safety::authorization;
use crate::check::support::attribution::uses_authentication;

/// Checks the outcome of every request of detsim's own clients.
pub(super) fn check(health: &Health<'_>, internals: Option<&Internals>, report: &mut Report) {
    let history = health.history;
    report.count(
        &[Rule::NotServing],
        history.own_operations().filter(|it| it.has_succeeded()).count(),
    );
    let failures =
        history.own_operations().filter_map(|operation| failure(health, internals, operation));
    // An application whose calls cannot be decoded may have caused a failure that nothing else
    // explains. Such a failure makes the run undecided, and is not a finding.
    let (hidden, failures): (Vec<_>, Vec<_>) = failures.partition(|obligation| {
        history.apps.iter().any(|app| app.unread.is_some() && app.unread_since <= obligation.until)
            && !is_after_recovery(health, obligation.operation)
            && excuse(health, obligation).is_none()
    });
    if !hidden.is_empty() {
        let what =
            "whether the errors of other clients were caused by calls that cannot be decoded";
        report.unknown(Unknown::UndecodedCalls, what);
    }
    liveness::check(failures, health, report);
}

/// The obligation that a member has missed by failing this operation. `None` if the error needs no
/// cause.
fn failure<'a>(
    health: &Health<'_>,
    internals: Option<&Internals>,
    operation: &'a Operation,
) -> Option<Obligation<'a>> {
    let Operation { ref call, invoked, completed, .. } = *operation;
    let text = error_of(operation)?;
    if text == STREAM_ENDED && may_be_refused_observer(health, internals, operation) {
        return None;
    }
    let has_given_up = has_given_up(health.history, operation);
    let needs = match meaning(call, text) {
        Meaning::Assertion if !is_after_recovery(health, operation) => return None,
        // Calls such as `Lock` wait by design. The checker `answers` checks their timeouts.
        Meaning::ClientTimeout
            if has_given_up && waits(call) && operation.concurrency_call().is_some() =>
        {
            return None;
        }
        Meaning::Unavailable | Meaning::ClientTimeout => Needs::Quorum,
        _ if has_given_up => Needs::Quorum,
        _ => Needs::Member,
    };
    // A watch stream worked until shortly before it broke off, so only a recent fault explains its
    // error. That is not known if its client reads slowly.
    let has_worked = matches!(call, Call::Watch(_)) && slow_reader(health, operation).is_none();
    let from =
        if has_worked { invoked.max(completed.before(health.bounds.round())) } else { invoked };
    let fact = format!("failed with {text:?}");
    Some(Obligation {
        rule: Rule::NotServing,
        operation,
        needs,
        from,
        until: completed,
        allowed: None,
        grace: Duration::ZERO,
        fact,
    })
}

/// Whether an operation observes an election whose leader it may not be allowed to read, for lack of
/// a permission or of a valid token. etcd refuses such an observer by ending its stream without an
/// error. Root lacks no permission, but its token can become invalid too.
fn may_be_refused_observer(
    health: &Health<'_>,
    internals: Option<&Internals>,
    operation: &Operation,
) -> bool {
    let history = health.history;
    let Some(ConcurrencyCall::Observe { name }) = operation.concurrency_call() else {
        return false;
    };
    let is_its_login = |login: &&Operation| match operation.login {
        Some(own) => login.id == own,
        None => {
            let is_shared =
                matches!(login.call, Call::Authenticate { .. }) && login.login.is_none();
            is_shared && login.has_succeeded() && login.precedes(operation)
        }
    };
    let Some(login) = history.operations.iter().rfind(is_its_login) else {
        return uses_authentication(history);
    };
    let is_root = matches!(&login.call, Call::Authenticate { user, .. } if user == "root");
    // A token can expire, and a change of users or roles can invalidate it.
    let age = operation.completed.since(login.invoked).as_secs();
    let mut changes = history.operations.iter().filter(|it| matches!(it.call, Call::Auth(_)));
    let may_be_invalid = age + 1 >= history.settings.auth_token_ttl_s
        || changes.any(|it| !it.precedes(login) && !operation.precedes(it));
    let prefix = Blob([&name.0[..], b"/"].concat().into());
    uses_authentication(history)
        && (may_be_invalid
            || (!is_root && authorization::may_lack_read(internals, health, operation, &prefix)))
}

/// The report on an external cluster, whose faults are not recorded. Its errors become remarks
/// instead of findings.
pub(in crate::check) fn report_external(external: &External, health: &Health<'_>) -> CheckReport {
    let mut report = Report::new(Checker::Recovery);
    let errors = health.history.own_operations().filter_map(|it| Some((it, error_of(it)?)));
    let cancelled =
        health.history.watched.iter().filter(|it| is_auth_error(&it.message.cancel_reason));
    let cancelled = cancelled.map(|response| {
        (health.history.operation(response.op), response.message.cancel_reason.as_str())
    });
    let errors = Vec::from_iter(
        errors.chain(cancelled).filter(|(_, text)| Refusal::from_text(text).is_none()),
    );
    if let Some((first, text)) = errors.first() {
        let (operation, error) = (first.to_string(), (*text).to_owned());
        report.remark(Remark::UnexplainedErrors { count: errors.len(), operation, error });
    }
    for kind in &external.unanswered {
        report
            .unknown(Unknown::NoAnswers, format!("`workload {kind}`, because it got no response"));
    }
    report.finish()
}
