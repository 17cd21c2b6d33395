//! `--check-determinism`: runs every seed twice in fresh processes and compares the trace hashes.
//! On a mismatch, both runs are repeated with full traces to show the first differing event.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use detsim_process::Scratch;
use detsim_record::Verdict;
use detsim_record::words::counted;
use detsim_reports::command;

use crate::Usage;
use crate::campaign::{Campaign, Job};
use crate::worlds::Choice;
use detsim::trace::first_difference;

/// The result of comparing two runs of a job.
enum Compared {
    Equal { hash: String, verdict: Verdict, command: String },
    Differ { hashes: [String; 2], event: String },
    Broken(String),
}

/// How jobs are run in fresh processes.
struct Twice {
    program: PathBuf,
    /// The options that select the world.
    world: Vec<String>,
}

/// Checks all jobs of a campaign.
///
/// # Errors
///
/// If the world is not deterministic, or this program cannot find its own executable.
pub fn check(campaign: &Campaign<'_>, is_json: bool) -> Result<u8, Usage> {
    campaign.choice.require_deterministic("--check-determinism")?;
    let world = campaign.choice.hashing_memory().arguments();
    let program = std::env::current_exe()
        .map_err(|error| Usage(format!("cannot locate this executable: {error}")))?;
    let twice = Twice { program, world };
    let mut worst = Verdict::Skipped;
    let mut failed: Vec<(Verdict, String)> = Vec::new();
    let (mut equal, mut all) = (0, 0);
    let interrupt = campaign.each(|job| twice.compare(job), &mut |job, compared, progress| {
        let (scenario, seed) = (&job.scenario.name, job.seed);
        all += 1;
        progress.done(!matches!(compared, Compared::Equal { .. }));
        progress.suspend(|| match compared {
            Compared::Equal { hash, verdict, command } => {
                equal += 1;
                worst = worst.max(verdict);
                if verdict > Verdict::Accepted {
                    failed.push((verdict, command));
                }
                if is_json {
                    let line = serde_json::json!({
                        "scenario": scenario, "seed": seed, "deterministic": true,
                        "trace_hash": hash, "verdict": verdict.name()
                    });
                    println!("{line}");
                }
            }
            Compared::Differ { hashes, event } => {
                worst = worst.max(Verdict::Harness);
                failed.push((Verdict::Harness, check_command(job, &campaign.choice)));
                if is_json {
                    let line = serde_json::json!({
                        "scenario": scenario, "seed": seed, "deterministic": false,
                        "trace_hashes": hashes, "first_difference": event
                    });
                    println!("{line}");
                } else {
                    let [one, other] = hashes;
                    println!("{scenario} with seed {seed}: traces {one} and {other}\n{event}");
                }
            }
            Compared::Broken(what) => {
                worst = worst.max(Verdict::Harness);
                eprintln!("{scenario} with seed {seed}: {what}");
            }
        });
    })?;
    if !is_json {
        println!("{equal} of {} repeated event for event", counted(all, "runs"));
    }
    // Print the worst failure's command last, where it is easy to copy.
    failed.sort_by_key(|(verdict, _)| *verdict);
    if !is_json {
        failed.iter().for_each(|(_, command)| println!("{command}"));
    }
    Ok(interrupt.code(worst.exit_code()))
}

/// The command that checks one job again.
fn check_command(job: &Job<'_>, choice: &Choice) -> String {
    let (program, seed) = (crate::output::program(), job.seed.to_string());
    let words = [&program, "run", &job.scenario.name, "--seed", &seed, "--check-determinism"];
    let world = choice.arguments_for(job.scenario);
    command::line(words.into_iter().chain(world.iter().map(String::as_str)))
}

impl Twice {
    fn compare(&self, job: &Job<'_>) -> Compared {
        let pair = self.once(job, None).and_then(|one| Ok((one, self.once(job, None)?)));
        let ((one, line), (other, _)) = match pair {
            Ok(pair) => pair,
            Err(what) => return Compared::Broken(what),
        };
        if one == other {
            let verdict =
                line.get("verdict").cloned().and_then(|it| serde_json::from_value(it).ok());
            let command =
                line.get("command").and_then(Value::as_str).unwrap_or_default().to_owned();
            let verdict = verdict.unwrap_or(Verdict::Harness);
            return Compared::Equal { hash: one, verdict, command };
        }
        Compared::Differ { event: self.difference(job), hashes: [one, other] }
    }

    /// One run in a fresh process: its trace hash, and its line of JSON.
    fn once(&self, job: &Job<'_>, trace: Option<&Path>) -> Result<(String, Value), String> {
        // The child's failure reports are not needed.
        let out = Scratch::create().map_err(|error| error.to_string())?;
        let mut command = fresh(&self.program);
        command.args(["run", &job.scenario.name, "--seed", &job.seed.to_string(), "--json"]);
        command.args(["--jobs", "1", "--out"]).arg(out.as_ref()).args(&self.world);
        if let Some(file) = trace {
            command.arg("--trace").arg(file);
        }
        let output =
            command.output().map_err(|error| format!("{}: {error}", self.program.display()))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let line: Option<Value> = text.lines().last().and_then(|it| serde_json::from_str(it).ok());
        let hash = |line: &Value| line.get("trace_hash")?.as_str().map(str::to_owned);
        let found = line.and_then(|line| Some((hash(&line)?, line)));
        found.ok_or_else(|| {
            let stderr = String::from_utf8_lossy(&output.stderr);
            format!("a run in a fresh process reported no trace: {}", stderr.trim())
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
                let (one, other) = (show(one), show(other));
                format!("the first event that differs is number {number}\n  {one}\n  {other}")
            }
            None => {
                "on a second attempt the two runs did not differ in any traced event".to_owned()
            }
        }
    }
}

/// A command for `program` in its own process group, so that Ctrl-C lets it finish.
pub fn fresh(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.process_group(0);
    command
}
