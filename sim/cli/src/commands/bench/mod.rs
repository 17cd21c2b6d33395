//! `detsim bench`: prints the latency, throughput and outages that clients see. Its subcommands
//! measure real servers and the simulator itself.

mod variant;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::{ArgGroup, Args, Subcommand, value_parser};
use detsim::language::value::{Value, ValueType};
use detsim::measure::disk::FIO_OPTIONS;
use detsim_jobs::bench::{
    self, ClusterOptions, Deployed, Distance, Load, Measured, Options, OutageOptions, Preload,
    Processor, ServerOptions, Setup,
};
use detsim_jobs::disks::{read_disk, usual_disks};
use detsim_jobs::engine::files::write;
use detsim_jobs::engine::{Context, Seeds, Usage, interrupt, seeds};

use crate::args::{
    DiskArgs, EndpointArgs, FormatArgs, JobArgs, ReportArgs, WorldArgs, configured_for_document,
    share, time,
};
use crate::output::{self, INTERRUPTED, junit};

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
#[command(group(ArgGroup::new("placement").args(["leader", "endpoints"])))]
pub struct Bench {
    #[command(subcommand)]
    subcommand: Option<BenchCommand>,
    /// Names, groups or files of scenarios, or your etcd's deployment files.
    ///
    /// Deployment files give the members and their flags, and the options describe the rest.
    /// Default: the group `benchmarks`, unless options describe a load or a cluster.
    scenarios: Vec<String>,
    /// The seeds, each of which gives one sample.
    ///
    /// Default: 1..3. A ramp gets one seed, and a comparison or `--json` gets 1..10. The number is
    /// rounded up so that the leader is tried equally often in each zone. With `--outages`, the
    /// default is 1..50, or 1..6 with `--server`.
    #[arg(long, value_name = "A..B", value_parser = seeds::bounded)]
    seeds: Option<Seeds>,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    job: JobArgs,
    /// Write the figures of every run to this CSV file.
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
    #[command(flatten)]
    load: LoadArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    outages: OutageArgs,
    #[command(flatten)]
    comparison: ComparisonArgs,
    #[command(flatten)]
    running: EndpointArgs,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "The load")]
struct LoadArgs {
    /// The requests: `1000/s,reads=10%,size=4KB`.
    ///
    /// It begins with a rate (`500/s`), a ramp that finds the saturation point
    /// (`1000/s..20000/s`), a load of `etcdctl check perf` (`check-perf-s`, `-m`, `-l`, `-xl`), or
    /// a class of etcd's hardware guide (`small`, `medium`, `large`). Default: 200/s.
    ///
    /// The settings of `workload kv` can follow. `reads=50%` is the share of gets, and
    /// `serializable` makes them serializable reads. `size=256` and `key-size=16` are the bytes of
    /// a value and a key, and `keys=1000` is the number of keys. `check-perf-*` has other defaults.
    /// `via=leader`, `via=follower` or `via=n2` sends all requests to one member. In place of a
    /// rate, `clients=100` runs a closed loop, as etcd's `benchmark` does.
    ///
    /// `connections=1` is the number of connections to each member. `watchers=N` adds N clients
    /// that watch some keys, and one client that writes those keys 20 times a second. `--outages`
    /// has 10 watchers by default.
    ///
    /// `warm-up=1s` is how long the load runs before it is measured. `zone=a` puts the clients in a
    /// zone. That zone needs no members if `--rtt` gives its distances. By default, the clients are
    /// close to every member.
    ///
    /// `kubernetes,nodes=500,pods=15000` is the load and the database of such a cluster. `pod-life=4h`
    /// is the mean time until a pod is replaced, and `api-servers=3` the number of API servers.
    /// With `restart=5s`, one of them lists all objects again after that time.
    ///
    /// `before.txt,after.txt` are two saved copies of one member's `/metrics`. They give the load, the
    /// members, the round trips, the disk and the database, unless options do. `interval=60s` is the
    /// time between them, which by default the files' times show.
    ///
    /// `p99=50ms` finds the headroom: the factor by which a constant load can grow until the p99 latency
    /// of writes exceeds that time. It is also found with one member down, and during a backup and a
    /// defragmentation. The default is 100ms if a real server gets the load of `kubernetes` or of
    /// scrapes. `p99=0s` turns the search off.
    #[arg(long, value_name = "SETTINGS", value_delimiter = ',')]
    load: Vec<String>,
    /// For how long the load is measured. Default: 10s.
    ///
    /// With `--outages`, the election timeouts are observed for this long without faults, to count
    /// spurious elections, until one of them can be recommended. The default is then three times
    /// `--tolerate`, but at most 10m with `--server`.
    #[arg(long, value_parser = time)]
    time: Option<Duration>,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "The cluster")]
struct ClusterArgs {
    /// Number of members in each zone: `a=2,b=2,c=1`. Members are numbered in this order. Default:
    /// `a=1,b=1,c=1`.
    #[arg(long, value_name = "ZONE=N", value_delimiter = ',', value_parser = zone)]
    zones: Vec<(String, usize)>,
    /// Number of members, which are spread evenly over the zones.
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(1..=9))]
    members: Option<u8>,
    /// Round-trip times: `2ms`, or `a-b=2ms,a-c=12ms,b-c=12ms` for each pair of zones.
    ///
    /// A time without zones applies to all pairs of zones that have no time of their own.
    /// `local=1ms` is the time within a zone, and between clients and members. By default, all
    /// hosts are in one data centre, with 0.4 to 2 ms.
    #[arg(long, value_name = "TIMES", value_delimiter = ',', value_parser = distance)]
    rtt: Vec<(Distance, Duration)>,
    /// The zone of the leader. By default, if the zones differ in size or distance, the seeds try
    /// each zone in turn.
    #[arg(long, value_name = "ZONE")]
    leader: Option<String>,
    #[command(flatten)]
    disks: DiskArgs,
    /// Add tail latency. The latency of each message or disk sync doubles with this probability,
    /// and may double again in the same way, up to one second.
    #[arg(long, value_name = "PERCENT", value_parser = share)]
    tail: Option<u32>,
    /// The cores of each host, and their speed: `4`, `4,150%` or `4,FILE`. Needs `--server`.
    ///
    /// The default is two cores of an Intel Xeon at 2 GHz, which is 100%.
    ///
    /// Instead of a speed, name a file with the output of etcd's `benchmark` on your cluster.
    /// Describe that benchmark with the other options, including `--load clients=N`. detsim then
    /// finds the speed that gives the same request rate, and prints the remaining error.
    #[arg(long, value_name = "N,SPEED", value_delimiter = ',', value_parser = cores)]
    cores: Vec<Cores>,
    /// Begin with a database of this size, up to `2GB`, or with the content of this snapshot file.
    #[arg(long, value_name = "SIZE|FILE")]
    preload: Option<String>,
    /// Give each member this flag of etcd: `snapshot-count=5000`. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", allow_hyphen_values = true)]
    flag: Vec<String>,
}

/// One of the comma-separated values of `--cores`.
#[derive(Clone, Debug)]
enum Cores {
    Count(u32),
    Speed(Processor),
}

fn cores(text: &str) -> Result<Cores, &'static str> {
    match (text.parse(), text.strip_suffix('%').map(str::parse)) {
        (Ok(count @ 1..=64), _) => Ok(Cores::Count(count)),
        (_, Some(Ok(percent))) => Ok(Cores::Speed(Processor::Percent(percent))),
        _ if Path::new(text).is_file() => Ok(Cores::Speed(Processor::Like(text.into()))),
        _ => Err("expected a number from 1 to 64, a speed such as `150%`, or a file that exists"),
    }
}

fn zone(text: &str) -> Result<(String, usize), String> {
    match text.split_once('=').map(|(name, count)| (name, count.parse())) {
        Some((name, Ok(count @ 1..=7))) if !name.is_empty() => Ok((name.to_owned(), count)),
        _ => Err(format!("expected a zone with 1 to 7 members, like `a=2`; found `{text}`")),
    }
}

fn distance(text: &str) -> Result<(Distance, Duration), Usage> {
    Ok(match text.split_once('=') {
        None => (Distance::Others, time(text)?),
        Some(("local", takes)) => (Distance::Local, time(takes)?),
        Some((zones, takes)) => (Distance::Pair(zones.to_owned()), time(takes)?),
    })
}

impl ClusterArgs {
    /// Converts the arguments for the job. Fails if `--cores` has two counts or two speeds.
    fn options(self) -> Result<ClusterOptions, Usage> {
        let ClusterArgs { zones, rtt, tail, flag: flags, .. } = self;
        let preload = self.preload.map(|text| match ValueType::Size.read(&text) {
            Some(Value::Size(bytes)) => Preload::Bytes(bytes),
            _ => Preload::Snapshot(text.into()),
        });
        let mut cores = None;
        let mut cpu = None;
        for word in self.cores {
            let is_repeated = match word {
                Cores::Count(count) => cores.replace(count).is_some(),
                Cores::Speed(speed) => cpu.replace(speed).is_some(),
            };
            if is_repeated {
                return Err(Usage("--cores takes one count and one speed, as in `4,50%`".into()));
            }
        }
        let disk = self.disks.disk();
        let members = self.members.map(usize::from);
        let rest = ClusterOptions::default();
        Ok(ClusterOptions { zones, members, rtt, disk, tail, cores, cpu, preload, flags, ..rest })
    }
}

/// Each of these options asks for the measurement of outages.
#[derive(Args, Debug, Default, PartialEq)]
#[command(next_help_heading = "Outages and election timeouts")]
#[group(conflicts_with_all = [
    "leader", "variant", "compare", "baseline", "endpoints"
])]
struct OutageArgs {
    /// Measure the outages after faults.
    ///
    /// The faults are the loss of a leader, a follower, both, a host and each zone. The other options for
    /// outages imply this one.
    #[arg(long)]
    outages: bool,
    /// Election timeouts to compare. Default: 1s.
    #[arg(long, value_name = "TIME", value_delimiter = ',', value_parser = time)]
    election_timeout: Vec<Duration>,
    /// Heartbeat intervals to compare. Default: a tenth of the election timeout.
    #[arg(long, value_name = "TIME", value_delimiter = ',', value_parser = time)]
    heartbeat_interval: Vec<Duration>,
    /// Recommend an election timeout only if the runs show that it causes less than one spurious
    /// election in this time. Default: 1h, if several settings are compared.
    #[arg(long, value_name = "TIME", value_parser = time)]
    tolerate: Option<Duration>,
    /// Restart a follower this long after it was killed, to see it catch up. Default: 30s.
    #[arg(long, value_name = "TIME", value_parser = time)]
    restart: Option<Duration>,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "A against B (to compare servers, repeat --server)")]
struct ComparisonArgs {
    /// Also measure with this change, and compare. Can be repeated.
    ///
    /// It is options that describe the cluster, the load or the server (`members=5`, `sync=1ms
    /// cores=4`, `server=etcd=3.6`), flags of etcd (`election-timeout=500`), or a statement (`disk all
    /// iops=500 usual`).
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    variant: Vec<String>,
    /// Compare all scenarios with the first.
    #[arg(long)]
    compare: bool,
    /// Compare with the saved output of an earlier `detsim bench --json`. Exit with code 7 if a
    /// figure is significantly worse.
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// By how much a median may be worse than the baseline's.
    #[arg(long, value_name = "PERCENT", default_value = "5%", requires = "baseline")]
    #[arg(value_parser = share)]
    tolerance: u32,
}

#[derive(Subcommand, Debug)]
enum BenchCommand {
    /// Compare real servers under full load.
    ///
    /// It measures their calls per second, CPU time and memory.
    Process(Servers),
    /// Print the fio command that measures a real disk, or the statement that describes that disk.
    Disk {
        /// The output of that fio command, or a saved copy of etcd's `/metrics`.
        file: Option<PathBuf>,
    },
    /// Measure the simulator itself: simulated seconds and operations per CPU second.
    #[command(hide = true)]
    Simulator {
        /// The measurements to take. Default: all.
        #[arg(value_parser = PossibleValuesParser::new(detsim::bench::MEASURES))]
        measures: Vec<String>,
        /// Run at 1% of the full size.
        #[arg(long)]
        quick: bool,
    },
}

#[derive(Args, Debug)]
struct Servers {
    /// A server to measure: `etcd=PATH`.
    ///
    /// Repeat the option to compare others with the first.
    #[arg(long, value_name = "NAME=PATH", required = true)]
    server: Vec<String>,
    /// The loads: `small` or `kubernetes`, and settings.
    ///
    /// `small` reads, writes and watches values of 256 bytes, and is the default. `kubernetes`
    /// writes, watches and lists objects of 2 to 8 KB as an API server does, and then saves,
    /// compacts and defragments them.
    ///
    /// `keys=10000` is the number of keys. The other settings apply only to `small`. Each
    /// `clients=N` is a number of concurrent clients to measure: by default 1 and 64.
    /// `connections=8` is how many connections the clients share. `rate=1000/s` is the rate of the
    /// one load that writes at a fixed rate.
    #[arg(long, value_name = "SETTINGS", value_delimiter = ',')]
    load: Vec<String>,
    /// Use mutual TLS on all connections.
    #[arg(long)]
    tls: bool,
    /// Cluster sizes.
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "1,3")]
    #[arg(value_parser = value_parser!(u8).range(1..=7))]
    members: Vec<u8>,
    /// Duration of each load.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = time)]
    time: Duration,
    /// The rounds, each of which gives one sample.
    ///
    /// Default: 1..3, or 1..8 with several servers, which is enough to show a difference.
    #[arg(long, value_name = "A..B", value_parser = seeds::bounded)]
    seeds: Option<Seeds>,
    #[command(flatten)]
    report: ReportArgs,
    /// Write the figures of every round to this CSV file.
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
}

pub fn bench(context: &Context, command: Bench) -> Result<u8, Usage> {
    match command.subcommand {
        None => return measure_cluster(context, command),
        Some(BenchCommand::Process(servers)) => {
            let Servers { server, load, tls, members, time, seeds, report, csv } = servers;
            let context = &Context { server, tls, ..configured_for_document(context, &[&report])? };
            let measured = bench::servers(context, &ServerOptions { load, members, time, seeds })?;
            return Ok(print(measured, &report.format, csv.as_deref()));
        }
        Some(BenchCommand::Disk { file: None }) => {
            println!(
                "# Run this in a directory on etcd's disk, while nothing else uses that disk.\n\
                 # It needs 512 MB. Then give detsim the option `--disk disk.json`.\n\
                 fio {FIO_OPTIONS} > disk.json"
            );
        }
        Some(BenchCommand::Disk { file: Some(file) }) => {
            println!("{}", usual_disks(read_disk(&file)?).expect("it has a latency"));
        }
        Some(BenchCommand::Simulator { measures, quick }) => {
            let percent = if quick { 1 } else { 100 };
            print!("{}", detsim::bench::table(&detsim::bench::measure(&measures, percent)));
        }
    }
    Ok(0)
}

/// Measures scenarios, a load, or outages.
fn measure_cluster(context: &Context, command: Bench) -> Result<u8, Usage> {
    let context =
        &configured_for_document(context, &[&command.world, &command.job, &command.running])?;
    let Bench { mut scenarios, seeds, outages, comparison, .. } = command;
    let LoadArgs { load: words, time } = command.load;
    let load = (!words.is_empty()).then(|| Load::read(&words)).transpose()?;
    let format = command.job.format();
    let csv = command.csv.as_deref();
    let leader = command.cluster.leader.clone();
    let mut setup = Setup { load, cluster: command.cluster.options()?, leader, time };
    let has_outages = outages != OutageArgs::default();
    let changes_inputs = comparison.variant.iter().any(|text| variant::changes_inputs(text));
    // Without any such option, deployment files are a scenario with a load of its own.
    if setup != Setup::default() || has_outages || changes_inputs {
        setup.cluster.deployed = Deployed::read(&scenarios)?;
        scenarios.retain(|_| setup.cluster.deployed.is_none());
        if scenarios.is_empty() && !has_outages {
            setup.load.get_or_insert_default();
        }
    }
    if has_outages {
        if !scenarios.is_empty() {
            return Err(Usage("--outages takes deployment files, but no scenarios".to_owned()));
        }
        let options = OutageOptions {
            load: setup.load.unwrap_or_default(),
            cluster: setup.cluster,
            election_timeouts: outages.election_timeout,
            heartbeat_intervals: outages.heartbeat_interval,
            tolerate: outages.tolerate,
            observe: time,
            absence: outages.restart,
            seeds,
        };
        return Ok(print(bench::outages(context, &options)?, format, csv));
    }
    let variants = comparison.variant.iter().map(|text| variant::read(text, &setup, &words));
    let options = Options {
        scenarios,
        variants: variants.collect::<Result<_, _>>()?,
        setup,
        seeds,
        compare: comparison.compare,
        baseline: comparison.baseline,
        tolerance_per_10k: comparison.tolerance,
        may_become_baseline: format.json,
    };
    Ok(print(bench::bench(context, &options)?, format, csv))
}

/// Prints and writes the figures, and returns the exit code.
fn print<R>(measured: Measured<R>, format: &FormatArgs, csv: Option<&Path>) -> u8 {
    let Measured { rendered, cases, mut conclusion, .. } = measured;
    if let Some(file) = csv
        && let Err(why) = write(file, rendered.csv)
    {
        conclusion.write_error.get_or_insert(format!("--csv: {why}"));
    }
    print!("{}", if format.json { rendered.json } else { rendered.text });
    if interrupt::is_requested() {
        format.say(INTERRUPTED);
    }
    if let Some(path) = output::main_report(&conclusion) {
        format.say(&format!("\n{path}"));
    }
    format.finish(&conclusion, || junit(&cases, &[]))
}
