//! The state of one stream (RFC 9113, section 5.1).

use std::collections::VecDeque;
use std::fmt;

use bytes::{Buf, Bytes};

use super::hpack::Fields;

/// A part of a body whose length is known, but whose bytes are encoded only when they can be sent.
pub struct Later {
    bytes: usize,
    parts: Box<dyn Iterator<Item = Bytes> + Send>,
}

impl Later {
    /// The parts must add up to `bytes`, or `next` panics. No part may follow the last byte.
    pub fn new(bytes: usize, parts: impl Iterator<Item = Bytes> + Send + 'static) -> Later {
        Later { bytes, parts: Box::new(parts) }
    }

    /// How many bytes are left.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Iterator for Later {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let part = self.parts.next();
        assert_eq!(part.is_none(), self.bytes == 0, "a body has the length that was announced");
        self.bytes -= part.as_ref().map_or(0, Bytes::len);
        part
    }
}

impl fmt::Debug for Later {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Later").field(&self.bytes).finish()
    }
}

/// An item in a stream's send queue.
#[derive(Debug)]
pub(super) enum Chunk {
    /// A part of the body.
    Data(Bytes),
    /// Body data that is not encoded yet. It is never at the front of a queue, because `take` puts
    /// its next part before it as `Data`.
    Later(Later),
    /// Trailers, which end the stream.
    Trailers(Fields),
    /// The end of a body without trailers.
    End,
}

impl Chunk {
    /// The number of body bytes in this item.
    pub fn size(&self) -> usize {
        match self {
            Chunk::Data(data) => data.len(),
            Chunk::Later(later) => later.bytes(),
            Chunk::Trailers(_) | Chunk::End => 0,
        }
    }
}

/// A stream that is not closed.
#[derive(Debug)]
pub(super) struct Stream {
    /// The client has not ended its request, so it may still send.
    pub is_receiving: bool,
    /// Bytes that the client may send before the next window update.
    pub receive_window: i64,
    /// Bytes that may be sent to the client. SETTINGS that shrink the window can make it negative.
    pub send_window: i64,
    /// The send queue.
    pub queue: VecDeque<Chunk>,
    /// Whether the stream is in the connection's round-robin queue.
    pub is_scheduled: bool,
    /// Request bytes still expected, if `content-length` was given.
    pub body_bytes_left: Option<u64>,
}

impl Stream {
    /// Whether an item is queued and the stream's own window allows sending it.
    pub fn is_due(&self) -> bool {
        match self.queue.front() {
            None => false,
            Some(Chunk::Data(data)) => self.send_window > 0 || data.is_empty(),
            Some(Chunk::Later(_)) => unreachable!("its next part stands before it"),
            Some(Chunk::Trailers(_) | Chunk::End) => true,
        }
    }

    /// Moves up to `capacity` queued body bytes to `out` and returns their count.
    pub fn take(&mut self, capacity: usize, out: &mut Vec<u8>) -> usize {
        let mut left = capacity;
        while let Some(Chunk::Data(data)) = self.queue.front_mut() {
            let part = left.min(data.len());
            out.extend_from_slice(&data[..part]);
            data.advance(part);
            left -= part;
            if !data.is_empty() {
                break;
            }
            self.queue.pop_front();
            if let Some(Chunk::Later(later)) = self.queue.front_mut() {
                if let Some(part) = later.next() {
                    self.queue.push_front(Chunk::Data(part));
                } else {
                    self.queue.pop_front();
                }
            }
        }
        capacity - left
    }
}

/// How a stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// Both sides finished normally.
    Done,
    /// The client reset it.
    ResetByPeer,
    /// The server reset it; the client may not know yet.
    Reset,
}
