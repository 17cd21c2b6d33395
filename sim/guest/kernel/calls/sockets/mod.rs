//! Sockets: TCP, UDP, Unix sockets, and as much of netlink as lists the interfaces. This module
//! sets them up and closes them.
//!
//! What crosses hosts goes through the simulator's network. What stays among the processes of an
//! application is handled here.

mod addresses;
mod interfaces;
mod options;
mod transfer;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use self::addresses::{AF_INET, AF_INET6, AF_NETLINK, AF_UNIX, LOOPBACK, LOOPBACK_6, Name};
use self::options::Options;
use self::transfer::Message;
use super::descriptors::{DescriptionId, Object};
use super::done;
use crate::abi::*;
use crate::protocol::{Address, Call, FileOperation};
use crate::{Kernel, Outcome, Stop};

const SOCK_STREAM: u32 = 1;
const SOCK_DGRAM: u32 = 2;
const SOCK_RAW: u32 = 3;
const SOCK_SEQPACKET: u32 = 5;

#[derive(Default)]
pub struct Sockets {
    /// Those that the world knows, by its number for them.
    known: BTreeMap<u32, DescriptionId>,
    /// How many numbers were given out here.
    made: u32,
}

#[derive(Default)]
enum Peer {
    #[default]
    None,
    /// Another socket of this guest, while that is open.
    Local(Option<DescriptionId>),
    /// A connection through the world, by its number.
    Remote(u32),
    /// The connections that were not accepted yet.
    Listener(VecDeque<DescriptionId>),
}

#[derive(Default)]
pub struct Socket {
    family: u16,
    kind: u32,
    /// The world's number for it, if the world knows it.
    number: Option<u32>,
    peer: Peer,
    local: Name,
    remote: Name,
    /// It owns its local name, unlike a socket that was accepted.
    is_bound: bool,
    /// The inode of that name, if it is a path.
    inode: Option<u64>,
    /// The ID of the process that has made it.
    creator: u32,
    options: Options,
    /// The bytes that have arrived, also those of `messages`.
    pub input: VecDeque<u8>,
    /// The datagrams in `input`, or the parts of a stream that came with descriptors.
    messages: VecDeque<Message>,
    /// How many bytes were read, and how many of them the world has heard of.
    read: u64,
    consumed: u64,
    is_connected: bool,
    /// A `connect` has yet to report its result.
    is_connecting: bool,
    /// Its window is full.
    pub is_full: bool,
    /// Nothing more arrives.
    is_ended: bool,
    /// Nothing more can be sent.
    is_shut: bool,
    /// It is reported once.
    error: Option<Errno>,
}

impl Socket {
    pub fn open_window(&mut self) {
        (self.is_connected, self.is_full) = (true, false);
    }

    pub fn end(&mut self, errno: i32) {
        self.is_ended = true;
        if errno != 0 {
            (self.error, self.is_shut, self.is_connected) = (Some(Errno(errno)), true, false);
        }
    }

    const fn is_listener(&self) -> bool {
        matches!(self.peer, Peer::Listener(_))
    }

    /// Whether it gets what is sent to an address of this host.
    fn covers(&self, to: Address) -> bool {
        let Name::Ip(own) = self.local else { return false };
        let has_version =
            if to.ip == LOOPBACK_6 { self.family == AF_INET6 } else { !self.options.is_v6_only() };
        self.is_bound && own.port == to.port && (own.ip == to.ip || own.ip == 0 && has_version)
    }

    /// Whether both would get what is sent to some address.
    fn overlaps(&self, other: &Socket) -> bool {
        let (Name::Ip(one), Name::Ip(two)) = (&self.local, &other.local) else { return false };
        let samples = [one.ip, two.ip, LOOPBACK, LOOPBACK_6].into_iter().filter(|it| *it != 0);
        let mut samples = samples.map(|ip| Address { ip, ..*one });
        self.kind == other.kind && samples.any(|it| self.covers(it) && other.covers(it))
    }
}

/// The ephemeral port of the socket with this number.
const fn ephemeral(socket: u32) -> u16 {
    (32_768 + socket % 28_000) as u16
}

impl Kernel {
    /// Like `hold`, for a call that needs a socket.
    fn hold_socket(&mut self, descriptor: u64) -> Outcome<DescriptionId> {
        let id = self.hold(descriptor)?;
        if let Object::Socket(_) = self.descriptions[id].object {
            Ok(id)
        } else {
            Err(ENOTSOCK.into())
        }
    }

    fn socket(&self, id: DescriptionId) -> &Socket {
        let Object::Socket(socket) = &self.descriptions[id].object else {
            unreachable!("it is one")
        };
        socket
    }

    fn socket_mut(&mut self, id: DescriptionId) -> &mut Socket {
        let Object::Socket(socket) = &mut self.descriptions[id].object else {
            unreachable!("it is one")
        };
        socket
    }

    fn select_sockets(&self, is_meant: impl Fn(&Socket) -> bool) -> Vec<DescriptionId> {
        self.descriptions.select(|it| matches!(&it.object, Object::Socket(it) if is_meant(it)))
    }

    /// Applies an event of the world, unless the socket was closed meanwhile.
    pub fn on_socket(&mut self, socket: u32, change: impl FnOnce(&mut Socket)) {
        if let Some(id) = self.sockets.known.get(&socket).copied() {
            change(self.socket_mut(id));
            self.changed(id);
        }
    }

    fn register(&mut self, id: DescriptionId) -> u32 {
        self.sockets.made += 1;
        let number = 2 * self.sockets.made;
        self.sockets.known.insert(number, id);
        *self.socket_mut(id).number.insert(number)
    }

    fn add_socket(&mut self, family: u64, flags: u64, protocol: u64) -> Outcome<DescriptionId> {
        let (family, kind) = (family as u16, flags as u32 & 0xf);
        let kind = match (family, kind, protocol as u32) {
            (AF_INET | AF_INET6, SOCK_STREAM, 0 | 6) | (AF_INET | AF_INET6, SOCK_DGRAM, 0 | 17) => {
                kind
            }
            (AF_UNIX, SOCK_STREAM | SOCK_DGRAM | SOCK_SEQPACKET, 0) => kind,
            (AF_NETLINK, SOCK_RAW | SOCK_DGRAM, 0) => SOCK_DGRAM,
            (AF_INET | AF_INET6, SOCK_RAW, _) => return self.privileged(),
            // Go tries Multipath TCP for every listener.
            (_, _, 262) => return Err(EPROTONOSUPPORT.into()),
            (_, _, protocol) => {
                let what = format!(
                    "open a socket of family {family}, type {kind} and protocol {protocol}"
                );
                return self.refuse(what, EPROTONOSUPPORT);
            }
        };
        let socket = Socket { family, kind, creator: self.process.id, ..Socket::default() };
        Ok(self.describe(Object::Socket(socket), flags & O_NONBLOCK | O_RDWR))
    }

    pub fn open_socket(&mut self, family: u64, flags: u64, protocol: u64) -> Outcome {
        if self.program.is_minimal && family as u16 != AF_INET {
            return Err(EAFNOSUPPORT.into());
        }
        let id = self.add_socket(family, flags, protocol)?;
        self.install(id, 0, flags)
    }

    pub fn socketpair(&mut self, family: u64, flags: u64, to: u64) -> Outcome {
        if family as u16 != AF_UNIX {
            return Err(EOPNOTSUPP.into());
        }
        let ends = [self.add_socket(family, flags, 0)?, self.add_socket(family, flags, 0)?];
        for (id, other) in [(ends[0], ends[1]), (ends[1], ends[0])] {
            let socket = self.socket_mut(id);
            (socket.peer, socket.is_connected) = (Peer::Local(Some(other)), true);
        }
        self.install_pair(ends, flags, to)
    }

    const fn is_own(&self, ip: u32) -> bool {
        ip >> 24 == 127 || ip == self.program.ip
    }

    /// The address from which this host reaches another.
    const fn source_for(&self, ip: u32) -> u32 {
        match ip {
            LOOPBACK_6 => ip,
            _ if ip >> 24 == 127 && !self.program.is_minimal => LOOPBACK,
            _ => self.program.ip,
        }
    }

    pub fn bind(&mut self, descriptor: u64, address: u64, length: u64) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        if self.socket(id).local != Name::None {
            return Err(EINVAL.into());
        }
        let name = match Name::read(self.socket(id).family, address, length) {
            Err(ENETUNREACH) => return Err(EADDRNOTAVAIL.into()),
            Ok(Name::Unix(name)) if name.is_empty() => Name::Unix(format!("\0{id:05x}").into()),
            name => name?,
        };
        if let Name::Ip(address) = name {
            if !(address.ip == 0 || self.is_own(address.ip) || self.program.is_minimal) {
                return Err(EADDRNOTAVAIL.into());
            } else if address.port != 0 && self.socket(id).kind == SOCK_STREAM {
                self.hurry();
                self.ask(|thread| Call::Bind { thread, address })?;
            }
            return self.bind_to(id, address);
        } else if let Some(path) = self.path_of(&name)? {
            let (mode, target) = (S_IFSOCK | 0o777 & !self.process.settings.umask, String::new());
            self.socket_mut(id).inode =
                match self.on_disk(|| FileOperation::Make { path, mode, target }) {
                    Err(Stop::Errno(EEXIST)) => return Err(EADDRINUSE.into()),
                    made => made?.status.map(|it| it.inode),
                };
        } else if name != Name::None && self.find_named(id, &name).is_ok() {
            return Err(EADDRINUSE.into());
        }
        let socket = self.socket_mut(id);
        done((socket.local, socket.is_bound) = (name, true))
    }

    fn bind_to(&mut self, id: DescriptionId, mut address: Address) -> Outcome {
        while address.port == 0 {
            self.sockets.made += 1;
            let port = ephemeral(2 * self.sockets.made);
            let users =
                self.select_sockets(|it| matches!(it.local, Name::Ip(it) if it.port == port));
            address.port = if users.is_empty() { port } else { 0 };
        }
        let socket = self.socket_mut(id);
        (socket.local, socket.is_bound) = (Name::Ip(address), true);
        let outcome = self.require_free(id);
        let socket = self.socket_mut(id);
        if outcome.is_err() {
            (socket.local, socket.is_bound) = (Name::None, false);
        } else if socket.kind == SOCK_DGRAM {
            self.announce(id);
        }
        outcome
    }

    /// Gives an internet socket a port, unless it has one. Returns its address.
    fn bind_implicitly(&mut self, id: DescriptionId, ip: u32) -> Outcome<Address> {
        match self.socket(id).local {
            Name::Ip(address) => {
                Ok(Address { ip: if address.ip == 0 { ip } else { address.ip }, ..address })
            }
            _ => self.bind_to(id, Address::default()).and_then(|_| self.bind_implicitly(id, ip)),
        }
    }

    fn require_free(&mut self, id: DescriptionId) -> Outcome {
        let own = self.socket(id);
        let shares = |it: &Socket| {
            own.options.reuses_address() && it.options.reuses_address() && !it.is_listener()
        };
        match self.select_sockets(|it| it.overlaps(own) && !shares(it)).iter().any(|it| *it != id) {
            true if own.options.reuses_port() => {
                self.refuse("share a port with SO_REUSEPORT", EADDRINUSE)
            }
            true => Err(EADDRINUSE.into()),
            false => Ok(0),
        }
    }

    /// Lets other hosts reach a socket. They have only IPv4.
    fn announce(&mut self, id: DescriptionId) {
        let Socket { local: Name::Ip(address), kind, ref options, .. } = *self.socket(id) else {
            return;
        };
        if !options.is_v6_only() && address.ip != LOOPBACK_6 {
            let socket = self.register(id);
            self.tell(&Call::Listen { socket, address, is_udp: kind == SOCK_DGRAM });
        }
    }

    /// The backlog has no limit.
    pub fn listen(&mut self, descriptor: u64) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        match self.socket(id) {
            Socket { kind: SOCK_DGRAM, .. } => return Err(EOPNOTSUPP.into()),
            Socket { peer: Peer::Listener(_), .. } => return Ok(0),
            Socket { peer: Peer::None, family: AF_UNIX, is_bound: true, .. } => {}
            Socket { peer: Peer::None, family: AF_INET | AF_INET6, .. } => {
                self.bind_implicitly(id, 0)?;
                self.require_free(id)?;
                self.announce(id);
            }
            _ => return Err(EINVAL.into()),
        }
        done(self.socket_mut(id).peer = Peer::Listener(VecDeque::new()))
    }

    /// Adds a connection to a listener's backlog.
    fn enqueue(
        &mut self,
        listener: DescriptionId,
        peer: Peer,
        local: Name,
        remote: Name,
    ) -> DescriptionId {
        let Socket { family, kind, creator, ref options, .. } = *self.socket(listener);
        let inherited =
            Socket { family, kind, creator, options: options.clone(), ..Socket::default() };
        let socket = Socket { peer, local, remote, is_connected: true, ..inherited };
        let id = self.describe(Object::Socket(socket), O_RDWR);
        let Peer::Listener(backlog) = &mut self.socket_mut(listener).peer else {
            unreachable!("only listeners accept")
        };
        backlog.push_back(id);
        self.changed(listener);
        id
    }

    pub fn accepted(&mut self, listener: u32, socket: u32, from: u32) {
        let Some(listener) = self.sockets.known.get(&listener).copied() else {
            return self.tell(&Call::Close { socket });
        };
        let local = self.bind_implicitly(listener, self.program.ip).map_or(Name::None, Name::Ip);
        let remote = Name::Ip(Address { ip: from, port: ephemeral(socket) });
        let id = self.enqueue(listener, Peer::Remote(socket), local, remote);
        self.socket_mut(id).number = Some(socket);
        self.sockets.known.insert(socket, id);
        self.keep_alive(id);
    }

    pub fn accept(&mut self, descriptor: u64, to: u64, length: u64, flags: u64) -> Outcome {
        let listener = self.hold_socket(descriptor)?;
        let Socket { peer: Peer::Listener(backlog), is_ended: false, .. } =
            self.socket_mut(listener)
        else {
            return Err(EINVAL.into());
        };
        let Some(id) = backlog.pop_front() else { return self.await_input(listener, 0) };
        self.socket(id).remote.write(self.socket(id).family, to, length);
        self.descriptions[id].flags |= flags & O_NONBLOCK;
        self.install(id, 0, flags)
    }

    /// The absolute path of a Unix socket's name, unless that is abstract.
    fn path_of(&mut self, name: &Name) -> Outcome<Option<String>> {
        match name {
            Name::Unix(name) if !name.starts_with(&[0]) => {
                self.absolute(AT_FDCWD, &String::from_utf8_lossy(name)).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// The Unix socket with this name, for a socket that wants to reach it.
    fn find_named(&mut self, id: DescriptionId, name: &Name) -> Outcome<DescriptionId> {
        let kind = self.socket(id).kind;
        let found = match self.path_of(name)? {
            Some(path) if path.starts_with("/dev/log") => return Err(ENOENT.into()),
            Some(path) => {
                let status = self.on_disk(|| FileOperation::Stat { path, follows: true })?.status;
                self.select_sockets(|it| it.inode == status.map(|it| it.inode))
            }
            None => self.select_sockets(|it| it.is_bound && it.local == *name && it.kind == kind),
        };
        let found = *found.first().ok_or(ECONNREFUSED)?;
        if self.socket(found).kind == kind { Ok(found) } else { Err(EPROTOTYPE.into()) }
    }

    pub fn connect(&mut self, descriptor: u64, address: u64, length: u64) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        let name = Name::read(self.socket(id).family, address, length)?.as_destination();
        let is_new = matches!(self.socket(id).peer, Peer::None);
        if is_new || self.socket(id).kind == SOCK_DGRAM {
            self.dial(id, name)?;
        }
        let (may_block, socket) = (self.may_block(id, 0), self.socket_mut(id));
        if socket.kind == SOCK_DGRAM {
            return Ok(0);
        }
        match socket.error.take() {
            Some(errno) => {
                // It can be connected anew.
                let (family, kind, creator, options) =
                    (socket.family, socket.kind, socket.creator, socket.options.clone());
                let failed = core::mem::replace(
                    socket,
                    Socket { family, kind, creator, options, ..Socket::default() },
                );
                self.close_socket(id, failed);
                Err(errno.into())
            }
            None if !socket.is_connecting => Err(EISCONN.into()),
            None if socket.is_ended && !socket.is_connected => Err(ECONNREFUSED.into()),
            None if is_new && !may_block && socket.family != AF_UNIX => Err(EINPROGRESS.into()),
            None if socket.is_connected => done(socket.is_connecting = false),
            None if !may_block => Err(EALREADY.into()),
            None => match self.await_room(id, 0) {
                Err(Stop::Errno(EAGAIN)) => Err(EINPROGRESS.into()),
                outcome => outcome,
            },
        }
    }

    fn dial(&mut self, id: DescriptionId, name: Name) -> Outcome {
        let has_datagrams = self.socket(id).kind == SOCK_DGRAM;
        let target = match name {
            Name::Unix(_) => Some(self.find_named(id, &name)?),
            Name::Ip(_) if self.program.is_minimal && !has_datagrams => None,
            Name::Ip(to) => {
                self.socket_mut(id).local =
                    Name::Ip(self.bind_implicitly(id, self.source_for(to.ip))?);
                let is_near = self.is_own(to.ip) && !has_datagrams;
                self.select_sockets(|it| is_near && it.is_listener() && it.covers(to)).pop()
            }
            Name::None => None,
        };
        let peer = match (target, &name) {
            (None, _) if has_datagrams => Peer::None,
            (Some(_), _) if has_datagrams => Peer::Local(target),
            (Some(listener), _) if self.socket(listener).is_listener() => {
                let from = self.socket(id).local.clone();
                Peer::Local(Some(self.enqueue(listener, Peer::Local(Some(id)), name.clone(), from)))
            }
            (None, &Name::Ip(address)) if address.ip != LOOPBACK_6 => {
                let (socket, ip) = (self.register(id), self.program.ip);
                if let local @ Name::None = &mut self.socket_mut(id).local {
                    *local = Name::Ip(Address { ip, port: ephemeral(socket) });
                }
                self.tell(&Call::Connect { socket, address });
                Peer::Remote(socket)
            }
            _ => return Err(ECONNREFUSED.into()),
        };
        let socket = self.socket_mut(id);
        socket.is_connected = !matches!(peer, Peer::Remote(_)) && name != Name::None;
        (socket.peer, socket.remote, socket.is_connecting) = (peer, name, true);
        if socket.is_connected {
            self.changed(id);
        }
        done(self.keep_alive(id))
    }

    pub fn shutdown(&mut self, descriptor: u64, how: u32) -> Outcome {
        let (id, reading, writing) = (self.hold_socket(descriptor)?, 0, 1);
        let socket = self.socket_mut(id);
        if !socket.is_connected && !socket.is_listener() {
            return Err(ENOTCONN.into());
        }
        socket.is_ended |= how != writing;
        if how != reading && !core::mem::replace(&mut socket.is_shut, true) {
            match socket.peer {
                Peer::Remote(socket) => self.tell(&Call::Shutdown { socket }),
                Peer::Local(Some(other)) if socket.kind != SOCK_DGRAM => {
                    self.socket_mut(other).is_ended = true;
                    self.changed(other);
                }
                _ => {}
            }
        }
        done(self.changed(id))
    }

    pub fn close_socket(&mut self, id: DescriptionId, closed: Socket) {
        let resets = !closed.input.is_empty() || closed.options.resets_at_close();
        for other in self.select_sockets(|it| matches!(it.peer, Peer::Local(Some(it)) if it == id))
        {
            let socket = self.socket_mut(other);
            socket.peer = Peer::Local(None);
            if closed.kind != SOCK_DGRAM {
                socket.end(if resets { ECONNRESET.0 } else { 0 });
                socket.is_shut |= socket.family == AF_UNIX;
            }
            self.changed(other);
        }
        closed.messages.into_iter().flat_map(|it| it.rights).for_each(|id| self.release(id));
        if let Peer::Listener(backlog) = closed.peer {
            backlog.into_iter().for_each(|id| self.release(id));
        }
        if let Some(socket) = closed.number {
            self.sockets.known.remove(&socket);
            self.tell(&Call::Close { socket });
        }
    }

    pub fn socket_name(&mut self, descriptor: u64, of_peer: bool, to: u64, length: u64) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        let Socket { family, local, remote, is_connected, .. } = self.socket(id);
        if of_peer && !is_connected {
            return Err(ENOTCONN.into());
        }
        done(if of_peer { remote } else { local }.write(*family, to, length))
    }
}
