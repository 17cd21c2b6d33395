//! File descriptors, the open file descriptions to which they refer, and the calls that work on
//! any kind.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;

use super::files::{LockKind, OpenFile};
use super::paths::Directory;
use super::poll::Interest;
use super::sockets::Stream;
use crate::abi::{EAGAIN, EBADF, EINVAL, EISDIR, EMFILE, ENOTTY, ESPIPE, O_APPEND, O_NONBLOCK};
use crate::machine::user;
use crate::protocol::Call;
use crate::scheduler::Channel;
use crate::{Kernel, Outcome};

pub const DESCRIPTORS_MAX: usize = 1 << 16;

pub const MSG_PEEK: u64 = 2;
const MSG_DONTWAIT: u64 = 0x40;

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct DescriptionId(usize);

pub enum Object {
    /// Standard output or standard error, by number.
    Output(u32),
    Null,
    Random,
    File(OpenFile),
    Directory(Directory),
    /// A socket, or an end of a pipe.
    Stream(Stream),
    /// An eventfd.
    Counter(u64),
    /// An epoll instance, with the descriptions and descriptors that may be ready.
    Epoll(VecDeque<(DescriptionId, u32)>),
}

pub struct Description {
    pub object: Object,
    /// The status flags of `open`.
    pub flags: u64,
    /// The epoll instances that watch it.
    pub interests: Vec<Interest>,
    /// The descriptors that refer to it.
    references: u32,
}

#[derive(Default)]
pub struct Descriptors {
    table: Vec<Option<DescriptionId>>,
    pub descriptions: Vec<Option<Description>>,
}

/// The first free slot from `least` on.
fn free_slot<T>(slots: &mut Vec<Option<T>>, least: usize) -> usize {
    let free = (least..).find(|at| slots.get(*at).is_none_or(Option::is_none));
    let free = free.expect("the slots end");
    slots.resize_with(slots.len().max(free + 1), || None);
    free
}

impl Descriptors {
    pub fn find(&self, descriptor: u64) -> Outcome<DescriptionId> {
        Ok(self.table.get(descriptor as u32 as usize).copied().flatten().ok_or(EBADF)?)
    }

    pub fn get(&mut self, id: DescriptionId) -> &mut Description {
        self.descriptions[id.0].as_mut().expect("it is open")
    }

    pub fn object(&mut self, descriptor: u64) -> Outcome<&mut Object> {
        Ok(&mut self.get(self.find(descriptor)?).object)
    }

    /// Adds a description to which no descriptor refers yet.
    pub fn add(&mut self, object: Object, flags: u64) -> DescriptionId {
        let slot = free_slot(&mut self.descriptions, 0);
        self.descriptions[slot] =
            Some(Description { object, flags, interests: Vec::new(), references: 0 });
        DescriptionId(slot)
    }

    /// Gives a description the lowest free descriptor from `least` on.
    pub fn install(&mut self, id: DescriptionId, least: u64) -> Outcome {
        if least as usize >= DESCRIPTORS_MAX {
            return Err(EMFILE.into());
        }
        let descriptor = free_slot(&mut self.table, least as usize);
        self.table[descriptor] = Some(id);
        self.get(id).references += 1;
        Ok(descriptor as u64)
    }

    pub fn open(&mut self, object: Object, flags: u64) -> Outcome {
        let id = self.add(object, flags);
        self.install(id, 0)
    }
}

/// The program's buffers for a read or a write.
#[derive(Clone, Copy)]
pub enum Buffers {
    /// An address and a length.
    One(u64, u64),
    /// The address of an array of `iovec`, and its length.
    Many(u64, u64),
}

impl Buffers {
    /// Those of a `msghdr`.
    pub fn of_message(header: u64) -> Buffers {
        Buffers::Many(user::read(header + 16), user::read(header + 24))
    }

    /// The same, for a message that will have no sender, no control data and no flags.
    pub fn of_received_message(header: u64) -> Buffers {
        user::write(header + 8, 0_u32);
        user::write(header + 40, [0_u32; 3]);
        Buffers::of_message(header)
    }

    pub fn slices<'a>(self) -> impl Iterator<Item = &'a mut [u8]> {
        let count = if let Buffers::Many(_, count) = self { count } else { 1 };
        (0..count).map(move |index| match self {
            Buffers::One(address, length) => user::bytes(address, length),
            Buffers::Many(array, _) => {
                let [address, length] = user::read(array + 16 * index);
                user::bytes(address, length)
            }
        })
    }

    pub fn length(self) -> u64 {
        self.slices().map(|it| it.len() as u64).sum()
    }

    /// Their content, up to `limit` bytes.
    pub fn gather(self, limit: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        for slice in self.slices() {
            bytes.extend_from_slice(&slice[..slice.len().min(limit - bytes.len())]);
        }
        bytes
    }

    /// Fills them from the front, and returns how many bytes that took.
    pub fn scatter(self, mut bytes: &[u8]) -> u64 {
        let offered = bytes.len();
        for slice in self.slices() {
            let count = slice.len().min(bytes.len());
            slice[..count].copy_from_slice(&bytes[..count]);
            bytes = &bytes[count..];
        }
        (offered - bytes.len()) as u64
    }
}

impl Kernel {
    pub fn open_standard_streams(&mut self) {
        for object in [Object::Null, Object::Output(1), Object::Output(2)] {
            assert!(self.descriptors.open(object, 2).is_ok(), "the table is empty");
        }
    }

    /// Waits for a description to change, unless it or the call is non-blocking.
    pub fn await_change<T>(&mut self, id: DescriptionId, message_flags: u64) -> Outcome<T> {
        if self.descriptors.get(id).flags & O_NONBLOCK != 0 || message_flags & MSG_DONTWAIT != 0 {
            return Err(EAGAIN.into());
        }
        self.block(Channel::Description(id))
    }

    pub fn read(
        &mut self,
        descriptor: u64,
        to: Buffers,
        offset: Option<u64>,
        flags: u64,
    ) -> Outcome {
        let id = self.descriptors.find(descriptor)?;
        match &mut self.descriptors.get(id).object {
            Object::File(_) => self.read_file(descriptor, to, offset),
            Object::Directory(_) => Err(EISDIR.into()),
            Object::Null | Object::Output(_) => Ok(0),
            Object::Random => {
                to.slices().for_each(|slice| self.random.entropy.fill(slice));
                Ok(to.length())
            }
            _ if offset.is_some() => Err(ESPIPE.into()),
            Object::Stream(_) => self.receive(id, to, flags),
            Object::Counter(0) => self.await_change(id, 0),
            Object::Counter(count) => Ok(to.scatter(&core::mem::take(count).to_le_bytes())),
            Object::Epoll(_) => Err(EINVAL.into()),
        }
    }

    pub fn write(
        &mut self,
        descriptor: u64,
        from: Buffers,
        offset: Option<u64>,
        flags: u64,
    ) -> Outcome {
        let id = self.descriptors.find(descriptor)?;
        match &mut self.descriptors.get(id).object {
            Object::File(_) => self.write_file(descriptor, from, offset),
            Object::Directory(_) => Err(EBADF.into()),
            Object::Null | Object::Random => Ok(from.length()),
            _ if offset.is_some() => Err(ESPIPE.into()),
            Object::Output(stream) => {
                let call = Call::Print { stream: *stream, bytes: from.gather(usize::MAX) };
                self.tell(&call);
                Ok(from.length())
            }
            Object::Stream(_) => self.send(id, from, flags),
            Object::Counter(count) => {
                let added = from.gather(8).try_into().map_err(|_| EINVAL)?;
                *count = count.saturating_add(u64::from_le_bytes(added));
                self.changed(id);
                Ok(8)
            }
            Object::Epoll(_) => Err(EINVAL.into()),
        }
    }

    pub fn eventfd(&mut self, count: u64, flags: u64) -> Outcome {
        if flags & 1 != 0 {
            self.unsupported("make an eventfd that is a semaphore".into());
        }
        self.descriptors.open(Object::Counter((count as u32).into()), flags & O_NONBLOCK | 2)
    }

    pub fn close(&mut self, descriptor: u64) -> Outcome {
        let id = self.descriptors.find(descriptor)?;
        self.descriptors.table[descriptor as u32 as usize] = None;
        self.descriptors.get(id).references -= 1;
        if self.descriptors.get(id).references == 0 {
            self.release(id);
        }
        Ok(0)
    }

    /// Ends a description to which nothing refers.
    pub fn release(&mut self, id: DescriptionId) {
        self.forget_interests(id);
        match self.descriptors.descriptions[id.0].take().expect("it is open").object {
            Object::File(file) => self.close_file(&file),
            Object::Stream(stream) => self.close_stream(stream),
            _ => {}
        }
    }

    pub fn duplicate(&mut self, descriptor: u64, least: u64) -> Outcome {
        self.descriptors.install(self.descriptors.find(descriptor)?, (least as u32).into())
    }

    pub fn duplicate_to(&mut self, descriptor: u64, new: u64) -> Outcome {
        self.descriptors.find(descriptor)?;
        if descriptor as u32 == new as u32 {
            return Ok(new);
        }
        // It need not be open.
        let _ = self.close(new);
        self.duplicate(descriptor, new)
    }

    pub fn fcntl(&mut self, descriptor: u64, command: u64, argument: u64) -> Outcome {
        const SETTABLE: u64 = O_APPEND | O_NONBLOCK;
        let id = self.descriptors.find(descriptor)?;
        let flags = &mut self.descriptors.get(id).flags;
        match command as u32 {
            // F_DUPFD, F_DUPFD_CLOEXEC
            0 | 1030 => self.duplicate(descriptor, argument),
            // F_GETFD, F_SETFD, F_SETLK, F_SETLKW, F_SETPIPE_SZ: there is no other process.
            1 | 2 | 6 | 7 | 1031 => Ok(0),
            // F_GETFL
            3 => Ok(*flags),
            // F_SETFL
            4 => super::done(*flags = *flags & !SETTABLE | argument & SETTABLE),
            // F_GETLK, F_OFD_GETLK: etcd asks only to see that they exist.
            5 | 36 => super::done(user::write(argument, 2_u16)),
            // F_OFD_SETLK, F_OFD_SETLKW
            command @ (37 | 38) => {
                let is_exclusive = [Some(false), Some(true), None];
                let wanted =
                    is_exclusive.get(user::read::<u16>(argument) as usize).ok_or(EINVAL)?;
                self.lock(descriptor, LockKind::OpenFileDescription, *wanted, command == 38)
            }
            other => self.unsupported(format!("serve fcntl command {other}")),
        }
    }

    pub fn ioctl(&mut self, descriptor: u64, request: u64, argument: u64) -> Outcome {
        const FIONREAD: u32 = 0x541b;
        const FIONBIO: u32 = 0x5421;
        let description = self.descriptors.get(self.descriptors.find(descriptor)?);
        match (request as u32, &description.object) {
            (FIONREAD, Object::Stream(stream)) => user::write(argument, stream.input.len() as u32),
            (FIONBIO, _) if user::read::<u32>(argument) == 0 => description.flags &= !O_NONBLOCK,
            (FIONBIO, _) => description.flags |= O_NONBLOCK,
            _ => return Err(ENOTTY.into()),
        }
        Ok(0)
    }
}
