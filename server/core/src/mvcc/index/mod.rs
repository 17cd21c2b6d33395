//! The histories of all keys, in the order of the keys; cloned in constant time.
//!
//! A copy-on-write B+ tree. A general-purpose persistent map took 100 bytes per key and missed the
//! cache on every level. The changes already hold the keys, so a leaf stores only the four bytes of
//! each key that follow the node's common prefix (Graefe and Larson, "B-tree indexes and CPU
//! caches", 2001). Nodes are never merged, only removed when empty. Each subtree has a census of
//! its keys, so a range is counted without being walked.

mod census;
pub(super) mod history;
mod key;
#[cfg(test)]
mod tests;

use std::hint::black_box;
use std::iter::successors;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use super::change::Change;
use census::Census;
pub(super) use census::Count;
use history::History;
use key::{IndexKey, shared_len};

/// A node with this many keys is split. It is small because a write copies every node on its path
/// while a view is held.
pub(super) const FANOUT: usize = if cfg!(test) { 6 } else { 64 };
/// A node's vector grows by this many slots. Doubling would reallocate less often, but leave about
/// a third of the slots empty.
const GROWTH: usize = 8;
/// A rough estimate of the keys that stay in the CPU's cache. It affects only speed.
const CACHED_KEYS_MAX: usize = 1_000;

/// The histories of all keys.
#[derive(Clone, Default)]
pub(super) struct Index {
    root: Subtree,
}

impl Index {
    /// The number of histories.
    pub fn len(&self) -> usize {
        self.root.census.keys as usize
    }

    /// Whether the index fits in the CPU's cache, so that prefetching would only waste time.
    pub fn is_small(&self) -> bool {
        self.len() <= CACHED_KEYS_MAX
    }

    /// The number of keys that exist now.
    pub fn live(&self) -> u64 {
        self.root.census.live
    }

    /// The leaf to which a key belongs, and the lower bound of the next leaf.
    fn leaf(&self, key: &[u8]) -> (&Sorted<History>, Option<&IndexKey>) {
        let mut node = &*self.root.node;
        let mut next = None;
        loop {
            match node {
                IndexNode::Leaf(leaf) => return (leaf, next),
                IndexNode::Branch { bounds, children } => {
                    let at = child_for(bounds, key);
                    node = &children[at].node;
                    next = bounds.items.get(at).or(next);
                }
            }
        }
    }

    /// The history of a key, which may have been deleted since.
    pub fn get(&self, key: &[u8]) -> Option<&History> {
        let (leaf, _) = self.leaf(key);
        leaf.find(key).ok().map(|at| &leaf.items[at])
    }

    /// Loads what `get` will need for these keys into the CPU's cache. One lookup waits for three
    /// cache misses in a row; here all keys descend in lockstep, so that their misses overlap (Chen
    /// et al., "Improving hash join performance through prefetching", 2004). Returns the histories
    /// that probably belong to the keys; the full keys are not compared.
    pub fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Vec<&History> {
        let mut cursors: Vec<_> = keys.map(|key| (key, &*self.root.node)).collect();
        // All leaves have the same depth.
        while let Some((_, IndexNode::Branch { .. })) = cursors.first() {
            for (key, node) in &mut cursors {
                if let IndexNode::Branch { bounds, children } = node {
                    *node = &children[child_for(bounds, key)].node;
                }
            }
        }
        let leaves = cursors.iter().filter_map(|(key, node)| match node {
            IndexNode::Leaf(leaf) => Some((key, leaf)),
            IndexNode::Branch { .. } => None,
        });
        for (_, leaf) in leaves.clone() {
            touch(&leaf.heads);
        }
        let mut found = Vec::with_capacity(cursors.len());
        found.extend(leaves.filter_map(|(key, leaf)| leaf.items.get(leaf.rank(leaf.head(key)))));
        for history in &found {
            touch(history.key());
        }
        found
    }

    /// The history of a key. The caller must not change whether the key exists, which the census
    /// counts: only `append` does that.
    pub fn get_mut(&mut self, key: &[u8]) -> Option<&mut History> {
        let mut node = &mut self.root.node;
        loop {
            match Arc::make_mut(node) {
                IndexNode::Leaf(leaf) => return leaf.find(key).ok().map(|at| &mut leaf.items[at]),
                IndexNode::Branch { bounds, children } => {
                    node = &mut children[child_for(bounds, key)].node
                }
            }
        }
    }

    /// Adds the change that `make` returns, and returns a clone of it. `make` is given the key's
    /// newest change, if there is one. Its result must have this key and a later revision.
    pub fn append(&mut self, key: &[u8], make: impl FnOnce(Option<&Change>) -> Change) -> Change {
        let Some(history) = self.get_mut(key) else {
            let change = make(None);
            self.insert(History::new(change.clone()));
            return change;
        };
        let change = make(Some(history.newest()));
        let creates_or_deletes = change.is_delete() != history.newest().is_delete();
        history.push(change.clone());
        if creates_or_deletes {
            self.root.recount(&change);
        }
        change
    }

    /// Inserts a new key. If the root splits, its two halves become the children of a new root.
    fn insert(&mut self, history: History) {
        if let Some((bound, upper)) = self.root.insert(history) {
            let changed = upper.census.changed;
            let bounds = Sorted::new(vec![bound]);
            let children = vec![self.root.clone(), upper];
            self.root = Subtree::new(IndexNode::Branch { bounds, children }, changed);
        }
    }

    /// Removes the history of a deleted key. The key must be in the index.
    pub fn remove(&mut self, key: &[u8]) {
        self.root.remove(key);
        // A root with only one child is replaced by that child, so no root branch becomes empty.
        while let IndexNode::Branch { children, .. } = &*self.root.node
            && let [only] = &children[..]
        {
            self.root = only.clone();
        }
        let is_empty = matches!(&*self.root.node, IndexNode::Leaf(leaf) if leaf.items.is_empty());
        assert_eq!(self.len() == 0, is_empty, "the index counts the keys in its leaves");
    }

    /// The histories from the key `start` up to `end`, ascending.
    pub fn range<'a, 'k>(
        &'a self,
        start: &'k [u8],
        end: Bound<&'k [u8]>,
    ) -> impl Iterator<Item = &'a History> + use<'a, 'k> {
        let (first, next) = self.leaf(start);
        let skipped = first.search(start).unwrap_or_else(|at| at);
        let leaf_from = move |bound: &IndexKey| self.leaf(bound.bytes());
        let later = successors(next.map(leaf_from), move |(_, next)| next.map(leaf_from));
        // A range that leaves its first leaf is likely long: let its cache misses overlap.
        let later = later.flat_map(|(leaf, _)| leaf.prefetched());
        first.items[skipped..].iter().chain(later).take_while(move |history| {
            RangeBounds::<[u8]>::contains(&(Bound::Unbounded, end), history.key())
        })
    }
}

/// A node with the census of all keys below it.
#[derive(Clone, Default)]
struct Subtree {
    census: Census,
    node: Arc<IndexNode>,
}

#[derive(Clone)]
enum IndexNode {
    Leaf(Sorted<History>),
    /// `bounds[i]` is the least key that `children[i + 1]` may hold.
    Branch {
        bounds: Sorted<IndexKey>,
        children: Vec<Subtree>,
    },
}

impl Default for IndexNode {
    fn default() -> IndexNode {
        IndexNode::Leaf(Sorted::new(Vec::new()))
    }
}

/// Reads one item of each 64-byte cache line, to load the slice into the CPU's cache.
fn touch<T: Copy>(items: &[T]) {
    for item in items.iter().step_by(64 / size_of::<T>()) {
        black_box(*item);
    }
}

/// The position of the child whose key range contains `key`.
fn child_for(bounds: &Sorted<IndexKey>, key: &[u8]) -> usize {
    bounds.search(key).map_or_else(|at| at, |at| at + 1)
}

impl Subtree {
    fn new(node: IndexNode, changed: i64) -> Subtree {
        Subtree { census: Census::of(&node, changed), node: Arc::new(node) }
    }

    /// Inserts a new key. If that splits the node, returns the upper half with its lower bound.
    fn insert(&mut self, history: History) -> Option<(IndexKey, Subtree)> {
        self.census.add(history.newest());
        let (bound, upper) = match Arc::make_mut(&mut self.node) {
            IndexNode::Leaf(leaf) => {
                let upper = leaf.insert(history)?;
                let last = leaf.items.last().expect("a split leaves keys on both sides");
                (IndexKey::between(last.key(), upper.items[0].key()), IndexNode::Leaf(upper))
            }
            IndexNode::Branch { bounds, children } => {
                let at = child_for(bounds, history.key());
                let (bound, child) = children[at].insert(history)?;
                assert_eq!(children.len(), bounds.items.len() + 1, "bounds separate children");
                children.insert(at + 1, child);
                let mut upper = bounds.insert(bound)?;
                let children = children.split_off(bounds.items.len() + 1);
                assert_eq!(children.len(), upper.items.len(), "a split keeps a bound per child");
                // The first bound of the upper half separates the halves, and moves to the parent.
                (upper.remove(0), IndexNode::Branch { bounds: upper, children })
            }
        };
        // Both halves keep `changed`. It is only an upper bound, so it holds for each of them.
        let upper = Subtree::new(upper, self.census.changed);
        self.census.keys -= upper.census.keys;
        self.census.live -= upper.census.live;
        Some((bound, upper))
    }

    /// Removes a deleted key, and the nodes below this one that become empty.
    fn remove(&mut self, key: &[u8]) {
        self.census.keys -= 1;
        match Arc::make_mut(&mut self.node) {
            IndexNode::Leaf(leaf) => {
                let history = leaf.remove(leaf.find(key).expect("the key is there"));
                assert!(history.newest().is_delete(), "a live key stays in the index");
            }
            IndexNode::Branch { bounds, children } => {
                let at = child_for(bounds, key);
                children[at].remove(key);
                if children[at].census.keys == 0 {
                    children.remove(at);
                    // The child's lower bound goes with it. The first child has none, so then the
                    // lower bound of the new first child goes. An only child has no bound at all.
                    if !bounds.items.is_empty() {
                        bounds.remove(at.saturating_sub(1));
                    }
                }
                assert_eq!(
                    children.len().max(1),
                    bounds.items.len() + 1,
                    "bounds separate children"
                );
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
        let ends = items.first().zip(items.last());
        let prefix_len = ends.map_or(0, |(first, last)| shared_len(first.key(), last.key()));
        let head_at = |at| items.get(at).map_or(u32::MAX, |item: &T| head(item.key(), prefix_len));
        Sorted { heads: std::array::from_fn(head_at), prefix_len, items }
    }

    /// A key's position, or else its insertion point. The insertion point is correct only if the
    /// key has the node's common prefix; `search` has no such condition.
    fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let head = self.head(key);
        let from = self.rank(head);
        let ties =
            self.heads[from..self.items.len()].iter().take_while(|other| **other == head).count();
        let found = self.items[from..from + ties].binary_search_by(|item| item.key().cmp(key));
        found.map(|at| from + at).map_err(|at| from + at)
    }

    fn head(&self, key: &[u8]) -> u32 {
        head(key, self.prefix_len)
    }

    /// The number of items whose head is less than `head`.
    fn rank(&self, head: u32) -> usize {
        // A linear scan, because the cache misses of a binary search cannot overlap.
        let less = self.heads.iter().map(|other| u32::from(*other < head));
        // The sum is at most `FANOUT`. Wrapping keeps an overflow check out of the loop.
        less.fold(0, u32::wrapping_add) as usize
    }

    /// All items, after loading their keys into the CPU's cache.
    fn prefetched(&self) -> &[T] {
        for item in &self.items {
            touch(item.key());
        }
        &self.items
    }

    /// The prefix that all keys share, or `None` if the node is empty.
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
        self.heads[at] = self.head(key);
        assert!(
            !has_prefix || self.heads[at.saturating_sub(1)..(at + 2).min(FANOUT)].is_sorted(),
            "heads are in the order of their keys"
        );
        self.items.insert(at, item);
        let is_full = self.items.len() == FANOUT;
        let upper = if is_full { Some(self.items.split_off(middle(&self.heads))) } else { None };
        if is_full || !has_prefix {
            // The common prefix may have changed, so all heads are computed again.
            // Copy to a new vector, because shrinking in place may not free any memory.
            *self = Sorted::new(self.items.to_vec());
        }
        upper.map(Sorted::new)
    }

    fn remove(&mut self, at: usize) -> T {
        // A node is never full, so the last head is padding, and stays so after the shift.
        self.heads.copy_within(at + 1.., at);
        // Free the spare slots only once most are spare, so that few removals reallocate.
        if self.items.len() < self.items.capacity() / 4 {
            self.items.shrink_to_fit();
        }
        self.items.remove(at)
    }
}

/// Where a full node is split: near its middle, between the keys that differ earliest. Then keys
/// with different prefixes go to different nodes, and keys with the same prefix get distinct heads
/// (Bayer and Unterauer, "Prefix B-trees", 1977).
fn middle(heads: &[u32; FANOUT]) -> usize {
    // Each half keeps at least a quarter of the keys.
    let margin = FANOUT.div_ceil(4);
    let shared_bytes = |at: usize| (heads[at - 1] ^ heads[at]).leading_zeros() / 8;
    let best =
        (margin..=FANOUT - margin).min_by_key(|at| (shared_bytes(*at), at.abs_diff(FANOUT / 2)));
    best.expect("a node has a middle")
}

/// The four bytes of a key after the prefix, zero-padded, as a big-endian number.
fn head(key: &[u8], prefix_len: usize) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|at| key.get(prefix_len + at).copied().unwrap_or(0)))
}
