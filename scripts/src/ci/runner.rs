//! Runs jobs one after another: first what each needs, then its steps.
#![allow(clippy::disallowed_types, reason = "how long a job takes is part of its result")]

use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Instant;

use super::results::{self, JobResult, Outcome};
use super::table::Job;
use crate::peers::NO_SKIPS;

/// The exit code of `need.sh` for something that this machine cannot get.
const UNAVAILABLE: i32 = 75;

/// Tests by result, as `cargo test` has counted them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub passed: u64,
    pub failed: u64,
    pub ignored: u64,
}

impl Tally {
    /// Adds up the closing lines of test programs, such as
    /// `test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured`.
    pub fn of(lines: &[String]) -> Tally {
        let count = |label: &str| {
            let parts = lines.iter().flat_map(|line| line.split(['.', ';']));
            parts.filter_map(|part| part.strip_suffix(label)?.trim().parse::<u64>().ok()).sum()
        };
        Tally { passed: count("passed"), failed: count("failed"), ignored: count("ignored") }
    }
}

/// The CPU priority of a job's commands, as an argument of `nice`.
#[derive(Clone, Copy)]
pub enum Priority {
    Normal = 0,
    Lowest = 19,
}

/// Runs jobs, and passes their output on.
pub struct Runner<'a> {
    /// The repository.
    pub root: &'a Path,
    /// Bash code that precedes each step.
    pub prelude: &'a str,
    /// The directory of Cargo's programs.
    pub built: &'a Path,
    /// The priority of all commands.
    pub priority: Priority,
    /// The closing line of each test program so far.
    pub test_results: Vec<String>,
}

impl Runner<'_> {
    /// Runs the jobs in order, and records each result as soon as it is known.
    ///
    /// # Errors
    ///
    /// If a command cannot be started, its output cannot be read, or a result cannot be recorded.
    pub fn run_all(&mut self, jobs: Vec<&Job>) -> Result<Vec<JobResult>, String> {
        let mut ended = Vec::new();
        for job in jobs {
            let result = self.run(job).map_err(|error| format!("{}: {error}", job.name))?;
            results::record(self.root, &result)?;
            ended.push(result);
        }
        Ok(ended)
    }

    /// Runs a job. If one of its needs is not met, no step runs. A step that fails does not stop
    /// the later ones.
    fn run(&mut self, job: &Job) -> io::Result<JobResult> {
        let commit = results::commit(self.root);
        let job_result = |result, seconds, causes| JobResult {
            job: job.name.clone(),
            result,
            commit,
            seconds,
            causes,
        };
        for need in &job.needs {
            println!("\n== {} needs {need}", job.name);
            let status = self.execute(self.bash().arg(".ci/need.sh").args(need.split(' ')))?;
            let outcome = match status.code() {
                Some(0) => continue,
                Some(UNAVAILABLE) => Outcome::NotRun,
                _ => Outcome::Failed,
            };
            return Ok(job_result(outcome, 0, vec![format!("needs {need}")]));
        }
        let began = Instant::now();
        let mut failed = Vec::new();
        for step in &job.steps {
            println!("\n== {}: {step}", job.name);
            let has_passed = self.run_step(step)?;
            if !has_passed {
                failed.push(step.clone());
            }
        }
        let outcome = if failed.is_empty() { Outcome::Passed } else { Outcome::Failed };
        Ok(job_result(outcome, began.elapsed().as_secs(), failed))
    }

    /// Runs a step, and returns whether it succeeded.
    fn run_step(&mut self, step: &str) -> io::Result<bool> {
        let earlier = self.test_results.len();
        let script = format!("{}\n{step}", self.prelude);
        let status = self.execute(self.bash().args(["-euo", "pipefail", "-c", &script]))?;
        // Cargo succeeds if a filter matches nothing, as after a test was renamed.
        let closing = &self.test_results[earlier..];
        if status.success() && !closing.is_empty() && Tally::of(closing).passed == 0 {
            println!("This step fails, because it selected no test.");
            return Ok(false);
        }
        Ok(status.success())
    }

    /// Returns a command that starts bash in the environment of a job. The programs that Cargo has
    /// built (`$BUILT`) and those that `need.sh` has installed (`$TOOLS`) come first on its `PATH`.
    fn bash(&self) -> Command {
        let tools = self.built.with_file_name("tools");
        let inherited = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("nice");
        command.args(["-n", &(self.priority as u8).to_string(), "bash"]);
        command.env("PATH", format!("{}:{}:{inherited}", self.built.display(), tools.display()));
        command.env("BUILT", self.built).env("TOOLS", tools);
        command.env(NO_SKIPS, "1").env("CARGO_TERM_COLOR", "never");
        command.current_dir(self.root).stdin(Stdio::null()).stdout(Stdio::piped());
        command
    }

    /// Runs a command, prints its output, and keeps the closing lines of its test programs.
    fn execute(&mut self, command: &mut Command) -> io::Result<ExitStatus> {
        let mut child = command.spawn()?;
        for line in BufReader::new(child.stdout.take().expect("the output is piped")).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            println!("{line}");
            if line.starts_with("test result: ") {
                self.test_results.push(line);
            }
        }
        child.wait()
    }
}
