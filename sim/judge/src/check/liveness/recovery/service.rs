//! An error that asserts nothing about the cluster's state needs a cause: a healthy member serves.
//!
//! Once recovery is due, no earlier fault explains a timeout, or an error of a request about keys
//! or leases. Then even a true error, such as one about an alarm, shows that the cluster has not
//! recovered. Other errors, such as a watch's, are judged as at any time.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::time::Duration;

use detsim_record::words::counted;
use detsim_record::{
    App, Body, Call, CheckReport, Command, ConcurrencyCall, Exemption, External, History,
    Internals, MemberIndex, Moment, Operation, Outcome, QuietPeriod, Rule, Time, Unknown, Waiver,
};

use super::space::{self, SpaceEstimate};
use crate::check::Checker;
use crate::check::health::{Health, Needs};
use crate::check::report::{Evidence, Report};
use crate::check::safety::watch::Deliveries;
use crate::check::support::concurrency::requested;
use detsim_spec::deadlines::TIMER_DELAY;
use detsim_spec::describe;
use detsim_spec::errors::{Meaning, error_of, is_auth_error, may_lack_token, meaning};
use detsim_spec::model::{Model, Refusal};
use detsim_spec::outcomes::{
    Completion, DENIED, INVALID_TOKEN, OLD, TOO_LARGE, completion, is_client_timeout,
    is_no_space_error, is_timeout,
};

/// Checks the outcome of every request of the harness's own clients.
pub(super) fn check(
    history: &History,
    internals: Option<&Internals>,
    health: &Health<'_>,
    report: &mut Report,
) {
    let service = Service::of(history, internals, health);
    let answered = history.own_operations().filter(|it| it.reply().is_some());
    report.count(&[Rule::NotServing], answered.count());
    for operation in history.own_operations() {
        let Some(reason) = error_of(operation) else { continue };
        let recovered =
            recovered(operation, health).and_then(|it| Some((it, service.failure(operation)?.1)));
        let waiver = match recovered {
            Some((_, waiver)) => waiver,
            None if service.is_compacted_observer(operation, reason) => continue,
            None if is_failure(operation, reason, health) => service.cause(operation, reason),
            None => continue,
        };
        let is_hidden = |app: &App| app.unread.is_some() && app.unread_since <= operation.completed;
        if waiver.is_none() && recovered.is_none() && history.apps.iter().any(is_hidden) {
            report.unknown(
                Unknown::UndecodedCalls,
                "whether calls that cannot be decoded have caused the errors of other clients",
            );
        } else if report.is_owed(Rule::NotServing, waiver) {
            let when =
                recovered.map_or("while that member was healthy".to_owned(), |(period, _)| {
                    format!(
                        "{} ms after all faults were healed",
                        operation.invoked.since(period.healed).as_millis()
                    )
                });
            let (what, member) =
                (describe::operation(operation), describe::member(history, operation.member));
            let text = format!("{what} on {member} failed with {reason:?}, {when}");
            report.find(Rule::NotServing, Evidence::of(&[operation]), text);
        }
    }
}

/// The report on a cluster whose faults are not recorded. Its errors are only remarked on.
pub(in crate::check) fn report_external(external: &External, health: &Health<'_>) -> CheckReport {
    let mut report = Report::new(Checker::Recovery);
    let errors = health.history.own_operations().filter_map(|it| Some((it, error_of(it)?)));
    let cancelled =
        health.history.watched.iter().filter(|it| is_auth_error(&it.message.cancel_reason));
    let cancelled = cancelled.map(|it| {
        (&health.history.operations[it.op.0 as usize], it.message.cancel_reason.as_str())
    });
    let errors = Vec::from_iter(
        errors.chain(cancelled).filter(|(_, text)| Refusal::from_text(text).is_none()),
    );
    if let Some((first, text)) = errors.first() {
        let (count, first) = (counted(errors.len(), "requests"), describe::operation(first));
        report.remark(format!("{count} failed for no known reason; {first} got {text:?}"));
    }
    for kind in &external.unanswered {
        report.unknown(Unknown::NoAnswers, format!("`workload {kind}`: it got no answer"));
    }
    report.finish()
}

/// The quiet period in which an operation took place after recovery was due, if it did.
fn recovered<'a>(operation: &Operation, health: &'a Health<'_>) -> Option<&'a QuietPeriod> {
    health.quiet_period(operation.member, operation.invoked).filter(|period| {
        period.healed.after(health.history.recovery_within(period.until)) <= operation.invoked
            && operation.completed <= period.until
    })
}

/// Whether an error needs a cause. A call that waits by design may time out.
fn is_failure(operation: &Operation, text: &str, health: &Health<'_>) -> bool {
    let waits = matches!(operation.call, Call::Concurrency(_))
        && health.bounds.response(&operation.call).is_none();
    match meaning(&operation.call, text) {
        Meaning::Assertion => false,
        Meaning::ClientTimeout => !waits || !may_be_deadline(operation, health.history),
        _ => true,
    }
}

/// Whether an operation has lasted long enough to reach its client's deadline, which members round.
fn may_be_deadline(operation: &Operation, history: &History) -> bool {
    let earliest = Duration::from_millis(history.shortest_timeout_ms.unwrap_or(0)) / 2;
    earliest <= operation.completed.since(operation.invoked)
}

/// Tells which requests a recovered cluster has failed to serve.
pub(in crate::check) struct Service<'a> {
    history: &'a History,
    internals: Option<&'a Internals>,
    health: &'a Health<'a>,
    /// Computed only after a quota error, because it scans the whole history.
    space: OnceCell<SpaceEstimate>,
    /// By member and start of its process, when its first request was answered.
    reached: OnceCell<BTreeMap<(MemberIndex, Time), Moment>>,
    deliveries: OnceCell<Deliveries<'a>>,
    /// By lease ID and time of a grant or renewal, until when that keeps the lease alive.
    leases: OnceCell<BTreeMap<(i64, Time), Time>>,
}

impl<'a> Service<'a> {
    pub fn of(
        history: &'a History,
        internals: Option<&'a Internals>,
        health: &'a Health<'a>,
    ) -> Service<'a> {
        Service {
            history,
            internals,
            health,
            space: OnceCell::new(),
            reached: OnceCell::new(),
            deliveries: OnceCell::new(),
            leases: OnceCell::new(),
        }
    }

    /// The error of a request that was not served, and the exemption for that, if there is one.
    pub fn failure(&self, operation: &'a Operation) -> Option<(&'a str, Option<Waiver>)> {
        let (Operation { call, invoked, completed, .. }, health) = (operation, self.health);
        health.bounds.response(call)?;
        let (reason, outcome) = (failure(operation, health)?, operation.outcome.as_ref()?);
        let cause = if is_no_space_error(outcome) {
            let space = self.space.get_or_init(|| SpaceEstimate::of(self.history, self.internals));
            let free =
                space::quota_by(self.history, *completed).saturating_sub(space.bytes_at(*invoked));
            let is_full = free == 0 || space::largest_refused(self.history, operation) >= free;
            (is_full || space::is_alarm_raised(self.history, operation)).then_some(Exemption::Quota)
        } else if matches!(call, Call::MoveLeader { .. }) {
            Some(Exemption::LeaderTransfer)
        } else if let Some(waiver) =
            health.competing_change(operation).or_else(|| health.overtaken_proposal(operation))
        {
            return Some((reason, Some(waiver)));
        } else if is_client_timeout(outcome)
            && let Some(busy) =
                self.history.harness_busy.iter().find(|it| it.0 <= *completed && *invoked <= it.1)
        {
            return Some((reason, health.grant(Exemption::Overload, busy.0)));
        } else {
            let is_impatient = completed.since(*invoked) < health.bounds.patience(call);
            (is_client_timeout(outcome) && is_impatient).then_some(Exemption::ClientTimeout)
        };
        Some((reason, cause.and_then(|cause| health.grant(cause, *invoked))))
    }

    /// The recorded event that explains an error, if there is one.
    fn cause(&self, operation: &'a Operation, text: &str) -> Option<Waiver> {
        let (&Operation { ref call, member, invoked, completed, .. }, health) =
            (operation, self.health);
        let meaning = meaning(call, text);

        let patience = match call {
            &Call::LeaseKeepAlive { id } if self.is_alive(id, invoked) => {
                health.bounds.lease_removal().max(health.bounds.election())
                    + health.bounds.connection_busy()
            }
            // The renewal of an expired lease waits until that is revoked.
            Call::LeaseKeepAlive { .. } => health.bounds.round(),
            _ => {
                health.bounds.patience(call).max(health.bounds.election())
                    + health.bounds.connection_busy()
            }
        };
        let has_given_up = meaning == Meaning::ClientTimeout
            || operation.outcome.as_ref().is_some_and(is_client_timeout);
        let has_given_up = has_given_up && may_be_deadline(operation, self.history);
        let slow = self.slow_reader(operation);
        // A stream has worked until shortly before it broke off, unless its reader is behind.
        let from = match call {
            Call::Watch(_) if slow.is_none() => {
                invoked.max(completed.before(health.bounds.round()))
            }
            _ => invoked,
        };
        // A member's own deadline gives the same error as its client's.
        let needs =
            if has_given_up || matches!(meaning, Meaning::Unavailable | Meaning::ClientTimeout) {
                Needs::Quorum
            } else {
                Needs::Member
            };
        let is_impatient = has_given_up && completed.since(invoked) < patience;
        (health.excuse(member, needs, (from, completed)))
            .or_else(|| health.dead_connection(operation, completed))
            .or_else(|| health.dead_stream(operation))
            .or(slow.filter(|_| has_given_up))
            .or_else(|| health.competing_change(operation))
            .or_else(|| health.grant(Exemption::ClientTimeout, completed).filter(|_| is_impatient))
            .or_else(|| health.overtaken_proposal(operation))
            .or_else(|| health.stream_limit(operation).filter(|_| meaning == Meaning::Connection))
            .or_else(|| self.unreached(operation).filter(|_| meaning == Meaning::Connection))
    }

    /// Whether `Observe` has ended because the watch behind it was compacted. etcd then ends the
    /// stream without an error. That watch begins at the newest revision.
    fn is_compacted_observer(&self, operation: &Operation, text: &str) -> bool {
        let is_observer = matches!(requested(operation), Some(ConcurrencyCall::Observe { .. }));
        if !is_observer || text != "the stream ended without an answer" {
            return false;
        }
        let all = self.history.operations.iter();
        let earlier = all.clone().filter(|it| it.precedes(operation));
        let floor = earlier.filter_map(Operation::reply).map(|it| it.header.revision).max();
        let overtakes =
            |call: &Call| matches!(*call, Call::Compact { revision, .. } if floor < Some(revision));
        let mut sent = all
            .filter(|it| !operation.precedes(it) && !matches!(it.outcome, Some(Outcome::Fail(_))));
        // Only the log shows automatic compactions. An inferred one will do.
        let log = self.health.internals.iter().flat_map(|it| &it.committed);
        let mut automatic = log.filter(|it| it.op.is_none() && it.at <= operation.completed);
        sent.any(|it| overtakes(&it.call))
            || automatic.any(|it| matches!(&it.command, Command::Client(call) if overtakes(call)))
    }

    /// Whether a lease's last acknowledged TTL had some time left.
    fn is_alive(&self, id: i64, at: Time) -> bool {
        let renewal = |it: &Operation| match it.reply()?.body {
            Body::LeaseGrant { id, ttl_s } | Body::LeaseKeepAlive { id, ttl_s } => Some((
                (id, it.completed),
                it.invoked.after(Duration::from_secs(ttl_s.try_into().ok()?)),
            )),
            _ => None,
        };
        let all = self
            .leases
            .get_or_init(|| self.history.operations.iter().filter_map(renewal).collect());
        let last = all.range((id, Time::ZERO)..=(id, at)).next_back();
        last.is_some_and(|(_, until)| at.after(TIMER_DELAY) < *until)
    }

    fn slow_reader(&self, operation: &Operation) -> Option<Waiver> {
        let Call::Watch(watch) = &operation.call else { return None };
        let deliveries = self.deliveries.get_or_init(|| Deliveries::of(self.history, self.health));
        deliveries.slow_reader(operation, watch)
    }

    /// Why clients may be unable to connect to a process that has answered none of them. They wait
    /// before they dial again, and its flags may keep them out.
    fn unreached(&self, operation: &Operation) -> Option<Waiver> {
        let started = self.history.process_of(operation)?.started;
        let reached = self.reached.get_or_init(|| {
            let mut first = BTreeMap::new();
            for answered in self.history.operations.iter().filter(|it| it.reply().is_some()) {
                let Some(process) = self.history.process_of(answered) else { continue };
                let first =
                    first.entry((answered.member, process.started)).or_insert(Moment::NEVER);
                *first = answered.completion().min(*first);
            }
            first
        });
        let is_reached = reached
            .get(&(operation.member, started))
            .is_some_and(|it| *it < operation.invocation());
        self.health.grant(Exemption::Starting, started).filter(|_| !is_reached)
    }
}

/// The error of an operation that the cluster failed to serve. The model knows which refusals of
/// keys and leases are answers; of other calls, only a timeout is certainly none.
fn failure<'a>(operation: &'a Operation, health: &Health<'_>) -> Option<&'a str> {
    let outcome @ (Outcome::Fail(text) | Outcome::Unknown(text)) = operation.outcome.as_ref()?
    else {
        return None;
    };
    let is_answer = match completion(operation) {
        Completion::Refused(_) => true,
        _ if text == TOO_LARGE => health.bounds.may_be_too_large(&operation.call),
        // `authorization` and `flags` decide whether these are true.
        _ if text == OLD => true,
        _ if operation.login.is_some() && [DENIED, INVALID_TOKEN].contains(&text.as_str()) => true,
        _ if text == INVALID_TOKEN => {
            health.bounds.may_have_expired_tokens(operation.completed)
                || may_lack_token(health.history, operation)
        }
        // A health check fails for as long as an alarm is raised.
        _ if text.starts_with("HTTP 503") => text.contains("ALARM") || text.contains("alarm"),
        _ => !Model::covers(&operation.call) && !is_timeout(outcome),
    };
    (!is_answer).then_some(text)
}
