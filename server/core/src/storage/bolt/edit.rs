//! A fast path for small changes that avoids unpacking the page. Most leaves only get appended rows
//! or same-sized values, and most branches only get new child page IDs. The new page is then the
//! old page's bytes, shifted and patched.
//!
//! A page consists of a header, a *table* with one fixed-size *element* per row or child, and then
//! the keys and values. Each element holds the offset from itself to its key.
//!
//! A change that does not fit the fast path unpacks the page first (`node`). Both paths produce
//! identical bytes.

use bytes::{Bytes, BytesMut};

use super::node::{
    Child, Link, PageLocation, Row, StoredChild, encode_header, put_branch_table, put_leaf_table,
    put_rows,
};
use super::page::{BRANCH, ELEMENT, HEADER, LEAF, Page, u32_at};

/// The position of the key offset within a leaf element. The flags precede it.
const LEAF_KEY_OFFSET_AT: usize = 4;
/// The position of the key offset within a branch element.
const BRANCH_KEY_OFFSET_AT: usize = 0;
/// The position of the child's page ID within a branch element.
const BRANCH_CHILD_AT: usize = 8;

/// A leaf page with replaced values and appended rows.
#[derive(Debug)]
pub(super) struct LeafEdit {
    page: Page,
    /// Replacement values by element index, each the same length as the original.
    values: Vec<(usize, Bytes)>,
    /// Appended rows in ascending order, all after the page's last key.
    rows: Vec<Row>,
}

/// The outcome of a put.
pub(super) enum Put {
    Done,
    /// The key holds a bucket where a value is expected, or the reverse.
    Incompatible,
    /// The row was not stored, because it does not fit the fast path.
    NeedsUnpacking(Row),
}

impl LeafEdit {
    pub fn new(page: Page) -> LeafEdit {
        LeafEdit { page, values: Vec::new(), rows: Vec::new() }
    }

    pub fn len(&self) -> usize {
        self.page.len() + self.rows.len()
    }

    pub fn size(&self) -> usize {
        self.page.used() + self.rows.iter().map(Row::size).sum::<usize>()
    }

    pub fn has_buckets(&self) -> bool {
        (0..self.page.len()).any(|index| self.page.is_bucket(index))
            || self.rows.iter().any(|row| row.is_bucket)
    }

    /// The page's row with this index, with its replacement value if it has one.
    fn row(&self, index: usize) -> Row {
        let mut row = Row::at(&self.page, index);
        if let Some((_, value)) = self.values.iter().find(|(at, _)| *at == index) {
            row.value = value.clone();
        }
        row
    }

    pub fn first_key(&self) -> Option<Bytes> {
        match self.page.len() {
            0 => self.rows.first().map(|row| row.key.clone()),
            _ => Some(self.page.key_bytes(0)),
        }
    }

    /// Puts a row, if it follows the page's keys or replaces a value of the same length.
    pub fn put(&mut self, row: Row) -> Put {
        let last = self.rows.last().map(|last| &last.key[..]).or_else(|| self.page.last_key());
        if last.is_none_or(|last| last < &row.key[..]) {
            self.rows.push(row);
            return Put::Done;
        }
        let index = match self.page.find(&row.key) {
            Ok(index) => index,
            Err(index) if index < self.page.len() => return Put::NeedsUnpacking(row),
            Err(_) => return self.put_among_appended(row),
        };
        if self.page.is_bucket(index) != row.is_bucket {
            return Put::Incompatible;
        }
        if self.page.value_len(index) != row.value.len() {
            return Put::NeedsUnpacking(row);
        }
        match self.values.iter_mut().find(|(at, _)| *at == index) {
            Some((_, value)) => *value = row.value,
            None => self.values.push((index, row.value)),
        }
        Put::Done
    }

    /// Puts a row whose key follows all keys of the original page.
    fn put_among_appended(&mut self, row: Row) -> Put {
        match self.rows.binary_search_by(|held| held.key.cmp(&row.key)) {
            Ok(at) if self.rows[at].is_bucket != row.is_bucket => return Put::Incompatible,
            Ok(at) => self.rows[at] = row,
            Err(at) => self.rows.insert(at, row),
        }
        Put::Done
    }

    /// All rows.
    pub fn unpack(self) -> Vec<Row> {
        let mut rows = Vec::with_capacity(self.len());
        rows.extend((0..self.page.len()).map(|index| self.row(index)));
        rows.extend(self.rows);
        rows
    }

    /// Appends the encoded page to `to`.
    pub fn encode(&self, to: &mut BytesMut, location: PageLocation) {
        let begin = to.len();
        encode_header(to, location, LEAF, self.len());
        // The new elements lengthen the table, which moves all old keys and values by this much.
        let shift = self.rows.len() * ELEMENT;
        copy_table(&self.page, to, LEAF_KEY_OFFSET_AT, shift);
        let data = &self.page.bytes()[HEADER + self.page.len() * ELEMENT..self.page.used()];
        // The rest of the table and all old data lie between the first new element and its key.
        put_leaf_table(to, data.len() + shift, &self.rows);
        to.extend_from_slice(data);
        put_rows(to, &self.rows);
        for (changed, value) in &self.values {
            let range = self.page.value_range(*changed);
            let at = begin + shift;
            to[at + range.start..at + range.end].copy_from_slice(value);
        }
    }
}

/// Copies a page's element table, adding `shift` to each key offset. `field` is the position of
/// that offset within an element.
fn copy_table(page: &Page, to: &mut BytesMut, field: usize, shift: usize) {
    let begin = to.len();
    to.extend_from_slice(&page.bytes()[HEADER..HEADER + page.len() * ELEMENT]);
    if shift == 0 {
        return;
    }
    for element in to[begin..].as_chunks_mut::<ELEMENT>().0 {
        let distance = u32_at(element, field) + shift as u32;
        element[field..field + 4].copy_from_slice(&distance.to_le_bytes());
    }
}

/// A branch page with changes in its subtrees.
#[derive(Debug)]
pub(super) struct BranchEdit {
    pub page: Page,
    /// The children visited so far, sorted by element index.
    pub below: Vec<(usize, Link)>,
}

impl BranchEdit {
    pub fn new(page: Page) -> BranchEdit {
        BranchEdit { page, below: Vec::new() }
    }

    /// The mutable link to the child that covers `key`.
    pub fn link(&mut self, key: &[u8]) -> &mut Link {
        let index = self.page.child_index(key);
        let held = self.below.binary_search_by_key(&index, |(index, _)| *index);
        let at = held.unwrap_or_else(|at| {
            self.below.insert(at, (index, Link::Page(self.page.child(index))));
            at
        });
        &mut self.below[at].1
    }

    /// All children.
    pub fn unpack(self) -> Vec<Child> {
        let page = self.page;
        let child = |at| Child { key: page.key_bytes(at), link: Link::Page(page.child(at)) };
        let mut children: Vec<Child> = (0..page.len()).map(child).collect();
        for (index, link) in self.below {
            children[index].link = link;
        }
        children
    }
}

/// The pages that replace each changed child of a branch, sorted by the child's element index. As
/// in bbolt, to *spill* a changed node is to write it to new pages: several if it is split, and
/// none if it has become empty.
pub(super) type Spilled = [(usize, Vec<StoredChild>)];

/// A branch page whose only changes are new child page IDs and appended children.
pub(super) struct BranchPatch<'a> {
    page: &'a Page,
    spilled: &'a Spilled,
    /// The children that a split of the last child adds to the branch.
    appended: &'a [StoredChild],
}

impl<'a> BranchPatch<'a> {
    /// Returns `None` if the branch must be unpacked: a child has vanished or has a new first key,
    /// or a child other than the last was split.
    pub fn new(page: &'a Page, spilled: &'a Spilled) -> Option<BranchPatch<'a>> {
        let mut appended: &[StoredChild] = &[];
        for (index, parts) in spilled {
            let (first, more) = parts.split_first()?;
            let is_last = *index + 1 == page.len();
            if first.key[..] != *page.key(*index) || (!more.is_empty() && !is_last) {
                return None;
            }
            appended = more;
        }
        Some(BranchPatch { page, spilled, appended })
    }

    pub fn len(&self) -> usize {
        self.page.len() + self.appended.len()
    }

    pub fn size(&self) -> usize {
        self.page.used() + self.appended.iter().map(StoredChild::size).sum::<usize>()
    }

    /// Appends the encoded page to `to`, in the same steps as `LeafEdit::encode`.
    pub fn encode(&self, to: &mut BytesMut, location: PageLocation) {
        let table = to.len() + HEADER;
        encode_header(to, location, BRANCH, self.len());
        let shift = self.appended.len() * ELEMENT;
        copy_table(self.page, to, BRANCH_KEY_OFFSET_AT, shift);
        for (changed, parts) in self.spilled {
            let at = table + changed * ELEMENT + BRANCH_CHILD_AT;
            to[at..at + 8].copy_from_slice(&parts[0].id.to_le_bytes());
        }
        let data = &self.page.bytes()[HEADER + self.page.len() * ELEMENT..self.page.used()];
        put_branch_table(to, data.len() + shift, self.appended);
        to.extend_from_slice(data);
        for child in self.appended {
            to.extend_from_slice(&child.key);
        }
    }
}

/// The first keys and page IDs of all children, with `spilled` merged in.
pub(super) fn merged(page: &Page, spilled: Vec<(usize, Vec<StoredChild>)>) -> Vec<StoredChild> {
    // The spare slots save a reallocation if a child was split.
    let mut all = Vec::with_capacity(page.len() + 2);
    let mut spilled = spilled.into_iter().peekable();
    for index in 0..page.len() {
        match spilled.next_if(|(changed, _)| *changed == index) {
            Some((_, mut parts)) => all.append(&mut parts),
            None => all.push(StoredChild { key: page.key_bytes(index), id: page.child(index) }),
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;
    use crate::storage::bolt::node::{encode_branch, encode_leaf};

    const LOCATION: PageLocation = PageLocation { id: 7, overflow: 0 };

    fn encoded(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
        let mut bytes = BytesMut::from(&b"before"[..]);
        encode(&mut bytes);
        bytes.freeze().slice(6..)
    }

    fn key(number: u32) -> Bytes {
        let len = 4 + number as usize % 3;
        number.to_be_bytes().iter().copied().chain([b'k'; 3]).take(len).collect()
    }

    fn row(number: u32, value: &[u8]) -> Row {
        let is_bucket = number.is_multiple_of(5);
        Row { key: key(number), value: Bytes::copy_from_slice(value), is_bucket }
    }

    #[test]
    fn an_edited_leaf_encodes_like_an_unpacked_one() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut below = |limit: u32| random.next_u32() % limit;
        let mut puts = 0;
        let mut incompatible = 0;
        let mut unpacking = 0;
        for round in 0..300 {
            let rows: Vec<Row> = (0..below(8)).map(|n| row(10 * n + 1, &[1; 4])).collect();
            let page = encoded(|to| encode_leaf(to, LOCATION, &rows));
            let mut edit = LeafEdit::new(Page::parse(7, page).unwrap());
            let mut expected = rows;
            for _ in 0..below(8) {
                let number = [10 * below(12) + 1, below(120)][below(2) as usize];
                let value = &[round as u8; 6][..[4, 4, below(7) as usize][below(3) as usize]];
                let mut new = row(number, value);
                new.is_bucket ^= below(10) == 0;
                let index = expected.binary_search_by(|held| held.key.cmp(&new.key));
                match (edit.put(new.clone()), index) {
                    (Put::Done, Ok(index)) => expected[index] = new,
                    (Put::Done, Err(index)) => expected.insert(index, new),
                    (Put::Incompatible, index) => {
                        assert_ne!(expected[index.unwrap()].is_bucket, new.is_bucket);
                        incompatible += 1;
                    }
                    (Put::NeedsUnpacking(_), _) => unpacking += 1,
                }
                puts += 1;
            }
            let whole = encoded(|to| encode_leaf(to, LOCATION, &expected));
            assert_eq!((edit.len(), edit.size()), (expected.len(), whole.len()));
            assert_eq!(edit.first_key(), expected.first().map(|row| row.key.clone()));
            assert_eq!(encoded(|to| edit.encode(to, LOCATION)), whole);
            assert_eq!(encoded(|to| encode_leaf(to, LOCATION, &edit.unpack())), whole);
        }
        let covers_all_outcomes = incompatible > 10 && unpacking > 50 && puts > unpacking + 300;
        assert!(covers_all_outcomes, "{puts} {incompatible} {unpacking}");
    }

    #[test]
    fn an_edited_branch_encodes_like_an_unpacked_one() {
        let child = |key, id| StoredChild { key, id };
        let children: Vec<_> = (0..9).map(|n| child(key(n * 7), u64::from(n) + 100)).collect();
        let page = encoded(|to| encode_branch(to, LOCATION, &children));
        let page = Page::parse(7, page).unwrap();
        let first = |index: usize, id| child(children[index].key.clone(), id);
        let more = [child(key(60), 203), child(key(66), 204)];
        for last in [vec![first(8, 202)], [&[first(8, 202)][..], &more].concat()] {
            let spilled = vec![(0, vec![first(0, 200)]), (5, vec![first(5, 201)]), (8, last)];
            let patch = BranchPatch::new(&page, &spilled).unwrap();
            let edited = encoded(|to| patch.encode(to, LOCATION));
            let merged = merged(&page, spilled.clone());
            assert_eq!(edited, encoded(|to| encode_branch(to, LOCATION, &merged)));
        }
        let in_between = vec![(5, [&[first(5, 201)][..], &more].concat())];
        let other_key = vec![(5, vec![child(key(36), 201)])];
        for spilled in [in_between, other_key, vec![(5, Vec::new())]] {
            assert!(BranchPatch::new(&page, &spilled).is_none());
            assert_eq!(merged(&page, spilled.clone()).len(), 8 + spilled[0].1.len());
        }
    }
}
