//! `mmap` and related calls. The real kernel maps the memory, at deterministic addresses set here.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Range;

use crate::abi::{
    EINVAL, ENOMEM, Errno, MAP_ANONYMOUS, MAP_DENYWRITE, MAP_FIXED, MAP_FIXED_NOREPLACE,
    MAP_POPULATE, MAP_PRIVATE, MAP_SHARED, PROT_EXEC, PROT_RW, sys,
};
use crate::layout::{LIBRARIES, MAPPINGS, PAGE};
use crate::machine::{host, patch, user};
use crate::random::mix;
use crate::{Kernel, Outcome};

/// The size of the first thread's stack.
pub const STACK_BYTES: u64 = 8 << 20;

const HUGE_PAGE: u64 = 2 << 20;
const MADV_DONTNEED: u64 = 4;
const MADV_FREE: u64 = 8;
const MADV_HUGEPAGE: u64 = 14;
const MADV_POPULATE_READ: u64 = 22;
const MADV_POPULATE_WRITE: u64 = 23;

struct FileMapping {
    range: Range<u64>,
    inode: u64,
    offset: u64,
    protection: u64,
    is_shared: bool,
}

pub struct Memory {
    /// The addresses that were not handed out yet. None is used twice.
    libraries: Range<u64>,
    mappings: Range<u64>,
    of_files: Vec<FileMapping>,
    /// The program has made an anonymous mapping that a fork would share.
    has_shared_pages: bool,
    /// The pages that are writable and not executable. An emulator's `/proc/self/maps` is inexact.
    data: Vec<Range<u64>>,
    /// The program's auxiliary vector.
    pub auxiliary: Vec<u64>,
}

impl Default for Memory {
    fn default() -> Memory {
        let (of_files, has_shared_pages, data, auxiliary) = Default::default();
        Memory {
            libraries: LIBRARIES,
            mappings: MAPPINGS,
            of_files,
            has_shared_pages,
            data,
            auxiliary,
        }
    }
}

impl Memory {
    /// Returns where it starts.
    pub fn map_stack(&mut self) -> u64 {
        let mapped = self.map([0, STACK_BYTES, PROT_RW, MAP_PRIVATE | MAP_ANONYMOUS, 0, 0]);
        mapped.expect("there is room for a stack")
    }

    fn map(&mut self, arguments: [u64; 6]) -> Result<u64, Errno> {
        self.place(arguments).inspect(|at| self.note(*at, arguments[1], arguments[2]))
    }

    /// Records the protection that a range of pages has been given; 0 if it was unmapped.
    pub fn note(&mut self, start: u64, length: u64, protection: u64) {
        let end = (start + length).next_multiple_of(PAGE);
        let outside = |it: &Range<u64>| [it.start..it.end.min(start), it.start.max(end)..it.end];
        self.data = self.data.iter().flat_map(outside).filter(|it| !it.is_empty()).collect();
        self.data.extend((protection == PROT_RW).then_some(start..end));
    }

    pub fn protect(&mut self, start: u64, length: u64, protection: u64) -> Outcome {
        host::change_memory(sys::MPROTECT, [start, length, protection])?;
        self.note(start, length, protection);
        Ok(0)
    }

    /// A hash of the words that are not zero in the program's writable memory, with their
    /// addresses. Code is left out, because patches change it.
    pub fn hash(&mut self, is_emulated: bool) -> u64 {
        // Allocators reserve gigabytes. Anonymous pages that are neither present nor swapped are
        // zero. An emulator's page map is that of its own addresses.
        let pagemap = host::File::open("/proc/self/pagemap").ok().filter(|_| !is_emulated);
        self.data.sort_unstable_by_key(|it| it.start);
        let pages = |&Range { start, end }: &Range<u64>| {
            let is_anonymous = start >= LIBRARIES.end
                && self.of_files.iter().all(|it| it.range.end <= start || end <= it.range.start);
            let mut entries = alloc::vec![0xff; ((end - start) / PAGE * 8) as usize];
            if let Some(pagemap) = pagemap.as_ref().filter(|_| is_anonymous) {
                pagemap.read_at(start / PAGE * 8, &mut entries);
            }
            let is_touched =
                move |page: &u64| entries[((page - start) / PAGE * 8) as usize + 7] >> 6 != 0;
            (start..end).step_by(PAGE as usize).filter(is_touched)
        };
        let addresses = self.data.iter().flat_map(pages).flat_map(|it| (it..it + PAGE).step_by(8));
        addresses.fold(0, |hash, address| match user::load_or_zero(address) {
            0 => hash,
            word => mix(hash, word ^ address),
        })
    }

    fn place(
        &mut self,
        [hint, length, protection, flags, file, offset]: [u64; 6],
    ) -> Result<u64, Errno> {
        let at = |address: u64, placement: u64| {
            let flags = flags & !MAP_POPULATE | placement;
            host::change_memory(sys::MMAP, [address, length, protection, flags, file, offset])
        };
        if flags & (MAP_FIXED | MAP_FIXED_NOREPLACE) != 0 {
            return at(hint, 0);
        }
        let is_free = hint >= 1 << 32 && hint.saturating_add(length) <= MAPPINGS.start;
        if is_free && let Ok(address) = at(hint / PAGE * PAGE, MAP_FIXED_NOREPLACE) {
            return Ok(address);
        }
        // Only the dynamic linker still passes this flag.
        let free =
            if flags & MAP_DENYWRITE != 0 { &mut self.libraries } else { &mut self.mappings };
        if length > free.end - free.start {
            return Err(ENOMEM);
        }
        let address = at(free.start, MAP_FIXED_NOREPLACE)?;
        free.start += length.next_multiple_of(16 * PAGE);
        Ok(address)
    }

    pub fn maps(&self, inode: u64) -> bool {
        self.of_files.iter().any(|it| it.inode == inode)
    }

    /// The files whose page cache a fork must copy and map again. Libraries never change. `None` if
    /// there is memory that cannot be copied like this.
    pub fn shared_inodes(&self) -> Option<BTreeSet<u64>> {
        let others = self.of_files.iter().filter(|it| !LIBRARIES.contains(&it.range.start));
        let inodes = others.map(|it| it.is_shared.then_some(it.inode));
        inodes.collect::<Option<_>>().filter(|_| !self.has_shared_pages)
    }

    /// Makes the mappings of one of those files show another page cache.
    pub fn map_again(&self, inode: u64, cache: &host::File) {
        for it in self.of_files.iter().filter(|it| it.inode == inode) {
            let (Range { start, end }, flags) = (it.range.clone(), MAP_SHARED | MAP_FIXED);
            let arguments = [start, end - start, it.protection, flags, cache.0, it.offset];
            host::change_memory(sys::MMAP, arguments).expect("it replaces a mapping like itself");
        }
    }
}

impl Kernel {
    pub fn mmap(&mut self, mut arguments: [u64; 6]) -> Outcome {
        let [_, length, protection, flags, descriptor, offset] = arguments;
        if flags & MAP_ANONYMOUS != 0 {
            let address = self.memory.map(arguments)?;
            self.memory.has_shared_pages |= flags & MAP_SHARED != 0;
            // Go's heap grows in such steps. Huge pages save a tenth of the time.
            if protection != 0
                && (2 * HUGE_PAGE..=32 * HUGE_PAGE).contains(&length)
                && flags & MAP_FIXED != 0
            {
                let _ = host::change_memory(sys::MADVISE, [address, length, MADV_HUGEPAGE]);
            }
            return Ok(address);
        } else if flags & MAP_SHARED != 0 && protection & PROT_RW == PROT_RW {
            self.unsupported("write to a file through a shared mapping".into());
        }
        let inode;
        (inode, arguments[4]) = self.page_cache(descriptor)?;
        let address = self.memory.map(arguments)?;
        let (range, is_shared) = (address..address + length, flags & MAP_SHARED != 0);
        self.memory.of_files.push(FileMapping { range, inode, offset, protection, is_shared });
        if protection & PROT_EXEC != 0 && !is_shared {
            let sites = self.files.sites(inode).iter();
            for at in sites.filter_map(|it| it.checked_sub(offset)).filter(|at| at + 1 < length) {
                patch::instruction(address + at, protection);
            }
        }
        Ok(address)
    }

    /// Only moves a mapping to a given address. `realloc` copies if it cannot resize one.
    pub fn mremap(&mut self, [from, length, new_length, flags, to, _]: [u64; 6]) -> Outcome {
        const MREMAP_FIXED: u64 = 2;
        if flags & MREMAP_FIXED == 0 || length != new_length {
            return Err(ENOMEM.into());
        }
        host::move_memory(from, to, length)?;
        self.forget_mappings(to, length);
        if self.memory.data.iter().any(|it| it.contains(&from)) {
            self.memory.note(from, length, 0);
            self.memory.note(to, length, PROT_RW);
        }
        for mapping in self.memory.of_files.iter_mut().filter(|it| it.range.start == from) {
            mapping.range = to..to + length;
        }
        Ok(to)
    }

    pub fn madvise(&mut self, start: u64, length: u64, advice: u64) -> Outcome {
        let advice = match u64::from(advice as u32) {
            // What `MADV_FREE` leaves in a page would depend on the host's memory pressure.
            MADV_DONTNEED | MADV_FREE => MADV_DONTNEED,
            // The second copies the pages of a private mapping, so that they miss later writes.
            advice @ (MADV_POPULATE_READ | MADV_POPULATE_WRITE) => advice,
            // Patterns of access, forks, merging, huge pages, dumps and reclaim cannot be seen.
            0..=3 | 10..=21 | 25 => return Ok(0),
            _ => return Err(EINVAL.into()),
        };
        Ok(host::change_memory(sys::MADVISE, [start, length, advice])?)
    }

    pub fn munmap(&mut self, start: u64, length: u64) -> Outcome {
        host::change_memory(sys::MUNMAP, [start, length])?;
        self.forget_mappings(start, length);
        Ok(0)
    }

    fn forget_mappings(&mut self, start: u64, length: u64) {
        let end = (start + length).next_multiple_of(PAGE);
        self.memory.of_files.retain(|it| it.range.start < start || it.range.end > end);
        self.memory.note(start, length, 0);
        self.forget_unused_inodes();
    }
}
