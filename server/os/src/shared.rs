//! Reads a database's file through a shared mapping, as bbolt does. A system call for each row
//! would cost more than all other work on a list.
//!
//! A failure of the disk, or a file that another process has truncated, raises `SIGBUS`.
#![allow(
    unsafe_code,
    reason = "no safe interface maps files; what it rests on is said at each use"
)]

use std::borrow::Cow;
use std::io::{self, IoSliceMut};
use std::os::unix::fs::FileExt;
use std::ptr::{self, NonNull};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::{fs, slice};

use detcd::stored::Reader;
use rustix::io::{ReadWriteFlags, preadv2};
use rustix::mm::{self, MapFlags, ProtFlags};
use rustix::param::page_size;
use rustix::time::{ClockId, clock_gettime};

/// The file is mapped in windows of this size, each when it is first needed. They never move, so a
/// view stays valid while the file grows.
const WINDOW_BYTES: usize = 256 << 20;
/// The rest of a larger file is read with system calls, as are bytes that span two windows.
const WINDOWS: usize = 256;
/// The kernel is asked about the page cache for so many pages at a time.
const BLOCK_PAGES: usize = 256;
/// That takes as long as this many reads, so it is done only for a block that has had as many.
const READS_BEFORE_ASKING: u32 = 4;
/// How many blocks are remembered.
const SLOTS: usize = 32;
/// The answer is trusted for at most this many nanoseconds. A page that is evicted within that time
/// makes one read wait for the disk.
const TRUSTED_NANOS: i64 = 20_000_000;

/// A read-only handle of a file. Clones share its mapping.
#[derive(Clone, Debug)]
pub(super) struct SharedFile(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    file: fs::File,
    windows: [OnceLock<Option<Window>>; WINDOWS],
    /// The blocks that `read_cached` has recently read, each in the slot that its number selects.
    recent: Mutex<[Block; SLOTS]>,
}

#[derive(Debug)]
struct Window(NonNull<u8>);

// SAFETY: the window owns its address range, and nothing writes through it.
unsafe impl Send for Window {}
// SAFETY: as above.
unsafe impl Sync for Window {}

impl Drop for Window {
    fn drop(&mut self) {
        // SAFETY: every view borrows the window. A failure would only leak address space.
        let _ = unsafe { mm::munmap(self.0.as_ptr().cast(), WINDOW_BYTES) };
    }
}

#[derive(Clone, Copy, Debug)]
struct Block {
    /// The block's number, and the period of `TRUSTED_NANOS` that the other fields are about.
    id: (u64, i64),
    reads: u32,
    /// For each page, whether the page cache is known to have it, in the lowest bit.
    cached: [u8; BLOCK_PAGES],
}

impl Block {
    const fn unknown(id: (u64, i64)) -> Block {
        Block { id, reads: 0, cached: [0; BLOCK_PAGES] }
    }
}

impl SharedFile {
    pub(super) fn new(file: fs::File) -> SharedFile {
        let windows = [const { OnceLock::new() }; WINDOWS];
        let recent = Mutex::new([Block::unknown((0, 0)); SLOTS]);
        SharedFile(Arc::new(Inner { file, windows, recent }))
    }

    /// The address of `len` bytes, if they are within one window.
    fn address(&self, offset: u64, len: usize) -> Option<NonNull<u8>> {
        let within = (offset % WINDOW_BYTES as u64) as usize;
        let start = offset - within as u64;
        let map = || {
            let (protection, flags) = (ProtFlags::READ, MapFlags::SHARED);
            // SAFETY: a new address range, which nothing else refers to.
            let mapped = unsafe {
                mm::mmap(ptr::null_mut(), WINDOW_BYTES, protection, flags, &self.0.file, start)
            };
            NonNull::new(mapped.ok()?.cast()).map(Window)
        };
        let window = self.0.windows.get((offset / WINDOW_BYTES as u64) as usize)?;
        let Window(start) = window.get_or_init(map).as_ref()?;
        // SAFETY: the offset is within the window.
        (len <= WINDOW_BYTES - within).then(|| unsafe { start.add(within) })
    }

    /// Whether the page cache is known to have these bytes.
    fn is_cached(&self, offset: u64, len: usize) -> bool {
        let page_bytes = page_size();
        let block_bytes = BLOCK_PAGES * page_bytes;
        let (number, within) = (offset / block_bytes as u64, offset as usize % block_bytes);
        let now = clock_gettime(ClockId::MonotonicCoarse);
        let id = (number, (now.tv_sec * 1_000_000_000 + now.tv_nsec) / TRUSTED_NANOS);
        let mut recent = self.0.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let block = &mut recent[number as usize % SLOTS];
        if block.id != id {
            *block = Block::unknown(id);
        }
        block.reads += 1;
        if block.reads == READS_BEFORE_ASKING
            && let Some(start) = self.address(offset - within as u64, block_bytes)
        {
            // SAFETY: the range is mapped, and `cached` has a byte for each of its pages. After a
            // failure, those stay zero.
            unsafe { libc::mincore(start.as_ptr().cast(), block_bytes, block.cached.as_mut_ptr()) };
        }
        let pages = block.cached.get(within / page_bytes..(within + len).div_ceil(page_bytes));
        pages.is_some_and(|pages| pages.iter().all(|page| page & 1 == 1))
    }
}

impl Reader for SharedFile {
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.file.read_exact_at(buffer, offset)
    }

    /// On a file system without `RWF_NOWAIT`, this mostly returns `None`, so that a worker thread
    /// reads the value instead.
    fn read_cached(&self, offset: u64, len: usize) -> Option<Cow<'_, [u8]>> {
        if self.is_cached(offset, len)
            && let Some(bytes) = self.view(offset, len)
        {
            return Some(bytes.into());
        }
        let mut bytes = vec![0; len];
        let buffers = &mut [IoSliceMut::new(&mut bytes)];
        let read = preadv2(&self.0.file, buffers, offset, ReadWriteFlags::NOWAIT);
        (read == Ok(len)).then_some(bytes.into())
    }

    fn view(&self, offset: u64, len: usize) -> Option<&[u8]> {
        // SAFETY: the range is mapped for as long as `self` lives. This process does not write
        // pages that are being read, and the file's lock keeps other servers out.
        self.address(offset, len).map(|start| unsafe { slice::from_raw_parts(start.as_ptr(), len) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_see_later_writes_in_every_window_and_nothing_past_the_end() {
        let path = std::env::temp_dir().join(format!("detcd-shared-{}", std::process::id()));
        let file = fs::File::create_new(&path).unwrap();
        fs::remove_file(path).unwrap();
        let shared = SharedFile::new(file.try_clone().unwrap());
        let edge = WINDOW_BYTES as u64;
        for (offset, is_mapped) in [(0, true), (0, true), (edge - 2, false), (edge + 9, true)] {
            for bytes in [b"first", b"again"] {
                file.write_all_at(bytes, offset).unwrap();
                assert_eq!(shared.view(offset, 5).is_some(), is_mapped);
                assert_eq!(*shared.borrow(offset, 5).unwrap(), *bytes);
                for _ in 0..2 * READS_BEFORE_ASKING {
                    assert!(shared.read_cached(offset, 5).is_none_or(|it| *it == *bytes));
                    assert!(shared.read_cached(edge + 100_000, 5).is_none());
                }
            }
        }
    }
}
