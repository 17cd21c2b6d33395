//! System calls on open regular files. Most have their content on the simulator's disk.
//!
//! A memory-mapped file also has a copy in real memory, which acts as the page cache. Programs map
//! that copy, and each write updates it too. What they store through a mapping is written back at a
//! sync, when the file is no longer used, and when the guest ends.
//!
//! A **local** file has only a page cache: it is a file of the real machine, of `/proc`, or of
//! `memfd_create`.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;

use super::descriptors::{Buffers, DescriptionId, Device, Object};
use super::locks::Lock;
use crate::abi::*;
use crate::layout::{LIBRARIES, PAGE};
use crate::machine::{host, user};
use crate::protocol::{AT_END, Call, FileOperation, LOADED_MAX, Reply, Status};
use crate::random::mix;
use crate::scheduler::Channel;
use crate::{Kernel, Outcome};

#[derive(Clone)]
pub struct OpenFile {
    /// The world's name for it; 0 for a local file.
    pub handle: u32,
    inode: Rc<u64>,
    pub path: String,
    pub offset: u64,
    /// The thread that is about to move the offset.
    mover: Option<u32>,
}

#[derive(Default)]
struct Inode {
    /// Each open file holds a clone.
    number: Rc<u64>,
    /// The same number, of which each mapping holds a clone.
    mapped: Rc<u64>,
    /// The descriptions that stay open, with their locks, as long as it is mapped.
    mappers: BTreeSet<DescriptionId>,
    status: Status,
    is_local: bool,
    page_cache: Option<host::File>,
    /// The page cache of a large file, and its length, while its parts arrive. The program must
    /// not write the file meanwhile.
    loading: Option<(host::File, u64)>,
    /// Unless there are stores, the page cache has only zeros from this offset on.
    written: u64,
    /// If programs store through mappings: the hash of each page as the disk has it, by its offset.
    /// That of zeros is 0, and left out.
    stores: Option<BTreeMap<u64, u64>>,
    sites: Vec<u64>,
}

#[derive(Default)]
pub struct Files {
    /// Those that are open or mapped.
    inodes: BTreeMap<u64, Inode>,
    pub locks: Vec<Lock>,
    /// How many inodes were made here.
    made: u64,
}

impl Files {
    /// A number for an inode that the world does not know.
    pub fn new_number(&mut self) -> u64 {
        self.made += 1;
        1 << 40 | self.made
    }

    pub fn opened(&mut self, reply: Reply, status: Status, truncates: bool) -> OpenFile {
        let Reply { handle, path, target, sites, .. } = reply;
        let real = || {
            host::File::open(&target).unwrap_or_else(|Errno(errno)| {
                crate::world::give_up(format!("open {target} (errno {errno})"), Vec::new())
            })
        };
        // The length of a file that is open already may have changed since the reply was made.
        let inode = self.inodes.entry(status.inode).or_insert_with(|| Inode {
            number: Rc::new(status.inode),
            mapped: Rc::new(status.inode),
            status,
            is_local: handle == 0,
            page_cache: (!target.is_empty()).then(real),
            sites,
            ..Inode::default()
        });
        if truncates {
            inode.set_length(0);
        }
        OpenFile { handle, inode: inode.number.clone(), path, offset: 0, mover: None }
    }

    pub fn open_in_memory(&mut self, path: String, status: Status, content: &[u8]) -> OpenFile {
        let status = Status { inode: self.new_number(), length: content.len() as u64, ..status };
        let file = self.opened(Reply { path, ..Reply::default() }, status, false);
        self.inode(status.inode).page_cache = Some(host::File::holding(content));
        file
    }

    fn inode(&mut self, number: u64) -> &mut Inode {
        self.inodes.get_mut(&number).expect("it is open")
    }

    /// As it was when the file was opened, except for its length.
    pub fn status(&self, file: &OpenFile) -> Status {
        self.inodes[&file.inode].status
    }

    /// Notes the new length of a file, if that is open.
    pub fn resize(&mut self, inode: u64, length: u64) {
        self.inodes.get_mut(&inode).into_iter().for_each(|it| it.set_length(length));
    }

    /// The offsets at which instructions are patched in a file that has a page cache.
    pub fn sites(&self, inode: u64) -> &[u64] {
        &self.inodes[&inode].sites
    }

    /// Whether stores through a shared mapping would never reach the disk.
    pub fn misses_stores(&self, inode: u64) -> bool {
        self.inodes.get(&inode).is_some_and(|it| !it.is_local && it.stores.is_none())
    }

    /// A copy of a file's page cache.
    pub fn copy_page_cache(&self, inode: u64) -> host::File {
        let (Inode { status, page_cache, written, .. }, copy) =
            (&self.inodes[&inode], host::File::anonymous());
        let mut buffer = alloc::vec![0; 64 << 10];
        for offset in (0..*written).step_by(buffer.len()) {
            let count = page_cache.as_ref().expect("it is mapped").read_at(offset, &mut buffer);
            copy.write_at(offset, &buffer[..count]);
        }
        copy.set_length(status.length);
        copy
    }

    pub fn replace_page_cache(&mut self, inode: u64, cache: host::File) {
        self.inode(inode).page_cache = Some(cache);
    }
}

impl Inode {
    fn set_length(&mut self, length: u64) {
        let before = core::mem::replace(&mut self.status.length, length);
        if before != length {
            self.page_cache.iter().for_each(|it| it.set_length(length));
        }
        if let Some(stores) = self.stores.as_mut().filter(|_| length < before) {
            stores.retain(|offset, _| *offset < length);
            self.forget_hashes(length, length);
        }
    }

    /// Makes these pages count as changed, because the disk no longer has what their hashes say.
    fn forget_hashes(&mut self, start: u64, end: u64) {
        if let Some(hashes) = &mut self.stores {
            hashes.extend((start / PAGE..end.div_ceil(PAGE)).map(|page| (page * PAGE, 1)));
        }
    }

    /// The pages that have changed since the last call.
    fn take_changed_pages(&mut self) -> Vec<Call> {
        let Some((stores, cache)) = self.stores.as_mut().zip(self.page_cache.as_ref()) else {
            return Vec::new();
        };
        let changed = |offset: u64| {
            let mut page = [0; PAGE as usize];
            let count = cache.read_at(offset, &mut page);
            let hash =
                page.as_chunks().0.iter().fold(0, |all, it| mix(all, u64::from_le_bytes(*it)));
            (hash != *stores.get(&offset).unwrap_or(&0)).then(|| {
                stores.insert(offset, hash);
                Call::WriteBack { inode: *self.number, offset, bytes: page[..count].to_vec() }
            })
        };
        let pages = core::iter::successors(cache.next_data(0), |it| cache.next_data(it + PAGE));
        pages.take_while(|it| *it < self.status.length).filter_map(changed).collect()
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

    fn file(&mut self, id: DescriptionId) -> Outcome<&mut OpenFile> {
        let Object::File(file) = &mut self.descriptions[id].object else {
            return Err(EINVAL.into());
        };
        Ok(file)
    }

    /// The handle and the inode of a file.
    fn names(&mut self, id: DescriptionId) -> Outcome<(u32, u64)> {
        self.file(id).map(|file| (file.handle, *file.inode))
    }

    /// The given offset, or else that of the file, which no other thread gets until the call ends.
    fn lock_offset(&mut self, id: DescriptionId, given: Option<u64>) -> Outcome {
        let (thread, file) = (self.threads.current().id, self.file(id)?);
        match given {
            Some(offset) if (offset as i64) < 0 => Err(EINVAL.into()),
            Some(offset) => Ok(offset),
            None if *file.mover.get_or_insert(thread) == thread => Ok(file.offset),
            None => self.block(Channel::Description(id)),
        }
    }

    pub fn unlock_offset(&mut self, id: DescriptionId, thread: u32) {
        if self.file(id).is_ok_and(|file| file.mover.take_if(|it| *it == thread).is_some()) {
            self.wake(Channel::Description(id), u64::MAX);
        }
    }

    pub fn read_file(&mut self, id: DescriptionId, to: Buffers, at: Option<u64>) -> Outcome {
        let (offset, (handle, inode)) = (self.lock_offset(id, at)?, self.names(id)?);
        let inode = self.files.inode(inode);
        // An application may share its disk with a server, which makes files longer.
        let length = if self.program.is_minimal { inode.status.length } else { u64::MAX };
        let count = match (&inode.page_cache, to.length().min(length.saturating_sub(offset))) {
            (_, 0) => 0,
            (Some(cache), _) if inode.is_local || inode.stores.is_some() => to
                .slices()
                .fold(0, |count, slice| count + cache.read_at(offset + count, slice) as u64),
            (_, count) => to
                .scatter(0, &self.on_disk(|| FileOperation::Read { handle, offset, count })?.bytes),
        };
        if at.is_none() {
            self.file(id)?.offset = offset + count;
        }
        Ok(count)
    }

    pub fn write_file(&mut self, id: DescriptionId, from: Buffers, at: Option<u64>) -> Outcome {
        let (flags, (handle, inode), count) =
            (self.descriptions[id].flags, self.names(id)?, from.length());
        let offset = if flags & O_APPEND != 0 { AT_END } else { self.lock_offset(id, at)? };
        let syncs = flags & O_DSYNC != 0;
        let write =
            || FileOperation::Write { handle, offset, bytes: from.gather(0, usize::MAX), syncs };
        let end = match (handle, offset) {
            _ if count == 0 => return Ok(0),
            (0, AT_END) => self.files.inode(inode).status.length + count,
            (0, _) => offset + count,
            _ => self.on_disk(write)?.end,
        };
        let inode = self.files.inode(inode);
        inode.set_length(inode.status.length.max(end));
        inode.written = inode.written.max(end);
        inode.forget_hashes(end - count, end);
        if let Some(cache) = &inode.page_cache {
            from.slices().fold(end - count, |offset, slice| {
                cache.write_at(offset, slice);
                offset + slice.len() as u64
            });
        }
        if at.is_none() {
            self.file(id)?.offset = end;
        }
        Ok(count)
    }

    /// Reads into a temporary mapping, and writes from there.
    pub fn sendfile(&mut self, to: u64, from: u64, place: u64, count: u64) -> Outcome {
        const BYTES_MAX: u64 = 64 << 10;
        let source = self.find(from)?;
        let own = self.file(source)?.offset;
        let offset = if place == 0 { own } else { user::read(place) };
        if self.threads.call().staged.0 == 0 {
            self.threads.call().staged.0 =
                self.mmap([0, BYTES_MAX, PROT_RW, MAP_PRIVATE | MAP_ANONYMOUS, 0, 0])?;
        }
        let (buffer, staged) = self.threads.call().staged;
        let outcome = match staged {
            0 => self.read_file(source, Buffers::One(buffer, count.min(BYTES_MAX)), Some(offset)),
            _ => Ok(staged),
        };
        let outcome = outcome.and_then(|count| {
            self.threads.call().staged.1 = count;
            self.write(to, Buffers::One(buffer, count), None)
        });
        match outcome {
            Err(crate::Stop::Blocked) => return outcome,
            Ok(sent) if place == 0 => self.file(source)?.offset = offset + sent,
            Ok(sent) => user::write(place, offset + sent),
            Err(_) => {}
        }
        self.munmap(buffer, BYTES_MAX).and(outcome)
    }

    pub fn lseek(&mut self, descriptor: u64, distance: i64, whence: u32) -> Outcome {
        let id = self.hold(descriptor)?;
        let (offset, length) = match &self.descriptions[id].object {
            Object::File(_) => (self.lock_offset(id, None)?, self.known_status(id).length),
            Object::Node(node) => (node.position, 0),
            Object::Device(Device::Output(_)) | Object::Pipe(_) | Object::Socket(_) => {
                return Err(ESPIPE.into());
            }
            _ => return Ok(0),
        };
        let new = match whence {
            0..=2 => {
                [0, offset, length][whence as usize].checked_add_signed(distance).ok_or(EINVAL)?
            }
            // SEEK_DATA and SEEK_HOLE, as on a file system that does not report holes.
            3 | 4 if distance as u64 >= length => return Err(ENXIO.into()),
            3 => distance as u64,
            4 => length,
            _ => return Err(EINVAL.into()),
        };
        match &mut self.descriptions[id].object {
            Object::Node(node) => node.position = new,
            _ => self.file(id)?.offset = new,
        }
        Ok(new)
    }

    pub fn sync(&mut self, descriptor: u64) -> Outcome {
        let id = self.hold(descriptor)?;
        if let Object::Node(node) = &self.descriptions[id].object {
            let operation = FileOperation::SyncDirectory { path: node.path.clone() };
            return self.ask(|thread| Call::File { thread, operation }).and(Ok(0));
        }
        let (handle, inode) = self.names(id)?;
        self.sync_file(handle, inode)
    }

    pub fn sync_mapped(&mut self, inode: u64) -> Outcome {
        let mapper = self.files.inodes.get(&inode).and_then(|it| it.mappers.first().copied());
        let Some(id) = mapper else { return Ok(0) };
        let handle = self.file(id)?.handle;
        self.sync_file(handle, inode)
    }

    fn sync_file(&mut self, handle: u32, inode: u64) -> Outcome {
        if handle == 0 {
            return Ok(0);
        }
        self.files.inode(inode).take_changed_pages().iter().for_each(|call| self.tell(call));
        self.ask(|thread| Call::File { thread, operation: FileOperation::Sync { handle } })
            .and(Ok(0))
    }

    pub fn sync_all(&mut self) -> Outcome {
        self.write_back_all();
        self.on_disk(|| FileOperation::SyncAll {}).and(Ok(0))
    }

    pub fn write_back_all(&mut self) {
        let calls =
            Vec::from_iter(self.files.inodes.values_mut().flat_map(Inode::take_changed_pages));
        calls.iter().for_each(|call| self.tell(call));
    }

    pub fn truncate(&mut self, descriptor: u64, length: u64) -> Outcome {
        let id = self.hold(descriptor)?;
        // Some SDKs empty their output first, and give it up if they cannot.
        if let Object::Device(Device::Output(3)) = self.descriptions[id].object {
            return Ok(0);
        }
        let (handle, inode) = self.names(id)?;
        if !self.descriptions[id].is_writable() || (length as i64) < 0 {
            return Err(EINVAL.into());
        } else if handle != 0 {
            self.on_disk(|| FileOperation::SetLength { handle, length })?;
        }
        super::done(self.files.resize(inode, length))
    }

    /// The disk has no notion of allocated blocks, so this only extends the file.
    pub fn fallocate(&mut self, descriptor: u64, mode: u64, end: u64) -> Outcome {
        const KEEP_SIZE: u32 = 1;
        let id = self.hold(descriptor)?;
        match mode as u32 {
            _ if !self.descriptions[id].is_writable() => Err(EBADF.into()),
            0 if end > self.known_status(id).length => self.truncate(descriptor, end),
            0 | KEEP_SIZE => Ok(0),
            _ => Err(EOPNOTSUPP.into()),
        }
    }

    /// Prepares a mapping of a file. Returns its inode and the host's descriptor of its page cache.
    pub fn page_cache(&mut self, descriptor: u64, stores: bool) -> Outcome<(Rc<u64>, u64)> {
        let id = self.hold(descriptor)?;
        let (handle, number) = self.names(id).map_err(|_| ENODEV)?;
        if !self.descriptions[id].is_readable() || stores && !self.descriptions[id].is_writable() {
            return Err(EACCES.into());
        }
        while self.files.inode(number).page_cache.is_none() {
            let offset = self.files.inode(number).loading.as_ref().map_or(0, |it| it.1);
            let loaded = self.on_disk(|| match offset {
                0 => FileOperation::Load { handle },
                offset => FileOperation::LoadFrom { handle, offset },
            })?;
            let inode = self.files.inode(number);
            let cache = inode.loading.take().map_or_else(host::File::anonymous, |it| it.0);
            cache.write_at(offset, &loaded.bytes);
            inode.written = offset + loaded.bytes.len() as u64;
            if loaded.bytes.len() as u64 == LOADED_MAX {
                inode.loading = Some((cache, inode.written));
            } else {
                cache.set_length(inode.status.length);
                (inode.page_cache, inode.sites) = (Some(cache), loaded.sites);
            }
        }
        if stores && self.files.misses_stores(number) {
            let inode = self.files.inode(number);
            inode.stores = Some(BTreeMap::new());
            // The disk has these already.
            inode.take_changed_pages();
            self.tell(&Call::WriteBack { inode: number, offset: 0, bytes: Vec::new() });
        }
        let inode = self.files.inode(number);
        self.descriptions[id].references += u32::from(inode.mappers.insert(id));
        Ok((inode.mapped.clone(), inode.page_cache.as_ref().expect("it was made").0))
    }

    /// The files whose page cache a checkpoint must copy and map again. Libraries never change.
    /// `None` if there is memory that cannot be copied like this.
    pub fn inodes_to_copy(&self) -> Option<BTreeSet<u64>> {
        let regions = self.space.memory.regions.iter().filter(|it| !LIBRARIES.contains(it.0));
        let of_files = regions.filter_map(|(_, it)| Some((**it.inode.as_ref()?, it.is_shared)));
        of_files
            .map(|(inode, is_shared)| {
                (is_shared && self.files.misses_stores(inode)).then_some(inode)
            })
            .collect()
    }

    pub fn close_file(&mut self, file: OpenFile) {
        let handle = file.handle;
        drop(file);
        self.forget_unused_inodes();
        if handle != 0 {
            self.tell(&Call::Release { handle });
        }
    }

    pub fn forget_unused_inodes(&mut self) {
        let unmapped =
            self.files.inodes.values_mut().filter(|it| Rc::strong_count(&it.mapped) == 1);
        for id in Vec::from_iter(unmapped.flat_map(|it| core::mem::take(&mut it.mappers))) {
            self.release(id);
        }
        let unused = self.files.inodes.extract_if(.., |_, it| Rc::strong_count(&it.number) == 1);
        for (_, mut inode) in Vec::from_iter(unused) {
            inode.take_changed_pages().iter().for_each(|call| self.tell(call));
        }
    }
}
