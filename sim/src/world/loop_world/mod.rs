//! The loop world: members and clients as guests of the kernel, on one virtual clock, in one thread.
//!
//! A run is a function of the options, the seed, and the calls made on the world. `README.md` in
//! this directory says how things behave, and what is not modelled.

mod backups;
mod clients;
mod faults;
mod guest;
mod interner;
mod log;
mod logical;
mod observer;
mod process;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::Hash;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use detcd::id::{ClusterId, MemberId};
use detcd::member::io::{Credentials, Input};
use detcd::message::RaftMessage;
use detcd::planted::Planted;
use detcd::report::LogLine;
use detcd::storage::backend::{BoltEngine, Engine};
use detcd::storage::bolt::BoltOptions;
use detcd::storage::memory::MemoryDisk;
use detcd::storage::wal::WalSettings;
use detsim_kernel::HostId;
use detsim_reports::record::{
    Call, ClientId, Evidence, Imported, Internals, MemberName, OpId, Time,
};
use rand_chacha::rand_core::RngCore;

use self::clients::{ClientHost, Connections};
use self::faults::host_at;
use self::interner::Interner;
use self::log::HostLog;
use self::logical::LogicalEngine;
pub use self::observer::IMPORTED_INDEX;
use self::observer::{Observer, raft_view};
use self::process::Process;
use super::{
    BackupStatus, Exit, Launch, MemberStatus, Restore, World, WorldError, WorldEvent, host_address,
};
use crate::client::{self, ClientEvent, ClientFrame, Clients, ServerFrame};
use crate::disk::{DiskTimes, VirtualDisk};
use crate::fault::{
    BackupDamage, ClockFault, DiskFault, EffectCounts, LinkQuality, MessageClass, NetworkFault,
    Subject, Trap,
};
use crate::seed::{RandomSource, Stream};

/// The kind of database that members keep in addition to their logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseKind {
    /// No database, so logs are never compacted.
    None,
    /// A database whose rows the harness keeps.
    Logical,
    /// A database in etcd's bbolt file format.
    Pages,
}

/// What links carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wire {
    /// Raft messages and clients' calls as they are, without encoding. The rest of the peer protocol
    /// is bytes in any case.
    Messages,
    /// The encoded bytes that members and clients write, split at random points.
    Bytes,
}

/// etcd's bbolt options with a smaller cache, because a run has many databases.
const PAGES: BoltOptions = BoltOptions { cache_bytes: 1 << 20, ..BoltOptions::ETCD };

/// The chunk size of database transfers, scaled down to match the small simulated databases.
const PIECE_BYTES: usize = 8 << 10;

/// The parameters that determine a run, together with the calls made on the world.
#[derive(Clone, Debug)]
pub struct Options {
    /// The seed.
    pub seed: u64,
    /// Links between members.
    pub peers: LinkQuality,
    /// Links between clients and members.
    pub clients: LinkQuality,
    /// The flow control window of a client stream.
    pub client_window_bytes: u64,
    /// See `Config::direct_follower_reads`.
    pub direct_follower_reads: bool,
    /// See `Config::thrifty_reads`.
    pub thrifty_reads: bool,
    /// What links carry.
    pub wire: Wire,
    /// Bounds of the time that work on a view takes.
    pub work: (Duration, Duration),
    /// How long disk operations take.
    pub disk: DiskTimes,
    /// How logs are laid out.
    pub wal: WalSettings,
    /// The kind of database that members keep.
    pub database: DatabaseKind,
    /// Planted defects of the members; they need a build with the `planted` feature.
    pub planted: Planted,
}

impl Options {
    /// Members of detcd in one data centre, on good disks.
    pub fn new(seed: u64) -> Options {
        Options {
            seed,
            peers: LinkQuality::LAN,
            clients: LinkQuality::LAN,
            client_window_bytes: 64 * 1024,
            direct_follower_reads: false,
            thrifty_reads: false,
            wire: Wire::Messages,
            work: (Duration::from_micros(10), Duration::from_micros(200)),
            disk: DiskTimes::SSD,
            wal: WalSettings { segment_bytes: 4_000_000, ..WalSettings::ETCD },
            database: DatabaseKind::None,
            planted: Planted::NONE,
        }
    }
}

/// A typed message on a connection.
#[derive(Debug)]
enum Frame {
    Raft(RaftMessage),
    Client(ClientFrame),
    Server(ServerFrame),
}

/// What a process does next, or later.
#[derive(Debug)]
enum Task {
    /// It opens its data directory.
    Boot,
    /// It gives the member the result of work or of a lookup.
    Deliver(Box<Input>),
    /// It handles SIGTERM.
    Terminate,
}

type Kernel = detsim_kernel::Kernel<Frame, Task>;

/// The host of all clients.
const CLIENTS: HostId = HostId(0);

/// The host of the member with this index.
const fn host_of(index: usize) -> HostId {
    HostId(index + 1)
}

/// Where clients find the member with this index.
fn client_address(index: usize) -> String {
    format!("{}:2379", host_address(index))
}

/// What the world knows of a member's host, beyond the kernel.
#[derive(Debug, Default)]
struct Host {
    /// Selects the random streams of its processes.
    name: String,
    /// What its processes logged.
    log: HostLog,
    /// Where its WAL and its snapshots were when they were last opened.
    dirs: (String, String),
    /// The last known identity of a member here, and whether that still runs.
    identity: Option<(MemberId, ClusterId)>,
    runs_member: bool,
    /// How its last process ended.
    exit: Option<Exit>,
    /// Where its process is to be killed.
    crash_point: Option<Trap>,
    /// That is once its snapshot for this peer is over.
    crashes_after: Option<MemberId>,
}

/// All that a process may touch besides itself.
struct Shared {
    options: Options,
    kernel: Kernel,
    hosts: Vec<Host>,
    /// The classes of raft messages that links drop.
    class_cuts: BTreeSet<(HostId, HostId, MessageClass)>,
    clients: Clients,
    connections: Connections,
    observer: Observer,
    /// The storage engine, if members have databases.
    engine: Option<Rc<dyn Engine>>,
    /// The payloads of log entries that starting members have read.
    payloads: Interner,
    /// The random stream for the duration of background work.
    work: Stream,
    /// How many inputs members have taken.
    steps: u64,
}

impl Shared {
    fn fact(&mut self, what: impl Hash + std::fmt::Debug) {
        self.kernel.trace.fact(self.kernel.now(), what);
    }

    fn log(&mut self, index: usize, line: LogLine) {
        self.hosts[index].log.write(self.kernel.now().0, line);
    }

    /// A handle to a member's disk for its current process.
    fn disk(&self, index: usize) -> VirtualDisk {
        VirtualDisk(self.kernel.disk(host_of(index)).mount())
    }

    /// The random seed of a member's current process.
    fn entropy(&self, index: usize) -> [u8; 32] {
        let (name, incarnation) =
            (&self.hosts[index].name, self.kernel.incarnation(host_of(index)));
        let mut entropy = [0; 32];
        self.kernel
            .streams()
            .stream(&format!("member/{name}/{incarnation}"))
            .fill_bytes(&mut entropy);
        entropy
    }

    /// Where the member `id` runs, or last ran, in the cluster of the member with the index `asker`.
    fn index_of(&self, asker: usize, id: MemberId) -> Option<usize> {
        let wanted = Some((id, self.hosts[asker].identity?.1));
        let running = self.hosts.iter().position(|it| it.runs_member && it.identity == wanted);
        running.or_else(|| self.hosts.iter().position(|host| host.identity == wanted))
    }
}

/// A simulated world.
pub struct LoopWorld {
    shared: Shared,
    names: Vec<MemberName>,
    processes: Vec<Option<Process>>,
    /// Snapshots that clients saved, by name.
    backups: MemoryDisk,
    /// External snapshots, by name. Disks and members share their bytes.
    imports: BTreeMap<String, bytes::Bytes>,
    /// Events that `advance` has not returned yet.
    happened: VecDeque<WorldEvent>,
}

impl LoopWorld {
    /// A world without members, at time zero.
    pub fn new(options: Options) -> LoopWorld {
        let (window_bytes, calls_per_connection, window_update_bytes) = match options.wire {
            // Linux's largest window. Calls on connections of their own can overtake each other.
            Wire::Messages => (4 << 20, 1, options.client_window_bytes / 4),
            // A window that fills up, and calls that share HTTP/2, which batches window updates.
            Wire::Bytes => (64 << 10, usize::MAX, 1),
        };
        let (seed, disk) = (options.seed, options.disk);
        let mut kernel = Kernel::new(detsim_kernel::Settings { seed, disk, window_bytes });
        kernel.add_host("all clients", |_| options.clients.clone());
        kernel.spawn(CLIENTS);
        let shared = Shared {
            engine: match options.database {
                DatabaseKind::None => None,
                DatabaseKind::Logical => Some(Rc::new(LogicalEngine::default())),
                DatabaseKind::Pages => {
                    Some(Rc::new(BoltEngine::new(PAGES).in_pieces_of(PIECE_BYTES)))
                }
            },
            work: kernel.streams().stream("scheduler/work"),
            options,
            kernel,
            hosts: Vec::new(),
            class_cuts: BTreeSet::new(),
            clients: Clients::new(client::Settings { calls_per_connection, window_update_bytes }),
            connections: Connections::default(),
            observer: Observer::default(),
            payloads: Interner::default(),
            steps: 0,
        };
        let (names, processes, imports, happened) = Default::default();
        LoopWorld { shared, names, processes, backups: MemoryDisk::new(), imports, happened }
    }

    /// A world with a cluster of `of` founding members, all started.
    pub fn cluster(options: Options, of: usize) -> LoopWorld {
        let mut world = LoopWorld::new(options);
        for place in 0..of {
            world.add_member(&MemberName(format!("n{}", place + 1))).expect("a new name");
        }
        for place in 0..of {
            let launch = world.founder(place, of);
            world.start(place, &launch).expect("it does not run");
        }
        world
    }

    /// The flags of a founding member in a cluster of `of` members.
    pub fn founder(&self, place: usize, of: usize) -> Launch {
        let listed: Vec<String> =
            (0..of).map(|place| format!("n{}={}", place + 1, self.peer_url(place))).collect();
        let name = format!("n{}", place + 1);
        let flags = [
            ("data-dir", format!("{name}.etcd")),
            ("name", name),
            ("initial-cluster", listed.join(",")),
            ("initial-advertise-peer-urls", self.peer_url(place)),
            ("listen-peer-urls", self.peer_url(place)),
            ("advertise-client-urls", self.client_url(place)),
            ("listen-client-urls", self.client_url(place)),
        ];
        let flags = flags.map(|(name, value)| (name.to_owned(), value)).to_vec();
        Launch { flags, wipe: false }
    }

    /// How many inputs members took, and how many events were scheduled.
    pub fn counts(&self) -> (u64, u64) {
        (self.shared.steps, self.shared.kernel.scheduled())
    }

    /// Calls the clients, and takes what has happened to their operations.
    #[inline]
    fn with_clients<T>(&mut self, call: impl FnOnce(&mut Clients, &mut ClientHost<'_>) -> T) -> T {
        let Shared { kernel, connections, options, clients, .. } = &mut self.shared;
        let result = call(clients, &mut ClientHost { kernel, connections, options });
        kernel.set_deadline(CLIENTS, clients.next_deadline().0);
        while let Some(event) = self.shared.clients.events.pop_front() {
            let event = match event {
                ClientEvent::Completed(op, outcome) => WorldEvent::Completed { op, outcome },
                ClientEvent::Watched(op, message) => WorldEvent::Watched { op, message },
                ClientEvent::Saved(op, name, chunks) => {
                    WorldEvent::Completed { op, outcome: self.save_backup(&name, chunks) }
                }
            };
            self.happened.push_back(event);
        }
        result
    }

    /// Records the states of all running members.
    fn sample_all(&mut self) {
        for process in &self.processes {
            if let Some(Process::Detcd(detcd)) = process
                && let Some((seen, member)) = detcd.probe.seen(&self.shared).zip(detcd.member())
            {
                self.shared.observer.sample(seen, member);
            }
        }
    }

    /// Adds a member's disk operations to the lines of the trace, if those are kept.
    fn trace_disk(&self, index: usize) {
        let kernel = &self.shared.kernel;
        if let Some(lines) = kernel.trace.lines() {
            kernel.disk(host_of(index)).trace_to(index, lines.clone());
        }
    }
}

impl World for LoopWorld {
    fn name(&self) -> &'static str {
        "loop"
    }

    fn now(&self) -> Time {
        Time(self.shared.kernel.now().0)
    }

    fn members(&self) -> &[MemberName] {
        &self.names
    }

    fn add_member(&mut self, name: &MemberName) -> Result<usize, WorldError> {
        if self.names.contains(name) {
            return Err(WorldError::Harness(format!("there is a member {} already", name.0)));
        }
        let Shared { kernel, options, hosts, .. } = &mut self.shared;
        let links = |to| if to == CLIENTS { &options.clients } else { &options.peers }.clone();
        kernel.add_host(&name.0, links);
        hosts.push(Host { name: name.0.clone(), ..Host::default() });
        self.names.push(name.clone());
        self.processes.push(None);
        self.trace_disk(self.names.len() - 1);
        Ok(self.names.len() - 1)
    }

    fn start(&mut self, member: usize, launch: &Launch) -> Result<(), WorldError> {
        self.start_process(member, launch)
    }

    fn kill(&mut self, member: usize) -> Result<(), WorldError> {
        self.kill_process(member)
    }

    fn power_loss(&mut self, members: &[usize]) -> Result<(), WorldError> {
        members.iter().try_for_each(|member| self.need_member(*member))?;
        members.iter().for_each(|member| self.cut_power(*member));
        Ok(())
    }

    fn stop(&mut self, member: usize) -> Result<(), WorldError> {
        self.stop_process(member)
    }

    fn pause(&mut self, member: usize) -> Result<(), WorldError> {
        self.need_running(member)?;
        self.shared.fact(("pause", member));
        self.shared.kernel.pause(host_of(member));
        Ok(())
    }

    fn resume(&mut self, member: usize) -> Result<(), WorldError> {
        self.need_running(member)?;
        self.shared.fact(("resume", member));
        self.shared.kernel.resume(host_of(member));
        Ok(())
    }

    fn network(&mut self, fault: &NetworkFault) -> Result<(), WorldError> {
        self.network_fault(fault)
    }

    fn set_address(&mut self, name: &str, address: Option<IpAddr>) -> Result<(), WorldError> {
        self.shared.fact(("resolve", name, address));
        match address {
            Some(address) => self.shared.kernel.names().insert(name.to_owned(), address),
            None => self.shared.kernel.names().remove(name),
        };
        Ok(())
    }

    fn copy_disk(&mut self, from: usize, to: usize) -> Result<(), WorldError> {
        self.copy_host_disk(from, to)
    }

    fn disk(&mut self, member: usize, fault: &DiskFault) -> Result<(), WorldError> {
        self.disk_fault(member, fault)
    }

    fn clock(&mut self, member: usize, fault: ClockFault) -> Result<(), WorldError> {
        self.need_member(member)?;
        self.shared.fact(("clock", member, format!("{fault:?}")));
        self.shared.kernel.skew_clocks(host_of(member), fault);
        Ok(())
    }

    fn trap(&mut self, member: usize, trap: Option<Trap>) -> Result<(), WorldError> {
        self.need_member(member).map(|()| self.set_crash_point(member, trap))
    }

    fn disk_changes(&self, member: usize) -> Option<u64> {
        self.names.get(member).map(|_| self.shared.disk(member).changes())
    }

    fn pending_disk_errors(&self, member: usize) -> Vec<DiskFault> {
        let errors = [DiskFault::ReadError, DiskFault::WriteError, DiskFault::SyncError];
        let errors = errors.into_iter().zip(self.shared.disk(member).fails_next());
        errors.filter_map(|(error, is_pending)| is_pending.then_some(error)).collect()
    }

    fn disk_busy_until(&self, member: usize) -> Option<Time> {
        self.names.get(member).map(|_| Time(self.shared.disk(member).busy_until()))
    }

    fn effect_counts(&self, subject: Subject) -> EffectCounts {
        let kernel = &self.shared.kernel;
        match subject {
            Subject::Link(from, to) => kernel.link_effects(host_at(from), host_at(to)),
            Subject::Member(index) if index < self.names.len() => {
                kernel.host_effects(host_of(index))
            }
            Subject::Member(_) => EffectCounts::default(),
        }
    }

    fn processor(&mut self, member: usize, step: Duration) -> Result<(), WorldError> {
        self.need_member(member).map(|()| self.slow_down(member, step))
    }

    fn can_save(&self) -> Result<(), WorldError> {
        self.need_pages()
    }

    fn restore(&mut self, member: usize, restore: &Restore) -> Result<(), WorldError> {
        self.restore_host(member, restore)
    }

    fn defragment_offline(&mut self, member: usize, data_dir: &str) -> Result<(), WorldError> {
        self.defragment_host(member, data_dir)
    }

    fn import(&mut self, backup: &str, file: &str) -> Result<(Imported, u64), WorldError> {
        self.import_backup(backup, file)
    }

    fn backup_status(&mut self, backup: &str) -> Result<Result<BackupStatus, Exit>, WorldError> {
        self.inspect_backup(backup)
    }

    fn corrupt_backup(&mut self, backup: &str, damage: BackupDamage) -> Result<(), WorldError> {
        self.damage_backup(backup, damage)
    }

    fn enter(&mut self, member: usize, era: usize) {
        self.shared.observer.enter(member, era);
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

    fn status(&mut self, member: usize) -> MemberStatus {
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
            exit: host.exit.clone(),
            identity: host.identity.map(|(member, _)| member.0),
        }
    }

    fn log_contains(&mut self, member: usize, text: &str) -> bool {
        self.shared.hosts[member].log.of_last_process().any(|(_, line)| {
            line.message.contains(text) || line.fields.iter().any(|(_, value)| value.contains(text))
        })
    }

    fn log_in(&mut self, token: &str) {
        self.shared.clients.credentials = Credentials::Token(token.to_owned().into());
    }

    fn invoke(&mut self, op: OpId, _: ClientId, member: usize, call: &Call, timeout: Duration) {
        self.with_clients(|clients, host| clients.invoke(host, op, member, call, timeout));
    }

    fn close(&mut self, op: OpId) {
        self.with_clients(|clients, host| clients.close_watch(host, op));
    }

    fn advance(&mut self, until: Time) -> WorldEvent {
        loop {
            if let Some(event) = self.happened.pop_front() {
                return event;
            }
            match self.shared.kernel.next(detsim_kernel::Time(until.0)) {
                None => return WorldEvent::Reached,
                Some((CLIENTS, event)) => {
                    let handled = self.with_clients(|clients, host| host.handle(clients, event));
                    if let Err((member, unreadable)) = handled {
                        assert!(self.detcd(member).is_some(), "before its end: {unreadable}");
                        self.panicked(member, unreadable.to_string());
                    }
                }
                Some((HostId(host), event)) => self.handle(host - 1, event),
            }
        }
    }

    fn link_quality(&self) -> LinkQuality {
        self.shared.options.peers.clone()
    }

    fn trace_hash(&self) -> Option<u64> {
        Some(self.shared.kernel.hash())
    }

    fn keep_trace(&mut self) {
        self.shared.kernel.trace.keep_lines();
        (0..self.names.len()).for_each(|index| self.trace_disk(index));
    }

    fn trace(&self) -> Vec<String> {
        self.shared.kernel.trace.lines().map(|lines| lines.all()).unwrap_or_default()
    }

    fn internals(&mut self) -> Internals {
        self.sample_all();
        let mut internals = self.shared.observer.take_recorded(self.shared.kernel.now().0);
        internals.identities.resize(self.names.len(), 0);
        internals
    }

    fn free_members(&mut self) {
        self.processes.fill_with(|| None);
    }

    fn evidence(&mut self) -> Evidence {
        let logs = self.shared.hosts.iter_mut().map(|it| std::mem::take(&mut it.log).into_record());
        Evidence { logs: logs.collect(), ..Evidence::default() }
    }
}
