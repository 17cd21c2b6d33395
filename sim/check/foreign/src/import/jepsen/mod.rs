//! Imports Jepsen histories from `history.edn`, from the same events in JSON, or from Jepsen's log.
//!
//! | operations | objects |
//! |---|---|
//! | `:read`, `:write`, `:cas` | registers |
//! | `:get`, `:put`, `:append` | strings |
//! | `:add` and `:read` | sets |
//! | `[[:append k v] [:r k [v ...]]]`, whatever `:f` is | lists in transactions |
//! | `[[:w k v] [:r k v]]` | registers in transactions |
//!
//! A history has one of these kinds. A `:fail` had no effect; an `:info` may have had one, as may
//! an invocation that never completes. Events of the nemesis are skipped.

mod events;
mod keys;
mod log;
mod maps;
mod registers;
mod sets;
mod transactions;

use std::collections::BTreeSet;
use std::path::Path;

use self::events::{Event, EventType, Paired};
use super::edn::{Edn, Reader};
use super::unsupported::Unsupported;
use super::{Assumptions, Convention, ImportError, Imported, Part, Wrong, json};

const FORMAT: &str = "Jepsen";

/// The values of `:f` that are understood.
const FUNCTIONS: [&str; 8] = ["read", "write", "cas", "get", "put", "append", "add", "txn"];

/// The initial value of a register.
const EMPTY: &str = "nil";

/// Reads a history in EDN.
pub(super) fn import_edn(
    path: &Path,
    text: &str,
    assumptions: &Assumptions,
) -> Result<Imported, ImportError> {
    let mut reader = Reader::new(text);
    let items = std::iter::from_fn(|| reader.next_item().transpose());
    of_maps(items, assumptions).map_err(|wrong| wrong.in_file(path))
}

/// Reads a history in JSON.
pub(super) fn import_json(
    path: &Path,
    text: &str,
    assumptions: &Assumptions,
) -> Result<Imported, ImportError> {
    let records = json::records(path, text)?;
    let items = records.iter().map(|record| Ok((record.line, Edn::from(&record.value))));
    of_maps(items, assumptions).map_err(|wrong| wrong.in_file(path))
}

/// Reads a history from Jepsen's log. A text without events is reported as an unknown format.
pub(super) fn import_log(
    path: &Path,
    text: &str,
    assumptions: &Assumptions,
) -> Result<Imported, ImportError> {
    let events = log::events(text).map_err(|wrong| wrong.in_file(path))?;
    if events.is_empty() {
        return Err(ImportError::unknown(path));
    }
    of_events(events, Unsupported::new(assumptions), assumptions)
        .map_err(|wrong| wrong.in_file(path))
}

/// Reads a history from its events, each of which is a map with its line number.
fn of_maps(
    maps: impl Iterator<Item = Result<(usize, Edn), Wrong>>,
    assumptions: &Assumptions,
) -> Result<Imported, Wrong> {
    let mut unsupported = Unsupported::new(assumptions);
    let mut events = Vec::new();
    for map in maps {
        let (line, map) = map?;
        let event = maps::event(line, &map, &mut unsupported);
        events.extend(event.map_err(|what| Wrong { line, what: what.into() })?);
    }
    of_events(events, unsupported, assumptions)
}

/// Splits the clients' events into parts to check. An error means that the history is malformed.
/// What is only not understood is listed in the result.
fn of_events(
    events: Vec<Event>,
    mut unsupported: Unsupported<'_>,
    assumptions: &Assumptions,
) -> Result<Imported, Wrong> {
    let has_invocations = events.iter().any(|event| event.kind == EventType::Invoke);
    // An unsupported operation is noted once: at its invocation, or at its completion if the file
    // has no invocations.
    let beginnings =
        events.iter().filter(|event| event.kind == EventType::Invoke || !has_invocations);
    for event in beginnings.filter(|event| !FUNCTIONS.contains(&event.function())) {
        let supported = FUNCTIONS.join(", :");
        let what = format!("the function `:{}`; supported are :{supported}", event.function());
        unsupported.note(what, &format!("line {}", event.line));
    }
    if let Some(undecided) = unsupported.undecided(FORMAT) {
        return Ok(undecided);
    }
    let times: Option<Vec<u64>> = events.iter().map(|event| event.time).collect();
    let ops = events::pair(events, has_invocations)?;
    let (parts, mut conventions) = match parts(&ops, assumptions) {
        Ok(understood) => understood,
        Err(Wrong { line, what }) => {
            return Ok(Imported::not_understood(FORMAT, vec![format!("line {line}: {what}")]));
        }
    };
    if !has_invocations {
        conventions.push(Convention::Unordered);
    } else if times.is_some_and(|times| !times.is_sorted()) {
        conventions.push(Convention::OrderedByTime);
    }
    Ok(Imported { conventions, ..Imported::of(FORMAT, parts) })
}

/// Chooses the model by the functions that occur. An error says what is not understood.
fn parts(ops: &[Paired], assumptions: &Assumptions) -> Result<(Vec<Part>, Vec<Convention>), Wrong> {
    let functions: BTreeSet<&str> = ops.iter().map(|op| op.function.as_str()).collect();
    let are_among = |names: &[&str]| functions.iter().all(|function| names.contains(function));
    let initial = assumptions.initial_or(EMPTY);
    // A history does not record its initial value, and tests often start Jepsen's checker with 0 or
    // the empty string instead of nil. So those are alternatives, unless the user named the value.
    let with_zeros = |other: Convention| match assumptions.initial {
        Some(_) => vec![other],
        None => vec![Convention::Initially("0"), Convention::Initially("\"\""), other],
    };
    if ops.is_empty() {
        Ok((Vec::new(), Vec::new()))
    } else if are_among(&["txn"]) {
        Ok((vec![transactions::part(ops, initial)?], with_zeros(Convention::Serializable)))
    } else if are_among(&["add", "read"]) && functions.contains("add") {
        Ok((sets::parts(ops)?, vec![Convention::FinalRead]))
    } else if are_among(&["get", "put", "append"]) && registers::are_strings(ops) {
        Ok((registers::strings(ops, &assumptions.initial_or(""))?, Vec::new()))
    } else if are_among(&["read", "write", "cas", "get", "put"]) {
        Ok((registers::parts(ops, &initial)?, with_zeros(Convention::NilMatchesAnything)))
    } else {
        let functions = Vec::from_iter(functions).join(", :");
        Err(ops[0].wrong(format!("no supported model has all of the functions :{functions}")))
    }
}
