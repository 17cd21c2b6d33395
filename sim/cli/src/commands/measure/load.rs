//! The loads that `detsim bench` and `detsim size` run without a scenario file.

use std::time::Duration;

use clap::Args;
use detsim::language::value::{Value, ValueType, show_duration};
use detsim_campaign::Usage;
use detsim_campaign::library::{Loaded, read};
use detsim_record::words::counted;

use super::cluster::{Cluster, ClusterArgs};
use super::value_size;
use crate::args::{time, value};

/// A load.
#[derive(Clone, Debug, PartialEq)]
struct Load {
    name: String,
    /// A rate or a ramp.
    rate: Value,
    /// Whether it has the requests and the limits of `etcdctl check perf`.
    is_check_perf: bool,
    /// The size of its database.
    megabytes: Option<u64>,
}

/// Names and requests per second. Those with megabytes are the classes of etcd's hardware guide.
const NAMED: [(&str, u64, Option<u64>); 7] = [
    ("check-perf-s", 150, None),
    ("check-perf-m", 1_000, None),
    ("check-perf-l", 8_000, None),
    ("check-perf-xl", 15_000, None),
    ("small", 200, Some(100)),
    ("medium", 1_000, Some(500)),
    ("large", 10_000, Some(1_024)),
];

const RATES: std::ops::RangeInclusive<u64> = 1..=1_000_000;

fn load(text: &str) -> Result<Load, String> {
    let name = text.to_owned();
    if let Some(&(_, rate, megabytes)) = NAMED.iter().find(|it| it.0 == text) {
        return Ok(Load {
            name,
            rate: Value::Rate(rate),
            is_check_perf: megabytes.is_none(),
            megabytes,
        });
    }
    let is_usable = |rate: &Value| match *rate {
        Value::Ramp(from, to) => RATES.contains(&from) && RATES.contains(&to),
        _ => matches!(rate, Value::Rate(it) if RATES.contains(it)),
    };
    let rate = ValueType::Ramp.read(text).filter(is_usable).ok_or_else(|| {
        let rate = ValueType::Ramp.describe();
        let names = NAMED.map(|it| it.0).join(", ");
        format!("expected {rate} (1/s to 1000000/s), or one of {names}; found `{text}`")
    })?;
    Ok(Load { name, rate, is_check_perf: false, megabytes: None })
}

/// The command line.
#[derive(Args, Clone, Debug, Default, PartialEq)]
#[command(next_help_heading = "The load")]
pub struct LoadArgs {
    /// A rate of puts and gets (`500/s`), a load of `etcdctl check perf` (`check-perf-s`, `-m`,
    /// `-l`, `-xl`), a class of etcd's hardware guide (`small`, `medium`, `large`), or for `bench`
    /// a ramp that finds the saturation point (`1000/s..20000/s`). Default: 200/s.
    #[arg(long, value_parser = load)]
    load: Option<Load>,
    /// The share of linearizable gets. Default: 50%, or 0% for `check-perf-*`.
    #[arg(long, value_name = "PERCENT", value_parser = value(ValueType::Percent))]
    reads: Option<Value>,
    /// The size of a value. Default: 256, or 1KB for `check-perf-*`.
    #[arg(long, value_name = "SIZE", value_parser = value_size)]
    value_size: Option<Value>,
    /// The least size of a key. Default: 16, or 256 for `check-perf-*`.
    #[arg(long, value_name = "SIZE", value_parser = value_size)]
    key_size: Option<Value>,
    /// The number of keys. Default: 1000, or a new one for each put of `check-perf-*`.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    keys: Option<u64>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The options of a load that only `detsim bench` has.
#[derive(Args, Clone, Debug, Default, PartialEq)]
#[command(next_help_heading = "The load")]
pub struct BenchLoadArgs {
    /// Instead of a rate, run a closed loop as etcd's `benchmark` does: so many clients each send
    /// their next request when the last is answered.
    #[arg(long, value_name = "N", conflicts_with = "load",
          value_parser = clap::value_parser!(u32).range(1..=100_000))]
    clients: Option<u32>,
    /// The number of connections to each member. Default: 1.
    #[arg(long, alias = "conns", value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=1_000))]
    connections: Option<u32>,
    /// Who gets the requests: `all` members in turn, the `leader`, a `follower`, or a member such
    /// as `n2`. Members are numbered in the order of `--zones`. Default: all.
    #[arg(long, value_name = "MEMBER")]
    via: Option<String>,
    /// Make the gets serializable, and not linearizable.
    #[arg(long)]
    serializable: bool,
    /// For how long the load is measured. Default: 10s.
    #[arg(long, value_parser = time)]
    time: Option<Duration>,
    /// For how long it runs before that. Default: 2s.
    #[arg(long, value_name = "TIME", value_parser = value(ValueType::Duration))]
    warm_up: Option<Value>,
    /// The zone of the leader. If zones are unequal, seeds by default try each in turn.
    #[arg(long, value_name = "ZONE", help_heading = "The cluster", conflicts_with = "endpoints")]
    leader: Option<String>,
    #[command(flatten)]
    shared: LoadArgs,
}

/// A scenario, and the zone in which it places the leader.
#[derive(Clone, Debug)]
pub(super) struct Placed {
    pub zone: Option<String>,
    pub scenario: Loaded,
}

impl LoadArgs {
    fn load(&self) -> Load {
        self.load.clone().unwrap_or_else(|| load("200/s").expect("it is a rate"))
    }

    /// Whether the rate changes over time.
    pub(super) fn is_ramp(&self) -> bool {
        matches!(self.load().rate, Value::Ramp(..))
    }

    /// Whether some requests are puts.
    pub(super) fn has_writes(&self) -> bool {
        self.reads != Some(Value::Percent(10_000))
    }

    /// The cluster that the options describe, or a running one if that has `endpoints`.
    pub(super) fn cluster(&self, endpoints: usize) -> Result<Cluster, Usage> {
        let megabytes = self.load().megabytes;
        let mut cluster = self.cluster.clone();
        if endpoints > 0 && (cluster != ClusterArgs::default() || megabytes.is_some()) {
            let why = "a running cluster has its own zones, disks, flags and data";
            return Err(Usage(format!(
                "--endpoints: {why}; give only a rate, a ramp or `check-perf-*`"
            )));
        }
        cluster.zones.extend((endpoints > 0).then(|| ("a".to_owned(), endpoints)));
        if cluster.snapshot.is_none() {
            cluster.preload = cluster.preload.or(megabytes.map(|it| Value::Size(it << 20)));
        }
        Cluster::of(&cluster)
    }

    /// The statement that starts the load.
    pub(super) fn workload(&self) -> String {
        format!("workload kv rate={} {}", self.load().rate, self.requests())
    }

    /// The settings of the workload that describe its requests.
    fn requests(&self) -> String {
        let is_check_perf = self.load().is_check_perf;
        // Every put of `etcdctl check perf` has a new key.
        let (reads, keys, key_size, size) =
            if is_check_perf { (0, 1_000_000_000, 256, 1_024) } else { (5_000, 1_000, 16, 256) };
        let reads = self.reads.clone().unwrap_or(Value::Percent(reads));
        let size = self.value_size.clone().unwrap_or(Value::Size(size));
        let keys = self.keys.unwrap_or(keys);
        let key_size = self.key_size.clone().unwrap_or(Value::Size(key_size));
        format!("reads={reads} keys={keys} key-size={key_size} size={size}")
    }
}

impl BenchLoadArgs {
    /// What a reader must know about this load.
    pub(super) fn note(&self) -> Option<String> {
        let note = "`check-perf-*` has the requests and the criteria of `etcdctl check perf`, but \
                    not etcdctl's own limits: its rate limiter and its CPU can fail the real check \
                    on a cluster that passes here.";
        self.shared.load().is_check_perf.then(|| note.to_owned())
    }

    /// The scenarios that measure the load: one for each zone in which the leader is tried.
    pub(super) fn scenarios(&self, endpoints: usize) -> Result<Vec<Placed>, Usage> {
        let cluster = self.shared.cluster(endpoints)?;
        let via = self.via.as_deref().unwrap_or("all");
        let is_member = cluster.zones.iter().flat_map(|zone| &zone.1).any(|name| name == via);
        if !is_member && !["all", "leader", "follower"].contains(&via) {
            let last = cluster.size();
            return Err(Usage(format!(
                "--via: expected all, leader, follower, or n1 to n{last}; found `{via}`"
            )));
        }
        if via == "follower" && (cluster.size() == 1 || cluster.is_unequal) {
            let why = "`follower` needs followers that are all alike: name a member, such as n1";
            return Err(Usage(format!("--via: {why}")));
        }
        let zones = match &self.leader {
            Some(name) => {
                let zone = cluster.zones.iter().find(|zone| zone.0 == *name);
                vec![Some(
                    zone.ok_or_else(|| Usage(format!("--leader: there is no zone `{name}`")))?,
                )]
            }
            None if cluster.is_unequal || cluster.is_spread && is_member => {
                cluster.zones.iter().map(Some).collect()
            }
            None => vec![None],
        };
        let name = match self.clients {
            Some(clients) => format!("load of {}", counted(clients as usize, "clients")),
            None => format!("load {}", self.shared.load().name),
        };
        let placed = |zone: Option<&(String, Vec<String>)>| {
            let mut lines =
                Vec::from_iter(self.connections.map(|count| format!("option connections={count}")));
            // The clients of etcd's `benchmark` do not give up.
            lines.extend(self.clients.map(|_| "option client-timeout=1m".to_owned()));
            lines.extend(cluster.statements(""));
            lines.extend(zone.map(|(_, members)| {
                format!("move-leader {0}; expect any\nexpect leader in {0}", members[0])
            }));
            lines.extend(self.statements());
            let scenario = Loaded::new(&name, read(&name, &lines.join("\n"))?);
            Ok(Placed { zone: zone.map(|zone| zone.0.clone()), scenario })
        };
        zones.into_iter().map(placed).collect()
    }

    /// The statements that run the load, and hold it to its budgets.
    fn statements(&self) -> Vec<String> {
        let Load { rate, is_check_perf, .. } = self.shared.load();
        let mut workload = match self.clients {
            Some(clients) => format!("workload kv clients={clients} {}", self.shared.requests()),
            None => self.shared.workload(),
        };
        workload.extend(self.via.iter().map(|member| format!(" via={member}")));
        workload.extend(self.serializable.then_some(" serializable"));
        let warm_up = self.warm_up.clone().unwrap_or(Value::Duration(Duration::from_secs(2)));
        let time = show_duration(self.time.unwrap_or(Duration::from_secs(10)));
        let mut lines = vec![workload, format!("warm-up {warm_up}"), format!("run {time}\nsettle")];
        let Value::Rate(rate) = rate else { return lines };
        if self.clients.is_none() {
            lines.push(format!("expect throughput all > {}", Value::Rate(rate * 9 / 10)));
        }
        if is_check_perf {
            let limits = ["errors all < 0%", "max put < 500ms", "stddev put < 100ms"];
            lines.extend(limits.map(|limit| format!("expect {limit}")));
        } else if self.shared.has_writes() {
            lines.push("expect errors write < 1%".to_owned());
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_named_load_is_a_scenario_with_its_limits_or_its_database() {
        for (name, _, megabytes) in NAMED {
            let shared = LoadArgs { load: load(name).ok(), ..LoadArgs::default() };
            let options = BenchLoadArgs { shared, ..BenchLoadArgs::default() };
            let text = options.scenarios(0).expect("it is legal")[0].scenario.text();
            assert_eq!(text.contains("preload"), megabytes.is_some(), "{text}");
            assert_eq!(text.contains("expect stddev"), megabytes.is_none(), "{text}");
            assert_eq!(options.scenarios(3).is_ok(), megabytes.is_none(), "{name}");
        }
    }
}
