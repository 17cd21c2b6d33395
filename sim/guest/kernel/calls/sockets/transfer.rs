//! Sends and receives bytes, datagrams and descriptors.

use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;

use super::addresses::{AF_NETLINK, AF_UNIX, Name};
use super::options::{SOL_IP, SOL_SOCKET};
use super::{Peer, SOCK_DGRAM, SOCK_STREAM, Socket};
use crate::abi::*;
use crate::calls::descriptors::{Buffers, DescriptionId, MSG_DONTWAIT};
use crate::calls::names::ip::IP_PKTINFO;
use crate::calls::poll::events_if;
use crate::machine::user;
use crate::protocol::{Address, Call};
use crate::{Kernel, Outcome, Stop};

const MSG_OOB: u64 = 1;
const MSG_PEEK: u64 = 2;
const MSG_CTRUNC: u64 = 8;
const MSG_TRUNC: u64 = 0x20;
const MSG_WAITALL: u64 = 0x100;
const MSG_ERRQUEUE: u64 = 0x2000;
const MSG_NOSIGNAL: u64 = 0x4000;
const MSG_WAITFORONE: u64 = 0x1_0000;
const MSG_FASTOPEN: u64 = 0x2000_0000;
const MSG_CMSG_CLOEXEC: u64 = 0x4000_0000;
const SCM_RIGHTS: u32 = 1;

/// The world gets a stream in pieces of at most this size.
const WRITE_BYTES_MAX: usize = 64 << 10;
/// The time between two pieces of one call, in which the world can report a full window.
const PIECE_NS: u64 = 50_000;
/// The world hears of reads in such portions; a window is several times as large.
const CONSUME_BYTES: u64 = 16 << 10;
/// How much a socket takes from another of this guest, or in datagrams.
const BUFFER_BYTES: usize = 256 << 10;
const UDP_BYTES_MAX: u64 = 65_507;

/// What comes with some bytes.
#[derive(Clone, Default)]
pub struct Message {
    /// Where they are among all bytes that the socket has received.
    span: Range<u64>,
    /// Their sender; or their receiver, while they are being sent.
    name: Name,
    /// The address to which a UDP datagram was sent.
    destination: Option<u32>,
    pub rights: Vec<DescriptionId>,
}

impl Socket {
    /// The bytes that one read can return.
    pub fn unread(&self) -> usize {
        match self.messages.front() {
            Some(next) if next.span.start <= self.read => (next.span.end - self.read) as usize,
            Some(next) => (next.span.start - self.read) as usize,
            None => self.input.len(),
        }
    }

    fn has_input(&self) -> bool {
        !self.input.is_empty() || !self.messages.is_empty()
    }

    /// Each message also takes room for itself, so that empty ones cannot pile up.
    fn room(&self) -> usize {
        BUFFER_BYTES.saturating_sub(self.input.len() + 256 * self.messages.len())
    }
}

/// Receiving.
impl Kernel {
    pub fn socket_readiness(&self, socket: &Socket) -> u64 {
        let has_backlog = matches!(&socket.peer, Peer::Listener(backlog) if !backlog.is_empty());
        let has_room = match socket.peer {
            Peer::Local(Some(other)) => self.socket(other).room() > 0,
            _ => socket.kind == SOCK_DGRAM || socket.is_connected && !socket.is_full,
        };
        events_if([
            (POLLIN, has_backlog || socket.has_input()),
            (POLLIN | POLLRDHUP, socket.is_ended),
            (POLLOUT, socket.is_shut || has_room),
            (POLLHUP, socket.is_ended && socket.is_shut),
            (POLLERR, socket.error.is_some()),
        ])
    }

    /// Receives into buffers. `report` gets what came with the bytes, and owns its descriptors.
    pub fn receive(
        &mut self,
        id: DescriptionId,
        to: Buffers,
        flags: u64,
        mut report: Option<&mut Message>,
    ) -> Outcome {
        if flags & (MSG_OOB | MSG_ERRQUEUE) != 0 {
            // There is never any.
            return Err(if flags & MSG_OOB != 0 { EINVAL } else { EAGAIN }.into());
        }
        let is_stream = self.socket(id).kind == SOCK_STREAM;
        let wants_all = is_stream && flags & (MSG_WAITALL | MSG_PEEK) == MSG_WAITALL;
        let mut moved = if wants_all { self.threads.call().progress } else { 0 };
        while self.socket(id).has_input() {
            let socket = self.socket_mut(id);
            let length = socket.unread();
            let count = to.scatter(moved, &socket.input.make_contiguous()[..length]);
            let mut message =
                socket.messages.front().filter(|it| it.span.start <= socket.read).cloned();
            if flags & MSG_PEEK == 0 {
                socket.messages.pop_front_if(|_| message.is_some());
                self.consume(id, if is_stream { count as usize } else { length });
            } else if let Some(message) = &mut message {
                message.rights.clear();
            }
            moved += if flags & MSG_TRUNC != 0 && !is_stream { length as u64 } else { count };
            match (message, &mut report) {
                (Some(message), Some(report)) => **report = message,
                (Some(message), None) => message.rights.into_iter().for_each(|it| self.release(it)),
                (None, _) if wants_all && moved < to.length() => {
                    self.threads.call().progress = moved;
                    continue;
                }
                (None, _) => {}
            }
            return Ok(moved);
        }
        let socket = self.socket_mut(id);
        let outcome = match socket.error.take_if(|_| moved == 0) {
            Some(errno) => Err(errno.into()),
            None if socket.is_ended || is_stream && to.length() == 0 => Ok(moved),
            None if socket.kind != SOCK_DGRAM
                && matches!(socket.peer, Peer::None | Peer::Listener(_)) =>
            {
                Err(ENOTCONN.into())
            }
            None => self.await_input(id, flags),
        };
        if wants_all { self.or_progress(outcome) } else { outcome }
    }

    /// Drops bytes that were read, and lets their sender go on.
    fn consume(&mut self, id: DescriptionId, count: usize) {
        let socket = self.socket_mut(id);
        let was_full = socket.room() <= 256;
        socket.input.drain(..count);
        socket.read += count as u64;
        match socket.peer {
            Peer::Remote(number) if socket.read - socket.consumed >= CONSUME_BYTES => {
                let count = socket.read - core::mem::replace(&mut socket.consumed, socket.read);
                self.tell(&Call::Consume { socket: number, count });
            }
            _ if was_full && socket.kind == SOCK_DGRAM => {
                self.select_sockets(|it| it.family == AF_UNIX)
                    .into_iter()
                    .for_each(|it| self.changed(it));
            }
            Peer::Local(Some(other)) if was_full => self.changed(other),
            _ => {}
        }
    }

    fn write_sender(&self, id: DescriptionId, name: &Name, to: u64, length: u64) {
        match (name, self.socket(id).family) {
            (Name::None, family) if family != AF_NETLINK => user::write_optional(length, 0_u32),
            (name, family) => name.write(family, to, length),
        }
    }

    pub fn recvfrom(&mut self, [descriptor, to, room, flags, name, length]: [u64; 6]) -> Outcome {
        let (id, mut message) = (self.hold_socket(descriptor)?, Message::default());
        let count = self.receive(id, Buffers::One(to, room), flags, Some(&mut message))?;
        self.write_sender(id, &message.name, name, length);
        message.rights.into_iter().for_each(|it| self.release(it));
        Ok(count)
    }

    pub fn recvmsg(&mut self, descriptor: u64, header: u64, flags: u64) -> Outcome {
        let [name, _, array, length, control, room]: [u64; 6] = user::read(header);
        let (id, to, mut message) =
            (self.hold_socket(descriptor)?, Buffers::Many(array, length), Message::default());
        let count = self.receive(id, to, flags, Some(&mut message))?;
        self.write_sender(id, &message.name, name, header + 8);
        let is_cut = self.socket(id).kind != SOCK_STREAM
            && message.span.end - message.span.start > to.length();
        let fitting = message.rights.len().min(room.saturating_sub(16) as usize / 4);
        let lost =
            message.rights.drain(fitting..).map(|it| self.release(it)).fold(false, |_, ()| true);
        let open_flags = if flags & MSG_CMSG_CLOEXEC != 0 { O_CLOEXEC } else { 0 };
        let (kind, words) = match message.destination {
            Some(ip) if room >= 28 && self.socket(id).options.wants_packet_info() => (
                [SOL_IP, IP_PKTINFO],
                alloc::vec![if ip >> 24 == 127 { 1 } else { 2 }, ip.to_be(), ip.to_be()],
            ),
            _ => {
                let install = |id| self.install(id, 0, open_flags).ok().map(|it| it as u32);
                ([SOL_SOCKET, SCM_RIGHTS], message.rights.into_iter().filter_map(install).collect())
            }
        };
        let used = if words.is_empty() { 0 } else { 16 + 4 * words.len() as u64 };
        let all = [used as u32, 0].into_iter().chain(kind).chain(words);
        (0..used / 4).zip(all).for_each(|(at, word)| user::write(control + 4 * at, word));
        user::write(header + 40, room.min(used.next_multiple_of(8)));
        let said = flags & MSG_CMSG_CLOEXEC | events_if([(MSG_TRUNC, is_cut), (MSG_CTRUNC, lost)]);
        user::write(header + 48, said as u32);
        Ok(count)
    }

    /// `recvmmsg` and `sendmmsg`, which may move fewer messages than they are given: here only one.
    pub fn one_of_many(
        &mut self,
        sends: bool,
        [descriptor, array, count, flags, ..]: [u64; 6],
    ) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        let moved = match count as u32 {
            0 => return Ok(0),
            _ if sends => self.sendmsg(descriptor, array, flags)?,
            2.. if flags & MSG_WAITFORONE == 0 && self.may_block(id, flags & MSG_DONTWAIT) => {
                return self.refuse("wait for several messages in `recvmmsg`", ENOSYS);
            }
            _ => self.recvmsg(descriptor, array, flags)?,
        };
        user::write(array + 56, moved as u32);
        Ok(1)
    }
}

/// Sending.
impl Kernel {
    fn addressed(&self, id: DescriptionId, name: u64, length: u64) -> Outcome<Message> {
        let is_given = name != 0 && length as u32 != 0;
        let name =
            if is_given { Name::read(self.socket(id).family, name, length)? } else { Name::None };
        Ok(Message { name: name.as_destination(), ..Message::default() })
    }

    pub fn sendto(&mut self, [descriptor, from, count, flags, name, length]: [u64; 6]) -> Outcome {
        let id = self.hold_socket(descriptor)?;
        self.send(id, Buffers::One(from, count), flags, Some(self.addressed(id, name, length)?))
    }

    pub fn sendmsg(&mut self, descriptor: u64, header: u64, flags: u64) -> Outcome {
        let [name, length, array, count, mut control, size]: [u64; 6] = user::read(header);
        let (id, end) = (self.hold_socket(descriptor)?, control + size);
        let mut message = self.addressed(id, name, length)?;
        while control + 16 <= end && self.threads.call().progress == 0 {
            let length = Some(user::read(control))
                .filter(|it| (16..=end - control).contains(it))
                .ok_or(EINVAL)?;
            match user::read::<[u32; 2]>(control + 8) {
                [SOL_SOCKET, SCM_RIGHTS] if self.socket(id).family == AF_UNIX => {
                    for at in (control + 16..control + length).step_by(4) {
                        message.rights.push(self.find(user::read::<u32>(at).into())?);
                    }
                }
                // There is one source address for each destination.
                [SOL_IP, IP_PKTINFO] => {}
                [level, kind] => {
                    return self.refuse(
                        format!("send a control message of level {level} and type {kind}"),
                        EINVAL,
                    );
                }
            }
            control += length.next_multiple_of(8);
        }
        self.send(id, Buffers::Many(array, count), flags, Some(message))
    }

    pub fn send(
        &mut self,
        id: DescriptionId,
        from: Buffers,
        flags: u64,
        with: Option<Message>,
    ) -> Outcome {
        if flags & (MSG_OOB | MSG_FASTOPEN) != 0 {
            return self.refuse("send with MSG_OOB or MSG_FASTOPEN", EOPNOTSUPP);
        }
        let socket = self.socket_mut(id);
        let outcome = match socket.error.take() {
            Some(errno) => Err(errno.into()),
            None if socket.is_shut => Err(EPIPE.into()),
            None if socket.kind == SOCK_STREAM => self.send_stream(id, from, flags, with),
            None => return self.send_datagram(id, from, flags, with.unwrap_or_default()),
        };
        // Go's runtime would only discard the signal.
        let is_silent =
            flags & MSG_NOSIGNAL != 0 || self.space.is_go && self.socket(id).family != AF_UNIX;
        match self.or_progress(outcome) {
            Err(Stop::Errno(EPIPE)) if !is_silent => self.broken_pipe(),
            outcome => outcome,
        }
    }

    fn send_stream(
        &mut self,
        id: DescriptionId,
        from: Buffers,
        flags: u64,
        with: Option<Message>,
    ) -> Outcome {
        let (total, sent, socket) = (from.length(), self.threads.call().progress, self.socket(id));
        let room = match socket.peer {
            Peer::None | Peer::Listener(_) => return Err(EPIPE.into()),
            _ if self.socket_readiness(socket) & POLLOUT == 0 => return self.await_room(id, flags),
            _ if total == 0 => return Ok(0),
            Peer::Remote(socket) => {
                self.tell(&Call::Send { socket, bytes: from.gather(sent, WRITE_BYTES_MAX) });
                WRITE_BYTES_MAX
            }
            Peer::Local(Some(other)) => {
                let room = self.socket(other).room();
                self.deliver(
                    other,
                    from.gather(sent, room),
                    with.filter(|it| !it.rights.is_empty()),
                );
                room
            }
            // TCP learns only from the reset of this segment that its peer is gone.
            Peer::Local(None) => {
                self.socket_mut(id).is_shut = true;
                self.changed(id);
                WRITE_BYTES_MAX
            }
        };
        let sent = total.min(sent + room as u64);
        if sent == total {
            return Ok(sent);
        } else if !self.may_block(id, flags)
            && (self.space.is_go || self.socket_readiness(self.socket(id)) & POLLOUT == 0)
        {
            // Others take a short write for a full buffer, and would wait for an edge in vain.
            return Ok(sent);
        }
        self.threads.call().progress = sent;
        self.threads.delay(self.clock.now + PIECE_NS);
        Err(Stop::Blocked)
    }

    fn send_datagram(
        &mut self,
        id: DescriptionId,
        from: Buffers,
        flags: u64,
        message: Message,
    ) -> Outcome {
        let (socket, total) = (self.socket(id), from.length());
        let receiver = match (&message.name, &socket.peer, &socket.remote) {
            _ if total > BUFFER_BYTES as u64 => return Err(EMSGSIZE.into()),
            _ if socket.family == AF_NETLINK => {
                let answer = self.answer_netlink(&from.gather(0, usize::MAX))?;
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
        self.deliver(receiver, from.gather(0, usize::MAX), Some(message));
        Ok(total)
    }

    fn send_udp(&mut self, id: DescriptionId, content: Buffers, to: Address) -> Outcome {
        if content.length() > UDP_BYTES_MAX {
            return Err(EMSGSIZE.into());
        } else if to.ip >> 28 >= 0xe {
            return self.refuse("send a multicast or a broadcast", ENETUNREACH);
        }
        let (from, bytes) =
            (self.bind_implicitly(id, self.source_for(to.ip))?, content.gather(0, usize::MAX));
        if !self.is_own(to.ip) || to == crate::protocol::NAME_SERVER {
            self.tell(&Call::Datagram { from, to, bytes });
        } else if !self.deliver_datagram(from, to, bytes) && self.socket(id).is_connected {
            self.socket_mut(id).error = Some(ECONNREFUSED);
            self.changed(id);
        }
        Ok(content.length())
    }

    /// Returns whether a socket was there to take a UDP datagram, or to drop it for lack of room.
    pub fn deliver_datagram(&mut self, from: Address, to: Address, bytes: Vec<u8>) -> bool {
        let name = Name::Ip(from);
        let takes = |it: &Socket| {
            it.kind == SOCK_DGRAM && it.covers(to) && (!it.is_connected || it.remote == name)
        };
        let found = self.select_sockets(takes).pop();
        if let Some(id) = found.filter(|id| self.socket(*id).room() > 0) {
            self.deliver(
                id,
                bytes,
                Some(Message { name, destination: Some(to.ip), ..Message::default() }),
            );
        }
        found.is_some()
    }

    fn deliver(&mut self, id: DescriptionId, bytes: Vec<u8>, message: Option<Message>) {
        message
            .iter()
            .flat_map(|it| &it.rights)
            .for_each(|it| self.descriptions[*it].references += 1);
        let socket = self.socket_mut(id);
        let start = socket.read + socket.input.len() as u64;
        socket
            .messages
            .extend(message.map(|it| Message { span: start..start + bytes.len() as u64, ..it }));
        socket.input.extend(bytes);
        self.changed(id);
    }
}
