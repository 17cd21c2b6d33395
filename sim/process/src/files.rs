//! The world's temporary directory, and copies of data directories.
//!
//! A member preallocates two WAL files of 64 MB, and room in its database. Copies have holes there:
//! their files keep length and content, and take only the space of what was written.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// The unit in which files are copied, and zeros are left out.
const CHUNK_BYTES: usize = 64 << 10;

/// A path in the temporary directory. What is there is removed on drop.
#[derive(Debug)]
pub struct Scratch(PathBuf);

impl Scratch {
    /// A path that no other world has.
    pub fn unique() -> Scratch {
        static WORLDS: AtomicU32 = AtomicU32::new(0);
        let number = WORLDS.fetch_add(1, Ordering::Relaxed);
        Scratch(std::env::temp_dir().join(format!("detsim-{}-{number}", std::process::id())))
    }

    /// The path of an entry.
    pub fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.0.join(name)
    }
}

impl AsRef<Path> for Scratch {
    fn as_ref(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Errors are ignored: leftovers stay in the temporary directory.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Removes a directory's content, if the directory exists.
pub(crate) fn empty(folder: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(folder) {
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

/// Copies a folder with the folders and regular files below it, which keep their permissions.
/// Zeros become holes.
///
/// # Errors
///
/// If a file cannot be read or written.
pub fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, target) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() {
            copy_folder(&entry.path(), &target)?;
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
    let (mut chunk, zeros) = (vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]);
    let mut at = 0;
    loop {
        // Most file systems know what was never written. With the others, it is read.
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
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_copy_has_the_same_content_and_no_space_for_zeros() {
        let scratch = Scratch::unique();
        let mut bytes = vec![0; 8 << 20];
        (bytes[0], bytes[3_000_001]) = (1, 2);
        fs::create_dir_all(scratch.join("from/wal")).unwrap();
        fs::write(scratch.join("from/wal/0.wal"), &bytes).unwrap();
        copy_folder(&scratch.join("from"), &scratch.join("to")).unwrap();
        let copy = scratch.join("to/wal/0.wal");
        assert!(fs::read(&copy).unwrap() == bytes);
        assert!(fs::metadata(&copy).unwrap().blocks() * 512 < 1 << 20);
        drop(scratch);
        assert!(!copy.exists());
    }
}
