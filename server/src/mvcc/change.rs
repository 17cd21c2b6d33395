//! One change of one key, as the history keeps it and watchers tell it.

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use super::revision::Revision;
use crate::proto::mvccpb::KeyValue;

/// The number of `KeyValue.value`, behind which only that of the lease stands.
const VALUE_TAG: u32 = 5;

/// A shorter value is cheaper to copy than to go around.
const SMALL_BYTES: usize = 512;

/// A put or a delete. The history shares it behind an `Arc`.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// When.
    pub revision: Revision,
    /// Whether the key ceased to exist.
    pub is_delete: bool,
    /// As an event shows it: of a delete only `key` and `mod_revision` are set.
    pub kv: KeyValue,
    /// Of `kv`, see `Digest`.
    pub(crate) digest: u64,
    /// Running sum over the history up to and with this change, see `Store::digest`.
    pub(crate) trail: u64,
}

impl Change {
    /// Its key in the `key` bucket.
    pub fn bucket_key(&self) -> Vec<u8> {
        let mut key = Vec::with_capacity(Revision::BUCKET_KEY_LEN + usize::from(self.is_delete));
        self.encode_bucket_key(&mut key);
        key
    }

    /// Its value in the `key` bucket: a tombstone keeps the key only.
    pub fn bucket_value(&self) -> Vec<u8> {
        // Exactly as long: what becomes of it is not copied again.
        let room = if self.is_delete { 0 } else { self.kv.encoded_len() };
        let mut value = Vec::with_capacity(room);
        self.encode_bucket_value(&mut value);
        value
    }

    pub(super) fn encode_bucket_key(&self, buffer: &mut Vec<u8>) {
        buffer.extend_from_slice(&self.revision.bucket_key());
        if self.is_delete {
            buffer.push(b't');
        }
    }

    pub(super) fn encode_bucket_value(&self, buffer: &mut Vec<u8>) {
        let encoded = if self.is_delete {
            KeyValue { key: self.kv.key.clone(), ..KeyValue::default() }.encode(buffer)
        } else {
            self.kv.encode(buffer)
        };
        encoded.expect("a vector has room");
    }

    /// The same in three parts, as `KeyValue::encode_around_value` makes them; a small one is
    /// all in the first.
    pub(super) fn encode_around_value(&self, head: &mut Vec<u8>, tail: &mut Vec<u8>) -> &[u8] {
        if self.is_delete || self.kv.value.len() < SMALL_BYTES {
            self.encode_bucket_value(head);
            return &[];
        }
        self.kv.encode_around_value(head, tail)
    }
}

impl KeyValue {
    /// Encodes a pair in three parts, of which the second, which may be large, is not copied: it is
    /// returned, and stands between what is added to `head` and to `tail`.
    pub fn encode_around_value(&self, head: &mut Vec<u8>, tail: &mut Vec<u8>) -> &Bytes {
        let before = KeyValue { value: Bytes::new(), lease: 0, ..self.clone() };
        before.encode(head).expect("a vector has room");
        if !self.value.is_empty() {
            encode_key(VALUE_TAG, WireType::LengthDelimited, head);
            encode_varint(self.value.len() as u64, head);
        }
        let after = KeyValue { lease: self.lease, ..KeyValue::default() };
        after.encode(tail).expect("a vector has room");
        &self.value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_in_parts_is_the_same_pair() {
        let kv = |value: &'static [u8], lease| KeyValue {
            key: Bytes::from_static(b"k"),
            create_revision: 300,
            mod_revision: 301,
            version: 2,
            value: Bytes::from_static(value),
            lease,
        };
        let large: &'static [u8] = &[7; 1_000];
        for (kv, is_delete) in [
            (kv(b"v", 0), false),
            (kv(b"", 9), false),
            (kv(large, i64::MAX), false),
            (kv(b"v", 1), true),
        ] {
            let revision = Revision::new(301, 0);
            let change = Change { revision, is_delete, kv, digest: 0, trail: 0 };
            let (mut head, mut tail) = (Vec::new(), Vec::new());
            let value = change.encode_around_value(&mut head, &mut tail);
            assert_eq!([&head, value, &tail].concat(), change.bucket_value());
        }
    }
}
