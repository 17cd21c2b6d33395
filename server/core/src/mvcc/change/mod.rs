//! One change to one key, as stored in the history and sent to watchers.
//!
//! A **whole** change is a single allocation that holds its row of the `key` bucket, which the
//! database and readers use without a copy. An **archived** one is a record in a segment, and its
//! value is only in the database's file.

pub(super) mod fields;
pub(super) mod head;

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost::{DecodeError, Message};
use triomphe::ThinArc;

use self::fields::RowFields;
use self::head::Head;
use super::log::segment::Record;
use super::revision::{Revision, Stamp};
use crate::proto::mvccpb::KeyValue;
use crate::stored::{Pins, ReadError, StoredRow};

/// The most bytes that one request, or one revision's events, may copy from the page cache. The
/// value is a chosen margin: a larger one saves trips to a worker, but lengthens a step.
const PINNED_BYTES_MAX: usize = 2 << 20;

/// A row up to this size is copied for each reader, which is cheaper than sharing one copy.
const COPIED_BYTES_MAX: usize = 1 << 10;

/// The same for a key.
const COPIED_KEY_BYTES_MAX: usize = 128;

/// A put or a delete. Clones share their memory.
#[derive(Clone)]
pub struct Change(Layout);

#[derive(Clone)]
enum Layout {
    Whole(Whole),
    Archived(Record),
}

/// An encoded row, in one allocation with its decoded fields.
#[derive(Clone)]
struct Whole(ThinArc<Decoded, u8>);

struct Decoded {
    head: Head,
    /// Where the key is in the row.
    key: Range<usize>,
}

impl Whole {
    #[inline]
    fn decoded(&self) -> &Decoded {
        &self.0.header.header
    }
}

impl AsRef<[u8]> for Whole {
    fn as_ref(&self) -> &[u8] {
        &self.0.slice
    }
}

/// A key-value pair, and how it was obtained.
pub(super) struct Loaded {
    pub kv: KeyValue,
    /// Whether the value had to be read from the database's file.
    pub is_from_file: bool,
}

impl From<Record> for Change {
    fn from(record: Record) -> Change {
        Change(Layout::Archived(record))
    }
}

impl Change {
    /// Encodes a change. For a delete, only the key of `kv` is kept.
    pub(crate) fn new(revision: Revision, is_delete: bool, kv: KeyValue) -> Change {
        let kv = if is_delete { KeyValue { key: kv.key, ..KeyValue::default() } } else { kv };
        Change::of_row(Stamp::new(revision, is_delete), &kv.encode_to_vec())
            .expect("a pair that was just encoded can be decoded")
    }

    /// Decodes a row of the `key` bucket. The row is copied, so that the change does not keep a
    /// larger buffer or a file mapping alive.
    pub(super) fn of_row(stamp: Stamp, row: &[u8]) -> Result<Change, DecodeError> {
        let kv = RowFields::decode(row)?;
        let head = Head {
            stamp,
            create_revision: kv.create_revision,
            mod_revision: if stamp.is_delete() { stamp.revision().main } else { kv.mod_revision },
            version: kv.version,
            lease: kv.lease,
            checksum: crate::crc::of(row),
            row_bytes: row.len(),
            value: if stamp.is_delete() { 0..0 } else { kv.value },
        };
        let whole = ThinArc::from_header_and_slice(Decoded { head, key: kv.key }, row);
        Ok(Change(Layout::Whole(Whole(whole))))
    }

    /// The change's revision, and whether it is a deletion.
    #[inline]
    pub(super) fn stamp(&self) -> Stamp {
        match &self.0 {
            Layout::Whole(whole) => whole.decoded().head.stamp,
            Layout::Archived(record) => record.stamp(),
        }
    }

    /// The revision of the change.
    #[inline]
    pub fn revision(&self) -> Revision {
        self.stamp().revision()
    }

    /// Whether the change is a deletion.
    #[inline]
    pub fn is_delete(&self) -> bool {
        self.stamp().is_delete()
    }

    /// Whether it is a put that created its key.
    pub fn is_create(&self) -> bool {
        !self.is_delete() && self.head().create_revision == self.revision().main
    }

    pub(super) fn is_archived(&self) -> bool {
        matches!(self.0, Layout::Archived(_))
    }

    /// The key that changed.
    #[inline]
    pub fn key(&self) -> &[u8] {
        match &self.0 {
            Layout::Whole(whole) => &whole.as_ref()[whole.decoded().key.clone()],
            Layout::Archived(record) => record.key(),
        }
    }

    /// The key, in a buffer that does not keep the value alive.
    pub fn owned_key(&self) -> Bytes {
        Bytes::copy_from_slice(self.key())
    }

    /// Like `owned_key`, but the buffer of a long key may keep its segment alive.
    fn response_key(&self) -> Bytes {
        match &self.0 {
            Layout::Archived(record) if record.key().len() > COPIED_KEY_BYTES_MAX => {
                Bytes::from_owner(record.clone())
            }
            _ => self.owned_key(),
        }
    }

    /// The change's fields other than the key and the value.
    #[inline]
    pub(super) fn head(&self) -> Head {
        match &self.0 {
            Layout::Whole(whole) => whole.decoded().head.clone(),
            Layout::Archived(record) => record.head(),
        }
    }

    /// The length of the value in bytes.
    pub fn value_bytes(&self) -> usize {
        self.head().value.len()
    }

    /// The length of the change's row in the `key` bucket.
    pub fn row_bytes(&self) -> usize {
        self.head().row_bytes
    }

    /// The change's row in the database, if the value has to be read from there.
    #[inline]
    pub fn stored_row(&self) -> Option<StoredRow> {
        let Layout::Archived(record) = &self.0 else { return None };
        record.stored_row(&record.head())
    }

    /// Keeps the change's value in memory while `pins` live. Returns false if that would wait for
    /// the disk, or if `pins` have already read too many bytes.
    #[inline]
    #[must_use]
    pub fn try_pin(&self, pins: &mut Pins) -> bool {
        self.stored_row().is_none_or(|row| pins.try_add(&row, PINNED_BYTES_MAX))
    }

    /// The key-value pair, for a response or an event.
    ///
    /// # Panics
    ///
    /// If its value is neither in memory nor pinned.
    pub fn kv(&self) -> KeyValue {
        let Ok(Loaded { kv, is_from_file: false }) = self.load() else {
            panic!("a value is pinned before it is read")
        };
        kv
    }

    /// The key-value pair, unless that would wait for the disk.
    pub(super) fn try_kv(&self, pins: &mut Pins) -> Option<KeyValue> {
        let Layout::Archived(record) = &self.0 else { return Some(self.kv()) };
        let head = record.head();
        let row = match record.stored_row(&head) {
            Some(row) if row.size_bytes <= COPIED_BYTES_MAX => row,
            _ => return self.try_pin(pins).then(|| self.kv()),
        };
        Some(head.with_row(self.owned_key(), row.read_cached()?.into()))
    }

    /// The key-value pair. Blocks on the database's file unless the value is in memory or pinned.
    #[inline]
    pub(super) fn load(&self) -> Result<Loaded, ReadError> {
        let head = self.head();
        let (key, row, is_from_file) = match &self.0 {
            Layout::Whole(whole) => {
                let row = Bytes::from_owner(whole.clone());
                (row.slice(whole.decoded().key.clone()), row, false)
            }
            Layout::Archived(record) => {
                // An empty value needs no row.
                let Some(stored) = record.stored_row(&head) else {
                    return Ok(Loaded { kv: self.key_only(), is_from_file: false });
                };
                let read = stored.read()?;
                (self.response_key(), read.bytes, read.is_from_file)
            }
        };
        Ok(Loaded { kv: head.with_row(key, row), is_from_file })
    }

    /// Shows the value to `look`, and returns whether it was read from the file. Blocks as `load`
    /// does, but keeps no copy.
    pub(super) fn inspect<T>(&self, look: impl FnOnce(&[u8]) -> T) -> Result<(T, bool), ReadError> {
        let head = self.head();
        match &self.0 {
            Layout::Whole(whole) => Ok((look(&whole.as_ref()[head.value]), false)),
            Layout::Archived(record) => match record.stored_row(&head) {
                Some(stored) => stored.inspect(|row| look(&row[head.value])),
                None => Ok((look(&[]), false)),
            },
        }
    }

    /// The key-value pair without its value, which is not read.
    pub fn key_only(&self) -> KeyValue {
        self.head().to_kv(self.response_key(), Bytes::new())
    }

    /// The key of the change's row in the `key` bucket.
    pub fn bucket_key(&self) -> Vec<u8> {
        let (key, len) = self.stamp().bucket_key();
        key[..len].to_vec()
    }

    /// The value of the change's row in the `key` bucket.
    ///
    /// # Panics
    ///
    /// If the change is archived, which happens only after it is committed.
    pub fn bucket_value(&self) -> Bytes {
        let Layout::Whole(whole) = &self.0 else { panic!("a row is in memory until its commit") };
        Bytes::from_owner(whole.clone())
    }
}

impl PartialEq for Change {
    fn eq(&self, other: &Change) -> bool {
        self.head() == other.head() && self.key() == other.key()
    }
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.is_delete() { "Delete" } else { "Put" };
        f.debug_tuple(name).field(&self.revision()).field(&self.key_only()).finish()
    }
}

impl KeyValue {
    /// Encodes the pair without copying its possibly large value. The encoding is the bytes added
    /// to `before`, then the returned value, then the bytes added to `after`.
    pub fn encode_around_value(&self, before: &mut Vec<u8>, after: &mut Vec<u8>) -> &Bytes {
        let field = |tag, wire_type, number: i64, to: &mut Vec<u8>| {
            if number != 0 {
                encode_key(tag, wire_type, to);
                encode_varint(number as u64, to);
            }
        };
        // The tags are those of `mvccpb.KeyValue`.
        field(1, WireType::LengthDelimited, self.key.len() as i64, before);
        before.extend_from_slice(&self.key);
        field(2, WireType::Varint, self.create_revision, before);
        field(3, WireType::Varint, self.mod_revision, before);
        field(4, WireType::Varint, self.version, before);
        field(5, WireType::LengthDelimited, self.value.len() as i64, before);
        field(6, WireType::Varint, self.lease, after);
        &self.value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_has_the_row_that_prost_encodes() {
        for (key_len, value_len, lease) in [(1, 1, 0), (0, 0, 9), (300, 70_000, -1)] {
            let key = vec![b'k'; key_len].into();
            let value = vec![0xfe; value_len].into();
            let mod_revision = i64::MAX;
            let kv = KeyValue { key, create_revision: 300, mod_revision, version: 2, value, lease };
            let change = Change::new(Revision::new(i64::MAX, 65_536), false, kv.clone());
            assert_eq!((change.key(), &change.kv()), (&kv.key[..], &kv));
            let (mut head, mut tail) = Default::default();
            let value = kv.encode_around_value(&mut head, &mut tail);
            assert_eq!(change.bucket_value(), [&head[..], value, &tail].concat());
        }
    }
}
