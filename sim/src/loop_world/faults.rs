//! Faults of links and disks, and crash points. The kernel injects them, except those that depend
//! on etcd's messages or files.

use detcd::id::MemberId;
use detcd::proto::raftpb::MessageType;
use detsim_kernel::HostId;
use detsim_record::MemberIndex;

use super::{CLIENTS, LoopWorld, Shared, host_of};
use crate::capability::Capability;
use crate::disk::{Fault as DeviceFault, OperationKind, VirtualDisk};
use crate::fault::{
    CrashPoint, CrashTrigger, DiskFault, EffectCounts, End, Fault, FaultEffect, FaultTarget,
    LinkQuality, MessageClass, NetworkFault, Side,
};
use crate::world::{Faults, World, WorldError};

/// The host at an end of a link.
fn host_at(end: End) -> HostId {
    match end {
        End::Clients => CLIENTS,
        End::Member(index) => host_of(index),
    }
}

/// The class of a raft message, if it has one.
fn class_of(kind: MessageType) -> Option<MessageClass> {
    use MessageType as Kind;
    match kind {
        Kind::MsgHeartbeat | Kind::MsgHeartbeatResp => Some(MessageClass::Heartbeats),
        Kind::MsgApp | Kind::MsgAppResp => Some(MessageClass::Appends),
        Kind::MsgVote | Kind::MsgVoteResp | Kind::MsgPreVote | Kind::MsgPreVoteResp => {
            Some(MessageClass::Votes)
        }
        Kind::MsgReadIndex | Kind::MsgReadIndexResp => Some(MessageClass::ReadIndex),
        Kind::MsgSnap => Some(MessageClass::Snapshots),
        _ => None,
    }
}

impl Shared {
    /// Whether the link from a member to a peer drops this kind of message. If so, counts one.
    #[inline]
    pub(super) fn drops_class(
        &mut self,
        index: MemberIndex,
        to: MemberId,
        kind: MessageType,
    ) -> bool {
        if self.class_cuts.is_empty() {
            return false;
        }
        let cut = self.index_of(index, to).zip(class_of(kind));
        let cut = cut.map(|(there, class)| (host_of(index), host_of(there), class));
        let Some((from, to, _)) = cut.filter(|cut| self.class_cuts.contains(cut)) else {
            return false;
        };
        self.kernel.count_on_link(from, to, FaultEffect::MessageLost);
        true
    }

    /// Counts a raft message toward a member's crash point. Returns its side if this is it.
    #[inline]
    pub(super) fn count_message(&mut self, index: MemberIndex, kind: MessageType) -> Option<Side> {
        let CrashPoint { side, occasion, count, .. } = self.hosts[index].crash_point.as_mut()?;
        let CrashTrigger::Send(class) = *occasion else { return None };
        if *count == 0 || class != MessageClass::All && class_of(kind) != Some(class) {
            return None;
        }
        *count -= 1;
        (*count == 0).then_some(*side)
    }
}

impl LoopWorld {
    /// Applies a network fault.
    fn network_fault(&mut self, fault: &NetworkFault) -> Result<(), WorldError> {
        let (from, to) = match fault {
            NetworkFault::Cut { from, to, .. }
            | NetworkFault::Heal { from, to }
            | NetworkFault::Reset { from, to }
            | NetworkFault::HalfOpen { from, to }
            | NetworkFault::Quality { from, to, .. } => (*from, *to),
            NetworkFault::HealAll => (End::Clients, End::Clients),
        };
        for end in [from, to] {
            if let End::Member(index) = end {
                self.need_member(index)?;
            }
        }
        self.shared.fact(("network", format!("{fault:?}")));
        let (from, to) = (host_at(from), host_at(to));
        let Shared { kernel, class_cuts, .. } = &mut self.shared;
        match fault {
            NetworkFault::Cut { class: MessageClass::All, .. } => kernel.cut(from, to),
            NetworkFault::Cut { class, .. } => _ = class_cuts.insert((from, to, *class)),
            NetworkFault::Heal { .. } => {
                class_cuts.retain(|cut| (cut.0, cut.1) != (from, to));
                kernel.heal(from, to);
            }
            NetworkFault::HealAll => {
                class_cuts.clear();
                let hosts = || (0..=self.names.len()).map(HostId);
                for (from, to) in hosts().flat_map(|from| hosts().map(move |to| (from, to))) {
                    kernel.set_quality(from, to, None);
                    kernel.heal(from, to);
                }
            }
            NetworkFault::Reset { .. } => kernel.reset(from, to),
            NetworkFault::HalfOpen { .. } => kernel.leave_half_open(from, to),
            NetworkFault::Quality { quality, .. } => kernel.set_quality(from, to, Some(quality)),
        }
        Ok(())
    }

    /// Applies a disk fault to a member.
    fn disk_fault(&mut self, index: MemberIndex, fault: &DiskFault) -> Result<(), WorldError> {
        self.need_member(index)?;
        if matches!(fault, DiskFault::RollBack | DiskFault::Lose(_) | DiskFault::FileDamage(_)) {
            self.need_idle(index)?;
        }
        self.shared.fact(("disk", index, format!("{fault:?}")));
        if fault.loses() {
            self.shared.observer.ledger.damaged(index);
        }
        let (host, kernel) = (host_of(index), &mut self.shared.kernel);
        let disk = VirtualDisk(kernel.disk(host).clone());
        let (wal_dir, snap_dir) = &self.shared.hosts[index].dirs;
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
            DiskFault::Lose(missing) => {
                is_damaged = !disk.lose_segments(wal_dir, *missing).is_empty()
            }
            DiskFault::FileDamage(harm) => is_damaged = disk.harm(snap_dir, *harm).is_some(),
            DiskFault::TearLogTail => is_damaged = disk.tear_log_tail(wal_dir).is_some(),
            DiskFault::CorruptLogMiddle => is_damaged = disk.corrupt_log_middle(wal_dir).is_some(),
            DiskFault::Rot => is_damaged = disk.rot_log(wal_dir).is_some(),
            DiskFault::Hang => kernel.hang_disk(host),
            DiskFault::Remember => kernel.remember_disk(host),
            DiskFault::RollBack => kernel.roll_back_disk(host),
            DiskFault::Recover => {
                if let Some(super::Process::Detcd(detcd)) = &self.processes[index]
                    && disk.is_hung()
                {
                    detcd.count_hung_jobs(kernel);
                }
                kernel.recover_disk(host);
            }
        }
        kernel.count_on_host(host, FaultEffect::Damage, usize::from(is_damaged));
        Ok(())
    }

    /// Copies one host's disk to another's, durably.
    fn copy_host_disk(&mut self, from: MemberIndex, to: MemberIndex) -> Result<(), WorldError> {
        self.need_idle(from)?;
        self.need_idle(to)?;
        self.shared.fact(("copy disk", from, to));
        let Shared { kernel, hosts, .. } = &mut self.shared;
        kernel.disk(host_of(to)).take_copy(kernel.disk(host_of(from)));
        hosts[to].identity = hosts[from].identity.take();
        Ok(())
    }

    /// Sets or clears the point at which a host's process is killed.
    pub(super) fn set_crash_point(&mut self, index: MemberIndex, point: Option<CrashPoint>) {
        use OperationKind::{Metadata, Sync, Write};
        self.shared.fact(("crash point", index, format!("{point:?}")));
        let host = &mut self.shared.hosts[index];
        (host.crash_point, host.crashes_after) = (point, None);
        let on_disk = point.and_then(|CrashPoint { side, occasion, count, power, .. }| {
            let kinds: &[OperationKind] = match occasion {
                CrashTrigger::Write => &[Write],
                CrashTrigger::Sync => &[Sync],
                CrashTrigger::Name => &[Metadata],
                CrashTrigger::Disk => &[Write, Sync, Metadata],
                CrashTrigger::Send(_) => return None,
            };
            Some(detsim_kernel::CrashPoint { kinds, count, side, cuts_power: power })
        });
        self.shared.kernel.set_crash_point(host_of(index), on_disk);
    }
}

impl Faults for LoopWorld {
    fn inject(&mut self, fault: Fault) -> Result<(), WorldError> {
        match fault {
            Fault::Kill(member) => self.kill_process(member)?,
            Fault::PowerLoss(members) => {
                members.iter().try_for_each(|member| self.need_member(*member))?;
                members.iter().for_each(|member| self.cut_power(*member));
            }
            Fault::Stop(member) => self.stop_process(member)?,
            Fault::Pause(member) => {
                self.need_running(member)?;
                self.shared.fact(("pause", member));
                self.shared.kernel.pause(host_of(member));
            }
            Fault::Resume(member) => {
                self.need_running(member)?;
                self.shared.fact(("resume", member));
                self.shared.kernel.resume(host_of(member));
            }
            Fault::CrashPoint(member, point) => {
                self.need_member(member)?;
                self.set_crash_point(member, point);
            }
            Fault::Processor(member, step) => {
                self.need_member(member)?;
                self.slow_down(member, step);
            }
            Fault::Stall(member, None) => self.need_member(member)?,
            Fault::Stall(..) => return Err(self.unsupported(Capability::Stalls)),
            Fault::Network(fault) => self.network_fault(&fault)?,
            Fault::Resolve(name, address) => {
                self.shared.fact(("resolve", &name, address));
                match address {
                    Some(address) => self.shared.kernel.names().insert(name, address),
                    None => self.shared.kernel.names().remove(&name),
                };
            }
            Fault::Disk(member, fault) => self.disk_fault(member, &fault)?,
            Fault::CopyDisk(from, to) => self.copy_host_disk(from, to)?,
            Fault::Clock(member, fault) => {
                self.need_member(member)?;
                self.shared.fact(("clock", member, format!("{fault:?}")));
                self.shared.kernel.skew_clocks(host_of(member), fault);
            }
        }
        Ok(())
    }

    fn link_quality(&self) -> LinkQuality {
        self.shared.options.peers.clone()
    }

    fn effect_counts(&self, target: FaultTarget) -> EffectCounts {
        let kernel = &self.shared.kernel;
        match target {
            FaultTarget::Link(from, to) => kernel.link_effects(host_at(from), host_at(to)),
            FaultTarget::Member(index) if index.0 < self.names.len() => {
                kernel.host_effects(host_of(index))
            }
            FaultTarget::Member(_) => EffectCounts::default(),
        }
    }
}
