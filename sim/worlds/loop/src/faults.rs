//! The part of fault injection that only the loop world has. It sees raft's messages, so it can
//! drop those of one class, or crash a member when it sends one. `detsim_hosts::faults` does the
//! rest.

use detcd::id::MemberId;
use detcd::proto::raftpb::MessageType;
use detsim_hosts::{Testbed, host_at, host_of};
use detsim_language::fault::{
    CrashPoint, CrashTrigger, DiskFault, Fault, FaultEffect, MessageClass, NetworkFault, Side,
};
use detsim_record::MemberIndex;
use detsim_world::WorldError;

use super::{LoopWorld, Process, Shared};

/// The class of a raft message, if it has one. Only `MessageClass::All` covers the other messages,
/// such as forwarded proposals and transfers of leadership.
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
    /// Returns whether the link from a member to a peer drops this kind of message. If it does,
    /// this counts the loss as an effect of the fault.
    #[inline]
    pub(super) fn apply_class_cuts(
        &mut self,
        index: MemberIndex,
        to: MemberId,
        kind: MessageType,
    ) -> bool {
        if self.class_cuts.is_empty() {
            return false;
        }
        let Some((peer, class)) = self.index_of(index, to).zip(class_of(kind)) else {
            return false;
        };
        let is_cut = self.class_cuts.contains(&(host_of(index), host_of(peer), class));
        if is_cut {
            self.testbed.kernel.count_on_link(
                host_of(index),
                host_of(peer),
                FaultEffect::MessageLost,
            );
        }
        is_cut
    }

    /// Counts a raft message toward a member's crash point. If the message triggers the crash,
    /// returns whether it crashes before or after sending.
    #[inline]
    pub(super) fn count_message(&mut self, index: MemberIndex, kind: MessageType) -> Option<Side> {
        let CrashPoint { side, occasion, count, .. } =
            self.testbed.hosts[index].crash_point.as_mut()?;
        let CrashTrigger::Send(class) = *occasion else { return None };
        // `count` is the number of matching messages up to the crash, so 0 means that the point has
        // been reached already. The process can outlive that while it sends a snapshot.
        if *count == 0 || (class != MessageClass::All && class_of(kind) != Some(class)) {
            return None;
        }
        *count -= 1;
        (*count == 0).then_some(*side)
    }
}

impl LoopWorld {
    /// See `OnKernel::before_fault`.
    pub(super) fn prepare_for(&mut self, fault: &Fault) -> Result<(), WorldError> {
        let Shared { testbed, hosts, class_cuts, observer, .. } = &mut self.shared;
        if let Fault::Kill(member)
        | Fault::Stop(member)
        | Fault::Pause(member)
        | Fault::Resume(member) = *fault
            && let Some(Process::Tool(_)) = self.processes[member]
        {
            return Err(testbed.error(
                member,
                "is running an offline tool, which takes no signals: wait until it has ended",
            ));
        }
        trace(testbed, fault);
        match *fault {
            Fault::Stop(member) => self.stop_process(member),
            // Replacing a crash point also cancels a crash that waits for a snapshot transfer.
            Fault::CrashPoint(member, _) => hosts[member].crashes_after = None,
            Fault::Network(NetworkFault::Cut { from, to, class }) if class != MessageClass::All => {
                class_cuts.insert((host_at(from), host_at(to), class));
            }
            Fault::Network(NetworkFault::Heal { from, to }) => {
                class_cuts.retain(|(sender, receiver, _)| {
                    (*sender, *receiver) != (host_at(from), host_at(to))
                });
            }
            Fault::Network(NetworkFault::HealAll) => class_cuts.clear(),
            Fault::Disk(member, ref fault) if fault.loses_synced_data() => {
                observer.ledger.damaged(member)
            }
            // The jobs that still wait when the disk recovers are those that the hang has held up.
            Fault::Disk(member, DiskFault::Recover) if testbed.disk(member).is_hung() => {
                if let Some(Process::Detcd(detcd)) = &self.processes[member] {
                    detcd.count_hung_jobs(&mut testbed.kernel);
                }
            }
            // The identity moves to the copy, so that `index_of` finds the member on its new host.
            Fault::CopyDisk(from, to) => hosts[to].identity = hosts[from].identity.take(),
            // `detsim_hosts::faults` performs the other faults without this world's help.
            _ => {}
        }
        Ok(())
    }
}

/// Adds a fault to the trace. Changing the form of a fact changes the trace hash of every run that
/// has this fault. A new fault needs no arm here, because the last arm traces its `Debug` text.
fn trace(testbed: &mut Testbed, fault: &Fault) {
    match fault {
        Fault::Kill(member) => testbed.fact(("kill", member)),
        Fault::PowerLoss(all) => {
            for member in all {
                testbed.fact(("power loss", member));
            }
        }
        Fault::Stop(member) => testbed.fact(("stop", member)),
        Fault::Pause(member) => testbed.fact(("pause", member)),
        Fault::Resume(member) => testbed.fact(("resume", member)),
        Fault::CrashPoint(member, point) => {
            testbed.fact(("crash point", member, format!("{point:?}")))
        }
        Fault::Processor(member, step) => testbed.fact(("processor", member, step)),
        // This world has no stalls, so the end of one changes nothing.
        Fault::Stall(_, None) => {}
        Fault::Network(fault) => testbed.fact(("network", format!("{fault:?}"))),
        Fault::Resolve(name, address) => testbed.fact(("resolve", name, address)),
        Fault::Disk(member, fault) => testbed.fact(("disk", member, format!("{fault:?}"))),
        Fault::CopyDisk(from, to) => testbed.fact(("copy disk", from, to)),
        Fault::Clock(member, fault) => testbed.fact(("clock", member, format!("{fault:?}"))),
        other => testbed.fact(format!("{other:?}")),
    }
}
