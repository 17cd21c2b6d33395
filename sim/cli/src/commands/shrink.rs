//! `detsim shrink`, and the shrinking that follows a campaign.
#![allow(clippy::disallowed_types, reason = "a budget is real time, outside of the runs")]

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use detsim::language::ast::Line;
use detsim::language::steps::PIN;
use detsim::language::value::{duration, show_duration};
use detsim::shrink;
use detsim_campaign::folder::{Folder, write};
use detsim_campaign::job::run_in;
use detsim_campaign::library::{Library, Loaded, registry};
use detsim_campaign::paths::shown;
use detsim_campaign::shrink::{scenario_text, shrink_run};
use detsim_campaign::worlds::Choice;
use detsim_campaign::{Campaign, Named, Usage, interrupt};
use detsim_record::{RunRecord, Verdict};
use detsim_reports::summary;
use detsim_results::command;
use detsim_results::run_summary::{self, RunSummary, ShrunkRun};

use crate::args::{WorkerArgs, WorldArgs, time};
use crate::output;

/// How many seeds are searched for a failure if none is given.
const SEEDS: u64 = 100;
/// Maximum number of failure signatures shrunk automatically, worst first.
const KINDS_MAX: usize = 5;

/// The command line.
#[derive(Args, Debug)]
pub struct Shrink {
    /// A scenario's name or file, or the `.plan`, `.json` or `.html` file of a run.
    run: String,
    /// The seed, if the file has none. Default: the first seed that fails.
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    world: WorldArgs,
    /// Time budget: `10m`, `90s`. Shrinking stops earlier when it makes no more progress.
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "2m")]
    budget: Duration,
    /// Do not change lines that contain this text. The comment `# pin` on a line does the same.
    #[arg(long, value_name = "TEXT")]
    pin: Vec<String>,
    #[command(flatten)]
    workers: WorkerArgs,
    /// Write the result to this file. Default: a new folder in `detsim-out/shrink`
    /// (`reports/out/shrink` inside detsim's repository).
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// Options for automatic shrinking.
#[derive(Args, Clone, Copy, Debug)]
pub struct AutoShrinkArgs {
    /// Time budget for shrinking the shortest run of each kind of failure, as `detsim shrink` does;
    /// `0s` disables it.
    #[arg(long, value_name = "TIME", value_parser = time_or_none, default_value = "20s")]
    pub shrink: Duration,
}

fn time_or_none(text: &str) -> Result<Duration, String> {
    duration(text).ok_or_else(|| format!("expected a time like `30s`, or `0s`, found `{text}`"))
}

impl AutoShrinkArgs {
    /// Shrinks the shortest run of each failure from its plan in the campaign's folder, and saves
    /// the result there. A run that cannot be shrunk is left as it is.
    pub fn shrink(&self, runs: &mut [RunSummary], campaign: &Campaign, choice: &Choice) {
        if self.shrink.is_zero() {
            return;
        }
        let failed: Vec<RunSummary> = runs.iter().filter(|it| it.has_failed()).cloned().collect();
        let is_selected = |run: &&RunSummary| {
            run.verdict >= Verdict::Unmet && choice.of(&run.scenario).is_deterministic()
        };
        let groups = summary::groups(&failed);
        let shortest = groups.iter().filter_map(|group| group.runs.first().copied());
        for run in shortest.filter(is_selected).take(KINDS_MAX) {
            if interrupt::is_requested() {
                return;
            }
            let what = format!("{} of {} with seed {}", run.signature, run.scenario, run.seed);
            eprintln!("shrinking {what}");
            let small = match self.shrink_one(run, campaign, choice) {
                Ok(small) => small,
                Err(_) if interrupt::is_requested() => return,
                Err(Usage(why)) => {
                    eprintln!("{what} was not shrunk: {why}");
                    continue;
                }
            };
            if let Some(run) = runs.iter_mut().find(|it| **it == *run) {
                run.small = Some(small);
            }
        }
    }

    fn shrink_one(
        &self,
        run: &RunSummary,
        campaign: &Campaign,
        choice: &Choice,
    ) -> Result<ShrunkRun, Usage> {
        let folder = &campaign.folder;
        let page = run.page.as_deref().unwrap_or_default();
        let name = page.strip_suffix(".html").unwrap_or(page);
        let plan = folder.path().join(format!("{name}.plan"));
        let plan = Library::find().one(&plan.to_string_lossy())?;
        let loaded = Loaded { name: run.scenario.clone(), ..plan };
        let record = run_in(choice, &loaded, run.seed);
        if run_summary::signature(&record) != run.signature {
            return Err(Usage("replaying the run did not reproduce the failure".to_owned()));
        }
        let shrunk = shrink_run(&loaded, record, choice, self.shrink, campaign.workers)?;
        let unfinished = if shrunk.is_unfinished { " or less (shrinking timed out)" } else { "" };
        let RunSummary { explanation, consequences, .. } = RunSummary::of(&shrunk.record);
        let small = ShrunkRun {
            needs: shrink::needs(&shrunk.record, registry().vocabulary()) + unfinished,
            explanation,
            consequences,
            scenario: format!("{name}-small.scenario"),
            page: format!("{name}-small.html"),
        };
        let command = command::line(["detsim", "replay", &small.scenario]);
        folder
            .put(&small.scenario, scenario_text(&loaded, &shrunk))
            .and_then(|_| folder.put_run(&small.page, &shrunk.record, &command))
            .map_err(|error| Usage(format!("{}: {error}", shown(folder.path()))))?;
        Ok(small)
    }
}

/// Shrinks a run and prints the resulting scenario.
///
/// # Errors
///
/// If the run cannot be read or does not fail, or the result cannot be written.
pub fn shrink(command: &Shrink) -> Result<u8, Usage> {
    let Named { mut loaded, seed, choice } = command.world.find_run(&command.run, command.seed)?;
    choice.require_deterministic("shrink")?;
    command.pin.iter().try_for_each(|text| pin(&mut loaded, text))?;
    let began = Instant::now();
    let record = failing(&loaded, seed, &choice)?;
    eprintln!("{} with seed {}: {}", loaded.name, record.seed, record.signature);
    interrupt::defer();
    let seed = record.seed;
    let budget = command.budget.saturating_sub(began.elapsed());
    let shrunk = shrink_run(&loaded, record, &choice, budget, command.workers.get())?;
    let text = scenario_text(&loaded, &shrunk);
    let kept = match &command.out {
        Some(file) => write(file, &text).map(|()| file.clone()),
        None => {
            let folder = Folder::open(None, "shrink")?;
            let name = folder.name(&RunRecord::of(&loaded.name, seed));
            folder.put(&format!("{name}.scenario"), &text)
        }
    };
    let kept = kept.map_err(|error| Usage(format!("cannot write the scenario: {error}")))?;
    print!("{text}");
    println!();
    if shrunk.is_unfinished && !interrupt::is_requested() {
        let budget = show_duration(command.budget);
        let program = output::program();
        println!(
            "The time budget of {budget} ran out. To continue, run `{program} shrink {}`.",
            shown(&kept)
        );
    }
    println!("{} replay {}", output::program(), shown(&kept));
    Ok(interrupt::exit_code(0))
}

/// The named run, or the scenario's first failing run.
fn failing(loaded: &Loaded, seed: Option<u64>, choice: &Choice) -> Result<RunRecord, Usage> {
    let seeds = seed.map_or(1..=SEEDS, |seed| seed..=seed);
    let mut last = None;
    for seed in seeds.clone() {
        let record = run_in(choice, loaded, seed);
        if record.verdict >= Verdict::Unmet {
            return Ok(record);
        }
        last = Some(record);
    }
    let name = &loaded.name;
    let Some(record) = last.filter(|_| seeds.start() == seeds.end()) else {
        return Err(Usage(format!("{name} does not fail with any of the seeds 1..{SEEDS}")));
    };
    let verdict = record.verdict.name();
    let seed = record.seed;
    let reason = &record.reason;
    let why = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    Err(Usage(format!("{name} with seed {seed} has nothing to shrink (verdict: {verdict}{why})")))
}

/// Pins the lines that contain `text`.
fn pin(loaded: &mut Loaded, text: &str) -> Result<(), Usage> {
    let has_it =
        |line: &&mut Line| Line { comment: None, ..(**line).clone() }.to_string().contains(text);
    let lines: Vec<&mut Line> = loaded.script.lines.iter_mut().filter(has_it).collect();
    if lines.is_empty() || text.trim().is_empty() {
        return Err(Usage(format!("--pin: no line of {} contains `{text}`", loaded.name)));
    }
    lines.into_iter().for_each(|line| line.comment = Some(PIN.to_owned()));
    Ok(())
}
