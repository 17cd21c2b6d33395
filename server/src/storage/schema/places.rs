//! Tracks the file offset of each large row that is kept only on disk (`StoredRow`), and updates
//! the offset when a commit moves the row.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::mvcc::Revision;
use crate::storage::bolt::{LeafRow, Leaves};
use crate::storage::database::BucketChange;
use crate::stored::{Reader, RowFile, StoredRow};

/// The stored rows of one open database. Clones share them.
#[derive(Clone, Debug)]
pub struct Places {
    file: RowFile,
    tracked: Arc<Mutex<Tracked>>,
}

#[derive(Debug, Default)]
struct Tracked {
    rows: Rows,
    /// Whether a leaf was rewritten since the file was opened.
    has_moved: bool,
}

/// Rows by revision. They arrive in order, which would leave the nodes of a B-tree half empty.
#[derive(Debug, Default)]
struct Rows {
    /// Ascending. At most half are empty.
    slots: Vec<(Revision, Option<Arc<StoredRow>>)>,
    len: usize,
}

impl Rows {
    fn position(&self, revision: Revision) -> Result<usize, usize> {
        match self.slots.last() {
            Some((last, _)) if *last < revision => Err(self.slots.len()),
            _ => self.slots.binary_search_by_key(&revision, |(it, _)| *it),
        }
    }

    fn get(&self, revision: Revision) -> Option<&Arc<StoredRow>> {
        self.slots[self.position(revision).ok()?].1.as_ref()
    }

    /// Inserts or removes a row, and returns the one that was there.
    fn set(&mut self, revision: Revision, row: Option<Arc<StoredRow>>) -> Option<Arc<StoredRow>> {
        self.len += usize::from(row.is_some());
        let before = match self.position(revision) {
            Ok(at) => std::mem::replace(&mut self.slots[at].1, row),
            Err(at) => {
                self.slots.splice(at..at, row.map(|row| (revision, Some(row))));
                None
            }
        };
        self.len -= usize::from(before.is_some());
        if self.len < self.slots.len().div_ceil(2) {
            self.slots = self.slots.drain(..).filter(|(_, row)| row.is_some()).collect();
        }
        before
    }
}

/// The revision of a put's row.
fn put_at(key: &[u8]) -> Option<Revision> {
    Revision::from_bucket_key(key).filter(|(_, is_delete)| !is_delete).map(|(revision, _)| revision)
}

impl Places {
    /// No rows yet, in this file.
    pub fn new(file: Box<dyn Reader>) -> Places {
        Places { file: Arc::new(file), tracked: Arc::default() }
    }

    /// The stored row for one that is loaded from the leaves that the file was opened with.
    pub fn load(&self, revision: Revision, row: Bytes, offset: u64) -> Arc<StoredRow> {
        let mut tracked = self.lock();
        assert!(!tracked.has_moved, "a store is loaded before its database is written");
        let stored = tracked.rows.get(revision).map_or_else(|| StoredRow::new(row), Arc::clone);
        stored.move_to(&self.file, offset);
        tracked.rows.set(revision, Some(Arc::clone(&stored)));
        stored
    }

    /// Whether the leaves that the file was opened with are still current.
    pub fn is_unchanged(&self) -> bool {
        !self.lock().has_moved
    }

    /// Whether there is no stored row.
    pub fn is_empty(&self) -> bool {
        self.lock().rows.len == 0
    }

    /// Takes the stored rows out of changes that will be committed. Returns those that they remove.
    pub fn replace(&self, changes: &mut [BucketChange]) -> Vec<Arc<StoredRow>> {
        let rows = &mut self.lock().rows;
        let replaced = changes.iter_mut().filter_map(|change| {
            let (row, revision) = (change.stored.take()?, put_at(&change.key)?);
            rows.set(revision, change.value.is_some().then_some(row))
        });
        replaced.collect()
    }

    /// Moves the stored rows of these leaves, which have been committed.
    pub fn written(&self, leaves: &Leaves) {
        let mut tracked = self.lock();
        tracked.has_moved |= !leaves.is_empty();
        if tracked.rows.len == 0 {
            return;
        }
        for row in leaves.placed_rows() {
            if let Some(stored) = put_at(row.key).and_then(|it| tracked.rows.get(it)) {
                self.place(stored, &row);
            }
        }
    }

    /// Takes over the rows of a database of which this one, with these leaves, is a copy.
    pub fn inherit(&self, original: &Places, leaves: &Leaves) {
        let mut rows = std::mem::take(&mut original.lock().rows).slots.into_iter().peekable();
        let mut tracked = self.lock();
        for row in leaves.placed_rows() {
            let Some(revision) = put_at(row.key) else { continue };
            while rows.next_if(|(other, _)| *other < revision).is_some() {}
            if let Some((_, Some(stored))) = rows.next_if(|(other, _)| *other == revision) {
                self.place(&stored, &row);
                tracked.rows.set(revision, Some(stored));
            }
        }
    }

    /// For a planted defect: no longer moves the present rows.
    pub fn forget(&self) {
        self.lock().rows = Rows::default();
    }

    fn place(&self, stored: &StoredRow, row: &LeafRow<'_>) {
        match row.offset {
            Some(offset) => stored.move_to(&self.file, offset),
            None => stored.keep_in_memory(row.value),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Tracked> {
        self.tracked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
