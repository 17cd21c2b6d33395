//! Snapshot files: streaming a member's database, saving it on a client, inspecting it, and
//! restoring a cluster from it (contract-cluster.md, section 7).
//!
//! A snapshot is the database as of one read transaction, followed by its SHA-256. This module
//! implements `etcdctl snapshot save` and `etcdutl snapshot status`, `snapshot restore`, `hashkv`,
//! `defrag` and `migrate`, with their messages and exit codes. It does no argument parsing or
//! terminal I/O.

mod copy;
mod defrag;
mod error;
mod hashkv;
mod migrate;
mod restore;
mod save;
mod sha256;
mod show;
mod status;
mod stream;
#[cfg(test)]
mod tests;
mod warnings;

pub use copy::verify;
pub use defrag::defragment;
pub use error::BackupError;
pub use hashkv::{KeysHash, hash_keys};
pub use migrate::{migrate, target_version};
pub use restore::{HashCheck, RestoreSettings, restore};
pub use save::{Saved, save};
pub use sha256::{Sha256, install_sha256};
pub use status::{Status, status};
pub use stream::{BLOB_BYTES, SnapshotStream};
pub use warnings::warnings;

use crate::storage::bolt::{BoltError, ReadTx};
use crate::storage::schema::{DatabaseImage, bucket};

/// The length of the SHA-256 that ends a snapshot.
pub const HASH_BYTES: u64 = 32;

const SECTOR_BYTES: u64 = 512;

/// Where a data directory has its database and its raft snapshots.
const SNAP_DIR: &str = "member/snap";
/// Where a data directory has its log, unless `--wal-dir` is given.
const WAL_DIR: &str = "member/wal";

/// Whether a file of this length ends in a SHA-256: databases are made of whole sectors.
fn has_hash(file_bytes: u64) -> bool {
    file_bytes % SECTOR_BYTES == HASH_BYTES
}

/// A database's storage version; empty if it is missing. As in etcd, a version that cannot be
/// parsed counts as missing.
fn stored_version(tx: &ReadTx) -> Result<String, BoltError> {
    let meta = DatabaseImage::read_buckets(tx, &[bucket::META])?;
    let version = meta.storage_version().ok().flatten();
    Ok(version.map(|version| version.to_string()).unwrap_or_default())
}

/// The path of a file or directory, with its display name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedPath {
    /// The path relative to the disk's root.
    pub path: String,
    /// The path as the user gave it, for messages.
    pub named: String,
}

impl NamedPath {
    /// Pairs a path with its display name.
    pub fn new(path: impl Into<String>, named: impl Into<String>) -> NamedPath {
        NamedPath { path: path.into(), named: named.into() }
    }

    /// The path `rest` inside this directory.
    fn below(&self, rest: &str) -> NamedPath {
        NamedPath::new(format!("{}/{rest}", self.path), format!("{}/{rest}", self.named))
    }

    /// This path with a suffix appended to its name.
    fn beside(&self, suffix: &str) -> NamedPath {
        NamedPath::new(format!("{}{suffix}", self.path), format!("{}{suffix}", self.named))
    }
}
