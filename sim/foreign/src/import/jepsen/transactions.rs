//! Transactions of Elle's workloads: on lists (`[:append k v]`, `[:r k vs]`) or on registers (`[:w
//! k v]`, `[:r k v]`).
//!
//! They are checked together for strict serializability: some order must explain every read and
//! respect real time. An element that is appended twice would make its reads ambiguous.

use std::collections::BTreeSet;

use super::super::Evidence;
use super::super::edn::Edn;
use super::sets::is_abridged;
use super::{Done, Part, Wrong};
use crate::objects::{Access, CellAccess, Effects, End, Growth, History, Shape};

/// One operation of a transaction.
struct Step<'a> {
    kind: MicroOpKind,
    key: &'a Edn,
    value: &'a Edn,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MicroOpKind {
    Read,
    Write,
    Append,
}

impl MicroOpKind {
    fn of(word: &Edn) -> Option<MicroOpKind> {
        match word.name()? {
            "r" | "read" => Some(MicroOpKind::Read),
            "w" | "write" => Some(MicroOpKind::Write),
            "append" => Some(MicroOpKind::Append),
            _ => None,
        }
    }
}

/// Whether a value is a transaction, regardless of the event's `:f`.
pub(super) fn is_one(value: &Edn) -> bool {
    let is_step = |step: &Edn| {
        step.list().is_some_and(|step| step.first().and_then(MicroOpKind::of).is_some())
    };
    value.list().is_some_and(|steps| steps.iter().any(is_step))
}

/// All transactions as one history. An error says what is not understood.
pub(super) fn part(done: &[Done], initial: String) -> Result<Part, Wrong> {
    let all = done.iter().map(steps).collect::<Result<Vec<_>, Wrong>>()?;
    let each =
        || done.iter().zip(&all).flat_map(|(done, steps)| steps.iter().map(move |it| (done, it)));
    let of_kind = |kind: MicroOpKind| each().filter(move |(_, step)| step.kind == kind);
    let mut elements = BTreeSet::new();
    for (done, step) in of_kind(MicroOpKind::Append).filter(|(done, _)| done.end != End::Failed) {
        if !elements.insert((step.key.to_string(), step.value.to_string())) {
            return Err(done.wrong(format!("{} is appended to {} twice", step.value, step.key)));
        }
    }
    let collection = |kind: MicroOpKind| of_kind(kind).find(|(_, step)| step.value.is_collection());
    let are_lists = match (of_kind(MicroOpKind::Append).next(), of_kind(MicroOpKind::Write).next())
    {
        (Some(_), Some((done, _))) => {
            return Err(done.wrong("`:w` in a history of `:append`"));
        }
        (Some(_), None) => true,
        (None, None) => collection(MicroOpKind::Read).is_some(),
        (None, Some(_)) => false,
    };
    let effects = if are_lists {
        let growths = done.iter().zip(&all);
        let growths =
            growths.map(|(done, steps)| steps.iter().map(|it| growth(done, it)).collect());
        Effects::Growing(Shape::Lists, growths.collect::<Result<_, Wrong>>()?)
    } else if let Some((done, _)) = collection(MicroOpKind::Read)
        && collection(MicroOpKind::Write).is_none()
    {
        return Err(done.wrong("a read of a collection, although no `:w` writes a collection"));
    } else {
        Effects::States(initial, all.iter().map(|it| it.iter().map(access).collect()).collect())
    };
    let shown = |done: &Done| done.answered.as_ref().unwrap_or(&done.requested).to_string();
    let operations = done.iter().map(|done| done.operation(shown(done))).collect();
    Ok(Part { of: String::new(), evidence: Evidence::Values(History { operations, effects }) })
}

/// The steps of the completion if the transaction succeeded, otherwise those of the invocation.
fn steps(done: &Done) -> Result<Vec<Step<'_>>, Wrong> {
    let wrong = |what: String| done.wrong(what);
    if done.key.is_some() {
        return Err(done.wrong("a transaction with a `:key`"));
    }
    let requested = parse_steps(&done.requested).map_err(wrong)?;
    let Some(answered) = &done.answered else { return Ok(requested) };
    let answered = parse_steps(answered).map_err(wrong)?;
    let is_same = |(requested, answered): (&Step<'_>, &Step<'_>)| {
        (requested.kind, requested.key) == (answered.kind, answered.key)
            && (requested.kind == MicroOpKind::Read || requested.value == answered.value)
    };
    if answered.len() != requested.len() || !requested.iter().zip(&answered).all(is_same) {
        let what = "a transaction that completes with other operations than it was invoked with";
        return Err(done.wrong(what));
    }
    Ok(answered)
}

/// Parses the steps of a transaction. An error says what is not understood.
fn parse_steps(value: &Edn) -> Result<Vec<Step<'_>>, String> {
    let step = |step| {
        let parts = Edn::list(step).unwrap_or_default();
        match (parts.first().and_then(MicroOpKind::of), parts) {
            (Some(kind), [_, key, value]) => Ok(Step { kind, key, value }),
            (Some(kind @ MicroOpKind::Read), [_, key]) => Ok(Step { kind, key, value: &Edn::Nil }),
            _ => Err(format!("`{step}` in a transaction; supported are :r, :w and :append")),
        }
    };
    let steps = value.list().ok_or_else(|| format!("`{value}` as a transaction"))?;
    steps.iter().map(step).collect()
}

/// A step as an access to a list.
fn growth(done: &Done, step: &Step<'_>) -> Result<Growth, Wrong> {
    let key = step.key.to_string();
    let value = step.value;
    Ok(match (step.kind, value) {
        (MicroOpKind::Append | MicroOpKind::Write, value) => Growth::Add(key, value.to_string()),
        (MicroOpKind::Read, Edn::Nil) => Growth::Read(key, Vec::new()),
        (MicroOpKind::Read, Edn::List(items)) if !is_abridged(items) => {
            Growth::Read(key, items.iter().map(Edn::to_string).collect())
        }
        (MicroOpKind::Read, _) => {
            return Err(done.wrong(format!("a read of {key} that is not a whole list")));
        }
    })
}

/// A step as an access to a register.
fn access(step: &Step<'_>) -> CellAccess {
    let value = step.value.to_string();
    let access =
        if step.kind == MicroOpKind::Read { Access::Read(value) } else { Access::Write(value) };
    CellAccess { key: step.key.to_string(), access, version: None }
}
