//! One change to one key, as stored in the history and sent to watchers.
//!
//! A small put is a single allocation that holds its row of the `key` bucket, which the database,
//! the hashes and readers all use without a copy. A large put, or one from the archive, has a
//! `StoredRow` instead, whose bytes are in the database's file.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::pair::Pair;
use super::revision::{Revision, Stamp};
use crate::proto::mvccpb::KeyValue;
use crate::stored::{Pins, ReadError, StoredRow};

/// Longer values that stay in memory share their log entry's buffer instead of being copied.
pub(super) const PACKED_VALUE_MAX: usize = 1 << 10;
/// The length of a packed key takes one byte, so the key begins at a fixed offset.
const PACKED_KEY_MAX: usize = 127;

/// The most that is copied from the page cache for one request, or for one revision's events.
const PINNED_BYTES_MAX: usize = 2 << 20;

/// Offsets in a packed put: main revision, sub revision, digest, row.
const MAIN_AT: usize = 0;
const SUB_AT: usize = 8;
const DIGEST_AT: usize = 10;
const ROW_AT: usize = 18;
/// Room for the tags, lengths and numbers of a row.
const ROW_OVERHEAD_MAX: usize = 50;

/// A put or a delete. Clones share their memory.
#[derive(Clone)]
pub struct Change(Layout);

#[derive(Clone)]
enum Layout {
    Packed(Arc<[u8]>),
    /// Deletes and large puts.
    Plain(Arc<Plain>),
}

/// With its reference counts, 96 bytes: the next size class would cost a twentieth of all memory.
struct Plain {
    revision: Revision,
    digest: u64,
    key: Arc<[u8]>,
    create_revision: i64,
    version: i64,
    lease: i64,
    value: Kept,
}

const _: () = assert!(size_of::<Plain>() <= 80);

enum Kept {
    /// A value and its `mod_revision`, which a revision bump sets apart; none for a delete.
    Memory(Option<Box<(Bytes, i64)>>),
    Stored(Arc<StoredRow>, Range<u32>),
}

/// The value of a change that has no stored row.
fn resident(memory: &Option<Box<(Bytes, i64)>>) -> &Bytes {
    static NONE: Bytes = Bytes::new();
    memory.as_ref().map_or(&NONE, |it| &it.0)
}

/// Where a value is.
pub(super) enum Value {
    Memory(Bytes),
    /// At these bytes of a row.
    Stored(Arc<StoredRow>, Range<u32>),
}

impl Value {
    /// A value that ends `tail_bytes` before its row does.
    pub(super) fn within(row: Arc<StoredRow>, len: usize, tail_bytes: usize) -> Value {
        let end = row.size_bytes() - tail_bytes;
        Value::Stored(row, (end - len) as u32..end as u32)
    }

    /// The value of `pair`, in a new row that the database will take.
    pub(super) fn stored(pair: Pair<'_>) -> Value {
        let mut row = Vec::with_capacity(ROW_OVERHEAD_MAX + pair.key.len() + pair.value.len());
        Pair { lease: 0, ..pair }.encode(&mut row);
        let end = row.len();
        Pair { lease: pair.lease, ..Pair::default() }.encode(&mut row);
        let tail_bytes = row.len() - end;
        Value::within(StoredRow::new(row.into()), pair.value.len(), tail_bytes)
    }
}

impl Change {
    /// A change that shares the value of `kv`. A delete has only `key`.
    #[cfg(test)]
    pub(crate) fn new(revision: Revision, is_delete: bool, kv: KeyValue, digest: u64) -> Change {
        let value = (!is_delete).then(|| Value::Memory(kv.value.clone()));
        let mod_revision = if is_delete { revision.main } else { kv.mod_revision };
        Change::plain(revision, Pair { mod_revision, ..Pair::of(&kv) }, value, digest, None)
    }

    /// A put of `value` with the other fields of `pair`, or without one a delete. It shares its key
    /// with the `previous` change.
    pub(super) fn plain(
        revision: Revision,
        pair: Pair<'_>,
        value: Option<Value>,
        digest: u64,
        previous: Option<&Change>,
    ) -> Change {
        let key = match previous {
            Some(Change(Layout::Plain(previous))) => Arc::clone(&previous.key),
            _ => pair.key.into(),
        };
        let Pair { create_revision, mod_revision, version, lease, .. } = pair;
        let is_resident = matches!(value, Some(Value::Memory(_)));
        assert!(is_resident || mod_revision == revision.main, "a pair has its change's revision");
        let value = match value {
            None => Kept::Memory(None),
            Some(Value::Memory(value)) => Kept::Memory(Some(Box::new((value, mod_revision)))),
            Some(Value::Stored(row, range)) => Kept::Stored(row, range),
        };
        let plain = Plain { revision, digest, key, create_revision, version, lease, value };
        Change(Layout::Plain(Arc::new(plain)))
    }

    /// A change that was archived, with its create revision, version and lease. It has no digest,
    /// which only a key's newest change needs.
    pub(super) fn archived(
        revision: Revision,
        key: &Arc<[u8]>,
        [create_revision, version, lease]: [i64; 3],
        value: Option<Value>,
    ) -> Change {
        let value = match value {
            Some(Value::Stored(row, range)) => Kept::Stored(row, range),
            Some(Value::Memory(_)) => unreachable!("an archived value is in the file"),
            None => Kept::Memory(None),
        };
        let key = Arc::clone(key);
        let plain = Plain { revision, digest: 0, key, create_revision, version, lease, value };
        Change(Layout::Plain(Arc::new(plain)))
    }

    /// A put that copies `pair`, and so keeps no larger buffer in memory.
    pub(super) fn copied(
        revision: Revision,
        pair: Pair<'_>,
        digest: u64,
        previous: Option<&Change>,
    ) -> Change {
        Change::packed(revision, pair, digest).unwrap_or_else(|| {
            let value = Value::Memory(Bytes::copy_from_slice(pair.value));
            Change::plain(revision, pair, Some(value), digest, previous)
        })
    }

    /// A put in one allocation; none if it is too large.
    fn packed(revision: Revision, pair: Pair<'_>, digest: u64) -> Option<Change> {
        let sub = u16::try_from(revision.sub).ok()?;
        if !(1..=PACKED_KEY_MAX).contains(&pair.key.len()) || pair.value.len() > PACKED_VALUE_MAX {
            return None;
        }
        let capacity = ROW_AT + ROW_OVERHEAD_MAX + pair.key.len() + pair.value.len();
        let mut bytes = Vec::with_capacity(capacity);
        bytes.extend_from_slice(&revision.main.to_le_bytes());
        bytes.extend_from_slice(&sub.to_le_bytes());
        bytes.extend_from_slice(&digest.to_le_bytes());
        pair.encode(&mut bytes);
        Some(Change(Layout::Packed(bytes.into())))
    }

    /// The revision of the change.
    #[inline]
    pub fn revision(&self) -> Revision {
        match &self.0 {
            Layout::Packed(bytes) => Revision {
                main: i64::from_le_bytes(field(bytes, MAIN_AT)),
                sub: u16::from_le_bytes(field(bytes, SUB_AT)).into(),
            },
            Layout::Plain(plain) => plain.revision,
        }
    }

    /// Its revision, and whether it is a deletion.
    #[inline]
    pub(super) fn stamp(&self) -> Stamp {
        Stamp::new(self.revision(), self.is_delete())
    }

    /// Whether the change is a deletion.
    #[inline]
    pub fn is_delete(&self) -> bool {
        matches!(&self.0, Layout::Plain(plain) if matches!(plain.value, Kept::Memory(None)))
    }

    /// Whether it is a put that created its key.
    pub fn is_create(&self) -> bool {
        !self.is_delete() && self.head().create_revision == self.revision().main
    }

    /// The digest of its pair.
    pub(super) fn digest(&self) -> u64 {
        match &self.0 {
            Layout::Packed(bytes) => u64::from_le_bytes(field(bytes, DIGEST_AT)),
            Layout::Plain(plain) => plain.digest,
        }
    }

    /// The key that changed.
    #[inline]
    pub fn key(&self) -> &[u8] {
        match &self.0 {
            Layout::Packed(bytes) => &bytes[ROW_AT + 2..][..usize::from(bytes[ROW_AT + 1])],
            Layout::Plain(plain) => &plain.key,
        }
    }

    /// The key, in a buffer that does not keep the value alive.
    pub fn owned_key(&self) -> Bytes {
        Bytes::copy_from_slice(self.key())
    }

    /// The same, shared with other changes if possible.
    pub(super) fn shared_key(&self) -> Arc<[u8]> {
        match &self.0 {
            Layout::Packed(_) => self.key().into(),
            Layout::Plain(plain) => Arc::clone(&plain.key),
        }
    }

    /// The length and the checksum of its row in the database, and where its value is in that row.
    /// `None` for a delete, and for a put that must stay in memory.
    pub(super) fn row_summary(&self) -> Option<(u32, u32, Range<u32>)> {
        match &self.0 {
            Layout::Packed(bytes) => {
                let row = &bytes[ROW_AT..];
                let Pair { value, mod_revision, .. } = Pair::decode(row);
                let start =
                    if value.is_empty() { 0 } else { value.as_ptr().addr() - row.as_ptr().addr() };
                let value = start as u32..(start + value.len()) as u32;
                let is_plain = mod_revision == self.revision().main;
                is_plain.then(|| (row.len() as u32, crc32c::crc32c(row), value))
            }
            Layout::Plain(plain) => match &plain.value {
                Kept::Stored(row, value) => {
                    Some((row.size_bytes() as u32, row.checksum(), value.clone()))
                }
                Kept::Memory(_) => None,
            },
        }
    }

    /// Whether it holds other bytes than this row of the database, which encodes it.
    pub(super) fn differs_from(&self, row: &[u8]) -> bool {
        matches!(&self.0, Layout::Packed(bytes) if bytes[ROW_AT..] != *row)
    }

    /// Its fields, borrowed, with an empty value.
    #[inline]
    pub(super) fn head(&self) -> Pair<'_> {
        match &self.0 {
            Layout::Packed(bytes) => Pair { value: &[], ..Pair::decode(&bytes[ROW_AT..]) },
            Layout::Plain(plain) => {
                let Plain { ref key, create_revision, version, lease, .. } = **plain;
                let mod_revision = match &plain.value {
                    Kept::Memory(Some(resident)) => resident.1,
                    _ => plain.revision.main,
                };
                Pair { key, create_revision, mod_revision, version, value: &[], lease }
            }
        }
    }

    /// The length of its value.
    pub fn value_bytes(&self) -> usize {
        match &self.0 {
            Layout::Packed(bytes) => Pair::decode(&bytes[ROW_AT..]).value.len(),
            Layout::Plain(plain) => match &plain.value {
                Kept::Memory(memory) => resident(memory).len(),
                Kept::Stored(_, range) => range.len(),
            },
        }
    }

    /// Its row, if that is not kept in memory.
    #[inline]
    pub fn stored_row(&self) -> Option<&Arc<StoredRow>> {
        let Layout::Plain(plain) = &self.0 else { return None };
        if let Kept::Stored(row, _) = &plain.value { Some(row) } else { None }
    }

    /// Makes sure that its value is in memory while `pins` live, unless that would wait for the
    /// disk or they have read too much. Returns whether it is.
    #[inline]
    #[must_use]
    pub fn try_pin(&self, pins: &mut Pins) -> bool {
        self.stored_row().is_none_or(|row| pins.try_add(row, PINNED_BYTES_MAX))
    }

    /// The key-value pair, for a response or an event.
    ///
    /// # Panics
    ///
    /// If its value is neither in memory nor pinned.
    pub fn kv(&self) -> KeyValue {
        let Ok((kv, false)) = self.read() else { panic!("a value is pinned before it is read") };
        kv
    }

    /// The key-value pair, and whether it had to be read from the database's file.
    #[inline]
    pub(super) fn read(&self) -> Result<(KeyValue, bool), ReadError> {
        let plain = match &self.0 {
            Layout::Packed(bytes) => {
                let owner = Bytes::from_owner(Arc::clone(bytes));
                let pair = Pair::decode(&bytes[ROW_AT..]);
                return Ok((
                    pair.with(owner.slice_ref(pair.key), narrowed(owner, pair.value)),
                    false,
                ));
            }
            Layout::Plain(plain) => plain,
        };
        let (value, was_read) = match &plain.value {
            Kept::Memory(memory) => (resident(memory).clone(), false),
            Kept::Stored(row, range) => {
                let (mut row, was_read) = row.read()?;
                row.truncate(range.end as usize);
                row.advance(range.start as usize);
                (row, was_read)
            }
        };
        Ok((self.head().with(self.owned_key(), value), was_read))
    }

    /// The key-value pair without its value, which is not read.
    pub fn key_only(&self) -> KeyValue {
        self.head().with(self.owned_key(), Bytes::new())
    }

    /// Its key in the `key` bucket.
    pub fn bucket_key(&self) -> Vec<u8> {
        let mut key = Vec::with_capacity(Revision::BUCKET_KEY_LEN + usize::from(self.is_delete()));
        self.encode_bucket_key(&mut key);
        key
    }

    /// Its value in the `key` bucket, until that is committed: a tombstone keeps the key only.
    pub fn bucket_value(&self) -> Bytes {
        if let Layout::Packed(bytes) = &self.0 {
            return narrowed(Bytes::from_owner(bytes.clone()), &bytes[ROW_AT..]);
        }
        let mut head = Vec::new();
        let mut tail = Vec::new();
        match self.encode_around_value(&mut head, &mut tail) {
            Body::Bytes([]) => head.into_boxed_slice().into(),
            Body::Bytes(value) => [&head, value, &tail].concat().into(),
            Body::Row(row) => row.read().expect("a row is in memory until its commit").0,
        }
    }

    /// The memory of a packed put; empty for other changes.
    #[inline]
    pub(super) fn packed_bytes(&self) -> &[u8] {
        if let Layout::Packed(bytes) = &self.0 { bytes } else { &[] }
    }

    pub(super) fn encode_bucket_key(&self, buffer: &mut Vec<u8>) {
        buffer.extend_from_slice(&self.revision().bucket_key());
        if self.is_delete() {
            buffer.push(b't');
        }
    }

    /// Encodes the bucket value in three parts, like `KeyValue::encode_around_value`. A small row
    /// goes entirely into `head`.
    pub(super) fn encode_around_value(&self, head: &mut Vec<u8>, tail: &mut Vec<u8>) -> Body<'_> {
        match &self.0 {
            Layout::Packed(bytes) => head.extend_from_slice(&bytes[ROW_AT..]),
            Layout::Plain(plain) => match &plain.value {
                Kept::Stored(row, _) => return Body::Row(row),
                Kept::Memory(None) => Pair { key: self.key(), ..Pair::default() }.encode(head),
                Kept::Memory(memory) => {
                    let pair = Pair { value: resident(memory), ..self.head() };
                    if pair.value.len() > PACKED_VALUE_MAX {
                        pair.encode_around_value(head, tail);
                        return Body::Bytes(pair.value);
                    }
                    pair.encode(head);
                }
            },
        }
        Body::Bytes(&[])
    }
}

/// The part of a bucket value that is too large to be copied.
#[derive(Clone, Copy)]
pub(super) enum Body<'a> {
    Bytes(&'a [u8]),
    Row(&'a StoredRow),
}

#[inline]
fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("a packed put has a whole header")
}

/// Like `slice_ref`, but without a reference count increment and decrement.
fn narrowed(mut owner: Bytes, part: &[u8]) -> Bytes {
    if part.is_empty() {
        return Bytes::new();
    }
    let offset = part.as_ptr().addr() - owner.as_ptr().addr();
    owner.advance(offset);
    owner.truncate(part.len());
    owner
}

impl PartialEq for Change {
    fn eq(&self, other: &Change) -> bool {
        let fields = |change: &Change| {
            (change.revision(), change.is_delete(), change.read().ok().map(|it| it.0))
        };
        fields(self) == fields(other)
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
    /// to `head`, then the returned value, then the bytes added to `tail`.
    pub fn encode_around_value(&self, head: &mut Vec<u8>, tail: &mut Vec<u8>) -> &Bytes {
        Pair::of(self).encode_around_value(head, tail);
        &self.value
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    fn kv(key_len: usize, value_len: usize, lease: i64) -> KeyValue {
        let key = vec![b'k'; key_len].into();
        let value = vec![0xfe; value_len].into();
        KeyValue { key, create_revision: 300, mod_revision: i64::MAX, version: 2, value, lease }
    }

    #[test]
    fn a_put_reads_alike_in_each_layout_and_has_the_row_that_prost_encodes() {
        let revision = Revision::new(i64::MAX, 65_535);
        for kv in [kv(1, 1, 0), kv(1, 0, 9), kv(PACKED_KEY_MAX, PACKED_VALUE_MAX, -1)] {
            let packed = Change::packed(revision, Pair::of(&kv), 77).unwrap();
            let value = Some(Value::stored(Pair::of(&kv)));
            let stored = Change::plain(revision, Pair::of(&kv), value, 77, None);
            for change in [packed, stored, Change::new(revision, false, kv.clone(), 77)] {
                assert_eq!((change.revision(), change.digest()), (revision, 77));
                assert_eq!((change.key(), &change.kv()), (&kv.key[..], &kv));
                assert_eq!(change.bucket_value(), kv.encode_to_vec());
            }
        }
    }

    #[test]
    fn changes_outside_the_limits_are_not_packed() {
        for (sub, kv) in [
            (65_536, kv(1, 1, 0)),
            (0, kv(0, 1, 0)),
            (0, kv(PACKED_KEY_MAX + 1, 1, 0)),
            (0, kv(1, PACKED_VALUE_MAX + 1, 7)),
        ] {
            let revision = Revision::new(2, sub);
            assert_eq!(Change::packed(revision, Pair::of(&kv), 0), None);
            let tombstone = KeyValue { key: kv.key.clone(), ..KeyValue::default() };
            for (is_delete, row) in [(false, &kv), (true, &tombstone)] {
                let change = Change::new(revision, is_delete, kv.clone(), 0);
                assert_eq!(change.bucket_value(), row.encode_to_vec());
            }
        }
    }
}
