//! Linearizability of keys and leases: every acknowledged operation took effect once, at one moment
//! between its invocation and its return, with exactly the reply that the model gives.
//!
//! One pass compares every reply with the model. It follows the order of the raft log if the run
//! has one, and otherwise an order that a search finds. If the search runs out of steps, the run is
//! undecided. If the pass fails, `anomalies` names the anomaly, as Jepsen would.

mod anomalies;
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
    Body, Call, CheckReport, History, Internals, LongestOrder, Moment, Operation, Reason, Rule,
    Time, TxnOpReply, UNRECORDED, Unknown,
};
use detsim_spec::model::Model;
use detsim_spec::outcomes::Completion;

use self::items::{Items, Revisions, items};
use self::observed::Observed;
use self::search::{Found, Obstacle, search};
use crate::check::Checker;
use crate::check::gaps::Gap;
use crate::check::report::{Evidence, Report, Violation};
pub(in crate::check) use timeline::{Basis, Timeline};

/// The rules that are checked for each operation that gets a place in the linear order.
const ORDER: &[Rule] = &[
    Rule::StaleRead,
    Rule::LostWrite,
    Rule::WrongReply,
    Rule::WrongRevision,
    Rule::AbortedRead,
    Rule::UnwrittenValue,
    Rule::LostUpdate,
];
/// The most steps of the search for a linearization. This decides all but the most ambiguous
/// histories in a few seconds.
pub(in crate::check) const SEARCH_STEPS: u64 = 20_000_000;
/// How many steps the search for the longest order may take for each operation. That order
/// only illustrates a violation, so this is a chosen limit that keeps reports quick.
const STEPS_PER_OPERATION: u64 = 200;
/// The search for the longest order may always take this many steps.
const STEPS_MIN: u64 = 200_000;

/// The report, and the order of effects for the other checkers.
pub(in crate::check) struct Outcome {
    pub report: CheckReport,
    /// `None` if no order is known.
    pub timeline: Option<Timeline>,
    /// Why the raft log could not be used for the order. `None` if it was used.
    pub without_log: Option<String>,
}

/// Checks a history, in the order of its log if there is one. Otherwise a search may take up to
/// `steps` steps.
pub(in crate::check) fn check(
    history: &History,
    internals: Option<&Internals>,
    steps: u64,
) -> Outcome {
    let mut report = Report::new(Checker::Linearizability);
    note_lower_limits(history, &mut report);
    if history.operations.iter().filter_map(Operation::body).any(lacks_count) {
        report.gap(Gap::AbsentCounts);
    }
    let internals = internals.ok_or("this world records no internal state".to_owned());
    let logged = internals.and_then(|internals| witness::verify(history, internals));
    let without_log = logged.as_ref().err().cloned();
    let mut violations = regressions::find(history, None);
    let timeline = match logged {
        Ok(logged) => {
            let what = match logged.violations.len() + violations.len() {
                0 => "operations linearizable in the order of the raft log",
                _ => "operations checked in the order of the raft log",
            };
            report.count_and_list(ORDER, logged.placed, what);
            report.count_and_list(
                &[
                    Rule::DoubleWrite,
                    Rule::UnowedWrite,
                    Rule::AlteredWrite,
                    Rule::FailedRequestApplied,
                    Rule::RealTimeOrder,
                ],
                logged.entries,
                "log entries",
            );
            violations.extend(logged.violations);
            Some(logged.timeline)
        }
        Err(_) => by_search(history, steps, &mut violations, &mut report),
    };
    // With a timeline, the revisions of local responses can count too, so look for regressions
    // again. That is unsound on an external cluster, where serializable responses may include the
    // writes of clients that are not in the history.
    if violations.is_empty() && history.external.is_none() {
        violations = regressions::find(history, timeline.as_ref());
    }
    if timeline.is_none() || !violations.is_empty() {
        let has_log = without_log.is_none();
        for found in anomalies::name(history, has_log, violations) {
            report.violation(found);
        }
    }
    Outcome { report: report.finish(), timeline, without_log }
}

/// The longest legal order of a history that is not linearizable, without the expiries of leases.
/// `None` if all operations have a place, or if the search finds no blocked operation within its
/// steps.
pub fn longest_order(history: &History) -> Option<LongestOrder> {
    let items = items(history);
    let steps = (history.operations.len() as u64 * STEPS_PER_OPERATION).max(STEPS_MIN);
    let order = search::longest(&items, Model::of(history), steps)?;
    let LongestOrder { placed, blocked, is_proven } =
        order.map(|item| items.get(item).operation.map(|operation| operation.id));
    let placed = placed.into_iter().flatten().collect();
    Some(LongestOrder { placed, blocked: blocked?, is_proven })
}

fn lacks_count(body: &Body) -> bool {
    let lacks = |response: &TxnOpReply| match response {
        TxnOpReply::Range { reply, .. } => reply.count == UNRECORDED,
        TxnOpReply::DeleteRange { deleted, .. } => *deleted == UNRECORDED,
        _ => false,
    };
    match body {
        Body::Range(reply) => reply.count == UNRECORDED,
        Body::Txn(reply) => reply.responses.iter().any(lacks),
        _ => false,
    }
}

/// Notes as not checked that some member has a lower `--max-txn-ops` than the model.
fn note_lower_limits(history: &History, report: &mut Report) {
    if history.processes.iter().any(|it| it.settings.max_txn_ops < history.settings.max_txn_ops) {
        report.not_checked(
            Reason::NotSpecified,
            "each member's own --max-txn-ops: only the largest limit was checked",
        );
    }
}

/// The result of a search over the history alone.
#[derive(Debug)]
pub(in crate::check) enum Decision {
    /// A linearization exists. The timeline is `None` if the search ran out of steps before
    /// deciding whether another order explains all observations.
    Linearizable(Option<Box<Timeline>>),
    /// No linearization exists.
    Violated(Vec<Violation>),
    /// The search ran out of steps.
    Undecided,
}

/// Decides by search, unless `violations` already show that there is no order. Adds the violations
/// that the search finds to them.
fn by_search(
    history: &History,
    steps: u64,
    violations: &mut Vec<Violation>,
    report: &mut Report,
) -> Option<Timeline> {
    let items = items(history);
    let count = items.required.len();
    if history.automatic_compaction_since().is_some() {
        report.not_checked(
            Reason::NotRecorded,
            "whether a revision was compacted: only the raft log shows automatic compactions",
        );
    }
    let decision = if violations.is_empty() {
        decide(history, &items, steps)
    } else {
        Decision::Violated(Vec::new())
    };
    match decision {
        Decision::Linearizable(timeline) => {
            report.count_and_list(ORDER, count, "operations linearizable by search");
            if timeline.is_none() {
                let what = format!(
                    "which of several possible linearizations the watches and serializable reads \
                     saw: {steps} search steps were not enough to decide"
                );
                report.unknown(Unknown::SearchLimit, what);
            }
            timeline.map(|timeline| *timeline)
        }
        Decision::Violated(found) => {
            report.count_and_list(ORDER, count, "operations checked for linearizability");
            violations.extend(found);
            None
        }
        Decision::Undecided => {
            let what = format!(
                "whether {count} operations are linearizable: {steps} search steps were not enough \
                 to decide"
            );
            report.unknown(Unknown::SearchLimit, what);
            None
        }
    }
}

/// Searches first for an order that also explains the watch events and serializable reads. If that
/// fails, searches for any linearization.
fn decide(history: &History, items: &Items<'_>, steps: u64) -> Decision {
    if !items.impossible.is_empty() {
        return Decision::Violated(items.impossible.clone());
    }
    let observed = Observed::of(history);
    let timeline_of = |order: &[usize]| Box::new(follow_order(items, &observed, history, order));
    // Each of the two searches gets half of the steps.
    let is_contradicted = match search(items, Model::of(history), Some(&observed), steps / 2) {
        Found::Order(order) => return Decision::Linearizable(Some(timeline_of(&order))),
        // Some observation fits no order, so any linearization will expose it.
        Found::Nothing(_) => true,
        Found::OutOfSteps => false,
    };
    match search(items, Model::of(history), None, steps / 2) {
        Found::Order(order) if is_contradicted => {
            let mut timeline = timeline_of(&order);
            // No other order explains the observations either, so a guessed revision must not
            // excuse a wrong event or read.
            timeline.forget_guesses();
            Decision::Linearizable(Some(timeline))
        }
        Found::Order(_) => Decision::Linearizable(None),
        Found::Nothing(obstacle) => Decision::Violated(vec![violation(items, &obstacle)]),
        Found::OutOfSteps => Decision::Undecided,
    }
}

/// The timeline of an order found by search. Other orders may explain the replies too, so time
/// bounds are carried forward only from operations whose replies fix their revision. Refusals and
/// unanswered operations could be placed elsewhere.
fn follow_order(
    items: &Items<'_>,
    observed: &Observed,
    history: &History,
    order: &[usize],
) -> Timeline {
    let mut timeline = Timeline::new(Model::of(history), Basis::Search);
    // The latest invocation among the items so far, and among those whose reply fixes their place.
    let mut earliest = Moment::default();
    let mut certain = Time::ZERO;
    for &index in order {
        let item = items.get(index);
        earliest = earliest.max(item.invoked);
        let before = timeline.model.revision();
        let result = timeline.model.apply(&item.call);
        assert!(
            timeline.model.disagreement(&item.call, &result, item.claim).is_none()
                && earliest <= item.returned,
            "an order that was found explains every reply in its interval"
        );
        let Revisions { low, high } = item.revisions_before;
        if matches!(item.claim, Completion::Answered(_)) && low == high {
            certain = certain.max(item.invoked.at);
        }
        timeline.note_step(certain, item.invoked.at);
        let revision = timeline.model.revision();
        let is_optional = index >= items.required.len();
        if is_optional && revision > before && !observed.shows(revision) {
            timeline.mark_guessed(revision);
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
    let blocked = obstacle.item.map(|number| items.get(number));
    let last = obstacle.last.map(|number| items.get(number));
    let operations: Vec<&Operation> =
        [last, blocked].into_iter().flatten().filter_map(|item| item.operation).collect();
    let what = blocked.map_or_else(|| "the responses".to_owned(), |item| item.describe());
    let after =
        last.map_or_else(String::new, |item| format!(", the last being {}", item.describe()));
    Violation {
        rule: obstacle.mismatch.rule,
        evidence: Evidence::of(&operations),
        explanation: format!(
            "no order of the operations explains {what}: {}. The search had put {} in order \
             before it{after}",
            obstacle.mismatch.text,
            counted(obstacle.placed, "operations")
        ),
    }
}
