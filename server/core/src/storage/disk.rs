//! The file system abstraction: all storage I/O goes through these traits.
//!
//! The fault model, which a virtual disk may fully exploit: a write is volatile until `sync_data`;
//! unsynced writes may be lost, torn at 512 bytes, or reordered between syncs; a create, rename or
//! removal is volatile until `sync_dir` of its directory. An open handle refers to an inode, so it
//! survives rename and unlink.

use std::ops::Range;
use std::{fmt, io, iter};

use bytes::Bytes;

use crate::stored::Reader;

/// A path below the disk's root: `/`-separated, relative, without `.` and `..`. The root itself is
/// the empty path. A member's log is in `member/wal`.
pub type Path = str;

/// Formats the common errors of file operations as Go does. Any other keeps Rust's wording.
pub fn go_error_text(error: &io::Error) -> String {
    let text = match error.kind() {
        io::ErrorKind::NotFound => "no such file or directory",
        io::ErrorKind::PermissionDenied => "permission denied",
        io::ErrorKind::AlreadyExists => "file exists",
        io::ErrorKind::IsADirectory => "is a directory",
        io::ErrorKind::NotADirectory => "not a directory",
        io::ErrorKind::StorageFull => "no space left on device",
        io::ErrorKind::ReadOnlyFilesystem => "read-only file system",
        io::ErrorKind::InvalidInput => "invalid argument",
        _ => return error.to_string(),
    };
    text.to_owned()
}

/// A file's path in a directory.
pub fn join(dir: &Path, name: &str) -> String {
    if dir.is_empty() { name.to_owned() } else { format!("{dir}/{name}") }
}

/// The directory that holds `path`.
pub(crate) fn parent(path: &Path) -> &Path {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// The ancestors of `path`, from its parent to the root. The root has none.
fn ancestors(path: &Path) -> impl Iterator<Item = &Path> {
    iter::successors(Some(path), |path| (!path.is_empty()).then(|| parent(path))).skip(1)
}

/// Makes the name of `path` durable, and those of the directories above it, which this process or
/// an earlier one may have created. An error comes with its directory.
///
/// Above the parent, a directory is skipped if the user may not read it, or if its file system has
/// no `fsync`, as a read-only image does not. We have not created it, and etcd never opens it.
pub(crate) fn sync_ancestors<'a>(
    disk: &dyn Disk,
    path: &'a Path,
) -> Result<(), (&'a Path, io::Error)> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    for dir in ancestors(path) {
        let Err(error) = disk.sync_dir(dir) else { continue };
        let is_foreign = matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported);
        if !is_foreign || dir == parent(path) {
            return Err((dir, error));
        }
    }
    Ok(())
}

/// One device with its directory tree. May be shared between threads.
pub trait Disk: fmt::Debug + Send + Sync {
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>>;
    /// Creates a file, which must not exist, and opens it.
    fn create(&self, path: &Path) -> io::Result<Box<dyn File>>;
    /// Creates a directory and its missing parents; an existing one is fine.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Renames a file or directory, replacing a file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file. For a directory, the error must not be `NotFound`.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory and all below it; a missing one is fine.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Names in a directory, sorted bytewise. A missing directory is `NotFound`.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Makes the names in a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// Opens an existing file that will be neither written nor synced. On a real disk this needs
    /// only read permission, and such handles can share the file's lock.
    fn open_read_only(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.open(path)
    }

    /// Whether a file or directory exists. A path that leads through a file may also count as
    /// existing, because listing it fails as listing a file does. Opening it reports the error.
    fn exists(&self, path: &Path) -> io::Result<bool> {
        match self.list(path) {
            Ok(_) => return Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => return Ok(true),
            Err(error) => return Err(error),
        }
        // `list` need not tell a file from a missing directory.
        match self.open(path) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Removes the file or directory that a failed operation has left, because it may hold the
    /// disk's last free space. Errors are ignored, because the caller reports the original failure.
    fn discard(&self, path: &Path) {
        if self.remove_if_exists(path).is_err() {
            let _ = self.remove_dir_all(path);
        }
    }

    /// Removes a file; a missing one is fine.
    fn remove_if_exists(&self, path: &Path) -> io::Result<()> {
        match self.remove(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

/// An open file. Dropping it releases its lock.
pub trait File: fmt::Debug + Send {
    /// Reads into `buffer` at `offset`; returns the bytes read, fewer only at the end of the file.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;
    /// Writes all of `data` at `offset`, extending the file as needed. Volatile until synced.
    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Makes content and length durable.
    fn sync_data(&mut self) -> io::Result<()>;
    /// Truncates, or extends with zeros that take no space until they are written.
    fn set_len(&mut self, len: u64) -> io::Result<()>;
    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Takes the advisory lock, or fails with `WouldBlock` when another handle excludes this one.
    fn try_lock(&mut self) -> io::Result<()>;

    /// Extends with zeros, and reserves space for them if the file system can.
    fn allocate(&mut self, len: u64) -> io::Result<()> {
        self.set_len(len)
    }

    /// Memory-maps the first `len` bytes, if that is supported and they are all readable. The
    /// caller must hold the lock, and falls back to reading on `None`.
    fn map(&mut self, _len: u64) -> Option<Box<dyn Mapped>> {
        None
    }

    /// As `Reader::view`.
    fn view(&self, _offset: u64, _len: usize) -> Option<&[u8]> {
        None
    }

    /// A handle for reads on other threads, if that is supported. Otherwise all values are kept in
    /// memory.
    fn reader(&self) -> Option<Box<dyn Reader>> {
        None
    }

    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// A mapped file's content as of the time it was mapped.
pub trait Mapped: fmt::Debug {
    /// A zero-copy slice, unaffected by later changes made through the file's handle. Must be
    /// called before that handle writes or is dropped.
    fn share(&self, range: Range<usize>) -> Bytes;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_root_is_an_ancestor_of_every_other_path() {
        let all = |path| ancestors(path).collect::<Vec<_>>();
        assert_eq!(all("a/b/c"), ["a/b", "a", ""]);
        assert_eq!(all("a"), [""]);
        assert_eq!(all(""), [""; 0]);
        assert_eq!((&*join("", "a"), &*join("a", "b")), ("a", "a/b"));
    }
}
