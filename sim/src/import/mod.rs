//! Histories written by others, as `detsim check` reads them.
//!
//! | what | recognised by | judged by |
//! |---|---|---|
//! | a run's record | a JSON object with `history` | all checkers |
//! | a history of ours | a JSON object with `operations` | all checkers |
//! | etcd's robustness tests | an `Input` with a `Type`, or folders | etcd's model |
//! | Porcupine's operations | JSON with `Input` | `objects`, each key alone |
//! | Jepsen's registers, texts and sets | EDN, or lines of a log | `objects`, each key alone |
//! | Elle's transactions | the same, with `[[:r k v] ...]` | `objects`, all keys together |
//!
//! Histories that record revisions are judged like those of ours; of all others nothing is known
//! but the values that were told. Every error names the file and the line.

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
    /// Where in it, from 1.
    pub line: Option<usize>,
    /// What is wrong, and what was expected.
    pub what: String,
}

impl ImportError {
    /// Nothing here tells what it is.
    fn unknown(path: &Path) -> ImportError {
        let what = "is not in a known history format: expected a detsim record, Porcupine or etcd \
                    robustness test operations in JSON, or a Jepsen or Elle history in EDN or in \
                    a log";
        ImportError { path: path.to_owned(), line: None, what: what.to_owned() }
    }
}

/// Something to check on its own.
#[derive(Debug)]
pub struct Part {
    /// What it is of: a key; empty for everything.
    pub of: String,
    /// What is known of it.
    pub evidence: Evidence,
}

/// What a file says of what happened.
#[derive(Debug)]
pub enum Evidence {
    /// Requests to etcd, with the revisions of their answers.
    Recorded {
        /// The history.
        history: Box<History>,
        /// What the raft log says, if the file has it.
        internals: Option<Box<Internals>>,
        /// Who can judge it by what it records.
        checkers: &'static [Checker],
    },
    /// What operations of another database were told.
    Told(objects::History),
}

impl Evidence {
    /// How many operations there are.
    pub fn operations(&self) -> usize {
        match self {
            Evidence::Recorded { history, .. } => history.operations.len(),
            Evidence::Told(history) => history.operations.len(),
        }
    }

    /// Whether there is anything to judge: operations that failed, or of which nobody knows how
    /// they ended, promise nothing.
    pub fn is_judged(&self) -> bool {
        match self {
            Evidence::Recorded { history, .. } => !history.operations.is_empty(),
            Evidence::Told(history) => history.operations.iter().any(|it| it.end == End::Done),
        }
    }
}

/// What a file holds.
#[derive(Debug)]
pub struct Imported {
    /// What wrote it, for the reader.
    pub format: &'static str,
    /// What to check.
    pub parts: Vec<Part>,
    /// What it holds that is not checked.
    pub not_checked: Vec<String>,
    /// How many events of clients are among that: what they did is not known, so that the rest may
    /// not be what it seems.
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

/// How a history is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    /// JSON with operations, one a line or all in an array.
    Operations,
    /// JSON with a record of ours.
    Record,
    Edn,
}

impl Format {
    /// By how a text begins, and by words that no such history lacks; `None` for all else.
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

/// A file's text. What is no text is no history.
fn text(path: &Path) -> Result<String, ImportError> {
    let fail = |error: std::io::Error| ImportError {
        path: path.to_owned(),
        line: None,
        what: error.to_string(),
    };
    let bytes = std::fs::read(path).map_err(fail)?;
    String::from_utf8(bytes).map_err(|_| ImportError::unknown(path))
}

/// What tells a record from the history alone.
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
            let record: RunRecord = serde_json::from_str(text).map_err(broken)?;
            (record.history, Some(record.internals))
        }
        Shape { operations: Some(_), .. } => (serde_json::from_str(text).map_err(broken)?, None),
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

/// An operation of another database on one key, with what it did there.
type Keyed<T> = (String, objects::Operation, Vec<T>);

/// Operations by the key that each is of, as parts to be judged alone. `effects` says what kind of
/// objects the keys name.
fn by_key<T>(operations: Vec<Keyed<T>>, effects: impl Fn(Vec<Vec<T>>) -> Effects) -> Vec<Part> {
    let mut keys: BTreeMap<String, (Vec<objects::Operation>, Vec<Vec<T>>)> = BTreeMap::new();
    for (key, operation, done) in operations {
        let (operations, all) = keys.entry(key).or_default();
        operations.push(operation);
        all.push(done);
    }
    let part = |(of, (operations, done))| {
        let effects = effects(done);
        Part { of, evidence: Evidence::Told(objects::History { operations, effects }) }
    };
    keys.into_iter().map(part).collect()
}
