//! `detsim bench process`: measures the cost and speed of real servers on one machine. Servers
//! alternate, so that noise affects them equally. Trust the ratios more than the absolute figures.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use detcd::config::url::strip_scheme;
use detcd_os::usage::{anonymous_bytes, cpu_time, resident_bytes, thread_cpu_time};
use detsim::measure::Latencies;
use detsim::world::{Hosts, Launch, World};
use detsim_campaign::demands::Demands;
use detsim_campaign::seeds::Seeds;
use detsim_campaign::workers::Workers;
use detsim_campaign::worlds::named;
use detsim_campaign::{Campaign, Series, Usage};
use detsim_process::ProcessWorld;
use detsim_process::load::kubernetes::{ApiServer, Phase};
use detsim_process::load::{Clients, Load, Pace, RequestKind, VALUE};
use detsim_record::{MemberIndex, MemberName, PerMember, Verdict};
use detsim_reports::measured::servers as report;
use detsim_reports::measured::servers::{Report, Round};
use detsim_results::run_summary::RunSummary;
use detsim_servers::Server;
use detsim_servers::tls::Tls;

use super::{ExportArgs, Rendered};
use crate::args::{own_command, time};
use crate::output::own_case;

/// The time limit for electing the first leader.
const STARTS_WITHIN: Duration = Duration::from_secs(30);

const WATCHERS: usize = 100;

/// Clients that fill a new cluster.
const WRITERS: usize = 64;

/// Room for the history of a million objects: etcd's default ends at about 100,000.
const QUOTA_BYTES: u64 = 32 << 30;

/// Which loads are run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Profile {
    /// Reads, writes and watches of values of 256 bytes, each for `--time`.
    Small,
    /// `--keys` objects of 2 to 8 KB are written, watched and listed as by a Kubernetes API server,
    /// then saved, compacted and defragmented. Clients and connections are fixed.
    Kubernetes,
}

/// What is measured as one.
#[derive(Clone, Copy, Debug)]
enum Part {
    Load(Load),
    Phase(Phase),
}

/// The command line.
#[derive(Args, Debug)]
pub struct Servers {
    /// A server to measure: `etcd=PATH`. Repeat the option to compare others with the first.
    #[arg(long = "server", value_name = "NAME=PATH", required = true)]
    servers: Vec<String>,
    /// Which set of workloads to run.
    #[arg(long, value_enum, default_value_t = Profile::Small)]
    profile: Profile,
    /// Use mutual TLS on all connections.
    #[arg(long)]
    tls: bool,
    /// Cluster sizes.
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "1,3",
          value_parser = clap::value_parser!(u8).range(1..=7))]
    members: Vec<u8>,
    /// Number of concurrent clients.
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "1,64",
          value_parser = clap::value_parser!(u16).range(1..=1000))]
    clients: Vec<u16>,
    /// Number of connections that clients and watchers share. With 1000, each has its own, and
    /// every response costs the server a system call.
    #[arg(long, value_name = "N", default_value_t = 8,
          value_parser = clap::value_parser!(u16).range(1..=1000))]
    connections: u16,
    /// Writes per second in the workload that sends at a fixed rate.
    #[arg(long, value_name = "N", default_value_t = 1_000,
          value_parser = clap::value_parser!(u64).range(1..=100_000))]
    rate: u64,
    /// Number of keys, which are written before the timed loads begin.
    #[arg(long, value_name = "N", default_value_t = 10_000,
          value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    keys: u64,
    /// Duration of each load.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = time)]
    time: Duration,
    /// Number of rounds. Each gives one sample of each figure. Default: 3, or 8 with several
    /// servers, which is enough to show a difference.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=99))]
    rounds: Option<u8>,
    #[command(flatten)]
    export: ExportArgs,
}

impl Servers {
    /// The parts of the profile that all of these servers can run, in order.
    fn parts(&self, servers: &[Server]) -> Vec<(String, Part)> {
        if self.profile == Profile::Small {
            return self.loads().into_iter().map(|(name, it)| (name, Part::Load(it))).collect();
        }
        let streams = servers.iter().all(Server::streams_ranges);
        let phases = Phase::ALL.into_iter().filter(|(it, _)| streams || *it != Phase::ListStream);
        phases.map(|(phase, name)| (name.to_owned(), Part::Phase(phase))).collect()
    }

    /// The loads in order. Reads come right after the initial fill, the only time at which all
    /// servers hold the same data: in a timed load, a faster server writes more.
    fn loads(&self) -> Vec<(String, Load)> {
        let time = self.time;
        let pace = Pace::Closed;
        let keys = self.keys;
        let usual =
            Load { clients: WRITERS, ask: RequestKind::Put, pace, time, calls_max: u64::MAX, keys };
        let fill = Load { time: Duration::MAX, calls_max: keys, ..usual };
        let mut loads = vec![(format!("put, {keys} new keys of {} B", VALUE.len()), fill)];
        let clients = || self.clients.iter().copied().map(usize::from);
        for (name, ask) in [
            ("get", RequestKind::Get),
            ("get, at the leader", RequestKind::GetAtLeader),
            ("get, serializable", RequestKind::GetSerializable),
            ("put", RequestKind::Put),
            (&format!("put, seen by {WATCHERS} watchers"), RequestKind::PutWatched(WATCHERS)),
        ] {
            loads
                .extend(clients().map(|clients| (name.to_owned(), Load { clients, ask, ..usual })));
        }
        let clients = clients().max().unwrap_or(1);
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
    /// Its clients, from the first phase on.
    api_server: Option<ApiServer>,
}

impl Cluster {
    fn start(program: &Path, members: u8, tls: Option<&'static Tls>) -> Result<Cluster, String> {
        let to_text = |error: detsim::world::WorldError| error.to_string();
        let mut world = ProcessWorld::new(&[program], &[]).map_err(to_text)?;
        tls.into_iter().try_for_each(|tls| world.use_tls(tls)).map_err(to_text)?;
        for number in 1..=members {
            world.add_member(&MemberName(format!("n{number}"))).map_err(to_text)?;
        }
        let indices = MemberIndex::below(usize::from(members));
        let all = indices.clone().map(|at| format!("n{}={}", at.number(), world.peer_url(at)));
        let all = all.collect::<Vec<_>>().join(",");
        let flags = [("initial-cluster", all), ("quota-backend-bytes", QUOTA_BYTES.to_string())];
        let flags = flags.map(|(name, value)| (name.to_owned(), value)).to_vec();
        let launch = Launch { flags, ..Launch::default() };
        for member in indices.clone() {
            world.start(member, &launch).map_err(to_text)?;
        }
        let limit = world.now().after(STARTS_WITHIN);
        while indices.clone().any(|member| world.status(member).leader.is_none()) {
            if world.now() > limit {
                return Err(format!("{}: the cluster has no leader", program.display()));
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

    /// The total CPU time of all members so far.
    fn cpu(&self) -> Duration {
        self.processes().filter_map(cpu_time).sum()
    }

    /// Runs and measures one part.
    fn run(&mut self, part: Part, command: &Servers) -> io::Result<Round> {
        let phase = match part {
            Part::Load(load) => return self.load(load, command.connections.into()),
            Part::Phase(phase) => phase,
        };
        let connect = || ApiServer::connect(&self.addresses, command.keys as usize, self.tls);
        let mut api_server = self.api_server.take().map_or_else(connect, Ok)?;
        let round = self.measure(|| api_server.run(phase).map(Latencies::from_iter));
        self.api_server = Some(api_server);
        round
    }

    fn load(&mut self, load: Load, connections: usize) -> io::Result<Round> {
        let addresses = match load.ask {
            RequestKind::GetAtLeader => {
                let leader = self.world.status(MemberIndex(0)).leader;
                let leader = leader.ok_or_else(|| io::Error::other("there is no leader"))?;
                std::slice::from_ref(&self.addresses[leader])
            }
            _ => &self.addresses,
        };
        let mut clients = Clients::connect(load, addresses, connections, self.tls)?;
        self.measure(|| clients.drive(&mut |calls| eprintln!("    {calls} calls so far")))
    }

    /// Measures calls, given what makes them and returns their latencies.
    fn measure(&self, calls: impl FnOnce() -> io::Result<Latencies>) -> io::Result<Round> {
        let began = self.world.now();
        let cpu = self.cpu();
        let own = thread_cpu_time();
        let latencies = calls()?;
        let took = self.world.now().since(began);
        let cpu = self.cpu().saturating_sub(cpu);
        let generator_cpu = thread_cpu_time() - own;
        Ok(Round {
            latencies,
            took,
            cpu,
            resident: self.processes().filter_map(resident_bytes).max().unwrap_or_default(),
            anonymous: self.processes().filter_map(anonymous_bytes).max().unwrap_or_default(),
            generator_cpu,
            generator_resident: resident_bytes("self").unwrap_or_default(),
        })
    }
}

/// Runs the benchmark and reports the results.
pub(crate) fn servers(command: &Servers) -> Result<u8, Usage> {
    let mut servers =
        command.servers.iter().map(|given| named(given)).collect::<Result<Vec<_>, _>>()?;
    let identified = servers.iter().map(|(_, program)| Server::identify(program));
    let identified = identified.collect::<Result<Vec<_>, _>>();
    let identified = identified.map_err(|error| Usage(format!("--server: {error}")))?;
    servers.iter_mut().zip(&identified).for_each(|((name, _), it)| name.clone_from(&it.version));
    let parts = command.parts(&identified);
    for index in 1..servers.len() {
        let (before, rest) = servers.split_at_mut(index);
        let (name, _) = &mut rest[0];
        // Distinguish two builds of the same server by position.
        if before.iter().any(|(known, _)| known == name) {
            *name = format!("{name} ({})", index + 1);
        }
    }
    // One cluster at a time has the machine, and each load says when it begins.
    let workers = Workers { threads: 1, monitor: None };
    let folder = command.export.report.folder("bench")?;
    let campaign = Campaign::new(workers, folder, Demands::default().less(None)?);
    let names = servers.iter().map(|(name, _)| name.clone()).collect();
    let mut report = Report { servers: names, loads: Vec::new() };
    let mut cases = Vec::new();
    for members in &command.members {
        report.loads.extend(in_turn(&campaign, command, &servers, &parts, *members, &mut cases));
    }
    let page = report.page(&own_command());
    let figures = Rendered { text: report.text(), page, json: report.json(), csv: report.csv() };
    Ok(command.export.publish(&campaign, figures, &cases))
}

/// Runs all loads on a fresh cluster of each server, once per round. Each cluster adds a test case.
fn in_turn(
    campaign: &Campaign,
    command: &Servers,
    servers: &[(String, PathBuf)],
    parts: &[(String, Part)],
    members: u8,
    cases: &mut Vec<RunSummary>,
) -> Vec<report::Load> {
    let tls = command.tls.then(Tls::get);
    let unmeasured = |(name, part): (String, Part)| {
        let (clients, offered) = match part {
            Part::Load(Load { clients, pace: Pace::Open(rate), .. }) => (clients, Some(rate)),
            Part::Load(load) => (load.clients, None),
            Part::Phase(phase) => (phase.clients(), None),
        };
        let rounds = vec![Vec::new(); servers.len()];
        report::Load { members, name, clients, offered, rounds }
    };
    let mut loads: Vec<_> = parts.iter().cloned().map(unmeasured).collect();
    let rounds = command.rounds.unwrap_or(if servers.len() > 1 { 8 } else { 3 });
    let clients = Vec::from_iter(loads.iter().map(|load| load.clients));
    let run_loads = |server: usize, round: u64| -> Result<Vec<Round>, String> {
        let (name, program) = &servers[server];
        eprintln!("members: {members}, round {round} of {rounds}: {name}");
        let mut cluster = Cluster::start(program, members, tls)?;
        let mut measured = Vec::new();
        for (index, (name, part)) in parts.iter().enumerate() {
            eprintln!(
                "  load {} of {}, clients: {}: {name}",
                index + 1,
                parts.len(),
                clients[index]
            );
            measured.push(cluster.run(*part, command).map_err(|why| format!("{name}: {why}"))?);
        }
        Ok(measured)
    };
    let seeds = Seeds { first: 1, last: Some(rounds.into()) };
    let series = Vec::from_iter((0..servers.len()).map(|case| Series { case, seeds }));
    let work = |server: &usize, round| (round, run_loads(*server, round));
    campaign.run(&series, None, work, |&server, (seed, result)| {
        let name = format!("{}, members: {members}", servers[server].0);
        let case = match result {
            Ok(measured) => {
                for (load, round) in loads.iter_mut().zip(measured) {
                    load.rounds[server].push(round);
                }
                own_case(&name, Verdict::Passed, String::new())
            }
            Err(why) => {
                eprintln!("{name}: {why}");
                own_case(&name, Verdict::Harness, why)
            }
        };
        cases.push_mut(RunSummary { seed, ..case }).verdict
    });
    loads.retain(|load| load.rounds.iter().all(|of_server| !of_server.is_empty()));
    loads
}
