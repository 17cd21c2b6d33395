//! The loop world, which is detsim's default. It runs detcd's members and their clients inside the
//! simulator's own process, in one thread and in virtual time.
//!
//! [`loop_world`] makes a [`LoopWorld`] for a scenario. Its hosts, faults and clients come from
//! `detsim_hosts`. A run is a function of the options, the seed, and the calls made on the world.
//! The crate's `README.md` says what is modelled and what is not.

#[cfg(feature = "allocator")]
pub mod allocator;
mod backups;
pub mod bench;
mod faults;
mod guest;
mod log;
mod observer;
mod outside;
mod process;
#[cfg(test)]
mod tests;
mod world;

use std::collections::BTreeSet;

use detcd::config::{Archiving, STEP_KEYS_MAX};
use detcd::id::{ClusterId, MemberId};
use detcd::planted::{self, Planted, UnknownDefect};
use detcd::report::LogLine;
use detcd::storage::backend::BoltEngine;
use detcd::storage::bolt::BoltOptions;
use detcd::storage::wal::WalSettings;
use detsim_client::Dialect;
use detsim_hosts::clients::{Connections, Encoding};
use detsim_hosts::disk::{Maps, PageCache, VirtualDisk};
use detsim_hosts::{CLIENTS, Testbed, host_of, with_kernel_capabilities};
use detsim_kernel::seed::{Draw, Stream};
use detsim_kernel::{HostId, Settings};
use detsim_language::Script;
use detsim_language::capability::{Capabilities, Capability};
use detsim_language::fault::{LinkQuality, MessageClass};
use detsim_record::{MemberIndex, MemberName, PerMember, Time};
use detsim_world::interner::Interner;
pub use detsim_world::options::Wire;
use detsim_world::{Hosts, Launch};
use rand_chacha::rand_core::Rng;

use self::log::HostLog;
use self::observer::Observer;
use self::outside::Outside;
use self::process::Process;

/// The chunk size of database transfers, scaled down to match the small simulated databases.
const CHUNK_BYTES: usize = 8 << 10;

/// The parameters that determine a run, together with the calls made on the world.
#[derive(Clone, Debug)]
pub struct Options {
    /// The seed.
    pub seed: u64,
    /// The quality of all links, between members and to clients, while no fault degrades them.
    pub links: LinkQuality,
    /// The flow control window of a client stream.
    pub client_window_bytes: u64,
    /// A fixed TCP window, in place of Linux's growing ones.
    pub tcp_window_bytes: Option<u64>,
    /// Over how many connections to each member clients spread their calls.
    pub connections: usize,
    /// See `Config::direct_follower_reads`.
    pub direct_follower_reads: bool,
    /// See `Config::thrifty_reads`.
    pub thrifty_reads: bool,
    /// See `Config::prompt_renewals`.
    pub prompt_renewals: bool,
    /// Whether links carry typed messages or encoded bytes.
    pub wire: Wire,
    /// Clients call the JSON gateway, which needs `Wire::Bytes`.
    pub gateway: bool,
    /// Each client connection encodes its requests in a way chosen at random, to imitate different
    /// client libraries. This needs `Wire::Bytes`.
    pub dialects: bool,
    /// How logs are laid out.
    pub wal: WalSettings,
    /// How databases are laid out and transferred.
    pub engine: BoltEngine,
    /// The behaviour of the members' page caches.
    pub page_cache: PageCache,
    /// See `Config::archiving`.
    pub archiving: Archiving,
    /// See `Config::step_keys_max`.
    pub step_keys_max: usize,
    /// Planted defects of the members; they need a build with the `planted` feature.
    pub planted: Planted,
}

impl Options {
    /// Members of detcd in one data centre, on good disks.
    pub fn new(seed: u64) -> Options {
        Options {
            seed,
            links: LinkQuality::LAN,
            client_window_bytes: 64 * 1024,
            tcp_window_bytes: None,
            connections: 1,
            direct_follower_reads: false,
            thrifty_reads: false,
            prompt_renewals: false,
            wire: Wire::Messages,
            gateway: false,
            dialects: false,
            // Segments are smaller than etcd's 64 MB. In `build`, a script's options set the size.
            wal: WalSettings { segment_bytes: 4_000_000, ..WalSettings::ETCD },
            engine: BoltEngine::new(BoltOptions::ETCD).in_chunks_of(CHUNK_BYTES),
            page_cache: PageCache::default(),
            archiving: Archiving::DEFAULT,
            step_keys_max: STEP_KEYS_MAX,
            planted: Planted::NONE,
        }
    }
}

/// The state of a member's host that the testbed does not track.
#[derive(Debug, Default)]
struct Host {
    /// The log lines of all processes that have run on the host.
    log: HostLog,
    /// The IDs of the last member on this host.
    identity: Option<(MemberId, ClusterId)>,
    /// Whether the member with that identity still runs.
    runs_member: bool,
    /// The host's process is to crash once it has sent its snapshot to this peer.
    crashes_after: Option<MemberId>,
}

/// The world's state outside the processes, which a process borrows while it handles an event.
struct Shared {
    options: Options,
    testbed: Testbed,
    hosts: Vec<Host>,
    /// The classes of raft messages that links drop.
    class_cuts: BTreeSet<(HostId, HostId, MessageClass)>,
    /// Members treat client connections as if they used TLS. The encryption itself is not
    /// simulated.
    is_secure: bool,
    observer: Observer,
    /// The payloads of log entries that starting members have read.
    payloads: Interner,
    /// The random stream for the duration of background work.
    work: Stream,
    /// How many inputs members have taken.
    steps: u64,
}

impl Shared {
    fn now(&self) -> Time {
        self.testbed.now()
    }

    fn log(&mut self, index: MemberIndex, line: LogLine) {
        let now = self.now();
        self.hosts[index].log.write(now, line);
    }

    /// A handle to a member's disk for its current process.
    fn disk(&self, index: MemberIndex) -> VirtualDisk {
        VirtualDisk::over(self.testbed.disk(index).mount(), self.options.page_cache)
    }

    /// The random seed of a member's current process.
    fn entropy(&self, index: MemberIndex) -> [u8; 32] {
        let incarnation = self.testbed.kernel.incarnation(host_of(index));
        let mut entropy = [0; 32];
        self.testbed.entropy(index, incarnation).fill_bytes(&mut entropy);
        entropy
    }

    /// Where the member `id` runs, or last ran, in the cluster of the member `asker`.
    fn index_of(&self, asker: MemberIndex, id: MemberId) -> Option<MemberIndex> {
        let (_, cluster) = self.hosts[asker].identity?;
        let expected = Some((id, cluster));
        let running = self.hosts.index_where(|host| host.runs_member && host.identity == expected);
        running.or_else(|| self.hosts.index_where(|host| host.identity == expected))
    }
}

/// A simulated world.
pub struct LoopWorld {
    /// The script has named a defect that does not exist, so no member is added.
    unknown_defect: Option<UnknownDefect>,
    shared: Shared,
    processes: Vec<Option<Process>>,
    outside: Outside,
}

/// A fresh loop world for a script's options and a seed.
pub fn loop_world(script: &Script, seed: u64) -> LoopWorld {
    build(script, seed, None)
}

/// Like [`loop_world`], but the bytes between hosts arrive only if the caller carries them, with
/// [`LoopWorld::take_parcels`]. So all links carry bytes, whatever `option wire=` says.
pub fn carried(script: &Script, seed: u64) -> LoopWorld {
    let mut world = build(script, seed, Some(Wire::Bytes));
    world.shared.testbed.kernel.use_carrier();
    let reason = "the other simulator's network adds latency of its own";
    world.shared.testbed.capabilities.deny(Capability::ExactLatency, reason);
    world
}

/// Builds a world from a script's options. `forced_wire` overrides `option wire=`. If the script
/// names an unknown defect, the first call of `add_member` reports that.
fn build(script: &Script, seed: u64, forced_wire: Option<Wire>) -> LoopWorld {
    let seed = script.initial_seed(seed);
    let given = detsim_world::options::Options::of(script, seed);
    let mut options = Options {
        client_window_bytes: given.client_window(),
        tcp_window_bytes: given.tcp_window(),
        connections: given.connections(),
        direct_follower_reads: given.direct_follower_reads(),
        thrifty_reads: given.thrifty_reads(),
        prompt_renewals: given.prompt_renewals(),
        wire: forced_wire.unwrap_or(given.wire()),
        gateway: given.gateway(),
        dialects: given.dialects(),
        ..Options::new(seed)
    };
    options.links.latency = given.latency();
    // `64MB` in a scenario is binary, and so slightly more than etcd's segment size, which is
    // decimal.
    options.wal.segment_bytes = given.wal_segment().min(WalSettings::ETCD.segment_bytes);
    if given.is_production() {
        options.engine = BoltEngine::new(BoltOptions::ETCD);
    }
    options.page_cache.maps = if given.mmap() { Maps::All } else { Maps::Imported };
    if given.small_steps() {
        options.step_keys_max = 1;
        options.archiving = Archiving::TINY;
    }
    if let Some(hits_of_four) = given.stored_value_hits() {
        options.archiving = Archiving::ALL;
        options.page_cache.hits_of_four = hits_of_four;
    }
    match given.planted().map_or(Ok(Planted::NONE), str::parse) {
        Ok(planted) => LoopWorld::new(Options { planted, ..options }),
        // Claim the capability even without the `planted` feature, so that the user is told about
        // the misspelled name and not about the missing feature.
        Err(unknown) => {
            let mut world = LoopWorld::new(options);
            world.shared.testbed.capabilities = Capabilities::of(CAPABILITIES);
            LoopWorld { unknown_defect: Some(unknown), ..world }
        }
    }
}

/// All capabilities of the loop world. Some need a Cargo feature or a wrapper.
/// [`CARRIED_CAPABILITIES`] relies on the order of the first two.
pub const CAPABILITIES: &[Capability] =
    with_kernel_capabilities![Apps, ExactLatency, Internals, MessageClasses, PlantedDefects];

/// The capabilities that remain when another simulator carries the traffic: all except `Apps` and
/// `ExactLatency`.
pub const CARRIED_CAPABILITIES: &[Capability] = CAPABILITIES.split_at(2).1;

/// The capabilities that this build has.
fn capabilities() -> Capabilities {
    let mut capabilities = Capabilities::of(CAPABILITIES);
    if !planted::IS_BUILT_IN {
        capabilities
            .deny(Capability::PlantedDefects, "that needs a build with `--features planted`");
    }
    capabilities
}

/// The name of a member in [`LoopWorld::cluster`].
fn founder_name(member: MemberIndex) -> String {
    format!("n{}", member.number())
}

impl LoopWorld {
    /// A world without members, at time zero.
    pub fn new(options: Options) -> LoopWorld {
        let encoding = match options.wire {
            Wire::Messages => Encoding::Typed,
            Wire::Bytes => Encoding::Bytes,
        };
        let link = options.links.clone();
        let settings =
            Settings { window_bytes: options.tcp_window_bytes, ..Settings::new(options.seed) };
        let connections = Connections::new(CLIENTS, encoding, options.client_window_bytes);
        let mut testbed = Testbed::new("loop", capabilities(), settings, link, connections);
        let Testbed { kernel, clients, .. } = &mut testbed;
        clients.use_gateway = options.gateway;
        clients.use_connections(options.connections);
        let mut draws = kernel.streams().stream("dialects");
        let mut is_secure = false;
        if options.dialects {
            // Half of the runs with dialects treat client connections as secure.
            is_secure = draws.below(2) == 0;
            clients.use_dialects(Dialect::new(draws, is_secure));
        }
        let shared = Shared {
            work: kernel.streams().stream("scheduler/work"),
            options,
            testbed,
            hosts: Vec::new(),
            class_cuts: BTreeSet::new(),
            is_secure,
            observer: Observer::default(),
            payloads: Interner::default(),
            steps: 0,
        };
        LoopWorld {
            unknown_defect: None,
            shared,
            processes: Vec::new(),
            outside: Outside::default(),
        }
    }

    /// A world with a cluster of `size` founding members, all started.
    pub fn cluster(options: Options, size: usize) -> LoopWorld {
        let mut world = LoopWorld::new(options);
        for member in MemberIndex::below(size) {
            world.add_member(&MemberName(founder_name(member))).expect("the names differ");
        }
        for member in MemberIndex::below(size) {
            let launch = world.founder(member, size);
            world.start(member, &launch).expect("it does not run");
        }
        world
    }

    /// The flags of a founding member in a cluster of `size` members.
    pub fn founder(&self, member: MemberIndex, size: usize) -> Launch {
        let listed: Vec<String> = MemberIndex::below(size)
            .map(|member| format!("{}={}", founder_name(member), self.peer_url(member)))
            .collect();
        let name = founder_name(member);
        let flags = [
            ("data-dir", format!("{name}.etcd")),
            ("name", name),
            ("initial-cluster", listed.join(",")),
            ("initial-advertise-peer-urls", self.peer_url(member)),
            ("listen-peer-urls", self.peer_url(member)),
            ("advertise-client-urls", self.client_url(member)),
            ("listen-client-urls", self.client_url(member)),
        ];
        let flags = flags.map(|(name, value)| (name.to_owned(), value)).to_vec();
        Launch { flags, ..Launch::default() }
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
}
