//! Rows of the `key` bucket that are read from the database's file instead of being kept in memory.
//!
//! The store reads a `StoredRow`, and the database worker updates its location. The row is in
//! memory until its commit. It then has a file offset, which changes whenever its leaf page is
//! rewritten. A read holds the row's lock, so the page is not reused during the read.
//!
//! A step of the member must not wait for the disk. It first **pins** the rows that it will read,
//! which succeeds only if the page cache has them, and otherwise leaves the reading to a worker.
//!
//! All readers of a row share one copy of it. A value is therefore in memory only once, however
//! many slow clients have it in a pending response.

use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::{fmt, io};

use bytes::Bytes;

/// A second handle to an open file, for reads on any thread. It holds no lock on the file.
pub trait Reader: fmt::Debug + Send + Sync {
    /// Fills `buffer` from `offset` on, however long that takes.
    ///
    /// # Errors
    ///
    /// If the disk fails, or the file ends first.
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Fills `buffer` if that needs no disk I/O, like `preadv2` with `RWF_NOWAIT`. Returns whether
    /// it did.
    fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> bool;
}

/// The file that rows are in.
pub type RowFile = Arc<Box<dyn Reader>>;

/// A row that the database has committed cannot be read back.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The disk failed.
    #[error("read at offset {0}: {1}")]
    Io(u64, io::Error),
    /// The file was changed by something else than this process.
    #[error("the row at offset {0} differs from what was written there")]
    Changed(u64),
}

/// An encoded key-value pair, wherever it is.
pub struct StoredRow {
    len: u32,
    checksum: u32,
    /// Who is told when the row is dropped, and the row's index there.
    owner: OnceLock<(Weak<dyn RowOwner>, u32)>,
    place: Mutex<Place>,
}

/// Leaves out the place: its file may be a whole simulated disk, and traces print many rows.
impl fmt::Debug for StoredRow {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "StoredRow({} bytes, checksum {:08x})", self.len, self.checksum)
    }
}

struct Place {
    home: Home,
    /// The row in memory, for as long as its home, a pin or a response holds it.
    copy: Weak<Bytes>,
    pins: u32,
}

/// Hands out rows, and remembers them for as long as they are in use.
pub trait RowOwner: Send + Sync {
    /// The row with this index has been dropped.
    fn forget(&self, index: usize);
}

impl Drop for StoredRow {
    fn drop(&mut self) {
        if let Some((owner, index)) = self.owner.get()
            && let Some(owner) = owner.upgrade()
        {
            owner.forget(*index as usize);
        }
    }
}

enum Home {
    Memory(Arc<Bytes>),
    File(RowFile, u64),
}

/// Keeps a row's copy shared while a part of it is in use.
struct Held(Arc<Bytes>);

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Place {
    /// The row's copy. If there is none, `read` gets it from this offset of the file.
    fn copy<E>(
        &mut self,
        read: impl FnOnce(&dyn Reader, u64) -> Result<Bytes, E>,
    ) -> Result<Arc<Bytes>, E> {
        let copy = match (&self.home, self.copy.upgrade()) {
            (_, Some(copy)) => return Ok(copy),
            (Home::Memory(row), None) => Arc::clone(row),
            (Home::File(file, offset), None) => Arc::new(read(&***file, *offset)?),
        };
        self.copy = Arc::downgrade(&copy);
        Ok(copy)
    }

    /// Frees what a weak pointer keeps of a copy that is gone.
    fn release(&mut self) {
        if self.copy.strong_count() == 0 {
            self.copy = Weak::new();
        }
    }
}

impl StoredRow {
    /// A row that is in memory.
    pub fn new(row: Bytes) -> Arc<StoredRow> {
        let len = u32::try_from(row.len()).expect("a row is shorter than 2 GiB");
        StoredRow::at_home(len, crc32c::crc32c(&row), Home::Memory(Arc::new(row)))
    }

    /// A row of this length and CRC-32C at an offset of a file.
    pub fn in_file(len: u32, checksum: u32, file: &RowFile, offset: u64) -> Arc<StoredRow> {
        StoredRow::at_home(len, checksum, Home::File(Arc::clone(file), offset))
    }

    fn at_home(len: u32, checksum: u32, home: Home) -> Arc<StoredRow> {
        let place = Place { home, copy: Weak::new(), pins: 0 };
        Arc::new(StoredRow { len, checksum, owner: OnceLock::new(), place: Mutex::new(place) })
    }

    /// Has an owner told when the row is dropped. A row has at most one.
    pub fn belongs_to(&self, owner: Weak<dyn RowOwner>, index: usize) {
        assert!(self.owner.set((owner, index as u32)).is_ok(), "a row is archived once");
    }

    /// The CRC-32C of its bytes.
    pub fn checksum(&self) -> u32 {
        self.checksum
    }

    /// Its length in bytes.
    pub fn size_bytes(&self) -> usize {
        self.len as usize
    }

    /// Continues a CRC-32C with the row's bytes, without reading them.
    pub fn append_to_checksum(&self, before: u32) -> u32 {
        shifted(before, self.len) ^ self.checksum
    }

    /// Notes that the row is at this offset now. Its last place may be reused once this returns.
    pub fn move_to(&self, file: &RowFile, offset: u64) {
        let mut place = self.lock();
        place.home = Home::File(Arc::clone(file), offset);
        place.release();
    }

    /// Like `move_to`, for a row that has no lasting place in the file.
    pub fn keep_in_memory(&self, row: &[u8]) {
        let mut place = self.lock();
        let Ok(copy) = place.copy::<Infallible>(|_, _| Ok(Bytes::copy_from_slice(row)));
        place.home = Home::Memory(copy);
    }

    /// The row's bytes, and whether they are neither pinned nor at home in memory.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or no longer has these bytes.
    pub fn read(&self) -> Result<(Bytes, bool), ReadError> {
        let mut place = self.lock();
        if let Home::Memory(row) = &place.home {
            return Ok((Bytes::clone(row), false));
        }
        let copy = place.copy(|file, offset| self.read_file(file, offset))?;
        Ok((Bytes::from_owner(Held(copy)), place.pins == 0))
    }

    fn read_file(&self, file: &dyn Reader, offset: u64) -> Result<Bytes, ReadError> {
        let mut row = vec![0; self.size_bytes()];
        file.read_exact_at(offset, &mut row).map_err(|error| ReadError::Io(offset, error))?;
        self.verified(row).ok_or(ReadError::Changed(offset))
    }

    fn verified(&self, row: Vec<u8>) -> Option<Bytes> {
        (crc32c::crc32c(&row) == self.checksum).then(|| row.into())
    }

    fn lock(&self) -> MutexGuard<'_, Place> {
        self.place.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Rows are compared and hashed by content, as far as their checksums tell.
impl PartialEq for StoredRow {
    fn eq(&self, other: &StoredRow) -> bool {
        (self.len, self.checksum) == (other.len, other.checksum)
    }
}

impl Eq for StoredRow {}

impl Hash for StoredRow {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.len, self.checksum).hash(hasher);
    }
}

/// Rows that stay in memory for as long as this lives.
#[derive(Debug, Default)]
pub struct Pins {
    rows: Vec<(Arc<StoredRow>, Arc<Bytes>)>,
    read_bytes: usize,
}

impl Pins {
    /// Pins rows, however long that takes.
    ///
    /// # Errors
    ///
    /// As `StoredRow::read`.
    pub fn load(rows: &[Arc<StoredRow>]) -> Result<Pins, ReadError> {
        let mut pins = Pins::default();
        for row in rows {
            let mut place = row.lock();
            let copy = place.copy(|file, offset| row.read_file(file, offset))?;
            place.pins += 1;
            pins.rows.push((Arc::clone(row), copy));
        }
        Ok(pins)
    }

    /// Pins a row unless that would wait, or take `read_bytes` beyond `bytes_max`. Returns whether
    /// it did. An error counts as a wait: the worker that tries again will report it.
    #[must_use]
    pub fn try_add(&mut self, row: &Arc<StoredRow>, bytes_max: usize) -> bool {
        // Whoever has the lock may be waiting for the disk.
        let Ok(mut place) = row.place.try_lock() else { return false };
        let copy = place.copy(|file, offset| {
            if self.read_bytes + row.size_bytes() > bytes_max {
                return Err(());
            }
            self.read_bytes += row.size_bytes();
            let mut bytes = vec![0; row.size_bytes()];
            let is_cached = file.read_cached(offset, &mut bytes);
            is_cached.then(|| row.verified(bytes)).flatten().ok_or(())
        });
        let Ok(copy) = copy else { return false };
        place.pins += 1;
        self.rows.push((Arc::clone(row), copy));
        true
    }

    /// How much `try_add` has read from the page cache.
    pub fn read_bytes(&self) -> usize {
        self.read_bytes
    }
}

impl Hash for Pins {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.rows.len().hash(hasher);
        self.rows.iter().for_each(|(row, _)| row.hash(hasher));
        self.read_bytes.hash(hasher);
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        for (row, copy) in self.rows.drain(..) {
            let mut place = row.lock();
            drop(copy);
            place.pins -= 1;
            place.release();
        }
    }
}

/// A CRC-32C times x^(8 * bytes): its share in the checksum of that many more bytes. The `crc32c`
/// crate squares matrices for this, which takes longer than to read the bytes.
fn shifted(checksum: u32, bytes: u32) -> u32 {
    /// x^(8 * digit * 256^place), by place and digit. Polynomials are bit-reflected, so 1 is bit 31
    /// and x^8 is bit 23.
    static POWERS: [[u32; 256]; 4] = {
        let mut powers = [[1 << 31; 256]; 4];
        let mut unit = 1 << 23;
        let mut at = 0;
        while at < 4 * 256 {
            let place = at / 256;
            let digit = at % 256;
            match product(powers[place][digit], unit) {
                next if digit == 255 => unit = next,
                next => powers[place][digit + 1] = next,
            }
            at += 1;
        }
        powers
    };
    let digits = POWERS.iter().zip(bytes.to_le_bytes()).filter(|(_, digit)| *digit > 0);
    digits.fold(checksum, |sum, (powers, digit)| product(sum, powers[usize::from(digit)]))
}

/// The product of two polynomials modulo Castagnoli's.
const fn product(left: u32, mut right: u32) -> u32 {
    let mut sum = 0;
    let mut bit = u32::BITS;
    while bit > 0 {
        bit -= 1;
        sum ^= right * (left >> bit & 1);
        right = (right >> 1) ^ (0x82F6_3B78 * (right & 1));
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file of which the page cache has the first half.
    #[derive(Debug)]
    struct HalfCached(&'static [u8]);

    impl Reader for HalfCached {
        fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
            io::Read::read_exact(&mut &self.0[offset as usize..], buffer)
        }

        fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> bool {
            (offset as usize) < self.0.len() / 2 && self.read_exact_at(offset, buffer).is_ok()
        }
    }

    fn row_at(offset: u64) -> Arc<StoredRow> {
        let row = StoredRow::new("row".into());
        row.move_to(&Arc::new(Box::new(HalfCached(b"row.raw.row.r"))), offset);
        row
    }

    fn is_in_memory(row: &StoredRow) -> bool {
        let (bytes, was_read) = row.read().unwrap();
        assert_eq!(bytes, "row");
        !was_read
    }

    #[test]
    fn a_row_is_in_memory_until_its_commit_and_while_it_is_pinned() {
        assert!(is_in_memory(&StoredRow::new("row".into())));
        let row = row_at(0);
        assert!(!is_in_memory(&row));
        let mut pins = Pins::default();
        assert!(!pins.try_add(&row, 2), "it is longer");
        assert!(pins.try_add(&row, 3) && pins.try_add(&row, 3), "it is read once");
        let more = Pins::load(std::slice::from_ref(&row)).unwrap();
        drop(pins);
        assert!(is_in_memory(&row));
        drop(more);
        assert!(!is_in_memory(&row));
        row.keep_in_memory(b"row");
        assert!(is_in_memory(&row));
    }

    #[test]
    fn readers_share_one_copy_for_as_long_as_any_holds_it() {
        let row = row_at(8);
        let first = row.read().unwrap().0.slice(1..);
        assert_eq!(row.read().unwrap().0[1..].as_ptr(), first.as_ptr());
        assert!(Pins::default().try_add(&row, 0), "it need not be read");
        drop(first);
        assert!(!Pins::default().try_add(&row, 3), "only the disk has it");
    }

    #[test]
    fn only_a_worker_waits_for_the_disk_and_learns_of_errors() {
        for offset in [4, 8, 12] {
            assert!(!Pins::default().try_add(&row_at(offset), 3), "{offset}");
        }
        let loaded = |offset| Pins::load(&[row_at(offset)]);
        assert!(loaded(8).is_ok());
        assert!(matches!(loaded(4), Err(ReadError::Changed(4))));
        assert!(matches!(loaded(12), Err(ReadError::Io(12, _))));
    }

    #[test]
    fn a_checksum_continues_as_if_the_row_was_read() {
        for len in [0, 1, 2, 3, 255, 4_096, 5_001, 1_500_000] {
            let row: Bytes = (0..len).map(|at: u32| (at * 31 + at / 7) as u8).collect();
            for before in [0, 1, 0xDEAD_BEEF] {
                let continued = StoredRow::new(row.clone()).append_to_checksum(before);
                assert_eq!(continued, crc32c::crc32c_append(before, &row), "{len}");
            }
        }
    }
}
