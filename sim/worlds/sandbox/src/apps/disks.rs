//! Finds etcd's databases and data directories on the disks of applications, and copies files
//! between disks. Searching takes no simulated disk operations, so it does not change a run.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;

use detsim_hosts::backup::{identify, put_file};
use detsim_hosts::disk::{PageCache, VirtualDisk};
use detsim_hosts::wal::WalReader;
use detsim_hosts::{path, resolve};
use detsim_kernel::disk::{Disk, digest};
use detsim_world::Launch;
use detsim_world::sidecars::{DataDirectory, Database};

/// bbolt's magic number, which follows the header of the first page.
const MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
/// The size of the header of a page.
const HEADER_BYTES: usize = 16;
/// The size of bbolt's two meta pages.
const META_BYTES: usize = 2 * 4096;

/// The bbolt files that were read already, by their length and a hash of their meta pages.
#[derive(Debug, Default)]
pub struct Databases(BTreeSet<(u64, u64)>);

impl Databases {
    /// Returns the databases on a disk that were not seen before, with their paths. The directory
    /// `in_use` is skipped. They are sorted by descending raft index, so a snapshot precedes a
    /// database that was restored from it.
    pub fn find_new(&mut self, disk: &Disk, in_use: Option<&str>) -> Vec<(String, Database)> {
        let mut found = Vec::new();
        let mut paths = disk.names("");
        while let Some(path) = paths.pop() {
            let mut meta = [0; META_BYTES];
            // For a directory, `meta` stays zero, so the `else` branch lists it.
            disk.peek(&path, 0, &mut meta);
            if meta[HEADER_BYTES..].starts_with(&MAGIC)
                && let Some(length) = disk.extent(&path).map(|extent| extent.len)
            {
                let is_new = self.0.insert((length, digest(&meta)));
                if is_new && let Some(database) = database(disk, &path) {
                    found.push((path, database));
                }
            } else if in_use != Some(&path) {
                paths.extend(disk.names(&path).iter().map(|name| format!("{path}/{name}")));
            }
        }
        found.sort_by_key(|(_, database)| Reverse(database.index));
        found
    }
}

/// Identifies the database in a file; `None` if the file is missing or is not one of etcd's.
fn database(disk: &Disk, path: &str) -> Option<Database> {
    identify(&disk.read_file(path).ok()?.into())
}

/// The data directory that a server with this launch would find.
pub fn data_directory(disk: &Disk, launch: &Launch) -> Option<DataDirectory> {
    let data_dir = launch.flag("data-dir").unwrap_or("data");
    let inside = |name: &str| resolve(disk, &format!("{data_dir}/member/{name}"));
    let dir = match launch.flag("wal-dir") {
        None | Some("") => inside("wal"),
        Some(dir) => resolve(disk, dir),
    };
    // A directory without a WAL does not count as a data directory.
    if !disk.names(&dir).iter().any(|name| name.ends_with(".wal")) {
        return None;
    }
    let mut wal = WalReader::default();
    let last = wal.read(disk, &dir).pop().map(|last| (last.entry.term(), last.entry.index()));
    // The entries of term 1 add the founding members, and no leader has that term. Only `snapshot
    // restore` writes a WAL that ends with such an entry and has a snapshot at its index.
    let restored =
        if last == Some((1, wal.snapshot)) { database(disk, &inside("snap/db")) } else { None };
    let inode = disk.metadata(&dir).ok()?.inode;
    Some(DataDirectory { inode, cluster: wal.cluster, restored })
}

/// Creates or replaces a file. The disk has a journal, so its sync makes the names durable too.
pub fn put(disk: &Disk, path: &str, content: &[u8]) -> io::Result<()> {
    put_file(&VirtualDisk::over(disk.clone(), PageCache::default()), path, content)
}

/// Copies a file or a directory to the same path of another disk, as `cp -a` does. The path must
/// exist.
pub fn copy(from: &Disk, to: &Disk, at: &str) -> io::Result<()> {
    if let Ok(content) = from.read_file(at) {
        put(to, at, &content)?;
    } else {
        // An existing path that cannot be read is a directory.
        to.create_dir_all(at)?;
        for name in from.names(at) {
            copy(from, to, &path(&format!("{at}/{name}")))?;
        }
        to.sync_dir(at)?;
    }
    let attributes = from.with_attributes(from.metadata(at)?.inode, |stored| stored.clone());
    to.with_attributes(to.metadata(at)?.inode, |stored| *stored = attributes);
    Ok(())
}
