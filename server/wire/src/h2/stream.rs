//! One request with its answer (RFC 9113, section 5.1).

use std::collections::VecDeque;

use bytes::{Buf, Bytes};

use super::hpack::Fields;

/// What waits to be sent on a stream.
#[derive(Debug)]
pub(super) enum Piece {
    /// A part of the body.
    Data(Bytes),
    /// The last fields: the stream ends with them.
    Trailers(Fields),
    /// The end of a body without last fields.
    End,
}

impl Piece {
    /// Its part of the body.
    pub fn size(&self) -> usize {
        if let Piece::Data(data) = self { data.len() } else { 0 }
    }
}

/// A stream that is not closed.
#[derive(Debug)]
pub(super) struct Stream {
    /// The client may still send.
    pub is_open: bool,
    /// What the client may send before it is told of more room.
    pub receive_window: i64,
    /// What may be sent to the client. Negative when a setting took back more than was left.
    pub send_window: i64,
    /// What waits, in order.
    pub queue: VecDeque<Piece>,
    /// Whether it is among the streams that wait for their turn.
    pub is_waiting: bool,
    /// What is left of the body, if its length is said.
    pub left: Option<u64>,
}

impl Stream {
    /// Whether the next piece may go, as far as the stream is concerned.
    pub fn is_due(&self) -> bool {
        match self.queue.front() {
            None => false,
            Some(Piece::Data(data)) => self.send_window > 0 || data.is_empty(),
            Some(Piece::Trailers(_) | Piece::End) => true,
        }
    }

    /// Copies as much of the body that waits as there is room for, and says how much that was.
    pub fn take(&mut self, room: usize, out: &mut Vec<u8>) -> usize {
        let mut left = room;
        while let Some(Piece::Data(data)) = self.queue.front_mut() {
            let part = left.min(data.len());
            out.extend_from_slice(&data[..part]);
            data.advance(part);
            left -= part;
            if !data.is_empty() {
                break;
            }
            self.queue.pop_front();
        }
        room - left
    }
}

/// How a stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// Both sides had said all.
    Done,
    /// The client reset it.
    ResetByPeer,
    /// This side did, and the client may not know yet.
    Reset,
}
