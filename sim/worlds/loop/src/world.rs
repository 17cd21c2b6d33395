//! The loop world as the runner sees it.

use std::time::Duration;

use detsim_harness::world::{
    Backups, Clients, DiskState, Hosts, Launch, LoginScope, MemberStatus, Simulation, World,
    WorldError, WorldEvent,
};
use detsim_hosts::OnKernel;
use detsim_kernel::seed::RandomSource;
use detsim_kernel::{Event, HostId};
use detsim_language::capability::Capabilities;
use detsim_record::{Call, Evidence, Internals, MemberIndex, MemberName, OpId, PerMember, Time};

use super::observer::raft_view;
use super::process::Process;
use super::{CLIENTS, Frame, Host, Kernel, LoopWorld, Shared, Task};

impl World for LoopWorld {
    fn name(&self) -> &'static str {
        "loop"
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn now(&self) -> Time {
        self.shared.now()
    }

    fn advance(&mut self, until: Time) -> WorldEvent {
        self.advance_alone(until)
    }

    fn backups(&mut self) -> Option<&mut dyn Backups> {
        Some(self)
    }

    fn simulation(&self) -> Option<&dyn Simulation> {
        Some(self)
    }

    fn simulation_mut(&mut self) -> Option<&mut dyn Simulation> {
        Some(self)
    }
}

impl OnKernel for LoopWorld {
    type Message = Frame;
    type Task = Task;

    #[inline]
    fn kernel(&mut self) -> &mut Kernel {
        &mut self.shared.kernel
    }

    #[inline]
    fn dispatch(&mut self, host: HostId, event: Event<Frame, Task>) {
        if host != CLIENTS {
            return self.handle(MemberIndex(host.0 - 1), event);
        }
        if let Some(socket) = self.outside.socket_of(&event) {
            return self.handle_outside(socket, event);
        }
        if let Err((member, unreadable)) = self.with_clients(|all, host| host.handle(all, event)) {
            assert!(self.detcd(member).is_some(), "before its end: {unreadable}");
            self.panicked(member, unreadable.to_string());
        }
    }

    #[inline]
    fn take_event(&mut self) -> Option<WorldEvent> {
        self.happened.pop_front()
    }
}

impl Hosts for LoopWorld {
    fn members(&self) -> &[MemberName] {
        &self.names
    }

    fn add_member(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        if let Some(unknown) = &self.unknown_defect {
            return Err(WorldError::Harness(unknown.to_string()));
        }
        if self.names.contains(name) {
            return Err(WorldError::Harness(format!("there is a member {} already", name.0)));
        }
        let Shared { kernel, options, hosts, .. } = &mut self.shared;
        let links = |to| if to == CLIENTS { &options.clients } else { &options.peers }.clone();
        kernel.add_host(&name.0, links);
        hosts.push(Host { name: name.0.clone(), ..Host::default() });
        self.names.push(name.clone());
        self.processes.push(None);
        let member = MemberIndex(self.names.len() - 1);
        self.trace_disk(member);
        Ok(member)
    }

    fn start(&mut self, member: MemberIndex, launch: &Launch) -> Result<(), WorldError> {
        self.start_process(member, launch)
    }

    fn status(&mut self, member: MemberIndex) -> MemberStatus {
        let (host, detcd) = (&self.shared.hosts[member], self.detcd(member));
        let running = detcd.and_then(|detcd| detcd.member());
        let raft = running.and_then(raft_view);
        MemberStatus {
            running: detcd.is_some(),
            ready: detcd.is_some_and(|it| it.is_ready && !it.is_stopping),
            leader: raft.and_then(|it| self.shared.index_of(member, it.leader)),
            term: raft.map_or(0, |it| it.term),
            applied: raft.map_or(0, |it| it.applied),
            revision: running.and_then(|it| it.revision()).unwrap_or_default(),
            is_stale: false,
            exit: host.exit.clone(),
            identity: host.identity.map(|(member, _)| member.0),
        }
    }

    fn log_contains(&mut self, member: MemberIndex, text: &str) -> bool {
        self.shared.hosts[member].log.of_last_process().any(|line| {
            line.message.contains(text) || line.fields.iter().any(|(_, value)| value.contains(text))
        })
    }

    fn free_members(&mut self) {
        self.processes.fill_with(|| None);
    }

    fn evidence(&mut self) -> Evidence {
        let logs = self
            .shared
            .hosts
            .iter_mut()
            .map(|it| std::mem::take(&mut it.log).into_record(super::log::event));
        Evidence { logs: logs.collect(), ..Evidence::default() }
    }
}

impl Clients for LoopWorld {
    fn invoke(&mut self, op: OpId, member: MemberIndex, call: &Call, timeout: Duration) {
        self.with_clients(|clients, host| clients.invoke(host, op, member.0, call, timeout));
    }

    fn close(&mut self, op: OpId) {
        self.with_clients(|clients, host| clients.close_watch(host, op));
    }

    fn log_in(&mut self, token: &str, scope: LoginScope) {
        self.shared.clients.log_in(token, scope);
    }
}

impl Simulation for LoopWorld {
    fn trace_hash(&self) -> u64 {
        self.shared.kernel.hash()
    }

    fn keep_trace(&mut self) {
        self.shared.kernel.trace.keep_lines();
        self.names.indices().for_each(|index| self.trace_disk(index));
    }

    fn trace(&self) -> Vec<String> {
        self.shared.kernel.trace.lines().map(|lines| lines.all()).unwrap_or_default()
    }

    fn branch(&mut self, number: u64, kinds: &[RandomSource]) {
        self.shared.kernel.streams().branch(number, kinds);
        for process in &mut self.processes {
            if let Some(Process::Detcd(detcd)) = process
                && kinds.contains(&RandomSource::Clocks)
            {
                detcd.reseed(&self.shared);
            }
        }
    }

    fn disk(&self, member: MemberIndex) -> DiskState {
        detsim_hosts::disk_state(&self.shared.kernel, member)
    }

    fn enter(&mut self, member: MemberIndex, generation: usize) {
        self.shared.observer.enter(member, generation);
    }

    fn internals(&mut self) -> Internals {
        self.sample_all();
        let mut internals = self.shared.observer.take_recorded(self.shared.now());
        internals.identities.resize(self.names.len(), 0);
        internals
    }
}
