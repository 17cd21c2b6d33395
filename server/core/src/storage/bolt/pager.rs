//! Page I/O and the page cache.
//!
//! The cache holds encoded pages up to a byte limit. Eviction depends only on access order. Writing
//! a page replaces its cached version. Once a file is open, each branch and leaf that is read from
//! it is compared with its checksum, so no commit or copy can pass damage off as data.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;

use bytes::{Bytes, BytesMut};

use super::error::{BoltError, PageFault};
use super::meta::{META_END, Meta, MetaFault};
use super::page::{BRANCH, FREELIST, HEADER, Header, LEAF, META, Page, u64_at};
use crate::storage::disk::{Disk, File, Mapped};
use crate::stored::{Checksums, Reader, SharedChecksums};

/// Valid page sizes are powers of two within these bounds.
const PAGE_BYTES_MIN: u32 = 512;
const PAGE_BYTES_MAX: u32 = 1 << 20;
/// A run of adjacent pages is written as soon as it exceeds this size. Longer runs would save
/// system calls, but need a larger buffer.
const RUN_BYTES_MAX: usize = 64 << 10;
/// The most bytes that are read ahead, which is few enough to stay in the CPU's cache.
const AHEAD_BYTES_MAX: usize = 128 << 10;
/// How many buffers of evicted pages are kept for reuse. They save allocations, but do not count
/// towards the cache's limit.
const SPARE_MAX: usize = 8;

/// An open file of pages.
#[derive(Debug)]
pub(super) struct Pager {
    /// The mapping made when the file was opened. Dropped at the first write.
    map: Option<Box<dyn Mapped>>,
    /// The checksums of the pages, once all reachable ones have been validated.
    checksums: Option<SharedChecksums>,
    file: Box<dyn File>,
    path: String,
    /// The page size. It is 0 until `read_meta` or `format` has set it.
    page_bytes: usize,
    cache: Cache,
    /// A buffer for coalescing adjacent pages into one write.
    run: Vec<u8>,
    /// Large leaves are mostly read in file order, so reading ahead saves system calls.
    ahead: RefCell<ReadAhead>,
}

/// The bytes after the last page that was read, until the next write.
#[derive(Debug, Default)]
struct ReadAhead {
    /// The offset of `bytes` in the file.
    at: u64,
    bytes: Bytes,
    /// How many bytes of overflowing pages have just been read in sequence. The next read fetches
    /// that many extra bytes, up to `AHEAD_BYTES_MAX`.
    sequential_bytes: usize,
}

/// The newest valid meta page of a file.
pub(super) struct NewestMeta {
    pub meta: Meta,
    /// Whether the other meta page is valid too. If not, that one may have been the newer one.
    pub is_other_valid: bool,
}

fn is_page_size(bytes: u32) -> bool {
    bytes.is_power_of_two() && (PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&bytes)
}

impl Pager {
    /// Opens and locks a file. `read_meta` or `format` must set the page size before any page I/O.
    pub fn open(disk: &dyn Disk, path: &str, cache_bytes: usize) -> Result<Pager, BoltError> {
        let file = disk.open(path).map_err(BoltError::io("open", path))?;
        Pager::over(file, path, cache_bytes)
    }

    /// Like `open`, for a caller that neither writes nor syncs.
    pub fn open_read_only(
        disk: &dyn Disk,
        path: &str,
        cache_bytes: usize,
    ) -> Result<Pager, BoltError> {
        let file = disk.open_read_only(path).map_err(BoltError::io("open", path))?;
        Pager::over(file, path, cache_bytes)
    }

    /// Locks and wraps an open file.
    pub fn over(
        mut file: Box<dyn File>,
        path: &str,
        cache_bytes: usize,
    ) -> Result<Pager, BoltError> {
        match file.try_lock() {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                return Err(BoltError::Locked { path: path.to_owned() });
            }
            Err(error) => return Err(BoltError::io("flock", path)(error)),
        }
        let cache = Cache { limit: cache_bytes, ..Cache::default() };
        Ok(Pager {
            map: None,
            checksums: None,
            file,
            path: path.to_owned(),
            page_bytes: 0,
            cache,
            run: Vec::new(),
            ahead: RefCell::default(),
        })
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    pub fn renamed(&mut self, path: &str) {
        path.clone_into(&mut self.path);
    }

    pub fn reader(&self) -> Option<Box<dyn Reader>> {
        self.file.reader()
    }

    pub fn page_bytes(&self) -> usize {
        self.page_bytes
    }

    pub fn file_bytes(&self) -> Result<u64, BoltError> {
        self.file.len().map_err(BoltError::io("stat", &*self.path))
    }

    /// Writes an empty database. Pages 0 and 1 are the meta pages, page 2 is an empty freelist, and
    /// page 3 is the root bucket's empty leaf.
    pub fn format(&mut self, page_bytes: u32) -> Result<(), BoltError> {
        assert!(is_page_size(page_bytes), "the page size is a power of two within bounds");
        self.page_bytes = page_bytes as usize;
        let first = Meta { page_bytes, root: 3, freelist: 2, high_water: 4, ..Meta::default() };
        let mut bytes = first.encode(0);
        Meta { txid: 1, ..first }.encode_to(1, &mut bytes);
        for (id, flags) in [(2, FREELIST), (3, LEAF)] {
            Header { id, flags, count: 0, overflow: 0 }.encode(&mut bytes);
            bytes.resize((id as usize + 1) * self.page_bytes, 0);
        }
        self.write_at(0, &bytes)?;
        self.sync()
    }

    /// Finds the newest valid meta page, and adopts its page size. If neither page is valid, the
    /// error is that of the first.
    pub fn read_meta(&mut self) -> Result<NewestMeta, BoltError> {
        let newest = match self.decode_meta(0)? {
            Ok(first) => {
                let second = self.decode_meta(first.page_bytes.into())?.ok();
                let meta = second.filter(|second| second.txid > first.txid).unwrap_or(first);
                NewestMeta { meta, is_other_valid: second.is_some() }
            }
            Err(fault) => {
                let meta = self.find_second_meta()?.ok_or_else(|| fault.at(&self.path))?;
                NewestMeta { meta, is_other_valid: false }
            }
        };
        self.check_plausible(&newest.meta)?;
        self.page_bytes = newest.meta.page_bytes as usize;
        Ok(newest)
    }

    /// Finds the second meta page when the page size is unknown, by trying each valid size.
    fn find_second_meta(&self) -> Result<Option<Meta>, BoltError> {
        let mut newest: Option<Meta> = None;
        for power in PAGE_BYTES_MIN.ilog2()..=PAGE_BYTES_MAX.ilog2() {
            let Ok(meta) = self.decode_meta(1 << power)? else { continue };
            if meta.page_bytes == 1 << power && newest.is_none_or(|newest| newest.txid < meta.txid)
            {
                newest = Some(meta);
            }
        }
        Ok(newest)
    }

    /// Reads the meta page at a byte offset. The inner error says why the page is not valid.
    fn decode_meta(&self, at: u64) -> Result<Result<Meta, MetaFault>, BoltError> {
        let mut bytes = [0; META_END];
        let read = self.read_at(at, &mut bytes)?;
        Ok(Meta::decode(&bytes[..read]))
    }

    /// Checks that a meta page's values are plausible and fit the file's size.
    fn check_plausible(&self, meta: &Meta) -> Result<(), BoltError> {
        // The upper half of the transaction IDs is refused, so that no number of later commits can
        // realistically overflow the ID. A file has at least two meta pages and a root page.
        if !is_page_size(meta.page_bytes) || meta.txid >= u64::MAX / 2 || meta.high_water < 3 {
            return Err(BoltError::Invalid { path: self.path.clone() });
        }
        let size = self.file_bytes()?;
        let needed = meta.high_water.checked_mul(u64::from(meta.page_bytes));
        if needed.is_none_or(|needed| needed > size) {
            return Err(BoltError::TooSmall { path: self.path.clone(), size });
        }
        Ok(())
    }

    /// Memory-maps the pages of a state, if the disk supports it.
    pub fn map(&mut self, meta: &Meta) {
        self.map = self.file.map(meta.size_bytes());
    }

    /// Whether the file is memory-mapped.
    pub fn is_mapped(&self) -> bool {
        self.map.is_some()
    }

    /// Records that all reachable pages are valid, and have these checksums.
    pub fn mark_checked(&mut self, checksums: Checksums) {
        self.checksums = Some(SharedChecksums::new(checksums));
    }

    /// The checksums, after `mark_checked`.
    pub fn checksums(&self) -> &SharedChecksums {
        self.checksums.as_ref().expect("an open file has been checked")
    }

    /// Loads a branch or leaf page, through the cache unless the file is mapped.
    pub fn load(&mut self, id: u64, high_water: u64) -> Result<Page, BoltError> {
        if self.map.is_some() {
            return self.read(id, high_water);
        }
        if let Some(page) = self.cache.get(id) {
            return Ok(page);
        }
        let page = self.read(id, high_water)?;
        self.cache.put(page.clone());
        Ok(page)
    }

    /// Like `load`, but does not add the page to the cache: it is about to be freed.
    pub fn load_to_replace(&mut self, id: u64, high_water: u64) -> Result<Page, BoltError> {
        self.cache.get(id).map_or_else(|| self.read(id, high_water), Ok)
    }

    /// Reads a branch or leaf page, bypassing the cache.
    pub fn read(&self, id: u64, high_water: u64) -> Result<Page, BoltError> {
        let bytes = self.read_raw(id, high_water, &[BRANCH, LEAF])?;
        if let Some(checksums) = &self.checksums {
            checksums.read().verify(id, &bytes).map_err(|_| self.fault(id, PageFault::Changed))?;
            // A mapping holds only pages that were parsed when the file was opened.
            if self.is_mapped() {
                return Ok(Page::encoded(bytes));
            }
        }
        Page::parse(id, bytes).map_err(|fault| self.fault(id, fault))
    }

    /// Returns the IDs on a freelist page, and the number of pages that the list occupies.
    pub fn read_freelist(&self, id: u64, high_water: u64) -> Result<(Vec<u64>, u64), BoltError> {
        let bytes = self.read_raw(id, high_water, &[FREELIST])?;
        let header = Header::decode(&bytes);
        let (from, count) = match header.count {
            // A count that does not fit into the header is stored as the first element.
            u16::MAX => (HEADER + 8, u64_at(&bytes, HEADER)),
            count => (HEADER, u64::from(count)),
        };
        if count > (bytes.len() - from) as u64 / 8 {
            return Err(self.fault(id, PageFault::Count { count }));
        }
        let ids = (0..count as usize).map(|index| u64_at(&bytes, from + index * 8)).collect();
        Ok((ids, u64::from(header.overflow) + 1))
    }

    /// Reads a page with its overflow. Its type must be one of `types`.
    fn read_raw(&self, id: u64, high_water: u64, types: &[u16]) -> Result<Bytes, BoltError> {
        self.check_id(id, high_water)?;
        let mapped = self.mapped(id, 1);
        if mapped.is_none()
            && let Some(bytes) = self.view_raw(id, high_water, types)?
        {
            return Ok(Bytes::copy_from_slice(bytes));
        }
        let first = mapped.clone().map_or_else(|| self.peek_pages(id, 1), Ok)?;
        let pages = self.extent(id, &first, high_water, types)?;
        if mapped.is_some() {
            return Ok(if pages == 1 {
                first
            } else {
                self.mapped(id, pages).expect("it is mapped")
            });
        }
        let bytes = self.peek_pages(id, pages)?;
        // The read-ahead buffer moves past the page. Only pages with overflow widen the read-ahead,
        // because only those are mostly read in file order.
        let mut ahead = self.ahead.borrow_mut();
        ahead.at += bytes.len() as u64;
        ahead.bytes = ahead.bytes.slice(bytes.len()..);
        ahead.sequential_bytes += if pages > 1 { bytes.len() } else { 0 };
        Ok(bytes)
    }

    /// Like `read_raw` without a copy, if the file has a view of the page.
    fn view_raw(
        &self,
        id: u64,
        high_water: u64,
        types: &[u16],
    ) -> Result<Option<&[u8]>, BoltError> {
        let Some(first) = self.view(id, 1) else { return Ok(None) };
        Ok(self.view(id, self.extent(id, first, high_water, types)?))
    }

    /// A leaf without a copy, if the file has a view of the page. It is not verified, but its
    /// `parts` are within it. `None` also for a branch, and for damage that `read` will report.
    pub fn borrow_leaf(&self, id: u64, high_water: u64) -> Result<Option<Page<&[u8]>>, BoltError> {
        self.check_id(id, high_water)?;
        let page = self.view_raw(id, high_water, &[BRANCH, LEAF])?.map(Page::encoded);
        Ok(page.filter(|page| page.is_leaf() && page.has_parts()))
    }

    /// Pages below the high water mark, unverified and without a copy, if the file has a view.
    pub fn view(&self, id: u64, pages: u64) -> Option<&[u8]> {
        self.file.view(id * self.page_bytes as u64, pages as usize * self.page_bytes)
    }

    fn check_id(&self, id: u64, high_water: u64) -> Result<(), BoltError> {
        // Pages 0 and 1 are the meta pages.
        if (2..high_water).contains(&id) {
            Ok(())
        } else {
            Err(self.fault(id, PageFault::OutOfBounds { high_water }))
        }
    }

    /// Checks the header at the start of `first`, and returns how many pages it claims.
    fn extent(
        &self,
        id: u64,
        first: &[u8],
        high_water: u64,
        types: &[u16],
    ) -> Result<u64, BoltError> {
        let header = Header::decode(first);
        self.check_header(id, &header, types)?;
        let overflow = header.overflow;
        if u64::from(overflow) >= high_water - id {
            return Err(self.fault(id, PageFault::Overflow { overflow, high_water }));
        }
        Ok(u64::from(overflow) + 1)
    }

    /// Reads contiguous pages through the read-ahead buffer, and leaves them at its front, so that
    /// a page's first part is not read again when its header has revealed the overflow. A read that
    /// begins neither within the buffer nor at its end resets the buffer.
    fn peek_pages(&self, id: u64, pages: u64) -> Result<Bytes, BoltError> {
        let at = id * self.page_bytes as u64;
        let len = pages as usize * self.page_bytes;
        let mut ahead = self.ahead.borrow_mut();
        match at.checked_sub(ahead.at).filter(|skipped| *skipped <= ahead.bytes.len() as u64) {
            Some(skipped) => {
                ahead.at = at;
                ahead.bytes = ahead.bytes.slice(skipped as usize..);
            }
            None => *ahead = ReadAhead { at, ..ReadAhead::default() },
        }
        let known = ahead.bytes.len();
        if known < len {
            let mut bytes = vec![0; len + ahead.sequential_bytes.min(AHEAD_BYTES_MAX)];
            bytes[..known].copy_from_slice(&ahead.bytes);
            let read = self.read_at(at + known as u64, &mut bytes[known..])?;
            bytes.truncate(known + read);
            ahead.bytes = bytes.into();
        }
        if ahead.bytes.len() < len {
            Err(self.fault(id, PageFault::PastEnd))
        } else {
            Ok(ahead.bytes.slice(..len))
        }
    }

    fn check_header(&self, id: u64, header: &Header, types: &[u16]) -> Result<(), BoltError> {
        if header.id != id {
            return Err(self.fault(id, PageFault::WrongId { found: header.id }));
        }
        if types.contains(&header.flags) {
            Ok(())
        } else {
            Err(self.fault(id, PageFault::InvalidType { flags: header.flags }))
        }
    }

    /// Checks the ID and type in a meta page's header, which opening the file ignores.
    pub fn check_meta(&self, id: u64) -> Result<(), BoltError> {
        let mut bytes = [0; HEADER];
        self.read_at(id * self.page_bytes as u64, &mut bytes)?;
        self.check_header(id, &Header::decode(&bytes), &[META])
    }

    /// A run of contiguous pages, if the file is mapped.
    fn mapped(&self, id: u64, pages: u64) -> Option<Bytes> {
        let from = id as usize * self.page_bytes;
        let map = self.map.as_ref()?;
        Some(map.share(from..from + pages as usize * self.page_bytes))
    }

    /// Reads raw bytes. The read is short only at the end of the file.
    pub fn read_at(&self, at: u64, buffer: &mut [u8]) -> Result<usize, BoltError> {
        self.file.read_at(at, buffer).map_err(BoltError::io("read", &*self.path))
    }

    pub fn fault(&self, page: u64, fault: PageFault) -> BoltError {
        BoltError::Page { path: self.path.clone(), page, fault }
    }

    /// An empty buffer with capacity for `pages` pages.
    pub fn buffer(&mut self, pages: usize) -> BytesMut {
        let spare = if pages == 1 { self.cache.spare.pop() } else { None };
        spare.unwrap_or_else(|| BytesMut::with_capacity(pages * self.page_bytes))
    }

    /// Writes pages sorted by ID, coalescing adjacent ones.
    pub fn write_pages(&mut self, pages: &[(u64, Bytes)]) -> Result<(), BoltError> {
        let mut run = std::mem::take(&mut self.run);
        run.clear();
        let mut from = 0;
        for (index, (id, bytes)) in pages.iter().enumerate() {
            let at = id * self.page_bytes as u64;
            let next = pages.get(index + 1).map(|(id, _)| id * self.page_bytes as u64);
            assert!(*id >= 2, "only `write_meta` writes the meta pages");
            assert_eq!(u64_at(bytes, 0), *id, "a page is written where its header says");
            assert!(bytes.len().is_multiple_of(self.page_bytes), "pages are written whole");
            assert!(next.is_none_or(|next| at + bytes.len() as u64 <= next), "pages are disjoint");
            let is_joined = next == Some(at + bytes.len() as u64);
            // A page without a neighbour, or a very large one, is not worth copying into a run.
            if run.is_empty() && (!is_joined || bytes.len() > RUN_BYTES_MAX) {
                self.write_at(at, bytes)?;
                continue;
            }
            if run.is_empty() {
                from = at;
            }
            run.extend_from_slice(bytes);
            if !is_joined || run.len() > RUN_BYTES_MAX {
                self.write_at(from, &run)?;
                run.clear();
            }
        }
        assert!(run.is_empty(), "every page is written before the sync");
        self.run = run;
        Ok(())
    }

    /// Writes a meta page, alternating between pages 0 and 1.
    pub fn write_meta(&mut self, meta: &Meta) -> Result<(), BoltError> {
        assert_eq!(meta.page_bytes as usize, self.page_bytes, "a file keeps its page size");
        let index = meta.txid % 2;
        let mut page = self.buffer(1);
        meta.encode_to(index, &mut page);
        let written = self.write_at(index * u64::from(meta.page_bytes), &page);
        self.cache.keep_spare(page);
        written
    }

    /// Adds written pages to the cache.
    pub fn cache_written(&mut self, pages: Vec<(u64, Bytes)>) {
        for (_, bytes) in pages {
            self.cache.put(Page::encoded(bytes));
        }
    }

    /// Writes raw bytes, and drops the mapping and the read-ahead buffer, which they outdate.
    pub fn write_at(&mut self, at: u64, bytes: &[u8]) -> Result<(), BoltError> {
        self.map = None;
        self.ahead.take();
        self.file.write_at(at, bytes).map_err(BoltError::io("write", &*self.path))
    }

    /// Extends the file. It must not shorten it, because the mapping and the read-ahead buffer are
    /// kept.
    pub fn set_len(&mut self, len: u64) -> Result<(), BoltError> {
        self.file.set_len(len).map_err(BoltError::io("truncate", &*self.path))
    }

    pub fn sync(&mut self) -> Result<(), BoltError> {
        self.file.sync_data().map_err(BoltError::io("fdatasync", &*self.path))
    }
}

/// A page cache with a byte limit and second-chance eviction.
#[derive(Debug, Default)]
struct Cache {
    /// The most bytes that the cached pages may have.
    limit: usize,
    /// The bytes that the cached pages have.
    held: usize,
    pages: BTreeMap<u64, Slot>,
    eviction_queue: VecDeque<u64>,
    /// Empty buffers of one page.
    spare: Vec<BytesMut>,
}

#[derive(Debug)]
struct Slot {
    page: Page,
    /// Whether the page was read since it last entered the eviction queue. If so, it is queued
    /// again instead of being evicted.
    is_used: bool,
}

impl Cache {
    fn get(&mut self, id: u64) -> Option<Page> {
        let slot = self.pages.get_mut(&id)?;
        slot.is_used = true;
        Some(slot.page.clone())
    }

    fn put(&mut self, page: Page) {
        let id = page.id();
        self.held += page.bytes().len();
        match self.pages.insert(id, Slot { page, is_used: false }) {
            Some(old) => self.recycle(old),
            None => self.eviction_queue.push_back(id),
        }
        while self.held > self.limit {
            let id =
                self.eviction_queue.pop_front().expect("the bytes held are those of cached pages");
            let slot = self.pages.get_mut(&id).expect("only cached pages await eviction");
            if std::mem::take(&mut slot.is_used) {
                self.eviction_queue.push_back(id);
            } else if let Some(slot) = self.pages.remove(&id) {
                self.recycle(slot);
            }
        }
        assert_eq!(
            self.eviction_queue.len(),
            self.pages.len(),
            "each cached page awaits eviction once"
        );
    }

    /// Accounts for a removed page, and recycles its buffer unless it is shared or has overflow.
    fn recycle(&mut self, slot: Slot) {
        let bytes = slot.page.into_bytes();
        self.held -= bytes.len();
        if Header::decode(&bytes).overflow == 0
            && let Ok(buffer) = bytes.try_into_mut()
        {
            self.keep_spare(buffer);
        }
    }

    fn keep_spare(&mut self, mut buffer: BytesMut) {
        buffer.clear();
        if self.spare.len() < SPARE_MAX {
            self.spare.push(buffer);
        }
    }
}
