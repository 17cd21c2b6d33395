//! File descriptors, and the open file descriptions to which they refer. Files, sockets, pipes,
//! timers and epoll instances have their state in other parts.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

use super::scheduler::Pending;
use crate::abi::*;
use crate::buffers::Buffers;
use crate::outcome::{Channel, DescriptionId, Outcome, Stop, Wait};
use crate::protocol::{Entry, Status};
use crate::slots::Slots;

const MSG_DONTWAIT: u64 = 0x40;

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
    File,
    /// A directory, or anything that was opened with `O_PATH`.
    Node(Node),
    Socket,
    /// An end of the pipe with this inode.
    Pipe(u64),
    Counter(Counter),
    /// A timerfd.
    Timer,
    /// A signalfd.
    Signals {
        process: usize,
        set: u64,
    },
    /// An inotify instance, with the inodes that it watches. Only read-only files can be watched,
    /// so it never has events.
    Watches(Vec<u64>),
    Epoll,
}

pub struct Node {
    pub path: String,
    pub status: Status,
    /// The world's handle, if the node is on the disk and is no directory. A directory is known
    /// only by its path.
    pub handle: Option<u32>,
    /// A directory's entries, as they were when it was last read from its start.
    pub entries: Vec<Entry>,
    /// The index of the next entry to be read.
    pub position: u64,
}

impl Node {
    pub fn new(path: String, status: Status) -> Node {
        Node { path, status, handle: None, entries: Vec::new(), position: 0 }
    }
}

/// An eventfd.
pub struct Counter {
    count: u64,
    is_semaphore: bool,
}

impl Counter {
    /// Takes the arguments of `eventfd2`.
    pub fn new(count: u32, flags: u64) -> Counter {
        const EFD_SEMAPHORE: u64 = 1;
        Counter { count: count.into(), is_semaphore: flags & EFD_SEMAPHORE != 0 }
    }

    pub fn readiness(&self) -> u64 {
        if self.count > 0 { POLLIN | POLLOUT } else { POLLOUT }
    }

    /// Takes the count, or 1 of a semaphore. The buffers must have room for 8 bytes.
    pub fn read(&mut self, to: Buffers) -> Outcome {
        if self.count == 0 {
            return Err(EAGAIN.into());
        }
        let taken = if self.is_semaphore { 1 } else { self.count };
        self.count -= taken;
        Ok(to.scatter(0, &taken.to_le_bytes()))
    }

    /// Adds to the count. Where Linux would block to avoid an overflow, the count saturates.
    pub fn write(&mut self, from: Buffers) -> Outcome {
        let added = from.gather(0, 8).try_into().map_err(|_| EINVAL)?;
        self.count = self.count.saturating_add(u64::from_le_bytes(added));
        Ok(8)
    }
}

pub struct Description {
    pub object: Object,
    /// The status flags of `open`.
    flags: u64,
    /// The number of descriptors, pending calls, mappings and messages that refer to the
    /// description.
    references: u32,
}

impl Description {
    pub const fn is_readable(&self) -> bool {
        self.flags & (O_WRONLY | O_PATH) == 0
    }

    pub const fn is_writable(&self) -> bool {
        matches!(self.flags & O_ACCMODE, O_WRONLY | O_RDWR)
    }

    /// Whether it was opened with `O_PATH`, and so only names its file.
    pub const fn is_only_path(&self) -> bool {
        self.flags & O_PATH != 0
    }

    pub const fn may_block(&self, message_flags: u64) -> bool {
        self.flags & O_NONBLOCK == 0 && message_flags & MSG_DONTWAIT == 0
    }

    pub const fn flags(&self) -> u64 {
        self.flags
    }

    /// Replaces the status flags that are in `mask`.
    pub fn set_flags(&mut self, mask: u64, flags: u64) {
        self.flags = self.flags & !mask | flags & mask;
    }
}

/// The descriptions of all processes.
#[derive(Default)]
pub struct Descriptions(Slots<Description>);

impl Descriptions {
    /// Adds a description with the flags of `open`. The caller owns its one reference.
    pub fn add(&mut self, object: Object, flags: u64) -> DescriptionId {
        const OF_TRANSFERS: u64 = O_ACCMODE | O_APPEND | O_NONBLOCK | O_SYNC | O_LARGEFILE;
        let flags = flags & (OF_TRANSFERS | O_PATH | O_DIRECTORY | O_NOFOLLOW);
        self.0.add(Description { object, flags, references: 1 })
    }

    pub fn add_reference(&mut self, id: DescriptionId) {
        self.0[id].references += 1;
    }

    /// Drops a reference, and returns whether it was the last. The caller must then close the
    /// description.
    #[must_use]
    pub fn drop_reference(&mut self, id: DescriptionId) -> bool {
        self.0[id].references -= 1;
        self.0[id].references == 0
    }

    pub fn remove(&mut self, id: DescriptionId) -> Object {
        self.0.remove(id).object
    }

    /// Looks up a descriptor for a call that may block. The call holds a reference to the
    /// description until it returns, and its retries get the same description.
    pub fn hold(
        &mut self,
        call: &mut Pending,
        table: &Descriptors,
        descriptor: u64,
    ) -> Outcome<DescriptionId> {
        if let Some(id) = call.held {
            return Ok(id);
        }
        let id = table.find(descriptor)?;
        self.add_reference(id);
        call.held = Some(id);
        Ok(id)
    }

    pub fn objects(&self) -> impl Iterator<Item = (DescriptionId, &Object)> {
        self.0.iter().map(|(id, description)| (id, &description.object))
    }

    pub fn node_paths_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.0.values_mut().filter_map(|description| match &mut description.object {
            Object::Node(node) => Some(&mut node.path),
            _ => None,
        })
    }

    /// Waits for a description to change, unless it or the call is non-blocking.
    pub fn await_change<T>(
        &self,
        id: DescriptionId,
        message_flags: u64,
        timeout: Option<u64>,
    ) -> Outcome<T> {
        if !self[id].may_block(message_flags) {
            return Err(EAGAIN.into());
        }
        Err(Wait::restartable(Channel::Description(id), timeout)
            .timing_out_with(Err(EAGAIN))
            .into())
    }

    /// Turns EAGAIN into a wait, if the description is blocking.
    pub fn or_await_change(&self, id: DescriptionId, outcome: Outcome) -> Outcome {
        match outcome {
            Err(Stop::Errno(EAGAIN)) => self.await_change(id, 0, None),
            outcome => outcome,
        }
    }
}

impl Index<DescriptionId> for Descriptions {
    type Output = Description;

    fn index(&self, id: DescriptionId) -> &Description {
        &self.0[id]
    }
}

impl IndexMut<DescriptionId> for Descriptions {
    fn index_mut(&mut self, id: DescriptionId) -> &mut Description {
        &mut self.0[id]
    }
}

#[derive(Clone, Copy)]
pub struct Descriptor {
    pub id: DescriptionId,
    pub closes_on_exec: bool,
}

/// The descriptor table of one process. As in Linux, only the low 32 bits of a descriptor count.
#[derive(Clone, Default)]
pub struct Descriptors(Slots<Descriptor>);

impl Descriptors {
    pub fn find(&self, descriptor: u64) -> Outcome<DescriptionId> {
        Ok(self.0.get(descriptor as u32 as usize).ok_or(EBADF)?.id)
    }

    /// The entry of a descriptor, which must be open.
    pub fn get_mut(&mut self, descriptor: u64) -> &mut Descriptor {
        &mut self.0[descriptor as u32 as usize]
    }

    pub fn iter(&self) -> impl Iterator<Item = (u64, Descriptor)> {
        self.0.iter().map(|(number, descriptor)| (number as u64, *descriptor))
    }

    /// Uses the lowest free number from `least` on, if that is below the limit.
    pub fn add(&mut self, descriptor: Descriptor, least: u32, limit: u64) -> Outcome {
        let free = self.0.free_index(least as usize);
        if free as u64 >= limit {
            return Err(EMFILE.into());
        }
        self.0.insert(free, descriptor);
        Ok(free as u64)
    }

    /// Removes a descriptor, which must be open. The caller takes over its reference to the
    /// description.
    pub fn remove(&mut self, descriptor: u64) -> DescriptionId {
        self.0.remove(descriptor as u32 as usize).id
    }
}
