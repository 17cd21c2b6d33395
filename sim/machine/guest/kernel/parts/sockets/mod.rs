//! Sockets: TCP, UDP, Unix sockets, and as much of netlink as lists the interfaces. This module
//! opens and closes them, and passes the world's events on to them.
//!
//! Traffic between hosts goes through the simulator's network. Traffic among the processes of one
//! application is handled here.

mod addresses;
mod binding;
mod connections;
pub mod interfaces;
mod options;
mod receiving;
mod sending;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;

use self::addresses::{
    AF_INET, AF_INET6, AF_NETLINK, AF_UNIX, LOOPBACK, LOOPBACK_6, Name, is_loopback,
};
pub use self::connections::Connection;
use self::options::Options;
pub use self::receiving::{MSG_WAITFORONE, ReceiveHeader};
use super::descriptors::{Descriptions, Object};
use super::pollers::{Pollers, events_if};
use super::processes::Processes;
use super::scheduler::Scheduler;
use super::world::World;
use crate::abi::*;
use crate::outcome::{DescriptionId, Outcome, privileged, refuse};
use crate::protocol::{Address, Call, Program};
use crate::slots::Slots;

const SOCK_STREAM: u32 = 1;
const SOCK_DGRAM: u32 = 2;
const SOCK_RAW: u32 = 3;
const SOCK_SEQPACKET: u32 = 5;
const IPPROTO_TCP: u32 = 6;
const IPPROTO_UDP: u32 = 17;
const MSG_OOB: u64 = 1;
const SCM_RIGHTS: u32 = 1;

/// The size of a socket's receive buffer, for datagrams and for streams within this guest.
const BUFFER_BYTES: usize = 256 << 10;
/// Each message takes this much of that buffer besides its bytes, so empty ones cannot pile up.
const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// The size of the range from which `ephemeral` takes its ports.
const EPHEMERAL_PORTS: u32 = 28_000;

#[derive(Default)]
pub struct Sockets {
    /// All sockets, indexed by `DescriptionId`.
    all: Slots<Socket>,
    /// The sockets that the world knows, by the world's number for them.
    known: BTreeMap<u32, DescriptionId>,
    /// How many numbers `new_number` has given out.
    made: u32,
}

pub struct SocketCalls<'a> {
    pub sockets: &'a mut Sockets,
    pub descriptions: &'a mut Descriptions,
    pub pollers: &'a mut Pollers,
    pub scheduler: &'a mut Scheduler,
    pub world: &'a mut World,
    pub processes: &'a Processes,
    pub program: &'a Program,
    /// Whether the calling program is written in Go.
    pub is_go: bool,
}

/// What is left to clean up after a socket is closed. The caller must release the references, and
/// then pass this to `SocketCalls::unregister`.
#[must_use]
pub struct Closed {
    /// The references to descriptions that its unread messages and its backlog have held.
    pub references: Vec<DescriptionId>,
    /// The world's number for the socket, if the world knows it.
    number: Option<u32>,
}

/// The metadata of a range of received bytes.
#[derive(Clone, Default)]
pub struct Message {
    /// The position of the bytes among all bytes that the socket has received.
    span: Range<u64>,
    /// The sender of the bytes; or their receiver, while they are being sent.
    name: Name,
    /// The address to which a UDP datagram was sent.
    destination: Option<u32>,
    /// The descriptions that were passed along with the bytes, by `SCM_RIGHTS`.
    pub rights: Vec<DescriptionId>,
}

#[derive(Default)]
enum Peer {
    #[default]
    None,
    /// Another socket of this guest, or `None` once that socket is closed.
    Local(Option<DescriptionId>),
    /// A connection through the world, by its number.
    Remote(u32),
    /// The connections that were not accepted yet.
    Listener(VecDeque<DescriptionId>),
}

#[derive(Default)]
struct Socket {
    family: u16,
    kind: u32,
    /// The world's number for it, if the world knows it.
    number: Option<u32>,
    peer: Peer,
    local: Name,
    remote: Name,
    /// Whether the socket owns its local name. An accepted socket does not.
    is_bound: bool,
    /// The inode of the socket's file, if its local name is a path.
    inode: Option<u64>,
    /// The ID of the process that has made it.
    creator: u32,
    options: Options,
    /// The unread bytes, including those that `messages` describes.
    input: VecDeque<u8>,
    /// The datagrams in `input`, or the parts of a stream that came with descriptors.
    messages: VecDeque<Message>,
    /// How many bytes the program has read.
    read: u64,
    /// How many of the read bytes were reported to the world with `Call::Consume`.
    consumed: u64,
    is_connected: bool,
    /// A `connect` has yet to report its result.
    is_connecting: bool,
    /// Whether the world has reported that the connection's window is full.
    is_full: bool,
    /// Nothing more arrives.
    is_ended: bool,
    /// Nothing more can be sent.
    is_shut: bool,
    /// The pending error, which is reported once.
    error: Option<Errno>,
}

impl Socket {
    /// A new socket of the same kind, with the same options.
    fn fresh_copy(&self) -> Socket {
        let Socket { family, kind, creator, .. } = *self;
        Socket { family, kind, creator, options: self.options.clone(), ..Socket::default() }
    }

    /// Records that nothing more arrives. `errno` is the reason, or 0 if the peer has finished.
    fn end(&mut self, errno: i32) {
        self.is_ended = true;
        if errno != 0 {
            self.error = Some(Errno(errno));
            self.is_shut = true;
            self.is_connected = false;
        }
    }

    const fn is_listener(&self) -> bool {
        matches!(self.peer, Peer::Listener(_))
    }

    /// Whether the socket receives what is sent to this address of its host.
    fn covers(&self, to: Address) -> bool {
        let Name::Ip(own) = self.local else { return false };
        // A socket on the wildcard address, 0, needs the right version of IP: `::1` reaches only
        // IPv6 sockets, and an IPv4 address reaches all but those with `IPV6_V6ONLY`.
        let has_version =
            if to.ip == LOOPBACK_6 { self.family == AF_INET6 } else { !self.options.is_v6_only() };
        self.is_bound && own.port == to.port && (own.ip == to.ip || (own.ip == 0 && has_version))
    }

    /// Whether some address reaches both sockets, so that their bindings conflict.
    fn overlaps(&self, other: &Socket) -> bool {
        let (Name::Ip(one), Name::Ip(two)) = (&self.local, &other.local) else { return false };
        // The two loopback addresses stand for all that a wildcard of IPv4 or IPv6 covers.
        let samples = [one.ip, two.ip, LOOPBACK, LOOPBACK_6].into_iter().filter(|ip| *ip != 0);
        let mut samples = samples.map(|ip| Address { ip, ..*one });
        self.kind == other.kind && samples.any(|to| self.covers(to) && other.covers(to))
    }

    /// How many bytes one read can return. A read never crosses the start or the end of a message.
    fn unread(&self) -> usize {
        match self.messages.front() {
            Some(next) if next.span.start <= self.read => (next.span.end - self.read) as usize,
            Some(next) => (next.span.start - self.read) as usize,
            None => self.input.len(),
        }
    }

    fn has_input(&self) -> bool {
        !self.input.is_empty() || !self.messages.is_empty()
    }

    /// The free space in the receive buffer.
    fn room(&self) -> usize {
        BUFFER_BYTES.saturating_sub(self.input.len() + MESSAGE_OVERHEAD_BYTES * self.messages.len())
    }
}

impl Sockets {
    pub fn readiness(&self, id: DescriptionId) -> u64 {
        let socket = &self.all[id];
        let has_backlog = matches!(&socket.peer, Peer::Listener(backlog) if !backlog.is_empty());
        let has_room = match socket.peer {
            Peer::Local(Some(other)) => self.all[other].room() > 0,
            _ => socket.kind == SOCK_DGRAM || (socket.is_connected && !socket.is_full),
        };
        events_if([
            (POLLIN, has_backlog || socket.has_input()),
            (POLLIN | POLLRDHUP, socket.is_ended),
            // A write to a socket that is shut does not block either, because it fails at once.
            (POLLOUT, socket.is_shut || has_room),
            (POLLHUP, socket.is_ended && socket.is_shut),
            (POLLERR, socket.error.is_some()),
        ])
    }

    /// How many bytes one read can return.
    pub fn unread(&self, id: DescriptionId) -> usize {
        self.all[id].unread()
    }

    /// A new socket number. The guest uses even numbers, and the world uses odd ones.
    fn new_number(&mut self) -> u32 {
        self.made += 1;
        2 * self.made
    }

    /// Gives a socket a number by which the world can know it.
    fn register(&mut self, id: DescriptionId) -> u32 {
        let number = self.new_number();
        self.known.insert(number, id);
        *self.all[id].number.insert(number)
    }

    /// An ephemeral port that no socket has. Fails if the guest holds all that it can get.
    fn free_port(&mut self) -> Outcome<u16> {
        // The guest's socket numbers are even, so they yield only every second port.
        for _ in 0..EPHEMERAL_PORTS / 2 {
            let port = ephemeral(self.new_number());
            let has_port =
                |socket: &Socket| matches!(socket.local, Name::Ip(own) if own.port == port);
            if self.all.position(has_port).is_none() {
                return Ok(port);
            }
        }
        refuse("use this many ephemeral ports at once", EADDRINUSE)
    }
}

/// The ephemeral port of the socket with this number. It lies within Linux's default range, from
/// 32768 to 60999.
const fn ephemeral(socket: u32) -> u16 {
    (32_768 + socket % EPHEMERAL_PORTS) as u16
}

/// Opening and closing. The caller owns the reference to a new description.
impl SocketCalls<'_> {
    pub fn open(&mut self, family: u64, flags: u64, protocol: u64) -> Outcome<DescriptionId> {
        // A server's host has only IPv4.
        if self.program.is_server && family as u16 != AF_INET {
            return Err(EAFNOSUPPORT.into());
        }
        self.create(family, flags, protocol)
    }

    pub fn open_pair(&mut self, family: u64, flags: u64) -> Outcome<[DescriptionId; 2]> {
        if family as u16 != AF_UNIX {
            return Err(EOPNOTSUPP.into());
        }
        let ends = [self.create(family, flags, 0)?, self.create(family, flags, 0)?];
        for (id, other) in [(ends[0], ends[1]), (ends[1], ends[0])] {
            let socket = self.socket_mut(id);
            socket.peer = Peer::Local(Some(other));
            socket.is_connected = true;
        }
        Ok(ends)
    }

    fn create(&mut self, family: u64, flags: u64, protocol: u64) -> Outcome<DescriptionId> {
        let family = family as u16;
        // The low four bits are the type, and the others are flags of `open`.
        let kind = flags as u32 & 0xf;
        let kind = match (family, kind, protocol as u32) {
            // The protocol 0 asks for the default.
            (AF_INET | AF_INET6, SOCK_STREAM, 0 | IPPROTO_TCP)
            | (AF_INET | AF_INET6, SOCK_DGRAM, 0 | IPPROTO_UDP)
            | (AF_UNIX, SOCK_STREAM | SOCK_DGRAM | SOCK_SEQPACKET, 0) => kind,
            (AF_NETLINK, SOCK_RAW | SOCK_DGRAM, 0) => SOCK_DGRAM,
            (AF_INET | AF_INET6, SOCK_RAW, _) => return privileged(),
            // Go tries Multipath TCP (262) for every listener, and falls back to TCP.
            (_, _, 262) => return Err(EPROTONOSUPPORT.into()),
            (_, _, protocol) => {
                let what = format!(
                    "open a socket of family {family}, type {kind} and protocol {protocol}"
                );
                return refuse(what, EPROTONOSUPPORT);
            }
        };
        let creator = self.processes.current().id();
        Ok(self.add(Socket { family, kind, creator, ..Socket::default() }, flags))
    }

    fn add(&mut self, socket: Socket, flags: u64) -> DescriptionId {
        let id = self.descriptions.add(Object::Socket, flags & O_NONBLOCK | O_RDWR);
        self.sockets.all.insert(id, socket);
        id
    }

    pub fn close(&mut self, id: DescriptionId) -> Closed {
        let socket = self.sockets.all.remove(id);
        self.disconnect(id, socket)
    }

    /// Notifies the peers in this guest that the socket `closed`, which had the description `id`,
    /// is gone.
    fn disconnect(&mut self, id: DescriptionId, closed: Socket) -> Closed {
        // As on Linux, closing a socket with unread data resets the connection.
        let resets = !closed.input.is_empty() || closed.options.resets_at_close();
        let is_peer = |other: &Socket| matches!(other.peer, Peer::Local(Some(peer)) if peer == id);
        for other in self.sockets.all.select(is_peer) {
            let socket = self.socket_mut(other);
            socket.peer = Peer::Local(None);
            if closed.kind != SOCK_DGRAM {
                socket.end(if resets { ECONNRESET.0 } else { 0 });
                // A Unix socket refuses the very next write, while TCP accepts one more.
                socket.is_shut |= socket.family == AF_UNIX;
            }
            self.changed(other);
        }
        let rights = closed.messages.into_iter().flat_map(|message| message.rights);
        let mut references = Vec::from_iter(rights);
        if let Peer::Listener(backlog) = closed.peer {
            references.extend(backlog);
        }
        Closed { references, number: closed.number }
    }

    /// Tells the world that a socket is closed, if the world knows it.
    pub fn unregister(&mut self, closed: Closed) {
        if let Some(socket) = closed.number {
            self.sockets.known.remove(&socket);
            self.tell(&Call::Close { socket });
        }
    }
}

/// The handlers of the world's events, which identify a socket by its number.
impl SocketCalls<'_> {
    pub fn on_writable(&mut self, number: u32) {
        self.apply(number, |socket| {
            socket.is_connected = true;
            socket.is_full = false;
        });
    }

    pub fn on_full(&mut self, number: u32) {
        self.apply(number, |socket| socket.is_full = true);
    }

    pub fn on_received(&mut self, number: u32, bytes: &[u8]) {
        self.apply(number, |socket| socket.input.extend(bytes));
    }

    pub fn on_closed(&mut self, number: u32, errno: i32) {
        self.apply(number, |socket| socket.end(errno));
    }

    /// Applies an event of the world, unless the socket was closed meanwhile.
    fn apply(&mut self, number: u32, change: impl FnOnce(&mut Socket)) {
        if let Some(id) = self.sockets.known.get(&number).copied() {
            change(self.socket_mut(id));
            self.changed(id);
        }
    }
}

/// Helpers for all calls on sockets.
impl SocketCalls<'_> {
    /// Like `Descriptions::hold`, for a call that needs a socket.
    pub fn hold_socket(&mut self, descriptor: u64) -> Outcome<DescriptionId> {
        let table = &self.processes.current().descriptors;
        let id = self.descriptions.hold(self.scheduler.call(), table, descriptor)?;
        if let Object::Socket = self.descriptions[id].object {
            Ok(id)
        } else {
            Err(ENOTSOCK.into())
        }
    }

    fn socket(&self, id: DescriptionId) -> &Socket {
        &self.sockets.all[id]
    }

    fn socket_mut(&mut self, id: DescriptionId) -> &mut Socket {
        &mut self.sockets.all[id]
    }

    /// Reports the socket's new readiness to those who wait for it.
    fn changed(&mut self, id: DescriptionId) {
        self.pollers.changed(self.scheduler, id, self.sockets.readiness(id));
    }

    fn tell(&mut self, call: &Call) {
        self.world.tell(self.scheduler.now(), call);
    }

    fn await_input<T>(&self, id: DescriptionId, flags: u64) -> Outcome<T> {
        self.descriptions.await_change(id, flags, self.socket(id).options.receive_timeout())
    }

    fn await_room(&self, id: DescriptionId, flags: u64) -> Outcome {
        self.descriptions.await_change(id, flags, self.socket(id).options.send_timeout())
    }

    const fn is_own(&self, ip: u32) -> bool {
        is_loopback(ip) || ip == self.program.ip
    }

    /// The source address of traffic to `ip`. A server uses its host's address even for the
    /// loopback, because all its connections go through the world.
    const fn source_for(&self, ip: u32) -> u32 {
        match ip {
            LOOPBACK_6 => ip,
            _ if is_loopback(ip) && !self.program.is_server => LOOPBACK,
            _ => self.program.ip,
        }
    }
}
