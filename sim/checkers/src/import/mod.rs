//! Imports external histories for `detsim check`.
//!
//! | format | recognised by | checked by |
//! |---|---|---|
//! | a run's record | a JSON object with `history` | all checkers |
//! | a detsim history | a JSON object with `operations` | all checkers |
//! | etcd's robustness tests | an `Input` with a `Type`, or folders | etcd's model |
//! | Porcupine's operations | JSON with `Input` | `objects`, each key alone |
//! | Jepsen's registers, strings and sets | EDN, or lines of a log | `objects`, each key alone |
//! | Elle's transactions | the same, with `[[:r k v] ...]` | `objects`, all keys together |
//!
//! Histories that record revisions are checked like detsim's own; the others contain only the
//! returned values. Every error names the file and the line.

mod edn;
mod jepsen;
mod porcupine;
mod robustness;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use detsim_reports::record::{History, Internals, RunRecord};
use serde::Deserialize;
use serde::de::IgnoredAny;
use thiserror::Error;

use crate::check::Checker;
use crate::objects::{self, Effects, End};

/// A file cannot be read as a history.
#[derive(Debug, Error)]
#[error("{}{}: {what}", path.display(), line.map(|line| format!(":{line}")).unwrap_or_default())]
pub struct ImportError {
    /// Which file.
    pub path: PathBuf,
    /// The 1-based line number.
    pub line: Option<usize>,
    /// What is wrong, and what was expected.
    pub what: String,
}

impl ImportError {
    /// The error for an unrecognised format.
    fn unknown(path: &Path) -> ImportError {
        let what = "is not in a known history format: expected a detsim record, Porcupine or etcd \
                    robustness test operations in JSON, or a Jepsen or Elle history in EDN or in \
                    a log";
        ImportError { path: path.to_owned(), line: None, what: what.to_owned() }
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

/// An imported history.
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
    },
    /// Operations on another database, with the values they returned.
    Values(objects::History),
}

impl Evidence {
    /// How many operations there are.
    pub fn operations(&self) -> usize {
        match self {
            Evidence::Recorded { history, .. } => history.operations.len(),
            Evidence::Values(history) => history.operations.len(),
        }
    }

    /// Whether there is anything to check: failed and indeterminate operations guarantee nothing.
    pub fn is_judged(&self) -> bool {
        match self {
            Evidence::Recorded { history, .. } => !history.operations.is_empty(),
            Evidence::Values(history) => history.operations.iter().any(|it| it.end == End::Done),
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
    /// Descriptions of the content that is not checked.
    pub not_checked: Vec<String>,
    /// The number of unsupported client events. Their effects are unknown, so a verdict on the
    /// other events would be unreliable.
    pub ignored: usize,
}

/// Reads a history from a file, or a report from a folder.
pub fn read(path: &Path) -> Result<Imported, ImportError> {
    if path.is_dir() {
        return robustness::folder(path);
    }
    let text = text(path)?;
    match Format::of(text.trim_start()) {
        Some(Format::Operations) => porcupine::import(path, &text),
        Some(Format::Record) => ours(path, &text),
        Some(Format::Edn) => jepsen::import(path, &text),
        None => jepsen::import_log(path, &text).unwrap_or_else(|| Err(ImportError::unknown(path))),
    }
}

/// The file format of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    /// JSON operations, one per line or in an array.
    Operations,
    /// A detsim record in JSON.
    Record,
    Edn,
}

impl Format {
    /// Detects the format from the first characters and from required field names.
    fn of(text: &str) -> Option<Format> {
        let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
        if is_json(text) {
            let operations = has(&["\"Input\"", "\"input\""]).then_some(Format::Operations);
            let record = || has(&["\"history\"", "\"operations\""]).then_some(Format::Record);
            return operations.or_else(record);
        }
        let is_edn = text.starts_with(['{', '[', '(', '#', ';']);
        let is_history = has(&[":type", ":process"]) || matches!(text.trim_end(), "[]" | "()");
        (is_edn && is_history).then_some(Format::Edn)
    }
}

/// Whether a text is a JSON object or an array of them, and not a vector of EDN's maps.
fn is_json(text: &str) -> bool {
    let inner = text.strip_prefix('[').map_or(text, str::trim_start);
    let first = inner.strip_prefix('{').map(str::trim_start);
    first.is_some_and(|first| first.starts_with('"'))
}

/// Reads a file. Invalid UTF-8 is reported as an unknown format.
fn text(path: &Path) -> Result<String, ImportError> {
    let fail = |error: std::io::Error| ImportError {
        path: path.to_owned(),
        line: None,
        what: error.to_string(),
    };
    let bytes = std::fs::read(path).map_err(fail)?;
    String::from_utf8(bytes).map_err(|_| ImportError::unknown(path))
}

/// The fields that distinguish a run record from a bare history.
#[derive(Deserialize)]
struct Shape {
    history: Option<IgnoredAny>,
    operations: Option<IgnoredAny>,
}

fn ours(path: &Path, text: &str) -> Result<Imported, ImportError> {
    // The error names line and column.
    let broken = |error: serde_json::Error| ImportError {
        path: path.to_owned(),
        line: None,
        what: error.to_string(),
    };
    let (history, internals) = match serde_json::from_str(text).map_err(broken)? {
        Shape { history: Some(_), .. } => {
            let record = RunRecord::from_json(text).map_err(broken)?;
            (record.history, Some(record.internals))
        }
        Shape { operations: Some(_), .. } => (History::from_json(text).map_err(broken)?, None),
        Shape { .. } => return Err(ImportError::unknown(path)),
    };
    // A world without internals records empty ones.
    let internals = internals.filter(|internals| !internals.committed.is_empty()).map(Box::new);
    let evidence =
        Evidence::Recorded { history: Box::new(history), internals, checkers: Checker::ALL };
    Ok(Imported {
        format: "detsim",
        parts: vec![Part { of: String::new(), evidence }],
        not_checked: Vec::new(),
        ignored: 0,
    })
}

/// An operation of another database: its key, the operation, and its accesses.
type Keyed<T> = (String, objects::Operation, Vec<T>);

/// Groups operations by key into independently checked parts. `effects` determines the object type.
fn by_key<T>(operations: Vec<Keyed<T>>, effects: impl Fn(Vec<Vec<T>>) -> Effects) -> Vec<Part> {
    let mut keys: BTreeMap<String, (Vec<objects::Operation>, Vec<Vec<T>>)> = BTreeMap::new();
    for (key, operation, done) in operations {
        let (operations, all) = keys.entry(key).or_default();
        operations.push(operation);
        all.push(done);
    }
    let part = |(of, (operations, done))| {
        let effects = effects(done);
        Part { of, evidence: Evidence::Values(objects::History { operations, effects }) }
    };
    keys.into_iter().map(part).collect()
}
