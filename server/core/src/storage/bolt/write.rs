//! Write transactions: collect changes in memory, write new pages, sync, write the meta page, sync.

use bytes::Bytes;

use super::error::{BoltError, PageFault};
use super::free::{Extent, Freelist};
use super::meta::{Meta, NO_FREELIST};
use super::node::{Link, Row, TreeNode};
use super::page::{BUCKET_HEAD, BucketValue, Page};
use super::pager::Pager;
use super::tree::{Work, committed_leaf};

/// The root bucket, which holds the other buckets, has no name.
const ROOT_NAME: &[u8] = b"";

/// bbolt's `MaxKeySize`.
pub(super) const KEY_BYTES_MAX: usize = 32_768;
/// bbolt's `MaxValueSize`.
pub(super) const VALUE_BYTES_MAX: usize = (1 << 31) - 2;

/// The fill factor for page splits: bbolt's default.
const FILL_PERCENT: usize = 50;
/// The fill factor when keys are inserted in ascending order, as etcd sets it.
pub(super) const FILL_PERCENT_SEQUENTIAL: usize = 90;

/// A bucket that the transaction has opened or created.
#[derive(Debug)]
struct OpenBucket {
    name: Bytes,
    tree: Link,
    sequence: u64,
    fill_percent: usize,
    is_changed: bool,
}

/// A transaction's encoded result, not yet written.
#[derive(Debug)]
pub(super) struct PendingCommit {
    pub meta: Meta,
    pub pages: Vec<(u64, Bytes)>,
    pub freed: Vec<Extent>,
    /// The new leaves of the bucket that `finish` was asked for.
    pub leaves: Vec<Page>,
}

/// A transaction that could not be encoded.
#[derive(Debug)]
pub(super) struct Aborted {
    pub error: BoltError,
    /// The pages that it has taken from the freelist, which the caller must put back.
    pub allocated: Vec<Extent>,
}

/// Changes that are not written yet.
#[derive(Debug)]
pub(super) struct Transaction<'a> {
    work: Work<'a>,
    /// The committed state that the transaction builds on.
    meta: Meta,
    open: Vec<OpenBucket>,
}

impl<'a> Transaction<'a> {
    pub fn begin(pager: &'a mut Pager, free: &'a mut Freelist, meta: Meta) -> Transaction<'a> {
        let high_water = meta.high_water;
        let work = Work {
            pager,
            free,
            committed_high_water: high_water,
            high_water,
            allocated: Vec::new(),
            freed: Vec::new(),
            pages: Vec::new(),
        };
        Transaction { work, meta, open: Vec::new() }
    }

    /// Puts a row into an existing bucket.
    pub fn put(&mut self, bucket: &[u8], key: Bytes, value: Bytes) -> Result<(), BoltError> {
        if key.is_empty() {
            return Err(BoltError::KeyRequired);
        }
        if key.len() > KEY_BYTES_MAX {
            return Err(BoltError::KeyTooLarge { size: key.len() });
        }
        if value.len() > VALUE_BYTES_MAX {
            return Err(BoltError::ValueTooLarge { size: value.len() });
        }
        let index = self.open_bucket(bucket)?;
        let row = Row { key, value, is_bucket: false };
        let open = &mut self.open[index];
        open.is_changed = true;
        self.work.put(bucket, &mut open.tree, row)
    }

    /// Deletes rows from an existing bucket.
    pub fn delete(
        &mut self,
        bucket: &[u8],
        keys: impl Iterator<Item = Bytes>,
    ) -> Result<(), BoltError> {
        let index = self.open_bucket(bucket)?;
        let open = &mut self.open[index];
        open.is_changed |= self.work.delete(bucket, &mut open.tree, keys)?;
        Ok(())
    }

    /// Raises the fill factor of a bucket whose keys are inserted in ascending order.
    pub fn set_sequential(&mut self, bucket: &[u8]) -> Result<(), BoltError> {
        let index = self.open_bucket(bucket)?;
        self.open[index].fill_percent = FILL_PERCENT_SEQUENTIAL;
        Ok(())
    }

    /// Creates a bucket if it does not exist.
    pub fn create(&mut self, bucket: &[u8]) -> Result<(), BoltError> {
        if bucket.is_empty() {
            return Err(BoltError::BucketNameRequired);
        }
        if bucket.len() > KEY_BYTES_MAX {
            return Err(BoltError::KeyTooLarge { size: bucket.len() });
        }
        match self.open_bucket(bucket) {
            Err(BoltError::BucketNotFound { .. }) => {}
            other => return other.map(|_| ()),
        }
        let tree = Link::TreeNode(Box::new(TreeNode::empty_leaf()));
        let name = Bytes::copy_from_slice(bucket);
        self.open.push(OpenBucket {
            name,
            tree,
            sequence: 0,
            fill_percent: FILL_PERCENT,
            is_changed: true,
        });
        Ok(())
    }

    /// Opens a bucket if needed, and returns its index in `open`.
    fn open_bucket(&mut self, name: &[u8]) -> Result<usize, BoltError> {
        // There are few buckets, so a linear search is enough.
        if let Some(position) = self.open.iter().position(|open| open.name == name) {
            return Ok(position);
        }
        // The root bucket does not change before `lay_out`, so its committed pages are current.
        let leaf = committed_leaf(self.work.pager, &self.meta, self.meta.root, name)?;
        let index = leaf.find(name).map_err(|_| BoltError::bucket_not_found(name))?;
        if !leaf.is_bucket(index) {
            return Err(BoltError::incompatible(ROOT_NAME));
        }
        let damaged = |cause| self.work.pager.fault(leaf.id(), PageFault::Bucket { index, cause });
        let value = BucketValue::parse(leaf.value(index)).map_err(damaged)?;
        let tree = match value.inline {
            Some(page) => Link::TreeNode(Box::new(TreeNode::from_page(page, None))),
            None => Link::Page(value.root),
        };
        self.open.push(OpenBucket {
            name: leaf.key_bytes(index),
            tree,
            sequence: value.sequence,
            fill_percent: FILL_PERCENT,
            is_changed: false,
        });
        Ok(self.open.len() - 1)
    }

    /// Rebalances and spills all changes to pages, and collects the new leaves of
    /// `reported_bucket`, from which the caller learns where its rows have moved.
    pub fn finish(mut self, reported_bucket: &str) -> Result<PendingCommit, Aborted> {
        let mut leaves = Vec::new();
        match self.lay_out(reported_bucket, &mut leaves) {
            Ok(meta) => {
                let Work { mut pages, freed, .. } = self.work;
                pages.sort_by_key(|(id, _)| *id);
                Ok(PendingCommit { meta, pages, freed, leaves })
            }
            Err(error) => Err(Aborted { error, allocated: self.work.allocated }),
        }
    }

    /// Spills the changed buckets and then the root bucket, and returns the new meta page. The new
    /// leaves of `reported_bucket` are added to `leaves`.
    fn lay_out(
        &mut self,
        reported_bucket: &str,
        leaves: &mut Vec<Page>,
    ) -> Result<Meta, BoltError> {
        let mut root = Link::Page(self.meta.root);
        for mut open in std::mem::take(&mut self.open).into_iter().filter(|open| open.is_changed) {
            self.work.rebalance(&mut open.tree)?;
            let first_new = self.work.pages.len();
            let value = self.bucket_value(open.tree, open.sequence, open.fill_percent)?;
            if open.name == reported_bucket {
                let pages = self.work.pages[first_new..].iter().map(|(_, bytes)| bytes.clone());
                // An inline bucket's only leaf follows the bucket header in its value.
                let inline = (value.len() > BUCKET_HEAD).then(|| value.slice(BUCKET_HEAD..));
                leaves.extend(pages.chain(inline).map(Page::encoded).filter(Page::is_leaf));
            }
            let row = Row { key: open.name, value, is_bucket: true };
            self.work.put(ROOT_NAME, &mut root, row)?;
        }
        self.work.rebalance(&mut root)?;
        let root = self.work.spill(root, FILL_PERCENT)?;
        // detcd never persists the freelist, because it rebuilds the list when it opens the file. A
        // list that bbolt has persisted is outdated by this commit, so its pages are freed.
        if self.meta.freelist != NO_FREELIST {
            let id = self.meta.freelist;
            let (_, pages) = self.work.pager.read_freelist(id, self.work.committed_high_water)?;
            self.work.freed.push(Extent { id, pages });
        }
        Ok(Meta {
            root,
            freelist: NO_FREELIST,
            high_water: self.work.high_water,
            txid: self.meta.txid + 1,
            ..self.meta
        })
    }

    /// The value of a bucket's element: the bucket itself if it is small, else its root page.
    fn bucket_value(
        &mut self,
        tree: Link,
        sequence: u64,
        fill_percent: usize,
    ) -> Result<Bytes, BoltError> {
        if let Link::TreeNode(node) = &tree
            && let Some(value) = node.encode_inline(sequence, self.work.pager.page_bytes())
        {
            self.work.freed.extend(node.source);
            return Ok(value);
        }
        let root = self.work.spill(tree, fill_percent)?;
        Ok([root, sequence].map(u64::to_le_bytes).concat().into())
    }
}
