//! Creates the world for a run.

use std::path::{Path, PathBuf};

use clap::Args;
use detsim::capability::{Capabilities, Capability};
use detsim::loop_world;
use detsim::world::{World, WorldError};
use detsim_process::ProcessWorld;

use crate::Usage;
use crate::library::Loaded;

/// The worlds by name, each with what it can do at best.
pub const WORLDS: [(&str, &[Capability]); 2] =
    [("loop", loop_world::CAPABILITIES), ("process", detsim_process::CAPABILITIES)];

/// Options that select the world.
#[derive(Args, Clone, Debug)]
pub struct WorldArgs {
    /// The world: loop or process.
    #[arg(long, value_name = "WORLD", default_value = "loop")]
    pub world: String,
    /// The server binary for the process world: `etcd=/path/to/etcd` or `detcd=/path/to/detcd`. A
    /// second one is used by members started with `server=2`. Default: the `detcd` beside `detsim`.
    #[arg(long, value_name = "NAME=PATH")]
    pub server: Vec<String>,
    /// In the process world, clients and members use mutual TLS. It needs a build with
    /// `--features tls`.
    #[arg(long)]
    pub tls: bool,
}

/// Which world runs take place in.
#[derive(Clone, Debug)]
pub enum Choice {
    /// The simulated one.
    Loop,
    /// Real processes.
    Process(Servers),
}

/// The servers of the process world.
#[derive(Clone, Debug)]
pub struct Servers {
    /// The programs, each with its name, `etcd` or `detcd`.
    pub programs: Vec<(String, PathBuf)>,
    /// All connections use mutual TLS.
    pub has_tls: bool,
}

impl Servers {
    fn world(&self, needs: &[Capability]) -> Result<ProcessWorld, WorldError> {
        let programs: Vec<&Path> = self.programs.iter().map(|(_, program)| &**program).collect();
        let mut world = ProcessWorld::new(&programs, needs)?;
        if self.has_tls {
            world.use_tls()?;
        }
        Ok(world)
    }
}

impl Choice {
    /// Selects the world from the command-line options.
    ///
    /// # Errors
    ///
    /// If there is no such world or program, or the options are not for this world or this build.
    pub fn new(options: &WorldArgs) -> Result<Choice, Usage> {
        let programs = match (options.world.as_str(), &*options.server) {
            ("loop", []) if !options.tls => return Ok(Choice::Loop),
            ("loop", []) => return Err(Usage("--tls requires --world process".to_owned())),
            ("loop", _) => return Err(Usage("--server requires --world process".to_owned())),
            ("process", []) => vec![("detcd".to_owned(), beside()?)],
            ("process", servers) => servers.iter().map(|it| named(it)).collect::<Result<_, _>>()?,
            (other, _) => {
                let meant = detsim::language::nearest(other, WORLDS.iter().map(|(name, _)| *name))
                    .map_or_else(String::new, |name| format!("; did you mean `{name}`?"));
                let what = format!("--world: expected loop or process, found `{other}`{meant}");
                return Err(Usage(what));
            }
        };
        if options.tls && !detsim_process::HAS_TLS {
            return Err(Usage("--tls needs a detsim that was built with `--features tls`".into()));
        }
        Ok(Choice::Process(Servers { programs, has_tls: options.tls }))
    }

    /// The command-line options that select this world.
    pub fn arguments(&self) -> Vec<String> {
        let Choice::Process(servers) = self else { return Vec::new() };
        let mut arguments = vec!["--world".to_owned(), "process".to_owned()];
        for (name, program) in &servers.programs {
            arguments.extend(["--server".to_owned(), format!("{name}={}", program.display())]);
        }
        arguments.extend(servers.has_tls.then(|| "--tls".to_owned()));
        arguments
    }

    /// What the world can do for a script that asks.
    ///
    /// # Errors
    ///
    /// If a program is neither etcd nor detcd.
    pub fn capabilities(&self) -> Result<Capabilities, WorldError> {
        Ok(match self {
            Choice::Loop => Capabilities::of(loop_world::CAPABILITIES),
            Choice::Process(servers) => servers.world(Capability::ALL)?.capabilities().clone(),
        })
    }

    /// A fresh world for a scenario.
    ///
    /// # Errors
    ///
    /// If a program is neither etcd nor detcd, or the machine lacks ports or files for it.
    pub fn make(&self, scenario: &Loaded, seed: u64) -> Result<Box<dyn World>, WorldError> {
        Ok(match self {
            Choice::Loop => Box::new(loop_world(&scenario.script, seed)),
            Choice::Process(servers) => Box::new(servers.world(&scenario.needs())?),
        })
    }
}

/// Parses a `NAME=PATH` server argument.
///
/// # Errors
///
/// If the name is neither `etcd` nor `detcd`, or there is no such file.
pub fn named(given: &str) -> Result<(String, PathBuf), Usage> {
    let known = given.split_once('=').filter(|(name, _)| matches!(*name, "etcd" | "detcd"));
    let Some((name, path)) = known else {
        let what = "--server: expected `etcd=PATH` or `detcd=PATH`";
        return Err(Usage(format!("{what}, found `{given}`")));
    };
    match Path::new(path) {
        program if program.is_file() => Ok((name.to_owned(), program.to_owned())),
        _ => Err(Usage(format!("--server: there is no program {path}"))),
    }
}

/// The `detcd` binary next to this executable.
fn beside() -> Result<PathBuf, Usage> {
    let own = std::env::current_exe().unwrap_or_default().with_file_name("detcd");
    if own.is_file() {
        return Ok(own);
    }
    let what = "--world process: name the program with --server etcd=PATH";
    Err(Usage(format!("{what}; there is no {}", own.display())))
}
