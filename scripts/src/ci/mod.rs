//! `.ci/full`: lists the jobs of the table, runs those that are named, and records their results.

mod results;
mod runner;
pub mod table;

use std::path::Path;

use self::results::{JobResult, Outcome};
use self::runner::{Priority, Runner, Tally};
use self::table::{Job, Table};

const USAGE: &str = "\
usage: .ci/full                      lists the jobs, with their last results
       .ci/full [OPTION]... JOB...   runs jobs, and notes their results in .ci/results.jsonl

JOB is a name from the list, or one of these:
  quick         the jobs of .ci/run
  stale         those that have not passed on the files as they are now
  all           every job, which takes hours

  --parallel    runs simulations at a low priority, beside the jobs with real servers
  --names       runs nothing, and prints the jobs' names as JSON, for a workflow's matrix

The exit code is 0 if all passed, 1 if one failed or could not run here, and 2 for bad input.";

/// Does what the arguments of `.ci/full` ask for. Returns whether every job that was to run passed.
///
/// # Errors
///
/// If an argument is unknown, no job is named, the table or the results cannot be read, a result
/// cannot be recorded, or a job's command cannot be started.
pub fn run(root: &Path, arguments: &[&str]) -> Result<bool, String> {
    let mut is_parallel = false;
    let mut prints_names = false;
    let mut words = Vec::new();
    for argument in arguments {
        match *argument {
            "--parallel" => is_parallel = true,
            "--names" => prints_names = true,
            "--help" | "-h" => {
                println!("{USAGE}");
                return Ok(true);
            }
            word if word.starts_with('-') => {
                return Err(format!("`{word}` is not an option.\n{USAGE}"));
            }
            word => words.push(word),
        }
    }
    let text = std::fs::read_to_string(root.join(table::PATH));
    let table = Table::parse(&text.map_err(|error| format!("{}: {error}", table::PATH))?)?;
    if arguments.is_empty() {
        print!("{}", list(root, &table)?);
        return Ok(true);
    }
    let jobs = select(root, &table, &words)?;
    if prints_names {
        println!("{}", serde_json::Value::from_iter(jobs.iter().map(|job| job.name.as_str())));
        return Ok(true);
    }
    // A job that runs in real time keeps its priority, because it can fail for lack of CPU time.
    let (background, foreground) = jobs.into_iter().partition(|job| is_parallel && !job.realtime);
    run_jobs(root, &table.prelude, foreground, background)
}

/// The jobs that these words name, in the order of the table.
fn select<'a>(root: &Path, table: &'a Table, words: &[&str]) -> Result<Vec<&'a Job>, String> {
    if words.is_empty() {
        return Err(format!("No job is named.\n{USAGE}"));
    }
    let mut names = vec!["quick", "stale", "all"];
    names.extend(table.jobs.iter().map(|job| job.name.as_str()));
    if let Some(word) = words.iter().find(|word| !names.contains(word)) {
        return Err(format!("There is no job `{word}`. Choose from: {}.", names.join(", ")));
    }
    let results = results::read(root)?;
    let is_named = |job: &&Job| {
        words.iter().any(|word| match *word {
            "quick" => job.quick,
            "stale" => !results.iter().any(|last| last.job == job.name && last.is_current(root)),
            "all" => true,
            name => name == job.name,
        })
    };
    Ok(table.jobs.iter().filter(is_named).collect())
}

/// The table that `.ci/full` prints without arguments: each job with its last result.
fn list(root: &Path, table: &Table) -> Result<String, String> {
    let results = results::read(root)?;
    let mut text = format!("  {:<17} {:<30} what it checks\n", "job", "result   time commit");
    let mut stale = 0;
    for job in &table.jobs {
        let last = results.iter().find(|last| last.job == job.name);
        let is_current = last.is_some_and(|last| last.is_current(root));
        if !is_current {
            stale += 1;
        }
        let result = last
            .map_or("never run".to_owned(), |last| format!("{} {}", last.columns(), last.commit));
        let mark = if job.quick { '*' } else { ' ' };
        let age = if is_current { "" } else { "stale" };
        text += &format!("{mark} {:<17} {result:<23} {age:<6} {}\n", job.name, job.about);
    }
    Ok(format!(
        "{text}\n{stale} of {} jobs are stale: they have not passed on the files as they are now.\n\
         `.ci/full NAME` runs a job, `.ci/full stale` runs these, and `.ci/run` those with a *.\n",
        table.jobs.len()
    ))
}

/// Runs two series of jobs side by side, and prints a summary whose last line counts the tests.
#[allow(clippy::disallowed_methods, reason = "jobs are processes, outside of any run")]
fn run_jobs(
    root: &Path,
    prelude: &str,
    foreground: Vec<&Job>,
    background: Vec<&Job>,
) -> Result<bool, String> {
    let program = std::env::current_exe().expect("a process may know its own file");
    // Cargo puts the programs that the jobs need beside this one.
    let built = program.parent().expect("a file is in a directory");
    let runner = |priority| Runner { root, prelude, built, priority, test_results: Vec::new() };
    let mut normal = runner(Priority::Normal);
    let mut lowest = runner(Priority::Lowest);
    let [of_foreground, of_background] = std::thread::scope(|scope| {
        let thread = scope.spawn(|| lowest.run_all(background));
        [normal.run_all(foreground), thread.join().expect("a runner does not panic")]
    });
    let tests = Tally::of(&[normal.test_results, lowest.test_results].concat());
    Ok(summarize(&[of_foreground?, of_background?].concat(), tests))
}

/// Prints each job's result and the count of tests. Returns whether all jobs passed.
fn summarize(ended: &[JobResult], tests: Tally) -> bool {
    println!();
    for result in ended {
        println!("{:<17} {}", result.job, result.columns());
        for cause in &result.causes {
            println!("    {cause}");
        }
    }
    if tests != Tally::default() {
        println!("\n{} passed, {} failed, {} skipped", tests.passed, tests.failed, tests.ignored);
    }
    ended.iter().all(|job| job.result == Outcome::Passed)
}

#[cfg(test)]
mod tests;
