//! The checksums of a database's pages, which bbolt's format lacks.
//!
//! Every page that is read from the file is compared with its checksum here. The file itself holds
//! only the sum of all checksums, in bytes of the meta page that bbolt does not use. Opening the
//! file computes them all again, and compares their sum.

use std::ops::Range;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use super::{ReadError, Reader};
use crate::crc;

/// How many bytes a scrub reads at a time, which is few enough to stay in the CPU's cache.
const SCRUBBED_BYTES: usize = 256 << 10;

/// A page that differs from what was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[error("page {id} of the database differs from what was written there")]
pub struct DamagedPage {
    /// The page's ID.
    pub id: u64,
    /// The checksum of the bytes that it has now.
    pub checksum: u32,
}

impl DamagedPage {
    /// Changes a hash of the intact data, so that comparing it with other members' reveals the
    /// damage. Members with different damage get different hashes.
    pub fn spoil(self, hash: u32) -> u32 {
        hash ^ self.checksum.max(1)
    }
}

/// The checksum of a branch or a leaf, with its overflow.
#[derive(Clone, Copy, Debug, Default)]
struct PageChecksum {
    crc: u32,
    /// How many pages it covers, or 0 if it is not part of the newest state.
    pages: u32,
}

/// The checksums of the branches and leaves of one file.
#[derive(Clone, Debug)]
pub struct Checksums {
    page_bytes: usize,
    /// By page ID. A freed page keeps its checksum for the readers of older states, which also keep
    /// the page from being overwritten.
    of_pages: Vec<PageChecksum>,
    sum: u64,
}

/// What a commit changes in `Checksums`.
#[derive(Debug)]
pub struct ChecksumUpdate {
    freed: Vec<u64>,
    written: Vec<(u64, PageChecksum)>,
    /// The sum after the commit.
    pub sum: u64,
}

impl Checksums {
    /// No checksums, for a file with pages of this size.
    pub fn new(page_bytes: usize) -> Checksums {
        Checksums { page_bytes, of_pages: Vec::new(), sum: 0 }
    }

    /// The sum of the checksums of the newest state.
    pub fn sum(&self) -> u64 {
        self.sum
    }

    /// Adds a page with its overflow.
    pub fn add(&mut self, id: u64, bytes: &[u8]) {
        self.insert(id, self.checksum_of(bytes));
    }

    /// Prepares the update for a commit. `freed` may name a freelist page, which has no checksum.
    pub fn update<'a>(
        &self,
        freed: impl Iterator<Item = u64>,
        written: impl Iterator<Item = (u64, &'a [u8])>,
    ) -> ChecksumUpdate {
        let freed: Vec<u64> = freed.filter(|id| self.get(*id).pages > 0).collect();
        let written: Vec<_> = written.map(|(id, bytes)| (id, self.checksum_of(bytes))).collect();
        let removed: u64 = freed.iter().map(|id| u64::from(self.get(*id).crc)).sum();
        let added: u64 = written.iter().map(|(_, page)| u64::from(page.crc)).sum();
        ChecksumUpdate { freed, written, sum: self.sum + added - removed }
    }

    /// Compares a page of any state that has a reader, with its overflow.
    ///
    /// # Errors
    ///
    /// If the bytes are not those that were written.
    pub fn verify(&self, id: u64, bytes: &[u8]) -> Result<(), DamagedPage> {
        let checksum = crc::of(bytes);
        if checksum == self.get(id).crc { Ok(()) } else { Err(DamagedPage { id, checksum }) }
    }

    /// The checksum that `verify` expects of a page.
    pub fn of_page(&self, id: u64) -> u32 {
        self.get(id).crc
    }

    /// The pages from `first` on that hold about `bytes` bytes. The run goes past the page `end`,
    /// or past that size, only so that it does not cut off a page's overflow.
    pub fn run(&self, first: u64, end: u64, bytes: usize) -> Range<u64> {
        let end = end.min(first + bytes.div_ceil(self.page_bytes) as u64);
        let mut next = first;
        while next < end {
            next += u64::from(self.get(next).pages.max(1));
        }
        first..next
    }

    /// Compares the pages of the newest state within a `run`, whose content is `bytes`.
    ///
    /// # Errors
    ///
    /// The first page that differs.
    pub fn verify_run(&self, run: Range<u64>, bytes: &[u8]) -> Result<(), DamagedPage> {
        assert_eq!(bytes.len() as u64, (run.end - run.start) * self.page_bytes as u64);
        for (position, id) in run.enumerate() {
            let len = self.get(id).pages as usize * self.page_bytes;
            if len > 0 {
                self.verify(id, &bytes[position * self.page_bytes..][..len])?;
            }
        }
        Ok(())
    }

    fn get(&self, id: u64) -> PageChecksum {
        self.of_pages.get(id as usize).copied().unwrap_or_default()
    }

    fn checksum_of(&self, bytes: &[u8]) -> PageChecksum {
        PageChecksum { crc: crc::of(bytes), pages: (bytes.len() / self.page_bytes) as u32 }
    }

    fn insert(&mut self, id: u64, page: PageChecksum) {
        let id = id as usize;
        self.of_pages.resize(self.of_pages.len().max(id + 1), PageChecksum::default());
        assert_eq!(self.of_pages[id].pages, 0, "a state has a page once");
        self.of_pages[id] = page;
        self.sum += u64::from(page.crc);
    }
}

/// The checksums of an open file. Clones share them.
///
/// While a thread holds the lock for reading, the pages of the newest state stay as they are: a
/// commit writes only to other pages, and needs the lock before the next commit can begin.
#[derive(Clone, Debug)]
pub struct SharedChecksums(Arc<RwLock<Checksums>>);

impl SharedChecksums {
    /// Shares the checksums of a file that was just opened.
    pub fn new(checksums: Checksums) -> SharedChecksums {
        SharedChecksums(Arc::new(RwLock::new(checksums)))
    }

    /// Locks them for reading.
    pub fn read(&self) -> RwLockReadGuard<'_, Checksums> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a commit, once its pages are in the file.
    pub fn apply(&self, update: ChecksumUpdate) {
        let mut checksums = self.0.write().unwrap_or_else(PoisonError::into_inner);
        for id in update.freed {
            checksums.sum -= u64::from(checksums.get(id).crc);
            checksums.of_pages[id as usize].pages = 0;
        }
        for (id, page) in update.written {
            checksums.insert(id, page);
        }
        assert_eq!(checksums.sum, update.sum, "the meta page has the sum of the pages");
    }

    /// Reads all pages of the newest state from `file`, and returns the first that is damaged.
    /// Commits go on meanwhile. They compare the pages that they replace themselves.
    pub(super) fn scrub(&self, file: &dyn Reader) -> Result<Option<DamagedPage>, ReadError> {
        let mut next = 0;
        loop {
            let checksums = self.read();
            let end = checksums.of_pages.len() as u64;
            let Some(first) = (next..end).find(|id| checksums.get(*id).pages > 0) else {
                return Ok(None);
            };
            let run = checksums.run(first, end, SCRUBBED_BYTES);
            next = run.end;
            let offset = first * checksums.page_bytes as u64;
            let len = (next - first) as usize * checksums.page_bytes;
            let bytes = file.borrow(offset, len).map_err(|it| ReadError::Io(offset, it))?;
            if let Err(page) = checksums.verify_run(run, &bytes) {
                return Ok(Some(page));
            }
        }
    }
}
