//! Faults. The kernel injects them, except signals and stalls, which the guest is told.

use detsim_guest::protocol::Event;
use detsim_harness::world::{Faults, World, WorldError};
use detsim_hosts::{self as hosts, host_of};
use detsim_language::capability::Capability;
use detsim_language::fault::{
    CrashPoint, DiskFault, EffectCounts, Fault, FaultEffect, FaultTarget, LinkQuality,
    MessageClass, NetworkFault, Stall,
};
use detsim_record::MemberIndex;

use super::{SandboxWorld, stalls};
use crate::process::SIGTERM;

impl Faults for SandboxWorld {
    fn inject(&mut self, fault: Fault) -> Result<(), WorldError> {
        self.admit(&fault)?;
        self.fact(format!("{fault:?}"));
        let kernel = &mut self.kernel;
        match fault {
            Fault::Kill(member) => {
                kernel.kill(host_of(member));
                self.killed(member, "signal: killed");
            }
            Fault::PowerLoss(members) => {
                for member in members {
                    self.kernel.power_off(host_of(member));
                    if self.members[member].running.is_some() {
                        self.killed(member, "power loss");
                    }
                }
            }
            Fault::Stop(member) => {
                let running = self.members[member].running.as_mut().expect("it was admitted");
                running.is_stopping = true;
                running.process.notify(kernel, &Event::Signal { number: SIGTERM });
            }
            Fault::Pause(member) => kernel.pause(host_of(member)),
            Fault::Resume(member) => kernel.resume(host_of(member)),
            Fault::CrashPoint(member, point) => self.set_crash_point(member, point)?,
            Fault::Processor(member, step) => kernel.set_step_time(host_of(member), step),
            Fault::Stall(member, stall) => {
                self.members[member].stall = stall;
                self.apply_stall(member)?;
            }
            Fault::Network(fault) => hosts::inject_network(kernel, self.names.len(), &fault),
            Fault::Resolve(name, Some(address)) => drop(kernel.names().insert(name, address)),
            Fault::Resolve(name, None) => drop(kernel.names().remove(&name)),
            Fault::Disk(member, fault) => self.disk_fault(member, &fault),
            Fault::CopyDisk(from, to) => {
                kernel.disk(host_of(to)).take_copy(kernel.disk(host_of(from)));
                self.members[to].identity = self.members[from].identity.take();
            }
            Fault::Clock(member, fault) => {
                kernel.skew_clocks(host_of(member), fault);
            }
        }
        Ok(())
    }

    fn check_stall(&self, stall: &Stall) -> Result<(), WorldError> {
        stalls::check(stall, &self.servers)
    }

    fn link_quality(&self) -> LinkQuality {
        self.link.clone()
    }

    fn effect_counts(&self, target: FaultTarget) -> EffectCounts {
        hosts::effect_counts(&self.kernel, self.names.len(), target)
    }
}

impl SandboxWorld {
    /// Fails unless a fault fits the state of its hosts.
    fn admit(&self, fault: &Fault) -> Result<(), WorldError> {
        match fault {
            Fault::Kill(member)
            | Fault::Stop(member)
            | Fault::Pause(member)
            | Fault::Resume(member) => self.need_running(*member),
            Fault::Disk(member, fault) if hosts::replaces_disk(fault) => self.need_idle(*member),
            Fault::CopyDisk(from, to) => self.need_idle(*from).and(self.need_idle(*to)),
            Fault::CrashPoint(member, _)
            | Fault::Processor(member, _)
            | Fault::Stall(member, _)
            | Fault::Disk(member, _)
            | Fault::Clock(member, _) => self.need_member(*member),
            Fault::PowerLoss(members) => members.iter().try_for_each(|it| self.need_member(*it)),
            Fault::Network(NetworkFault::Cut { class, .. }) if *class != MessageClass::All => {
                Err(self.unsupported(Capability::MessageClasses))
            }
            Fault::Network(fault) => {
                hosts::members_of(fault).try_for_each(|it| self.need_member(it))
            }
            Fault::Resolve(..) => Ok(()),
        }
    }

    fn set_crash_point(
        &mut self,
        member: MemberIndex,
        point: Option<CrashPoint>,
    ) -> Result<(), WorldError> {
        let of_messages = || self.unsupported(Capability::MessageClasses);
        let point = point.map(|it| hosts::on_disk(it).ok_or_else(of_messages)).transpose()?;
        self.members[member].crashes_without_power = point.is_some_and(|it| it.cuts_power);
        self.kernel.set_crash_point(host_of(member), point);
        Ok(())
    }

    fn disk_fault(&mut self, member: MemberIndex, fault: &DiskFault) {
        let (kernel, host) = (&mut self.kernel, &self.members[member]);
        if let Some(running) = &host.running
            && *fault == DiskFault::Recover
            && kernel.disk(host_of(member)).is_hung()
        {
            let hung = running.process.waiting_operations();
            kernel.count_on_host(host_of(member), FaultEffect::OperationHung, hung);
        }
        hosts::inject_disk(kernel, member, &host.dirs, fault);
    }
}
