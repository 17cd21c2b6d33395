//! Listens, accepts, connects and shuts down.

use alloc::collections::VecDeque;

use super::addresses::{AF_INET, AF_INET6, AF_UNIX, LOOPBACK_6, Name};
use super::{Closed, Peer, SOCK_DGRAM, Socket, SocketCalls, ephemeral};
use crate::abi::*;
use crate::outcome::{Channel, DescriptionId, Outcome, Wait, done};
use crate::protocol::{Address, Call};

const SHUT_RD: u32 = 0;
const SHUT_WR: u32 = 1;
const SHUT_RDWR: u32 = 2;

/// How an attempt to connect has ended.
pub enum Connection {
    Made,
    /// The description has a fresh socket instead of the closed one, and can be connected anew.
    Failed(Errno, Closed),
}

impl SocketCalls<'_> {
    /// Serves `listen`. The backlog has no limit.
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

    /// Adds a connection to a listener's backlog, and returns the socket that `accept` will give.
    fn enqueue(
        &mut self,
        listener: DescriptionId,
        peer: Peer,
        local: Name,
        remote: Name,
    ) -> DescriptionId {
        let inherited = self.socket(listener).fresh_copy();
        let socket = Socket { peer, local, remote, is_connected: true, ..inherited };
        let id = self.add(socket, O_RDWR);
        let Peer::Listener(backlog) = &mut self.socket_mut(listener).peer else {
            unreachable!("only listeners accept")
        };
        backlog.push_back(id);
        self.changed(listener);
        id
    }

    /// Queues a connection that has come through the world from the IP address `from`. It is closed
    /// if the listener was closed meanwhile.
    pub fn on_accepted(&mut self, listener: u32, socket: u32, from: u32) {
        let Some(listener) = self.sockets.known.get(&listener).copied() else {
            return self.tell(&Call::Close { socket });
        };
        // The listener is bound already, so this only replaces a wildcard by the host's address.
        let local = self.bind_implicitly(listener, self.program.ip).expect("a listener is bound");
        let remote = Name::Ip(Address { ip: from, port: ephemeral(socket) });
        let id = self.enqueue(listener, Peer::Remote(socket), Name::Ip(local), remote);
        self.socket_mut(id).number = Some(socket);
        self.sockets.known.insert(socket, id);
        self.tell_timeouts(id);
    }

    /// Takes the next connection from a listener's backlog. The caller owns the reference to it.
    pub fn accept(
        &mut self,
        descriptor: u64,
        to: u64,
        length: u64,
        flags: u64,
    ) -> Outcome<DescriptionId> {
        let listener = self.hold_socket(descriptor)?;
        let Socket { peer: Peer::Listener(backlog), is_ended: false, .. } =
            self.socket_mut(listener)
        else {
            return Err(EINVAL.into());
        };
        let Some(id) = backlog.pop_front() else { return self.await_input(listener, 0) };
        self.socket(id).remote.write(self.socket(id).family, to, length);
        self.descriptions[id].set_flags(O_NONBLOCK, flags);
        Ok(id)
    }

    pub fn connect(&mut self, descriptor: u64, address: u64, length: u64) -> Outcome<Connection> {
        let id = self.hold_socket(descriptor)?;
        let name = Name::read(self.socket(id).family, address, length)?.as_destination();
        let is_new = matches!(self.socket(id).peer, Peer::None);
        if is_new || self.socket(id).kind == SOCK_DGRAM {
            self.dial(id, name)?;
        }
        let may_block = self.descriptions[id].may_block(0);
        let socket = self.socket_mut(id);
        if socket.kind == SOCK_DGRAM {
            return Ok(Connection::Made);
        }
        // The same cases serve the first attempt, the retries of a blocking call, and later calls
        // on a non-blocking socket.
        match socket.error.take() {
            Some(errno) => {
                let failed = core::mem::replace(socket, socket.fresh_copy());
                Ok(Connection::Failed(errno, self.disconnect(id, failed)))
            }
            // An earlier call has reported the success, or the socket never had to connect.
            None if !socket.is_connecting => Err(EISCONN.into()),
            // The attempt has failed, and another call has already taken its error.
            None if socket.is_ended && !socket.is_connected => Err(ECONNREFUSED.into()),
            // As on Linux, non-blocking TCP does not succeed at once, even on the same host.
            None if is_new && !may_block && socket.family != AF_UNIX => Err(EINPROGRESS.into()),
            None if socket.is_connected => {
                socket.is_connecting = false;
                Ok(Connection::Made)
            }
            None if !may_block => Err(EALREADY.into()),
            None => {
                let wait =
                    Wait::restartable(Channel::Description(id), socket.options.send_timeout());
                Err(wait.timing_out_with(Err(EINPROGRESS)).into())
            }
        }
    }

    /// Begins to connect a socket. A peer in this guest is connected at once, and any other through
    /// the world.
    fn dial(&mut self, id: DescriptionId, name: Name) -> Outcome {
        let has_datagrams = self.socket(id).kind == SOCK_DGRAM;
        // First look for the peer among this guest's sockets. A server's TCP always goes through
        // the world.
        let target = match name {
            Name::Unix(_) => Some(self.find_named(id, &name)?),
            Name::Ip(_) if self.program.is_server && !has_datagrams => None,
            Name::Ip(to) => {
                // The local address is fixed now, because it depends on the peer's.
                self.socket_mut(id).local =
                    Name::Ip(self.bind_implicitly(id, self.source_for(to.ip))?);
                let is_near = self.is_own(to.ip) && !has_datagrams;
                let accepts = |other: &Socket| is_near && other.is_listener() && other.covers(to);
                self.sockets.all.select(accepts).pop()
            }
            Name::None => None,
        };
        let peer = match (target, &name) {
            // A UDP socket only remembers the address. Each datagram finds its own receiver.
            (None, _) if has_datagrams => Peer::None,
            // A Unix datagram socket is tied to the socket that has the name now.
            (Some(_), _) if has_datagrams => Peer::Local(target),
            (Some(listener), _) if self.socket(listener).is_listener() => {
                let from = self.socket(id).local.clone();
                Peer::Local(Some(self.enqueue(listener, Peer::Local(Some(id)), name.clone(), from)))
            }
            // The world's network has only IPv4, so nothing there can listen on `::1`.
            (None, &Name::Ip(address)) if address.ip != LOOPBACK_6 => {
                let socket = self.sockets.register(id);
                let ip = self.program.ip;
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
        socket.is_connecting = true;
        socket.peer = peer;
        socket.remote = name;
        if socket.is_connected {
            self.changed(id);
        }
        done(self.tell_timeouts(id))
    }

    pub fn shutdown(&mut self, descriptor: u64, how: u32) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        if how > SHUT_RDWR {
            return Err(EINVAL.into());
        }
        let socket = self.socket_mut(id);
        if !socket.is_connected && !socket.is_listener() {
            return Err(ENOTCONN.into());
        }
        socket.is_ended |= how != SHUT_WR;
        if how != SHUT_RD && !socket.is_shut {
            socket.is_shut = true;
            match socket.peer {
                Peer::Remote(socket) => self.tell(&Call::Shutdown { socket }),
                Peer::Local(Some(other)) if socket.kind != SOCK_DGRAM => {
                    self.socket_mut(other).is_ended = true;
                    self.changed(other);
                }
                // The socket has datagrams, listens, or has lost its peer, so no reader waits for
                // the end of its stream.
                Peer::Local(_) | Peer::Listener(_) | Peer::None => {}
            }
        }
        done(self.changed(id))
    }
}
