//! Advisory locks: `flock`, and the record locks of `fcntl`.

use alloc::vec::Vec;
use core::ops::Range;

use crate::abi::{EINVAL, EOVERFLOW, SEEK_CUR, SEEK_END, SEEK_SET};
use crate::machine::user;
use crate::outcome::{DescriptionId, Outcome};
use crate::protocol::Status;

pub const F_RDLCK: u16 = 0;
pub const F_WRLCK: u16 = 1;
pub const F_UNLCK: u16 = 2;

/// The end of a lock that reaches to the end of the file, however that grows. It follows the
/// largest offset.
const UNBOUNDED: u64 = 1 << 63;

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
    /// The locked bytes.
    range: Range<u64>,
    /// `F_RDLCK`, `F_WRLCK` or `F_UNLCK`.
    pub kind: u16,
}

impl Lock {
    pub fn of_flock(id: DescriptionId, inode: u64, kind: u16) -> Lock {
        Lock { inode, owner: Owner::Flock(id), range: 0..UNBOUNDED, kind }
    }

    /// Reads a `struct flock`, for a file with this status and offset. A negative length covers
    /// the bytes before the start. Invalid fields are EINVAL, and a range beyond the largest
    /// offset is EOVERFLOW.
    pub fn read(from: u64, owner: Owner, status: Status, offset: u64) -> Outcome<Lock> {
        let [kind, whence]: [u16; 2] = user::read(from);
        let [start, length]: [u64; 2] = user::read(from + 8);
        let base = match whence.into() {
            SEEK_SET => 0,
            SEEK_CUR => offset,
            SEEK_END => status.length,
            _ => return Err(EINVAL.into()),
        };
        let start = (base as i64).checked_add(start as i64).ok_or(EOVERFLOW)?;
        let start = u64::try_from(start).or(Err(EINVAL))?;
        let end = match length {
            0 => UNBOUNDED,
            _ => start.checked_add_signed(length as i64).ok_or(EINVAL)?,
        };
        if end > UNBOUNDED {
            return Err(EOVERFLOW.into());
        }
        if kind > F_UNLCK {
            return Err(EINVAL.into());
        }
        Ok(Lock { inode: status.inode, owner, range: start.min(end)..start.max(end), kind })
    }

    /// Whether the `struct flock` at an address has a process ID.
    pub fn names_process(at: u64) -> bool {
        user::read::<u32>(at + 24) != 0
    }

    fn is_blocked_by(&self, held: &Lock) -> bool {
        let is_flock = |lock: &Lock| matches!(lock.owner, Owner::Flock(_));
        let are_rivals = self.owner != held.owner && is_flock(self) == is_flock(held);
        let overlap = self.range.start < held.range.end && held.range.start < self.range.end;
        let exclude = matches!((self.kind, held.kind), (F_WRLCK, _) | (F_RDLCK, F_WRLCK));
        self.inode == held.inode && are_rivals && overlap && exclude
    }
}

/// The locks that are held. Those of one owner on one file lie together, in ascending order, so
/// that F_GETLK reports the same conflict as on Linux.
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
        let length = if range.end == UNBOUNDED { 0 } else { range.end - range.start };
        // A lock that belongs to no process is reported with the ID -1.
        let process = if let Owner::Process(id) = owner { *id } else { u32::MAX };
        user::write(to, [(*kind).into(), range.start, length, process.into()]);
    }

    /// Whether a process would wait for itself, through a chain of processes whose requests are
    /// `awaited`. As on Linux, only the record locks of processes count.
    pub fn would_deadlock(&self, wanted: &Lock, awaited: &[&Lock]) -> bool {
        let holder = |request: &Lock| {
            let owner = self.conflict(request)?.owner;
            matches!(owner, Owner::Process(_)).then_some(owner)
        };
        let next = |owner: &Owner| holder(awaited.iter().find(|it| it.owner == *owner)?);
        // A longer chain would repeat itself.
        let mut chain = core::iter::successors(holder(wanted), next).take(awaited.len() + 1);
        chain.any(|owner| owner == wanted.owner)
    }

    /// Grants a request that has no conflict. It replaces what its owner holds in its range, and
    /// merges with the owner's adjacent locks of the same kind.
    pub fn grant(&mut self, wanted: Lock) {
        let is_own = |held: &Lock| held.inode == wanted.inode && held.owner == wanted.owner;
        let place = self.0.iter().position(is_own).unwrap_or(self.0.len());
        let mut own = Vec::new();
        for held in self.0.extract_if(.., |held| is_own(held)) {
            let before = held.range.start..held.range.end.min(wanted.range.start);
            let after = held.range.start.max(wanted.range.end)..held.range.end;
            let rest = [before, after].into_iter().filter(|range| !range.is_empty());
            own.extend(rest.map(|range| Lock { range, ..held }));
        }
        if wanted.kind != F_UNLCK {
            own.insert(own.partition_point(|it| it.range.start < wanted.range.start), wanted);
        }
        own.dedup_by(|next, last| {
            let continues = last.kind == next.kind && last.range.end == next.range.start;
            if continues {
                last.range.end = next.range.end;
            }
            continues
        });
        self.0.splice(place..place, own);
    }

    /// Whether an owner holds a shared lock.
    pub fn shares(&self, owner: Owner) -> bool {
        self.0.iter().any(|held| held.owner == owner && held.kind == F_RDLCK)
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
