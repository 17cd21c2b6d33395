//! Writing raft messages to streams, with a bounded send queue.

use std::collections::VecDeque;

use detcd::message::RaftMessage;
use detcd::proto::raftpb::MessageType;
use detcd::time::Monotonic;

use super::{Connection, PeerConnections, Role};
use crate::h1;

/// The maximum number of queued messages per stream. Further ones are dropped, as in etcd.
const UNSENT_MAX: usize = 4096;

/// A stream with more unsent bytes is congested.
const CONGESTED_BYTES: usize = 1 << 18;

/// Tracks the messages in a stream's output buffer.
#[derive(Debug)]
pub(super) struct Unsent {
    /// The end offset of each message, counted from the start of the stream.
    ends: VecDeque<u64>,
    /// The bytes added to the output buffer since the start of the stream.
    written: u64,
    /// The last append with entries, and its end offset.
    append: Option<(Append, u64)>,
}

/// Identifies the entries of a `MsgApp`. A leader never overwrites its own entries, so its term and
/// the index range are enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Append {
    term: u64,
    after: u64,
    last: u64,
}

impl Append {
    fn of(message: &RaftMessage) -> Option<Append> {
        let last = message.last_entry_index()?;
        let append = Append { term: message.term(), after: message.index(), last };
        (message.kind() == MessageType::MsgApp).then_some(append)
    }
}

impl Unsent {
    /// Starts with no messages and `waiting` bytes already in the output buffer.
    pub fn new(waiting: usize) -> Unsent {
        Unsent { ends: VecDeque::new(), written: waiting as u64, append: None }
    }

    /// Whether another message fits, given `waiting` bytes in the output buffer. This also forgets
    /// the messages that have left the buffer.
    pub fn has_capacity(&mut self, waiting: usize) -> bool {
        let sent = self.written - waiting as u64;
        while self.ends.pop_front_if(|end| *end <= sent).is_some() {}
        self.ends.len() < UNSENT_MAX
    }

    /// Whether the same append is still unsent in a congested buffer of `waiting` bytes, so that a
    /// copy can be dropped. Raft repeats a probe of up to 1 MiB for each heartbeat response, and a
    /// slow follower sends those by the hundred. Dropping is safe: the copy could only arrive after
    /// the original.
    fn is_duplicate(&self, append: Append, waiting: usize) -> bool {
        let sent = self.written - waiting as u64;
        waiting > CONGESTED_BYTES
            && self.append.is_some_and(|(last, end)| last == append && end > sent)
    }

    /// Appends a message to the output buffer.
    pub fn write(&mut self, frame: &[u8], output: &mut Vec<u8>) {
        let before = output.len();
        h1::chunk(output, frame);
        self.written += (output.len() - before) as u64;
        self.ends.push_back(self.written);
    }
}

impl PeerConnections {
    /// Writes a message to a stream. Returns false only if its queue is full, which the caller must
    /// report as a loss. A duplicate append, or a message for a closed stream, is dropped silently.
    pub(super) fn write_message(
        &mut self,
        stream: u32,
        message: &RaftMessage,
        now: Monotonic,
    ) -> bool {
        let Some(Connection { output, role, .. }) = self.connections.get_mut(&stream) else {
            return true;
        };
        let Role::Writer { to, writer, unsent, last_write } = role else { return true };
        if !unsent.has_capacity(output.len()) {
            return false;
        }
        let append = Append::of(message);
        if append.is_some_and(|append| unsent.is_duplicate(append, output.len())) {
            return true;
        }
        let mut frame = Vec::new();
        writer.write(message, &mut frame);
        unsent.write(&frame, output);
        if let Some(append) = append {
            unsent.append = Some((append, unsent.written));
        }
        *last_write = now;
        self.counts.sent(*to, frame.len());
        self.touched.insert(stream);
        true
    }
}
