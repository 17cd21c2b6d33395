//! Reads the varints of detcd's own structures in memory. Most have one byte, and a call to
//! `prost` would cost more than reading it.

use prost::encoding::decode_varint;

/// Consumes a varint. Returns zero at the end, so that trailing zeros can be left out.
#[inline(always)]
pub fn take(bytes: &mut &[u8]) -> u64 {
    match **bytes {
        [] => 0,
        [only @ ..0x80, ref rest @ ..] => {
            *bytes = rest;
            only.into()
        }
        [low, high @ ..0x80, ref rest @ ..] => {
            *bytes = rest;
            u64::from(low & 0x7F) | u64::from(high) << 7
        }
        _ => decode_varint(bytes).expect("a number is complete"),
    }
}
