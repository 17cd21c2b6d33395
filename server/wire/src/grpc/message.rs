//! gRPC message framing: a compression flag, a length and the payload.

use std::io::{self, Read, Write};
use std::iter;

use bytes::{Buf, Bytes, BytesMut};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

use super::status::Status;
use detcd::api::Code;
use detcd::proto::{etcdserverpb::RangeResponse, mvccpb::KeyValue};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};

/// The size of the message prefix.
pub(super) const PREFIX_BYTES: usize = 5;

/// The largest response, as for etcd's clients.
const MESSAGE_MAX: usize = i32::MAX as usize;

/// Values of at least this size are sent from the member's buffers without copying.
pub(super) const SHARED_BYTES: usize = 4 << 10;

/// The field number of `RangeResponse.kvs`; only the header precedes it.
const PAIRS_TAG: u32 = 2;

/// An encoded message with its prefix. Large values share the member's buffers, so many stalled
/// clients use no more memory than one.
#[derive(Debug)]
pub(super) struct Framed {
    first: Bytes,
    rest: Vec<Bytes>,
}

impl Framed {
    pub fn len(&self) -> usize {
        self.first.len() + self.rest.iter().map(Bytes::len).sum::<usize>()
    }

    /// The message's bytes, if they are contiguous.
    pub fn whole(&self) -> Option<&[u8]> {
        self.rest.is_empty().then_some(&self.first)
    }

    pub fn parts(self) -> impl Iterator<Item = Bytes> {
        iter::once(self.first).chain(self.rest)
    }

    /// The payload as one buffer, without the prefix.
    pub fn plain(self) -> Bytes {
        let whole = match self.rest.is_empty() {
            true => self.first,
            false => self.parts().collect::<Vec<_>>().concat().into(),
        };
        whole.slice(PREFIX_BYTES..)
    }
}

impl From<Bytes> for Framed {
    fn from(first: Bytes) -> Framed {
        Framed { first, rest: Vec::new() }
    }
}

/// Reassembles messages from received chunks.
#[derive(Debug, Default)]
pub(crate) struct Messages {
    parts: BytesMut,
}

impl Messages {
    /// Adds a chunk. If it is exactly one uncompressed message and nothing is buffered, returns
    /// that message instead.
    pub fn push(&mut self, mut part: Bytes) -> Option<Bytes> {
        if self.parts.is_empty()
            && let Some((0, length)) = prefix(&part)
            && part.len() == PREFIX_BYTES + length
        {
            part.advance(PREFIX_BYTES);
            return Some(part);
        }
        self.parts.extend_from_slice(&part);
        None
    }

    /// The next message, if it is complete.
    ///
    /// # Errors
    ///
    /// If the message exceeds `max_bytes`, or its compression is unknown or damaged.
    pub fn next(&mut self, max_bytes: usize) -> Result<Option<Bytes>, Status> {
        let Some((compressed, length)) = prefix(&self.parts) else { return Ok(None) };
        if length > max_bytes {
            return Err(too_large(length, max_bytes));
        }
        if self.parts.len() < PREFIX_BYTES + length {
            return Ok(None);
        }
        self.parts.advance(PREFIX_BYTES);
        let message = self.parts.split_to(length).freeze();
        if self.parts.is_empty() {
            // Let the allocation be freed with the message.
            self.parts = BytesMut::new();
        }
        match compressed {
            0 => Ok(Some(message)),
            1 => unpack(&message, max_bytes).map(Some),
            _ => {
                let text = format!("grpc: received unexpected payload format {compressed}");
                Err(Status::new(Code::Internal, text))
            }
        }
    }

    /// Adds a chunk, and hands over each message that it completes, of any size that etcd's clients
    /// take.
    ///
    /// # Errors
    ///
    /// As [`Messages::next`].
    pub fn feed(&mut self, part: Bytes, mut each: impl FnMut(Bytes)) -> Result<(), Status> {
        self.push(part).into_iter().for_each(&mut each);
        while let Some(message) = self.next(MESSAGE_MAX)? {
            each(message);
        }
        Ok(())
    }

    /// Buffered bytes of an incomplete message.
    pub fn unfinished(&self) -> usize {
        self.parts.len()
    }

    /// Bytes still missing from a message whose prefix has arrived.
    pub fn missing(&self) -> usize {
        let whole = prefix(&self.parts).map_or(0, |(_, length)| PREFIX_BYTES + length);
        whole.saturating_sub(self.parts.len())
    }

    /// Whether a message is incomplete. A partial prefix does not count.
    pub fn is_truncated(&self) -> bool {
        self.parts.len() >= PREFIX_BYTES
    }
}

fn prefix(part: &[u8]) -> Option<(u8, usize)> {
    let [compressed, length @ ..] = *part.first_chunk::<PREFIX_BYTES>()?;
    Some((compressed, u32::from_be_bytes(length) as usize))
}

fn too_large(bytes: usize, max_bytes: usize) -> Status {
    let text = format!("grpc: received message larger than max ({bytes} vs. {max_bytes})");
    Status::new(Code::ResourceExhausted, text)
}

fn unpack(message: &[u8], max_bytes: usize) -> Result<Bytes, Status> {
    let mut unpacked = Vec::new();
    let read = GzDecoder::new(message).take(max_bytes as u64 + 1).read_to_end(&mut unpacked);
    match read {
        Ok(bytes) if bytes > max_bytes => Err(too_large(bytes, max_bytes)),
        Ok(_) => Ok(unpacked.into()),
        Err(error) => {
            let text = format!("grpc: failed to decompress the received message: {error}");
            Err(Status::new(Code::Internal, text))
        }
    }
}

/// Encodes a message with its prefix, with gzip if `compresses` is set.
pub(super) fn frame(message: &impl prost::Message, compresses: bool) -> Bytes {
    let length = message.encoded_len();
    let mut framed = Vec::with_capacity(PREFIX_BYTES + length);
    framed.extend_from_slice(&[0; PREFIX_BYTES]);
    if compresses {
        framed = pack(framed, &message.encode_to_vec()).expect("a vector grows");
        framed[0] = 1;
    } else {
        // `encode` would compute the length again.
        message.encode_raw(&mut framed);
    }
    let length = (framed.len() - PREFIX_BYTES) as u32;
    framed[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    framed.into()
}

/// Like `frame` for a range response, but without copying large values.
pub(super) fn frame_pairs(message: &RangeResponse, compresses: bool) -> Framed {
    let is_shared = |kv: &KeyValue| kv.value.len() >= SHARED_BYTES;
    if compresses || !message.kvs.iter().any(is_shared) {
        return frame(message, compresses).into();
    }
    let RangeResponse { header, more, count, .. } = *message;
    let length = message.encoded_len() as u32;
    let mut parts = Vec::new();
    let mut part = [&[0], &length.to_be_bytes()[..]].concat();
    let before = RangeResponse { header, ..RangeResponse::default() };
    before.encode(&mut part).expect("a vector grows");
    for kv in &message.kvs {
        encode_key(PAIRS_TAG, WireType::LengthDelimited, &mut part);
        encode_varint(kv.encoded_len() as u64, &mut part);
        let mut tail = Vec::new();
        let value = kv.encode_around_value(&mut part, &mut tail);
        if is_shared(kv) {
            parts.extend([Bytes::from(part), value.clone()]);
            part = tail;
        } else {
            part.extend_from_slice(value);
            part.append(&mut tail);
        }
    }
    let after = RangeResponse { more, count, ..RangeResponse::default() };
    after.encode(&mut part).expect("a vector grows");
    parts.push(part.into());
    let rest = parts.split_off(1);
    Framed { first: parts.remove(0), rest }
}

fn pack(framed: Vec<u8>, message: &[u8]) -> io::Result<Vec<u8>> {
    let mut packer = GzEncoder::new(framed, Compression::default());
    packer.write_all(message)?;
    packer.finish()
}

#[cfg(test)]
mod tests {
    use detcd::proto::etcdserverpb::PutRequest;

    use super::*;

    fn put() -> PutRequest {
        PutRequest { key: "a".into(), value: vec![7; 300].into(), ..PutRequest::default() }
    }

    #[test]
    fn messages_are_reassembled_from_chunks_of_any_size() {
        for compresses in [false, true] {
            let framed = frame(&put(), compresses);
            let two: Vec<u8> = framed.iter().chain(&framed).copied().collect();
            for size in 1..two.len() {
                let (mut messages, mut seen) = (Messages::default(), Vec::new());
                for part in two.chunks(size) {
                    seen.extend(messages.push(Bytes::copy_from_slice(part)));
                    while let Some(message) = messages.next(1000).unwrap() {
                        seen.push(message);
                    }
                }
                assert_eq!(messages.unfinished(), 0);
                let seen: Vec<_> = seen.into_iter().map(PutRequest::decode).collect();
                assert_eq!(seen, [Ok(put()), Ok(put())], "in parts of {size}");
            }
        }
    }

    #[test]
    fn zero_copy_range_encoding_matches_plain_encoding() {
        let sizes: [&[usize]; 5] =
            [&[], &[3], &[SHARED_BYTES], &[0, SHARED_BYTES, 9], &[SHARED_BYTES, 2 * SHARED_BYTES]];
        for sizes in sizes {
            let kv = |size: &usize| KeyValue {
                key: vec![1; 200].into(),
                mod_revision: 7,
                value: vec![2; *size].into(),
                lease: *size as i64 % 2,
                ..KeyValue::default()
            };
            let kvs: Vec<KeyValue> = sizes.iter().map(kv).collect();
            let header = Some(Default::default());
            let message = RangeResponse { header, kvs, more: true, count: 9 };
            let whole = frame(&message, false);
            let framed = frame_pairs(&message, false);
            assert_eq!(framed.len(), whole.len());
            let are_shared = sizes.iter().filter(|size| **size >= SHARED_BYTES).count();
            assert_eq!(framed.rest.len(), 2 * are_shared);
            assert_eq!(framed.plain(), whole.slice(PREFIX_BYTES..));
        }
    }

    #[test]
    fn oversized_messages_are_rejected_before_and_after_decompression() {
        for (compresses, expected) in [(false, "(306 vs. 100)"), (true, "(101 vs. 100)")] {
            let mut messages = Messages::default();
            let framed = frame(&put(), compresses);
            messages.push(framed.slice(..20));
            messages.push(framed.slice(20..));
            let status = messages.next(100).unwrap_err();
            assert_eq!(status.code, Code::ResourceExhausted);
            assert!(status.message.ends_with(expected), "{}", status.message);
        }
    }
}
