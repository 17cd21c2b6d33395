//! Faults of links and disks, and crash points. The kernel injects them, except those that depend on
//! etcd's messages or files.

use detcd::id::MemberId;
use detcd::proto::raftpb::MessageType;
use detsim_kernel::{CrashPoint, HostId};

use super::{CLIENTS, LoopWorld, Shared, host_of};
use crate::disk::{Fault, OperationKind, VirtualDisk};
use crate::fault::{
    CrashTrigger, DiskFault, End, FaultEffect, MessageClass, NetworkFault, Side, Trap,
};
use crate::world::WorldError;

/// The host at an end of a link.
pub(super) fn host_at(end: End) -> HostId {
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
    pub(super) fn drops_class(&mut self, index: usize, to: MemberId, kind: MessageType) -> bool {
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
    pub(super) fn count_message(&mut self, index: usize, kind: MessageType) -> Option<Side> {
        let Trap { side, occasion, count, .. } = self.hosts[index].crash_point.as_mut()?;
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
    pub(super) fn network_fault(&mut self, fault: &NetworkFault) -> Result<(), WorldError> {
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
    pub(super) fn disk_fault(&mut self, index: usize, fault: &DiskFault) -> Result<(), WorldError> {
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
            DiskFault::SyncLatency(time) => disk.inject(Fault::SyncTime(*time)),
            DiskFault::Bandwidth(bytes) => disk.inject(Fault::Bandwidth(*bytes)),
            DiskFault::SyncError => disk.inject(Fault::SyncError),
            DiskFault::WriteError => disk.inject(Fault::WriteError),
            DiskFault::ReadError => disk.inject(Fault::ReadError),
            DiskFault::Full => disk.inject(Fault::Full),
            DiskFault::ReadOnly => disk.inject(Fault::ReadOnly),
            DiskFault::LostWrite => disk.inject(Fault::LostWrite),
            DiskFault::MisdirectedWrite => disk.inject(Fault::MisdirectedWrite),
            DiskFault::SyncsLie => disk.inject(Fault::SyncsLie),
            DiskFault::NamesLie => disk.inject(Fault::NamesLie),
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
    pub(super) fn copy_host_disk(&mut self, from: usize, to: usize) -> Result<(), WorldError> {
        self.need_idle(from)?;
        self.need_idle(to)?;
        self.shared.fact(("copy disk", from, to));
        let Shared { kernel, hosts, .. } = &mut self.shared;
        kernel.disk(host_of(to)).take_copy(kernel.disk(host_of(from)));
        hosts[to].identity = hosts[from].identity.take();
        Ok(())
    }

    /// Sets or clears the point at which a host's process is killed.
    pub(super) fn set_crash_point(&mut self, index: usize, point: Option<Trap>) {
        use OperationKind::{Metadata, Sync, Write};
        self.shared.fact(("crash point", index, format!("{point:?}")));
        let host = &mut self.shared.hosts[index];
        (host.crash_point, host.crashes_after) = (point, None);
        let on_disk = point.and_then(|Trap { side, occasion, count, power, .. }| {
            let kinds: &[OperationKind] = match occasion {
                CrashTrigger::Write => &[Write],
                CrashTrigger::Sync => &[Sync],
                CrashTrigger::Name => &[Metadata],
                CrashTrigger::Disk => &[Write, Sync, Metadata],
                CrashTrigger::Send(_) => return None,
            };
            Some(CrashPoint { kinds, count, side, cuts_power: power })
        });
        self.shared.kernel.set_crash_point(host_of(index), on_disk);
    }
}
