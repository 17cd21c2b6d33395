//! Imports Jepsen histories from `history.edn` or from Jepsen's log.
//!
//! | operations | objects |
//! |---|---|
//! | `:read`, `:write`, `:cas` | one register, or independent keys, `[key value]` |
//! | `:get`, `:put`, `:append` | strings, by `:key` |
//! | `[[:append k v] [:r k [v ...]]]`, whatever `:f` is | lists in transactions |
//! | `[[:w k v] [:r k v]]` | registers in transactions |
//! | `:add` and `:read` | one set, or independent ones |
//!
//! A `:fail` had no effect; an `:info` may have had one. Events of non-numeric processes belong to
//! the nemesis. If a client used any other operation, nothing is checked, because its effect on the
//! other operations is unknown.

mod events;
mod log;
mod registers;
mod sets;
mod transactions;

use std::collections::BTreeMap;
use std::path::Path;

use self::events::{Completion, Done, Event, Process};
use super::edn::{Edn, Reader};
use super::{ImportError, Imported, Part};
use crate::objects::{End, Operation};

/// A line number and an error message.
type Wrong = (usize, String);

/// Reads a history as EDN.
pub(super) fn import(path: &Path, text: &str) -> Result<Imported, ImportError> {
    let events = edn_events(text).and_then(imported);
    events.map_err(|(line, what)| ImportError { path: path.to_owned(), line: Some(line), what })
}

/// Reads a log; `None` if there is no event in it.
pub(super) fn import_log(path: &Path, text: &str) -> Option<Result<Imported, ImportError>> {
    let fail = |(line, what)| ImportError { path: path.to_owned(), line: Some(line), what };
    match log::events(text) {
        Ok(events) if events.is_empty() => None,
        Ok(events) => Some(imported(events).map_err(fail)),
        Err(wrong) => Some(Err(fail(wrong))),
    }
}

fn edn_events(text: &str) -> Result<Vec<Event>, Wrong> {
    let mut reader = Reader::new(text);
    let mut events = Vec::new();
    while let Some((line, event)) = reader.item().map_err(|error| (error.line, error.what))? {
        events.push(edn_event(line, &event)?);
    }
    Ok(events)
}

fn edn_event(line: usize, event: &Edn) -> Result<Event, Wrong> {
    let wrong = |what: &str| (line, what.to_owned());
    let value = event.get("value").cloned().unwrap_or(Edn::Nil);
    let is_txn = transactions::is_one(&value);
    let process = match event.get("process") {
        Some(Edn::Integer(process)) => {
            let process = u32::try_from(*process);
            Some(Process::Numbered(process.map_err(|_| wrong("expected a small `:process`"))?))
        }
        Some(_) => None,
        None if is_txn => Some(Process::Unnamed),
        None => return Err(wrong("expected an operation with `:process`")),
    };
    let function = match event.get("f") {
        _ if is_txn => "txn",
        Some(function) => function.keyword().ok_or_else(|| wrong("expected a keyword as `:f`"))?,
        None if process.is_none() => "",
        None => return Err(wrong("expected an operation with `:f`")),
    };
    let kind = match event.get("type").and_then(Edn::keyword) {
        Some(kind @ ("invoke" | "ok" | "fail" | "info")) => kind.to_owned(),
        _ => return Err(wrong("expected `:type` :invoke, :ok, :fail or :info")),
    };
    let time = event.get("time").and_then(Edn::integer);
    let time =
        time.map(u64::try_from).transpose().map_err(|_| wrong("expected a `:time` of 0 or more"));
    let (function, key) = (function.to_owned(), event.get("key").cloned());
    Ok(Event { line, process, kind, function, key, value, time: time? })
}

/// Splits the events into parts to check, or lists the unsupported operations.
fn imported(events: Vec<Event>) -> Result<Imported, Wrong> {
    let mut others: BTreeMap<String, usize> = BTreeMap::new();
    let has_sets = events.iter().any(|event| event.function == "add");
    let of_clients = events.iter().filter(|event| event.process.is_some());
    for event in of_clients {
        let what = match event.function.as_str() {
            "read" if matches!(event.value, Edn::Map(_)) => "`:read` of a map".to_owned(),
            "read" if has_sets && !matches!(event.value, Edn::Nil | Edn::List(_)) => {
                "`:read` of a value that is not a set".to_owned()
            }
            "read" | "write" | "cas" | "txn" | "add" | "get" | "put" | "append" => continue,
            other => format!("`:{other}`"),
        };
        *others.entry(what).or_default() += 1;
    }
    let ignored = others.values().sum();
    let describe = |(what, count): (&String, &usize)| {
        format!(
            "{count} events of {what}: only :read, :write, :cas, :get, :put, :append, :txn and :add \
             are understood, and these may depend on it"
        )
    };
    let not_checked = others.iter().map(describe).collect();
    let parts = if ignored > 0 { Vec::new() } else { parts(events::pair(events)?)? };
    Ok(Imported { format: "Jepsen", parts, not_checked, ignored })
}

fn parts(done: Vec<Done>) -> Result<Vec<Part>, Wrong> {
    let is = |names: &'static [&str]| move |done: &Done| names.contains(&done.function.as_str());
    let (txns, others): (Vec<Done>, Vec<Done>) = done.into_iter().partition(is(&["txn"]));
    let (texts, others): (Vec<Done>, Vec<Done>) =
        others.into_iter().partition(is(&["get", "put", "append"]));
    let mut parts = match others.iter().any(is(&["add"])) {
        true => sets::parts(&others)?,
        false => registers::parts(&others)?,
    };
    parts.extend(registers::texts(&texts)?);
    parts.extend(transactions::part(&txns)?);
    Ok(parts)
}

impl Done {
    /// Converts to an `Operation` that is displayed as `text`.
    fn operation(&self, text: String) -> Operation {
        Operation {
            process: self.process,
            text,
            place: format!("line {}", self.line),
            invoked: self.invoked,
            returned: self.returned,
            times: self.times,
            end: match self.completion {
                Completion::Ok(_) => End::Done,
                Completion::Fail => End::Failed,
                Completion::Info => End::Unknown,
            },
        }
    }

    /// The completion's value if the operation succeeded, otherwise the invocation's.
    fn value(&self) -> &Edn {
        match &self.completion {
            Completion::Ok(value) => value,
            _ => &self.asked,
        }
    }
}
