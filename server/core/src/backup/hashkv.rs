//! The hash of the key space of a file: `etcdutl hashkv`, since 3.6.
//!
//! etcd's tool opens the file as a member would and writes to it, which invalidates a snapshot's
//! hash. This one leaves the file unchanged.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::show::table;
use super::status::require_content;
use super::{BackupError, NamedPath};
use crate::config::CompatVersion;
use crate::config::json;
use crate::lease::{Lessor, LessorConfig};
use crate::mvcc::Store;
use crate::storage::bolt::Bolt;
use crate::storage::disk::Disk;
use crate::storage::schema::{DatabaseImage, bucket};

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
    let image = DatabaseImage::read_buckets(&tx, &[bucket::KEY, bucket::META])?;
    // The lessor has no effect on the hash.
    let config = LessorConfig { ttl_seconds_min: 0, retry: Duration::ZERO, checkpoint: false };
    let store = Store::restore(Store::new(), &image, &mut Lessor::new(config))?;
    let hash = store.view().hash_kv(revision).map_err(BackupError::Revision)?;
    Ok(KeysHash {
        hash: hash.hash,
        revision: hash.hash_revision,
        compact_revision: hash.compact_revision,
        compat,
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
