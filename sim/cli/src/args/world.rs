//! The options that select a world, its servers, and the defects that those may show.

use std::path::{Path, PathBuf};

use clap::Args;
use detsim_campaign::accept::Accepted;
use detsim_campaign::library::Loaded;
use detsim_campaign::worlds::{Choice, WorldOptions};
use detsim_campaign::{Named, Usage};

use crate::console::warn;

/// Options that select the world.
#[derive(Args, Clone, Debug, Default)]
pub struct WorldArgs {
    /// Where the cluster runs. `loop` simulates detcd. `sandbox` runs real binaries in simulated
    /// time. `process` runs them in real time. `turmoil` and `madsim` use the networks of those
    /// simulators. Default: the file's `# World:` line, or else `sandbox` with `--server`, or else
    /// `loop`.
    #[arg(long, value_name = "WORLD")]
    pub world: Option<String>,
    /// The server for the worlds `sandbox` and `process`: `etcd=PATH`, `detcd=PATH`, or a release
    /// such as `etcd=3.7` or `etcd=3.5.4`. A release is built if this machine lacks it. Repeat the
    /// option for members that start with `server=2`. Default: the `detcd` beside `detsim`.
    #[arg(long, value_name = "NAME=PATH")]
    pub server: Vec<String>,
    /// Use mutual TLS with real servers.
    #[arg(long)]
    pub tls: bool,
    /// The trace hash also covers the memory of real servers, as in a check of determinism.
    #[arg(long, hide = true)]
    pub hash_memory: bool,
    #[command(flatten)]
    pub defects: AcceptArgs,
}

impl WorldArgs {
    /// Reads the file of acknowledgements too.
    pub(crate) fn options(&self) -> Result<WorldOptions, Usage> {
        let WorldArgs { world, server, tls, hash_memory, defects } = self.clone();
        Ok(WorldOptions { world, server, tls, hash_memory, accepted: defects.accepted()? })
    }

    /// [`Choice::of_plan`], with its warnings printed.
    pub(crate) fn choose(&self, plan: &Loaded) -> Result<Choice, Usage> {
        Choice::of_plan(plan, &self.options()?).inspect(warn)
    }

    /// [`Choice::of_each`], with its warnings printed.
    pub(crate) fn choose_each(&self, all: &[Loaded], generates: bool) -> Result<Choice, Usage> {
        let choice = Choice::of_each(all, generates, &self.options()?).inspect(warn)?;
        all.iter().try_for_each(|it| choice.require_programs(it))?;
        Ok(choice)
    }

    /// [`Named::find`], with its warnings printed.
    pub(crate) fn find_run(&self, name: &str, seed: Option<u64>) -> Result<Named, Usage> {
        let named =
            Named::find(name, seed, &self.options()?).inspect(|named| warn(&named.choice))?;
        named.choice.require_programs(&named.loaded)?;
        Ok(named)
    }
}

/// The options that accept defects.
#[derive(Args, Clone, Debug, Default)]
pub struct AcceptArgs {
    /// Do not fail a run for these known defects of etcd, given by issue number: `15247,20418`.
    /// `unfixed` means all defects that no patch release of the server's minor version fixes.
    /// Generated scenarios accept `unfixed` unless you pass `none`. You can also name a cause of
    /// unknown answers, such as `undecoded-calls`, which then does not make a run undecided.
    #[arg(long, value_name = "DEFECTS", value_delimiter = ',')]
    pub accept: Vec<String>,
    #[command(flatten)]
    pub file: FileArgs,
}

impl AcceptArgs {
    pub(crate) fn accepted(&self) -> Result<Accepted, Usage> {
        Accepted::new(&self.accept, self.file.path())
    }
}

/// The option that names the file.
#[derive(Args, Clone, Debug, Default)]
pub struct FileArgs {
    /// The file of problems that you know of. Each line names an accepted defect (`accept 15247`),
    /// a scenario that may test nothing, or a failure that must not fail `nightly`. Keep the file
    /// under version control. Default: `detsim-acknowledged.txt`, if it exists.
    #[arg(long, visible_alias = "accept-file", value_name = "FILE")]
    pub acknowledged: Option<PathBuf>,
}

impl FileArgs {
    pub(crate) fn path(&self) -> Option<&Path> {
        self.acknowledged.as_deref()
    }
}
