//! The calls that lock files: `flock`, and the record locks of `fcntl`.
//!
//! A sidecar is a program that runs on the host of a server. The two are separate guests that share
//! a disk, so the world must know their locks too.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::abi::*;
use crate::machine::user;
use crate::outcome::{Channel, DescriptionId, ERESTART, Outcome, Stop, Wait, done};
use crate::parts::locks::{F_RDLCK, F_UNLCK, F_WRLCK, Lock, Owner, kind_of_flock};
use crate::protocol::{Call, FileOperation};
use crate::{Kernel, names};

impl Kernel {
    pub fn flock(&mut self, descriptor: u64, operation: u32) -> Outcome {
        const LOCK_NB: u32 = 4;
        let kind = kind_of_flock(operation & !LOCK_NB)?;
        let id = self.hold(descriptor)?;
        let description = &self.descriptions[id];
        if kind != F_UNLCK && !description.is_readable() && !description.is_writable() {
            return Err(EBADF.into());
        }
        let wanted = Lock::of_flock(id, self.known_status(id).inode, kind);
        // A conversion is not atomic. The old lock is gone even if the new one is refused, so two
        // holders of a shared lock can both ask for an exclusive one.
        if kind == F_WRLCK && self.locks.shares(wanted.owner) {
            self.unlock_file(id, wanted.owner);
        }
        self.lock(id, wanted, operation & LOCK_NB == 0)
    }

    /// Serves the commands of `fcntl` that take a `struct flock`, which is at the address `at`.
    pub(super) fn record_lock(&mut self, id: DescriptionId, command: u32, at: u64) -> Outcome {
        use names::fcntl::*;
        let owner = match command {
            F_GETLK | F_SETLK | F_SETLKW => Owner::Process(self.processes.current().id()),
            _ => Owner::Description(id),
        };
        let is_test = matches!(command, F_GETLK | F_OFD_GETLK);
        if is_test && !matches!(user::read(at), F_RDLCK | F_WRLCK) {
            return Err(EINVAL.into());
        }
        // Only a regular file has an offset.
        let offset = self.files.get(id).map_or(0, |file| file.offset);
        let wanted = Lock::read(at, owner, self.known_status(id), offset)?;
        let is_permitted = match wanted.kind {
            F_RDLCK => self.descriptions[id].is_readable(),
            F_WRLCK => self.descriptions[id].is_writable(),
            _ => true,
        };
        match command {
            _ if !is_test && !is_permitted => Err(EBADF.into()),
            F_OFD_GETLK | F_OFD_SETLK | F_OFD_SETLKW if Lock::names_process(at) => {
                Err(EINVAL.into())
            }
            _ if is_test => done(self.locks.write_conflict(&wanted, at)),
            _ => self.lock(id, wanted, matches!(command, F_SETLKW | F_OFD_SETLKW)),
        }
    }

    /// Takes or releases a lock. If another owner holds it, the call blocks if `waits` is set, and
    /// otherwise fails with EAGAIN.
    fn lock(&mut self, id: DescriptionId, wanted: Lock, waits: bool) -> Outcome {
        if self.locks.conflict(&wanted).is_some() {
            return if waits { self.await_lock(wanted) } else { Err(EAGAIN.into()) };
        }
        // Locks that belong to a process stay inside this guest, because etcd and bbolt use none.
        let on_host =
            if let Owner::Process(_) = wanted.owner { None } else { self.files.handle(id) };
        // A sidecar asks the world for the lock, because the server may hold it.
        if let Some(handle) = on_host
            && self.program.is_sidecar
        {
            self.lock_on_host(handle, wanted.kind, waits)?;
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

    /// Waits until some lock changes, unless that would complete a deadlock.
    fn await_lock(&mut self, wanted: Lock) -> Outcome {
        let calls = self.scheduler.threads().iter().filter_map(|thread| thread.call.as_ref());
        let awaited = Vec::from_iter(calls.filter_map(|call| call.awaited_lock.as_deref()));
        if self.locks.would_deadlock(&wanted, &awaited) {
            return Err(EDEADLK.into());
        }
        self.scheduler.call().awaited_lock = Some(Box::new(wanted));
        Err(Wait::restartable(Channel::Lock, None).into())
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
