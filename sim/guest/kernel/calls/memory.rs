//! `mmap` and related calls. The real kernel maps the memory, at deterministic addresses set here.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use super::descriptors::{Device, Object};
use crate::abi::*;
use crate::layout::{LIBRARIES, MAPPINGS, PAGE};
use crate::machine::{host, patch, user};
use crate::random::mix;
use crate::{Kernel, Outcome};

/// The size of the first thread's stack.
pub const STACK_BYTES: u64 = 8 << 20;

const HUGE_PAGE: u64 = 2 << 20;
const MAP_32BIT: u64 = 0x40;
const MAP_LOCKED: u64 = 0x2000;
const MAP_HUGETLB: u64 = 0x4_0000;
const MADV_DONTNEED: u64 = 4;
const MADV_FREE: u64 = 8;
const MADV_HUGEPAGE: u64 = 14;
const MADV_POPULATE_READ: u64 = 22;
const MADV_POPULATE_WRITE: u64 = 23;

/// Pages that were mapped together, and have the same protection.
#[derive(Clone, Default)]
pub struct Region {
    end: u64,
    protection: u64,
    pub is_shared: bool,
    /// The number of the inode that it shows, which it keeps in use.
    pub inode: Option<Rc<u64>>,
    /// The offset of its first page there.
    offset: u64,
}

#[derive(Clone)]
pub struct Memory {
    /// The addresses that were not handed out yet. None is used twice.
    libraries: Range<u64>,
    mappings: Range<u64>,
    /// By their first addresses.
    pub regions: BTreeMap<u64, Region>,
}

impl Default for Memory {
    fn default() -> Memory {
        Memory { libraries: LIBRARIES, mappings: MAPPINGS, regions: BTreeMap::new() }
    }
}

impl Memory {
    /// Returns where it starts.
    pub fn map_stack(&mut self) -> u64 {
        let mapped = self.map([0, STACK_BYTES, PROT_RW, MAP_PRIVATE | MAP_ANONYMOUS, 0, 0], None);
        mapped.expect("there is room for a stack")
    }

    fn map(&mut self, arguments: [u64; 6], inode: Option<Rc<u64>>) -> Result<u64, Errno> {
        let ([_, length, protection, flags, _, offset], start) =
            (arguments, self.place(arguments)?);
        let region = self.note(start, length, protection);
        (region.is_shared, region.inode, region.offset) = (flags & MAP_SHARED != 0, inode, offset);
        Ok(start)
    }

    /// Records that pages were mapped.
    pub fn note(&mut self, start: u64, length: u64, protection: u64) -> &mut Region {
        self.take(start, length);
        let end = (start + length).next_multiple_of(PAGE);
        self.regions.entry(start).or_insert(Region { end, protection, ..Region::default() })
    }

    /// Removes a range of pages from the regions, and returns what was there.
    fn take(&mut self, start: u64, length: u64) -> Vec<(u64, Region)> {
        let end = (start + length).next_multiple_of(PAGE);
        for at in [start, end] {
            if let Some((first, region)) = self.regions.range_mut(..at).next_back()
                && region.end > at
            {
                let rest = Region { offset: region.offset + (at - first), ..region.clone() };
                region.end = at;
                self.regions.insert(at, rest);
            }
        }
        self.regions.extract_if(start..end, |_, _| true).collect()
    }

    fn region(&self, address: u64) -> Option<(&u64, &Region)> {
        self.regions.range(..=address).next_back().filter(|(_, it)| address < it.end)
    }

    pub fn is_writable(&self, address: u64) -> bool {
        self.region(address).is_some_and(|(_, it)| it.protection & PROT_WRITE != 0)
    }

    /// The inode and the offset of an address in a shared mapping.
    pub fn shared_place(&self, address: u64) -> Option<(u64, u64)> {
        let (start, region) = self.region(address).filter(|(_, it)| it.is_shared)?;
        Some((**region.inode.as_ref()?, region.offset + (address - start)))
    }

    pub fn unmap_all(&self) {
        for (start, region) in &self.regions {
            host::change_memory(sys::MUNMAP, [*start, region.end - start]).expect("it is mapped");
        }
    }

    /// The text of `/proc/self/maps`, without the names of files.
    pub fn listing(&self) -> String {
        let line = |(start, it): (&u64, &Region)| {
            let protection = ["---", "r--", "-w-", "rw-", "--x", "r-x", "-wx", "rwx"]
                [it.protection as usize & 7];
            let sharing = if it.is_shared { 's' } else { 'p' };
            let name = if it.end == MAPPINGS.start + STACK_BYTES { "[stack]" } else { "" };
            format!("{start:08x}-{:08x} {protection}{sharing} 00000000 00:00 0 {name}\n", it.end)
        };
        self.regions.iter().map(line).collect()
    }

    /// A hash of the words that are not zero in the program's writable memory, with their
    /// addresses. Code is left out, because patches change it.
    pub fn hash(&self, is_emulated: bool) -> u64 {
        // Allocators reserve gigabytes. Anonymous pages that are neither present nor swapped are
        // zero. An emulator's page map is that of its own addresses.
        let pagemap = host::File::open("/proc/self/pagemap").ok().filter(|_| !is_emulated);
        let pages = |(&start, region): (&u64, &Region)| {
            let (end, is_anonymous) =
                (region.end, start >= LIBRARIES.end && region.inode.is_none());
            let mut entries = alloc::vec![0xff; ((end - start) / PAGE * 8) as usize];
            if let Some(pagemap) = pagemap.as_ref().filter(|_| is_anonymous) {
                pagemap.read_at(start / PAGE * 8, &mut entries);
            }
            let is_touched =
                move |page: &u64| entries[((page - start) / PAGE * 8) as usize + 7] >> 6 != 0;
            (start..end).step_by(PAGE as usize).filter(is_touched)
        };
        let data = self.regions.iter().filter(|(_, it)| it.protection == PROT_RW);
        let addresses = data.flat_map(pages).flat_map(|it| (it..it + PAGE).step_by(8));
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
            let flags = flags & !(MAP_POPULATE | MAP_LOCKED) | placement;
            host::change_memory(sys::MMAP, [address, length, protection, flags, file, offset])
        };
        if flags & (MAP_FIXED | MAP_FIXED_NOREPLACE) != 0 {
            return at(hint, 0);
        }
        let is_free = hint >= 1 << 32 && hint.saturating_add(length) <= MAPPINGS.start;
        if is_free && let Ok(address) = at(hint / PAGE * PAGE, MAP_FIXED_NOREPLACE) {
            return Ok(address);
        }
        // Only the dynamic linker still passes the first flag.
        let free = if flags & (MAP_DENYWRITE | MAP_32BIT) != 0 {
            &mut self.libraries
        } else {
            &mut self.mappings
        };
        if length > free.end - free.start {
            return Err(ENOMEM);
        }
        let address = at(free.start, MAP_FIXED_NOREPLACE)?;
        free.start += length.next_multiple_of(16 * PAGE);
        Ok(address)
    }

    /// Makes the shared mappings of a file show another page cache.
    pub fn map_again(&self, inode: u64, cache: &host::File) {
        for (start, it) in self.regions.iter().filter(|it| it.1.inode.as_deref() == Some(&inode)) {
            let flags = MAP_SHARED | MAP_FIXED;
            let arguments = [*start, it.end - start, it.protection, flags, cache.0, it.offset];
            host::change_memory(sys::MMAP, arguments).expect("it replaces a mapping like itself");
        }
    }
}

impl Kernel {
    pub fn mmap(&mut self, mut arguments: [u64; 6]) -> Outcome {
        let [hint, length, protection, flags, descriptor, offset] = arguments;
        let is_shared = flags & MAP_SHARED != 0;
        if flags & MAP_HUGETLB != 0 {
            // The host has no huge pages in reserve.
            return Err(ENOMEM.into());
        } else if flags & MAP_FIXED != 0 {
            self.unwatch_generated_code(hint, length);
        }
        if flags & MAP_ANONYMOUS != 0
            || matches!(self.object(descriptor)?, Object::Device(Device::Zero))
        {
            arguments[3] |= MAP_ANONYMOUS;
            let inode = is_shared.then(|| Rc::new(self.files.new_number()));
            let address = self.space.memory.map(arguments, inode)?;
            if protection == PROT_RWX && flags & MAP_FIXED != 0 {
                self.watch_generated_code(address..address + length);
            }
            // Go's heap grows in such steps. Huge pages save a tenth of the time.
            if protection != 0
                && (2 * HUGE_PAGE..=32 * HUGE_PAGE).contains(&length)
                && flags & MAP_FIXED != 0
            {
                let _ = host::change_memory(sys::MADVISE, [address, length, MADV_HUGEPAGE]);
            }
            return Ok(address);
        }
        let inode;
        (inode, arguments[4]) =
            self.page_cache(descriptor, is_shared && protection & PROT_WRITE != 0)?;
        let address = self.space.memory.map(arguments, Some(inode.clone()))?;
        if protection & PROT_EXEC != 0 && !is_shared {
            let sites = self.files.sites(*inode).iter();
            for at in sites.filter_map(|it| it.checked_sub(offset)).filter(|at| at + 1 < length) {
                patch::instruction(address + at, protection);
            }
        }
        Ok(address)
    }

    pub fn mprotect(&mut self, start: u64, length: u64, protection: u64) -> Outcome {
        // The first stack has its whole size from the start.
        const PROT_GROWSDOWN: u64 = 0x100_0000;
        let protection = protection & !PROT_GROWSDOWN;
        self.unwatch_generated_code(start, length);
        host::change_memory(sys::MPROTECT, [start, length, protection])?;
        for (start, region) in self.space.memory.take(start, length) {
            let stores = region.is_shared && protection & PROT_WRITE != 0;
            if stores && region.inode.as_ref().is_some_and(|it| self.files.misses_stores(**it)) {
                self.unsupported("make a shared mapping of a file writable with `mprotect`".into());
            }
            self.space.memory.regions.insert(start, Region { protection, ..region });
        }
        Ok(0)
    }

    /// A mapping that grows always moves.
    pub fn mremap(&mut self, [from, length, new_length, flags, to, _]: [u64; 6]) -> Outcome {
        let [length, new_length] =
            [length, new_length].map(|it| it.min(1 << 47).next_multiple_of(PAGE));
        self.space.memory.region(from).filter(|_| length > 0).ok_or(EFAULT)?;
        self.unwatch_generated_code(from, length);
        // The flags are MREMAP_MAYMOVE and MREMAP_FIXED.
        let to = match flags as u32 {
            0 | 1 if new_length == length => return Ok(from),
            0 | 1 if new_length < length => {
                return self.munmap(from + new_length, length - new_length).and(Ok(from));
            }
            0 => return Err(ENOMEM.into()),
            1 => self
                .space
                .memory
                .map([0, new_length, 0, MAP_PRIVATE | MAP_ANONYMOUS, 0, 0], None)?,
            3 => to,
            _ => return Err(EINVAL.into()),
        };
        host::move_memory((from, length), (to, new_length))?;
        let (_, moved) = self.space.memory.take(from, length).swap_remove(0);
        *self.space.memory.note(to, new_length, 0) = Region { end: to + new_length, ..moved };
        self.forget_unused_inodes();
        Ok(to)
    }

    pub fn msync(&mut self, start: u64, flags: u64) -> Outcome {
        const MS_SYNC: u64 = 4;
        self.space.memory.region(start).ok_or(ENOMEM)?;
        match self.space.memory.shared_place(start) {
            Some((inode, _)) if flags & MS_SYNC != 0 => self.sync_mapped(inode),
            _ => Ok(0),
        }
    }

    /// Every page counts as resident.
    pub fn mincore(&mut self, start: u64, length: u64, to: u64) -> Outcome {
        for index in 0..length.div_ceil(PAGE) {
            self.space.memory.region(start + index * PAGE).ok_or(ENOMEM)?;
            user::write(to + index, 1_u8);
        }
        Ok(0)
    }

    pub fn madvise(&mut self, start: u64, length: u64, advice: u64) -> Outcome {
        let advice = match u64::from(advice as u32) {
            // What `MADV_FREE` leaves in a page would depend on the host's memory pressure.
            MADV_DONTNEED | MADV_FREE => MADV_DONTNEED,
            // The second copies the pages of a private mapping, so that they miss later writes.
            advice @ (MADV_POPULATE_READ | MADV_POPULATE_WRITE) => advice,
            // Patterns of access, merging, huge pages, dumps and reclaim cannot be seen. A child
            // that keeps pages in spite of MADV_DONTFORK does not touch them.
            0..=3 | 10..=17 | 20 | 21 | 25 => return Ok(0),
            // Older kernels lack the others, such as MADV_WIPEONFORK.
            _ => return Err(EINVAL.into()),
        };
        Ok(host::change_memory(sys::MADVISE, [start, length, advice])?)
    }

    pub fn munmap(&mut self, start: u64, length: u64) -> Outcome {
        self.unwatch_generated_code(start, length);
        host::change_memory(sys::MUNMAP, [start, length])?;
        self.space.memory.take(start, length);
        self.forget_unused_inodes();
        Ok(0)
    }
}
