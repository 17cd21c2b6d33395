//! Locates values and meta pages in a database file in order to corrupt them. Anything
//! that cannot be parsed is skipped.
//!
//! A page begins with its ID, flags, element count and overflow page count. Sixteen-byte elements
//! follow, each with the offset of its key relative to the element. A bucket is an element whose
//! value holds the ID of its root page, or the page itself inline.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The size in bytes of a page's header.
const HEADER: usize = 16;
/// The size in bytes of an element.
const ELEMENT: usize = 16;
const META_BYTES: usize = HEADER + 64;
const MAGIC: u64 = 0xED0C_DAED;
/// The flags of a branch page and of a leaf page.
const BRANCH: u64 = 1;
const LEAF: u64 = 2;
/// The flag of a leaf element that holds a bucket.
const IS_BUCKET: u64 = 1;
/// The bucket header (root page and sequence), which precedes an inline page.
const BUCKET_HEAD: usize = 16;
/// Main and sub revision, separated by an underscore. A longer key is a tombstone.
const REVISION_BYTES: usize = 17;
/// Protobuf field numbers of a stored `KeyValue`.
const KEY_FIELD: u64 = 1;
const VALUE_FIELD: u64 = 5;
const LEASE_FIELD: u64 = 6;

/// The newest committed state of a database file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Database<'a> {
    bytes: &'a [u8],
    page_bytes: u64,
    root: u64,
    high_water: u64,
    transaction: u64,
    /// The offset of this state's meta page.
    pub meta_at: u64,
}

/// The byte ranges of the key and value in a stored `KeyValue`.
#[derive(Clone, Debug, Default)]
struct Pair {
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
    has_lease: bool,
}

/// An element of a leaf page.
#[derive(Clone, Debug)]
struct Row {
    is_bucket: bool,
    key: Range<usize>,
    value: Range<usize>,
}

/// The little-endian number of `N` bytes at the offset `at`.
fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<u64> {
    let bytes = bytes.get(at..at.checked_add(N)?)?;
    Some(bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

/// FNV-1a with 64 bits, with which bbolt protects its meta pages.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// A summary of the two meta pages of a bbolt file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetaPages {
    /// The number of valid meta pages, 1 or 2.
    pub valid: usize,
    /// The size of the database in bytes, up to the high-water mark of the newer meta page.
    pub size_bytes: u64,
}

/// Reads the meta pages of a file that may be incomplete; `None` if neither is valid.
pub fn meta_pages(bytes: &[u8]) -> Option<MetaPages> {
    let newest = Database::find(bytes)?;
    let size_bytes = newest.high_water.saturating_mul(newest.page_bytes);
    Some(MetaPages { valid: Database::metas(bytes).count(), size_bytes })
}

impl<'a> Database<'a> {
    /// Finds the valid meta page with the higher transaction ID.
    pub fn find(bytes: &'a [u8]) -> Option<Database<'a>> {
        Database::metas(bytes).max_by_key(|database| database.transaction)
    }

    /// The states of the valid meta pages.
    pub fn metas(bytes: &'a [u8]) -> impl Iterator<Item = Database<'a>> {
        // The second meta page is one page into the file. The page size is not known yet, so try
        // each from 512 bytes to 64 KiB.
        let offsets = std::iter::once(0).chain((9..17).map(|shift| 1 << shift));
        offsets.filter_map(|at| Database::at(bytes, at)).take(2)
    }

    /// Parses the meta page at the offset `at`. Returns `None` if it is not valid.
    fn at(bytes: &'a [u8], at: usize) -> Option<Database<'a>> {
        let meta = bytes.get(at..at + META_BYTES)?;
        // The offsets in bbolt's `Meta` are: 0 magic, 8 page size, 16 root page, 40 high-water
        // mark, 48 transaction ID, and 56 checksum.
        let field = |offset: usize| number::<8>(meta, HEADER + offset);
        let is_valid = number::<4>(meta, HEADER)? == MAGIC
            && field(56)? == checksum(&meta[HEADER..HEADER + 56]);
        let database = Database {
            bytes,
            page_bytes: number::<4>(meta, HEADER + 8)?,
            root: field(16)?,
            high_water: field(40)?,
            transaction: field(48)?,
            meta_at: at as u64,
        };
        is_valid.then_some(database)
    }

    /// The newest value of each live key, skipping empty values. Leased keys are included only if
    /// there are no others, because they may expire before they are read.
    pub fn values(&self) -> Vec<Range<usize>> {
        // Each live key has its value, and whether it has a lease. Rows are in revision order.
        let mut newest: BTreeMap<&[u8], (Range<usize>, bool)> = BTreeMap::new();
        for row in self.rows_of(b"key") {
            let Some(Pair { key: Some(key), value, has_lease }) = self.pair(&row.value) else {
                continue;
            };
            newest.remove(&self.bytes[key.clone()]);
            if row.key.len() == REVISION_BYTES
                && let Some(value) = value
            {
                newest.insert(&self.bytes[key], (value, has_lease));
            }
        }
        let values = newest.into_values().filter(|(value, _)| !value.is_empty());
        let (lasting, leased): (Vec<_>, Vec<_>) = values.partition(|(_, has_lease)| !has_lease);
        let values = if lasting.is_empty() { leased } else { lasting };
        values.into_iter().map(|(value, _)| value).collect()
    }

    /// Parses a stored `KeyValue`; `None` if it is malformed.
    fn pair(&self, range: &Range<usize>) -> Option<Pair> {
        let mut pair = Pair::default();
        let mut at = range.start;
        while at < range.end {
            let tag = self.varint(&mut at)?;
            let field = tag >> 3;
            // The wire type is 0 for a number, and 2 for bytes, which their length precedes.
            let wire_type = tag & 7;
            let content = self.varint(&mut at)?;
            if wire_type == 0 {
                pair.has_lease |= field == LEASE_FIELD && content != 0;
                continue;
            }
            let end = at.checked_add(usize::try_from(content).ok()?)?;
            if wire_type != 2 || end > range.end {
                return None;
            }
            match field {
                KEY_FIELD => pair.key = Some(at..end),
                VALUE_FIELD => pair.value = Some(at..end),
                _ => {}
            }
            at = end;
        }
        Some(pair)
    }

    /// Reads the varint at `at`, and moves `at` past it.
    fn varint(&self, at: &mut usize) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = *self.bytes.get(*at)?;
            *at += 1;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    /// The rows of a bucket, in order.
    fn rows_of(&self, name: &[u8]) -> Vec<Row> {
        let is_wanted = |row: &Row| row.is_bucket && &self.bytes[row.key.clone()] == name;
        let mut rows = Vec::new();
        for bucket in self.rows_below(self.root).into_iter().filter(is_wanted) {
            match number::<8>(self.bytes, bucket.value.start) {
                // A root page of 0 marks an inline bucket.
                Some(0) => rows.extend(self.leaf_rows(bucket.value.start + BUCKET_HEAD)),
                Some(root) => rows.extend(self.rows_below(root)),
                None => {}
            }
        }
        rows
    }

    /// The rows of the leaf pages below the page with the ID `root`, in order.
    fn rows_below(&self, root: u64) -> Vec<Row> {
        let mut rows = Vec::new();
        // The pages of a damaged file may form a cycle.
        let mut seen = BTreeSet::new();
        let mut waiting = vec![root];
        while let Some(page) = waiting.pop() {
            if page >= self.high_water || !seen.insert(page) {
                continue;
            }
            let at = (page * self.page_bytes) as usize;
            // A page's flags are at offset 8. A branch element has its child's page ID at offset 8.
            match number::<2>(self.bytes, at + 8) {
                Some(LEAF) => rows.extend(self.leaf_rows(at)),
                Some(BRANCH) => {
                    let child = |index| number::<8>(self.bytes, at + HEADER + index * ELEMENT + 8);
                    waiting.extend((0..self.element_count(at)).rev().filter_map(child));
                }
                _ => {}
            }
        }
        rows
    }

    /// The number of elements of the page at offset `page`. A page beyond the file's end has none.
    fn element_count(&self, page: usize) -> usize {
        // The count follows the page's ID and flags.
        number::<2>(self.bytes, page + 10).unwrap_or(0) as usize
    }

    /// The elements of the leaf page at offset `page`.
    fn leaf_rows(&self, page: usize) -> Vec<Row> {
        let row = |index: usize| {
            let at = page + HEADER + index * ELEMENT;
            // A leaf element has four fields: flags, key offset, key length and value length.
            let field = |offset: usize| number::<4>(self.bytes, at + offset);
            let key = at + field(4)? as usize;
            let value = key + field(8)? as usize;
            let end = value + field(12)? as usize;
            let is_bucket = field(0)? & IS_BUCKET != 0;
            (end <= self.bytes.len()).then_some(Row {
                is_bucket,
                key: key..value,
                value: value..end,
            })
        };
        (0..self.element_count(page)).filter_map(row).collect()
    }
}
