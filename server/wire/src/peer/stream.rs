//! Encoding of raft messages on the two kinds of peer streams (contract-cluster.md, sections 5.4
//! and 5.5). The append stream omits fields that the previous message implies.

use bytes::{Buf, Bytes, BytesMut};
use detcd::driver::peers::Stream;
use detcd::id::MemberId;
use detcd::message::RaftMessage;
use detcd::proto::raftpb::{self, MessageType};
use prost::Message;
use thiserror::Error;

use super::dial::LENGTH_BYTES;

/// The largest accepted message, as in etcd.
const MESSAGE_MAX: u64 = 512 << 20;

/// A peer sent a malformed or oversized message.
#[derive(Debug, Error)]
pub enum StreamError {
    #[error("rafthttp: error limit exceeded")]
    TooLarge,
    #[error("failed to parse type {0} in msgappv2 stream")]
    Kind(u8),
    #[error("{0}")]
    Message(#[from] detcd::message::MessageError),
    #[error("{0}")]
    Entry(#[from] prost::DecodeError),
}

/// The append stream's frame type for a link heartbeat, which has no content.
const KEEP_ALIVE: u8 = 0;
/// The type of a compact frame, which has only the entries and the commit index of a `MsgApp`.
const ENTRIES: u8 = 1;
/// The type of a frame with a whole message. The message stream has only these, and omits the type.
const WHOLE: u8 = 2;

/// The log position after the previous message on an append stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct LogPosition {
    term: u64,
    index: u64,
}

impl LogPosition {
    fn after(message: &raftpb::Message) -> LogPosition {
        let last = message.entries.last().map_or(message.index(), raftpb::Entry::index);
        LogPosition { term: message.term(), index: last }
    }
}

/// Writes a stream.
#[derive(Debug)]
pub struct StreamWriter {
    kind: Stream,
    position: LogPosition,
}

impl StreamWriter {
    /// Creates a writer for a new stream.
    pub fn new(kind: Stream) -> StreamWriter {
        StreamWriter { kind, position: LogPosition::default() }
    }

    /// Writes a link heartbeat.
    pub fn keep_alive(&self, out: &mut Vec<u8>) {
        match self.kind {
            Stream::Append => out.push(KEEP_ALIVE),
            Stream::Message => {
                let heartbeat = MessageType::MsgHeartbeat as i32;
                let message = raftpb::Message { r#type: Some(heartbeat), ..Default::default() };
                write_with_length(&message, out);
            }
        }
    }

    /// Writes a message. On the append stream it must be a `MsgApp`, because a compact frame has no
    /// type.
    pub fn write(&mut self, message: &RaftMessage, out: &mut Vec<u8>) {
        let message = message.to_raftpb();
        if self.kind == Stream::Message {
            return write_with_length(&message, out);
        }
        let before = LogPosition { term: message.log_term(), index: message.index() };
        // The reader of a compact frame takes the index and both terms from its own `position`.
        if before == self.position && message.log_term() == message.term() {
            out.push(ENTRIES);
            out.extend_from_slice(&(message.entries.len() as u64).to_be_bytes());
            for entry in &message.entries {
                write_with_length(entry, out);
            }
            out.extend_from_slice(&message.commit().to_be_bytes());
        } else {
            out.push(WHOLE);
            write_with_length(&message, out);
        }
        self.position = LogPosition::after(&message);
    }
}

fn write_with_length(message: &impl Message, out: &mut Vec<u8>) {
    let length = message.encoded_len();
    out.reserve(LENGTH_BYTES + length);
    out.extend_from_slice(&(length as u64).to_be_bytes());
    message.encode_raw(out);
}

/// Reads a stream.
#[derive(Debug)]
pub struct StreamReader {
    kind: Stream,
    position: LogPosition,
    /// The sender and the receiver, which compact append frames omit.
    from: MemberId,
    to: MemberId,
    /// The progress in an incomplete message.
    scan: Option<Scan>,
}

/// How far the length-prefixed parts of a message have been skipped.
#[derive(Debug)]
struct Scan {
    /// The offset of the next part.
    next: usize,
    parts_left: u64,
}

impl StreamReader {
    /// Creates a reader for a new stream.
    pub fn new(kind: Stream, from: MemberId, to: MemberId) -> StreamReader {
        StreamReader { kind, position: LogPosition::default(), from, to, scan: None }
    }

    /// The next message, once it is complete. Link heartbeats are skipped.
    ///
    /// # Errors
    ///
    /// If the bytes are not in this stream's encoding, or a message is too long or of an unknown
    /// type.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<RaftMessage>, StreamError> {
        loop {
            let Some(end) = self.scan_to_end(input)? else { return Ok(None) };
            self.scan = None;
            let whole = input.split_to(end);
            let mut left = &whole[..];
            let message = self.decode(&mut left)?;
            assert!(left.is_empty(), "a message ends where its scan did");
            // A link heartbeat has no recipient. Any other message without one is skipped too,
            // because it is not for this member.
            if message.to.is_some_and(|to| to != 0) {
                if self.kind == Stream::Append {
                    self.position = LogPosition::after(&message);
                }
                return Ok(Some(RaftMessage::from_raftpb(message)?));
            }
        }
    }

    /// The end offset of the next message, once it is complete. Each part is scanned only once,
    /// however slowly it arrives.
    fn scan_to_end(&mut self, input: &[u8]) -> Result<Option<usize>, StreamError> {
        // Only the append stream begins a frame with its type.
        let (kind, start) = match (self.kind, input.first()) {
            (_, None) => return Ok(None),
            (Stream::Message, _) => (WHOLE, 0),
            (Stream::Append, Some(&kind)) => (kind, 1),
        };
        let scan = match (&mut self.scan, kind) {
            (Some(scan), _) => scan,
            (_, KEEP_ALIVE) => return Ok(Some(start)),
            (unbegun, WHOLE) => unbegun.insert(Scan { next: start, parts_left: 1 }),
            // The entry count, the length-prefixed entries, and the commit index.
            (unbegun, ENTRIES) => {
                let Some(parts_left) = number_at(input, start) else { return Ok(None) };
                unbegun.insert(Scan { next: start + LENGTH_BYTES, parts_left })
            }
            (_, other) => return Err(StreamError::Kind(other)),
        };
        while scan.parts_left > 0 {
            let Some(length) = number_at(input, scan.next) else { return Ok(None) };
            if length.saturating_add(scan.next as u64) > MESSAGE_MAX {
                return Err(StreamError::TooLarge);
            }
            scan.next += LENGTH_BYTES + length as usize;
            scan.parts_left -= 1;
        }
        // A compact frame ends with the commit index.
        let end = scan.next + if kind == ENTRIES { LENGTH_BYTES } else { 0 };
        Ok((input.len() >= end).then_some(end))
    }

    /// Decodes a message that `scan_to_end` has found to be complete, so its lengths need no
    /// further checks.
    fn decode(&self, left: &mut &[u8]) -> Result<raftpb::Message, StreamError> {
        let kind = if self.kind == Stream::Message { WHOLE } else { left.get_u8() };
        match kind {
            KEEP_ALIVE => Ok(raftpb::Message::default()),
            ENTRIES => self.decode_entries(left),
            WHOLE => Ok(raftpb::Message::decode(take_part(left))?),
            other => Err(StreamError::Kind(other)),
        }
    }

    /// Decodes a compact frame, whose entries continue those of the previous message.
    fn decode_entries(&self, left: &mut &[u8]) -> Result<raftpb::Message, StreamError> {
        let mut entries = Vec::new();
        for _ in 0..left.get_u64() {
            entries.push(raftpb::Entry::decode(take_part(left))?);
        }
        let LogPosition { term, index } = self.position;
        Ok(raftpb::Message {
            r#type: Some(MessageType::MsgApp as i32),
            from: Some(self.from.0),
            to: Some(self.to.0),
            term: Some(term),
            log_term: Some(term),
            index: Some(index),
            entries,
            commit: Some(left.get_u64()),
            ..raftpb::Message::default()
        })
    }
}

/// The big-endian integer at `offset`, if all its eight bytes have arrived.
fn number_at(input: &[u8], offset: usize) -> Option<u64> {
    input.get(offset..)?.first_chunk().copied().map(u64::from_be_bytes)
}

/// Reads a length-prefixed part. It is copied because entry data stays in the log and must not pin
/// the receive buffer.
fn take_part(left: &mut &[u8]) -> Bytes {
    let length = left.get_u64() as usize;
    left.copy_to_bytes(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(term: u64, log_term: u64, index: u64, entries: &[u64]) -> RaftMessage {
        let entry = |index: &u64| raftpb::Entry {
            term: Some(term),
            index: Some(*index),
            data: Some(vec![*index as u8; 9].into()),
            ..raftpb::Entry::default()
        };
        RaftMessage::from_raftpb(raftpb::Message {
            r#type: Some(MessageType::MsgApp as i32),
            from: Some(1),
            to: Some(2),
            term: Some(term),
            log_term: Some(log_term),
            index: Some(index),
            entries: entries.iter().map(entry).collect(),
            commit: Some(index),
            ..raftpb::Message::default()
        })
        .unwrap()
    }

    #[test]
    fn messages_round_trip_in_chunks_of_any_size() {
        let messages = [
            append(3, 2, 7, &[8, 9]),
            append(3, 3, 9, &[10]),
            append(3, 3, 10, &[]),
            append(3, 3, 8, &[9]),
            append(4, 3, 9, &[10]),
        ];
        let mut lengths = Vec::new();
        for kind in Stream::ALL {
            let mut writer = StreamWriter::new(kind);
            let mut written = Vec::new();
            for message in &messages {
                writer.keep_alive(&mut written);
                writer.write(message, &mut written);
            }
            lengths.push(written.len());
            for size in [1, 7, written.len()] {
                let mut reader = StreamReader::new(kind, MemberId(1), MemberId(2));
                let mut input = BytesMut::new();
                let mut read = Vec::new();
                for part in written.chunks(size) {
                    input.extend_from_slice(part);
                    while let Some(message) = reader.next(&mut input).unwrap() {
                        read.push(message);
                    }
                }
                assert_eq!(read, messages, "{kind:?} in parts of {size}");
            }
        }
        assert!(lengths[1] < lengths[0], "appends that follow each other are shorter");
    }

    #[test]
    fn malformed_frames_end_the_stream() {
        let read = |kind, bytes: &[u8]| {
            let mut reader = StreamReader::new(kind, MemberId(1), MemberId(2));
            reader.next(&mut BytesMut::from(bytes)).unwrap_err().to_string()
        };
        assert_eq!(read(Stream::Append, &[3]), "failed to parse type 3 in msgappv2 stream");
        assert_eq!(read(Stream::Message, &[1; 8]), "rafthttp: error limit exceeded");
    }
}
