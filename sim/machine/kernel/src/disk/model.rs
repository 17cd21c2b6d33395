//! Describes a disk without faults: how long its syncs take, and what limits it.
//!
//! Such a disk is like a cloud volume below Linux's page cache. Reads and writes reach only the
//! cache. A sync takes a latency, plus the time to transfer the pages that were written. The
//! latencies of different files overlap, but their pages share the device and take turns.

use super::timing::OperationTime;
use crate::seed::{Draw, Stream};

/// The size of a page of the cache.
const PAGE_BYTES: u64 = 4_096;
/// Adjacent pages are written in requests of up to this size, as on Amazon's EBS.
const REQUEST_BYTES_MAX: u64 = 256 << 10;
/// The latency of a sync is measured with small writes, so it includes the time for these bytes: a
/// page of data and one of metadata.
const SMALL_SYNC_BYTES: u64 = 2 * PAGE_BYTES;
/// The length of a slice of `blk-throttle`. A volume that was idle may also use the IOPS of this
/// much time at once.
const SLICE_NS: u64 = 100_000_000;

/// A share of 100 %, in the unit of `SyncTime::Percentiles`.
pub const WHOLE: u32 = 1_000_000;

/// How long a sync takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyncTime {
    /// Uniform, with an optional tail.
    Between(OperationTime),
    /// A measured distribution, linear between its points. Each is a share in millionths, and the
    /// nanoseconds within which that share of syncs ends. Both ascend, and there is at least one.
    Percentiles(Vec<(u32, u64)>),
}

impl SyncTime {
    /// Draws the nanoseconds of one sync.
    pub fn draw(&self, rng: &mut Stream) -> u64 {
        match self {
            SyncTime::Between(time) => time.draw(0, rng),
            SyncTime::Percentiles(points) => interpolate(points, rng.below(WHOLE.into()) as u32),
        }
    }

    /// The median in nanoseconds, without a tail.
    pub fn median_ns(&self) -> u64 {
        match self {
            SyncTime::Between(time) => time.min_ns.midpoint(time.max_ns),
            SyncTime::Percentiles(points) => interpolate(points, WHOLE / 2),
        }
    }

    /// The nanoseconds within which all but the slowest hundredth of syncs end, roughly.
    pub fn slow_ns(&self) -> u64 {
        match self {
            // The tail reaches more than a hundredth of the syncs. Two doublings are an estimate.
            SyncTime::Between(time) if time.tail_per_10k > 100 => 4 * time.max_ns,
            SyncTime::Between(time) => time.max_ns,
            SyncTime::Percentiles(points) => {
                let slow = points.iter().find(|(share, _)| *share >= WHOLE / 100 * 99);
                let (_, time) = slow.or(points.last()).expect("a distribution has a point");
                *time
            }
        }
    }
}

/// The duration at `share` of a distribution, which is given as in `SyncTime::Percentiles`.
fn interpolate(points: &[(u32, u64)], share: u32) -> u64 {
    let after = points.partition_point(|(at, _)| *at <= share);
    match (after.checked_sub(1).map(|at| points[at]), points.get(after)) {
        (Some((from, low)), Some(&(to, high))) => {
            let part = u128::from(high - low) * u128::from(share - from);
            low + (part / u128::from(to - from)) as u64
        }
        (Some((_, only)), None) | (None, Some(&(_, only))) => only,
        (None, None) => unreachable!("a distribution has a point"),
    }
}

/// How a disk enforces its limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Throttling {
    /// As a cloud volume does. Bytes always take their time. For IOPS it has a token bucket, so
    /// beyond that limit each request waits a little.
    #[default]
    Smooth,
    /// As Linux's `blk-throttle` does for a cgroup: once the allowance of a slice of 100 ms is used
    /// up, all requests wait for the next slice.
    BlkThrottle,
}

impl Throttling {
    /// The names of the modes in scenarios and on the command line.
    pub const WORDS: [(&str, Throttling); 2] =
        [("smooth", Throttling::Smooth), ("blk-throttle", Throttling::BlkThrottle)];
}

/// The speed of a disk, and how much it was used.
#[derive(Clone, Copy, Debug)]
pub struct DiskUsage {
    /// The median time of a sync that no limit holds up.
    pub sync_ns: u64,
    /// The least time that the IOPS limit requires for the requests so far.
    pub iops_ns: u64,
    /// The least time that the bandwidth limit requires for the bytes so far.
    pub bandwidth_ns: u64,
    /// The bytes written so far. They are counted only if the disk has a limit.
    pub bytes: u64,
    /// The number of syncs that have written those bytes.
    pub syncs: u64,
}

/// The speed of a disk without faults. A field that is `None` behaves as on a good solid-state
/// disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskModel {
    /// How long a sync takes if no limit holds it up.
    pub sync: Option<SyncTime>,
    /// The most bytes that the disk writes in a second; more than 0.
    pub bandwidth: Option<u64>,
    /// The most write requests that the disk serves in a second; more than 0.
    pub iops: Option<u64>,
    /// How the disk enforces `bandwidth` and `iops`.
    pub throttle: Option<Throttling>,
    /// How many requests the sync of one small write takes; more than 0.
    pub requests_per_sync: Option<u64>,
}

impl DiskModel {
    /// This model, with each field that is `None` taken from `earlier`.
    #[must_use]
    pub fn over(&self, earlier: &DiskModel) -> DiskModel {
        DiskModel {
            sync: self.sync.clone().or_else(|| earlier.sync.clone()),
            bandwidth: self.bandwidth.or(earlier.bandwidth),
            iops: self.iops.or(earlier.iops),
            throttle: self.throttle.or(earlier.throttle),
            requests_per_sync: self.requests_per_sync.or(earlier.requests_per_sync),
        }
    }

    /// `requests_per_sync`, or its default. A volume gets the data and a block of the file system's
    /// journal. `blk-throttle` also counts the flush.
    pub fn sync_requests(&self) -> u64 {
        self.requests_per_sync.unwrap_or(match self.throttle.unwrap_or_default() {
            Throttling::Smooth => 2,
            Throttling::BlkThrottle => 3,
        })
    }
}

/// The write requests and bytes that one sync sends to the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Writeback {
    /// The number of requests for the file's pages, without those for metadata.
    requests: u64,
    bytes: u64,
}

impl Writeback {
    /// A sync without pages of a file still sends a block of metadata.
    pub const LEAST: Writeback = Writeback { requests: 0, bytes: PAGE_BYTES };

    /// The writeback of these writes, each given as an offset and a length. If a write begins a new
    /// page, the file system also has to record that this page is in use. An append within the last
    /// page needs no such metadata.
    pub fn of(writes: impl Iterator<Item = (u64, u64)>) -> Writeback {
        let mut begins_page = false;
        // Each element is the first page of a write, and the page after its last.
        let mut pages = Vec::new();
        for (at, len) in writes {
            begins_page |= at.next_multiple_of(PAGE_BYTES) < at + len;
            pages.push((at / PAGE_BYTES, (at + len).div_ceil(PAGE_BYTES)));
        }
        pages.sort_unstable();
        // Merge the ranges that touch or overlap.
        pages.dedup_by(|(first, end), (_, run_end)| {
            let is_adjacent = first <= run_end;
            if is_adjacent {
                *run_end = u64::max(*run_end, *end);
            }
            is_adjacent
        });
        let runs = || pages.iter().map(|(first, end)| (end - first) * PAGE_BYTES);
        let requests: u64 = runs().map(|bytes| bytes.div_ceil(REQUEST_BYTES_MAX)).sum();
        let metadata = if begins_page || pages.is_empty() { Writeback::LEAST.bytes } else { 0 };
        Writeback { requests, bytes: runs().sum::<u64>() + metadata }
    }
}

/// The nanoseconds that an amount takes at a rate; 0 if the rate is not limited.
pub(super) fn time_for(amount: u64, per_second: Option<u64>) -> u64 {
    per_second.map_or(0, |rate| (u128::from(amount) * 1_000_000_000 / u128::from(rate)) as u64)
}

/// How much of the limits on IOPS and bandwidth a disk's syncs have used up. They all share them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Allowance {
    /// The time at which the rate limit has covered all requests so far.
    paid_at: u64,
    /// The time at which the device has transferred all bytes so far.
    written_at: u64,
    /// This counter and the following ones are described in `DiskUsage`.
    pub iops_ns: u64,
    pub bandwidth_ns: u64,
    pub bytes: u64,
    pub syncs: u64,
}

impl Allowance {
    /// Charges a writeback that is ready at `now`, and returns when it has passed the `limits`.
    pub fn admit(&mut self, now: u64, sent: Writeback, limits: &DiskModel) -> u64 {
        // `sync_requests` describes a sync of one small write, so it includes one request for the
        // file's pages. `sent.requests` takes the place of that one.
        let iops_ns = time_for(sent.requests + limits.sync_requests() - 1, limits.iops);
        let bandwidth_ns = time_for(sent.bytes, limits.bandwidth);
        self.iops_ns += iops_ns;
        self.bandwidth_ns += bandwidth_ns;
        self.bytes += sent.bytes;
        self.syncs += 1;
        match limits.throttle.unwrap_or_default() {
            Throttling::Smooth => {
                // An idle volume saves up the IOPS of at most one slice, but no bandwidth.
                self.paid_at = self.paid_at.max(now.saturating_sub(SLICE_NS)) + iops_ns;
                self.written_at = self.written_at.max(now) + bandwidth_ns;
                // The latency of the sync, which the caller adds, covers a small transfer already.
                let included_ns = time_for(SMALL_SYNC_BYTES, limits.bandwidth);
                now.max(self.paid_at).max(self.written_at.saturating_sub(included_ns))
            }
            Throttling::BlkThrottle => {
                // The allowance of earlier slices has expired. Both limits apply at once, so the
                // tighter one decides how much of a slice the writeback uses.
                self.paid_at = self.paid_at.max(now - now % SLICE_NS) + iops_ns.max(bandwidth_ns);
                // The writeback passes at the start of the slice in which its allowance is paid.
                // Subtracting 1 keeps a writeback that exactly fills a slice within that slice.
                now.max(self.paid_at.saturating_sub(1) / SLICE_NS * SLICE_NS)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seed::Streams;

    #[test]
    fn adjacent_pages_make_one_request() {
        let of = |writes: &[(u64, u64)]| Writeback::of(writes.iter().copied());
        assert_eq!(of(&[]), Writeback::LEAST);
        assert_eq!(
            of(&[(4_090, 10), (0, 1), (8_192, 1)]),
            Writeback { requests: 1, bytes: 16_384 }
        );
        assert_eq!(of(&[(0, 1), (8_192, 1)]), Writeback { requests: 2, bytes: 12_288 });
        assert_eq!(of(&[(300, 300)]), Writeback { requests: 1, bytes: 4_096 });
        assert_eq!(of(&[(0, 1 << 20)]), Writeback { requests: 4, bytes: 1_052_672 });
    }

    #[test]
    fn after_a_burst_a_volume_delays_each_sync_and_blk_throttle_each_slice() {
        let waits_ms = |throttle, requests_per_sync| {
            let limits =
                DiskModel { iops: Some(200), throttle, requests_per_sync, ..DiskModel::default() };
            let mut allowance = Allowance::default();
            let now = 5_000_000_000;
            let sent = Writeback::of([(0, 100)].into_iter());
            let waits = Vec::from_iter((0..110).map(|_| allowance.admit(now, sent, &limits) - now));
            [9, 10, 11, 109].map(|sync| waits[sync] / 1_000_000)
        };
        assert_eq!(waits_ms(None, None), [0, 10, 20, 1_000]);
        assert_eq!(waits_ms(None, Some(1)), [0, 0, 0, 450]);
        assert_eq!(waits_ms(Some(Throttling::BlkThrottle), Some(2)), [0, 100, 100, 1_000]);
        assert_eq!(waits_ms(Some(Throttling::BlkThrottle), None), [100, 100, 100, 1_600]);
    }

    #[test]
    fn bytes_take_time_on_an_idle_disk_and_hold_up_the_sync_of_another_file() {
        let limits = DiskModel { bandwidth: Some(100 << 20), ..DiskModel::default() };
        let mut allowance = Allowance::default();
        let mut waits_ms = |now_ms: u64, bytes| {
            let sent = Writeback::of([(0, bytes)].into_iter());
            allowance.admit(now_ms * 1_000_000, sent, &limits).div_ceil(1_000_000) - now_ms
        };
        assert_eq!(waits_ms(1_000, 2_300), 0);
        assert_eq!(waits_ms(2_000, 1 << 20), 10);
        assert_eq!(waits_ms(3_000, 8 << 20), 80);
        assert_eq!(waits_ms(3_050, 2_300), 31);
    }

    #[test]
    fn drawn_times_have_the_given_percentiles() {
        let time = SyncTime::Percentiles(vec![(0, 1_000), (500_000, 2_000), (990_000, 50_000)]);
        let mut rng = Streams::new(1).stream("disk");
        let mut drawn: Vec<u64> = (0..20_000).map(|_| time.draw(&mut rng)).collect();
        drawn.sort_unstable();
        assert!((1_450..1_550).contains(&drawn[5_000]), "{}", drawn[5_000]);
        assert!(drawn[0] >= 1_000 && drawn[19_900] == 50_000);
    }
}
