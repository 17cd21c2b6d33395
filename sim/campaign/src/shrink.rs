//! `detsim shrink`: shrinks a failing run on all cores and prints the result.
#![allow(clippy::disallowed_types, reason = "a budget is real time, outside of the runs")]

use std::collections::BTreeSet;
use std::mem::{Discriminant, discriminant};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use detsim_record::diagnosis::Diagnosis;
use detsim_record::words::counted;
use detsim_record::{Call, Finding, RunRecord, Verdict};
use detsim_reports::summary;
use detsim_results::command;
use detsim_results::run_summary::{self, RunSummary, ShrunkRun};

use crate::campaign::{Job, run_in, run_within};
use crate::folder::{Folder, write};
use crate::interrupt::Interrupt;
use crate::library::{Library, Loaded, read, registry};
use crate::paths::shown;
use crate::pool::{self, Pool};
use crate::progress::{Goal, Progress};
use crate::worlds::{Choice, WorldArgs};
use crate::{Named, Usage, header, output, time};
use detsim::language::ast::Line;
use detsim::language::steps::PIN;
use detsim::language::value::{duration, show_duration};
use detsim::shrink::{self, Attempt, Cause, Judge, SAMPLE, Shrunk};

/// How many seeds are searched for a failure if none is given.
const SEEDS: u64 = 100;
/// Maximum number of failure signatures shrunk automatically, worst first.
const KINDS_MAX: usize = 5;
/// An attempt is abandoned after this many times the CPU time of the original run, and this much.
const COST_MAX: (u32, Duration) = (4, Duration::from_secs(2));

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
    /// Number of parallel runs. Default: one per core.
    #[arg(long, short)]
    jobs: Option<usize>,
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

/// Where attempts are run, how many at a time, and what stops them.
#[derive(Clone, Copy)]
pub struct Workers<'a> {
    /// The world, which must be deterministic.
    pub choice: &'a Choice,
    /// The number of parallel runs.
    pub threads: usize,
    /// Ends shrinking early.
    pub interrupt: &'a Interrupt,
}

fn time_or_none(text: &str) -> Result<Duration, String> {
    duration(text).ok_or_else(|| format!("expected a time like `30s`, or `0s`, found `{text}`"))
}

impl AutoShrinkArgs {
    /// Shrinks the shortest run of each failure from its plan in `folder`, and saves the result
    /// there. A run that cannot be shrunk is left as it is.
    pub fn shrink(&self, runs: &mut [RunSummary], folder: &Folder, workers: Workers<'_>) {
        if self.shrink.is_zero() {
            return;
        }
        let failed: Vec<RunSummary> = runs.iter().filter(|it| it.has_failed()).cloned().collect();
        let is_selected = |run: &&RunSummary| {
            run.verdict >= Verdict::Unmet && workers.choice.of(&run.scenario).is_deterministic()
        };
        let groups = summary::groups(&failed);
        let shortest = groups.iter().filter_map(|group| group.runs.first().copied());
        for run in shortest.filter(is_selected).take(KINDS_MAX) {
            if workers.interrupt.is_requested() {
                return;
            }
            let what = format!("{} of {} with seed {}", run.signature, run.scenario, run.seed);
            eprintln!("shrinking {what}");
            let small = match self.shrink_one(run, folder, workers) {
                Ok(small) => small,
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
        folder: &Folder,
        workers: Workers<'_>,
    ) -> Result<ShrunkRun, Usage> {
        let page = run.page.as_deref().unwrap_or_default();
        let name = page.strip_suffix(".html").unwrap_or(page);
        let plan = folder.path().join(format!("{name}.plan"));
        let plan = Library::find().one(&plan.to_string_lossy())?;
        let loaded = Loaded { name: run.scenario.clone(), ..plan };
        let record = run_in(workers.choice, &loaded, run.seed);
        if run_summary::signature(&record) != run.signature {
            return Err(Usage("replaying the run did not reproduce the failure".to_owned()));
        }
        let shrunk = shrink_run(&loaded, record, self.shrink, workers)?;
        let unfinished = if shrunk.is_unfinished { " or less (shrinking timed out)" } else { "" };
        let small = ShrunkRun {
            needs: shrink::needs(&shrunk.record, registry().vocabulary()) + unfinished,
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
    let interrupt = Interrupt::catch()?;
    let Named { mut loaded, seed, choice } =
        Named::find(&command.run, command.seed, &command.world)?;
    choice.require_deterministic("shrink")?;
    command.pin.iter().try_for_each(|text| pin(&mut loaded, text))?;
    let began = Instant::now();
    let record = failing(&loaded, seed, &choice)?;
    eprintln!("{} with seed {}: {}", loaded.name, record.seed, record.signature);
    let (threads, seed) = (pool::threads(command.jobs), record.seed);
    let workers = Workers { choice: &choice, threads, interrupt: &interrupt };
    let budget = command.budget.saturating_sub(began.elapsed());
    let shrunk = shrink_run(&loaded, record, budget, workers)?;
    let text = scenario_text(&loaded, &shrunk);
    let kept = match &command.out {
        Some(file) => write(file, &text).map(|()| file.clone()),
        None => {
            let mut folder = Folder::open(None, "shrink")?;
            let name = folder.name(&RunRecord::of(&loaded.name, seed));
            folder.put(&format!("{name}.scenario"), &text)
        }
    };
    let kept = kept.map_err(|error| Usage(format!("cannot write the scenario: {error}")))?;
    print!("{text}");
    println!();
    if shrunk.is_unfinished && !interrupt.is_requested() {
        let (budget, program) = (show_duration(command.budget), output::program());
        println!(
            "The time budget of {budget} ran out. To continue, run `{program} shrink {}`.",
            shown(&kept)
        );
    }
    println!("{} replay {}", output::program(), shown(&kept));
    Ok(interrupt.code(0))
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
    let (verdict, seed, reason) = (record.verdict.name(), record.seed, &record.reason);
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

/// Shrinks a failing run within a time budget.
///
/// # Errors
///
/// If the run's plan cannot be parsed.
pub fn shrink_run(
    loaded: &Loaded,
    record: RunRecord,
    budget: Duration,
    workers: Workers<'_>,
) -> Result<Shrunk, Usage> {
    // Without its `option accept=`, a new failure could shrink to an accepted one of the same rule.
    let mut choice = workers.choice.of(&loaded.name).with_checkpoints();
    choice.accepted.0.extend(record.policy.accepted.iter().cloned());
    let workers = Workers { choice: &choice, ..workers };
    let goal = Goal { runs: None, time: Some(budget), least: 0 };
    let mut runs = Runs {
        name: &loaded.name,
        failure: Failure::of(&record),
        cause: Cause::of(&record, registry().vocabulary()),
        workers,
        deadline: pool::deadline(Some(budget)),
        cpu_time_max: Duration::from_nanos(record.cpu_ns) * COST_MAX.0 + COST_MAX.1,
        progress: Progress::new(goal),
    };
    // Prefer the plan, whose faults are explicit. If it does not reproduce the failure, fall back
    // to the scenario.
    let plan = read(&loaded.name, &record.plan)?;
    let attempt = Attempt { script: plan, seed: record.seed, operations_max: u64::MAX };
    let (script, record) = match runs.first(std::slice::from_ref(&attempt)) {
        Some((_, record)) => (attempt.script, record),
        None => (loaded.script.clone(), record),
    };
    let mut shrunk = shrink::shrink(&script, registry().vocabulary(), record, &mut runs);
    runs.progress.end();
    shrunk.script = choice.accepted.add_to(&shrunk.script).into_owned();
    Ok(shrunk)
}

/// The shrunk scenario's text, with a header on its origin, finding and requirements.
fn scenario_text(loaded: &Loaded, shrunk: &Shrunk) -> String {
    let Shrunk { script, record, often, is_unfinished } = shrunk;
    let often = match often {
        Some(often) => format!(" {often} of {SAMPLE} other seeds fail the same way."),
        None => String::new(),
    };
    let needs = shrink::needs(record, registry().vocabulary());
    let found = Diagnosis::of(record).map(|it| it.sentence).unwrap_or_default();
    let mut comments = vec![
        format!("{}, from {}.", record.signature, loaded.name),
        found,
        format!("Needs {needs}.{often}"),
    ];
    if record.verdict == Verdict::Unmet {
        comments
            .push("Shrinking kept all lines that the unmet expectation may depend on.".to_owned());
    }
    if *is_unfinished {
        comments.push("Shrinking ran out of time: a smaller scenario may fail too.".to_owned());
    }
    let mut script = script.clone();
    let comments = comments
        .into_iter()
        .map(|text| Line { comment: Some(format!(" {text}")), ..Line::default() });
    script.lines.splice(0..0, comments);
    header::of_run(&script.to_string(), record)
}

/// What identifies a failure: verdict, signature, and the kinds of requests in its evidence.
struct Failure {
    verdict: Verdict,
    signature: String,
    calls: Vec<Discriminant<Call>>,
    /// The signatures of all findings.
    rules: BTreeSet<String>,
    /// Part of the run was undecided.
    is_undecided: bool,
}

impl Failure {
    fn of(record: &RunRecord) -> Failure {
        let operations = &record.history.operations;
        let first = record.findings.first();
        let proof = first.map_or(&[][..], |finding| &finding.operations);
        let calls = proof.iter().filter_map(|op| operations.get(op.0 as usize));
        let calls = calls.map(|operation| discriminant(&operation.call)).collect();
        Failure {
            verdict: record.verdict,
            signature: run_summary::signature(record),
            calls,
            rules: record.findings.iter().map(Finding::signature).collect(),
            is_undecided: !record.reason.is_empty(),
        }
    }

    /// Whether another run fails the same way, with no new kinds of requests as evidence and no
    /// additional problems, so that it will pass once the bug is fixed.
    fn is_like(&self, record: &RunRecord) -> bool {
        let other = Failure::of(record);
        (other.verdict, &other.signature) == (self.verdict, &self.signature)
            && other.rules.is_subset(&self.rules)
            && other.is_undecided <= self.is_undecided
            && other.calls.iter().all(|call| self.calls.contains(call))
    }
}

/// Runs attempts until the deadline.
struct Runs<'a> {
    /// The scenario's name.
    name: &'a str,
    failure: Failure,
    cause: Cause,
    workers: Workers<'a>,
    deadline: Option<Instant>,
    /// The limit of one attempt.
    cpu_time_max: Duration,
    progress: Progress,
}

impl<'a> Runs<'a> {
    /// What runs one attempt, on any thread.
    fn runner(&self) -> impl Fn(&Attempt) -> RunRecord + use<'a> {
        let Runs { name, workers, deadline, cpu_time_max, .. } = *self;
        move |Attempt { script, seed, .. }| {
            let job = Job { scenario: &Loaded::new(name, script.clone()), seed: *seed };
            run_within(&job, workers.choice, deadline, cpu_time_max)
        }
    }

    /// Runs attempts in parallel and returns those that reproduce the failure. Unless `wants_all`
    /// is set, attempts after the first such one are not started.
    fn judge(&mut self, attempts: &[Attempt], wants_all: bool) -> Vec<(usize, RunRecord)> {
        let Workers { threads, interrupt, .. } = self.workers;
        let pool = Pool { threads, deadline: self.deadline, stop: interrupt.flag() };
        let first = AtomicUsize::new(usize::MAX);
        let (run, failure, cause) = (self.runner(), &self.failure, &self.cause);
        let work = |(at, attempt): (usize, &Attempt)| {
            if at > first.load(Ordering::Relaxed) && !wants_all {
                return None;
            }
            let record = run(attempt);
            let fails = failure.is_like(&record)
                && record.operations <= attempt.operations_max
                && cause.is_kept_by(&record);
            if fails {
                first.fetch_min(at, Ordering::Relaxed);
            }
            Some((at, fails.then_some(record)))
        };
        let mut failed = Vec::new();
        self.progress.follow(&pool, attempts.iter().enumerate(), work, &mut |done, progress| {
            let Some((at, record)) = done else { return };
            progress.done(false);
            failed.extend(record.map(|record| (at, record)));
        });
        failed
    }
}

impl Judge for Runs<'_> {
    fn has_time(&self) -> bool {
        let is_late = self.deadline.is_some_and(|deadline| Instant::now() >= deadline);
        !is_late && !self.workers.interrupt.is_requested()
    }

    fn run(&mut self, attempt: &Attempt) -> RunRecord {
        self.progress.done(false);
        self.runner()(attempt)
    }

    fn first(&mut self, attempts: &[Attempt]) -> Option<(usize, RunRecord)> {
        self.judge(attempts, false).into_iter().min_by_key(|(at, _)| *at)
    }

    fn count(&mut self, attempts: &[Attempt]) -> Option<u64> {
        let failed = self.judge(attempts, true).len() as u64;
        self.has_time().then_some(failed)
    }

    fn now_has(&mut self, lines: usize) {
        self.progress.set_status(counted(lines, "lines left"));
    }
}
