//! Implements `World` and the runner's other traits once, for every world that uses the simulated
//! hosts, network and disks of `detsim_kernel`. Such a world implements only `Hosts`, `Backups` and
//! [`OnKernel`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use detsim_harness::world::{Backups, Exit, GuestProcess, World, WorldError, WorldEvent};
use detsim_kernel::HostId;
use detsim_language::fault::{Fault, Stall};
use detsim_record::{Internals, MemberIndex};

use crate::{Event, Testbed};

/// What is installed on a member's host, besides its disk.
#[derive(Debug, Default)]
pub struct Installation {
    pub hostname: String,
    /// The files and certificates that the script has put there, by their paths from the root.
    pub files: BTreeMap<String, Bytes>,
    /// The tools of its server on the real machine, by the names under which scripts call them.
    pub tools: BTreeMap<String, PathBuf>,
}

/// The part of a world on the kernel that depends on which programs its hosts run.
pub trait OnKernel: World {
    /// The world's kernel, hosts and clients.
    fn testbed(&self) -> &Testbed;
    /// The same, to change them.
    fn testbed_mut(&mut self) -> &mut Testbed;
    /// Hands an event of the kernel to the clients, or to a host's process.
    fn dispatch(&mut self, host: HostId, event: Event);
    /// The next event for the runner, if one has happened.
    fn take_event(&mut self) -> Option<WorldEvent> {
        self.testbed_mut().happened.pop_front()
    }
    /// Adds a fault to the trace, and does the part of it that the kernel cannot, such as calling a
    /// signal handler. The fault fits the state of its hosts. An unknown fault is only traced.
    fn before_fault(&mut self, fault: &Fault) -> Result<(), WorldError>;
    /// Drops a process that a fault has ended in the kernel, and records its exit.
    fn killed(&mut self, member: MemberIndex, exit: Exit);
    /// Gives a host's process, if it has one, new entropy from the run's current branch.
    fn reseed(&mut self, member: MemberIndex);
    /// See `World::backups`.
    fn offline_tools(&mut self) -> Option<&mut dyn Backups>;
    /// See `Simulation::enter`.
    fn enter_generation(&mut self, member: MemberIndex, generation: usize);
    /// See `Simulation::internals`.
    fn take_internals(&mut self) -> Internals;
    /// What a sidecar finds on a member's host.
    fn installation(&self, _member: MemberIndex) -> Installation {
        Installation::default()
    }
    /// See `Simulation::process`.
    fn guest(&self, _host: MemberIndex) -> Option<GuestProcess> {
        None
    }
    /// See `Simulation::quit`.
    fn quit_guest(&mut self, _host: MemberIndex) -> Option<String> {
        None
    }
    /// See `Faults::check_stall`.
    fn check_stall_sites(&self, _stall: &Stall) -> Result<(), WorldError> {
        Ok(())
    }
    /// See `Simulation::guest_cpu_time`.
    fn cpu_time(&self) -> Duration {
        Duration::ZERO
    }
}

/// Implements `World`, `Faults`, `Clients` and `Simulation` for a type that is [`OnKernel`]. Rust's
/// orphan rule forbids a blanket implementation, because those traits belong to another crate.
#[macro_export]
macro_rules! implement_world {
    ($world:ident $(<$inner:ident>)?) => { const _: () = {
        use std::time::Duration;
        use detsim_harness::world::*;
        use detsim_kernel::seed::RandomSource;
        use detsim_language::{capability::Capabilities, fault::*};
        use detsim_record::{Call, Internals, MemberIndex, OpId, Time};

        impl$(<$inner: $crate::OnKernel>)? World for $world$(<$inner>)? {
            fn name(&self) -> &'static str { self.testbed().world }
            fn capabilities(&self) -> &Capabilities { &self.testbed().capabilities }
            fn now(&self) -> Time { self.testbed().now() }
            fn backups(&mut self) -> Option<&mut dyn Backups> { self.offline_tools() }
            fn simulation(&self) -> Option<&dyn Simulation> { Some(self) }
            fn simulation_mut(&mut self) -> Option<&mut dyn Simulation> { Some(self) }
            fn advance(&mut self, until: Time) -> WorldEvent {
                loop {
                    if let Some(event) = self.take_event() {
                        return event;
                    }
                    match self.testbed_mut().kernel.next(detsim_kernel::Time(until.0)) {
                        None => return WorldEvent::Reached,
                        Some((host, event)) => self.dispatch(host, event),
                    }
                }
            }
        }

        impl$(<$inner: $crate::OnKernel>)? Faults for $world$(<$inner>)? {
            fn inject(&mut self, fault: Fault) -> Result<(), WorldError> {
                $crate::faults::inject(self, fault)
            }
            fn check_stall(&self, stall: &Stall) -> Result<(), WorldError> {
                self.check_stall_sites(stall)
            }
            fn link_quality(&self) -> LinkQuality { self.testbed().link.clone() }
            fn effect_counts(&self, target: FaultTarget) -> EffectCounts {
                self.testbed().effect_counts(target)
            }
        }

        impl$(<$inner: $crate::OnKernel>)? Clients for $world$(<$inner>)? {
            fn invoke(&mut self, op: OpId, member: MemberIndex, call: &Call, timeout: Duration) {
                self.testbed_mut().invoke(op, member, call, timeout);
            }
            fn close(&mut self, op: OpId) { self.testbed_mut().close_watch(op); }
            fn log_in(&mut self, token: &str, scope: LoginScope) {
                self.testbed_mut().clients.log_in(token, scope);
            }
            fn keep_response(&mut self, op: OpId, call: &Call, detail: Detail) {
                self.testbed_mut().clients.keep_response(op, call, detail);
            }
            fn response(&self, op: OpId) -> RawResponse { self.testbed().clients.response(op) }
        }

        impl$(<$inner: $crate::OnKernel>)? Simulation for $world$(<$inner>)? {
            fn trace_hash(&self) -> u64 { self.testbed().kernel.hash() }
            fn hash_memory(&mut self) { self.testbed_mut().hashes_memory = true; }
            fn guest_cpu_time(&self) -> Duration { self.cpu_time() }
            fn keep_trace(&mut self) { self.testbed_mut().keep_trace(); }
            fn trace(&self) -> Vec<String> {
                self.testbed().kernel.trace.lines().map(|lines| lines.all()).unwrap_or_default()
            }
            fn branch(&mut self, number: u64, kinds: &[RandomSource]) {
                self.testbed().kernel.streams().branch(number, kinds);
                if kinds.contains(&RandomSource::Clocks) {
                    MemberIndex::below(self.members().len()).for_each(|it| self.reseed(it));
                }
            }
            fn disk(&self, member: MemberIndex) -> DiskState { self.testbed().disk_state(member) }
            fn files(&self, host: MemberIndex) -> Vec<DiskFile> { self.testbed().files(host) }
            fn process(&self, host: MemberIndex) -> Option<GuestProcess> { self.guest(host) }
            fn quit(&mut self, host: MemberIndex) -> Option<String> { self.quit_guest(host) }
            fn enter(&mut self, member: MemberIndex, generation: usize) {
                self.enter_generation(member, generation);
            }
            fn internals(&mut self) -> Internals { self.take_internals() }
        }
    }; };
}
