//! The storage engine interface, which hides the database's file format from drivers. Production
//! uses etcd's format; a simulation may store rows differently.

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use thiserror::Error;

use crate::storage::bolt::{BoltError, ReadTx};
use crate::storage::database::{BucketChange, DatabaseSize};
use crate::storage::disk::{Disk, Path, go_error_text};
use crate::storage::schema::{DatabaseImage, HashScope, Places};

/// A chunk of a database that is being transferred between members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The bytes that the receiver appends to its file.
    pub bytes: Bytes,
    /// Whether this is the final chunk.
    pub is_last: bool,
}

/// Opens databases.
pub trait Engine: fmt::Debug {
    /// Creates a new member's database in a new file. Syncs the file, but not its directory.
    fn create(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<(), DatabaseError>;
    /// Opens the database in a file.
    fn open(&self, disk: &Arc<dyn Disk>, path: &Path) -> Result<Box<dyn Database>, DatabaseError>;

    /// Lists the corruption in a database file, which must be openable but not currently open.
    fn check(&self, _disk: &dyn Disk, _path: &Path) -> Result<Vec<String>, DatabaseError> {
        Ok(Vec::new())
    }
}

/// An open database.
pub trait Database: fmt::Debug {
    /// Applies changes in order, atomically and durably. After an error, all later commits fail.
    fn commit(&mut self, changes: Vec<BucketChange>) -> Result<DatabaseSize, DatabaseError>;
    /// The current size.
    fn size(&self) -> DatabaseSize;
    /// All rows of all buckets.
    fn image(&self) -> Result<DatabaseImage, DatabaseError>;
    /// Pins the current state.
    fn pin(&mut self) -> Result<Box<dyn Pinned>, DatabaseError>;
    /// Writes a compact copy to a new file. Syncs the file, but not its directory.
    fn copy_into(&mut self, path: &Path) -> Result<(), DatabaseError>;

    /// The hash of all rows in `scope`.
    fn hash(&self, scope: HashScope) -> Result<u32, DatabaseError> {
        Ok(self.image()?.hash(scope))
    }

    /// Where its stored rows are, if it has such.
    fn places(&self) -> Option<&Places> {
        None
    }

    /// Moves the stored rows of `original` here. This must be a copy of it, and not yet written.
    fn inherit(&mut self, _original: &Places) -> Result<(), DatabaseError> {
        Ok(())
    }

    /// Tells it the new path of its file, for its errors.
    fn renamed(&mut self, _path: &Path) {}
}

/// A point-in-time view of a database, unaffected by later commits.
pub trait Pinned: fmt::Debug {
    /// The log position and cluster metadata: buckets `meta`, `cluster` and the membership buckets.
    fn meta(&self) -> Result<DatabaseImage, DatabaseError>;
    /// The size of its transfer over the network.
    fn size_bytes(&self) -> u64;
    /// The chunk to send at byte `offset` of the transfer.
    fn chunk(&self, offset: u64) -> Result<Chunk, DatabaseError>;
    /// The underlying read transaction, if the database is a bbolt file.
    fn pages(&self) -> Option<ReadTx> {
        None
    }
}

/// Why a database cannot be read or written.
#[derive(Debug, Error)]
pub enum DatabaseError {
    /// A disk operation failed.
    #[error("{operation} {path}: {}", go_error_text(source))]
    Io {
        /// The system call's name.
        operation: &'static str,
        /// The file.
        path: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The file holds no database, or a damaged one.
    #[error("invalid database")]
    Invalid {
        /// The file.
        path: String,
    },
    /// A required bucket is missing.
    #[error("{path}: bucket {bucket:?} is missing")]
    NoBucket {
        /// The file.
        path: String,
        /// The bucket's name.
        bucket: &'static str,
    },
    /// An error from the bbolt engine.
    #[error(transparent)]
    Bolt(#[from] BoltError),
    /// An earlier operation failed, so the on-disk state is unknown.
    #[error("database: an earlier write or sync failed")]
    Failed,
}

impl DatabaseError {
    /// The affected file, for errors whose message does not name it.
    pub fn path(&self) -> Option<&Path> {
        match self {
            DatabaseError::Invalid { path }
            | DatabaseError::Bolt(
                BoltError::Invalid { path }
                | BoltError::Version { path }
                | BoltError::Checksum { path }
                | BoltError::TooSmall { path, .. }
                | BoltError::Locked { path },
            ) => Some(path),
            _ => None,
        }
    }

    /// Wraps an I/O error with its operation and path.
    pub fn io(
        operation: &'static str,
        path: impl Into<String>,
    ) -> impl FnOnce(io::Error) -> DatabaseError {
        let path = path.into();
        move |source| DatabaseError::Io { operation, path, source }
    }
}
