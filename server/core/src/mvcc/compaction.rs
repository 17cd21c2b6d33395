//! Incremental physical compaction. It walks the changes up to the compacted revision once, in
//! order, hashes them as etcd does, and removes those that can no longer be read.
//!
//! Its progress is invisible to readers: it removes only changes that precede the compacted
//! revision and are not live at that revision. Compactions run one at a time.

use std::hint::black_box;
use std::ops::Bound;

use super::change::Change;
use super::cost::units_of;
use super::hash::{CompactionHash, KeyHasher};
use super::revision::Revision;
use super::state::StoreState;
use crate::planted::{Defect, Planted};

/// The number of changes whose cache misses overlap.
const PREFETCHED: usize = 32;

/// A compaction that was applied and is not finished.
#[derive(Debug)]
pub(super) struct Compaction {
    revision: i64,
    hasher: KeyHasher,
    /// Whether all changes since the previous compaction were present at the start. Otherwise the
    /// hash is invalid.
    is_whole: bool,
    stage: CompactionStage,
}

#[derive(Debug)]
enum CompactionStage {
    /// In `base`, after this revision.
    Base(Revision),
    /// At the front of `log`.
    Log,
    /// At this position of `log`, among the changes of exactly the compacted revision. They stay:
    /// watchers may start there.
    Edge(usize),
}

/// What a slice of compaction may still visit.
#[derive(Debug)]
pub(super) struct Budget {
    changes_left: u64,
    units_max: u64,
    units: u64,
}

impl Budget {
    pub(super) fn new(changes: u64, units: u64) -> Budget {
        Budget { changes_left: changes, units_max: units, units: 0 }
    }

    pub(super) fn is_spent(&self) -> bool {
        self.changes_left == 0 || self.units >= self.units_max
    }

    pub(super) fn spent(&self) -> u64 {
        self.units
    }

    /// Accounts for a change that is hashed, or for finding none.
    fn spend(&mut self, change: Option<&Change>) {
        self.changes_left -= 1;
        self.units += 1 + change.map_or(0, |change| units_of(change.value_bytes()));
    }
}

impl Compaction {
    pub(super) fn new(previous: i64, revision: i64) -> Compaction {
        let hasher = KeyHasher::new(previous, revision);
        Compaction {
            revision,
            hasher,
            is_whole: true,
            stage: CompactionStage::Base(Revision::new(-1, 0)),
        }
    }

    /// A compaction that was interrupted by a restart.
    pub(super) fn resumed(previous: i64, revision: i64) -> Compaction {
        Compaction { is_whole: false, ..Compaction::new(previous, revision) }
    }

    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    /// Visits changes until the budget is spent, and passes the removed ones to `removed`. Returns
    /// whether the compaction is finished.
    pub(super) fn advance(
        &mut self,
        state: &mut StoreState,
        budget: &mut Budget,
        defect: Planted,
        removed: &mut dyn FnMut(&Change),
    ) -> bool {
        let mut prefetched = 0;
        while !budget.is_spent() {
            match self.stage {
                CompactionStage::Base(after) => self.advance_base(state, after, budget, removed),
                CompactionStage::Log => {
                    if prefetched == 0 {
                        prefetched = PREFETCHED;
                        prefetch(state, state.log.whole_front().take(PREFETCHED));
                    }
                    prefetched -= 1;
                    self.visit_log_front(state, budget, removed);
                }
                CompactionStage::Edge(position) => {
                    budget.spend(state.log.get(position).as_deref());
                    if self.visit_edge(state, position, defect, removed) {
                        return true;
                    }
                }
            }
        }
        false
    }

    fn advance_base(
        &mut self,
        state: &mut StoreState,
        after: Revision,
        budget: &mut Budget,
        removed: &mut dyn FnMut(&Change),
    ) {
        let mut changes = Vec::new();
        for (_, change) in state.base.range((Bound::Excluded(after), Bound::Unbounded)) {
            budget.spend(Some(change));
            changes.push(change.clone());
            if budget.is_spent() {
                break;
            }
        }
        for batch in changes.chunks(PREFETCHED) {
            prefetch(state, batch.iter());
            for change in batch {
                if !self.visit(state, change, removed) {
                    state.base.remove(&change.revision()).expect("it was read from there");
                }
            }
        }
        self.stage = match changes.last() {
            Some(last) if budget.is_spent() => CompactionStage::Base(last.revision()),
            _ => CompactionStage::Log,
        };
        if changes.is_empty() {
            budget.spend(None);
        }
    }

    fn visit_log_front(
        &mut self,
        state: &mut StoreState,
        budget: &mut Budget,
        removed: &mut dyn FnMut(&Change),
    ) {
        if state.log.revision(0).is_none_or(|front| front.main >= self.revision) {
            self.stage = CompactionStage::Edge(0);
            return budget.spend(state.log.get(0).as_deref());
        }
        let change = state.log.remove(0, &state.keys);
        budget.spend(Some(&change));
        if self.visit(state, &change, removed) {
            let replaced = state.base.insert(change.revision(), change);
            assert!(replaced.is_none(), "a change is in `base` or in `log`, never in both");
        }
    }

    /// Visits a key's oldest change, which precedes the compacted revision. Returns whether the
    /// change is kept; otherwise it has been removed from the key's history.
    fn visit(
        &mut self,
        state: &mut StoreState,
        change: &Change,
        removed: &mut dyn FnMut(&Change),
    ) -> bool {
        assert!(change.revision().main < self.revision, "only earlier changes are removed");
        let key = change.key();
        let history = state.keys.get_mut(key).expect("a change stands under its key");
        assert_eq!(history.oldest().revision(), change.revision(), "the oldest is visited first");
        let next = history.second_oldest();
        let is_newest = next.is_none_or(|next| next.revision().main > self.revision);
        self.hasher.feed(change, || is_newest);
        if is_newest && !change.is_delete() {
            return true;
        }
        if !history.remove_oldest() {
            state.keys.remove(key);
        }
        removed(change);
        false
    }

    fn visit_edge(
        &mut self,
        state: &mut StoreState,
        position: usize,
        defect: Planted,
        removed: &mut dyn FnMut(&Change),
    ) -> bool {
        match state.log.get(position) {
            Some(change) if change.revision().main == self.revision => {
                self.hasher.feed(&change, || state.is_newest_at(&change, self.revision));
                let is_dropped =
                    defect.is(Defect::MvccCompactTombstoneEq) || defect.is(Defect::MvccRevFromRows);
                if is_dropped && change.is_delete() {
                    removed(&remove_edge(state, position));
                    return false;
                }
                self.stage = CompactionStage::Edge(position + 1);
                false
            }
            _ => true,
        }
    }

    /// The hash of a finished compaction; `None` if it was resumed.
    pub(super) fn hash(&self) -> Option<CompactionHash> {
        self.is_whole.then(|| self.hasher.finish())
    }
}

/// Loads what visiting these changes will read into the CPU's cache.
fn prefetch<'c>(state: &StoreState, changes: impl Iterator<Item = &'c Change> + Clone) {
    if state.keys.is_small() {
        return;
    }
    for change in changes.clone() {
        black_box((change.key().first().copied(), change.stored_row().map(|row| row.size_bytes())));
    }
    let histories = state.keys.prefetch(changes.map(Change::key));
    for history in histories {
        black_box((history.second_oldest(), history.newest().revision()));
    }
}

/// Removes a tombstone at exactly the compacted revision, for a planted defect.
fn remove_edge(state: &mut StoreState, position: usize) -> Change {
    let change = state.log.remove(position, &state.keys);
    let history = state.keys.get_mut(change.key()).expect("a change stands under its key");
    if !history.remove_oldest() {
        state.keys.remove(change.key());
    }
    change
}
