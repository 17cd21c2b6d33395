//! Checks that every response matches a state that its member can have had.
//!
//! The checkers `linearizability`, `reads` and `watch` compare most fields with the model of keys
//! and leases. This checker goes through all fields and errors, names the checker that is
//! responsible for each, and checks the rest itself. It needs only the history, and is stricter
//! with a raft log. Its match on responses has no wildcard, so a new kind of response does not
//! compile until somebody has decided how to check it.

mod errors;
mod fields;
mod gaps;
mod known;
mod members;
mod owners;
mod waits;

use detsim_record::{CheckReport, Operation, Rule};
use detsim_spec::errors::{applies, bare, error_of};

pub(in crate::check) use self::known::Known;
use self::waits::Waits;
use crate::check::gaps::Gap;
use crate::check::report::Report;
use crate::check::{Checker, Store};

/// The result of a check. The error is a clause that says why the response matches no state.
type Fit = Result<(), String>;

/// Returns the formatted clause as an error unless the condition holds.
macro_rules! require {
    ($holds:expr, $($why:tt)+) => {
        if !$holds {
            return Err(format!($($why)+));
        }
    };
}
use require;

/// Checks the responses and errors of one store.
pub(in crate::check) fn check(store: &Store<'_>, known: &Known<'_>) -> CheckReport {
    let history = known.history;
    let mut report = Report::new(Checker::Answers);
    let mut judge = |rule, operation: &Operation, fit: Fit| {
        report.count(&[rule], 1);
        if let Err(why) = fit {
            report.find_in(rule, &[operation], format!("{operation}: {why}"));
        }
    };
    // Three outcomes say something about a member's state: a response, an error that asserts
    // something, and the timeout of a call that waits by design.
    let mut waits = Waits::new(known);
    for operation in history.operations.iter().filter(|it| store.has_served(it.id)) {
        if let Some(reply) = operation.reply() {
            judge(Rule::WrongField, operation, fields::check(known, operation, reply));
        } else if let Some(text) = error_of(operation).map(bare)
            && let Some(is_possible) = applies(&operation.call, text)
        {
            let fit = if is_possible {
                errors::check(known, operation, text)
            } else {
                Err("etcd never returns that error for such a request".to_owned())
            };
            judge(
                Rule::FalseError,
                operation,
                fit.map_err(|why| format!("it failed with {text:?}, but {why}")),
            );
        } else if error_of(operation).is_some()
            && let Some(fit) = waits.check(operation)
        {
            judge(
                Rule::FalseError,
                operation,
                fit.map_err(|why| format!("it timed out while it waited, but {why}")),
            );
        }
    }
    // Check the creation and the cancellation of each watch as if the watch had ended there.
    for watched in history
        .watched
        .iter()
        .filter(|it| it.message.created || !it.message.cancel_reason.is_empty())
    {
        let watch = history.operation(watched.op);
        let so_far = Operation { completed: watched.at, outcome: None, ..watch.clone() };
        match bare(&watched.message.cancel_reason) {
            "" => judge(
                Rule::WrongField,
                &so_far,
                fields::check_newest_revision(known, &so_far, watched.message.revision),
            ),
            text => {
                let fit = errors::check(known, &so_far, text);
                judge(
                    Rule::FalseError,
                    &so_far,
                    fit.map_err(|why| format!("it was cancelled with {text:?}, but {why}")),
                );
            }
        }
    }
    for watched in history.watched.iter().filter(|it| it.message.compact_revision > 0) {
        let watch = history.operation(watched.op);
        judge(Rule::WrongField, watch, fields::check_compacted_watch(watch, &watched.message));
    }
    gaps::list(store, known, &mut report);
    if waits.has_skipped_turn {
        report.gap(Gap::RepeatedLock);
    }
    owners::check(history, &mut report);
    report.list_rule_total(Rule::WrongField, "responses checked field by field");
    report.list_rule_total(Rule::FalseError, "errors checked for what they assert");
    report.finish()
}
