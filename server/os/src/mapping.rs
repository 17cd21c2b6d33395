//! Memory-mapped files. Pages are shared with the page cache instead of copied; copying would
//! dominate the startup of a member with a large database.
//!
//! Mappings are `MAP_PRIVATE`: the kernel copies a page when it is written in memory, but it is
//! unspecified whether other pages reflect later writes to the file. So before a write to the file,
//! the affected pages that are still referenced get private copies (`preserve`). Before the file is
//! truncated or closed, which releases its lock, all referenced pages move to anonymous memory
//! (`detach`). Unreferenced pages are released one by one. There is no protection against processes
//! that write to the file despite its lock, or against I/O errors when a page is read again.
#![allow(
    unsafe_code,
    reason = "no safe interface maps files; what it rests on is said at each use"
)]

use std::ffi::c_void;
use std::fs;
use std::io;
use std::ops::Range;
use std::ptr::{self, NonNull};
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use rustix::io::Errno;
use rustix::mm::{self, Advice, MapFlags, MremapFlags, ProtFlags};
use rustix::param::page_size;

use detcd::storage::disk::Mapped;

/// A mapped prefix of a file. It is unmapped once its `MappedFile` and all chunks are gone.
#[derive(Debug)]
pub(super) struct Mapping {
    start: NonNull<c_void>,
    len: usize,
    page_bytes: usize,
    /// The number of chunks that overlap each page.
    chunks: Box<[AtomicU32]>,
    /// Set when the `MappedFile` is dropped, after which no more chunks can be created.
    is_sealed: AtomicBool,
    is_detached: AtomicBool,
}

// SAFETY: the mapping owns its address range exclusively and never writes through it. All other
// mutable state is atomic.
unsafe impl Send for Mapping {}
// SAFETY: as above.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Maps and prefaults the first `len` bytes of a file; `None` if that fails.
    pub(super) fn of(file: &fs::File, len: u64) -> Option<Arc<Mapping>> {
        // Touching a page beyond the end of the file would raise SIGBUS.
        if len == 0 || file.metadata().ok()?.len() < len {
            return None;
        }
        let len = usize::try_from(len).ok()?;
        // SAFETY: a new address range, which nothing else refers to.
        let start =
            unsafe { mm::mmap(ptr::null_mut(), len, PROTECTION, MapFlags::PRIVATE, file, 0).ok()? };
        let page_bytes = page_size();
        let chunks = (0..len.div_ceil(page_bytes)).map(|_| AtomicU32::new(0)).collect();
        let start = NonNull::new(start)?;
        let is_sealed = AtomicBool::new(false);
        let is_detached = AtomicBool::new(false);
        let mapping = Mapping { start, len, page_bytes, chunks, is_sealed, is_detached };
        // Prefault, so that a read failure is an error here and not a SIGBUS later.
        mapping.advise(0..mapping.chunks.len(), Advice::LinuxPopulateRead).ok()?;
        Some(Arc::new(mapping))
    }

    /// Makes private copies of the referenced pages in a range. Call it before writing the range.
    pub(super) fn preserve(&self, offset: u64, len: usize) -> io::Result<()> {
        let Some(from) = usize::try_from(offset).ok().filter(|&from| from < self.len) else {
            return Ok(());
        };
        let pages = self.pages(&(from..from.saturating_add(len).min(self.len)));
        for run in self.referenced(pages) {
            self.advise(run, Advice::LinuxPopulateWrite)?;
        }
        Ok(())
    }

    /// Moves all referenced pages to anonymous memory, so that nothing is shared with the file.
    ///
    /// # Panics
    ///
    /// If the kernel has no memory for the copy. The referenced bytes could change otherwise.
    pub(super) fn detach(&self) {
        let was_detached = self.is_detached.swap(true, Ordering::Relaxed);
        let mut referenced = self.referenced(0..self.chunks.len()).peekable();
        if was_detached || referenced.peek().is_none() {
            return;
        }
        // SAFETY: this creates a new address range, which nothing else refers to.
        let fresh =
            unsafe { mm::mmap_anonymous(ptr::null_mut(), self.len, PROTECTION, MapFlags::PRIVATE) };
        let fresh = fresh.expect("there is memory for what is read of a file");
        for run in referenced {
            let bytes = self.bytes(run);
            // SAFETY: the two ranges are distinct and equally long, and `bytes` lies within both.
            unsafe {
                let from = self.start.byte_add(bytes.start).cast::<u8>();
                let to = fresh.byte_add(bytes.start).cast();
                ptr::copy_nonoverlapping(from.as_ptr(), to, bytes.len());
            }
        }
        // SAFETY: the copy replaces the mapping atomically, and has the referenced pages at the
        // same offsets, so readers see the same bytes before and after.
        let moved = unsafe {
            mm::mremap_fixed(fresh, self.len, self.len, MremapFlags::MAYMOVE, self.start.as_ptr())
        };
        moved.expect("a mapping can be replaced by one of the same length");
    }

    /// Runs of consecutive pages that a chunk overlaps.
    fn referenced(&self, pages: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        self.runs(pages, |chunks| chunks > 0)
    }

    /// The pages that a byte range overlaps.
    fn pages(&self, bytes: &Range<usize>) -> Range<usize> {
        bytes.start / self.page_bytes..bytes.end.div_ceil(self.page_bytes)
    }

    /// The byte range of the given pages.
    fn bytes(&self, pages: Range<usize>) -> Range<usize> {
        pages.start * self.page_bytes..(pages.end * self.page_bytes).min(self.len)
    }

    /// Runs of consecutive pages whose chunk counts satisfy `predicate`.
    fn runs(
        &self,
        pages: Range<usize>,
        predicate: impl Fn(u32) -> bool,
    ) -> impl Iterator<Item = Range<usize>> {
        let mut next = pages.start;
        std::iter::from_fn(move || {
            let matches = |page: &usize| predicate(self.chunks[*page].load(Ordering::SeqCst));
            let from = (next..pages.end).find(matches)?;
            next = (from..pages.end).find(|page| !matches(page)).unwrap_or(pages.end);
            Some(from..next)
        })
    }

    fn advise(&self, pages: Range<usize>, advice: Advice) -> io::Result<()> {
        let bytes = self.bytes(pages);
        loop {
            // SAFETY: the range is within the mapping. Populating does not change its contents, and
            // `MADV_DONTNEED` is used only on unreferenced pages.
            let done = unsafe {
                let start = self.start.byte_add(bytes.start).as_ptr();
                mm::madvise(start, bytes.len(), advice)
            };
            match done {
                Err(Errno::INTR | Errno::AGAIN) => {}
                result => return Ok(result?),
            }
        }
    }

    /// Returns unreferenced pages to the kernel.
    fn release(&self, pages: Range<usize>) {
        // On failure, the pages stay until the mapping is dropped.
        let _ = self.advise(pages, Advice::LinuxDontNeed);
    }
}

/// Writable only so that `MADV_POPULATE_WRITE` can make private copies of pages.
const PROTECTION: ProtFlags = ProtFlags::READ.union(ProtFlags::WRITE);

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the mapping owns the range, and its last chunk has been dropped. A failure would
        // only leak address space.
        let _ = unsafe { mm::munmap(self.start.as_ptr(), self.len) };
    }
}

/// A referenced byte range of a mapping.
struct Chunk {
    mapping: Arc<Mapping>,
    range: Range<usize>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        let start = self.mapping.start.cast::<u8>();
        // SAFETY: the range is within the mapping, and this chunk is counted on its pages, so their
        // contents do not change while it lives.
        unsafe { slice::from_raw_parts(start.add(self.range.start).as_ptr(), self.range.len()) }
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        for page in self.mapping.pages(&self.range) {
            let is_last = self.mapping.chunks[page].fetch_sub(1, Ordering::SeqCst) == 1;
            if is_last && self.mapping.is_sealed.load(Ordering::SeqCst) {
                self.mapping.release(page..page + 1);
            }
        }
    }
}

/// The first `len` bytes of a file that nobody changes; `None` if it cannot be mapped.
pub(super) fn whole(file: &fs::File, len: u64) -> Option<Bytes> {
    let mapping = Mapping::of(file, len)?;
    Some(MappedFile::new(Arc::clone(&mapping)).share(0..mapping.len))
}

/// The handle that creates chunks of a mapping. Dropping it releases all unreferenced pages.
#[derive(Debug)]
pub(super) struct MappedFile {
    mapping: Arc<Mapping>,
}

impl MappedFile {
    pub(super) fn new(mapping: Arc<Mapping>) -> MappedFile {
        MappedFile { mapping }
    }
}

impl Mapped for MappedFile {
    fn share(&self, range: Range<usize>) -> Bytes {
        let mapping = &self.mapping;
        assert!(
            range.start <= range.end && range.end <= mapping.len,
            "the range is within the mapping"
        );
        assert!(!mapping.is_detached.load(Ordering::Relaxed), "the file is neither closed nor cut");
        for page in mapping.pages(&range) {
            mapping.chunks[page].fetch_add(1, Ordering::SeqCst);
        }
        Bytes::from_owner(Chunk { mapping: Arc::clone(mapping), range })
    }
}

impl Drop for MappedFile {
    fn drop(&mut self) {
        let mapping = &self.mapping;
        mapping.is_sealed.store(true, Ordering::SeqCst);
        for run in mapping.runs(0..mapping.chunks.len(), |chunks| chunks == 0) {
            mapping.release(run);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    const PAGES: usize = 8;

    /// A file whose pages are filled with their numbers.
    fn file(test: &str) -> (fs::File, std::path::PathBuf) {
        let name = format!("detcd-mapping-{test}-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        let bytes: Vec<u8> = (0..PAGES).flat_map(|page| vec![page as u8; page_size()]).collect();
        fs::write(&path, bytes).unwrap();
        let file = fs::OpenOptions::new().read(true).write(true).open(&path).unwrap();
        (file, path)
    }

    fn mapped(file: &fs::File) -> (Arc<Mapping>, MappedFile) {
        let mapping = Mapping::of(file, (PAGES * page_size()) as u64).unwrap();
        (Arc::clone(&mapping), MappedFile::new(mapping))
    }

    fn pages(mapped: &MappedFile, pages: Range<usize>) -> Bytes {
        mapped.share(pages.start * page_size()..pages.end * page_size())
    }

    #[test]
    fn shared_bytes_survive_writing_truncating_and_closing_the_file() {
        let (file, path) = file("stay");
        let (mapping, taken) = mapped(&file);
        let early = pages(&taken, 1..3);
        let late = pages(&taken, 5..6).slice(7..9);
        drop(taken);
        let offset = page_size() as u64 * 2;
        mapping.preserve(offset, page_size() * 4).unwrap();
        file.write_all_at(&vec![0xEE; page_size() * 4], offset).unwrap();
        let unchanged = |early: &Bytes| {
            let (first, second) = early.split_at(page_size());
            first.iter().all(|&byte| byte == 1) && second.iter().all(|&byte| byte == 2)
        };
        assert!(unchanged(&early));
        assert_eq!(late[..], [5, 5]);
        mapping.detach();
        mapping.detach();
        file.set_len(0).unwrap();
        drop(file);
        fs::remove_file(path).unwrap();
        assert!(unchanged(&early));
        assert_eq!(late[..], [5, 5]);
        let clone = early.slice(page_size() - 1..page_size() + 1);
        drop(early);
        assert_eq!(clone[..], [1, 2], "a page lives with the last chunk of it");
    }

    #[test]
    fn pages_are_unreferenced_once_their_last_chunk_is_dropped() {
        let (file, path) = file("release");
        let (mapping, taken) = mapped(&file);
        let counts = || mapping.referenced(0..PAGES).collect::<Vec<_>>();
        let first = taken.share(10..20);
        let second = pages(&taken, 0..2);
        let third = taken.share(4 * page_size() - 1..4 * page_size() + 1);
        assert_eq!(counts(), [0..2, 3..5]);
        drop(second);
        assert_eq!(counts(), [0..1, 3..5], "one is held by another chunk");
        drop((first, third));
        assert!(counts().is_empty());
        mapping.preserve(0, usize::MAX).unwrap();
        mapping.preserve(1 << 40, 1).unwrap();
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_file_that_is_shorter_or_empty_is_not_mapped() {
        let (file, path) = file("short");
        assert!(Mapping::of(&file, (PAGES * page_size()) as u64 + 1).is_none());
        assert!(Mapping::of(&file, 0).is_none());
        fs::remove_file(path).unwrap();
    }
}
