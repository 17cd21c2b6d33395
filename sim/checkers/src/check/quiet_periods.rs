//! Quiet periods in the middle of a run. Recovery guarantees apply in each of them, so each is
//! checked as if the run had ended with it.

use detsim_reports::record::{CheckReport, Finding, History, QuietPeriod, Severity, Time};

use super::Checker;

impl Checker {
    /// Whether the checker verifies guarantees that apply once faults are healed.
    pub(super) fn checks_quiet_periods(self) -> bool {
        matches!(self, Checker::Recovery | Checker::Watch | Checker::Leases | Checker::Informers)
    }
}

/// The history truncated at the end of a quiet period.
pub(super) fn history_until_end(history: &History, quiet_periods: &QuietPeriod) -> History {
    let is_before = |at: Time| at <= quiet_periods.until;
    let mut then = history.clone();
    then.operations.retain(|operation| is_before(operation.invoked));
    for operation in &mut then.operations {
        if !is_before(operation.completed) {
            (operation.completed, operation.outcome) = (Time::NEVER, None);
        }
    }
    then.watched.retain(|watched| is_before(watched.at));
    then.incidents.retain(|incident| is_before(incident.at));
    then.exits.retain(|exit| is_before(exit.at));
    then.quiet_periods.clear();
    then.healed = Some(quiet_periods.healed);
    then.survivors.clone_from(&quiet_periods.survivors);
    then.ended = quiet_periods.until;
    then
}

/// Adds the liveness findings of earlier quiet periods to a checker's report on the whole run,
/// which already has all other findings.
pub(super) fn joined(mut report: CheckReport, spells: Vec<CheckReport>) -> CheckReport {
    for period in spells {
        let owed = |finding: &Finding| {
            finding.severity == Severity::Liveness && !report.findings.contains(finding)
        };
        let missing: Vec<_> = period.findings.into_iter().filter(owed).collect();
        report.findings.extend(missing);
        report.undecided |= period.undecided;
    }
    report
}

#[cfg(test)]
mod tests {
    use detsim_reports::record::QuietPeriod;

    use super::super::all;
    use super::*;
    use crate::check::Selection;
    use crate::check::script::{Script, found_one, get, us};

    /// A member that does not serve in a quiet period from 1 ms to 4 ms, but does in the last one.
    fn history() -> Script {
        let mut script = Script::new();
        script.history.settings.recovery_within_ms = 1;
        let refused = script.invoke_at(0, 2_500, get("a"));
        script.fail(refused, 3_000, "etcdserver: request timed out");
        let answered = script.invoke_at(0, 8_000, get("a"));
        script.answer(answered, 8_100, 1, found_one(None));
        script.history.healed = Some(us(6_000));
        script.history.survivors = vec![0];
        script.history.ended = us(9_000);
        script
    }

    fn rules(history: &History) -> Vec<String> {
        let reports = all(history, None, &Selection::of(&[Checker::Recovery]));
        reports.iter().flat_map(|report| &report.findings).map(|it| it.signature()).collect()
    }

    #[test]
    fn recovery_is_checked_in_every_quiet_period() {
        let mut history = history().history;
        assert!(rules(&history).is_empty(), "nothing was said of the first spell");
        let quiet_periods = QuietPeriod { healed: us(1_000), until: us(4_000), survivors: vec![0] };
        history.quiet_periods = vec![quiet_periods.clone()];
        assert_eq!(rules(&history), ["recovery/not-serving"]);
        history.quiet_periods = vec![QuietPeriod { survivors: vec![1], ..quiet_periods }];
        assert!(rules(&history).is_empty(), "the member owed nothing then");
    }
}
