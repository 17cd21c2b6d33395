//! Finds the watchers of a key: a map for single-key watchers, an interval tree for ranges.
//!
//! The tree is a treap over distinct ranges, ordered by start and end; each node stores the largest
//! end in its subtree, so a key finds its k ranges among n in O((k + 1) log n) expected steps.
//! Priorities come from a counter with a secret start: an attacker who knew them could choose
//! ranges that degenerate the tree into a list.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::member::events::range::{End, KeyRange};

/// Watchers, identified by `W` and indexed by key or range.
#[derive(Debug)]
pub struct Matcher<W> {
    keys: BTreeMap<Bytes, BTreeSet<W>>,
    ranges: Tree<W>,
    /// The source of the nodes' priorities.
    counter: u64,
    len: usize,
}

type Tree<W> = Option<Box<IntervalNode<W>>>;

#[derive(Debug)]
struct IntervalNode<W> {
    start: Bytes,
    end: End,
    /// The largest end in this subtree.
    max_end: End,
    watchers: BTreeSet<W>,
    priority: u64,
    left: Tree<W>,
    right: Tree<W>,
}

impl<W: Copy + Ord> Matcher<W> {
    /// Creates an empty matcher. The seed affects only the tree's shape, not its results.
    pub fn new(seed: u64) -> Matcher<W> {
        Matcher { keys: BTreeMap::new(), ranges: None, counter: seed, len: 0 }
    }

    /// How many watchers there are.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds a watcher that is not present yet.
    pub fn insert(&mut self, range: &KeyRange, watcher: W) {
        self.len += 1;
        let is_new = match range {
            KeyRange::Key(key) => self.keys.entry(key.clone()).or_default().insert(watcher),
            KeyRange::Span { start, end } => {
                self.counter = self.counter.wrapping_add(1);
                let priority = spread(self.counter);
                match watchers_of(&mut self.ranges, start, end) {
                    Some(watchers) => watchers.insert(watcher),
                    None => {
                        let node =
                            IntervalNode::leaf(start.clone(), end.clone(), watcher, priority);
                        add(&mut self.ranges, node);
                        true
                    }
                }
            }
        };
        assert!(is_new, "a watcher is matched once");
    }

    /// Removes a watcher, which must be present.
    pub fn remove(&mut self, range: &KeyRange, watcher: W) {
        self.len -= 1;
        let was_there = match range {
            KeyRange::Key(key) => {
                let watchers = self.keys.get_mut(key).expect("a removed watcher's key is watched");
                let was_there = watchers.remove(&watcher);
                if watchers.is_empty() {
                    self.keys.remove(key);
                }
                was_there
            }
            KeyRange::Span { start, end } => remove_watcher(&mut self.ranges, start, end, watcher),
        };
        assert!(was_there, "a removed watcher was matched");
    }

    /// Calls `found` for each watcher of `key`: first single-key watchers, then range watchers in
    /// range order.
    pub fn find(&self, key: &[u8], mut found: impl FnMut(W)) {
        for &watcher in self.keys.get(key).into_iter().flatten() {
            found(watcher);
        }
        stab(&self.ranges, key, &mut found);
    }
}

impl<W: Copy + Ord> IntervalNode<W> {
    fn leaf(start: Bytes, end: End, watcher: W, priority: u64) -> IntervalNode<W> {
        let watchers = BTreeSet::from([watcher]);
        IntervalNode {
            start,
            max_end: end.clone(),
            end,
            watchers,
            priority,
            left: None,
            right: None,
        }
    }

    /// How the given range sorts relative to this node's range.
    fn order(&self, start: &Bytes, end: &End) -> Ordering {
        start.cmp(&self.start).then_with(|| end.cmp(&self.end))
    }

    /// Recomputes `max_end` from this node and its children.
    fn refresh(&mut self) {
        let below = [&self.left, &self.right].into_iter().flatten().map(|node| &node.max_end);
        self.max_end = below.fold(&self.end, Ord::max).clone();
    }
}

/// Spreads a counter over all bits (the finaliser of splitmix64).
const fn spread(counter: u64) -> u64 {
    let mut bits = counter.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// The watchers of exactly this range, if the tree has it.
fn watchers_of<'t, W: Copy + Ord>(
    mut tree: &'t mut Tree<W>,
    start: &Bytes,
    end: &End,
) -> Option<&'t mut BTreeSet<W>> {
    while let Some(node) = tree {
        match node.order(start, end) {
            Ordering::Less => tree = &mut node.left,
            Ordering::Greater => tree = &mut node.right,
            Ordering::Equal => return Some(&mut node.watchers),
        }
    }
    None
}

/// Adds a node whose range is not in the tree.
fn add<W: Copy + Ord>(tree: &mut Tree<W>, mut new: IntervalNode<W>) {
    match tree {
        Some(node) if node.priority >= new.priority => {
            let side = match node.order(&new.start, &new.end) {
                Ordering::Less => &mut node.left,
                _ => &mut node.right,
            };
            add(side, new);
            node.refresh();
        }
        _ => {
            (new.left, new.right) = split(tree.take(), &new.start, &new.end);
            new.refresh();
            *tree = Some(Box::new(new));
        }
    }
}

/// Splits a tree into the nodes that sort before a range and those that sort after it.
fn split<W: Copy + Ord>(tree: Tree<W>, start: &Bytes, end: &End) -> (Tree<W>, Tree<W>) {
    let Some(mut node) = tree else {
        return (None, None);
    };
    if node.order(start, end) == Ordering::Less {
        let (below, above) = split(node.left.take(), start, end);
        node.left = above;
        node.refresh();
        (below, Some(node))
    } else {
        let (below, above) = split(node.right.take(), start, end);
        node.right = below;
        node.refresh();
        (Some(node), above)
    }
}

/// Removes a watcher, and its node if that becomes empty. Returns whether it was present.
fn remove_watcher<W: Copy + Ord>(tree: &mut Tree<W>, start: &Bytes, end: &End, watcher: W) -> bool {
    let Some(node) = tree else {
        return false;
    };
    let was_there = match node.order(start, end) {
        Ordering::Less => remove_watcher(&mut node.left, start, end, watcher),
        Ordering::Greater => remove_watcher(&mut node.right, start, end, watcher),
        Ordering::Equal => {
            let was_there = node.watchers.remove(&watcher);
            if node.watchers.is_empty() {
                *tree = join(node.left.take(), node.right.take());
                return was_there;
            }
            was_there
        }
    };
    node.refresh();
    was_there
}

/// Joins two trees, of which the first is below the second.
fn join<W: Copy + Ord>(below: Tree<W>, above: Tree<W>) -> Tree<W> {
    match (below, above) {
        (None, tree) | (tree, None) => tree,
        (Some(mut low), Some(mut high)) => {
            if low.priority >= high.priority {
                low.right = join(low.right.take(), Some(high));
                low.refresh();
                Some(low)
            } else {
                high.left = join(Some(low), high.left.take());
                high.refresh();
                Some(high)
            }
        }
    }
}

/// Calls `found` for the watchers of every range that contains `key`, in range order.
fn stab<W: Copy + Ord>(tree: &Tree<W>, key: &[u8], found: &mut impl FnMut(W)) {
    let Some(node) = tree else {
        return;
    };
    if !node.max_end.is_after(key) {
        return;
    }
    stab(&node.left, key, found);
    if &node.start[..] <= key {
        if node.end.is_after(key) {
            for &watcher in &node.watchers {
                found(watcher);
            }
        }
        stab(&node.right, key, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u64) -> Bytes {
        Bytes::from(format!("{number:02}"))
    }

    /// A range from a number: one in three a single key, one in ten without an end.
    fn range(number: u64) -> KeyRange {
        let start = spread(number) % 40;
        let width = spread(number + 1) % 12;
        match spread(number + 2) % 10 {
            0..3 => KeyRange::Key(key(start)),
            3 => KeyRange::Span { start: key(start), end: End::Open },
            _ => KeyRange::Span { start: key(start), end: End::Before(key(start + width + 1)) },
        }
    }

    #[test]
    fn finds_exactly_the_watchers_of_a_key_across_inserts_and_removals() {
        let mut matcher = Matcher::new(u64::MAX);
        let mut watchers: BTreeMap<u64, KeyRange> = BTreeMap::new();
        for step in 0..2_000 {
            if watchers.len() > 60 || (step % 3 == 0 && !watchers.is_empty()) {
                let nth = spread(step) as usize % watchers.len();
                let victim = *watchers.keys().nth(nth).expect("there are so many");
                let watched = watchers.remove(&victim).expect("it was listed");
                matcher.remove(&watched, victim);
            } else {
                matcher.insert(&range(step), step);
                watchers.insert(step, range(step));
            }
            let probe = key(spread(step ^ 0xff) % 55);
            let mut found = Vec::new();
            matcher.find(&probe, |watcher| found.push(watcher));
            found.sort_unstable();
            let expected = watchers.iter().filter(|(_, range)| range.contains(&probe));
            assert_eq!(found, expected.map(|(&watcher, _)| watcher).collect::<Vec<_>>());
            assert_eq!(matcher.len(), watchers.len());
        }
    }

    fn depth(tree: &Tree<u64>) -> usize {
        tree.as_ref().map_or(0, |node| 1 + depth(&node.left).max(depth(&node.right)))
    }

    #[test]
    fn ranges_that_degenerate_the_tree_with_one_seed_do_not_with_another() {
        let depth_with = |seed| {
            let mut matcher = Matcher::new(seed);
            for number in 1..=200 {
                let start = Bytes::copy_from_slice(&spread(number).to_be_bytes());
                matcher.insert(&KeyRange::Span { start, end: End::Open }, number);
            }
            depth(&matcher.ranges)
        };
        assert_eq!(depth_with(0), 200);
        assert!(depth_with(1 << 40) < 30);
    }
}
