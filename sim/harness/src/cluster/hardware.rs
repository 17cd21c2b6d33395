//! Summarizes the speed of links and disks without faults, for the record.

use detsim_language::fault::{DiskModel, LinkQuality, SyncTime};
use detsim_record::Hardware;

/// The speed of a link.
pub fn of_link(link: &LinkQuality) -> Hardware {
    let bandwidth = Some(link.bandwidth).filter(|it| *it > 0);
    Hardware { round_trip_ns: link.latency.1.as_nanos() as u64 * 2, sync_ns: 0, bandwidth }
}

/// The speed of a disk.
pub fn of_disk(disk: &DiskModel) -> Hardware {
    let per_request = disk.iops.map_or(0, |iops| 1_000_000_000 / iops);
    let sync_ns = disk.sync.as_ref().map_or(0, SyncTime::slow_ns) + per_request;
    Hardware { round_trip_ns: 0, sync_ns, bandwidth: disk.bandwidth }
}
