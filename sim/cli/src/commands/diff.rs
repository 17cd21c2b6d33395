//! `detsim diff`: two runs side by side, from the first event that differs.

use std::path::Path;

use clap::Args;
use detsim::language::Script;
use detsim::run::planned_seed;
use detsim::trace::first_difference;
use detsim_campaign::job::{Job, Keep, run_one};
use detsim_campaign::library::Loaded;
use detsim_campaign::{Named, Usage};
use detsim_record::RunRecord;
use detsim_reports::story;

use super::explain::{is_record, read_record};
use crate::args::WorldArgs;

/// The command line.
#[derive(Args, Debug)]
pub struct Diff {
    /// A scenario's name or file, or the `.plan`, `.json` or `.html` file of a run.
    one: String,
    /// The run to compare with.
    other: Option<String>,
    /// Remove the plan's lines that contain this text, and compare that run with the original.
    #[arg(long, value_name = "TEXT", conflicts_with = "other")]
    without: Vec<String>,
    /// The seed, when a file does not name it.
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    world: WorldArgs,
}

/// A run, either executed or loaded from a record.
struct Run {
    name: String,
    record: RunRecord,
    /// Its trace; empty if it was loaded.
    trace: Vec<String>,
}

/// Prints the comparison. A difference is not a failure.
pub(crate) fn diff(command: &Diff) -> Result<u8, Usage> {
    let one = find(command, &command.one, &[])?;
    if command.other.is_none() && command.without.is_empty() {
        let what = "name another run, or part of a line to leave out: `--without \"kill n2\"`";
        return Err(Usage(what.to_owned()));
    }
    let named = command.other.as_deref().unwrap_or(&command.one);
    let other = find(command, named, &command.without)?;
    let names = [&one.name[..], &other.name[..]];
    let environments = other.record.environment.as_ref().zip(one.record.environment.as_ref());
    if let Some(change) = environments.and_then(|(other, one)| other.change_since(one)) {
        println!("from the first run to the second, {change}");
    }
    print!("{}", story::compare::render([&one.record, &other.record], names));
    if one.trace.is_empty() || other.trace.is_empty() {
        return Ok(0);
    }
    if let Some((number, left, right)) = first_difference(&one.trace, &other.trace) {
        println!("\nthe first difference is internal event {number}, which clients cannot see");
        let [left, right] = [(left, &one), (right, &other)].map(|(line, run)| {
            let event = line.and_then(|line| trace_event(line, &run.record));
            event.unwrap_or_else(|| "nothing: the run had ended".to_owned())
        });
        if left == right {
            println!("  {left}, with different content");
        } else {
            println!("  {left}\n  {right}");
        }
        println!("`detsim replay --trace FILE` writes every such event in full");
    }
    Ok(0)
}

/// The time, member and kind of a line of a trace, whose content is for those who debug a member.
fn trace_event(line: &str, run: &RunRecord) -> Option<String> {
    let mut parts = line.trim_start().splitn(3, ' ');
    let time = parts.next()?;
    let source = parts.next()?;
    let rest = parts.next()?;
    let time = time.get(..time.len().saturating_sub(3))?;
    let Some(member) = source.parse().ok().and_then(|it: usize| run.history.members.get(it)) else {
        return Some(format!("{time} s  the world: {}", rest.split('"').nth(1).unwrap_or("event")));
    };
    let Some((direction @ ("<" | ">"), event)) = rest.split_once(' ') else {
        // What the kernel saw of it, or a real server.
        return Some(format!("{time} s  {}: {}", member.0, rest.split(" {").next()?));
    };
    let mut kind = String::new();
    for letter in event.chars().take_while(char::is_ascii_alphabetic) {
        kind.extend(letter.is_ascii_uppercase().then_some(' '));
        kind.push(letter.to_ascii_lowercase());
    }
    let direction = if direction == "<" { "input" } else { "output" };
    Some(format!("{time} s  {direction} of {}:{kind}", member.0))
}

/// Loads a run's record, or executes the run.
fn find(command: &Diff, named: &str, without: &[String]) -> Result<Run, Usage> {
    let path = Path::new(named);
    if is_record(path) && without.is_empty() {
        let record = read_record(path)?;
        return Ok(Run { name: named.to_owned(), record, trace: Vec::new() });
    }
    let found = command.world.find_run(named, command.seed)?;
    // A seed in the file takes precedence over `--seed`.
    let seed = planned_seed(&found.loaded.script).unwrap_or(found.job()?.seed);
    let Named { loaded, choice, .. } = found;
    choice.require_deterministic("diff")?;
    let mut script = loaded.script;
    let mut name = format!("{} with seed {seed}", loaded.name);
    for text in without {
        let (rest, gone) = leave_out(&script, text);
        if gone.is_empty() || text.trim().is_empty() {
            return Err(Usage(format!("no line of {named} contains `{text}`")));
        }
        gone.iter().for_each(|line| println!("without `{line}`"));
        script = rest;
        name = format!("without `{text}`");
    }
    let loaded = Loaded::new(&loaded.name, script);
    let (record, trace) = run_one(&Job { scenario: &loaded, seed }, &choice, Keep::Trace);
    Ok(Run { name, record, trace })
}

/// Removes the statements that contain `text`; returns the new script and the removed lines.
fn leave_out(script: &Script, text: &str) -> (Script, Vec<String>) {
    let mut rest = script.clone();
    let mut gone = Vec::new();
    rest.lines.retain(|line| {
        let statement = line.statement.as_ref().map(ToString::to_string);
        let statement = statement.filter(|statement| statement.contains(text));
        gone.extend(statement.clone());
        statement.is_none()
    });
    (rest, gone)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_campaign::library::read;

    #[test]
    fn lines_are_removed_by_substring() {
        let text = "cluster n1 n2\nstart all\nat 1s kill n1 # kill n2\nat 2s kill n2\nrun 3s\n";
        let script = read("test", text).expect("legal");
        let (rest, gone) = leave_out(&script, "kill n2");
        assert_eq!(rest.to_string(), text.replace("at 2s kill n2\n", ""));
        assert_eq!(gone, ["at 2s kill n2"]);
        assert!(leave_out(&script, "kill n3").1.is_empty());
    }
}
