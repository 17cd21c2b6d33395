//! Lets the simulator pass raft messages between members without encoding them, which is faster.
//! The peer stream is still dialed, kept alive and timed out as in production.

use detcd::id::MemberId;
use detcd::proto::raftpb::MessageType;
use detcd::time::Now;

use super::{Connection, PeerConnections, Role};

impl PeerConnections {
    /// The stream connection on which the simulator may deliver a message of this kind directly.
    /// `None` if there is no stream, or if the message would overtake buffered bytes. If there is a
    /// stream, this counts as a write for its keep-alive timer, because the caller sends the
    /// message either way.
    pub fn bypass_to(&mut self, to: MemberId, kind: MessageType, now: Now) -> Option<u32> {
        let number = self.peers.stream_for(to, kind)?;
        let Connection { output, role, .. } = self.connections.get_mut(&number)?;
        let Role::Writer { last_write, .. } = role else { return None };
        *last_write = now.monotonic;
        output.is_empty().then_some(number)
    }

    /// Whether a message of this kind would be posted, because no stream can carry it.
    pub fn posts_to(&self, to: MemberId, kind: MessageType) -> bool {
        self.peers.stream_for(to, kind).is_none()
    }

    /// Records that the simulator has delivered a message on a connection. Returns the sender, or
    /// `None` if the connection is not a raft stream.
    pub fn bypassed_from(&mut self, number: u32, now: Now) -> Option<MemberId> {
        let role = &mut self.connections.get_mut(&number)?.role;
        let Role::Reader { from, last_read, .. } = role else { return None };
        *last_read = now.monotonic;
        Some(*from)
    }
}
