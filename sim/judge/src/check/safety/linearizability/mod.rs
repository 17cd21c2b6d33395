//! Linearizability of keys and leases: every acknowledged operation took effect once, at one moment
//! between its invocation and its return, with exactly the reply that the model gives.
//!
//! The raft log is tried first as a witness, and is accepted only if every reply and interval is
//! consistent with it. If there is no log, or it is contradicted, a search over the history alone
//! decides; if the search exhausts its step budget, the verdict is undecided. Contradictions of the
//! log itself are white-box findings and get their own report.

pub(in crate::check) mod calls;
mod items;
mod observed;
mod regressions;
mod search;
#[cfg(test)]
mod tests;
mod timeline;
mod witness;

use detsim_record::words::counted;
use detsim_record::{
    Call, CheckReport, History, Internals, LongestOrder, Moment, Operation, Time, Unknown,
};

pub(in crate::check) use timeline::{Basis, Timeline};

use self::items::{Claim, Items, items};
use self::observed::Observed;
use self::search::{Found, Obstacle, search};
use crate::check::Checker;
use crate::check::obligations;
use crate::check::report::{Evidence, Report, Violation};
use crate::model::Model;

/// The search budget per operation when the log has already shown wrong replies.
const STEPS_PER_OPERATION: u64 = 200;
/// The floor of that reduced budget.
const STEPS_MIN: u64 = 200_000;

/// Both reports, and the order of effects for the other checkers if one is known.
pub(in crate::check) struct Outcome {
    /// Black box: the verdict on the history.
    pub linearizability: CheckReport,
    /// White box: the log against the history.
    pub log: CheckReport,
    /// The order of effects.
    pub timeline: Option<Timeline>,
}

/// Checks a history, with the log as witness where there is one.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
    steps: u64,
) -> Outcome {
    let mut report = Report::new(Checker::Linearizability);
    let mut log = Report::new(Checker::Log);
    uncovered(history, &mut report);
    let witness_result = match internals.map(|internals| witness::verify(history, internals)) {
        None => Err("this world records no internal state".to_owned()),
        Some(witness_result) => witness_result,
    };
    log.count(obligations::LOG_ORDER, witness_result.as_ref().map_or(0, |result| result.placed));
    let timeline = match witness_result {
        Ok(witness_result) if witness_result.violations.is_empty() => {
            report.checked(
                obligations::ORDER,
                witness_result.placed,
                "operations linearizable in the order of the raft log",
            );
            log.checked(
                obligations::WITNESS,
                witness_result.entries,
                "log entries consistent with every reply",
            );
            Some(witness_result.timeline)
        }
        Ok(witness_result) => {
            log.checked(
                obligations::WITNESS,
                witness_result.entries,
                "log entries checked against replies",
            );
            for violation in witness_result.violations {
                log.violation(violation);
            }
            // A violation is already known, so limit the search to about the cost of the run.
            let enough = history.operations.len() as u64 * STEPS_PER_OPERATION;
            let steps = steps.min(enough.max(STEPS_MIN));
            by_search(history, steps, &mut report).or(Some(witness_result.timeline))
        }
        Err(reason) => {
            log.not_checked(format!("whether the raft log matches the history: {reason}"));
            by_search(history, steps, &mut report)
        }
    };
    Outcome { linearizability: report.finish(), log: log.finish(), timeline }
}

/// The longest legal order of a history that is not linearizable, without the expiries of leases.
/// `None` if all operations have a place.
pub fn longest_order(history: &History) -> Option<LongestOrder> {
    let items = items(history);
    let steps = (history.operations.len() as u64 * STEPS_PER_OPERATION).max(STEPS_MIN);
    let order = search::longest(&items, Model::of(history), steps)?;
    let all: Vec<_> = items.required.iter().chain(&items.optional).collect();
    let LongestOrder { placed, blocked, is_proven } =
        order.map(|item| all[item].operation.map(|operation| operation.id));
    let placed = placed.into_iter().flatten().collect();
    Some(LongestOrder { placed, blocked: blocked?, is_proven })
}

/// Reports a limit that the model does not have.
fn uncovered(history: &History, report: &mut Report) {
    if history.processes.iter().any(|it| it.settings.max_txn_ops < history.settings.max_txn_ops) {
        report.not_checked("each member's own --max-txn-ops: only the largest limit was checked");
    }
}

/// The result of a search over the history alone.
#[derive(Debug)]
pub(in crate::check) enum Decision {
    /// A linearization exists. The timeline is `None` if the step budget ran out before deciding
    /// whether another order explains all observations.
    Linearizable(Option<Box<Timeline>>),
    /// No linearization exists.
    Violated(Vec<Violation>),
    /// The step budget ran out.
    Undecided,
}

/// Decides by search, without the log, and reports the result.
fn by_search(history: &History, steps: u64, report: &mut Report) -> Option<Timeline> {
    let items = items(history);
    let count = items.required.len();
    if history.automatic_compaction_since().is_some() {
        report.not_checked(
            "whether a revision was compacted: only the raft log shows automatic compactions",
        );
    }
    match decide(history, &items, steps) {
        Decision::Linearizable(timeline) => {
            report.checked(obligations::ORDER, count, "operations linearizable by search");
            let open = format!(
                "which of several possible linearizations the watches and serializable reads saw: \
                 {steps} search steps were not enough to decide"
            );
            if timeline.is_none() {
                report.unknown(Unknown::SearchLimit, open);
            }
            timeline.map(|timeline| *timeline)
        }
        Decision::Violated(violations) => {
            report.checked(obligations::ORDER, count, "operations checked for linearizability");
            for violation in violations {
                report.violation(violation);
            }
            None
        }
        Decision::Undecided => {
            report.unknown(Unknown::SearchLimit, format!(
                "whether {count} operations are linearizable: {steps} search steps were not enough \
                 to decide"
            ));
            None
        }
    }
}

/// Searches first for an order that also explains all other observations and, failing that, for any
/// order.
fn decide(history: &History, items: &Items<'_>, steps: u64) -> Decision {
    if !items.impossible.is_empty() {
        return Decision::Violated(items.impossible.clone());
    }
    let regressions = regressions::find(history, &items.required);
    if !regressions.is_empty() {
        return Decision::Violated(regressions);
    }
    let observed = Observed::of(history);
    let model = || Model::of(history);
    let timeline = |order: &[usize]| Box::new(timeline(items, &observed, history, order));
    let (mut guided, mut free) = (steps / 2, steps / 2);
    let is_contradicted = match search(items, model(), Some(&observed), &mut guided) {
        Found::Order(order) => return Decision::Linearizable(Some(timeline(&order))),
        // Some observation fits no order, so any linearization will expose it.
        Found::Nothing(_) => true,
        Found::OutOfSteps => false,
    };
    match search(items, model(), None, &mut free) {
        Found::Order(order) => {
            let mut timeline = is_contradicted.then(|| timeline(&order));
            if let Some(timeline) = &mut timeline {
                // No other guess explains the observations either, so none may excuse them.
                timeline.forget_doubts();
            }
            Decision::Linearizable(timeline)
        }
        Found::Nothing(obstacle) => Decision::Violated(vec![violation(items, &obstacle)]),
        Found::OutOfSteps => Decision::Undecided,
    }
}

/// The timeline of an order found by search. Other orders may explain the replies too, so time
/// bounds are carried forward only from operations whose replies fix their revision. Refusals and
/// unanswered operations could be placed elsewhere.
fn timeline(
    items: &Items<'_>,
    observed: &Observed,
    history: &History,
    order: &[usize],
) -> Timeline {
    let mut timeline = Timeline::new(Model::of(history), Basis::Search);
    let mut earliest = Moment::default();
    let mut certain = Time::ZERO;
    for &index in order {
        let item = match index.checked_sub(items.required.len()) {
            Some(index) => &items.optional[index],
            None => &items.required[index],
        };
        earliest = earliest.max(item.invoked);
        let before = timeline.model.revision();
        let result = timeline.model.apply(&item.call);
        assert!(
            item.mismatch(&timeline.model, &result).is_none() && earliest <= item.returned,
            "an order that was found explains every reply in its interval"
        );
        if matches!(item.claim, Claim::Reply(_)) && item.met.0 == item.met.1 {
            certain = certain.max(item.invoked.at);
        }
        timeline.note(certain, item.invoked.at);
        let revision = timeline.model.revision();
        let is_optional = index >= items.required.len();
        if is_optional && revision > before && !observed.shows(revision) {
            timeline.mark_uncertain(revision);
        }
    }
    for item in &items.optional {
        if let Call::Compact { revision, .. } = item.call {
            timeline.note_possible_compaction(revision, item.invoked.at);
        }
    }
    if let Some(since) = history.automatic_compaction_since() {
        timeline.note_possible_compaction(timeline.model.revision(), since);
    }
    timeline
}

/// Turns the obstacle that stopped the longest partial order into a violation.
fn violation(items: &Items<'_>, obstacle: &Obstacle) -> Violation {
    let describe = |index: usize| match index.checked_sub(items.required.len()) {
        Some(index) => &items.optional[index],
        None => &items.required[index],
    };
    let blocked = obstacle.item.map(describe);
    let last = obstacle.last.map(describe);
    let operations: Vec<&Operation> =
        [last, blocked].into_iter().flatten().filter_map(|item| item.operation).collect();
    let what = blocked.map_or_else(|| "the responses".to_owned(), |item| item.describe());
    let after =
        last.map_or_else(String::new, |item| format!(", the last being {}", item.describe()));
    Violation {
        rule: obstacle.mismatch.rule,
        evidence: Evidence::of(&operations),
        explanation: format!(
            "no order of the operations explains {what}: {}. The search had linearized {} before \
             it{after}",
            obstacle.mismatch.text,
            counted(obstacle.placed, "operations")
        ),
    }
}
