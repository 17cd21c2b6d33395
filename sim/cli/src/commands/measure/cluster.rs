//! The options that describe a real cluster: its zones, links, disks, processors and data.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use detsim::language::value::{Value, ValueType, show_duration};
use detsim_campaign::Usage;
use detsim_campaign::paths::shown;

use crate::args::disks::{DiskArgs, usual_disks};
use crate::args::{time, value};

/// The command line.
#[derive(Args, Clone, Debug, Default, PartialEq)]
#[command(next_help_heading = "The cluster")]
pub struct ClusterArgs {
    /// Number of members in each zone: `a=2,b=2,c=1`. Default: `a=1,b=1,c=1`.
    #[arg(long, value_name = "ZONE=N", value_delimiter = ',', value_parser = zone)]
    pub(super) zones: Vec<(String, usize)>,
    /// Round-trip times between zones, as `ping` shows them: `a-b=2ms,a-c=12ms`. By default, hosts
    /// are in one data centre.
    #[arg(long, value_name = "ZONES=TIME", value_delimiter = ',', value_parser = distance)]
    rtt: Vec<(String, Duration)>,
    /// The round-trip time within a zone, and between clients and members. Default: 0.4 to 2 ms.
    #[arg(long, value_name = "TIME", value_parser = time)]
    local_rtt: Option<Duration>,
    /// The zone of the clients, which needs no members if `--rtt` names it. By default, clients are
    /// next to every member.
    #[arg(long, value_name = "ZONE", requires = "rtt")]
    client_zone: Option<String>,
    #[command(flatten)]
    disks: DiskArgs,
    /// Add tail latency. The latency of each message or disk sync doubles with this probability,
    /// and may double again in the same way, up to one second.
    #[arg(long, value_name = "PERCENT", value_parser = value(ValueType::Percent))]
    tail: Option<Value>,
    /// Number of cores of each host. Needs `--server`.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    cores: Option<u32>,
    /// Begin with a database of this size, up to `2GB`.
    #[arg(long, value_name = "SIZE", value_parser = value(ValueType::Size))]
    pub(super) preload: Option<Value>,
    /// Begin with the content of this snapshot file.
    #[arg(long, value_name = "FILE", conflicts_with = "preload")]
    pub(super) snapshot: Option<PathBuf>,
    /// Give each member this flag of etcd: `snapshot-count=5000`. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", allow_hyphen_values = true)]
    flag: Vec<String>,
}

fn zone(text: &str) -> Result<(String, usize), String> {
    let read = text.split_once('=').and_then(|(name, count)| Some((name, count.parse().ok()?)));
    let read = read.filter(|(name, count)| !name.is_empty() && (1..=7).contains(count));
    let (name, count) = read.ok_or_else(|| format!("expected `a=2`, found `{text}`"))?;
    Ok((name.to_owned(), count))
}

fn distance(text: &str) -> Result<(String, Duration), String> {
    let read = text.split_once('=').filter(|(zones, _)| zones.contains('-'));
    let read = read.and_then(|(zones, takes)| Some((zones.to_owned(), time(takes).ok()?)));
    read.ok_or_else(|| format!("expected `a-b=2ms`, found `{text}`"))
}

/// A cluster as the command line describes it.
pub(super) struct Cluster {
    /// Each zone's name and members.
    pub zones: Vec<(String, Vec<String>)>,
    /// Whether its zones are apart.
    pub is_spread: bool,
    /// Whether the leader may be better off in some of them.
    pub is_unequal: bool,
    /// The first lines of its scenarios, up to the `cluster` statement.
    declaration: String,
    /// The statements that then describe its hardware and data.
    setup: Vec<String>,
}

impl Cluster {
    /// Checks the options, and reads the files that they name.
    pub fn of(options: &ClusterArgs) -> Result<Cluster, Usage> {
        if let Some(file) = options.snapshot.as_ref().filter(|it| !it.is_file()) {
            return Err(Usage(format!("--snapshot: there is no file {}", shown(file))));
        }
        let usual = ["a", "b", "c"].map(|zone| (zone.to_owned(), 1));
        let mut numbers = 1..;
        let mut zones = Vec::<(String, Vec<String>)>::new();
        for (zone, count) in if options.zones.is_empty() { &usual[..] } else { &options.zones } {
            if zones.iter().any(|(known, _)| known == zone) {
                return Err(Usage(format!("--zones: there are two zones `{zone}`")));
            }
            let names = numbers.by_ref().take(*count).map(|number| format!("n{number}"));
            zones.push((zone.clone(), names.collect()));
        }
        let names = Vec::from_iter(zones.iter().flat_map(|it| &it.1).map(String::as_str));
        let flags = options.flag.iter().map(|it| format!(" {}", it.trim_start_matches('-')));
        let mut declaration = format!("cluster {}{}", names.join(" "), String::from_iter(flags));
        if let Some(rtt) = options.local_rtt {
            let latency = Value::Span(rtt * 2 / 5, rtt * 3 / 5);
            declaration = format!("option latency={latency}\n{declaration}");
        }
        let mut setup = Vec::new();
        let tail = options.tail.as_ref().map(|tail| format!(" tail={tail}")).unwrap_or_default();
        if options.tail.is_some() && names.len() > 1 {
            setup.push(format!("link all | all{tail} usual"));
        }
        let places = with_clients(&zones, options.client_zone.as_ref());
        let distances = distances(&places, &options.rtt)?;
        for &(pair, rtt) in &distances {
            let [one, other] = pair.map(|place| places[place].1.join(" "));
            setup.push(format!(
                "link {one} | {other} latency={}{tail} usual",
                show_duration(rtt / 2)
            ));
        }
        if let Some((zone, _)) = places.get(zones.len())
            && distances.iter().filter(|(pair, _)| pair.contains(&zones.len())).count()
                < zones.len()
        {
            return Err(Usage(format!(
                "--client-zone: `{zone}` has no members, so --rtt must give its distance to each zone"
            )));
        }
        let is_spread = !distances.is_empty() && zones.len() > 1;
        let is_symmetric = options.client_zone.is_none()
            && distances.len() == zones.len() * (zones.len() - 1) / 2
            && distances.iter().all(|(_, rtt)| *rtt == distances[0].1)
            && zones.iter().all(|(_, members)| members.len() == zones[0].1.len());
        setup.extend(usual_disks(options.disks.model(options.tail.as_ref())?));
        setup.extend(options.cores.map(|cores| format!("processor all cores={cores}")));
        setup.extend(options.preload.iter().map(|size| format!("preload {size}")));
        if let Some(file) = &options.snapshot {
            setup.push(format!("preload file={}", Value::Text(file.display().to_string())));
        }
        Ok(Cluster { zones, is_spread, is_unequal: is_spread && !is_symmetric, declaration, setup })
    }

    /// The number of members.
    pub fn size(&self) -> usize {
        self.zones.iter().map(|(_, names)| names.len()).sum()
    }

    /// The statements that start it, with further flags, each after a space.
    pub fn statements(&self, flags: &str) -> Vec<String> {
        let mut lines = vec![format!("{}{flags}", self.declaration)];
        lines.extend(self.setup.iter().cloned());
        lines.extend(["start all", "expect all ready within=10m"].map(str::to_owned));
        lines
    }
}

/// The zones, with `clients` among the hosts of theirs.
fn with_clients(
    zones: &[(String, Vec<String>)],
    own: Option<&String>,
) -> Vec<(String, Vec<String>)> {
    let mut places = zones.to_vec();
    match places.iter_mut().find(|(zone, _)| Some(zone) == own) {
        Some((_, hosts)) => hosts.push("clients".to_owned()),
        None => places.extend(own.map(|zone| (zone.clone(), vec!["clients".to_owned()]))),
    }
    places
}

/// For each round trip, the indices of its two zones and its time.
fn distances(
    zones: &[(String, Vec<String>)],
    rtt: &[(String, Duration)],
) -> Result<Vec<([usize; 2], Duration)>, Usage> {
    let find = |name: &str| zones.iter().position(|it| it.0 == name);
    let distance = |(pair, takes): &(String, Duration)| {
        // Zone names may contain hyphens.
        let pairs = pair.match_indices('-').map(|(at, _)| (&pair[..at], &pair[at + 1..]));
        let best = pairs.max_by_key(|(one, other)| (find(one).is_some(), find(other).is_some()));
        let (one, other) = best.expect("`distance` has seen a hyphen");
        if one == other {
            return Err(Usage(format!("--rtt: `{pair}` is one zone: use --local-rtt")));
        }
        let side =
            |zone| find(zone).ok_or_else(|| Usage(format!("--rtt: there is no zone `{zone}`")));
        Ok(([side(one)?, side(other)?], *takes))
    };
    rtt.iter().map(distance).collect()
}
