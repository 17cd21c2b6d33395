//! Imports external histories for `detsim check`.
//!
//! | format | recognised by | checked by |
//! |---|---|---|
//! | a run's record | a JSON object with `history` | all checkers |
//! | a detsim history | a JSON object with `operations` | all checkers |
//! | etcd's robustness tests | an `Input` with a `Type`, or directories | etcd's model |
//! | Porcupine's operations | JSON with `Input` | `objects`, each key alone |
//! | Jepsen's registers, strings and sets | EDN, JSON, or a log | `objects`, each key alone |
//! | Elle's transactions | the same, with `[[:r k v] ...]` | `objects`, all keys together |
//!
//! Histories that record revisions are checked like detsim's own; the others contain only the
//! returned values. A malformed file is an error that names the line. A well-formed one with
//! anything whose meaning is unknown is not checked at all, since any verdict could be wrong.

mod conventions;
mod edn;
mod jepsen;
mod json;
mod porcupine;
mod robustness;
#[cfg(test)]
mod tests;
mod unsupported;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use detsim_judge::check::Checker;
use detsim_outcomes::formats::Json;
use detsim_record::text;
use detsim_record::{History, Internals, Outcome, RunRecord, Verdict};
use serde::Deserialize;
use serde::de::IgnoredAny;
use thiserror::Error;

pub use self::conventions::{Convention, Dissent, dissent};
use crate::objects::{self, Effects, End};

/// A file cannot be read as a history.
#[derive(Debug, Error)]
#[error("{}{}: {what}", path.display(), line.map(|line| format!(":{line}")).unwrap_or_default())]
pub struct ImportError {
    /// The file that cannot be read.
    pub path: PathBuf,
    /// The 1-based line number.
    pub line: Option<usize>,
    /// What is wrong, and what was expected.
    pub what: String,
}

impl ImportError {
    fn new(path: &Path, line: Option<usize>, what: impl ToString) -> ImportError {
        ImportError { path: path.to_owned(), line, what: what.to_string() }
    }

    /// The error for an unrecognised format.
    fn unknown(path: &Path) -> ImportError {
        let what = "is not in a known history format: expected a detsim record, Porcupine or etcd \
                    robustness test operations in JSON, or a Jepsen or Elle history in EDN, in \
                    JSON or in a log";
        ImportError::new(path, None, what)
    }
}

/// Something that is malformed or not understood in a text.
#[derive(Debug)]
struct Wrong {
    /// The 1-based line number.
    line: usize,
    what: String,
}

impl Wrong {
    /// The error for the file that has the text.
    fn in_file(self, path: &Path) -> ImportError {
        ImportError::new(path, Some(self.line), self.what)
    }
}

/// What the user knows about a history that its file does not say.
#[derive(Clone, Debug, Default)]
pub struct Assumptions {
    /// Names of unknown fields that change no operation's meaning.
    pub ignored_fields: Vec<String>,
    /// The initial value of registers and strings, as the history would write it.
    pub initial: Option<String>,
}

impl Assumptions {
    /// The initial value that the user has given, or else the format's `usual` value.
    fn initial_or(&self, usual: &str) -> String {
        self.initial.as_deref().unwrap_or(usual).to_owned()
    }
}

/// A part of a history that is checked independently.
#[derive(Debug)]
pub struct Part {
    /// The part's key; empty if the part is the whole history.
    pub of: String,
    /// The part's history.
    pub evidence: Evidence,
}

/// An imported history, in the form that its checkers need.
#[derive(Debug)]
pub enum Evidence {
    /// Requests to etcd, with the revisions of their answers.
    Recorded {
        /// The history.
        history: Box<History>,
        /// The raft log, if the file has it.
        internals: Option<Box<Internals>>,
        /// The checkers for which the history records enough.
        checkers: &'static [Checker],
        /// The location of each operation in the files. Empty if the files number their operations.
        locations: Vec<String>,
    },
    /// The whole record of a run, which is checked with the settings of that run.
    Run(Box<RunRecord>),
    /// Operations on another database, with the values they returned.
    Values(objects::History),
}

impl Evidence {
    /// How many operations there are.
    pub fn operations(&self) -> usize {
        match self {
            Evidence::Recorded { history, .. } => history.operations.len(),
            Evidence::Run(run) => run.history.operations.len(),
            Evidence::Values(history) => history.operations.len(),
        }
    }

    /// Whether there is anything to check. An indeterminate operation guarantees nothing, and
    /// neither does a failed operation on another database. A request that etcd has refused does
    /// count, because the checkers compare refusals with etcd's model too.
    pub fn is_checkable(&self) -> bool {
        match self {
            Evidence::Recorded { history, .. } => {
                let is_known = |outcome: &Outcome| !matches!(outcome, Outcome::Unknown(_));
                history.operations.iter().filter_map(|op| op.outcome.as_ref()).any(is_known)
            }
            Evidence::Run(run) => !run.is_vacuous && run.verdict != Verdict::Skipped,
            Evidence::Values(history) => history.operations.iter().any(|op| op.end == End::Done),
        }
    }
}

/// The result of importing a file.
#[derive(Debug)]
pub struct Imported {
    /// The display name of the tool that wrote the file.
    pub format: &'static str,
    /// What to check.
    pub parts: Vec<Part>,
    /// Descriptions of the content whose meaning is unknown. If there is any, there are no parts.
    pub not_understood: Vec<String>,
    /// The other ways in which this history may have been meant.
    pub conventions: Vec<Convention>,
}

impl Imported {
    fn of(format: &'static str, parts: Vec<Part>) -> Imported {
        Imported { parts, ..Imported::not_understood(format, Vec::new()) }
    }

    /// A history that is checked in one piece.
    fn whole(format: &'static str, evidence: Evidence) -> Imported {
        Imported::of(format, vec![Part { of: String::new(), evidence }])
    }

    fn not_understood(format: &'static str, not_understood: Vec<String>) -> Imported {
        Imported { format, parts: Vec::new(), not_understood, conventions: Vec::new() }
    }
}

/// Reads a history from a file, or a report from a directory.
///
/// # Errors
///
/// If the file cannot be read, is in no known format, or is malformed.
pub fn read(path: &Path, assumptions: &Assumptions) -> Result<Imported, ImportError> {
    if path.is_dir() {
        return robustness::directory(path, assumptions);
    }
    parse(path, &read_text(path)?, assumptions)
}

/// Imports the content of a file.
fn parse(path: &Path, text: &str, assumptions: &Assumptions) -> Result<Imported, ImportError> {
    match Format::of(text.trim_start()) {
        Some(Format::Operations) => {
            let records = json::records(path, text)?;
            if records.first().is_some_and(robustness::is_operation) {
                return robustness::file(path, records, assumptions);
            }
            porcupine::import(path, &records, assumptions)
        }
        Some(Format::Record) => import_own(path, text),
        Some(Format::Events) => jepsen::import_json(path, text, assumptions),
        Some(Format::Edn) => jepsen::import_edn(path, text, assumptions),
        None => jepsen::import_log(path, text, assumptions),
    }
}

/// The file format of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    /// Porcupine's operations in JSON.
    Operations,
    /// A detsim record in JSON.
    Record,
    /// Jepsen's events in JSON.
    Events,
    /// Jepsen's events in EDN.
    Edn,
}

impl Format {
    /// Detects the format from the first characters and from required field names. The text is not
    /// parsed, so that a broken file gets the error of its own format. A nested field with such a
    /// name can therefore select the wrong reader, which then refuses the file. `None` leaves only
    /// Jepsen's log, which is recognised by reading it.
    fn of(text: &str) -> Option<Format> {
        if is_json(text) {
            let signs: [(&[&str], Format); 3] = [
                (&["\"Input\"", "\"input\""], Format::Operations),
                (&["\"history\"", "\"operations\""], Format::Record),
                (&["\"process\""], Format::Events),
            ];
            let has_any = |names: &[&str]| names.iter().any(|name| has_field(text, name));
            return signs.into_iter().find(|(names, _)| has_any(names)).map(|(_, format)| format);
        }
        let is_edn = text.starts_with(['{', '[', '(', '#', ';']);
        let is_empty = text.chars().all(|letter| letter.is_whitespace() || "[]()".contains(letter));
        let is_history = text.contains(":type") || text.contains(":process") || is_empty;
        (is_edn && is_history).then_some(Format::Edn)
    }
}

/// Whether a quoted string occurs in a JSON text as the name of a field, and not only as a value.
/// The text may be cut off right after the name.
fn has_field(json: &str, quoted: &str) -> bool {
    json.split(quoted)
        .skip(1)
        .map(str::trim_start)
        .any(|rest| rest.is_empty() || rest.starts_with(':'))
}

/// Whether a text is a JSON object or an array of them, and not a vector of EDN's maps.
fn is_json(text: &str) -> bool {
    let inner = text.strip_prefix('[').map_or(text, str::trim_start);
    let first = inner.strip_prefix('{').map(str::trim_start);
    first.is_some_and(|first| first.starts_with('"'))
}

fn read_text(path: &Path) -> Result<String, ImportError> {
    let read = text::read(path, text::bytes_max::unless_recorded(path, text::bytes_max::HISTORY));
    read.map_err(|error| ImportError::new(path, None, error))
}

/// The fields that distinguish a run record from a bare history.
#[derive(Deserialize)]
struct TopLevel {
    history: Option<IgnoredAny>,
    operations: Option<IgnoredAny>,
}

/// Imports a record or a history that detsim has written.
fn import_own(path: &Path, text: &str) -> Result<Imported, ImportError> {
    // The error names line and column.
    let broken = |error: serde_json::Error| ImportError::new(path, None, error);
    let (history, internals) = match serde_json::from_str(text).map_err(broken)? {
        TopLevel { history: Some(_), .. } => {
            let record = RunRecord::from_json(text).map_err(broken)?;
            // Older records, and the records of imported histories, have no scenario settings. Only
            // their histories are checked.
            if !record.policy.checkers.is_empty() || record.execution != Default::default() {
                let evidence = Evidence::Run(Box::new(record));
                return Ok(Imported::whole("detsim", evidence));
            }
            (record.observed.history, Some(record.observed.internals))
        }
        TopLevel { operations: Some(_), .. } => {
            (detsim_outcomes::formats::read_history(text).map_err(broken)?, None)
        }
        TopLevel { .. } => return Err(ImportError::unknown(path)),
    };
    // A world without internals records empty ones.
    let internals = internals.filter(|internals| !internals.committed.is_empty()).map(Box::new);
    let history = Box::new(history);
    let checkers = Checker::ALL;
    let evidence = Evidence::Recorded { history, internals, checkers, locations: Vec::new() };
    Ok(Imported::whole("detsim", evidence))
}

/// An operation of another database, with its access to one key.
struct KeyedAccess<T> {
    key: String,
    operation: objects::Operation,
    access: T,
}

/// Groups operations by key into independently checked parts. `effects` determines the object type.
fn by_key<T>(
    operations: Vec<KeyedAccess<T>>,
    effects: impl Fn(Vec<Vec<T>>) -> Effects,
) -> Vec<Part> {
    let mut keys: BTreeMap<String, (Vec<objects::Operation>, Vec<Vec<T>>)> = BTreeMap::new();
    for KeyedAccess { key, operation, access } in operations {
        let (operations, accesses) = keys.entry(key).or_default();
        operations.push(operation);
        accesses.push(vec![access]);
    }
    let part = |(of, (operations, accesses))| {
        let effects = effects(accesses);
        Part { of, evidence: Evidence::Values(objects::History { operations, effects }) }
    };
    keys.into_iter().map(part).collect()
}
