//! Decodes a row of the `key` bucket in place. `KeyValue::decode` would copy its key and its value.

use std::ops::Range;

use prost::DecodeError;
use prost::encoding::{
    DecodeContext, WireType, check_wire_type, decode_key, decode_varint, int64, skip_field,
};

/// The fields of an encoded `mvccpb.KeyValue`.
#[derive(Debug, Default)]
pub struct RowFields {
    /// Where the key is in the row.
    pub key: Range<usize>,
    pub(super) create_revision: i64,
    pub(super) mod_revision: i64,
    pub(super) version: i64,
    /// Where the value is in the row.
    pub(super) value: Range<usize>,
    pub(super) lease: i64,
}

impl RowFields {
    /// Accepts the same rows as `KeyValue::decode`.
    ///
    /// # Errors
    ///
    /// If the row is not a key-value pair.
    pub fn decode(row: &[u8]) -> Result<RowFields, DecodeError> {
        let mut fields = RowFields::default();
        let rest = &mut &row[..];
        let context = DecodeContext::default;
        let span = |wire_type, tag, rest: &mut &[u8]| {
            check_wire_type(WireType::LengthDelimited, wire_type)?;
            let len = decode_varint(&mut &rest[..])? as usize;
            skip_field(wire_type, tag, rest, context())?;
            let end = row.len() - rest.len();
            Ok::<_, DecodeError>(if len == 0 { 0..0 } else { end - len..end })
        };
        while !rest.is_empty() {
            let (tag, wire_type) = decode_key(rest)?;
            match tag {
                1 => fields.key = span(wire_type, tag, rest)?,
                2 => int64::merge(wire_type, &mut fields.create_revision, rest, context())?,
                3 => int64::merge(wire_type, &mut fields.mod_revision, rest, context())?,
                4 => int64::merge(wire_type, &mut fields.version, rest, context())?,
                5 => fields.value = span(wire_type, tag, rest)?,
                6 => int64::merge(wire_type, &mut fields.lease, rest, context())?,
                _ => skip_field(wire_type, tag, rest, context())?,
            }
        }
        Ok(fields)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::proto::mvccpb::KeyValue;

    #[test]
    fn every_change_of_one_byte_is_decoded_as_prost_does() {
        let (key, value) = ("key".into(), "value".into());
        let kv =
            KeyValue { key, create_revision: 2, mod_revision: 300, version: 4, value, lease: -1 };
        let row = kv.encode_to_vec();
        for (at, byte) in (0..row.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut row = row.clone();
            row[at] = byte;
            let ours = RowFields::decode(&row).ok().map(|it| KeyValue {
                key: row[it.key].to_vec().into(),
                create_revision: it.create_revision,
                mod_revision: it.mod_revision,
                version: it.version,
                value: row[it.value].to_vec().into(),
                lease: it.lease,
            });
            assert_eq!(ours, KeyValue::decode(&row[..]).ok(), "{row:?}");
        }
    }
}
