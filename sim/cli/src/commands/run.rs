//! `detsim run`, which is also the default command.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use detsim_jobs::engine::files::write;
use detsim_jobs::engine::{Conclusion, Context, Seeds, Usage, interrupt, shown};
use detsim_jobs::planted;
use detsim_jobs::run::{self, Compared, Demonstration, Options, Repeated, Runs};
use detsim_outcomes::groups::groups;
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::tally::Tally;
use detsim_record::Verdict;
use detsim_record::words::counted;
use detsim_reports::summary;
use serde_json::json;

use super::tour;
use crate::args::{
    EndpointArgs, FormatArgs, HardwareArgs, JobArgs, ShrinkArgs, WorldArgs, configured, time,
};
use crate::console;
use crate::output::{self, ColourArgs, INTERRUPTED, junit, overruled};

#[derive(Args, Debug)]
pub struct Run {
    /// Scenarios by name, groups of them (`partition`), or files. Default: all.
    scenarios: Vec<String>,
    #[command(flatten)]
    run_args: RunArgs,
}

/// How to run scenarios.
#[derive(Args, Debug)]
pub struct RunArgs {
    /// Run only this seed.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// A range of seeds: `1..500` or `1000..`.
    ///
    /// Without seeds or `--budget`, the first five seeds run for up to a minute.
    #[arg(long, value_name = "A..B")]
    seeds: Option<Seeds>,
    /// The time of the whole command: `10m`, `90s`.
    ///
    /// Shrinking fits inside it. A scenario of which no run fits is undecided.
    #[arg(long, value_name = "TIME", value_parser = time)]
    budget: Option<Duration>,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    job: JobArgs,
    /// Run every seed twice in fresh processes and compare the traces.
    ///
    /// This writes no output directory and shrinks no failure, so `--out` and `--shrink` have no
    /// effect.
    #[arg(long)]
    check_determinism: bool,
    /// Print a row for each scenario, even if there are many.
    #[arg(long, short, conflicts_with = "json")]
    verbose: bool,
    #[command(flatten)]
    shrinking: ShrinkArgs,
    #[command(flatten)]
    colour_args: ColourArgs,
    /// Write the event trace of a single run to this file, one event per line.
    #[arg(long, value_name = "FILE", hide = true)]
    #[arg(conflicts_with_all = ["junit", "check_determinism"])]
    trace: Option<PathBuf>,
    /// Write the judge's summary of a single run to this file. Checks of determinism read it.
    #[arg(long, value_name = "FILE", hide = true)]
    #[arg(conflicts_with_all = ["junit", "check_determinism"])]
    judged: Option<PathBuf>,
    #[command(flatten)]
    cluster: EndpointArgs,
    #[command(flatten)]
    hardware: HardwareArgs,
}

impl RunArgs {
    fn options(&self, scenarios: Vec<String>) -> Options {
        Options {
            scenarios,
            seeds: self.seed.map(Seeds::one).or(self.seeds),
            budget: self.budget,
            // With `--json`, each run is printed as soon as it ends, so shrinking could add
            // nothing.
            shrink: if self.job.format().json { Duration::ZERO } else { self.shrinking.shrink },
            is_tour: false,
        }
    }
}

pub fn run(context: &Context, command: Run) -> Result<u8, Usage> {
    execute(context, &command.run_args, &command.run_args.options(command.scenarios))
}

/// Implements `detsim` without a command. This runs the four introductory scenarios of [`tour`], or
/// all scenarios if the user gives seeds or a budget, or has a library without those four.
/// Without seeds or a budget, only seed 1 runs.
pub fn default_command(context: &Context, run_args: &RunArgs) -> Result<u8, Usage> {
    let mut options = run_args.options(Vec::new());
    if options.seeds.is_none() && options.budget.is_none() {
        let library = context.library();
        let tour = tour::scenarios();
        // If the user has their own `scenarios` directory, exit code 0 must mean that their
        // scenarios passed, so those run instead of the tour.
        options.is_tour = tour.iter().all(|name| library.names().any(|known| known == name));
        if options.is_tour {
            options.scenarios = tour;
        }
        options.seeds = Some(Seeds::one(1));
    }
    execute(context, run_args, &options)
}

fn execute(context: &Context, run_args: &RunArgs, options: &Options) -> Result<u8, Usage> {
    let context = &configured(
        context,
        &[&run_args.world, &run_args.hardware, &run_args.job, &run_args.cluster],
    )?;
    let format = run_args.job.format();
    if run_args.trace.is_some() || run_args.judged.is_some() {
        let mut trace = Vec::new();
        let lines = run_args.trace.is_some().then_some(&mut trace);
        let (judged, outcome) = run::only_run(context, options, lines)?;
        if let Some(file) = &run_args.trace {
            write(file, trace.join("\n") + "\n")?;
        }
        if let Some(file) = &run_args.judged {
            write(file, json!(judged).to_string())?;
        }
        return Ok(outcome.summary().verdict.exit_code());
    }
    if run_args.check_determinism {
        return check_determinism(context, options, format);
    }
    let done = run::run(context, options)?;
    if format.json {
        eprint!("{}", overruled(&done.runs));
    } else if options.is_tour
        && !run_args.verbose
        && let Some(screen) = tour::screen(&context.program, &done)
    {
        print!("{screen}");
    } else {
        print_runs(&done, run_args);
    }
    Ok(format.finish(&done.conclusion, || junit(&done.runs, &[])))
}

/// Prints a table of verdicts, the failures by signature, the report's path, and the command that
/// replays the worst failure.
fn print_runs(done: &Runs, run_args: &RunArgs) {
    let runs = &done.runs;
    let colours = run_args.colour_args.colours();
    let rows = if run_args.verbose {
        summary::table(runs, colours)
    } else {
        summary::renamed_table(&summary::by_directory(runs), &Tally::of(runs), colours)
    };
    print!("{rows}{}", done.requests().summary(&done.requested));
    if done.is_long()
        && !run_args.verbose
        && let Some(line) = skipped_line(runs)
    {
        println!("{line}");
    }
    if done.planted > 0 {
        println!(
            "{} scenarios with planted bugs were not run; to run them, use `{}`",
            done.planted,
            planted::COMMAND
        );
    }
    let mut seed_counts = Vec::from_iter(done.counts().into_values());
    seed_counts.sort_unstable();
    if interrupt::is_requested() {
        println!("{INTERRUPTED}");
    } else if done.had_budget
        && let [least, .., most] = seed_counts[..]
    {
        let each =
            if least < most { format!("{least} to {most} seeds") } else { counted(least, "seeds") };
        println!("each scenario ran with {each}; `--budget 10m` runs more");
    }
    let directory = shown(&done.conclusion.directory);
    print_demonstrations(done, &directory);
    let report = output::main_report(&done.conclusion).unwrap_or_default();
    match groups(runs).first().and_then(|group| group.runs.first()) {
        // The command that replays the worst failure comes last, for easy copying.
        Some(worst) => {
            println!("\n{}\n{report}\n{}", summary::failures(runs, &directory), worst.command);
        }
        None => println!("\n{report}"),
    }
}

/// Prints the scenarios that passed by causing a violation, or only their number if there are too
/// many scenarios for a row each.
fn print_demonstrations(done: &Runs, directory: &str) {
    if done.is_long() && !done.demonstrations.is_empty() {
        let scenarios = counted(done.demonstrations.len(), "scenarios");
        println!(
            "{scenarios} passed by causing a violation on purpose; the report links to each run"
        );
        return;
    }
    for (name, Demonstration { signature, sentence, html_report, command, .. }) in
        &done.demonstrations
    {
        println!("\n{name} passed because it causes {signature} on purpose");
        println!("  {sentence}\n  {directory}/{html_report}\n  {command}");
    }
}

/// Summarizes the skipped scenarios in one line, with the most common reason. The line is needed if
/// the table has no row for each scenario.
fn skipped_line(runs: &[RunSummary]) -> Option<String> {
    let mut reasons: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for run in runs.iter().filter(|run| run.verdict == Verdict::Skipped) {
        reasons.entry(&run.explanation).or_default().insert(&run.scenario);
    }
    // The seeds of one scenario may be skipped for different reasons.
    let skipped = BTreeSet::from_iter(reasons.values().flatten()).len();
    let (reason, affected) = reasons.iter().max_by_key(|(_, scenarios)| scenarios.len())?;
    let qualifier = if affected.len() < skipped {
        format!("for {} of them, ", affected.len())
    } else {
        String::new()
    };
    // The advice is to try the other kind of member: real servers, or the simulated detcd.
    let has_no_real_servers = runs.iter().all(|run| run.servers.is_empty());
    let world = if has_no_real_servers { "process" } else { "loop" };
    let scenarios = counted(skipped, "scenarios");
    Some(format!("skipped {scenarios}: {qualifier}{reason}; try `--world {world}`"))
}

/// Implements `--check-determinism`: prints the runs that differ when they are repeated, and a
/// summary. Returns the exit code.
fn check_determinism(
    context: &Context,
    options: &Options,
    format: &FormatArgs,
) -> Result<u8, Usage> {
    let Repeated { mut runs, equal, exit_code } =
        run::check_determinism(context, options, |run, compared| {
            console::suspend(|| print_compared(run, compared, format));
        })?;
    eprint!("{}", overruled(&runs));
    if !format.json {
        println!("{}", detsim_reports::tally::lines(&Tally::of(&runs)).join("\n"));
        println!("{equal} of {} had identical events when repeated", counted(runs.len(), "runs"));
        // The worst failure's command comes last, where it is easy to copy.
        runs.sort_by_key(|run| run.verdict);
        for run in runs.iter().filter(|run| run.has_failed() && run.overruled.is_none()) {
            println!("{}", run.command);
        }
    }
    Ok(format.finish(&Conclusion { exit_code, ..Conclusion::default() }, || junit(&runs, &[])))
}

/// Prints the result of repeating one run. As text, an ordinary run that repeats prints nothing.
fn print_compared(run: &RunSummary, compared: &Compared, format: &FormatArgs) {
    let RunSummary { scenario, seed, explanation, .. } = run;
    let name = format!("{scenario} with seed {seed}");
    match compared {
        Compared::Equal(hash) if format.json => {
            let line = json!({
                "scenario": scenario, "seed": seed, "servers": run.tested(),
                "deterministic": (!run.was_skipped()).then_some(true),
                "trace_hash": hash, "verdict": run.verdict, "explanation": explanation
            });
            println!("{line}");
        }
        Compared::Equal(_) if run.was_skipped() => println!("{name} was skipped: {explanation}"),
        Compared::Equal(_) if run.verdict == Verdict::Undecided => {
            println!("{name} is undecided: {explanation}");
        }
        Compared::Equal(_) => {}
        Compared::Differ(hashes) if format.json => {
            let line = json!({
                "scenario": scenario, "seed": seed, "deterministic": false,
                "trace_hashes": hashes, "first_difference": explanation
            });
            println!("{line}");
        }
        Compared::Differ([one, other]) => {
            println!("{name}: trace hashes {one} and {other}\n{explanation}");
        }
        Compared::Broken => eprintln!("{name}: {explanation}"),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_scenario_that_is_skipped_for_two_reasons_counts_once() {
        let runs = ["no clocks", "no disks"].map(|reason| RunSummary {
            verdict: Verdict::Skipped,
            explanation: reason.to_owned(),
            ..RunSummary::of_job("a/b", Verdict::Passed, String::new())
        });
        let line = skipped_line(&runs).unwrap();
        assert!(line.starts_with("skipped 1 scenario: "), "{line}");
    }
}
