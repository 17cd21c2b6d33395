//! Transactions of Elle's workloads: on lists (`[:append k v]`, `[:r k vs]`) or on registers (`[:w
//! k v]`, `[:r k v]`).
//!
//! They are checked together for strict serializability: some order must explain every read and
//! respect real time. No element may be appended twice, since a read of it would be ambiguous.

use std::collections::BTreeSet;

use super::super::Evidence;
use super::super::edn::Edn;
use super::{Completion, Done, Part, Wrong};
use crate::objects::{Access, CellAccess, Effects, Growth, History, Shape};

/// The initial value of a register.
const EMPTY: &str = "nil";

/// One operation of a transaction.
struct Step<'a> {
    kind: Kind,
    key: &'a Edn,
    value: &'a Edn,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    Write,
    Append,
}

impl Kind {
    fn of(word: &Edn) -> Option<Kind> {
        match word.keyword()? {
            "r" | "read" => Some(Kind::Read),
            "w" | "write" => Some(Kind::Write),
            "append" => Some(Kind::Append),
            _ => None,
        }
    }
}

/// Whether a value is a transaction, regardless of the event's `:f`.
pub(super) fn is_one(value: &Edn) -> bool {
    let is_step =
        |step: &Edn| step.list().is_some_and(|step| step.first().and_then(Kind::of).is_some());
    value.list().is_some_and(|steps| !steps.is_empty() && steps.iter().all(is_step))
}

/// All transactions as one history; nothing when there are none.
pub(super) fn part(done: &[Done]) -> Result<Option<Part>, Wrong> {
    if done.is_empty() {
        return Ok(None);
    }
    let mut elements = BTreeSet::new();
    let (mut appends, mut writes) = (0, 0);
    let mut all = Vec::with_capacity(done.len());
    for done in done {
        let steps = steps(done)?;
        for step in &steps {
            appends += usize::from(step.kind == Kind::Append);
            writes += usize::from(step.kind == Kind::Write);
            if step.kind == Kind::Append
                && !matches!(done.completion, Completion::Fail)
                && !elements.insert((step.key.to_string(), step.value.to_string()))
            {
                let what = format!("{} is appended to {} twice", step.value, step.key);
                return Err((done.line, what));
            }
        }
        all.push(steps);
    }
    if appends > 0 && writes > 0 {
        let what = "expected transactions of lists, or of registers, found `:append` and `:w`";
        return Err((done[0].line, what.to_owned()));
    }
    let lines = done.iter().zip(&all);
    let effects = match writes {
        // In a read-only history, list values identify the list workload.
        0 if appends > 0 || shows_lists(&all) => {
            let growths =
                lines.map(|(done, steps)| steps.iter().map(|step| growth(done, step)).collect());
            Effects::Growing(Shape::Lists, growths.collect::<Result<_, Wrong>>()?)
        }
        _ => Effects::States(
            EMPTY.to_owned(),
            all.iter().map(|it| it.iter().map(touch).collect()).collect(),
        ),
    };
    let operations = done.iter().map(|done| done.operation(done.value().to_string())).collect();
    let evidence = Evidence::Values(History { operations, effects });
    Ok(Some(Part { of: String::new(), evidence }))
}

fn shows_lists(all: &[Vec<Step<'_>>]) -> bool {
    all.iter().flatten().any(|step| step.value.list().is_some())
}

/// The steps of the completion if the transaction succeeded, otherwise those of the invocation.
fn steps(done: &Done) -> Result<Vec<Step<'_>>, Wrong> {
    let wrong = |what: String| (done.line, what);
    let asked = read(&done.asked).map_err(wrong)?;
    let Completion::Ok(recorded) = &done.completion else { return Ok(asked) };
    let recorded = read(recorded).map_err(wrong)?;
    let is_same = |(asked, recorded): (&Step<'_>, &Step<'_>)| {
        (asked.kind, asked.key) == (recorded.kind, recorded.key)
    };
    if recorded.len() != asked.len() || !asked.iter().zip(&recorded).all(is_same) {
        let what = "a transaction is answered with other operations than it had";
        return Err(wrong(what.to_owned()));
    }
    Ok(recorded)
}

fn read(value: &Edn) -> Result<Vec<Step<'_>>, String> {
    let step = |step| {
        let (kind, key, value) = match Edn::list(step) {
            Some([kind, key, value]) => (kind, key, value),
            Some([kind, key]) if Kind::of(kind) == Some(Kind::Read) => (kind, key, &Edn::Nil),
            _ => return Err(format!("expected `[:r key value]` or similar, found `{step}`")),
        };
        let kind =
            Kind::of(kind).ok_or_else(|| format!("expected :r, :w or :append, found `{kind}`"))?;
        Ok(Step { kind, key, value })
    };
    let steps = value.list().ok_or_else(|| format!("expected a transaction, found `{value}`"));
    steps.and_then(|steps| steps.iter().map(step).collect())
}

fn growth(done: &Done, step: &Step<'_>) -> Result<Growth, Wrong> {
    let (key, value) = (step.key.to_string(), step.value);
    Ok(match (step.kind, value) {
        (Kind::Append | Kind::Write, value) => Growth::Add(key, value.to_string()),
        (Kind::Read, Edn::Nil) => Growth::Read(key, Vec::new()),
        (Kind::Read, Edn::List(items)) => {
            Growth::Read(key, items.iter().map(Edn::to_string).collect())
        }
        (Kind::Read, value) => {
            return Err((done.line, format!("expected a list, found `{value}`")));
        }
    })
}

fn touch(step: &Step<'_>) -> CellAccess {
    let value = step.value.to_string();
    let access = if step.kind == Kind::Read { Access::Read(value) } else { Access::Write(value) };
    CellAccess { key: step.key.to_string(), access, version: None }
}
