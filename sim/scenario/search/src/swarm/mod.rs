//! Swarm testing: each seed gets its own random scenario, with cluster size, flags, links,
//! workloads, faults and their rates. Each feature is enabled in only some seeds, so that none
//! masks another.
//!
//! The scenario is a function of the seed and the [`Swarm`], and each feature has its own random
//! stream. A correct cluster always survives the scenario: timeouts fit the link latency, and
//! recovery deadlines fit the timeouts. This module runs nothing.

pub mod apps;
mod built_in;
mod cluster;
mod compose;
mod describe;
mod ending;
mod fit;
mod flags;
pub mod goals;
mod limits;
mod lineup;
mod operator;
mod options;
pub mod profiles;
mod ranges;
mod scale;
mod shares;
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
use detsim_language::ast::{Action, Expect, Flag, Line, Named, Statement, Target};
use detsim_language::capability::{Capabilities, Capability};
use detsim_language::value::{Entry, Value, value_for};
use detsim_spec::defects::Defect;

pub use self::cluster::Cluster;
use self::describe::{features, story};
use self::fit::{Stage, may_compare_hashes, without_power_loss};
use self::flags::{enables_initial_check, has_old_flags};
pub use self::limits::LIMITS;
use self::lineup::{Lineup, Turn};
use self::options::{client_options, options};
use self::profiles::{Part, ProfileLines, Subject, SwarmProfile};
pub use self::scale::{LONG, SHORT, Scale};
use self::shares::Share;
use self::timing::Timing;

/// The files below `scenarios`: each one's path without the extension, and its text.
pub const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scenarios.rs"));

/// The possible numbers of nemeses, each with its weight.
const NEMESES: [(u64, usize); 4] = [(3, 1), (3, 2), (2, 3), (2, 4)];
/// The possible numbers of workloads or nemeses that are added to a profile's own, each with its
/// weight.
const ADDITIONS: [(u64, usize); 2] = [(2, 0), (1, 1)];
/// Profiles with a shorter or a longer fault phase get no extra workloads or nemeses.
const BUSY: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(60);
/// Workloads that are not chosen at random like the others. `auth` needs the setup of a profile,
/// `monitor` needs links that carry bytes, and the rest are only for measurements.
const SET_APART: [&str; 5] = ["auth", "monitor", "kv", "control-plane", "caches"];
/// How many choices of a family of faults are tried before a seed takes the next family.
const FAMILY_ATTEMPTS: u64 = 8;
/// How long a new cluster may take to serve. This is far longer than any election should take.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// Spare hosts for the membership nemesis.
const SPARE: usize = 2;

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

    /// Generates the scenario of a seed. Profiles stand in for a share that the world cannot run.
    pub fn draw(&self, seed: u64) -> Drawn {
        match Share::of(seed) {
            (Share::Profiles, nth) => Some(self.combine(seed, nth)),
            (Share::Operator, _) => self.operate(seed),
            (Share::Procedure, nth) => self.only_procedure(seed, nth),
            (Share::BuiltIn, nth) => self.built_in(seed, nth),
        }
        .unwrap_or_else(|| self.combine(seed, seed))
    }

    /// Generates a scenario from the `nth` combination of built-in profiles. Profiles that the world
    /// cannot run are left out.
    pub fn combine(&self, seed: u64, nth: u64) -> Drawn {
        let Lineup { turns, members, families, overlapping } = Lineup::of(nth, self.scale);
        let (mut profiles, mut given) = self.gather(turns, members);
        let possible = families
            .into_iter()
            .filter_map(|family| Some((family, self.faults_of(family, seed, &given)?)));
        // All families are fitted to the parts above, before any of them changes `given`.
        for (family, lines) in Vec::from_iter(possible.take(overlapping)) {
            given.combine(lines);
            profiles.push(family);
        }
        self.complete(seed, &profiles, given)
    }

    /// Generates a scenario of the `nth` procedure without a fault phase, which costs far less.
    /// `None` if the world cannot run that procedure.
    fn only_procedure(&self, seed: u64, nth: u64) -> Option<Drawn> {
        let Lineup { turns, members, .. } = Lineup::only_procedure(nth, self.scale);
        let (profiles, mut given) = self.gather(turns, members);
        given.without.push("faults");
        let has_procedure = profiles.iter().any(|it| it.part == Some(Part::Procedure));
        has_procedure.then(|| self.complete(seed, &profiles, given))
    }

    /// The profiles of these turns that the world can run, and their lines.
    fn gather<'a>(
        &self,
        turns: Vec<Turn<'a>>,
        members: usize,
    ) -> (Vec<&'a SwarmProfile>, ProfileLines) {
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
        (profiles, given)
    }

    /// The first lines of a scenario that has no profile: its story, its seed and the servers' options.
    fn head(&self, seed: u64, story: &str) -> Script {
        let given = ProfileLines { keeps_limits: true, ..ProfileLines::default() };
        let options = self.server_options(&Streams::new(seed), &given);
        let story = format!("Generated from seed {seed}: {story}.");
        script(story, [vec![Statement::Seed(seed)], options].concat())
    }

    /// Chooses nemeses of a family that the world supports and the other parts allow. Returns
    /// `None` if none of the first `FAMILY_ATTEMPTS` variants qualifies.
    fn faults_of(
        &self,
        family: &SwarmProfile,
        seed: u64,
        given: &ProfileLines,
    ) -> Option<ProfileLines> {
        if !given.has_fault_phase() {
            return None;
        }
        let stage = Stage { members: given.members.len(), flags: &given.flags, phase: self.faults };
        let is_possible = |nemesis: &Named| {
            !given.without.contains(&&*nemesis.kind)
                && self.fit_stage(nemesis.clone(), &stage).is_some()
        };
        let mut choices = (0..FAMILY_ATTEMPTS).map(|nth| family.lines(seed.wrapping_add(nth)));
        self.fit_profile(choices.find(|lines| lines.nemeses.iter().all(is_possible))?).ok()
    }

    /// Generates a scenario around this profile. If the world cannot run the profile, its lines are
    /// kept, so that the run is skipped with a reason and does not pass without them.
    pub fn draw_around(&self, profile: &SwarmProfile, seed: u64) -> Drawn {
        let mut given = profile.lines(seed);
        let fitted = self.fit_profile(given.clone()).ok();
        // A whole profile is about its nemeses, so it must not run without one of them.
        let fitted = fitted
            .filter(|lines| profile.part.is_some() || lines.nemeses.len() == given.nemeses.len());
        // If the servers take a flag that `has_flag` rejects, the world lacks the Raft log.
        if given.flags.iter().any(|flag| (self.takes)(flag) && !self.has_flag(flag)) {
            given.needs.push(Capability::VirtualTime);
        }
        given.options.extend(given.needs.iter().map(|need| Statement::Needs(vec![*need])));
        self.complete(seed, &[profile], fitted.unwrap_or(given))
    }

    /// Makes the random choices that the profiles leave open, and assembles the scenario. Its
    /// statements are, in order: the options, the hosts, the start, the profiles' setup, the
    /// workloads, the fault phases, the profiles' later statements, and the ending.
    fn complete(&self, seed: u64, profiles: &[&SwarmProfile], mut given: ProfileLines) -> Drawn {
        let streams = &Streams::new(seed);
        let timing = Timing::draw(streams, self.scale, &given.flags);
        let size = given.members.len();
        let has_parts = profiles.iter().any(|profile| profile.part.is_some());
        // A part can only lengthen the fault phase, whereas a whole profile fixes its duration.
        let (faults, phases) = match given.faults {
            _ if has_parts => (self.faults.max(given.faults.unwrap_or_default()), 1),
            Some(faults) => (faults, 1),
            // A quarter of these seeds split the time into two phases.
            None => (self.faults, *streams.stream("swarm/spells").weigh(&[(3, 1), (1, 2)])),
        };
        let mut flags = self.flags(streams, &timing, &given);
        let stage = Stage { members: size, flags: &flags, phase: faults / phases };
        if has_parts {
            self.adapt(&mut given, &stage, timing.election_ms);
        }
        let mut workloads = self.draw_workloads(streams, &given);
        let nemeses = self.draw_nemeses(streams, &given, &stage);
        let phases = if given.has_fault_phase() { phases } else { 0 };
        flags.extend(self.verification(&flags, &nemeses, &given, streams));
        flags.extend(self.garbage_collection());
        let build = self.build_options(streams, &given);
        let has_bytes = self.has_bytes(streams, &build, &given);
        if has_bytes && phases > 0 {
            workloads.extend(self.monitor(streams));
        }
        let anchor = self.anchor().filter(|_| may_compare_hashes(&flags, &nemeses));

        let mut statements = vec![Statement::Seed(seed)];
        statements.extend(self.fit(Statement::Option(options(streams, &timing, self.scale))));
        statements.extend(self.fit(Statement::Option(build)));
        statements.extend(self.small_tcp_window(streams, has_bytes));
        let servers = self.server_options(streams, &given);
        let clients = if has_bytes { client_options(streams) } else { None };
        statements.extend(given.options.into_iter().chain(clients).chain(servers));
        let flag_features: Vec<String> = flags.iter().map(|flag| format!("flag{flag}")).collect();
        statements.extend(self.host_statements(given.members, flags, &nemeses, &timing));
        statements.extend(given.preload);
        statements.push(Statement::start_all());
        let has_setup = anchor.is_some() || given.requests.len() + given.procedure.len() > 0;
        let needs_ready = self.scale.saves_requests || has_setup || faults < *BUSY.start();
        // Half of the seeds that can skip the wait do, so that faults also hit a forming cluster.
        if needs_ready || streams.stream("swarm/early").one_in(2) {
            let ready = Expect::Ready { targets: vec![Target::All], within: Some(READY_WITHIN) };
            statements.push(Statement::Expect(ready));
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
        let profiles = profiles.iter().map(|used| (used.name.clone(), used.subject.clone()));
        Drawn { script, features, profiles: profiles.collect() }
    }

    /// With its default, Go collects etcd's small heap so often that a seed costs 5 % more.
    fn garbage_collection(&self) -> Option<Flag> {
        self.has_sandboxed_etcd().then(|| Flag::new("GOGC", "400"))
    }

    /// Declares the members and the spare hosts, after the recovery deadline that they need.
    fn host_statements(
        &self,
        members: Vec<String>,
        flags: Vec<Flag>,
        nemeses: &[Named],
        timing: &Timing,
    ) -> Vec<Statement> {
        let mut statements = Vec::new();
        let size = members.len();
        let spares =
            if nemeses.iter().any(|nemesis| nemesis.kind == "membership") { SPARE } else { 0 };
        if flags.iter().any(enables_initial_check) {
            // etcd does not answer its peers during its own check. If all members start at once,
            // each waits for all the others, so recovery needs more time.
            // detcd refuses such calls at once, so only a minority of silent peers is allowed for.
            let is_detcd = self.has(Capability::Detcd);
            let silent = if is_detcd { size / 2 } else { size + spares - 1 };
            let recovery = timing.recovery() + timing.corruption_check_delay(silent);
            statements.push(Statement::option("recovery", Value::Duration(recovery)));
        }
        statements.push(Statement::Cluster { members, sizes: Vec::new(), flags: flags.clone() });
        // Spares get the same flags, because the minimum lease TTL depends on the election timeout.
        for name in names(size + 1..=size + spares) {
            statements.push(Statement::Member { name, flags: flags.clone() });
        }
        statements
    }

    /// The profiles' workloads, together with some that are chosen at random.
    fn draw_workloads(&self, streams: &Streams, given: &ProfileLines) -> Vec<Named> {
        if is_quiet(given) {
            return given.workloads.clone();
        }
        let counts = if given.workloads.is_empty() { self.scale.workloads } else { &ADDITIONS };
        let count = *streams.stream("swarm/workloads").weigh(counts);
        let all = VOCABULARY.workloads.iter().filter(|entry| !SET_APART.contains(&entry.name));
        let drawn =
            self.draw_entries(all, streams, "swarm/workload").map(|load| self.fit_workload(load));
        overridden(first_sorted(drawn, count), &given.workloads)
    }

    /// The profiles' nemeses, together with some that are chosen at random.
    fn draw_nemeses(&self, streams: &Streams, given: &ProfileLines, stage: &Stage) -> Vec<Named> {
        let added =
            if is_quiet(given) { Vec::new() } else { self.added_nemeses(streams, given, stage) };
        let mut nemeses = overridden(added, &given.nemeses);
        if given.without.contains(&"power-loss") {
            nemeses.iter_mut().for_each(without_power_loss);
        }
        nemeses
    }

    /// Chooses a few of the nemeses that the profiles allow, and then those of the scale's
    /// `background`, each of which has its own chance.
    fn added_nemeses(&self, streams: &Streams, given: &ProfileLines, stage: &Stage) -> Vec<Named> {
        let mut ordinary = Vec::new();
        let mut background = Vec::new();
        for entry in VOCABULARY.nemeses {
            let is_left_out = given.without.contains(&entry.name)
                || (entry.name == "reconfigure" && has_old_flags(&given.flags))
                || entry.needs.contains(&Capability::Apps);
            if is_left_out {
                continue;
            }
            match value_for(self.scale.background, entry.name) {
                None => ordinary.push(entry),
                Some(per_10k) => {
                    let mut stream = streams.stream(&format!("swarm/background/{}", entry.name));
                    if stream.chance_per_10k(per_10k) {
                        background.push(entry);
                    }
                }
            }
        }
        let fitted = |entries: Vec<&'static Entry>| {
            let all = self.draw_entries(entries.into_iter(), streams, "swarm/nemesis");
            all.filter_map(|nemesis| self.fit_stage(nemesis, stage))
        };
        let counts: &[_] = if given.nemeses.is_empty() { &NEMESES } else { &ADDITIONS };
        let count = *streams.stream("swarm/nemeses").weigh(counts);
        let mut nemeses = first_sorted(fitted(ordinary), count);
        nemeses.extend(fitted(background));
        nemeses
    }

    /// The entries that the world supports, in a random order and with random parameters. Each
    /// entry's rank comes from its own random stream, so adding an entry changes only the seeds
    /// that pick it.
    fn draw_entries<'a>(
        &self,
        entries: impl Iterator<Item = &'a Entry>,
        streams: &Streams,
        path: &str,
    ) -> impl Iterator<Item = Named> {
        let path_of = move |entry: &Entry| format!("{path}/{}", entry.name);
        let lots = entries.filter(|entry| self.can(entry));
        let mut lots: Vec<(u64, &Entry)> =
            lots.map(|entry| (streams.stream(&path_of(entry)).below(u64::MAX), entry)).collect();
        lots.sort_by_key(|(lot, entry)| (*lot, entry.name));
        lots.into_iter().map(move |(_, entry)| Named {
            kind: entry.name.to_owned(),
            settings: ranges::settings(entry, self.scale, streams, &path_of(entry)),
        })
    }
}

/// Whether the profiles leave no room for workloads and nemeses other than their own.
fn is_quiet(given: &ProfileLines) -> bool {
    !given.has_fault_phase() || given.faults.is_some_and(|faults| !BUSY.contains(&faults))
}

/// Appends the profiles' `own` workloads or nemeses, which replace `drawn` ones of the same kind.
fn overridden(mut drawn: Vec<Named>, own: &[Named]) -> Vec<Named> {
    drawn.retain(|drawn| own.iter().all(|own| own.kind != drawn.kind));
    drawn.extend_from_slice(own);
    drawn
}

/// The first `count` workloads or nemeses, sorted by name.
fn first_sorted(all: impl Iterator<Item = Named>, count: usize) -> Vec<Named> {
    let mut first: Vec<Named> = all.take(count).collect();
    first.sort_by(|one, other| one.kind.cmp(&other.kind));
    first
}

/// The names of members, such as `n1`.
fn names(numbers: RangeInclusive<usize>) -> Vec<String> {
    numbers.map(|number| format!("n{number}")).collect()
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

/// A script of these statements, with `story` as its header comment.
fn script(story: String, statements: Vec<Statement>) -> Script {
    let comment = Line { comment: Some(format!(" {story}")), ..Line::default() };
    let given = statements.into_iter().map(Line::from);
    Script { lines: std::iter::once(comment).chain(given).collect() }.lenient()
}
