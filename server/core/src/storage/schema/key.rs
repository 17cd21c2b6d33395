//! Bucket `key`: every version of every key by its revision.

use super::bucket::KEY;
use crate::mvcc::{Change, Revision};
use crate::storage::bolt::Leaves;
use crate::storage::database::BucketChange;
use crate::stored::{Placed, RowId};

/// A put or a delete has been recorded.
pub fn change_recorded(change: &Change) -> BucketChange {
    BucketChange::put(KEY, change.bucket_key(), change.bucket_value())
}

/// Compaction has removed a put or a tombstone.
pub fn change_removed(change: &Change) -> BucketChange {
    let delete = BucketChange::delete(KEY, change.bucket_key());
    BucketChange { deleted_bytes: change.row_bytes() as u64, ..delete }
}

/// The rows in leaves of the `key` bucket, with their offsets in the file. A row whose key is not a
/// revision is left out, because no store can ask for it.
pub fn placed_rows(leaves: &Leaves) -> impl Iterator<Item = Placed<'_>> {
    let rows = leaves.placed_rows();
    rows.filter_map(|(key, row, offset)| Some(Placed { id: row_id(key)?, offset, row }))
}

/// The IDs and the keys of the rows that `changes` delete from the `key` bucket.
pub fn removed_rows(changes: &[BucketChange]) -> impl Iterator<Item = (RowId, &[u8])> + Clone {
    let removals = changes.iter().filter(|change| change.bucket == KEY && change.value.is_none());
    removals.filter_map(|change| Some((row_id(&change.key)?, &change.key[..])))
}

fn row_id(key: &[u8]) -> Option<RowId> {
    Revision::from_bucket_key(key).map(|(revision, _)| revision.row_id())
}
