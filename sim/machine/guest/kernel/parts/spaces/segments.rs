//! System V shared memory. A segment is a file in real memory, and an attachment is a shared
//! mapping of it. So `fork`, `execve`, `munmap` and exits keep the count of attachments right.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;

use super::Space;
use crate::abi::*;
use crate::layout::PAGE;
use crate::machine::{host, user};
use crate::outcome::{Outcome, refuse};
use crate::parts::files::Files;
use crate::parts::system::MEMORY_BYTES;

const IPC_PRIVATE: u32 = 0;
const PERMISSIONS: u32 = 0o777;
/// The bit of a mode that says that the segment ends with its last attachment.
const SHM_DEST: u32 = 0o1000;
/// Linux's default for `kernel.shmmni`.
const SEGMENTS_MAX: usize = 4096;

struct Segment {
    content: host::File,
    /// Each mapping holds a clone.
    inode: Rc<u64>,
    bytes: u64,
    key: u32,
    mode: u32,
    /// The IDs of a user and a group.
    owner: [u32; 2],
    creator: u32,
    last_process: u32,
    attached_at: u64,
    detached_at: u64,
    changed_at: u64,
}

impl Segment {
    fn attachments(&self) -> u64 {
        Rc::strong_count(&self.inode) as u64 - 1
    }

    /// Checks access to the segment. All processes run as the same user, so only the owner's
    /// permissions count.
    fn require_access(&self, user: u32, wanted: u64) -> Result<(), Errno> {
        if user == 0 || u64::from(self.mode >> 6) & wanted == wanted { Ok(()) } else { Err(EACCES) }
    }

    /// Writes a `shmid_ds`.
    fn write_status(&self, user: u32, to: u64) {
        let [owner, group] = self.owner;
        user::write(to, [self.key, owner, group, user, user, self.mode, 0, 0, 0, 0, 0, 0]);
        user::write(to + 48, [self.bytes, self.attached_at, self.detached_at, self.changed_at]);
        user::write(to + 80, [self.creator, self.last_process]);
        user::write(to + 88, [self.attachments(), 0, 0]);
    }
}

#[derive(Default)]
pub struct Segments {
    /// The segments by their IDs, which are never reused.
    all: BTreeMap<u32, Segment>,
    made: u32,
}

impl Segments {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Ends the segments that were removed, and are no longer attached.
    pub fn forget_removed(&mut self) {
        self.all.retain(|_, segment| segment.mode & SHM_DEST == 0 || segment.attachments() > 0);
    }
}

pub struct SegmentCalls<'a> {
    pub segments: &'a mut Segments,
    pub files: &'a mut Files,
    pub space: &'a mut Space,
    pub process: u32,
    pub user: u32,
    /// In seconds since 1970.
    pub now: u64,
}

impl SegmentCalls<'_> {
    pub fn shmget(&mut self, key: u32, bytes: u64, flags: u32) -> Outcome {
        const IPC_CREAT: u32 = 0o1000;
        const IPC_EXCL: u32 = 0o2000;
        match self.segments.all.iter().find(|(_, segment)| segment.key == key) {
            _ if key == IPC_PRIVATE => self.create(key, bytes, flags),
            None if flags & IPC_CREAT != 0 => self.create(key, bytes, flags),
            None => Err(ENOENT.into()),
            Some(_) if flags & IPC_CREAT != 0 && flags & IPC_EXCL != 0 => Err(EEXIST.into()),
            Some((_, segment)) if bytes > segment.bytes => Err(EINVAL.into()),
            Some((&id, segment)) => {
                // A permission that the flags name for the owner, the group or others is wanted.
                segment
                    .require_access(self.user, u64::from(flags >> 6 | flags >> 3 | flags) & 7)?;
                Ok(id.into())
            }
        }
    }

    fn create(&mut self, key: u32, bytes: u64, flags: u32) -> Outcome {
        const SHM_HUGETLB: u32 = 0o4000;
        if bytes.cast_signed() <= 0 {
            return Err(EINVAL.into());
        }
        if bytes > MEMORY_BYTES || flags & SHM_HUGETLB != 0 {
            return Err(ENOMEM.into());
        }
        if self.segments.all.len() == SEGMENTS_MAX {
            return Err(ENOSPC.into());
        }
        let segment = Segment {
            content: host::File::anonymous(),
            inode: Rc::new(self.files.new_number()),
            bytes,
            key,
            mode: flags & PERMISSIONS,
            owner: [self.user; 2],
            creator: self.process,
            last_process: 0,
            attached_at: 0,
            detached_at: 0,
            changed_at: self.now,
        };
        segment.content.set_length(bytes.next_multiple_of(PAGE));
        self.segments.made += 1;
        self.segments.all.insert(self.segments.made, segment);
        Ok(self.segments.made.into())
    }

    pub fn shmat(&mut self, id: u32, address: u64, flags: u32) -> Outcome {
        const SHM_RDONLY: u32 = 0o1_0000;
        const SHM_RND: u32 = 0o2_0000;
        const SHM_REMAP: u32 = 0o4_0000;
        const SHM_EXEC: u32 = 0o10_0000;
        let segment = self.segments.all.get_mut(&id).ok_or(EINVAL)?;
        let start = if flags & SHM_RND != 0 { address / PAGE * PAGE } else { address };
        let placement = match (start, flags & SHM_REMAP != 0) {
            (0, false) => 0,
            (0, true) => return Err(EINVAL.into()),
            (_, false) => MAP_FIXED_NOREPLACE,
            (_, true) => MAP_FIXED,
        };
        let (mut protection, mut wanted) =
            if flags & SHM_RDONLY != 0 { (PROT_READ, R_OK) } else { (PROT_RW, R_OK | W_OK) };
        if flags & SHM_EXEC != 0 {
            protection |= PROT_EXEC;
            wanted |= X_OK;
        }
        segment.require_access(self.user, wanted)?;
        self.space.prepare_mapping(start, segment.bytes, placement)?;
        let arguments =
            [start, segment.bytes, protection, MAP_SHARED | placement, segment.content.0, 0];
        let mapped = self.space.memory.map(arguments, Some(segment.inode.clone()));
        let start = mapped.map_err(|errno| if errno == EEXIST { EINVAL } else { errno })?;
        segment.last_process = self.process;
        segment.attached_at = self.now;
        // The new mapping may have replaced the last attachment of another segment.
        self.segments.forget_removed();
        Ok(start)
    }

    pub fn shmdt(&mut self, address: u64) -> Outcome {
        let attached = self.segments.all.values_mut().find_map(|segment| {
            let pieces = self.space.memory().pieces(*segment.inode, address);
            (!pieces.is_empty()).then_some((segment, pieces))
        });
        let (segment, pieces) = attached.ok_or(EINVAL)?;
        for piece in pieces {
            self.space.munmap(piece.start, piece.end - piece.start)?;
        }
        segment.last_process = self.process;
        segment.detached_at = self.now;
        self.segments.forget_removed();
        Ok(0)
    }

    /// Serves `shmctl`. All processes run as the user who has created the segment, so IPC_RMID and
    /// IPC_SET are always permitted.
    pub fn shmctl(&mut self, id: u32, command: u32, status: u64) -> Outcome {
        const IPC_RMID: u32 = 0;
        const IPC_SET: u32 = 1;
        const IPC_STAT: u32 = 2;
        const IPC_INFO: u32 = 3;
        const SHM_LOCK: u32 = 11;
        const SHM_UNLOCK: u32 = 12;
        const SHM_STAT: u32 = 13;
        const SHM_STAT_ANY: u32 = 15;
        if let IPC_INFO | SHM_STAT..=SHM_STAT_ANY = command {
            return refuse("list the segments or the limits of shared memory", EINVAL);
        }
        let segment = self.segments.all.get_mut(&id).ok_or(EINVAL)?;
        match command {
            IPC_RMID => {
                segment.key = IPC_PRIVATE;
                segment.mode |= SHM_DEST;
                self.segments.forget_removed();
            }
            IPC_SET => {
                let [_, owner, group, _, _, mode] = user::read::<[u32; 6]>(status);
                segment.owner = [owner, group];
                segment.mode = segment.mode & !PERMISSIONS | mode & PERMISSIONS;
                segment.changed_at = self.now;
            }
            IPC_STAT => {
                segment.require_access(self.user, R_OK)?;
                segment.write_status(self.user, status);
            }
            // These commands only control swapping, so they are ignored, as `mlock` is.
            SHM_LOCK | SHM_UNLOCK => {}
            _ => return Err(EINVAL.into()),
        }
        Ok(0)
    }
}
