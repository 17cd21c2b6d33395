//! Routes reads and writes to the part that implements the description, and receives socket
//! messages, which may carry descriptors.

use alloc::vec::Vec;

use crate::Kernel;
use crate::abi::*;
use crate::buffers::Buffers;
use crate::machine::user;
use crate::outcome::{DescriptionId, Outcome, Stop, or_progress, refuse};
use crate::parts::descriptors::{Device, Object};
use crate::parts::sockets::{MSG_WAITFORONE, Message, ReceiveHeader};
use crate::protocol::Call;

impl Kernel {
    /// Serves all forms of `read`. Without an `offset`, a file's own is used and advanced.
    pub fn read(&mut self, descriptor: u64, to: Buffers, offset: Option<u64>) -> Outcome {
        let id = self.hold(descriptor)?;
        if !self.descriptions[id].is_readable() {
            return Err(EBADF.into());
        }
        let attempt = match &mut self.descriptions[id].object {
            Object::File => return self.file_calls().read(id, to, offset),
            Object::Node(_) => Err(EISDIR.into()),
            Object::Device(Device::Null | Device::Output(_)) => Ok(0),
            Object::Device(device) => {
                for slice in to.slices() {
                    match device {
                        Device::Random => self.entropy.stream.fill(slice),
                        // These are `/dev/zero` and `/dev/full`.
                        _ => slice.fill(0),
                    }
                }
                Ok(to.length())
            }
            _ if offset.is_some() => Err(ESPIPE.into()),
            Object::Socket => {
                let (count, message) = self.receive(id, to, 0)?;
                self.release_all(message.rights);
                return Ok(count);
            }
            Object::Pipe(inode) => {
                self.pipes.get_mut(*inode).read(&mut self.pollers, &mut self.scheduler, to)
            }
            &mut Object::Signals { set, .. } => self.signal_calls().read_signalfd(set, to),
            Object::Epoll => Err(EINVAL.into()),
            // The remaining kinds return records of at least 8 bytes.
            _ if to.length() < 8 => Err(EINVAL.into()),
            Object::Counter(counter) => counter.read(to),
            Object::Timer => self.timers.read_timerfd(id, to),
            Object::Watches(_) => Err(EAGAIN.into()),
        };
        self.descriptions.or_await_change(id, attempt)
    }

    /// Serves all forms of `write`. Without an `offset`, a file's own is used and advanced.
    pub fn write(&mut self, descriptor: u64, from: Buffers, offset: Option<u64>) -> Outcome {
        let id = self.hold(descriptor)?;
        if !self.descriptions[id].is_writable() {
            return Err(EBADF.into());
        }
        match &mut self.descriptions[id].object {
            Object::File => self.file_calls().write(id, from, offset),
            Object::Device(Device::Null | Device::Zero | Device::Random) => Ok(from.length()),
            Object::Device(Device::Full) => Err(ENOSPC.into()),
            _ if offset.is_some() => Err(ESPIPE.into()),
            &mut Object::Device(Device::Output(stream)) => {
                let bytes = from.to_vec();
                self.tell(&Call::Print { stream, bytes });
                Ok(from.length())
            }
            Object::Socket => self.socket_calls().send(id, from, 0, None),
            Object::Pipe(inode) => {
                let pipe = self.pipes.get_mut(*inode);
                let attempt = pipe.write(&mut self.pollers, &mut self.scheduler, from);
                let outcome = self.settle(self.descriptions.or_await_change(id, attempt));
                or_progress(outcome, self.scheduler.call().progress)
            }
            Object::Counter(counter) => {
                let count = counter.write(from)?;
                self.pollers.changed(&mut self.scheduler, id, counter.readiness());
                Ok(count)
            }
            // Directories, timerfds, signalfds, and inotify and epoll instances take no writes.
            _ => Err(EINVAL.into()),
        }
    }

    /// Serves `sendfile` by reading into a temporary mapping, and writing from there. Either step
    /// may block, so the call keeps the mapping across retries. `offset_at` is the address of the
    /// offset, or 0 to use the file's own.
    pub fn sendfile(&mut self, to: u64, from: u64, offset_at: u64, count: u64) -> Outcome {
        /// The most that one call sends. A caller must expect a short count anyway.
        const BYTES_MAX: u64 = 64 << 10;
        let source = self.find(from)?;
        let file_offset = self.files.get(source)?.offset;
        let offset = user::read_optional(offset_at).unwrap_or(file_offset);
        if self.scheduler.call().staging_buffer == 0 {
            self.scheduler.call().staging_buffer =
                self.mmap([0, BYTES_MAX, PROT_RW, MAP_PRIVATE | MAP_ANONYMOUS, 0, 0])?;
        }
        let buffer = self.scheduler.call().staging_buffer;
        let room = Buffers::One(buffer, count.min(BYTES_MAX));
        let staged = match self.scheduler.call().staged_bytes {
            0 => self.file_calls().read(source, room, Some(offset)),
            length => Ok(length),
        };
        let attempt = staged.and_then(|length| {
            self.scheduler.call().staged_bytes = length;
            self.write(to, Buffers::One(buffer, length), None)
        });
        let outcome = self.settle(attempt);
        match outcome {
            Err(Stop::Blocked) => return outcome,
            Ok(sent) if offset_at == 0 => self.files.set_offset(source, offset + sent),
            Ok(sent) => user::write(offset_at, offset + sent),
            Err(_) => {}
        }
        self.munmap(buffer, BYTES_MAX).and(outcome)
    }

    /// Receives from a socket. Returns the number of bytes and their metadata. The caller must
    /// install or release the descriptions in `Message::rights`.
    fn receive(&mut self, id: DescriptionId, to: Buffers, flags: u64) -> Outcome<(u64, Message)> {
        let mut message = Message::default();
        let attempt = self.socket_calls().receive(id, to, flags, &mut message);
        Ok((self.settle(attempt)?, message))
    }

    pub fn recvfrom(&mut self, [descriptor, to, room, flags, name, length]: [u64; 6]) -> Outcome {
        let id = self.socket_calls().hold_socket(descriptor)?;
        let (count, message) = self.receive(id, Buffers::One(to, room), flags)?;
        self.socket_calls().write_sender(id, &message, name, length);
        self.release_all(message.rights);
        Ok(count)
    }

    pub fn recvmsg(&mut self, descriptor: u64, header: u64, flags: u64) -> Outcome {
        let mut header = ReceiveHeader::read(header, flags);
        let id = self.socket_calls().hold_socket(descriptor)?;
        let (count, mut message) = self.receive(id, header.buffers, flags)?;
        self.release_all(header.truncate_rights(&mut message));
        let mut descriptors = Vec::new();
        for right in &message.rights {
            // As on Linux, a description for which the table has no room is dropped.
            if let Ok(descriptor) = self.install(*right, 0, header.open_flags()) {
                descriptors.push(descriptor as u32);
            }
        }
        self.socket_calls().write_header(id, &header, &message, descriptors);
        Ok(count)
    }

    /// Serves `recvmmsg` and `sendmmsg`. They may transfer fewer messages than requested, and here
    /// they transfer only the first.
    pub fn transfer_first_message(
        &mut self,
        number: u64,
        [descriptor, array, count, flags, ..]: [u64; 6],
    ) -> Outcome {
        let id = self.socket_calls().hold_socket(descriptor)?;
        let moved = match count as u32 {
            0 => return Ok(0),
            _ if number == sys::SENDMMSG => {
                let attempt = self.socket_calls().sendmsg(descriptor, array, flags);
                self.settle(attempt)?
            }
            2.. if flags & MSG_WAITFORONE == 0 && self.descriptions[id].may_block(flags) => {
                return refuse("wait for several messages in `recvmmsg`", ENOSYS);
            }
            _ => self.recvmsg(descriptor, array, flags)?,
        };
        // `msg_len` follows the 56 bytes of the `msghdr`.
        user::write(array + 56, moved as u32);
        Ok(1)
    }
}
