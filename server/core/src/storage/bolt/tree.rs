//! B+ tree operations within a transaction: put, delete, rebalancing underfull pages, and spilling
//! modified nodes to new pages.
//!
//! Pages are never modified in place. Spilling a node only records the pages to write and the pages
//! to free. It does take pages from the freelist at once, so a failed commit must return them.

use bytes::{Bytes, BytesMut};

use super::edit::{self, BranchEdit, BranchPatch, LeafEdit};
use super::error::{BoltError, PageFault};
use super::free::{Extent, Freelist};
use super::meta::Meta;
use super::node::{
    Child, Elements, Link, PageLocation, Row, StoredChild, TreeNode, encode_branch, encode_leaf,
    fits_one_page, split,
};
use super::page::{BRANCH, HEADER, LEAF, Page};
use super::pager::Pager;

/// The depth at which a descent gives up, so that a cycle of damaged pages cannot make it loop. A
/// tree gains a level only when its root splits, so no valid tree comes near this depth.
pub(super) const DEPTH_MAX: usize = 100;

/// The pages that a transaction allocates, frees and writes.
#[derive(Debug)]
pub(super) struct Work<'a> {
    pub pager: &'a mut Pager,
    pub free: &'a mut Freelist,
    /// The high water mark at the start of the transaction. Only pages below it are read.
    pub committed_high_water: u64,
    /// The current high water mark.
    pub high_water: u64,
    /// The pages taken from the freelist, to which a failed commit returns them.
    pub allocated: Vec<Extent>,
    /// The pages that the new state no longer uses.
    pub freed: Vec<Extent>,
    /// Pages to write.
    pub pages: Vec<(u64, Bytes)>,
}

/// The page that a node was read from, for error messages. It is 0 for a new or an inline node.
fn source_page(node: &TreeNode) -> u64 {
    node.source.map_or(0, |extent| extent.id)
}

/// The leaf that covers `key` in a tree of the committed state `meta`. The tree's root is the page
/// `root`.
pub(super) fn committed_leaf(
    pager: &mut Pager,
    meta: &Meta,
    root: u64,
    key: &[u8],
) -> Result<Page, BoltError> {
    let mut id = root;
    for _ in 0..DEPTH_MAX {
        let page = pager.load(id, meta.high_water)?;
        if page.is_leaf() {
            return Ok(page);
        }
        id = page.child_for(key);
    }
    Err(pager.fault(id, PageFault::TooDeep))
}

impl Work<'_> {
    /// The node of a link, loaded on first use.
    pub fn load_node<'l>(&mut self, link: &'l mut Link) -> Result<&'l mut TreeNode, BoltError> {
        if let Link::Page(id) = *link {
            let page = self.pager.load_to_replace(id, self.committed_high_water)?;
            let pages = (page.bytes().len() / self.pager.page_bytes()) as u64;
            let node = TreeNode::from_page(page, Some(Extent { id, pages }));
            *link = Link::TreeNode(Box::new(node));
        }
        match link {
            Link::TreeNode(node) => Ok(node),
            Link::Page(_) => unreachable!("the page was just replaced by its node"),
        }
    }

    /// The error for a path that is still not at a leaf when it reaches `link`.
    fn too_deep(&self, link: &Link) -> BoltError {
        let page = match link {
            Link::Page(id) => *id,
            Link::TreeNode(node) => source_page(node),
        };
        self.pager.fault(page, PageFault::TooDeep)
    }

    /// The leaf that covers `key`. Loads all nodes on the path to it.
    fn load_leaf<'l>(
        &mut self,
        root: &'l mut Link,
        key: &[u8],
    ) -> Result<&'l mut TreeNode, BoltError> {
        let mut link = root;
        for _ in 0..DEPTH_MAX {
            let node = self.load_node(link)?;
            if node.is_leaf() {
                return Ok(node);
            }
            link = node.child_link(key);
        }
        Err(self.too_deep(link))
    }

    /// Puts a row into the tree of the bucket `name`. A bucket cannot replace a value, or the
    /// reverse.
    pub fn put(&mut self, name: &[u8], root: &mut Link, mut row: Row) -> Result<(), BoltError> {
        let leaf = self.load_leaf(root, &row.key)?;
        if let Elements::EditedLeaf(edit) = &mut leaf.elements {
            row = match edit.put(row) {
                edit::Put::Done => return Ok(()),
                edit::Put::Incompatible => return Err(BoltError::incompatible(name)),
                edit::Put::NeedsUnpacking(row) => row,
            };
        }
        let rows = leaf.unpacked_rows();
        // Fast path: most keys are appended.
        if rows.last().is_none_or(|last| last.key < row.key) {
            rows.push(row);
            return Ok(());
        }
        match rows.binary_search_by(|held| held.key.cmp(&row.key)) {
            Ok(index) if rows[index].is_bucket != row.is_bucket => {
                return Err(BoltError::incompatible(name));
            }
            Ok(index) => rows[index] = row,
            Err(index) => rows.insert(index, row),
        }
        Ok(())
    }

    /// Deletes rows and returns whether any existed. Keys of consecutive rows in one leaf need only
    /// one descent of the tree. It is an error if a key names a bucket.
    pub fn delete(
        &mut self,
        name: &[u8],
        root: &mut Link,
        keys: impl Iterator<Item = Bytes>,
    ) -> Result<bool, BoltError> {
        let mut keys = keys.peekable();
        let mut has_deleted = false;
        while let Some(key) = keys.next() {
            let leaf = self.load_leaf(root, &key)?;
            let rows = leaf.unpacked_rows();
            let Ok(from) = rows.binary_search_by(|row| row.key.cmp(&key)) else { continue };
            let mut end = from + 1;
            while end < rows.len() && keys.peek() == Some(&rows[end].key) {
                keys.next();
                end += 1;
            }
            if rows[from..end].iter().any(|row| row.is_bucket) {
                return Err(BoltError::incompatible(name));
            }
            rows.drain(from..end);
            has_deleted = true;
            leaf.is_unbalanced = true;
        }
        Ok(has_deleted)
    }

    /// Merges underfull nodes, and reduces the tree's height where possible.
    pub fn rebalance(&mut self, root: &mut Link) -> Result<(), BoltError> {
        match root {
            Link::TreeNode(node) if node.needs_rebalance() => self.merge_underfull(node, 0)?,
            _ => return Ok(()),
        }
        // A root that is left with one child is replaced by it, and one without becomes a leaf.
        while let Link::TreeNode(node) = root {
            node.unpack();
            let Elements::Branch(children) = &mut node.elements else { return Ok(()) };
            if !node.is_unbalanced || children.len() > 1 {
                return Ok(());
            }
            match children.pop() {
                Some(mut only) => {
                    let source = node.source;
                    let below = self.load_node(&mut only.link)?;
                    // The new root may have only one child too, so the loop must examine it.
                    below.is_unbalanced = true;
                    self.freed.extend(source);
                    *root = only.link;
                }
                None => node.elements = Elements::Leaf(Vec::new()),
            }
        }
        Ok(())
    }

    /// Merges a branch's underfull children with their siblings, recursively.
    fn merge_underfull(&mut self, node: &mut TreeNode, depth: usize) -> Result<(), BoltError> {
        node.unpack();
        let Elements::Branch(children) = &mut node.elements else { return Ok(()) };
        if depth == DEPTH_MAX {
            return Err(self.pager.fault(source_page(node), PageFault::TooDeep));
        }
        for child in children.iter_mut() {
            if let Link::TreeNode(below) = &mut child.link
                && below.needs_rebalance()
            {
                self.merge_underfull(below, depth + 1)?;
            }
        }
        let mut index = 0;
        while index < children.len() {
            let Link::TreeNode(child) = &mut children[index].link else {
                index += 1;
                continue;
            };
            let is_unbalanced = std::mem::take(&mut child.is_unbalanced);
            if !is_unbalanced || child.is_full_enough(self.pager.page_bytes()) {
                index += 1;
            } else if child.len() == 0 {
                self.freed.extend(child.source);
                children.remove(index);
                node.is_unbalanced = true;
            } else if children.len() == 1 {
                // An only child has no sibling to merge with.
                index += 1;
            } else {
                // The first child merges with its right sibling, and any other with its left.
                let left = index.saturating_sub(1);
                self.join(children, left)?;
                node.is_unbalanced = true;
                // The merged node is not examined again. If it is too large, spilling splits it.
                index = left + 1;
            }
        }
        Ok(())
    }

    /// Merges child `left + 1` into child `left`.
    fn join(&mut self, children: &mut Vec<Child>, left: usize) -> Result<(), BoltError> {
        let mut right = children.remove(left + 1);
        let right = self.load_node(&mut right.link)?;
        let node = self.load_node(&mut children[left].link)?;
        right.unpack();
        node.unpack();
        match (&mut node.elements, &mut right.elements) {
            (Elements::Leaf(rows), Elements::Leaf(more)) => rows.append(more),
            (Elements::Branch(below), Elements::Branch(more)) => below.append(more),
            // All leaves have the same depth, so siblings of different types mean a damaged file.
            _ => {
                let flags = if right.is_leaf() { LEAF } else { BRANCH };
                return Err(self.pager.fault(source_page(right), PageFault::InvalidType { flags }));
            }
        }
        self.freed.extend(right.source);
        Ok(())
    }

    /// Spills a tree's modified nodes to new pages and returns its root page.
    pub fn spill(&mut self, root: Link, fill_percent: usize) -> Result<u64, BoltError> {
        let node = match root {
            Link::Page(id) => return Ok(id),
            Link::TreeNode(node) => *node,
        };
        let mut parts = self.spill_node(node, fill_percent)?;
        // A root that has split needs new branches above it, until one page remains.
        while parts.len() > 1 {
            parts = self.write_branches(&parts, fill_percent);
        }
        match parts.pop() {
            Some(root) => Ok(root.id),
            None => Ok(self.write_leaf(&[])),
        }
    }

    /// Spills a node. Returns the first key and ID of each resulting page; none for an empty node.
    fn spill_node(
        &mut self,
        node: TreeNode,
        fill_percent: usize,
    ) -> Result<Vec<StoredChild>, BoltError> {
        self.freed.extend(node.source);
        match node.elements {
            Elements::EditedLeaf(edit) => Ok(self.spill_leaf_edit(edit, fill_percent)),
            Elements::EditedBranch(edit) => self.spill_branch_edit(edit, fill_percent),
            Elements::Leaf(rows) => Ok(self.write_leaves(&rows, fill_percent)),
            Elements::Branch(children) => {
                // The spare room saves a reallocation when a child or two split.
                let mut below = Vec::with_capacity(children.len() + 2);
                for child in children {
                    match child.link {
                        Link::Page(id) => below.push(StoredChild { key: child.key, id }),
                        Link::TreeNode(node) => {
                            below.append(&mut self.spill_node(*node, fill_percent)?)
                        }
                    }
                }
                Ok(self.write_branches(&below, fill_percent))
            }
        }
    }

    fn spill_leaf_edit(&mut self, edit: LeafEdit, fill_percent: usize) -> Vec<StoredChild> {
        let Some(key) = edit.first_key() else { return Vec::new() };
        let size = edit.size();
        if !fits_one_page(edit.len(), size, self.pager.page_bytes()) {
            return self.write_leaves(&edit.unpack(), fill_percent);
        }
        let id = self.write_page(size, |page, location| edit.encode(page, location));
        vec![StoredChild { key, id }]
    }

    fn spill_branch_edit(
        &mut self,
        edit: BranchEdit,
        fill_percent: usize,
    ) -> Result<Vec<StoredChild>, BoltError> {
        let BranchEdit { page, below } = edit;
        let mut spilled = Vec::with_capacity(below.len());
        for (index, link) in below {
            if let Link::TreeNode(node) = link {
                spilled.push((index, self.spill_node(*node, fill_percent)?));
            }
        }
        // Fast path: the old page is patched if it needs only new page IDs and appended children.
        if let Some(patch) = BranchPatch::new(&page, &spilled)
            && fits_one_page(patch.len(), patch.size(), self.pager.page_bytes())
        {
            let id = self.write_page(patch.size(), |to, location| patch.encode(to, location));
            return Ok(vec![StoredChild { key: page.key_bytes(0), id }]);
        }
        Ok(self.write_branches(&edit::merged(&page, spilled), fill_percent))
    }

    fn write_leaves(&mut self, mut rows: &[Row], fill_percent: usize) -> Vec<StoredChild> {
        if rows.is_empty() {
            return Vec::new();
        }
        let parts = split(rows.iter().map(Row::size), self.pager.page_bytes(), fill_percent);
        let mut written = Vec::with_capacity(parts.len());
        for part in parts {
            let (these, rest) = rows.split_at(part);
            written.push(StoredChild { key: these[0].key.clone(), id: self.write_leaf(these) });
            rows = rest;
        }
        assert!(rows.is_empty(), "a split loses no row");
        written
    }

    fn write_leaf(&mut self, rows: &[Row]) -> u64 {
        let size = HEADER + rows.iter().map(Row::size).sum::<usize>();
        self.write_page(size, |page, location| encode_leaf(page, location, rows))
    }

    fn write_branches(
        &mut self,
        mut below: &[StoredChild],
        fill_percent: usize,
    ) -> Vec<StoredChild> {
        if below.is_empty() {
            return Vec::new();
        }
        let sizes = below.iter().map(StoredChild::size);
        let parts = split(sizes, self.pager.page_bytes(), fill_percent);
        let mut written = Vec::with_capacity(parts.len());
        for part in parts {
            let (these, rest) = below.split_at(part);
            let size = HEADER + these.iter().map(StoredChild::size).sum::<usize>();
            let id = self.write_page(size, |page, location| encode_branch(page, location, these));
            written.push(StoredChild { key: these[0].key.clone(), id });
            below = rest;
        }
        assert!(below.is_empty(), "a split loses no child");
        written
    }

    /// Allocates pages for `size` bytes, encodes a node into them, and returns the first page ID.
    fn write_page(&mut self, size: usize, encode: impl FnOnce(&mut BytesMut, PageLocation)) -> u64 {
        let pages = size.div_ceil(self.pager.page_bytes());
        let id = self.allocate(pages as u64);
        let mut bytes = self.pager.buffer(pages);
        encode(&mut bytes, PageLocation { id, overflow: (pages - 1) as u32 });
        assert_eq!(bytes.len(), size, "a page is encoded in the size that was allocated");
        bytes.resize(pages * self.pager.page_bytes(), 0);
        self.pages.push((id, bytes.freeze()));
        id
    }

    /// Takes contiguous pages from the freelist, or else from above the high water mark.
    fn allocate(&mut self, pages: u64) -> u64 {
        if let Some(id) = self.free.take(pages) {
            assert!(
                id + pages <= self.committed_high_water,
                "free pages lie below the high water mark"
            );
            self.allocated.push(Extent { id, pages });
            return id;
        }
        let id = self.high_water;
        self.high_water += pages;
        id
    }
}
