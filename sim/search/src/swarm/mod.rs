//! Swarm testing: each seed gets its own random scenario, with cluster size, flags, links,
//! workloads, faults and their rates. Each feature is enabled in only some seeds, so that none
//! masks another.
//!
//! The scenario is a function of the seed and the [`Swarm`], and each feature has its own random
//! stream. A correct cluster always survives the scenario: timeouts fit the link latency, and
//! recovery deadlines fit the timeouts. This module runs nothing.
//!
//! Long because it assembles a whole scenario, with one step for each kind of statement.

pub mod apps;
mod cluster;
mod compose;
mod describe;
mod fit;
pub mod goals;
mod limits;
mod lineup;
pub mod profiles;
mod ranges;
pub mod replaced;
mod scale;
pub mod states;
#[cfg(test)]
mod tests;
mod timing;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use detsim_harness::run::{Options, VOCABULARY};
use detsim_kernel::seed::{Draw, Streams};
use detsim_language::Script;
use detsim_language::ast::{
    Action, Answer, Expect, Extent, Flag, Line, Named, Operation, Request, StartAction, Statement,
    Target,
};
use detsim_language::capability::{Capabilities, Capability};
use detsim_language::value::{Entry, Settings, Value};
use detsim_spec::deadlines;
use detsim_spec::defects::Defect;

pub use self::cluster::Cluster;
use self::describe::{features, story};
use self::fit::{OF_MEMBERS, Stage, compares_hashes, without_power_loss};
pub use self::limits::LIMITS;
use self::lineup::{Lineup, Turn};
use self::profiles::{ProfileLines, Subject, SwarmProfile, add_flag};
pub use self::scale::{LONG, SHORT, Scale};
use self::timing::Timing;

/// The possible numbers of nemeses, each with its weight.
const NEMESES: [(u64, usize); 4] = [(3, 1), (3, 2), (2, 3), (2, 4)];
/// The possible numbers of workloads or nemeses that are added to a profile's own, each with its
/// weight.
const ADDITIONS: [(u64, usize); 2] = [(2, 0), (1, 1)];
/// Profiles with a shorter or a longer fault phase get no extra workloads or nemeses.
const BUSY: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(60);
/// Workloads that are not chosen at random like the others. `auth` needs the setup of a profile,
/// `kv` is only for measurements, and `monitor` needs links that carry bytes.
const SET_APART: [&str; 3] = ["auth", "kv", "monitor"];
/// How many choices of a family of faults are tried before a seed takes the next family.
const FAMILY_ATTEMPTS: u64 = 8;
/// Spare hosts for the membership nemesis.
const SPARE: usize = 2;
/// The share of seeds with `option production`, per 10,000 seeds whose profile allows it. That
/// makes a quarter of all seeds.
const PRODUCTION_PER_10K: u32 = 2_700;
/// Clients' stream flow-control windows in bytes, by weight.
const WINDOWS: [(u64, u64); 3] = [(4, 64 << 10), (1, 1 << 20), (1, 4 << 20)];
/// Client options that need links that carry bytes, each with its share per 10,000 such seeds.
const CLIENT_OPTIONS: [(&str, u32); 2] = [("gateway", 4_000), ("dialects", 8_000)];
/// At a scale where clients stop early, one seed in this many keeps a light workload until the
/// recovery deadline.
const QUIET_CLIENTS_ONE_IN: u64 = 12;
/// Feature gates that real servers get beside those in `FLAGS`, each in a quarter of the seeds.
const GATES: [&str; 5] = [
    "FastLeaseKeepAlive=false",
    "LeaseCheckpoint=true,LeaseCheckpointPersist=true",
    "PriorityRequest=true",
    "StopGRPCServiceOnDefrag=true",
    "TxnModeWriteWithSharedBuffer=false",
];

/// Cluster-wide flags and their possible values; each is set in half of the seeds. Auto-compaction
/// is periodic, because revision mode runs only every five minutes.
const FLAGS: &[(&str, &[&str])] = &[
    ("auto-compaction-retention", &["1s", "5s", "20s"]),
    ("bootstrap-defrag-threshold-megabytes", &["1"]),
    ("compact-hash-check-time", &["500ms", "5s"]),
    ("compaction-batch-limit", &["10", "100", "1000"]),
    ("compat-version", &["3.6"]),
    ("corrupt-check-time", &["1s", "10s"]),
    // The initial check is rare, because with it a member that restarts during a partition waits,
    // and misses the other faults.
    ("feature-gates", &[HASH_CHECK, HASH_CHECK, "InitialCorruptCheck=false", ALL_CHECKS]),
    ("initial-election-tick-advance", &["false"]),
    ("max-request-bytes", &["98304"]),
    ("max-snapshots", &["1", "2"]),
    ("max-txn-ops", &["16", "128"]),
    ("max-wals", &["1", "2"]),
    ("pre-vote", &["false"]),
    ("snapshot-catchup-entries", &["10", "100", "5000"]),
    ("snapshot-count", &["10", "50", "100", "1000", "10000"]),
    ("watch-progress-notify-interval", &["100ms", "1s"]),
];

const HASH_CHECK: &str = "CompactHashCheck=true";
const ALL_CHECKS: &str = "InitialCorruptCheck=true,CompactHashCheck=true";

/// The scenario generated from a seed.
#[derive(Clone, Debug, PartialEq)]
pub struct Drawn {
    /// The script, including its seed.
    pub script: Script,
    /// The scenario's features for the sweep's statistics, such as `3 members` or `nemesis kill`.
    pub features: Vec<String>,
    /// The names of the profiles that the scenario uses, each with what it is meant to reach.
    /// Profiles that the world cannot run are omitted.
    pub profiles: Vec<(String, Subject)>,
}

/// Generates scenarios for one world and its servers.
#[derive(Clone)]
pub struct Swarm {
    /// The sizes and rates of the scenarios.
    pub scale: &'static Scale,
    /// The duration of the fault phase, unless a profile has its own.
    pub faults: Duration,
    /// The known bugs of the servers that are not worked around, as the value of `option
    /// reproduce=`.
    pub reproduce: Option<String>,
    /// The `option accept=` of every scenario.
    pub accept: Option<String>,
    /// All known bugs of the servers.
    pub defects: Vec<&'static Defect>,
    /// What the world can do.
    pub capabilities: Capabilities,
    /// Whether the servers accept a flag.
    pub takes: Arc<dyn Fn(&Flag) -> bool + Send + Sync>,
    /// Whether all servers have the Go code that a stall's `within=` names.
    pub has_code: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// The variables of `LIMITS` that can be lowered in the servers.
    pub limits: Vec<&'static str>,
}

impl Swarm {
    /// A generator for a world whose servers accept every flag.
    pub fn new(scale: &'static Scale, capabilities: Capabilities) -> Swarm {
        Swarm {
            scale,
            faults: scale.faults,
            reproduce: None,
            accept: None,
            defects: Vec::new(),
            capabilities,
            takes: Arc::new(|_| true),
            has_code: Arc::new(|_| true),
            limits: Vec::new(),
        }
    }

    /// Generates the scenario of a seed from the built-in profiles whose turn it is. Profiles that
    /// the world cannot run are left out.
    pub fn draw(&self, seed: u64) -> Drawn {
        let streams = &Streams::new(seed);
        let Lineup { turns, members, families, overlapping } = Lineup::of(seed, self.scale);
        let mut given = ProfileLines { members: names(1..=members), ..ProfileLines::default() };
        let mut profiles = Vec::new();
        for turn in turns {
            if let Ok(lines) =
                self.fit_profile(ProfileLines { members: given.members.clone(), ..turn.expand() })
            {
                given.combine(lines);
                profiles.push(turn.profile);
            }
        }
        let possible =
            families.into_iter().filter_map(|it| Some((it, self.faults_of(it, seed, &given)?)));
        for (family, lines) in Vec::from_iter(possible.take(overlapping)) {
            given.combine(lines);
            profiles.push(family);
        }
        self.complete(seed, streams, &profiles, given)
    }

    /// Chooses nemeses of a family that the world supports and the other parts allow. Returns
    /// `None` if none of the first `FAMILY_ATTEMPTS` variants qualifies.
    fn faults_of(
        &self,
        family: &SwarmProfile,
        seed: u64,
        given: &ProfileLines,
    ) -> Option<ProfileLines> {
        let stage = Stage { members: given.members.len(), flags: &given.flags, phase: self.faults };
        let is_possible = |nemesis: &Named| {
            !given.without.contains(&&*nemesis.kind)
                && self.fit_stage(nemesis.clone(), &stage).is_some()
        };
        let attempts = (0..FAMILY_ATTEMPTS).filter(|_| given.has_fault_phase());
        let mut choices = attempts.map(|nth| Turn::alone(family, seed.wrapping_add(nth)).expand());
        self.fit_profile(choices.find(|lines| lines.nemeses.iter().all(is_possible))?).ok()
    }

    /// Generates a scenario around this profile. If the world cannot run the profile, its lines are
    /// kept, so that the run is skipped with a reason and does not pass without them.
    pub fn draw_around(&self, profile: &SwarmProfile, seed: u64) -> Drawn {
        let streams = &Streams::new(seed);
        let mut given = Turn::alone(profile, seed).expand();
        let fitted = self.fit_profile(given.clone()).ok();
        let fitted =
            fitted.filter(|it| profile.part.is_some() || it.nemeses.len() == given.nemeses.len());
        if given.flags.iter().any(|flag| (self.takes)(flag) && !self.has_flag(flag)) {
            given.needs.push(Capability::VirtualTime);
        }
        given.options.extend(given.needs.iter().map(|need| Statement::Needs(vec![*need])));
        self.complete(seed, streams, &[profile], fitted.unwrap_or(given))
    }

    /// The options for real servers.
    fn server_options(&self, streams: &Streams, given: &ProfileLines) -> Vec<Statement> {
        let has_servers = self.capabilities.has(Capability::RealProcesses);
        let drawn = limits::draw(streams, &self.limits).filter(|_| !given.keeps_limits);
        let own = given.settings().filter_map(|it| match it {
            (name, Value::Text(list)) if name == "go-variables" => Some(list),
            _ => None,
        });
        let limits = limits::joined(own.chain(&drawn));
        let all = [
            ("translate-flags", has_servers.then_some(Value::Switch)),
            ("go-variables", limits.map(Value::Text)),
            ("accept", self.accept.clone().map(Value::Text)),
            ("reproduce", self.reproduce.clone().map(Value::Text)),
        ];
        all.into_iter().filter_map(|(name, value)| Some(option(name, value?))).collect()
    }

    /// Makes the random choices that the profiles leave open, and assembles the scenario.
    fn complete(
        &self,
        seed: u64,
        streams: &Streams,
        profiles: &[&SwarmProfile],
        mut given: ProfileLines,
    ) -> Drawn {
        let timing = Timing::draw(streams, self.scale, &given.flags);
        let size = given.members.len();
        let has_parts = profiles.iter().any(|it| it.part.is_some());
        let (faults, phases) = match given.faults {
            _ if has_parts => (self.faults.max(given.faults.unwrap_or_default()), 1),
            Some(faults) => (faults, 1),
            None => (self.faults, *streams.stream("swarm/spells").weigh(&[(3, 1), (1, 2)])),
        };
        let mut flags = self.flags(streams, &timing, &given);
        let stage = Stage { members: size, flags: &flags, phase: faults / phases };
        if has_parts {
            self.adapt(&mut given, &stage, timing.election_ms);
        }
        let (mut workloads, nemeses) = self.workloads_and_nemeses(streams, &given, &stage);
        let phases = if given.has_fault_phase() { phases } else { 0 };
        flags.extend(self.verification(&flags, &nemeses, &given, streams));
        // With its default, Go collects etcd's small heap so often that a seed costs 5 % more.
        flags.extend(self.has_sandboxed_etcd().then(|| Flag::new("GOGC", "400")));
        let build = self.build(streams, &given);
        let has_bytes = self.has_bytes(streams, &build, &given);
        let (habits, monitor) = if has_bytes { self.over_bytes(streams) } else { (None, None) };
        workloads.extend(monitor.filter(|_| phases > 0));

        let mut statements = vec![Statement::Seed(seed)];
        statements.extend(self.fit(Statement::Option(options(streams, &timing, self.scale))));
        statements.extend(self.fit(Statement::Option(build)));
        statements.extend(self.small_tcp_window(streams, has_bytes));
        let servers = self.server_options(streams, &given);
        statements.extend(given.options.into_iter().chain(habits).chain(servers));
        let flag_features: Vec<String> = flags.iter().map(|flag| format!("flag{flag}")).collect();
        let spares = if nemeses.iter().any(|it| it.kind == "membership") { SPARE } else { 0 };
        if flags.iter().any(enables_initial_check) {
            // etcd does not answer its peers during its own check. If all members start at once,
            // each waits for all the others, so recovery needs more time.
            let is_detcd = self.capabilities.has(Capability::Detcd);
            let silent = if is_detcd { size / 2 } else { size + spares - 1 };
            let recovery = timing.recovery() + timing.corruption_check_delay(silent);
            statements.push(option("recovery", Value::Duration(recovery)));
        }
        // Spares get the same flags, because the minimum lease TTL depends on the election timeout.
        let spare = |name| Statement::Member { name, flags: flags.clone() };
        let hosts: Vec<Statement> =
            names(size + 1..=size + spares).into_iter().map(spare).collect();
        statements.push(Statement::Cluster { members: given.members, sizes: Vec::new(), flags });
        statements.extend(hosts.into_iter().chain(given.preload));
        statements.push(Statement::Do(Action::Start(StartAction::plain(vec![Target::All]))));
        let within = Some(Duration::from_secs(60));
        let anchor = self.anchor(compares_hashes(&flag_features, &nemeses));
        let is_prepared = anchor.is_some() || given.requests.len() + given.procedure.len() > 0;
        // Half of the seeds with nothing to prepare skip this wait, so that faults also hit a
        // cluster that is still forming.
        if self.scale.saves_requests
            || is_prepared
            || faults < *BUSY.start()
            || streams.stream("swarm/early").one_in(2)
        {
            statements
                .push(Statement::Expect(Expect::Ready { targets: vec![Target::All], within }));
        }
        statements.extend(anchor);
        statements.extend(given.procedure.into_iter().chain(given.requests));
        statements.extend(workloads.iter().cloned().map(Statement::Workload));
        statements.extend(fault_phases(&nemeses, faults, phases, self.scale.between));
        statements.extend(given.acts);
        statements.extend(self.ending(streams, &given.without));

        let script = script(story(seed, size, profiles, &workloads, &nemeses, faults), statements);
        let mut features = features(size, &workloads, &nemeses, &timing, phases);
        features.extend(flag_features);
        features.extend(profiles.iter().map(|profile| format!("about {}", profile.name)));
        features.extend(self.features_of(&Options::of(&script, seed).settings));
        let profiles = profiles.iter().map(|it| (it.name.clone(), it.subject.clone())).collect();
        Drawn { script, features, profiles }
    }

    /// The features among a run's options.
    fn features_of(&self, options: &Settings) -> Vec<String> {
        let valued =
            ["wire", "client-window", "tcp-window", "follower-reads", "read-rounds"].into_iter();
        let valued = valued.filter(|option| self.has_option(option));
        let valued = valued.filter_map(|it| Some(format!("{it} {}", options.get(it)?)));
        let switches = [
            ("production", "production configuration"),
            ("gateway", "JSON gateway"),
            ("dialects", "dialects"),
            ("go-variables", "lowered limits"),
        ];
        let switches = switches.into_iter().filter(|it| options.has(it.0));
        valued.chain(switches.map(|it| it.1.to_owned())).collect()
    }

    /// Heals all faults, and requires the cluster to recover, before and after a restart.
    fn ending(&self, streams: &Streams, without: &[&str]) -> Vec<Statement> {
        let mut statements = vec![Statement::Do(Action::Heal(None))];
        if self.scale.saves_requests {
            statements.extend([Statement::Wait(Duration::from_millis(500)), Statement::Settle]);
            if streams.stream("swarm/quiet-clients").one_in(QUIET_CLIENTS_ONE_IN) {
                let settings = Settings(vec![("rate".to_owned(), Value::Rate(4))]);
                statements.push(Statement::Workload(Named { kind: "wr".to_owned(), settings }));
            }
        }
        statements.push(Statement::Converge { within: None });
        let restart = final_restart(streams, self.scale, without);
        statements.extend(restart.into_iter().filter_map(|it| self.fit(it)));
        statements.push(Statement::Converge { within: None });
        statements.extend(read_all());
        statements.push(Statement::Check { checkers: Vec::new() });
        statements
    }

    /// The profile's workloads and nemeses, together with some that are chosen at random.
    fn workloads_and_nemeses(
        &self,
        streams: &Streams,
        given: &ProfileLines,
        stage: &Stage,
    ) -> (Vec<Named>, Vec<Named>) {
        let without = &given.without;
        let is_quiet =
            !given.has_fault_phase() || given.faults.is_some_and(|faults| !BUSY.contains(&faults));
        let beside = |named: &[Named], alone: &[(u64, usize)], of: &str| {
            let weights: &[(u64, usize)] = match (is_quiet, named.is_empty()) {
                (true, _) => &[(1, 0)],
                (false, true) => alone,
                (false, false) => &ADDITIONS,
            };
            *streams.stream(&format!("swarm/{of}")).weigh(weights)
        };
        let join = |mut drawn: Vec<Named>, named: &[Named]| {
            drawn.retain(|drawn| named.iter().all(|it| it.kind != drawn.kind));
            drawn.extend(named.iter().cloned());
            drawn
        };
        let count = beside(&given.workloads, self.scale.workloads, "workloads");
        let workloads = VOCABULARY.workloads.iter().filter(|it| !SET_APART.contains(&it.name));
        let workloads =
            self.named(workloads, streams, "swarm/workload").map(|it| self.fit_workload(it));
        let workloads = first(workloads, count);
        let share = |entry: &Entry| self.scale.background.iter().find(|it| it.0 == entry.name);
        let is_on = |entry: &&Entry| {
            let mut stream = streams.stream(&format!("swarm/background/{}", entry.name));
            !is_quiet && share(entry).is_some_and(|(_, per_10k)| stream.chance_per_10k(*per_10k))
        };
        let is_left_out = |entry: &&Entry| {
            without.contains(&entry.name)
                || entry.name == "reconfigure" && has_old_flags(&given.flags)
        };
        let all = VOCABULARY
            .nemeses
            .iter()
            .filter(|it| !is_left_out(it) && !it.needs.contains(&Capability::Apps));
        let path = "swarm/nemesis";
        let count = beside(&given.nemeses, &NEMESES, "nemeses");
        let fit = |nemesis| self.fit_stage(nemesis, stage);
        let drawn = self.named(all.clone().filter(|it| share(it).is_none()), streams, path);
        let mut nemeses = first(drawn.filter_map(fit), count);
        nemeses.extend(self.named(all.filter(is_on), streams, path).filter_map(fit));
        let mut nemeses = join(nemeses, &given.nemeses);
        if without.contains(&"power-loss") {
            nemeses.iter_mut().for_each(without_power_loss);
        }
        (join(workloads, &given.workloads), nemeses)
    }

    /// The options that say how simulated members are built. Either they are built as in
    /// production, or sizes are scaled down so that small workloads reach the code for large ones.
    fn build(&self, streams: &Streams, given: &ProfileLines) -> Settings {
        let stream = |name: &str| streams.stream(&format!("swarm/{name}"));
        let production = Options::production();
        let allows_production = given
            .settings()
            .all(|it| !OF_MEMBERS.contains(&it.0.as_str()) || production.0.contains(it));
        let is_drawn = allows_production && stream("production").chance_per_10k(PRODUCTION_PER_10K);
        if is_drawn || given.settings().any(|it| it.0 == "production") {
            return Settings(vec![("production".to_owned(), Value::Switch)]);
        }
        let word = |word: &str| Value::Words(vec![word.to_owned()]);
        let switch = |name, one_in| (name, (stream(name).one_in(one_in)).then_some(Value::Switch));
        let one_of = |name, words: &[Option<&str>]| (name, stream(name).pick(words).map(word));
        let drawn = [
            ("wire", Some(word(Options::draw_wire(streams)))),
            switch("mmap", 2),
            one_of("stored-values", &[None, Some("cached"), Some("mixed"), Some("uncached")]),
            switch("small-steps", 3),
            one_of("follower-reads", &[Some("heartbeat"), Some("direct")]),
            one_of("read-rounds", &[Some("eager"), Some("thrifty")]),
            one_of("renewals", &[Some("waiting"), Some("prompt")]),
        ];
        Settings(drawn.into_iter().filter_map(|(name, it)| Some((name.to_owned(), it?))).collect())
    }

    /// Whether the run uses HTTP features. In the loop world, these need `option wire=bytes`,
    /// because links otherwise pass messages without encoding them. With real servers, the seed
    /// decides.
    fn has_bytes(&self, streams: &Streams, build: &Settings, given: &ProfileLines) -> bool {
        let all = Settings(given.settings().chain(&build.0).cloned().collect());
        if !self.has_option("wire") {
            let has_http = self.capabilities.has(Capability::Http) && !all.has("tls");
            return has_http
                && streams.stream("swarm/http").chance_per_10k(self.scale.http_per_10k);
        }
        // Only `production` leaves `wire` unset.
        all.words("wire").first().is_none_or(|word| word == "bytes")
    }

    /// The client options and the `monitor` workload for a seed whose links carry bytes. Such seeds
    /// are expensive, so they should test all that needs bytes.
    fn over_bytes(&self, streams: &Streams) -> (Option<Statement>, Option<Named>) {
        let is_on = |(name, per_10k): &(&str, u32)| {
            streams.stream(&format!("swarm/{name}")).chance_per_10k(*per_10k)
        };
        let switches = CLIENT_OPTIONS.into_iter().filter(is_on);
        let switches: Vec<_> = switches.map(|(name, _)| (name.to_owned(), Value::Switch)).collect();
        let monitor = VOCABULARY.workloads.iter().filter(|it| it.name == "monitor");
        (
            (!switches.is_empty()).then_some(Statement::Option(Settings(switches))),
            self.named(monitor, streams, "swarm/workload").next(),
        )
    }

    /// The entries that the world supports, in a random order and with random parameters. Each
    /// entry's rank comes from its own random stream, so adding an entry changes only the seeds
    /// that pick it.
    fn named<'a>(
        &self,
        entries: impl Iterator<Item = &'a Entry>,
        streams: &Streams,
        path: &str,
    ) -> impl Iterator<Item = Named> {
        let own = move |entry: &Entry| format!("{path}/{}", entry.name);
        let lots = entries.filter(|it| self.can(it));
        let mut lots: Vec<(u64, &Entry)> =
            lots.map(|entry| (streams.stream(&own(entry)).below(u64::MAX), entry)).collect();
        lots.sort_by_key(|(lot, entry)| (*lot, entry.name));
        lots.into_iter().map(move |(_, entry)| Named {
            kind: entry.name.to_owned(),
            settings: ranges::settings(entry, self.scale, streams, &own(entry)),
        })
    }

    /// The profile's flags, together with random flags that the servers accept. The profile's take
    /// precedence.
    fn flags(&self, streams: &Streams, timing: &Timing, given: &ProfileLines) -> Vec<Flag> {
        let needs_newest = given.workloads.iter().any(|it| it.settings.has("streams"));
        let all = FLAGS.iter().chain(self.scale.more_flags);
        let given = &given.flags;
        let all = all.filter(|it| !needs_newest || it.0 != "compat-version");
        let drawn = all.filter(|_| !has_old_flags(given)).filter_map(|(name, values)| {
            let mut stream = streams.stream(&format!("swarm/flag/{name}"));
            let fixed = self.scale.flags.iter().find(|(fixed, _)| fixed == name);
            let values = fixed.map(|it| it.1).or_else(|| (stream.one_in(2)).then_some(values))?;
            Some(Flag::new(name, stream.pick::<&str>(values)))
        });
        let is_on = |gate: &&str| {
            self.has_sandboxed_etcd() && streams.stream(&format!("swarm/gate/{gate}")).one_in(4)
        };
        let gates = GATES.into_iter().filter(is_on).map(|gate| Flag::new("feature-gates", gate));
        let mut flags = given.clone();
        for flag in
            timing.flags().into_iter().chain(drawn).chain(gates).filter(|it| self.has_flag(it))
        {
            add_flag(&mut flags, flag);
        }
        flags
    }
}

fn enables_initial_check(flag: &Flag) -> bool {
    flag.choices.iter().any(|gates| gates.contains("InitialCorruptCheck=true"))
}

/// Whether members act as etcd 3.5, which has other names for most of the flags in `FLAGS`.
fn has_old_flags(flags: &[Flag]) -> bool {
    flags.contains(&Flag::new("compat-version", "3.5"))
}

/// The first `count` workloads or nemeses, sorted by name.
fn first(all: impl Iterator<Item = Named>, count: usize) -> Vec<Named> {
    let mut first: Vec<Named> = all.take(count).collect();
    first.sort_by(|one, other| one.kind.cmp(&other.kind));
    first
}

fn names(numbers: RangeInclusive<usize>) -> Vec<String> {
    numbers.map(|number| format!("n{number}")).collect()
}

fn option(name: &str, value: Value) -> Statement {
    Statement::Option(Settings(vec![(name.to_owned(), value)]))
}

fn options(streams: &Streams, timing: &Timing, scale: &Scale) -> Settings {
    let mut options = timing.options();
    let timeout = deadlines::patient_timeout(Duration::from_millis(timing.election_ms));
    options.0.push(("patient-timeout".to_owned(), Value::Duration(timeout.min(scale.patience))));
    if let Some(ms) = *streams.stream("swarm/bursts").pick(scale.bursts_ms) {
        options.0.push(("bursts".to_owned(), Value::Duration(Duration::from_millis(ms))));
    }
    if let Some(linger) = *streams.stream("swarm/linger").weigh(scale.lingers) {
        options.0.push(("linger".to_owned(), Value::Duration(linger)));
    }
    let window = *streams.stream("swarm/client-window").weigh(&WINDOWS);
    options.0.push(("client-window".to_owned(), Value::Size(window)));
    options.0.push(("audit".to_owned(), Value::Switch));
    options
}

/// Splits the fault time into `phases` phases, with a heal and a pause between them.
fn fault_phases(
    nemeses: &[Named],
    faults: Duration,
    phases: u32,
    between: Duration,
) -> Vec<Statement> {
    let mut statements = Vec::new();
    for phase in 0..phases {
        if phase > 0 {
            statements.extend([Statement::Do(Action::Heal(None)), Statement::Wait(between)]);
        }
        statements.extend(nemeses.iter().cloned().map(Statement::Nemesis));
        statements.push(Statement::Run(faults / phases));
    }
    statements
}

/// The statements that crash and restart all members after recovery. Bad state on disk shows only
/// at startup.
fn final_restart(streams: &Streams, scale: &Scale, without: &[&str]) -> Vec<Statement> {
    let possible: Vec<_> =
        scale.last_stops.iter().copied().filter(|it| !without.contains(&it.1)).collect();
    if possible.is_empty() {
        return Vec::new();
    }
    let kind = (*streams.stream("swarm/start-again").weigh(&possible)).to_owned();
    let millis = Duration::from_millis;
    let mut settings = Settings(vec![
        ("targets".to_owned(), Value::Words(vec!["all".to_owned()])),
        ("every".to_owned(), Value::Span(millis(50), millis(200))),
        ("for".to_owned(), Value::Span(millis(10), millis(1_000))),
    ]);
    settings.0.retain(|(name, _)| kind != "restart" || name != "for");
    let crashes = Statement::Nemesis(Named { kind, settings });
    vec![crashes, Statement::Run(millis(300)), Statement::Do(Action::Heal(None))]
}

/// Reads all keys at the end, to expose lost writes that no client read back.
fn read_all() -> [Statement; 2] {
    let local = vec![("serializable".to_owned(), Value::Switch)];
    [(Vec::new(), None), (local, Some(Target::Any))].map(|(how, via)| {
        let request = Request::Get {
            key: "\0".to_owned(),
            extent: Extent::To("\0".to_owned()),
            revision: 0.into(),
            how: Settings(how),
        };
        Statement::Operation(Operation {
            via,
            expect: vec![Answer::Any],
            ..Operation::new(request)
        })
    })
}

fn script(story: String, statements: Vec<Statement>) -> Script {
    let comment = Line { comment: Some(format!(" {story}")), ..Line::default() };
    let given = statements.into_iter().map(|it| Line { statement: Some(it), ..Line::default() });
    Script { lines: std::iter::once(comment).chain(given).collect() }
}
