//! Counts the keys in a range without visiting them all. Each page of a paginated list reports the
//! number of remaining keys, so visiting them would make the list quadratic.
//!
//! Each subtree keeps a census: its number of live keys, and the last revision that created or
//! deleted one. A count at an older revision descends only into subtrees whose census has changed
//! since. Updating an existing key changes no census.

use std::ops::Bound;
use std::sync::Arc;

use super::history::History;
use super::{Index, IndexNode, Sorted, Subtree, child_for};
use crate::mvcc::change::Change;

/// The key counts of a subtree.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Census {
    /// The number of keys with a history, including deleted keys.
    pub keys: u64,
    /// The number of keys that exist now.
    pub live: u64,
    /// No key was created or deleted after this revision.
    pub changed: i64,
}

impl Census {
    pub fn of(node: &IndexNode, changed: i64) -> Census {
        match node {
            IndexNode::Leaf(leaf) => {
                let live = leaf.items.iter().filter(|history| !history.newest().is_delete());
                Census { keys: leaf.items.len() as u64, live: live.count() as u64, changed }
            }
            IndexNode::Branch { children, .. } => Census {
                keys: children.iter().map(|child| child.census.keys).sum(),
                live: children.iter().map(|child| child.census.live).sum(),
                changed,
            },
        }
    }

    /// Counts the first change of a key.
    pub fn add(&mut self, first: &Change) {
        self.keys += 1;
        self.live += u64::from(!first.is_delete());
        self.changed = self.changed.max(first.revision().main);
    }
}

/// The key counts of a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::mvcc) struct Count {
    /// The number of keys with a history, including deleted keys.
    pub keys: u64,
    /// The number of keys that exist at the requested revision.
    pub live: u64,
    /// The number of keys that the count had to visit.
    pub visited: u64,
}

impl Index {
    /// Counts the keys from `start` up to `end`, at a revision that is not compacted.
    pub(in crate::mvcc) fn count(&self, start: &[u8], end: Bound<&[u8]>, revision: i64) -> Count {
        let mut count = Count::default();
        self.root.count(Some(start), end, revision, &mut count);
        count
    }
}

impl Subtree {
    /// Counts a change that deletes a key of this subtree, or creates it again.
    pub(super) fn recount(&mut self, change: &Change) {
        if change.is_delete() {
            self.census.live -= 1;
        } else {
            self.census.live += 1;
        }
        self.census.changed = self.census.changed.max(change.revision().main);
        if let IndexNode::Branch { bounds, children } = Arc::make_mut(&mut self.node) {
            children[child_for(bounds, change.key())].recount(change);
        }
    }

    /// Adds this subtree's keys in the range to `count`. The caller passes `None` or `Unbounded`
    /// for a bound that lies outside this subtree.
    fn count(&self, start: Option<&[u8]>, end: Bound<&[u8]>, revision: i64, count: &mut Count) {
        let is_unchanged = self.census.changed <= revision;
        match &*self.node {
            _ if start.is_none() && end == Bound::Unbounded && is_unchanged => {
                count.keys += self.census.keys;
                count.live += self.census.live;
            }
            IndexNode::Leaf(leaf) => {
                let is_live = |history: &&History| {
                    if is_unchanged {
                        !history.newest().is_delete()
                    } else {
                        history.at(revision).is_some_and(|change| !change.is_delete())
                    }
                };
                let histories = within(leaf, start, end);
                count.keys += histories.len() as u64;
                count.visited += histories.len() as u64;
                count.live += histories.iter().filter(is_live).count() as u64;
            }
            IndexNode::Branch { bounds, children } => {
                let first = start.map_or(0, |start| child_for(bounds, start));
                let last = match end {
                    Bound::Included(end) | Bound::Excluded(end) => child_for(bounds, end),
                    Bound::Unbounded => children.len() - 1,
                };
                for (at, child) in children.iter().enumerate().take(last + 1).skip(first) {
                    let start = if at == first { start } else { None };
                    let end = if at == last { end } else { Bound::Unbounded };
                    child.count(start, end, revision, count);
                }
            }
        }
    }
}

/// The histories of a leaf whose keys are in the range.
fn within<'a>(leaf: &'a Sorted<History>, start: Option<&[u8]>, end: Bound<&[u8]>) -> &'a [History] {
    let below = |key| leaf.search(key).unwrap_or_else(|at| at);
    let to = match end {
        Bound::Included(end) => leaf.search(end).map_or_else(|at| at, |at| at + 1),
        Bound::Excluded(end) => below(end),
        Bound::Unbounded => leaf.items.len(),
    };
    // A range that ends before it starts has no keys.
    leaf.items.get(start.map_or(0, below)..to).unwrap_or_default()
}
