//! The `Disk` trait, implemented with the operating system's files.
//!
//! Paths are relative to a root directory. Directories get mode 0700 and files 0600.

use std::fs::{self, DirBuilder, OpenOptions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use super::mapping::{MappedFile, Mapping};
use super::shared::SharedFile;
use detcd::storage::disk::{Disk, File, Mapped, Path};
use detcd::stored::Reader;

/// A directory of the operating system.
#[derive(Clone, Debug)]
pub struct OsDisk {
    root: PathBuf,
    /// The working directory, if the user may not search some directory above it.
    unreachable_cwd: Option<PathBuf>,
}

impl OsDisk {
    /// A disk rooted at this directory, which `create_dir_all` creates on demand.
    pub fn new(root: impl Into<PathBuf>) -> OsDisk {
        OsDisk { root: root.into(), unreachable_cwd: None }
    }

    /// The host's entire file system. Files below the working directory are found even if only a
    /// relative path leads there, as after `sudo -u etcd` within another user's home.
    pub fn host() -> OsDisk {
        let is_unreachable = |dir: &PathBuf| {
            fs::metadata(dir).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
        };
        OsDisk {
            root: "/".into(),
            unreachable_cwd: std::env::current_dir().ok().filter(is_unreachable),
        }
    }

    /// The host path of a path on this disk.
    fn host_path(&self, path: &Path) -> PathBuf {
        let path = if path.is_empty() { self.root.clone() } else { self.root.join(path) };
        match self.unreachable_cwd.as_ref().and_then(|dir| path.strip_prefix(dir).ok()) {
            Some(below) => PathBuf::from(".").join(below),
            None => path,
        }
    }

    fn open_with(&self, path: &Path, options: &mut OpenOptions) -> io::Result<Box<dyn File>> {
        let file = options.read(true).write(true).mode(0o600).open(self.host_path(path))?;
        Ok(Box::new(OsFile::new(file)))
    }
}

impl Disk for OsDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.open_with(path, &mut OpenOptions::new())
    }

    fn open_read_only(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let mut file = OsFile::new(fs::File::open(self.host_path(path))?);
        // Unlike opening it for writing, opening a directory for reading succeeds.
        if file.file.metadata()?.is_dir() {
            return Err(Errno::ISDIR.into());
        }
        file.is_read_only = true;
        Ok(Box::new(file))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.open_with(path, OpenOptions::new().create_new(true))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(self.host_path(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(self.host_path(from), self.host_path(to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(self.host_path(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        match fs::remove_dir_all(self.host_path(path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(self.host_path(path))?;
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let mut names = names.collect::<io::Result<Vec<String>>>()?;
        names.sort();
        Ok(names)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        fs::File::open(self.host_path(path))?.sync_all()
    }
}

#[derive(Debug)]
struct OsFile {
    file: fs::File,
    is_read_only: bool,
    is_locked: bool,
    /// The mappings of this file, which must not see its later changes.
    mappings: Vec<Weak<Mapping>>,
    shared: OnceLock<Option<SharedFile>>,
}

impl OsFile {
    fn new(file: fs::File) -> OsFile {
        OsFile {
            file,
            is_read_only: false,
            is_locked: false,
            mappings: Vec::new(),
            shared: OnceLock::new(),
        }
    }

    /// `None` if no descriptor is left for a duplicate.
    fn shared(&self) -> Option<&SharedFile> {
        self.shared.get_or_init(|| self.file.try_clone().ok().map(SharedFile::new)).as_ref()
    }

    /// The mappings that are still in use.
    fn mapped(&self) -> impl Iterator<Item = Arc<Mapping>> {
        self.mappings.iter().filter_map(Weak::upgrade)
    }
}

impl Drop for OsFile {
    /// Detaches the mappings, because later writes to the file can no longer be tracked.
    ///
    /// Also unlocks explicitly. All duplicates of the descriptor share the lock, and a forked child
    /// holds one until it calls `exec`, so closing ours may not release it.
    fn drop(&mut self) {
        for mapping in self.mapped() {
            mapping.detach();
        }
        if self.is_locked {
            // If this fails, closing the last duplicate releases the lock.
            let _ = self.file.unlock();
        }
    }
}

impl File for OsFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match self.file.read_at(&mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        for mapping in self.mapped() {
            mapping.preserve(offset, data.len())?;
        }
        self.file.write_all_at(data, offset)
    }

    fn sync_data(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        // Truncation discards the mapped pages beyond the new end, even their private copies.
        if len <= self.len()? {
            for mapping in self.mapped() {
                mapping.detach();
            }
        }
        self.file.set_len(len)
    }

    fn allocate(&mut self, len: u64) -> io::Result<()> {
        match fallocate(&self.file, FallocateFlags::empty(), 0, len) {
            // Like `fallocate`, the fallback never shortens the file.
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => self.file.set_len(len.max(self.len()?)),
            result => Ok(result?),
        }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn try_lock(&mut self) -> io::Result<()> {
        let locked =
            if self.is_read_only { self.file.try_lock_shared() } else { self.file.try_lock() };
        locked.map_err(|error| match error {
            TryLockError::WouldBlock => ErrorKind::WouldBlock.into(),
            TryLockError::Error(error) => error,
        })?;
        self.is_locked = true;
        Ok(())
    }

    fn view(&self, offset: u64, len: usize) -> Option<&[u8]> {
        self.shared()?.view(offset, len)
    }

    fn reader(&self) -> Option<Box<dyn Reader>> {
        Some(Box::new(self.shared()?.clone()))
    }

    fn map(&mut self, len: u64) -> Option<Box<dyn Mapped>> {
        let mapping = Mapping::of(&self.file, len)?;
        self.mappings.retain(|mapping| mapping.strong_count() > 0);
        self.mappings.push(Arc::downgrade(&mapping));
        Some(Box::new(MappedFile::new(mapping)))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use super::*;

    fn disk(test: &str) -> OsDisk {
        let root = std::env::temp_dir().join(format!("detcd-disk-{test}-{}", std::process::id()));
        let disk = OsDisk::new(root);
        disk.remove_dir_all("").unwrap();
        disk.create_dir_all("").unwrap();
        disk
    }

    #[test]
    fn files_and_directories_follow_the_disk_contract() {
        let disk = disk("names");
        disk.create_dir_all("a/b").unwrap();
        let mut file = disk.create("a/b/f").unwrap();
        assert_eq!(disk.create("a/b/f").unwrap_err().kind(), ErrorKind::AlreadyExists);
        file.write_at(3, b"xyz").unwrap();
        file.set_len(10_000).unwrap();
        let mut bytes = [1; 8];
        assert_eq!(file.read_at(2, &mut bytes).unwrap(), 8);
        assert_eq!(bytes, *b"\0xyz\0\0\0\0");
        file.set_len(5).unwrap();
        assert_eq!(file.read_at(2, &mut bytes).unwrap(), 3);
        file.sync_data().unwrap();
        disk.rename("a/b", "c").unwrap();
        disk.sync_dir("").unwrap();
        assert_eq!(disk.list("").unwrap(), ["a", "c"]);
        assert_eq!(disk.list("c/f").unwrap_err().kind(), ErrorKind::NotADirectory);
        assert!(disk.exists("c/f").unwrap() && !disk.exists("c/g").unwrap());
        disk.remove("c/f").unwrap();
        file.write_at(0, b"still open").unwrap();
        disk.remove_dir_all("c").unwrap();
        disk.remove_dir_all("c").unwrap();
        assert_eq!(disk.list("c").unwrap_err().kind(), ErrorKind::NotFound);
        disk.remove_dir_all("").unwrap();
    }

    #[test]
    fn only_an_allocation_takes_space() {
        let disk = disk("space");
        let mut file = disk.create("f").unwrap();
        let taken_bytes = || fs::metadata(disk.host_path("f")).unwrap().blocks() * 512;
        file.set_len(1 << 20).unwrap();
        assert_eq!(taken_bytes(), 0);
        file.allocate(2 << 20).unwrap();
        assert!(taken_bytes() >= 2 << 20 && file.len().unwrap() == 2 << 20);
        disk.remove_dir_all("").unwrap();
    }

    #[test]
    fn only_readers_share_a_lock_and_files_are_private() {
        let disk = disk("locks");
        disk.create_dir_all("d").unwrap();
        let file = fs::File::create(disk.host_path("d/g")).unwrap();
        let _copy = file.try_clone().unwrap();
        let mut copied = OsFile::new(file);
        copied.try_lock().unwrap();
        drop(copied);
        disk.open("d/g").unwrap().try_lock().unwrap();
        let mut first = disk.create("d/f").unwrap();
        let mut second = disk.open("d/f").unwrap();
        first.try_lock().unwrap();
        first.try_lock().unwrap();
        assert_eq!(second.try_lock().unwrap_err().kind(), ErrorKind::WouldBlock);
        let read =
            || disk.open_read_only("d/f").and_then(|mut file| file.try_lock().map(|()| file));
        assert_eq!(read().unwrap_err().kind(), ErrorKind::WouldBlock);
        drop(first);
        let readers = [read().unwrap(), read().unwrap()];
        assert_eq!(second.try_lock().unwrap_err().kind(), ErrorKind::WouldBlock);
        drop(readers);
        second.try_lock().unwrap();
        let mode = |path| fs::metadata(disk.host_path(path)).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode("d"), mode("d/f")), (0o700, 0o600));
        disk.remove_dir_all("").unwrap();
    }
}
