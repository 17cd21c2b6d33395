//! The trait that a world on the kernel implements, so that this crate can provide `World` for it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use detsim_kernel::HostId;
use detsim_language::fault::Fault;
use detsim_record::{Internals, MemberIndex};
use detsim_world::{Exit, GuestProcess, World, WorldError, WorldEvent};

use crate::{CpuUsage, Event, Testbed};

/// The host name, files and tools of a member's host, apart from its disk.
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
    /// The testbed, for changing it.
    fn testbed_mut(&mut self) -> &mut Testbed;
    /// Hands an event of the kernel to the clients, or to a host's process.
    fn dispatch(&mut self, host: HostId, event: Event);
    /// The next event for the runner, if one has happened.
    fn take_event(&mut self) -> Option<WorldEvent> {
        self.testbed_mut().happened.pop_front()
    }
    /// Adds a fault to the trace, and does the part of it that the kernel cannot, such as calling a
    /// signal handler. The caller has checked that the fault suits the state of its hosts. An
    /// unknown fault is only traced.
    fn before_fault(&mut self, fault: &Fault) -> Result<(), WorldError>;
    /// Drops a process that a fault has ended in the kernel, and records its exit.
    fn killed(&mut self, member: MemberIndex, exit: Exit);
    /// Gives a host's process, if it has one, new entropy from the run's current branch.
    fn reseed(&mut self, member: MemberIndex);
    /// See `Simulation::enter`.
    fn enter_generation(&mut self, member: MemberIndex, generation: usize);
    /// See `Simulation::internals`.
    fn take_internals(&mut self) -> Internals;
    /// The files and tools that a sidecar process finds on a member's host.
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
    /// The use of a host's processor; `None` unless it runs a process whose computing is modelled.
    fn cpu_usage(&self, _host: MemberIndex) -> Option<CpuUsage> {
        None
    }
    /// See `Simulation::guest_cpu_time`.
    fn cpu_time(&self) -> Duration {
        Duration::ZERO
    }
}
