//! Rebuilds a store from the `key` bucket, when a member starts or installs a snapshot.

use bytes::Bytes;

use super::change::Change;
use super::compaction::Compaction;
use super::revision::{Revision, Stamp};
use super::state::NEVER_COMPACTED;
use super::store::Store;
use crate::lease::Lessor;
use crate::planted::Defect;
use crate::stored::Places;

/// The `key` bucket is corrupt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A key that is not a revision.
    #[error("key bucket has a key of {0} bytes that is not a revision")]
    Key(usize),
    /// Revisions are out of order.
    #[error("key bucket has revision {found:?} after {last:?}")]
    Order {
        /// The revision that is out of order.
        found: Revision,
        /// The revision of the previous row.
        last: Revision,
    },
    /// A revision above `Revision::LOADED_MAX`, or with an impossible sub revision.
    #[error("key bucket has revision {0:?}, which leaves no room for later ones")]
    TooHigh(Revision),
    /// A value that is not a key-value pair.
    #[error("key bucket has a value at revision {0:?} that is not a key-value pair")]
    Value(Revision),
}

/// Decodes the row that follows the one of the revision `last`, and advances `last`.
pub(super) fn next_change(
    last: &mut Revision,
    key: &[u8],
    row: &[u8],
) -> Result<Change, RestoreError> {
    let stamp = next_stamp(last, key)?;
    Change::of_row(stamp, row).map_err(|_| RestoreError::Value(stamp.revision()))
}

/// Like `next_change`, for only the row's key.
pub(super) fn next_stamp(last: &mut Revision, key: &[u8]) -> Result<Stamp, RestoreError> {
    let (revision, is_delete) =
        Revision::from_bucket_key(key).ok_or(RestoreError::Key(key.len()))?;
    if revision <= *last {
        return Err(RestoreError::Order { found: revision, last: *last });
    }
    if revision.main > Revision::LOADED_MAX || !(0..=Stamp::SUB_MAX).contains(&revision.sub) {
        return Err(RestoreError::TooHigh(revision));
    }
    *last = revision;
    Ok(Stamp::new(revision, is_delete))
}

/// A store builder. Add all pairs of the bucket in order, then call `finish`.
pub struct Restore {
    store: Store,
    /// The revision of the last compaction that was begun, whether or not it has finished.
    scheduled: i64,
    /// The revision of the last row that was added.
    last: Revision,
    /// Keys that were put with a lease.
    leased: Vec<Bytes>,
}

impl Restore {
    /// Starts restoring into an empty store. `finished` and `scheduled` are the `meta` bucket's
    /// `finishedCompactRev` and `scheduledCompactRev`. An unfinished compaction is resumed.
    pub fn new(mut store: Store, mut finished: Option<i64>, mut scheduled: Option<i64>) -> Restore {
        assert_eq!(store.key_count(), 0, "only an empty store is restored into");
        // Planted defect: the compacted revision is lost.
        if store.defect().is(Defect::CompactForgotten) {
            finished = None;
            scheduled = None;
        }
        let finished = finished.unwrap_or(NEVER_COMPACTED);
        store.state.compact_revision = finished;
        store.finished_compact_revision = finished;
        Restore {
            store,
            scheduled: scheduled.unwrap_or(NEVER_COMPACTED),
            last: Revision::default(),
            leased: Vec::new(),
        }
    }

    /// Tells the store about its database. Unless archiving is off, it reads values from there.
    pub fn read_from(&mut self, places: &Places) {
        self.store.state.database = Some(places.clone());
        if self.store.is_archiving {
            self.store.state.log.attach(places);
        }
    }

    /// Adds a pair. An empty value is legal: a revision bump writes one.
    ///
    /// # Errors
    ///
    /// If the key is no revision, is too high or is not above the last one, or the value is not a
    /// `KeyValue`.
    pub fn pair(&mut self, key: &[u8], row: Bytes) -> Result<(), RestoreError> {
        let change = next_change(&mut self.last, key, &row)?;
        // Planted defect: a tombstone is dropped if its key's earlier versions were compacted.
        if change.is_delete()
            && self.store.defect().is(Defect::MvccRestoreDropTombstone)
            && self.store.state.keys.get(change.key()).is_none()
        {
            return Ok(());
        }
        if change.head().lease != 0 {
            self.leased.push(change.owned_key());
        }
        self.store.append(change.key(), |_| change.clone());
        self.store.archive();
        Ok(())
    }

    /// Returns the store, after attaching its keys to their leases, if `lessor` has them.
    pub fn finish(self, lessor: &mut Lessor) -> Store {
        let Restore { mut store, scheduled, last, mut leased, .. } = self;
        let finished = store.state.compact_revision;
        // An empty store is at revision 1.
        store.state.revision = last.main.max(finished).max(1);
        // An unfinished compaction may already have removed the rows of the latest revision, so the
        // scheduled revision counts too. A planted defect ignores it.
        if !store.defect().is(Defect::MvccRevFromRows) {
            store.state.revision = store.state.revision.max(scheduled);
        }
        if scheduled > finished {
            store.begin_compaction(Compaction::resumed(finished, scheduled));
        }
        let later = store.state.log.count_after(store.state.compact_revision);
        assert_eq!(
            store.history_digest.changes(),
            later,
            "the digest covers the uncompacted changes"
        );
        // Planted defect: no key is attached to its lease.
        if store.defect().is(Defect::LeaseRestoreKeyless) {
            leased.clear();
        }
        leased.sort_unstable();
        leased.dedup();
        for key in &leased {
            let lease = store.state.live(key).map_or(0, |put| put.head().lease);
            if lease != 0 && lessor.exists(lease) {
                lessor.attach(lease, key);
            }
        }
        store
    }
}
