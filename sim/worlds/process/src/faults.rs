//! Injects faults into real processes, with signals, TCP relays and changes to files. Any other
//! fault is refused.

use std::time::Duration;

use detsim_language::capability::Capability;
use detsim_language::fault::{
    DiskFault, EffectCounts, Fault, FaultEffect, FaultTarget, LinkQuality, MessageClass,
    NetworkFault,
};
use detsim_record::MemberIndex;
use detsim_world::{Faults, World, WorldError};

use crate::host::Host;
use crate::{ProcessWorld, damage, io_error};

impl Faults for ProcessWorld {
    fn inject(&mut self, fault: Fault) -> Result<(), WorldError> {
        match fault {
            Fault::Kill(member) => {
                if let Some(host) = self.running_after_reap(member) {
                    host.kill();
                }
                self.read_output(member);
                self.retire_connections(member);
                Ok(())
            }
            Fault::Stop(member) => self.running_after_reap(member).map_or(Ok(()), Host::terminate),
            Fault::Pause(member) => self.running_after_reap(member).map_or(Ok(()), Host::pause),
            Fault::Resume(member) => self.running_after_reap(member).map_or(Ok(()), Host::resume),
            Fault::Network(fault) => self.inject_network(&fault),
            Fault::Disk(member, fault) => self.inject_disk(member, &fault),
            Fault::UsualDisk(member, model) => self.members[member]
                .host
                .hardware
                .amend_usual_disk(&model)
                .map_err(disk_limit_error),
            Fault::Cores(member, cores) => self.give_cores(member, cores as usize),
            Fault::CopyDisk(from, to) => self.copy_disk(from, to),
            // These end faults that this world never injects, so there is nothing to do.
            Fault::CrashPoint(_, None)
            | Fault::Stall(_, None)
            | Fault::Processor(_, Duration::ZERO) => Ok(()),
            other => Err(detsim_hosts::faults::refusal(self, &other)),
        }
    }

    fn link_quality(&self) -> LinkQuality {
        // This is nominal. The relays add no delay to a link of this quality.
        let latency = (Duration::from_micros(200), Duration::from_millis(1));
        LinkQuality { latency, ..LinkQuality::LAN }
    }

    fn effect_counts(&self, target: FaultTarget) -> EffectCounts {
        match (target, &self.relays) {
            (FaultTarget::Link(from, to), Some(relays)) => relays.effect_counts((from, to)),
            (FaultTarget::Member(member), _) => {
                let mut effects = self.members[member].effects;
                let hardware = &self.members[member].host.hardware;
                effects.add_many(FaultEffect::OperationSlowed, hardware.slowed() as i64);
                effects
            }
            // Without relays, no fault can affect a link.
            (FaultTarget::Link(..), None) => EffectCounts::default(),
        }
    }
}

/// Converts a failure to slow down or throttle a disk into an error of the run.
pub fn disk_limit_error(error: std::io::Error) -> WorldError {
    WorldError::Harness(format!("cannot limit a disk: {error}"))
}

impl ProcessWorld {
    /// Reaps the processes that have exited, which queues their `Exited` events. Then returns a
    /// member's host, if its process is still running.
    fn running_after_reap(&mut self, member: MemberIndex) -> Option<&mut Host> {
        self.reap();
        let host = &mut self.members[member].host;
        host.is_running().then_some(host)
    }

    /// Reserves cores for a member's future processes, in place of those that it had.
    fn give_cores(&mut self, member: MemberIndex, cores: usize) -> Result<(), WorldError> {
        let all: usize = self.members.iter().map(|member| member.cores).sum();
        let member = &mut self.members[member];
        // The member's old cores are given back, so they do not count as taken.
        let taken = all - std::mem::replace(&mut member.cores, cores);
        member.host.hardware.take_cores(cores, taken).map_err(|error| WorldError::Unsupported {
            world: crate::NAME,
            what: format!("give a host cores of its own: {error}"),
        })
    }

    fn inject_network(&mut self, fault: &NetworkFault) -> Result<(), WorldError> {
        let Some(relays) = &self.relays else {
            return match fault {
                NetworkFault::Heal { .. } | NetworkFault::HealAll => Ok(()),
                _ => Err(self.unsupported(Capability::LinkFaults)),
            };
        };
        match fault {
            NetworkFault::HealAll => relays.heal_all(),
            NetworkFault::Heal { from, to } => relays.heal((*from, *to)),
            NetworkFault::Cut { class: MessageClass::All, from, to } => relays.cut((*from, *to)),
            NetworkFault::Cut { .. } => return Err(self.unsupported(Capability::MessageClasses)),
            NetworkFault::Reset { from, to } => relays.reset((*from, *to)),
            NetworkFault::HalfOpen { from, to } => relays.half_open((*from, *to)),
            NetworkFault::Quality { from, to, quality } => {
                let is_degraded = *quality != self.link_quality();
                relays.shape((*from, *to), is_degraded.then(|| quality.clone()));
            }
        }
        Ok(())
    }

    fn copy_disk(&mut self, from: MemberIndex, to: MemberIndex) -> Result<(), WorldError> {
        self.refuse_links()?;
        let Ok([source, target]) = self.members.get_disjoint_mut([from.0, to.0]) else {
            return Err(WorldError::Harness(
                "cannot copy a disk onto itself: name two different members".to_owned(),
            ));
        };
        let copied = target.host.copy_disk(&source.host);
        copied.map_err(|error| WorldError::Harness(format!("cannot copy a disk: {error}")))?;
        // The member's ID is on the disk, so the target takes it over. The source gives it up, so
        // that a search for the ID finds the target.
        self.members[to].identity = self.members[from].identity.take();
        Ok(())
    }

    /// Injects a disk fault. Damage counts as an effect only if there was something to damage.
    fn inject_disk(&mut self, member: MemberIndex, fault: &DiskFault) -> Result<(), WorldError> {
        self.refuse_links()?;
        let member = &mut self.members[member];
        let wal_dir = &member.wal_dir;
        let has_damaged = match fault {
            DiskFault::SyncLatency(_) | DiskFault::Bandwidth(_) | DiskFault::Iops(_) => {
                return member.host.hardware.disk_fault(fault).map_err(disk_limit_error);
            }
            DiskFault::Recover => {
                member.host.hardware.disk_fault(fault).map_err(disk_limit_error)?;
                return member.host.restore_capacity();
            }
            DiskFault::Full => {
                let is_filled = member.host.fill_disk()?;
                return if is_filled {
                    Ok(())
                } else {
                    Err(self.unsupported(Capability::FullDisks))
                };
            }
            DiskFault::TearLogTail => damage::tear_tail(wal_dir),
            // `Rot` may damage any record. This world does not choose one at random, and always
            // damages the middle one.
            DiskFault::CorruptLogMiddle | DiskFault::Rot => damage::corrupt_middle(wal_dir),
            DiskFault::Lose(missing) => damage::lose_segments(wal_dir, *missing),
            DiskFault::FileDamage(kind) => damage::damage_file(&member.snap_dir, *kind),
            DiskFault::Remember => return member.host.remember().map_err(io_error(wal_dir)),
            DiskFault::RollBack => member.host.roll_back(),
            // The other faults change how single disk operations behave, which a real disk does not
            // allow.
            _ => return Err(self.unsupported(Capability::DiskFaults)),
        };
        if has_damaged.map_err(io_error(wal_dir))? {
            member.effects.add(FaultEffect::Damage);
        }
        Ok(())
    }
}
