//! Limits a process's writes with Linux's own `blk-throttle`, through a cgroup. This needs root.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

const ROOT: &str = "/sys/fs/cgroup";
const NO_BLOCK_DEVICE: &str =
    "the temporary directory is not on a block device: set TMPDIR to a directory on a disk";

/// A cgroup, which is removed on drop. Its processes must have ended by then.
#[derive(Debug)]
pub struct Throttle {
    group: PathBuf,
    /// The whole disk, as `MAJOR:MINOR`.
    device: String,
    /// The group is in the `blkio` hierarchy of cgroups version 1.
    is_legacy: bool,
}

impl Throttle {
    /// Creates a cgroup without limits for the block device that holds this directory.
    pub fn new(directory: &Path) -> io::Result<Throttle> {
        static MADE: AtomicU32 = AtomicU32::new(0);
        let number = fs::metadata(directory)?.dev();
        let block = PathBuf::from(format!(
            "/sys/dev/block/{}:{}",
            rustix::fs::major(number),
            rustix::fs::minor(number)
        ));
        // Limits apply to whole disks, and a partition's disk is its parent directory.
        let file = if block.join("partition").exists() { "../dev" } else { "dev" };
        let device =
            fs::read_to_string(block.join(file)).map_err(|_| io::Error::other(NO_BLOCK_DEVICE))?;
        let legacy = Path::new(ROOT).join("blkio");
        let is_legacy = legacy.exists();
        let name =
            format!("detsim-{}-{}", std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
        let group = if is_legacy { legacy.join(name) } else { Path::new(ROOT).join(name) };
        fs::create_dir(&group)?;
        let throttle = Throttle { group, device: device.trim().to_owned(), is_legacy };
        // This fails if the group lacks the I/O controller.
        throttle.limit(None, None)?;
        Ok(throttle)
    }

    /// Sets the bytes and the requests that may be written in a second.
    pub fn limit(&self, bandwidth: Option<u64>, iops: Option<u64>) -> io::Result<()> {
        let none = if self.is_legacy { "0" } else { "max" };
        let [bandwidth, iops] =
            [bandwidth, iops].map(|limit| limit.map_or(none.to_owned(), |rate| rate.to_string()));
        let set = |file: &str, limits: &str| {
            fs::write(self.group.join(file), format!("{} {limits}", self.device))
        };
        if self.is_legacy {
            set("blkio.throttle.write_bps_device", &bandwidth)?;
            set("blkio.throttle.write_iops_device", &iops)
        } else {
            set("io.max", &format!("wbps={bandwidth} wiops={iops}"))
        }
    }

    /// Moves a process into the group.
    pub fn admit(&self, process: u32) -> io::Result<()> {
        fs::write(self.group.join("cgroup.procs"), process.to_string())
    }

    /// How many write requests its processes have made; 0 if this kernel keeps no statistics. The
    /// number only shows in reports whether a fault had an effect.
    pub fn requests(&self) -> u64 {
        let (file, before) = if self.is_legacy {
            ("blkio.throttle.io_serviced", "Write ")
        } else {
            ("io.stat", "wios=")
        };
        let statistics = fs::read_to_string(self.group.join(file)).unwrap_or_default();
        let counts = statistics.split(before).skip(1);
        counts.filter_map(|rest| rest.split_whitespace().next()?.parse::<u64>().ok()).sum()
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        // A group that cannot be removed stays behind empty, and limits nothing.
        let _ = fs::remove_dir(&self.group);
    }
}
