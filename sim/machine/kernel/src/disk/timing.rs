//! Disk latencies and the device queue, which decides when each operation begins and ends.
//!
//! Each thread issues its operations in its own *lane*. An operation gets its end time when it is
//! issued, which may be long before it runs. If another lane or a fault later changes that time, a
//! `Shift` moves it. All times are nanoseconds of virtual time.

use super::model::{Allowance, DiskModel, DiskUsage, SyncTime, Throttling, Writeback, time_for};
use crate::seed::{Draw, Stream};

/// The duration of one kind of operation: uniform within bounds, with an optional tail, plus a
/// size-dependent part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OperationTime {
    /// The lower bound.
    pub min_ns: u64,
    /// The upper bound, before the tail is applied.
    pub max_ns: u64,
    /// The chance that the duration doubles; applied repeatedly while it is below one second.
    pub tail_per_10k: u32,
    /// The additional time per KiB, rounding the size up.
    pub ns_per_kib: u64,
}

impl OperationTime {
    /// A constant duration.
    pub const fn constant(ns: u64) -> OperationTime {
        OperationTime::between(ns, ns)
    }

    /// A uniformly distributed duration.
    pub const fn between(min_ns: u64, max_ns: u64) -> OperationTime {
        OperationTime { min_ns, max_ns, tail_per_10k: 0, ns_per_kib: 0 }
    }

    pub(super) fn draw(self, bytes: usize, rng: &mut Stream) -> u64 {
        let base = if self.max_ns > self.min_ns {
            rng.within(self.min_ns..=self.max_ns)
        } else {
            self.min_ns
        };
        rng.with_tail(base, self.tail_per_10k) + self.transfer_ns(bytes)
    }

    /// The part of the duration that depends on the size.
    fn transfer_ns(self, bytes: usize) -> u64 {
        self.ns_per_kib * bytes.div_ceil(1024) as u64
    }
}

/// The durations of a disk's operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskTimes {
    /// A read.
    pub read: OperationTime,
    /// A write to the page cache.
    pub write: OperationTime,
    /// A file or directory sync.
    pub sync: OperationTime,
    /// An operation on directory entries or file lengths.
    pub metadata: OperationTime,
}

impl DiskTimes {
    /// A good solid-state disk.
    pub const SSD: DiskTimes = DiskTimes {
        read: OperationTime { ns_per_kib: 200, ..OperationTime::between(2_000, 6_000) },
        write: OperationTime { ns_per_kib: 300, ..OperationTime::between(2_000, 6_000) },
        sync: OperationTime::between(300_000, 1_500_000),
        metadata: OperationTime::between(4_000, 20_000),
    };

    /// Every operation takes one nanosecond, so the crash points are 1, 2, 3, …
    pub const STEPS: DiskTimes = DiskTimes {
        read: OperationTime::constant(1),
        write: OperationTime::constant(1),
        sync: OperationTime::constant(1),
        metadata: OperationTime::constant(1),
    };
}

/// A kind of operation, as the device's queue and the trace see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A file read.
    Read,
    /// A file write.
    Write,
    /// A file or directory sync.
    Sync,
    /// An operation on directory entries or file lengths.
    Metadata,
}

/// The number of threads of one process that issue operations concurrently.
pub const LANES: usize = 2;

/// A thread that issues operations sequentially.
#[derive(Clone, Debug, Default)]
struct Lane {
    /// When the last issued operation ends.
    busy_until: u64,
    /// When the last operation since `begin` ends, or the time of `begin` if there was none.
    last_end: u64,
    /// The end times of operations that may be in flight, ascending.
    ends: Vec<u64>,
}

/// The device queue. It serves one operation at a time, alternating between busy lanes, unless
/// `lanes_overlap`.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    pub times: DiskTimes,
    /// How long syncs take, in place of `times` and `model`.
    pub sync_fault: Option<OperationTime>,
    /// The limit that a fault puts on reads and writes, in bytes per second.
    pub bandwidth_fault: Option<u64>,
    /// The limit that a fault puts on syncs, in write requests per second.
    pub iops_fault: Option<u64>,
    /// The speed without faults, if `Disk::set_model` has given one.
    pub model: Option<DiskModel>,
    allowance: Allowance,
    /// The syncs that lanes have queued for later, in the order in which they were charged. Each
    /// has the time at which it is issued, and the value of `allowance` before its charge.
    later_syncs: Vec<(u64, Allowance)>,
    rng: Stream,
    now: u64,
    /// `LANES` for each user of the disk.
    lanes: Vec<Lane>,
    /// The lane that is issuing operations.
    lane: usize,
}

/// The time slot of an operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub begun: u64,
    pub end: u64,
    /// The delay that the operation imposes on the operations of other lanes.
    pub delays: Option<Shift>,
}

/// Reschedules the operations that end after `since`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shift {
    /// Delays them by `by`.
    Later { since: u64, by: u64 },
    /// Divides their remaining time by `factor`.
    Sooner { since: u64, factor: u64 },
}

impl Shift {
    /// Shifts an end time. `u64::MAX` (never) is left alone.
    pub fn apply(self, moment: &mut u64) {
        match self {
            _ if *moment == u64::MAX => {}
            Shift::Later { since, by } if *moment > since => *moment += by,
            Shift::Sooner { since, factor } if *moment > since => {
                *moment = since + (*moment - since).div_ceil(factor);
            }
            Shift::Later { .. } | Shift::Sooner { .. } => {}
        }
    }
}

impl Queue {
    pub fn new(times: DiskTimes, rng: Stream) -> Queue {
        Queue {
            times,
            sync_fault: None,
            bandwidth_fault: None,
            iops_fault: None,
            model: None,
            allowance: Allowance::default(),
            later_syncs: Vec::new(),
            rng,
            now: 0,
            lanes: vec![Lane::default(); LANES],
            lane: 0,
        }
    }

    pub fn now(&self) -> u64 {
        self.now
    }

    /// The user that is issuing operations.
    pub fn user(&self) -> usize {
        self.lane / LANES
    }

    /// Creates the lanes for this number of users.
    pub fn set_user_count(&mut self, users: usize) {
        self.lanes.resize(users * LANES, Lane::default());
    }

    /// When the device completes all queued operations.
    pub fn free_at(&self) -> u64 {
        self.lanes.iter().map(|lane| lane.busy_until).max().unwrap_or(0)
    }

    /// When the lane's last operation since `begin` ends.
    pub fn last_end(&self, lane: usize) -> u64 {
        self.lanes[lane].last_end
    }

    /// Makes `lane` issue the following operations, at `now`. Panics if time goes back.
    pub fn begin(&mut self, lane: usize, now: u64) {
        assert!(now >= self.now, "a disk's time does not go back");
        self.now = now;
        self.lane = lane;
        let lane = &mut self.lanes[lane];
        lane.busy_until = lane.busy_until.max(now);
        lane.last_end = now;
        for lane in &mut self.lanes {
            lane.ends.retain(|end| *end > now);
        }
    }

    /// Whether a fault changes how long such an operation takes.
    pub fn is_slowed(&self, kind: Kind) -> bool {
        match kind {
            Kind::Sync => self.sync_fault.is_some() || self.iops_fault.is_some(),
            Kind::Read | Kind::Write => self.bandwidth_fault.is_some(),
            Kind::Metadata => false,
        }
    }

    /// An estimate, which needs no random draw, of how long a read outside the lanes takes. It uses
    /// the slower of the disk's own speed and a bandwidth fault. A queued read pays for both, so
    /// under that fault it may take longer, by at most `ns_per_kib` for each KiB.
    pub fn read_ns(&self, bytes: usize) -> u64 {
        let limited_ns = time_for(bytes as u64, self.bandwidth_fault);
        self.times.read.max_ns + limited_ns.max(self.times.read.transfer_ns(bytes))
    }

    /// Charges the current lane's next sync to the limits on IOPS and bandwidth, and returns how
    /// many nanoseconds it waits for them. `writeback` is called only if the disk has a limit.
    pub fn charge_sync(&mut self, writeback: impl FnOnce() -> Writeback) -> u64 {
        // `admit` does not read the model's `sync` time, and cloning it could allocate.
        let mut limits = self
            .model
            .as_ref()
            .map_or_else(DiskModel::default, |model| DiskModel { sync: None, ..*model });
        if self.iops_fault.is_some() {
            limits.iops = self.iops_fault;
            // Use `blk-throttle`, because the process world injects this fault that way.
            limits.throttle.get_or_insert(Throttling::BlkThrottle);
        }
        if limits.iops.or(limits.bandwidth).is_none() {
            return 0;
        }
        let issued = self.lanes[self.lane].busy_until;
        // A lane queues a whole job at once, such as all the commits of a defragmentation. This
        // sync must wait only for those that are issued before it.
        self.later_syncs.retain(|(at, _)| *at > self.now);
        let next = self.later_syncs.iter().find(|(at, _)| *at > issued);
        let mut at_issue = next.map_or(self.allowance, |(_, before)| *before);
        self.later_syncs.push((issued, self.allowance));
        let sent = writeback();
        // The real allowance is charged, so that future syncs wait for this one. The wait itself
        // comes from the copy, which does not include the syncs that are issued later.
        self.allowance.admit(issued, sent, &limits);
        at_issue.admit(issued, sent, &limits) - issued
    }

    /// See `Disk::usage`.
    pub fn usage(&self) -> DiskUsage {
        let sync_ns = match (self.sync_fault, &self.model) {
            (None, Some(DiskModel { sync: Some(usual), .. })) => usual.median_ns(),
            (fault, _) => SyncTime::Between(fault.unwrap_or(self.times.sync)).median_ns(),
        };
        let Allowance { iops_ns, bandwidth_ns, bytes, syncs, .. } = self.allowance;
        DiskUsage { sync_ns, iops_ns, bandwidth_ns, bytes, syncs }
    }

    /// Draws how long an operation takes once it has the device.
    fn draw_duration(&mut self, kind: Kind, bytes: usize) -> u64 {
        let limited_ns = time_for(bytes as u64, self.bandwidth_fault);
        match kind {
            Kind::Read => self.times.read.draw(bytes, &mut self.rng) + limited_ns,
            Kind::Write => self.times.write.draw(bytes, &mut self.rng) + limited_ns,
            Kind::Metadata => self.times.metadata.draw(bytes, &mut self.rng),
            Kind::Sync => match (self.sync_fault, &self.model) {
                (None, Some(DiskModel { sync: Some(usual), .. })) => usual.draw(&mut self.rng),
                (fault, _) => fault.unwrap_or(self.times.sync).draw(bytes, &mut self.rng),
            },
        }
    }

    /// Whether the lanes are served concurrently. They are on a disk with a model or a limit on its
    /// IOPS, unless a fault slows the whole device down.
    fn lanes_overlap(&self) -> bool {
        let is_device_slowed = self.sync_fault.is_some() || self.bandwidth_fault.is_some();
        (self.model.is_some() || self.iops_fault.is_some()) && !is_device_slowed
    }

    /// Chooses an operation's duration, adds `waits_ns` to it, and queues the operation. Unless
    /// lanes may overlap, it begins after the operation that each other lane has in flight, and
    /// delays the rest of those lanes.
    pub fn add(&mut self, kind: Kind, bytes: usize, waits_ns: u64) -> Slot {
        let duration_ns = waits_ns + self.draw_duration(kind, bytes);
        let requested = self.lanes[self.lane].busy_until;
        let mut begun = requested;
        let mut overtakes = false;
        for (index, other) in self.lanes.iter().enumerate() {
            if index == self.lane || self.lanes_overlap() {
                continue;
            }
            let pending = &other.ends[other.ends.partition_point(|end| *end <= requested)..];
            if let [in_flight, queued @ ..] = pending {
                begun = begun.max(*in_flight);
                overtakes |= !queued.is_empty();
            }
        }
        let delays = overtakes.then_some(Shift::Later { since: begun, by: duration_ns });
        if let Some(shift) = delays {
            self.shift(shift);
        }
        let end = begun + duration_ns;
        let lane = &mut self.lanes[self.lane];
        lane.busy_until = end;
        lane.last_end = end;
        lane.ends.push(end);
        Slot { begun, end, delays }
    }

    /// Moves the end times of the operations in all lanes.
    pub fn shift(&mut self, shift: Shift) {
        for lane in &mut self.lanes {
            let moments = [&mut lane.busy_until, &mut lane.last_end];
            for moment in moments.into_iter().chain(&mut lane.ends) {
                shift.apply(moment);
            }
        }
    }

    /// Empties the queue, and resets the allowance and its counters.
    pub fn clear(&mut self, now: u64) {
        self.now = self.now.max(now);
        let now = self.now;
        self.lanes.fill(Lane { busy_until: now, last_end: now, ends: vec![] });
        self.lane = 0;
        self.allowance = Allowance::default();
        self.later_syncs.clear();
    }

    /// Ends the faults that slow the disk down. Returns whether there was one.
    pub fn recover(&mut self) -> bool {
        let had_slow_syncs = self.sync_fault.take().is_some();
        let was_narrow = self.bandwidth_fault.take().is_some();
        let was_limited = self.iops_fault.take().is_some();
        if was_limited {
            self.allowance = Allowance::default();
            self.later_syncs.clear();
        }
        had_slow_syncs || was_narrow || was_limited
    }
}
