//! Converts deeply nested transactions in the two forms that the gateway adds: JSON, and messages
//! whose type is known only at run time. The libraries for both refuse depths that etcd accepts.

use bytes::{Buf, BufMut, Bytes};
use detcd::api::nesting::{LEVELS_MAX, NESTED_MAX, Nesting, merge};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};
use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage, Value as FieldValue};
use serde_json::de::SliceRead;
use serde_json::{Deserializer, StreamDeserializer, Value};

/// The deepest JSON that is read. A transaction takes three levels: itself, a list and an
/// operation. The rest is for the innermost operation and its key-value pairs.
const JSON_DEPTH_MAX: usize = 3 * NESTED_MAX + 8;

/// The JSON values that follow each other in a text.
pub(crate) fn json_values(text: &[u8]) -> StreamDeserializer<'_, SliceRead<'_>, Value> {
    let mut reader = Deserializer::from_slice(text);
    // Deeper text keeps the library's own limit, and so gets its error.
    if json_depth(text) <= JSON_DEPTH_MAX {
        reader.disable_recursion_limit();
    }
    reader.into_iter()
}

/// The most objects and arrays that are open at once. It is exact up to the first syntax error.
fn json_depth(text: &[u8]) -> usize {
    let (mut depth, mut deepest, mut is_quoted) = (0_usize, 0, false);
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match (byte, is_quoted) {
            (b'"', _) => is_quoted = !is_quoted,
            (b'\\', true) => _ = bytes.next(),
            (b'{' | b'[', false) => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            (b'}' | b']', false) => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

/// Decodes a message of type `kind`, to the same depth as `detcd::api::nesting::decode`.
///
/// # Errors
///
/// If the message is malformed, or is nested too deeply.
pub fn decode_dynamic(kind: MessageDescriptor, data: Bytes) -> Result<DynamicMessage, DecodeError> {
    DynamicMessage::decode(kind.clone(), data.clone()).or_else(|error| {
        let mut message = Dynamic(DynamicMessage::new(kind));
        merge(&mut message, data, LEVELS_MAX).map(|()| message.0).map_err(|_| error)
    })
}

/// The fields through which transactions nest.
const NESTING_FIELDS: [&str; 5] =
    ["success", "failure", "request_txn", "responses", "response_txn"];

/// Encodes a message. `prost` would measure each level again for every level above it, which takes
/// as many times longer as the message is deep. The nesting fields come last, which protobuf allows.
pub(crate) fn encode_dynamic(mut message: DynamicMessage) -> Vec<u8> {
    let kind = message.descriptor();
    let fields = NESTING_FIELDS.iter().filter_map(|name| kind.get_field_by_name(name));
    let nested =
        Vec::from_iter(fields.filter_map(|it| Some((it.number(), message.take_field(&it)?))));
    let mut output = message.encode_to_vec();
    for (number, value) in nested {
        let values = if let FieldValue::List(list) = value { list } else { vec![value] };
        for value in values {
            let FieldValue::Message(inner) = value else {
                unreachable!("these fields hold messages")
            };
            encoding::bytes::encode(number, &encode_dynamic(inner), &mut output);
        }
    }
    output
}

/// A message of any type. Transactions may nest through each of its fields that holds messages.
struct Dynamic(DynamicMessage);

impl Nesting for Dynamic {
    fn nests(&self, number: u32) -> bool {
        let field = self.0.descriptor().get_field(number);
        field.is_some_and(|field| field.kind().as_message().is_some() && !field.is_map())
    }

    fn merge_nested(
        &mut self,
        number: u32,
        value: Bytes,
        levels: usize,
    ) -> Result<(), DecodeError> {
        let field = self.0.descriptor().get_field(number).expect("`nests` has found the field");
        let kind = field.kind().as_message().expect("the field holds messages").clone();
        let mut inner = Dynamic(DynamicMessage::new(kind));
        merge(&mut inner, value, levels)?;
        match self.0.get_field_mut(&field) {
            FieldValue::List(list) => list.push(FieldValue::Message(inner.0)),
            single => *single = FieldValue::Message(inner.0),
        }
        Ok(())
    }
}

impl Message for Dynamic {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        self.0.encode_raw(buffer);
    }

    fn merge_field(
        &mut self,
        number: u32,
        kind: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        self.0.merge_field(number, kind, buffer, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.encoded_len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_read_up_to_a_depth_that_brackets_in_strings_do_not_change() {
        let is_read = |depth| {
            let text = format!(r#"{}"]\"]"{}"#, "[".repeat(depth), "]".repeat(depth));
            json_values(text.as_bytes()).all(|value| value.is_ok())
        };
        assert!(is_read(JSON_DEPTH_MAX));
        assert!(!is_read(JSON_DEPTH_MAX + 1));
    }
}
