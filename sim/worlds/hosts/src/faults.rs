//! Injects faults into every world on the kernel.
//!
//! A new `Fault` that the kernel can perform needs an arm in `requirements` and one in [`inject`].
//! No world has to change. The process world answers a fault that it does not know with
//! [`refusal`].

use detsim_kernel::HostId;
use detsim_language::capability::{Capabilities, Capability};
use detsim_language::fault::{
    CrashPoint, CrashTrigger, DiskFault, End, Fault, FaultEffect, FileDamage, MessageClass,
    NetworkFault,
};
use detsim_record::MemberIndex;
use detsim_world::{World, WorldError};

use crate::disk::{Fault as DeviceFault, OperationKind, PageCache, VirtualDisk};
use crate::{
    Host, Kernel, OnKernel, POWER_LOSS, SIGKILL, Testbed, host_at, host_of, killed, member_on,
};

/// A constant list of the given capabilities, followed by those of every world on the kernel.
#[macro_export]
macro_rules! with_kernel_capabilities {
    ($($own:ident),*) => {{
        use detsim_language::capability::Capability::*;
        &[$($own,)* VirtualTime, LinkFaults, HostNames, PowerLoss, CrashPoints, DiskFaults,
          SlowDisks, ThrottledDisks, FullDisks, ClockFaults, SlowProcessors, Backups, Imports,
          RangeStream, Http, Detcd]
    }};
}

/// The state in which a fault must find its hosts.
#[derive(Clone, Copy)]
enum HostState {
    Any,
    Running,
    /// Neither the member nor a sidecar runs, so no process has the disk open.
    Idle,
}

/// What must hold for a fault to be injected.
struct Requirements {
    /// The capability that the world needs, if the fault needs one.
    capability: Option<Capability>,
    /// The members whose hosts the fault affects.
    members: Vec<MemberIndex>,
    state: HostState,
}

fn requirements(fault: &Fault, capabilities: &Capabilities) -> Requirements {
    use HostState::{Any, Idle, Running};
    let (capability, members, state) = match *fault {
        Fault::Kill(member)
        | Fault::Stop(member)
        | Fault::Pause(member)
        | Fault::Resume(member) => (None, vec![member], Running),
        Fault::PowerLoss(ref all) => (Some(Capability::PowerLoss), all.clone(), Any),
        Fault::CrashPoint(member, Some(point)) => {
            (Some(point.occasion.capability()), vec![member], Any)
        }
        Fault::CrashPoint(member, None) => (Some(Capability::CrashPoints), vec![member], Any),
        Fault::Processor(member, _) => (Some(Capability::SlowProcessors), vec![member], Any),
        Fault::Stall(member, Some(_)) => (Some(Capability::Stalls), vec![member], Any),
        Fault::Stall(member, None) => (None, vec![member], Any),
        Fault::Intercept(ref all, _) => (Some(Capability::Apps), all.clone(), Any),
        Fault::Network(ref cut @ NetworkFault::Cut { class, .. }) if class != MessageClass::All => {
            (Some(Capability::MessageClasses), members_of(cut), Any)
        }
        Fault::Network(ref fault) => (Some(Capability::LinkFaults), members_of(fault), Any),
        Fault::Resolve(..) => (Some(Capability::HostNames), Vec::new(), Any),
        // A real binary maps its database, and a simulated mapping would not show the damage.
        Fault::Disk(member, DiskFault::FileDamage(FileDamage::RotValue))
            if capabilities.has(Capability::Internals) =>
        {
            (None, vec![member], Any)
        }
        Fault::Disk(
            member,
            DiskFault::RollBack | DiskFault::Lose(_) | DiskFault::FileDamage(_),
        ) => (None, vec![member], Idle),
        Fault::Disk(member, DiskFault::SyncLatency(_)) | Fault::UsualDisk(member, _) => {
            (Some(Capability::SlowDisks), vec![member], Any)
        }
        Fault::Cores(member, _) => (Some(Capability::Cores), vec![member], Idle),
        Fault::Disk(member, _) => (Some(Capability::DiskFaults), vec![member], Any),
        Fault::CopyDisk(from, to) => (None, vec![from, to], Idle),
        Fault::Clock(member, _) => (Some(Capability::ClockFaults), vec![member], Any),
        Fault::Install(..) => (Some(Capability::HostSetup), Vec::new(), Any),
    };
    Requirements { capability, members, state }
}

/// Injects a fault, or ends one. A signal for an application that has exited has no effect.
///
/// # Errors
///
/// If the world lacks the capability, or the fault does not fit the state of its hosts.
pub fn inject(world: &mut impl OnKernel, fault: Fault) -> Result<(), WorldError> {
    let testbed = world.testbed();
    let Requirements { capability, members, state } = requirements(&fault, &testbed.capabilities);
    if capability.is_some_and(|needed| !testbed.capabilities.has(needed)) {
        return Err(refusal(world, &fault));
    }
    for member in members {
        testbed.need_member(member)?;
        match state {
            HostState::Any => {}
            HostState::Idle => testbed.need_unmounted(member)?,
            HostState::Running if testbed.has_process(member) => {}
            // An application may have exited without the runner knowing yet.
            HostState::Running if testbed.hosts[member].is_app => return Ok(()),
            HostState::Running => {
                return Err(testbed.error(member, "is not running: start it first"));
            }
        }
    }
    world.before_fault(&fault)?;
    let Testbed { kernel, hosts, .. } = world.testbed_mut();
    match fault {
        Fault::Kill(member) => {
            kernel.kill(host_of(member));
            world.killed(member, killed(SIGKILL));
        }
        Fault::PowerLoss(members) => {
            for member in members {
                cut_power(world, member);
            }
        }
        // These faults do not involve the kernel. `before_fault` has already applied them.
        Fault::Stop(_)
        | Fault::Stall(..)
        | Fault::Intercept(..)
        | Fault::Cores(..)
        | Fault::Install(..) => {}
        Fault::Pause(member) => kernel.pause(host_of(member)),
        Fault::Resume(member) => kernel.resume(host_of(member)),
        Fault::CrashPoint(member, point) => {
            hosts[member].crash_point = point;
            kernel.set_crash_point(host_of(member), point.and_then(disk_crash_point));
        }
        Fault::Processor(member, step) => kernel.set_step_time(host_of(member), step),
        Fault::Network(fault) => inject_network(kernel, hosts.len(), &fault),
        Fault::Resolve(name, Some(address)) => {
            kernel.names().insert(name, address);
        }
        Fault::Resolve(name, None) => {
            kernel.names().remove(&name);
        }
        Fault::Disk(member, fault) => inject_disk(world.testbed_mut(), member, &fault),
        Fault::UsualDisk(member, model) => kernel.disk(host_of(member)).set_model(&model),
        Fault::CopyDisk(from, to) => {
            kernel.disk(host_of(to)).copy_durably_from(kernel.disk(host_of(from)))
        }
        Fault::Clock(member, fault) => kernel.skew_clocks(host_of(member), fault),
    }
    Ok(())
}

/// The error of a world that cannot inject a fault. It names the capability that the fault needs.
pub fn refusal(world: &impl World, fault: &Fault) -> WorldError {
    match requirements(fault, world.capabilities()).capability {
        Some(capability) => world.unsupported(capability),
        None => WorldError::Unsupported { world: world.name(), what: format!("inject {fault:?}") },
    }
}

/// Cuts a machine's power, and reports the end of each process on it, including sidecars.
fn cut_power(world: &mut impl OnKernel, member: MemberIndex) {
    let kernel = &mut world.testbed_mut().kernel;
    let running = kernel.processes_with(host_of(member));
    kernel.power_off(host_of(member));
    for host in running {
        world.killed(member_on(host), killed(POWER_LOSS));
    }
}

/// The members at the ends of the link that a fault concerns.
fn members_of(fault: &NetworkFault) -> Vec<MemberIndex> {
    let ends = match *fault {
        NetworkFault::Cut { from, to, .. }
        | NetworkFault::Heal { from, to }
        | NetworkFault::Reset { from, to }
        | NetworkFault::HalfOpen { from, to }
        | NetworkFault::Quality { from, to, .. } => [from, to],
        NetworkFault::HealAll => [End::Clients; 2],
    };
    let member = |end| if let End::Member(index) = end { Some(index) } else { None };
    ends.into_iter().filter_map(member).collect()
}

/// Injects a network fault. The kernel cannot tell raft's messages apart, so a partition that drops
/// only one class is left to `before_fault`.
fn inject_network(kernel: &mut Kernel, member_count: usize, fault: &NetworkFault) {
    match *fault {
        NetworkFault::Cut { from, to, class: MessageClass::All } => {
            kernel.cut(host_at(from), host_at(to))
        }
        NetworkFault::Cut { .. } => {}
        NetworkFault::Heal { from, to } => kernel.heal(host_at(from), host_at(to)),
        NetworkFault::HealAll => {
            // The clients' host comes before those of the members.
            let hosts = || (0..=member_count).map(HostId);
            for from in hosts() {
                for to in hosts() {
                    kernel.set_quality(from, to, None);
                    kernel.heal(from, to);
                }
            }
        }
        NetworkFault::Reset { from, to } => kernel.reset(host_at(from), host_at(to)),
        NetworkFault::HalfOpen { from, to } => kernel.leave_half_open(host_at(from), host_at(to)),
        NetworkFault::Quality { from, to, ref quality } => {
            kernel.set_quality(host_at(from), host_at(to), Some(quality));
        }
    }
}

/// Injects a disk fault, and counts it as an effect if it has damaged a file.
fn inject_disk(testbed: &mut Testbed, member: MemberIndex, fault: &DiskFault) {
    let is_running = testbed.has_process(member);
    let kernel = &mut testbed.kernel;
    let Host { wal_dir, snap_dir, .. } = &testbed.hosts[member];
    let host = host_of(member);
    let disk = VirtualDisk::over(kernel.disk(host).clone(), PageCache::default());
    let mut is_damaged = false;
    match fault {
        DiskFault::SyncLatency(time) => disk.inject(DeviceFault::SyncTime(*time)),
        DiskFault::Bandwidth(bytes) => disk.inject(DeviceFault::Bandwidth(*bytes)),
        DiskFault::Iops(requests) => disk.inject(DeviceFault::Iops(*requests)),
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
        // A corrupt meta page makes bbolt fall back to the previous commit. An interrupted commit
        // may have overwritten that commit's pages, which etcd cannot notice, so the damage is
        // skipped. A world with `Internals` runs only detcd, and always gets the damage.
        DiskFault::FileDamage(FileDamage::RotMeta)
            if !testbed.capabilities.has(Capability::Internals)
                && !disk.has_finished_its_commit(snap_dir) => {}
        DiskFault::FileDamage(harm) if is_running => {
            is_damaged = disk.damage_open_file(snap_dir, *harm).is_some();
        }
        DiskFault::FileDamage(harm) => is_damaged = disk.damage_file(snap_dir, *harm).is_some(),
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

/// The kernel's crash point, if the trigger is a disk operation.
fn disk_crash_point(point: CrashPoint) -> Option<detsim_kernel::CrashPoint> {
    use OperationKind::{Metadata, Sync, Write};
    let CrashPoint { side, occasion, count, power, names_only, .. } = point;
    let kinds: &[OperationKind] = match occasion {
        CrashTrigger::Write => &[Write],
        CrashTrigger::Sync => &[Sync],
        CrashTrigger::Name => &[Metadata],
        CrashTrigger::Disk => &[Write, Sync, Metadata],
        CrashTrigger::Send(_) | CrashTrigger::Stall => return None,
    };
    Some(detsim_kernel::CrashPoint { kinds, count, side, cuts_power: power, names_only })
}
