//! Some consecutive changes without their values, and where their rows are in the database's file.
//!
//! The store and the database worker share a segment. The store makes a `Change` with a `StoredRow`
//! whenever it needs one, and the worker updates the offsets when a commit moves rows. The segment
//! knows the rows that are in use, so that they move too, and so that a pinned row is found again.
//! Its lock is never held while the disk is read.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

use crate::mvcc::change::{Change, Value};
use crate::mvcc::index::Index;
use crate::mvcc::pair::Pair;
use crate::mvcc::revision::{Revision, Stamp};
use crate::stored::{RowFile, RowOwner, StoredRow};

/// The offset of a row that the database has not located, or that a change does not need.
const NOWHERE: u64 = 0;
/// The offset of a row in `Rows::inline`.
const IN_MEMORY: u64 = u64::MAX;

/// Archived changes.
pub struct Segment {
    revisions: Box<[Stamp]>,
    entries: Box<[Entry]>,
    /// Varints for each put: create revision, version, lease, the row's length, and where the value
    /// begins and ends in the row.
    numbers: Box<[u8]>,
    /// The puts that stay whole, with their indices, because their rows cannot stand in for them.
    whole: Box<[(usize, Change)]>,
    state: Mutex<State>,
}

struct Entry {
    /// Shared with the key's other changes.
    key: Arc<[u8]>,
    numbers_at: u32,
    checksum: u32,
}

enum State {
    Archived(Rows),
    /// Compaction has taken the changes. Only older views still read them here.
    Thawed(Arc<[Change]>),
}

struct Rows {
    file: Option<RowFile>,
    offsets: Box<[u64]>,
    /// How many rows are neither in the file nor `inline`.
    unlocated: usize,
    /// The rows that exist as `StoredRow`s, ascending by index.
    in_use: Vec<(usize, Weak<StoredRow>)>,
    /// The rows of a bucket that is so small that it has no page of its own.
    inline: Vec<Arc<StoredRow>>,
}

/// Where a commit has put a row.
#[derive(Clone, Copy, Debug)]
pub enum Placed<'a> {
    /// At this offset of the file.
    At(u64),
    /// In an inline bucket, which moves with its parent. These are its bytes.
    Inline(&'a [u8]),
}

impl Placed<'_> {
    /// Tells a row.
    pub fn apply(self, row: &StoredRow, file: &RowFile) {
        match self {
            Placed::At(offset) => row.move_to(file, offset),
            Placed::Inline(bytes) => row.keep_in_memory(bytes),
        }
    }
}

impl Rows {
    fn in_use(&self, index: usize) -> Option<Arc<StoredRow>> {
        self.in_use[self.in_use.binary_search_by_key(&index, |it| it.0).ok()?].1.upgrade()
    }
}

impl Segment {
    /// Archives changes, whose keys are in the index.
    pub(super) fn of(changes: &[Change], keys: &Index) -> Arc<Segment> {
        if !keys.is_small() {
            keys.prefetch(changes.iter().map(Change::key));
        }
        let mut numbers = Vec::new();
        let mut whole = Vec::new();
        let mut in_use = Vec::new();
        let mut unlocated = 0;
        let entry = |(index, change): (usize, &Change)| {
            let history = keys.get(change.key()).expect("a change stands under its key");
            let key = history.shared_key();
            let numbers_at = numbers.len() as u32;
            let Some((len, checksum, value)) = change.row_summary() else {
                whole.extend((!change.is_delete()).then(|| (index, change.clone())));
                return Entry { key, numbers_at, checksum: 0 };
            };
            let Pair { create_revision, version, lease, .. } = change.head();
            let fields = [create_revision, version, lease].map(i64::cast_unsigned);
            for number in fields.into_iter().chain([len, value.start, value.end].map(u64::from)) {
                encode_varint(number, &mut numbers);
            }
            in_use.extend(change.stored_row().map(|row| (index, Arc::downgrade(row))));
            unlocated += 1;
            Entry { key, numbers_at, checksum }
        };
        let entries = changes.iter().enumerate().map(entry).collect();
        let offsets = vec![NOWHERE; changes.len()].into();
        let rows = Rows { file: None, offsets, unlocated, in_use, inline: Vec::new() };
        let segment = Arc::new(Segment {
            revisions: changes.iter().map(Change::stamp).collect(),
            entries,
            numbers: numbers.as_slice().into(),
            whole: whole.into(),
            state: Mutex::new(State::Archived(rows)),
        });
        for (index, change) in changes.iter().enumerate() {
            change.stored_row().into_iter().for_each(|row| row.belongs_to(segment.owner(), index));
        }
        segment
    }

    fn owner(self: &Arc<Segment>) -> Weak<dyn RowOwner> {
        Arc::<Segment>::downgrade(self)
    }

    /// The revisions of its changes, ascending. There is at least one.
    pub fn revisions(&self) -> &[Stamp] {
        &self.revisions
    }

    /// Whether every change can be read without the whole one.
    pub(super) fn is_located(&self) -> bool {
        matches!(&*self.lock(), State::Archived(rows) if rows.unlocated == 0)
    }

    /// A change of a segment that is located. Its value is not read.
    pub(super) fn change(self: &Arc<Segment>, index: usize) -> Change {
        match &mut *self.lock() {
            State::Archived(rows) => self.assemble(rows, index),
            State::Thawed(changes) => changes[index].clone(),
        }
    }

    fn whole(&self, index: usize) -> Option<&Change> {
        Some(&self.whole[self.whole.binary_search_by_key(&index, |it| it.0).ok()?].1)
    }

    fn has_row(&self, index: usize) -> bool {
        !self.revisions[index].is_delete() && self.whole(index).is_none()
    }

    fn assemble(self: &Arc<Segment>, rows: &mut Rows, index: usize) -> Change {
        let revision = self.revisions[index].revision();
        let key = &self.entries[index].key;
        if !self.has_row(index) {
            let delete = || Change::archived(revision, key, [0; 3], None);
            return self.whole(index).map_or_else(delete, Change::clone);
        }
        let [create_revision, version, lease, _, start, end] = self.numbers(index);
        let value = Value::Stored(self.row(rows, index), start as u32..end as u32);
        let fields = [create_revision, version, lease].map(u64::cast_signed);
        Change::archived(revision, key, fields, Some(value))
    }

    fn numbers(&self, index: usize) -> [u64; 6] {
        let mut rest = &self.numbers[self.entries[index].numbers_at as usize..];
        std::array::from_fn(|_| decode_varint(&mut rest).expect("a put has six numbers"))
    }

    /// The one `StoredRow` of a change. The caller must not drop it while the lock is held.
    fn row(self: &Arc<Segment>, rows: &mut Rows, index: usize) -> Arc<StoredRow> {
        rows.in_use(index).unwrap_or_else(|| {
            let file = rows.file.as_ref().expect("only a located segment is read");
            let len = self.numbers(index)[3] as u32;
            let checksum = self.entries[index].checksum;
            self.use_row(StoredRow::in_file(len, checksum, file, rows.offsets[index]), rows, index)
        })
    }

    fn use_row(
        self: &Arc<Segment>,
        row: Arc<StoredRow>,
        rows: &mut Rows,
        index: usize,
    ) -> Arc<StoredRow> {
        row.belongs_to(self.owner(), index);
        match rows.in_use.binary_search_by_key(&index, |it| it.0) {
            Ok(at) => rows.in_use[at].1 = Arc::downgrade(&row),
            Err(at) => rows.in_use.insert(at, (index, Arc::downgrade(&row))),
        }
        row
    }

    /// Turns the segment into whole changes. `unreleased` has them if the log still does.
    pub(super) fn thaw(
        self: &Arc<Segment>,
        unreleased: Option<Arc<[Change]>>,
        keys: &Index,
    ) -> Arc<[Change]> {
        if !keys.is_small() {
            keys.prefetch(self.entries.iter().map(|it| &*it.key));
        }
        let mut state = self.lock();
        let State::Archived(rows) = &mut *state else { panic!("a segment is thawed once") };
        let change = |index: usize| {
            let newest = keys.get(&self.entries[index].key).map(|history| history.newest());
            // A key's current value outlives the compaction, and need not be kept twice. But a row
            // that a reader has must go on moving.
            let is_read = rows.in_use.binary_search_by_key(&index, |it| it.0).is_ok();
            match newest.filter(|it| it.stamp() == self.revisions[index] && !is_read) {
                Some(newest) => newest.clone(),
                None => self.assemble(rows, index),
            }
        };
        let changes = unreleased.unwrap_or_else(|| (0..self.entries.len()).map(change).collect());
        let archived = std::mem::replace(&mut *state, State::Thawed(Arc::clone(&changes)));
        // A row that is dropped takes the lock.
        drop(state);
        drop(archived);
        changes
    }

    /// Its stored rows, if it is thawed. The database then tracks each by itself.
    pub fn thawed_rows(&self) -> Option<Vec<(Revision, Arc<StoredRow>)>> {
        let State::Thawed(changes) = &*self.lock() else { return None };
        let row = |change: &Change| Some((change.revision(), Arc::clone(change.stored_row()?)));
        Some(changes.iter().filter_map(row).collect())
    }

    /// Notes where rows are now. Their last places may be reused once this returns. If `file` is
    /// another one than before, all rows must be given.
    pub fn place(self: &Arc<Segment>, file: &RowFile, placed: &[(Revision, Placed<'_>)]) {
        let mut moved = Vec::new();
        let mut state = self.lock();
        for (revision, place) in placed {
            let found = self.revisions.binary_search_by_key(revision, |it| it.revision());
            let Some(index) = found.ok().filter(|index| self.has_row(*index)) else { continue };
            let row = match &mut *state {
                State::Thawed(changes) => changes[index].stored_row().cloned(),
                State::Archived(rows) => self.note(rows, index, *place, file),
            };
            moved.extend(row.map(|row| (row, place)));
        }
        drop(state);
        // This waits for the readers of the old places.
        moved.into_iter().for_each(|(row, place)| place.apply(&row, file));
    }

    /// Records one row's place, and returns the row if it is in use.
    fn note(
        self: &Arc<Segment>,
        rows: &mut Rows,
        index: usize,
        place: Placed<'_>,
        file: &RowFile,
    ) -> Option<Arc<StoredRow>> {
        if !rows.file.as_ref().is_some_and(|it| Arc::ptr_eq(it, file)) {
            rows.file = Some(Arc::clone(file));
        }
        rows.unlocated -= usize::from(rows.offsets[index] == NOWHERE);
        let row = rows.in_use(index);
        let bytes = match place {
            Placed::At(offset) => {
                rows.offsets[index] = offset;
                return row;
            }
            Placed::Inline(bytes) => bytes,
        };
        rows.offsets[index] = IN_MEMORY;
        let new = || StoredRow::new(Bytes::copy_from_slice(bytes));
        let row = row.unwrap_or_else(|| self.use_row(new(), rows, index));
        if !rows.inline.iter().any(|it| Arc::ptr_eq(it, &row)) {
            rows.inline.push(Arc::clone(&row));
        }
        Some(row)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RowOwner for Segment {
    fn forget(&self, index: usize) {
        let State::Archived(Rows { in_use, .. }) = &mut *self.lock() else { return };
        // Another row may have taken its place meanwhile.
        if let Ok(at) = in_use.binary_search_by_key(&index, |it| it.0)
            && in_use[at].1.strong_count() == 0
        {
            in_use.remove(at);
        }
        if in_use.len() <= in_use.capacity() / 4 {
            in_use.shrink_to_fit();
        }
    }
}

impl fmt::Debug for Segment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Segment(from {:?})", self.revisions[0].revision())
    }
}

/// Segments are compared and hashed by the revisions that they hold.
impl PartialEq for Segment {
    fn eq(&self, other: &Segment) -> bool {
        self.revisions == other.revisions
    }
}

impl Eq for Segment {}

impl Hash for Segment {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.revisions.hash(hasher);
    }
}
