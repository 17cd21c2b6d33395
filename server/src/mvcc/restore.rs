//! A store from the pairs of a `key` bucket, when a member starts or installs a snapshot.

use bytes::{Bytes, BytesMut};
use prost::Message;

use super::change::Change;
use super::compaction::Compaction;
use super::pair::{Pair, digests_of};
use super::revision::Revision;
use super::store::Store;
use crate::lease::Lessor;
use crate::planted::Defect;
use crate::proto::mvccpb::KeyValue;

/// Names of keys are copied into pieces of so many bytes: not slices of the rows, which would stay
/// in memory as long as the keys do.
const NAMES_BYTES: usize = 4_096;

/// So many rows are digested side by side.
const ROWS: usize = 4;

/// A `key` bucket that no store can have written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A key that is not a revision.
    #[error("key bucket has a key of {0} bytes that is not a revision")]
    Key(usize),
    /// A revision that does not follow the one before it.
    #[error("key bucket has revision {found:?} after {last:?}")]
    Order {
        /// The revision.
        found: Revision,
        /// The one before it.
        last: Revision,
    },
    /// A value that is not a key-value pair.
    #[error("key bucket has a value at revision {0:?} that is not a key-value pair")]
    Value(Revision),
}

/// A store in the making: give it all pairs of the bucket in order, then `finish`.
#[derive(Debug)]
pub struct Restore {
    store: Store,
    scheduled: i64,
    last: Revision,
    /// Room for names of keys.
    names: BytesMut,
    /// Keys that were put with a lease.
    leased: Vec<Bytes>,
    /// Rows that are not in the history yet.
    read: Vec<Row>,
}

/// A row that was read.
#[derive(Debug)]
struct Row {
    revision: Revision,
    is_delete: bool,
    kv: KeyValue,
}

impl Restore {
    /// Into a store that nothing was applied to. `finished` and `scheduled` are what the `meta`
    /// bucket has under `finishedCompactRev` and `scheduledCompactRev`. A compaction that was
    /// scheduled and not finished is resumed.
    pub fn new(mut store: Store, finished: Option<i64>, scheduled: Option<i64>) -> Restore {
        let is_forgotten = store.defect().is(Defect::CompactForgotten);
        let [finished, scheduled] = [finished, scheduled].map(|it| it.filter(|_| !is_forgotten));
        let finished = finished.unwrap_or(-1);
        store.state.compact_revision = finished;
        store.finished_compact_revision = finished;
        Restore {
            store,
            scheduled: scheduled.unwrap_or(-1),
            last: Revision::default(),
            names: BytesMut::new(),
            leased: Vec::new(),
            read: Vec::with_capacity(ROWS),
        }
    }

    /// Adds a pair, whose value goes on sharing the buffer that it is given in. A value of no
    /// bytes is legal: a bumped revision has it.
    pub fn pair(&mut self, key: &[u8], value: Bytes) -> Result<(), RestoreError> {
        let (revision, is_delete) =
            Revision::from_bucket_key(key).ok_or(RestoreError::Key(key.len()))?;
        if revision <= self.last {
            return Err(RestoreError::Order { found: revision, last: self.last });
        }
        self.last = revision;
        let mut kv = KeyValue::decode(value).map_err(|_| RestoreError::Value(revision))?;
        if is_delete {
            kv.mod_revision = revision.main;
        }
        self.read.push(Row { revision, is_delete, kv });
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
        let Row { revision, is_delete, mut kv } = row;
        if is_delete
            && self.store.defect().is(Defect::MvccRestoreDropTombstone)
            && self.store.state.keys.get(&kv.key).is_none()
        {
            return;
        }
        let digest = digest.unwrap_or_else(|| digests_of([(Pair::of(&kv), is_delete)])[0]);
        let name = std::mem::take(&mut kv.key);
        self.store.append(&name, |newest| {
            kv.key = newest.map_or_else(|| copy_name(&mut self.names, &name), Change::owned_key);
            if kv.lease != 0 {
                self.leased.push(kv.key.clone());
            }
            Change::new(revision, is_delete, kv, digest)
        });
    }

    /// The store. Its keys are attached to those of their leases that `lessor` has.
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
        if store.defect().is(Defect::LeaseRestoreKeyless) {
            leased.clear();
        }
        leased.sort_unstable();
        leased.dedup();
        for key in &leased {
            let lease = store.state.live(key).map_or(0, |put| put.pair().lease);
            if lease != 0 && lessor.exists(lease) {
                lessor.attach(lease, key);
            }
        }
        store
    }
}

fn copy_name(names: &mut BytesMut, name: &[u8]) -> Bytes {
    if names.capacity() < name.len() {
        *names = BytesMut::with_capacity(NAMES_BYTES.max(name.len()));
    }
    names.extend_from_slice(name);
    names.split().freeze()
}
