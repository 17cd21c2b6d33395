//! System calls on open files. File content is on the simulator's disk. Offsets, lengths and locks
//! are kept here, since no other process uses that disk.
//!
//! A memory-mapped file also has a copy in real memory, which acts as the page cache. The program
//! maps that copy, and each write updates it too.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::descriptors::{Buffers, Object};
use crate::abi::{EAGAIN, EBADF, EINVAL, ENODEV, EOPNOTSUPP, ESPIPE, O_ACCMODE, O_APPEND};
use crate::machine::host;
use crate::protocol::{AT_END, Call, FileOperation, LOADED_MAX, Reply};
use crate::scheduler::Channel;
use crate::{Kernel, Outcome};

#[derive(Clone, Copy)]
pub struct OpenFile {
    /// The world's name for it.
    handle: u32,
    pub inode: u64,
    offset: u64,
}

/// Locks of one kind do not see those of the other. Each covers the whole file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LockKind {
    Flock,
    OpenFileDescription,
}

struct Lock {
    handle: u32,
    kind: LockKind,
    is_exclusive: bool,
}

#[derive(Default)]
struct Inode {
    length: u64,
    openings: u32,
    locks: Vec<Lock>,
    page_cache: Option<host::File>,
    /// The page cache of a large file, and its length, while its parts arrive. The program must
    /// not write the file meanwhile.
    loading: Option<(host::File, u64)>,
    /// The page cache has only zeros from this offset on.
    written: u64,
    sites: Vec<u64>,
}

#[derive(Default)]
pub struct Files {
    /// Those that are open or mapped.
    inodes: BTreeMap<u64, Inode>,
}

impl Files {
    pub fn opened(&mut self, reply: &Reply, truncates: bool) -> OpenFile {
        // The length of a file that is open already may have changed since the reply was made.
        let new = || Inode { length: reply.length, ..Inode::default() };
        let inode = self.inodes.entry(reply.inode).or_insert_with(new);
        inode.openings += 1;
        if truncates {
            inode.set_length(0);
        }
        OpenFile { handle: reply.handle, inode: reply.inode, offset: 0 }
    }

    fn inode(&mut self, file: &OpenFile) -> &mut Inode {
        self.inodes.get_mut(&file.inode).expect("it is open")
    }

    /// The offsets at which instructions are patched in a file that has a page cache.
    pub fn sites(&self, inode: u64) -> &[u64] {
        &self.inodes[&inode].sites
    }

    /// A copy of a file's page cache.
    pub fn copy_page_cache(&self, inode: u64) -> host::File {
        let (Inode { length, page_cache, written, .. }, copy) =
            (&self.inodes[&inode], host::File::anonymous());
        let mut buffer = alloc::vec![0; 64 << 10];
        for offset in (0..*written).step_by(buffer.len()) {
            let count = page_cache.as_ref().expect("it is mapped").read_at(offset, &mut buffer);
            copy.write_at(offset, &buffer[..count]);
        }
        copy.set_length(*length);
        copy
    }

    pub fn replace_page_cache(&mut self, inode: u64, cache: host::File) {
        self.inodes.get_mut(&inode).expect("it is mapped").page_cache = Some(cache);
    }

    pub fn length(&mut self, file: &OpenFile) -> u64 {
        self.inode(file).length
    }
}

impl Inode {
    fn set_length(&mut self, length: u64) {
        if core::mem::replace(&mut self.length, length) != length {
            self.page_cache.iter().for_each(|it| it.set_length(length));
        }
    }
}

impl Kernel {
    /// Has the world perform an operation, while the current thread waits.
    pub fn on_disk(&mut self, operation: impl FnOnce() -> FileOperation) -> Outcome<Reply> {
        let reply = self.ask(|thread| Call::File { thread, operation: operation() });
        if let Err(crate::Stop::Blocked) = reply {
            self.hurry();
        }
        reply
    }

    fn file(&mut self, descriptor: u64) -> Outcome<&mut OpenFile> {
        let Object::File(file) = self.descriptors.object(descriptor)? else {
            return Err(EINVAL.into());
        };
        Ok(file)
    }

    /// A file that was opened for writing, and its flags.
    fn writable(&mut self, descriptor: u64) -> Outcome<(OpenFile, u64)> {
        let flags = self.descriptors.get(self.descriptors.find(descriptor)?).flags;
        if flags & O_ACCMODE == 0 {
            Err(EBADF.into())
        } else {
            Ok((*self.file(descriptor)?, flags))
        }
    }

    pub fn read_file(&mut self, descriptor: u64, to: Buffers, at: Option<u64>) -> Outcome {
        let file = *self.file(descriptor)?;
        let (handle, offset) = (file.handle, at.unwrap_or(file.offset));
        let count = to.length().min(self.files.length(&file).saturating_sub(offset));
        if count == 0 {
            return Ok(0);
        }
        let count =
            to.scatter(&self.on_disk(|| FileOperation::Read { handle, offset, count })?.bytes);
        if at.is_none() {
            self.file(descriptor)?.offset = offset + count;
        }
        Ok(count)
    }

    pub fn write_file(&mut self, descriptor: u64, from: Buffers, at: Option<u64>) -> Outcome {
        let (file, flags) = self.writable(descriptor)?;
        let offset = if flags & O_APPEND != 0 { AT_END } else { at.unwrap_or(file.offset) };
        let (handle, count) = (file.handle, from.length());
        if count == 0 {
            return Ok(0);
        }
        let write = || FileOperation::Write { handle, offset, bytes: from.gather(usize::MAX) };
        let end = self.on_disk(write)?.length;
        let inode = self.files.inode(&file);
        inode.set_length(inode.length.max(end));
        inode.written = inode.written.max(end);
        if let Some(cache) = &inode.page_cache {
            from.slices().fold(end - count, |offset, slice| {
                cache.write_at(offset, slice);
                offset + slice.len() as u64
            });
        }
        if at.is_none() {
            self.file(descriptor)?.offset = end;
        }
        Ok(count)
    }

    pub fn lseek(&mut self, descriptor: u64, distance: i64, whence: u64) -> Outcome {
        match self.descriptors.object(descriptor)? {
            Object::File(file) => {
                let bases = [0, file.offset, self.files.length(file)];
                let base = bases.get(whence as u32 as usize).ok_or(EINVAL)?;
                file.offset = base.checked_add_signed(distance).ok_or(EINVAL)?;
                Ok(file.offset)
            }
            Object::Directory(directory) if distance == 0 => super::done(directory.unread = None),
            _ => Err(ESPIPE.into()),
        }
    }

    pub fn sync(&mut self, descriptor: u64) -> Outcome {
        let operation = match self.descriptors.object(descriptor)? {
            Object::File(file) => FileOperation::Sync { handle: file.handle },
            Object::Directory(it) => FileOperation::SyncDirectory { path: it.path.clone() },
            _ => return Err(EINVAL.into()),
        };
        self.ask(|thread| Call::File { thread, operation }).and(Ok(0))
    }

    pub fn truncate(&mut self, descriptor: u64, length: u64) -> Outcome {
        // Some SDKs empty their output first, and give it up if they cannot.
        if let Object::Output(3) = self.descriptors.object(descriptor)? {
            return Ok(0);
        }
        let (file, _) = self.writable(descriptor)?;
        self.on_disk(|| FileOperation::SetLength { handle: file.handle, length })?;
        self.files.inode(&file).set_length(length);
        Ok(0)
    }

    /// The disk has no notion of allocated blocks, so this only extends the file.
    pub fn fallocate(&mut self, descriptor: u64, mode: u64, end: u64) -> Outcome {
        const KEEP_SIZE: u32 = 1;
        let (file, _) = self.writable(descriptor)?;
        match mode as u32 {
            0 if end > self.files.length(&file) => self.truncate(descriptor, end),
            0 | KEEP_SIZE => Ok(0),
            _ => Err(EOPNOTSUPP.into()),
        }
    }

    pub fn flock(&mut self, descriptor: u64, operation: u64) -> Outcome {
        let (exclusive, no_blocking, unlock) = (2, 4, 8);
        let wanted = (operation & unlock == 0).then_some(operation & exclusive != 0);
        self.lock(descriptor, LockKind::Flock, wanted, operation & no_blocking == 0)
    }

    /// Takes a lock that is exclusive or not, or with `None` releases it.
    pub fn lock(
        &mut self,
        descriptor: u64,
        kind: LockKind,
        wanted: Option<bool>,
        waits: bool,
    ) -> Outcome {
        let file = *self.file(descriptor)?;
        let (handle, locks) = (file.handle, &mut self.files.inode(&file).locks);
        let mut others = locks.iter().filter(|it| it.kind == kind && it.handle != handle);
        if wanted.is_some_and(|is_exclusive| others.any(|it| is_exclusive || it.is_exclusive)) {
            return if waits { self.block(Channel::Lock) } else { Err(EAGAIN.into()) };
        }
        locks.retain(|it| it.kind != kind || it.handle != handle);
        locks.extend(wanted.map(|is_exclusive| Lock { handle, kind, is_exclusive }));
        self.wake(Channel::Lock, u64::MAX);
        Ok(0)
    }

    /// A file's inode, and the host's descriptor of its page cache.
    pub fn page_cache(&mut self, descriptor: u64) -> Outcome<(u64, u64)> {
        let file = *self.file(descriptor).map_err(|_| ENODEV)?;
        while self.files.inode(&file).page_cache.is_none() {
            let (handle, offset) =
                (file.handle, self.files.inode(&file).loading.as_ref().map_or(0, |it| it.1));
            let loaded = self.on_disk(|| match offset {
                0 => FileOperation::Load { handle },
                offset => FileOperation::LoadFrom { handle, offset },
            })?;
            let inode = self.files.inode(&file);
            let cache = inode.loading.take().map_or_else(host::File::anonymous, |it| it.0);
            cache.write_at(offset, &loaded.bytes);
            inode.written = offset + loaded.bytes.len() as u64;
            if loaded.bytes.len() as u64 == LOADED_MAX {
                inode.loading = Some((cache, inode.written));
            } else {
                cache.set_length(inode.length);
                (inode.page_cache, inode.sites) = (Some(cache), loaded.sites);
            }
        }
        Ok((file.inode, self.files.inode(&file).page_cache.as_ref().expect("it was made").0))
    }

    pub fn close_file(&mut self, file: &OpenFile) {
        let inode = self.files.inode(file);
        inode.openings -= 1;
        inode.locks.retain(|it| it.handle != file.handle);
        self.wake(Channel::Lock, u64::MAX);
        self.forget_unused_inodes();
        self.tell(&Call::Release { handle: file.handle });
    }

    pub fn forget_unused_inodes(&mut self) {
        self.files.inodes.retain(|number, it| it.openings > 0 || self.memory.maps(*number));
    }
}
