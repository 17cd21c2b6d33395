//! Simulated hosts and their processes: power, CPU time, pauses and timers.
//!
//! A process handles one event at a time. Events that arrive while it is paused or busy are queued.

use std::collections::VecDeque;
use std::time::Duration;

use crate::clock::{ClockFault, Clocks, Monotonic, Reading, Time};
use crate::disk::Disk;
use crate::effects::{EffectCounts, FaultEffect};
use crate::seed::Stream;
use crate::storage::Storage;
use crate::{Event, HostId, Kernel, Scheduled};

/// A slow process batches only as many events as it can handle in this time. Otherwise each batch
/// would be larger than the last, and the gaps between its responses would grow without bound.
const BATCH_NS: u64 = 10_000_000;

#[derive(Debug)]
pub(crate) struct Host<M, T> {
    pub name: String,
    /// The host whose power, clocks and links count: itself, unless it is a sidecar.
    pub machine: HostId,
    pub is_powered: bool,
    /// How many processes were started here.
    pub incarnation: u32,
    process: Option<Process<M, T>>,
    /// The processor time of a step.
    step_ns: u64,
    clocks: Clocks,
    pub storage: Storage,
    /// Counts of fault effects on this host, except those that the disk counts.
    pub effects: EffectCounts,
}

#[derive(Debug)]
struct Process<M, T> {
    is_paused: bool,
    busy_until: u64,
    waiting: VecDeque<Event<M, T>>,
    /// How many events of `waiting` the process has batched since its last `Scheduled::Runnable`.
    batched: u64,
    /// When a `Scheduled::Runnable` is due.
    runnable_at: Option<u64>,
    /// The reading of the monotonic clock at which the process wants to be woken.
    deadline: Option<Monotonic>,
    /// When a `Scheduled::Deadline` is due, which is not after the deadline; `u64::MAX` if none is.
    armed_at: u64,
}

impl<M, T> Host<M, T> {
    pub fn new(id: HostId, name: &str, disk: Disk, stream: Stream) -> Host<M, T> {
        Host {
            name: name.to_owned(),
            machine: id,
            is_powered: true,
            incarnation: 0,
            process: None,
            step_ns: 0,
            clocks: Clocks::default(),
            storage: Storage::new(disk, stream),
            effects: EffectCounts::default(),
        }
    }

    fn process(&mut self) -> &mut Process<M, T> {
        self.process.as_mut().expect("the host runs a process")
    }
}

/// Starting and ending processes, and injecting faults into them.
impl<M, T> Kernel<M, T> {
    /// Makes a new host a *sidecar* of `machine`: a place for one more process there, which shares
    /// its disk, addresses, links, clocks and power. Faults of those must name the machine. Kills,
    /// pauses and crash points still concern one process.
    ///
    /// # Panics
    ///
    /// If `id` has had a process, or `machine` is a sidecar.
    pub fn make_sidecar(&mut self, id: HostId, machine: HostId) {
        assert!(self.incarnation(id) == 0 && self.machine(machine) == machine, "sidecars are flat");
        self.hosts[id.0].storage.disk = self.disk(machine).share();
        self.hosts[id.0].machine = machine;
    }

    /// The host of which this is a sidecar, or else this host.
    pub fn machine(&self, id: HostId) -> HostId {
        self.hosts[id.0].machine
    }

    /// The processes that run on a host's machine.
    pub fn processes_with(&self, id: HostId) -> Vec<HostId> {
        let all = (0..self.hosts.len()).map(HostId);
        all.filter(|host| self.machine(*host) == self.machine(id) && self.has_process(*host))
            .collect()
    }

    /// Starts a process on a host that has none, and powers the host on.
    ///
    /// # Panics
    ///
    /// If the host has a process.
    pub fn spawn(&mut self, id: HostId) {
        let host = &mut self.hosts[id.0];
        assert!(host.process.is_none(), "{} runs one process at a time", host.name);
        host.incarnation += 1;
        host.process = Some(Process {
            is_paused: false,
            busy_until: self.now,
            waiting: VecDeque::new(),
            batched: 0,
            runnable_at: None,
            deadline: None,
            armed_at: u64::MAX,
        });
        let machine = host.machine;
        if !self.is_powered(machine) {
            self.hosts[machine.0].is_powered = true;
            self.retransmit(|_, to| to == machine);
        }
    }

    /// Ends a process. Its sockets are closed, and its completed writes stay in the page cache.
    /// If another process shares the disk, the operations in flight complete too, because the other
    /// process may have seen their effects. The killed process's files then stay open until their
    /// handles are dropped.
    ///
    /// # Panics
    ///
    /// If the host has no process.
    pub fn kill(&mut self, id: HostId) {
        let host = &mut self.hosts[id.0];
        assert!(host.process.is_some(), "{} runs a process", host.name);
        host.process = None;
        host.storage.forget_process();
        if self.processes_with(id).is_empty() {
            self.disk(id).kill(self.now());
        }
        self.close_all(id);
    }

    /// Cuts a machine's power until the next `spawn`, which ends all its processes. Peers are not
    /// notified, and unsynced writes may be lost.
    pub fn power_off(&mut self, id: HostId) {
        let machine = self.machine(id);
        self.hosts[machine.0].is_powered = false;
        self.disk(machine).power_loss(self.now());
        for (index, host) in (0..).zip(&mut self.hosts).filter(|(_, host)| host.machine == machine)
        {
            host.process = None;
            host.storage.forget_process();
            self.network.forget(HostId(index));
        }
    }

    /// Stops a process, as `SIGSTOP` does. Its host still accepts connections and data.
    pub fn pause(&mut self, id: HostId) {
        self.hosts[id.0].process().is_paused = true;
    }

    /// Continues a process, which first handles the events that have waited.
    pub fn resume(&mut self, id: HostId) {
        self.hosts[id.0].process().is_paused = false;
        self.make_runnable(id);
    }

    /// Sets the processor time of each `step` on a host; it is zero at first.
    pub fn set_step_time(&mut self, id: HostId, time: Duration) {
        self.hosts[id.0].step_ns = time.as_nanos() as u64;
    }

    /// Changes a machine's clocks. The deadlines of its processes follow them. `id` must not be a
    /// sidecar, whose own clocks nothing reads.
    pub fn skew_clocks(&mut self, id: HostId, fault: ClockFault) {
        self.hosts[id.0].clocks.apply(self.now, fault);
        for process in self.processes_with(id) {
            self.arm(process);
        }
    }

    /// Whether a process runs on a host.
    pub fn has_process(&self, id: HostId) -> bool {
        self.hosts[id.0].process.is_some()
    }

    /// Whether a host has power.
    pub fn is_powered(&self, id: HostId) -> bool {
        self.hosts[self.machine(id).0].is_powered
    }

    /// How many processes were started on a host.
    pub fn incarnation(&self, id: HostId) -> u32 {
        self.hosts[id.0].incarnation
    }

    /// The effects of faults on a host and its disk so far.
    pub fn host_effects(&self, id: HostId) -> EffectCounts {
        let host = &self.hosts[id.0];
        let mut effects = host.effects + host.storage.effects();
        effects.add_many(FaultEffect::WallClockError, host.clocks.wall_error_ns(self.now) / 1_000);
        effects
    }

    /// Counts fault effects on a host that the simulated program detects and the kernel cannot.
    pub fn count_on_host(&mut self, id: HostId, effect: FaultEffect, count: usize) {
        self.hosts[id.0].effects.add_many(effect, count as i64);
    }
}

/// The calls of a process that concern time.
impl<M, T> Kernel<M, T> {
    /// Reads a host's clocks.
    pub fn clocks(&self, id: HostId) -> Reading {
        self.hosts[self.machine(id).0].clocks.at(self.now)
    }

    /// What a host's clocks will read after a delay, unless a fault changes them.
    pub fn clocks_after(&self, id: HostId, delay: Duration) -> Reading {
        self.hosts[self.machine(id).0].clocks.at((self.now() + delay).0)
    }

    /// Charges the process one step of CPU time. Its later sends, writes and events are delayed
    /// until that time has passed.
    pub fn step(&mut self, id: HostId) {
        let host = &mut self.hosts[id.0];
        let step_ns = host.step_ns;
        if step_ns > 0 {
            host.effects.add(FaultEffect::StepSlowed);
            let process = host.process();
            process.busy_until = process.busy_until.max(self.now) + step_ns;
        }
    }

    /// Schedules one `Event::Deadline` for when the monotonic clock reaches `deadline`. It replaces
    /// any earlier deadline. `None` cancels the deadline.
    pub fn set_deadline(&mut self, id: HostId, deadline: Option<Monotonic>) {
        let process = self.hosts[id.0].process();
        let before = std::mem::replace(&mut process.deadline, deadline);
        // A later deadline needs no entry yet: the entry for the earlier one will queue it.
        if deadline.is_some_and(|deadline| before.is_none_or(|before| deadline < before)) {
            self.arm(id);
        }
    }

    /// Asks for an `Event::Task` after a delay in virtual time, which no clock fault changes.
    /// The task is dropped unless the host's current process still runs then.
    pub fn schedule(&mut self, id: HostId, delay: Duration, task: T) {
        let task = Scheduled::Task(id, self.hosts[id.0].incarnation, task);
        let Time(at) = self.now() + delay;
        self.queue.push(at, task);
    }

    /// Takes another ready event of this process, to batch it with the event that `next` returned.
    /// Returns `None` if no event waits, or if a slow process has filled its batch.
    pub fn next_in_batch(&mut self, id: HostId) -> Option<Event<M, T>> {
        let host = &mut self.hosts[id.0];
        let step_ns = host.step_ns;
        let process = host.process();
        // The 2 counts the event that `next` returned, and the one that would be added now.
        if process.waiting.is_empty() || (process.batched + 2) * step_ns > BATCH_NS {
            return None;
        }
        process.batched += 1;
        self.take_waiting(id)
    }
}

impl<M, T> Kernel<M, T> {
    /// Whether the process with this incarnation number still runs.
    pub(crate) fn runs(&self, id: HostId, incarnation: u32) -> bool {
        self.has_process(id) && self.hosts[id.0].incarnation == incarnation
    }

    /// The time at which data sent now leaves the host. It is later than now while the process is
    /// busy.
    pub(crate) fn departure(&self, id: HostId) -> u64 {
        self.hosts[id.0]
            .process
            .as_ref()
            .map_or(self.now, |process| process.busy_until.max(self.now))
    }

    /// Returns an event if its process can handle it now, and otherwise lets it wait.
    pub(crate) fn deliver(&mut self, id: HostId, event: Event<M, T>) -> Option<Event<M, T>> {
        let host = &mut self.hosts[id.0];
        let process = host.process();
        if process.is_paused {
            host.effects.add(FaultEffect::EventHeld);
        } else if process.busy_until <= self.now && process.waiting.is_empty() {
            return self.unless_closed(event);
        }
        self.post(id, event);
        None
    }

    /// Adds an event to those that wait for a process.
    pub(crate) fn post(&mut self, id: HostId, event: Event<M, T>) {
        self.hosts[id.0].process().waiting.push_back(event);
        self.make_runnable(id);
    }

    /// Queues a `Scheduled::Runnable` for when the process is free, if events wait for it, it is
    /// not paused, and none is queued yet.
    fn make_runnable(&mut self, id: HostId) {
        let process = self.hosts[id.0].process();
        if process.runnable_at.is_none() && !process.is_paused && !process.waiting.is_empty() {
            let at = *process.runnable_at.insert(process.busy_until.max(self.now));
            self.queue.push(at, Scheduled::Runnable(id));
        }
    }

    /// Handles `Scheduled::Runnable`: returns the oldest waiting event, if the process is free.
    pub(crate) fn run_waiting(&mut self, id: HostId) -> Option<Event<M, T>> {
        let process = self.hosts[id.0].process.as_mut()?;
        if process.runnable_at != Some(self.now) {
            // The entry was queued for an earlier process.
            return None;
        }
        process.runnable_at = None;
        process.batched = 0;
        let is_free = !process.is_paused && process.busy_until <= self.now;
        let event = if is_free { self.take_waiting(id) } else { None };
        self.make_runnable(id);
        event
    }

    /// Takes the oldest waiting event, and drops those before it whose sockets have been closed.
    fn take_waiting(&mut self, id: HostId) -> Option<Event<M, T>> {
        loop {
            let event = self.hosts[id.0].process().waiting.pop_front()?;
            if let Some(event) = self.unless_closed(event) {
                return Some(event);
            }
        }
    }

    /// Queues an entry for the process's deadline, unless an earlier entry exists. Entries cannot
    /// be cancelled, so one that fires too early calls this again.
    fn arm(&mut self, id: HostId) {
        let Some(Monotonic(deadline)) = self.hosts[id.0].process().deadline else { return };
        let Time(at) = self.hosts[self.machine(id).0].clocks.when(deadline, self.now);
        let process = self.hosts[id.0].process();
        if at < process.armed_at {
            process.armed_at = at;
            self.queue.push(at, Scheduled::Deadline(id));
        }
    }

    /// Handles `Scheduled::Deadline`: returns the event, unless the entry is stale or too early.
    pub(crate) fn handle_deadline(&mut self, id: HostId) -> Option<Event<M, T>> {
        let process = self.hosts[id.0].process.as_mut()?;
        if process.armed_at != self.now {
            return None;
        }
        process.armed_at = u64::MAX;
        if process.deadline? > self.clocks(id).monotonic {
            self.arm(id);
            return None;
        }
        self.hosts[id.0].process().deadline = None;
        Some(Event::Deadline)
    }
}
