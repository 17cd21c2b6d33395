//! The interface between a member and the driver that stores its database: atomic, ordered writes
//! tagged with a consistent index, their receipts, and database and snapshot tasks.

use bytes::Bytes;

use super::snap::MembersImage;
use crate::id::MemberId;
use crate::message::{RaftMessage, SnapshotMark};

/// A change of one key of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BucketChange {
    /// The bucket's name: `key`, `lease`, `members`, ...
    pub bucket: &'static str,
    /// The key within it.
    pub key: Bytes,
    /// The new value, or `None` to delete the key.
    pub value: Option<Bytes>,
    /// The size of the row that is deleted. It is 0 for a put, and if the size is unknown.
    pub deleted_bytes: u64,
}

impl BucketChange {
    /// Inserts or replaces a row.
    pub fn put(
        bucket: &'static str,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> BucketChange {
        BucketChange { bucket, key: key.into(), value: Some(value.into()), deleted_bytes: 0 }
    }

    /// Deletes a row.
    pub fn delete(bucket: &'static str, key: impl Into<Bytes>) -> BucketChange {
        BucketChange { bucket, key: key.into(), value: None, deleted_bytes: 0 }
    }
}

/// Lets a commit take borrowed changes as well as owned ones.
impl From<&BucketChange> for BucketChange {
    fn from(change: &BucketChange) -> BucketChange {
        change.clone()
    }
}

/// Concatenates two lists of changes, reusing the list with the larger capacity. One request may
/// change millions of rows, and each copy of their list would add to the peak of memory.
pub(crate) fn concat_changes(
    mut earlier: Vec<BucketChange>,
    mut later: Vec<BucketChange>,
) -> Vec<BucketChange> {
    if earlier.capacity() >= later.capacity() {
        earlier.append(&mut later);
        return earlier;
    }
    later.splice(..0, earlier);
    later
}

/// The position of a write in the member's sequence of database writes, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DatabaseNumber(pub u64);

/// One transaction of the database.
#[must_use = "dropping a database write loses what was applied"]
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct DatabaseWrite {
    /// The sequence number.
    pub number: DatabaseNumber,
    /// The index of the last entry whose effects it holds.
    pub consistent_index: u64,
    /// The term of that entry.
    pub consistent_term: u64,
    /// The changes, in order.
    pub changes: Vec<BucketChange>,
}

impl DatabaseWrite {
    /// The receipt for this and all earlier writes. Call only once they are durable.
    pub(crate) fn committed(&self, size: DatabaseSize) -> DatabaseReceipt {
        DatabaseReceipt { up_to: self.number, consistent_index: self.consistent_index, size }
    }
}

/// The size of a database. Zero means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct DatabaseSize {
    /// The size that etcd reports: all pages up to the high water mark.
    pub total_bytes: u64,
    /// The size without free pages.
    pub in_use_bytes: u64,
    /// In a receipt, the part of `in_use_bytes` that the commit has freed. The next commit can
    /// reuse that space, unless a reader still needs it.
    pub freed_bytes: u64,
}

/// Proof that all writes up to a number are durable, and with them the effects of all entries up to
/// an index: snapshots and log truncation wait for it. Made only by `DatabaseWrite::committed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DatabaseReceipt {
    up_to: DatabaseNumber,
    consistent_index: u64,
    size: DatabaseSize,
}

impl DatabaseReceipt {
    /// The highest number covered.
    pub fn up_to(&self) -> DatabaseNumber {
        self.up_to
    }

    /// The last index whose effects are covered.
    pub fn consistent_index(&self) -> u64 {
        self.consistent_index
    }

    /// The database's size after the commit.
    pub fn size(&self) -> DatabaseSize {
        self.size
    }
}

/// Identifies a database state pinned for a transfer. Assigned by the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PinId(pub u64);

/// Snapshot work for the driver. Installing a received snapshot is not a task: the member stages
/// `LogWrite::Snapshot`, and the driver installs the database received for that index before it
/// reports the write as durable.
#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotTask {
    /// Write the `.snap` file, then the log record, then release older segments. The database
    /// already covers the snapshot's index. `Input::SnapshotDone` follows.
    Save {
        /// The snapshot's log position.
        mark: Box<SnapshotMark>,
        /// The membership at that position.
        members: MembersImage,
    },
    /// Pin the database's state after all earlier writes; `Input::SnapshotPinned` follows.
    Pin(PinId),
    /// Read the next chunk of the pinned state for a client; `Input::SnapshotRead` follows.
    Read(PinId),
    /// Send the message with the pinned database as its body; `Input::SnapshotStatus` follows.
    Send {
        /// The receiver.
        to: MemberId,
        /// Raft's message.
        message: RaftMessage,
        /// The body.
        pin: PinId,
    },
    /// Release the pin, and abort any transfer that still uses it.
    Unpin(PinId),
    /// Remove the oldest snapshots and released log segments beyond the retention limits.
    Purge,
}

/// Identifies a `DatabaseTask`. Assigned by the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DatabaseTaskId(pub u64);

/// An operation on the whole database, run after all earlier writes. `Input::DatabaseTaskDone`
/// follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DatabaseTask {
    /// Write a compact copy of the database and switch to it.
    Defragment,
    /// CRC-32C over all buckets as etcd computes it (contract-cluster.md, section 8.6).
    Hash,
}

/// The result of a `DatabaseTask`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DatabaseAnswer {
    /// The size after `Defragment`.
    Defragmented(DatabaseSize),
    /// The result of `Hash`.
    Hash(u32),
    /// The task failed, and the database is unchanged.
    Failed(String),
}
