//! gRPC message framing: a compression flag, a length and the payload.

use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::{Buf, Bytes, BytesMut};
use detcd::api::Code;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

use super::parts::{Divisible, Parts};
use super::status::Status;
use crate::h2::Later;
pub use crate::sizes::PREFIX_BYTES;

/// The largest response, as for etcd's clients.
pub(super) const MESSAGE_MAX: usize = i32::MAX as usize;

/// A larger response is encoded in parts. A response of this size fits into one HTTP/2 frame.
const WHOLE_BYTES_MAX: usize = (16 << 10) - PREFIX_BYTES;

/// How many bytes of responses a step of the node compresses, at 15 ms per MiB. Further responses
/// are sent uncompressed, which gRPC allows for each message.
const COMPRESSED_BYTES_MAX: usize = 4 << 20;

/// Setting up a compressor takes as long as compressing this many bytes, so every message is
/// charged at least this much against the budget.
const COMPRESSOR_BYTES: usize = 4 << 10;

/// The values of the compression flag, which is the first byte of a prefix.
const PLAIN: u8 = 0;
const COMPRESSED: u8 = 1;

/// Compresses responses for all connections that have a clone of it, within one budget.
#[derive(Clone, Debug, Default)]
pub struct Compressor {
    spent_bytes: Arc<AtomicUsize>,
}

impl Compressor {
    /// Begins a step's budget.
    pub fn renew(&self) {
        self.spent_bytes.store(0, Relaxed);
    }

    /// The same message with gzip, if its call wants that and the budget allows it.
    #[inline]
    pub(super) fn apply(&self, message: Framed, is_wanted: bool) -> Framed {
        let spent = self.spent_bytes.load(Relaxed) + message.len().max(COMPRESSOR_BYTES);
        if !is_wanted || spent > COMPRESSED_BYTES_MAX {
            return message;
        }
        self.spent_bytes.store(spent, Relaxed);
        let (_, parts) = message.into_payload();
        compress(&parts.collect::<Vec<_>>().concat()).into()
    }
}

/// A message with its prefix.
#[derive(Debug)]
pub(crate) struct Framed {
    pub first: Bytes,
    /// The part of the message that is not encoded yet.
    pub later: Option<Later>,
}

impl Framed {
    /// An uncompressed message of `length` bytes.
    pub fn of_parts(length: usize, parts: impl Iterator<Item = Bytes> + Send + 'static) -> Framed {
        let first = Bytes::copy_from_slice(&uncompressed_prefix(length));
        Framed { first, later: Some(Later::new(length, parts)) }
    }

    /// Checks that the message is small enough to send.
    ///
    /// # Errors
    ///
    /// `ResourceExhausted` above 2 GiB, as in etcd.
    pub fn check_size(self) -> Result<Framed, Status> {
        let bytes = self.len() - PREFIX_BYTES;
        if bytes <= MESSAGE_MAX {
            return Ok(self);
        }
        let text =
            format!("grpc: trying to send message larger than max ({bytes} vs. {MESSAGE_MAX})");
        Err(Status::new(Code::ResourceExhausted, text))
    }

    pub fn len(&self) -> usize {
        self.first.len() + self.later.as_ref().map_or(0, Later::bytes)
    }

    /// The size and the parts of what follows the prefix.
    pub fn into_payload(self) -> (usize, impl Iterator<Item = Bytes> + Send) {
        let bytes = self.len() - PREFIX_BYTES;
        let first = self.first.slice(PREFIX_BYTES..);
        (bytes, std::iter::once(first).chain(self.later.into_iter().flatten()))
    }
}

impl From<Bytes> for Framed {
    fn from(first: Bytes) -> Framed {
        Framed { first, later: None }
    }
}

/// Reassembles messages from received chunks.
#[derive(Debug, Default)]
pub(crate) struct Messages {
    buffer: BytesMut,
    /// How many bytes were decompressed. A failed attempt counts as the maximum message size.
    pub inflated: usize,
}

impl Messages {
    /// Adds a chunk. If it is exactly one uncompressed message and nothing is buffered, returns
    /// that message instead, without a copy and without a check of its size.
    pub fn push(&mut self, mut part: Bytes) -> Option<Bytes> {
        if self.buffer.is_empty()
            && let Some((PLAIN, length)) = read_prefix(&part)
            && part.len() == PREFIX_BYTES + length
        {
            part.advance(PREFIX_BYTES);
            return Some(part);
        }
        self.buffer.extend_from_slice(&part);
        None
    }

    /// The next message, if it is complete.
    ///
    /// # Errors
    ///
    /// If the message exceeds `max_bytes`, or its compression is unknown or damaged.
    pub fn next(&mut self, max_bytes: usize) -> Result<Option<Bytes>, Status> {
        let Some((flag, length)) = read_prefix(&self.buffer) else { return Ok(None) };
        if length > max_bytes {
            return Err(too_large(length, max_bytes));
        }
        if self.buffer.len() < PREFIX_BYTES + length {
            return Ok(None);
        }
        self.buffer.advance(PREFIX_BYTES);
        let message = self.buffer.split_to(length).freeze();
        if self.buffer.is_empty() {
            // Let the allocation be freed with the message.
            self.buffer = BytesMut::new();
        }
        match flag {
            PLAIN => Ok(Some(message)),
            COMPRESSED => {
                let plain = decompress(&message, max_bytes);
                self.inflated += plain.as_ref().map_or(max_bytes, Bytes::len);
                plain.map(Some)
            }
            _ => {
                let text = format!("grpc: received unexpected payload format {flag}");
                Err(Status::new(Code::Internal, text))
            }
        }
    }

    /// Adds a chunk, and calls `each` with every completed message and its size on the wire.
    /// Messages may have up to 2 GiB, as for etcd's clients.
    ///
    /// # Errors
    ///
    /// As [`Messages::next`].
    pub fn feed(&mut self, part: Bytes, mut each: impl FnMut(Bytes, usize)) -> Result<(), Status> {
        let mut unread = self.buffer.len() + part.len();
        if let Some(message) = self.push(part) {
            each(message, unread);
        }
        while let Some(message) = self.next(MESSAGE_MAX)? {
            each(message, unread - self.buffer.len());
            unread = self.buffer.len();
        }
        Ok(())
    }

    /// Buffered bytes of an incomplete message.
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Bytes still missing from a message whose prefix has arrived.
    pub fn missing(&self) -> usize {
        let whole = read_prefix(&self.buffer).map_or(0, |(_, length)| PREFIX_BYTES + length);
        whole.saturating_sub(self.buffer.len())
    }

    /// Whether a message has a whole prefix but lacks part of its payload, given that `next` has
    /// taken all complete ones. A partial prefix does not count, because grpc-go treats a request
    /// that ends there like one that ends between messages.
    pub fn is_truncated(&self) -> bool {
        self.buffer.len() >= PREFIX_BYTES
    }
}

/// The compression flag and the length of the message that `part` starts with, if both are there.
fn read_prefix(part: &[u8]) -> Option<(u8, usize)> {
    let [flag, length @ ..] = *part.first_chunk::<PREFIX_BYTES>()?;
    Some((flag, u32::from_be_bytes(length) as usize))
}

fn too_large(bytes: usize, max_bytes: usize) -> Status {
    let text = format!("grpc: received message larger than max ({bytes} vs. {max_bytes})");
    Status::new(Code::ResourceExhausted, text)
}

fn decompress(message: &[u8], max_bytes: usize) -> Result<Bytes, Status> {
    let mut plain = Vec::new();
    let read = GzDecoder::new(message).take(max_bytes as u64 + 1).read_to_end(&mut plain);
    match read {
        // As in grpc-go, reading stops one byte beyond the limit, and that is the size reported.
        Ok(bytes) if bytes > max_bytes => Err(too_large(bytes, max_bytes)),
        Ok(_) => Ok(plain.into()),
        Err(error) => {
            let text = format!("grpc: failed to decompress the received message: {error}");
            Err(Status::new(Code::Internal, text))
        }
    }
}

/// Encodes a message with its prefix.
pub fn frame(message: &impl prost::Message) -> Bytes {
    frame_whole(message, message.encoded_len())
}

fn frame_whole(message: &impl prost::Message, length: usize) -> Bytes {
    let mut framed = Vec::with_capacity(PREFIX_BYTES + length);
    framed.extend_from_slice(&uncompressed_prefix(length));
    // `encode` would compute the length again.
    message.encode_raw(&mut framed);
    framed.into()
}

/// The prefix of an uncompressed message. The length is valid only up to `MESSAGE_MAX`, which
/// `Framed::check_size` tests.
pub(super) fn uncompressed_prefix(bytes: usize) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = (bytes as u32).to_be_bytes();
    [PLAIN, a, b, c, d]
}

/// Like `frame`, for a response that may be large.
pub(super) fn frame_in_parts(message: impl Divisible + 'static) -> Framed {
    let length = message.encoded_len();
    if length <= WHOLE_BYTES_MAX {
        return frame_whole(&message, length).into();
    }
    let mut parts = Parts::of(message);
    let mut unlimited = usize::MAX;
    let measured = parts.measure(&mut unlimited);
    assert_eq!(measured, Some(length));
    Framed::of_parts(length, parts)
}

/// Compresses an encoded message, and adds its prefix.
fn compress(message: &[u8]) -> Bytes {
    // The length in the prefix is filled in below.
    let mut encoder = GzEncoder::new(vec![COMPRESSED; PREFIX_BYTES], Compression::fast());
    encoder.write_all(message).expect("a vector grows");
    let mut framed = encoder.finish().expect("a vector grows");
    let length = (framed.len() - PREFIX_BYTES) as u32;
    framed[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    framed.into()
}

#[cfg(test)]
mod tests {
    use detcd::proto::etcdserverpb::{PutRequest, RangeResponse};
    use detcd::proto::mvccpb::KeyValue;
    use prost::Message as _;

    use super::*;

    fn put() -> PutRequest {
        PutRequest { key: "a".into(), value: vec![7; 300].into(), ..PutRequest::default() }
    }

    #[test]
    fn messages_are_reassembled_from_chunks_of_any_size() {
        for compresses in [false, true] {
            let framed = Compressor::default().apply(frame(&put()).into(), compresses).first;
            let two: Vec<u8> = framed.iter().chain(&framed).copied().collect();
            for size in 1..two.len() {
                let mut messages = Messages::default();
                let mut seen = Vec::new();
                for part in two.chunks(size) {
                    seen.extend(messages.push(Bytes::copy_from_slice(part)));
                    while let Some(message) = messages.next(1000).unwrap() {
                        seen.push(message);
                    }
                }
                assert_eq!(messages.buffered_bytes(), 0);
                let seen: Vec<_> = seen.into_iter().map(PutRequest::decode).collect();
                assert_eq!(seen, [Ok(put()), Ok(put())], "in parts of {size}");
            }
        }
    }

    #[test]
    fn large_responses_are_encoded_later_and_compressed_within_a_budget() {
        let compressor = Compressor::default();
        let half = COMPRESSED_BYTES_MAX / 2;
        for (bytes, is_later, flag) in
            [(100, false, 1), (half, true, 1), (half, true, 0), (WHOLE_BYTES_MAX, true, 1)]
        {
            let kvs = vec![KeyValue { value: vec![2; bytes].into(), ..KeyValue::default() }];
            let message = RangeResponse { kvs, ..RangeResponse::default() };
            let framed = frame_in_parts(message.clone());
            assert_eq!(framed.later.is_some(), is_later);
            let sent = compressor.apply(framed, true);
            assert_eq!(sent.first[0], flag);
            let mut messages = Messages::default();
            let mut received = Vec::new();
            for part in std::iter::once(sent.first).chain(sent.later.into_iter().flatten()) {
                messages.feed(part, |message, _| received.push(message)).unwrap();
            }
            assert!(received == [message.encode_to_vec()]);
        }
    }

    #[test]
    fn no_response_exceeds_two_gibibytes() {
        let checked = |bytes| Framed::of_parts(bytes, std::iter::empty()).check_size();
        assert!(checked(MESSAGE_MAX).is_ok());
        assert_eq!(checked(MESSAGE_MAX + 1).unwrap_err().code, Code::ResourceExhausted);
    }

    #[test]
    fn oversized_messages_are_rejected_before_and_after_decompression() {
        for (compresses, expected) in [(false, "(306 vs. 100)"), (true, "(101 vs. 100)")] {
            let mut messages = Messages::default();
            let framed = Compressor::default().apply(frame(&put()).into(), compresses).first;
            messages.push(framed.slice(..20));
            messages.push(framed.slice(20..));
            let status = messages.next(100).unwrap_err();
            assert_eq!(status.code, Code::ResourceExhausted);
            assert!(status.message.ends_with(expected), "{}", status.message);
        }
    }
}
