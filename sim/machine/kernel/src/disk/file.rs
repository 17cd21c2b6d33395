//! The operations on an open file.

use std::io;
use std::ops::Range;

use super::names::InodeNumber;
use super::{Disk, Pages, digest, lock};

/// What `File::allocate` does to a range of bytes. These are the modes of `fallocate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allocation {
    /// Gives the range space, so that writes to it succeed even on a full disk.
    Reserve {
        /// Whether a shorter file grows to the end of the range.
        extends: bool,
    },
    /// Like `Reserve`, and also fills the range with zeros.
    Zero {
        /// Whether a shorter file grows to the end of the range.
        extends: bool,
    },
    /// Fills the range with zeros, and frees the blocks that lie entirely within it.
    Punch,
}

/// An open file. It refers to an inode, so renames and unlinks do not affect it.
///
/// Besides the errors that they list, all methods that return a `Result` fail once the process that
/// opened the file has ended.
#[derive(Debug)]
pub struct File {
    pub(super) disk: Disk,
    /// The file's inode.
    pub(super) node: InodeNumber,
    /// Tells this handle apart from the file's other handles, so that it can own the lock.
    pub(super) handle: u64,
}

#[allow(clippy::len_without_is_empty)]
impl File {
    /// Reads at an offset, and returns the number of bytes read.
    ///
    /// # Errors
    ///
    /// If a fault is injected.
    pub fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.disk.run(|state| state.read(self.node, offset, buffer))
    }

    /// Writes all of `data` at an offset.
    ///
    /// # Errors
    ///
    /// As `write_some`. On a full disk, the part that had space is written before the error.
    pub fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut written = self.write_some(offset, data)?;
        while written < data.len() {
            written += self.write_some(offset + written as u64, &data[written..])?;
        }
        Ok(())
    }

    /// Writes at an offset, and returns the number of bytes written. A full disk takes them up to
    /// the first block that has no space.
    ///
    /// # Errors
    ///
    /// If the file would be too large, not even the first byte has space, the disk is read-only,
    /// or a fault is injected.
    pub fn write_some(&mut self, offset: u64, data: &[u8]) -> io::Result<usize> {
        self.disk.run(|state| state.write(self.node, offset, data))
    }

    /// Makes the content durable.
    ///
    /// # Errors
    ///
    /// If the disk is read-only, or a fault is injected.
    pub fn sync_data(&mut self) -> io::Result<()> {
        self.disk.run(|state| state.sync(self.node))
    }

    /// Truncates the file, or extends it with a hole, which has no space.
    ///
    /// # Errors
    ///
    /// If the file would be too large, or the disk is read-only.
    pub fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.disk.run(|state| state.set_len(self.node, len))
    }

    /// Reserves or frees the space of a range of bytes.
    ///
    /// # Errors
    ///
    /// If the range ends beyond the largest file, it needs more space on a full disk, or the disk
    /// is read-only.
    pub fn allocate(&mut self, bytes: Range<u64>, how: Allocation) -> io::Result<()> {
        self.disk.run(|state| state.allocate(self.node, bytes, how))
    }

    /// The length in bytes.
    ///
    /// # Errors
    ///
    /// Only if the process that opened the file has ended.
    pub fn len(&self) -> io::Result<u64> {
        self.disk.run(|state| Ok(state.file(self.node).len()))
    }

    /// The number of its inode.
    pub fn inode(&self) -> u64 {
        self.node as u64
    }

    /// The length without the zeros at the end. Not a disk operation. It may panic if the process
    /// has ended, because a file without a name can then be freed.
    pub fn used(&self) -> u64 {
        lock(&self.disk.state).file(self.node).used()
    }

    /// Takes the file's exclusive lock.
    ///
    /// # Errors
    ///
    /// `WouldBlock` if another handle holds it.
    pub fn try_lock(&mut self) -> io::Result<()> {
        self.disk.run(|state| state.try_lock(self.node, self.handle))
    }

    /// Another handle to the file, without its lock. Not a disk operation.
    ///
    /// # Errors
    ///
    /// Only if the process that opened the file has ended.
    pub fn duplicate(&self) -> io::Result<File> {
        self.disk.open_with(|_| Ok(self.node))
    }

    /// Like `read_at`, for a worker thread outside the disk's I/O queues (lanes). The read takes
    /// time, and can fail, only when called inside `Disk::meter`.
    ///
    /// # Errors
    ///
    /// If a fault is injected.
    pub fn read_unqueued(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.disk.run(|state| state.read_unqueued(self.node, offset, buffer))
    }

    /// A pseudo-random number for deciding whether the page cache holds `offset`. It changes with
    /// every disk operation, and consumes nothing from the random streams.
    pub fn eviction_draw(&self, offset: u64) -> u64 {
        digest(&(lock(&self.disk.state).trace ^ offset).to_le_bytes())
    }

    /// Whether the file shares pages with the image given to `Disk::share_pages_with`. A file
    /// whose process has ended shares none.
    pub fn shares_base(&self) -> bool {
        self.disk.run(|state| Ok(state.file(self.node).pages().shares_base())).unwrap_or(false)
    }

    /// Maps the file, in the time that it takes to read its first `len` bytes. Returns `None` if a
    /// read would fail. An injected error stays pending, so the caller gets it from its next read.
    /// The mapping is a copy, and does not show later writes.
    pub fn map(&mut self, len: u64) -> Option<Pages> {
        /// Linux's default `read_ahead_kb`.
        const READAHEAD_BYTES: usize = 128 << 10;
        if lock(&self.disk.state).faults.next_read {
            return None;
        }
        let pages = self.disk.run(|state| Ok(state.file(self.node).pages().clone())).ok()?;
        // The bytes are discarded. Reading them only charges the time to the disk.
        let mut buffer = vec![0; READAHEAD_BYTES];
        for offset in (0..len).step_by(READAHEAD_BYTES) {
            self.read_at(offset, &mut buffer).ok()?;
        }
        Some(pages)
    }
}

impl Drop for File {
    fn drop(&mut self) {
        // `try_lock` avoids a deadlock if a panic drops the handle in the middle of an operation.
        if let Ok(mut state) = self.disk.state.try_lock()
            && state.epoch == self.disk.epoch
        {
            state.close(self.node, self.handle);
        }
    }
}
