//! What all worlds on the kernel share: which host is whose, its disk and backups, and how
//! a script's faults become the kernel's.

pub mod backup;
pub mod disk;

use std::fmt::Debug;

use detsim_harness::world::{DiskState, Exit, Simulation, World, WorldEvent};
use detsim_kernel::{Event, HostId, Kernel};
use detsim_language::fault::{
    CrashPoint, CrashTrigger, DiskFault, EffectCounts, End, FaultEffect, FaultTarget, MessageClass,
    NetworkFault,
};
use detsim_record::{MemberIndex, Time};

use crate::disk::{Fault as DeviceFault, OperationKind, VirtualDisk};

/// The task with which a real program's process asks for its next step.
#[derive(Clone, Copy, Debug)]
pub struct Step;

/// A world whose kernel can have more guests than its own. Whoever adds them takes the kernel's
/// events in place of `World::advance`.
pub trait OnKernel: World + Simulation {
    /// What its connections carry besides bytes.
    type Message: Debug;
    /// What its processes schedule.
    type Task: Debug + From<Step>;

    /// Its kernel.
    fn kernel(&mut self) -> &mut Kernel<Self::Message, Self::Task>;
    /// Handles an event of its clients or of one of its members.
    fn dispatch(&mut self, host: HostId, event: Event<Self::Message, Self::Task>);
    /// The next event for the runner, if one has happened.
    fn take_event(&mut self) -> Option<WorldEvent>;

    /// `World::advance`, without other guests.
    #[inline]
    fn advance_alone(&mut self, until: Time) -> WorldEvent {
        loop {
            if let Some(event) = self.take_event() {
                return event;
            }
            match self.kernel().next(detsim_kernel::Time(until.0)) {
                None => return WorldEvent::Reached,
                Some((host, event)) => self.dispatch(host, event),
            }
        }
    }
}

/// Why such a world runs no applications by itself.
pub const NEEDS_APPS: &str = "try `--world loop`, or in a library `detsim_sandbox::WithApps`";

/// The host of all clients.
pub const CLIENTS: HostId = HostId(0);

/// The host of the member with this index.
pub const fn host_of(index: MemberIndex) -> HostId {
    HostId(index.number())
}

/// The host at an end of a link.
pub const fn host_at(end: End) -> HostId {
    match end {
        End::Clients => CLIENTS,
        End::Member(index) => host_of(index),
    }
}

/// Converts a configured path to one relative to the disk's root.
pub fn path(dir: &str) -> String {
    let mut parts = Vec::new();
    for part in dir.split('/').filter(|part| !matches!(*part, "" | ".")) {
        match part {
            ".." => _ = parts.pop(),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// The exit status of a process that was killed, as a shell reports `SIGKILL`.
pub fn killed(reason: &str) -> Exit {
    Exit { code: 137, reason: reason.to_owned() }
}

/// The members at the ends of the link that a fault concerns.
pub fn members_of(fault: &NetworkFault) -> impl Iterator<Item = MemberIndex> {
    let ends = match *fault {
        NetworkFault::Cut { from, to, .. }
        | NetworkFault::Heal { from, to }
        | NetworkFault::Reset { from, to }
        | NetworkFault::HalfOpen { from, to }
        | NetworkFault::Quality { from, to, .. } => [from, to],
        NetworkFault::HealAll => [End::Clients; 2],
    };
    ends.into_iter().filter_map(|end| if let End::Member(it) = end { Some(it) } else { None })
}

/// Applies a fault to the links between this many members and their clients. A cut for one class of
/// messages is left to the world.
pub fn inject_network<M, T>(kernel: &mut Kernel<M, T>, members: usize, fault: &NetworkFault) {
    match *fault {
        NetworkFault::Cut { from, to, class: MessageClass::All } => {
            kernel.cut(host_at(from), host_at(to))
        }
        NetworkFault::Cut { .. } => {}
        NetworkFault::Heal { from, to } => kernel.heal(host_at(from), host_at(to)),
        NetworkFault::HealAll => {
            let hosts = || (0..=members).map(HostId);
            for (from, to) in hosts().flat_map(|from| hosts().map(move |to| (from, to))) {
                kernel.set_quality(from, to, None);
                kernel.heal(from, to);
            }
        }
        NetworkFault::Reset { from, to } => kernel.reset(host_at(from), host_at(to)),
        NetworkFault::HalfOpen { from, to } => kernel.leave_half_open(host_at(from), host_at(to)),
        NetworkFault::Quality { from, to, ref quality } => {
            kernel.set_quality(host_at(from), host_at(to), Some(quality));
        }
    }
}

/// Whether a fault replaces a disk, so that no process may have it open.
pub const fn replaces_disk(fault: &DiskFault) -> bool {
    matches!(fault, DiskFault::RollBack | DiskFault::Lose(_) | DiskFault::FileDamage(_))
}

/// Applies a fault to the disk of a member that keeps its WAL and its snapshots in these
/// directories.
pub fn inject_disk<M, T>(
    kernel: &mut Kernel<M, T>,
    member: MemberIndex,
    (wal_dir, snap_dir): &(String, String),
    fault: &DiskFault,
) {
    let host = host_of(member);
    let disk = VirtualDisk::over(kernel.disk(host).clone(), crate::disk::PageCache::default());
    let mut is_damaged = false;
    match fault {
        DiskFault::SyncLatency(time) => disk.inject(DeviceFault::SyncTime(*time)),
        DiskFault::Bandwidth(bytes) => disk.inject(DeviceFault::Bandwidth(*bytes)),
        DiskFault::SyncError => disk.inject(DeviceFault::SyncError),
        DiskFault::WriteError => disk.inject(DeviceFault::WriteError),
        DiskFault::ReadError => disk.inject(DeviceFault::ReadError),
        DiskFault::Full => disk.inject(DeviceFault::Full),
        DiskFault::ReadOnly => disk.inject(DeviceFault::ReadOnly),
        DiskFault::LostWrite => disk.inject(DeviceFault::LostWrite),
        DiskFault::MisdirectedWrite => disk.inject(DeviceFault::MisdirectedWrite),
        DiskFault::SyncsLie => disk.inject(DeviceFault::SyncsLie),
        DiskFault::NamesLie => disk.inject(DeviceFault::NamesLie),
        DiskFault::Lose(missing) => is_damaged = !disk.lose_segments(wal_dir, *missing).is_empty(),
        DiskFault::FileDamage(harm) => is_damaged = disk.harm(snap_dir, *harm).is_some(),
        DiskFault::TearLogTail => is_damaged = disk.tear_log_tail(wal_dir).is_some(),
        DiskFault::CorruptLogMiddle => is_damaged = disk.corrupt_log_middle(wal_dir).is_some(),
        DiskFault::Rot => is_damaged = disk.rot_log(wal_dir).is_some(),
        DiskFault::Hang => kernel.hang_disk(host),
        DiskFault::Remember => kernel.remember_disk(host),
        DiskFault::RollBack => kernel.roll_back_disk(host),
        DiskFault::Recover => kernel.recover_disk(host),
    }
    kernel.count_on_host(host, FaultEffect::Damage, usize::from(is_damaged));
}

/// The kernel's crash point, unless the trigger is a message.
pub fn on_disk(point: CrashPoint) -> Option<detsim_kernel::CrashPoint> {
    use OperationKind::{Metadata, Sync, Write};
    let CrashPoint { side, occasion, count, power, .. } = point;
    let kinds: &[OperationKind] = match occasion {
        CrashTrigger::Write => &[Write],
        CrashTrigger::Sync => &[Sync],
        CrashTrigger::Name => &[Metadata],
        CrashTrigger::Disk => &[Write, Sync, Metadata],
        CrashTrigger::Send(_) => return None,
    };
    Some(detsim_kernel::CrashPoint { kinds, count, side, cuts_power: power })
}

/// The effects of faults so far, in a world with this many members.
pub fn effect_counts<M, T>(
    kernel: &Kernel<M, T>,
    members: usize,
    target: FaultTarget,
) -> EffectCounts {
    match target {
        FaultTarget::Link(from, to) => kernel.link_effects(host_at(from), host_at(to)),
        FaultTarget::Member(index) if index.0 < members => kernel.host_effects(host_of(index)),
        FaultTarget::Member(_) => EffectCounts::default(),
    }
}

/// The state of a member's disk.
pub fn disk_state<M, T>(kernel: &Kernel<M, T>, member: MemberIndex) -> DiskState {
    let disk = kernel.disk(host_of(member));
    let errors = [DiskFault::ReadError, DiskFault::WriteError, DiskFault::SyncError];
    let errors = errors.into_iter().zip(disk.fails_next());
    DiskState {
        changes: disk.changes(),
        pending_errors: errors.filter_map(|(it, is_pending)| is_pending.then_some(it)).collect(),
        busy_until: Time(disk.busy_until().0),
    }
}

/// `host:port` of a URL, with the scheme's port when it names none.
pub fn address(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let host = rest.split('/').next().unwrap_or_default().replace("localhost", "127.0.0.1");
    if host.rsplit(']').next().is_some_and(|tail| tail.contains(':')) {
        return host;
    }
    let port = if scheme == "https" { 443 } else { 80 };
    format!("{host}:{port}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_without_a_port_has_that_of_its_scheme() {
        assert_eq!(address("https://[::1]"), "[::1]:443");
        assert_eq!(address("http://n2/"), "n2:80");
        assert_eq!(address("http://localhost:2380"), "127.0.0.1:2380");
    }
}
