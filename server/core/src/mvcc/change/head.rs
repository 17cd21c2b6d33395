//! What the store knows of a change, apart from its key, without reading its value.

use std::ops::Range;

use bytes::{Buf, Bytes};

use crate::digest::{Digest, Part};
use crate::mvcc::revision::Stamp;
use crate::proto::mvccpb::KeyValue;

/// The fixed-size fields of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::mvcc) struct Head {
    pub stamp: Stamp,
    pub create_revision: i64,
    /// The stamp's revision, except in the row that a revision bump writes.
    pub mod_revision: i64,
    pub version: i64,
    pub lease: i64,
    /// The CRC-32C of the change's row in the `key` bucket.
    pub checksum: u32,
    pub row_bytes: usize,
    /// Where the value is in that row.
    pub value: Range<usize>,
}

impl Head {
    /// Combines these fields with a key and a value.
    pub fn to_kv(&self, key: Bytes, value: Bytes) -> KeyValue {
        let Head { create_revision, mod_revision, version, lease, .. } = *self;
        KeyValue { key, create_revision, mod_revision, version, value, lease }
    }

    /// Combines these fields with a key, and with the value in the change's row.
    pub fn with_row(&self, key: Bytes, mut row: Bytes) -> KeyValue {
        // Unlike `slice`, this allocates nothing for a row that has no other owner.
        row.advance(self.value.start);
        row.truncate(self.value.len());
        self.to_kv(key, row)
    }

    /// The digest of the key-value pair. The row's checksum stands in for the key and the value.
    pub fn digest(&self) -> u64 {
        Digest::of(Part::KeyValue).u64(self.checksum.into()).i64(self.mod_revision).finish()
    }
}
