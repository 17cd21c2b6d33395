//! The state that every world on the kernel has: the kernel, the members' hosts, the clients, the
//! saved snapshots, and the events that wait for the runner.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;

use detsim_client::{Clients, Unreadable};
use detsim_kernel::disk::{Disk, DiskUsage, OperationKind};
use detsim_kernel::seed::Stream;
use detsim_kernel::{HostId, Monotonic, Settings, net};
use detsim_language::ast::Origin;
use detsim_language::capability::{Capabilities, Capability};
use detsim_language::fault::{CrashPoint, DiskFault, EffectCounts, FaultTarget, LinkQuality};
use detsim_record::{
    Call, HostUsage, Imported, LinkUsage, MemberIndex, MemberName, OpId, PerMember, Time,
};
use detsim_world::{DiskFile, DiskState, Exit, WorldError, WorldEvent, with_urls};

use crate::backup::{self, Snapshot, Snapshots};
use crate::clients::Connections;
use crate::{
    CLIENTS, Event, Kernel, POWER_LOSS, SIGKILL, client_address, host_at, host_of, killed,
    member_on,
};

/// The state of a member's or an application's host that the kernel does not track.
#[derive(Debug, Default)]
pub struct Host {
    pub is_app: bool,
    /// The WAL directory of the host's last server. Disk faults damage the files in it.
    pub wal_dir: String,
    /// The directory of that server's database and snapshots, which disk faults damage too.
    pub snap_dir: String,
    /// How the host's last process ended.
    pub exit: Option<Exit>,
    /// The point at which the host's process is to be killed.
    pub crash_point: Option<CrashPoint>,
}

/// The use of a host's processor.
#[derive(Debug, Default)]
pub struct CpuUsage {
    pub cores: u32,
    /// The virtual CPU time of the host's current process, in nanoseconds.
    pub cpu_ns: u64,
}

/// A world on the kernel, without the processes on its hosts.
#[derive(Debug)]
pub struct Testbed {
    /// The world's name in records and messages.
    pub world: &'static str,
    pub capabilities: Capabilities,
    pub kernel: Kernel,
    /// A healthy link between two members.
    pub link: LinkQuality,
    pub names: Vec<MemberName>,
    pub hosts: Vec<Host>,
    /// The scenario's clients, which all run on the host [`CLIENTS`].
    pub clients: Clients,
    pub connections: Connections,
    pub snapshots: Snapshots,
    /// Events that `World::advance` has not returned yet.
    pub happened: VecDeque<WorldEvent>,
    /// The trace hash also covers the memory of real programs.
    pub hashes_memory: bool,
}

impl Testbed {
    /// A testbed at time zero, with only the clients' host.
    pub fn new(
        world: &'static str,
        mut capabilities: Capabilities,
        settings: Settings,
        link: LinkQuality,
        connections: Connections,
    ) -> Testbed {
        let hint = "use `--world loop`; in Rust code, wrap the world in `detsim_sandbox::WithApps`";
        capabilities.deny(Capability::Apps, hint);
        let mut kernel = Kernel::new(settings);
        assert_eq!(kernel.add_host("all clients", |_| link.clone()), CLIENTS);
        kernel.spawn(CLIENTS);
        Testbed {
            world,
            capabilities,
            kernel,
            link,
            names: Vec::new(),
            hosts: Vec::new(),
            clients: connections.new_clients(),
            connections,
            snapshots: Snapshots::default(),
            happened: VecDeque::new(),
            hashes_memory: false,
        }
    }

    /// See `Simulation::commit_in_wal`.
    pub fn commit_in_wal(&self, member: MemberIndex) -> Option<u64> {
        let mut wal = crate::wal::WalReader::default();
        wal.read(self.disk(member), &self.hosts[member].wal_dir);
        // The reader's commit index stays 0 if the WAL is missing or has no hard state.
        (wal.commit > 0).then_some(wal.commit)
    }

    /// See `History::tcp_timeouts`.
    pub fn tcp_timeouts(&self) -> Vec<(Time, MemberIndex)> {
        let of_clients = self.kernel.timed_out().iter().filter(|timeout| timeout.peer == CLIENTS);
        let member = |host| self.names.indices().find(|member| host_of(*member) == host);
        of_clients.filter_map(|timeout| Some((Time(timeout.at.0), member(timeout.host)?))).collect()
    }

    /// The virtual time.
    #[inline]
    pub fn now(&self) -> Time {
        Time(self.kernel.now().0)
    }

    /// Adds a fact to the trace, and so to its hash.
    pub fn fact(&mut self, what: impl Hash + Debug) {
        self.kernel.trace.fact(self.kernel.now(), what);
    }

    /// Adds a host, unless its name is taken. `links` gives its healthy link to each host.
    pub fn add_host(
        &mut self,
        name: &MemberName,
        links: impl Fn(HostId) -> LinkQuality,
    ) -> Result<MemberIndex, WorldError> {
        if let Some(taken) = self.names.index_where(|known| known == name) {
            return Err(self.error(taken, "is already the name of a member: choose another name"));
        }
        let member = MemberIndex(self.names.len());
        assert_eq!(self.kernel.add_host(&name.0, links), host_of(member));
        self.names.push(name.clone());
        self.hosts.push(Host::default());
        self.connections.endpoints.push(client_address(member));
        self.trace_disk(member);
        Ok(member)
    }

    /// See `Simulation::usage` and `OnKernel::cpu_usage`.
    pub fn usage(&self, cpu_usage: impl Fn(MemberIndex) -> Option<CpuUsage>) -> Vec<HostUsage> {
        let of_members = self.names.indices().map(|member| {
            // A host whose computing takes no simulated time reports no cores and no CPU time.
            self.host_usage(host_of(member), cpu_usage(member).unwrap_or_default())
        });
        of_members.chain([self.host_usage(CLIENTS, CpuUsage::default())]).collect()
    }

    /// The usage of one host. Its links lead to each member in order, and then to the clients.
    fn host_usage(&self, host: HostId, CpuUsage { cores, cpu_ns }: CpuUsage) -> HostUsage {
        let mut links = Vec::new();
        for peer in self.names.indices().map(host_of).chain([CLIENTS]) {
            let net::LinkUsage { latency_ns, sending_ns, window_full_ns } =
                self.kernel.link_usage(host, peer);
            links.push(LinkUsage { latency_ns, sending_ns, window_full_ns });
        }
        let DiskUsage { sync_ns, iops_ns, bandwidth_ns, bytes, syncs } =
            self.kernel.disk(host).usage();
        HostUsage { cores, cpu_ns, sync_ns, iops_ns, bandwidth_ns, bytes, syncs, links }
    }

    /// The disk of a host.
    pub fn disk(&self, member: MemberIndex) -> &Disk {
        self.kernel.disk(host_of(member))
    }

    /// Whether a process runs on a host.
    pub fn has_process(&self, member: MemberIndex) -> bool {
        self.kernel.has_process(host_of(member))
    }

    /// How many processes were started on a host before its latest one. Records call this number
    /// the incarnation, whereas the kernel numbers incarnations from 1. The host must have had a
    /// process.
    #[inline]
    pub fn restart_count(&self, member: MemberIndex) -> u32 {
        self.kernel.incarnation(host_of(member)) - 1
    }

    /// The random stream of one process on a host. `incarnation` is the kernel's number for that
    /// process, which begins at 1, unlike [`Testbed::restart_count`].
    pub fn entropy(&self, member: MemberIndex, incarnation: u32) -> Stream {
        let kind = if self.hosts[member].is_app { "app" } else { "member" };
        self.kernel.streams().stream(&format!("{kind}/{}/{incarnation}", self.names[member].0))
    }

    /// Ends a host's process in the kernel.
    pub fn kill(&mut self, member: MemberIndex) {
        self.kernel.kill(host_of(member));
    }

    /// Ends a host's process in the way that its crash point asks for.
    pub fn crash(&mut self, member: MemberIndex) {
        if self.hosts[member].crash_point.is_some_and(|point| point.power) {
            self.kernel.power_off(host_of(member));
        } else {
            self.kill(member);
        }
    }

    /// Reports that a process has ended at its crash point, and disarms that point. Returns the
    /// process's exit status.
    pub fn crashed(&mut self, member: MemberIndex) -> Exit {
        self.fact(("crash point", member));
        self.happened.push_back(WorldEvent::Crashed { member });
        let has_lost_power = self.hosts[member].crash_point.take().is_some_and(|point| point.power);
        killed(if has_lost_power { POWER_LOSS } else { SIGKILL })
    }

    /// A harness error whose text is a member's name, followed by `predicate`.
    pub fn error(&self, member: MemberIndex, predicate: &str) -> WorldError {
        WorldError::Harness(format!("{} {predicate}", self.names[member].0))
    }

    /// Fails if no member has this index.
    pub(crate) fn need_member(&self, member: MemberIndex) -> Result<(), WorldError> {
        let missing = || WorldError::Harness(format!("there is no member with index {member}"));
        self.names.at(member).map(drop).ok_or_else(missing)
    }

    /// Fails if a process runs on a host, and so has its disk open.
    pub fn need_idle(&self, member: MemberIndex) -> Result<(), WorldError> {
        self.need_member(member)?;
        let is_running = self.has_process(member);
        if is_running { Err(self.error(member, "is running: stop it first")) } else { Ok(()) }
    }

    /// Like `need_idle`, and also fails if a sidecar runs there.
    pub fn need_unmounted(&self, member: MemberIndex) -> Result<(), WorldError> {
        self.need_idle(member)?;
        let Some(sidecar) = self.kernel.processes_with(host_of(member)).pop() else {
            return Ok(());
        };
        let app = &self.names[member_on(sidecar)].0;
        Err(self.error(member, &format!("runs {app}, which has its disk open: stop it first")))
    }

    /// The effects that faults have had so far. A member whose host has not been added has none.
    pub fn effect_counts(&self, target: FaultTarget) -> EffectCounts {
        match target {
            FaultTarget::Link(from, to) => self.kernel.link_effects(host_at(from), host_at(to)),
            FaultTarget::Member(member) if member.0 >= self.hosts.len() => EffectCounts::default(),
            FaultTarget::Member(member) => self.kernel.host_effects(host_of(member)),
        }
    }

    /// The state of a member's disk.
    pub fn disk_state(&self, member: MemberIndex) -> DiskState {
        let disk = self.disk(member);
        let errors = [
            (OperationKind::Read, DiskFault::ReadError),
            (OperationKind::Write, DiskFault::WriteError),
            (OperationKind::Sync, DiskFault::SyncError),
        ];
        let pending = errors.into_iter().filter(|(kind, _)| disk.fails_next(*kind));
        let pending_errors = pending.map(|(_, error)| error).collect();
        DiskState { changes: disk.changes(), pending_errors, busy_until: Time(disk.busy_until().0) }
    }

    /// See `Simulation::files`. A sidecar shares its member's disk, so its own list is empty.
    pub fn files(&self, host: MemberIndex) -> Vec<DiskFile> {
        if self.kernel.machine(host_of(host)) != host_of(host) {
            return Vec::new();
        }
        let disk = self.disk(host);
        let mut files = Vec::new();
        let mut paths = disk.names("");
        while let Some(path) = paths.pop() {
            // Only a file has an extent, so any other path is a directory.
            let Some(extent) = disk.extent(&path) else {
                paths.extend(disk.names(&path).iter().map(|name| format!("{path}/{name}")));
                continue;
            };
            let mut bytes = vec![0; extent.used as usize];
            disk.peek(&path, 0, &mut bytes);
            files.push(DiskFile { path, bytes, length: extent.len });
        }
        files
    }

    /// Keeps an external snapshot under a name. Returns its content and its size in bytes, or
    /// fails as [`backup::obtain`] does.
    pub fn import(&mut self, name: &str, origin: &Origin) -> Result<(Imported, u64), WorldError> {
        let (file, imported) = backup::obtain(origin)?;
        let size = file.len() as u64;
        self.fact(("import", name, size, imported.revision));
        self.snapshots.0.insert(name.to_owned(), Snapshot { file, is_imported: true });
        Ok((imported, size))
    }

    /// Keeps the trace as readable lines from now on, with the operations of all disks.
    pub fn keep_trace(&mut self) {
        self.kernel.trace.keep_lines();
        for member in self.names.indices() {
            self.trace_disk(member);
        }
    }

    fn trace_disk(&self, member: MemberIndex) {
        if let Some(lines) = self.kernel.trace.lines() {
            self.disk(member).trace_to(member.0, lines.clone());
        }
    }

    /// If the world uses TLS, changes to `https` each URL in a text that has an address in
    /// 10.0.0.0/16. A URL with a host name or with another address keeps its scheme.
    pub fn with_scheme(&self, text: &str) -> String {
        match self.connections.tls {
            // That network contains the default addresses of all hosts: see `host_address`.
            Some(_) => text.replace("http://10.0.", "https://10.0."),
            None => text.to_owned(),
        }
    }

    /// Sends a client's operation to a member.
    pub fn invoke(&mut self, op: OpId, member: MemberIndex, call: &Call, timeout: Duration) {
        let call = with_urls(call, |url| self.with_scheme(url));
        let Testbed { kernel, clients, connections, .. } = self;
        connections.lend(kernel, |sockets| clients.invoke(sockets, op, member.0, &call, timeout));
        self.collect_from_clients();
    }

    /// Closes a client's watch.
    pub fn close_watch(&mut self, op: OpId) {
        self.connections.lend(&mut self.kernel, |sockets| self.clients.close_watch(sockets, op));
        self.collect_from_clients();
    }

    /// Hands an event to the clients. Returns the member whose bytes they could not read, if any.
    pub fn dispatch_to_clients(&mut self, event: Event) -> Option<(MemberIndex, Unreadable)> {
        let unreadable = self.connections.handle(&mut self.kernel, &mut self.clients, event);
        self.collect_from_clients();
        unreadable.map(|(endpoint, error)| (MemberIndex(endpoint), error))
    }

    /// Queues the clients' new events for the runner, and sets the timer for their next deadline.
    fn collect_from_clients(&mut self) {
        let due = self.clients.next_deadline();
        // No fault touches the clients' clock, so it reads virtual time.
        self.kernel.set_deadline(CLIENTS, (due != Time::NEVER).then_some(Monotonic(due.0)));
        while let Some(event) = self.clients.events.pop_front() {
            let event = event.into_world(|name, chunks| self.snapshots.save(name, chunks));
            self.happened.push_back(event);
        }
    }
}
