//! CI stages: commands that must succeed, with their durations and test counts.
#![allow(clippy::disallowed_types, reason = "how long a stage takes is part of its report")]

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How a stage ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The stage succeeded.
    Passed,
    /// The stage was skipped at the user's request.
    Skipped(String),
    /// The stage failed, for this reason.
    Failed(String),
}

/// A stage that was run.
#[derive(Clone, Debug)]
pub struct Stage {
    /// Its name.
    pub name: String,
    /// How it ended.
    pub ending: Ending,
    /// When it began.
    began: Instant,
    /// How long it took.
    pub took: Duration,
    /// The stage's test counts.
    pub tests: Tally,
}

/// The time from the first start to the last end. Stages may overlap.
pub fn elapsed(stages: &[Stage]) -> Duration {
    let start = stages.iter().map(|stage| stage.began).min();
    let end = stages.iter().map(|stage| stage.began + stage.took).max();
    start.zip(end).map_or(Duration::ZERO, |(start, end)| end - start)
}

/// Tests by result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Tally {
    pub passed: u64,
    pub failed: u64,
    pub skipped: u64,
}

impl Tally {
    /// Adds the counts from a `cargo test` summary line. Other lines are ignored.
    pub fn read(&mut self, line: &str) {
        let Some(counts) = line.strip_prefix("test result: ") else { return };
        for part in counts.split(['.', ';']) {
            let mut words = part.split_whitespace();
            let (Some(count), Some(what)) = (words.next(), words.next()) else { continue };
            let Ok(count) = count.parse::<u64>() else { continue };
            match what {
                "passed" => self.passed += count,
                "failed" => self.failed += count,
                "ignored" => self.skipped += count,
                _ => {}
            }
        }
    }

    /// The sum of two tallies.
    #[must_use]
    pub fn and(self, other: Tally) -> Tally {
        Tally {
            passed: self.passed + other.passed,
            failed: self.failed + other.failed,
            skipped: self.skipped + other.skipped,
        }
    }
}

/// Stages in their order, each run when it is added.
#[derive(Debug, Default)]
pub struct Stages {
    /// Skip all stages before this one.
    from: Option<String>,
    /// Skip all stages that none of these words names, unless there is none.
    only: Vec<String>,
    done: Vec<Stage>,
    /// Whether commands run at the lowest CPU priority.
    is_background: bool,
}

impl Stages {
    /// Runs all stages, or only those starting at `from`, or only those that `only` names.
    pub fn new(from: Option<&str>, only: &[&str]) -> Stages {
        let only = only.iter().map(|it| (*it).to_owned()).collect();
        Stages { from: from.map(str::to_owned), only, ..Stages::default() }
    }

    /// Whether the named stage should run.
    fn begins(&mut self, name: &str) -> bool {
        self.from.take_if(|from| from == name);
        self.from.is_none() && (self.only.is_empty() || self.only.iter().any(|it| names(it, name)))
    }

    fn add(&mut self, name: &str, run: impl FnOnce() -> Stage) {
        let is_run = self.begins(name);
        let left_out = || function(name, || Ending::Skipped("left out".to_owned()));
        self.done.push(if is_run { run() } else { left_out() });
    }

    /// Runs a command as a stage.
    pub fn command(&mut self, name: &str, line: &mut Command) {
        match self.is_background {
            true => self.add(name, || command(name, &mut niced(line))),
            false => self.add(name, || command(name, line)),
        }
    }

    /// Runs CPU-bound stages in the background of stages that mostly wait. If the `from` stage has
    /// not been reached yet, the two series run sequentially.
    #[allow(clippy::disallowed_methods, reason = "stages are processes, outside of any run")]
    pub fn in_parallel(
        &mut self,
        waiting: impl FnOnce(&mut Stages),
        computing: impl FnOnce(&mut Stages) + Send,
    ) {
        if self.from.is_some() {
            waiting(self);
            return computing(self);
        }
        let mut background =
            Stages { is_background: true, only: self.only.clone(), ..Stages::default() };
        std::thread::scope(|scope| {
            scope.spawn(|| computing(&mut background));
            waiting(self);
        });
        self.done.append(&mut background.done);
    }

    /// Runs a function as a stage.
    pub fn function(&mut self, name: &str, run: impl FnOnce() -> Ending) {
        self.add(name, || function(name, run));
    }

    /// The stages' results, or an error if no stage matched `from` or a word of `only`.
    pub fn finish(self) -> Result<Vec<Stage>, String> {
        let is_unknown = |word: &String| !self.done.iter().any(|stage| names(word, &stage.name));
        match self.from.or(self.only.into_iter().find(is_unknown)) {
            None => Ok(self.done),
            Some(word) => {
                let all: Vec<&str> = self.done.iter().map(|stage| &*stage.name).collect();
                Err(format!("there is no stage {word:?} among these: {}", all.join(", ")))
            }
        }
    }
}

/// Whether these words begin a stage's name, as `sandbox` does that of `sandbox 3.7`.
fn names(words: &str, stage: &str) -> bool {
    stage.strip_prefix(words).is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '/']))
}

/// Runs a command as a stage, passing its output through.
fn command(name: &str, command: &mut Command) -> Stage {
    println!("\n== {name}: {}", command_line(command));
    let began = Instant::now();
    let mut tests = Tally::default();
    let ending = follow(command, &mut tests).unwrap_or_else(|error| {
        Ending::Failed(format!("{}: {error}", command.get_program().to_string_lossy()))
    });
    Stage { name: name.to_owned(), ending, began, took: began.elapsed(), tests }
}

/// The same command at the lowest priority.
fn niced(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    nice.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    nice.current_dir(command.get_current_dir().unwrap_or(".".as_ref()));
    nice
}

fn function(name: &str, run: impl FnOnce() -> Ending) -> Stage {
    println!("\n== {name}");
    let began = Instant::now();
    let ending = run();
    Stage { name: name.to_owned(), ending, began, took: began.elapsed(), tests: Tally::default() }
}

fn command_line(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

fn follow(command: &mut Command, tests: &mut Tally) -> std::io::Result<Ending> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
    let output = child.stdout.take().expect("it is piped");
    for line in BufReader::new(output).split(b'\n') {
        let line = line?;
        tests.read(&String::from_utf8_lossy(&line));
        let mut ours = std::io::stdout().lock();
        ours.write_all(&line)?;
        ours.write_all(b"\n")?;
    }
    let status = child.wait()?;
    Ok(if status.success() { Ending::Passed } else { Ending::Failed(status.to_string()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_time_is_counted_once() {
        let (base, seconds) = (function("base", || Ending::Passed), Duration::from_secs);
        let stages = [(1, 5), (0, 4)].map(|(start, took)| Stage {
            began: base.began + seconds(start),
            took: seconds(took),
            ..base.clone()
        });
        assert_eq!(elapsed(&stages), seconds(6));
    }

    #[test]
    fn test_summary_lines_are_added_up() {
        let mut tally = Tally::default();
        for line in [
            "test result: ok. 23 passed; 0 failed; 1 ignored; 0 measured; 4 filtered out; finished in 0.00s",
            "test result: FAILED. 6 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out",
            "test 99 passed ... ok",
        ] {
            tally.read(line);
        }
        assert_eq!(tally, Tally { passed: 29, failed: 2, skipped: 1 });
    }

    #[test]
    fn a_run_resumes_from_the_named_stage() {
        let run = |from| {
            let mut stages = Stages::new(from, &[]);
            stages.command("first", &mut Command::new("false"));
            stages.function("second", || Ending::Passed);
            stages.finish()
        };
        let endings = |from| run(from).map(|all| all.into_iter().map(|it| it.ending).collect());
        let left_out = Ending::Skipped("left out".to_owned());
        assert_eq!(endings(Some("second")), Ok(vec![left_out, Ending::Passed]));
        let unknown = "there is no stage \"third\" among these: first, second";
        assert_eq!(run(Some("third")).unwrap_err(), unknown);
    }

    #[test]
    fn only_the_named_stages_run_and_a_typo_is_an_error() {
        let run = |only| {
            let mut stages = Stages::new(None, only);
            stages.in_parallel(
                |stages| stages.function("build tests", || Ending::Passed),
                |stages| stages.function("builder", || Ending::Passed),
            );
            stages.finish()
        };
        let passed = run(&["build"]).unwrap().into_iter().filter(|it| it.ending == Ending::Passed);
        assert_eq!(Vec::from_iter(passed.map(|it| it.name)), ["build tests"]);
        assert!(run(&["build", "tests"]).unwrap_err().starts_with("there is no stage \"tests\""));
    }

    #[test]
    fn a_failure_in_the_background_counts() {
        let mut stages = Stages::default();
        let mut fails = Command::new("sh");
        fails.args(["-c", "exit $CODE"]).env("CODE", "3");
        stages.in_parallel(
            |stages| stages.function("waits", || Ending::Passed),
            |stages| stages.command("computes", &mut fails),
        );
        let endings: Vec<_> = stages.finish().unwrap().into_iter().map(|it| it.ending).collect();
        assert_eq!(endings, [Ending::Passed, Ending::Failed("exit status: 3".to_owned())]);
    }

    #[test]
    fn a_command_that_fails_or_does_not_exist_fails_its_stage() {
        let failed = command("false", &mut Command::new("false"));
        assert_eq!(failed.ending, Ending::Failed("exit status: 1".to_owned()));
        let missing = command("missing", &mut Command::new("no-such-command-anywhere"));
        assert!(matches!(missing.ending, Ending::Failed(_)));
    }
}
