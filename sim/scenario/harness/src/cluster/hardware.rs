//! Summarizes the speed of links and disks without faults, for the record.

use detsim_language::fault::{DiskModel, LinkQuality, SyncTime};
use detsim_record::Hardware;

/// The speed of a link, at its longest latency.
pub fn of_link(link: &LinkQuality) -> Hardware {
    let (_, longest) = link.latency;
    // A link without a limit has the bandwidth 0.
    let bandwidth = (link.bandwidth > 0).then_some(link.bandwidth);
    Hardware { round_trip_ns: longest.as_nanos() as u64 * 2, sync_ns: 0, bandwidth }
}

/// The speed of a disk. A limit on IOPS, which is never 0, adds the time of one request to a sync.
pub fn of_disk(disk: &DiskModel) -> Hardware {
    let per_request = disk.iops.map_or(0, |iops| 1_000_000_000 / iops);
    let sync_ns = disk.sync.as_ref().map_or(0, SyncTime::slow_ns) + per_request;
    Hardware { round_trip_ns: 0, sync_ns, bandwidth: disk.bandwidth }
}
