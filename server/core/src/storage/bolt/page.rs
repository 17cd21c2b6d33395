//! The on-disk format of branch pages, leaf pages and inline buckets.
//!
//! A `Page` is validated when parsed: all elements are in bounds and keys ascend, so accessors
//! cannot fail. The pages that it references are not checked.

use std::ops::{Deref, Range};

use bytes::{BufMut, Bytes};

use super::error::{BucketFault, PageFault};

/// The size of a page's header.
pub(super) const HEADER: usize = 16;
/// The size of an entry in the element table that follows the header. A leaf element is four
/// `u32`s: flags, key offset, key length and value length. A branch element has the key offset and
/// the key length as `u32`s, then the child's page ID as a `u64`.
pub(super) const ELEMENT: usize = 16;
// The page types, as the `flags` of a header.
pub(super) const BRANCH: u16 = 0x01;
pub(super) const LEAF: u16 = 0x02;
pub(super) const META: u16 = 0x04;
pub(super) const FREELIST: u16 = 0x10;
/// The flag of a leaf element that holds a bucket.
pub(super) const BUCKET: u32 = 0x01;
/// The size of a bucket header (root page and sequence), which precedes any inline page.
pub(super) const BUCKET_HEAD: usize = 16;

pub(super) fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(bytes[at..at + 2].try_into().expect("two bytes"))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

/// The header of every page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub id: u64,
    pub flags: u16,
    pub count: u16,
    /// The number of overflow pages that follow.
    pub overflow: u32,
}

impl Header {
    pub fn decode(bytes: &[u8]) -> Header {
        Header {
            id: u64_at(bytes, 0),
            flags: u16_at(bytes, 8),
            count: u16_at(bytes, 10),
            overflow: u32_at(bytes, 12),
        }
    }

    pub fn encode(&self, to: &mut impl BufMut) {
        to.put_u64_le(self.id);
        to.put_u16_le(self.flags);
        to.put_u16_le(self.count);
        to.put_u32_le(self.overflow);
    }
}

/// A branch or leaf page with all its overflow.
#[derive(Clone, Debug)]
pub(super) struct Page<B = Bytes> {
    id: u64,
    is_leaf: bool,
    count: usize,
    bytes: B,
}

impl Page {
    /// Validates a page. `bytes` must hold at least a header, whose page ID is not checked.
    pub fn parse(id: u64, bytes: Bytes) -> Result<Page, PageFault> {
        let flags = Header::decode(&bytes).flags;
        if !matches!(flags, BRANCH | LEAF) {
            return Err(PageFault::InvalidType { flags });
        }
        let page = Page { id, ..Page::encoded(bytes) };
        page.check()?;
        Ok(page)
    }

    /// The encoded page.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    pub fn key_bytes(&self, index: usize) -> Bytes {
        self.bytes.slice(self.key_range(index))
    }

    /// The value of a leaf's element.
    pub fn value(&self, index: usize) -> Bytes {
        self.bytes.slice(self.value_range(index))
    }
}

impl<B: Deref<Target = [u8]>> Page<B> {
    /// Wraps a page that is known to be valid, without checking it.
    pub fn encoded(bytes: B) -> Page<B> {
        let header = Header::decode(&bytes);
        let is_leaf = header.flags == LEAF;
        Page { id: header.id, is_leaf, count: usize::from(header.count), bytes }
    }

    /// Checks that the elements lie within the page without gaps, and that their keys ascend.
    fn check(&self) -> Result<(), PageFault> {
        let table_end = HEADER + self.count * ELEMENT;
        if table_end > self.bytes.len() {
            return Err(PageFault::Count { count: self.count as u64 });
        }
        if !self.is_leaf && self.count == 0 {
            return Err(PageFault::EmptyBranch);
        }
        // Unused space is zero, so data in the first table entry means that the count is damaged.
        if self.count == 0 && self.bytes[HEADER..].iter().take(ELEMENT).any(|byte| *byte != 0) {
            return Err(PageFault::Uncounted);
        }
        let mut previous: &[u8] = &[];
        let mut end = table_end;
        for index in 0..self.count {
            let data = self.data_range(index);
            if data.start < table_end || data.end > self.bytes.len() {
                return Err(PageFault::Element { index });
            }
            if data.start != end {
                return Err(PageFault::Gap { index });
            }
            end = data.end;
            let key = self.key(index);
            if key.is_empty() {
                return Err(PageFault::Element { index });
            }
            if key <= previous {
                return Err(PageFault::KeyOrder { index });
            }
            previous = key;
        }
        Ok(())
    }

    pub fn id(&self) -> u64 {
        self.id
    }

    /// Whether the page lies within a bucket's value. Such a page has the ID 0, which no branch or
    /// leaf in the file can have, because page 0 is a meta page.
    pub fn is_inline(&self) -> bool {
        self.id == 0
    }

    pub fn is_leaf(&self) -> bool {
        self.is_leaf
    }

    /// The number of elements.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Where an element's key is. The offsets are sums of `u32`s, so a 64-bit `usize` holds them
    /// even if the page is damaged.
    fn key_range(&self, index: usize) -> Range<usize> {
        let at = HEADER + index * ELEMENT;
        // A leaf element has its flags before the key offset, which is relative to the element.
        let field = if self.is_leaf { at + 4 } else { at };
        let from = at + u32_at(&self.bytes, field) as usize;
        from..from + u32_at(&self.bytes, field + 4) as usize
    }

    /// Where a leaf element's value is.
    pub fn value_range(&self, index: usize) -> Range<usize> {
        let from = self.key_range(index).end;
        from..from + self.value_len(index)
    }

    /// Where an element's key is, together with its value in a leaf.
    fn data_range(&self, index: usize) -> Range<usize> {
        let key = self.key_range(index);
        if self.is_leaf { key.start..key.end + self.value_len(index) } else { key }
    }

    /// The end offset of the last element's data.
    pub fn used(&self) -> usize {
        match self.count {
            0 => HEADER,
            count => self.data_range(count - 1).end,
        }
    }

    pub fn key(&self, index: usize) -> &[u8] {
        &self.bytes[self.key_range(index)]
    }

    pub fn last_key(&self) -> Option<&[u8]> {
        Some(self.key(self.count.checked_sub(1)?))
    }

    /// The same page, without a share in its bytes.
    pub fn borrowed(&self) -> Page<&[u8]> {
        Page { id: self.id, is_leaf: self.is_leaf, count: self.count, bytes: &self.bytes }
    }

    /// The encoded page.
    pub fn as_slice(&self) -> &[u8] {
        &self.bytes
    }

    /// The header with the element table, all keys and values, and the unused rest.
    pub fn parts(&self) -> [&[u8]; 3] {
        let (used, rest) = self.bytes.split_at(self.used());
        let (table, data) = used.split_at(HEADER + self.count * ELEMENT);
        [table, data, rest]
    }

    /// Whether `parts` works on a page that may be damaged.
    pub fn has_parts(&self) -> bool {
        let table_end = HEADER + self.count * ELEMENT;
        table_end <= self.bytes.len() && (table_end..=self.bytes.len()).contains(&self.used())
    }

    /// The keys and values of a leaf, without its buckets.
    pub fn rows(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let indexes = (0..self.count).filter(|index| !self.is_bucket(*index));
        indexes.map(|index| (self.key(index), &self.bytes[self.value_range(index)]))
    }

    /// The length of a leaf element's value.
    pub fn value_len(&self, index: usize) -> usize {
        u32_at(&self.bytes, HEADER + index * ELEMENT + 12) as usize
    }

    /// Whether a leaf's element is a bucket.
    pub fn is_bucket(&self, index: usize) -> bool {
        u32_at(&self.bytes, HEADER + index * ELEMENT) & BUCKET != 0
    }

    /// The page that a branch's element leads to.
    pub fn child(&self, index: usize) -> u64 {
        u64_at(&self.bytes, HEADER + index * ELEMENT + 8)
    }

    /// The child page of a branch whose subtree covers `key`.
    pub fn child_for(&self, key: &[u8]) -> u64 {
        self.child(self.child_index(key))
    }

    /// Binary search: the index of `key`, or its insertion point.
    pub fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let mut low = 0;
        let mut high = self.count;
        while low < high {
            let middle = low + (high - low) / 2;
            match self.key(middle).cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
                std::cmp::Ordering::Equal => return Ok(middle),
            }
        }
        Err(low)
    }

    /// The index of the branch element whose subtree covers `key`.
    pub fn child_index(&self, key: &[u8]) -> usize {
        // Fast path: most keys are appended.
        if self.last_key().is_some_and(|last| last <= key) {
            return self.count - 1;
        }
        self.find(key).unwrap_or_else(|after| after.saturating_sub(1))
    }
}

/// A decoded bucket value.
#[derive(Clone, Debug)]
pub(super) struct BucketValue {
    /// The bucket's root page, 0 for none.
    pub root: u64,
    pub sequence: u64,
    /// The bucket's only page, if it has no root page.
    pub inline: Option<Page>,
}

impl BucketValue {
    pub fn parse(value: Bytes) -> Result<BucketValue, BucketFault> {
        if value.len() < BUCKET_HEAD {
            return Err(BucketFault::Short);
        }
        let root = u64_at(&value, 0);
        let sequence = u64_at(&value, 8);
        if root != 0 {
            return Ok(BucketValue { root, sequence, inline: None });
        }
        if value.len() < BUCKET_HEAD + HEADER {
            return Err(BucketFault::Short);
        }
        let bytes = value.slice(BUCKET_HEAD..);
        let flags = Header::decode(&bytes).flags;
        if flags != LEAF {
            return Err(BucketFault::InlineType { flags });
        }
        let inline = |fault| BucketFault::InlinePage { fault: Box::new(fault) };
        let page = Page::parse(0, bytes).map_err(inline)?;
        if (0..page.len()).any(|index| page.is_bucket(index)) {
            return Err(BucketFault::InlineBucket);
        }
        Ok(BucketValue { root, sequence, inline: Some(page) })
    }
}
