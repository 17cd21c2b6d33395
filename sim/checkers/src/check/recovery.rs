//! Once faults are healed, the cluster must recover within a bound: operations on every surviving
//! member succeed, none stays unanswered, there is a leader, the term is stable, and every survivor
//! applies the committed entries.
//!
//! Nothing is required if the survivors are not a connected quorum; the history then lists none.
//! Quota errors are excused if the data written and not reclaimed may have filled the database.

mod space;
#[cfg(test)]
mod tests;

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::time::Duration;

use detsim_reports::record::{
    Call, CheckReport, History, Internals, Operation, Outcome, RaftRole, RaftState, Severity, Time,
};

use self::space::SpaceEstimate;
use super::Checker;
use super::describe;
use super::fate::{Fate, fate, is_no_space_error};
use super::report::{Evidence, Report};
use crate::model::Model;

/// This refusal depends on the request, not on the cluster's health. Histories do not record the
/// size limit.
const TOO_LARGE: &str = "etcdserver: request is too large";

/// More terms than this after the recovery deadline count as an election storm.
const TERMS_MAX: usize = 3;

/// Checks what happens after healing. Internals from after the history's end are ignored.
pub(super) fn check(history: &History, internals: Option<&Internals>) -> CheckReport {
    let mut report = Report::new(Checker::Recovery);
    let within = Duration::from_millis(history.settings.recovery_within_ms);
    let Some(healed) = history.healed.filter(|_| !history.survivors.is_empty()) else {
        report
            .not_checked("recovery: the run did not end healed, with members that must provide it");
        return report.finish();
    };
    let due = healed.after(within);
    if due > history.ended {
        report.not_checked(format!(
            "recovery: the run ended {} ms after healing, before the bound of {} ms",
            history.ended.since(healed).as_millis(),
            within.as_millis()
        ));
        return report.finish();
    }
    let recovery = Recovery { history, due, within };
    recovery.operations(internals, &mut report);
    match internals {
        Some(internals) => {
            recovery.leadership(&internals.raft, &mut report);
            recovery.lag(internals, &mut report);
        }
        None => report.not_checked(
            "recovery: who leads and how far members have applied, because the world shows no \
             internals",
        ),
    }
    report.finish()
}

fn is_physical(call: &Call) -> bool {
    matches!(call, Call::Compact { physical: true, .. })
}

struct Recovery<'a> {
    history: &'a History,
    /// The recovery deadline.
    due: Time,
    within: Duration,
}

impl Recovery<'_> {
    fn is_survivor(&self, member: usize) -> bool {
        self.history.survivors.contains(&member)
    }

    fn has_happened(&self, at: Time) -> bool {
        at <= self.history.ended
    }

    /// Operations invoked once recovery is due succeed; earlier ones have ended.
    fn operations(&self, internals: Option<&Internals>, report: &mut Report) {
        let mut asked = BTreeSet::new();
        let mut count = 0;
        let mut full = 0;
        // Computed only after a quota error, because it scans the whole history.
        let room = LazyCell::new(|| SpaceEstimate::of(self.history, internals));
        let may_be_full = |at: Time| room.bytes_at(at) >= self.history.settings.quota_bytes;
        for operation in &self.history.operations {
            if !self.is_survivor(operation.member) || !Model::covers(&operation.call) {
                continue;
            }
            self.unanswered(operation, report);
            if operation.invoked < self.due {
                continue;
            }
            let reason = match (&operation.outcome, fate(operation)) {
                (None, _) | (_, Fate::Answered(_) | Fate::Refused(_)) => None,
                (Some(Outcome::Fail(text)), _) if text == TOO_LARGE => None,
                (Some(outcome), _)
                    if is_no_space_error(outcome) && may_be_full(operation.invoked) =>
                {
                    full += 1;
                    None
                }
                // A physical compaction replies after its last batch, so it has no deadline.
                (Some(Outcome::Unknown(_)), _) if is_physical(&operation.call) => None,
                (Some(Outcome::Fail(text) | Outcome::Unknown(text)), _) => Some(text),
                (Some(Outcome::Ok(_)), _) => None,
            };
            count += 1;
            asked.insert(operation.member);
            if let Some(reason) = reason {
                let text = format!(
                    "{} through {}, {} ms after healing, ends with {reason:?}",
                    describe::operation(operation),
                    describe::member(self.history, operation.member),
                    operation.invoked.since(self.healed()).as_millis()
                );
                let evidence = Evidence::of(&[operation]);
                report.find(Severity::Liveness, "not-serving", evidence, text);
            }
        }
        report.checked(count, "operations required to succeed after recovery was due");
        if full > 0 {
            report.not_checked(format!(
                "recovery: {full} refusals of a full database, because enough was put to fill {} \
                 bytes",
                self.history.settings.quota_bytes
            ));
        }
        for &member in self.history.survivors.iter().filter(|member| !asked.contains(member)) {
            report.not_checked(format!(
                "recovery: whether {} serves, because it got no request after recovery was due",
                describe::member(self.history, member)
            ));
        }
    }

    fn unanswered(&self, operation: &Operation, report: &mut Report) {
        let waited = self.history.ended.since(operation.invoked.max(self.healed()));
        if operation.outcome.is_none() && waited > self.within {
            let text = format!(
                "{} through {} has no answer {} ms after it was due",
                describe::operation(operation),
                describe::member(self.history, operation.member),
                waited.as_millis()
            );
            let evidence = Evidence { at: self.history.ended, ..Evidence::of(&[operation]) };
            report.find(Severity::Liveness, "unanswered", evidence, text);
        }
    }

    fn healed(&self) -> Time {
        self.history.healed.unwrap_or_default()
    }

    /// There is a leader, and the term is stable. The leader need not be a survivor: a member with
    /// a damaged disk is allowed to refuse to start, but may have started anyway.
    fn leadership(&self, states: &[RaftState], report: &mut Report) {
        let mut led: BTreeSet<usize> = BTreeSet::new();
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
        report.checked(1, "leadership after recovery was due");
        let evidence = || Evidence::internal(self.history.survivors.clone(), self.history.ended);
        if !has_led {
            let text = format!(
                "none of the survivors leads or has a leader at any time from {} ms after healing \
                 to the end",
                self.within.as_millis()
            );
            report.find(Severity::Liveness, "no-leader", evidence(), text);
        }
        if terms.len() > TERMS_MAX {
            let text = format!(
                "{} terms are seen after recovery was due, up to term {}",
                terms.len(),
                terms.last().copied().unwrap_or(0)
            );
            report.find(Severity::Liveness, "election-storm", evidence(), text);
        }
    }

    /// Every survivor has applied all entries committed at least `within` before the end.
    fn lag(&self, internals: &Internals, report: &mut Report) {
        let before = Time(self.history.ended.0.saturating_sub(self.within.as_nanos() as u64));
        let committed = internals.committed.iter().filter(|entry| entry.at <= before);
        let Some(last) = committed.max_by_key(|entry| entry.index) else { return };
        let mut logged = internals.committed.iter().filter(|entry| self.has_happened(entry.at));
        if logged.any(|entry| entry.cluster != last.cluster) {
            report.not_checked(
                "recovery: how far members have applied, because there are two clusters",
            );
            return;
        }
        for &member in &self.history.survivors {
            let applied = internals.applied.iter().filter(|applied| applied.member == member);
            let applied = applied.filter(|applied| self.has_happened(applied.at));
            let reached = applied.map(|applied| applied.index).max().unwrap_or(0);
            if reached < last.index {
                let text = format!(
                    "{} has applied up to index {reached}; index {} was committed {} ms before the \
                     end of the healed run",
                    describe::member(self.history, member),
                    last.index,
                    self.history.ended.since(last.at).as_millis()
                );
                let evidence = Evidence::internal(vec![member], self.history.ended);
                report.find(Severity::Liveness, "lagging", evidence, text);
            }
        }
        report.checked(
            self.history.survivors.len(),
            "survivors required to reach the committed index",
        );
    }
}
