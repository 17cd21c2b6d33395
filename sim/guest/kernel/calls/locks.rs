//! Advisory locks: `flock`, and the record locks of `fcntl`. Deadlocks are not detected.

use alloc::vec::Vec;
use core::ops::Range;

use super::descriptors::{DescriptionId, Object};
use crate::abi::{EAGAIN, EINVAL};
use crate::machine::user;
use crate::protocol::{Call, FileOperation};
use crate::scheduler::Channel;
use crate::{Kernel, Outcome, Stop};

const F_RDLCK: u16 = 0;
const F_WRLCK: u16 = 1;
const F_UNLCK: u16 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// These locks and the others do not see each other.
    Flock(DescriptionId),
    Description(DescriptionId),
    /// By its ID.
    Process(u32),
}

#[derive(Clone)]
pub struct Lock {
    inode: u64,
    owner: Owner,
    range: Range<u64>,
    kind: u16,
}

impl Lock {
    fn is_blocked_by(&self, held: &Lock) -> bool {
        (self.inode == held.inode && self.owner != held.owner)
            && matches!(self.owner, Owner::Flock(_)) == matches!(held.owner, Owner::Flock(_))
            && (self.range.start < held.range.end && held.range.start < self.range.end)
            && matches!((self.kind, held.kind), (F_WRLCK, _) | (F_RDLCK, F_WRLCK))
    }
}

impl Kernel {
    pub fn flock(&mut self, descriptor: u64, operation: u32) -> Outcome {
        const LOCK_NB: u32 = 4;
        let kind = match operation & !LOCK_NB {
            1 => F_RDLCK,
            2 => F_WRLCK,
            8 => F_UNLCK,
            _ => return Err(EINVAL.into()),
        };
        let id = self.hold(descriptor)?;
        let (inode, owner) = (self.known_status(id).inode, Owner::Flock(id));
        self.lock(id, Lock { inode, owner, range: 0..u64::MAX, kind }, operation & LOCK_NB == 0)
    }

    /// Reads a `struct flock`.
    fn wanted_lock(&self, id: DescriptionId, owner: Owner, from: u64) -> Outcome<Lock> {
        let ([kind, whence], [start, length]): ([u16; 2], [u64; 2]) =
            (user::read(from), user::read(from + 8));
        let offset =
            if let Object::File(file) = &self.descriptions[id].object { file.offset } else { 0 };
        let status = self.known_status(id);
        let base = *[0, offset, status.length]
            .get(usize::from(whence))
            .filter(|_| kind <= F_UNLCK)
            .ok_or(EINVAL)?;
        let start = base.checked_add_signed(start as i64).ok_or(EINVAL)?;
        let end = if length == 0 {
            u64::MAX
        } else {
            start.checked_add_signed(length as i64).ok_or(EINVAL)?
        };
        Ok(Lock { inode: status.inode, owner, range: start.min(end)..start.max(end), kind })
    }

    pub fn test_lock(&mut self, id: DescriptionId, owner: Owner, at: u64) -> Outcome {
        let wanted = self.wanted_lock(id, owner, at)?;
        let Some(Lock { owner, range, kind, .. }) =
            self.files.locks.iter().find(|it| wanted.is_blocked_by(it))
        else {
            return super::done(user::write(at, F_UNLCK));
        };
        let length = if range.end == u64::MAX { 0 } else { range.end - range.start };
        let process = if let Owner::Process(id) = owner { *id } else { u32::MAX };
        super::done(user::write(at, [(*kind).into(), range.start, length, process.into()]))
    }

    pub fn set_lock(&mut self, id: DescriptionId, owner: Owner, from: u64, waits: bool) -> Outcome {
        self.lock(id, self.wanted_lock(id, owner, from)?, waits)
    }

    fn lock(&mut self, id: DescriptionId, wanted: Lock, waits: bool) -> Outcome {
        let handle =
            if let Object::File(it) = &self.descriptions[id].object { it.handle } else { 0 };
        // etcd and bbolt take no locks that belong to a process.
        let is_shared = handle != 0 && !matches!(wanted.owner, Owner::Process(_));
        if is_shared && self.program.is_sidecar() {
            self.lock_on_host(handle, wanted.kind, waits)?;
        }
        if self.files.locks.iter().any(|it| wanted.is_blocked_by(it)) {
            return if waits {
                self.wait_restartably(Channel::Lock, None)
            } else {
                Err(EAGAIN.into())
            };
        }
        if is_shared && wanted.kind == F_WRLCK && self.program.is_minimal {
            self.tell(&Call::Locked { handle });
        }
        let (locks, Range { start, end }) = (&mut self.files.locks, wanted.range.clone());
        let is_own = |it: &mut Lock| it.inode == wanted.inode && it.owner == wanted.owner;
        for own in Vec::from_iter(locks.extract_if(.., is_own)) {
            let rest = [
                own.range.start..own.range.end.min(start),
                own.range.start.max(end)..own.range.end,
            ];
            locks.extend(
                rest.into_iter().filter(|it| !it.is_empty()).map(|range| Lock { range, ..own }),
            );
        }
        locks.extend(Some(wanted).filter(|it| it.kind != F_UNLCK));
        self.wake(Channel::Lock, u64::MAX);
        Ok(0)
    }

    /// Takes or releases a lock that the other guests of this host see.
    fn lock_on_host(&mut self, handle: u32, kind: u16, waits: bool) -> Outcome {
        const POLL_NS: u64 = 10_000_000;
        let is_exclusive = (kind != F_UNLCK).then_some(kind == F_WRLCK);
        match self.on_disk(|| FileOperation::Lock { handle, is_exclusive }) {
            Err(Stop::Errno(EAGAIN)) if waits && self.has_signal() => Err(super::ERESTART.into()),
            Err(Stop::Errno(EAGAIN)) if waits => {
                self.threads.delay(self.clock.now + POLL_NS);
                Err(Stop::Blocked)
            }
            outcome => outcome.and(Ok(0)),
        }
    }

    /// Releases all locks of an owner on the file of a description.
    pub fn unlock_file(&mut self, id: DescriptionId, owner: Owner) {
        if self.files.locks.iter().any(|it| it.owner == owner) {
            let inode = self.known_status(id).inode;
            self.files.locks.retain(|it| it.owner != owner || it.inode != inode);
            self.wake(Channel::Lock, u64::MAX);
        }
    }
}
