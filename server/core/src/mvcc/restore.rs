//! Rebuilds a store from the `key` bucket, when a member starts or installs a snapshot.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::archive::Segment;
use super::change::{Change, Value};
use super::compaction::Compaction;
use super::pair::{Pair, digests_of};
use super::revision::{Revision, Stamp};
use super::store::Store;
use crate::lease::Lessor;
use crate::planted::Defect;
use crate::proto::mvccpb::KeyValue;
use crate::stored::StoredRow;

/// The number of rows whose digests are computed together.
const ROWS: usize = 4;

/// The `key` bucket is corrupt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A key that is not a revision.
    #[error("key bucket has a key of {0} bytes that is not a revision")]
    Key(usize),
    /// Revisions are out of order.
    #[error("key bucket has revision {found:?} after {last:?}")]
    Order {
        /// The revision.
        found: Revision,
        /// The one before it.
        last: Revision,
    },
    /// A revision above `Revision::LOADED_MAX`, or with an impossible sub revision.
    #[error("key bucket has revision {0:?}, which leaves no room for later ones")]
    TooHigh(Revision),
    /// A value that is not a key-value pair.
    #[error("key bucket has a value at revision {0:?} that is not a key-value pair")]
    Value(Revision),
}

/// A store builder. Add all pairs of the bucket in order, then call `finish`.
pub struct Restore {
    store: Store,
    scheduled: i64,
    last: Revision,
    /// Keys that were put with a lease.
    leased: Vec<Bytes>,
    /// Rows that are not in the history yet.
    read: Vec<Row>,
}

/// A row that was read.
struct Row {
    revision: Revision,
    is_delete: bool,
    row: Bytes,
    kv: KeyValue,
    /// Its value, if that stays in the file.
    stored: Option<Value>,
}

impl Restore {
    /// Starts restoring into an empty store. `finished` and `scheduled` are the `meta` bucket's
    /// `finishedCompactRev` and `scheduledCompactRev`. An unfinished compaction is resumed.
    pub fn new(mut store: Store, finished: Option<i64>, scheduled: Option<i64>) -> Restore {
        assert_eq!(store.key_count(), 0, "only an empty store is restored into");
        let is_forgotten = store.defect().is(Defect::CompactForgotten);
        let [finished, scheduled] = [finished, scheduled].map(|it| it.filter(|_| !is_forgotten));
        let finished = finished.unwrap_or(-1);
        store.state.compact_revision = finished;
        store.finished_compact_revision = finished;
        Restore {
            store,
            scheduled: scheduled.unwrap_or(-1),
            last: Revision::default(),
            leased: Vec::new(),
            read: Vec::with_capacity(ROWS),
        }
    }

    /// Adds a pair that is in memory. An empty value is legal: a revision bump writes one.
    ///
    /// # Errors
    ///
    /// If the key is no revision, is too high or is not above the last one, or the value is not a
    /// `KeyValue`.
    pub fn pair(&mut self, key: &[u8], value: Bytes) -> Result<(), RestoreError> {
        self.pair_in_file(key, value, |_, row| StoredRow::new(row))
    }

    /// Seals some older changes if it is time to, and has the database `locate` their rows.
    pub fn archive(&mut self, mut locate: impl FnMut(Arc<Segment>)) {
        while let Some(segment) = self.store.seal() {
            locate(segment);
            self.store.release_archived();
        }
    }

    /// Like `pair`. If the value is too large to be kept in memory, `store` makes its row.
    ///
    /// # Errors
    ///
    /// As `pair`.
    pub fn pair_in_file(
        &mut self,
        key: &[u8],
        row: Bytes,
        store: impl FnOnce(Revision, Bytes) -> Arc<StoredRow>,
    ) -> Result<(), RestoreError> {
        let (revision, is_delete) =
            Revision::from_bucket_key(key).ok_or(RestoreError::Key(key.len()))?;
        if revision <= self.last {
            return Err(RestoreError::Order { found: revision, last: self.last });
        }
        if revision.main > Revision::LOADED_MAX || !(0..=Stamp::SUB_MAX).contains(&revision.sub) {
            return Err(RestoreError::TooHigh(revision));
        }
        self.last = revision;
        let mut kv = KeyValue::decode(row.clone()).map_err(|_| RestoreError::Value(revision))?;
        let is_large = !is_delete && kv.value.len() > self.store.resident_bytes_max;
        let stored = (is_large && kv.mod_revision == revision.main).then(|| {
            // The decoded value is a slice of the row.
            let tail_bytes = row.as_ptr_range().end.addr() - kv.value.as_ptr_range().end.addr();
            Value::within(store(revision, row.clone()), kv.value.len(), tail_bytes)
        });
        if is_delete {
            kv.mod_revision = revision.main;
        }
        self.read.push(Row { revision, is_delete, row, kv, stored });
        if self.read.len() == ROWS {
            self.add_rows();
        }
        Ok(())
    }

    /// Adds the rows that were read to the history.
    fn add_rows(&mut self) {
        let mut rows = std::mem::take(&mut self.read);
        let mut digests = [None; ROWS];
        if let [a, b, c, d] = &rows[..] {
            let pairs = [a, b, c, d].map(|row| (Pair::of(&row.kv), row.is_delete));
            digests = digests_of(pairs).map(Some);
        }
        for (row, digest) in rows.drain(..).zip(digests) {
            self.add_row(row, digest);
        }
        self.read = rows;
    }

    fn add_row(&mut self, row: Row, digest: Option<u64>) {
        let Row { revision, is_delete, row, kv, stored } = row;
        if is_delete
            && self.store.defect().is(Defect::MvccRestoreDropTombstone)
            && self.store.state.keys.get(&kv.key).is_none()
        {
            return;
        }
        let digest = digest.unwrap_or_else(|| digests_of([(Pair::of(&kv), is_delete)])[0]);
        if kv.lease != 0 {
            self.leased.push(Bytes::copy_from_slice(&kv.key));
        }
        // Nothing may be a slice of the row: if the file is mapped, reading it could wait for the
        // disk.
        let pair = Pair::of(&kv);
        self.store.append(&kv.key, |newest| {
            if is_delete || stored.is_some() {
                return Change::plain(revision, pair, stored, digest, newest);
            }
            let change = Change::copied(revision, pair, digest, newest);
            // The archive could not read such a row back, and leaves a plain change in memory.
            let value = || Some(Value::Memory(Bytes::copy_from_slice(pair.value)));
            match change.differs_from(&row) {
                true => Change::plain(revision, pair, value(), digest, newest),
                false => change,
            }
        });
    }

    /// Returns the store, after attaching its keys to their leases, if `lessor` has them.
    pub fn finish(mut self, lessor: &mut Lessor) -> Store {
        self.add_rows();
        let Restore { mut store, scheduled, last, mut leased, .. } = self;
        let finished = store.state.compact_revision;
        store.state.revision = match store.defect().is(Defect::MvccRevFromRows) {
            true => last.main.max(finished).max(1),
            false => last.main.max(finished).max(scheduled).max(1),
        };
        if scheduled > finished {
            store.begin_compaction(Compaction::resumed(finished, scheduled));
        }
        let state = &store.state;
        let later = state.log.len() - state.log_position(state.compact_revision + 1);
        assert_eq!(store.trail.len(), later + 1, "the digest covers the uncompacted changes");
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
