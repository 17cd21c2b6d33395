//! Pipes and FIFOs, as pipe(7) describes them.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::descriptors::{Buffers, Description, DescriptionId, Object};
use super::poll::events_if;
use crate::abi::*;
use crate::{Kernel, Outcome};

/// A write of at most this many bytes is atomic.
const PIPE_BUF: usize = 4096;

#[derive(Default)]
pub struct Pipe {
    pub inode: u64,
    pub buffer: VecDeque<u8>,
    capacity: usize,
    ends: Vec<DescriptionId>,
    has_had_writer: bool,
}

impl Kernel {
    /// Adds an end to the pipe with this inode, which it makes if need be.
    pub fn add_pipe_end(&mut self, inode: u64, flags: u64) -> DescriptionId {
        let new = || Pipe { inode, capacity: 64 << 10, ..Pipe::default() };
        let pipe =
            self.pipes.position(|it| it.inode == inode).unwrap_or_else(|| self.pipes.add(new()));
        let id = self.describe(Object::Pipe(pipe), flags);
        self.pipes[pipe].ends.push(id);
        self.pipes[pipe].has_had_writer |= self.descriptions[id].is_writable();
        id
    }

    pub fn pipe(&mut self, to: u64, flags: u64) -> Outcome {
        if flags as u32 as u64 & !(O_NONBLOCK | O_CLOEXEC) != 0 {
            return self.refuse("make a pipe in packet mode", EINVAL);
        }
        let inode = self.files.new_number();
        let ends = [O_RDONLY, O_WRONLY].map(|access| self.add_pipe_end(inode, flags | access));
        self.install_pair(ends, flags, to)
    }

    /// Goes on with the `open` of a FIFO, whose new end the call holds. It waits for the other end.
    pub fn open_fifo(&mut self, id: DescriptionId, flags: u64) -> Outcome {
        let Object::Pipe(pipe) = self.descriptions[id].object else { unreachable!("it is a FIFO") };
        let is_paired = [Description::is_readable, Description::is_writable]
            .into_iter()
            .all(|it| self.has_end(pipe, it));
        match flags & (O_NONBLOCK | O_WRONLY) {
            _ if is_paired => self.notify_ends(pipe, |_| true),
            // The other end has come and gone.
            _ if self.threads.call().is_woken => {}
            O_NONBLOCK => {}
            0 | O_WRONLY => return self.await_change(id, 0, None),
            _ => return Err(ENXIO.into()),
        }
        self.descriptions[id].references += 1;
        self.install(id, 0, flags)
    }

    fn has_end(&self, pipe: usize, is_meant: fn(&Description) -> bool) -> bool {
        self.pipes[pipe].ends.iter().any(|id| is_meant(&self.descriptions[*id]))
    }

    fn notify_ends(&mut self, pipe: usize, is_meant: fn(&Description) -> bool) {
        for id in self.pipes[pipe].ends.clone() {
            if is_meant(&self.descriptions[id]) {
                self.changed(id);
            }
        }
    }

    pub fn pipe_readiness(&self, id: DescriptionId, pipe: usize) -> u64 {
        let (end, Pipe { buffer, capacity, has_had_writer, .. }) =
            (&self.descriptions[id], &self.pipes[pipe]);
        events_if([
            (POLLIN, end.is_readable() && !buffer.is_empty()),
            (POLLOUT, end.is_writable() && buffer.len() + PIPE_BUF <= *capacity),
            (POLLHUP, *has_had_writer && !self.has_end(pipe, Description::is_writable)),
            (POLLERR, !self.has_end(pipe, Description::is_readable)),
        ])
    }

    pub fn read_pipe(&mut self, id: DescriptionId, pipe: usize, to: Buffers) -> Outcome {
        let Pipe { buffer, capacity, .. } = &mut self.pipes[pipe];
        let (was_full, count) =
            (buffer.len() + PIPE_BUF > *capacity, to.scatter(0, buffer.make_contiguous()));
        buffer.drain(..count as usize);
        if count == 0 && to.length() > 0 && self.has_end(pipe, Description::is_writable) {
            return self.await_change(id, 0, None);
        } else if was_full {
            self.notify_ends(pipe, Description::is_writable);
        }
        Ok(count)
    }

    pub fn write_pipe(&mut self, id: DescriptionId, pipe: usize, from: Buffers) -> Outcome {
        let total = from.length();
        if total == 0 {
            return Ok(0);
        } else if !self.has_end(pipe, Description::is_readable) {
            return self.broken_pipe();
        }
        let (Pipe { buffer, capacity, .. }, call) = (&mut self.pipes[pipe], self.threads.call());
        let room = *capacity - buffer.len();
        if room >= PIPE_BUF.min((total - call.progress) as usize) {
            let bytes = from.gather(call.progress, room);
            call.progress += bytes.len() as u64;
            buffer.extend(bytes);
            self.notify_ends(pipe, Description::is_readable);
        }
        if self.threads.call().progress == total {
            Ok(total)
        } else {
            self.await_change(id, 0, None)
        }
    }

    pub fn pipe_capacity(&mut self, id: DescriptionId, new: Option<usize>) -> Outcome {
        let Object::Pipe(pipe) = self.descriptions[id].object else { return Err(EBADF.into()) };
        if let Some(new) = new.map(|it| it.max(PIPE_BUF).next_power_of_two()) {
            if new < self.pipes[pipe].buffer.len() {
                return Err(EBUSY.into());
            }
            self.pipes[pipe].capacity = new;
            self.notify_ends(pipe, Description::is_writable);
        }
        Ok(self.pipes[pipe].capacity as u64)
    }

    pub fn close_pipe(&mut self, id: DescriptionId, pipe: usize) {
        self.pipes[pipe].ends.retain(|it| *it != id);
        self.notify_ends(pipe, |_| true);
        if self.pipes[pipe].ends.is_empty() {
            self.pipes.remove(pipe);
        }
    }
}
