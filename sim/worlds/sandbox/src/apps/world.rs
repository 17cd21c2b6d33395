//! A world with applications, as the runner sees it. To the inner world, an application's host is
//! that of a member which never starts, so the faults of links and clocks need nothing here.

use std::time::Duration;

use detsim_client::app;
use detsim_guest::protocol::Event;
use detsim_harness::world::{
    Backups, Clients, DiskState, Faults, Hosts, Launch, LoginScope, MemberStatus, Simulation,
    World, WorldError, WorldEvent,
};
use detsim_hosts::{self as hosts, OnKernel, host_of};
use detsim_kernel::seed::RandomSource;
use detsim_kernel::{HostId, Kernel};
use detsim_language::capability::Capabilities;
use detsim_language::fault::{EffectCounts, Fault, FaultTarget, LinkQuality, Stall};
use detsim_record::{Call, Evidence, Internals, MemberIndex, MemberName, OpId, Release, Time};

use super::WithApps;
use crate::process::{Process, SIGTERM};

impl<W: OnKernel> WithApps<W> {
    fn hosts(&self) -> Vec<MemberIndex> {
        self.apps.keys().copied().collect()
    }

    fn killed(&mut self, host: MemberIndex, reason: &str) {
        self.reap(host);
        self.app(host).exit = Some(hosts::killed(reason));
    }

    /// Injects a fault into the process of an application. One that has just exited has none.
    fn signal(&mut self, host: MemberIndex, fault: &Fault) {
        let (kernel, id) = (self.inner.kernel(), host_of(host));
        let Some(process) = self.apps.get_mut(&host).and_then(|it| it.process.as_mut()) else {
            return;
        };
        kernel.trace.fact(kernel.now(), format!("{fault:?}"));
        match fault {
            Fault::Stop(_) => process.notify(kernel, &Event::Signal { number: SIGTERM }),
            Fault::Pause(_) => kernel.pause(id),
            Fault::Resume(_) => kernel.resume(id),
            _ => {
                kernel.kill(id);
                self.killed(host, "signal: killed");
            }
        }
    }
}

impl<W: OnKernel> World for WithApps<W> {
    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn now(&self) -> Time {
        self.inner.now()
    }

    fn advance(&mut self, until: Time) -> WorldEvent {
        self.advance_alone(until)
    }

    fn backups(&mut self) -> Option<&mut dyn Backups> {
        self.inner.backups()
    }

    fn simulation(&self) -> Option<&dyn Simulation> {
        Some(self)
    }

    fn simulation_mut(&mut self) -> Option<&mut dyn Simulation> {
        Some(self)
    }
}

impl<W: OnKernel> OnKernel for WithApps<W> {
    type Message = W::Message;
    type Task = W::Task;

    fn kernel(&mut self) -> &mut Kernel<W::Message, W::Task> {
        self.inner.kernel()
    }

    fn dispatch(&mut self, id: HostId, event: detsim_kernel::Event<W::Message, W::Task>) {
        match id.0.checked_sub(1).map(MemberIndex).filter(|it| self.apps.contains_key(it)) {
            Some(host) => self.handle(host, event),
            None => self.inner.dispatch(id, event),
        }
    }

    fn take_event(&mut self) -> Option<WorldEvent> {
        self.happened.pop_front().or_else(|| self.inner.take_event())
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

    fn check_flags(&self, launch: &Launch) -> Result<(), WorldError> {
        let of_member = || self.inner.check_flags(launch);
        launch.program.as_ref().map_or_else(of_member, |it| app::locate(it).map(drop))
    }

    fn add_member(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        self.inner.add_member(name)
    }

    fn add_app(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        let host = self.inner.add_member(name)?;
        self.apps.entry(host).or_default();
        Ok(host)
    }

    fn start(&mut self, member: MemberIndex, launch: &Launch) -> Result<(), WorldError> {
        match &launch.program {
            Some(program) => self.start_app(member, program, launch.wipe),
            None => self.inner.start(member, launch),
        }
    }

    fn status(&mut self, member: MemberIndex) -> MemberStatus {
        let Some(app) = self.apps.get(&member) else { return self.inner.status(member) };
        let (running, exit) = (app.process.is_some(), app.exit.clone());
        MemberStatus { running, ready: running, exit, ..MemberStatus::default() }
    }

    fn log_contains(&mut self, member: MemberIndex, text: &str) -> bool {
        match self.apps.get(&member) {
            Some(app) => app.output.contains(text),
            None => self.inner.log_contains(member, text),
        }
    }

    fn free_members(&mut self) {
        self.hosts().into_iter().for_each(|host| self.reap(host));
        self.inner.free_members();
    }

    fn evidence(&mut self) -> Evidence {
        self.free_members();
        let mut evidence = self.inner.evidence();
        for (host, app) in std::mem::take(&mut self.apps) {
            evidence.logs[host] = app.output.into_record();
        }
        evidence
    }
}

impl<W: OnKernel> Faults for WithApps<W> {
    fn inject(&mut self, fault: Fault) -> Result<(), WorldError> {
        match &fault {
            Fault::Kill(host) | Fault::Stop(host) | Fault::Pause(host) | Fault::Resume(host)
                if self.apps.contains_key(host) =>
            {
                self.signal(*host, &fault);
                Ok(())
            }
            Fault::PowerLoss(hosts) => {
                let apps = self.hosts().into_iter().filter(|host| hosts.contains(host));
                apps.for_each(|host| self.killed(host, "power loss"));
                self.inner.inject(fault)
            }
            _ => self.inner.inject(fault),
        }
    }

    fn check_stall(&self, stall: &Stall) -> Result<(), WorldError> {
        self.inner.check_stall(stall)
    }

    fn link_quality(&self) -> LinkQuality {
        self.inner.link_quality()
    }

    fn effect_counts(&self, target: FaultTarget) -> EffectCounts {
        self.inner.effect_counts(target)
    }
}

impl<W: OnKernel> Clients for WithApps<W> {
    fn invoke(&mut self, op: OpId, member: MemberIndex, call: &Call, timeout: Duration) {
        self.inner.invoke(op, member, call, timeout);
    }

    fn close(&mut self, op: OpId) {
        self.inner.close(op);
    }

    fn log_in(&mut self, token: &str, scope: LoginScope) {
        self.inner.log_in(token, scope);
    }
}

impl<W: OnKernel> Simulation for WithApps<W> {
    fn trace_hash(&self) -> u64 {
        self.inner.trace_hash()
    }

    fn hash_memory(&mut self) {
        self.hashes_memory = true;
        self.inner.hash_memory();
    }

    fn guest_cpu_time(&self) -> Duration {
        let running = self.apps.values().filter_map(|app| app.process.as_ref());
        self.inner.guest_cpu_time()
            + self.cpu_time
            + running.map(Process::cpu_time).sum::<Duration>()
    }

    fn keep_trace(&mut self) {
        self.inner.keep_trace();
    }

    fn trace(&self) -> Vec<String> {
        self.inner.trace()
    }

    fn branch(&mut self, number: u64, kinds: &[RandomSource]) {
        self.inner.branch(number, kinds);
        for host in self.hosts().into_iter().filter(|_| kinds.contains(&RandomSource::Clocks)) {
            let incarnation = self.inner.kernel().incarnation(host_of(host));
            let seed = self.seed_of(host, incarnation);
            self.app(host).process.iter_mut().for_each(|it| it.post(&Event::Seed { seed }));
        }
    }

    fn disk(&self, member: MemberIndex) -> DiskState {
        self.inner.disk(member)
    }

    fn enter(&mut self, member: MemberIndex, generation: usize) {
        self.inner.enter(member, generation);
    }

    fn internals(&mut self) -> Internals {
        self.inner.internals()
    }
}
