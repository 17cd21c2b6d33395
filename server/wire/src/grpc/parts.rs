//! Encodes large responses part by part, as their clients read them. A list of a hundred megabytes
//! thus holds up nobody else, and is never in memory twice. The bytes are those that `prost` makes.

use std::iter;

use bytes::Bytes;
use detcd::proto::etcdserverpb as pb;
use detcd::proto::etcdserverpb::response_op::Response;
use detcd::proto::mvccpb::KeyValue;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, message};

/// Values of at least this size are sent from the member's buffers without copying.
pub(super) const SHARED_BYTES: usize = 4 << 10;

/// A part ends once it has this size.
const PART_BYTES: usize = 16 << 10;

/// A message's encoding, as runs of parts that are made on demand.
#[derive(Default)]
pub(super) struct Parts(Vec<Box<dyn Iterator<Item = Bytes> + Send>>);

/// A message that may hold any number of keys.
pub(super) trait Divisible: Message {
    /// Adds its fields, in the order of their numbers.
    fn divide(self, parts: &mut Parts);
}

impl Parts {
    pub fn of(message: impl Divisible) -> impl Iterator<Item = Bytes> + Send {
        let mut parts = Parts::default();
        message.divide(&mut parts);
        parts.0.into_iter().flatten().filter(|part| !part.is_empty())
    }

    fn bytes(&mut self, bytes: Vec<u8>) {
        self.0.push(Box::new(iter::once(bytes.into())));
    }

    /// Begins a field of so many bytes.
    fn field(&mut self, tag: u32, length: usize) {
        let mut head = Vec::new();
        field(tag, length, &mut head);
        self.bytes(head);
    }

    /// An operation of a transaction, whose only field is `response`.
    fn operation(&mut self, tag: u32, response: impl Divisible) {
        let length = response.encoded_len();
        self.field(3, 1 + encoded_len_varint(length as u64) + length);
        self.field(tag, length);
        response.divide(self);
    }

    fn pairs(&mut self, tag: u32, pairs: Vec<KeyValue>) {
        let (mut pairs, mut tail) = (pairs.into_iter(), Vec::new());
        let next = move || {
            let mut part = std::mem::take(&mut tail);
            while part.len() < PART_BYTES
                && let Some(kv) = pairs.next()
            {
                field(tag, kv.encoded_len(), &mut part);
                let value = kv.encode_around_value(&mut part, &mut tail);
                if value.len() >= SHARED_BYTES {
                    return Some([part.into(), kv.value]);
                }
                part.extend_from_slice(value);
                part.append(&mut tail);
            }
            (!part.is_empty()).then(|| [part.into(), Bytes::new()])
        };
        self.0.push(Box::new(iter::from_fn(next).flatten()));
    }
}

fn field(tag: u32, length: usize, bytes: &mut Vec<u8>) {
    encode_key(tag, WireType::LengthDelimited, bytes);
    encode_varint(length as u64, bytes);
}

impl Divisible for pb::RangeResponse {
    fn divide(self, parts: &mut Parts) {
        let pb::RangeResponse { header, kvs, more, count } = self;
        parts.bytes(pb::RangeResponse { header, ..Default::default() }.encode_to_vec());
        parts.pairs(2, kvs);
        parts.bytes(pb::RangeResponse { more, count, ..Default::default() }.encode_to_vec());
    }
}

impl Divisible for pb::RangeStreamResponse {
    fn divide(self, parts: &mut Parts) {
        let pb::RangeStreamResponse { range_response: Some(range) } = self else { return };
        parts.field(1, range.encoded_len());
        range.divide(parts);
    }
}

impl Divisible for pb::DeleteRangeResponse {
    fn divide(mut self, parts: &mut Parts) {
        let pairs = std::mem::take(&mut self.prev_kvs);
        parts.bytes(self.encode_to_vec());
        parts.pairs(3, pairs);
    }
}

impl Divisible for pb::PutResponse {
    fn divide(mut self, parts: &mut Parts) {
        let pair = self.prev_kv.take();
        parts.bytes(self.encode_to_vec());
        parts.pairs(2, pair.into_iter().collect());
    }
}

impl Divisible for pb::TxnResponse {
    fn divide(mut self, parts: &mut Parts) {
        let operations = std::mem::take(&mut self.responses);
        parts.bytes(self.encode_to_vec());
        for operation in operations {
            match operation.response {
                Some(Response::ResponseRange(range)) => parts.operation(1, range),
                Some(Response::ResponsePut(put)) => parts.operation(2, put),
                Some(Response::ResponseDeleteRange(delete)) => parts.operation(3, delete),
                Some(Response::ResponseTxn(nested)) => parts.operation(4, *nested),
                None => parts.field(3, 0),
            }
        }
    }
}

impl Divisible for pb::WatchResponse {
    fn divide(mut self, parts: &mut Parts) {
        let mut events = std::mem::take(&mut self.events).into_iter();
        parts.bytes(self.encode_to_vec());
        parts.0.push(Box::new(iter::from_fn(move || {
            let mut part = Vec::with_capacity(2 * PART_BYTES);
            while part.len() < PART_BYTES
                && let Some(event) = events.next()
            {
                message::encode(11, &event, &mut part);
            }
            (!part.is_empty()).then(|| part.into())
        })));
    }
}

#[cfg(test)]
mod tests {
    use detcd::proto::mvccpb::Event;

    use super::*;

    fn check(message: impl Divisible + Clone) {
        let parts: Vec<Bytes> = Parts::of(message.clone()).collect();
        assert!(parts.concat() == message.encode_to_vec());
        assert!(parts.iter().all(|part| part.len() < 2 * PART_BYTES));
    }

    fn pairs(sizes: &[usize]) -> Vec<KeyValue> {
        let pair = |size: &usize| KeyValue {
            key: vec![1; 200].into(),
            mod_revision: 7,
            value: vec![2; *size].into(),
            lease: *size as i64 % 2,
            ..KeyValue::default()
        };
        sizes.iter().map(pair).collect()
    }

    #[test]
    fn parts_are_small_and_add_up_to_the_whole_encoding() {
        let shared = SHARED_BYTES;
        for sizes in [&[][..], &[3], &[shared + 1], &[0, shared, 9], &[shared; 3], &[999; 500]] {
            let (header, kvs) = (Some(Default::default()), pairs(sizes));
            let range = pb::RangeResponse { header, kvs: kvs.clone(), more: true, count: 9 };
            check(range.clone());
            check(pb::RangeStreamResponse { range_response: Some(range.clone()) });
            let events = kvs.iter().map(|kv| Event { kv: Some(kv.clone()), ..Event::default() });
            let events = events.collect();
            check(pb::WatchResponse { header, events, fragment: true, ..Default::default() });
            let put = pb::PutResponse { header, prev_kv: kvs.first().cloned() };
            let delete = pb::DeleteRangeResponse { header, deleted: 2, prev_kvs: kvs };
            let responses = [
                Some(Response::ResponseRange(range)),
                Some(Response::ResponsePut(put)),
                None,
                Some(Response::ResponseDeleteRange(delete)),
            ];
            let responses = responses.map(|response| pb::ResponseOp { response }).to_vec();
            let mut txn = pb::TxnResponse { header, succeeded: true, responses };
            let response = Some(Response::ResponseTxn(Box::new(txn.clone())));
            txn.responses.push(pb::ResponseOp { response });
            check(txn);
        }
    }

    #[test]
    fn large_values_are_not_copied() {
        let kvs = pairs(&[SHARED_BYTES]);
        let address = kvs[0].value.as_ptr();
        let mut parts = Parts::of(pb::RangeResponse { kvs, ..Default::default() });
        assert!(parts.any(|part| part.as_ptr() == address));
    }
}
