//! Pipes and FIFOs, as pipe(7) describes them. A call that would have to wait fails with EAGAIN.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::descriptors::{Descriptions, Object};
use super::pollers::{Pollers, events_if};
use super::scheduler::Scheduler;
use crate::abi::*;
use crate::buffers::Buffers;
use crate::outcome::{Action, DescriptionId, Outcome, Stop};

/// A write of at most this many bytes is atomic.
const PIPE_BUF: usize = 4096;

/// Linux's default capacity.
const CAPACITY_BYTES: usize = 64 << 10;

/// The pipes that have an open end, by their inodes.
#[derive(Default)]
pub struct Pipes(BTreeMap<u64, Pipe>);

#[derive(Default)]
pub struct Pipe {
    buffer: VecDeque<u8>,
    capacity: usize,
    ends: Vec<End>,
    has_had_writer: bool,
}

struct End {
    id: DescriptionId,
    reads: bool,
    writes: bool,
}

impl Pipes {
    pub fn get(&self, inode: u64) -> &Pipe {
        &self.0[&inode]
    }

    pub fn get_mut(&mut self, inode: u64) -> &mut Pipe {
        self.0.get_mut(&inode).expect("it has an open end")
    }

    /// Adds an end to the pipe with this inode, and creates the pipe if necessary.
    pub fn add_end(
        &mut self,
        descriptions: &mut Descriptions,
        inode: u64,
        flags: u64,
    ) -> DescriptionId {
        let id = descriptions.add(Object::Pipe(inode), flags);
        let reads = descriptions[id].is_readable();
        let writes = descriptions[id].is_writable();
        let pipe =
            self.0.entry(inode).or_insert(Pipe { capacity: CAPACITY_BYTES, ..Pipe::default() });
        pipe.ends.push(End { id, reads, writes });
        pipe.has_had_writer |= writes;
        id
    }

    pub fn close_end(
        &mut self,
        pollers: &mut Pollers,
        scheduler: &mut Scheduler,
        inode: u64,
        id: DescriptionId,
    ) {
        let pipe = self.get_mut(inode);
        pipe.ends.retain(|end| end.id != id);
        pipe.notify(pollers, scheduler, |_| true);
        if pipe.ends.is_empty() {
            self.0.remove(&inode);
        }
    }
}

impl Pipe {
    /// Decides whether the `open` of a FIFO can return, after it has added an end with these flags.
    /// EAGAIN means that it must wait for the other end. Without blocking, a reader succeeds alone,
    /// and a writer fails with ENXIO (fifo(7)).
    pub fn meet_other_end(
        &self,
        pollers: &mut Pollers,
        scheduler: &mut Scheduler,
        flags: u64,
    ) -> Outcome {
        if self.has_reader() && self.has_writer() {
            self.notify(pollers, scheduler, |_| true);
            return Ok(0);
        }
        if scheduler.call().is_woken {
            // The other end has come and gone.
            return Ok(0);
        }
        match flags & (O_NONBLOCK | O_WRONLY) {
            O_NONBLOCK => Ok(0),
            0 | O_WRONLY => Err(EAGAIN.into()),
            _ => Err(ENXIO.into()),
        }
    }

    pub fn readiness(&self, id: DescriptionId) -> u64 {
        let end = self.ends.iter().find(|end| end.id == id).expect("it is an end of this pipe");
        events_if([
            (POLLIN, end.reads && !self.buffer.is_empty()),
            (POLLOUT, end.writes && !self.is_full()),
            (POLLHUP, self.has_had_writer && !self.has_writer()),
            (POLLERR, !self.has_reader()),
        ])
    }

    pub fn unread(&self) -> usize {
        self.buffer.len()
    }

    pub fn read(
        &mut self,
        pollers: &mut Pollers,
        scheduler: &mut Scheduler,
        to: Buffers,
    ) -> Outcome {
        let was_full = self.is_full();
        let count = to.scatter(0, self.buffer.make_contiguous());
        self.buffer.drain(..count as usize);
        if count == 0 && to.length() > 0 && self.has_writer() {
            return Err(EAGAIN.into());
        }
        if was_full {
            self.notify(pollers, scheduler, |end| end.writes);
        }
        Ok(count)
    }

    /// Writes as much as fits. It continues at `Pending::progress`, and fails with EAGAIN until all
    /// bytes are written.
    pub fn write(
        &mut self,
        pollers: &mut Pollers,
        scheduler: &mut Scheduler,
        from: Buffers,
    ) -> Outcome {
        let total = from.length();
        if total == 0 {
            return Ok(0);
        }
        if !self.has_reader() {
            return Err(Stop::Action(Action::BrokenPipe));
        }
        let call = scheduler.call();
        let room = self.capacity - self.buffer.len();
        // Nothing is written until the rest or `PIPE_BUF` bytes fit, which keeps a small write from
        // being split.
        if room >= PIPE_BUF.min((total - call.progress) as usize) {
            let bytes = from.gather(call.progress, room);
            call.progress += bytes.len() as u64;
            self.buffer.extend(bytes);
            self.notify(pollers, scheduler, |end| end.reads);
        }
        if scheduler.call().progress == total { Ok(total) } else { Err(EAGAIN.into()) }
    }

    pub fn capacity(&self) -> u64 {
        self.capacity as u64
    }

    /// Serves F_SETPIPE_SZ, and returns the new capacity. Fails with EBUSY if the unread bytes
    /// would not fit. Unlike on Linux, `pipe-max-size` is not enforced.
    pub fn resize(
        &mut self,
        pollers: &mut Pollers,
        scheduler: &mut Scheduler,
        wanted: u32,
    ) -> Outcome {
        let capacity = (wanted as usize).max(PIPE_BUF).next_power_of_two();
        if capacity < self.buffer.len() {
            return Err(EBUSY.into());
        }
        self.capacity = capacity;
        self.notify(pollers, scheduler, |end| end.writes);
        Ok(self.capacity())
    }

    /// Whether an atomic write of the largest size would not fit.
    fn is_full(&self) -> bool {
        self.buffer.len() + PIPE_BUF > self.capacity
    }

    fn has_reader(&self) -> bool {
        self.ends.iter().any(|end| end.reads)
    }

    fn has_writer(&self) -> bool {
        self.ends.iter().any(|end| end.writes)
    }

    fn notify(
        &self,
        pollers: &mut Pollers,
        scheduler: &mut Scheduler,
        is_affected: fn(&End) -> bool,
    ) {
        for end in self.ends.iter().filter(|end| is_affected(end)) {
            pollers.changed(scheduler, end.id, self.readiness(end.id));
        }
    }
}
