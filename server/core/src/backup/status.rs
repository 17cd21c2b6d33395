//! Summarizes a snapshot without starting a member. The trailing hash is not verified; a restore
//! does that.

use std::sync::Arc;

use super::{BackupError, NamedPath, stored_version};
use crate::config::CompatVersion;
use crate::mvcc::{Revision, RowFields};
use crate::storage::bolt::{self, Bolt, BoltError, ReadTx};
use crate::storage::disk::Disk;
use crate::storage::schema::{DatabaseHasher, HashScope, bucket};
use crate::table::Table;

/// The output of `etcdutl snapshot status`. See `show` for its formats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// CRC-32C of all rows.
    pub hash: u32,
    /// The last revision that has a row, 0 for none.
    pub revision: i64,
    /// In 3.5, the number of rows in all buckets; since 3.6, the number of live keys.
    pub total_keys: u64,
    /// The size of the database, excluding the trailing hash.
    pub size_bytes: u64,
    /// The storage version; empty if it is not stored. Not printed before 3.6.
    pub version: String,
    /// The etcd version whose output format is used.
    pub compat: CompatVersion,
}

/// Summarizes a snapshot or a stopped member's database.
///
/// # Errors
///
/// If the file is missing, empty or unreadable, or fails the integrity check.
pub fn status(
    disk: &Arc<dyn Disk>,
    file: &NamedPath,
    compat: CompatVersion,
) -> Result<Status, BackupError> {
    require_content(&**disk, file)?;
    let findings = bolt::check(&**disk, &file.path)?;
    if !findings.is_empty() {
        return Err(BackupError::Damaged(findings));
    }
    let tx = Bolt::inspect(&**disk, &file.path)?;
    summarize(&tx, compat)
}

/// Rejects a missing or empty file, the former as a failed `stat`, as `etcdutl` does.
pub(super) fn require_content(disk: &dyn Disk, file: &NamedPath) -> Result<(), BackupError> {
    let opened = disk.open_read_only(&file.path).map_err(BackupError::io("stat", file))?;
    if opened.is_empty().map_err(BackupError::io("stat", file))? {
        Err(BoltError::Invalid { path: file.path.clone() }.into())
    } else {
        Ok(())
    }
}

fn summarize(tx: &ReadTx, compat: CompatVersion) -> Result<Status, BackupError> {
    let mut hasher = DatabaseHasher::new(HashScope::Everything);
    let mut rows_count = 0;
    let mut revision = 0;
    let mut live = Table::default();
    for name in tx.buckets()? {
        hasher.bucket(&name);
        let is_key = name == bucket::KEY;
        tx.scan(&name, |key, value| {
            hasher.row(key, value);
            rows_count += 1;
            if is_key {
                revision = track_live_key(key, value, compat, &mut live)?;
            }
            Ok::<(), BackupError>(())
        })?;
    }
    Ok(Status {
        hash: hasher.finish(),
        revision,
        total_keys: if compat == CompatVersion::V3_5 { rows_count } else { live.count() as u64 },
        size_bytes: tx.size_bytes(),
        version: stored_version(tx)?,
        compat,
    })
}

/// Updates `live` with a row of the `key` bucket, and returns the row's revision. 3.5 counts rows
/// instead of keys, so for that version the value is not decoded and `live` stays empty.
fn track_live_key(
    key: &[u8],
    value: &[u8],
    compat: CompatVersion,
    live: &mut Table<Box<[u8]>, ()>,
) -> Result<i64, BackupError> {
    let unreadable = || {
        BackupError::Row(format!("key b\"{}\" of bucket key cannot be read", key.escape_ascii()))
    };
    let (revision, is_delete) = Revision::from_bucket_key(key).ok_or_else(unreadable)?;
    if compat > CompatVersion::V3_5 {
        let row = RowFields::decode(value).map_err(|error| BackupError::Row(error.to_string()))?;
        if is_delete {
            live.remove_if(&value[row.key], |()| true);
        } else {
            live.entry(value[row.key].into());
        }
    }
    Ok(revision.main)
}
