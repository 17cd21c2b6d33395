//! Implements the traits through which the runner drives the loop world.

use detsim_hosts::{CLIENTS, Event, OnKernel, Testbed, member_on};
use detsim_kernel::HostId;
use detsim_language::fault::Fault;
use detsim_record::{Evidence, Internals, MemberIndex, MemberName};
use detsim_world::{Backups, Exit, Hosts, Launch, MemberStatus, WorldError, WorldEvent};

use super::observer::raft_view;
use super::process::Process;
use super::{Host, LoopWorld, Shared};

detsim_hosts::implement_world!(LoopWorld);

impl OnKernel for LoopWorld {
    fn testbed(&self) -> &Testbed {
        &self.shared.testbed
    }

    fn testbed_mut(&mut self) -> &mut Testbed {
        &mut self.shared.testbed
    }

    #[inline]
    fn dispatch(&mut self, host: HostId, event: Event) {
        if host != CLIENTS {
            return self.handle(member_on(host), event);
        }
        if let Some(socket) = self.outside.socket_of(&event) {
            return self.handle_outside(socket, event);
        }
        if let Some((member, unreadable)) = self.shared.testbed.dispatch_to_clients(event) {
            // A member that sends bytes which a client cannot decode has a bug, which is reported
            // as its panic. If it has ended meanwhile, only the simulator is left to panic.
            assert!(self.detcd(member).is_some(), "before its end: {unreadable}");
            self.panicked(member, unreadable.to_string());
        }
    }

    fn before_fault(&mut self, fault: &Fault) -> Result<(), WorldError> {
        self.prepare_for(fault)
    }

    fn killed(&mut self, member: MemberIndex, exit: Exit) {
        if let Some(Process::Tool(_)) = self.processes[member] {
            let result = Err(exit.clone());
            self.shared.testbed.happened.push_back(WorldEvent::Restored { member, result });
        }
        self.forget(member, exit);
    }

    fn reseed(&mut self, member: MemberIndex) {
        if let Some(Process::Detcd(detcd)) = &mut self.processes[member] {
            detcd.reseed(&self.shared);
        }
    }

    fn enter_generation(&mut self, member: MemberIndex, generation: usize) {
        self.shared.observer.enter_generation(member, generation);
    }

    fn take_internals(&mut self) -> Internals {
        self.sample_all();
        let mut internals = self.shared.observer.take_recorded(self.shared.now());
        // A member that has never learned its ID gets 0.
        internals.identities.resize(self.shared.testbed.names.len(), 0);
        internals
    }
}

impl Hosts for LoopWorld {
    fn members(&self) -> &[MemberName] {
        &self.shared.testbed.names
    }

    fn add_member(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        if let Some(unknown) = &self.unknown_defect {
            return Err(WorldError::Harness(unknown.to_string()));
        }
        let Shared { testbed, options, hosts, .. } = &mut self.shared;
        let member = testbed.add_host(name, |_| options.links.clone())?;
        hosts.push(Host::default());
        self.processes.push(None);
        Ok(member)
    }

    fn backups(&mut self) -> Option<&mut dyn Backups> {
        Some(self)
    }

    fn start(&mut self, member: MemberIndex, launch: &Launch) -> Result<(), WorldError> {
        self.start_process(member, launch)
    }

    fn status(&mut self, member: MemberIndex) -> MemberStatus {
        let host = &self.shared.hosts[member];
        let detcd = self.detcd(member);
        let opened = detcd.and_then(|detcd| detcd.member());
        let raft = opened.and_then(raft_view);
        // As in etcd's Status response, the numbers are 0 while they are not known.
        MemberStatus {
            // Only the log of a real server is searched for unfinished transfers.
            is_sending_snapshot: false,
            running: detcd.is_some(),
            ready: detcd.is_some_and(|detcd| detcd.is_ready && !detcd.is_stopping),
            leader: raft.and_then(|raft| self.shared.index_of(member, raft.leader)),
            term: raft.map_or(0, |raft| raft.term),
            applied: raft.map_or(0, |raft| raft.applied),
            revision: opened.and_then(|opened| opened.revision()).unwrap_or_default(),
            is_stale: false,
            exit: self.shared.testbed.hosts[member].exit.clone(),
            identity: host.identity.map(|(id, _)| id.0),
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
            .map(|host| std::mem::take(&mut host.log).into_record(super::log::event));
        Evidence { logs: logs.collect(), ..Evidence::default() }
    }
}
