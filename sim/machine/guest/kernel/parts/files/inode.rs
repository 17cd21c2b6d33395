//! The page cache of a file, and which of its pages differ from those on the disk.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::vec::Vec;

use crate::buffers::Buffers;
use crate::layout::PAGE;
use crate::machine::host;
use crate::outcome::DescriptionId;
use crate::parts::world::World;
use crate::protocol::{Call, LOADED_MAX, Reply, Status};
use crate::random::mix;

#[derive(Default)]
pub(super) struct Inode {
    /// The inode number. Each open file holds a clone, so the reference count tells whether the
    /// inode is in use.
    pub number: Rc<u64>,
    /// The descriptions through which the file is mapped. Each has the inode number in an `Rc` of
    /// its own, of which its mappings hold clones. It stays open, and keeps its locks, until they
    /// are gone.
    pub mappers: BTreeMap<DescriptionId, Rc<u64>>,
    pub status: Status,
    pub is_local: bool,
    pub page_cache: Option<host::File>,
    /// Whether the page cache is a copy of a file of the disk, which later writes update.
    pub is_loaded: bool,
    /// The page cache of a large file, and its length, while its parts arrive. The program must
    /// not write the file meanwhile.
    pub loading: Option<(host::File, u64)>,
    /// Unless a program has stored through a mapping, the page cache has only zeros from this
    /// offset on.
    pub data_end: u64,
    /// Set if the file has had a writable shared mapping: the hash of each page as the disk has it,
    /// by offset. A missing entry means the hash 0, which is that of a page of zeros.
    pub disk_hashes: Option<BTreeMap<u64, u64>>,
    /// The offsets of the instructions that must be patched when the file is mapped as code.
    pub sites: Vec<u64>,
}

impl Inode {
    pub fn set_length(&mut self, length: u64) {
        let before = core::mem::replace(&mut self.status.length, length);
        if before != length
            && let Some(cache) = &self.page_cache
        {
            cache.set_length(length);
        }
        if length < before
            && let Some(hashes) = &mut self.disk_hashes
        {
            hashes.retain(|offset, _| *offset < length);
            // This marks the last page if it was cut in the middle.
            self.mark_changed(length, length);
        }
    }

    /// Takes note of a write of the first `count` bytes of `from`, which has ended at this offset.
    pub fn note_write(&mut self, from: Buffers, count: u64, end: u64) {
        self.set_length(self.status.length.max(end));
        self.data_end = self.data_end.max(end);
        self.mark_changed(end - count, end);
        if let Some(cache) = &self.page_cache {
            let mut offset = end - count;
            for slice in from.slices() {
                let written = &slice[..slice.len().min((end - offset) as usize)];
                cache.write_at(offset, written);
                offset += written.len() as u64;
            }
        }
    }

    /// Takes note that a range of offsets now holds zeros.
    pub fn note_zeros(&mut self, mut start: u64, end: u64) {
        let end = end.min(self.status.length);
        // Holes are skipped, because the range may be huge.
        while let Some(cache) = &self.page_cache
            && let Some(from) = cache.next_data(start).filter(|from| *from < end)
        {
            start = end.min((from + 1).next_multiple_of(PAGE));
            cache.write_at(from, &[0; PAGE as usize][..(start - from) as usize]);
            self.mark_changed(from, start);
        }
    }

    /// How much of the file has arrived, while it has no page cache yet.
    pub fn loaded_bytes(&self) -> u64 {
        self.loading.as_ref().map_or(0, |(_, length)| *length)
    }

    /// Appends the next part of the file. A part shorter than `LOADED_MAX` is the last, and
    /// completes the page cache.
    pub fn load(&mut self, loaded: Reply) {
        let (cache, offset) =
            self.loading.take().unwrap_or_else(|| (host::File::for_copy(self.status.length), 0));
        cache.write_at(offset, &loaded.bytes);
        self.data_end = offset + loaded.bytes.len() as u64;
        if loaded.bytes.len() as u64 == LOADED_MAX {
            self.loading = Some((cache, self.data_end));
        } else {
            cache.set_length(self.status.length);
            self.page_cache = Some(cache);
            self.is_loaded = true;
            self.sites = loaded.sites;
        }
    }

    /// Begins to look for what programs store through mappings.
    pub fn track_stores(&mut self) {
        self.disk_hashes = Some(BTreeMap::new());
        // This only records the current hashes. The disk already has these pages.
        self.take_changed_pages();
    }

    /// Sends the world the pages that programs have changed through mappings.
    pub fn write_back(&mut self, world: &mut World, now: u64) {
        for call in self.take_changed_pages() {
            world.tell(now, &call);
        }
    }

    /// Marks the pages in a range of offsets as changed, by giving them the arbitrary hash 1. Their
    /// old hashes no longer describe the disk.
    fn mark_changed(&mut self, start: u64, end: u64) {
        if let Some(hashes) = &mut self.disk_hashes {
            hashes.extend((start / PAGE..end.div_ceil(PAGE)).map(|page| (page * PAGE, 1)));
        }
    }

    /// The write-backs of the pages that have changed since the last call. The pages count as
    /// written back from now on.
    fn take_changed_pages(&mut self) -> Vec<Call> {
        let Some(hashes) = &mut self.disk_hashes else { return Vec::new() };
        let Some(cache) = &self.page_cache else { return Vec::new() };
        let mut changed = Vec::new();
        // Holes are skipped: no program has stored anything there.
        let pages = core::iter::successors(cache.next_data(0), |page| cache.next_data(page + PAGE));
        for offset in pages.take_while(|page| *page < self.status.length) {
            let mut page = [0; PAGE as usize];
            let count = cache.read_at(offset, &mut page);
            let hash =
                page.as_chunks().0.iter().fold(0, |all, word| mix(all, u64::from_le_bytes(*word)));
            if hash != *hashes.get(&offset).unwrap_or(&0) {
                hashes.insert(offset, hash);
                changed.push(Call::WriteBack {
                    inode: *self.number,
                    offset,
                    bytes: page[..count].to_vec(),
                });
            }
        }
        changed
    }
}
