//! What the sandbox's programs need from a Linux file system, and detcd's storage does not:
//! attributes, hard links, a global sync and writes through shared mappings.

use std::io;

use super::inode::Delivery;
use super::names::InodeNumber;
use super::{Disk, File, lock};

/// The attributes of a file or a directory. A symbolic link, a FIFO or a socket is an empty file.
/// The disk only stores attributes, and does not enforce them. They are durable at once.
#[derive(Clone, Debug, Default)]
pub struct Attributes {
    /// The `st_mode`, if one was set.
    pub mode: Option<u64>,
    /// The IDs of the owning user and group, if they were set.
    pub owner: Option<(u32, u32)>,
    /// The time of the last access, in nanoseconds since 1970.
    pub accessed: i64,
    /// The time of the last modification, in nanoseconds since 1970.
    pub modified: i64,
    /// The target of a symbolic link.
    pub target: String,
}

impl Disk {
    /// Reads or changes the attributes of an inode. This takes no simulated time. `act` runs while
    /// the disk is locked, so it must not use the disk.
    pub fn with_attributes<T>(&self, inode: u64, act: impl FnOnce(&mut Attributes) -> T) -> T {
        act(lock(&self.state).attributes.entry(inode as InodeNumber).or_default())
    }

    /// How many names an inode has. Not a disk operation.
    pub fn links(&self, inode: u64) -> usize {
        lock(&self.state).names.links(inode as InodeNumber)
    }

    /// A handle that only keeps track of a file, as `O_PATH` does. Not a disk operation.
    ///
    /// # Errors
    ///
    /// If the path is missing, or is a directory.
    pub fn refer_to(&self, path: &str) -> io::Result<File> {
        self.open_with(|state| state.find_file(path))
    }

    /// Gives a file another name.
    ///
    /// # Errors
    ///
    /// If `from` is no file, `to` exists or its parent does not, or the disk is read-only.
    pub fn link(&self, from: &str, to: &str) -> io::Result<()> {
        self.run(|state| state.link(from, to))
    }

    /// Makes all files and names durable, as `sync` does.
    ///
    /// # Errors
    ///
    /// If the disk is read-only, or a fault is injected.
    pub fn sync_all(&self) -> io::Result<()> {
        self.run(|state| state.sync_all())
    }

    /// Creates a directory and its parents as if they had always been there. It stops without an
    /// error at a file that is in the way. Not a disk operation.
    pub fn provide_dir(&self, path: &str) {
        lock(&self.state).provide_dir(path);
    }

    /// Changes a file in the page cache, as a store through a shared mapping does. Bytes past its
    /// end are dropped. It succeeds even on a full disk. Not a disk operation.
    pub fn write_mapped(&self, inode: u64, offset: u64, bytes: &[u8]) {
        let mut state = lock(&self.state);
        let now = state.queue.now();
        let end = state.queue.free_at();
        // The file is gone if it was removed and closed while it was mapped.
        let Some(file) = state.files.get_mut(&(inode as InodeNumber)) else { return };
        let count = bytes.len().min(file.len().saturating_sub(offset) as usize);
        if count > 0 {
            file.write(offset, &bytes[..count], Delivery::Faithful, now, end);
        }
    }
}
