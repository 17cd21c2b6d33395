//! Fatal errors of a member's database and snapshots, with etcd's log messages for them.

use std::io;

use thiserror::Error;

use super::engine::DatabaseError;
use crate::config::CompatVersion;
use crate::report::LogLine;
use crate::storage::damage;
use crate::storage::disk::go_error_text;
use crate::storage::schema::SchemaError;
use crate::storage::snap::{V2DataError, V2StoreError};
use crate::storage::wal::WalError;

/// etcd's log message when startup fails.
pub(super) const START_FAILED: &str = "discovery failed";
/// etcd's log message when its database is unreadable.
pub(super) const OPEN_FAILED: &str = "failed to open database";
/// etcd's log message when a read transaction fails.
pub(super) const READ_FAILED: &str = "failed to begin tx";
/// etcd's log message when a write transaction fails.
pub(super) const COMMIT_FAILED: &str = "failed to commit tx";

/// The cause of a failure. `Display` gives the `error` field of etcd's log line.
#[derive(Debug, Error)]
pub enum Cause {
    /// A WAL error.
    #[error(transparent)]
    Log(#[from] WalError),
    /// A database file error.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// A database row cannot be decoded.
    #[error(transparent)]
    Schema(#[from] SchemaError),
    /// A raft snapshot's v2 store cannot be decoded.
    #[error(transparent)]
    V2Store(#[from] V2StoreError),
    /// There is data of the v2 API.
    #[error(transparent)]
    V2Data(#[from] V2DataError),
    /// An I/O error in the snapshot directory.
    #[error("{operation} {path}: {}", go_error_text(source))]
    Io {
        /// The system call's name.
        operation: &'static str,
        /// The file or directory.
        path: String,
        /// The underlying error.
        source: io::Error,
    },
    /// A required `.snap.db` file is missing.
    #[error("failed to find database snapshot file (snap: snapshot file doesn't exist)")]
    NoSnapshotDatabase {
        /// The snapshot's index.
        index: u64,
    },
    /// The database is older than the snapshot that the log starts from.
    #[error(
        "database file ({path} index {consistent}) does not match with snapshot (index {snapshot})"
    )]
    Mismatch {
        /// The database's file.
        path: String,
        /// The database's consistent index.
        consistent: u64,
        /// The snapshot's index.
        snapshot: u64,
    },
    /// The database's consistent index is beyond the end of the log. New entries at the lost
    /// indexes would be skipped as already applied.
    #[error(
        "database file ({path} index {consistent}) is out of range [lastIndex({last})]. Was the \
         raft log corrupted, truncated, or lost?"
    )]
    Ahead {
        /// The database's file.
        path: String,
        /// The database's consistent index.
        consistent: u64,
        /// The log's last index.
        last: u64,
    },
    /// The log and a snapshot exist, but the database is missing.
    #[error("database file ({path}) of the backend is missing")]
    Missing {
        /// The database's file.
        path: String,
    },
}

impl Cause {
    /// Whether the member's files are damaged or incomplete.
    fn is_damage(&self) -> bool {
        match self {
            Cause::Log(error) => error.is_damage(),
            Cause::Database(error) => error.is_damage(),
            Cause::Schema(_)
            | Cause::V2Store(_)
            | Cause::NoSnapshotDatabase { .. }
            | Cause::Mismatch { .. }
            | Cause::Ahead { .. }
            | Cause::Missing { .. } => true,
            Cause::V2Data(_) | Cause::Io { .. } => false,
        }
    }

    pub(super) fn io(
        operation: &'static str,
        path: impl Into<String>,
    ) -> impl FnOnce(io::Error) -> Cause {
        let path = path.into();
        move |source| Cause::Io { operation, path, source }
    }
}

/// The path of a member's file or directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location(pub String);

/// A storage failure that terminates the process.
#[derive(Debug, Error)]
#[error("{cause}")]
pub struct Failure {
    /// etcd's last log message, whose `error` field is the cause.
    pub message: &'static str,
    /// The process's exit code.
    pub exit_code: u8,
    /// The underlying error.
    pub cause: Cause,
    /// The WAL directory or database being opened, if the error message does not name it. It is
    /// boxed to keep the results that carry a `Failure` small.
    pub location: Option<Box<Location>>,
}

impl Failure {
    /// A failure that etcd logs as fatal (exit code 1).
    pub(super) fn fatal<C: Into<Cause>>(message: &'static str) -> impl FnOnce(C) -> Failure {
        move |cause| Failure { message, exit_code: 1, cause: cause.into(), location: None }
    }

    /// A failure on which etcd panics (exit code 2).
    pub(super) fn panic<C: Into<Cause>>(message: &'static str) -> impl FnOnce(C) -> Failure {
        move |cause| Failure { message, exit_code: 2, cause: cause.into(), location: None }
    }

    /// The `error` field as the given etcd version words it.
    pub fn text(&self, compat: CompatVersion) -> String {
        match &self.cause {
            Cause::Log(error) => error.text(compat),
            other => other.to_string(),
        }
    }

    /// The last line of the process's log.
    pub fn line(&self, compat: CompatVersion) -> LogLine {
        let path = match &self.cause {
            Cause::Database(error) => error.path(),
            _ => self.location.as_deref().map(|location| &*location.0),
        };
        let mut line = LogLine::fatal(self.message);
        if let Some(path) = path {
            line = line.with("path", path);
        }
        let line = line.with("error", self.text(compat));
        if self.cause.is_damage() { damage::with_remedy(line) } else { line }
    }

    /// Records which of the two paths failed to open.
    pub(super) fn opening(mut self, wal_dir: &str, database_path: &str) -> Failure {
        let path = match &self.cause {
            Cause::Log(_) => Some(wal_dir),
            Cause::Schema(_) => Some(database_path),
            _ => None,
        };
        self.location = path.map(|path| Box::new(Location(path.to_owned())));
        self
    }
}

impl From<WalError> for Failure {
    fn from(error: WalError) -> Failure {
        Failure::fatal(error.fatal_message())(error)
    }
}
