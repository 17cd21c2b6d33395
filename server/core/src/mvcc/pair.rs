//! A `KeyValue` that borrows its key and value, with the same protobuf encoding.

use std::array;

use bytes::Bytes;
use prost::encoding::{WireType, decode_varint, encode_key, encode_varint};

use crate::digest::Digest;
use crate::proto::mvccpb::KeyValue;

const KEY_TAG: u32 = 1;
const CREATE_TAG: u32 = 2;
const MOD_TAG: u32 = 3;
const VERSION_TAG: u32 = 4;
const VALUE_TAG: u32 = 5;
const LEASE_TAG: u32 = 6;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Pair<'a> {
    pub key: &'a [u8],
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub value: &'a [u8],
    pub lease: i64,
}

impl<'a> Pair<'a> {
    pub(super) fn of(kv: &'a KeyValue) -> Pair<'a> {
        let KeyValue { ref key, create_revision, mod_revision, version, ref value, lease } = *kv;
        Pair { key, create_revision, mod_revision, version, value, lease }
    }

    /// Converts to a `KeyValue`, given owned buffers for the key and value.
    pub(super) fn with(self, key: Bytes, value: Bytes) -> KeyValue {
        let Pair { create_revision, mod_revision, version, lease, .. } = self;
        KeyValue { key, create_revision, mod_revision, version, value, lease }
    }

    pub(super) fn encode(&self, row: &mut Vec<u8>) {
        let mut field = |tag, wire_type, number: u64, bytes: &[u8]| {
            if number != 0 {
                encode_key(tag, wire_type, row);
                encode_varint(number, row);
                row.extend_from_slice(bytes);
            }
        };
        field(KEY_TAG, WireType::LengthDelimited, self.key.len() as u64, self.key);
        field(CREATE_TAG, WireType::Varint, self.create_revision as u64, &[]);
        field(MOD_TAG, WireType::Varint, self.mod_revision as u64, &[]);
        field(VERSION_TAG, WireType::Varint, self.version as u64, &[]);
        field(VALUE_TAG, WireType::LengthDelimited, self.value.len() as u64, self.value);
        field(LEASE_TAG, WireType::Varint, self.lease as u64, &[]);
    }

    /// Encodes all but the bytes of the value: what precedes them into `head`, the rest into
    /// `tail`.
    pub(super) fn encode_around_value(&self, head: &mut Vec<u8>, tail: &mut Vec<u8>) {
        Pair { value: &[], lease: 0, ..*self }.encode(head);
        if !self.value.is_empty() {
            encode_key(VALUE_TAG, WireType::LengthDelimited, head);
            encode_varint(self.value.len() as u64, head);
        }
        Pair { lease: self.lease, ..Pair::default() }.encode(tail);
    }

    /// Decodes the output of `encode`. Not for untrusted input.
    pub(super) fn decode(mut row: &'a [u8]) -> Pair<'a> {
        let mut pair = Pair::default();
        while let Some(key) = row.split_off_first() {
            let number = decode_varint(&mut row).expect("a number follows each tag");
            match u32::from(key >> 3) {
                KEY_TAG => (pair.key, row) = row.split_at(number as usize),
                CREATE_TAG => pair.create_revision = number as i64,
                MOD_TAG => pair.mod_revision = number as i64,
                VERSION_TAG => pair.version = number as i64,
                VALUE_TAG => (pair.value, row) = row.split_at(number as usize),
                _ => pair.lease = number as i64,
            }
        }
        pair
    }
}

/// The digests of several pairs, each given with its `is_delete` flag.
pub(super) fn digests_of<const N: usize>(pairs: [(Pair<'_>, bool); N]) -> [u64; N] {
    let keys = pairs.map(|(kv, is_delete)| Digest::of(if is_delete { 3 } else { 2 }).bytes(kv.key));
    let digests = Digest::bytes_each(keys, pairs.map(|(kv, _)| kv.value));
    array::from_fn(|index| {
        let (kv, _) = pairs[index];
        let digest = digests[index].i64(kv.create_revision).i64(kv.mod_revision);
        digest.i64(kv.version).i64(kv.lease).finish()
    })
}
