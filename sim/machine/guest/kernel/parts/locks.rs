//! Advisory locks: `flock`, and the record locks of `fcntl`. Deadlocks are not detected.

use alloc::vec::Vec;
use core::ops::Range;

use crate::abi::{EINVAL, SEEK_CUR, SEEK_END, SEEK_SET};
use crate::machine::user;
use crate::outcome::{DescriptionId, Outcome};
use crate::protocol::Status;

const F_RDLCK: u16 = 0;
pub const F_WRLCK: u16 = 1;
pub const F_UNLCK: u16 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// A `flock` lock, which never conflicts with the other kinds.
    Flock(DescriptionId),
    /// An open file description lock (`F_OFD_SETLK`).
    Description(DescriptionId),
    /// A POSIX record lock, which belongs to the process with this ID.
    Process(u32),
}

/// A lock that is held, or a request to take or release one.
#[derive(Clone)]
pub struct Lock {
    inode: u64,
    pub owner: Owner,
    /// The locked bytes. An end of `u64::MAX` means the end of the file, however it grows.
    range: Range<u64>,
    /// `F_RDLCK`, `F_WRLCK` or `F_UNLCK`.
    pub kind: u16,
}

impl Lock {
    pub fn of_flock(id: DescriptionId, inode: u64, kind: u16) -> Lock {
        Lock { inode, owner: Owner::Flock(id), range: 0..u64::MAX, kind }
    }

    /// Reads a `struct flock`, for a file with this status and offset. A negative length covers
    /// the bytes before the start. Invalid fields are EINVAL.
    pub fn read(from: u64, owner: Owner, status: Status, offset: u64) -> Outcome<Lock> {
        let [kind, whence]: [u16; 2] = user::read(from);
        let [start, length]: [u64; 2] = user::read(from + 8);
        if kind > F_UNLCK {
            return Err(EINVAL.into());
        }
        let base = match whence.into() {
            SEEK_SET => 0,
            SEEK_CUR => offset,
            SEEK_END => status.length,
            _ => return Err(EINVAL.into()),
        };
        let start = base.checked_add_signed(start as i64).ok_or(EINVAL)?;
        let end = if length == 0 {
            u64::MAX
        } else {
            start.checked_add_signed(length as i64).ok_or(EINVAL)?
        };
        Ok(Lock { inode: status.inode, owner, range: start.min(end)..start.max(end), kind })
    }

    fn is_blocked_by(&self, held: &Lock) -> bool {
        let is_flock = |lock: &Lock| matches!(lock.owner, Owner::Flock(_));
        let are_rivals = self.owner != held.owner && is_flock(self) == is_flock(held);
        let overlap = self.range.start < held.range.end && held.range.start < self.range.end;
        let exclude = matches!((self.kind, held.kind), (F_WRLCK, _) | (F_RDLCK, F_WRLCK));
        self.inode == held.inode && are_rivals && overlap && exclude
    }
}

/// The locks that are held.
#[derive(Default)]
pub struct Locks(Vec<Lock>);

impl Locks {
    /// The first lock that stands in the way of a request.
    pub fn conflict(&self, wanted: &Lock) -> Option<&Lock> {
        self.0.iter().find(|held| wanted.is_blocked_by(held))
    }

    /// Writes the first conflicting lock as a `struct flock`, or F_UNLCK if there is none, as
    /// F_GETLK does.
    pub fn write_conflict(&self, wanted: &Lock, to: u64) {
        let Some(Lock { owner, range, kind, .. }) = self.conflict(wanted) else {
            return user::write(to, F_UNLCK);
        };
        let length = if range.end == u64::MAX { 0 } else { range.end - range.start };
        // A lock that belongs to no process is reported with the ID -1.
        let process = if let Owner::Process(id) = owner { *id } else { u32::MAX };
        user::write(to, [(*kind).into(), range.start, length, process.into()]);
    }

    /// Grants a request that has no conflict. It replaces what its owner holds in its range.
    pub fn grant(&mut self, wanted: Lock) {
        let is_own = |held: &mut Lock| held.inode == wanted.inode && held.owner == wanted.owner;
        for own in Vec::from_iter(self.0.extract_if(.., is_own)) {
            let before = own.range.start..own.range.end.min(wanted.range.start);
            let after = own.range.start.max(wanted.range.end)..own.range.end;
            let rest = [before, after].into_iter().filter(|range| !range.is_empty());
            self.0.extend(rest.map(|range| Lock { range, ..own }));
        }
        if wanted.kind != F_UNLCK {
            self.0.push(wanted);
        }
    }

    pub fn has_any_of(&self, owner: Owner) -> bool {
        self.0.iter().any(|held| held.owner == owner)
    }

    pub fn release(&mut self, owner: Owner, inode: u64) {
        self.0.retain(|held| held.owner != owner || held.inode != inode);
    }
}

/// The kind of lock for LOCK_SH, LOCK_EX or LOCK_UN.
pub fn kind_of_flock(operation: u32) -> Outcome<u16> {
    match operation {
        1 => Ok(F_RDLCK),
        2 => Ok(F_WRLCK),
        8 => Ok(F_UNLCK),
        _ => Err(EINVAL.into()),
    }
}
