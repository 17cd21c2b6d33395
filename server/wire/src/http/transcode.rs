//! Converts a large message from protobuf to JSON part by part, as its client reads it. A slow
//! reader costs only the data in flight, and nobody else waits while the message is encoded.

use std::fmt::{self, Write};

use bytes::{Buf, Bytes, BytesMut};
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::gateway::to_json;

/// A message up to this size is converted as a whole, and a part ends once it has this size.
pub(super) const PART_BYTES: usize = 64 << 10;

/// The maximum size of a protobuf field's key (5 bytes) and of the varint after it (10 bytes).
const FIELD_HEAD_BYTES_MAX: usize = 5 + 10;

/// Produces a message's JSON text in parts. Together they equal the output of `to_json`.
pub(super) struct Transcoder {
    source: Box<dyn Iterator<Item = Bytes> + Send>,
    /// Taken from `source` and not converted yet.
    buffered: BytesMut,
    /// The messages that are begun, outermost first.
    open: Vec<Object>,
    /// The part that is being built.
    text: String,
    suffix: String,
}

/// The start of an encoded field: its key and a varint.
struct FieldHead {
    number: u32,
    /// The size of the key and the varint.
    head_bytes: usize,
    /// The size of what follows them, which is 0 if the varint is the value.
    length: usize,
}

/// A message that is converted field by field.
struct Object {
    kind: MessageDescriptor,
    bytes_left: usize,
    last_field: Option<FieldDescriptor>,
}

impl Object {
    /// Writes what comes before the value of `next`, or the end. `prost` encodes the elements of a
    /// list one after another.
    fn punctuate(&mut self, next: Option<&FieldDescriptor>, text: &mut String) {
        let last = std::mem::replace(&mut self.last_field, next.cloned());
        if last.is_some() && last.as_ref() == next {
            return text.push(',');
        }
        if last.as_ref().is_some_and(|last| last.is_list()) {
            text.push(']');
        }
        let Some(next) = next else { return text.push('}') };
        if last.is_some() {
            text.push(',');
        }
        write!(text, r#""{}":"#, next.name()).expect("a string grows");
        if next.is_list() {
            text.push('[');
        }
    }
}

impl Transcoder {
    /// `source` must yield a message of type `kind`, `bytes` long, encoded by `prost` and without
    /// map fields. Its text is put between a prefix and a suffix.
    pub fn new(
        kind: MessageDescriptor,
        bytes: usize,
        source: impl Iterator<Item = Bytes> + Send + 'static,
        prefix: &str,
        suffix: &str,
    ) -> Transcoder {
        let open = vec![Object { kind, bytes_left: bytes, last_field: None }];
        let source = Box::new(source.fuse());
        let text = format!("{prefix}{{");
        Transcoder { source, buffered: BytesMut::new(), open, text, suffix: suffix.to_owned() }
    }

    /// Whether the last part has been taken.
    pub fn is_done(&self) -> bool {
        self.open.is_empty()
    }

    /// The next part. It must not be called once `is_done`, or the suffix would be repeated.
    pub fn next_part(&mut self) -> String {
        while self.text.len() < PART_BYTES && !self.is_done() {
            self.advance();
        }
        if self.is_done() {
            self.text += &self.suffix;
        }
        std::mem::take(&mut self.text)
    }

    /// Converts one field, or begins or ends a large message.
    fn advance(&mut self) {
        if let Some(mut object) = self.open.pop_if(|object| object.bytes_left == 0) {
            return object.punctuate(None, &mut self.text);
        }
        let FieldHead { number, head_bytes, length } = self.peek_field();
        let object = self.open.last_mut().expect("it is not done");
        object.bytes_left -= head_bytes + length;
        let field = object.kind.get_field(number).expect("it was encoded from these definitions");
        assert!(!field.is_map(), "no response has a map");
        object.punctuate(Some(&field), &mut self.text);
        let Kind::Message(kind) = field.kind() else {
            // The value is extracted from the text of a message that has only this field:
            // `{"name":value}`, or `{"name":[value]}` for an element of a list.
            let whole = to_json(field.parent_message(), self.take(head_bytes + length));
            let brackets = usize::from(field.is_list());
            let start = r#"{"":"#.len() + field.name().len() + brackets;
            self.text += &whole[start..whole.len() - "}".len() - brackets];
            return;
        };
        self.buffered.advance(head_bytes);
        if length > PART_BYTES {
            self.text.push('{');
            self.open.push(Object { kind, bytes_left: length, last_field: None });
        } else {
            let message = self.take(length);
            self.text += &to_json(&kind, message);
        }
    }

    /// Reads the start of the next field without consuming it.
    fn peek_field(&mut self) -> FieldHead {
        self.fill(FIELD_HEAD_BYTES_MAX);
        let mut rest = &self.buffered[..];
        let (number, wire_type) = decode_key(&mut rest).expect("it was encoded here");
        let varint = decode_varint(&mut rest).expect("it was encoded here");
        let length = match wire_type {
            WireType::LengthDelimited => varint as usize,
            WireType::Varint => 0,
            other => unreachable!("no response has a field of type {other:?}"),
        };
        FieldHead { number, head_bytes: self.buffered.len() - rest.len(), length }
    }

    fn take(&mut self, bytes: usize) -> Bytes {
        self.fill(bytes);
        self.buffered.split_to(bytes).freeze()
    }

    fn fill(&mut self, bytes: usize) {
        while self.buffered.len() < bytes
            && let Some(part) = self.source.next()
        {
            self.buffered.extend_from_slice(&part);
        }
    }
}

impl fmt::Debug for Transcoder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Transcoder").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use detcd::proto::etcdserverpb as pb;
    use detcd::proto::mvccpb::{Event, KeyValue};
    use pb::response_op::Response;

    use super::super::gateway::POOL;
    use super::*;

    /// Compares the parts with the whole, and returns the size of the largest.
    fn check(name: &str, message: &impl prost::Message) -> usize {
        let kind = POOL.get_message_by_name(&format!("etcdserverpb.{name}")).unwrap();
        let bytes = message.encode_to_vec();
        // An odd size cuts through keys and varints.
        let source: Vec<Bytes> = bytes.chunks(7).map(Bytes::copy_from_slice).collect();
        let mut parts = Transcoder::new(kind.clone(), bytes.len(), source.into_iter(), "<", ">");
        let parts: Vec<String> =
            std::iter::from_fn(|| (!parts.is_done()).then(|| parts.next_part())).collect();
        assert!(parts.concat() == format!("<{}>", to_json(&kind, bytes.into())), "{name}");
        parts.iter().map(String::len).max().unwrap()
    }

    #[test]
    fn parts_are_small_and_add_up_to_the_text_of_the_whole() {
        let header = Some(pb::ResponseHeader { revision: 5, ..Default::default() });
        for sizes in [&[][..], &[0], &[PART_BYTES + 1, 0, PART_BYTES + 1], &[999; 500]] {
            let kv = |size: &usize| KeyValue {
                key: "k".into(),
                value: vec![7; *size].into(),
                lease: -1,
                ..KeyValue::default()
            };
            let kvs: Vec<KeyValue> = sizes.iter().map(kv).collect();
            let range = pb::RangeResponse { header, kvs: kvs.clone(), more: true, count: 9 };
            let delete = pb::DeleteRangeResponse { prev_kvs: kvs.clone(), ..Default::default() };
            let responses = [
                Some(Response::ResponseRange(range.clone())),
                None,
                Some(Response::ResponseDeleteRange(delete)),
            ];
            let responses = responses.map(|response| pb::ResponseOp { response }).to_vec();
            let mut txn = pb::TxnResponse { header, succeeded: true, responses };
            let response = Some(Response::ResponseTxn(Box::new(txn.clone())));
            txn.responses.push(pb::ResponseOp { response });
            let event = |kv: &KeyValue| Event { r#type: 1, kv: None, prev_kv: Some(kv.clone()) };
            let events = kvs.iter().map(event).collect();
            let keys = kvs.into_iter().map(|kv| kv.value).collect();
            let largest = [
                check("RangeResponse", &range),
                check("TxnResponse", &txn),
                check("WatchResponse", &pb::WatchResponse { events, ..Default::default() }),
                check(
                    "LeaseTimeToLiveResponse",
                    &pb::LeaseTimeToLiveResponse { ttl: -1, keys, ..Default::default() },
                ),
            ];
            assert!(largest.iter().all(|bytes| *bytes < 3 * PART_BYTES), "{largest:?}");
        }
    }
}
