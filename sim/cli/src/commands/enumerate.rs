//! `detsim enumerate`: crashes a member at each disk operation of a scenario in turn.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use detsim_jobs::engine::{Context, Usage, interrupt, shown};
use detsim_jobs::enumerate::{self, CrashKind, Enumerated, Operations, Options};
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::tally::Tally;
use detsim_record::Verdict;
use detsim_record::words::counted;

use crate::args::{HardwareArgs, JobArgs, WorldArgs, configured, time_or_zero};
use crate::output::{junit, overruled};

/// The most crash points that are listed for each kind of failure.
const SHOWN_MAX: usize = 10;

#[derive(Args, Debug)]
pub struct Enumerate {
    /// A scenario's name or file.
    scenario: String,
    /// The seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The members or applications to crash.
    ///
    /// Each one crashes at each of its own disk operations. Naming a member also selects the
    /// applications on its host. Default: all.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    members: Vec<String>,
    /// How a member crashes. `kill` kills its process after the disk operation. `power` cuts the
    /// power of its host after the operation, and `torn` cuts it halfway through the operation.
    /// `names` applies only to applications: the host loses power, all file names survive, and all
    /// unsynced data is lost.
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = crash_kind)]
    #[arg(default_value = "kill,power,torn,names")]
    ending: Vec<CrashKind>,
    /// Crash only at operation `17`, or at `every=6`.
    #[arg(long, value_name = "N", value_parser = operations, default_value = "every=1")]
    #[arg(hide_default_value = true)]
    at: Operations,
    /// Start no run after this time: `10m`.
    ///
    /// The operations at which your scripts rename, remove or sync a file are tried first.
    #[arg(long, value_name = "TIME", value_parser = time_or_zero)]
    budget: Option<Duration>,
    /// Restart a member this long after its crash.
    #[arg(long, value_name = "TIME", default_value = "200ms", value_parser = time_or_zero)]
    restart: Duration,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    job: JobArgs,
    #[command(flatten)]
    hardware: HardwareArgs,
}

fn crash_kind(text: &str) -> Result<CrashKind, String> {
    let kind = CrashKind::ALL.into_iter().find(|kind| kind.name() == text);
    kind.ok_or_else(|| {
        format!("expected one of {}", CrashKind::ALL.map(CrashKind::name).join(", "))
    })
}

fn operations(text: &str) -> Result<Operations, &'static str> {
    let read = match text.strip_prefix("every=") {
        Some(step) => step.parse().map(Operations::Every),
        None => text.parse().map(Operations::Only),
    };
    read.map_err(|_| "expected a number like `17`, or `every=6` with a positive number")
}

pub fn enumerate(context: &Context, command: Enumerate) -> Result<u8, Usage> {
    let Enumerate { scenario, seed, members, ending, at, budget, restart, world, job, hardware } =
        command;
    let context = &configured(context, &[&world, &hardware, &job])?;
    let options = Options { scenario, seed, members, ending, at, budget, restart };
    let done = enumerate::enumerate(context, &options)?;
    if job.format().json {
        eprint!("{}", overruled(&done.runs));
    } else {
        print(&done);
    }
    Ok(job.format().finish(&done.conclusion, || junit(&done.runs, done.empty.as_slice())))
}

/// Prints the failures by kind, a summary, and a command to replay.
fn print(done: &Enumerated) {
    // An overruled run fails only because of the command's stricter criteria, such as `--fail-on
    // remarks`. `print_totals` lists those runs.
    let failed = done.runs.iter().filter(|run| run.has_failed() && run.overruled.is_none());
    let mut by_kind: BTreeMap<&str, Vec<&RunSummary>> = BTreeMap::new();
    for run in failed.clone() {
        by_kind.entry(run.failure()).or_default().push(run);
    }
    for (kind, runs) in by_kind {
        println!("\n{kind}: {}", counted(runs.len(), "points"));
        for run in runs.iter().take(SHOWN_MAX) {
            println!("  {}: {}", run.scenario, run.explanation);
        }
    }
    print_totals(done);
    // The command to replay is that of the shortest run with the worst verdict.
    if let Some(worst) = failed.min_by_key(|run| (std::cmp::Reverse(run.verdict), run.operations)) {
        println!("{}\n{}", shown(&done.conclusion.directory), worst.command);
    }
}

/// Prints how many crash points passed, were skipped, were left untried or had no effect.
fn print_totals(done: &Enumerated) {
    let runs = &done.runs;
    let tally = Tally::of(runs);
    println!("{}{}", overruled(runs), detsim_reports::tally::lines(&tally).join("\n"));
    if let Some(run) = runs.iter().find(|run| run.verdict == Verdict::Skipped) {
        println!("{} skipped, the first because {}", tally.skipped, run.explanation);
    }
    // The lower bound keeps the rate finite.
    let rate = runs.len() as f64 / done.took.as_secs_f64().max(0.001);
    let digits = if rate < 10.0 { 1 } else { 0 };
    let tried = counted(runs.len(), "crash points");
    println!("{} of {tried} passed, {rate:.digits$} per second", tally.passed);
    let all = counted(done.points, "points");
    if interrupt::is_requested() {
        println!("interrupted before all {all} of the scenario were tried");
    } else if runs.len() < done.points {
        println!("the budget left {} of {all} untried", done.points - runs.len());
    }
    if done.healed > 0 {
        let why = "the scenario had already healed all faults, which disarms a crash point";
        println!("{} of the crash points had no effect: {why}", done.healed);
    }
}
