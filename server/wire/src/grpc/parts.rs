//! Sizes, encodes and frees large responses incrementally. A 100 MB list therefore blocks no other
//! client, and is never in memory twice. The encoding is identical to `prost`'s.

use std::collections::VecDeque;
use std::vec;

use bytes::Bytes;
use detcd::proto::etcdserverpb as pb;
use detcd::proto::etcdserverpb::response_op::Response;
use detcd::proto::mvccpb::{Event, KeyValue};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

/// Values of at least this size are sent from the member's buffers without copying.
/// A smaller value is copied into its part, so that parts do not become tiny.
pub(super) const SHARED_BYTES: usize = 4 << 10;

/// A part ends once it has this size.
pub(super) const PART_BYTES: usize = 16 << 10;

/// A message's encoding, in parts that are made on demand once it is measured.
#[derive(Default)]
pub(crate) struct Parts(VecDeque<Piece>);

enum Piece {
    Bytes(Bytes),
    /// The key and length of a nested field, whose value is the following pieces up to the index
    /// `end`. `measure` replaces it with `Bytes`.
    Head {
        tag: u32,
        end: usize,
    },
    List(Box<dyn List>),
}

/// A message that may hold any number of keys.
pub(super) trait Divisible: Message {
    /// How many elements the message's repeated fields have.
    fn elements(&self) -> usize;

    /// Adds the message's fields to `parts`, in the order of their protobuf field numbers. The
    /// implementations repeat those numbers from the `.proto` files, and a test compares the result
    /// with `prost`'s encoding.
    fn divide(self, parts: &mut Parts);
}

impl Parts {
    pub(super) fn of(message: impl Divisible) -> Parts {
        let mut parts = Parts::default();
        message.divide(&mut parts);
        parts
    }

    /// Measures further elements, and takes them off the budget. Returns the length of the message
    /// once all are measured. Taking a part before that may panic or spoil the length.
    pub fn measure(&mut self, budget: &mut usize) -> Option<usize> {
        // A field's length depends on the fields nested in it, so the pieces are measured from last
        // to first. `size_from[i]` is the total size of the pieces from index `i` on.
        let mut size_from = vec![0; self.0.len() + 1];
        for (at, piece) in self.0.iter_mut().enumerate().rev() {
            if let Piece::Head { tag, end } = *piece {
                let mut head = Vec::new();
                write_field_head(tag, size_from[at + 1] - size_from[end], &mut head);
                *piece = Piece::Bytes(head.into());
            }
            let bytes = match piece {
                Piece::Bytes(bytes) => bytes.len(),
                Piece::List(list) => list.measure(budget)?,
                Piece::Head { .. } => unreachable!("it was just replaced"),
            };
            size_from[at] = size_from[at + 1] + bytes;
        }
        Some(size_from[0])
    }

    /// Frees elements that will not be sent, and takes them off the budget. Returns whether none is
    /// left.
    pub fn discard(&mut self, budget: &mut usize) -> bool {
        while let Some(piece) = self.0.front_mut() {
            if let Piece::List(list) = piece
                && !list.discard(budget)
            {
                return false;
            }
            self.0.pop_front();
        }
        true
    }

    /// Adds the fields that are set in `message`, encoded at once.
    fn push_fields(&mut self, message: &impl Message) {
        self.0.push_back(Piece::Bytes(message.encode_to_vec().into()));
    }

    /// Adds a field whose value is what `inner` adds.
    fn push_nested(&mut self, tag: u32, inner: impl FnOnce(&mut Parts)) {
        let at = self.0.len();
        self.0.push_back(Piece::Bytes(Bytes::new()));
        inner(self);
        self.0[at] = Piece::Head { tag, end: self.0.len() };
    }

    /// Adds a repeated field. `tag` is its number in the protobuf definition.
    fn push_list(&mut self, tag: u32, elements: Vec<impl Element>) {
        let rest = elements.into_iter();
        let list =
            Repeated { tag, rest, measured: 0, measured_bytes: 0, value: None, tail: Vec::new() };
        self.0.push_back(Piece::List(Box::new(list)));
    }
}

impl Iterator for Parts {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        loop {
            let part = match self.0.front_mut()? {
                Piece::Bytes(bytes) => std::mem::take(bytes),
                Piece::List(list) => list.next_part(),
                Piece::Head { .. } => panic!("a message is measured before it is sent"),
            };
            if !part.is_empty() {
                return Some(part);
            }
            self.0.pop_front();
        }
    }
}

impl std::fmt::Debug for Parts {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Parts").finish_non_exhaustive()
    }
}

/// Writes the key and the length that precede the value of a field.
fn write_field_head(tag: u32, length: usize, bytes: &mut Vec<u8>) {
    encode_key(tag, WireType::LengthDelimited, bytes);
    encode_varint(length as u64, bytes);
}

/// A repeated field, whatever its elements are. See the methods of `Parts`.
trait List: Send {
    fn measure(&mut self, budget: &mut usize) -> Option<usize>;
    fn discard(&mut self, budget: &mut usize) -> bool;
    /// The next part of the encoding; empty once all elements are encoded.
    fn next_part(&mut self) -> Bytes;
}

struct Repeated<T> {
    tag: u32,
    rest: vec::IntoIter<T>,
    /// How many elements were measured.
    measured: usize,
    /// The encoded size of those elements.
    measured_bytes: usize,
    /// A large value that is not copied, and is therefore the next part by itself.
    value: Option<Bytes>,
    /// The fields of that value's element that follow it. They begin the part after the value.
    tail: Vec<u8>,
}

impl<T: Element> List for Repeated<T> {
    fn measure(&mut self, budget: &mut usize) -> Option<usize> {
        for element in self.rest.as_slice()[self.measured..].iter().take(*budget) {
            let length = element.length();
            self.measured_bytes += key_len(self.tag) + encoded_len_varint(length as u64) + length;
            self.measured += 1;
            *budget -= 1;
        }
        (self.measured == self.rest.len()).then_some(self.measured_bytes)
    }

    fn discard(&mut self, budget: &mut usize) -> bool {
        *budget -= self.rest.by_ref().take(*budget).count();
        self.rest.len() == 0
    }

    fn next_part(&mut self) -> Bytes {
        if let Some(value) = self.value.take() {
            return value;
        }
        let mut part = std::mem::take(&mut self.tail);
        while part.len() < PART_BYTES
            && self.value.is_none()
            && let Some(element) = self.rest.next()
        {
            write_field_head(self.tag, element.length(), &mut part);
            self.value = element.write(&mut part, &mut self.tail);
        }
        part.into()
    }
}

/// An element of a repeated field.
trait Element: Send + 'static {
    fn length(&self) -> usize;

    /// Appends the element's encoding to `part`. A large value is returned instead of copied, and
    /// the bytes that follow it go to `tail`.
    fn write(self, part: &mut Vec<u8>, tail: &mut Vec<u8>) -> Option<Bytes>;
}

impl Element for KeyValue {
    fn length(&self) -> usize {
        self.encoded_len()
    }

    fn write(self, part: &mut Vec<u8>, tail: &mut Vec<u8>) -> Option<Bytes> {
        let value_bytes = self.encode_around_value(part, tail).len();
        if value_bytes >= SHARED_BYTES {
            return Some(self.value);
        }
        part.extend_from_slice(&self.value);
        part.append(tail);
        None
    }
}

impl Element for Event {
    fn length(&self) -> usize {
        self.encoded_len()
    }

    /// Only the last pair of the event can have its value returned.
    fn write(mut self, part: &mut Vec<u8>, tail: &mut Vec<u8>) -> Option<Bytes> {
        let last = self.prev_kv.take().map(|kv| (3, kv)).or_else(|| Some((2, self.kv.take()?)));
        self.encode_raw(part);
        let (tag, kv) = last?;
        write_field_head(tag, kv.length(), part);
        kv.write(part, tail)
    }
}

impl Element for Bytes {
    fn length(&self) -> usize {
        self.len()
    }

    fn write(self, part: &mut Vec<u8>, _: &mut Vec<u8>) -> Option<Bytes> {
        part.extend_from_slice(&self);
        None
    }
}

impl Divisible for pb::RangeResponse {
    fn elements(&self) -> usize {
        self.kvs.len()
    }

    fn divide(self, parts: &mut Parts) {
        let pb::RangeResponse { header, kvs, more, count } = self;
        parts.push_fields(&pb::RangeResponse { header, ..Default::default() });
        parts.push_list(2, kvs);
        parts.push_fields(&pb::RangeResponse { more, count, ..Default::default() });
    }
}

impl Divisible for pb::RangeStreamResponse {
    fn elements(&self) -> usize {
        self.range_response.as_ref().map_or(0, Divisible::elements)
    }

    fn divide(self, parts: &mut Parts) {
        let pb::RangeStreamResponse { range_response: Some(range) } = self else { return };
        parts.push_nested(1, |parts| range.divide(parts));
    }
}

/// Implements `Divisible` for messages whose last field is their only list. A row names the
/// message, that field and its protobuf number. An optional field, such as `prev_kv`, is encoded
/// like a list of at most one element.
macro_rules! divisible {
    ($($message:ident.$list:ident = $tag:literal;)*) => {$(
        impl Divisible for pb::$message {
            fn elements(&self) -> usize {
                self.$list.iter().len()
            }

            fn divide(mut self, parts: &mut Parts) {
                let list = std::mem::take(&mut self.$list);
                parts.push_fields(&self);
                parts.push_list($tag, list.into_iter().collect());
            }
        }
    )*};
}

divisible! {
    PutResponse.prev_kv = 2;
    DeleteRangeResponse.prev_kvs = 3;
    LeaseTimeToLiveResponse.keys = 5;
    WatchResponse.events = 11;
}

impl Divisible for pb::TxnResponse {
    fn elements(&self) -> usize {
        let elements = |response: &Response| match response {
            Response::ResponseRange(range) => range.elements(),
            Response::ResponsePut(put) => put.elements(),
            Response::ResponseDeleteRange(delete) => delete.elements(),
            Response::ResponseTxn(nested) => nested.elements(),
        };
        self.responses.iter().filter_map(|op| op.response.as_ref()).map(elements).sum()
    }

    fn divide(mut self, parts: &mut Parts) {
        let operations = std::mem::take(&mut self.responses);
        parts.push_fields(&self);
        for operation in operations {
            // The numbers are those of `TxnResponse.responses` and of the variants of `ResponseOp`.
            parts.push_nested(3, |parts| match operation.response {
                Some(Response::ResponseRange(range)) => {
                    parts.push_nested(1, |parts| range.divide(parts))
                }
                Some(Response::ResponsePut(put)) => parts.push_nested(2, |parts| put.divide(parts)),
                Some(Response::ResponseDeleteRange(delete)) => {
                    parts.push_nested(3, |parts| delete.divide(parts))
                }
                Some(Response::ResponseTxn(txn)) => parts.push_nested(4, |parts| txn.divide(parts)),
                None => {}
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(message: impl Divisible + Clone) {
        let mut parts = Parts::of(message.clone());
        let mut unsent = Parts::of(message.clone());
        let slices = message.elements().div_ceil(7).max(1);
        for slice in 1..=slices {
            let length = (slice == slices).then(|| message.encoded_len());
            assert_eq!(parts.measure(&mut 7), length);
            assert_eq!(unsent.discard(&mut 7), slice == slices);
        }
        let parts: Vec<Bytes> = parts.collect();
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
            let header = Some(Default::default());
            let kvs = pairs(sizes);
            let range = pb::RangeResponse { header, kvs: kvs.clone(), more: true, count: 9 };
            check(range.clone());
            check(pb::RangeStreamResponse { range_response: Some(range.clone()) });
            let events = kvs.iter().map(|kv| Event { kv: Some(kv.clone()), ..Event::default() });
            let events = events.collect();
            check(pb::WatchResponse { header, events, fragment: true, ..Default::default() });
            let keys = kvs.iter().map(|kv| kv.key.clone()).collect();
            check(pb::LeaseTimeToLiveResponse { header, id: 1, ttl: 2, granted_ttl: 3, keys });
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
