//! The table of all worlds: what each can do, and how it is created for a run.

use std::path::Path;

use detsim::capability::Capability;
use detsim::hosts::OnKernel;
use detsim::language::ast::Statement;
use detsim::loop_world;
use detsim::swarm::{LONG, SHORT, Scale};
use detsim::world::{World, WorldError};
use detsim_process::ProcessWorld;
use detsim_process::external::{self, ExternalWorld};
use detsim_sandbox::{SandboxWorld, WithApps};

use super::Choice;
use crate::engine::Usage;
use crate::engine::library::Loaded;

/// The `Choice::label` of the loop world.
pub const LOOP: &str = "loop";

/// A kind of world, such as the sandbox. What detsim does with a world depends only on its
/// capabilities.
#[derive(Debug)]
pub struct WorldKind {
    /// The name that `--world` accepts.
    pub name: &'static str,
    /// The capabilities that the world has with the best servers, on the best machine.
    pub capabilities: &'static [Capability],
    /// Whether this world runs on another simulator, which only the calling program can provide.
    pub(super) is_hosted: bool,
    /// Checks that the world works on this machine. Returns the CPU features that it shows to
    /// servers, if it controls them.
    pub(super) probe: fn() -> Result<Option<String>, Usage>,
    /// Creates the world for one run.
    pub(super) make: Make,
}

/// A world that runs the loop world's members on the network of another simulator.
const fn hosted(name: &'static str) -> WorldKind {
    WorldKind {
        name,
        capabilities: loop_world::CARRIED_CAPABILITIES,
        is_hosted: true,
        probe: || Ok(None),
        make: |choice, scenario, _, seed| {
            let make = choice.hosted.expect("it was found when the world was chosen");
            Ok(make(&scenario.script, seed))
        },
    }
}

/// Creates a world for a scenario, the capabilities that the scenario needs, and a seed.
pub(super) type Make =
    fn(&Choice, &Loaded, &[Capability], u64) -> Result<Box<dyn World>, WorldError>;

/// All worlds. The first is the default.
pub static WORLDS: [WorldKind; 5] = [
    WorldKind {
        name: LOOP,
        capabilities: loop_world::CAPABILITIES,
        is_hosted: false,
        probe: || Ok(None),
        make: |choice, scenario, _, seed| {
            Ok(with_apps(loop_world(&scenario.script, seed), scenario, choice))
        },
    },
    WorldKind {
        name: detsim_sandbox::NAME,
        capabilities: detsim_sandbox::CAPABILITIES,
        is_hosted: false,
        probe: || match detsim_sandbox::probe() {
            Ok(cpu) => Ok(Some(cpu.to_string())),
            Err(unavailable) => Err(Usage(unavailable.to_string())),
        },
        make: |choice, scenario, _, seed| {
            let mut world = SandboxWorld::new(&choice.servers, &scenario.script, seed)?;
            if let Some(tls) = choice.tls(scenario) {
                world.use_tls(tls);
            }
            world.inputs = choice.inputs.clone();
            world.checkpoints = choice.checkpoints.clone();
            world.coverage = choice.coverage.clone();
            world.reverted = choice.reverted.clone();
            Ok(with_apps(world, scenario, choice))
        },
    },
    WorldKind {
        name: "process",
        capabilities: detsim_process::CAPABILITIES,
        is_hosted: false,
        probe: || Ok(None),
        make: |choice, scenario, needs, seed| {
            let programs: Vec<&Path> =
                choice.servers.iter().map(|server| &*server.program).collect();
            let options = detsim::run::Options::of(&scenario.script, seed);
            // A benchmark scrapes metrics if the world supports HTTP, and also runs if it does not.
            let mut needs = needs.to_vec();
            if options.is_benchmark() {
                needs.push(Capability::Http);
            }
            let mut world =
                ProcessWorld::with_audience(choice.audience.clone(), &programs, &needs)?;
            if let Some(tls) = choice.tls(scenario) {
                world.use_tls(tls)?;
            }
            world.use_options(&options, seed);
            Ok(Box::new(world))
        },
    },
    hosted("turmoil"),
    hosted("madsim"),
];

/// A cluster that already runs. Only `--endpoints` selects it.
pub(super) static EXTERNAL: WorldKind = WorldKind {
    name: external::NAME,
    capabilities: external::CAPABILITIES,
    is_hosted: false,
    probe: || Ok(None),
    make: |choice, scenario, _, seed| {
        if let Some(why) = external::refusal(&scenario.script) {
            return Err(WorldError::Harness(why));
        }
        // Only the checkers need the watch of the run's keys.
        let is_checked =
            scenario.script.has(|statement| matches!(statement, Statement::Check { .. }));
        let cluster = choice.external.as_ref().expect("it was chosen with a cluster");
        let mut world = ExternalWorld::connect(cluster)?;
        if !is_checked {
            world.skip_watch();
        }
        world.use_options(&detsim::run::Options::of(&scenario.script, seed));
        Ok(Box::new(world))
    },
};

/// Wraps a simulated world so that it has hosts for applications, if the scenario has any.
fn with_apps(world: impl OnKernel + 'static, scenario: &Loaded, choice: &Choice) -> Box<dyn World> {
    if !scenario.needs().iter().any(|need| matches!(need, Capability::Apps | Capability::Sidecars))
    {
        return Box::new(world);
    }
    let mut world = WithApps::new(world, choice.tls(scenario), choice.inputs.clone());
    world.checkpoints = choice.checkpoints.clone();
    Box::new(world)
}

impl Default for &'static WorldKind {
    fn default() -> Self {
        &WORLDS[0]
    }
}

impl WorldKind {
    /// The world with this name.
    ///
    /// # Errors
    ///
    /// If there is no such world. The message lists the valid names.
    pub fn named(name: &str) -> Result<&'static WorldKind, Usage> {
        WORLDS.iter().find(|kind| kind.name == name).ok_or_else(|| {
            let meant = detsim::language::did_you_mean(name, WORLDS.iter().map(|kind| kind.name));
            Usage(format!("expected {}, found `{name}`{meant}", names(|_| true)))
        })
    }

    /// Whether this world can have a capability. Some servers or machines may still lack it.
    pub fn has(&self, capability: Capability) -> bool {
        self.capabilities.contains(&capability)
    }

    /// Whether the members are real binaries, and not the code of detcd inside this program.
    pub(super) fn has_servers(&self) -> bool {
        self.has(Capability::RealProcesses)
    }

    /// Whether real binaries run in simulated time.
    pub(super) fn simulates_servers(&self) -> bool {
        self.has_servers() && self.has(Capability::VirtualTime)
    }

    /// The size of the scenarios that are generated for this world. They are shorter with real
    /// servers, which are expensive to simulate.
    pub(super) fn scale(&self) -> &'static Scale {
        if self.simulates_servers() { &SHORT } else { &LONG }
    }

    /// Fails if `option` is given, but this world does not satisfy `fits`. The message lists the
    /// worlds that do.
    pub(super) fn check_option(
        &self,
        option: &str,
        is_given: bool,
        fits: fn(&Self) -> bool,
    ) -> Result<(), Usage> {
        if is_given && !fits(self) {
            return Err(Usage(format!("{option} requires --world {}", names(fits))));
        }
        Ok(())
    }
}

/// The names of the worlds that satisfy `fits`, as in `loop, sandbox or process`.
pub(super) fn names(fits: fn(&WorldKind) -> bool) -> String {
    let names = WORLDS.iter().filter(|kind| fits(kind)).map(|kind| kind.name.to_owned());
    detsim_record::words::and(names.collect()).replace(" and ", " or ")
}
