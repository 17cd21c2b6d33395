//! A member's reports to its driver: log lines, and the reason it stopped.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::panic::Location;

/// Severity of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    Debug,
    Info,
    Warn,
    Error,
    Fatal,
}

/// A line for the member's log, with etcd's message texts and field names.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LogLine {
    /// Severity.
    pub level: Level,
    /// etcd's `msg`.
    pub message: String,
    /// Fields in call order.
    pub fields: Vec<(&'static str, String)>,
    /// Where the line was made.
    pub caller: SourceLine,
}

/// A place in detcd's source. All values compare equal, so that no trace or test changes when code
/// moves.
#[derive(Clone, Copy, Eq)]
pub struct SourceLine(&'static Location<'static>);

impl PartialEq for SourceLine {
    fn eq(&self, _: &SourceLine) -> bool {
        true
    }
}

impl Hash for SourceLine {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl fmt::Debug for SourceLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

/// The last directory, the file and the line, as in etcd's `caller`.
impl fmt::Display for SourceLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.0.file();
        let start = path.rmatch_indices('/').nth(1).map_or(0, |(at, _)| at + 1);
        write!(f, "{}:{}", &path[start..], self.0.line())
    }
}

impl LogLine {
    /// A line without fields.
    #[track_caller]
    pub fn new(level: Level, message: impl Into<String>) -> LogLine {
        let caller = SourceLine(Location::caller());
        LogLine { level, message: message.into(), fields: Vec::new(), caller }
    }

    /// A line of the level `Info`, without fields.
    #[track_caller]
    pub fn info(message: impl Into<String>) -> LogLine {
        LogLine::new(Level::Info, message)
    }

    /// A line of the level `Warn`, without fields.
    #[track_caller]
    pub fn warn(message: impl Into<String>) -> LogLine {
        LogLine::new(Level::Warn, message)
    }

    /// A line of the level `Error`, without fields.
    #[track_caller]
    pub fn error(message: impl Into<String>) -> LogLine {
        LogLine::new(Level::Error, message)
    }

    /// A line of the level `Fatal`, without fields.
    #[track_caller]
    pub fn fatal(message: impl Into<String>) -> LogLine {
        LogLine::new(Level::Fatal, message)
    }

    /// Adds a field.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl ToString) -> LogLine {
        self.fields.push((name, value.to_string()));
        self
    }
}

/// Why a member stopped, with the exit code of the process.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Stop {
    /// 0 for a clean stop or a signal, 1 for a failed start or a fatal error, 2 where etcd panics.
    pub exit_code: u8,
    /// etcd's error text.
    pub reason: String,
}
