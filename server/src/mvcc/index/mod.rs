//! The histories of all keys, in the order of the keys; cloned in constant time.
//!
//! A copy-on-write B+ tree. A general-purpose persistent map took 100 bytes per key and missed the
//! cache on every level. The changes already hold the keys, so a leaf stores only the four bytes of
//! each key that follow the node's common prefix (Graefe and Larson, "B-tree indexes and CPU
//! caches", 2001). Nodes are never merged, only removed when empty.

pub(super) mod history;
mod key;

use std::hint::black_box;
use std::iter::successors;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use history::History;
use key::IndexKey;

/// A node with this many keys is split. A write while a view is held copies its nodes.
const FANOUT: usize = if cfg!(test) { 6 } else { 64 };
/// A node grows by this many slots: doubling would leave a third of them empty.
const GROWTH: usize = 8;

#[derive(Clone, Default)]
pub(super) struct Index {
    root: Arc<IndexNode>,
    len: usize,
}

impl Index {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The leaf to which a key belongs, and the lower bound of the next leaf.
    fn leaf(&self, key: &[u8]) -> (&Sorted<History>, Option<&IndexKey>) {
        let (mut node, mut next) = (&*self.root, None);
        loop {
            match node {
                IndexNode::Leaf(leaf) => return (leaf, next),
                IndexNode::Branch { bounds, children } => {
                    let at = child_for(bounds, key);
                    (node, next) = (&children[at], bounds.items.get(at).or(next));
                }
            }
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&History> {
        let (leaf, _) = self.leaf(key);
        leaf.find(key).ok().map(|at| &leaf.items[at])
    }

    /// Loads what `get` will need for these keys into the CPU's cache. One lookup waits for three
    /// cache misses in a row; here all keys descend in lockstep, so that their misses overlap (Chen
    /// et al., "Improving hash join performance through prefetching", 2004).
    pub(super) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        let mut cursors: Vec<_> = keys.map(|key| (key, &*self.root)).collect();
        // All leaves have the same depth.
        while let Some((_, IndexNode::Branch { .. })) = cursors.first() {
            for (key, node) in &mut cursors {
                if let IndexNode::Branch { bounds, children } = node {
                    *node = &children[child_for(bounds, key)];
                }
            }
        }
        let leaves = cursors.iter().filter_map(|(key, node)| match node {
            IndexNode::Leaf(leaf) => Some((key, leaf)),
            IndexNode::Branch { .. } => None,
        });
        leaves.clone().for_each(|(_, leaf)| touch(&leaf.heads));
        let mut found = Vec::with_capacity(cursors.len());
        found.extend(leaves.filter_map(|(key, leaf)| leaf.items.get(leaf.rank(key).0)));
        found.into_iter().for_each(|history| touch(history.newest().packed_bytes()));
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut History> {
        let mut node = &mut self.root;
        loop {
            match Arc::make_mut(node) {
                IndexNode::Leaf(leaf) => return leaf.find(key).ok().map(|at| &mut leaf.items[at]),
                IndexNode::Branch { bounds, children } => {
                    node = &mut children[child_for(bounds, key)]
                }
            }
        }
    }

    /// Adds the history of a new key.
    pub(super) fn insert(&mut self, history: History) {
        self.len += 1;
        if let Some((bound, upper)) = Arc::make_mut(&mut self.root).insert(history) {
            let children = vec![self.root.clone(), Arc::new(upper)];
            self.root = Arc::new(IndexNode::Branch { bounds: Sorted::new(vec![bound]), children });
        }
    }

    /// Removes the history of an existing key.
    pub(super) fn remove(&mut self, key: &[u8]) {
        self.len -= 1;
        Arc::make_mut(&mut self.root).remove(key);
        while let IndexNode::Branch { children, .. } = &*self.root
            && let [only] = &children[..]
        {
            self.root = only.clone();
        }
        let is_empty = matches!(&*self.root, IndexNode::Leaf(leaf) if leaf.items.is_empty());
        assert_eq!(self.len == 0, is_empty, "the index counts the keys in its leaves");
    }

    /// The histories from the key `start` up to `end`, ascending.
    pub(super) fn range<'a, 'k>(
        &'a self,
        start: &'k [u8],
        end: Bound<&'k [u8]>,
    ) -> impl Iterator<Item = &'a History> + use<'a, 'k> {
        let first = self.leaf(start);
        let mut skipped = first.0.search(start).unwrap_or_else(|at| at);
        successors(Some(first), |(_, next)| next.map(|bound| self.leaf(bound.bytes())))
            .flat_map(move |(leaf, _)| &leaf.items[std::mem::take(&mut skipped)..])
            .take_while(move |history| {
                RangeBounds::<[u8]>::contains(&(Bound::Unbounded, end), history.key())
            })
    }
}

#[derive(Clone)]
enum IndexNode {
    Leaf(Sorted<History>),
    /// `bounds[i]` is the least key that `children[i + 1]` may hold.
    Branch {
        bounds: Sorted<IndexKey>,
        children: Vec<Arc<IndexNode>>,
    },
}

impl Default for IndexNode {
    fn default() -> IndexNode {
        IndexNode::Leaf(Sorted::new(Vec::new()))
    }
}

/// Reads one item of each cache line.
fn touch<T: Copy>(items: &[T]) {
    for item in items.iter().step_by(64 / size_of::<T>()) {
        black_box(*item);
    }
}

fn child_for(bounds: &Sorted<IndexKey>, key: &[u8]) -> usize {
    bounds.search(key).map_or_else(|at| at, |at| at + 1)
}

impl IndexNode {
    /// Returns the upper half and its lower bound if the node was split.
    fn insert(&mut self, history: History) -> Option<(IndexKey, IndexNode)> {
        match self {
            IndexNode::Leaf(leaf) => {
                let upper = leaf.insert(history)?;
                Some((IndexKey::new(upper.items[0].key()), IndexNode::Leaf(upper)))
            }
            IndexNode::Branch { bounds, children } => {
                let at = child_for(bounds, history.key());
                let (bound, child) = Arc::make_mut(&mut children[at]).insert(history)?;
                assert_eq!(children.len(), bounds.items.len() + 1, "bounds separate children");
                children.insert(at + 1, Arc::new(child));
                let mut upper = bounds.insert(bound)?;
                let children = children.split_off(bounds.items.len() + 1);
                assert_eq!(children.len(), upper.items.len(), "a split keeps a bound per child");
                Some((upper.remove(0), IndexNode::Branch { bounds: upper, children }))
            }
        }
    }

    /// Returns whether the node is empty now.
    fn remove(&mut self, key: &[u8]) -> bool {
        match self {
            IndexNode::Leaf(leaf) => {
                leaf.remove(leaf.find(key).expect("the key is there"));
                leaf.items.is_empty()
            }
            IndexNode::Branch { bounds, children } => {
                let at = child_for(bounds, key);
                if Arc::make_mut(&mut children[at]).remove(key) {
                    children.remove(at);
                    if !bounds.items.is_empty() {
                        bounds.remove(at.saturating_sub(1));
                    }
                }
                assert_eq!(
                    children.len().max(1),
                    bounds.items.len() + 1,
                    "bounds separate children"
                );
                children.is_empty()
            }
        }
    }
}

/// An item that is ordered by a key.
trait Keyed: Clone {
    fn key(&self) -> &[u8];
}

impl Keyed for History {
    fn key(&self) -> &[u8] {
        self.newest().key()
    }
}

impl Keyed for IndexKey {
    fn key(&self) -> &[u8] {
        self.bytes()
    }
}

/// The items of a node, which are searched without touching most of them.
#[derive(Clone)]
struct Sorted<T> {
    items: Vec<T>,
    /// All keys share a prefix of at least this length.
    prefix_len: usize,
    /// The `head` of each key, in non-decreasing order, padded with `u32::MAX`.
    heads: [u32; FANOUT],
}

impl<T: Keyed> Sorted<T> {
    fn new(items: Vec<T>) -> Sorted<T> {
        let [first, last] = [items.first(), items.last()].map(|it| it.map_or(&[][..], T::key));
        let prefix_len = first.iter().zip(last).take_while(|(a, b)| a == b).count();
        let head_at = |at| items.get(at).map_or(u32::MAX, |item: &T| head(item.key(), prefix_len));
        Sorted { heads: std::array::from_fn(head_at), prefix_len, items }
    }

    /// A key's position, or its insertion point. The latter needs a key with the common prefix.
    fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let (from, head) = self.rank(key);
        let ties = self.heads[from..self.items.len()].iter().take_while(|it| **it == head).count();
        let found = self.items[from..from + ties].binary_search_by(|it| it.key().cmp(key));
        found.map(|at| from + at).map_err(|at| from + at)
    }

    /// The number of items whose head is less than that of `key`, and that head.
    fn rank(&self, key: &[u8]) -> (usize, u32) {
        let head = head(key, self.prefix_len);
        // A linear scan, because the cache misses of a binary search cannot overlap.
        let less = self.heads.iter().map(|other| u32::from(*other < head));
        (less.fold(0, u32::wrapping_add) as usize, head)
    }

    fn prefix(&self) -> Option<&[u8]> {
        self.items.first().map(|first| &first.key()[..self.prefix_len])
    }

    /// The position or insertion point of any key.
    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        match self.prefix() {
            Some(prefix) if key.starts_with(prefix) => self.find(key),
            Some(prefix) if key > prefix => Err(self.items.len()),
            _ => Err(0),
        }
    }

    /// Adds an item. If that fills the node, it keeps the lower half and returns the upper.
    fn insert(&mut self, item: T) -> Option<Sorted<T>> {
        assert!(self.items.len() < FANOUT, "a full node was split");
        let key = item.key();
        let at = self.search(key).expect_err("the key is new");
        let has_prefix = self.prefix().is_some_and(|prefix| key.starts_with(prefix));
        if self.items.len() == self.items.capacity() {
            self.items.reserve_exact(GROWTH);
        }
        self.heads.copy_within(at..FANOUT - 1, at + 1);
        self.heads[at] = head(key, self.prefix_len);
        assert!(
            !has_prefix || self.heads[at.saturating_sub(1)..(at + 2).min(FANOUT)].is_sorted(),
            "heads are in the order of their keys"
        );
        self.items.insert(at, item);
        let upper = (self.items.len() == FANOUT).then(|| self.items.split_off(FANOUT / 2));
        if upper.is_some() || !has_prefix {
            // Copy to a new vector, because shrinking in place may not free any memory.
            *self = Sorted::new(self.items.to_vec());
        }
        upper.map(Sorted::new)
    }

    fn remove(&mut self, at: usize) -> T {
        self.heads.copy_within(at + 1.., at);
        if self.items.len() < self.items.capacity() / 4 {
            self.items.shrink_to_fit();
        }
        self.items.remove(at)
    }
}

/// The four bytes of a key after the prefix, zero-padded, as a big-endian number.
fn head(key: &[u8], prefix_len: usize) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|at| key.get(prefix_len + at).copied().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{RngCore, SeedableRng};

    use super::*;
    use crate::mvcc::{Change, Revision};
    use crate::proto::mvccpb::KeyValue;

    /// Keys that are prefixes of each other, end in zeros, and share long prefixes.
    fn draw_key(rng: &mut ChaCha8Rng) -> Vec<u8> {
        let parts: [&[u8]; 5] = [b"\0", b"a", b"b", b"\xff", b"/registry/pods/"];
        (0..rng.next_u32() % 7).flat_map(|_| parts[rng.next_u32() as usize % 5]).copied().collect()
    }

    fn assert_same(index: &Index, model: &BTreeSet<Vec<u8>>, rng: &mut ChaCha8Rng) {
        let (start, last) = (draw_key(rng), draw_key(rng));
        index.prefetch([&start[..], &last[..]].into_iter());
        assert_eq!(index.len(), model.len());
        assert_eq!(index.get(&start).map(History::key), model.get(&start).map(|key| &key[..]));
        for end in [Bound::Unbounded, Bound::Included(&last[..]), Bound::Excluded(&last[..])] {
            let range = (Bound::Included(&start[..]), end);
            let expected = model
                .iter()
                .map(|key| &key[..])
                .filter(|key| RangeBounds::<[u8]>::contains(&range, *key));
            assert!(index.range(&start, end).map(History::key).eq(expected), "{range:?}");
        }
    }

    #[test]
    fn the_index_matches_an_ordered_set_and_clones_are_unaffected_by_writes() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        let (mut index, mut model) = (Index::default(), BTreeSet::new());
        for _ in 0..2 {
            let mut keys = Vec::new();
            while keys.len() < 600 {
                let key = draw_key(rng);
                assert_eq!(index.get_mut(&key).is_some(), model.contains(&key));
                if model.insert(key.clone()) {
                    let kv = KeyValue { key: key.clone().into(), ..KeyValue::default() };
                    index.insert(History::new(Change::new(Revision::default(), false, kv, 0)));
                    keys.push(key);
                    assert_same(&index, &model, rng);
                }
            }
            let (view, seen) = (index.clone(), model.clone());
            for key in keys {
                index.remove(&key);
                model.remove(&key);
                assert_same(&index, &model, rng);
            }
            assert!(matches!(*index.root, IndexNode::Leaf(_)));
            assert!(view.range(&[], Bound::Unbounded).map(History::key).eq(seen));
        }
    }
}
