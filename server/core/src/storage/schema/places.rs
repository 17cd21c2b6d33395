//! Tracks the file offset of each row that the store reads from the file, and updates the offset
//! when a commit moves the row. Archived rows are tracked by their `Segment`, and others by their
//! `StoredRow`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::config::Archiving;
use crate::mvcc::{Placed, Revision, Segment};
use crate::storage::bolt::Leaves;
use crate::storage::database::BucketChange;
use crate::stored::{Reader, RowFile, StoredRow};

/// More rows than a store leaves unsealed.
const UNSEALED_MAX: usize = 2 * Archiving::DEFAULT.recent_changes;

/// The stored rows of one open database. Clones share them.
#[derive(Clone, Debug)]
pub struct Places {
    file: RowFile,
    tracked: Arc<Mutex<Tracked>>,
}

#[derive(Debug, Default)]
struct Tracked {
    rows: Rows,
    /// Ascending.
    segments: VecDeque<Arc<Segment>>,
    /// The offsets of the latest puts, for the segments that will hold them. Ascending.
    unsealed: VecDeque<(Revision, u64)>,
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
        self.shrink();
        before
    }

    /// Replaces the rows within a segment's revisions by these, which are ascending.
    fn replace(&mut self, segment: &Segment, rows: Vec<(Revision, Arc<StoredRow>)>) {
        let (first, last) = bounds(segment);
        let from = self.slots.partition_point(|(it, _)| *it < first);
        let to = self.slots.partition_point(|(it, _)| *it <= last);
        self.len += rows.len();
        let rows = rows.into_iter().map(|(revision, row)| (revision, Some(row)));
        self.len -= self.slots.splice(from..to, rows).filter(|(_, row)| row.is_some()).count();
        self.shrink();
    }

    fn shrink(&mut self) {
        if self.len < self.slots.len().div_ceil(2) {
            self.slots = self.slots.drain(..).filter(|(_, row)| row.is_some()).collect();
        }
    }
}

/// The first and the last revision of a segment.
fn bounds(segment: &Segment) -> (Revision, Revision) {
    let revisions = segment.revisions();
    (revisions[0].revision(), revisions[revisions.len() - 1].revision())
}

impl Tracked {
    /// Begins to track a segment, and tells it where the rows are that were committed before.
    fn add(&mut self, segment: Arc<Segment>, file: &RowFile) {
        let (_, last) = bounds(&segment);
        let earlier = self.unsealed.drain(..self.unsealed.partition_point(|(it, _)| *it <= last));
        segment.place(file, &Vec::from_iter(earlier.map(|(it, offset)| (it, Placed::At(offset)))));
        self.rows.replace(&segment, Vec::new());
        let at = self.segments.partition_point(|it| bounds(it).0 < last);
        self.segments.insert(at, segment);
    }

    /// Remembers where a put is that no segment holds, if one may come.
    fn remember(&mut self, revision: Revision, place: Placed<'_>) {
        let is_last = self.unsealed.back().is_none_or(|(last, _)| *last < revision);
        let found = match is_last {
            true => Err(self.unsealed.len()),
            false => self.unsealed.binary_search_by_key(&revision, |(it, _)| *it),
        };
        match (found, place) {
            (Ok(at), Placed::At(offset)) => self.unsealed[at].1 = offset,
            (Ok(at), Placed::Inline(_)) => _ = self.unsealed.remove(at),
            (Err(0), _) if self.unsealed.len() == UNSEALED_MAX => {}
            (Err(at), Placed::At(offset)) => self.unsealed.insert(at, (revision, offset)),
            (Err(_), Placed::Inline(_)) => {}
        }
        if self.unsealed.len() > UNSEALED_MAX {
            self.unsealed.pop_front();
        }
    }

    /// Tells the rows of these leaves where they are.
    fn place(&mut self, leaves: &Leaves, file: &RowFile) {
        let placed = leaves.placed_rows().filter_map(|row| {
            Some((put_at(row.key)?, row.offset.map_or(Placed::Inline(row.value), Placed::At)))
        });
        let mut placed = placed.peekable();
        let mut within = Vec::new();
        while let Some((revision, place)) = placed.next() {
            let is_unsealed = self.segments.back().is_none_or(|it| bounds(it).1 < revision);
            let later = match is_unsealed {
                true => 0,
                false => self.segments.partition_point(|it| bounds(it).0 <= revision),
            };
            let segment = later.checked_sub(1).map(|at| &self.segments[at]);
            let Some(segment) = segment.filter(|it| revision <= bounds(it).1) else {
                self.rows.get(revision).into_iter().for_each(|row| place.apply(row, file));
                if is_unsealed {
                    self.remember(revision, place);
                }
                continue;
            };
            let (first, last) = bounds(segment);
            within.clear();
            within.push((revision, place));
            within
                .extend(std::iter::from_fn(|| placed.next_if(|it| (first..=last).contains(&it.0))));
            segment.place(file, &within);
        }
    }
}

/// Tracks the rows of a store while that is loaded from the leaves that the file was opened with.
pub struct Loading<'a> {
    file: &'a RowFile,
    tracked: MutexGuard<'a, Tracked>,
}

impl Loading<'_> {
    /// Notes the offset of the next row.
    pub fn note(&mut self, key: &[u8], offset: u64) {
        put_at(key).into_iter().for_each(|it| self.tracked.remember(it, Placed::At(offset)));
    }

    /// The stored row for a large one.
    pub fn store(&mut self, revision: Revision, row: Bytes, offset: u64) -> Arc<StoredRow> {
        let stored = StoredRow::new(row);
        stored.move_to(self.file, offset);
        self.tracked.rows.set(revision, Some(Arc::clone(&stored)));
        stored
    }

    /// Tells a segment where its rows are, which were all noted.
    pub fn locate(&mut self, segment: Arc<Segment>) {
        self.tracked.add(segment, self.file);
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

    /// Begins to load a store. A store that was loaded before must no longer be used.
    pub fn load(&self) -> Loading<'_> {
        let mut tracked = self.lock();
        assert!(!tracked.has_moved, "a store is loaded before its database is written");
        *tracked = Tracked::default();
        Loading { file: &self.file, tracked }
    }

    /// Whether the leaves that the file was opened with are still current.
    pub fn is_unchanged(&self) -> bool {
        !self.lock().has_moved
    }

    /// Takes the stored rows and the segments out of changes that will be committed. Returns the
    /// rows that they remove.
    pub fn replace(&self, changes: &mut [BucketChange]) -> Vec<Arc<StoredRow>> {
        let tracked = &mut *self.lock();
        let mut removed = Vec::new();
        for change in changes {
            if let Some((row, revision)) = change.stored.take().zip(put_at(&change.key)) {
                match change.value {
                    Some(_) => _ = tracked.rows.set(revision, Some(row)),
                    None => removed.push(revision),
                }
            }
            change.sealed.take().into_iter().for_each(|it| tracked.add(it, &self.file));
        }
        // Compaction thaws a segment before it removes one of its rows.
        while let Some(rows) = tracked.segments.front().and_then(|it| it.thawed_rows()) {
            let segment = tracked.segments.pop_front().expect("it was just seen");
            tracked.rows.replace(&segment, rows);
        }
        removed.into_iter().filter_map(|revision| tracked.rows.set(revision, None)).collect()
    }

    /// Moves the stored rows of these leaves, which have been committed.
    pub fn written(&self, leaves: &Leaves) {
        let mut tracked = self.lock();
        tracked.has_moved |= !leaves.is_empty();
        tracked.place(leaves, &self.file);
    }

    /// Takes over the rows of a database of which this one, with these leaves, is a copy.
    pub fn inherit(&self, original: &Places, leaves: &Leaves) {
        let mut tracked = self.lock();
        *tracked = Tracked { has_moved: false, ..std::mem::take(&mut *original.lock()) };
        tracked.place(leaves, &self.file);
    }

    /// For a planted defect: no longer moves the present rows.
    pub fn forget(&self) {
        self.lock().rows = Rows::default();
    }

    fn lock(&self) -> MutexGuard<'_, Tracked> {
        self.tracked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
