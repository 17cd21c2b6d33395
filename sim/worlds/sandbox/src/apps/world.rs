//! Routes the runner's calls and the kernel's events to an application or to the inner world. To
//! the inner world, an application's host looks like that of a member which never starts.

use std::time::Duration;

use detsim_hosts::{CLIENTS, CpuUsage, Event, OnKernel, POWER_LOSS, Testbed, killed, member_on};
use detsim_kernel::HostId;
use detsim_language::capability::Capability;
use detsim_language::fault::{End, Fault, Stall};
use detsim_record::{Evidence, Internals, MemberIndex, MemberName, Release};
use detsim_world::sidecars::Sidecars;
use detsim_world::{
    Backups, Exit, GuestProcess, Hosts, Launch, MemberStatus, WorldError, WorldEvent,
};

use super::WithApps;
use crate::process::Process;

detsim_hosts::implement_world!(WithApps<W>);

impl<W: OnKernel> OnKernel for WithApps<W> {
    fn testbed(&self) -> &Testbed {
        self.inner.testbed()
    }

    fn testbed_mut(&mut self) -> &mut Testbed {
        self.inner.testbed_mut()
    }

    fn dispatch(&mut self, id: HostId, event: Event) {
        let has_crashed = matches!(event, Event::Crashed);
        if id != CLIENTS && self.apps.contains_key(&member_on(id)) {
            self.handle(member_on(id), event);
        } else {
            self.inner.dispatch(id, event);
        }
        if has_crashed {
            self.reap_powerless(member_on(id));
        }
    }

    fn take_event(&mut self) -> Option<WorldEvent> {
        self.happened.pop_front().or_else(|| self.inner.take_event())
    }

    fn before_fault(&mut self, fault: &Fault) -> Result<(), WorldError> {
        // The inner world does not know an application's process, so signals to it are traced and
        // delivered here. The caller then kills, pauses or resumes the process in the kernel.
        if let Fault::Kill(host) | Fault::Stop(host) | Fault::Pause(host) | Fault::Resume(host) =
            fault
            && let Some(process) = self.apps.get_mut(host).and_then(|app| app.process.as_mut())
        {
            let testbed = self.inner.testbed_mut();
            testbed.fact(format!("{fault:?}"));
            if let Fault::Stop(_) = fault {
                process.terminate(&mut testbed.kernel);
            }
            return Ok(());
        }
        if let Fault::Intercept(hosts, interception) = fault {
            self.testbed_mut().fact(format!("{fault:?}"));
            self.intercept(hosts, interception.as_ref());
            return Ok(());
        }
        if let Fault::PowerLoss(hosts) = fault {
            // Applications end before members, whatever the order of the hosts.
            for host in Vec::from_iter(self.apps.keys().copied()) {
                if hosts.contains(&host) {
                    self.killed(host, killed(POWER_LOSS));
                }
            }
        }
        self.inner.before_fault(fault)?;
        if let Fault::Install(End::Member(member), _) = fault {
            self.update_files(*member);
        }
        Ok(())
    }

    fn killed(&mut self, host: MemberIndex, exit: Exit) {
        if !self.apps.contains_key(&host) {
            return self.inner.killed(host, exit);
        }
        self.reap(host);
        self.testbed_mut().hosts[host].exit = Some(exit);
    }

    fn reseed(&mut self, host: MemberIndex) {
        match self.apps.get_mut(&host).and_then(|app| app.process.as_mut()) {
            Some(process) => process.reseed(self.inner.testbed(), host),
            None => self.inner.reseed(host),
        }
    }

    fn enter_generation(&mut self, member: MemberIndex, generation: usize) {
        self.inner.enter_generation(member, generation);
    }

    fn take_internals(&mut self) -> Internals {
        self.inner.take_internals()
    }

    fn guest(&self, host: MemberIndex) -> Option<GuestProcess> {
        let Some(app) = self.apps.get(&host) else { return self.inner.guest(host) };
        app.process.as_ref()?.describe()
    }

    fn quit_guest(&mut self, host: MemberIndex) -> Option<String> {
        let Some(app) = self.apps.get_mut(&host) else { return self.inner.quit_guest(host) };
        Some(app.process.take()?.quit(&self.inner.testbed().kernel))
    }

    fn cpu_usage(&self, host: MemberIndex) -> Option<CpuUsage> {
        self.inner.cpu_usage(host)
    }

    fn cpu_time(&self) -> Duration {
        let running = self.apps.values().filter_map(|app| app.process.as_ref());
        self.inner.cpu_time() + self.cpu_time + running.map(Process::cpu_time).sum::<Duration>()
    }
}

impl<W: OnKernel> Hosts for WithApps<W> {
    fn members(&self) -> &[MemberName] {
        self.inner.members()
    }

    fn peer_url(&self, member: MemberIndex) -> String {
        self.inner.peer_url(member)
    }

    fn client_url(&self, member: MemberIndex) -> String {
        self.inner.client_url(member)
    }

    fn releases(&self) -> Vec<Option<Release>> {
        self.inner.releases()
    }

    fn ignored_variables(&self, launch: &Launch) -> Result<Vec<String>, WorldError> {
        self.inner.ignored_variables(launch)
    }

    fn check_flags(&self, launch: &Launch) -> Result<(), WorldError> {
        match &launch.program {
            Some(program) => self.check_program(program),
            None => self.inner.check_flags(launch),
        }
    }

    fn check_stall(&self, stall: &Stall) -> Result<(), WorldError> {
        self.inner.check_stall(stall)
    }

    fn add_member(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        self.inner.add_member(name)
    }

    fn add_app(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        let host = self.inner.add_member(name)?;
        self.apps.entry(host).or_default();
        self.testbed_mut().hosts[host].is_app = true;
        // Applications rely on the journal of ext4, so they get it beside simulated members too.
        self.testbed().disk(host).enable_journal();
        Ok(host)
    }

    fn sidecars(&mut self) -> Option<&mut dyn Sidecars> {
        self.testbed().capabilities.has(Capability::Sidecars).then_some(self)
    }

    fn backups(&mut self) -> Option<&mut dyn Backups> {
        self.inner.backups()
    }

    fn start(&mut self, member: MemberIndex, launch: &Launch) -> Result<(), WorldError> {
        match &launch.program {
            Some(program) => self.start_app(member, program, launch.wipe),
            None => self.inner.start(member, launch),
        }
    }

    fn status(&mut self, member: MemberIndex) -> MemberStatus {
        let Some(app) = self.apps.get(&member) else { return self.inner.status(member) };
        let running = app.process.is_some();
        let exit = self.testbed().hosts[member].exit.clone();
        MemberStatus { running, ready: running, exit, ..MemberStatus::default() }
    }

    fn stacks(&mut self, member: MemberIndex) -> Vec<detsim_record::Stack> {
        if self.apps.contains_key(&member) { Vec::new() } else { self.inner.stacks(member) }
    }

    fn log_contains(&mut self, member: MemberIndex, text: &str) -> bool {
        match self.apps.get(&member) {
            Some(app) => app.output.contains(text),
            None => self.inner.log_contains(member, text),
        }
    }

    fn free_members(&mut self) {
        for host in Vec::from_iter(self.apps.keys().copied()) {
            self.reap(host);
        }
        self.inner.free_members();
    }

    fn evidence(&mut self) -> Evidence {
        // Reaping the applications completes their logs and `checksums_read`.
        self.free_members();
        let mut evidence = self.inner.evidence();
        evidence.files =
            (!self.checksums_read.is_empty()).then(|| crate::inputs::summary(&self.checksums_read));
        for (host, app) in std::mem::take(&mut self.apps) {
            evidence.logs[host] = app.output.into_record();
        }
        evidence
    }
}
