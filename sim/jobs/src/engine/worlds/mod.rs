//! Selects the world (the simulated or real environment) and the server binaries for a run.

mod apps;
mod binaries;
mod generator;
mod kinds;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use detsim::capability::Capability;
use detsim::defects::DEFECTS;
use detsim::language::Script;
use detsim::language::ast::Statement;
use detsim::world::{World, WorldError};
use detsim_outcomes::policy::Test;
pub use detsim_process::Audience;
use detsim_process::external::{self, ExternalWorld};
use detsim_record::{Environment, Remark, ServerBinary, WorldAndServers};
use detsim_reports::notes;
use detsim_sandbox::{Checkpoints, Inputs, Reverted, RunCoverage};
use detsim_servers::Server;
use detsim_servers::tls::Tls;

pub use self::binaries::named;
use self::binaries::{describe, detcd_beside_us, find_again};
pub use self::generator::Generation;
use self::kinds::{EXTERNAL, names};
pub use self::kinds::{LOOP, WORLDS, WorldKind};
use crate::engine::criteria::Criteria;
use crate::engine::hardware::Hardware;
use crate::engine::library::{Form, Loaded};
use crate::engine::paths::tidy_path;
use crate::engine::{About, Context, MakeHosted, Usage, header};

impl Context {
    /// The name of the world to use: that of `--world`, or else `usual`. If `--server` is given and
    /// `usual` cannot run servers, it is the sandbox.
    fn world_or(&self, usual: &'static WorldKind) -> &str {
        let fits = usual.has_servers() || self.server.is_empty();
        self.world.as_deref().unwrap_or(if fits { usual.name } else { detsim_sandbox::NAME })
    }

    /// The name of the world in which a plan with this `header` runs. Fails if the header and the
    /// options together name no usable servers, or would run applications outside the sandbox
    /// without `--world`.
    fn world_for_plan(&self, plan: &Loaded, header: &Environment) -> Result<&str, Usage> {
        if matches!(plan.form, Form::Cluster(..))
            && header.servers.is_empty()
            && self.server.is_empty()
        {
            return Err(Usage(
                "name the release that you run, as with --server etcd=3.6".to_owned(),
            ));
        }
        let of_header = WorldKind::named(&header.world);
        if !header.servers.is_empty() && of_header.as_ref().is_ok_and(|kind| !kind.has_servers()) {
            let worlds = names(WorldKind::has_servers);
            return Err(Usage(format!(
                "`# Server:` needs the world {worlds}, not {}",
                header.world
            )));
        }
        // With `--world`, the header may name a world that cannot be selected, such as `external`.
        if let Some(world) = &self.world {
            return Ok(world);
        }
        let world = self.world_or(of_header.about("World")?);
        let is_confined = WorldKind::named(world)?.has(Capability::VirtualTime);
        // A plan may come from a stranger, so its commands must not run outside the sandbox
        // unasked.
        if !is_confined && plan.needs().contains(&Capability::Apps) {
            return Err(Usage(format!(
                "its `app` lines would run as commands on this machine; to allow that, pass \
                 --world {world}"
            )));
        }
        Ok(world)
    }
}

/// The world in which runs take place, and its server binaries. The default is the loop world.
#[derive(Clone, Debug, Default)]
pub struct Choice {
    kind: &'static WorldKind,
    servers: Vec<Server>,
    environment: Option<Environment>,
    audience: Option<Audience>,
    hosted: Option<MakeHosted>,
    /// What counts as a failure in this world's runs.
    pub criteria: Criteria,
    hardware: Hardware,
    /// A remark for each run if the command line has replaced the world or the server that the
    /// scenario's file names.
    pub replacement: Option<Remark>,
    /// Why a recorded plan cannot give the same run here, if that is known before it runs.
    pub difference: Option<String>,
    /// The warnings to show before the first run.
    pub warnings: Vec<String>,
    generation: Generation,
    /// Where sandboxed programs and their files are found.
    pub(crate) inputs: Arc<Inputs>,
    checkpoints: Option<Arc<Checkpoints>>,
    /// What the runs without faults have shown, for `expect reconciled`. Clones share it.
    pub(super) learned: Arc<std::sync::Mutex<Vec<detsim::run::kubernetes::Learned>>>,
    coverage: Option<Arc<RunCoverage>>,
    reverted: Option<Reverted>,
    external: Option<external::Cluster>,
    /// The choices of the scenarios that name their own worlds, by scenario name.
    by_scenario: BTreeMap<String, Choice>,
}

impl Choice {
    /// Selects the world that the options ask for.
    ///
    /// # Errors
    ///
    /// If there is no such world or program, the options are not for this world or this build, or
    /// the world cannot work on this machine.
    pub fn new(context: &Context) -> Result<Choice, Usage> {
        Choice::with_defaults_from(context, &Environment::default())
    }

    /// Selects a world for each scenario, as [`Choice::of_plan`] does. If `generates` is true, it
    /// also selects the world for generated scenarios from the options.
    ///
    /// # Errors
    ///
    /// As [`Choice::of_plan`], and if the scenarios need both turmoil and madsim.
    pub fn of_each(
        scenarios: &[Loaded],
        generates: bool,
        context: &Context,
    ) -> Result<Choice, Usage> {
        if context.world.is_none() {
            require_one_program(scenarios)?;
        }
        let mut by_scenario = BTreeMap::new();
        for scenario in scenarios.iter().filter(|scenario| has_header(scenario)) {
            by_scenario.insert(scenario.name.clone(), Choice::of_plan(scenario, context)?);
        }
        // If deployment files are among the scenarios, the other scenarios run with the same
        // release of etcd.
        let cluster = scenarios.iter().find(|scenario| matches!(scenario.form, Form::Cluster(..)));
        let of_cluster = cluster.and_then(|cluster| by_scenario.get(&cluster.name));
        // If every scenario names its own world, the default world is not needed, and might
        // conflict with the options.
        let needs_default = generates || by_scenario.len() < scenarios.len();
        // This choice serves every scenario that has no entry in `by_scenario`.
        let others = match (of_cluster, by_scenario.values().next()) {
            // The remark concerns only the deployment files. The other scenarios ask for no world.
            (Some(of_cluster), _) => Choice { replacement: None, ..of_cluster.clone() },
            (None, Some(any)) if !needs_default => any.clone(),
            _ => Choice::new(context)?,
        };
        let warnings = by_scenario.values().flat_map(|choice| choice.warnings.clone()).collect();
        let checkpoints = scenarios.iter().any(has_shared_start).then(Arc::default);
        for choice in by_scenario.values_mut() {
            choice.checkpoints = checkpoints.clone();
        }
        Ok(Choice { by_scenario, warnings, checkpoints, ..others })
    }

    /// Selects a cluster that is already running, for these scenarios.
    ///
    /// # Errors
    ///
    /// If a scenario would change the cluster, or the cluster cannot be reached.
    pub fn external(
        cluster: &external::Cluster,
        scenarios: &[Loaded],
        context: &Context,
    ) -> Result<Choice, Usage> {
        for scenario in scenarios {
            if let Some(why) = external::refusal(&scenario.script) {
                return Err(why).about(&scenario.name);
            }
        }
        let version = ExternalWorld::connect(cluster).about("--endpoints")?.version.clone();
        let server = ServerBinary {
            name: "etcd".to_owned(),
            version,
            sha256: None,
            origin: None,
            path: None,
        };
        let environment = Environment {
            world: EXTERNAL.name.to_owned(),
            servers: vec![server],
            ..Environment::default()
        };
        Ok(Choice {
            kind: &EXTERNAL,
            environment: Some(environment),
            external: Some(cluster.clone()),
            criteria: context.criteria.clone().without_defects(),
            ..Choice::default()
        })
    }

    /// The choice for the scenario with this name.
    pub fn of(&self, scenario: &str) -> &Choice {
        self.by_scenario.get(scenario).unwrap_or(self)
    }

    /// Keeps the choice for a scenario whose name changes from `old` to `new`.
    pub fn rename(&mut self, old: &str, new: &str) {
        if let Some(own) = self.by_scenario.remove(old) {
            self.by_scenario.insert(new.to_owned(), own);
        }
    }

    /// Names the world for use in the names of failures: `loop`, `etcd`, or `etcd and detcd in the
    /// sandbox world`. It has no path or version, so that a failure keeps its name when those
    /// change.
    pub fn label(&self) -> String {
        let Some(environment) = self.environment() else { return LOOP.to_owned() };
        let names = Vec::from_iter(environment.servers.iter().map(|server| server.name.clone()));
        if !self.is_deterministic() {
            names.join(" and ")
        } else if names.is_empty() {
            environment.world.clone()
        } else {
            notes::in_world(&WorldAndServers { world: environment.world.clone(), servers: names })
        }
    }

    /// The name of a scenario together with its kind of server, such as `a/b on etcd`. The names of
    /// failures contain it.
    pub fn test_name(&self, scenario: &str) -> String {
        test_name(&tidy_path(scenario), &self.of(scenario).label())
    }

    /// The runs of a scenario, which must test something between them.
    pub fn test(&self, scenario: &str) -> Test {
        Test { scenario: tidy_path(scenario), name: self.test_name(scenario) }
    }

    /// Selects the world and the servers that a plan's header names, unless the options override
    /// them. If the world is the same but the run cannot be, a warning says why.
    ///
    /// # Errors
    ///
    /// As [`Choice::new`], and if the header is malformed, its servers cannot be found, or the
    /// plan's applications would run outside a sandbox without `--world`.
    pub fn of_plan(plan: &Loaded, context: &Context) -> Result<Choice, Usage> {
        let Some(earlier) = header::read(&plan.story).about(&plan.name)? else {
            return Choice::new(context);
        };
        let world = context.world_for_plan(plan, &earlier).about(&plan.name)?;
        let context = Context { world: Some(world.to_owned()), ..context.clone() };
        let mut choice = Choice::with_defaults_from(&context, &earlier)?;
        choice.replacement = choice.replacement_of(&earlier);
        let now = choice.environment().filter(|now| now.world == earlier.world);
        // A header that was written by hand has no checksum, and names no particular run.
        let is_recorded = earlier.servers.iter().any(|server| server.sha256.is_some());
        if is_recorded && let Some(change) = now.and_then(|now| now.change_since(&earlier)) {
            choice.warn_of_difference(plan, &change);
            choice.difference = Some(change);
        } else if let Some(replacement) = &choice.replacement {
            choice.warnings.push(format!("{}: {}", plan.name, notes::remark(replacement)));
        }
        Ok(choice)
    }

    /// Adds a warning that a run of `plan` will not repeat the recorded one.
    pub(crate) fn warn_of_difference(&mut self, plan: &Loaded, why: &str) {
        let name = &plan.name;
        self.warnings.push(format!("this run may differ from the one recorded in {name}: {why}"));
    }

    /// Returns a remark if this is not the world or the release that a file names.
    fn replacement_of(&self, named: &Environment) -> Option<Remark> {
        let asked = Vec::from_iter(named.servers.iter().map(ServerBinary::release));
        let used = Vec::from_iter(self.servers.iter().map(|server| server.version.clone()));
        // `etcd 3.6` stands for any of its patches.
        let has_releases = asked.iter().enumerate().all(|(index, asked)| {
            used.get(index).is_some_and(|used| format!("{used}.").starts_with(&format!("{asked}.")))
        });
        if has_releases && named.world == self.kind.name {
            return None;
        }
        Some(Remark::OtherWorld {
            asked: WorldAndServers { world: named.world.clone(), servers: asked },
            used: WorldAndServers { world: self.kind.name.to_owned(), servers: used },
        })
    }

    /// Selects what the options ask for. Whatever they leave open is taken from `earlier`, the
    /// environment of an earlier run.
    fn with_defaults_from(context: &Context, earlier: &Environment) -> Result<Choice, Usage> {
        let kind = WorldKind::named(context.world_or(&WORLDS[0])).about("--world")?;
        kind.check_option("--server", !context.server.is_empty(), WorldKind::has_servers)?;
        kind.check_option("--tls", context.tls, WorldKind::has_servers)?;
        kind.check_option("--hash-memory", context.hash_memory, WorldKind::simulates_servers)?;
        let (criteria, hardware) = (context.criteria.clone(), context.hardware.clone());
        let cpu = (kind.probe)()?;
        if !kind.has_servers() {
            let named = Environment { world: kind.name.to_owned(), ..Environment::default() };
            let environment = (kind.name != LOOP).then_some(named);
            let hosted = kind.is_hosted.then(|| (context.hosted)(kind.name)).transpose()?;
            let criteria = criteria.without_defects();
            return Ok(Choice {
                kind,
                environment,
                hosted,
                criteria,
                hardware,
                ..Choice::default()
            });
        }
        let programs: Vec<PathBuf> = match (&*context.server, &*earlier.servers) {
            ([], []) => vec![detcd_beside_us(kind.name)?],
            ([], recorded) => recorded.iter().map(find_again).collect::<Result<_, _>>()?,
            (given, _) => {
                given.iter().map(|server| named("--server", server)).collect::<Result<_, _>>()?
            }
        };
        let has_tls = context.tls || earlier.has_tls;
        let programs: Vec<&Path> = programs.iter().map(PathBuf::as_path).collect();
        let servers = detsim_servers::identify(&programs).about("--server")?;
        let environment = Environment {
            world: kind.name.to_owned(),
            servers: servers.iter().map(describe).collect::<Result<_, _>>().about("--server")?,
            cpu,
            has_tls,
            hashes_memory: context.hash_memory
                || (earlier.hashes_memory && kind.simulates_servers()),
        };
        let environment = Some(environment);
        Ok(Choice { kind, servers, environment, criteria, hardware, ..Choice::default() })
    }

    /// The kind of world.
    pub fn kind(&self) -> &'static WorldKind {
        self.kind
    }

    /// The real servers, in the order of `server=N`.
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// The certificates for a run, if the options or the scenario ask for TLS. The loop world has
    /// none.
    fn tls(&self, scenario: &Loaded) -> Option<&'static Tls> {
        let is_asked = || detsim::run::Options::of(&scenario.script, 0).tls();
        self.environment()
            .filter(|environment| environment.has_tls || is_asked())
            .map(|_| Tls::get())
    }

    /// The description of this world for records and plans. `None` for the loop world.
    pub fn environment(&self) -> Option<&Environment> {
        self.environment.as_ref()
    }

    /// Whether runs use simulated time, so that a seed always gives the same run.
    pub fn is_deterministic(&self) -> bool {
        self.kind.has(Capability::VirtualTime)
    }

    /// Fails unless the world is deterministic. `what` names the option or command that needs this.
    ///
    /// # Errors
    ///
    /// If it is not deterministic. The message lists the worlds that are.
    pub fn require_deterministic(&self, what: &str) -> Result<(), Usage> {
        if self.is_deterministic() {
            return self.by_scenario.values().try_for_each(|own| own.require_deterministic(what));
        }
        let world = self.kind.name;
        let others = names(|kind| kind.has(Capability::VirtualTime));
        let why = format!("runs in the {world} world are not deterministic");
        Err(Usage(format!("{what}: {why}; try --world {others}")))
    }

    /// Returns the same world, with trace hashes that also cover the servers' memory if the world
    /// supports that.
    #[must_use]
    pub fn hashing_memory(&self) -> Choice {
        self.changed(&|choice| {
            if let Some(environment) = &mut choice.environment {
                environment.hashes_memory = choice.kind.simulates_servers();
            }
            // Checkpoints are dropped, because they replay what an earlier run did. Such a run
            // would agree with that one, whether the program is deterministic or not.
            choice.checkpoints = None;
        })
    }

    /// A copy in which `change` was applied to this choice, and to those of the scenarios.
    fn changed(&self, change: &dyn Fn(&mut Choice)) -> Choice {
        let mut changed = self.clone();
        change(&mut changed);
        changed.by_scenario.values_mut().for_each(|own| *own = own.changed(change));
        changed
    }

    /// The same world with another first server: `etcd=PATH`. Errors name the `option`.
    ///
    /// The result serves all scenarios, even those that name their own world.
    ///
    /// # Errors
    ///
    /// If there is no such server.
    pub fn with_server(&self, option: &str, given: &str) -> Result<Choice, Usage> {
        let first = Server::identify(&named(option, given)?).about(option)?;
        let servers =
            Vec::from_iter([first].into_iter().chain(self.servers.iter().skip(1).cloned()));
        if !self.kind.has_servers() {
            // Only the sandbox runs a binary as deterministically as this world runs detcd.
            let criteria = self.criteria.clone();
            return Choice::new(&Context {
                server: vec![given.to_owned()],
                criteria,
                hardware: self.hardware.clone(),
                ..Context::default()
            });
        }
        let mut environment = self.environment.clone();
        if let Some(environment) = &mut environment {
            environment.servers =
                servers.iter().map(describe).collect::<Result<_, _>>().about(option)?;
        }
        Ok(Choice { servers, environment, by_scenario: BTreeMap::new(), ..self.clone() })
    }

    /// Returns the same world with checkpoints, for many runs with the same beginning. Real servers
    /// then do not repeat the work that they did in an earlier run.
    #[must_use]
    pub fn with_checkpoints(&self) -> Choice {
        self.changed(&|choice| choice.checkpoints = Some(Arc::default()))
    }

    /// Returns the same world for the two runs without faults, which begin alike. The user's criteria
    /// are for the run that is compared with them.
    pub(super) fn for_references(&self) -> Choice {
        let checkpoints = Some(self.checkpoints.clone().unwrap_or_default());
        Choice { checkpoints, criteria: Criteria::default(), ..self.clone() }
    }

    /// Returns the same world for one run in which the sandboxed servers record the lines that they
    /// execute.
    #[must_use]
    pub fn covering(&self, coverage: Arc<RunCoverage>) -> Choice {
        self.changed(&|choice| choice.coverage = Some(Arc::clone(&coverage)))
    }

    /// Returns the same world, in which some functions of a sandboxed server run as in its base.
    #[must_use]
    pub(crate) fn reverting(&self, reverted: &Reverted) -> Choice {
        self.changed(&|choice| choice.reverted = Some(reverted.clone()))
    }

    /// Returns the same world for `detsim serve`, where a user watches the run in real time.
    #[must_use]
    pub fn watched_by(&self, audience: Audience) -> Choice {
        Choice { audience: Some(audience), ..self.clone() }
    }

    /// Whether this is the world of `detsim serve`. See [`Choice::watched_by`].
    pub(crate) fn has_audience(&self) -> bool {
        self.audience.is_some()
    }

    /// The command-line options that select this world, whatever a plan says.
    pub fn arguments(&self) -> Vec<String> {
        let plain = || vec!["--world".to_owned(), self.kind.name.to_owned()];
        let mut arguments = self.environment().map_or_else(plain, Environment::arguments);
        arguments.extend(self.amendments());
        arguments
    }

    /// Writes the user's criteria and hardware into a script.
    pub fn amend<'a>(&self, script: &'a Script) -> Cow<'a, Script> {
        self.hardware.apply(self.criteria.apply(script))
    }

    /// The options that make [`Choice::amend`] do the same.
    pub fn amendments(&self) -> Vec<String> {
        [self.criteria.arguments(), self.hardware.arguments()].concat()
    }

    /// The fewest options that select this world for a scenario.
    pub fn arguments_for(&self, scenario: &Loaded) -> Vec<String> {
        let own = self.of(&scenario.name);
        let is_default = own.environment.is_none() && !has_header(scenario);
        let mut arguments = if is_default { own.amendments() } else { own.arguments() };
        if scenario.is_drawn() {
            arguments.extend(own.generation.arguments());
        }
        arguments
    }

    /// A fresh world for a scenario.
    ///
    /// # Errors
    ///
    /// If the world cannot run these servers, the machine lacks ports or files for it, or `option
    /// reproduce=` names an unknown bug.
    pub fn make(&self, scenario: &Loaded, seed: u64) -> Result<Box<dyn World>, WorldError> {
        let options = detsim::run::Options::of(&scenario.script, seed);
        let known = || DEFECTS.iter().map(|defect| defect.name).chain([detsim::run::Options::ALL]);
        if let Some(name) = options.reproduced().find(|name| known().all(|known| known != *name)) {
            let meant = detsim::language::did_you_mean(name, known());
            let what = format!("`option reproduce=`: no known bug is named `{name}`{meant}");
            return Err(WorldError::Harness(what));
        }
        let mut world = (self.kind.make)(self, scenario, &scenario.needs(), seed)?;
        let hashes_memory = self.environment().is_some_and(|environment| environment.hashes_memory);
        if hashes_memory && let Some(simulation) = world.simulation_mut() {
            simulation.hash_memory();
        }
        Ok(world)
    }
}

/// The name of a scenario together with a [`Choice::label`], such as `a/b on etcd`.
pub fn test_name(scenario: &str, label: &str) -> String {
    if label == LOOP { scenario.to_owned() } else { format!("{scenario} on {label}") }
}

/// Whether a scenario's comments name a world or a server. A malformed header counts too, so that
/// [`Choice::of_plan`] reports it.
fn has_header(scenario: &Loaded) -> bool {
    header::read(&scenario.story) != Ok(None)
}

/// Whether all seeds of a scenario begin alike, so that checkpoints save work. They do up to a
/// `reseed` line, and in the scenarios that are generated from a profile with Kubernetes.
fn has_shared_start(scenario: &Loaded) -> bool {
    scenario.script.has(|statement| match statement {
        Statement::App { settings, .. } => scenario.is_profile() && settings.has("kubernetes"),
        other => *other == Statement::Reseed,
    })
}

/// Fails if scenarios need both turmoil and madsim. Each of those worlds has its own program, and
/// the two programs would hand the command back and forth forever.
fn require_one_program(scenarios: &[Loaded]) -> Result<(), Usage> {
    let named = scenarios.iter().filter_map(|scenario| header::read(&scenario.story).ok()?);
    let kinds = named.filter_map(|environment| WorldKind::named(&environment.world).ok());
    let hosted = kinds.filter(|kind| kind.is_hosted).map(|kind| kind.name);
    match Vec::from_iter(BTreeSet::from_iter(hosted))[..] {
        [one, other, ..] => Err(Usage(format!(
            "scenarios for the {one} and {other} worlds cannot run together: use one command for \
             each world"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use detsim::run::Registry;
    use detsim::swarm::Cluster;

    use super::*;

    #[test]
    fn only_the_deployment_gets_the_remark_that_its_server_was_replaced() {
        let scenario = |name: &str| Loaded::new(name, Script::default(), Registry::BUILT_IN);
        let cluster = Cluster {
            setup: Vec::new(),
            members: 3,
            election: Duration::from_secs(1),
            recovery: Duration::from_secs(10),
        };
        let deployment = Loaded {
            story: vec!["World: sandbox".to_owned(), "Server: etcd 3.6".to_owned()],
            form: Form::Cluster(Arc::new(cluster), Arc::default()),
            ..scenario("etcd.yaml")
        };
        let context = Context { world: Some(LOOP.to_owned()), ..Context::default() };
        let choice = Choice::of_each(&[deployment, scenario("a/b")], false, &context).unwrap();
        assert!(choice.of("etcd.yaml").replacement.is_some());
        assert_eq!(choice.of("a/b").replacement, None);
    }
}
