//! Open regular files, and their inodes. Most have their content on the simulator's disk.
//!
//! A memory-mapped file also has a copy in real memory, which acts as the page cache. Programs map
//! that copy, and each write updates it too. What they store through a mapping is written back at a
//! sync, when the file is no longer used, and when the guest ends.
//!
//! A **local** file has only a page cache: it is a file of the real machine, of `/proc`, or of
//! `memfd_create`.

mod calls;
mod inode;
pub mod status;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;

pub use self::calls::FileCalls;
use self::inode::Inode;
use self::status::GUEST_INODES;
use super::memory::Memory;
use super::scheduler::Scheduler;
use super::world::{World, give_up};
use crate::abi::*;
use crate::machine::host;
use crate::outcome::{Channel, DescriptionId, Outcome};
use crate::protocol::{Reply, Status};
use crate::slots::Slots;

/// The handle of a local file, which the world does not hold open.
const LOCAL: u32 = 0;

pub struct OpenFile {
    /// The world's handle for the file, or `LOCAL`.
    pub handle: u32,
    inode: Rc<u64>,
    path: String,
    pub offset: u64,
    /// The ID of the thread whose pending call has locked `offset`.
    offset_locker: Option<u32>,
}

#[derive(Default)]
pub struct Files {
    /// The open files, indexed by `DescriptionId`.
    open: Slots<OpenFile>,
    /// The inodes that are open or mapped.
    inodes: BTreeMap<u64, Inode>,
    /// How many inode numbers `new_number` has given out.
    made: u64,
}

impl Files {
    /// A number for an inode that exists only in the guest.
    pub fn new_number(&mut self) -> u64 {
        self.made += 1;
        GUEST_INODES | self.made
    }

    /// Adds the file that the world has opened with these flags. If the reply has a `target`, that
    /// file of the real machine serves as the page cache.
    pub fn open(&mut self, id: DescriptionId, reply: Reply, status: Status, flags: u64) {
        let Reply { handle, path, target, sites, .. } = reply;
        let open_real_file = || {
            host::File::open(&target).unwrap_or_else(|Errno(errno)| {
                give_up(format!("open {target} (errno {errno})"), Vec::new())
            })
        };
        // The length of a file that is open already may have changed since the reply was made.
        let inode = self.inodes.entry(status.inode).or_insert_with(|| Inode {
            number: Rc::new(status.inode),
            status,
            is_local: handle == LOCAL,
            page_cache: (!target.is_empty()).then(open_real_file),
            sites,
            ..Inode::default()
        });
        if flags & O_TRUNC != 0 {
            inode.set_length(0);
        }
        let inode = inode.number.clone();
        self.open.insert(id, OpenFile { handle, inode, path, offset: 0, offset_locker: None });
    }

    /// Adds a local file with this content, and gives it a new inode number.
    pub fn open_in_memory(
        &mut self,
        id: DescriptionId,
        path: String,
        status: Status,
        content: &[u8],
    ) {
        let status = Status { inode: self.new_number(), length: content.len() as u64, ..status };
        self.open(id, Reply { path, ..Reply::default() }, status, 0);
        self.inode_mut(status.inode).page_cache = Some(host::File::holding(content));
    }

    pub fn close(&mut self, id: DescriptionId) {
        self.open.remove(id);
    }

    /// Fails unless the description is that of a regular file.
    pub fn get(&self, id: DescriptionId) -> Outcome<&OpenFile> {
        Ok(self.open.get(id).ok_or(EINVAL)?)
    }

    /// The world's handle for a description, if that is a regular file on the disk.
    pub fn handle(&self, id: DescriptionId) -> Option<u32> {
        self.open.get(id).map(|file| file.handle).filter(|handle| *handle != LOCAL)
    }

    pub fn set_offset(&mut self, id: DescriptionId, offset: u64) {
        self.open[id].offset = offset;
    }

    /// Lets other threads move a description's offset, if the thread with this ID has locked that.
    pub fn unlock_offset(&mut self, scheduler: &mut Scheduler, id: DescriptionId, thread: u32) {
        if let Some(file) = self.open.get_mut(id)
            && file.offset_locker == Some(thread)
        {
            file.offset_locker = None;
            scheduler.wake_all(Channel::Description(id));
        }
    }

    pub fn paths_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.open.values_mut().map(|file| &mut file.path)
    }

    /// Notes the new length of a file, if that is open.
    pub fn resize(&mut self, inode: u64, length: u64) {
        if let Some(inode) = self.inodes.get_mut(&inode) {
            inode.set_length(length);
        }
    }

    fn inode_mut(&mut self, number: u64) -> &mut Inode {
        self.inodes.get_mut(&number).expect("it is open")
    }
}

/// Files that are mapped.
impl Files {
    pub fn page_cache(&self, inode: u64) -> &host::File {
        self.inodes[&inode].page_cache.as_ref().expect("it was loaded")
    }

    /// The offsets at which instructions are patched in a file that has a page cache.
    pub fn sites(&self, inode: u64) -> &[u64] {
        &self.inodes[&inode].sites
    }

    /// Whether the file is on the disk, but `Inode::track_stores` has not been called for it, so
    /// that stores through a shared mapping would never be written back.
    pub fn misses_stores(&self, inode: u64) -> bool {
        self.inodes.get(&inode).is_some_and(|inode| !inode.is_local && inode.disk_hashes.is_none())
    }

    /// The files whose page cache a checkpoint must copy and map again. Libraries never change.
    /// `None` if any other mapping of a file is private, is local or may have been stored to,
    /// because such memory cannot be copied like this.
    pub fn inodes_to_copy(&self, memory: &Memory) -> Option<BTreeSet<u64>> {
        // A file that was mapped earlier still has its page cache, and may be mapped again.
        let unmapped = self.inodes.iter().filter(|(_, it)| it.is_loaded && it.mappers.is_empty());
        memory
            .mapped_inodes()
            .chain(unmapped.map(|(inode, _)| (*inode, true)))
            .map(|(inode, is_shared)| (is_shared && self.misses_stores(inode)).then_some(inode))
            .collect()
    }

    /// Copies the page cache of a file that `inodes_to_copy` has named.
    pub fn copy_page_cache(&self, inode: u64) -> host::File {
        let Inode { status, data_end, .. } = &self.inodes[&inode];
        let copy = host::File::anonymous();
        let mut buffer = alloc::vec![0; 64 << 10];
        for offset in (0..*data_end).step_by(buffer.len()) {
            let count = self.page_cache(inode).read_at(offset, &mut buffer);
            copy.write_at(offset, &buffer[..count]);
        }
        copy.set_length(status.length);
        copy
    }

    pub fn replace_page_cache(&mut self, inode: u64, cache: host::File) {
        self.inode_mut(inode).page_cache = Some(cache);
    }

    pub fn write_back_all(&mut self, world: &mut World, now: u64) {
        for inode in self.inodes.values_mut() {
            inode.write_back(world, now);
        }
    }

    /// Takes the descriptions whose mappings are all gone. The caller must release them.
    pub fn take_former_mappers(&mut self) -> Vec<DescriptionId> {
        let mappers = self.inodes.values_mut().map(|inode| &mut inode.mappers);
        let unmapped =
            mappers.flat_map(|all| all.extract_if(.., |_, it| Rc::strong_count(it) == 1));
        unmapped.map(|(id, _)| id).collect()
    }

    /// Writes back and forgets the inodes that are no longer open.
    pub fn forget_closed_inodes(&mut self, world: &mut World, now: u64) {
        let closed = self.inodes.extract_if(.., |_, inode| Rc::strong_count(&inode.number) == 1);
        for (_, mut inode) in closed {
            inode.write_back(world, now);
        }
    }
}
