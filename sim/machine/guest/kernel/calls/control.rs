//! The calls that control an open file: `fcntl`, `ioctl`, and the locks of `fcntl` and `flock`.

use alloc::format;

use crate::abi::*;
use crate::machine::user;
use crate::outcome::{Channel, DescriptionId, ERESTART, Outcome, Stop, Wait, done, refuse};
use crate::parts::descriptors::Object;
use crate::parts::locks::{F_UNLCK, F_WRLCK, Lock, Owner, kind_of_flock};
use crate::parts::sockets::interfaces;
use crate::protocol::{Call, FileOperation, Status};
use crate::{Kernel, names};

const O_ASYNC: u64 = 0o20000;

impl Kernel {
    pub fn fcntl(&mut self, descriptor: u64, command: u32, argument: u64) -> Outcome {
        use names::fcntl::*;
        const SETTABLE: u64 = O_APPEND | O_NONBLOCK;
        let id = self.hold(descriptor)?;
        let table = &mut self.processes.current_mut().descriptors;
        match command {
            F_DUPFD => self.duplicate(descriptor, argument, 0),
            F_DUPFD_CLOEXEC => self.duplicate(descriptor, argument, O_CLOEXEC),
            F_GETFD => Ok(table.get_mut(descriptor).closes_on_exec.into()),
            // The only descriptor flag is FD_CLOEXEC, which is 1.
            F_SETFD => done(table.get_mut(descriptor).closes_on_exec = argument & 1 != 0),
            F_GETFL => Ok(self.descriptions[id].flags()),
            F_SETFL if argument & O_ASYNC != 0 => refuse("send SIGIO for O_ASYNC", EINVAL),
            F_SETFL => done(self.descriptions[id].set_flags(SETTABLE, argument)),
            F_GETLK | F_SETLK | F_SETLKW | F_OFD_GETLK | F_OFD_SETLK | F_OFD_SETLKW => {
                self.record_lock(id, command, argument)
            }
            F_GETPIPE_SZ | F_SETPIPE_SZ => {
                let Object::Pipe(inode) = self.descriptions[id].object else {
                    return Err(EBADF.into());
                };
                let pipe = self.pipes.get_mut(inode);
                if command == F_GETPIPE_SZ {
                    return Ok(pipe.capacity());
                }
                pipe.resize(&mut self.pollers, &mut self.scheduler, argument as u32)
            }
            // nginx fails unless this and FIOASYNC succeed, but it works without SIGIO.
            F_SETOWN => done(self.world.note_refusal(self.scheduler.now(), "send SIGIO")),
            // No owner and no signal is ever set.
            F_GETOWN | F_GETSIG => Ok(0),
            _ => refuse(format!("serve `fcntl` with {}", name(command)), EINVAL),
        }
    }

    pub fn ioctl(&mut self, descriptor: u64, request: u32, argument: u64) -> Outcome {
        use names::ioctl::*;
        let id = self.find(descriptor)?;
        let table = &mut self.processes.current_mut().descriptors;
        let description = &mut self.descriptions[id];
        let answer = |count: usize| done(user::write(argument, count as u32));
        match (request, &description.object) {
            (FIONREAD, Object::Socket) => answer(self.sockets.unread(id)),
            (FIONREAD, Object::Pipe(inode)) => answer(self.pipes.get(*inode).unread()),
            (FIONREAD, Object::File) => {
                let offset = self.files.get(id)?.offset;
                answer(self.known_status(id).length.saturating_sub(offset) as usize)
            }
            (FIONBIO, _) => {
                let flags = if user::read::<u32>(argument) == 0 { 0 } else { O_NONBLOCK };
                done(description.set_flags(O_NONBLOCK, flags))
            }
            (FIOASYNC, _) => done(self.world.note_refusal(self.scheduler.now(), "send SIGIO")),
            (FIOCLEX | FIONCLEX, _) => {
                done(table.get_mut(descriptor).closes_on_exec = request == FIOCLEX)
            }
            // A socket always claims that it has no unsent bytes, and no urgent data.
            (SIOCOUTQ | SIOCATMARK, Object::Socket) => answer(0),
            (SIOCGIFNAME..=SIOCGIFINDEX, Object::Socket) => {
                interfaces::ioctl(self.program.ip, request, argument)
            }
            // Many real file systems lack these requests too, so programs have a fallback.
            (FICLONE | FICLONERANGE | FIDEDUPERANGE | FS_IOC_FIEMAP | FS_IOC_GETFLAGS, _) => {
                Err(EOPNOTSUPP.into())
            }
            // The second byte of a request is its type: `T` for terminals and `m` for tapes. The
            // sandbox has neither. `FIOQSIZE` has the type `T` too, but concerns ordinary files.
            _ if request != FIOQSIZE && b"Tm".contains(&((request >> 8) as u8)) => {
                Err(ENOTTY.into())
            }
            _ => refuse(format!("serve `ioctl` with {}", name(request)), ENOTTY),
        }
    }

    fn known_status(&self, id: DescriptionId) -> Status {
        self.files.known_status(&self.descriptions, id, self.program.user)
    }
}

/// File locks. A sidecar is a program that runs on the host of a server. The two are separate
/// guests that share a disk, so the world must know their locks too.
impl Kernel {
    pub fn flock(&mut self, descriptor: u64, operation: u32) -> Outcome {
        const LOCK_NB: u32 = 4;
        let kind = kind_of_flock(operation & !LOCK_NB)?;
        let id = self.hold(descriptor)?;
        let wanted = Lock::of_flock(id, self.known_status(id).inode, kind);
        self.lock(id, wanted, operation & LOCK_NB == 0)
    }

    /// Serves the commands of `fcntl` that take a `struct flock`, which is at the address `at`.
    fn record_lock(&mut self, id: DescriptionId, command: u32, at: u64) -> Outcome {
        use names::fcntl::*;
        let owner = match command {
            F_GETLK | F_SETLK | F_SETLKW => Owner::Process(self.processes.current().id()),
            _ => Owner::Description(id),
        };
        // Only a regular file has an offset.
        let offset = self.files.get(id).map_or(0, |file| file.offset);
        let wanted = Lock::read(at, owner, self.known_status(id), offset)?;
        match command {
            F_GETLK | F_OFD_GETLK => done(self.locks.write_conflict(&wanted, at)),
            _ => self.lock(id, wanted, matches!(command, F_SETLKW | F_OFD_SETLKW)),
        }
    }

    /// Takes or releases a lock. If another owner holds it, the call blocks if `waits` is set, and
    /// otherwise fails with EAGAIN.
    fn lock(&mut self, id: DescriptionId, wanted: Lock, waits: bool) -> Outcome {
        // Locks that belong to a process stay inside this guest, because etcd and bbolt use none.
        let on_host =
            if let Owner::Process(_) = wanted.owner { None } else { self.files.handle(id) };
        // A sidecar asks the world for the lock, because the server may hold it.
        if let Some(handle) = on_host
            && self.program.is_sidecar
        {
            self.lock_on_host(handle, wanted.kind, waits)?;
        }
        if self.locks.conflict(&wanted).is_some() {
            return if waits {
                Err(Wait::restartable(Channel::Lock, None).into())
            } else {
                Err(EAGAIN.into())
            };
        }
        // A server (`is_server`) does not ask. It only announces its exclusive locks, so that its
        // sidecars are refused them. It does not announce an explicit unlock.
        if let Some(handle) = on_host
            && wanted.kind == F_WRLCK
            && self.program.is_server
        {
            self.tell(&Call::Locked { handle });
        }
        self.locks.grant(wanted);
        self.scheduler.wake_all(Channel::Lock);
        Ok(0)
    }

    /// Takes or releases a lock that the other guests of this host see.
    fn lock_on_host(&mut self, handle: u32, kind: u16, waits: bool) -> Outcome {
        /// A chosen period, which trades the delay of a waiter against its calls to the world.
        const POLL_NS: u64 = 10_000_000;
        // `None` releases the lock.
        let is_exclusive = (kind != F_UNLCK).then_some(kind == F_WRLCK);
        let lock = || FileOperation::Lock { handle, is_exclusive };
        match self.world.on_disk(&mut self.scheduler, lock) {
            // The world does not announce the release of a lock, so the thread polls.
            Err(Stop::Errno(EAGAIN)) if waits => {
                if self.signal_calls().advance_to_handled_signal()?.is_some() {
                    return Err(ERESTART.into());
                }
                self.scheduler.retry_after(POLL_NS)
            }
            outcome => outcome.and(Ok(0)),
        }
    }

    /// Releases all locks of an owner on the file of a description.
    pub fn unlock_file(&mut self, id: DescriptionId, owner: Owner) {
        if self.locks.has_any_of(owner) {
            self.locks.release(owner, self.known_status(id).inode);
            self.scheduler.wake_all(Channel::Lock);
        }
    }
}
