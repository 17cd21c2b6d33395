//! Keeps the rows that a compaction has removed readable for older views of the store.
//!
//! They are copied into memory, so that a slow client cannot make the file grow towards its quota.
//! Only if they are too many for that do they stay in their pages.

use std::sync::Weak;

use bytes::Bytes;

use crate::storage::bolt::{Bolt, ReadTx};
use crate::storage::database::BucketChange;
use crate::storage::schema::{self, bucket};
use crate::stored::{Places, Removed, RowId};

/// The most bytes of copies at a time.
const COPIED_BYTES_MAX: usize = 16 << 20;

/// The batches of removed rows that a view may still read.
#[derive(Debug, Default)]
pub(super) struct RemovedRows(Vec<(Kept, Weak<Removed>)>);

#[derive(Clone, Copy, Debug)]
enum Kept {
    /// In memory, with this size.
    Copied(usize),
    /// In the pages that the commit after this state has freed.
    InPages(u64),
}

impl RemovedRows {
    /// Prepares for the commit of `changes`.
    pub fn before_commit(&mut self, bolt: &mut Bolt, places: &Places, changes: &[BucketChange]) {
        self.0.retain(|(_, rows)| rows.strong_count() > 0);
        let sizes =
            self.0.iter().map(|(kept, _)| if let Kept::Copied(it) = kept { *it } else { 0 });
        let room = COPIED_BYTES_MAX - sizes.sum::<usize>();
        let removals = schema::removed_rows(changes);
        let mut kept = Kept::InPages(bolt.txid());
        let rows = places.remove(&Vec::from_iter(removals.clone().map(|(id, _)| id)), || {
            let copies = copy(&bolt.read(), removals, room)?;
            kept = Kept::Copied(copies.iter().map(|(_, row)| row.len()).sum());
            Some(copies)
        });
        if rows.strong_count() > 0 {
            self.0.push((kept, rows));
        }
        bolt.hold_freed(self.0.iter().filter_map(|(kept, _)| match kept {
            Kept::InPages(txid) => Some(*txid),
            Kept::Copied(_) => None,
        }));
    }
}

/// Copies rows. `None` if they need more than `room` bytes, or if one cannot be read, which the
/// commit then reports.
fn copy<'k>(
    tx: &ReadTx,
    rows: impl Iterator<Item = (RowId, &'k [u8])>,
    mut room: usize,
) -> Option<Vec<(RowId, Bytes)>> {
    let mut copies = Vec::new();
    for (id, key) in rows {
        // A row that the same commit adds is still in memory.
        let Some(row) = tx.get(bucket::KEY.as_bytes(), key).ok()? else { continue };
        room = room.checked_sub(row.len())?;
        // The row itself would keep its whole page in memory.
        copies.push((id, Bytes::copy_from_slice(&row)));
    }
    Some(copies)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::mvcc::Revision;
    use crate::storage::bolt::BoltOptions;
    use crate::storage::memory::MemoryDisk;
    use crate::stored::{Checksums, Reader, SharedChecksums, StoredRow};

    /// A file of zeros, which is right for rows of zeros.
    #[derive(Debug)]
    struct Zeros;

    impl Reader for Zeros {
        fn read_exact_at(&self, _: u64, _: &mut [u8]) -> std::io::Result<()> {
            Ok(())
        }

        fn read_cached(&self, _: u64, _: usize) -> Option<std::borrow::Cow<'_, [u8]>> {
            None
        }
    }

    #[test]
    fn only_rows_that_are_too_large_to_copy_keep_their_pages() {
        for (size_bytes, keeps_pages) in [(1 << 20, false), (COPIED_BYTES_MAX + 1, true)] {
            let disk = Arc::new(MemoryDisk::new());
            let mut bolt = Bolt::create(disk, "db", BoltOptions::ETCD).unwrap();
            schema::initialize(&mut bolt).unwrap();
            let places = Places::new(Box::new(Zeros), SharedChecksums::new(Checksums::new(4096)));
            let (revision, row) = (Revision::new(2, 0), vec![0; size_bytes]);
            let (key, checksum) = (revision.bucket_key().to_vec(), crate::crc::of(&row));
            let put = BucketChange::put(bucket::KEY, key.clone(), row);
            bolt.commit_and_tell([put], |leaves| places.place(schema::placed_rows(leaves)))
                .unwrap();
            let earlier = places.begin_era();
            let _current = earlier.next(2);
            let mut removed = RemovedRows::default();
            let mut commit = |changes: Vec<BucketChange>| {
                removed.before_commit(&mut bolt, &places, &changes);
                bolt.commit(changes).unwrap().size.in_use_bytes > size_bytes as u64
            };
            commit(vec![BucketChange::delete(bucket::KEY, key)]);
            assert_eq!(commit(Vec::new()), keeps_pages);
            let row =
                StoredRow { places: places.clone(), id: revision.row_id(), size_bytes, checksum };
            assert_eq!(row.read().unwrap().bytes.len(), size_bytes);
            drop(earlier);
            assert!(!commit(Vec::new()));
        }
    }
}
