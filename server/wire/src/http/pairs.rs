//! Incremental JSON encoding of range responses: the next few key-value pairs are encoded once the
//! previous ones are sent. Slow readers cost only the data in flight, and encoding a large response
//! does not block other clients.

use std::vec;

use detcd::proto::{etcdserverpb::RangeResponse, mvccpb::KeyValue};
use prost::Message;
use prost_reflect::MessageDescriptor;

use super::gateway::{Gateway, POOL, json};

/// Responses with at most this many bytes of keys and values are encoded as a whole.
const WHOLE_MAX: usize = 256 << 10;

/// The target size of a part. A pair is never split.
const PART_BYTES: usize = 64 << 10;

/// The unsent remainder of a response.
#[derive(Debug)]
pub(super) struct Pairs {
    kind: MessageDescriptor,
    left: vec::IntoIter<KeyValue>,
    /// The text before the next pair.
    before: String,
    /// The text after the last pair.
    after: Option<String>,
}

impl Pairs {
    /// Returns `None` if the response is small enough to encode as a whole.
    pub fn of(gateway: &Gateway, answer: &RangeResponse) -> Option<Pairs> {
        let bytes: usize = answer.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
        if bytes <= WHOLE_MAX {
            return None;
        }
        let RangeResponse { header, more, count, .. } = *answer;
        // `kvs` comes after the header and before all other fields.
        let head = RangeResponse { header, ..RangeResponse::default() };
        let tail = RangeResponse { more, count, ..RangeResponse::default() };
        let [head, tail] = [head, tail].map(|part| gateway.write(part.encode_to_vec().into()));
        let head =
            head.strip_suffix('}').filter(|head| *head != "{").map(|head| format!("{head},"));
        let tail =
            tail.strip_prefix('{').filter(|tail| *tail != "}").map(|tail| format!(",{tail}"));
        Some(Pairs {
            kind: POOL.get_message_by_name("mvccpb.KeyValue").expect("it is defined"),
            left: answer.kvs.clone().into_iter(),
            before: format!(r#"{}"kvs":["#, head.as_deref().unwrap_or("{")),
            after: Some(format!("]{}", tail.as_deref().unwrap_or("}"))),
        })
    }

    /// Encodes the next part, if any.
    pub fn next(&mut self) -> Option<String> {
        self.after.as_ref()?;
        let mut text = std::mem::take(&mut self.before);
        while let Some(kv) = self.left.next() {
            text += &json(&self.kind, kv.encode_to_vec().into());
            if self.left.len() > 0 {
                text.push(',');
            }
            if text.len() >= PART_BYTES {
                break;
            }
        }
        if self.left.len() == 0 {
            text.extend(self.after.take());
        }
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use detcd::proto::etcdserverpb::ResponseHeader;

    use super::*;

    #[test]
    fn parts_are_the_same_text_as_the_whole() {
        let gateway = Gateway::find("/v3/kv/range").unwrap();
        let kv = |size: usize| KeyValue {
            key: "k".into(),
            value: vec![7; size].into(),
            ..KeyValue::default()
        };
        let header = Some(ResponseHeader { revision: 5, ..ResponseHeader::default() });
        for (header, more, count) in [(header, true, 9), (None, false, 0)] {
            let kvs = vec![kv(WHOLE_MAX), kv(1), kv(PART_BYTES), kv(0), kv(2)];
            let answer = RangeResponse { header, kvs, more, count };
            let mut pairs = Pairs::of(&gateway, &answer).expect("it is large");
            let parts: Vec<String> = std::iter::from_fn(|| pairs.next()).collect();
            assert_eq!(parts.len(), 3);
            assert!(parts.concat() == gateway.write(answer.encode_to_vec().into()));
        }
        let small = RangeResponse { kvs: vec![kv(9)], ..RangeResponse::default() };
        assert!(Pairs::of(&gateway, &small).is_none());
    }
}
