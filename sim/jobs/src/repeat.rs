//! Repeats a run to check its determinism, in a fresh process if the context has a program for it.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use crate::engine::job::run_one;
use crate::engine::{Choice, Context, Job, Keep, interrupt};
use detsim_process::Scratch;
use detsim_results::json_line;
use detsim_results::run_summary::RunSummary;

/// Does a run again. Returns its summary, and its trace if `keep` asks for that.
///
/// # Errors
///
/// If the fresh process fails or reports no trace hash. The error is a sentence for the user.
pub fn repeat(
    context: &Context,
    job: &Job<'_>,
    choice: &Choice,
    keep: Keep,
) -> Result<(RunSummary, Vec<String>), String> {
    let Some(program) = &context.executable else {
        let (record, trace) = run_one(job, choice, keep);
        return Ok((RunSummary::of(&record), trace));
    };
    in_fresh_process(program, job, choice, keep).map_err(|error| error.to_string())
}

fn in_fresh_process(
    program: &Path,
    job: &Job<'_>,
    choice: &Choice,
    keep: Keep,
) -> io::Result<(RunSummary, Vec<String>)> {
    let scratch = Scratch::create()?;
    let mut command = Command::new(program);
    // In its own process group, the child does not get Ctrl-C, which would look like a failed run.
    command.process_group(0).arg("run");
    if job.scenario.is_drawn() {
        let file = scratch.join("again.scenario");
        fs::write(&file, job.scenario.text())?;
        command.arg(file);
    } else {
        command.arg(&job.scenario.name);
    }
    command.args(["--seed", &job.seed.to_string(), "--json", "--jobs", "1", "--out"]);
    command.arg(scratch.join("out"));
    // The arguments already contain all criteria, so the file of muted failures must not add any.
    command.args(local_arguments(choice.of(&job.scenario.name))).arg("--muted=/dev/null");
    let trace = scratch.join("trace");
    if keep == Keep::Trace {
        command.arg("--trace").arg(&trace);
    }
    let output = command.output()?;
    if !output.status.success() {
        // A signal to the whole job may have ended the child, and this process gets it next.
        interrupt::wait_for_own_signal();
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let run = text.lines().last().and_then(json_line::parse);
    let Some(run) = run.filter(|run| run.trace_hash.is_some() || run.was_skipped()) else {
        let why = String::from_utf8_lossy(&output.stderr);
        let what = format!("a run in a fresh process reported no trace hash: {}", why.trim());
        return Err(io::Error::other(what));
    };
    let trace = if keep == Keep::Trace { fs::read_to_string(trace)? } else { String::new() };
    Ok((run, trace.lines().map(str::to_owned).collect()))
}

/// The arguments that select a world, with each server named by its path. Printed commands name a
/// release by its version, but that would not find a binary that is not in detsim's cache.
fn local_arguments(choice: &Choice) -> Vec<String> {
    let mut arguments = choice.arguments();
    for server in choice.environment().iter().flat_map(|environment| &environment.servers) {
        let named = arguments.iter_mut().find(|argument| **argument == server.argument());
        if let Some((argument, path)) = named.zip(server.path.as_ref()) {
            *argument = format!("{}={}", server.name, path.display());
        }
    }
    arguments
}

/// A trace hash as reports show it.
pub fn show_hash(trace_hash: Option<u64>) -> String {
    trace_hash.map_or_else(|| "none".to_owned(), |hash| format!("{hash:016x}"))
}
