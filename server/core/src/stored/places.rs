//! Where each row of the `key` bucket is. A commit moves all rows of the leaves that it rewrites.
//!
//! A read holds a shared lock, and the database worker takes the exclusive one to record a move.
//! So a page is not reused during a read of it.
//!
//! A **view** (`mvcc::View`) shows the store as it was when the view was taken, so it must still be
//! able to read the rows that a later compaction removes. The views that are taken between two
//! compactions share an **era**. A row that is removed while earlier eras are in use is handed to
//! those that can read it, as a copy, or else in its page, which the database keeps until they end.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::ErrorKind::WouldBlock;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockWriteGuard, Weak};
use std::{fmt, io};

use bytes::Bytes;

use super::copies::Copies;
use super::offsets::Offsets;
use super::{DamagedPage, ReadError, Reader, RowId, SharedChecksums, StoredRow};
use crate::crc;

/// The rows of one database. Clones share them.
#[derive(Clone)]
pub struct Places(Arc<Shared>);

struct Shared {
    table: RwLock<Table>,
    copies: Copies,
    /// The eras that may still be in use, oldest first.
    eras: Mutex<Vec<Weak<Era>>>,
}

struct Table {
    file: Arc<dyn Reader>,
    checksums: SharedChecksums,
    offsets: Offsets,
    /// The rows of a bucket that is so small that it has no page of its own.
    inline: BTreeMap<RowId, Bytes>,
    /// The removed rows, which stay readable while an era holds them.
    removed: Vec<Weak<Removed>>,
    /// The highest row that was ever committed.
    last: RowId,
}

/// A row of a leaf that was committed.
pub struct Placed<'a> {
    /// The row's revision.
    pub id: RowId,
    /// The row's offset in the file, or `None` if the bucket is inline.
    pub offset: Option<u64>,
    /// The row's bytes.
    pub row: &'a [u8],
}

#[derive(Clone)]
enum Place {
    File(Arc<dyn Reader>, u64),
    Inline(Bytes),
}

/// Rows that one commit has removed, and that views may still read.
pub struct Removed(BTreeMap<RowId, Place>);

/// Shared by the views between two compactions. While it lives, the rows that later compactions
/// remove stay readable.
pub struct Era {
    /// The locations of the database's rows.
    pub places: Places,
    removed: Mutex<Vec<Arc<Removed>>>,
    /// The highest main revision that its views have, once it has ended.
    end: Mutex<Option<u64>>,
}

impl Era {
    /// Ends this era at the store's `revision`, and begins the next one.
    pub fn next(&self, revision: u64) -> Arc<Era> {
        let mut end = lock(&self.end);
        *end = end.max(Some(revision));
        self.places.begin_era()
    }

    fn may_read(&self, [revision, _]: RowId) -> bool {
        lock(&self.end).is_none_or(|end| revision <= end)
    }
}

impl Table {
    fn new(file: Box<dyn Reader>, checksums: SharedChecksums) -> Table {
        Table {
            file: file.into(),
            checksums,
            offsets: Offsets::default(),
            inline: BTreeMap::new(),
            removed: Vec::new(),
            last: RowId::default(),
        }
    }

    fn find(&self, id: RowId) -> Option<Place> {
        if let Some(row) = self.inline.get(&id) {
            return Some(Place::Inline(row.clone()));
        }
        if let Some(offset) = self.offsets.get(id) {
            return Some(Place::File(Arc::clone(&self.file), offset));
        }
        self.removed.iter().filter_map(Weak::upgrade).find_map(|rows| rows.0.get(&id).cloned())
    }

    /// Gets a row's bytes from its file with `read`, verifies them, and passes them to `take`.
    fn read<T>(
        &self,
        row: &StoredRow,
        read: impl FnOnce(&dyn Reader, u64) -> io::Result<Cow<'_, [u8]>>,
        take: impl FnOnce(Cow<'_, [u8]>) -> T,
    ) -> Result<T, ReadError> {
        let (file, offset) = match self.find(row.id).ok_or(ReadError::Missing)? {
            Place::File(file, offset) => (file, offset),
            Place::Inline(bytes) => return Ok(take(Cow::Borrowed(&bytes))),
        };
        let bytes = read(&*file, offset).map_err(|error| ReadError::Io(offset, error))?;
        if crc::of(&bytes) == row.checksum {
            Ok(take(bytes))
        } else {
            Err(ReadError::Changed(offset))
        }
    }

    fn place<'a>(&mut self, rows: impl Iterator<Item = Placed<'a>>) {
        // The rows can be passed over only once, and there are too many to collect. So `last` and
        // `inline` are updated while `Offsets::update` consumes them all.
        self.offsets.update(rows.map(|Placed { id, offset, row }| {
            self.last = self.last.max(id);
            match offset {
                Some(_) => self.inline.remove(&id),
                None => self.inline.insert(id, Bytes::copy_from_slice(row)),
            };
            (id, offset)
        }));
    }
}

impl Places {
    /// Creates an empty table for the rows in `file`, whose pages have these checksums.
    pub fn new(file: Box<dyn Reader>, checksums: SharedChecksums) -> Places {
        let table = RwLock::new(Table::new(file, checksums));
        Places(Arc::new(Shared { table, copies: Copies::default(), eras: Mutex::default() }))
    }

    /// Records where a commit has put rows. The pages that held them before may be reused once this
    /// returns.
    pub fn place<'a>(&self, rows: impl Iterator<Item = Placed<'a>>) {
        self.table_mut().place(rows);
    }

    /// Switches to a defragmented copy of the file. `rows` must list all rows of the copy.
    pub fn move_to<'a>(
        &self,
        file: Box<dyn Reader>,
        checksums: SharedChecksums,
        rows: impl Iterator<Item = Placed<'a>>,
    ) {
        let mut moved = Table::new(file, checksums);
        moved.place(rows);
        let mut table = self.table_mut();
        moved.removed = std::mem::take(&mut table.removed);
        moved.last = moved.last.max(table.last);
        *table = moved;
    }

    /// Forgets rows that the next commit removes. If earlier eras are still in use, they keep the
    /// rows that `copy` gives them, or else the rows' locations. The result is a weak reference to
    /// those. Until it has expired, the caller must not reuse the pages of rows that it has not
    /// copied.
    pub fn remove(
        &self,
        ids: &[RowId],
        copy: impl FnOnce() -> Option<Vec<(RowId, Bytes)>>,
    ) -> Weak<Removed> {
        // The newest era began with the compaction, so its views cannot read the removed rows.
        let mut eras: Vec<_> =
            lock(&self.0.eras).iter().rev().skip(1).flat_map(Weak::upgrade).collect();
        // Otherwise one stalled client would keep the pages of all later commits.
        eras.retain(|era| ids.iter().any(|id| era.may_read(*id)));
        let copies = if eras.is_empty() { Some(Vec::new()) } else { copy() };
        let mut table = self.table_mut();
        let kept = match copies {
            Some(copies) => copies.into_iter().map(|(id, row)| (id, Place::Inline(row))).collect(),
            None => ids.iter().filter_map(|id| Some((*id, table.find(*id)?))).collect(),
        };
        let removed = Arc::new(Removed(kept));
        for era in &eras {
            lock(&era.removed).push(Arc::clone(&removed));
        }
        table.removed.retain(|rows| rows.strong_count() > 0);
        table.removed.push(Arc::downgrade(&removed));
        table.offsets.update(ids.iter().map(|id| (*id, None)));
        table.inline.retain(|id, _| !ids.contains(id));
        Arc::downgrade(&removed)
    }

    /// Begins the era of a store that is loaded.
    pub fn begin_era(&self) -> Arc<Era> {
        let era = Arc::new(Era {
            places: self.clone(),
            removed: Mutex::default(),
            end: Mutex::default(),
        });
        let mut eras = lock(&self.0.eras);
        eras.retain(|era| era.strong_count() > 0);
        eras.push(Arc::downgrade(&era));
        era
    }

    /// Whether all rows up to `id` are known to be committed. It is false while the database
    /// worker holds the lock, because a step of the member must not wait.
    pub fn reaches(&self, id: RowId) -> bool {
        self.0.table.try_read().is_ok_and(|table| id <= table.last)
    }

    /// Reads the whole database from the disk, and returns the first page that is damaged.
    ///
    /// # Errors
    ///
    /// If the file cannot be read.
    pub fn scrub(&self) -> Result<Option<DamagedPage>, ReadError> {
        let table = self.0.table.read().unwrap_or_else(PoisonError::into_inner);
        let file = Arc::clone(&table.file);
        let checksums = table.checksums.clone();
        drop(table);
        checksums.scrub(&*file)
    }

    pub(super) fn copies(&self) -> &Copies {
        &self.0.copies
    }

    /// Reads a row, and blocks on the lock or the disk if necessary.
    pub(super) fn read<T>(
        &self,
        row: &StoredRow,
        take: impl FnOnce(Cow<'_, [u8]>) -> T,
    ) -> Result<T, ReadError> {
        let table = self.0.table.read().unwrap_or_else(PoisonError::into_inner);
        table.read(row, |file, offset| file.borrow(offset, row.size_bytes), take)
    }

    /// Reads a row unless that would wait, for the disk or for the database worker. A failure
    /// also gives `None`: the blocking read that follows reports it.
    pub(super) fn read_cached(&self, row: &StoredRow) -> Option<Vec<u8>> {
        let table = self.0.table.try_read().ok()?;
        let bytes = table.read(
            row,
            |file, offset| file.read_cached(offset, row.size_bytes).ok_or(WouldBlock.into()),
            |bytes| bytes.into_owned(),
        );
        bytes.ok()
    }

    fn table_mut(&self) -> RwLockWriteGuard<'_, Table> {
        self.0.table.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Leaves out the content: the file may be a whole simulated disk, and traces print many rows.
impl fmt::Debug for Places {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Places")
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
