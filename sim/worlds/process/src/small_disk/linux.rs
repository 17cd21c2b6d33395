//! A per-member tmpfs that can be filled.
//!
//! The mount is detached: a file descriptor holds it and its path goes through that descriptor, so
//! it disappears however this process ends, and needs no unmounting. Only root can create one. When
//! full, it rejects writes that need more space but allows those into written or preallocated
//! blocks, like most disks.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;

use rustix::fs::fstatvfs;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, FsPickFlags, MountAttrFlags, fsconfig_create, fsconfig_reconfigure,
    fsconfig_set_string, fsmount, fsopen, fspick,
};

/// The capacity: enough for several log segments and a database. Only used space costs memory.
const CAPACITY_BYTES: u64 = 2 << 30;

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

    /// Removes all free space. There must be no concurrent writes.
    pub(crate) fn fill(&self) -> io::Result<()> {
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

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{ErrorKind, Write};
    use std::os::unix::fs::FileExt;

    use rustix::fs::{FallocateFlags, fallocate};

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
    fn a_full_disk_takes_writes_into_preallocated_space() {
        let Some(disk) = disk() else { return };
        let file = File::create(disk.path().join("0-0.wal")).unwrap();
        fallocate(&file, FallocateFlags::empty(), 0, 1 << 20).unwrap();
        disk.fill().unwrap();
        file.write_all_at(&[1; 5000], 500_000).unwrap();
        assert_eq!(file.write_all_at(&[1], 1 << 20).unwrap_err().kind(), ErrorKind::StorageFull);
    }

    #[test]
    fn an_empty_disk_can_be_full() {
        let Some(disk) = disk() else { return };
        disk.fill().unwrap();
        let error = std::fs::write(disk.path().join("a"), [1; 5000]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
    }
}
