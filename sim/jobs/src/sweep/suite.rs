//! Selects a sweep's or nightly run's scenarios (generated, the user's, or both) and their worlds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use crate::engine::case::{baseline, draw_with};
use crate::engine::library::{Form, cluster};
use crate::engine::paths::tidy_path;
use crate::engine::workers::lock;
use crate::engine::{About, Case, Choice, Context, Generation, Loaded, Usage};
use detsim::swarm::apps::Controller;
use detsim::swarm::{Drawn, Swarm};
use detsim_outcomes::nights::Warning;
use detsim_outcomes::policy::UserPolicy;
use detsim_record::{Policy, Verdict};

use super::code::Meter;
use super::{NAME, Options};
use crate::engine::base::Base;

/// A scenario that was skipped with this many seeds, and ran with none, gets no more seeds. A skip
/// takes almost no time, so logging skips for hours would fill the disk.
const SKIPS_MAX: u32 = 1_000;

/// The scenarios and their world.
pub struct Suite {
    /// Whether each seed generates a scenario.
    pub generates: bool,
    /// The scenarios that the user has named, sorted by name.
    pub scenarios: Vec<Loaded>,
    /// The worlds of the scenarios.
    pub choice: Choice,
    /// The generator of scenarios for the default world.
    pub swarm: Swarm,
    /// What the user demands of the runs.
    pub policy: UserPolicy,
    /// A warning for each deployment file that is in a named directory, but is not tested.
    pub ignored: Vec<Warning>,
    /// The line coverage of the server, if that is measured.
    pub(super) meter: Option<Meter>,
    /// The server without its patch, if that is given.
    pub(crate) base: Option<Base>,
    /// The generator for each named profile, in that profile's world.
    swarms: BTreeMap<String, Swarm>,
    /// What has become of each scenario's runs so far.
    skips: Mutex<BTreeMap<String, Skips>>,
}

/// Whether a scenario is worth more seeds.
enum Skips {
    /// All of its runs were skipped, and this is their number.
    All(u32),
    /// At least one run was not skipped.
    NotAll,
}

impl Suite {
    /// Loads what the options name.
    ///
    /// # Errors
    ///
    /// If a scenario cannot be read, or the options do not fit the world.
    pub fn new(context: &Context, options: &Options) -> Result<Suite, Usage> {
        let named: Vec<String> =
            options.scenarios.iter().filter(|name| *name != NAME).cloned().collect();
        let of_apps = options.apps.profile(context.registry)?;
        let names_swarm = named.len() < options.scenarios.len();
        let generates = names_swarm || (named.is_empty() && of_apps.is_none());
        let mut scenarios =
            if named.is_empty() { Vec::new() } else { context.library().select(&named)? };
        scenarios.extend(of_apps);
        sort_by_tidy_name(&mut scenarios);
        let policy = context.criteria.policy_of_selection(&scenarios, &named)?;
        let generation =
            Generation { faults: options.faults, reproduce: options.reproduce.clone() };
        let mut choice = context.choose_each(&scenarios, generates)?.generating(&generation);
        let swarm = choice.swarm()?;
        let mut swarms = BTreeMap::new();
        for profile in scenarios.iter().filter(|scenario| scenario.is_generator()) {
            swarms.insert(profile.name.clone(), choice.of(&profile.name).swarm()?);
        }
        for scenario in &mut scenarios {
            let Some(swarm) = swarms.get(&scenario.name) else { continue };
            if let Some(failure) = try_without_faults(context, scenario, &choice, swarm)? {
                choice.rename(&scenario.name, &failure.name);
                *scenario = failure;
            }
        }
        if let Some(names) = &options.reproduce {
            let has_generator = generates || !swarms.is_empty();
            require_reproducible(names, has_generator, &choice).about("--reproduce")?;
        }
        let targets = target_functions(&scenarios, generates.then_some(&swarm));
        let meter = Meter::new(&options.code, &choice, &targets)?;
        let base = options.code.base.as_deref();
        let base = Base::named(context, base, options.code.diff.as_deref(), &choice)?;
        let ignored = cluster::ignored(&named);
        for warning in &ignored {
            context.monitor.note(&detsim_reports::notes::warning(warning));
        }
        Ok(Suite {
            generates,
            scenarios,
            choice,
            swarm,
            policy,
            ignored,
            meter,
            base,
            swarms,
            skips: Mutex::default(),
        })
    }

    /// The script that a seed runs for one of the scenarios, with its features if it is a profile.
    pub fn draw(&self, scenario: &Loaded, seed: u64) -> Drawn {
        let swarm = self.swarms.get(&scenario.name).unwrap_or(&self.swarm);
        draw_with(swarm, &self.choice, scenario, seed)
    }

    /// What a Kubernetes controller does without faults, if a scenario is the profile for one.
    pub fn controller<'a>(&self, scenario: &'a Loaded) -> Option<&'a Controller> {
        baseline(self.swarms.get(&scenario.name)?, &self.choice, scenario)?.controller.as_ref()
    }

    /// The run of a scenario with a seed, in its world.
    pub fn case<'a>(&'a self, scenario: &'a Loaded, seed: u64) -> Case<'a> {
        Case { scenario, seed, choice: &self.choice }
    }

    /// The runs of the scenarios that have a `seed` line.
    pub fn fixed_cases(&self) -> impl Iterator<Item = Case<'_>> + Send {
        let scenarios = self.scenarios.iter();
        scenarios.filter_map(|scenario| Some(self.case(scenario, scenario.planned_seed()?)))
    }

    /// The runs with this seed of all scenarios that have no `seed` line. A scenario that is always
    /// skipped is left out.
    pub fn cases_with_seed(&self, seed: u64) -> Vec<Case<'_>> {
        let skips = lock(&self.skips);
        let may_run = |name: &str| !matches!(skips.get(name), Some(Skips::All(SKIPS_MAX..)));
        let takes_seeds =
            |scenario: &&Loaded| scenario.planned_seed().is_none() && may_run(&scenario.name);
        self.scenarios
            .iter()
            .filter(takes_seeds)
            .map(|scenario| self.case(scenario, seed))
            .collect()
    }

    /// Counts a run's verdict towards [`SKIPS_MAX`]. The seed chooses options and flags, so one
    /// skipped run does not usually mean that all seeds are skipped.
    pub fn count_skips(&self, scenario: &Loaded, verdict: Verdict) {
        let world = self.choice.of(&scenario.name).kind();
        let mut skips = lock(&self.skips);
        let so_far = skips.entry(scenario.name.clone()).or_insert(Skips::All(0));
        if verdict != Verdict::Skipped {
            *so_far = Skips::NotAll;
        } else if let Skips::All(count) = so_far {
            // No seed can help a scenario without a template that needs what its world lacks.
            let skips_every_seed = scenario.template().is_none()
                && scenario.needs().into_iter().any(|need| !world.has(need));
            *count = if skips_every_seed { SKIPS_MAX } else { *count + 1 };
        }
    }
}

/// Normalizes the scenarios' names, sorts by them, and removes duplicates. A failure's name must
/// not depend on how its file's path was typed.
fn sort_by_tidy_name(scenarios: &mut Vec<Loaded>) {
    for scenario in &mut *scenarios {
        scenario.name = tidy_path(&scenario.name);
    }
    scenarios.sort_by(|one, other| one.name.cmp(&other.name));
    scenarios.dedup_by(|one, other| one.name == other.name);
}

/// The ends of the names of the Go functions that profiles are meant to make etcd enter. The
/// profiles are those among `scenarios`, and the built-in ones of `swarm`.
fn target_functions<'a>(scenarios: &'a [Loaded], swarm: Option<&'a Swarm>) -> Vec<&'a str> {
    let named = scenarios.iter().filter_map(|scenario| match &scenario.form {
        Form::Profile(profile) => Some(&**profile),
        _ => None,
    });
    let built_in = swarm.into_iter().flat_map(|swarm| swarm.scale.profiles());
    named.chain(built_in).filter_map(|profile| profile.subject.enters.as_deref()).collect()
}

/// Runs a profile's applications without faults, and tells the user what they did. If they fail
/// even then, returns the failing scenario. It replaces the profile, because every seed would only
/// repeat that failure. Fails if Kubernetes rejects the user's manifests.
fn try_without_faults(
    context: &Context,
    scenario: &Loaded,
    choice: &Choice,
    swarm: &Swarm,
) -> Result<Option<Loaded>, Usage> {
    let Some(baseline) = baseline(swarm, choice, scenario) else { return Ok(None) };
    if let Some(why) = &baseline.rejection {
        return Err(Usage(format!("--apply: Kubernetes rejects a manifest: {why}")));
    }
    context.monitor.note(&format!("{}: without faults, {baseline}", scenario.name));
    let name = format!("{} without faults", scenario.name);
    Ok(baseline.failure.clone().map(|script| Loaded { name, ..scenario.drawn(script) }))
}

/// Checks the value of `--reproduce`. Fails unless the sweep generates scenarios, and each of the
/// comma-separated `names` is `all` or a known bug of the servers.
fn require_reproducible(names: &str, has_generator: bool, choice: &Choice) -> Result<(), String> {
    if !has_generator {
        return Err("this flag applies only to generated scenarios; in a scenario file, use \
                    `option reproduce=`"
            .to_owned());
    }
    let releases: Vec<_> = choice.servers().iter().filter_map(|server| server.release).collect();
    let defects = detsim::defects::of_releases(&releases).into_iter();
    let known: BTreeSet<&str> = defects.map(|defect| defect.name).collect();
    if known.is_empty() {
        return Err(
            "only releases of etcd have known bugs; add an option such as `--server etcd=3.7`"
                .to_owned(),
        );
    }
    if let Some(name) = names.split(',').find(|name| *name != Policy::ALL && !known.contains(name))
    {
        return Err(format!("expected all, {}; found `{name}`", Vec::from_iter(known).join(", ")));
    }
    Ok(())
}
