//! The hash of the key space of a file: `etcdutl hashkv`, since 3.6.
//!
//! etcd's tool opens the file as a member would and writes to it, which invalidates a snapshot's
//! hash. This one leaves the file unchanged.

use std::sync::Arc;

use serde::Serialize;

use super::show::table;
use super::status::require_content;
use super::{BackupError, NamedPath};
use crate::config::CompatVersion;
use crate::config::json;
use crate::mvcc::{CompactionHash, FileHasher, RestoreError};
use crate::storage::bolt::{Bolt, ReadTx};
use crate::storage::disk::Disk;
use crate::storage::schema::{DatabaseImage, SchemaError, bucket};

/// The output of `etcdutl hashkv`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeysHash {
    /// The KV hash, the same one that members compare.
    pub hash: u32,
    /// The revision that was hashed.
    pub revision: i64,
    /// The last compaction, -1 for none.
    pub compact_revision: i64,
    /// The etcd version whose output format is used.
    pub compat: CompatVersion,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Json {
    hash: u32,
    hash_revision: i64,
    compact_revision: i64,
}

/// Hashes the keys of a snapshot or a stopped member's database at a revision (0 for the latest).
///
/// # Errors
///
/// If the file is unreadable or damaged, or the revision is compacted or in the future.
pub fn hash_keys(
    disk: &Arc<dyn Disk>,
    file: &NamedPath,
    revision: i64,
    compat: CompatVersion,
) -> Result<KeysHash, BackupError> {
    require_content(&**disk, file)?;
    let tx = Bolt::inspect(&**disk, &file.path)?;
    let meta = DatabaseImage::read_buckets(&tx, &[bucket::META])?;
    let (finished, scheduled) =
        (meta.finished_compact_revision()?, meta.scheduled_compact_revision()?);
    let mut first = FileHasher::new(revision, finished, scheduled);
    scan_keys(&tx, |key, row| first.note(key, row))?;
    let mut second = first.begin_hashing().map_err(BackupError::Revision)?;
    scan_keys(&tx, |key, row| second.add(key, row))?;
    let CompactionHash { revision, compact_revision, hash } = second.finish();
    Ok(KeysHash { hash, revision, compact_revision, compat })
}

/// Passes the rows of the `key` bucket to `take`. A file without that bucket has none.
fn scan_keys(
    tx: &ReadTx,
    mut take: impl FnMut(&[u8], &[u8]) -> Result<(), RestoreError>,
) -> Result<(), BackupError> {
    if !tx.buckets()?.iter().any(|name| name == bucket::KEY) {
        return Ok(());
    }
    tx.scan(bucket::KEY.as_bytes(), |key, row| {
        Ok(take(key, row).map_err(|error| SchemaError::new(bucket::KEY, key, error.into()))?)
    })
}

impl KeysHash {
    /// `--write-out=simple`.
    pub fn simple(&self) -> String {
        format!("{}, {}, {}", self.hash, self.revision, self.compact_revision)
    }

    /// `--write-out=json`.
    pub fn json(&self) -> String {
        json::to_json(&Json {
            hash: self.hash,
            hash_revision: self.revision,
            compact_revision: self.compact_revision,
        })
    }

    /// `--write-out=fields`.
    pub fn fields(&self) -> String {
        format!(
            "\"Hash\" : {}\n\"Hash revision\" : {}\n\"Compact revision\" : {}",
            self.hash, self.revision, self.compact_revision
        )
    }

    /// `--write-out=table`.
    pub fn table(&self) -> String {
        let cells = [
            ("HASH", self.hash.to_string()),
            ("HASH REVISION", self.revision.to_string()),
            ("COMPACT REVISION", self.compact_revision.to_string()),
        ];
        table(self.compat, &cells)
    }
}
