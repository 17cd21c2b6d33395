//! Writing raft messages to streams, with a bounded send queue.

use std::collections::VecDeque;

use detcd::message::RaftMessage;
use detcd::proto::raftpb::MessageType;
use detcd::time::Monotonic;

use super::{Connection, PeerConnections, Role};
use crate::h1;

/// The maximum number of queued messages per stream. Further ones are dropped, as in etcd.
const UNSENT_MAX: usize = 4096;

/// A stream with more unsent bytes than this is congested, and drops repeated appends.
const CONGESTED_BYTES: usize = 1 << 18;

/// A message was dropped because `UNSENT_MAX` others wait on its stream.
#[derive(Debug)]
pub(super) struct QueueFull;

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
    /// Starts with no messages and `buffered` bytes already in the output buffer.
    pub fn new(buffered: usize) -> Unsent {
        Unsent { ends: VecDeque::new(), written: buffered as u64, append: None }
    }

    /// Whether a message that ends at the offset `end` has wholly left the output buffer, which now
    /// holds `buffered` bytes.
    fn is_sent(&self, end: u64, buffered: usize) -> bool {
        end + buffered as u64 <= self.written
    }

    /// How many of the messages in `ends` have left an output buffer of `buffered` bytes.
    fn sent_count(&self, buffered: usize) -> usize {
        self.ends.partition_point(|end| self.is_sent(*end, buffered))
    }

    /// Whether another message fits, given `buffered` bytes in the output buffer.
    pub fn has_capacity(&self, buffered: usize) -> bool {
        self.ends.len() - self.sent_count(buffered) < UNSENT_MAX
    }

    /// Whether the same append is still unsent in a congested buffer of `buffered` bytes, so that a
    /// copy can be dropped. Raft repeats a probe of up to 1 MiB for each heartbeat response, and a
    /// slow follower sends those by the hundred. Dropping is safe: the copy could only arrive after
    /// the original.
    fn is_duplicate(&self, append: Append, buffered: usize) -> bool {
        buffered > CONGESTED_BYTES
            && self.append.is_some_and(|(last, end)| last == append && !self.is_sent(end, buffered))
    }

    /// Appends a message to the output buffer, and forgets the messages that have left it.
    pub fn write(&mut self, frame: &[u8], output: &mut Vec<u8>) {
        let before = output.len();
        self.ends.drain(..self.sent_count(before));
        h1::chunk(output, frame);
        self.written += (output.len() - before) as u64;
        self.ends.push_back(self.written);
    }
}

impl PeerConnections {
    /// Writes a message to a stream. A duplicate append, or a message for a closed stream, is
    /// dropped silently.
    ///
    /// # Errors
    ///
    /// If the stream's queue is full, which the caller must report as a loss.
    pub(super) fn write_message(
        &mut self,
        stream: u32,
        message: &RaftMessage,
        now: Monotonic,
    ) -> Result<(), QueueFull> {
        let Some(Connection { output, role, .. }) = self.connections.get_mut(&stream) else {
            return Ok(());
        };
        let Role::Writer { to, writer, unsent, last_write } = role else { return Ok(()) };
        if !unsent.has_capacity(output.len()) {
            return Err(QueueFull);
        }
        let append = Append::of(message);
        if append.is_some_and(|append| unsent.is_duplicate(append, output.len())) {
            return Ok(());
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
        Ok(())
    }
}
