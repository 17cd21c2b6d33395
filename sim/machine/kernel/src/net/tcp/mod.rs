//! Simulated TCP connections. They carry bytes or typed messages in order, with flow control, and
//! can be closed, reset or left half-open.
//!
//! If a link is partitioned or the receiving host has no power, segments wait at the sender. They
//! are retransmitted with exponential back-off, until the connection times out.
//! `sim/machine/kernel/tests/linux.rs` compares the windows and the timers with measurements of
//! Linux.

mod sending;
mod timeouts;
mod window;

use std::collections::VecDeque;

use bytes::Bytes;

use self::timeouts::Silence;
pub use self::timeouts::{KeepAlive, TimedOut, Timeouts};
use self::window::Window;
use super::Binding;
use crate::effects::FaultEffect;
use crate::seed::Draw;
use crate::{Event, HostId, Kernel, Scheduled, Settings};

/// One in this many writes arrives in two parts, so that programs meet partial reads often.
const SPLIT_ONE_IN: u64 = 4;

/// One end of a connection. It is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SocketId {
    /// Twice the connection's slot, plus one at the accepting end.
    index: u32,
    generation: u32,
}

impl SocketId {
    /// The other end.
    pub fn peer(self) -> SocketId {
        SocketId { index: self.index ^ 1, ..self }
    }
}

/// The reason why nothing more arrives on a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The other end has closed it, and all its data has arrived.
    Eof,
    /// `ECONNRESET`: data may be lost in both directions.
    Reset,
    /// `ECONNREFUSED`: there never was a connection.
    Refused,
    /// `ETIMEDOUT`: the other end has not answered for too long, and is not told.
    TimedOut,
}

#[derive(Debug)]
pub(crate) enum Segment<M> {
    /// The handshake is complete at the accepting end.
    Ack,
    Bytes(Bytes),
    /// A message and its size in bytes.
    Message(M, u32),
    WindowUpdate,
    Fin,
    Rst,
}

impl<M> Segment<M> {
    fn bytes(&self) -> u64 {
        match self {
            Segment::Bytes(bytes) => bytes.len() as u64,
            Segment::Message(_, bytes) => u64::from(*bytes),
            Segment::Ack | Segment::WindowUpdate | Segment::Fin | Segment::Rst => 0,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TcpState {
    /// The socket waits for the response to its first SYN.
    SynSent,
    /// The first SYN got no response, or the connection is about to be refused.
    SynRepeated,
    Established,
    /// The host has dropped the connection, and the process has not closed the socket yet.
    Reset,
    Closed,
}

#[derive(Debug)]
struct Socket<M> {
    /// The machine whose links the socket uses.
    host: HostId,
    /// The process that gets the socket's events: the machine's own process, or a sidecar.
    process: HostId,
    generation: u32,
    state: TcpState,
    token: u32,
    /// The process knows the socket: it has dialed, or has been sent `Event::Accepted`.
    is_known: bool,
    /// The connection that this socket has dialed does not use the external network.
    bypasses_carrier: bool,
    /// The address that a connecting socket dials.
    address: String,
    /// When the socket's last sent segment arrives.
    last_arrival: u64,
    /// The number of sent bytes that the receiving process has not consumed.
    unconsumed: u64,
    /// The process waits for a window update.
    is_blocked: bool,
    /// Segments that cannot be sent yet, each with the number of its unsent bytes.
    unsent: VecDeque<(Segment<M>, u64)>,
    window: Window,
    /// When the latest `Scheduled::Flush` is due.
    flush_at: u64,
    /// The total time that the socket has waited with the maximum window in flight.
    window_full_ns: u64,
    /// When the socket sent a segment that cannot arrive, as during a partition.
    stalled_since: Option<u64>,
    /// The time of the retransmission that ends the latest stall.
    resumes_at: u64,
    timeouts: Timeouts,
    silence: Silence,
    /// When a `Scheduled::Timeout` is due; `u64::MAX` if none is.
    armed_at: u64,
}

impl<M> Socket<M> {
    fn new(host: HostId, generation: u32, state: TcpState) -> Socket<M> {
        Socket {
            host,
            process: host,
            generation,
            state,
            token: 0,
            is_known: state == TcpState::SynSent,
            bypasses_carrier: false,
            address: String::new(),
            last_arrival: 0,
            unconsumed: 0,
            is_blocked: false,
            unsent: VecDeque::new(),
            window: Window::new(),
            flush_at: 0,
            window_full_ns: 0,
            stalled_since: None,
            resumes_at: 0,
            timeouts: Timeouts::default(),
            silence: Silence::default(),
            armed_at: u64::MAX,
        }
    }

    /// Drops the unsent segments.
    fn discard(&mut self) {
        self.unsent = VecDeque::new();
        self.stalled_since = None;
        self.resumes_at = 0;
    }

    /// Whether the process must wait before it writes more.
    fn is_full(&self, settings: &Settings) -> bool {
        self.unconsumed >= settings.window_bytes.unwrap_or(self.window.buffers())
    }
}

/// The sockets of all connections, in pairs. A pair's slot is free once both are closed.
#[derive(Debug)]
pub(super) struct Connections<M> {
    sockets: Vec<Socket<M>>,
    free: Vec<u32>,
}

impl<M> Default for Connections<M> {
    fn default() -> Connections<M> {
        Connections { sockets: Vec::new(), free: Vec::new() }
    }
}

impl<M> Connections<M> {
    /// Takes a slot for a new connection, and returns its dialing end. The accepting end stays
    /// closed until `try_connect` finds a listener.
    fn open(&mut self, host: HostId) -> SocketId {
        let index = self.free.pop().unwrap_or_else(|| {
            self.sockets.extend([(); 2].map(|()| Socket::new(host, 0, TcpState::Closed)));
            u32::try_from(self.sockets.len() - 2).expect("fewer than 2^31 connections are open")
        });
        let generation = self.sockets[index as usize].generation;
        self.sockets[index as usize] = Socket::new(host, generation, TcpState::SynSent);
        self.sockets[index as usize + 1] = Socket::new(host, generation, TcpState::Closed);
        SocketId { index, generation }
    }

    /// A socket and its peer, until both are closed.
    fn pair(&mut self, id: SocketId) -> Option<[&mut Socket<M>; 2]> {
        let [first, second] = &mut self.sockets.as_chunks_mut().0[id.index as usize / 2];
        let pair = if id.index.is_multiple_of(2) { [first, second] } else { [second, first] };
        (pair[0].generation == id.generation).then_some(pair)
    }

    /// A socket and its peer, unless the socket's process has closed it.
    fn still_open(&mut self, id: SocketId) -> Option<[&mut Socket<M>; 2]> {
        self.pair(id).filter(|[socket, _]| socket.state != TcpState::Closed)
    }

    /// Like `still_open`, for a socket that must be open.
    fn expect_open(&mut self, id: SocketId) -> [&mut Socket<M>; 2] {
        self.still_open(id).expect("a socket is not used after it is closed")
    }

    /// Closes one end. If the other is closed too, frees the slot, which makes both ids stale.
    fn close(&mut self, id: SocketId) {
        let [socket, peer] = self.expect_open(id);
        socket.state = TcpState::Closed;
        if peer.state == TcpState::Closed {
            for socket in [socket, peer] {
                socket.generation = id.generation + 1;
                socket.discard();
            }
            self.free.push(id.index & !1);
        }
    }

    /// Drops a socket's connection. Returns the event for its process, unless the process does not
    /// know the socket yet.
    fn reset<T>(&mut self, id: SocketId, reason: CloseReason) -> Option<Event<M, T>> {
        let [socket, _] = self.expect_open(id);
        socket.state = TcpState::Reset;
        socket.discard();
        if socket.is_known {
            return Some(Event::Closed(id, reason));
        }
        self.close(id);
        None
    }

    /// The sockets that satisfy `test`, which also gets their peers.
    fn select(&self, test: impl Fn(&Socket<M>, &Socket<M>) -> bool) -> Vec<SocketId> {
        let all = (0..).zip(&self.sockets);
        let found =
            all.filter(|(index, socket)| test(socket, &self.sockets[(index ^ 1_u32) as usize]));
        found.map(|(index, socket)| SocketId { index, generation: socket.generation }).collect()
    }

    fn open_sockets(&self, host: HostId) -> Vec<SocketId> {
        self.select(|socket, _| socket.process == host && socket.state != TcpState::Closed)
    }

    /// Closes a process's sockets and drops their unsent segments, without telling their peers.
    pub fn forget(&mut self, host: HostId) {
        for id in self.open_sockets(host) {
            self.close(id);
        }
        for socket in &mut self.sockets {
            if socket.process == host {
                socket.discard();
            }
        }
    }

    /// The link over which segments reach a socket.
    pub fn link_to(&self, id: SocketId) -> Option<(HostId, HostId)> {
        let [from, to] = [id.peer(), id].map(|end| &self.sockets[end.index as usize]);
        (to.generation == id.generation).then_some((from.host, to.host))
    }

    /// The link over which segments reach a socket, if a carrier would take them.
    pub fn carried_link(&self, id: SocketId) -> Option<(HostId, HostId)> {
        let dialer = &self.sockets[id.index as usize & !1];
        self.link_to(id).filter(|(from, to)| from != to && !dialer.bypasses_carrier)
    }
}

/// The calls of a process on its sockets. They panic on a socket that it has closed. Data sent on a
/// connection that was reset is dropped, and sending before it is established panics.
impl<M, T> Kernel<M, T> {
    /// Connects to `address`, which is `host:port`. `Event::Writable` or `Event::Closed` follows.
    /// Panics if the host has no process.
    pub fn connect(&mut self, host: HostId, address: String, token: u32) -> SocketId {
        assert!(self.has_process(host), "only processes connect");
        let id = self.network.connections.open(self.machine(host));
        let [socket, _] = self.network.connections.expect_open(id);
        socket.process = host;
        socket.address = address;
        socket.token = token;
        let since = self.departure(host);
        self.queue.push(since, Scheduled::Syn(id, since));
        id
    }

    /// Keeps a newly dialed connection off the external network (see `use_carrier`).
    pub fn bypass_carrier(&mut self, id: SocketId) {
        self.network.connections.expect_open(id)[0].bypasses_carrier = true;
    }

    /// The process's own number for a socket, like epoll's user data.
    pub fn token(&mut self, id: SocketId) -> &mut u32 {
        &mut self.network.connections.expect_open(id)[0].token
    }

    /// Whether a connection is established and has room in its buffers. If they are full, this asks
    /// for an `Event::Writable` when they have room again, like a write that gets `EAGAIN`. Sending
    /// anyway is allowed: the send buffer is unlimited.
    pub fn poll_writable(&mut self, id: SocketId) -> bool {
        let [socket, _] = self.network.connections.expect_open(id);
        socket.is_blocked = socket.is_full(&self.settings);
        socket.state == TcpState::Established && !socket.is_blocked
    }

    /// Whether a connection is on its first SYN, or is established at both ends with no segment
    /// awaiting retransmission. A real process could not know this immediately.
    pub fn is_healthy(&mut self, id: SocketId) -> bool {
        let [socket, peer] = self.network.connections.expect_open(id);
        let timeout_ns = self.network.links.path(socket.host, peer.host).timeout_ns;
        // A loss on a link shows only as a delay of the segment. So an arrival that is a whole
        // retransmission timeout away is taken for a loss, although a narrow link can cause it too.
        let flows = |socket: &Socket<M>| {
            socket.state == TcpState::Established
                && socket.stalled_since.is_none()
                && socket.last_arrival < self.now + timeout_ns
        };
        socket.state == TcpState::SynSent || (flows(socket) && flows(peer))
    }

    /// Sends bytes, which may arrive in parts.
    pub fn write(&mut self, id: SocketId, mut bytes: Bytes) {
        self.trace.bytes(self.now, &bytes);
        let splits = &mut self.network.splits;
        if bytes.len() > 1 && splits.one_in(SPLIT_ONE_IN) {
            let first = bytes.split_to(1 + splits.below(bytes.len() as u64 - 1) as usize);
            self.send_data(id, Segment::Bytes(first));
        }
        self.send_data(id, Segment::Bytes(bytes));
    }

    /// Sends a message that takes `bytes` of the link's bandwidth and of the window.
    pub fn send(&mut self, id: SocketId, message: M, bytes: u32) {
        self.send_data(id, Segment::Message(message, bytes));
    }

    /// Like `send`, for a message that a link's quality may duplicate or reorder. `wrap` makes
    /// it from its content, so that other messages need not be `Clone`.
    pub fn send_unordered<C: Clone>(
        &mut self,
        id: SocketId,
        content: C,
        bytes: u32,
        wrap: impl Fn(C) -> M,
    ) {
        let [socket, peer] = self.network.connections.expect_open(id);
        let link = self.network.links.get_mut(socket.host, peer.host);
        if socket.state != TcpState::Established || link.is_cut || !socket.unsent.is_empty() {
            return self.send(id, wrap(content), bytes);
        }
        let detour = link.draw_detour();
        let duplicate = link.draw_duplicate();
        // Only the messages that keep their place take up the window.
        if let Some(delay) = duplicate {
            self.send_aside(id, wrap(content.clone()), delay);
        }
        match detour {
            Some(delay) => self.send_aside(id, wrap(content), delay),
            None => self.send(id, wrap(content), bytes),
        }
    }

    /// Notes that the process has read received bytes, which opens the sender's window. Panics if
    /// the process has read more than was sent.
    pub fn consume(&mut self, id: SocketId, bytes: u64) {
        let [socket, peer] = self.network.connections.expect_open(id);
        peer.unconsumed = peer.unconsumed.checked_sub(bytes).expect("only sent bytes are read");
        peer.window.grow_buffers();
        if peer.is_blocked && !peer.is_full(&self.settings) && socket.state == TcpState::Established
        {
            peer.is_blocked = false;
            self.transmit(id, Segment::WindowUpdate);
        }
    }

    /// Half-closes a connection, as `shutdown` does. The remote end may get a second EOF when the
    /// socket is closed.
    pub fn shutdown(&mut self, id: SocketId) {
        let [socket, peer] = self.network.connections.expect_open(id);
        if socket.state == TcpState::Established && peer.state == TcpState::Established {
            self.transmit(id, Segment::Fin);
        }
    }

    /// The host or the sidecar whose process is at the other end of an accepted connection.
    pub fn peer_host(&mut self, id: SocketId) -> HostId {
        self.network.connections.expect_open(id)[1].process
    }

    /// Closes a socket, and drops its pending events. Data already sent still arrives, if the
    /// network delivers it before the other end is closed or reset.
    pub fn close(&mut self, id: SocketId) {
        self.shutdown(id);
        self.network.connections.close(id);
    }
}

/// Faults of connections.
impl<M, T> Kernel<M, T> {
    /// Resets the connections between two hosts, at both ends at once.
    pub fn reset(&mut self, one: HostId, other: HostId) {
        // The first call resets the ends at `other`, and counts each connection once.
        self.leave_half_open(one, other);
        self.drop_connections(one, other);
    }

    /// Resets the connections between two hosts at `other` alone. `unaware` finds out when it
    /// sends.
    pub fn leave_half_open(&mut self, unaware: HostId, other: HostId) {
        let broken = self.drop_connections(other, unaware);
        let link = self.network.links.get_mut(unaware, other);
        link.effects.add_many(FaultEffect::ConnectionBroken, broken as i64);
    }

    /// Aborts the established connections to `other` at `host`, and returns their number.
    fn drop_connections(&mut self, host: HostId, other: HostId) -> usize {
        let all = self.network.connections.select(|socket, peer| {
            (socket.host, peer.host, socket.state) == (host, other, TcpState::Established)
        });
        for id in &all {
            self.abort(*id, CloseReason::Reset);
        }
        all.len()
    }

    /// Drops one end of a connection, which must be established, and tells its process.
    fn abort(&mut self, id: SocketId, reason: CloseReason) {
        let process = self.network.connections.expect_open(id)[0].process;
        if let Some(event) = self.network.connections.reset(id, reason) {
            self.post(process, event);
        }
    }
}

/// What the rest of the kernel asks of connections, and the helpers of the calls above.
impl<M, T> Kernel<M, T> {
    /// Closes the listeners and sockets of a process that has ended.
    pub(crate) fn close_all(&mut self, host: HostId) {
        self.network.stop_listening(host, |_| true);
        for id in self.network.connections.open_sockets(host) {
            self.close(id);
        }
    }

    fn send_data(&mut self, id: SocketId, segment: Segment<M>) {
        let [socket, _] = self.network.connections.expect_open(id);
        if socket.state != TcpState::Reset {
            assert!(socket.state == TcpState::Established, "data follows the handshake");
            socket.unconsumed += segment.bytes();
            self.transmit(id, segment);
        }
    }

    /// Sends a message that later ones may overtake. It takes no room in the window, and arrives
    /// at least `delay` nanoseconds after all segments that are in flight.
    fn send_aside(&mut self, id: SocketId, message: M, delay: u64) {
        let [socket, peer] = self.network.connections.expect_open(id);
        let from = socket.host;
        let to = peer.host;
        let sender = socket.process;
        let earliest = socket.last_arrival;
        let at = self.departure(sender) + self.network.links.get_mut(from, to).draw_latency();
        let segment = Scheduled::Segment(id.peer(), Segment::Message(message, 0));
        self.queue.push(at.max(earliest) + delay, segment);
    }

    /// Sends a SYN, and decides its answer at once. Data cannot arrive before a round trip is over.
    ///
    /// The first SYN was sent at the time `since`. Returns the dialing process and its event if the
    /// connection is now established or has timed out. A refusal arrives later, as an RST.
    pub(crate) fn try_connect(
        &mut self,
        id: SocketId,
        since: u64,
    ) -> Option<(HostId, Event<M, T>)> {
        let network = &mut self.network;
        let [socket, _] = network.connections.still_open(id)?;
        let here = socket.host;
        let dialer = socket.process;
        let binding = network.resolve(&network.connections.sockets[id.index as usize].address);
        // The dialer's own machine refuses an address that is bound nowhere.
        let there = binding.map_or(here, |binding| self.hosts[binding.host.0].machine);
        let [socket, peer] = network.connections.expect_open(id);
        let Some(next_syn) = socket.timeouts.next_syn(self.now - since) else {
            socket.state = TcpState::Reset;
            return Some((dialer, Event::Closed(id, CloseReason::TimedOut)));
        };
        // The SYN or its answer is lost if the peer has no power, or either direction is
        // partitioned.
        let mut is_dropped = !self.hosts[there.0].is_powered;
        for (from, to) in [(here, there), (there, here)] {
            let link = network.links.get_mut(from, to);
            link.effects.add_many(FaultEffect::ConnectUnanswered, i64::from(link.is_cut));
            is_dropped |= link.is_cut;
        }
        if is_dropped {
            socket.state = TcpState::SynRepeated;
            self.queue.push(since + next_syn, Scheduled::Syn(id, since));
            return None;
        }
        let mut latency = |from, to| network.links.get_mut(from, to).draw_latency();
        let answered = self.now + latency(here, there) + latency(there, here);
        let Some(Binding { host: listener, listener: Some(token) }) = binding else {
            // The connection will be refused, so leave `SynSent`, which `is_healthy` counts as
            // healthy.
            socket.state = TcpState::SynRepeated;
            self.queue.push(answered, Scheduled::Segment(id, Segment::Rst));
            return None;
        };
        peer.host = there;
        peer.process = listener;
        peer.token = token;
        for end in [socket, peer] {
            end.state = TcpState::Established;
            end.last_arrival = answered;
            end.silence.begin(answered);
        }
        self.arm_timeout(id);
        self.queue.push(answered, Scheduled::Segment(id.peer(), Segment::Ack));
        Some((dialer, Event::Writable(id)))
    }

    /// Handles a segment at the host of the socket `id`. Returns the socket's process and its
    /// event, unless the process notices nothing.
    pub(crate) fn arrive(
        &mut self,
        id: SocketId,
        segment: Segment<M>,
    ) -> Option<(HostId, Event<M, T>)> {
        let [socket, peer] = self.network.connections.pair(id)?;
        let process = socket.process;
        if socket.state == TcpState::Established {
            // The sender hears the acknowledgement.
            socket.silence.begin(self.now);
            peer.silence.begin(self.now);
        }
        let event = match (socket.state, segment) {
            (TcpState::Established, Segment::Ack) => {
                socket.is_known = true;
                Event::Accepted(id)
            }
            (TcpState::Established, Segment::Bytes(bytes)) => Event::Bytes(id, bytes),
            (TcpState::Established, Segment::Message(message, bytes)) => {
                // A message is read as it arrives. For bytes, the process calls `consume`.
                self.consume(id, bytes.into());
                Event::Message(id, message)
            }
            (TcpState::Established, Segment::WindowUpdate) => Event::Writable(id),
            (TcpState::Established, Segment::Fin) => Event::Closed(id, CloseReason::Eof),
            (TcpState::Established, Segment::Rst) => {
                self.network.connections.reset(id, CloseReason::Reset)?
            }
            (TcpState::SynRepeated, Segment::Rst) => {
                socket.state = TcpState::Reset;
                Event::Closed(id, CloseReason::Refused)
            }
            // Data for a socket that is gone gets an RST, or no answer if its host has no power.
            (_, data @ (Segment::Bytes(_) | Segment::Message(..)))
                if peer.state == TcpState::Established =>
            {
                if self.hosts[socket.host.0].is_powered {
                    self.send_reset(id);
                } else {
                    // The sender keeps the data, so that a retransmission provokes the RST once
                    // the host is back. Its order no longer matters, because no one will read it.
                    let bytes = data.bytes();
                    peer.unsent.push_back((data, bytes));
                    self.stall(id.peer(), self.now);
                }
                return None;
            }
            // The socket is reset or closed, and the segment needs no answer: it has no data, or
            // its sender has left the connection too.
            _ => return None,
        };
        Some((process, event))
    }

    /// Returns an event, unless it is for a socket that the process has closed meanwhile.
    pub(crate) fn unless_closed(&mut self, event: Event<M, T>) -> Option<Event<M, T>> {
        match &event {
            Event::Accepted(id)
            | Event::Writable(id)
            | Event::Bytes(id, _)
            | Event::Message(id, _)
            | Event::Closed(id, _)
                if self.network.connections.still_open(*id).is_none() =>
            {
                None
            }
            _ => Some(event),
        }
    }
}
