//! The world's temporary directory, and copies of data directories.
//!
//! A member preallocates two WAL files of 64 MB, and room in its database. The copies are sparse
//! files, so they take only the space of what was written.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// The unit in which files are copied, and zeros are left out.
const CHUNK_BYTES: usize = 64 << 10;

/// A new directory in the temporary directory. It is removed on drop, with all that is in it.
#[derive(Debug)]
pub struct Scratch(tempfile::TempDir);

impl Scratch {
    /// Creates a directory. It never takes over one that exists.
    ///
    /// # Errors
    ///
    /// If the temporary directory cannot be written.
    pub fn create() -> io::Result<Scratch> {
        let prefix = format!("detsim-{}-", std::process::id());
        tempfile::Builder::new().prefix(&prefix).tempdir().map(Scratch)
    }

    /// The path of an entry.
    pub fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.0.path().join(name)
    }
}

impl AsRef<Path> for Scratch {
    fn as_ref(&self) -> &Path {
        self.0.path()
    }
}

/// A symbolic link below a directory. Entries and directories that cannot be read are skipped,
/// because a running member may be removing them.
pub(crate) fn find_link(directory: &Path) -> Option<PathBuf> {
    fs::read_dir(directory).ok()?.flatten().find_map(|entry| match entry.file_type().ok()? {
        kind if kind.is_dir() => find_link(&entry.path()),
        kind => kind.is_symlink().then(|| entry.path()),
    })
}

/// Removes a directory's content, if the directory exists.
pub(crate) fn empty(directory: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Copies a directory with the directories and regular files below it, which keep their
/// permissions. Chunks of zeros become holes. Symbolic links and special files are left out.
///
/// # Errors
///
/// If a file cannot be read or written.
pub fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let target = to.join(entry.file_name());
        if kind.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else if kind.is_file() {
            copy_sparsely(&File::open(entry.path())?, &File::create(target)?)?;
        }
    }
    Ok(())
}

fn copy_sparsely(from: &File, to: &File) -> io::Result<()> {
    let metadata = from.metadata()?;
    to.set_permissions(metadata.permissions())?;
    to.set_len(metadata.len())?;
    let mut chunk = vec![0; CHUNK_BYTES];
    let zeros = vec![0; CHUNK_BYTES];
    let mut at = 0;
    loop {
        // Skip holes with `SEEK_DATA`. If the file system does not support that, read through them.
        at = match seek(from, SeekFrom::Data(at)) {
            Err(Errno::NXIO) => return Ok(()),
            found => found.unwrap_or(at),
        };
        let read = from.read_at(&mut chunk, at)?;
        if read == 0 {
            return Ok(());
        }
        if chunk[..read] != zeros[..read] {
            to.write_all_at(&chunk[..read], at)?;
        }
        at += read as u64;
    }
}

#[cfg(test)]
mod tests {
    #[cfg(target_os = "linux")]
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_copy_has_the_same_content_and_no_space_for_zeros() {
        let scratch = Scratch::create().unwrap();
        let mut bytes = vec![0; 8 << 20];
        (bytes[0], bytes[3_000_001]) = (1, 2);
        fs::create_dir_all(scratch.join("from/wal")).unwrap();
        fs::write(scratch.join("from/wal/0.wal"), &bytes).unwrap();
        copy_directory(&scratch.join("from"), &scratch.join("to")).unwrap();
        let copy = scratch.join("to/wal/0.wal");
        assert!(fs::read(&copy).unwrap() == bytes);
        // The file system of macOS may fill small holes.
        #[cfg(target_os = "linux")]
        assert!(fs::metadata(&copy).unwrap().blocks() * 512 < 1 << 20);
        drop(scratch);
        assert!(!copy.exists());
    }
}
