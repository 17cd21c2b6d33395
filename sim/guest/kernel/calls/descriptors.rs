//! File descriptors, the open file descriptions to which they refer, and the calls that work on
//! any kind.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::files::OpenFile;
use super::locks::Owner;
use super::paths::Node;
use super::poll::Interest;
use super::process::RLIMIT_NOFILE;
use super::sockets::Socket;
use super::timers::TimerId;
use crate::abi::*;
use crate::machine::user;
use crate::protocol::Call;
use crate::scheduler::Channel;
use crate::{Kernel, Outcome, Stop};

pub const MSG_DONTWAIT: u64 = 0x40;

/// An index into `Kernel::descriptions`.
pub type DescriptionId = usize;

#[derive(Clone, Copy)]
pub enum Device {
    /// Standard output, standard error or `/dev/claims`, by number.
    Output(u32),
    Null,
    Zero,
    Full,
    Random,
}

pub enum Object {
    Device(Device),
    File(OpenFile),
    /// A directory, or anything that was opened with `O_PATH`.
    Node(Node),
    Socket(Socket),
    /// An end of the pipe with this index.
    Pipe(usize),
    /// An eventfd.
    Counter {
        count: u64,
        is_semaphore: bool,
    },
    /// A timerfd, with its unread expirations.
    Timer(u64),
    /// A signalfd.
    Signals {
        process: usize,
        set: u64,
    },
    /// An inotify instance, with the inodes that it watches. They never change.
    Watches(Vec<u64>),
    /// An epoll instance, with the descriptions and descriptors that may be ready.
    Epoll(VecDeque<(DescriptionId, u32)>),
}

pub struct Description {
    pub object: Object,
    /// The status flags of `open`.
    pub flags: u64,
    /// The epoll instances that watch it.
    pub interests: Vec<Interest>,
    /// The descriptors, calls and messages that refer to it.
    pub references: u32,
}

impl Description {
    pub const fn is_readable(&self) -> bool {
        self.flags & (O_WRONLY | O_PATH) == 0
    }

    pub const fn is_writable(&self) -> bool {
        self.flags & O_ACCMODE != O_RDONLY
    }
}

#[derive(Clone, Copy)]
pub struct Descriptor {
    pub id: DescriptionId,
    pub closes_on_exec: bool,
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

    fn slices_from<'a>(self, mut skipped: u64) -> impl Iterator<Item = &'a mut [u8]> {
        self.slices().map(move |slice| {
            let count = skipped.min(slice.len() as u64);
            skipped -= count;
            &mut slice[count as usize..]
        })
    }

    /// Their content from an offset on, up to `limit` bytes.
    pub fn gather(self, offset: u64, limit: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        for slice in self.slices_from(offset) {
            bytes.extend_from_slice(&slice[..slice.len().min(limit - bytes.len())]);
        }
        bytes
    }

    /// Fills them from an offset on, and returns how many bytes that took.
    pub fn scatter(self, offset: u64, mut bytes: &[u8]) -> u64 {
        let offered = bytes.len();
        for slice in self.slices_from(offset) {
            let count = slice.len().min(bytes.len());
            slice[..count].copy_from_slice(&bytes[..count]);
            bytes = &bytes[count..];
        }
        (offered - bytes.len()) as u64
    }
}

impl Kernel {
    pub fn find(&self, descriptor: u64) -> Outcome<DescriptionId> {
        Ok(self.process.descriptors.get(descriptor as u32 as usize).ok_or(EBADF)?.id)
    }

    /// The same for a call that may wait. It keeps the description until it returns.
    pub fn hold(&mut self, descriptor: u64) -> Outcome<DescriptionId> {
        if let Some(id) = self.threads.call().held {
            return Ok(id);
        }
        let id = self.find(descriptor)?;
        self.descriptions[id].references += 1;
        Ok(*self.threads.call().held.insert(id))
    }

    pub fn object(&mut self, descriptor: u64) -> Outcome<&mut Object> {
        let id = self.find(descriptor)?;
        Ok(&mut self.descriptions[id].object)
    }

    /// Adds a description with the flags of `open`. The caller owns its one reference.
    pub fn describe(&mut self, object: Object, flags: u64) -> DescriptionId {
        let flags = flags & (O_ACCMODE | O_APPEND | O_NONBLOCK | O_DSYNC | O_PATH);
        self.descriptions.add(Description { object, flags, interests: Vec::new(), references: 1 })
    }

    /// Hands a reference over to the lowest free descriptor from `least` on.
    pub fn install(&mut self, id: DescriptionId, least: u32, flags: u64) -> Outcome {
        let free = self.process.descriptors.free(least as usize);
        if free as u64 >= self.process.settings.limits[RLIMIT_NOFILE][0] {
            self.release(id);
            return Err(EMFILE.into());
        }
        let closes_on_exec = flags & O_CLOEXEC != 0;
        self.process.descriptors.insert(free, Descriptor { id, closes_on_exec });
        Ok(free as u64)
    }

    /// The same for two, whose descriptors it writes to this address.
    pub fn install_pair(&mut self, ids: [DescriptionId; 2], flags: u64, to: u64) -> Outcome {
        match ids.map(|id| self.install(id, 0, flags)) {
            [Ok(one), Ok(other)] => super::done(user::write(to, [one as u32, other as u32])),
            [one, _] => self.close(one?).and(Err(EMFILE.into())),
        }
    }

    pub fn open_object(&mut self, object: Object, flags: u64) -> Outcome {
        let id = self.describe(object, flags);
        self.install(id, 0, flags)
    }

    pub fn open_standard_streams(&mut self) {
        for device in [Device::Null, Device::Output(1), Device::Output(2)] {
            assert!(self.open_object(Object::Device(device), O_RDWR).is_ok(), "the table is empty");
        }
    }

    pub fn may_block(&self, id: DescriptionId, message_flags: u64) -> bool {
        self.descriptions[id].flags & O_NONBLOCK == 0 && message_flags & MSG_DONTWAIT == 0
    }

    /// Waits for a description to change, unless it or the call is non-blocking.
    pub fn await_change<T>(
        &mut self,
        id: DescriptionId,
        message_flags: u64,
        timeout: Option<u64>,
    ) -> Outcome<T> {
        if !self.may_block(id, message_flags) {
            return Err(EAGAIN.into());
        }
        match self.wait_restartably(Channel::Description(id), timeout) {
            Err(Stop::Errno(ETIMEDOUT)) => Err(EAGAIN.into()),
            outcome => outcome,
        }
    }

    /// A call that has moved some bytes returns their number instead of an error.
    pub fn or_progress(&mut self, outcome: Outcome) -> Outcome {
        match (outcome, self.threads.call().progress) {
            (Err(Stop::Errno(_)), moved @ 1..) => Ok(moved),
            (outcome, _) => outcome,
        }
    }

    pub fn read(&mut self, descriptor: u64, to: Buffers, offset: Option<u64>) -> Outcome {
        let id = self.hold(descriptor)?;
        if !self.descriptions[id].is_readable() {
            return Err(EBADF.into());
        }
        match &mut self.descriptions[id].object {
            Object::File(_) => self.read_file(id, to, offset),
            Object::Node(_) => Err(EISDIR.into()),
            Object::Device(Device::Null | Device::Output(_)) => Ok(0),
            Object::Device(device) => {
                to.slices().for_each(|slice| match device {
                    Device::Random => self.random.entropy.fill(slice),
                    _ => slice.fill(0),
                });
                Ok(to.length())
            }
            _ if offset.is_some() => Err(ESPIPE.into()),
            Object::Socket(_) => self.receive(id, to, 0, None),
            &mut Object::Pipe(pipe) => self.read_pipe(id, pipe, to),
            &mut Object::Signals { set, .. } => self.read_signal(id, set, to),
            Object::Epoll(_) => Err(EINVAL.into()),
            _ if to.length() < 8 => Err(EINVAL.into()),
            Object::Counter { count: 0, .. } | Object::Timer(0) | Object::Watches(_) => {
                self.await_change(id, 0, None)
            }
            Object::Counter { count, is_semaphore: true } => {
                *count -= 1;
                Ok(to.scatter(0, &1_u64.to_le_bytes()))
            }
            Object::Counter { count, .. } | Object::Timer(count) => {
                Ok(to.scatter(0, &core::mem::take(count).to_le_bytes()))
            }
        }
    }

    pub fn write(&mut self, descriptor: u64, from: Buffers, offset: Option<u64>) -> Outcome {
        let id = self.hold(descriptor)?;
        if !self.descriptions[id].is_writable() {
            return Err(EBADF.into());
        }
        match &mut self.descriptions[id].object {
            Object::File(_) => self.write_file(id, from, offset),
            Object::Device(Device::Null | Device::Zero | Device::Random) => Ok(from.length()),
            Object::Device(Device::Full) => Err(ENOSPC.into()),
            _ if offset.is_some() => Err(ESPIPE.into()),
            &mut Object::Device(Device::Output(stream)) => {
                self.tell(&Call::Print { stream, bytes: from.gather(0, usize::MAX) });
                Ok(from.length())
            }
            Object::Socket(_) => self.send(id, from, 0, None),
            &mut Object::Pipe(pipe) => {
                let outcome = self.write_pipe(id, pipe, from);
                self.or_progress(outcome)
            }
            Object::Counter { count, .. } => {
                let added = from.gather(0, 8).try_into().map_err(|_| EINVAL)?;
                *count = count.saturating_add(u64::from_le_bytes(added));
                self.changed(id);
                Ok(8)
            }
            _ => Err(EINVAL.into()),
        }
    }

    pub fn eventfd(&mut self, count: u64, flags: u64) -> Outcome {
        let counter =
            Object::Counter { count: (count as u32).into(), is_semaphore: flags & 1 != 0 };
        self.open_object(counter, flags & !O_ACCMODE | O_RDWR)
    }

    pub fn close(&mut self, descriptor: u64) -> Outcome {
        self.find(descriptor)?;
        super::done(self.close_in(self.process.index, descriptor as u32 as usize))
    }

    fn close_in(&mut self, process: usize, descriptor: usize) {
        let id = self.process.all[process].descriptors.remove(descriptor).id;
        self.unlock_file(id, Owner::Process(self.process.all[process].id));
        self.release(id);
    }

    pub fn close_where(&mut self, process: usize, is_meant: fn(&Descriptor) -> bool) {
        let descriptors = self.process.all[process].descriptors.select(is_meant);
        descriptors.into_iter().for_each(|descriptor| self.close_in(process, descriptor));
    }

    pub fn close_range(&mut self, first: u32, last: u32, flags: u32) -> Outcome {
        const CLOSE_RANGE_CLOEXEC: u32 = 4;
        for descriptor in self.process.descriptors.select(|_| true) {
            match flags & CLOSE_RANGE_CLOEXEC {
                _ if !(first..=last).contains(&(descriptor as u32)) => {}
                0 => self.close_in(self.process.index, descriptor),
                _ => self.process.descriptors[descriptor].closes_on_exec = true,
            }
        }
        Ok(0)
    }

    /// Gives a reference up. The last one ends the description.
    pub fn release(&mut self, id: DescriptionId) {
        self.descriptions[id].references -= 1;
        if self.descriptions[id].references > 0 {
            return;
        }
        self.forget_interests(id);
        self.unlock_file(id, Owner::Flock(id));
        self.unlock_file(id, Owner::Description(id));
        match self.descriptions.remove(id).object {
            Object::File(file) => self.close_file(file),
            Object::Socket(socket) => self.close_socket(id, socket),
            Object::Pipe(pipe) => self.close_pipe(id, pipe),
            Object::Timer(_) => self.timers.retain(|it| it.id != TimerId::File(id)),
            _ => {}
        }
    }

    pub fn duplicate(&mut self, descriptor: u64, least: u64, flags: u64) -> Outcome {
        let id = self.find(descriptor)?;
        self.descriptions[id].references += 1;
        self.install(id, least as u32, flags)
    }

    pub fn duplicate_to(&mut self, descriptor: u64, new: u64, flags: u64) -> Outcome {
        self.find(descriptor)?;
        if descriptor as u32 == new as u32 {
            return Ok(new);
        }
        // It need not be open.
        let _ = self.close(new);
        self.duplicate(descriptor, new, flags).or(Err(EBADF.into()))
    }
}
