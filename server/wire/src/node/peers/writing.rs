//! Messages on streams that peers read, and how many may wait there.

use std::collections::VecDeque;

use detcd::message::RaftMessage;

use super::{Connection, PeerConnections, Role};
use crate::h1;

/// Messages that wait on a stream before further ones are dropped.
const UNSENT_MAX: usize = 4096;

/// The messages of a stream that wait for room in its socket.
#[derive(Debug)]
pub(super) struct Unsent {
    /// Where each ends in what was ever written.
    ends: VecDeque<u64>,
    written: u64,
}

impl Unsent {
    /// There are none; so many bytes wait before the first.
    pub fn begin(waiting: usize) -> Unsent {
        Unsent { ends: VecDeque::new(), written: waiting as u64 }
    }

    /// Whether one more may wait, while so many bytes do.
    pub fn has_room(&mut self, waiting: usize) -> bool {
        let gone = self.written - waiting as u64;
        while self.ends.front().is_some_and(|end| *end <= gone) {
            self.ends.pop_front();
        }
        self.ends.len() < UNSENT_MAX
    }

    /// Puts one more behind the others.
    pub fn write(&mut self, frame: &[u8], output: &mut Vec<u8>) {
        let before = output.len();
        h1::chunk(output, frame);
        self.written += (output.len() - before) as u64;
        self.ends.push_back(self.written);
    }
}

impl PeerConnections {
    /// Writes a message to a stream; false if too many wait there already.
    pub(super) fn write_message(
        &mut self,
        stream: u32,
        message: &RaftMessage,
        now_ns: u64,
    ) -> bool {
        let Some(Connection { output, role, .. }) = self.connections.get_mut(&stream) else {
            return true;
        };
        let Role::Writer { to, writer, unsent, spoke_ns } = role else { return true };
        if !unsent.has_room(output.len()) {
            return false;
        }
        let mut frame = Vec::new();
        writer.write(message, &mut frame);
        unsent.write(&frame, output);
        *spoke_ns = now_ns;
        self.counts.traffic.entry(*to).or_default().sent_bytes += frame.len() as u64;
        self.touched.insert(stream);
        true
    }
}
