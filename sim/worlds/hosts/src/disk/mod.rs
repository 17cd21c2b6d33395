//! Implements detcd's `Disk` trait on the kernel's simulated disk. It can also damage etcd's files
//! there: the write-ahead log, the database and the snapshots.

mod damage;
mod rows;
mod wal;

use std::borrow::Cow;
use std::io;
use std::ops::{Deref, Range};
use std::sync::{Arc, Weak};

use bytes::Bytes;
pub use damage::{Change, NO_PAGES_SUM, damaged_file, damaging_change};
use detcd::storage::disk::{Disk, File, Mapped, Path, join};
use detcd::stored::Reader;
pub use detsim_kernel::Time;
use detsim_kernel::disk as kernel;
pub use detsim_kernel::disk::{DiskTimes, Fault, OperationKind, OperationTime, digest};
use detsim_kernel::seed::Stream;
use detsim_language::fault::FileDamage;
pub use rows::{MetaPages, meta_pages};

/// The location of injected damage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The file.
    pub path: String,
    /// The first byte.
    pub offset: u64,
}

/// A handle to a simulated disk; clones share the disk. As a `Disk`, it is valid only for the
/// current process: after a kill or power loss, the next process needs a new handle from `mount`.
#[derive(Clone, Debug)]
pub struct VirtualDisk {
    disk: kernel::Disk,
    cache: PageCache,
}

/// The behaviour of the page cache, as a process sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageCache {
    /// Which files a process can map.
    pub maps: Maps,
    /// The hit rate for reads of stored values, in quarters: 4 means that every read hits the
    /// cache.
    pub hits_of_four: u64,
}

impl Default for PageCache {
    fn default() -> PageCache {
        PageCache { maps: Maps::Imported, hits_of_four: 4 }
    }
}

/// Which files can be mapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Maps {
    /// Only databases that were restored from an imported snapshot. Others are read page by page.
    Imported,
    /// Every file, as on a real operating system.
    All,
}

impl Deref for VirtualDisk {
    type Target = kernel::Disk;

    fn deref(&self) -> &kernel::Disk {
        &self.disk
    }
}

impl VirtualDisk {
    /// An empty disk.
    pub fn new(times: DiskTimes, rng: Stream) -> VirtualDisk {
        VirtualDisk::over(kernel::Disk::new(times, rng), PageCache::default())
    }

    /// A handle to a disk of the kernel.
    pub fn over(disk: kernel::Disk, cache: PageCache) -> VirtualDisk {
        VirtualDisk { disk, cache }
    }

    /// A handle for a new process.
    #[must_use]
    pub fn mount(&self) -> VirtualDisk {
        VirtualDisk::over(self.disk.mount(), self.cache)
    }

    /// An independent copy of the disk, whose random faults follow from `seed`.
    #[must_use]
    pub fn fork(&self, seed: u64) -> VirtualDisk {
        VirtualDisk::over(self.disk.fork(seed), self.cache)
    }

    /// Whether the last write to the database in `dir` was a meta page, which ends a commit.
    pub fn has_finished_its_commit(&self, dir: &Path) -> bool {
        let path = join(dir, damage::DATABASE);
        let Ok(bytes) = self.read_file(&path) else { return false };
        rows::Database::find(&bytes)
            .is_some_and(|newest| self.last_write(&path) == Some(newest.meta_at))
    }

    /// Damages a file in `dir` and makes everything durable, like a damaged copy of the disk.
    /// Invalidates all handles. Does nothing if there is nothing to damage. The reported offset is
    /// 0 if the whole file is zeroed or removed.
    pub fn damage_file(&self, dir: &Path, damage: FileDamage) -> Option<Damage> {
        let (damage, lost) = self.change_file(dir, damage)?;
        self.remove_and_persist(dir, lost.as_slice());
        Some(damage)
    }

    /// Damages a file in `dir` under the process that has it open.
    ///
    /// # Panics
    ///
    /// If the damage would remove the file.
    pub fn damage_open_file(&self, dir: &Path, damage: FileDamage) -> Option<Damage> {
        let (damage, lost) = self.change_file(dir, damage)?;
        assert_eq!(lost, None, "only a stopped member loses files");
        Some(damage)
    }

    /// Changes the bytes of the file to damage. Also returns its name if it must be removed.
    fn change_file(&self, dir: &Path, damage: FileDamage) -> Option<(Damage, Option<String>)> {
        let name = damaged_file(damage, &self.names(dir))?;
        let path = join(dir, &name);
        let bytes = self.read_file(&path).ok()?;
        let mut offset = 0;
        let mut lost = None;
        match damaging_change(damage, &bytes, |bound| self.draw(bound))? {
            Change::Flip { offset: at, mask, erased } => {
                self.overwrite(&path, at, &[bytes[at as usize] ^ mask]);
                for sum in erased {
                    self.overwrite(&path, sum, &NO_PAGES_SUM);
                }
                offset = at;
            }
            Change::Zero => {
                let used = self.extent(&path)?.used;
                self.overwrite(&path, 0, &vec![0; used as usize]);
            }
            Change::Remove => lost = Some(name),
        }
        Some((Damage { path, offset }, lost))
    }
}

impl Disk for VirtualDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(VirtualFile::new(self.disk.open(path)?, self.cache)))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(VirtualFile::new(self.disk.create(path)?, self.cache)))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.disk.list(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }
}

#[derive(Debug)]
struct VirtualFile {
    file: kernel::File,
    cache: PageCache,
    /// Dropped when the file is written or closed. Mappings hold weak references to it, to detect
    /// that they are stale.
    unchanged: Option<Arc<()>>,
}

impl VirtualFile {
    fn new(file: kernel::File, cache: PageCache) -> VirtualFile {
        VirtualFile { file, cache, unchanged: None }
    }
}

impl Reader for VirtualFile {
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let is_whole = self.file.read_unqueued(offset, buffer)? == buffer.len();
        if is_whole { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    fn read_cached(&self, offset: u64, len: usize) -> Option<Cow<'_, [u8]>> {
        let is_cached = self.file.eviction_draw(offset) % 4 < self.cache.hits_of_four;
        is_cached.then(|| self.borrow(offset, len).ok())?
    }
}

impl File for VirtualFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, buffer)
    }

    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.unchanged = None;
        self.file.write_at(offset, data)
    }

    fn sync_data(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.unchanged = None;
        self.file.set_len(len)
    }

    fn allocate(&mut self, len: u64) -> io::Result<()> {
        self.unchanged = None;
        self.file.allocate(0..len, kernel::Allocation::Reserve { extends: true })
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn try_lock(&mut self) -> io::Result<()> {
        self.file.try_lock()
    }

    fn reader(&self) -> Option<Box<dyn Reader>> {
        Some(Box::new(VirtualFile::new(self.file.duplicate().ok()?, self.cache)))
    }

    fn map(&mut self, len: u64) -> Option<Box<dyn Mapped>> {
        if self.cache.maps != Maps::All && !self.file.shares_base() {
            return None;
        }
        let unchanged = Arc::downgrade(self.unchanged.get_or_insert_default());
        Some(Box::new(Mapping { pages: self.file.map(len)?, unchanged }))
    }
}

#[derive(Debug)]
struct Mapping {
    pages: kernel::Pages,
    unchanged: Weak<()>,
}

impl Mapped for Mapping {
    fn share(&self, range: Range<usize>) -> Bytes {
        // These pages are a copy from the time of `map`, whereas a real mapping also shows later
        // writes. Using them after a write could hide a bug that a real mapping would expose.
        assert!(
            self.unchanged.strong_count() > 0,
            "a page is shared before its file is written or closed"
        );
        self.pages.share(range)
    }
}
