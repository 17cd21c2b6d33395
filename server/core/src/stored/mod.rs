//! Rows of the `key` bucket that are read from the database's file instead of being kept in memory.
//!
//! The store reads a `StoredRow`, and the database worker tells `Places` where each row is.
//!
//! A step of the member must not wait for the disk. It first **pins** the rows that it will read,
//! which succeeds only if the page cache has them, and otherwise leaves the reading to a worker.
//!
//! All readers of a row share one copy of it. A value is therefore in memory only once, however
//! many slow clients have it in a pending response. Only small rows are copied for each reader.

mod checksums;
mod copies;
mod offsets;
mod places;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;

pub use self::checksums::{ChecksumUpdate, Checksums, DamagedPage, SharedChecksums};
use self::copies::{Held, RowCopy};
pub use self::places::{Era, Placed, Places, Removed};

/// A row up to this size is not shared, because sharing it takes about as much memory as a copy.
const PRIVATE_BYTES_MAX: usize = 256;

/// The main and the sub revision of a row.
pub type RowId = [u64; 2];

/// A second handle to an open file, for reads on any thread. It holds no lock on the file.
pub trait Reader: fmt::Debug + Send + Sync {
    /// Fills `buffer` from `offset` on, and blocks on the disk if necessary.
    ///
    /// # Errors
    ///
    /// If the disk fails, or the file ends first.
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Like `borrow`, if that needs no disk I/O, as with `preadv2` and `RWF_NOWAIT`.
    fn read_cached(&self, offset: u64, len: usize) -> Option<Cow<'_, [u8]>>;

    /// The bytes themselves, if the file is mapped there. Using them may block on the disk. They
    /// must be within the file, and must not be written meanwhile.
    fn view(&self, _offset: u64, _len: usize) -> Option<&[u8]> {
        None
    }

    /// Borrows `len` bytes with `view`, or else reads them.
    ///
    /// # Errors
    ///
    /// As `read_exact_at`.
    fn borrow(&self, offset: u64, len: usize) -> io::Result<Cow<'_, [u8]>> {
        if let Some(bytes) = self.view(offset, len) {
            return Ok(Cow::Borrowed(bytes));
        }
        let mut bytes = vec![0; len];
        self.read_exact_at(offset, &mut bytes)?;
        Ok(Cow::Owned(bytes))
    }
}

/// A row that the database has committed cannot be read back.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The disk failed.
    #[error("read at offset {0}: {1}")]
    Io(u64, io::Error),
    /// The file was changed by something else than this process.
    #[error("the row at offset {0} differs from what was written there")]
    Changed(u64),
    /// The database does not have the row.
    #[error("the row is missing")]
    Missing,
}

/// An encoded key-value pair in the database.
#[derive(Clone, Debug)]
pub struct StoredRow {
    /// The locations of the rows in the database.
    pub places: Places,
    /// The row's revision.
    pub id: RowId,
    /// The row's length.
    pub size_bytes: usize,
    /// The CRC-32C of the row, which every read from the file verifies.
    pub checksum: u32,
}

/// The result of reading a `StoredRow`.
#[derive(Debug)]
pub struct RowRead {
    /// The encoded key-value pair.
    pub bytes: Bytes,
    /// Whether the row had to be read, because no copy of it was in memory.
    pub is_from_file: bool,
}

impl StoredRow {
    /// Reads the row, and blocks on the disk if necessary.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or no longer has these bytes.
    pub fn read(&self) -> Result<RowRead, ReadError> {
        let in_memory = self.places.copies().get(self.id);
        let is_from_file = in_memory.is_none();
        let copy = match in_memory {
            Some(copy) => copy,
            None => {
                let bytes = self.places.read(self, |bytes| bytes.into_owned())?;
                if self.size_bytes <= PRIVATE_BYTES_MAX {
                    return Ok(RowRead { bytes: bytes.into(), is_from_file });
                }
                self.places.copies().add(self.id, bytes)
            }
        };
        Ok(RowRead { bytes: Bytes::from_owner(Held(copy)), is_from_file })
    }

    /// Shows the row to `look` without keeping a copy. Also returns whether it had to be read.
    ///
    /// # Errors
    ///
    /// As `read`.
    pub fn inspect<T>(&self, look: impl FnOnce(&[u8]) -> T) -> Result<(T, bool), ReadError> {
        match self.places.copies().get(self.id) {
            Some(copy) => Ok((look(Held(copy).as_ref()), false)),
            None => Ok((self.places.read(self, |bytes| look(&bytes))?, true)),
        }
    }

    /// Reads a private copy of the row, or returns `None` if that would block or fails.
    pub fn read_cached(&self) -> Option<Vec<u8>> {
        self.places.read_cached(self)
    }

    /// The shared copy of the row, which is read if there is none.
    fn copy(&self) -> Result<Arc<RowCopy>, ReadError> {
        let copies = self.places.copies();
        match copies.get(self.id) {
            Some(copy) => Ok(copy),
            None => Ok(copies.add(self.id, self.places.read(self, |bytes| bytes.into_owned())?)),
        }
    }
}

impl Hash for StoredRow {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.id, self.checksum).hash(hasher);
    }
}

/// Rows that stay in memory for as long as this lives.
#[derive(Debug, Default)]
pub struct Pins {
    copies: Vec<Arc<RowCopy>>,
    read_bytes: usize,
}

impl Pins {
    /// Pins rows, and blocks on the disk if necessary.
    ///
    /// # Errors
    ///
    /// As `StoredRow::read`.
    pub fn load(rows: &[StoredRow]) -> Result<Pins, ReadError> {
        let copies = rows.iter().map(StoredRow::copy).collect::<Result<_, _>>()?;
        Ok(Pins { copies, read_bytes: 0 })
    }

    /// Pins a row unless that would wait, or take `read_bytes` beyond `bytes_max`. Returns whether
    /// it did. An error counts as a wait: the worker that tries again will report it.
    #[must_use]
    pub fn try_add(&mut self, row: &StoredRow, bytes_max: usize) -> bool {
        let copies = row.places.copies();
        if let Some(copy) = copies.get(row.id) {
            self.copies.push(copy);
            return true;
        }
        if self.read_bytes + row.size_bytes > bytes_max {
            return false;
        }
        self.read_bytes += row.size_bytes;
        let Some(bytes) = row.read_cached() else { return false };
        self.copies.push(copies.add(row.id, bytes));
        true
    }

    /// How much `try_add` has tried to read from the page cache. Failed attempts count too.
    pub fn read_bytes(&self) -> usize {
        self.read_bytes
    }
}

impl Hash for Pins {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.copies.len(), self.read_bytes).hash(hasher);
    }
}
