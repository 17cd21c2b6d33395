//! The kernel's disk interface: I/O completion events, crashes at chosen operations, and faults.
//!
//! A process does not block. It calls `begin_io`, performs operations on the `Disk` at once, and
//! calls `end_io`; it must not act on their success before `Event::DiskDone`. A kill or a power
//! loss in between undoes the operations that would have ended later.

use rand_chacha::rand_core::Rng;

use crate::disk::{Disk, Fault, LANES, OperationKind};
use crate::effects::{EffectCounts, FaultEffect};
use crate::seed::Stream;
use crate::{Event, HostId, Kernel, Scheduled, Time};

/// When a process is killed, relative to an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// When the operation begins, so it has no effect.
    Before,
    /// Halfway through the operation.
    Within,
    /// When the operation ends.
    After,
}

/// A future disk operation at which a process is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashPoint {
    /// The kinds of operations that count.
    pub kinds: &'static [OperationKind],
    /// Which matching operation triggers the crash: 1 is the next one. With 0, none does.
    pub count: u32,
    /// Whether the crash happens before, within or after that operation.
    pub side: Side,
    /// The machine also loses power. Its other processes end without an event.
    pub cuts_power: bool,
    /// The power loss keeps all names and no unsynced data, as after `Fault::NamesOnly`. This has
    /// no effect without `cuts_power`.
    pub names_only: bool,
}

/// A host's disk, and what the kernel tracks about its pending operations.
#[derive(Debug)]
pub(crate) struct Storage {
    pub disk: Disk,
    /// For each busy lane, when its `Scheduled::Disk` is due.
    due: [Option<u64>; LANES],
    crash_point: Option<CrashPoint>,
    /// The crash point's operation has been issued.
    is_crashing: bool,
    /// The content that `roll_back_disk` restores.
    remembered: Option<Disk>,
    /// Seeds the disks that `wipe_disk` and `remember_disk` create.
    stream: Stream,
}

impl Storage {
    pub fn new(disk: Disk, stream: Stream) -> Storage {
        Storage {
            disk,
            due: [None; LANES],
            crash_point: None,
            is_crashing: false,
            remembered: None,
            stream,
        }
    }

    /// Forgets the busy lanes. A crash point stays for the next process, unless its operation has
    /// been issued.
    pub fn forget_process(&mut self) {
        self.due = [None; LANES];
        if self.is_crashing {
            self.is_crashing = false;
            self.crash_point = None;
        }
    }

    /// When the process is to crash, once its operation is issued. Another lane may delay it.
    fn crash_time(&self) -> Option<u64> {
        let side = self.crash_point?.side;
        let (Time(begins), Time(ends)) = self.disk.awaited()?;
        Some(match side {
            Side::Before => begins,
            Side::Within => begins + (ends - begins) / 2,
            Side::After => ends,
        })
    }

    /// How often the disk's faults have affected an operation.
    pub fn effects(&self) -> EffectCounts {
        let counts = self.disk.fault_counts();
        let mut effects = EffectCounts::default();
        for (effect, count) in [
            (FaultEffect::OperationSlowed, counts.slowed),
            (FaultEffect::OperationRefused, counts.refused),
            (FaultEffect::OperationFailed, counts.failed),
            (FaultEffect::SyncFaked, counts.faked),
            (FaultEffect::WriteLost, counts.lost),
        ] {
            effects.add_many(effect, count as i64);
        }
        effects
    }
}

/// The calls of a process that concern its disk.
impl<M, T> Kernel<M, T> {
    /// A host's disk. A new process needs a handle of its own, from `Disk::mount`.
    pub fn disk(&self, id: HostId) -> &Disk {
        &self.hosts[id.0].storage.disk
    }

    /// Starts a batch of disk operations in an idle lane, one of `LANES` per-thread I/O queues.
    /// Returns false if the disk hangs: the process then waits for `Event::DiskRecovered`.
    ///
    /// # Panics
    ///
    /// If the lane is busy, or is not below `LANES`.
    #[must_use]
    pub fn begin_io(&mut self, id: HostId, lane: usize) -> bool {
        let Storage { disk, due, .. } = &self.hosts[id.0].storage;
        assert!(due[lane].is_none(), "a lane does one thing at a time");
        if disk.is_hung() {
            return false;
        }
        // A busy process issues its operations in the future, and the disk's time cannot go back.
        // So a sidecar or a later process must not begin before the last operations were issued.
        disk.begin_in(lane, Time(self.departure(id)).max(disk.issue_time()));
        true
    }

    /// Asks for `Event::DiskDone` when the operations since `begin_io` are complete. If they
    /// include the operation of the crash point, this also schedules the crash.
    pub fn end_io(&mut self, id: HostId, lane: usize) {
        let host = &mut self.hosts[id.0];
        if !host.storage.is_crashing
            && let Some(at) = host.storage.crash_time()
        {
            host.storage.is_crashing = true;
            self.queue.push(at.max(self.now), Scheduled::Crash(id, host.incarnation));
        }
        self.await_lane(id, lane);
    }

    /// Schedules a `Scheduled::Disk` for when the lane's operations are expected to end.
    fn await_lane(&mut self, id: HostId, lane: usize) {
        let storage = &mut self.hosts[id.0].storage;
        let at = storage.disk.completion_in(lane).0.max(self.now);
        storage.due[lane] = Some(at);
        self.queue.push(at, Scheduled::Disk(id, lane));
    }

    /// Handles `Scheduled::Disk`: returns the event, unless the entry is stale, the disk hangs, or
    /// another lane has delayed the operations.
    pub(crate) fn disk_done(&mut self, id: HostId, lane: usize) -> Option<Event<M, T>> {
        let storage = &mut self.hosts[id.0].storage;
        if storage.due[lane] != Some(self.now) || storage.disk.is_hung() {
            return None;
        }
        if storage.disk.completion_in(lane) > Time(self.now) {
            self.await_lane(id, lane);
            return None;
        }
        storage.due[lane] = None;
        Some(Event::DiskDone(lane))
    }

    /// Handles `Scheduled::Crash`: ends the process, unless the entry is stale or the operation was
    /// delayed.
    pub(crate) fn crash(&mut self, id: HostId, incarnation: u32) -> Option<(HostId, Event<M, T>)> {
        let storage = &self.hosts[id.0].storage;
        if !self.runs(id, incarnation) || !storage.is_crashing {
            return None;
        }
        let point = storage.crash_point?;
        let at = storage.crash_time()?;
        if at > self.now {
            self.queue.push(at, Scheduled::Crash(id, incarnation));
            return None;
        }
        if point.cuts_power {
            if point.names_only {
                storage.disk.inject(Fault::NamesOnly);
            }
            self.power_off(id);
        } else {
            self.kill(id);
        }
        Some((id, Event::Crashed))
    }
}

/// Disk faults that involve the host or its process. For the others, see `Disk::inject`.
impl<M, T> Kernel<M, T> {
    /// Sets or clears the point at which the host's process, or a later one, is killed once.
    pub fn set_crash_point(&mut self, id: HostId, point: Option<CrashPoint>) {
        let storage = &mut self.hosts[id.0].storage;
        storage.disk.await_operation(point.map(|point| (point.kinds, point.count)));
        storage.crash_point = point;
        storage.is_crashing = false;
    }

    /// Hangs a disk: nothing completes until `recover_disk`.
    pub fn hang_disk(&mut self, id: HostId) {
        self.disk(id).hang(self.now());
    }

    /// Ends a disk's lasting faults. Pending operations are scheduled anew. If the disk was hung,
    /// every process that uses it gets `Event::DiskRecovered`.
    pub fn recover_disk(&mut self, id: HostId) {
        let was_hung = self.disk(id).is_hung();
        self.disk(id).recover(self.now());
        for process in self.processes_with(id) {
            for lane in 0..LANES {
                if self.hosts[process.0].storage.due[lane].is_some() {
                    self.count_on_host(id, FaultEffect::OperationHung, usize::from(was_hung));
                    self.await_lane(process, lane);
                }
            }
            if was_hung {
                self.post(process, Event::DiskRecovered);
            }
        }
    }

    /// Replaces a host's disk by an empty one. A crash point that was set for the host never fires
    /// afterwards, because the new disk does not await its operation.
    ///
    /// # Panics
    ///
    /// If a process uses the disk.
    pub fn wipe_disk(&mut self, id: HostId) {
        assert!(self.processes_with(id).is_empty(), "no process has the disk open");
        let storage = &mut self.hosts[id.0].storage;
        storage.disk.wipe(storage.stream.split());
    }

    /// Saves a disk's content for `roll_back_disk`.
    pub fn remember_disk(&mut self, id: HostId) {
        let storage = &mut self.hosts[id.0].storage;
        storage.remembered = Some(storage.disk.fork(storage.stream.next_u64()));
    }

    /// Restores the remembered content, if there is any. The content is then forgotten, so a second
    /// call does nothing.
    ///
    /// # Panics
    ///
    /// If a process uses the disk.
    pub fn roll_back_disk(&mut self, id: HostId) {
        assert!(self.processes_with(id).is_empty(), "no process has the disk open");
        let host = &mut self.hosts[id.0];
        if let Some(old) = host.storage.remembered.take() {
            host.storage.disk.copy_content_from(&old);
            host.effects.add(FaultEffect::Damage);
        }
    }
}
