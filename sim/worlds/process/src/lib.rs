//! The process world: real `etcd` or `detcd` processes on loopback, each in its own directory. It
//! validates the simulation and the scenarios' expectations against real servers.
//!
//! Time is real, and runs are not deterministic. Clients are those of the loop world, on real
//! sockets. Processes are signalled and reaped only on the world's own thread, and none of them
//! outlives the world. Links can be broken if they go through relays, logs can be damaged, syncs
//! can be delayed, and with root, disks can be throttled and filled. The harness's own requests
//! bypass the relays.
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "real processes live in real time, and a relay needs a thread"
)]

mod address;
mod apps;
mod backups;
mod busy;
mod clients;
mod confine;
mod damage;
mod evidence;
pub mod external;
mod faults;
mod files;
mod hardware;
mod host;
mod launch;
pub mod load;
mod relay;
mod small_disk;
mod status;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use detsim_client::{self as client, Sockets};
use detsim_language::capability::{Capabilities, Capability};
use detsim_record::{
    Call, Evidence, History, MemberIndex, MemberName, NemesisEvent, OpId, PerMember, Release, Time,
    file_stem,
};
use detsim_servers::tls::{NO_HTTP, Tls};
use detsim_servers::{Server, ServerError, log};
use detsim_world::{
    Backups, Clients, Detail, Hosts, Launch, LoginScope, MemberStatus, RawResponse, World,
    WorldError, WorldEvent,
};

use self::address::{Addresses, MEMBERS_MAX};
use self::apps::{App, Connections};
use self::clients::{ClientHost, Endpoint};
pub use self::files::{Scratch, copy_directory};
use self::hardware::Hardware;
use self::host::Host;
use self::relay::{Dialers, Relays};
use self::small_disk::SmallDisk;

const NAME: &str = "process";

/// How often to poll for exited processes.
const REAP_EVERY: Duration = Duration::from_millis(5);

/// The directory of the certificates, which is next to the members' directories.
const CERTIFICATES: &str = ".tls";

/// The capabilities of the process world. The machine or the servers may rule some out.
pub const CAPABILITIES: &[Capability] = &[
    Capability::RealProcesses,
    Capability::SharedFiles,
    Capability::LinkFaults,
    Capability::SlowDisks,
    Capability::ThrottledDisks,
    Capability::FullDisks,
    Capability::Cores,
    Capability::Apps,
    Capability::Backups,
    Capability::Imports,
    Capability::RangeStream,
    Capability::Http,
    Capability::Detcd,
];

/// Members as processes.
#[derive(Debug)]
pub struct ProcessWorld {
    capabilities: Capabilities,
    /// The available server binaries; the first is the default.
    servers: Vec<Server>,
    /// Holds `NAME.log` and `NAME/` of each member, and the saved snapshots.
    directory: Arc<Scratch>,
    /// The TCP relays, which exist only if the scenario breaks links or runs applications. With
    /// them, a dead member's address accepts connections and closes them, instead of refusing them.
    relays: Option<Relays>,
    /// The client connections whose traffic is recorded. They exist only if the run may have
    /// applications.
    connections: Option<Connections>,
    /// Present only if a user watches the run.
    audience: Option<Audience>,
    /// The list of endpoints that was last announced to the user.
    announced: String,
    addresses: Addresses,
    /// The moment from which the run's time counts.
    began: Instant,
    /// The same moment on the clock of the servers' logs.
    began_unix_ns: i64,
    names: Vec<MemberName>,
    members: Vec<Member>,
    clients: client::Clients,
    sockets: ClientHost,
    /// The ID of the harness's last own request. They count down from the largest.
    last_probe: OpId,
    /// When `reap` last looked for exited processes.
    reaped: Instant,
    /// The periods in which this machine was too busy for the run's timing to be trusted.
    busy: busy::Busy,
    /// The events that `advance` has not returned yet.
    waiting: VecDeque<WorldEvent>,
}

/// A user who watches a run, calls its members with programs of their own, and ends it.
#[derive(Clone, Debug)]
pub struct Audience {
    /// Called with the endpoints whenever they change, and with each event of the run.
    pub announce: fn(Time, &str),
    /// Ends the run once it is set.
    pub interrupt: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Member {
    host: Host,
    /// The application's output, if this host runs an application instead of a member.
    app: Option<App>,
    /// The directory of the WAL.
    wal_dir: PathBuf,
    /// The directory of the database and snapshots.
    snap_dir: PathBuf,
    /// The member ID that the process reported in a status response.
    identity: Option<u64>,
    /// The latest call that asked for its status.
    probe: status::Probe,
    /// Counts of the damage that faults have done to the member's files.
    effects: detsim_language::fault::EffectCounts,
    /// How many cores are reserved for it.
    cores: usize,
    /// The versions of the servers that it has run.
    versions: Vec<String>,
}

/// The endpoint at which workloads reach a member: its relay, if it has one.
const fn public_endpoint(member: MemberIndex) -> usize {
    2 * member.0
}

/// The endpoint at which the harness itself reaches a member.
const fn direct_endpoint(member: MemberIndex) -> usize {
    2 * member.0 + 1
}

/// Converts an I/O error into an error of the run that names the file or program.
fn io_error(path: &Path) -> impl Fn(std::io::Error) -> WorldError {
    move |error| WorldError::Harness(format!("{}: {error}", path.display()))
}

/// Creates the clients for real sockets. Any number of calls share a connection. The clients report
/// consumed bytes at once, because the HTTP/2 layer below them batches window updates itself.
fn new_clients() -> client::Clients {
    client::Clients::new(client::Settings {
        calls_per_connection: usize::MAX,
        window_update_bytes: 1,
    })
}

fn polling_error(error: std::io::Error) -> WorldError {
    WorldError::Harness(format!("cannot set up polling for the clients' sockets: {error}"))
}

fn server_error(error: ServerError) -> WorldError {
    error.in_world(NAME)
}

/// The capabilities among `needs` that this machine and these servers provide. Relays and small
/// disks change how members run, so a world has them only on demand.
fn capabilities(servers: &[Server], mut needs: Vec<Capability>) -> Capabilities {
    needs.retain(|capability| CAPABILITIES.contains(capability));
    let mut capabilities = Capabilities::of(&needs);
    for (capability, reason) in [
        (Capability::PowerLoss, "the operating system keeps unsynced writes"),
        (Capability::DiskFaults, "members write to this machine's real disk"),
        (Capability::ClockFaults, "members read this machine's real clocks"),
        (Capability::HostNames, "members ask this machine's resolver"),
    ] {
        capabilities.deny(capability, reason);
    }
    if cfg!(not(target_os = "linux")) {
        for capability in [Capability::LinkFaults, Capability::Apps] {
            capabilities.deny(capability, "its TCP relays need Linux to identify who connects");
        }
    }
    if capabilities.has(Capability::FullDisks) && SmallDisk::new().is_err() {
        let reason = "each member needs its own tmpfs, which only root on Linux can mount";
        capabilities.deny(Capability::FullDisks, reason);
    }
    for capability in [Capability::SlowDisks, Capability::ThrottledDisks, Capability::Cores] {
        if capabilities.has(capability)
            && let Some(why) = hardware::lacks(capability, &std::env::temp_dir())
        {
            capabilities.deny(capability, why);
        }
    }
    detsim_servers::limit(&mut capabilities, servers);
    capabilities
}

impl ProcessWorld {
    /// A world without members, for a script with these needs. Members run the first of `programs`
    /// unless they select another.
    ///
    /// # Errors
    ///
    /// If a program is neither etcd nor detcd, no ports are free, or the world's directory or the
    /// polling of its sockets cannot be set up.
    pub fn new(programs: &[&Path], needs: &[Capability]) -> Result<ProcessWorld, WorldError> {
        ProcessWorld::with_audience(None, programs, needs)
    }

    /// Like [`ProcessWorld::new`], for a run that a user may watch. Such a run gets the same ports
    /// each time, as long as they are free.
    ///
    /// # Errors
    ///
    /// As [`ProcessWorld::new`].
    pub fn with_audience(
        audience: Option<Audience>,
        programs: &[&Path],
        needs: &[Capability],
    ) -> Result<ProcessWorld, WorldError> {
        let servers = detsim_servers::identify(programs).map_err(server_error)?;
        let mut needs = needs.to_vec();
        if audience.is_some() {
            // The user's own programs are recorded like applications.
            needs.push(Capability::Apps);
        }
        let capabilities = capabilities(&servers, needs);
        let addresses = if audience.is_some() { Addresses::first() } else { Addresses::find() }?;
        let began = Instant::now();
        let since_epoch =
            SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is past 1970");
        let sockets = ClientHost::new(began).map_err(polling_error)?;
        let (relays, connections) = if capabilities.has(Capability::Apps) {
            let (relays, overheard) = Relays::tapped(sockets.waker().map_err(polling_error)?);
            (Some(relays), Some(Connections::new(overheard)))
        } else {
            (capabilities.has(Capability::LinkFaults).then(Relays::default), None)
        };
        let directory =
            Scratch::create().map_err(|error| WorldError::Harness(error.to_string()))?;
        Ok(ProcessWorld {
            relays,
            connections,
            audience,
            announced: String::new(),
            capabilities,
            servers,
            directory: Arc::new(directory),
            addresses,
            began,
            began_unix_ns: since_epoch.as_nanos() as i64,
            names: Vec::new(),
            members: Vec::new(),
            clients: new_clients(),
            sockets,
            last_probe: OpId(u32::MAX),
            reaped: began,
            busy: busy::Busy::default(),
            waiting: VecDeque::new(),
        })
    }

    /// Makes every connection use mutual TLS. Call it before members start.
    ///
    /// # Errors
    ///
    /// If the certificates cannot be written.
    pub fn use_tls(&mut self, tls: &'static Tls) -> Result<(), WorldError> {
        let directory = self.directory.join(CERTIFICATES);
        std::fs::create_dir_all(&directory).map_err(io_error(&directory))?;
        for (name, content) in tls.files() {
            std::fs::write(directory.join(name), content).map_err(io_error(&directory))?;
        }
        self.sockets.tls = Some(tls);
        self.capabilities.deny(Capability::Http, NO_HTTP);
        self.addresses.scheme = "https";
        Ok(())
    }

    /// Applies a run's options to the clients.
    pub fn use_options(&mut self, options: &detsim_world::options::Options, seed: u64) {
        self.clients.use_options(options, seed);
        self.sockets.set_window(options.client_window());
    }

    /// A member's process ID, while it runs.
    pub fn process_id(&self, member: MemberIndex) -> Option<u32> {
        self.members.at(member)?.host.pid()
    }

    /// Queues an event for each process that has exited, and for what applications have written.
    fn reap(&mut self) {
        self.reaped = Instant::now();
        for member in self.members.indices() {
            let status = self.members[member].host.reap();
            self.read_output(member);
            if let Some(status) = status {
                let Member { host, app, .. } = &self.members[member];
                let mut exit = host.exit().expect("it has just been reaped").clone();
                // An application does not log like etcd, so its reason comes from its output,
                // unless a signal has ended it.
                if let Some(app) = app
                    && status.code().is_some()
                {
                    exit.reason = app.output.last_words();
                }
                self.retire_connections(member);
                self.waiting.push_back(WorldEvent::Exited { member, exit });
            }
        }
    }

    /// Makes clients dial a member anew. A call after the end of its process is then refused,
    /// instead of being lost on an old connection.
    fn retire_connections(&mut self, member: MemberIndex) {
        for endpoint in [public_endpoint(member), direct_endpoint(member)] {
            self.sockets.endpoints[endpoint].generation += 1;
        }
    }

    /// Waits up to `limit` for the clients, and queues what has happened to their operations.
    fn poll_clients(&mut self, limit: Duration) {
        self.sockets.turn(&mut self.clients, limit);
        while let Some(event) = self.clients.events.pop_front() {
            match event.into_world(|name, chunks| self.save_backup(name, chunks)) {
                WorldEvent::Completed { op, outcome } if op >= self.last_probe => {
                    self.end_probe(op, outcome);
                }
                event => self.waiting.push_back(event),
            }
        }
        self.waiting.extend(self.connections.iter_mut().flat_map(Connections::take_events));
    }

    /// Adds a host with its directory, disk and relays. With an `app`, it runs an application
    /// instead of a member, and has no relays.
    fn add_host(&mut self, name: &MemberName, app: Option<App>) -> Result<MemberIndex, WorldError> {
        let member = MemberIndex(self.members.len());
        if self.members.len() == MEMBERS_MAX {
            let what = format!("hold more than {MEMBERS_MAX} members");
            return Err(WorldError::Unsupported { world: NAME, what });
        }
        let disk = self.capabilities.has(Capability::FullDisks).then(SmallDisk::new).transpose();
        let disk =
            disk.map_err(|error| WorldError::Harness(format!("cannot mount a tmpfs: {error}")))?;
        let mut host = Host::new(self.directory.join(file_stem(name, member)), disk)?;
        let hardware = Hardware::new(&self.capabilities, (*self.directory).as_ref());
        host.hardware = hardware.map_err(faults::disk_limit_error)?;
        if let Some(relays) = &mut self.relays
            && app.is_none()
        {
            let at = self.addresses.peer(member);
            let upstream = self.addresses.behind_peer_relay(member);
            relays.add(member, Dialers::Peers, &at, &upstream)?;
            let at = self.addresses.client(member);
            let upstream = self.addresses.behind_client_relay(member);
            relays.add(member, Dialers::Clients, &at, &upstream)?;
        }
        let address = self.addresses.client(member).parse().ok();
        // These are the member's `public_endpoint` and `direct_endpoint`.
        self.sockets.endpoints.extend([Endpoint { address, generation: 0 }; 2]);
        self.members.push(Member {
            // These are the defaults, until a start gives the member its flags.
            wal_dir: host.data("data/member/wal"),
            snap_dir: host.data("data/member/snap"),
            host,
            app,
            identity: None,
            probe: status::Probe::Unsent,
            effects: Default::default(),
            cores: 0,
            versions: Vec::new(),
        });
        self.names.push(name.clone());
        Ok(member)
    }
}

impl World for ProcessWorld {
    fn name(&self) -> &'static str {
        NAME
    }

    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    fn now(&self) -> Time {
        self.sockets.now()
    }

    fn advance(&mut self, until: Time) -> WorldEvent {
        loop {
            self.busy.sample(self.now(), busy::runnable);
            if self.reaped.elapsed() >= REAP_EVERY {
                self.reap();
            }
            if let Some(Audience { interrupt, .. }) = &self.audience
                && interrupt.load(Ordering::Relaxed)
            {
                // The user has left, so the interruption is reported only once.
                self.audience = None;
                return WorldEvent::Interrupted;
            }
            if self.waiting.is_empty() {
                // A relay holds an application's request back until its call is in the history.
                // The runner has taken all events by now, so those requests are released.
                if let Some(connections) = &mut self.connections {
                    connections.holds.clear();
                }
                self.poll_clients(until.since(self.now()).min(REAP_EVERY));
            }
            if let Some(event) = self.waiting.pop_front() {
                return event;
            }
            if until <= self.now() {
                return WorldEvent::Reached;
            }
        }
    }

    fn conclude(&mut self, history: &mut History) {
        history.harness_busy = std::mem::take(&mut self.busy.periods);
        history.undecoded = std::mem::take(&mut self.clients.undecoded);
    }

    fn announce(&mut self, event: &NemesisEvent) {
        let Some(Audience { announce, .. }) = self.audience else { return };
        let members = self.members.indexed().filter(|(_, member)| member.app.is_none());
        let urls: Vec<String> = members.map(|(index, _)| self.client_url(index)).collect();
        let mut endpoints = format!("endpoints {}", urls.join(","));
        if self.sockets.tls.is_some() {
            let directory = self.directory.join(CERTIFICATES);
            endpoints += &format!(" with the certificates in {}", directory.display());
        }
        if endpoints != self.announced {
            announce(event.at, &endpoints);
            self.announced = endpoints;
        }
        announce(event.at, &event.what);
    }
}

impl Hosts for ProcessWorld {
    fn members(&self) -> &[MemberName] {
        &self.names
    }

    fn peer_url(&self, member: MemberIndex) -> String {
        format!("{}://{}", self.addresses.scheme, self.addresses.peer(member))
    }

    fn client_url(&self, member: MemberIndex) -> String {
        format!("{}://{}", self.addresses.scheme, self.addresses.client(member))
    }

    fn releases(&self) -> Vec<Option<Release>> {
        self.servers.iter().map(|server| server.release).collect()
    }

    fn ignored_variables(&self, launch: &Launch) -> Result<Vec<String>, WorldError> {
        let server = detsim_servers::choose(&self.servers, launch).map_err(server_error)?;
        server.ignored_variables(launch).map_err(server_error)
    }

    fn check_flags(&self, launch: &Launch) -> Result<(), WorldError> {
        if let Some(program) = &launch.program {
            return client::app::locate(program).map(drop);
        }
        let server = detsim_servers::choose(&self.servers, launch).map_err(server_error)?;
        confine::variables(launch)?;
        confine::check(&server.flags(launch).map_err(server_error)?)
    }

    fn add_member(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        self.add_host(name, None)
    }

    fn add_app(&mut self, name: &MemberName) -> Result<MemberIndex, WorldError> {
        self.add_host(name, Some(App::default()))
    }

    fn backups(&mut self) -> Option<&mut dyn Backups> {
        self.capabilities.has(Capability::Backups).then_some(self)
    }

    fn start(&mut self, member: MemberIndex, launch: &Launch) -> Result<(), WorldError> {
        self.reap();
        if self.members[member].host.is_running() {
            let name = &self.names[member].0;
            return Err(WorldError::Harness(format!("{name} is already running: stop it first")));
        }
        self.refuse_links()?;
        match &launch.program {
            Some(program) => self.start_app(member, program),
            None => self.start_server(member, launch),
        }
    }

    fn status(&mut self, member: MemberIndex) -> MemberStatus {
        self.reap();
        self.ask_status(member).unwrap_or_else(|| {
            let Member { host, app, identity, .. } = &self.members[member];
            MemberStatus {
                running: host.is_running(),
                ready: host.is_running() && app.is_some(),
                exit: host.exit().cloned(),
                identity: *identity,
                ..MemberStatus::default()
            }
        })
    }

    fn stacks(&mut self, member: MemberIndex) -> Vec<detsim_record::Stack> {
        detsim_servers::goroutines::stacks(&self.members[member].host.log())
    }

    fn log_contains(&mut self, member: MemberIndex, text: &str) -> bool {
        match &self.members[member] {
            Member { app: Some(app), .. } => app.output.contains(text),
            Member { host, .. } => log::contains(&host.log(), &self.addresses.localize(text)),
        }
    }

    fn free_members(&mut self) {
        for member in &mut self.members {
            member.host.kill();
        }
    }

    fn evidence(&mut self) -> Evidence {
        self.free_members();
        self.collect_evidence()
    }
}

impl Clients for ProcessWorld {
    fn invoke(&mut self, op: OpId, member: MemberIndex, call: &Call, timeout: Duration) {
        let call = detsim_world::with_urls(call, |url| {
            self.addresses.localize(&confine::unreachable_if_foreign(url))
        });
        self.clients.invoke(&mut self.sockets, op, public_endpoint(member), &call, timeout);
        // Send the request now, because the runner may inject a fault next.
        self.sockets.flush(&mut self.clients);
    }

    fn close(&mut self, op: OpId) {
        self.clients.close_watch(&mut self.sockets, op);
    }

    fn log_in(&mut self, token: &str, scope: LoginScope) {
        self.clients.log_in(token, scope);
    }

    fn keep_response(&mut self, op: OpId, call: &Call, detail: Detail) {
        self.clients.keep_response(op, call, detail);
    }

    fn response(&self, op: OpId) -> RawResponse {
        self.clients.response(op)
    }
}

impl Drop for ProcessWorld {
    fn drop(&mut self) {
        // The processes must end before their directory is removed and their ports are released.
        self.free_members();
    }
}
