//! One change to one key, as stored in the history and sent to watchers.
//!
//! Changes are most of a member's memory. A small put is therefore a single allocation that holds
//! its row of the `key` bucket, which the database, the hashes and readers all use without a copy.

use std::fmt;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use super::pair::{Pair, VALUE_TAG};
use super::revision::Revision;
use crate::proto::mvccpb::KeyValue;

/// Longer values share their log entry's buffer instead of being copied.
pub(super) const PACKED_VALUE_MAX: usize = 1 << 10;
/// The length of a packed key takes one byte, so the key begins at a fixed offset.
const PACKED_KEY_MAX: usize = 127;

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
    /// Deletes, large puts, and values backed by database pages.
    Plain(Arc<Plain>),
}

struct Plain {
    revision: Revision,
    is_delete: bool,
    digest: u64,
    kv: KeyValue,
}

impl Change {
    /// A change that shares the key and value of `kv`. A delete has only `key` and `mod_revision`.
    pub(crate) fn new(revision: Revision, is_delete: bool, kv: KeyValue, digest: u64) -> Change {
        Change(Layout::Plain(Arc::new(Plain { revision, is_delete, digest, kv })))
    }

    /// A put that copies `pair`; none if that is too large.
    pub(super) fn packed(revision: Revision, pair: Pair<'_>, digest: u64) -> Option<Change> {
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

    /// Whether the change is a deletion.
    #[inline]
    pub fn is_delete(&self) -> bool {
        matches!(&self.0, Layout::Plain(plain) if plain.is_delete)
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
            Layout::Plain(plain) => &plain.kv.key,
        }
    }

    /// The key, in a buffer that does not keep the value alive.
    pub fn owned_key(&self) -> Bytes {
        match &self.0 {
            Layout::Packed(_) => Bytes::copy_from_slice(self.key()),
            Layout::Plain(plain) => plain.kv.key.clone(),
        }
    }

    /// Its fields, borrowed.
    #[inline]
    pub(super) fn pair(&self) -> Pair<'_> {
        match &self.0 {
            Layout::Packed(bytes) => Pair::decode(&bytes[ROW_AT..]),
            Layout::Plain(plain) => Pair::of(&plain.kv),
        }
    }

    /// The key-value pair, for a response or an event.
    pub fn kv(&self) -> KeyValue {
        match &self.0 {
            Layout::Packed(bytes) => {
                let (owner, pair) = (Bytes::from_owner(Arc::clone(bytes)), self.pair());
                pair.with(owner.slice_ref(pair.key), narrowed(owner, pair.value))
            }
            Layout::Plain(plain) => plain.kv.clone(),
        }
    }

    /// Its key in the `key` bucket.
    pub fn bucket_key(&self) -> Vec<u8> {
        let mut key = Vec::with_capacity(Revision::BUCKET_KEY_LEN + usize::from(self.is_delete()));
        self.encode_bucket_key(&mut key);
        key
    }

    /// Its value in the `key` bucket: a tombstone keeps the key only.
    pub fn bucket_value(&self) -> Bytes {
        match &self.0 {
            Layout::Packed(bytes) => narrowed(Bytes::from_owner(bytes.clone()), &bytes[ROW_AT..]),
            Layout::Plain(plain) if plain.is_delete => {
                KeyValue { key: self.owned_key(), ..KeyValue::default() }.encode_to_vec().into()
            }
            Layout::Plain(plain) => plain.kv.encode_to_vec().into(),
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
    pub(super) fn encode_around_value(&self, head: &mut Vec<u8>, tail: &mut Vec<u8>) -> &[u8] {
        match &self.0 {
            Layout::Packed(bytes) => head.extend_from_slice(&bytes[ROW_AT..]),
            Layout::Plain(plain) if plain.is_delete => {
                Pair { key: self.key(), ..Pair::default() }.encode(head);
            }
            Layout::Plain(plain) if plain.kv.value.len() > PACKED_VALUE_MAX => {
                return plain.kv.encode_around_value(head, tail);
            }
            Layout::Plain(_) => self.pair().encode(head),
        }
        &[]
    }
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
        (self.revision(), self.is_delete(), self.pair())
            == (other.revision(), other.is_delete(), other.pair())
    }
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if self.is_delete() { "Delete" } else { "Put" };
        f.debug_tuple(name).field(&self.revision()).field(&self.kv()).finish()
    }
}

impl KeyValue {
    /// Encodes the pair without copying its possibly large value. The encoding is the bytes added
    /// to `head`, then the returned value, then the bytes added to `tail`.
    pub fn encode_around_value(&self, head: &mut Vec<u8>, tail: &mut Vec<u8>) -> &Bytes {
        Pair { value: &[], lease: 0, ..Pair::of(self) }.encode(head);
        if !self.value.is_empty() {
            encode_key(VALUE_TAG, WireType::LengthDelimited, head);
            encode_varint(self.value.len() as u64, head);
        }
        Pair { lease: self.lease, ..Pair::default() }.encode(tail);
        &self.value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kv(key_len: usize, value_len: usize, lease: i64) -> KeyValue {
        let (key, value) = (vec![b'k'; key_len].into(), vec![0xfe; value_len].into());
        KeyValue { key, create_revision: 300, mod_revision: i64::MAX, version: 2, value, lease }
    }

    fn in_parts(change: &Change) -> Vec<u8> {
        let (mut head, mut tail) = (Vec::new(), Vec::new());
        let value = change.encode_around_value(&mut head, &mut tail);
        [&head, value, &tail].concat()
    }

    #[test]
    fn a_packed_put_reads_like_a_plain_one_and_has_the_row_that_prost_encodes() {
        let revision = Revision::new(i64::MAX, 65_535);
        for kv in [kv(1, 1, 0), kv(1, 0, 9), kv(PACKED_KEY_MAX, PACKED_VALUE_MAX, -1)] {
            let packed = Change::packed(revision, Pair::of(&kv), 77).unwrap();
            for change in [packed, Change::new(revision, false, kv.clone(), 77)] {
                assert_eq!((change.revision(), change.digest()), (revision, 77));
                assert_eq!((change.key(), &change.kv()), (&kv.key[..], &kv));
                assert_eq!(change.bucket_value(), kv.encode_to_vec());
                assert_eq!(in_parts(&change), kv.encode_to_vec());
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
            for is_delete in [false, true] {
                let change = Change::new(revision, is_delete, kv.clone(), 0);
                assert_eq!(in_parts(&change), change.bucket_value());
            }
        }
    }
}
