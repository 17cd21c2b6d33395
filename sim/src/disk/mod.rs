//! The kernel's disk as etcd uses it: behind detcd's `Disk` trait, and with damage that is aimed at
//! etcd's files.

mod harm;
mod rows;
mod wal;

use std::io;
use std::ops::{Deref, Range};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use detcd::storage::disk::{Disk, File, Mapped, Path};
pub use detsim_kernel::Time;
use detsim_kernel::disk as kernel;
pub use detsim_kernel::disk::{DiskTimes, Fault, OperationKind, OperationTime, digest};
pub use harm::{Change, damaged_file, damaging_change};
pub use rows::{MetaPages, meta_pages};

use crate::fault::FileDamage;

use crate::seed::Stream;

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
pub struct VirtualDisk(pub kernel::Disk, pub Maps);

/// Which files can be mapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Maps {
    /// Only databases that were restored from an imported snapshot. Others are read page by page.
    Imported,
    /// All, as by the operating system.
    All,
}

impl Deref for VirtualDisk {
    type Target = kernel::Disk;

    fn deref(&self) -> &kernel::Disk {
        &self.0
    }
}

impl VirtualDisk {
    /// An empty disk.
    pub fn new(times: DiskTimes, rng: Stream) -> VirtualDisk {
        VirtualDisk(kernel::Disk::new(times, rng), Maps::Imported)
    }

    /// A handle for a new process.
    #[must_use]
    pub fn mount(&self) -> VirtualDisk {
        VirtualDisk(self.0.mount(), self.1)
    }

    /// An independent copy of the disk, whose faults are drawn from `seed`.
    #[must_use]
    pub fn fork(&self, seed: u64) -> VirtualDisk {
        VirtualDisk(self.0.fork(seed), self.1)
    }

    /// Damages a file in `dir` and makes everything durable, like a damaged copy of the disk.
    /// Invalidates all handles. Does nothing if there is nothing to damage.
    pub fn harm(&self, dir: &Path, harm: FileDamage) -> Option<Damage> {
        let name = damaged_file(harm, &self.names(dir))?;
        let path = join(dir, &name);
        let bytes = self.read_file(&path).ok()?;
        let (mut offset, mut lost) = (0, Vec::new());
        match damaging_change(harm, &bytes, |below| self.draw(below))? {
            Change::Flip { offset: at, mask } => {
                self.overwrite(&path, at, &[bytes[at as usize] ^ mask]);
                offset = at;
            }
            Change::Cut { len } => {
                self.truncate(&path, len);
                offset = len;
            }
            Change::Zero => self.overwrite(&path, 0, &vec![0; self.extent(&path)?.1 as usize]),
            Change::Remove => lost.push(name),
        }
        self.copy_without(dir, &lost);
        Some(Damage { path, offset })
    }
}

fn join(dir: &Path, name: &str) -> String {
    if dir.is_empty() { name.to_owned() } else { format!("{dir}/{name}") }
}

impl Disk for VirtualDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(VirtualFile(self.0.open(path)?, self.1, None)))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(VirtualFile(self.0.create(path)?, self.1, None)))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.0.list(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.sync_dir(path)
    }
}

/// A file. Its last field lives for as long as its mapping may share pages.
#[derive(Debug)]
struct VirtualFile(kernel::File, Maps, Option<Arc<()>>);

impl File for VirtualFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(offset, buffer)
    }

    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.2 = None;
        self.0.write_at(offset, data)
    }

    fn sync_data(&mut self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.2 = None;
        self.0.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn try_lock(&mut self) -> io::Result<()> {
        self.0.try_lock()
    }

    fn map(&mut self, len: u64) -> Option<Box<dyn Mapped>> {
        (self.1 == Maps::All || self.0.shares_base()).then_some(())?;
        let unchanged = Arc::downgrade(self.2.get_or_insert_default());
        Some(Box::new(Mapping { pages: self.0.map(len)?, unchanged }))
    }
}

#[derive(Debug)]
struct Mapping {
    pages: kernel::Pages,
    unchanged: Weak<()>,
}

impl Mapped for Mapping {
    fn share(&self, range: Range<usize>) -> Bytes {
        // A real mapping would show the later write, and this copy would hide that.
        assert!(
            self.unchanged.strong_count() > 0,
            "a page is shared before its file is written or closed"
        );
        self.pages.share(range)
    }
}
