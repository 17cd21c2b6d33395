//! Nodes: the in-memory form of the pages that a transaction modifies, and their encoding.
//!
//! A node owns its modified children; untouched children remain page IDs. Sizes, fill factors and
//! minimum element counts match bbolt's, so that files grow the same way.

use bytes::{BufMut, Bytes, BytesMut};

use super::edit::{BranchEdit, LeafEdit};
use super::free::Extent;
use super::page::{BRANCH, BUCKET, BUCKET_HEAD, ELEMENT, HEADER, Header, LEAF, Page};

/// The minimum number of elements per page after a split.
const KEYS_MIN: usize = 2;

/// A reference to a child: an unmodified page or an in-memory node.
#[derive(Debug)]
pub(super) enum Link {
    Page(u64),
    TreeNode(Box<TreeNode>),
}

/// An element of a leaf.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub key: Bytes,
    pub value: Bytes,
    pub is_bucket: bool,
}

/// An element of a branch.
#[derive(Debug)]
pub(super) struct Child {
    pub key: Bytes,
    pub link: Link,
}

/// An element of a branch whose child has its final page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StoredChild {
    /// The first key of the child.
    pub key: Bytes,
    /// The child's page ID.
    pub id: u64,
}

/// A node's content: unpacked elements, or the original page plus edits.
#[derive(Debug)]
pub(super) enum Elements {
    Leaf(Vec<Row>),
    Branch(Vec<Child>),
    EditedLeaf(LeafEdit),
    EditedBranch(BranchEdit),
}

#[derive(Debug)]
pub(super) struct TreeNode {
    /// The pages that the node was read from.
    pub source: Option<Extent>,
    pub elements: Elements,
    /// An element was removed, so the node may be underfull.
    pub is_unbalanced: bool,
}

impl TreeNode {
    pub fn empty_leaf() -> TreeNode {
        TreeNode { source: None, elements: Elements::Leaf(Vec::new()), is_unbalanced: false }
    }

    pub fn from_page(page: Page, source: Option<Extent>) -> TreeNode {
        let elements = if page.is_leaf() {
            Elements::EditedLeaf(LeafEdit::new(page))
        } else {
            Elements::EditedBranch(BranchEdit::new(page))
        };
        TreeNode { source, elements, is_unbalanced: false }
    }

    pub fn is_leaf(&self) -> bool {
        matches!(self.elements, Elements::Leaf(_) | Elements::EditedLeaf(_))
    }

    /// Converts an edited page into a list of elements.
    pub fn unpack(&mut self) {
        let elements = std::mem::replace(&mut self.elements, Elements::Leaf(Vec::new()));
        self.elements = match elements {
            Elements::EditedLeaf(edit) => Elements::Leaf(edit.unpack()),
            Elements::EditedBranch(edit) => Elements::Branch(edit.unpack()),
            lists => lists,
        };
    }

    /// Unpacks a leaf and returns its rows.
    pub fn unpacked_rows(&mut self) -> &mut Vec<Row> {
        self.unpack();
        match &mut self.elements {
            Elements::Leaf(rows) => rows,
            _ => unreachable!("it is a leaf"),
        }
    }

    /// The child of a branch that covers `key`.
    pub fn child_link(&mut self, key: &[u8]) -> &mut Link {
        match &mut self.elements {
            Elements::Branch(children) => {
                let index = child_index(children, key);
                &mut children[index].link
            }
            Elements::EditedBranch(edit) => edit.link(key),
            _ => unreachable!("it is a branch"),
        }
    }

    /// Whether an element was removed from this node or a descendant.
    pub fn needs_rebalance(&self) -> bool {
        let needs_rebalance =
            |link: &Link| matches!(link, Link::TreeNode(node) if node.needs_rebalance());
        self.is_unbalanced
            || match &self.elements {
                Elements::Leaf(_) | Elements::EditedLeaf(_) => false,
                Elements::Branch(children) => {
                    children.iter().any(|child| needs_rebalance(&child.link))
                }
                Elements::EditedBranch(edit) => {
                    edit.below.iter().any(|(_, link)| needs_rebalance(link))
                }
            }
    }

    /// The encoded size in bytes.
    pub fn size(&self) -> usize {
        match &self.elements {
            Elements::Leaf(rows) => HEADER + rows.iter().map(Row::size).sum::<usize>(),
            Elements::Branch(children) => {
                HEADER + children.iter().map(|child| ELEMENT + child.key.len()).sum::<usize>()
            }
            Elements::EditedLeaf(edit) => edit.size(),
            Elements::EditedBranch(edit) => edit.page.used(),
        }
    }

    pub fn len(&self) -> usize {
        match &self.elements {
            Elements::Leaf(rows) => rows.len(),
            Elements::Branch(children) => children.len(),
            Elements::EditedLeaf(edit) => edit.len(),
            Elements::EditedBranch(edit) => edit.page.len(),
        }
    }

    /// Whether the node is full enough not to need merging. As in bbolt, it must fill more than a
    /// quarter of a page, and have more than one row or more than two children.
    pub fn is_full_enough(&self, page_bytes: usize) -> bool {
        let keys_min = if self.is_leaf() { 1 } else { 2 };
        self.len() > keys_min && self.size() > page_bytes / 4
    }

    /// Encodes this node as an inline bucket, if it is a leaf without nested buckets that fills at
    /// most a quarter of a page.
    pub fn encode_inline(&self, sequence: u64, page_bytes: usize) -> Option<Bytes> {
        if self.size() > page_bytes / 4 {
            return None;
        }
        let mut value = BytesMut::with_capacity(BUCKET_HEAD + self.size());
        // A root page of 0 marks the bucket as inline.
        value.put_u64_le(0);
        value.put_u64_le(sequence);
        let location = PageLocation { id: 0, overflow: 0 };
        match &self.elements {
            Elements::EditedLeaf(edit) if !edit.has_buckets() => edit.encode(&mut value, location),
            Elements::Leaf(rows) if !rows.iter().any(|row| row.is_bucket) => {
                encode_leaf(&mut value, location, rows);
            }
            // The node is a branch, or a leaf with nested buckets.
            _ => return None,
        }
        assert_eq!(value.len(), BUCKET_HEAD + self.size(), "a bucket is encoded in its size");
        Some(value.freeze())
    }
}

/// The index of the branch element whose subtree covers `key`. The first child also covers the keys
/// below its own.
fn child_index(children: &[Child], key: &[u8]) -> usize {
    match children.binary_search_by(|child| child.key[..].cmp(key)) {
        Ok(index) => index,
        Err(after) => after.saturating_sub(1),
    }
}

impl StoredChild {
    /// The encoded size in bytes.
    pub fn size(&self) -> usize {
        ELEMENT + self.key.len()
    }
}

impl Row {
    /// The element of a leaf page with this index.
    pub fn at(page: &Page, index: usize) -> Row {
        Row {
            key: page.key_bytes(index),
            value: page.value(index),
            is_bucket: page.is_bucket(index),
        }
    }

    /// The encoded size in bytes.
    pub fn size(&self) -> usize {
        ELEMENT + self.key.len() + self.value.len()
    }
}

/// Whether `len` elements of total `size`, including the page header, need no split. As in
/// bbolt, a node with few elements is never split, and gets overflow pages if it is too large.
pub(super) fn fits_one_page(len: usize, size: usize, page_bytes: usize) -> bool {
    len <= KEYS_MIN * 2 || size < page_bytes
}

/// Splits elements of the given sizes into pages and returns each page's element count. Pages are
/// filled to `fill_percent`, except the last, which may be full.
pub(super) fn split(
    mut sizes: impl ExactSizeIterator<Item = usize> + Clone,
    page_bytes: usize,
    fill_percent: usize,
) -> Vec<usize> {
    let mut parts = Vec::new();
    let threshold = page_bytes * fill_percent / 100;
    let mut size_left = HEADER + sizes.clone().sum::<usize>();
    while !fits_one_page(sizes.len(), size_left, page_bytes) {
        let len = sizes.len();
        let mut size = HEADER;
        // This is bbolt's `splitIndex`. The page ends before the first element that would pass the
        // threshold, or else before the last one that is examined. The last `KEYS_MIN` elements are
        // not examined, so that the next page has enough.
        let mut taken = 0;
        for (index, element) in sizes.clone().take(len - KEYS_MIN).enumerate() {
            taken = index;
            if index >= KEYS_MIN && size + element > threshold {
                break;
            }
            size += element;
        }
        assert!((KEYS_MIN..=len - KEYS_MIN).contains(&taken), "a split leaves no page too small");
        parts.push(taken);
        size_left -= sizes.by_ref().take(taken).sum::<usize>();
    }
    parts.push(sizes.len());
    parts
}

/// The location of a page that is being encoded.
#[derive(Clone, Copy)]
pub(super) struct PageLocation {
    pub id: u64,
    pub overflow: u32,
}

/// Appends the header of a page that has this many elements.
pub(super) fn encode_header(
    to: &mut BytesMut,
    location: PageLocation,
    flags: u16,
    elements: usize,
) {
    let count = u16::try_from(elements).expect("a page of the largest size holds fewer elements");
    Header { id: location.id, flags, count, overflow: location.overflow }.encode(to);
}

/// Appends the page of a leaf.
pub(super) fn encode_leaf(to: &mut BytesMut, location: PageLocation, rows: &[Row]) {
    encode_header(to, location, LEAF, rows.len());
    put_leaf_table(to, ELEMENT * rows.len(), rows);
    put_rows(to, rows);
}

/// Appends a leaf's element table. `distance` is the offset from the first element to its key.
pub(super) fn put_leaf_table(to: &mut BytesMut, mut distance: usize, rows: &[Row]) {
    for row in rows {
        to.put_u32_le(if row.is_bucket { BUCKET } else { 0 });
        to.put_u32_le(distance as u32);
        to.put_u32_le(row.key.len() as u32);
        to.put_u32_le(row.value.len() as u32);
        // An offset is relative to its own table entry, and the next entry is `ELEMENT` further on.
        distance = distance + row.key.len() + row.value.len() - ELEMENT;
    }
}

pub(super) fn put_rows(to: &mut BytesMut, rows: &[Row]) {
    for row in rows {
        to.put_slice(&row.key);
        to.put_slice(&row.value);
    }
}

/// Appends the page of a branch.
pub(super) fn encode_branch(to: &mut BytesMut, location: PageLocation, children: &[StoredChild]) {
    encode_header(to, location, BRANCH, children.len());
    put_branch_table(to, ELEMENT * children.len(), children);
    for StoredChild { key, .. } in children {
        to.put_slice(key);
    }
}

/// Appends a branch's element table. `distance` is the offset from the first element to its key.
pub(super) fn put_branch_table(to: &mut BytesMut, mut distance: usize, children: &[StoredChild]) {
    for StoredChild { key, id } in children {
        to.put_u32_le(distance as u32);
        to.put_u32_le(key.len() as u32);
        to.put_u64_le(*id);
        // An offset is relative to its own table entry, and the next entry is `ELEMENT` further on.
        distance = distance + key.len() - ELEMENT;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(sizes: &[usize], fill_percent: usize) -> Vec<usize> {
        split(sizes.iter().copied(), 4096, fill_percent)
    }

    #[test]
    fn the_fill_percent_limits_all_pages_but_the_last() {
        assert_eq!(parts(&[100; 40], 50), [40]);
        assert_eq!(parts(&[100; 41], 50), [20, 21]);
        assert_eq!(parts(&[100; 41], 90), [36, 5]);
        assert_eq!(parts(&[100; 100], 50), [20, 20, 20, 40]);
    }

    #[test]
    fn few_or_large_elements_stay_together() {
        assert_eq!(parts(&[], 50), [0]);
        assert_eq!(parts(&[5000; 4], 50), [4]);
        assert_eq!(parts(&[5000; 5], 50), [2, 3]);
        assert_eq!(parts(&[5000; 9], 90), [2, 2, 2, 3]);
    }
}
