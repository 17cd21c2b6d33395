//! WAL errors. `Display` gives the `error` field of etcd's log lines since 3.6; `WalError::text`
//! gives it for any version. Where etcd would silently lose data, the message is ours.

use std::io;

use thiserror::Error;

use crate::config::CompatVersion;
use crate::storage::disk::go_error_text;

/// A failure of the write-ahead log. `file` names the segment where it occurred.
#[derive(Debug, Error)]
pub enum WalError {
    /// A disk operation failed.
    #[error("{operation} {path}: {}", go_error_text(source))]
    Io {
        /// The system call's name.
        operation: &'static str,
        /// The file or directory.
        path: String,
        /// The underlying error.
        source: io::Error,
    },
    /// Another handle holds a segment's lock.
    #[error("fileutil: file already locked")]
    Locked {
        /// The locked segment.
        path: String,
    },
    /// The directory holds no segment.
    #[error("wal: file not found")]
    NoFile {
        /// The directory.
        dir: String,
    },
    /// No segment begins at or below the snapshot.
    #[error("wal: file not found which matches the snapshot index '{index}'")]
    NoSegment {
        /// The snapshot's index.
        index: u64,
    },
    /// A segment is missing between others.
    #[error("wal: file sequence numbers (starting from {from}) do not increase continuously")]
    Sequence {
        /// The position of the first required segment in the directory's list.
        from: usize,
    },
    /// A record's checksum does not continue the chain.
    #[error("walpb: crc mismatch: in file '{file}' at position: {position}")]
    Checksum {
        /// The segment.
        file: String,
        /// Offset of the record.
        position: u64,
    },
    /// The log ends within a record: repairable at the end of the last segment.
    #[error("unexpected EOF{detail}")]
    UnexpectedEof {
        /// The segment.
        file: String,
        /// Offset of the record.
        position: u64,
        /// etcd's detail for a length that extends past the end of the file; otherwise empty.
        detail: String,
    },
    /// Two metadata records differ.
    #[error("wal: conflicting metadata found")]
    ConflictingMetadata {
        /// The segment with the second record.
        file: String,
    },
    /// No metadata record.
    #[error("wal: no metadata: in file '{file}'")]
    NoMetadata {
        /// The first segment that was read.
        file: String,
    },
    /// The snapshot record at the requested index has a different term.
    #[error("wal: snapshot mismatch")]
    SnapshotMismatch {
        /// The segment.
        file: String,
    },
    /// The snapshot to start from has no record.
    #[error("wal: snapshot not found")]
    SnapshotNotFound {
        /// The snapshot's index.
        index: u64,
    },
    /// Entries are missing.
    #[error(
        "wal: slice bounds out of range, snapshot[Index: {snapshot_index}, Term: {snapshot_term}], \
         current entry[Index: {index}, Term: {term}], len(ents): {held}"
    )]
    Gap {
        /// The segment.
        file: String,
        /// The index of the snapshot that the log starts from.
        snapshot_index: u64,
        /// The snapshot's term.
        snapshot_term: u64,
        /// The index of the entry after the gap.
        index: u64,
        /// The term of the entry after the gap.
        term: u64,
        /// How many entries came before.
        held: usize,
    },
    /// A record of a type that no version writes.
    #[error("unexpected block type {kind}")]
    UnexpectedKind {
        /// The segment.
        file: String,
        /// The type.
        kind: i64,
    },
    /// A record is malformed, or invalid at its position, in a way that checksums do not detect.
    #[error("wal: damaged record ({cause}): in file '{file}' at position: {position}")]
    Damaged {
        /// The segment.
        file: String,
        /// Offset of the record.
        position: u64,
        /// What is wrong with it.
        cause: &'static str,
    },
    /// A snapshot record above index 0 needs a configuration.
    #[error("Saved (not-initial) snapshot is missing ConfState: index:{index} term:{term} ")]
    MissingConfState {
        /// The snapshot's index.
        index: u64,
        /// The snapshot's term.
        term: u64,
    },
    /// The directory already holds a log.
    #[error("file already exists")]
    AlreadyExists {
        /// The directory.
        dir: String,
    },
    /// The first write did not create the log.
    #[error("wal: write {number} before the log was created")]
    NotCreated {
        /// The write's sequence number, or 0 for a local snapshot, which has none.
        number: u64,
    },
    /// An earlier operation failed. The on-disk state is unknown, so nothing more is written or
    /// acknowledged.
    #[error("wal: an earlier write or sync failed")]
    Failed,
    /// The log was refused at start.
    #[error("{cause}")]
    Refused {
        /// etcd's fatal message, whose `error` field is the cause.
        message: &'static str,
        /// The underlying error.
        cause: Box<WalError>,
    },
}

impl WalError {
    /// The `error` field as the given etcd version words it. 3.5 omits some locations.
    pub fn text(&self, compat: CompatVersion) -> String {
        match self {
            WalError::Refused { cause, .. } => cause.text(compat),
            WalError::Checksum { .. } if compat == CompatVersion::V3_5 => {
                "walpb: crc mismatch".to_owned()
            }
            WalError::NoSegment { .. } if compat == CompatVersion::V3_5 => {
                "wal: file not found".to_owned()
            }
            other => other.to_string(),
        }
    }

    /// Whether the log's files are damaged or incomplete.
    pub fn is_damage(&self) -> bool {
        match self {
            WalError::Refused { cause, .. } => cause.is_damage(),
            WalError::NoFile { .. }
            | WalError::NoSegment { .. }
            | WalError::Sequence { .. }
            | WalError::Checksum { .. }
            | WalError::UnexpectedEof { .. }
            | WalError::ConflictingMetadata { .. }
            | WalError::NoMetadata { .. }
            | WalError::SnapshotMismatch { .. }
            | WalError::SnapshotNotFound { .. }
            | WalError::Gap { .. }
            | WalError::UnexpectedKind { .. }
            | WalError::Damaged { .. } => true,
            WalError::Io { .. }
            | WalError::Locked { .. }
            | WalError::MissingConfState { .. }
            | WalError::AlreadyExists { .. }
            | WalError::NotCreated { .. }
            | WalError::Failed => false,
        }
    }

    /// The message of etcd's fatal log line for this error. Any error but a refusal at start counts
    /// as a failed write.
    pub fn fatal_message(&self) -> &'static str {
        match self {
            WalError::Refused { message, .. } => message,
            _ => "failed to save Raft hard state and entries",
        }
    }

    pub(super) fn io(operation: &'static str, path: &str) -> impl FnOnce(io::Error) -> WalError {
        move |source| WalError::Io { operation, path: path.to_owned(), source }
    }

    pub(super) fn refused(message: &'static str) -> impl FnOnce(WalError) -> WalError {
        move |cause| WalError::Refused { message, cause: Box::new(cause) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_3_5_omits_error_locations() {
        let checksum = WalError::Checksum { file: "a.wal".to_owned(), position: 8 };
        let refused = WalError::refused("discovery failed")(checksum);
        assert_eq!(refused.text(CompatVersion::V3_5), "walpb: crc mismatch");
        let full = "walpb: crc mismatch: in file 'a.wal' at position: 8";
        assert_eq!(refused.text(CompatVersion::V3_6), full);
        let missing = WalError::NoSegment { index: 7 };
        assert_eq!(missing.text(CompatVersion::V3_5), "wal: file not found");
        let full = "wal: file not found which matches the snapshot index '7'";
        assert_eq!(missing.text(CompatVersion::V3_7), full);
    }
}
