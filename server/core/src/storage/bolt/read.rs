//! Read transactions: point-in-time views whose pages are not reused while the reader is alive.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;

use super::Shared;
use super::error::{BoltError, PageFault};
use super::meta::Meta;
use super::node::Row;
use super::page::{BucketValue, Page};
use super::tree::{DEPTH_MAX, committed_leaf};
use crate::crc;

/// A read transaction. It stays valid when the database is dropped, and when its file is renamed
/// or removed; the file stays locked as long as it lives.
#[derive(Debug)]
pub struct ReadTx {
    pub(super) shared: Rc<RefCell<Shared>>,
    pub(super) meta: Meta,
}

/// Where a bucket's rows begin.
enum Start {
    Root(u64),
    Inline(Page),
}

impl ReadTx {
    /// Registers a reader of the state `meta`, which must be the newest or have another reader.
    /// The pages of any other state may already have been reused.
    pub(super) fn pin(shared: &Rc<RefCell<Shared>>, meta: Meta) -> ReadTx {
        *shared.borrow_mut().readers.entry(meta.txid).or_default() += 1;
        ReadTx { shared: Rc::clone(shared), meta }
    }

    /// The ID of the transaction whose state this reader sees.
    pub fn txid(&self) -> u64 {
        self.meta.txid
    }

    /// The size of the database: all pages that were ever allocated.
    pub fn size_bytes(&self) -> u64 {
        self.meta.size_bytes()
    }

    /// The names of all buckets, in order.
    ///
    /// # Errors
    ///
    /// If a page cannot be read, or is damaged.
    pub fn buckets(&self) -> Result<Vec<Bytes>, BoltError> {
        let rows = Rows::begin(self, Start::Root(self.meta.root), b"")?;
        let mut names = Vec::new();
        for row in rows.elements() {
            let Row { key, is_bucket, .. } = row?;
            if is_bucket {
                names.push(key);
            }
        }
        Ok(names)
    }

    /// The value of a key, or `None` if the key is missing or names a bucket.
    ///
    /// # Errors
    ///
    /// If the bucket does not exist, or a page on the way is unreadable or damaged.
    pub fn get(&self, bucket: &[u8], key: &[u8]) -> Result<Option<Bytes>, BoltError> {
        let leaf = match self.bucket_start(bucket)? {
            Start::Inline(page) => page,
            Start::Root(root) => self.leaf(root, key)?,
        };
        let index = leaf.find(key).ok().filter(|&index| !leaf.is_bucket(index));
        Ok(index.map(|index| leaf.value(index)))
    }

    /// All rows of a bucket, by key; buckets within it are left out.
    ///
    /// # Errors
    ///
    /// If the bucket does not exist, or a page on the way is unreadable or damaged.
    pub fn rows(&self, bucket: &[u8]) -> Result<Rows<'_>, BoltError> {
        self.rows_from(bucket, b"")
    }

    /// The rows of a bucket, starting at `key`.
    ///
    /// # Errors
    ///
    /// If the bucket does not exist, or a page on the way is unreadable or damaged.
    pub fn rows_from(&self, bucket: &[u8], key: &[u8]) -> Result<Rows<'_>, BoltError> {
        Rows::begin(self, self.bucket_start(bucket)?, key)
    }

    /// Passes the rows of `rows` to `take`, which is faster because it need not copy their leaves.
    /// `take` must not use the database.
    ///
    /// # Errors
    ///
    /// As `rows`, or the first error of `take`.
    pub fn scan<E: From<BoltError>>(
        &self,
        bucket: &[u8],
        mut take: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.each_leaf(bucket, |leaf, owed| {
            if let Some(owed) = owed {
                self.settle(leaf, owed, crc::of(leaf.as_slice()))?;
            }
            leaf.rows().try_for_each(|(key, value)| take(key, value))
        })
    }

    /// Continues a CRC-32C over the keys and values that `scan` gives. These are adjacent in a leaf,
    /// so one pass over them serves both this checksum and the leaf's own.
    ///
    /// # Errors
    ///
    /// As `rows`.
    pub fn checksum(&self, bucket: &[u8], mut checksum: u32) -> Result<u32, BoltError> {
        self.each_leaf(bucket, |leaf, owed| {
            let [before, data, after] = leaf.parts();
            let of_data = crc::of(data);
            if let Some(owed) = owed {
                let own = crc::append(crc::join(crc::of(before), of_data, data.len()), after);
                self.settle(leaf, owed, own)?;
            }
            checksum = if leaf.rows().count() == leaf.len() {
                crc::join(checksum, of_data, data.len())
            } else {
                leaf.rows().flat_map(<[_; 2]>::from).fold(checksum, crc::append)
            };
            Ok::<(), BoltError>(())
        })?;
        Ok(checksum)
    }

    /// Passes a bucket's leaves to `take`, in order. A leaf that is borrowed from the file comes
    /// with the checksum that it must have, and `take` must `settle` that before it uses a row.
    fn each_leaf<E: From<BoltError>>(
        &self,
        bucket: &[u8],
        mut take: impl FnMut(&Page<&[u8]>, Option<u32>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut unvisited = match self.bucket_start(bucket)? {
            Start::Inline(page) => return take(&page.borrowed(), None),
            Start::Root(root) => vec![(root, 0)],
        };
        while let Some((id, depth)) = unvisited.pop() {
            if depth == DEPTH_MAX {
                return Err(self.fault(id, PageFault::TooDeep).into());
            }
            let shared = self.shared.borrow();
            if let Some(leaf) = shared.pager.borrow_leaf(id, self.meta.high_water)? {
                let owed = shared.pager.checksums().read().of_page(id);
                take(&leaf, Some(owed))?;
                continue;
            }
            drop(shared);
            let page = self.load(id)?;
            if page.is_leaf() {
                take(&page.borrowed(), None)?;
            } else {
                unvisited.extend((0..page.len()).rev().map(|index| (page.child(index), depth + 1)));
            }
        }
        Ok(())
    }

    fn settle(&self, leaf: &Page<&[u8]>, owed: u32, found: u32) -> Result<(), BoltError> {
        if owed == found { Ok(()) } else { Err(self.fault(leaf.id(), PageFault::Changed)) }
    }

    /// All rows of a bucket, read at once.
    ///
    /// # Errors
    ///
    /// If the bucket does not exist, or a page on the way is unreadable or damaged.
    pub fn leaves(&self, bucket: &[u8]) -> Result<Leaves, BoltError> {
        let start = self.bucket_start(bucket)?;
        // Opening a mapped file walks all its leaves, and keeps them for the first reader of each
        // bucket, until the first commit.
        let opened = match start {
            Start::Root(root) => self.shared.borrow_mut().opened.remove(&root),
            Start::Inline(_) => None,
        };
        if let Some(pages) = opened {
            return Ok(Leaves::new(pages, self.meta.page_bytes));
        }
        let pages = Rows::begin(self, start, b"")?.into_leaves()?;
        Ok(Leaves::new(pages, self.meta.page_bytes))
    }

    fn load(&self, id: u64) -> Result<Page, BoltError> {
        self.shared.borrow_mut().pager.load(id, self.meta.high_water)
    }

    fn fault(&self, page: u64, fault: PageFault) -> BoltError {
        self.shared.borrow().pager.fault(page, fault)
    }

    /// The leaf that covers `key`, in the tree whose root is the page `root`.
    fn leaf(&self, root: u64, key: &[u8]) -> Result<Page, BoltError> {
        committed_leaf(&mut self.shared.borrow_mut().pager, &self.meta, root, key)
    }

    fn bucket_start(&self, bucket: &[u8]) -> Result<Start, BoltError> {
        let leaf = self.leaf(self.meta.root, bucket)?;
        let index = leaf.find(bucket).ok().filter(|&index| leaf.is_bucket(index));
        let index = index.ok_or_else(|| BoltError::bucket_not_found(bucket))?;
        let value = BucketValue::parse(leaf.value(index))
            .map_err(|cause| self.fault(leaf.id(), PageFault::Bucket { index, cause }))?;
        Ok(value.inline.map_or(Start::Root(value.root), Start::Inline))
    }
}

impl Clone for ReadTx {
    fn clone(&self) -> ReadTx {
        ReadTx::pin(&self.shared, self.meta)
    }
}

impl Drop for ReadTx {
    fn drop(&mut self) {
        let mut shared = self.shared.borrow_mut();
        let count = shared.readers.get_mut(&self.meta.txid).expect("a live reader is counted");
        *count -= 1;
        if *count == 0 {
            shared.readers.remove(&self.meta.txid);
        }
    }
}

/// An iterator over a bucket's rows in key order. It ends after an error.
pub struct Rows<'t> {
    tx: &'t ReadTx,
    /// The path from the root: each page with the index of its next element.
    stack: Vec<(Page, usize)>,
}

impl<'t> Rows<'t> {
    fn begin(tx: &'t ReadTx, start: Start, key: &[u8]) -> Result<Rows<'t>, BoltError> {
        let mut rows = Rows { tx, stack: Vec::new() };
        match start {
            Start::Inline(page) => {
                let index = page.find(key).unwrap_or_else(|index| index);
                rows.stack.push((page, index));
            }
            Start::Root(root) => rows.descend(root, key)?,
        }
        Ok(rows)
    }

    /// Pushes the path from the page `id` down to the first row at or after `key`.
    fn descend(&mut self, mut id: u64, key: &[u8]) -> Result<(), BoltError> {
        while self.stack.len() < DEPTH_MAX {
            let page = self.tx.load(id)?;
            // A scan from the start of a page needs no search.
            let is_first = key.is_empty();
            if page.is_leaf() {
                let index = if is_first { 0 } else { page.find(key).unwrap_or_else(|index| index) };
                self.stack.push((page, index));
                return Ok(());
            }
            let index = if is_first { 0 } else { page.child_index(key) };
            id = page.child(index);
            self.stack.push((page, index + 1));
        }
        Err(self.tx.fault(id, PageFault::TooDeep))
    }

    /// The next element, buckets included. After an error, there is none.
    fn next_element(&mut self) -> Result<Option<Row>, BoltError> {
        while let Some((page, index)) = self.stack.last_mut() {
            if *index == page.len() {
                self.stack.pop();
                continue;
            }
            let at = *index;
            *index += 1;
            if page.is_leaf() {
                return Ok(Some(Row::at(page, at)));
            }
            let child = page.child(at);
            if let Err(error) = self.descend(child, b"") {
                self.stack.clear();
                return Err(error);
            }
        }
        Ok(None)
    }

    /// The current leaf and all later ones, each as a whole page.
    fn into_leaves(mut self) -> Result<Vec<Page>, BoltError> {
        let mut leaves = Vec::new();
        while let Some((page, index)) = self.stack.pop() {
            if page.is_leaf() {
                leaves.push(page);
            } else if index < page.len() {
                let child = page.child(index);
                self.stack.push((page, index + 1));
                self.descend(child, b"")?;
            }
        }
        Ok(leaves)
    }

    /// Iterates over all elements, including nested buckets.
    pub(super) fn elements(mut self) -> impl Iterator<Item = Result<Row, BoltError>> {
        std::iter::from_fn(move || self.next_element().transpose())
    }
}

impl Iterator for Rows<'_> {
    type Item = Result<(Bytes, Bytes), BoltError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.next_element().transpose()? {
                Ok(row) if row.is_bucket => {}
                Ok(row) => return Some(Ok((row.key, row.value))),
                Err(error) => return Some(Err(error)),
            }
        }
    }
}

/// A bucket's rows, held in memory as encoded leaf pages. Clones share the pages.
#[derive(Clone, Debug, Default)]
pub struct Leaves {
    pages: Vec<Page>,
    page_bytes: u32,
}

impl Leaves {
    pub(super) fn new(pages: Vec<Page>, page_bytes: u32) -> Leaves {
        Leaves { pages, page_bytes }
    }

    /// The keys and values, page by page, each with the value's offset in the file. A row of an
    /// inline bucket has none, because it moves with its parent. Nested buckets are left out.
    pub fn placed_rows(&self) -> impl Iterator<Item = (&[u8], &[u8], Option<u64>)> {
        self.positions().map(|(page, index)| {
            let range = page.value_range(index);
            let offset = (!page.is_inline())
                .then(|| page.id() * u64::from(self.page_bytes) + range.start as u64);
            (page.key(index), &page.bytes()[range], offset)
        })
    }

    /// The keys and values, which share the pages' memory.
    pub fn shared_rows(&self) -> impl Iterator<Item = (Bytes, Bytes)> {
        self.positions().map(|(page, index)| (page.key_bytes(index), page.value(index)))
    }

    /// The page and element index of each row.
    fn positions(&self) -> impl Iterator<Item = (&Page, usize)> {
        self.pages.iter().flat_map(|page| {
            let positions = (0..page.len()).filter(|&index| !page.is_bucket(index));
            positions.map(move |index| (page, index))
        })
    }
}
