//! Repeats a run to check its determinism, in a fresh process if the context has a program for it.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::{fs, io};

use crate::engine::{Case, Choice, Context, Probe, budget, interrupt};
use detsim_outcomes::run_summary::RunSummary;
use detsim_process::Scratch;

/// Does a run again. Returns its summary as the judge has left it, and its trace if `keeps_trace`.
///
/// # Errors
///
/// If the fresh process fails or reports no trace hash. The error is a sentence for the user.
pub fn repeat(
    context: &Context,
    case: &Case<'_>,
    keeps_trace: bool,
) -> Result<(RunSummary, Vec<String>), String> {
    let Some(program) = &context.executable else {
        let mut trace = Vec::new();
        let probe = Probe { trace: keeps_trace.then_some(&mut trace), ..Probe::default() };
        return Ok((RunSummary::of(&case.run_with(probe)), trace));
    };
    in_fresh_process(program, case, keeps_trace).map_err(|error| error.to_string())
}

fn in_fresh_process(
    program: &Path,
    case: &Case<'_>,
    keeps_trace: bool,
) -> io::Result<(RunSummary, Vec<String>)> {
    let scratch = Scratch::create()?;
    let mut command = Command::new(program);
    // In its own process group, the child does not get Ctrl-C, which would look like a failed run.
    command.process_group(0).arg("run");
    if case.scenario.is_drawn() {
        let file = scratch.join("again.scenario");
        fs::write(&file, case.scenario.text())?;
        command.arg(file);
    } else {
        command.arg(case.scenario.address());
    }
    let summary = scratch.join("summary");
    command.args(["--seed", &case.seed.to_string(), "--judged"]).arg(&summary);
    // The arguments already contain all criteria, so the file of muted failures must not add any.
    command.args(local_arguments(case.world())).arg("--muted=/dev/null");
    let trace = scratch.join("trace");
    if keeps_trace {
        command.arg("--trace").arg(&trace);
    }
    let output = output_within_budget(command)?;
    if !output.status.success() {
        // A signal to the whole job may have ended the child, and this process gets it next.
        interrupt::wait_for_own_signal();
    }
    let run = fs::read(summary).ok().and_then(|json| serde_json::from_slice(&json).ok());
    let Some(run) = run.filter(|run: &RunSummary| run.trace_hash.is_some() || run.was_skipped())
    else {
        let why = String::from_utf8_lossy(&output.stderr);
        let what = format!("a run in a fresh process reported no trace hash: {}", why.trim());
        return Err(io::Error::other(what));
    };
    let trace = if keeps_trace { fs::read_to_string(trace)? } else { String::new() };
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

/// Runs a command that prints little, and kills it when the budget ends.
#[allow(clippy::disallowed_methods, reason = "it waits for a process, outside of the runs")]
fn output_within_budget(mut command: Command) -> io::Result<Output> {
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    while budget::left().is_some() && child.try_wait()?.is_none() {
        if budget::cuts() {
            child.kill()?;
            child.wait()?;
            return Err(io::Error::other(budget::SPENT));
        }
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
    child.wait_with_output()
}

/// A trace hash as reports show it.
pub fn show_hash(trace_hash: Option<u64>) -> String {
    trace_hash.map_or_else(|| "none".to_owned(), |hash| format!("{hash:016x}"))
}
