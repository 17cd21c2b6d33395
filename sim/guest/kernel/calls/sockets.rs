//! Sockets and pipes. TCP over IPv4 goes through the simulator's network. Pipes and socket pairs
//! are handled in this process. Other address families and protocols are not supported.

use alloc::collections::{BTreeMap, VecDeque};

use super::descriptors::{Buffers, DescriptionId, MSG_PEEK, Object};
use crate::abi::{
    EAFNOSUPPORT, EINPROGRESS, EINVAL, EISCONN, ENOTCONN, ENOTSOCK, EPIPE, EPROTONOSUPPORT, Errno,
    O_NONBLOCK, POLLERR, POLLHUP, POLLIN, POLLOUT, POLLRDHUP,
};
use crate::machine::user;
use crate::protocol::{Address, Call};
use crate::{Kernel, Outcome};

const AF_INET: u16 = 2;

/// One write sends at most this.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// The world hears of reads in such portions; a window is several times as large.
const CONSUME_BYTES: u64 = 16 << 10;

#[derive(Default)]
pub struct Sockets {
    /// Those that the world knows, by its number for them.
    known: BTreeMap<u32, DescriptionId>,
    /// How many were made here.
    made: u32,
}

#[derive(Default)]
enum Peer {
    #[default]
    None,
    /// The other end of a pipe or pair, while that is open.
    Local(Option<DescriptionId>),
    /// A connection, by its number.
    Remote(u32),
    /// A listener, by its number, with the connections that were not accepted yet.
    Listener(u32, VecDeque<DescriptionId>),
}

#[derive(Default)]
pub struct Stream {
    peer: Peer,
    local: Address,
    remote: Address,
    pub input: VecDeque<u8>,
    /// What was read since the world last heard of it.
    consumed: u64,
    is_connected: bool,
    /// Its window is full.
    pub is_full: bool,
    /// Nothing more arrives.
    is_ended: bool,
    /// Nothing more can be sent.
    is_shut: bool,
    /// It is reported once.
    error: Option<Errno>,
}

impl Stream {
    pub fn open_window(&mut self) {
        (self.is_connected, self.is_full) = (true, false);
    }

    pub fn end(&mut self, errno: i32) {
        self.is_ended = true;
        if errno != 0 {
            (self.error, self.is_shut, self.is_connected) = (Some(Errno(errno)), true, false);
        }
    }

    pub fn readiness(&self) -> u64 {
        let has_backlog = matches!(&self.peer, Peer::Listener(_, backlog) if !backlog.is_empty());
        [
            (POLLIN, has_backlog || !self.input.is_empty()),
            (POLLIN | POLLRDHUP, self.is_ended),
            (POLLOUT, self.is_shut || self.is_connected && !self.is_full),
            (POLLHUP, self.is_ended && self.is_shut),
            (POLLERR, self.error.is_some()),
        ]
        .into_iter()
        .fold(0, |all, (events, holds)| if holds { all | events } else { all })
    }
}

/// Reads a `sockaddr_in`.
fn read_address(from: u64) -> Outcome<Address> {
    let ([family, port], ip): ([u16; 2], u32) = (user::read(from), user::read(from + 4));
    let address = Address { ip: u32::from_be(ip), port: u16::from_be(port) };
    if family == AF_INET { Ok(address) } else { Err(EAFNOSUPPORT.into()) }
}

fn write_address(address: Address, to: u64, length: u64) {
    if to != 0 {
        user::write(to, [AF_INET, address.port.to_be()]);
        user::write(to + 4, [address.ip.to_be(), 0, 0]);
        user::write(length, 16_u32);
    }
}

/// The ephemeral port of the socket with this number.
const fn ephemeral(socket: u32) -> u16 {
    (32_768 + socket % 28_000) as u16
}

impl Kernel {
    pub fn stream(&mut self, descriptor: u64) -> Outcome<&mut Stream> {
        let Object::Stream(stream) = self.descriptors.object(descriptor)? else {
            return Err(ENOTSOCK.into());
        };
        Ok(stream)
    }

    fn stream_of(&mut self, id: DescriptionId) -> &mut Stream {
        let Object::Stream(stream) = &mut self.descriptors.get(id).object else {
            unreachable!("it is a stream")
        };
        stream
    }

    /// Applies an event of the world, unless the socket was closed meanwhile.
    pub fn on_socket(&mut self, socket: u32, change: impl FnOnce(&mut Stream)) {
        if let Some(id) = self.sockets.known.get(&socket).copied() {
            change(self.stream_of(id));
            self.changed(id);
        }
    }

    fn register(&mut self, id: DescriptionId) -> u32 {
        self.sockets.made += 1;
        self.sockets.known.insert(2 * self.sockets.made, id);
        2 * self.sockets.made
    }

    pub fn socket(&mut self, family: u64, kind: u64, protocol: u64) -> Outcome {
        let (sock_stream, tcp) = (1, 6);
        if family as u16 != AF_INET {
            return Err(EAFNOSUPPORT.into());
        } else if kind & 0xf != sock_stream || ![0, tcp].contains(&(protocol as u32)) {
            return Err(EPROTONOSUPPORT.into());
        }
        self.descriptors.open(Object::Stream(Stream::default()), kind & O_NONBLOCK | 2)
    }

    /// A pipe is a socket pair that is used in one direction. Neither ever fills up.
    pub fn pair(&mut self, to: u64, flags: u64) -> Outcome {
        let end = || Object::Stream(Stream { is_connected: true, ..Stream::default() });
        let ends = [(); 2].map(|()| self.descriptors.add(end(), flags & O_NONBLOCK | 2));
        for (index, id) in ends.into_iter().enumerate() {
            self.stream_of(id).peer = Peer::Local(Some(ends[1 - index]));
            user::write(to + 4 * index as u64, self.descriptors.install(id, 0)? as u32);
        }
        Ok(0)
    }

    /// A socket with a port listens from now on, so that this call can report a conflict.
    pub fn bind(&mut self, descriptor: u64, address: u64) -> Outcome {
        let (id, address) = (self.descriptors.find(descriptor)?, read_address(address)?);
        self.stream(descriptor)?.local = address;
        if address.port == 0 { Ok(0) } else { self.begin_listening(id) }
    }

    pub fn listen(&mut self, descriptor: u64) -> Outcome {
        let is_listening = matches!(self.stream(descriptor)?.peer, Peer::Listener(..));
        if is_listening && self.threads.call().reply.is_none() {
            return Ok(0);
        }
        self.begin_listening(self.descriptors.find(descriptor)?)
    }

    fn begin_listening(&mut self, id: DescriptionId) -> Outcome {
        if let Peer::None = self.stream_of(id).peer {
            self.stream_of(id).peer = Peer::Listener(self.register(id), VecDeque::new());
        }
        let Stream { peer: Peer::Listener(socket, _), local, .. } = self.stream_of(id) else {
            return Err(EINVAL.into());
        };
        if local.port == 0 {
            local.port = ephemeral(*socket);
        }
        let (socket, address) = (*socket, *local);
        self.hurry();
        self.ask(|thread| Call::Listen { thread, socket, address }).and(Ok(0))
    }

    pub fn accepted(&mut self, listener: u32, socket: u32, from: u32) {
        let Some(listening) = self.sockets.known.get(&listener).copied() else {
            return self.tell(&Call::Close { socket });
        };
        let Address { ip, port } = self.stream_of(listening).local;
        let stream = Stream {
            peer: Peer::Remote(socket),
            local: Address { ip: if ip == 0 { self.program.ip } else { ip }, port },
            remote: Address { ip: from, port: ephemeral(socket) },
            is_connected: true,
            ..Stream::default()
        };
        let id = self.descriptors.add(Object::Stream(stream), 2);
        self.sockets.known.insert(socket, id);
        self.on_socket(listener, |it| match &mut it.peer {
            Peer::Listener(_, backlog) => backlog.push_back(id),
            _ => unreachable!("only listeners accept"),
        });
    }

    pub fn accept(&mut self, descriptor: u64, to: u64, length: u64, flags: u64) -> Outcome {
        let Peer::Listener(_, backlog) = &mut self.stream(descriptor)?.peer else {
            return Err(EINVAL.into());
        };
        let Some(id) = backlog.pop_front() else {
            return self.await_change(self.descriptors.find(descriptor)?, 0);
        };
        write_address(self.stream_of(id).remote, to, length);
        self.descriptors.get(id).flags |= flags & O_NONBLOCK;
        self.descriptors.install(id, 0)
    }

    pub fn connect(&mut self, descriptor: u64, address: u64) -> Outcome {
        let (id, address) = (self.descriptors.find(descriptor)?, read_address(address)?);
        let (has_waited, ip) = (self.threads.call().is_woken, self.program.ip);
        if let Peer::None = self.stream(descriptor)?.peer {
            let socket = self.register(id);
            let stream = self.stream_of(id);
            (stream.peer, stream.remote) = (Peer::Remote(socket), address);
            stream.local = Address { ip, port: ephemeral(socket) };
            self.tell(&Call::Connect { socket, address });
        }
        let stream = self.stream_of(id);
        match stream.error.take() {
            Some(errno) => Err(errno.into()),
            None if stream.is_connected && has_waited => Ok(0),
            None if stream.is_connected => Err(EISCONN.into()),
            None if self.descriptors.get(id).flags & O_NONBLOCK != 0 => Err(EINPROGRESS.into()),
            None => self.await_change(id, 0),
        }
    }

    pub fn receive(&mut self, id: DescriptionId, to: Buffers, flags: u64) -> Outcome {
        let stream = self.stream_of(id);
        if stream.input.is_empty() {
            return match stream.error.take() {
                Some(errno) => Err(errno.into()),
                None if stream.is_ended || to.length() == 0 => Ok(0),
                None => self.await_change(id, flags),
            };
        }
        let count = to.scatter(stream.input.make_contiguous());
        if flags & MSG_PEEK == 0 {
            stream.input.drain(..count as usize);
            stream.consumed += count;
        }
        if let (&Peer::Remote(socket), CONSUME_BYTES..) = (&stream.peer, stream.consumed) {
            let count = core::mem::take(&mut stream.consumed);
            self.tell(&Call::Consume { socket, count });
        }
        Ok(count)
    }

    /// It raises no `SIGPIPE`.
    pub fn send(&mut self, id: DescriptionId, from: Buffers, flags: u64) -> Outcome {
        let stream = self.stream_of(id);
        if stream.is_shut {
            return Err(stream.error.take().unwrap_or(EPIPE).into());
        }
        let (bytes, count) =
            (|| from.gather(WRITE_BYTES_MAX), from.length().min(WRITE_BYTES_MAX as u64));
        match stream.peer {
            Peer::None | Peer::Listener(..) | Peer::Local(None) => return Err(EPIPE.into()),
            _ if !stream.is_connected || stream.is_full => return self.await_change(id, flags),
            _ if count == 0 => {}
            Peer::Remote(socket) => self.tell(&Call::Send { socket, bytes: bytes() }),
            Peer::Local(Some(other)) => {
                self.stream_of(other).input.extend(bytes());
                self.changed(other);
            }
        }
        Ok(count)
    }

    pub fn shutdown(&mut self, descriptor: u64, how: u64) -> Outcome {
        let (reading, writing) = (0, 1);
        let stream = self.stream(descriptor)?;
        if !stream.is_connected {
            return Err(ENOTCONN.into());
        }
        stream.is_ended |= how as u32 != writing;
        if how as u32 != reading && !core::mem::replace(&mut stream.is_shut, true) {
            match stream.peer {
                Peer::Remote(socket) => self.tell(&Call::Shutdown { socket }),
                Peer::Local(Some(other)) => {
                    self.stream_of(other).is_ended = true;
                    self.changed(other);
                }
                _ => {}
            }
        }
        self.changed(self.descriptors.find(descriptor)?);
        Ok(0)
    }

    pub fn close_stream(&mut self, stream: Stream) {
        let socket = match stream.peer {
            Peer::None | Peer::Local(None) => return,
            Peer::Local(Some(id)) => {
                let other = self.stream_of(id);
                (other.peer, other.is_ended, other.is_shut) = (Peer::Local(None), true, true);
                return self.changed(id);
            }
            Peer::Remote(socket) => socket,
            Peer::Listener(socket, backlog) => {
                backlog.into_iter().for_each(|id| self.release(id));
                socket
            }
        };
        self.sockets.known.remove(&socket);
        self.tell(&Call::Close { socket });
    }

    pub fn socket_name(&mut self, descriptor: u64, of_peer: bool, to: u64, length: u64) -> Outcome {
        let stream = self.stream(descriptor)?;
        if of_peer && !stream.is_connected {
            return Err(ENOTCONN.into());
        }
        write_address(if of_peer { stream.remote } else { stream.local }, to, length);
        Ok(0)
    }

    /// Options have no effect, and read as 0.
    pub fn getsockopt(
        &mut self,
        descriptor: u64,
        option: (u64, u64),
        to: u64,
        length: u64,
    ) -> Outcome {
        const SO_TYPE: (u32, u32) = (1, 3);
        const SO_ERROR: (u32, u32) = (1, 4);
        let stream = self.stream(descriptor)?;
        let value = match (option.0 as u32, option.1 as u32) {
            SO_TYPE => 1,
            SO_ERROR => stream.error.take().map_or(0, |errno| errno.0 as u32),
            _ => 0,
        };
        user::write(to, value);
        user::write(length, 4_u32);
        Ok(0)
    }
}
