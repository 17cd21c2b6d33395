//! The versions of one key. The newest change is stored here, as most reads need only it. For older
//! changes only the revisions are stored, and the store looks those up in its log.

use std::cmp::Ordering::{Greater, Less};
use std::collections::VecDeque;
use std::sync::Arc;

use imbl::Vector;

use crate::mvcc::change::Change;
use crate::mvcc::log::segment::SharedKey;
use crate::mvcc::revision::Stamp;

/// The maximum length of `Older::later`, which a write must copy if a view shares it. A persistent
/// vector would copy less, but takes 3 KB however short it is.
const COPIED_MAX: usize = 512;

/// `Older::later` grows by this many slots, because doubling would leave a quarter of it empty.
const GROWTH: usize = 4;

/// The retained changes of one key, in revision order. There is always at least one.
#[derive(Clone, Debug)]
pub(in crate::mvcc) struct History {
    newest: Change,
    /// The changes before `newest`, or `None` if there are none.
    older: Option<Arc<Older>>,
}

#[derive(Clone, Debug)]
struct Older {
    /// The copy of the key that archived changes share.
    key: SharedKey,
    /// The stamps that come before those in `later`.
    earlier: Option<Box<Vector<Stamp>>>,
    /// The most recent stamps. This list is never empty.
    later: VecDeque<Stamp>,
}

impl Older {
    fn earlier_len(&self) -> usize {
        self.earlier.as_ref().map_or(0, |earlier| earlier.len())
    }

    fn get(&self, index: usize) -> Option<Stamp> {
        match index.checked_sub(self.earlier_len()) {
            Some(index) => self.later.get(index).copied(),
            None => self.earlier.as_ref()?.get(index).copied(),
        }
    }
}

impl History {
    /// A history with only a key's first change.
    pub(in crate::mvcc) fn new(first: Change) -> History {
        History { newest: first, older: None }
    }

    /// The latest change.
    pub(in crate::mvcc) fn newest(&self) -> &Change {
        &self.newest
    }

    /// Replaces the newest change with its archived form.
    pub(in crate::mvcc) fn replace_newest(&mut self, same: Change) {
        assert_eq!(self.newest.stamp(), same.stamp(), "only the layout changes");
        self.newest = same;
    }

    /// The copy of the key that all versions share, or `None` if there is only one version.
    pub(in crate::mvcc) fn shared_key(&self) -> Option<&SharedKey> {
        self.older.as_ref().map(|older| &older.key)
    }

    /// The earliest retained change.
    pub(in crate::mvcc) fn oldest(&self) -> Stamp {
        let oldest = self.older.as_ref().and_then(|older| older.get(0));
        oldest.unwrap_or_else(|| self.newest.stamp())
    }

    /// The latest change of main revision `revision` or before.
    pub(in crate::mvcc) fn at(&self, revision: i64) -> Option<Stamp> {
        if self.newest.revision().main <= revision {
            return Some(self.newest.stamp());
        }
        let older = self.older.as_ref()?;
        let is_visible = |stamp: &Stamp| stamp.revision().main <= revision;
        let count = match (older.later.partition_point(is_visible), &older.earlier) {
            (0, Some(earlier)) => {
                // `Vector` has no `partition_point`, so search with an order that never matches.
                let side = |stamp: &Stamp| if is_visible(stamp) { Less } else { Greater };
                earlier.binary_search_by(side).unwrap_or_else(|count| count)
            }
            (count, _) => older.earlier_len() + count,
        };
        older.get(count.checked_sub(1)?)
    }

    /// Adds a change that is later than all others.
    pub(in crate::mvcc) fn push(&mut self, change: Change) {
        assert!(self.newest.revision() < change.revision(), "a key's revisions ascend");
        let before = std::mem::replace(&mut self.newest, change);
        let first =
            || Older { key: Arc::new(before.key().into()), earlier: None, later: VecDeque::new() };
        let older = Arc::make_mut(self.older.get_or_insert_with(|| Arc::new(first())));
        if older.later.len() == COPIED_MAX {
            older.earlier.get_or_insert_default().extend(older.later.drain(..));
        }
        if older.later.len() == older.later.capacity() {
            older.later.reserve_exact(GROWTH);
        }
        older.later.push_back(before.stamp());
    }

    /// Removes the earliest change, unless that is also the newest. Returns whether it did: if not,
    /// the caller must remove the whole history.
    pub(in crate::mvcc) fn remove_oldest(&mut self) -> bool {
        let Some(older) = &mut self.older else { return false };
        let Older { earlier, later, .. } = Arc::make_mut(older);
        let removed = match earlier {
            Some(earlier) => earlier.pop_front(),
            None => later.pop_front(),
        };
        removed.expect("a list is absent rather than empty");
        earlier.take_if(|earlier| earlier.is_empty());
        if later.is_empty() {
            self.older = None;
        }
        true
    }
}
