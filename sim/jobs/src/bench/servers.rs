//! Measures the speed, CPU time and memory of real servers on one machine. The servers take turns,
//! so that noise affects them equally. Trust the ratios more than the absolute figures.

use std::error::Error;
use std::io;
use std::path::Path;
use std::time::Duration;

use crate::engine::progress::Silent;
use crate::engine::worlds::named;
use crate::engine::{About, Campaign, Context, Seeds, Series, Usage};
use detcd::config::url::strip_scheme;
use detcd_os::usage::{anonymous_bytes, cpu_time, resident_bytes, thread_cpu_time};
use detsim::language::value::{Value, ValueType};
use detsim::measure::Latencies;
use detsim::world::{Hosts, Launch, World};
use detsim_outcomes::policy::UserPolicy;
use detsim_outcomes::run_summary::RunSummary;
use detsim_process::ProcessWorld;
use detsim_process::load::kubernetes::{ApiServer, Phase};
use detsim_process::load::{Clients, Load, Pace, RequestKind, VALUE};
use detsim_record::{MemberIndex, MemberName, PerMember, Verdict};
use detsim_reports::measured::servers as report;
use detsim_reports::measured::servers::{Report, Round as Sample};
use detsim_servers::Server;
use detsim_servers::tls::Tls;

use super::{Measured, Rendered, conclude};
use crate::engine::settings::{self, Legal};

/// The time limit for electing the first leader.
const STARTS_WITHIN: Duration = Duration::from_secs(30);

/// The number of watchers in the load whose puts are watched.
const WATCHERS: usize = 100;

/// The number of clients that fill a new cluster with keys.
const WRITERS: usize = 64;

/// A quota with room for the history of a million objects. etcd's default is full at about 100,000.
const QUOTA_BYTES: u64 = 32 << 30;

const SETTINGS: [Legal; 4] = [
    ("keys", ValueType::Count, 1..=100_000_000),
    ("clients", ValueType::Count, 1..=1_000),
    ("connections", ValueType::Count, 1..=1_000),
    ("rate", ValueType::Rate, 1..=100_000),
];

/// A load of the set `small`, or a phase of the set `kubernetes`. In one round, each server gets a
/// new cluster and runs all parts on it. Each part then gives one [`Sample`].
#[derive(Clone, Copy)]
enum Part {
    Load(Load),
    Phase(Phase),
}

impl Part {
    fn clients(self) -> usize {
        match self {
            Part::Load(load) => load.clients,
            Part::Phase(phase) => phase.clients(),
        }
    }
}

/// How to measure the context's servers.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// The name of a set of loads, and its settings. The set `small` reads, writes and watches
    /// values of 256 bytes, and is the default. `kubernetes` does what an API server does, with
    /// objects of 2 to 8 KB. `keys=` applies to both sets. `connections=`, `rate=` and any number
    /// of `clients=` apply only to `small`.
    pub load: Vec<String>,
    /// The sizes of the clusters.
    pub members: Vec<u8>,
    /// For how long each load of `small` runs.
    pub time: Duration,
    /// Each seed is a round, and gives one sample of each figure. `None` means 3 rounds, or 8 with
    /// several servers, which is enough to show a difference.
    pub seeds: Option<Seeds>,
}

/// The loads that the options describe.
struct Plan<'a> {
    context: &'a Context,
    is_kubernetes: bool,
    /// The numbers of clients with which each load runs. The list is never empty.
    clients: Vec<usize>,
    connections: usize,
    /// The writes per second of the load that sends at a fixed rate.
    rate: u64,
    keys: u64,
    time: Duration,
    rounds: Seeds,
}

impl<'a> Plan<'a> {
    fn of(context: &'a Context, options: &ServerOptions) -> Result<Plan<'a>, Usage> {
        let (name, settings) = settings::read("--load", &options.load, &SETTINGS)?;
        if let Some(name) = name.filter(|name| !["small", "kubernetes"].contains(name)) {
            return Err(Usage(format!("--load: expected `small` or `kubernetes`, found `{name}`")));
        }
        // The settings are stored in reverse order.
        let clients = settings.0.iter().rev().filter_map(|(name, value)| match value {
            Value::Count(count) if name == "clients" => Some(*count as usize),
            _ => None,
        });
        let rounds = if context.server.len() > 1 { 8 } else { 3 };
        Ok(Plan {
            context,
            is_kubernetes: name == Some("kubernetes"),
            clients: if settings.has("clients") { clients.collect() } else { vec![1, 64] },
            connections: settings.number("connections").unwrap_or(8) as usize,
            rate: settings.number("rate").unwrap_or(1_000),
            keys: settings.number("keys").unwrap_or(10_000),
            time: options.time,
            rounds: options.seeds.unwrap_or(Seeds::up_to(rounds)),
        })
    }

    /// The parts that all of these servers can run, in order.
    fn parts(&self, servers: &[Server]) -> Vec<(String, Part)> {
        if !self.is_kubernetes {
            return self.loads().into_iter().map(|(name, load)| (name, Part::Load(load))).collect();
        }
        let can_stream = servers.iter().all(Server::streams_ranges);
        let phases =
            Phase::ALL.into_iter().filter(|(phase, _)| can_stream || *phase != Phase::ListStream);
        phases.map(|(phase, name)| (name.to_owned(), Part::Phase(phase))).collect()
    }

    /// The loads in order. Reads come right after the initial fill, the only time at which all
    /// servers hold the same data: in a timed load, a faster server writes more.
    fn loads(&self) -> Vec<(String, Load)> {
        let keys = self.keys;
        let usual = Load {
            clients: WRITERS,
            kind: RequestKind::Put,
            pace: Pace::Closed,
            time: self.time,
            calls_max: u64::MAX,
            keys,
        };
        let fill = Load { time: Duration::MAX, calls_max: keys, ..usual };
        let mut loads = vec![(format!("put, {keys} new keys of {} B", VALUE.len()), fill)];
        for (name, kind) in [
            ("get", RequestKind::Get),
            ("get, at the leader", RequestKind::GetAtLeader),
            ("get, serializable", RequestKind::GetSerializable),
            ("put", RequestKind::Put),
            (&format!("put, seen by {WATCHERS} watchers"), RequestKind::PutWatched(WATCHERS)),
        ] {
            for &clients in &self.clients {
                loads.push((name.to_owned(), Load { clients, kind, ..usual }));
            }
        }
        let clients = *self.clients.iter().max().expect("a plan has a number of clients");
        let pace = Pace::Open(self.rate);
        loads.push((format!("put, {} per second", self.rate), Load { clients, pace, ..usual }));
        loads
    }
}

/// A cluster running one server binary.
struct Cluster {
    world: ProcessWorld,
    addresses: Vec<String>,
    tls: Option<&'static Tls>,
    /// The clients that imitate kube-apiserver. They connect in the first phase, and stay
    /// connected.
    api_server: Option<ApiServer>,
}

impl Cluster {
    /// Starts a new cluster, and waits until every member knows a leader.
    fn start(
        program: &Path,
        members: u8,
        tls: Option<&'static Tls>,
    ) -> Result<Cluster, Box<dyn Error>> {
        let mut world = ProcessWorld::new(&[program], &[])?;
        if let Some(tls) = tls {
            world.use_tls(tls)?;
        }
        for number in 1..=members {
            world.add_member(&MemberName(format!("n{number}")))?;
        }
        let indices = MemberIndex::below(usize::from(members));
        let peers = indices.clone().map(|at| format!("n{}={}", at.number(), world.peer_url(at)));
        let flags = vec![
            ("initial-cluster".to_owned(), Vec::from_iter(peers).join(",")),
            ("quota-backend-bytes".to_owned(), QUOTA_BYTES.to_string()),
        ];
        let launch = Launch { flags, ..Launch::default() };
        for member in indices.clone() {
            world.start(member, &launch)?;
        }
        let limit = world.now().after(STARTS_WITHIN);
        while indices.clone().any(|member| world.status(member).leader.is_none()) {
            if world.now() > limit {
                return Err(format!(
                    "{}: the cluster did not elect a leader in time",
                    program.display()
                )
                .into());
            }
            let soon = world.now().after(Duration::from_millis(50));
            world.advance(soon);
        }
        let address = |member| strip_scheme(&world.client_url(member)).to_owned();
        let addresses = indices.map(address).collect();
        Ok(Cluster { world, addresses, tls, api_server: None })
    }

    fn processes(&self) -> impl Iterator<Item = u32> {
        self.addresses.indices().filter_map(|member| self.world.process_id(member))
    }

    /// The total CPU time of all members so far. A member for which `/proc` has no figure adds 0.
    fn cpu(&self) -> Duration {
        self.processes().filter_map(cpu_time).sum()
    }

    /// Runs and measures the parts in order, and then stops the cluster. An error names its part.
    fn run_all(mut self, parts: &[(String, Part)], plan: &Plan<'_>) -> Result<Vec<Sample>, String> {
        let count = parts.len();
        let mut measured = Vec::new();
        for (number, (name, part)) in (1..).zip(parts) {
            let clients = part.clients();
            let progress = format!("  load {number} of {count}, clients: {clients}: {name}");
            plan.context.monitor.note(&progress);
            measured.push(self.run(*part, plan).map_err(|why| format!("{name}: {why}"))?);
        }
        Ok(measured)
    }

    /// Runs and measures one part.
    fn run(&mut self, part: Part, plan: &Plan<'_>) -> io::Result<Sample> {
        let phase = match part {
            Part::Load(load) => return self.run_load(load, plan),
            Part::Phase(phase) => phase,
        };
        let mut api_server = match self.api_server.take() {
            Some(connected) => connected,
            None => ApiServer::connect(&self.addresses, plan.keys as usize, self.tls)?,
        };
        let sample = self.measure(|| api_server.run(phase).map(Latencies::from_iter));
        self.api_server = Some(api_server);
        sample
    }

    /// Connects new clients, and measures a load of the set `small`.
    fn run_load(&mut self, load: Load, plan: &Plan<'_>) -> io::Result<Sample> {
        let addresses = match load.kind {
            RequestKind::GetAtLeader => {
                let leader = self.world.status(MemberIndex(0)).leader;
                let leader = leader.ok_or_else(|| io::Error::other("there is no leader"))?;
                std::slice::from_ref(&self.addresses[leader])
            }
            _ => &self.addresses,
        };
        let mut clients = Clients::connect(load, addresses, plan.connections, self.tls)?;
        let mut progress = |calls| plan.context.monitor.note(&format!("    {calls} calls so far"));
        self.measure(|| clients.drive(&mut progress))
    }

    /// Takes one sample. `calls` sends a part's requests, and returns their latencies.
    fn measure(&self, calls: impl FnOnce() -> io::Result<Latencies>) -> io::Result<Sample> {
        let began = self.world.now();
        let cpu_before = self.cpu();
        let generator_cpu_before = thread_cpu_time();
        let latencies = calls()?;
        let took = self.world.now().since(began);
        let cpu = self.cpu().saturating_sub(cpu_before);
        let generator_cpu = thread_cpu_time() - generator_cpu_before;
        Ok(Sample {
            latencies,
            took,
            cpu,
            // The report shows 0 if `/proc` has no figure.
            resident: self.processes().filter_map(resident_bytes).max().unwrap_or_default(),
            anonymous: self.processes().filter_map(anonymous_bytes).max().unwrap_or_default(),
            generator_cpu,
            generator_resident: resident_bytes("self").unwrap_or_default(),
        })
    }
}

/// Measures each server, compares it with the first, and writes the reports.
///
/// # Errors
///
/// If a server cannot be found, the load cannot be read, or the output directory cannot be opened.
/// A cluster that fails is a failed test case, and not an error.
pub fn servers(context: &Context, options: &ServerOptions) -> Result<Measured<Report>, Usage> {
    let plan = Plan::of(context, options)?;
    let mut servers: Vec<Server> = Vec::new();
    for (number, given) in (1..).zip(&context.server) {
        let mut server = Server::identify(&named("--server", given)?).about("--server")?;
        // Reports name a server by its version, so a repeated version gets its position added.
        if servers.iter().any(|known| known.version == server.version) {
            server.version += &format!(" ({number})");
        }
        servers.push(server);
    }
    let parts = plan.parts(&servers);
    // Only one cluster runs at a time. Each load prints its own progress, so the campaign shows
    // none.
    let alone = Context { threads: Some(1), monitor: &Silent, ..context.clone() };
    let campaign = Campaign::open(&alone, "bench", UserPolicy::default())?;
    let names = servers.iter().map(|server| server.version.clone()).collect();
    let mut report = Report { servers: names, loads: Vec::new() };
    let mut cases = Vec::new();
    for &members in &options.members {
        let (loads, of_size) = measure_in_turn(&campaign, &plan, &servers, &parts, members);
        report.loads.extend(loads);
        cases.extend(of_size);
    }
    let html_report = report.html(&context.command_line.to_string());
    let rendered = Rendered { text: report.text(), json: report.json(), csv: report.csv() };
    Ok(conclude(&campaign, report, html_report, rendered, cases))
}

/// Runs all parts on a fresh cluster of each server, once per round. Returns the samples of each
/// part, and a test case for each cluster.
fn measure_in_turn(
    campaign: &Campaign,
    plan: &Plan<'_>,
    servers: &[Server],
    parts: &[(String, Part)],
    members: u8,
) -> (Vec<report::Load>, Vec<RunSummary>) {
    let monitor = plan.context.monitor;
    let tls = plan.context.tls.then(Tls::get);
    let mut loads = Vec::new();
    for (name, part) in parts.iter().cloned() {
        let offered = match part {
            Part::Load(Load { pace: Pace::Open(rate), .. }) => Some(rate),
            _ => None,
        };
        let rounds = vec![Vec::new(); servers.len()];
        loads.push(report::Load { members, name, clients: part.clients(), offered, rounds });
    }
    let mut cases = Vec::new();
    let seeds = plan.rounds;
    let run_round = |server: usize, round: u64| -> Result<Vec<Sample>, String> {
        let Server { version, program, .. } = &servers[server];
        monitor.note(&format!("members: {members}, round {round} of {seeds}: {version}"));
        let cluster = Cluster::start(program, members, tls).map_err(|error| error.to_string())?;
        cluster.run_all(parts, plan)
    };
    let series = Vec::from_iter((0..servers.len()).map(|case| Series { case, seeds }));
    let work = |server: &usize, round| (round, run_round(*server, round));
    campaign.run(&series, None, work, |&server, (seed, result)| {
        let name = format!("{}, members: {members}", servers[server].version);
        let case = match result {
            Ok(measured) => {
                for (load, sample) in loads.iter_mut().zip(measured) {
                    load.rounds[server].push(sample);
                }
                RunSummary::of_job(&name, Verdict::Passed, String::new())
            }
            Err(why) => {
                monitor.note(&format!("{name}: {why}"));
                RunSummary::of_job(&name, Verdict::Harness, why)
            }
        };
        let verdict = case.verdict;
        cases.push(RunSummary { seed, ..case });
        verdict
    });
    // A load can be compared only if every server has completed a round of it.
    loads.retain(|load| load.rounds.iter().all(|of_server| !of_server.is_empty()));
    (loads, cases)
}
