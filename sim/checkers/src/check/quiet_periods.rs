//! Quiet periods in the middle of a run. Recovery guarantees apply in each of them, so each is
//! checked as if the run had ended with it.

use std::mem::{replace, take};

use detsim_reports::record::{CheckReport, Finding, History, Severity, Time};

/// Calls `look` with the history as it was at the end of its nth quiet period, and then restores
/// it. A copy would double the memory of a long run.
pub(super) fn until_end<T>(
    history: &mut History,
    nth: usize,
    look: impl FnOnce(&History) -> T,
) -> T {
    let periods = take(&mut history.quiet_periods);
    let until = periods[nth].until;
    let operations = split_after(&mut history.operations, until, |it| it.invoked);
    let watched = split_after(&mut history.watched, until, |it| it.at);
    let incidents = split_after(&mut history.incidents, until, |it| it.at);
    let exits = split_after(&mut history.exits, until, |it| it.at);
    let late = history.operations.iter_mut().enumerate().filter(|(_, it)| it.completed > until);
    let ends: Vec<_> = late
        .map(|(place, it)| (place, replace(&mut it.completed, Time::NEVER), it.outcome.take()))
        .collect();
    let healed = history.healed.replace(periods[nth].healed);
    let survivors = replace(&mut history.survivors, periods[nth].survivors.clone());
    let ended = replace(&mut history.ended, until);

    let seen = look(history);

    (history.healed, history.survivors, history.ended) = (healed, survivors, ended);
    for (place, completed, outcome) in ends {
        let operation = &mut history.operations[place];
        (operation.completed, operation.outcome) = (completed, outcome);
    }
    history.exits.extend(exits);
    history.incidents.extend(incidents);
    history.watched.extend(watched);
    history.operations.extend(operations);
    history.quiet_periods = periods;
    seen
}

/// Removes and returns the items after the last one that is not later than `until`.
fn split_after<T>(items: &mut Vec<T>, until: Time, at: impl Fn(&T) -> Time) -> Vec<T> {
    let kept = items.iter().rposition(|item| at(item) <= until).map_or(0, |last| last + 1);
    items.split_off(kept)
}

/// Adds the liveness findings of an earlier quiet period to a checker's report on the whole run,
/// which already has all other findings.
pub(super) fn join(report: &mut CheckReport, period: CheckReport) {
    let owed = |finding: &Finding| {
        finding.severity == Severity::Liveness && !report.findings.contains(finding)
    };
    let missing: Vec<_> = period.findings.into_iter().filter(owed).collect();
    report.findings.extend(missing);
    report.undecided |= period.undecided;
}

#[cfg(test)]
mod tests {
    use detsim_reports::record::QuietPeriod;

    use super::super::all;
    use super::*;
    use crate::check::script::{Script, found_one, get, us};
    use crate::check::{Checker, Selection};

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

    fn rules(history: &mut History) -> Vec<String> {
        let reports = all(history, None, &Selection::of(&[Checker::Recovery]));
        reports.iter().flat_map(|report| &report.findings).map(|it| it.signature()).collect()
    }

    #[test]
    fn recovery_is_checked_in_every_quiet_period() {
        let mut history = history().history;
        assert!(rules(&mut history).is_empty(), "nothing was said of the first spell");
        let quiet_periods = QuietPeriod { healed: us(1_000), until: us(4_000), survivors: vec![0] };
        history.quiet_periods = vec![quiet_periods.clone()];
        assert_eq!(rules(&mut history), ["recovery/not-serving"]);
        history.quiet_periods = vec![QuietPeriod { survivors: vec![1], ..quiet_periods }];
        assert!(rules(&mut history).is_empty(), "the member owed nothing then");
    }

    #[test]
    fn a_history_is_cut_at_the_end_of_a_period_and_restored() {
        let mut history = history().history;
        let period = QuietPeriod { healed: us(1_000), until: us(2_800), survivors: vec![1] };
        history.quiet_periods = vec![period];
        let whole = history.clone();
        let then = until_end(&mut history, 0, History::clone);
        assert_eq!((then.healed, then.ended), (Some(us(1_000)), us(2_800)));
        let [pending] = &then.operations[..] else { panic!("{:?}", then.operations) };
        assert_eq!((pending.completed, &pending.outcome), (Time::NEVER, &None));
        assert_eq!(history, whole);
    }
}
