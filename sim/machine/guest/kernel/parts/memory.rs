//! The mappings of one address space. The real kernel maps the memory, at deterministic addresses
//! that are chosen here.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use crate::abi::*;
use crate::layout::{LIBRARIES, MAPPINGS, PAGE};
use crate::machine::{host, user};
use crate::outcome::Outcome;
use crate::random::mix;

/// The size of the first thread's stack.
pub const STACK_BYTES: u64 = 8 << 20;

const MAP_32BIT: u64 = 0x40;
const MAP_LOCKED: u64 = 0x2000;
const MADV_DONTNEED: u64 = 4;
const MADV_FREE: u64 = 8;
const MADV_POPULATE_READ: u64 = 22;
const MADV_POPULATE_WRITE: u64 = 23;

/// Pages that were mapped together, and have the same protection.
#[derive(Clone, Default)]
struct Region {
    end: u64,
    protection: u64,
    is_shared: bool,
    /// The number of the mapped inode. The clone of the `Rc` keeps the inode in use.
    inode: Option<Rc<u64>>,
    /// The offset of the region's first page in that inode.
    offset: u64,
}

#[derive(Clone)]
pub struct Memory {
    /// The addresses that are still unused, for libraries and for other mappings. An address is
    /// never reused.
    libraries: Range<u64>,
    mappings: Range<u64>,
    /// The mapped regions, by their start addresses.
    regions: BTreeMap<u64, Region>,
}

impl Default for Memory {
    fn default() -> Memory {
        Memory { libraries: LIBRARIES, mappings: MAPPINGS, regions: BTreeMap::new() }
    }
}

impl Memory {
    /// Maps the first thread's stack, and returns its lowest address. The loader calls this before
    /// anything else is placed in `MAPPINGS`, and the files of `/proc` rely on that address.
    pub fn map_stack(&mut self) -> u64 {
        let mapped = self.map([0, STACK_BYTES, PROT_RW, MAP_PRIVATE | MAP_ANONYMOUS, 0, 0], None);
        mapped.expect("there is room for a stack")
    }

    /// Maps memory. The arguments are those of `mmap`, but the descriptor is one of the real
    /// process.
    pub fn map(&mut self, arguments: [u64; 6], inode: Option<Rc<u64>>) -> Result<u64, Errno> {
        let [_, length, protection, flags, _, offset] = arguments;
        let start = self.place(arguments)?;
        let end = (start + length).next_multiple_of(PAGE);
        let is_shared = flags & MAP_SHARED != 0;
        self.insert(start, Region { end, protection, is_shared, inode, offset });
        Ok(start)
    }

    /// Records private pages that the caller has already mapped.
    pub fn record_private(&mut self, start: u64, length: u64, protection: u64) {
        let end = (start + length).next_multiple_of(PAGE);
        self.insert(start, Region { end, protection, ..Region::default() });
    }

    pub fn unmap(&mut self, start: u64, length: u64) -> Result<(), Errno> {
        host::change_memory(sys::MUNMAP, [start, length])?;
        self.take(start, length);
        Ok(())
    }

    /// Changes the protection of pages. Returns the inodes of the shared mappings among them.
    pub fn protect(&mut self, start: u64, length: u64, protection: u64) -> Result<Vec<u64>, Errno> {
        host::change_memory(sys::MPROTECT, [start, length, protection])?;
        let mut shared = Vec::new();
        for (start, region) in self.take(start, length) {
            shared.extend(region.inode.as_deref().filter(|_| region.is_shared));
            self.regions.insert(start, Region { protection, ..region });
        }
        Ok(shared)
    }

    /// Moves and resizes a mapping, in place of whatever is at `to`. `from` must be mapped. If the
    /// old range has several regions, the first describes the result, because Linux resizes only
    /// pages that it has merged into one mapping.
    pub fn move_mapping(
        &mut self,
        (from, length): (u64, u64),
        (to, new_length): (u64, u64),
    ) -> Result<(), Errno> {
        host::move_memory((from, length), (to, new_length))?;
        let (_, moved) = self.take(from, length).swap_remove(0);
        self.insert(to, Region { end: to + new_length, ..moved });
        Ok(())
    }

    fn insert(&mut self, start: u64, region: Region) {
        self.take(start, region.end - start);
        self.regions.insert(start, region);
    }

    /// Removes a range of pages from the regions, and returns what was there.
    fn take(&mut self, start: u64, length: u64) -> Vec<(u64, Region)> {
        let end = (start + length).next_multiple_of(PAGE);
        // First split the regions that cross either end of the range.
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
        self.regions.range(..=address).next_back().filter(|(_, region)| address < region.end)
    }

    pub fn is_mapped(&self, address: u64) -> bool {
        self.region(address).is_some()
    }

    pub fn is_writable(&self, address: u64) -> bool {
        self.region(address).is_some_and(|(_, region)| region.protection & PROT_WRITE != 0)
    }

    /// The inode and the offset of an address in a shared mapping.
    pub fn shared_place(&self, address: u64) -> Option<(u64, u64)> {
        let (start, region) = self.region(address).filter(|(_, region)| region.is_shared)?;
        Some((**region.inode.as_ref()?, region.offset + (address - start)))
    }

    /// The remaining address ranges of a mapping that has put the first page of an inode at this
    /// address.
    pub fn pieces(&self, inode: u64, address: u64) -> Vec<Range<u64>> {
        let pieces = self.regions.range(address..).filter(|(start, region)| {
            region.inode.as_deref() == Some(&inode) && region.offset == *start - address
        });
        pieces.map(|(start, region)| *start..region.end).collect()
    }

    /// The inodes that are mapped, except for libraries, each with whether its mapping is shared.
    pub fn mapped_inodes(&self) -> impl Iterator<Item = (u64, bool)> {
        let regions = self.regions.iter().filter(|(start, _)| !LIBRARIES.contains(start));
        regions.filter_map(|(_, region)| Some((**region.inode.as_ref()?, region.is_shared)))
    }

    /// Every page counts as resident.
    pub fn mincore(&self, start: u64, length: u64, to: u64) -> Outcome {
        for index in 0..length.div_ceil(PAGE) {
            self.region(start + index * PAGE).ok_or(ENOMEM)?;
            user::write(to + index, 1_u8);
        }
        Ok(0)
    }

    /// Unmaps the real memory. The regions are not updated, so the caller must discard them.
    pub fn unmap_all(&self) {
        for (start, region) in &self.regions {
            host::change_memory(sys::MUNMAP, [*start, region.end - start]).expect("it is mapped");
        }
    }

    /// The text of `/proc/self/maps`, without the names of files.
    pub fn listing(&self) -> String {
        let line = |(start, region): (&u64, &Region)| {
            let protection = ["---", "r--", "-w-", "rw-", "--x", "r-x", "-wx", "rwx"]
                [region.protection as usize & 7];
            let sharing = if region.is_shared { 's' } else { 'p' };
            // The stack is the first of the mappings (see `map_stack`).
            let name = if region.end == MAPPINGS.start + STACK_BYTES { "[stack]" } else { "" };
            format!(
                "{start:08x}-{:08x} {protection}{sharing} 00000000 00:00 0 {name}\n",
                region.end
            )
        };
        self.regions.iter().map(line).collect()
    }

    /// A hash of the words that are not zero in the program's writable memory, with their
    /// addresses. Code is left out, because patches change it.
    pub fn hash(&self, is_emulated: bool) -> u64 {
        // Allocators reserve gigabytes, so the page map is used to skip anonymous pages that were
        // never touched. Under an emulator, the page map describes other addresses, and is useless.
        let pagemap = host::File::open("/proc/self/pagemap").ok().filter(|_| !is_emulated);
        let data = self.regions.iter().filter(|(_, region)| region.protection == PROT_RW);
        let pages =
            data.flat_map(|(start, region)| touched_pages(*start, region, pagemap.as_ref()));
        let addresses = pages.flat_map(|page| (page..page + PAGE).step_by(8));
        addresses.fold(0, |hash, address| match user::load_or_zero(address) {
            0 => hash,
            word => mix(hash, word ^ address),
        })
    }

    /// Chooses the address of a new mapping, and has the real kernel map it there.
    fn place(
        &mut self,
        [hint, length, protection, flags, file, offset]: [u64; 6],
    ) -> Result<u64, Errno> {
        let map_at = |address: u64, placement: u64| {
            // These two flags only fault pages in early, and locking is subject to a host's limit.
            let flags = flags & !(MAP_POPULATE | MAP_LOCKED) | placement;
            host::change_memory(sys::MMAP, [address, length, protection, flags, file, offset])
        };
        if flags & (MAP_FIXED | MAP_FIXED_NOREPLACE) != 0 {
            return map_at(hint, 0);
        }
        // A hint is followed only between the code, which lies below 4 GiB, and the mappings.
        let is_usable = hint >= 1 << 32 && hint.saturating_add(length) <= MAPPINGS.start;
        if is_usable && let Ok(address) = map_at(hint / PAGE * PAGE, MAP_FIXED_NOREPLACE) {
            return Ok(address);
        }
        // MAP_DENYWRITE identifies a library, because only the dynamic linker still passes it.
        // MAP_32BIT needs an address below 2 GiB, which only the libraries' range has.
        let free = if flags & (MAP_DENYWRITE | MAP_32BIT) != 0 {
            &mut self.libraries
        } else {
            &mut self.mappings
        };
        if length > free.end - free.start {
            return Err(ENOMEM);
        }
        let address = map_at(free.start, MAP_FIXED_NOREPLACE)?;
        // The alignment of 64 KiB is arbitrary, but addresses are part of every run.
        free.start += length.next_multiple_of(16 * PAGE);
        Ok(address)
    }

    /// Maps another page cache in place of the shared mappings of an inode.
    pub fn map_again(&self, inode: u64, cache: &host::File) {
        let shows_file = |region: &Region| region.inode.as_deref() == Some(&inode);
        for (start, region) in self.regions.iter().filter(|(_, region)| shows_file(region)) {
            let flags = MAP_SHARED | MAP_FIXED;
            let arguments =
                [*start, region.end - start, region.protection, flags, cache.0, region.offset];
            host::change_memory(sys::MMAP, arguments).expect("it replaces a mapping like itself");
        }
    }
}

/// The addresses of a region's pages, without the anonymous ones that the host's `pagemap` shows to
/// be untouched.
fn touched_pages(
    start: u64,
    region: &Region,
    pagemap: Option<&host::File>,
) -> impl Iterator<Item = u64> {
    // The loader records the segments of an executable without an inode, although they come from a
    // file. So only a region above all code is known to be anonymous.
    let is_anonymous = start >= LIBRARIES.end && region.inode.is_none();
    // The page map has 8 bytes for each page. A page whose entry is not read counts as touched.
    let mut entries = alloc::vec![[0xff; 8]; ((region.end - start) / PAGE) as usize];
    if is_anonymous && let Some(pagemap) = pagemap {
        pagemap.read_at(start / PAGE * 8, entries.as_flattened_mut());
    }
    // The top two bits of an entry mean "present" and "swapped".
    let pages = (start..).step_by(PAGE as usize).zip(entries);
    pages.filter_map(|(page, [.., top])| (top >> 6 != 0).then_some(page))
}

pub fn madvise(start: u64, length: u64, advice: u64) -> Outcome {
    let advice = match u64::from(advice as u32) {
        // What `MADV_FREE` leaves in a page would depend on the host's memory pressure.
        MADV_DONTNEED | MADV_FREE => MADV_DONTNEED,
        // These are passed on, because MADV_POPULATE_WRITE has a visible effect: it copies the
        // pages of a private mapping, which then miss later writes to the file.
        advice @ (MADV_POPULATE_READ | MADV_POPULATE_WRITE) => advice,
        // Advice on access patterns, forks, merging, huge pages, core dumps and reclaim has no
        // effect that a program can see. A child keeps pages in spite of MADV_DONTFORK, but does
        // not touch them.
        0..=3 | 10..=17 | 20 | 21 | 25 => return Ok(0),
        // Older kernels lack the others, such as MADV_WIPEONFORK.
        _ => return Err(EINVAL.into()),
    };
    Ok(host::change_memory(sys::MADVISE, [start, length, advice])?)
}
