//! `detsim shrink`: reduces a failing run to a small scenario.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use detsim::language::value::show_duration;
use detsim_jobs::engine::{Context, Usage, interrupt, shown};
use detsim_jobs::replay::Source;
use detsim_jobs::shrink::{self, Options};

use crate::args::{CriteriaArgs, HardwareArgs, WorkerArgs, WorldArgs, configured, time};

#[derive(Args, Debug)]
pub struct Shrink {
    /// A scenario, `swarm`, or a run's bundle, plan, record or report.
    run: String,
    /// The seed of the failing run.
    ///
    /// Default: the seed that the file names, or else the first of the seeds 1..100 that fails.
    /// `swarm` and profiles have no default.
    #[arg(long)]
    seed: Option<u64>,
    /// Stop after this much CPU time.
    ///
    /// Shrinking stops earlier when it has tried every edit.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "5m")]
    budget: Duration,
    /// Keep the lines that contain this text.
    ///
    /// The comment `# pin` on a line does the same.
    #[arg(long, value_name = "TEXT")]
    pin: Vec<String>,
    /// A server without the failure, such as the build before your patch: `etcd=PATH`.
    ///
    /// The result must pass on it. For two builds of etcd, detsim also lists the five most
    /// suspicious of the functions that differ. Build both with the same Go version and settings.
    #[arg(long, value_name = "NAME=PATH")]
    base: Option<String>,
    /// The unified diff from `--base` to the failing server. It makes the listed lines more exact.
    #[arg(long, value_name = "FILE", requires = "base")]
    diff: Option<PathBuf>,
    /// Write the result to this file.
    ///
    /// Default: a new directory in `detsim-out/shrink` (`reports/out/shrink` inside detsim's
    /// repository).
    #[arg(long = "out", short = 'o', value_name = "FILE")]
    scenario_file: Option<PathBuf>,
    /// Run the programs of a bundle without asking.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    workers: WorkerArgs,
    #[command(flatten)]
    criteria: CriteriaArgs,
    #[command(flatten)]
    hardware: HardwareArgs,
}

pub fn shrink(context: &Context, command: Shrink) -> Result<u8, Usage> {
    let context = &configured(
        context,
        &[&command.world, &command.hardware, &command.workers, &command.criteria],
    )?;
    let Shrink {
        run: name,
        seed,
        budget,
        pin,
        base,
        diff,
        scenario_file: file,
        yes: is_trusted,
        ..
    } = command;
    let source = Source { name, seed, is_trusted, ..Source::default() };
    let shrunk = shrink::shrink(context, &Options { source, budget, pin, base, diff, file })?;
    let on_result = |name| context.command(&[name, &shown(&shrunk.file)], &[]);
    println!("{}", shrunk.text);
    print!("{}", detsim_reports::shrinking::suspects_text(&shrunk.suspects, ""));
    if shrunk.is_unfinished && !interrupt::is_requested() {
        let budget = show_duration(budget);
        println!(
            "Shrinking is unfinished after {budget} of CPU time. To continue, run `{}`.",
            on_result("shrink")
        );
    }
    println!("{}", on_result("replay"));
    Ok(interrupt::exit_code(0))
}
