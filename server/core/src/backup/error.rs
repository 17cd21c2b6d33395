//! Errors from saving, reading or restoring a snapshot, with the messages of etcd's tools.

use std::io;

use thiserror::Error;

use super::NamedPath;
use crate::api::ApiError;
use crate::config::quote::quote;
use crate::member::bootstrap::RestoredClusterError;
use crate::storage::bolt::{BoltError, Finding};
use crate::storage::disk::go_error_text;
use crate::storage::schema::SchemaError;
use crate::storage::wal::WalError;

/// A failure of a command.
#[derive(Debug, Error)]
pub enum BackupError {
    /// A disk operation failed.
    #[error("{operation} {}: {}", path.named, go_error_text(source))]
    Io {
        /// The system call's name.
        operation: &'static str,
        /// The file or directory.
        path: NamedPath,
        /// The underlying error.
        source: io::Error,
    },
    /// The temporary `.part` file could not be created.
    #[error("could not open {0} ({1})", .path.named, .cause)]
    Part {
        /// The file.
        path: NamedPath,
        /// The underlying error.
        cause: Box<BackupError>,
    },
    /// A snapshot ended before its hash.
    #[error("sha256 checksum not found [bytes: {0}]")]
    HashNotFound(u64),
    /// The snapshot file could not be written.
    #[error("could not write snapshot: {0}")]
    Write(Box<BackupError>),
    /// The snapshot file could not be synced.
    #[error("could not fsync snapshot: {0}")]
    Sync(Box<BackupError>),
    /// The snapshot file could not be renamed to its final name.
    #[error("could not rename {} to {} ({cause})", from.named, to.named)]
    Rename {
        /// The temporary name.
        from: NamedPath,
        /// The final name.
        to: NamedPath,
        /// The underlying error.
        cause: Box<BackupError>,
    },
    /// The file is not a database, or is corrupt.
    #[error(transparent)]
    Database(#[from] BoltError),
    /// The integrity check found corruption.
    #[error(
        "snapshot file integrity check failed. {} errors found.\n{}",
        .0.len(), listed(.0)
    )]
    Damaged(Vec<Finding>),
    /// The database lacks this bucket, so it is not etcd's.
    #[error("failed to find a bucket: the database has no bucket {0:?}")]
    NoBucket(&'static str),
    /// A database row cannot be decoded.
    #[error("proto: {0}")]
    Row(String),
    /// A database row violates the schema.
    #[error(transparent)]
    Schema(#[from] SchemaError),
    /// The requested revision is compacted or in the future. etcdutl prints the text without the
    /// API's prefix, just as a peer would receive it.
    #[error("{}", .0.text_for_peer())]
    Revision(ApiError),
    /// Defragmentation failed.
    #[error("Failed to defragment etcd data[{}] ({cause})", data_dir.named)]
    Defragment {
        /// The data directory.
        data_dir: NamedPath,
        /// The underlying error.
        cause: Box<BackupError>,
    },
    /// The target version of a migration is invalid.
    #[error("{0}")]
    Target(String),
    /// The data directory cannot be migrated.
    #[error("{0}")]
    Migrate(String),
    /// Only one of `--bump-revision` and `--mark-compacted` was given.
    #[error("--mark-compacted required if --revision-bump > 0")]
    BumpWithoutMark,
    /// The bumped revision would overflow.
    #[error("revision {latest} cannot be bumped by {by}")]
    BumpTooLarge {
        /// The greatest revision of the snapshot.
        latest: i64,
        /// The requested increment.
        by: u64,
    },
    /// The initial cluster configuration is invalid.
    #[error("{0}")]
    Cluster(RestoredClusterError),
    /// The data directory is not empty.
    #[error("data-dir {} not empty or could not be read", quote(&.0.named))]
    DataDir(NamedPath),
    /// The WAL directory already exists.
    #[error("wal-dir {} exists", quote(&.0.named))]
    WalDir(NamedPath),
    /// A hash is required, but the file has none.
    #[error("snapshot missing hash but --skip-hash-check=false")]
    HashMissing,
    /// The file does not match its hash.
    #[error("expected sha256 {}, got {}", decimals(.expected), decimals(.found))]
    HashMismatch {
        /// The hash stored at the end of the file.
        expected: [u8; 32],
        /// The hash computed from the file's body.
        found: [u8; 32],
    },
    /// The log cannot be written.
    #[error(transparent)]
    Log(#[from] WalError),
}

impl BackupError {
    /// The command's exit code.
    pub fn exit_code(&self) -> u8 {
        // etcd's tools exit with 5 if interrupted, and with 128 for bad arguments.
        match self {
            BackupError::Part { .. }
            | BackupError::HashNotFound(_)
            | BackupError::Write(_)
            | BackupError::Sync(_)
            | BackupError::Rename { .. } => 5,
            BackupError::BumpWithoutMark | BackupError::Target(_) => 128,
            _ => 1,
        }
    }

    /// Returns a function that adds the operation and the path to an I/O error.
    pub fn io(operation: &'static str, path: &NamedPath) -> impl FnOnce(io::Error) -> BackupError {
        let path = path.clone();
        move |source| BackupError::Io { operation, path, source }
    }
}

fn listed(findings: &[Finding]) -> String {
    let lines: Vec<String> = findings.iter().map(Finding::to_string).collect();
    lines.join("\n")
}

/// Formats bytes the way Go prints a byte slice.
fn decimals(bytes: &[u8]) -> String {
    format!("{bytes:?}").replace(',', "")
}
