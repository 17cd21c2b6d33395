//! The loop world: members, disks, links and clients on one virtual clock, in one thread.
//!
//! Everything that happens is an event in one queue, which alone advances virtual time. Members are
//! stepped one at a time, and their outputs become further events. A run is a function of the
//! options, the seed, and the calls made on the world.
//!
//! Not modelled: thread interleavings within a process; HTTP/2 and encodings, except with
//! `wire=bytes`; TCP acknowledgements (a link cut in one direction still carries the reverse
//! traffic of established connections); SRV records, TLS and permissions. See `README.md` in
//! this directory.

mod backups;
mod calls;
mod client;
mod clock;
mod connection;
mod device;
mod exchange;
mod faults;
mod host;
mod interner;
mod kernel;
mod ledger;
mod log;
mod logical;
mod machine;
mod meter;
mod network;
mod observer;
mod outline;
mod packet;
mod panic;
mod peering;
mod process;
mod program;
mod queue;
mod sending;
mod sockets;
mod tcp;
mod trace;
mod transitions;
mod transport;
mod writing;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use detcd::config::Config;
use detcd::driver::disk::DiskEvent;
use detcd::driver::peers::PeerAction;
use detcd::member::io::{Credentials, Outputs};
use detcd::planted::Planted;
use detcd::report::LogLine;
use detcd::storage::backend::{BoltEngine, Engine};
use detcd::storage::bolt::BoltOptions;
use detcd::storage::memory::MemoryDisk;
use detcd::storage::wal::WalSettings;
use detsim_reports::record::{
    Call, ClientId, Evidence, Imported, Internals, MemberName, OpId, Time,
};

use self::client::Clients;
use self::connection::{ConnRef, Connections};
use self::device::Device;
use self::host::Host;
use self::interner::Interner;
use self::logical::LogicalEngine;
use self::network::Network;
use self::observer::Observer;
use self::packet::Event;
use self::queue::Queue;
use self::sockets::Sockets;
use self::tcp::Tcp;
use self::trace::Trace;
use super::effect_counts::{EffectCounts, Subject};
use super::{BackupStatus, Exit, Launch, MemberStatus, Restore, World, WorldError, WorldEvent};
use crate::disk::DiskTimes;
use crate::fault::{BackupDamage, ClockFault, DiskFault, LinkQuality, NetworkFault, Trap};
use crate::seed::{RandomSource, Stream, Streams};

pub use self::faults::near;
pub use self::machine::{BootState, Contents, Machine, Program};
pub use self::observer::IMPORTED_INDEX;
pub use self::trace::{TraceHasher, first_difference};

/// Parses flags into settings. On failure, returns the process's exit status and log lines.
pub type ParseFlags = fn(&[(String, String)]) -> Result<Config, (Exit, Vec<LogLine>)>;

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
    /// Typed messages, without encoding.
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
    /// Virtual processor time of a step; 0 for none.
    pub step_ns: u64,
    /// Bounds of the time that work on a view takes.
    pub work: (Duration, Duration),
    /// Whether to record members' internals for the white-box checkers.
    pub observe: bool,
    /// How long disk operations take.
    pub disk: DiskTimes,
    /// How logs are laid out.
    pub wal: WalSettings,
    /// The kind of database that members keep.
    pub database: DatabaseKind,
    /// The flag parser.
    pub parse: ParseFlags,
    /// Planted defects of the members; they need a build with the `planted` feature.
    pub planted: Planted,
}

impl Options {
    /// Members of detcd in one data centre, on good disks.
    pub fn new(seed: u64) -> Options {
        Options {
            seed,
            peers: near(),
            clients: near(),
            client_window_bytes: 64 * 1024,
            direct_follower_reads: false,
            thrifty_reads: false,
            wire: Wire::Messages,
            step_ns: 0,
            work: (Duration::from_micros(10), Duration::from_micros(200)),
            observe: true,
            disk: DiskTimes::SSD,
            wal: WalSettings { segment_bytes: 4_000_000, ..WalSettings::ETCD },
            database: DatabaseKind::None,
            parse: program::parse,
            planted: Planted::NONE,
        }
    }
}

/// A simulated world.
#[derive(Debug)]
pub struct LoopWorld {
    options: Options,
    program: Rc<dyn Program>,
    /// The storage engine, if members have databases.
    engine: Option<Rc<dyn Engine>>,
    now: u64,
    /// The number of events handled at the current instant.
    at_once: u32,
    queue: Queue<Event>,
    names: Vec<MemberName>,
    hosts: Vec<Host>,
    network: Network,
    connections: Connections,
    /// Peer connections, with `wire=bytes`.
    tcp: Tcp,
    clients: Clients,
    /// Client connections, with `wire=bytes`.
    sockets: Sockets,
    /// The credentials that all clients present.
    credentials: Credentials,
    /// Snapshots that clients saved, by name.
    backups: MemoryDisk,
    /// External snapshots, by name. Disks and members share their bytes.
    imports: BTreeMap<String, bytes::Bytes>,
    /// Events that `advance` has not returned yet.
    happened: VecDeque<WorldEvent>,
    /// The payloads of log entries that starting members have read.
    payloads: Interner,
    observer: Observer,
    trace: Trace,
    streams: Streams,
    /// The random stream for network timing that belongs to no link.
    timing: Stream,
    /// The random stream for the duration of background work.
    work: Stream,
    outputs: Outputs,
    /// A reusable buffer for peer actions; empty between uses.
    peer_actions: Vec<PeerAction<ConnRef>>,
    /// A reusable buffer for disk events; empty between uses.
    done: Vec<DiskEvent>,
    steps: u64,
}

impl LoopWorld {
    /// A world without members, at time zero.
    pub fn new(options: Options) -> LoopWorld {
        LoopWorld::with_program(options, Rc::new(program::Detcd))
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

    /// Like `new`, but hosts run `program` instead of detcd.
    pub fn with_program(options: Options, program: Rc<dyn Program>) -> LoopWorld {
        let streams = Streams::new(options.seed);
        let sockets = match options.wire {
            Wire::Messages => Sockets::default(),
            Wire::Bytes => Sockets::new(streams.stream("network/cuts")),
        };
        LoopWorld {
            network: Network::new(streams.clone(), options.peers.clone(), options.clients.clone()),
            timing: streams.stream("network/timing"),
            work: streams.stream("scheduler/work"),
            streams,
            engine: match options.database {
                DatabaseKind::None => None,
                DatabaseKind::Logical => Some(Rc::new(match options.wire {
                    Wire::Messages => LogicalEngine::default(),
                    Wire::Bytes => LogicalEngine::padded(),
                })),
                DatabaseKind::Pages => {
                    Some(Rc::new(BoltEngine::new(PAGES).in_pieces_of(PIECE_BYTES)))
                }
            },
            options,
            program,
            now: 0,
            at_once: 0,
            queue: Queue::default(),
            names: Vec::new(),
            hosts: Vec::new(),
            connections: Connections::default(),
            tcp: Tcp::default(),
            clients: Clients::default(),
            sockets,
            credentials: Credentials::None,
            backups: MemoryDisk::new(),
            imports: BTreeMap::new(),
            happened: VecDeque::new(),
            payloads: Interner::default(),
            observer: Observer::default(),
            trace: Trace::default(),
            outputs: Outputs::new(),
            peer_actions: Vec::new(),
            done: Vec::new(),
            steps: 0,
        }
    }

    /// How many inputs members took, and how many events were scheduled.
    pub fn counts(&self) -> (u64, u64) {
        (self.steps, self.queue.scheduled())
    }

    /// The log lines of a member's last process, with their times.
    pub fn lines(&self, place: usize) -> impl Iterator<Item = (Time, String)> {
        self.hosts[place].lines.of_last_process().map(|(at, line)| {
            let fields: Vec<String> =
                line.fields.iter().map(|(name, value)| format!(" {name}={value:?}")).collect();
            (Time(*at), format!("{:?} {}{}", line.level, line.message, fields.concat()))
        })
    }
}

impl World for LoopWorld {
    fn name(&self) -> &'static str {
        "loop"
    }

    fn now(&self) -> Time {
        Time(self.now)
    }

    fn members(&self) -> &[MemberName] {
        &self.names
    }

    fn add_member(&mut self, name: &MemberName) -> Result<usize, WorldError> {
        if self.names.contains(name) {
            return Err(WorldError::Harness(format!("there is a member {} already", name.0)));
        }
        let Options { disk, wal, .. } = self.options;
        let engine = self.engine.clone();
        let mut device = Device::new(&self.streams, name, disk, wal, engine);
        if let Some(lines) = self.trace.lines() {
            device.trace_to(self.names.len(), lines.clone());
        }
        self.hosts.push(Host::new(name.clone(), device));
        self.names.push(name.clone());
        self.network.add_member();
        Ok(self.names.len() - 1)
    }

    fn start(&mut self, member: usize, launch: &Launch) -> Result<(), WorldError> {
        self.check_place(member)?;
        self.start_process(member, launch)
    }

    fn kill(&mut self, member: usize) -> Result<(), WorldError> {
        self.check_place(member)?;
        self.kill_process(member)
    }

    fn power_loss(&mut self, members: &[usize]) -> Result<(), WorldError> {
        for &member in members {
            self.check_place(member)?;
        }
        for &member in members {
            self.cut_power(member);
        }
        Ok(())
    }

    fn stop(&mut self, member: usize) -> Result<(), WorldError> {
        self.check_place(member)?;
        self.stop_process(member)
    }

    fn pause(&mut self, member: usize) -> Result<(), WorldError> {
        self.check_place(member)?;
        self.pause_process(member)
    }

    fn resume(&mut self, member: usize) -> Result<(), WorldError> {
        self.check_place(member)?;
        self.resume_process(member)
    }

    fn network(&mut self, fault: &NetworkFault) -> Result<(), WorldError> {
        self.network_fault(fault)
    }

    fn set_address(&mut self, name: &str, address: Option<IpAddr>) -> Result<(), WorldError> {
        self.trace.fact(self.now, ("resolve", name, address));
        match address {
            Some(address) => self.network.names.insert(name.to_owned(), address),
            None => self.network.names.remove(name),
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
        self.clock_fault(member, fault)
    }

    fn trap(&mut self, member: usize, trap: Option<Trap>) -> Result<(), WorldError> {
        self.check_place(member)?;
        self.set_trap(member, trap);
        Ok(())
    }

    fn disk_changes(&self, member: usize) -> Option<u64> {
        self.hosts.get(member).map(|host| host.device.changes())
    }

    fn pending_disk_errors(&self, member: usize) -> Vec<DiskFault> {
        self.hosts[member].device.pending_errors()
    }

    fn disk_busy_until(&self, member: usize) -> Option<Time> {
        self.hosts.get(member).map(|host| Time(host.device.busy_until()))
    }

    fn effect_counts(&self, subject: Subject) -> EffectCounts {
        self.effect_counts_of(subject)
    }

    fn processor(&mut self, member: usize, step: Duration) -> Result<(), WorldError> {
        self.check_place(member)?;
        self.trace.fact(self.now, ("processor", member, step));
        self.hosts[member].step_ns = step.as_nanos() as u64;
        Ok(())
    }

    fn can_save(&self) -> Result<(), WorldError> {
        self.lacks_pages().map_or(Ok(()), Err)
    }

    fn restore(&mut self, member: usize, restore: &Restore) -> Result<(), WorldError> {
        self.check_place(member)?;
        self.restore_host(member, restore)
    }

    fn defragment_offline(&mut self, member: usize, data_dir: &str) -> Result<(), WorldError> {
        self.check_place(member)?;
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
        self.observer.enter(member, era);
    }

    fn branch(&mut self, number: u64, kinds: &[RandomSource]) {
        self.streams.branch(number, kinds);
        if kinds.contains(&RandomSource::Clocks) {
            self.reseed_members();
        }
    }

    fn status(&mut self, member: usize) -> MemberStatus {
        self.status_of(member)
    }

    fn log_contains(&mut self, member: usize, text: &str) -> bool {
        self.hosts[member].lines.of_last_process().any(|(_, line)| {
            line.message.contains(text) || line.fields.iter().any(|(_, value)| value.contains(text))
        })
    }

    fn log_in(&mut self, token: &str) {
        self.credentials = Credentials::Token(token.to_owned().into());
    }

    fn invoke(
        &mut self,
        op: OpId,
        _client: ClientId,
        member: usize,
        call: &Call,
        timeout: Duration,
    ) {
        let deadline = Time(self.now).after(timeout).0;
        self.invoke_call(op, member, call, deadline);
    }

    fn close(&mut self, op: OpId) {
        self.close_watch(op);
    }

    fn advance(&mut self, until: Time) -> WorldEvent {
        self.run_until(until.0)
    }

    fn link_quality(&self) -> LinkQuality {
        self.options.peers.clone()
    }

    fn trace_hash(&self) -> Option<u64> {
        Some(self.hash())
    }

    fn keep_trace(&mut self) {
        self.trace.keep_lines();
        for (place, host) in self.hosts.iter_mut().enumerate() {
            if let Some(lines) = self.trace.lines() {
                host.device.trace_to(place, lines.clone());
            }
        }
    }

    fn trace(&self) -> Vec<String> {
        self.trace.lines().map(|lines| lines.all()).unwrap_or_default()
    }

    fn internals(&mut self) -> Internals {
        self.collect_internals()
    }

    fn free_members(&mut self) {
        self.hosts.iter_mut().for_each(|host| host.process = None);
    }

    fn evidence(&mut self) -> Evidence {
        let logs = self.hosts.iter_mut().map(|host| std::mem::take(&mut host.lines).into_record());
        Evidence { logs: logs.collect(), ..Evidence::default() }
    }
}
