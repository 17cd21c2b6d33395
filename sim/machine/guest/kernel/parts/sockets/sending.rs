//! Sends bytes, datagrams and descriptors.

use alloc::format;
use alloc::vec::Vec;

use super::addresses::{AF_NETLINK, AF_UNIX, Name};
use super::options::{SOL_IP, SOL_SOCKET};
use super::receiving::CMSG_HEAD_BYTES;
use super::{
    BUFFER_BYTES, MSG_OOB, Message, Peer, SCM_RIGHTS, SOCK_DGRAM, SOCK_STREAM, Socket, SocketCalls,
    interfaces,
};
use crate::abi::*;
use crate::buffers::Buffers;
use crate::machine::user;
use crate::names::ip::IP_PKTINFO;
use crate::outcome::{Action, DescriptionId, Outcome, Stop, or_progress, refuse};
use crate::protocol::{Address, Call};

const MSG_NOSIGNAL: u64 = 0x4000;
const MSG_FASTOPEN: u64 = 0x2000_0000;

/// The world gets a stream in pieces of at most this size.
const WRITE_BYTES_MAX: usize = 64 << 10;
/// The time between two pieces of one call, in which the world can report a full window.
const PIECE_NS: u64 = 50_000;
/// The largest IPv4 packet, without the headers of IP and UDP.
const UDP_BYTES_MAX: u64 = 65_507;

impl SocketCalls<'_> {
    /// An empty message for the destination in the `sockaddr` at `name`, if one is given.
    fn message_to(&self, id: DescriptionId, name: u64, length: u64) -> Outcome<Message> {
        let is_given = name != 0 && length as u32 != 0;
        let name =
            if is_given { Name::read(self.socket(id).family, name, length)? } else { Name::None };
        Ok(Message { name: name.as_destination(), ..Message::default() })
    }

    pub fn sendto(&mut self, [descriptor, from, count, flags, name, length]: [u64; 6]) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        self.send(id, Buffers::One(from, count), flags, Some(self.message_to(id, name, length)?))
    }

    pub fn sendmsg(&mut self, descriptor: u64, header: u64, flags: u64) -> Outcome {
        let [name, length, array, count, mut control, size]: [u64; 6] = user::read(header);
        let id = self.hold_socket(descriptor)?;
        let end = control + size;
        let descriptors = &self.processes.current().descriptors;
        let mut message = self.message_to(id, name, length)?;
        // Control messages travel with the first piece, so later pieces skip them.
        while control + CMSG_HEAD_BYTES <= end && self.scheduler.call().progress == 0 {
            let length: u64 = user::read(control);
            if length < CMSG_HEAD_BYTES || length > end - control {
                return Err(EINVAL.into());
            }
            match user::read::<[u32; 2]>(control + 8) {
                [SOL_SOCKET, SCM_RIGHTS] if self.socket(id).family == AF_UNIX => {
                    for at in (control + CMSG_HEAD_BYTES..control + length).step_by(4) {
                        message.rights.push(descriptors.find(user::read::<u32>(at).into())?);
                    }
                }
                // The requested source address is ignored, because each destination has only one.
                [SOL_IP, IP_PKTINFO] => {}
                [level, kind] => {
                    return refuse(
                        format!("send a control message of level {level} and type {kind}"),
                        EINVAL,
                    );
                }
            }
            control += length.next_multiple_of(8);
        }
        self.send(id, Buffers::Many(array, count), flags, Some(message))
    }

    /// Sends the buffers, and returns the number of bytes sent. `message` has the destination and
    /// the descriptors, if the call has any. EPIPE on a stream also raises SIGPIPE, unless `flags`
    /// has MSG_NOSIGNAL or a Go program writes to TCP.
    pub fn send(
        &mut self,
        id: DescriptionId,
        from: Buffers,
        flags: u64,
        message: Option<Message>,
    ) -> Outcome {
        if flags & (MSG_OOB | MSG_FASTOPEN) != 0 {
            return refuse("send with MSG_OOB or MSG_FASTOPEN", EOPNOTSUPP);
        }
        let socket = self.socket_mut(id);
        let outcome = match socket.error.take() {
            Some(errno) => Err(errno.into()),
            None if socket.is_shut => Err(EPIPE.into()),
            None if socket.kind == SOCK_STREAM => self.send_stream(id, from, flags, message),
            None => return self.send_datagram(id, from, flags, message.unwrap_or_default()),
        };
        // Go's runtime would only discard the signal.
        let is_silent =
            flags & MSG_NOSIGNAL != 0 || (self.is_go && self.socket(id).family != AF_UNIX);
        match or_progress(outcome, self.scheduler.call().progress) {
            Err(Stop::Errno(EPIPE)) if !is_silent => Err(Stop::Action(Action::BrokenPipe)),
            outcome => outcome,
        }
    }

    /// Sends the next piece of a stream, from `Pending::progress` on. The call is retried until all
    /// is sent, unless it must not block and so ends with a short write.
    fn send_stream(
        &mut self,
        id: DescriptionId,
        from: Buffers,
        flags: u64,
        message: Option<Message>,
    ) -> Outcome {
        let total = from.length();
        let sent = self.scheduler.call().progress;
        let piece_max = match self.socket(id).peer {
            Peer::None | Peer::Listener(_) => return Err(EPIPE.into()),
            _ if self.sockets.readiness(id) & POLLOUT == 0 => return self.await_room(id, flags),
            _ if total == 0 => return Ok(0),
            Peer::Remote(socket) => {
                self.tell(&Call::Send { socket, bytes: from.gather(sent, WRITE_BYTES_MAX) });
                WRITE_BYTES_MAX
            }
            Peer::Local(Some(other)) => {
                let room = self.socket(other).room();
                // A stream has no boundaries, so only descriptors need a message that marks them.
                self.deliver(
                    other,
                    from.gather(sent, room),
                    message.filter(|message| !message.rights.is_empty()),
                );
                room
            }
            // The peer is closed. As in TCP, this write still succeeds, and only the next one
            // fails.
            Peer::Local(None) => {
                self.socket_mut(id).is_shut = true;
                self.changed(id);
                WRITE_BYTES_MAX
            }
        };
        let sent = total.min(sent + piece_max as u64);
        if sent == total {
            return Ok(sent);
        }
        if !self.descriptions[id].may_block(flags)
            && (self.is_go || self.sockets.readiness(id) & POLLOUT == 0)
        {
            // Go gets a short write after each piece. Other programs get one only if the buffer is
            // full, because they then wait for an edge-triggered event.
            return Ok(sent);
        }
        self.scheduler.call().progress = sent;
        self.scheduler.retry_after(PIECE_NS)
    }

    fn send_datagram(
        &mut self,
        id: DescriptionId,
        from: Buffers,
        flags: u64,
        message: Message,
    ) -> Outcome {
        let socket = self.socket(id);
        let total = from.length();
        // A destination in the call takes precedence over the peer of a connected socket.
        let receiver = match (&message.name, &socket.peer, &socket.remote) {
            _ if total > BUFFER_BYTES as u64 => return Err(EMSGSIZE.into()),
            _ if socket.family == AF_NETLINK => {
                let answer = interfaces::answer_netlink(self.program.ip, &from.to_vec())?;
                self.deliver(id, answer, Some(Message::default()));
                return Ok(total);
            }
            (&Name::Ip(to), ..) | (_, _, &Name::Ip(to)) => return self.send_udp(id, from, to),
            (Name::Unix(_), ..) if socket.kind == SOCK_DGRAM => {
                self.find_named(id, &message.name)?
            }
            (_, Peer::Local(other), _) => other.ok_or(ECONNREFUSED)?,
            _ => return Err(if socket.family == AF_UNIX { ENOTCONN } else { EDESTADDRREQ }.into()),
        };
        if self.socket(receiver).room() == 0 {
            return self.await_room(id, flags);
        }
        let message = Message { name: self.socket(id).local.clone(), ..message };
        self.deliver(receiver, from.to_vec(), Some(message));
        Ok(total)
    }

    fn send_udp(&mut self, id: DescriptionId, content: Buffers, to: Address) -> Outcome {
        if content.length() > UDP_BYTES_MAX {
            return Err(EMSGSIZE.into());
        }
        // Multicast and broadcast addresses begin at 224.0.0.0, whose top four bits are 0xe.
        if to.ip >> 28 >= 0xe {
            return refuse("send a multicast or a broadcast", ENETUNREACH);
        }
        let from = self.bind_implicitly(id, self.source_for(to.ip))?;
        let bytes = content.to_vec();
        // The name server has a loopback address, but the world answers for it.
        if !self.is_own(to.ip) || to == crate::protocol::NAME_SERVER {
            self.tell(&Call::Datagram { from, to, bytes });
        } else {
            let has_receiver = self.deliver_datagram(from, to, bytes);
            // Only a connected socket learns that the port is unreachable.
            if !has_receiver && self.socket(id).is_connected {
                self.socket_mut(id).error = Some(ECONNREFUSED);
                self.changed(id);
            }
        }
        Ok(content.length())
    }

    /// Delivers a UDP datagram to a socket of this guest, or drops it if the socket is full.
    /// Returns whether there was such a socket.
    pub fn deliver_datagram(&mut self, from: Address, to: Address, bytes: Vec<u8>) -> bool {
        let name = Name::Ip(from);
        let is_receiver = |socket: &Socket| {
            socket.kind == SOCK_DGRAM
                && socket.covers(to)
                && (!socket.is_connected || socket.remote == name)
        };
        // If several sockets share the port, only the one with the highest ID gets the datagram.
        let found = self.sockets.all.select(is_receiver).pop();
        if let Some(id) = found
            && self.socket(id).room() > 0
        {
            self.deliver(
                id,
                bytes,
                Some(Message { name, destination: Some(to.ip), ..Message::default() }),
            );
        }
        found.is_some()
    }

    /// Appends bytes to a socket's input. The socket takes a reference to each of the message's
    /// `rights`.
    fn deliver(&mut self, id: DescriptionId, bytes: Vec<u8>, message: Option<Message>) {
        let socket = &mut self.sockets.all[id];
        if let Some(message) = message {
            for right in &message.rights {
                self.descriptions.add_reference(*right);
            }
            let start = socket.read + socket.input.len() as u64;
            socket
                .messages
                .push_back(Message { span: start..start + bytes.len() as u64, ..message });
        }
        socket.input.extend(bytes);
        self.changed(id);
    }
}
