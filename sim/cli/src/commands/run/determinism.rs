//! `--check-determinism`: runs every seed twice in fresh processes and compares the trace hashes.
//! On a mismatch, both runs are repeated with full traces to show the first differing event.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use detsim::trace::first_difference;
use detsim_campaign::demands::Gate;
use detsim_campaign::folder::Folder;
use detsim_campaign::job::Job;
use detsim_campaign::library::Loaded;
use detsim_campaign::worlds::Choice;
use detsim_campaign::{Campaign, Series, Usage};
use detsim_process::Scratch;
use detsim_record::Verdict;
use detsim_record::words::counted;
use detsim_results::command;
use detsim_results::run_summary::RunSummary;
use detsim_results::tally::Tally;

use crate::args::CampaignArgs;
use crate::console;
use crate::output::{junit, overruled, own_case};

/// The result of comparing two runs of a job.
enum Compared {
    Equal(Box<RunSummary>),
    Differ { hashes: [String; 2], event: String },
    Broken(String),
}

/// How jobs are run in fresh processes.
struct Twice {
    program: PathBuf,
    choice: Choice,
}

/// Checks each scenario with each of its seeds.
///
/// # Errors
///
/// If the world is not deterministic, or this program cannot find its own executable or make a
/// temporary folder.
pub fn check(
    options: &CampaignArgs,
    gate: Gate,
    series: &[Series<&Loaded>],
    budget: Option<Duration>,
    choice: &Choice,
) -> Result<u8, Usage> {
    choice.require_deterministic("--check-determinism")?;
    let program = std::env::current_exe()
        .map_err(|error| Usage(format!("cannot locate this executable: {error}")))?;
    let twice = Twice { program, choice: choice.hashing_memory() };
    // No report is written, so the working directory need not be writable.
    let scratch =
        Scratch::create().map_err(|error| Usage(format!("no temporary folder: {error}")))?;
    let folder = Folder::open(Some(scratch.as_ref()), "run")?;
    let campaign = Campaign::new(options.workers.get(), folder, gate);
    let format = options.format();
    let mut runs = Vec::new();
    let mut equal = 0;
    let work = |scenario: &&Loaded, seed| (seed, twice.compare(&Job { scenario, seed }));
    campaign.run(series, budget, work, |scenario, (seed, compared)| {
        let job = Job { scenario, seed };
        console::suspend(|| compared.print(&job, format.json));
        let run = match compared {
            Compared::Equal(run) => {
                equal += usize::from(!run.was_skipped());
                *run
            }
            Compared::Differ { event: why, .. } | Compared::Broken(why) => {
                let command = check_command(&job, choice);
                RunSummary { seed, command, ..own_case(&scenario.name, Verdict::Harness, why) }
            }
        };
        let verdict = run.verdict;
        runs.push(run);
        verdict
    });
    let worst = campaign.gate.judge(&mut runs, choice);
    eprint!("{}", overruled(&runs));
    if !format.json {
        println!("{}", Tally::of(&runs).lines().join("\n"));
        println!("{equal} of {} had identical events when repeated", counted(runs.len(), "runs"));
        // The worst failure's command comes last, where it is easy to copy.
        runs.sort_by_key(|run| run.verdict);
        for run in runs.iter().filter(|run| run.has_failed() && run.overruled.is_none()) {
            println!("{}", run.command);
        }
    }
    Ok(format.finish(&campaign, worst.exit_code(), || junit(&runs, &[])))
}

impl Compared {
    fn print(&self, job: &Job<'_>, is_json: bool) {
        let scenario = &job.scenario.name;
        let seed = job.seed;
        match self {
            Compared::Equal(run) if is_json => {
                let line = serde_json::json!({
                    "scenario": scenario, "seed": seed, "servers": run.servers,
                    "deterministic": (!run.was_skipped()).then_some(true),
                    "trace_hash": hash(run), "verdict": run.verdict, "explanation": run.explanation
                });
                println!("{line}");
            }
            Compared::Equal(run) if run.was_skipped() => {
                println!("{scenario} with seed {seed} was skipped: {}", run.explanation);
            }
            Compared::Equal(run) if run.verdict == Verdict::Undecided => {
                println!("{scenario} with seed {seed} is undecided: {}", run.explanation);
            }
            Compared::Equal(_) => {}
            Compared::Differ { hashes, event } if is_json => {
                let line = serde_json::json!({
                    "scenario": scenario, "seed": seed, "deterministic": false,
                    "trace_hashes": hashes, "first_difference": event
                });
                println!("{line}");
            }
            Compared::Differ { hashes: [one, other], event } => {
                println!("{scenario} with seed {seed}: trace hashes {one} and {other}\n{event}");
            }
            Compared::Broken(what) => eprintln!("{scenario} with seed {seed}: {what}"),
        }
    }
}

fn hash(run: &RunSummary) -> String {
    run.trace_hash.map_or_else(|| "none".to_owned(), |hash| format!("{hash:016x}"))
}

/// The command that checks one job again.
fn check_command(job: &Job<'_>, choice: &Choice) -> String {
    let program = crate::output::program();
    let seed = job.seed.to_string();
    let words = [&program, "run", &job.scenario.name, "--seed", &seed, "--check-determinism"];
    let world = choice.arguments_for(job.scenario);
    command::line(words.into_iter().chain(world.iter().map(String::as_str)))
}

impl Twice {
    fn compare(&self, job: &Job<'_>) -> Compared {
        let pair = self.once(job, None).and_then(|one| Ok((one, self.once(job, None)?)));
        match pair {
            Ok((one, other)) if one.trace_hash == other.trace_hash => {
                Compared::Equal(Box::new(one))
            }
            Ok((one, other)) => {
                Compared::Differ { event: self.difference(job), hashes: [hash(&one), hash(&other)] }
            }
            Err(what) => Compared::Broken(what),
        }
    }

    /// One run in a fresh process.
    fn once(&self, job: &Job<'_>, trace: Option<&Path>) -> Result<RunSummary, String> {
        // The child's failure reports are not needed.
        let out = Scratch::create().map_err(|error| error.to_string())?;
        let mut command = fresh(&self.program);
        command.args(["run", &job.scenario.name, "--seed", &job.seed.to_string(), "--json"]);
        command.args(["--jobs", "1", "--out"]).arg(out.as_ref());
        // The arguments have all that is accepted, and no other file may add to it.
        command
            .args(self.choice.of(&job.scenario.name).arguments())
            .arg("--acknowledged=/dev/null");
        if let Some(file) = trace {
            command.arg("--trace").arg(file);
        }
        let output =
            command.output().map_err(|error| format!("{}: {error}", self.program.display()))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let found = text.lines().last().and_then(RunSummary::of_json_line);
        let found = found.filter(|run| run.trace_hash.is_some() || run.was_skipped());
        found.ok_or_else(|| {
            let stderr = String::from_utf8_lossy(&output.stderr);
            format!("a run in a fresh process reported no trace hash: {}", stderr.trim())
        })
    }

    /// Repeats both runs with full traces and describes the first difference.
    fn difference(&self, job: &Job<'_>) -> String {
        let trace = || {
            let folder = Scratch::create().map_err(|error| error.to_string())?;
            self.once(job, Some(&folder.join("trace")))?;
            std::fs::read_to_string(folder.join("trace")).map_err(|error| error.to_string())
        };
        let mut traces = Vec::new();
        for _ in 0..2 {
            match trace() {
                Ok(text) => traces.push(text.lines().map(str::to_owned).collect::<Vec<String>>()),
                Err(what) => return format!("cannot get the events: {what}"),
            }
        }
        match first_difference(&traces[0], &traces[1]) {
            Some((number, one, other)) => {
                let show =
                    |line: Option<&str>| line.unwrap_or("nothing: the run had ended").to_owned();
                let one = show(one);
                let other = show(other);
                format!("the first event that differs is number {number}\n  {one}\n  {other}")
            }
            None => {
                "on a second attempt the two runs did not differ in any traced event".to_owned()
            }
        }
    }
}

/// A command for `program` in its own process group, so that Ctrl-C does not look like its failure.
pub fn fresh(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.process_group(0);
    command
}
