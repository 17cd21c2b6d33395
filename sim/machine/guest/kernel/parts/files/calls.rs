//! The system calls on open regular files. The caller holds their descriptions.

use alloc::rc::Rc;
use alloc::vec::Vec;

use super::{Files, LOCAL};
use crate::abi::*;
use crate::buffers::Buffers;
use crate::outcome::{Channel, DescriptionId, Outcome, Stop, done};
use crate::parts::descriptors::{Descriptions, Device, Object};
use crate::parts::scheduler::Scheduler;
use crate::parts::world::World;
use crate::protocol::{AT_END, CLAIMS, Call, FileOperation, Program};

pub struct FileCalls<'a> {
    pub files: &'a mut Files,
    pub descriptions: &'a mut Descriptions,
    pub scheduler: &'a mut Scheduler,
    pub world: &'a mut World,
    pub program: &'a Program,
}

impl FileCalls<'_> {
    pub fn read(&mut self, id: DescriptionId, to: Buffers, at: Option<u64>) -> Outcome {
        let offset = self.lock_offset(id, at)?;
        let (handle, inode) = self.handle_and_inode(id)?;
        let inode = self.files.inode_mut(inode);
        // A server knows the lengths of its files. An application may share its disk with a server
        // that extends them, so its reads are not cut at the length that it knows.
        let length = if self.program.is_server { inode.status.length } else { u64::MAX };
        let wanted = to.length().min(length.saturating_sub(offset));
        let count = match &inode.page_cache {
            _ if wanted == 0 => 0,
            // The page cache serves the read if the file is local, or if the disk may lack stores
            // through a mapping.
            Some(cache) if inode.is_local || inode.disk_hashes.is_some() => {
                let mut count = 0;
                for slice in to.slices() {
                    count += cache.read_at(offset + count, slice) as u64;
                }
                count
            }
            _ => {
                let read = || FileOperation::Read { handle, offset, count: wanted };
                to.scatter(0, &self.world.on_disk(self.scheduler, read)?.bytes)
            }
        };
        if at.is_none() {
            self.files.open[id].offset = offset + count;
        }
        Ok(count)
    }

    pub fn write(&mut self, id: DescriptionId, from: Buffers, at: Option<u64>) -> Outcome {
        let flags = self.descriptions[id].flags();
        let (handle, inode) = self.handle_and_inode(id)?;
        let count = from.length();
        let offset = if flags & O_APPEND != 0 { AT_END } else { self.lock_offset(id, at)? };
        let syncs = flags & O_DSYNC != 0;
        let write = || FileOperation::Write { handle, offset, bytes: from.to_vec(), syncs };
        let (count, end) = match (handle, offset) {
            _ if count == 0 => return Ok(0),
            (LOCAL, AT_END) => (count, self.files.inode_mut(inode).status.length + count),
            (LOCAL, _) => (count, offset + count),
            _ => self.world.on_disk(self.scheduler, write).map(|it| (it.count, it.end))?,
        };
        self.files.inode_mut(inode).note_write(from, count, end);
        if at.is_none() {
            self.files.open[id].offset = end;
        }
        Ok(count)
    }

    pub fn lseek(&mut self, id: DescriptionId, distance: i64, whence: u32) -> Outcome {
        let (offset, length) = match &self.descriptions[id].object {
            Object::File => (self.lock_offset(id, None)?, self.length(id)),
            Object::Node(node) => (node.position, 0),
            Object::Device(Device::Output(_)) | Object::Pipe(_) | Object::Socket => {
                return Err(ESPIPE.into());
            }
            // The other objects have no offset. As on Linux, a seek succeeds and does nothing.
            _ => return Ok(0),
        };
        let new = match whence.into() {
            SEEK_SET => u64::try_from(distance).or(Err(EINVAL))?,
            SEEK_CUR => offset.checked_add_signed(distance).ok_or(EINVAL)?,
            SEEK_END => length.checked_add_signed(distance).ok_or(EINVAL)?,
            // These behave as on a file system that does not report holes.
            SEEK_DATA | SEEK_HOLE if distance as u64 >= length => return Err(ENXIO.into()),
            SEEK_DATA => distance as u64,
            SEEK_HOLE => length,
            _ => return Err(EINVAL.into()),
        };
        match &mut self.descriptions[id].object {
            _ if (new as i64) < 0 => return Err(EINVAL.into()),
            Object::Node(node) => node.position = new,
            _ => self.files.open[id].offset = new,
        }
        Ok(new)
    }

    pub fn fsync(&mut self, id: DescriptionId) -> Outcome {
        let Object::Node(node) = &self.descriptions[id].object else { return self.sync_file(id) };
        match self.await_sync(FileOperation::SyncDirectory { path: node.path.clone() }) {
            // The directory was removed, so it has no entries to sync.
            Err(Stop::Errno(ENOENT | ENOTDIR)) => Ok(0),
            outcome => outcome,
        }
    }

    /// Syncs a mapped file through any description by which it was mapped. Shared memory without
    /// a file has none, and needs no sync.
    pub fn sync_mapped(&mut self, inode: u64) -> Outcome {
        let mapper = self.files.inodes.get(&inode).and_then(|inode| inode.mappers.keys().next());
        mapper.copied().map_or(Ok(0), |id| self.sync_file(id))
    }

    fn sync_file(&mut self, id: DescriptionId) -> Outcome {
        let (handle, inode) = self.handle_and_inode(id)?;
        if handle == LOCAL {
            return Ok(0);
        }
        self.files.inode_mut(inode).write_back(self.world, self.scheduler.now());
        self.await_sync(FileOperation::Sync { handle })
    }

    /// Like `World::on_disk`, but the turn goes on, because a sync takes longer than a turn.
    fn await_sync(&mut self, operation: FileOperation) -> Outcome {
        self.world.ask(self.scheduler, |thread| Call::File { thread, operation }).and(Ok(0))
    }

    pub fn sync_all(&mut self) -> Outcome {
        self.files.write_back_all(self.world, self.scheduler.now());
        self.world.on_disk(self.scheduler, || FileOperation::SyncAll {}).and(Ok(0))
    }

    pub fn truncate(&mut self, id: DescriptionId, length: u64) -> Outcome {
        // Some assertion SDKs truncate `/dev/claims` first, and stop using it if that fails.
        if let Object::Device(Device::Output(CLAIMS)) = self.descriptions[id].object {
            return Ok(0);
        }
        let (handle, inode) = self.handle_and_inode(id)?;
        if !self.descriptions[id].is_writable() {
            return Err(EINVAL.into());
        }
        if handle != LOCAL {
            self.world.on_disk(self.scheduler, || FileOperation::SetLength { handle, length })?;
        }
        done(self.files.resize(inode, length))
    }

    /// Serves `fallocate`. It makes its checks in the order of Linux.
    pub fn fallocate(&mut self, id: DescriptionId, mode: u32, start: u64, length: u64) -> Outcome {
        let mode = u64::from(mode);
        let extends = mode & FALLOC_FL_KEEP_SIZE == 0;
        let zeroes = match mode & !FALLOC_FL_KEEP_SIZE {
            _ if (start as i64) < 0 || length as i64 <= 0 => return Err(EINVAL.into()),
            0 => false,
            FALLOC_FL_ZERO_RANGE => true,
            FALLOC_FL_PUNCH_HOLE if !extends => true,
            // Many real file systems cannot collapse or insert a range either.
            _ => return Err(EOPNOTSUPP.into()),
        };
        let (handle, inode) = match self.descriptions[id].object {
            _ if !self.descriptions[id].is_writable() => return Err(EBADF.into()),
            Object::File => self.handle_and_inode(id)?,
            Object::Pipe(_) | Object::Device(Device::Output(_)) => return Err(ESPIPE.into()),
            _ => return Err(ENODEV.into()),
        };
        let end = (start as i64).checked_add(length as i64).ok_or(EFBIG)? as u64;
        if handle != LOCAL {
            let allocate = || FileOperation::Allocate { handle, mode, start, end };
            self.world.on_disk(self.scheduler, allocate)?;
        }
        let inode = self.files.inode_mut(inode);
        if zeroes {
            inode.note_zeros(start, end);
        }
        if extends {
            inode.set_length(inode.status.length.max(end));
        }
        Ok(0)
    }

    /// Gives a file a page cache for `mmap`. Returns its inode, which the mapping is to keep.
    pub fn prepare_mapping(
        &mut self,
        id: DescriptionId,
        protection: u64,
        flags: u64,
    ) -> Outcome<Rc<u64>> {
        let can_store = flags & MAP_SHARED != 0 && protection & PROT_WRITE != 0;
        let (handle, number) = self.handle_and_inode(id).map_err(|_| ENODEV)?;
        if !self.descriptions[id].is_readable()
            || (can_store && !self.descriptions[id].is_writable())
        {
            return Err(EACCES.into());
        }
        // Each retry of the call takes one part of the file, and then blocks to ask for the next.
        while self.files.inode_mut(number).page_cache.is_none() {
            let offset = self.files.inode_mut(number).loaded_bytes();
            let loaded = self.world.on_disk(self.scheduler, || match offset {
                0 => FileOperation::Load { handle },
                offset => FileOperation::LoadFrom { handle, offset },
            })?;
            self.files.inode_mut(number).load(loaded);
        }
        if can_store && self.files.misses_stores(number) {
            self.files.inode_mut(number).track_stores();
            // An empty write-back tells the world that this file will have others.
            let announcement = Call::WriteBack { inode: number, offset: 0, bytes: Vec::new() };
            self.world.tell(self.scheduler.now(), &announcement);
        }
        let mapper = self.files.inode_mut(number).mappers.entry(id).or_insert_with(|| {
            self.descriptions.add_reference(id);
            Rc::new(number)
        });
        Ok(mapper.clone())
    }

    fn handle_and_inode(&self, id: DescriptionId) -> Outcome<(u32, u64)> {
        self.files.get(id).map(|file| (file.handle, *file.inode))
    }

    fn length(&self, id: DescriptionId) -> u64 {
        self.files.known_status(self.descriptions, id, self.program.user).length
    }

    /// Returns the given offset, or else the file's own. In that case it locks the file's offset
    /// until the call ends, and blocks if another thread has locked it.
    fn lock_offset(&mut self, id: DescriptionId, given: Option<u64>) -> Outcome {
        if let Some(offset) = given {
            return if (offset as i64) < 0 { Err(EINVAL.into()) } else { Ok(offset) };
        }
        let thread = self.scheduler.current().id;
        let file = &mut self.files.open[id];
        let locker = *file.offset_locker.get_or_insert(thread);
        if locker == thread {
            Ok(file.offset)
        } else {
            self.scheduler.block(Channel::Description(id))
        }
    }
}
