//! The key space hash of a database's file, without a store. It takes two passes over the `key`
//! bucket, and memory only for one entry for each key.

use super::change::fields::RowFields;
use super::hash::{CompactionHash, KeyHasher, hashed_revision};
use super::restore::{RestoreError, next_change, next_stamp};
use super::revision::Revision;
use super::state::NEVER_COMPACTED;
use crate::api::ApiError;
use crate::table::Table;

/// The newest changes of one key.
#[derive(Clone, Copy, Default)]
struct Newest {
    /// Up to the compacted revision.
    compacted: Revision,
    /// Up to the hashed revision.
    hashed: Revision,
}

/// The first pass. Give `note` all rows in order, and then call `begin_hashing`.
pub struct FileHasher {
    /// The revision that was asked for, or 0 for the newest.
    requested: i64,
    compact_revision: i64,
    keys: Table<Box<[u8]>, Newest>,
    last: Revision,
}

/// The second pass. Give `add` the same rows.
pub struct FileHashing {
    file: FileHasher,
    hasher: KeyHasher,
}

impl FileHasher {
    /// `finished` and `scheduled` are as in `Restore::new`.
    pub fn new(requested: i64, finished: Option<i64>, scheduled: Option<i64>) -> FileHasher {
        let compact_revision = finished.max(scheduled).unwrap_or(NEVER_COMPACTED);
        FileHasher {
            requested,
            compact_revision,
            keys: Table::default(),
            last: Revision::default(),
        }
    }

    /// Notes a row.
    ///
    /// # Errors
    ///
    /// As `Restore::pair`.
    pub fn note(&mut self, key: &[u8], row: &[u8]) -> Result<(), RestoreError> {
        let revision = next_stamp(&mut self.last, key)?.revision();
        let fields = RowFields::decode(row).map_err(|_| RestoreError::Value(revision))?;
        if self.requested == 0 || revision.main <= self.requested {
            let newest = self.keys.entry(row[fields.key].into());
            newest.hashed = revision;
            if revision.main <= self.compact_revision {
                newest.compacted = revision;
            }
        }
        Ok(())
    }

    /// Ends the first pass.
    ///
    /// # Errors
    ///
    /// If the revision is compacted or in the future.
    pub fn begin_hashing(mut self) -> Result<FileHashing, ApiError> {
        // An empty store is at revision 1.
        let current = std::mem::take(&mut self.last).main.max(self.compact_revision).max(1);
        let revision = hashed_revision(self.requested, self.compact_revision, current)?;
        Ok(FileHashing { hasher: KeyHasher::new(self.compact_revision, revision), file: self })
    }
}

impl FileHashing {
    /// Hashes a row.
    ///
    /// # Errors
    ///
    /// As `Restore::pair`.
    pub fn add(&mut self, key: &[u8], row: &[u8]) -> Result<(), RestoreError> {
        let FileHasher { compact_revision, keys, last, .. } = &mut self.file;
        let change = next_change(last, key, row)?;
        self.hasher.feed_surviving(&change, |up_to| {
            let newest = keys.get(change.key()).copied().unwrap_or_default();
            let newest = if up_to == *compact_revision { newest.compacted } else { newest.hashed };
            newest == change.revision()
        });
        Ok(())
    }

    /// The hash.
    pub fn finish(&self) -> CompactionHash {
        self.hasher.finish()
    }
}
