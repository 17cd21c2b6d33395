//! A cluster of real servers on the kernel's hosts, as the runner sees it.

mod backups;
mod clients;
mod faults;
mod log;
mod members;
mod monitor;
mod observer;
mod stalls;

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::hash::Hash;
use std::time::Duration;

use bytes::Bytes;
use detsim_client::Clients;
use detsim_guest::protocol;
use detsim_harness::run::Options;
use detsim_harness::world::{
    self, Backups, DiskState, Hosts, LoginScope, Simulation, World, WorldError, WorldEvent,
};
use detsim_hosts::{self as hosts, CLIENTS, NEEDS_APPS, OnKernel, host_of};
use detsim_judge::defects::Workaround;
use detsim_kernel::seed::RandomSource;
use detsim_kernel::{HostId, Monotonic, Settings};
use detsim_language::Script;
use detsim_language::capability::{Capabilities, Capability};
use detsim_language::fault::LinkQuality;
use detsim_record::{Call, Internals, MemberIndex, MemberName, OpId, PerMember, RaftState, Time};
use detsim_servers::Server;
use detsim_servers::tls::{NO_HTTP, Tls};

use self::clients::{ClientHost, Wire};
use self::members::Member;
use self::observer::Observer;
use crate::affinity::Pinned;
use crate::{Event, Kernel, NAME, Task, cannot, probe};

/// What the sandbox world can do, if its servers allow it.
pub const CAPABILITIES: &[Capability] = &[
    Capability::VirtualTime,
    Capability::ExactLatency,
    Capability::RealProcesses,
    Capability::LinkFaults,
    Capability::HostNames,
    Capability::PowerLoss,
    Capability::CrashPoints,
    Capability::DiskFaults,
    Capability::FullDisks,
    Capability::ClockFaults,
    Capability::SlowProcessors,
    Capability::Stalls,
    Capability::Apps,
    Capability::Backups,
    Capability::RangeStream,
    Capability::Http,
    Capability::Detcd,
];

/// TCP's receive window. Linux starts at half of this, and lets it grow.
const WINDOW_BYTES: u64 = 256 << 10;

/// The latency from a host to itself.
const LOOPBACK: (Duration, Duration) = (Duration::from_micros(5), Duration::from_micros(20));

/// Real servers in a simulation. It must stay on the thread that has made it: guests end with that.
#[derive(Debug)]
pub struct SandboxWorld {
    capabilities: Capabilities,
    /// The binaries; the first is the default.
    servers: Vec<Server>,
    kernel: Kernel,
    /// A healthy link between two hosts.
    link: LinkQuality,
    names: Vec<MemberName>,
    members: Vec<Member>,
    clients: ClientHost,
    /// The roles that servers have logged.
    roles: Vec<RaftState>,
    observer: Observer,
    /// Snapshots that clients have saved, by name.
    backups: BTreeMap<String, Bytes>,
    /// Events that `advance` has not returned yet.
    happened: VecDeque<WorldEvent>,
    /// How known defects are worked around: see `Workaround::SyncRename`.
    synced_renames: Vec<&'static str>,
    hashes_memory: bool,
    /// The processor time of the guests that have ended.
    cpu_time: Duration,
    _pinned: Option<Pinned>,
}

fn capabilities(servers: &[Server]) -> Capabilities {
    let mut capabilities = Capabilities::of(CAPABILITIES);
    capabilities.deny(Capability::MessageClasses, "it sees only bytes");
    capabilities.deny(Capability::Apps, NEEDS_APPS);
    detsim_servers::limit(&mut capabilities, servers);
    capabilities
}

impl SandboxWorld {
    /// A world without members, at time zero, for a script's options and a seed. Members run the
    /// first of `servers` unless they select another.
    ///
    /// # Errors
    ///
    /// If [`probe`] fails.
    pub fn new(servers: &[Server], script: &Script, seed: u64) -> Result<SandboxWorld, WorldError> {
        probe().map_err(|unavailable| cannot(unavailable.0))?;
        let options = Options::of(script, seed);
        let link = LinkQuality { latency: options.latency(), ..LinkQuality::LAN };
        let window_bytes = u32::try_from(options.client_window()).unwrap_or(u32::MAX >> 1);
        let mut world = SandboxWorld::empty(servers, seed, link, window_bytes);
        world.clients.clients.follow(&options, seed);
        for defect in world.known_defects().iter().filter(|it| !options.reproduces(it.name)) {
            if let Some(Workaround::SyncRename(ending)) = defect.workaround {
                world.synced_renames.push(ending);
            }
        }
        Ok(world)
    }

    fn empty(servers: &[Server], seed: u64, link: LinkQuality, window_bytes: u32) -> SandboxWorld {
        let mut kernel =
            Kernel::new(Settings { window_bytes: WINDOW_BYTES, ..Settings::new(seed) });
        kernel.add_host("all clients", |_| link.clone());
        kernel.spawn(CLIENTS);
        SandboxWorld {
            capabilities: capabilities(servers),
            servers: servers.to_vec(),
            kernel,
            link,
            names: Vec::new(),
            members: Vec::new(),
            clients: ClientHost::new(CLIENTS, window_bytes, Vec::new()),
            roles: Vec::new(),
            observer: Observer::default(),
            backups: BTreeMap::new(),
            happened: VecDeque::new(),
            synced_renames: Vec::new(),
            hashes_memory: false,
            cpu_time: Duration::ZERO,
            _pinned: Pinned::current_thread(),
        }
    }

    /// Makes every connection use mutual TLS. Call it before members start.
    pub fn use_tls(&mut self, tls: &'static Tls) {
        self.clients.connections.tls = Some(tls);
        self.capabilities.deny(Capability::Http, NO_HTTP);
    }

    /// Gives the URLs of simulated hosts in a text the scheme that the servers speak.
    fn with_scheme(&self, text: &str) -> String {
        match self.clients.connections.tls {
            Some(_) => text.replace("http://10.0.", "https://10.0."),
            None => text.to_owned(),
        }
    }

    fn fact(&mut self, what: impl Hash + std::fmt::Debug) {
        self.kernel.trace.fact(self.kernel.now(), what);
    }

    fn with_clients(&mut self, call: impl FnOnce(&mut Clients, &mut Wire<'_>)) {
        self.clients.call(&mut self.kernel, call);
        self.collect_from_clients();
    }

    /// Takes what has happened to the clients' operations, and sets their timer.
    fn collect_from_clients(&mut self) {
        let due = self.clients.clients.next_deadline();
        // No fault touches the clients' clock, so it reads virtual time.
        self.kernel.set_deadline(CLIENTS, (due != Time::NEVER).then_some(Monotonic(due.0)));
        while let Some(event) = self.clients.clients.events.pop_front() {
            let event = event.into_world(|name, chunks| self.save_backup(name, chunks));
            self.happened.push_back(event);
        }
    }

    /// Shows the observer what a member's WAL holds now.
    fn read_wal(&mut self, member: MemberIndex) {
        let (disk, dir) = (self.kernel.disk(host_of(member)), &self.members[member].dirs.0);
        self.observer.read_wal(self.now(), member, disk, dir);
    }

    /// Adds a member's disk operations to the lines of the trace, if those are kept.
    fn trace_disk(&self, member: MemberIndex) {
        if let Some(lines) = self.kernel.trace.lines() {
            self.kernel.disk(host_of(member)).trace_to(member.0, lines.clone());
        }
    }
}

impl World for SandboxWorld {
    fn name(&self) -> &'static str {
        NAME
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn now(&self) -> Time {
        Time(self.kernel.now().0)
    }

    fn advance(&mut self, until: Time) -> WorldEvent {
        self.advance_alone(until)
    }

    fn backups(&mut self) -> Option<&mut dyn Backups> {
        self.capabilities.has(Capability::Backups).then_some(self)
    }

    fn simulation(&self) -> Option<&dyn Simulation> {
        Some(self)
    }

    fn simulation_mut(&mut self) -> Option<&mut dyn Simulation> {
        Some(self)
    }
}

impl OnKernel for SandboxWorld {
    type Message = Infallible;
    type Task = Task;

    fn kernel(&mut self) -> &mut Kernel {
        &mut self.kernel
    }

    fn dispatch(&mut self, host: HostId, event: Event) {
        if host != CLIENTS {
            return self.handle(MemberIndex(host.0 - 1), event);
        }
        self.clients.handle(&mut self.kernel, event);
        self.collect_from_clients();
    }

    fn take_event(&mut self) -> Option<WorldEvent> {
        self.happened.pop_front()
    }
}

impl world::Clients for SandboxWorld {
    fn invoke(&mut self, op: OpId, member: MemberIndex, call: &Call, timeout: Duration) {
        let call = detsim_harness::world::with_urls(call, |url| self.with_scheme(url));
        self.with_clients(|clients, wire| clients.invoke(wire, op, member.0, &call, timeout));
    }

    fn close(&mut self, op: OpId) {
        self.with_clients(|clients, wire| clients.close_watch(wire, op));
    }

    fn log_in(&mut self, token: &str, scope: LoginScope) {
        self.clients.clients.log_in(token, scope);
    }
}

impl Simulation for SandboxWorld {
    fn trace_hash(&self) -> u64 {
        self.kernel.hash()
    }

    fn keep_trace(&mut self) {
        self.kernel.trace.keep_lines();
        self.names.indices().for_each(|member| self.trace_disk(member));
    }

    fn trace(&self) -> Vec<String> {
        self.kernel.trace.lines().map(|lines| lines.all()).unwrap_or_default()
    }

    fn branch(&mut self, number: u64, kinds: &[RandomSource]) {
        self.kernel.streams().branch(number, kinds);
        for member in self.names.indices().filter(|_| kinds.contains(&RandomSource::Clocks)) {
            let seed = self.seed_of(member, self.kernel.incarnation(host_of(member)));
            if let Some(running) = &mut self.members[member].running {
                running.process.post(&protocol::Event::Seed { seed });
            }
        }
    }

    fn disk(&self, member: MemberIndex) -> DiskState {
        hosts::disk_state(&self.kernel, member)
    }

    fn enter(&mut self, member: MemberIndex, generation: usize) {
        self.observer.enter(member, generation);
    }

    fn internals(&mut self) -> Internals {
        for member in self.names.indices() {
            self.trace_memory(member);
            self.read_wal(member);
        }
        let identities = self.members.iter().map(|it| it.identity.unwrap_or(0)).collect();
        std::mem::take(&mut self.observer).into_internals(&self.roles, identities)
    }

    fn hash_memory(&mut self) {
        self.hashes_memory = true;
    }

    fn guest_cpu_time(&self) -> Duration {
        let running = self.members.iter().filter_map(|member| member.running.as_ref());
        self.cpu_time + running.map(|it| it.process.cpu_time()).sum::<Duration>()
    }
}
