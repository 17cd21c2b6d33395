//! Opens, duplicates and closes file descriptors. Closing an open file description affects every
//! part that has state for it, and may close other descriptions. So the parts never drop a
//! reference themselves, and leave that to `Kernel::release`.

use alloc::vec::Vec;

use crate::Kernel;
use crate::abi::*;
use crate::machine::user;
use crate::outcome::{DescriptionId, Outcome, done, refuse};
use crate::parts::descriptors::{Descriptor, Node, Object};
use crate::parts::locks::Owner;
use crate::parts::paths::At;
use crate::parts::paths::reading::Opened;
use crate::parts::processes::settings::RLIMIT_NOFILE;
use crate::parts::sockets::{Closed, Connection};
use crate::protocol::Call;

/// Finding and opening.
impl Kernel {
    /// The description behind a descriptor of the current process, or EBADF.
    pub fn find(&self, descriptor: u64) -> Outcome<DescriptionId> {
        self.processes.current().descriptors.find(descriptor)
    }

    /// Like `find`, for a call that operates on the open file, which `O_PATH` does not allow. The
    /// call may block, and keeps the description until it returns.
    pub fn hold(&mut self, descriptor: u64) -> Outcome<DescriptionId> {
        let table = &self.processes.current().descriptors;
        let id = self.descriptions.hold(self.scheduler.call(), table, descriptor)?;
        if self.descriptions[id].is_only_path() { Err(EBADF.into()) } else { Ok(id) }
    }

    /// Stores a description under the lowest free descriptor from `least` on. It consumes the
    /// caller's reference, even if it fails.
    pub fn install(&mut self, id: DescriptionId, least: u32, flags: u64) -> Outcome {
        let process = self.processes.current_mut();
        let [limit, _] = process.settings.limits(RLIMIT_NOFILE);
        let descriptor = Descriptor { id, closes_on_exec: flags & O_CLOEXEC != 0 };
        process.descriptors.add(descriptor, least, limit).inspect_err(|_| self.release(id))
    }

    /// Like `install`, for two descriptions. Writes their descriptors to the address `to`.
    pub fn install_pair(&mut self, ids: [DescriptionId; 2], flags: u64, to: u64) -> Outcome {
        match ids.map(|id| self.install(id, 0, flags)) {
            [Ok(one), Ok(other)] => done(user::write(to, [one as u32, other as u32])),
            // The table is full. If the first end got a descriptor, that is closed again.
            [one, _] => self.close(one?).and(Err(EMFILE.into())),
        }
    }

    /// Adds a description for an object, and returns its new descriptor.
    pub fn open_object(&mut self, object: Object, flags: u64) -> Outcome {
        let id = self.descriptions.add(object, flags);
        self.install(id, 0, flags)
    }

    pub fn open(&mut self, at: At, flags: u64, mode: u64) -> Outcome {
        // Only the retry of a blocked `open` of a FIFO already holds a description.
        if let Some(id) = self.scheduler.call().held {
            return self.open_fifo(id, flags);
        }
        let id = match self.path_calls().open(at, flags, mode)? {
            Opened::Description(id) => id,
            Opened::Pipe { inode } => self.pipes.add_end(&mut self.descriptions, inode, flags),
            Opened::Fifo { inode } => {
                let id = self.pipes.add_end(&mut self.descriptions, inode, flags);
                self.scheduler.call().held = Some(id);
                return self.open_fifo(id, flags);
            }
        };
        self.install(id, 0, flags)
    }

    /// Continues the `open` of a FIFO, which waits until the other end is open. The call holds the
    /// new end meanwhile.
    fn open_fifo(&mut self, id: DescriptionId, flags: u64) -> Outcome {
        let Object::Pipe(inode) = self.descriptions[id].object else {
            unreachable!("it is a FIFO")
        };
        let met =
            self.pipes.get(inode).meet_other_end(&mut self.pollers, &mut self.scheduler, flags);
        self.descriptions.or_await_change(id, met)?;
        self.descriptions.add_reference(id);
        self.install(id, 0, flags)
    }

    pub fn pipe(&mut self, to: u64, flags: u64) -> Outcome {
        if flags as u32 as u64 & !(O_NONBLOCK | O_CLOEXEC) != 0 {
            return refuse("make a pipe in packet mode", EINVAL);
        }
        let inode = self.files.new_number();
        let ends = [O_RDONLY, O_WRONLY]
            .map(|access| self.pipes.add_end(&mut self.descriptions, inode, flags | access));
        self.install_pair(ends, flags, to)
    }

    /// Creates a signalfd if `descriptor` is -1, and otherwise replaces the set of an existing one.
    pub fn signalfd(&mut self, descriptor: u64, set: u64, flags: u64) -> Outcome {
        let object =
            Object::Signals { process: self.processes.current_index(), set: user::read(set) };
        if descriptor as i32 == -1 {
            return self.open_object(object, flags | O_RDWR);
        }
        let id = self.find(descriptor)?;
        let old @ Object::Signals { .. } = &mut self.descriptions[id].object else {
            return Err(EINVAL.into());
        };
        *old = object;
        Ok(descriptor)
    }

    /// Serves `dup` and F_DUPFD. The new descriptor is the lowest free one from `least` on.
    pub fn duplicate(&mut self, descriptor: u64, least: u64, flags: u64) -> Outcome {
        let id = self.find(descriptor)?;
        self.descriptions.add_reference(id);
        self.install(id, least as u32, flags)
    }

    /// Serves `dup2` and `dup3`. As on Linux, a `new` beyond the limit is EBADF and not EMFILE.
    pub fn duplicate_to(&mut self, descriptor: u64, new: u64, flags: u64) -> Outcome {
        self.find(descriptor)?;
        if descriptor as u32 == new as u32 {
            return Ok(new);
        }
        // The limit is checked first, because `new` may have been opened before the limit was
        // lowered, and a failed call must leave it open.
        let [limit, _] = self.processes.current().settings.limits(RLIMIT_NOFILE);
        if u64::from(new as u32) >= limit {
            return Err(EBADF.into());
        }
        // The new descriptor need not be open.
        let _ = self.close(new);
        self.duplicate(descriptor, new, flags)
    }
}

/// Closing.
impl Kernel {
    pub fn close(&mut self, descriptor: u64) -> Outcome {
        self.find(descriptor)?;
        done(self.close_in(self.processes.current_index(), descriptor))
    }

    /// Closes a descriptor that must be open. As POSIX requires, that releases all record locks of
    /// the process on the file, unless the descriptor only names it.
    fn close_in(&mut self, process: usize, descriptor: u64) {
        let id = self.processes[process].descriptors.remove(descriptor);
        if !self.descriptions[id].is_only_path() {
            self.unlock_file(id, Owner::Process(self.processes[process].id()));
        }
        self.release(id);
    }

    pub fn close_where(&mut self, process: usize, should_close: fn(&Descriptor) -> bool) {
        for (number, descriptor) in Vec::from_iter(self.processes[process].descriptors.iter()) {
            if should_close(&descriptor) {
                self.close_in(process, number);
            }
        }
    }

    /// Serves `close_range`. Only `CLOSE_RANGE_CLOEXEC` is read from the flags, and a range whose
    /// `first` exceeds its `last` closes nothing, where Linux fails with EINVAL.
    pub fn close_range(&mut self, first: u32, last: u32, flags: u32) -> Outcome {
        const CLOSE_RANGE_CLOEXEC: u32 = 4;
        let process = self.processes.current_index();
        let mut open = Vec::from_iter(self.processes[process].descriptors.iter());
        open.retain(|(number, _)| (first..=last).contains(&(*number as u32)));
        for (number, _) in open {
            if flags & CLOSE_RANGE_CLOEXEC == 0 {
                self.close_in(process, number);
            } else {
                self.processes[process].descriptors.get_mut(number).closes_on_exec = true;
            }
        }
        Ok(0)
    }

    /// Drops one reference to each of these descriptions.
    pub fn release_all(&mut self, ids: Vec<DescriptionId>) {
        for id in ids {
            self.release(id);
        }
    }

    /// Drops one reference to a description, and closes the description if that was the last.
    pub fn release(&mut self, id: DescriptionId) {
        if !self.descriptions.drop_reference(id) {
            return;
        }
        self.pollers.forget(id);
        self.unlock_file(id, Owner::Flock(id));
        self.unlock_file(id, Owner::Description(id));
        match self.descriptions.remove(id) {
            Object::File => {
                let on_disk = self.files.handle(id);
                self.files.close(id);
                self.forget_unused_inodes();
                if let Some(handle) = on_disk {
                    self.tell(&Call::Release { handle });
                }
            }
            Object::Node(Node { handle: Some(handle), .. }) => self.tell(&Call::Release { handle }),
            Object::Socket => {
                let closed = self.socket_calls().close(id);
                self.finish_closing(closed);
            }
            Object::Pipe(inode) => {
                self.pipes.close_end(&mut self.pollers, &mut self.scheduler, inode, id)
            }
            Object::Timer => self.timers.close_timerfd(id),
            // `pollers` has forgotten an epoll instance above. Devices, directories, eventfds,
            // signalfds and inotify instances have no state outside their descriptions.
            _ => {}
        }
    }

    /// Serves `connect`. A failure replaces the socket by a new one, so the old one must be closed.
    pub fn connect(&mut self, descriptor: u64, address: u64, length: u64) -> Outcome {
        match self.socket_calls().connect(descriptor, address, length)? {
            Connection::Made => Ok(0),
            Connection::Failed(errno, closed) => {
                self.finish_closing(closed);
                Err(errno.into())
            }
        }
    }

    fn finish_closing(&mut self, socket: Closed) {
        for id in &socket.references {
            self.release(*id);
        }
        self.socket_calls().unregister(socket);
    }
}
