//! Sparse storage for a simulated file. A page of one repeated byte needs no buffer, which covers
//! holes and the padding of large values. A file can also share unchanged pages with a base image,
//! such as the user's snapshot from which a rehearsal starts all members. As a file grows, its older
//! pages are compressed.
//!
//! Invariant: all bytes past the end of the file are zero.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

const PAGE: usize = 4096;
/// So many pages at the growing end of a file are not compressed. Most files are shorter.
const RECENT_PAGES: usize = 512;

#[derive(Clone, Debug)]
enum Page {
    /// Every byte of the page has this value. A hole is a page of zeros.
    Repeated(u8),
    /// The same bytes as the base has at this offset.
    Base,
    /// Copies of a disk share the bytes until one of them writes.
    Bytes(Arc<[u8; PAGE]>),
    /// An LZ4 block.
    Compressed(Arc<Box<[u8]>>),
}

const HOLE: Page = Page::Repeated(0);

impl Page {
    fn is_hole(&self) -> bool {
        matches!(self, Page::Repeated(0))
    }

    /// Compresses the page if that frees half of its memory. A copy of the disk would keep it all.
    fn compress(&mut self) {
        if let Page::Bytes(bytes) = self
            && Arc::strong_count(bytes) == 1
            && let block = lz4_flex::block::compress(&bytes[..])
            && block.len() <= PAGE / 2
        {
            *self = Page::Compressed(Arc::new(block[..].into()));
        }
    }
}

fn decompressed(block: &[u8]) -> [u8; PAGE] {
    let mut bytes = [0; PAGE];
    let size = lz4_flex::block::decompress_into(block, &mut bytes).expect("it was compressed here");
    assert_eq!(size, PAGE, "whole pages are compressed");
    bytes
}

/// The maximum file size: enough for any database, yet small enough to catch a stray offset.
pub(super) const LENGTH_MAX: u64 = 1 << 36;

/// The content of a file.
#[derive(Clone, Debug, Default)]
pub struct Pages {
    pages: Vec<Page>,
    len: u64,
    base: Bytes,
}

/// The pages removed by a truncation.
#[derive(Clone, Debug)]
pub(super) struct Taken(Vec<(usize, Page)>);

/// The part of a read or a write that lies in one page.
struct Part {
    /// The number of the page.
    page: usize,
    in_page: Range<usize>,
    in_buffer: Range<usize>,
}

/// Splits `offset..offset + len` at the boundaries of pages.
fn parts(offset: u64, len: usize) -> impl Iterator<Item = Part> {
    let mut done = 0;
    std::iter::from_fn(move || {
        if done == len {
            return None;
        }
        let at = offset as usize + done;
        let within = at % PAGE;
        let size = (PAGE - within).min(len - done);
        let in_buffer = done..done + size;
        done += size;
        Some(Part { page: at / PAGE, in_page: within..within + size, in_buffer })
    })
}

impl Pages {
    /// An empty file that stores only the pages in which it differs from `base`.
    pub(super) fn over(base: Bytes) -> Pages {
        Pages { base, ..Pages::default() }
    }

    /// Whether any page is shared with the base.
    pub(super) fn shares_base(&self) -> bool {
        self.pages.iter().any(|page| matches!(page, Page::Base))
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Copies bytes out, ignoring the file length. Holes read as zeros.
    pub(super) fn read(&self, offset: u64, buffer: &mut [u8]) {
        for Part { page, in_page, in_buffer } in parts(offset, buffer.len()) {
            let into = &mut buffer[in_buffer];
            match self.page(page) {
                Page::Bytes(bytes) => into.copy_from_slice(&bytes[in_page]),
                Page::Compressed(block) => into.copy_from_slice(&decompressed(block)[in_page]),
                Page::Base => into.copy_from_slice(&self.base[page * PAGE..][in_page]),
                Page::Repeated(byte) => into.fill(*byte),
            }
        }
    }

    /// Whether these bytes lie in holes.
    pub(super) fn is_hole(&self, offset: u64, len: usize) -> bool {
        parts(offset, len).all(|part| self.page(part.page).is_hole())
    }

    /// Appends bytes to `buffer`. Holes read as zeros.
    pub(super) fn append_to(&self, offset: u64, len: usize, buffer: &mut Vec<u8>) {
        for Part { page, in_page, .. } in parts(offset, len) {
            match self.page(page) {
                Page::Bytes(bytes) => buffer.extend_from_slice(&bytes[in_page]),
                Page::Compressed(block) => buffer.extend_from_slice(&decompressed(block)[in_page]),
                Page::Base => buffer.extend_from_slice(&self.base[page * PAGE..][in_page]),
                Page::Repeated(byte) => buffer.resize(buffer.len() + in_page.len(), *byte),
            }
        }
    }

    /// Writes bytes, but does not change the length. If they end past the end of the file, the
    /// caller must restore the invariant with `grow` or `set_len`.
    pub(super) fn write(&mut self, offset: u64, data: &[u8]) {
        for Part { page, in_page, in_buffer } in parts(offset, data.len()) {
            let part = &data[in_buffer];
            // Only a part that fills its page can equal a page of the base.
            if self.base_page(page).is_some_and(|base| base == part) {
                *self.page_mut(page) = Page::Base;
            } else if part.len() == PAGE && part[1..] == part[..PAGE - 1] {
                // The page equals itself shifted by one byte, so all its bytes are the same.
                *self.page_mut(page) = Page::Repeated(part[0]);
            } else {
                self.bytes_mut(page)[in_page].copy_from_slice(part);
            }
        }
    }

    /// Exchanges bytes with `data`.
    pub(super) fn swap(&mut self, offset: u64, data: &mut [u8]) {
        for Part { page, in_page, in_buffer } in parts(offset, data.len()) {
            self.bytes_mut(page)[in_page].swap_with_slice(&mut data[in_buffer]);
        }
    }

    fn page(&self, page: usize) -> &Page {
        self.pages.get(page).unwrap_or(&HOLE)
    }

    fn page_mut(&mut self, page: usize) -> &mut Page {
        if self.pages.len() <= page {
            let older = self.pages.len().saturating_sub(RECENT_PAGES)
                ..page.saturating_sub(RECENT_PAGES - 1);
            self.pages.resize(page + 1, HOLE);
            self.pages[older].iter_mut().for_each(Page::compress);
        }
        &mut self.pages[page]
    }

    fn base_page(&self, page: usize) -> Option<&[u8; PAGE]> {
        self.base.get(page * PAGE..)?.first_chunk()
    }

    /// A page's bytes for writing. A page that is shared or has no buffer gets its own copy first.
    fn bytes_mut(&mut self, page: usize) -> &mut [u8; PAGE] {
        if !matches!(self.page(page), Page::Bytes(_)) {
            let mut bytes = [0; PAGE];
            self.read((page * PAGE) as u64, &mut bytes);
            *self.page_mut(page) = Page::Bytes(Arc::new(bytes));
        }
        let Page::Bytes(bytes) = self.page_mut(page) else { unreachable!("just replaced") };
        Arc::make_mut(bytes)
    }

    /// Extends the file to `len` if it is shorter.
    pub(super) fn grow(&mut self, len: u64) {
        self.len = self.len.max(len);
    }

    /// Sets the length; returns the truncated pages.
    pub(super) fn set_len(&mut self, len: u64) -> Taken {
        self.len = len;
        let first = (len / PAGE as u64) as usize;
        let within = (len % PAGE as u64) as usize;
        let mut taken = Vec::new();
        if self.pages.len() > first {
            let page = &self.pages[first];
            if within > 0 && !page.is_hole() {
                taken.push((first, page.clone()));
                self.bytes_mut(first)[within..].fill(0);
            }
            let from = if within > 0 { first + 1 } else { first };
            let behind = (from..).zip(self.pages.drain(from..));
            taken.extend(behind.filter(|(_, page)| !page.is_hole()));
        }
        Taken(taken)
    }

    /// Undoes `set_len`.
    pub(super) fn restore(&mut self, len: u64, taken: Taken) {
        self.len = len;
        for (at, page) in taken.0 {
            *self.page_mut(at) = page;
        }
    }

    /// The offset just past the last nonzero byte.
    pub(super) fn used(&self) -> u64 {
        let last_nonzero = |bytes: &[u8; PAGE]| bytes.iter().rposition(|&byte| byte != 0);
        for (at, page) in self.pages.iter().enumerate().rev() {
            let last = match page {
                Page::Bytes(bytes) => last_nonzero(bytes),
                Page::Compressed(block) => last_nonzero(&decompressed(block)),
                Page::Base => self.base_page(at).and_then(last_nonzero),
                Page::Repeated(0) => None,
                Page::Repeated(_) => Some(PAGE - 1),
            };
            if let Some(last) = last {
                return (at * PAGE + last + 1) as u64;
            }
        }
        0
    }

    /// The bytes of a range. They are copied, unless the whole range is shared with the base image.
    pub fn share(&self, range: Range<usize>) -> Bytes {
        let offset = range.start as u64;
        let len = range.len();
        let is_in_base = |part: Part| matches!(self.page(part.page), Page::Base);
        if !range.is_empty() && parts(offset, len).all(is_in_base) {
            return self.base.slice(range);
        }
        let mut bytes = Vec::with_capacity(len);
        self.append_to(offset, len, &mut bytes);
        bytes.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(pages: &Pages) -> Vec<u8> {
        let mut read = vec![1; pages.len() as usize];
        let mut appended = Vec::new();
        pages.read(0, &mut read);
        pages.append_to(0, read.len(), &mut appended);
        assert_eq!(read, appended);
        read
    }

    #[test]
    fn pages_that_equal_the_base_are_shared_until_they_change() {
        let base: Bytes = (0..3 * PAGE + 32).map(|at| (at % 251) as u8).collect();
        let mut pages = Pages::over(base.clone());
        pages.write(0, &base);
        pages.grow(base.len() as u64);
        let mapped = pages.clone();
        pages.write(PAGE as u64 + 7, b"x");
        let mut changed = base.to_vec();
        changed[PAGE + 7] = b'x';
        assert_eq!((content(&pages), content(&mapped)), (changed.clone(), base.to_vec()));
        assert_eq!(mapped.share(PAGE..3 * PAGE).as_ptr(), base[PAGE..].as_ptr());
        assert_eq!(pages.share(PAGE..3 * PAGE), changed[PAGE..3 * PAGE]);
        pages.set_len(2 * PAGE as u64 + 1);
        assert_eq!(pages.used(), pages.len());
    }

    #[test]
    fn the_older_pages_of_a_growing_file_are_compressed_and_change_like_others() {
        let mut written = Vec::from_iter((0..(RECENT_PAGES + 2) * PAGE).map(|at| (at % 251) as u8));
        let mut pages = Pages::default();
        pages.write(0, &written);
        pages.grow(written.len() as u64);
        let is_compressed = |page: &Page| matches!(page, Page::Compressed(_));
        assert_eq!(pages.pages.iter().rposition(is_compressed), Some(1));
        assert_eq!(content(&pages), written);

        pages.write(7, b"x");
        written[7] = b'x';
        let taken = pages.set_len(PAGE as u64 + 9);
        assert_eq!((content(&pages), pages.used()), (written[..PAGE + 9].to_vec(), pages.len()));
        pages.restore(written.len() as u64, taken);
        assert_eq!(content(&pages), written);
    }

    #[test]
    fn an_empty_range_may_lie_beyond_the_base() {
        let mut pages = Pages::default();
        pages.grow(10);
        assert!(pages.share(5..5).is_empty());
    }

    #[test]
    fn pages_of_one_repeated_byte_take_no_memory_and_change_like_others() {
        let mut written = vec![b'.'; 4 * PAGE];
        written[PAGE - 1] = b'x';
        let mut pages = Pages::default();
        pages.write(0, &written);
        pages.grow(written.len() as u64);
        assert!(matches!(pages.pages[..], [Page::Bytes(_), Page::Repeated(b'.'), _, _]));
        assert_eq!(pages.used(), pages.len());

        pages.write(PAGE as u64 + 7, b"y");
        written[PAGE + 7] = b'y';
        let taken = pages.set_len(2 * PAGE as u64 + 9);
        pages.grow(written.len() as u64);
        assert_eq!(content(&pages), [&written[..2 * PAGE + 9], &[0; 2 * PAGE - 9]].concat());
        pages.restore(written.len() as u64, taken);
        assert_eq!(content(&pages), written);
    }
}
