//! The loads that `detsim bench` runs without a scenario file.

use std::time::Duration;

use clap::Args;
use detsim::language::value::{Value, ValueType, show_duration};
use detsim_campaign::library::{Loaded, fill, read};
use detsim_campaign::{Usage, time};

use super::cluster::{Cluster, ClusterArgs};
use super::value_size;
use detsim_campaign::value;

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
#[command(next_help_heading = "A load, in place of a scenario")]
pub struct LoadArgs {
    /// A rate of puts and gets (`500/s`), a ramp that finds the saturation point
    /// (`1000/s..20000/s`), a load of `etcdctl check perf` (`check-perf-s`, `-m`, `-l`, `-xl`), or
    /// a class of etcd's hardware guide (`small`, `medium`, `large`). Default: 200/s.
    #[arg(long, value_parser = load)]
    load: Option<Load>,
    /// For how long the load is measured, after a warm-up. Default: 10s.
    #[arg(long, value_parser = time)]
    time: Option<Duration>,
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
    /// The scenario that the options describe, for a running cluster if that has `endpoints`.
    pub(super) fn scenario(&self, endpoints: usize) -> Result<Loaded, Usage> {
        let usual = || load("200/s").expect("it is a rate");
        let Load { name, rate, is_check_perf, megabytes } = self.load.clone().unwrap_or_else(usual);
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
        // Every put of `etcdctl check perf` has a new key.
        let (reads, keys, key_size, size) =
            if is_check_perf { (0, 1_000_000_000, 256, 1_024) } else { (5_000, 1_000, 16, 256) };
        let least =
            if let Value::Rate(rate) = rate { Some(Value::Rate(rate * 9 / 10)) } else { None };
        let has_writes =
            least.is_some() && !is_check_perf && self.reads != Some(Value::Percent(10_000));
        let values = [
            ("rate", vec![rate.to_string()]),
            ("reads", vec![self.reads.clone().unwrap_or(Value::Percent(reads)).to_string()]),
            ("keys", vec![keys.to_string()]),
            ("key-size", vec![key_size.to_string()]),
            ("size", vec![self.value_size.clone().unwrap_or(Value::Size(size)).to_string()]),
            ("time", vec![show_duration(self.time.unwrap_or(Duration::from_secs(10)))]),
            ("least", least.iter().map(Value::to_string).collect()),
            ("writes", Vec::from_iter(has_writes.then(String::new))),
            ("strict", Vec::from_iter(is_check_perf.then(String::new))),
            ("cluster", vec![Cluster::of(&cluster)?.statements("")]),
        ];
        let name = format!("load {name}");
        Ok(Loaded::new(&name, read(&name, &fill(include_str!("load.scenario.in"), &values))?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_named_load_is_a_scenario_with_its_limits_or_its_database() {
        for (name, _, megabytes) in NAMED {
            let options = LoadArgs { load: load(name).ok(), ..LoadArgs::default() };
            let text = options.scenario(0).expect("it is legal").text();
            assert_eq!(text.contains("preload"), megabytes.is_some(), "{text}");
            assert_eq!(text.contains("expect stddev"), megabytes.is_none(), "{text}");
            assert_eq!(options.scenario(3).is_ok(), megabytes.is_none(), "{name}");
        }
    }
}
