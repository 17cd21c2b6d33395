//! Imports the transactions of Elle's workloads. They work on lists, with `[:append k v]` and
//! `[:r k vs]`, or on registers, with `[:w k v]` and `[:r k v]`.
//!
//! They are checked together for strict serializability: some order must explain every read and
//! respect real time. A history that appends one element to a list twice is not checked, because a
//! read would not show which of the two appends it has seen.

use std::collections::BTreeSet;

use super::super::Evidence;
use super::super::edn::Edn;
use super::sets::is_abridged;
use super::{Paired, Part, Wrong};
use crate::objects::{Access, CellAccess, Effects, End, Growth, History, Shape};

/// One step of a transaction, which Elle calls a micro-operation.
struct Step<'a> {
    /// The transaction that the step belongs to.
    op: &'a Paired,
    kind: StepKind,
    key: &'a Edn,
    value: &'a Edn,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StepKind {
    Read,
    Write,
    Append,
}

impl StepKind {
    fn of(word: &Edn) -> Option<StepKind> {
        match word.name()? {
            "r" | "read" => Some(StepKind::Read),
            "w" | "write" => Some(StepKind::Write),
            "append" => Some(StepKind::Append),
            _ => None,
        }
    }
}

/// Whether a value is a transaction, regardless of the event's `:f`.
pub(super) fn is_transaction(value: &Edn) -> bool {
    let is_step =
        |step: &Edn| step.list().is_some_and(|step| step.first().and_then(StepKind::of).is_some());
    value.list().is_some_and(|steps| steps.iter().any(is_step))
}

/// All transactions as one history. Registers start with `initial`, and lists always start empty.
/// An error says what is not understood.
pub(super) fn part(ops: &[Paired], initial: String) -> Result<Part, Wrong> {
    let transactions = ops.iter().map(steps).collect::<Result<Vec<_>, Wrong>>()?;
    let effects = if are_lists(&transactions)? {
        check_appends_are_unique(&transactions)?;
        let growths = transactions.iter().map(|steps| steps.iter().map(growth).collect());
        Effects::Growing(Shape::Lists, growths.collect::<Result<_, Wrong>>()?)
    } else {
        let accesses = transactions.iter().map(|steps| steps.iter().map(access).collect());
        Effects::States(initial, accesses.collect())
    };
    let shown = |op: &Paired| op.answered.as_ref().unwrap_or(&op.requested).to_string();
    let operations = ops.iter().map(|op| op.operation(shown(op))).collect();
    Ok(Part { of: String::new(), evidence: Evidence::Values(History { operations, effects }) })
}

/// Whether the transactions work on lists, and not on registers. It is an error if they mix both.
fn are_lists(transactions: &[Vec<Step<'_>>]) -> Result<bool, Wrong> {
    let of_kind = |kind| transactions.iter().flatten().filter(move |step| step.kind == kind);
    let with_collection = |kind| of_kind(kind).find(|step| step.value.is_collection());
    let has_appends = of_kind(StepKind::Append).next().is_some();
    let collection_read = with_collection(StepKind::Read);
    let Some(write) = of_kind(StepKind::Write).next() else {
        return Ok(has_appends || collection_read.is_some());
    };
    if has_appends {
        return Err(write.op.wrong("`:w` in a history of `:append`"));
    }
    if let Some(read) = collection_read
        && with_collection(StepKind::Write).is_none()
    {
        return Err(read.op.wrong("a read of a collection, although no `:w` writes a collection"));
    }
    Ok(false)
}

/// Fails if the same element may have been appended to a list twice.
fn check_appends_are_unique(transactions: &[Vec<Step<'_>>]) -> Result<(), Wrong> {
    let mut appended = BTreeSet::new();
    for Step { op, kind, key, value } in transactions.iter().flatten() {
        if *kind != StepKind::Append || op.end == End::Failed {
            continue;
        }
        if !appended.insert((key.to_string(), value.to_string())) {
            return Err(op.wrong(format!("{value} is appended to {key} twice")));
        }
    }
    Ok(())
}

/// The steps of the completion if the transaction succeeded, otherwise those of the invocation.
fn steps(op: &Paired) -> Result<Vec<Step<'_>>, Wrong> {
    if op.key.is_some() {
        return Err(op.wrong("a transaction with a `:key`"));
    }
    let requested = parse_steps(op, &op.requested)?;
    let Some(answered) = &op.answered else { return Ok(requested) };
    let answered = parse_steps(op, answered)?;
    let is_same = |(requested, answered): (&Step<'_>, &Step<'_>)| {
        (requested.kind, requested.key) == (answered.kind, answered.key)
            && (requested.kind == StepKind::Read || requested.value == answered.value)
    };
    if answered.len() != requested.len() || !requested.iter().zip(&answered).all(is_same) {
        let what = "a transaction that completes with other operations than it was invoked with";
        return Err(op.wrong(what));
    }
    Ok(answered)
}

/// Parses the steps in `value`, which is that of the invocation or the completion of `op`.
fn parse_steps<'a>(op: &'a Paired, value: &'a Edn) -> Result<Vec<Step<'a>>, Wrong> {
    let parse = |step| {
        let words = Edn::list(step).unwrap_or_default();
        match (words.first().and_then(StepKind::of), words) {
            (Some(kind), [_, key, value]) => Ok(Step { op, kind, key, value }),
            (Some(kind @ StepKind::Read), [_, key]) => Ok(Step { op, kind, key, value: &Edn::Nil }),
            _ => {
                Err(op
                    .wrong(format!("`{step}` in a transaction; supported are :r, :w and :append")))
            }
        }
    };
    let steps = value.list().ok_or_else(|| op.wrong(format!("`{value}` as a transaction")))?;
    steps.iter().map(parse).collect()
}

/// A step as an access to a list.
fn growth(step: &Step<'_>) -> Result<Growth, Wrong> {
    let key = step.key.to_string();
    Ok(match (step.kind, step.value) {
        (StepKind::Append | StepKind::Write, value) => Growth::Add(key, value.to_string()),
        (StepKind::Read, Edn::Nil) => Growth::Read(key, Vec::new()),
        (StepKind::Read, Edn::List(items)) if !is_abridged(items) => {
            Growth::Read(key, items.iter().map(Edn::to_string).collect())
        }
        (StepKind::Read, _) => {
            return Err(step.op.wrong(format!("a read of {key} that is not a whole list")));
        }
    })
}

/// A step as an access to a register.
fn access(step: &Step<'_>) -> CellAccess {
    let value = step.value.to_string();
    let access =
        if step.kind == StepKind::Read { Access::Read(value) } else { Access::Write(value) };
    CellAccess { key: step.key.to_string(), access, version: None }
}
