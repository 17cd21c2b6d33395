//! The loads that `detsim bench` and `detsim size` run without a scenario file.

use std::time::Duration;

use clap::Args;
use detsim::language::value::{Value, ValueType, show_duration};
use detsim_campaign::Usage;
use detsim_campaign::library::{Loaded, read};

use super::cluster::{Cluster, ClusterArgs};
use super::value_size;
use crate::args::value;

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
        let (rate, names) = (ValueType::Ramp.describe(), NAMED.map(|it| it.0).join(", "));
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
    #[command(flatten)]
    cluster: ClusterArgs,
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
        let Load { rate, is_check_perf, .. } = self.load();
        // Every put of `etcdctl check perf` has a new key.
        let (reads, keys, key_size, size) =
            if is_check_perf { (0, 1_000_000_000, 256, 1_024) } else { (5_000, 1_000, 16, 256) };
        let reads = self.reads.clone().unwrap_or(Value::Percent(reads));
        let size = self.value_size.clone().unwrap_or(Value::Size(size));
        format!("workload kv rate={rate} reads={reads} keys={keys} key-size={key_size} size={size}")
    }

    /// The scenario that measures the load for a time.
    pub(super) fn scenario(&self, endpoints: usize, time: Duration) -> Result<Loaded, Usage> {
        let Load { name, rate, is_check_perf, .. } = self.load();
        let mut lines = self.cluster(endpoints)?.statements("");
        lines.extend([self.workload(), format!("warm-up 2s\nrun {}", show_duration(time))]);
        if let Value::Rate(rate) = rate {
            lines.push(format!("expect throughput all > {}", Value::Rate(rate * 9 / 10)));
            if is_check_perf {
                let limits = ["errors all < 0%", "max put < 500ms", "stddev put < 100ms"];
                lines.extend(limits.map(|limit| format!("expect {limit}")));
            } else if self.has_writes() {
                lines.push("expect errors write < 1%".to_owned());
            }
        }
        let name = format!("load {name}");
        Ok(Loaded::new(&name, read(&name, &lines.join("\n"))?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_named_load_is_a_scenario_with_its_limits_or_its_database() {
        let time = Duration::from_secs(1);
        for (name, _, megabytes) in NAMED {
            let options = LoadArgs { load: load(name).ok(), ..LoadArgs::default() };
            let text = options.scenario(0, time).expect("it is legal").text();
            assert_eq!(text.contains("preload"), megabytes.is_some(), "{text}");
            assert_eq!(text.contains("expect stddev"), megabytes.is_none(), "{text}");
            assert_eq!(options.scenario(3, time).is_ok(), megabytes.is_none(), "{name}");
        }
    }
}
