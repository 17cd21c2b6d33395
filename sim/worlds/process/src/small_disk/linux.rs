//! A per-member tmpfs that can be filled.
//!
//! The mount is detached: a file descriptor holds it and its path goes through that descriptor, so
//! it disappears however this process ends, and needs no unmounting. Only root can create one. When
//! full, it rejects writes that need more space but allows overwrites, like most disks.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, SeekFrom, fallocate, fstatvfs, seek};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, FsPickFlags, MountAttrFlags, fsconfig_create, fsconfig_reconfigure,
    fsconfig_set_string, fsmount, fsopen, fspick,
};

/// The capacity: enough for several log segments and a database. Only used space costs memory.
const CAPACITY_BYTES: u64 = 2 << 30;
/// The extensions of preallocated files: WAL segments, and the temporary file that becomes the next
/// segment.
const RESERVED: [&str; 2] = ["wal", "tmp"];

/// A member's own file system.
#[derive(Debug)]
pub struct SmallDisk {
    mounted: OwnedFd,
}

impl SmallDisk {
    /// Creates an empty file system.
    pub(crate) fn new() -> io::Result<SmallDisk> {
        let context = fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
        fsconfig_set_string(&context, "size", CAPACITY_BYTES.to_string())?;
        fsconfig_create(&context)?;
        let attributes = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NODEV;
        let mounted = fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?;
        Ok(SmallDisk { mounted })
    }

    /// A path to the file system that other processes can use while this process lives.
    pub fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), self.mounted.as_raw_fd()))
    }

    /// Removes all free space, including preallocated but unwritten space. There must be no
    /// concurrent writes.
    pub(crate) fn fill(&self) -> io::Result<()> {
        release_reserved(&self.path())?;
        let stats = fstatvfs(&self.mounted)?;
        // A size of zero would mean unlimited.
        let used = (stats.f_blocks - stats.f_bfree).max(1);
        self.resize(used * stats.f_frsize)
    }

    /// Restores the full capacity.
    pub(crate) fn restore_capacity(&self) -> io::Result<()> {
        self.resize(CAPACITY_BYTES)
    }

    fn resize(&self, bytes: u64) -> io::Result<()> {
        let flags = FsPickFlags::FSPICK_EMPTY_PATH | FsPickFlags::FSPICK_CLOEXEC;
        let context = fspick(&self.mounted, "", flags)?;
        fsconfig_set_string(&context, "size", bytes.to_string())?;
        Ok(fsconfig_reconfigure(&context)?)
    }
}

/// Frees the unwritten space of segments, as on a file system without preallocation.
fn release_reserved(directory: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            release_reserved(&path)?;
        } else if path
            .extension()
            .is_some_and(|end| RESERVED.iter().any(|reserved| end == *reserved))
        {
            punch_unwritten(&OpenOptions::new().read(true).write(true).open(&path)?)?;
        }
    }
    Ok(())
}

/// Frees the preallocated ranges of a file that were never written, which tmpfs reports as holes.
fn punch_unwritten(file: &File) -> io::Result<()> {
    let length = file.metadata()?.len();
    let mut at = 0;
    while at < length {
        let hole = seek(file, SeekFrom::Hole(at))?;
        if hole >= length {
            break;
        }
        at = match seek(file, SeekFrom::Data(hole)) {
            // No data follows the hole.
            Err(Errno::NXIO) => length,
            data => data?,
        };
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        fallocate(file, flags, hole, at - hole)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Write};
    use std::os::unix::fs::FileExt;

    use super::*;

    /// `None` without permission to mount, in which case the test is skipped.
    fn disk() -> Option<SmallDisk> {
        SmallDisk::new().ok()
    }

    #[test]
    fn a_full_disk_rejects_growth_until_space_is_freed_and_keeps_its_data() {
        let Some(disk) = disk() else { return };
        let mut file = File::create(disk.path().join("a")).unwrap();
        file.write_all(&[1; 4096]).unwrap();
        disk.fill().unwrap();
        assert_eq!(file.write_all(b"more").unwrap_err().kind(), ErrorKind::StorageFull);
        file.write_all_at(&[2; 10], 0).unwrap();
        disk.restore_capacity().unwrap();
        file.write_all(b"more").unwrap();
        let bytes = std::fs::read(disk.path().join("a")).unwrap();
        assert_eq!(bytes, [&[2; 10][..], &[1; 4086], b"more"].concat());
    }

    #[test]
    fn filling_frees_preallocated_space_and_keeps_written_data() {
        let Some(disk) = disk() else { return };
        std::fs::create_dir(disk.path().join("wal")).unwrap();
        let file = File::create(disk.path().join("wal/0-0.wal")).unwrap();
        fallocate(&file, FallocateFlags::empty(), 0, 1 << 20).unwrap();
        file.write_all_at(&[1; 5000], 0).unwrap();
        file.write_all_at(&[2; 10], 500_000).unwrap();
        disk.fill().unwrap();
        file.write_all_at(&[1; 3000], 5000).unwrap();
        let error = file.write_all_at(&[1; 300], 8100).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
        let bytes = std::fs::read(disk.path().join("wal/0-0.wal")).unwrap();
        assert_eq!(bytes.len(), 1 << 20);
        assert!(bytes[..8000].iter().all(|byte| *byte == 1));
        assert_eq!(bytes[500_000..500_011], [2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 0]);
    }

    #[test]
    fn an_empty_disk_can_be_full() {
        let Some(disk) = disk() else { return };
        disk.fill().unwrap();
        let error = std::fs::write(disk.path().join("a"), [1; 5000]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
    }
}
