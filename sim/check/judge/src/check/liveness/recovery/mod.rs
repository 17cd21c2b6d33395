//! Once faults are healed, the cluster must recover within a deadline: operations on every
//! surviving member succeed, there is a leader, the term is stable, and every survivor applies the
//! committed entries. Survivors are the voters that run with intact disks.
//!
//! These rules hold in each recovery period, which is a period without faults. The runner ends a
//! period early once the cluster has served steadily for a while. The leader and the term are then
//! checked on that steady interval. A lagging member cannot fail such a period, because its
//! deadline has not passed, so the report lists it as not checked.
//!
//! Recovery is not required if the survivors are not a connected quorum. The history then lists no
//! survivors.

mod service;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_record::{
    Awaited, CheckReport, Exemption, History, Internals, MemberIndex, QuietPeriod, RaftRole,
    RaftState, Reason, Rule, Time, Wait,
};
use detsim_spec::deadlines::TERMS_MAX;
use detsim_spec::errors::error_of;

pub(in crate::check) use self::service::report_external;
use crate::check::Checker;
use crate::check::gaps::Gap;
use crate::check::health::Health;
use crate::check::report::{Evidence, Report};

/// The rules about a recovery period as a whole.
const OF_PERIODS: [Rule; 3] = [Rule::NoLeader, Rule::ElectionStorm, Rule::Lagging];

/// What a run without internals leaves unchecked.
const NO_INTERNALS: &str =
    "recovery: leaders and applied indices, because this world records no internal state";

/// Checks that healthy members serve, and that the cluster recovers in each recovery period.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
    health: &Health<'_>,
) -> CheckReport {
    let mut report = Report::new(Checker::Recovery);
    service::check(health, internals, &mut report);
    if !history.recovery_extensions.is_empty() {
        report.gap(Gap::ExtendedRecovery);
    }
    if history.operations.iter().any(|it| history.is_of_app(it) && error_of(it).is_some()) {
        report.gap(Gap::AppErrors);
    }
    if history.apps.iter().any(|app| !app.commands.is_empty()) {
        report.gap(Gap::ScriptDamage);
    }
    if health.recovery_periods.is_empty() {
        let why = "recovery: the run did not end with all faults healed and a quorum of intact \
                   members running";
        skip(health, why, &mut report);
    }
    for period in &health.recovery_periods {
        let recovery = Recovery { history, period, due: history.recovery_deadline(period) };
        if recovery.due <= period.until {
            recovery.check_after_deadline(internals, &mut report);
        } else if let Some(steady) = history.waits_in(period, Awaited::Service).last() {
            recovery.check_steady_interval(steady, internals, &mut report);
        } else {
            let why = format!(
                "recovery: the run ended {} ms after the faults were healed, but the cluster has \
                 {} ms to recover",
                period.until.since(period.healed).as_millis(),
                recovery.within().as_millis()
            );
            skip(health, &why, &mut report);
        }
    }
    report.list_rule_total(Rule::NotServing, "operations required to succeed");
    report.list_rule_total(Rule::NoLeader, "fault-free periods required to have a leader");
    report
        .list_rule_total(Rule::Lagging, "surviving members required to reach the committed index");
    report.finish()
}

/// Waives the rules about a recovery period once, and notes `why` they are not checked.
fn skip(health: &Health<'_>, why: &str, report: &mut Report) {
    for rule in OF_PERIODS {
        report.exempt(rule, health.unhealed());
    }
    report.not_checked(Reason::NotReached, why);
}

/// One recovery period that is being checked.
struct Recovery<'a> {
    history: &'a History,
    period: &'a QuietPeriod,
    /// The recovery deadline.
    due: Time,
}

impl Recovery<'_> {
    /// How long recovery may take in this period.
    fn within(&self) -> Duration {
        self.history.recovery_within(self.period.until)
    }

    /// Whether a time is no later than the end of the period.
    fn is_before_end(&self, at: Time) -> bool {
        at <= self.period.until
    }

    /// The highest index that any survivor was seen to have applied by a time.
    fn highest_applied(&self, internals: &Internals, by: Time) -> Option<u64> {
        let applied =
            self.period.survivors.iter().filter_map(|it| last_applied(internals, *it, by));
        applied.map(|(_, index)| index).max()
    }

    /// Checks a period that lasted until the deadline for recovery.
    fn check_after_deadline(&self, internals: Option<&Internals>, report: &mut Report) {
        self.note_unrequested(report);
        let Some(internals) = internals else {
            return report.not_checked(Reason::NotRecorded, NO_INTERNALS);
        };
        self.check_leadership(&internals.raft, report);
        self.check_lag(internals, report);
    }

    /// Checks a period that ended before the deadline for recovery. Only the `steady` interval, in
    /// which the cluster served without errors, is checked.
    fn check_steady_interval(
        &self,
        steady: &Wait,
        internals: Option<&Internals>,
        report: &mut Report,
    ) {
        let Some(internals) = internals else {
            return report.not_checked(Reason::NotRecorded, NO_INTERNALS);
        };
        let period = &QuietPeriod { until: steady.until, ..self.period.clone() };
        Recovery { period, due: steady.from, ..*self }.check_leadership(&internals.raft, report);
        // Each survivor should reach what any survivor had applied when the interval began. If
        // none was seen to apply anything by then, each should reach the first entry.
        let target = self.highest_applied(internals, steady.from).unwrap_or(1);
        for &member in &self.period.survivors {
            // A member that has caught up has met the rule early. Any other member still had time
            // left when the period ended.
            let applied = last_applied(internals, member, self.period.until);
            if applied.is_some_and(|(_, index)| target <= index) {
                report.count(&[Rule::Lagging], 1);
            } else {
                report.exempt(Rule::Lagging, Exemption::Unhealed.since(self.period.healed));
                report.not_checked(Reason::NotReached, format!(
                    "recovery: whether {} catches up, because a recovery period ended before its \
                     deadline",
                    self.history.member_name(member)
                ));
            }
        }
    }

    /// Notes as not checked the survivors that got no request after the deadline.
    fn note_unrequested(&self, report: &mut Report) {
        let operations = self.history.own_operations();
        let late = operations.filter(|it| it.invoked >= self.due && self.is_before_end(it.invoked));
        let requested: BTreeSet<MemberIndex> = late.map(|operation| operation.member).collect();
        for &member in self.period.survivors.iter().filter(|member| !requested.contains(member)) {
            report.not_checked(
                Reason::NotReached,
                format!(
                    "recovery: whether {} serves, because it got no request after the recovery \
                 deadline",
                    self.history.member_name(member)
                ),
            );
        }
    }

    /// Checks that there is a leader, and that the term is stable. The leader need not be a
    /// survivor: a member with a damaged disk is allowed to refuse to start, but may have started
    /// anyway.
    fn check_leadership(&self, states: &[RaftState], report: &mut Report) {
        // The survivors that currently know a leader.
        let mut with_leader = BTreeSet::new();
        // Whether any survivor had a leader at the deadline or later, and the terms since then.
        let mut had_leader = false;
        let mut terms = BTreeSet::new();
        let states = states.iter().filter(|state| self.is_before_end(state.at));
        for state in states.filter(|state| self.period.survivors.contains(&state.member)) {
            // `with_leader` still describes the time just before this state.
            if state.at >= self.due {
                had_leader |= !with_leader.is_empty();
                terms.insert(state.term);
            }
            if state.role == RaftRole::Leader || state.leader != 0 {
                with_leader.insert(state.member);
            } else {
                with_leader.remove(&state.member);
            }
        }
        had_leader |= !with_leader.is_empty();
        report.count(&[Rule::NoLeader, Rule::ElectionStorm], 1);
        let evidence = || Evidence::internal(self.period.survivors.clone(), self.period.until);
        if !had_leader {
            let text = format!(
                "no surviving member had a leader from {} ms after the faults were healed until \
                 the end of the recovery period",
                self.within().as_millis()
            );
            report.find(Rule::NoLeader, evidence(), text);
        }
        if let Some(last) = terms.last()
            && terms.len() > TERMS_MAX
        {
            let text = format!(
                "the members went through {} terms after the recovery deadline, up to term {last}",
                terms.len()
            );
            report.find(Rule::ElectionStorm, evidence(), text);
        }
    }

    /// Checks that every survivor has applied what any survivor had applied one recovery time
    /// earlier. A real server's index is known only from its status responses, so it counts as
    /// lagging only if a recent response says so.
    fn check_lag(&self, internals: &Internals, report: &mut Report) {
        let QuietPeriod { until, survivors, .. } = self.period;
        let clusters =
            internals.raft.iter().filter(|it| self.is_before_end(it.at)).map(|state| state.cluster);
        if BTreeSet::from_iter(clusters).len() > 1 {
            return report.not_checked(
                Reason::NotSpecified,
                "recovery: applied indices, because there are two clusters",
            );
        }
        let target_at = |at: Time| self.highest_applied(internals, at.before(self.within()));
        let target = target_at(*until).unwrap_or(0);
        for &member in survivors {
            let name = self.history.member_name(member);
            // A member that was never seen to apply anything is at index 0.
            let (reported_at, reached) =
                last_applied(internals, member, *until).unwrap_or_default();
            // The member's last status proves no lag if it is from before the deadline, or if the
            // member was keeping up at that time.
            let is_inconclusive = || {
                reported_at < self.due
                    || target_at(reported_at).is_none_or(|index| index <= reached)
            };
            if reached < target && internals.is_inferred && is_inconclusive() {
                report.not_checked(Reason::NotReached, format!(
                    "recovery: the applied index of {name}, because the member has not reported \
                     it recently"
                ));
                continue;
            }
            report.count(&[Rule::Lagging], 1);
            if reached < target {
                let text = format!(
                    "{name} has applied its log only up to index {reached}, but another member \
                     had applied index {target} more than {} ms before the end of the recovery \
                     period",
                    self.within().as_millis()
                );
                report.find_on(Rule::Lagging, member, *until, text);
            }
        }
    }
}

/// The last time up to `by` at which a member's applied index was seen, and that index.
fn last_applied(internals: &Internals, member: MemberIndex, by: Time) -> Option<(Time, u64)> {
    // A world records either each applied entry or the responses to Status, so the chain is in time
    // order.
    let exact = internals.applied.iter().map(|it| (it.member, it.at, it.index));
    let reported = internals.statuses.iter().map(|it| (it.member, it.at, it.applied));
    let own = exact.chain(reported).filter(|(host, ..)| *host == member);
    own.map(|(_, at, index)| (at, index)).take_while(|(at, _)| *at <= by).last()
}
