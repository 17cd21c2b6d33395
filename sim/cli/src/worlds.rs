//! Creates the world for a run.

use std::path::{Path, PathBuf};

use clap::Args;

use super::Usage;
use detsim::language::Script;
use detsim::language::ast::{Action, Statement};
use detsim::run::{WORLDS, loop_world};
use detsim::world::World;
use detsim::world::process::{Links, ProcessWorld, fills_a_disk};

/// Options that select the world.
#[derive(Args, Clone, Debug)]
pub struct WorldArgs {
    /// The world: loop or process.
    #[arg(long, value_name = "WORLD", default_value = "loop")]
    world: String,
    /// The server binary for the process world: `etcd=/path/to/etcd` or `detcd=/path/to/detcd`. A
    /// second one is used by members started with `server=2`.
    #[arg(long, value_name = "NAME=PATH")]
    server: Vec<String>,
}

/// Which world runs take place in.
#[derive(Clone, Debug)]
pub enum Choice {
    /// The simulated one.
    Loop,
    /// Real processes of these programs, each with its name, `etcd` or `detcd`.
    Process(Vec<(String, PathBuf)>),
}

impl Choice {
    /// Selects the world from the command-line options.
    pub fn new(place: &WorldArgs) -> Result<Choice, Usage> {
        match (place.world.as_str(), &*place.server) {
            ("loop", []) => Ok(Choice::Loop),
            ("loop", _) => Err(Usage("--server requires --world process".to_owned())),
            ("process", []) => {
                let own = beside();
                if !own.is_file() {
                    let what = "--world process: name the program with --server etcd=PATH";
                    return Err(Usage(format!("{what}; there is no {}", own.display())));
                }
                Ok(Choice::Process(vec![("detcd".to_owned(), own)]))
            }
            ("process", servers) => {
                let named = servers.iter().map(|said| named(said));
                named.collect::<Result<_, _>>().map(Choice::Process)
            }
            (other, _) => {
                let meant = detsim::language::nearest(other, WORLDS.iter().copied())
                    .map_or_else(String::new, |name| format!("; did you mean `{name}`?"));
                Err(Usage(format!("--world: expected loop or process, found `{other}`{meant}")))
            }
        }
    }

    /// The command-line options that select this world.
    pub fn arguments(&self) -> Vec<String> {
        match self {
            Choice::Loop => Vec::new(),
            Choice::Process(servers) => {
                let mut arguments = vec!["--world".to_owned(), "process".to_owned()];
                for (name, program) in servers {
                    arguments.push("--server".to_owned());
                    arguments.push(format!("{name}={}", program.display()));
                }
                arguments
            }
        }
    }

    /// A fresh world for a script.
    pub fn make(&self, seed: u64, script: &Script) -> Result<Box<dyn World>, String> {
        match self {
            Choice::Loop => Ok(Box::new(loop_world(script, seed))),
            Choice::Process(servers) => {
                let links = if breaks_links(script) { Links::Relayed } else { Links::Direct };
                let programs: Vec<&Path> = servers.iter().map(|(_, program)| &**program).collect();
                let mut world =
                    ProcessWorld::new(&programs, links).map_err(|error| error.to_string())?;
                if script.statements().any(|(_, statement)| fills_a_disk(statement)) {
                    world.use_small_disks();
                }
                Ok(Box::new(world))
            }
        }
    }
}

/// Parses a `NAME=PATH` server argument.
pub fn named(said: &str) -> Result<(String, PathBuf), Usage> {
    let known = said.split_once('=').filter(|(name, _)| matches!(*name, "etcd" | "detcd"));
    let Some((name, path)) = known else {
        let what = "--server: expected `etcd=PATH` or `detcd=PATH`";
        return Err(Usage(format!("{what}, found `{said}`")));
    };
    match Path::new(path) {
        program if program.is_file() => Ok((name.to_owned(), program.to_owned())),
        _ => Err(Usage(format!("--server: there is no program {path}"))),
    }
}

/// Whether a script needs links that can be broken.
fn breaks_links(script: &Script) -> bool {
    let breaks = |action: &Action| {
        matches!(
            action,
            Action::Cut(..) | Action::Reset(_) | Action::HalfOpen(_) | Action::Link(..)
        )
    };
    script.statements().any(|(_, statement)| match statement {
        Statement::Do(action) | Statement::At(_, action) => breaks(action),
        Statement::Nemesis(nemesis) => {
            let kinds = "partition one-way flapping messages slow-link lossy heavy-tail narrow \
                         reset half-open clients";
            kinds.split(' ').any(|kind| kind == nemesis.kind)
        }
        _ => false,
    })
}

/// The `detcd` binary next to this executable.
fn beside() -> PathBuf {
    std::env::current_exe().unwrap_or_default().with_file_name("detcd")
}
