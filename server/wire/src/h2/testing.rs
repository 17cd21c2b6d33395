//! Minimal HTTP/2 client helpers for tests.

use bytes::{Buf, Bytes};

use super::frame::{HEAD_BYTES, Head, write};
pub(crate) use super::frame::{Kind, flag};

/// Kind, flags, stream and payload.
pub(crate) type Frame = (Kind, u8, u32, Vec<u8>);

/// Splits the server's output into frames.
pub(crate) fn frames(output: &mut Vec<u8>) -> Vec<Frame> {
    let mut sent = Bytes::from(std::mem::take(output));
    let mut frames = Vec::new();
    while !sent.is_empty() {
        let head = Head::read(sent.first_chunk::<HEAD_BYTES>().unwrap());
        sent.advance(HEAD_BYTES);
        let payload = sent.split_to(head.length).to_vec();
        frames.push((head.kind.unwrap(), head.flags, head.stream, payload));
    }
    frames
}

/// Encodes a frame.
pub(crate) fn frame(kind: Kind, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes, kind, flags, stream, payload);
    bytes
}

/// A header block without compression.
pub(crate) fn head(fields: &[(&str, &str)]) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in fields {
        block.extend_from_slice(&[0, name.len() as u8]);
        block.extend_from_slice(name.as_bytes());
        block.push(value.len() as u8);
        block.extend_from_slice(value.as_bytes());
    }
    block
}
