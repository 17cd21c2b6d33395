//! The code that the binaries `detsim-turmoil` and `detsim-madsim` share. `detsim-madsim` contains
//! both worlds, so that one process can run a command that needs both.

use std::process::ExitCode;

use detsim::language::Script;
use detsim::run::Registry;
use detsim::world::World;
use detsim_hosted::{HostedWorld, Simulator};
use detsim_turmoil::Turmoil;

/// Executes the process's command line as a `detsim` that has the worlds of turmoil and of `S`.
pub fn main<S: Simulator>() -> ExitCode {
    detsim_cli::main_with(Registry::BUILT_IN, |name| match name {
        Turmoil::NAME => Ok(world::<Turmoil>),
        _ if name == S::NAME => Ok(world::<S>),
        _ => detsim_cli::hand_over(name),
    })
}

fn world<S: Simulator>(script: &Script, seed: u64) -> Box<dyn World> {
    Box::new(HostedWorld::new(script, seed, S::new(S::config(), seed)))
}
