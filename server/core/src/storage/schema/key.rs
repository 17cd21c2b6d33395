//! Bucket `key`: every version of every key by its revision.

use super::bucket::KEY;
use crate::mvcc::Change;
use crate::storage::database::BucketChange;

/// A put or a delete has been recorded.
pub fn change_recorded(change: &Change) -> BucketChange {
    let put = BucketChange::put(KEY, change.bucket_key(), change.bucket_value());
    BucketChange { stored: change.stored_row().cloned(), ..put }
}

/// Compaction has removed a put or a tombstone.
pub fn change_removed(change: &Change) -> BucketChange {
    let delete = BucketChange::delete(KEY, change.bucket_key());
    BucketChange { stored: change.stored_row().cloned(), ..delete }
}
