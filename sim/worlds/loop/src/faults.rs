//! Faults of links and disks, and crash points. The kernel injects them, except those that depend
//! on etcd's messages or files.

use detcd::id::MemberId;
use detcd::proto::raftpb::MessageType;
use detsim_harness::world::{Faults, World, WorldError};
use detsim_hosts::{self as hosts, host_at};
use detsim_language::capability::Capability;
use detsim_language::fault::{
    CrashPoint, CrashTrigger, DiskFault, EffectCounts, Fault, FaultEffect, FaultTarget,
    LinkQuality, MessageClass, NetworkFault, Side,
};
use detsim_record::MemberIndex;

use super::{LoopWorld, Shared, host_of};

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
        hosts::members_of(fault).try_for_each(|index| self.need_member(index))?;
        self.shared.fact(("network", format!("{fault:?}")));
        let Shared { kernel, class_cuts, .. } = &mut self.shared;
        match *fault {
            NetworkFault::Cut { from, to, class } if class != MessageClass::All => {
                class_cuts.insert((host_at(from), host_at(to), class));
            }
            NetworkFault::Heal { from, to } => {
                class_cuts.retain(|cut| (cut.0, cut.1) != (host_at(from), host_at(to)));
            }
            NetworkFault::HealAll => class_cuts.clear(),
            _ => {}
        }
        hosts::inject_network(kernel, self.names.len(), fault);
        Ok(())
    }

    /// Applies a disk fault to a member.
    fn disk_fault(&mut self, index: MemberIndex, fault: &DiskFault) -> Result<(), WorldError> {
        self.need_member(index)?;
        if hosts::replaces_disk(fault) {
            self.need_idle(index)?;
        }
        self.shared.fact(("disk", index, format!("{fault:?}")));
        if fault.loses() {
            self.shared.observer.ledger.damaged(index);
        }
        let kernel = &mut self.shared.kernel;
        if let Some(super::Process::Detcd(detcd)) = &self.processes[index]
            && *fault == DiskFault::Recover
            && kernel.disk(host_of(index)).is_hung()
        {
            detcd.count_hung_jobs(kernel);
        }
        hosts::inject_disk(kernel, index, &self.shared.hosts[index].dirs, fault);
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
        self.shared.fact(("crash point", index, format!("{point:?}")));
        let host = &mut self.shared.hosts[index];
        (host.crash_point, host.crashes_after) = (point, None);
        self.shared.kernel.set_crash_point(host_of(index), point.and_then(hosts::on_disk));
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
        hosts::effect_counts(&self.shared.kernel, self.names.len(), target)
    }
}
