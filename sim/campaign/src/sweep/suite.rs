//! What a sweep or a night runs, and where: generated scenarios, the user's, or both.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use clap::Args;

use super::{NAME, branch_share};
use crate::campaign::Job;
use crate::library::{Library, Loaded, registry};
use crate::shard::Shard;
use crate::shrink::AutoShrinkArgs;
use crate::worlds::{Choice, WorldArgs};
use crate::{Usage, pool, time};
use detsim::capability::{Capabilities, Capability};
use detsim::language::Script;
use detsim::language::ast::{Named, Statement};
use detsim::run::planned_seed;

/// The `Suite::world` of the loop world.
pub const LOOP: &str = "loop";

/// The options that sweeps and nights have in common.
#[derive(Args, Clone, Debug)]
pub struct SuiteArgs {
    /// Files, folders, or names of scenarios: each runs with every seed, or once if it names its
    /// own. Default: `swarm`, a scenario that is generated from the seed.
    pub scenarios: Vec<String>,
    #[command(flatten)]
    pub world: WorldArgs,
    /// Run one shard of the seeds, for one of several machines: `3/8`. `auto` reads it from a Slurm
    /// array, `auto/8` also from an indexed Kubernetes job. `detsim merge` joins the shards.
    #[arg(long, value_name = "I/N")]
    pub shard: Option<Shard>,
    /// Number of parallel runs. Default: all cores.
    #[arg(long, short)]
    pub jobs: Option<usize>,
    /// Time with faults in each generated scenario, unless its profile overrides it.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "60s")]
    pub faults: Duration,
    /// Spend this share of the CPU time on branches: short reruns of generated scenarios in which a
    /// member crashes during a rare job of its disk.
    #[arg(long, value_name = "SHARE", value_parser = branch_share, default_value = "0%")]
    pub branches: u32,
    #[command(flatten)]
    pub afterwards: AutoShrinkArgs,
}

/// The scenarios and their world.
#[derive(Debug)]
pub struct Suite {
    /// Whether each seed generates a scenario.
    pub generates: bool,
    /// The other scenarios, sorted by name.
    pub scenarios: Vec<Loaded>,
    /// The world.
    pub choice: Choice,
    capabilities: Capabilities,
    /// The scenarios that the world has skipped. More seeds would change nothing.
    skipped: Mutex<BTreeSet<String>>,
}

impl Suite {
    /// Loads what the options name.
    ///
    /// # Errors
    ///
    /// If a scenario cannot be read, or the options do not fit the world.
    pub fn new(options: &SuiteArgs) -> Result<Suite, Usage> {
        let named: Vec<String> =
            options.scenarios.iter().filter(|it| *it != NAME).cloned().collect();
        let generates = named.is_empty() || named.len() < options.scenarios.len();
        let mut scenarios =
            if named.is_empty() { Vec::new() } else { Library::find().select(&named)? };
        // A failure's name must not depend on how its file's path was typed.
        scenarios.iter_mut().for_each(|it| it.name = tidy_path(&it.name));
        scenarios.sort_by(|one, other| one.name.cmp(&other.name));
        scenarios.dedup_by(|one, other| one.name == other.name);
        let choice = Choice::new(&options.world)?;
        let capabilities = choice.capabilities()?;
        let suite = Suite { generates, scenarios, choice, capabilities, skipped: Mutex::default() };
        if options.branches > 0 && !(generates && suite.capabilities.has(Capability::Internals)) {
            return Err(Usage("--branches needs generated scenarios in the loop world".to_owned()));
        }
        Ok(suite)
    }

    /// `loop`, or the kinds of servers: `etcd`, `etcd and detcd in the sandbox world`. Paths and
    /// versions may change.
    pub fn world(&self) -> String {
        let Some(environment) = self.choice.environment() else { return LOOP.to_owned() };
        let names: Vec<&str> = environment.servers.iter().map(|it| it.name.as_str()).collect();
        match self.choice.is_deterministic() {
            true => format!("{} in the {} world", names.join(" and "), environment.world),
            false => names.join(" and "),
        }
    }

    /// The runs of the scenarios that name their seed.
    pub fn fixed(&self) -> impl Iterator<Item = Job<'_>> + Send {
        let scenarios = self.scenarios.iter();
        scenarios
            .filter_map(|scenario| Some(Job { scenario, seed: planned_seed(&scenario.script)? }))
    }

    /// The runs of the other scenarios with a seed, unless they are known to be skipped.
    pub fn with_seed(&self, seed: u64) -> Vec<Job<'_>> {
        let skipped = pool::lock(&self.skipped);
        let is_open =
            |it: &&Loaded| planned_seed(&it.script).is_none() && !skipped.contains(&it.name);
        self.scenarios.iter().filter(is_open).map(|scenario| Job { scenario, seed }).collect()
    }

    /// Notes that the world has skipped a scenario.
    pub fn skip(&self, scenario: &str) {
        pool::lock(&self.skipped).insert(scenario.to_owned());
    }

    /// A generated scenario without the faults and requests that its world cannot express. A power
    /// loss becomes a kill. A scripted line stays, since others may depend on it, so that its run
    /// is skipped.
    pub fn fit(&self, mut script: Script) -> Script {
        let lacks = |capability: &Capability| !self.capabilities.has(*capability);
        for statement in script.lines.iter_mut().filter_map(|line| line.statement.as_mut()) {
            match statement {
                Statement::Nemesis(Named { kind, .. })
                    if kind == "power-loss" && lacks(&Capability::PowerLoss) =>
                {
                    "kill".clone_into(kind)
                }
                Statement::Workload(Named { settings, .. }) if lacks(&Capability::RangeStream) => {
                    settings.0.retain(|(name, _)| name != "streams");
                }
                _ => {}
            }
        }
        script.lines.retain(|line| match &line.statement {
            Some(Statement::Nemesis(nemesis)) => {
                let mut entries = registry().vocabulary().nemeses.iter();
                !entries.any(|it| it.name == nemesis.kind && it.needs.iter().any(lacks))
            }
            _ => true,
        });
        script
    }
}

fn tidy_path(name: &str) -> String {
    let parts = std::path::Path::new(name).components();
    let path: std::path::PathBuf = parts.filter(|it| *it != std::path::Component::CurDir).collect();
    crate::library::shown(&path)
}
