//! The loads that a benchmark runs without a scenario file.

use std::path::Path;
use std::time::Duration;

use crate::engine::{Loaded, Usage};
use detsim::language::limits;
use detsim::language::value::{Settings, Value, ValueType, show_duration};
use detsim::measure::scrapes::Scraped;
use detsim::run::Registry;
use detsim::workload::control_plane::{Cluster as ControlPlane, OBJECT_BYTES};
use detsim_record::words::counted;

use super::cluster::{Cluster, ClusterOptions, Preload, Zone};
use super::headroom::Condition;
use super::kubernetes;
use super::scraped::Scrapes;
use crate::engine::settings::{self, ANY, Legal};

/// A cluster and its load.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Setup {
    /// The load. `None` means the default.
    pub load: Option<Load>,
    /// The cluster.
    pub cluster: ClusterOptions,
    /// The zone of the leader. With `None`, each zone is tried in turn if the zones differ.
    pub leader: Option<String>,
    /// For how long the load is measured. `None` means 10 s.
    pub time: Option<Duration>,
}

/// The requests that clients send. The default is 200 per second.
#[derive(Clone, Debug, PartialEq)]
pub struct Load {
    name: String,
    /// A rate or a ramp.
    rate: Value,
    kind: Kind,
    settings: Settings,
    /// For how long the load runs before it is measured. `None` means 1 s.
    pub(super) warm_up: Option<Duration>,
    /// The scrapes of a real member from which the load was derived.
    scrapes: Option<Scrapes>,
    /// Whether the run needs a real cluster's whole database, and not only `SAMPLE_BYTES` of it.
    has_whole_database: bool,
}

/// etcd appends each write to its database, so a steady load hardly depends on the size. But
/// generating and restoring a large database costs more than the run.
const SAMPLE_BYTES: u64 = 16 << 20;

impl Default for Load {
    fn default() -> Load {
        Load::read(&[]).expect("every setting has a default")
    }
}

/// What a load prescribes besides its rate.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    /// Nothing, because the user has given the rate.
    Plain,
    /// The requests and the limits of `etcdctl check perf`.
    CheckPerf,
    /// A class of etcd's hardware guide, with the size of the database at the start.
    HardwareClass { megabytes: u64 },
    /// The requests and the database of a Kubernetes cluster.
    Kubernetes(ControlPlane),
}

/// The settings that `--load` accepts.
const SETTINGS: [Legal; 12] = [
    ("p99", ValueType::Duration, ANY),
    ("warm-up", ValueType::Duration, ANY),
    ("zone", ValueType::Text, ANY),
    ("reads", ValueType::Percent, ANY),
    ("size", ValueType::Size, 0..=limits::VALUE_BYTES_MAX),
    ("key-size", ValueType::Size, 0..=limits::VALUE_BYTES_MAX),
    ("keys", ValueType::Count, 1..=u64::MAX),
    ("clients", ValueType::Count, 1..=limits::CLIENTS_MAX),
    ("via", ValueType::Text, ANY),
    ("serializable", ValueType::Switch, ANY),
    ("connections", ValueType::Count, 1..=1_000),
    ("watchers", ValueType::Count, 0..=500),
];

/// The named loads, each with its requests per second.
const NAMED: [(&str, u64, Kind); 7] = [
    ("check-perf-s", 150, Kind::CheckPerf),
    ("check-perf-m", 1_000, Kind::CheckPerf),
    ("check-perf-l", 8_000, Kind::CheckPerf),
    ("check-perf-xl", 15_000, Kind::CheckPerf),
    ("small", 200, Kind::HardwareClass { megabytes: 100 }),
    ("medium", 1_000, Kind::HardwareClass { megabytes: 500 }),
    ("large", 10_000, Kind::HardwareClass { megabytes: 1_024 }),
];

/// The legal rates, in requests per second.
const RATES: std::ops::RangeInclusive<u64> = 1..=limits::RATE_MAX;

/// Parses a rate or a ramp within [`RATES`].
fn read_rate(text: &str) -> Result<Value, Usage> {
    let is_usable = |rate: &Value| match *rate {
        Value::Ramp(from, to) => RATES.contains(&from) && RATES.contains(&to),
        Value::Rate(rate) => RATES.contains(&rate),
        _ => false,
    };
    ValueType::Ramp.read(text).filter(is_usable).ok_or_else(|| {
        let rate = ValueType::Ramp.describe();
        let names = NAMED.map(|(name, ..)| name).join(", ");
        Usage(format!(
            "--load: expected {rate} ({}/s to {}/s), one of {names}, {}, or two files with \
             scrapes of /metrics; found `{text}`",
            RATES.start(),
            RATES.end(),
            kubernetes::NAME
        ))
    })
}

/// A scenario, and the zone in which it places the leader.
#[derive(Clone)]
pub(super) struct Placed {
    pub zone: Option<String>,
    pub scenario: Loaded,
    /// The base name of the scenario's files.
    pub stem: String,
}

impl Placed {
    /// A scenario of the user's, which places no leader.
    pub fn of_file(scenario: Loaded) -> Placed {
        let stem = Path::new(&scenario.name).file_stem().unwrap_or_default().display().to_string();
        Placed { zone: None, scenario, stem }
    }
}

impl Load {
    /// Reads the words of `--load`: a rate (`500/s`), a ramp (`1000/s..20000/s`) or the name of a
    /// load (`check-perf-s`, `small`), and settings. These are those of `workload kv`,
    /// `connections=`, `watchers=`, `warm-up=`, `p99=` and `zone=`. Or they are `kubernetes` with its settings,
    /// or two files with scrapes of a member's `/metrics`, whose figures the settings then replace.
    ///
    /// # Errors
    ///
    /// If a word is neither a name, a rate nor a legal setting, or a closed loop is given a rate.
    pub fn read(words: &[String]) -> Result<Load, Usage> {
        if words.iter().any(|word| word == kubernetes::NAME) {
            let (plane, settings) = kubernetes::read(words)?;
            return Ok(Load {
                name: kubernetes::name(&plane),
                rate: Value::Rate(plane.rate()),
                kind: Kind::Kubernetes(plane),
                warm_up: settings.duration("warm-up"),
                settings,
                scrapes: None,
                has_whole_database: false,
            });
        }
        let (scrapes, words) = Scrapes::take(words)?;
        let (name, settings) = settings::read("--load", &words, &SETTINGS)?;
        if let Some(name) = name
            && settings.has("clients")
        {
            return Err(Usage(format!(
                "--load: `clients=` runs a closed loop, which has no rate; leave out `{name}`"
            )));
        }
        let name = name.unwrap_or("200/s");
        let (rate, kind) = match NAMED.iter().find(|(known, ..)| *known == name) {
            Some(&(_, rate, kind)) => (Value::Rate(rate), kind),
            None => (read_rate(name)?, Kind::Plain),
        };
        let warm_up = settings.duration("warm-up");
        Ok(Load {
            name: name.to_owned(),
            rate,
            kind,
            settings,
            warm_up,
            scrapes,
            has_whole_database: false,
        })
    }

    /// The words of a load after a change. A new rate or name replaces the old one, and keeps only the
    /// settings that it can have too.
    pub fn changed(old: &[String], new: &[String]) -> Vec<String> {
        let is_name = |word: &String| !word.contains('=') && word != "serializable";
        let is_kubernetes = |words: &[String]| words.iter().any(|word| word == kubernetes::NAME);
        let is_kept = |word: &&String| match new.iter().any(is_name) {
            true => is_kubernetes(old) == is_kubernetes(new) && !is_name(word),
            false => true,
        };
        old.iter().filter(is_kept).chain(new).cloned().collect()
    }

    /// The requests per second, if they are constant.
    pub(super) fn steady_rate(&self) -> Option<u64> {
        if let Value::Rate(rate) = self.rate { self.is_steady().then_some(rate) } else { None }
    }

    /// The limit on the p99 latency up to which the user wants the load raised.
    pub(super) fn p99_limit(&self) -> Option<Duration> {
        self.settings.duration("p99")
    }

    /// The same load at another rate, after a short warm-up.
    pub(super) fn at(&self, rate: u64) -> Load {
        Load { rate: Value::Rate(rate), warm_up: Some(Duration::from_millis(500)), ..self.clone() }
    }

    /// The Kubernetes cluster that sends this load, if one does.
    pub(super) fn control_plane(&self) -> Option<ControlPlane> {
        if let Kind::Kubernetes(plane) = self.kind { Some(plane) } else { None }
    }

    /// What the scrapes show, if the load was derived from any.
    pub(super) fn scraped(&self) -> Option<Scraped> {
        self.scrapes.as_ref().map(|it| it.figures.clone())
    }

    /// Whether the requests arrive at a constant rate, regardless of how fast the cluster responds.
    pub(super) fn is_steady(&self) -> bool {
        matches!(self.rate, Value::Rate(_)) && !self.is_closed_loop()
    }

    /// Whether each client waits for its response before it sends the next request.
    pub(super) fn is_closed_loop(&self) -> bool {
        self.settings.has("clients")
    }

    /// Whether some requests are puts.
    pub(super) fn has_writes(&self) -> bool {
        // Percentages are stored in parts of 10,000.
        self.settings.number("reads") != Some(10_000)
    }

    /// The caveats that the report must show for this load.
    pub(super) fn notes(&self) -> Vec<String> {
        let note = "`check-perf-*` sends the same requests as `etcdctl check perf`, and applies \
            the same criteria. The real check can still fail on a cluster that passes here, \
            because it is also limited by etcdctl's own rate limiter and CPU.";
        let mut notes = match self.kind {
            Kind::CheckPerf => vec![note.to_owned()],
            Kind::Kubernetes(plane) => vec![kubernetes::note(&plane)],
            _ => self.scrapes.iter().flat_map(Scrapes::notes).collect(),
        };
        if let Some(bytes) = self.real_bytes().filter(|it| Some(*it) > self.simulated_bytes()) {
            notes.push(format!(
                "The database has about {}MB. Only the runs with a backup, a defragmentation or a \
                 restart have all of it, so the others have a shorter compaction.",
                bytes >> 20
            ));
        }
        notes
    }

    /// The size of the database of the real cluster that this load describes, if it describes one.
    fn real_bytes(&self) -> Option<u64> {
        let scraped = self.scrapes.as_ref().map(Scrapes::database_bytes);
        self.control_plane().map(|plane| plane.database_bytes()).or(scraped)
    }

    /// How much of that database a run generates.
    fn simulated_bytes(&self) -> Option<u64> {
        let is_whole = self.has_whole_database || self.settings.has(kubernetes::RESTART);
        let bytes = self.real_bytes()?.next_multiple_of(1 << 20);
        Some(if is_whole { bytes } else { bytes.min(SAMPLE_BYTES) })
    }

    /// The user's options, completed with what the load says about its cluster.
    fn complete(&self, options: &ClusterOptions) -> ClusterOptions {
        let mut options = options.clone();
        options.preload = options.preload.or(match (self.kind, self.simulated_bytes()) {
            (Kind::HardwareClass { megabytes }, _) => Some(Preload::Bytes(megabytes << 20)),
            (Kind::Kubernetes(_), Some(bytes)) => {
                Some(Preload::Values { bytes, each: OBJECT_BYTES })
            }
            (_, bytes) => bytes.map(Preload::Bytes),
        });
        self.scrapes.iter().for_each(|scrapes| scrapes.complete(&mut options));
        options
    }

    /// Describes the cluster for this load. `endpoints` is the number of members of a running
    /// cluster, or 0 if detsim starts the cluster itself.
    ///
    /// # Errors
    ///
    /// If the options are invalid or try to describe a running cluster, or `via=` does not fit the
    /// cluster.
    pub(super) fn cluster(
        &self,
        options: &ClusterOptions,
        endpoints: usize,
    ) -> Result<Cluster, Usage> {
        if self.control_plane().is_some() && options.preload.is_some() {
            return Err(Usage(
                "--preload: the load `kubernetes` has a database of its own".to_owned(),
            ));
        }
        let mut options = self.complete(options);
        if let Some(zone) = self.settings.text("zone") {
            if options.rtt.is_empty() {
                return Err(Usage(
                    "--load: `zone=` needs --rtt, to give the round-trip times from the clients' \
                     zone to the members"
                        .to_owned(),
                ));
            }
            options.client_zone = Some(zone.to_owned());
        }
        if endpoints > 0 {
            if options != ClusterOptions::default() {
                return Err(Usage(
                    "--endpoints: a running cluster has its own zones, disks, flags and data; give \
                     only a rate, a ramp or `check-perf-*`"
                        .to_owned(),
                ));
            }
            options.zones.push(("a".to_owned(), endpoints));
        }
        let cluster = Cluster::of(&options)?;
        let via = self.settings.text("via").unwrap_or("all");
        if !cluster.has(via) && !["all", "leader", "follower"].contains(&via) {
            let hosts = Vec::from_iter(cluster.zones.iter().flat_map(|zone| &zone.hosts));
            let (first, last) = (hosts[0], hosts[hosts.len() - 1]);
            return Err(Usage(format!(
                "--load: expected `via=` with all, leader, follower, or {first} to {last}; found \
                 `{via}`"
            )));
        }
        if via == "follower" && (cluster.size() == 1 || cluster.is_unequal) {
            return Err(Usage(
                "--load: `via=follower` needs followers that are all alike: name a member, \
                 such as n1"
                    .to_owned(),
            ));
        }
        Ok(cluster)
    }

    /// The `option` statements that configure the load's clients.
    pub(super) fn options(&self) -> impl Iterator<Item = String> {
        let connections = self.settings.number("connections");
        // The clients of etcd's `benchmark` never time out, so ours get a long timeout.
        let long_timeout = self.is_closed_loop().then(|| "option client-timeout=1m".to_owned());
        connections
            .map(|count| format!("option connections={count}"))
            .into_iter()
            .chain(long_timeout)
    }

    /// The statements that start the load. `watchers` is the default for `watchers=`.
    pub(super) fn workloads(&self, watchers: u64) -> Vec<String> {
        if let Kind::Kubernetes(plane) = self.kind {
            let bytes = self.simulated_bytes().expect("it has a database");
            return kubernetes::workloads(
                &plane,
                &self.rate,
                bytes,
                self.settings.duration(kubernetes::RESTART),
            );
        }
        let mut requests = match self.settings.number("clients") {
            Some(clients) => format!("workload kv clients={clients}"),
            None => format!("workload kv rate={}", self.rate),
        };
        // Every put of `etcdctl check perf` has a new key.
        let defaults = if self.kind == Kind::CheckPerf {
            [("reads", "0%"), ("keys", "1000000000"), ("key-size", "256"), ("size", "1KB")]
        } else {
            [("reads", "50%"), ("keys", "1000"), ("key-size", "16"), ("size", "256")]
        };
        for (name, default) in defaults {
            let value = self.settings.get(name).map_or(default.to_owned(), Value::to_string);
            requests += &format!(" {name}={value}");
        }
        requests.extend(self.settings.text("via").map(|member| format!(" via={member}")));
        if self.settings.has("serializable") {
            requests += " serializable";
        }
        let watchers = self.settings.number("watchers").unwrap_or(watchers);
        // The watches are ordinary ones: valid, on streams of their own, and never slow readers.
        let watch_settings = "rate=20/s open=2s..8s whole=0% invalid=0% shared=0% slow=1GB";
        let watch = format!("workload watch writers=1 watchers={watchers} {watch_settings}");
        let caches = self.scrapes.as_ref().and_then(Scrapes::watches);
        [requests].into_iter().chain((watchers > 0).then_some(watch)).chain(caches).collect()
    }

    /// The performance expectations that the cluster must meet under this load. A ramp has none.
    fn expectations(&self) -> Vec<String> {
        let Value::Rate(rate) = self.rate else { return Vec::new() };
        let mut lines = Vec::new();
        if self.is_steady() {
            // `etcdctl check perf` also accepts nine tenths of the offered rate.
            lines.push(format!("expect throughput all > {}", Value::Rate(rate * 9 / 10)));
        }
        if self.kind == Kind::CheckPerf {
            // A share of `< 0%` is met if no request fails.
            let limits = ["errors all < 0%", "max put < 500ms", "stddev put < 100ms"];
            lines.extend(limits.map(|limit| format!("expect {limit}")));
        } else if self.has_writes() {
            lines.push("expect errors write < 1%".to_owned());
        }
        lines
    }
}

impl Setup {
    /// Whether the disk and the links come from measurements.
    pub(super) fn is_measured(&self) -> bool {
        self.load.clone().unwrap_or_default().complete(&self.cluster).is_measured()
    }

    /// The scenarios that measure the load: one for each zone in which the leader is tried.
    /// `endpoints` is as for [`Load::cluster`].
    pub(super) fn scenarios(
        &self,
        endpoints: usize,
        registry: Registry,
    ) -> Result<Vec<Placed>, Usage> {
        self.scenarios_under(Condition::Normal, endpoints, registry)
    }

    /// Like [`Setup::scenarios`], with the statements that bring about a condition.
    pub(super) fn scenarios_under(
        &self,
        condition: Condition,
        endpoints: usize,
        registry: Registry,
    ) -> Result<Vec<Placed>, Usage> {
        let mut load = self.load.clone().unwrap_or_default();
        let warm_up = load.warm_up.unwrap_or(Duration::from_secs(1));
        load.has_whole_database =
            matches!(condition, Condition::Backup | Condition::Defragmentation);
        if condition == Condition::Restart {
            load.settings.set(kubernetes::RESTART, Value::Duration(warm_up));
        }
        let cluster = load.cluster(&self.cluster, endpoints)?;
        // The leader's zone matters if the zones differ, or if the clients use one fixed member.
        let is_via_member = load.settings.text("via").is_some_and(|via| cluster.has(via));
        let is_placed = !self.cluster.zones.is_empty() || self.cluster.members.is_some();
        let scraped = load.scrapes.as_ref().filter(|_| !is_placed).and_then(Scrapes::leader_zone);
        let zones = match self.leader.as_deref().or(scraped) {
            Some(name) => {
                let zone = cluster.zones.iter().find(|zone| zone.name == name);
                vec![Some(zone.ok_or_else(|| {
                    Usage(format!(
                        "--leader: there is no zone `{name}`; name one of the zones of --zones"
                    ))
                })?)]
            }
            None if cluster.is_unequal || (cluster.is_spread && is_via_member) => {
                cluster.zones.iter().map(Some).collect()
            }
            None => vec![None],
        };
        let name = match load.settings.number("clients") {
            Some(clients) => format!("load of {}", counted(clients as usize, "clients")),
            None => format!("load {}", load.name),
        };
        let stem = name.replace("/s", "").replace(',', "").replace(' ', "-");
        let files = self.cluster.deployed.iter().map(|files| format!(" on {}", files.name));
        let name = name + &String::from_iter(files);
        let (before, during) = condition.statements(cluster.size());
        let placed = |zone: Option<&Zone>| {
            let mut lines = cluster.header.clone();
            lines.extend(load.options());
            lines.extend(cluster.statements(""));
            lines.extend(zone.map(|zone| {
                format!("move-leader {0}; expect any\nexpect leader in {0}", zone.hosts[0])
            }));
            lines.extend(before.clone());
            lines.extend(load.workloads(0));
            lines.push(format!("warm-up {}", show_duration(warm_up)));
            lines.extend(during.clone());
            let time = show_duration(self.time.unwrap_or(Duration::from_secs(10)));
            lines.push(format!("run {time}\nsettle"));
            lines.extend(load.expectations());
            let scenario = Loaded::composed(&name, &lines.join("\n"), registry)?;
            Ok(Placed { zone: zone.map(|zone| zone.name.clone()), scenario, stem: stem.clone() })
        };
        zones.into_iter().map(placed).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_named_load_is_a_scenario_with_its_limits_or_its_database() {
        for (name, _, kind) in NAMED {
            let is_check_perf = kind == Kind::CheckPerf;
            let options =
                Setup { load: Some(Load::read(&[name.to_owned()]).unwrap()), ..Setup::default() };
            let text =
                options.scenarios(0, Registry::BUILT_IN).expect("it is legal")[0].scenario.text();
            assert_eq!(text.contains("preload"), !is_check_perf, "{text}");
            assert_eq!(text.contains("expect stddev"), is_check_perf, "{text}");
            assert_eq!(options.scenarios(3, Registry::BUILT_IN).is_ok(), is_check_perf, "{name}");
        }
    }
}
