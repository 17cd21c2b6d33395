//! Segment files: their names, their order, and the one that is appended to.
//!
//! Appends are buffered. If the buffer fills up between two syncs, it is written only up to a page
//! boundary of the file, so that after a power loss every 512-byte sector holds a prefix of its
//! intended content.

use super::error::WalError;
use super::record::{Encoder, HEADER};
use crate::storage::disk::{Disk, File, Path};

/// The alignment of writes between syncs, as in etcd.
const PAGE: u64 = 4096;
/// The buffer is written to the file when it reaches this size.
const BUFFER_MAX: usize = 128 * 1024;
/// The buffer shrinks to this capacity at each sync. It must hold a whole record, so one very large
/// entry would otherwise keep its memory allocated.
const BUFFER_KEPT: usize = 2 << 20;

/// A parsed segment file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentName {
    /// The segment's sequence number, from 0.
    pub sequence: u64,
    /// The first entry that the segment may hold.
    pub first_index: u64,
}

impl SegmentName {
    pub fn parse(name: &str) -> Option<SegmentName> {
        let (sequence, first_index) = name.strip_suffix(".wal")?.split_once('-')?;
        let number = |digits: &str| {
            let is_hex = digits.len() == 16 && digits.bytes().all(|b| b.is_ascii_hexdigit());
            if is_hex { u64::from_str_radix(digits, 16).ok() } else { None }
        };
        Some(SegmentName { sequence: number(sequence)?, first_index: number(first_index)? })
    }
}

impl std::fmt::Display for SegmentName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}-{:016x}.wal", self.sequence, self.first_index)
    }
}

/// The content of a log's directory.
pub(super) struct Listing {
    /// The segments in order. There is at least one.
    pub segments: Vec<SegmentName>,
    /// The names of the files that are neither segments nor temporary.
    pub ignored: Vec<String>,
}

/// Lists a log's directory. One without segments is an error.
pub(super) fn list(disk: &dyn Disk, dir: &Path) -> Result<Listing, WalError> {
    let mut segments = Vec::new();
    let mut ignored = Vec::new();
    for name in disk.list(dir).map_err(WalError::io("readdir", dir))? {
        match SegmentName::parse(&name) {
            Some(segment) => segments.push(segment),
            None if name.ends_with(".tmp") => {}
            None => ignored.push(name),
        }
    }
    if segments.is_empty() {
        return Err(WalError::NoFile { dir: dir.to_owned() });
    }
    Ok(Listing { segments, ignored })
}

/// Locks a segment, or fails if another handle has locked it.
pub(super) fn lock(file: &mut dyn File, path: &Path) -> Result<(), WalError> {
    file.try_lock().map_err(|error| match error.kind() {
        std::io::ErrorKind::WouldBlock => WalError::Locked { path: path.to_owned() },
        _ => WalError::io("flock", path)(error),
    })
}

/// The end of the log: the last segment, open for appending.
#[derive(Debug)]
pub(super) struct Tail {
    file: Box<dyn File>,
    path: String,
    /// The offset in the file at which `buffer` begins.
    written: u64,
    buffer: Vec<u8>,
    encoder: Encoder,
}

impl Tail {
    /// Appends to `file` at `offset`. The rest of the file must be zeros.
    pub fn new(file: Box<dyn File>, path: String, offset: u64, chain: u32) -> Tail {
        assert!(offset.is_multiple_of(HEADER), "no frame straddles two sectors");
        Tail { file, path, written: offset, buffer: Vec::new(), encoder: Encoder::new(chain) }
    }

    /// Creates and preallocates a file that continues the chain.
    pub fn create(disk: &dyn Disk, path: String, bytes: u64, chain: u32) -> Result<Tail, WalError> {
        let mut file = disk.create(&path).map_err(WalError::io("open", &path))?;
        lock(&mut *file, &path)?;
        file.allocate(bytes).map_err(WalError::io("fallocate", &path))?;
        Ok(Tail::new(file, path, 0, chain))
    }

    /// Where the next record goes.
    pub fn offset(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// The checksum of all records so far.
    pub fn chain(&self) -> u32 {
        self.encoder.chain()
    }

    /// Appends what `encode` writes, volatile until `sync`.
    pub fn put(&mut self, encode: impl FnOnce(&mut Encoder, &mut Vec<u8>)) -> Result<(), WalError> {
        encode(&mut self.encoder, &mut self.buffer);
        if self.buffer.len() < BUFFER_MAX {
            return Ok(());
        }
        let partial = self.offset() % PAGE;
        self.write(self.buffer.len() - partial as usize)?;
        assert!(self.written.is_multiple_of(PAGE), "a write between syncs ends on a page");
        Ok(())
    }

    /// Moves the first `length` bytes of the buffer to the file.
    fn write(&mut self, length: usize) -> Result<(), WalError> {
        if length == 0 {
            return Ok(());
        }
        let bytes = &self.buffer[..length];
        self.file.write_at(self.written, bytes).map_err(WalError::io("write", &self.path))?;
        self.written += length as u64;
        self.buffer.drain(..length);
        Ok(())
    }

    /// Makes everything durable.
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.write(self.buffer.len())?;
        assert!(self.written.is_multiple_of(HEADER), "a sync ends after a whole record");
        self.buffer.shrink_to(BUFFER_KEPT);
        self.file.sync_data().map_err(WalError::io("fdatasync", &self.path))
    }

    /// Truncates the file after the last record and syncs it.
    pub fn finish(&mut self) -> Result<(), WalError> {
        self.write(self.buffer.len())?;
        self.file.set_len(self.written).map_err(WalError::io("ftruncate", &self.path))?;
        self.file.sync_data().map_err(WalError::io("fdatasync", &self.path))
    }

    /// The open file, which keeps its lock.
    pub fn into_file(self) -> Box<dyn File> {
        assert!(self.buffer.is_empty(), "a finished segment has no unwritten records");
        self.file
    }

    /// Updates the path after a rename.
    pub fn renamed(&mut self, path: String) {
        self.path = path;
    }
}
