//! Once faults are healed, the cluster must recover within a bound: operations on every surviving
//! member succeed, none stays unanswered, there is a leader, the term is stable, and every survivor
//! applies the committed entries. This holds in each quiet period of a run.
//!
//! A quiet period is one without faults. The runner ends it early once the cluster has served
//! steadily for a while. The rules are then checked on that steady interval.
//!
//! Recovery is not required if the surviving members are not a connected quorum. The history then
//! lists no survivors.

mod space;
#[cfg(test)]
mod tests;

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::time::Duration;

use detsim_record::{
    Awaited, Call, CheckReport, Exemption, History, Internals, MemberIndex, Operation, Outcome,
    QuietPeriod, RaftRole, RaftState, Rule, StatusSample, Time, Wait,
};

use self::space::SpaceEstimate;
use crate::check::Checker;
use crate::check::bounds::TERMS_MAX;
use crate::check::health::Health;
use crate::check::report::{Evidence, Report};
use crate::check::support::completion::{
    Completion, DENIED, INVALID_TOKEN, OLD, TOO_LARGE, completion, is_client_timeout,
    is_no_space_error, is_timeout, revokes_token,
};
use crate::check::support::describe;
use crate::model::Model;

/// The rules about a quiet period as a whole.
const OF_PERIODS: [Rule; 3] = [Rule::NoLeader, Rule::ElectionStorm, Rule::Lagging];

/// Checks what happens after healing.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
    health: &Health<'_>,
) -> CheckReport {
    let mut report = Report::new(Checker::Recovery);
    operations(history, internals.filter(|it| !it.is_inferred), health, &mut report);
    if health.quiet_periods().is_empty() {
        OF_PERIODS.into_iter().for_each(|rule| report.exempt(rule, Exemption::Unhealed));
        report.not_checked(
            "recovery: the run did not end with all faults healed and a quorum that must recover",
        );
    }
    for period in health.quiet_periods() {
        let within = history.recovery_within(period.until);
        let recovery = Recovery { history, health, period, due: period.healed.after(within) };
        if recovery.due > period.until {
            if let Some(steady) = history.waits_in(period, Awaited::Service).last() {
                recovery.early(steady, internals, &mut report);
                continue;
            }
            OF_PERIODS.into_iter().for_each(|rule| report.exempt(rule, Exemption::Unhealed));
            report.not_checked(format!(
                "recovery: the run ended {} ms after healing, before the recovery deadline of {} \
                 ms",
                period.until.since(period.healed).as_millis(),
                within.as_millis()
            ));
            continue;
        }
        recovery.unanswered(&mut report);
        recovery.unasked(&mut report);
        match internals {
            Some(internals) => {
                recovery.leadership(&internals.raft, &mut report);
                match internals.is_inferred {
                    true => recovery.reported_lag(&internals.statuses, &mut report),
                    false => recovery.lag(internals, &mut report),
                }
            }
            None => report.not_checked(
                "recovery: leaders and applied indices, because this world records no internal \
                 state",
            ),
        }
    }
    report.summarize(Rule::NotServing, "operations required to succeed after recovery");
    report.summarize(Rule::NoLeader, "fault-free periods required to have a leader");
    report.summarize(Rule::Lagging, "surviving members required to reach the committed index");
    report.finish()
}

/// Operations through survivors succeed once recovery is due.
fn operations(
    history: &History,
    internals: Option<&Internals>,
    health: &Health<'_>,
    report: &mut Report,
) {
    let service = Service::of(history, internals, health);
    for operation in history.own_operations() {
        let Operation { call, invoked, completed, .. } = operation;
        if operation.outcome.is_none() || health.bounds.response(call).is_none() {
            continue;
        }
        let period = health.quiet_period(operation.member, *invoked).filter(|period| {
            let is_due = period.healed.after(history.recovery_within(period.until)) <= *invoked;
            let is_steady = |it: &Wait| it.from <= *invoked && *completed <= it.until;
            is_due && *completed <= period.until
                || history.waits_in(period, Awaited::Service).any(is_steady)
                    && failure(operation, health).is_none()
        });
        let Some(period) = period else {
            report.exempt(Rule::NotServing, Exemption::Unhealed);
            continue;
        };
        let failure = service.failure(operation);
        if report.is_owed(Rule::NotServing, failure.and_then(|(_, exemption)| exemption))
            && let Some((reason, _)) = failure
        {
            let text = format!(
                "{} on {} was sent {} ms after all faults were healed, and failed with {reason:?}",
                describe::operation(operation),
                describe::member(history, operation.member),
                invoked.since(period.healed).as_millis()
            );
            report.find(Rule::NotServing, Evidence::of(&[operation]), text);
        }
    }
}

/// Tells which requests a recovered cluster has failed to serve.
pub(in crate::check) struct Service<'a> {
    history: &'a History,
    internals: Option<&'a Internals>,
    health: &'a Health<'a>,
    /// Computed only after a quota error, because it scans the whole history.
    space: OnceCell<SpaceEstimate>,
}

impl<'a> Service<'a> {
    pub fn of(
        history: &'a History,
        internals: Option<&'a Internals>,
        health: &'a Health<'a>,
    ) -> Service<'a> {
        Service { history, internals, health, space: OnceCell::new() }
    }

    /// The error of a request that was not served, and the exemption for that, if there is one.
    pub fn failure(&self, operation: &'a Operation) -> Option<(&'a str, Option<Exemption>)> {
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
        } else {
            health.competing_change(operation).or_else(|| {
                let is_impatient = completed.since(*invoked) < health.bounds.patience(call);
                (is_client_timeout(outcome) && is_impatient).then_some(Exemption::ClientTimeout)
            })
        };
        Some((reason, cause.and_then(|cause| health.grant(cause))))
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

/// Whether a member need not know the script's token. Tokens are kept in memory alone, and a change
/// of their user revokes them.
fn may_lack_token(history: &History, operation: &Operation) -> bool {
    let is_login = |it: &&Operation| {
        matches!(it.call, Call::Authenticate { .. }) && it.login.is_none() && it.reply().is_some()
    };
    let mut logins = history.operations.iter().filter(is_login);
    let Some(login) = logins.rfind(|it| it.precedes(operation)) else { return false };
    let mut changes = history.operations.iter().filter(|it| revokes_token(&it.call, &login.call));
    history.process_of(operation).is_some_and(|it| it.started >= login.invoked)
        || changes
            .any(|it| (it.reply().is_none() || !it.precedes(login)) && !operation.precedes(it))
}

/// One quiet period.
struct Recovery<'a> {
    history: &'a History,
    health: &'a Health<'a>,
    period: &'a QuietPeriod,
    /// The recovery deadline.
    due: Time,
}

impl Recovery<'_> {
    fn is_survivor(&self, member: MemberIndex) -> bool {
        self.period.survivors.contains(&member)
    }

    /// How long recovery may take in this period.
    fn within(&self) -> Duration {
        self.history.recovery_within(self.period.until)
    }

    fn has_happened(&self, at: Time) -> bool {
        at <= self.period.until
    }

    /// Checks a period that ended before recovery was due, by the stretch in which it was `steady`.
    fn early(&self, steady: &Wait, internals: Option<&Internals>, report: &mut Report) {
        Recovery { due: steady.from, ..*self }.unanswered(report);
        let Some(internals) = internals else { return };
        let period = &QuietPeriod { until: steady.until, ..self.period.clone() };
        Recovery { period, due: steady.from, ..*self }.leadership(&internals.raft, report);
        let applied_by = |member: MemberIndex, at: Time| {
            let applied = internals.applied.iter().rfind(|it| it.member == member && it.at <= at);
            let told = || internals.statuses.iter().rfind(|it| it.member == member && it.at <= at);
            applied.map(|it| it.index).or_else(|| Some(told()?.applied))
        };
        let survivors = || self.period.survivors.iter().copied();
        let furthest = survivors().filter_map(|it| applied_by(it, steady.from)).max();
        for member in survivors() {
            let has_caught_up = applied_by(member, self.period.until) >= furthest.or(Some(1));
            report.is_owed(Rule::Lagging, (!has_caught_up).then_some(Exemption::Unhealed));
        }
    }

    /// No operation waits for longer than the recovery bound once recovery is due, and earlier ones
    /// end within the period.
    fn unanswered(&self, report: &mut Report) {
        let (QuietPeriod { healed, until, .. }, bounds) = (self.period, &self.health.bounds);
        for operation in self.history.own_operations() {
            let Operation { call, invoked, completed, member, .. } = operation;
            let is_early = *invoked < self.due;
            let is_open = if is_early { completed > until } else { invoked <= until };
            let bound = bounds.response(call).filter(|_| is_open && self.is_survivor(*member));
            let Some(bound) = bound else { continue };
            let may_be_lost = is_early && call.is_membership_change();
            let exemption = (self.health.dead_connection(operation, *until))
                .or_else(|| self.health.competing_change(operation))
                .or_else(|| self.health.grant(Exemption::MembershipChange).filter(|_| may_be_lost));
            let waited = (*completed).min(*until).since(*invoked.max(healed));
            let allowed = self.within() + bound - bounds.round();
            if report.is_owed(Rule::Unanswered, exemption) && waited > allowed {
                let text = format!(
                    "{} on {} has no answer after {} ms without a fault",
                    describe::operation(operation),
                    describe::member(self.history, *member),
                    waited.as_millis()
                );
                let at = (*completed).min(*until);
                let evidence = Evidence { at, ..Evidence::of(&[operation]) };
                report.find(Rule::Unanswered, evidence, text);
            }
        }
    }

    /// Notes the survivors that nobody asked anything.
    fn unasked(&self, report: &mut Report) {
        let operations = self.history.own_operations();
        let due = operations.filter(|it| it.invoked >= self.due && self.has_happened(it.invoked));
        let requested: BTreeSet<MemberIndex> = due.map(|operation| operation.member).collect();
        for &member in self.period.survivors.iter().filter(|member| !requested.contains(member)) {
            report.not_checked(format!(
                "recovery: whether {} serves, because it got no request after the recovery \
                 deadline",
                describe::member(self.history, member)
            ));
        }
    }

    /// There is a leader, and the term is stable. The leader need not be a survivor: a member with
    /// a damaged disk is allowed to refuse to start, but may have started anyway.
    fn leadership(&self, states: &[RaftState], report: &mut Report) {
        let mut led: BTreeSet<MemberIndex> = BTreeSet::new();
        let mut has_led = false;
        let mut terms: BTreeSet<u64> = BTreeSet::new();
        let mut is_due = false;
        let states = states.iter().filter(|state| self.has_happened(state.at));
        for state in states.filter(|state| self.is_survivor(state.member)) {
            if !is_due && state.at >= self.due {
                is_due = true;
                has_led |= !led.is_empty();
            }
            if state.role == RaftRole::Leader || state.leader != 0 {
                led.insert(state.member);
            } else {
                led.remove(&state.member);
            }
            if is_due {
                has_led |= !led.is_empty();
                terms.insert(state.term);
            }
        }
        has_led |= !led.is_empty();
        report.count(&[Rule::NoLeader, Rule::ElectionStorm], 1);
        let evidence = || Evidence::internal(self.period.survivors.clone(), self.period.until);
        if !has_led {
            let text = format!(
                "no surviving member had a leader between {} ms after healing and the end of the \
                 fault-free period",
                self.within().as_millis()
            );
            report.find(Rule::NoLeader, evidence(), text);
        }
        if terms.len() > TERMS_MAX {
            let text = format!(
                "the members went through {} terms after the recovery deadline, up to term {}",
                terms.len(),
                terms.last().copied().unwrap_or(0)
            );
            report.find(Rule::ElectionStorm, evidence(), text);
        }
    }

    /// Every survivor has applied all entries committed at least one recovery bound before the end.
    fn lag(&self, internals: &Internals, report: &mut Report) {
        let until = self.period.until;
        let before = until.before(self.within());
        let committed = internals.committed.iter().filter(|entry| entry.at <= before);
        let Some(last) = committed.max_by_key(|entry| entry.index) else { return };
        let mut logged = internals.committed.iter().filter(|entry| self.has_happened(entry.at));
        if logged.any(|entry| entry.cluster != last.cluster) {
            report.not_checked("recovery: applied indices, because there are two clusters");
            return;
        }
        for &member in &self.period.survivors {
            let applied = internals.applied.iter().filter(|applied| applied.member == member);
            let applied = applied.filter(|applied| self.has_happened(applied.at));
            let reached = applied.map(|applied| applied.index).max().unwrap_or(0);
            if reached < last.index {
                self.lags(member, reached, (last.index, last.at), report);
            }
        }
        report.count(&[Rule::Lagging], self.period.survivors.len());
    }

    /// Like `lag`, by the survivors' answers to Status. Those come only while a member writes, so
    /// one that lags must have said so after the entry was due.
    fn reported_lag(&self, statuses: &[StatusSample], report: &mut Report) {
        let bound = self.within();
        let statuses = &statuses[..statuses.partition_point(|it| self.has_happened(it.at))];
        for &member in &self.period.survivors {
            let own = statuses.iter().rfind(|it| it.member == member);
            let ahead = |own: &StatusSample| {
                let mut all = statuses.iter().filter(|it| self.is_survivor(it.member));
                all.find(|it| it.cluster == own.cluster && it.applied > own.applied)
            };
            match own.map(|own| (own, ahead(own))) {
                Some((own, Some(ahead))) if own.at >= self.due.max(ahead.at.after(bound)) => {
                    self.lags(member, own.applied, (ahead.applied, ahead.at), report);
                }
                Some((_, ahead))
                    if ahead.is_none_or(|it| it.at.after(bound) > self.period.until) => {}
                _ => {
                    report.not_checked(format!(
                        "recovery: the applied index of {}, because the member has not reported it \
                         recently",
                        describe::member(self.history, member)
                    ));
                    continue;
                }
            }
            report.count(&[Rule::Lagging], 1);
        }
    }

    fn lags(&self, member: MemberIndex, reached: u64, (index, at): (u64, Time), to: &mut Report) {
        let until = self.period.until;
        let text = format!(
            "{} has applied up to index {reached}; index {index} was committed {} ms before the \
             end of the fault-free period",
            describe::member(self.history, member),
            until.since(at).as_millis()
        );
        to.find(Rule::Lagging, Evidence::internal(vec![member], until), text);
    }
}
