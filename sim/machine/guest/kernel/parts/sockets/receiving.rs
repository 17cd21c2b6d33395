//! Receives bytes, datagrams and descriptors.

use alloc::vec::Vec;

use super::addresses::{AF_NETLINK, AF_UNIX, Name, is_loopback};
use super::options::{SOL_IP, SOL_SOCKET};
use super::{MSG_OOB, Message, Peer, SCM_RIGHTS, SOCK_DGRAM, SOCK_STREAM, SocketCalls};
use crate::abi::*;
use crate::buffers::Buffers;
use crate::machine::user;
use crate::names::ip::IP_PKTINFO;
use crate::outcome::{DescriptionId, Outcome, or_progress};
use crate::protocol::Call;

const MSG_PEEK: u64 = 2;
const MSG_CTRUNC: u64 = 8;
const MSG_TRUNC: u64 = 0x20;
const MSG_WAITALL: u64 = 0x100;
const MSG_ERRQUEUE: u64 = 0x2000;
pub const MSG_WAITFORONE: u64 = 0x1_0000;
const MSG_CMSG_CLOEXEC: u64 = 0x4000_0000;

/// Reads are reported to the world in steps of this size. A TCP window is several times as large.
const CONSUME_BYTES: u64 = 16 << 10;

/// The size of a `cmsghdr`: a length of 64 bits, a level and a type.
pub(super) const CMSG_HEAD_BYTES: u64 = 16;

/// The `struct msghdr` of `recvmsg`.
pub struct ReceiveHeader {
    /// The address of the structure itself.
    address: u64,
    /// The address of the buffer for the sender's name.
    name: u64,
    pub buffers: Buffers,
    /// The buffer for control messages, and its size.
    control: u64,
    control_room: u64,
    /// The value for `msg_flags`.
    flags: u64,
}

impl ReceiveHeader {
    pub fn read(address: u64, flags: u64) -> ReceiveHeader {
        let [name, _, array, length, control, control_room] = user::read(address);
        let buffers = Buffers::Many(array, length);
        let flags = flags & MSG_CMSG_CLOEXEC;
        ReceiveHeader { address, name, buffers, control, control_room, flags }
    }

    /// Removes the descriptions from a message that do not fit into the control buffer, and returns
    /// them. The buffer has a header, and 4 bytes for each descriptor.
    pub fn truncate_rights(&mut self, message: &mut Message) -> Vec<DescriptionId> {
        let fitting = self.control_room.saturating_sub(CMSG_HEAD_BYTES) as usize / 4;
        if message.rights.len() <= fitting {
            return Vec::new();
        }
        self.flags |= MSG_CTRUNC;
        message.rights.split_off(fitting)
    }

    /// The flags of `open` for the descriptors that arrive.
    pub fn open_flags(&self) -> u64 {
        if self.flags & MSG_CMSG_CLOEXEC != 0 { O_CLOEXEC } else { 0 }
    }
}

impl SocketCalls<'_> {
    /// Receives into the buffers, and returns the number of bytes. Their metadata goes into
    /// `report`, and the caller then owns its `rights`.
    pub fn receive(
        &mut self,
        id: DescriptionId,
        to: Buffers,
        flags: u64,
        report: &mut Message,
    ) -> Outcome {
        if flags & (MSG_OOB | MSG_ERRQUEUE) != 0 {
            // There is never any urgent data, and the error queue is always empty.
            return Err(if flags & MSG_OOB != 0 { EINVAL } else { EAGAIN }.into());
        }
        let is_stream = self.socket(id).kind == SOCK_STREAM;
        let wants_all = is_stream && flags & (MSG_WAITALL | MSG_PEEK) == MSG_WAITALL;
        // With MSG_WAITALL, a retry continues where the last attempt stopped.
        let mut moved = if wants_all { self.scheduler.call().progress } else { 0 };
        while self.socket(id).has_input() {
            let socket = self.socket_mut(id);
            let length = socket.unread();
            let count = to.scatter(moved, &socket.input.make_contiguous()[..length]);
            // The bytes belong to the first message only if no plain bytes come before it.
            let mut message =
                socket.messages.front().filter(|next| next.span.start <= socket.read).cloned();
            if flags & MSG_PEEK == 0 {
                if message.is_some() {
                    socket.messages.pop_front();
                }
                // The part of a datagram that does not fit is lost.
                self.consume(id, if is_stream { count as usize } else { length });
            } else if let Some(message) = &mut message {
                // After a peek, the descriptors still belong to the queued message.
                message.rights.clear();
            }
            // With MSG_TRUNC, a datagram counts with its full length, even if it did not fit.
            moved += if flags & MSG_TRUNC != 0 && !is_stream { length as u64 } else { count };
            // A call reports at most one message, so a message ends it even with MSG_WAITALL.
            if let Some(message) = message {
                *report = message;
            } else if wants_all && moved < to.length() {
                self.scheduler.call().progress = moved;
                continue;
            }
            return Ok(moved);
        }
        let socket = self.socket_mut(id);
        // After a partial read, an error stays pending for the next call.
        let error = if moved == 0 { socket.error.take() } else { None };
        let outcome = match error {
            Some(errno) => Err(errno.into()),
            None if socket.is_ended || (is_stream && to.length() == 0) => Ok(moved),
            None if socket.kind != SOCK_DGRAM
                && matches!(socket.peer, Peer::None | Peer::Listener(_)) =>
            {
                Err(ENOTCONN.into())
            }
            None => self.await_input(id, flags),
        };
        or_progress(outcome, moved)
    }

    /// Removes bytes that were read from the buffer, and wakes the senders that wait for room.
    fn consume(&mut self, id: DescriptionId, count: usize) {
        let socket = self.socket_mut(id);
        // The caller may have removed a message already, which has freed that message's overhead.
        let was_full = socket.room() <= super::MESSAGE_OVERHEAD_BYTES;
        socket.input.drain(..count);
        socket.read += count as u64;
        match socket.peer {
            Peer::Remote(number) if socket.read - socket.consumed >= CONSUME_BYTES => {
                let count = socket.read - socket.consumed;
                socket.consumed = socket.read;
                self.tell(&Call::Consume { socket: number, count });
            }
            // A sender of datagrams need not be connected, so any Unix socket may be waiting.
            _ if was_full && socket.kind == SOCK_DGRAM => {
                for sender in self.sockets.all.select(|other| other.family == AF_UNIX) {
                    self.changed(sender);
                }
            }
            Peer::Local(Some(other)) if was_full => self.changed(other),
            _ => {}
        }
    }

    /// Writes the address of a message's sender, as `Name::write` does. A sender without a name has
    /// the length 0, except on a netlink socket, where the sender is the kernel.
    pub fn write_sender(&self, id: DescriptionId, message: &Message, to: u64, length: u64) {
        match (&message.name, self.socket(id).family) {
            (Name::None, family) if family != AF_NETLINK => user::write_optional(length, 0_u32),
            (name, family) => name.write(family, to, length),
        }
    }

    /// Fills in the `msghdr` for a received message, whose rights were installed as `descriptors`.
    pub fn write_header(
        &self,
        id: DescriptionId,
        header: &ReceiveHeader,
        message: &Message,
        descriptors: Vec<u32>,
    ) {
        let ReceiveHeader { address, name, buffers, control, control_room: room, flags } = *header;
        // `msg_namelen` is at offset 8.
        self.write_sender(id, message, name, address + 8);
        let is_truncated = self.socket(id).kind != SOCK_STREAM
            && message.span.end - message.span.start > buffers.length();
        // The control message with an `in_pktinfo` has 28 bytes.
        let (level_and_type, words) = match message.destination {
            Some(ip) if room >= 28 && self.socket(id).options.wants_packet_info() => (
                [SOL_IP, IP_PKTINFO],
                // An `in_pktinfo`: the index of the interface, and the local address twice.
                alloc::vec![if is_loopback(ip) { 1 } else { 2 }, ip.to_be(), ip.to_be()],
            ),
            _ => ([SOL_SOCKET, SCM_RIGHTS], descriptors),
        };
        let used = if words.is_empty() { 0 } else { CMSG_HEAD_BYTES + 4 * words.len() as u64 };
        if used > 0 {
            // The 0 is the upper half of the length in the `cmsghdr`.
            user::write_array(control, &[&[used as u32, 0][..], &level_and_type, &words].concat());
        }
        // `msg_controllen` is at offset 40, and `msg_flags` at 48.
        user::write(address + 40, room.min(used.next_multiple_of(8)));
        let flags = if is_truncated { flags | MSG_TRUNC } else { flags };
        user::write(address + 48, flags as u32);
    }
}
