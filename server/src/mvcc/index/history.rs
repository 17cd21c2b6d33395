//! The versions of one key, oldest first. The newest is stored inline, as most reads need only it.

use imbl::Vector;
use std::cmp::Ordering;
use std::sync::Arc;

use crate::mvcc::change::Change;

/// Never empty, ascending by revision.
#[derive(Clone, Debug)]
pub(in crate::mvcc) struct History {
    newest: Change,
    /// All before the newest; absent if there are none.
    older: Option<Arc<Vector<Change>>>,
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

    /// The earliest retained change.
    pub(in crate::mvcc) fn oldest(&self) -> &Change {
        let oldest = self.older.as_ref().and_then(|older| older.front());
        oldest.unwrap_or(&self.newest)
    }

    /// The change that follows the earliest.
    pub(in crate::mvcc) fn second_oldest(&self) -> Option<&Change> {
        self.older.as_ref().map(|older| older.get(1).unwrap_or(&self.newest))
    }

    /// The latest change of main revision `revision` or before.
    pub(in crate::mvcc) fn at(&self, revision: i64) -> Option<&Change> {
        if self.newest.revision().main <= revision {
            return Some(&self.newest);
        }
        let older = self.older.as_ref()?;
        let side = |change: &Change| change.revision().main.cmp(&revision).then(Ordering::Less);
        let later = older.binary_search_by(side).unwrap_or_else(|count| count);
        later.checked_sub(1).and_then(|last| older.get(last))
    }

    /// Adds a change that is later than all others.
    pub(in crate::mvcc) fn push(&mut self, change: Change) {
        assert!(self.newest.revision() < change.revision(), "a key's revisions ascend");
        let before = std::mem::replace(&mut self.newest, change);
        Arc::make_mut(self.older.get_or_insert_default()).push_back(before);
    }

    /// Removes the earliest change, unless that is also the newest. Returns whether it did.
    pub(in crate::mvcc) fn remove_oldest(&mut self) -> bool {
        let Some(older) = &mut self.older else { return false };
        let changes = Arc::make_mut(older);
        changes.pop_front().expect("`older` is absent rather than empty");
        if changes.is_empty() {
            self.older = None;
        }
        true
    }
}
