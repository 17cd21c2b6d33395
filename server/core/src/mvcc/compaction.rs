//! Incremental physical compaction. It walks the changes up to the compacted revision once, in
//! order, hashes them as etcd does, and removes those that can no longer be read.
//!
//! Its progress is invisible to readers: it removes only changes that precede the compacted
//! revision and are not live at that revision. Compactions run one at a time.

use std::hint::black_box;

use super::change::Change;
use super::cost::units_of;
use super::hash::{CompactionHash, KeyHasher};
use super::revision::Revision;
use super::state::StoreState;
use crate::planted::Defect;

/// How many changes are prefetched together, so that their cache misses overlap.
const PREFETCHED: usize = 32;

/// A compaction that was applied and is not finished.
#[derive(Debug)]
pub(super) struct Compaction {
    revision: i64,
    hasher: KeyHasher,
    /// Whether the compaction was interrupted before this store was loaded. Some changes may have
    /// been removed by then, so the hash is invalid.
    is_resumed: bool,
    /// All earlier changes have been visited.
    next: Revision,
}

/// Limits the work of one call of `Store::compact_within`.
#[derive(Debug)]
pub struct CompactionBudget {
    changes_left: u64,
    units_max: u64,
    units: u64,
}

impl CompactionBudget {
    /// A budget for visiting this many changes, whatever they cost.
    pub fn of_changes(changes: u64) -> CompactionBudget {
        CompactionBudget { changes_left: changes, units_max: u64::MAX, units: 0 }
    }

    /// Also limits the units of work (see `cost`). The last change may exceed the limit.
    #[must_use]
    pub fn with_units_max(self, units_max: u64) -> CompactionBudget {
        CompactionBudget { units_max, ..self }
    }

    /// The units of work that were spent so far.
    pub fn units_spent(&self) -> u64 {
        self.units
    }

    pub(super) fn is_spent(&self) -> bool {
        self.changes_left == 0 || self.units >= self.units_max
    }

    /// Accounts for a change that is visited.
    fn spend(&mut self, change: &Change) {
        self.changes_left -= 1;
        self.units += 1 + units_of(change.value_bytes());
    }
}

impl Compaction {
    pub fn new(previous: i64, revision: i64) -> Compaction {
        let hasher = KeyHasher::new(previous, revision);
        Compaction { revision, hasher, is_resumed: false, next: Revision::default() }
    }

    /// A compaction that was interrupted by a restart.
    pub fn resumed(previous: i64, revision: i64) -> Compaction {
        Compaction { is_resumed: true, ..Compaction::new(previous, revision) }
    }

    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Visits changes until the budget is spent, and passes each removed one to `on_removed`.
    /// Returns true once it finds no change left. If the budget ends with the last change, only the
    /// next call finds that.
    pub fn advance(
        &mut self,
        state: &mut StoreState,
        budget: &mut CompactionBudget,
        on_removed: &mut dyn FnMut(&Change),
    ) -> bool {
        while !budget.is_spent() {
            let mut changes = Vec::new();
            for change in state.log.chunk_from(self.next) {
                if change.revision().main > self.revision || budget.is_spent() {
                    break;
                }
                budget.spend(&change);
                changes.push(change.into_owned());
            }
            let Some(last) = changes.last().map(Change::revision) else { return true };
            self.next = Revision::new(last.main, last.sub + 1);
            let mut removed = Vec::new();
            for batch in changes.chunks(PREFETCHED) {
                prefetch(state, batch);
                for change in batch {
                    if !self.visit(state, change) {
                        removed.push(change.clone());
                    }
                }
            }
            for change in &removed {
                on_removed(change);
            }
            state.log.remove(&removed, &mut state.keys);
        }
        false
    }

    /// Hashes a change, and returns whether it is kept. Otherwise it has been removed from its
    /// key's history.
    fn visit(&mut self, state: &mut StoreState, change: &Change) -> bool {
        let is_newest = state.is_newest_at(change, self.revision);
        self.hasher.feed(change, || is_newest);
        // The changes of exactly the compacted revision stay, because watchers may start there.
        let is_edge = change.revision().main == self.revision;
        // Two planted defects remove the tombstones among them.
        let drops_edge = state.defect.is(Defect::MvccCompactTombstoneEq)
            || state.defect.is(Defect::MvccRevFromRows);
        let is_kept =
            if change.is_delete() { is_edge && !drops_edge } else { is_edge || is_newest };
        if !is_kept {
            let history = state.keys.get_mut(change.key()).expect("a change stands under its key");
            assert!(is_edge || history.oldest() == change.stamp(), "the oldest is visited first");
            if !history.remove_oldest() {
                state.keys.remove(change.key());
            }
        }
        is_kept
    }

    /// The hash of a finished compaction; `None` if it was resumed.
    pub fn hash(&self) -> Option<CompactionHash> {
        (!self.is_resumed).then(|| self.hasher.finish())
    }
}

/// Loads what visiting these changes will read into the CPU's cache.
fn prefetch(state: &StoreState, changes: &[Change]) {
    if !state.keys.is_small() {
        for history in state.keys.prefetch(changes.iter().map(Change::key)) {
            // `black_box` keeps the compiler from removing the read, whose result is unused.
            black_box(history.oldest());
        }
    }
}
