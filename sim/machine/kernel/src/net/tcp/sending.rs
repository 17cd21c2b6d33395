//! Moves segments from a socket onto its link, as its window allows and unless the link is
//! partitioned.

use super::timeouts::next_retransmission;
use super::{Segment, SocketId};
use crate::effects::FaultEffect;
use crate::{HostId, Kernel, Scheduled};

impl<M, T> Kernel<M, T> {
    /// Sends a segment from a socket. Only a window update overtakes the segments that wait.
    pub(super) fn transmit(&mut self, id: SocketId, segment: Segment<M>) {
        let [socket, peer] = self.network.connections.pair(id).expect("one end is open");
        let link = self.network.links.get_mut(socket.host, peer.host);
        link.effects.add_many(FaultEffect::MessageHeld, i64::from(link.is_cut));
        match segment {
            // A window update is part of an ACK, which the congestion window does not delay.
            Segment::WindowUpdate => socket.unsent.push_front((segment, 0)),
            _ => {
                let bytes = segment.bytes();
                socket.unsent.push_back((segment, bytes));
            }
        }
        self.flush(id);
    }

    /// Sends as many of a socket's queued segments as its window allows.
    pub(crate) fn flush(&mut self, id: SocketId) {
        let departure = self.departure(self.network.connections.sockets[id.index as usize].process);
        let Some([socket, peer]) = self.network.connections.pair(id) else { return };
        if socket.stalled_since.is_some() || socket.unsent.is_empty() {
            return;
        }
        let path = self.network.links.path(socket.host, peer.host);
        let link = self.network.links.get_mut(socket.host, peer.host);
        if link.is_cut {
            return self.stall(id, departure);
        }
        let departure = departure.max(socket.resumes_at);
        socket.window.advance(departure, path.timeout_ns, path.bytes);
        // A fixed window replaces the congestion window. `Socket::is_full` enforces it.
        let mut room =
            if self.settings.window_bytes.is_some() { u64::MAX } else { socket.window.room() };
        while let Some((segment, left)) = socket.unsent.front_mut() {
            let bytes = room.min(*left);
            if bytes == 0 && *left > 0 {
                let opens = socket.window.opens_at().expect("a full window has segments in flight");
                // The window is full. Flush again at the next acknowledgement, unless that is
                // already scheduled.
                if socket.flush_at != opens {
                    socket.flush_at = opens;
                    if socket.window.is_at_maximum() {
                        socket.window_full_ns += opens - departure;
                    }
                    link.window_full_ns = link.window_full_ns.max(socket.window_full_ns);
                    self.queue.push(opens, Scheduled::Flush(id));
                }
                return;
            }
            let Some(at) = link.draw_arrival(departure, bytes) else {
                // The segment was lost too often. Stall the socket so that nothing overtakes it.
                // The resets go through the queue, because the sender may be in the middle of a
                // call.
                socket.stalled_since = Some(departure);
                for end in [id, id.peer()] {
                    self.queue.push(self.now, Scheduled::Segment(end, Segment::Rst));
                }
                return;
            };
            socket.last_arrival = socket.last_arrival.max(at);
            socket.window.note_sent(bytes, socket.last_arrival + path.back_ns);
            room -= bytes;
            *left -= bytes;
            let sent = if *left == 0 {
                socket.unsent.pop_front().expect("it is the first").0
            } else if let Segment::Bytes(all) = segment {
                Segment::Bytes(all.split_to(bytes as usize))
            } else {
                // A message arrives with its last byte.
                continue;
            };
            self.queue.push(socket.last_arrival, Scheduled::Segment(id.peer(), sent));
        }
    }

    /// Notes that a segment that a socket sent at the time `since` will not be acknowledged.
    pub(super) fn stall(&mut self, id: SocketId, since: u64) {
        let [socket, _] = self.network.connections.pair(id).expect("one end is open");
        socket.stalled_since.get_or_insert(since);
        self.arm_timeout(id);
    }

    /// Resumes the stalled sockets at their next retransmission, on the links from a sender to a
    /// receiver that satisfy `is_restored` and are not partitioned. A socket that times out before
    /// then stays stalled.
    pub(crate) fn retransmit(&mut self, is_restored: impl Fn(HostId, HostId) -> bool) {
        for id in
            self.network.connections.select(|socket, peer| is_restored(socket.host, peer.host))
        {
            let [socket, peer] = self.network.connections.pair(id).expect("it was just found");
            let Some(since) = socket.stalled_since else { continue };
            let timeout_ns = self.network.links.path(socket.host, peer.host).timeout_ns;
            let again = next_retransmission(since, self.now, timeout_ns);
            if again < socket.timeouts.gives_up_at(since, timeout_ns)
                && !self.network.links.get(socket.host, peer.host).is_cut
            {
                socket.stalled_since = None;
                socket.resumes_at = again;
                socket.silence.begin(again);
                socket.window.restart();
                self.flush(id);
                self.arm_timeout(id);
            }
        }
    }

    /// Notes that all segments in flight on a link arrive at the time `by` at the latest.
    pub(in crate::net) fn expedite_sockets(&mut self, link: (HostId, HostId), by: u64) {
        for id in self.network.connections.select(|socket, peer| (socket.host, peer.host) == link) {
            let socket = &mut self.network.connections.sockets[id.index as usize];
            socket.last_arrival = socket.last_arrival.min(by);
            socket.window.expedite(by);
            self.flush(id);
        }
    }
}
