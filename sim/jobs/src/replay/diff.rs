//! Compares two runs, from the first event that differs.

use std::path::Path;

use crate::engine::{Case, Context, Named, Probe, Usage};
use detsim::language::Script;
use detsim::trace::first_difference;
use detsim_record::RunRecord;

use super::{Source, find, is_record, read_record};

/// A run, either executed or loaded from a record.
struct Run {
    name: String,
    record: RunRecord,
    /// The run's trace. It is empty if the run was loaded from a record.
    trace: Vec<String>,
}

/// The result of [`diff`].
#[derive(Debug)]
pub struct Difference {
    /// The names under which the two runs are shown.
    pub names: [String; 2],
    /// The records of the two runs.
    pub records: [RunRecord; 2],
    /// The number of the first internal event that differs, with a description of that event in
    /// each run. `None` if the traces are equal, or if a run was loaded from a record and so has no
    /// trace.
    pub first_event: Option<(u64, [String; 2])>,
}

/// Compares a run with an `other` run, or with a second run of the same scenario. The second run
/// lacks the statements that contain one of the texts in `without`.
///
/// # Errors
///
/// If a run cannot be found or read, its world is not deterministic, or no statement contains one
/// of the texts.
pub fn diff(
    context: &Context,
    source: &Source,
    other: Option<&str>,
    without: &[String],
) -> Result<Difference, Usage> {
    if other.is_none() && without.is_empty() {
        return Err(Usage(
            "--diff: name a second run, or a line of the scenario to leave out, as in \
             `--without \"kill n2\"`"
                .to_owned(),
        ));
    }
    let one = load_or_run(context, source, &[])?;
    let name = other.unwrap_or(&source.name).to_owned();
    let other = load_or_run(context, &Source { name, ..source.clone() }, without)?;
    let have_traces = !one.trace.is_empty() && !other.trace.is_empty();
    let difference = if have_traces { first_difference(&one.trace, &other.trace) } else { None };
    let first_event = difference.map(|difference| {
        let [left, right] = difference.lines;
        let events = [(left, &one), (right, &other)].map(|(line, run)| {
            let Some(line) = line else { return "nothing: the run had ended".to_owned() };
            trace_event(line, &run.record).unwrap_or_else(|| line.to_owned())
        });
        (difference.number as u64, events)
    });
    Ok(Difference {
        names: [one.name, other.name],
        records: [one.record, other.record],
        first_event,
    })
}

/// Shortens a line of a trace to its time, its member and the kind of event. The rest of the line
/// is useful only for debugging the server. `None` unless the line has a time, a source and a text.
fn trace_event(line: &str, run: &RunRecord) -> Option<String> {
    let mut parts = line.trim_start().splitn(3, ' ');
    let time = parts.next()?;
    let source = parts.next()?;
    let rest = parts.next()?;
    // A trace has nanoseconds, but microseconds are easier to read.
    let time = time.get(..time.len().saturating_sub(3))?;
    let Some(member) = source.parse().ok().and_then(|index: usize| run.history.members.get(index))
    else {
        // The source is no member. The first quoted text, if there is one, names the event.
        return Some(format!("{time} s  the world: {}", rest.split('"').nth(1).unwrap_or("event")));
    };
    let Some((direction @ ("<" | ">"), event)) = rest.split_once(' ') else {
        // The line is from the simulation's kernel or from a real server, so it has no direction.
        return Some(format!("{time} s  {}: {}", member.0, rest.split(" {").next()?));
    };
    // `TimerFired` becomes ` timer fired`.
    let mut kind = String::new();
    for letter in event.chars().take_while(char::is_ascii_alphabetic) {
        if letter.is_ascii_uppercase() {
            kind.push(' ');
        }
        kind.push(letter.to_ascii_lowercase());
    }
    let direction = if direction == "<" { "input" } else { "output" };
    Some(format!("{time} s  {direction} of {}:{kind}", member.0))
}

/// Loads a run's record, or executes the run without the statements that contain one of the texts.
fn load_or_run(context: &Context, source: &Source, without: &[String]) -> Result<Run, Usage> {
    let named = &source.name;
    let path = Path::new(named);
    if is_record(path) && without.is_empty() {
        let record = read_record(path)?;
        return Ok(Run { name: named.to_owned(), record, trace: Vec::new() });
    }
    let (found, _) = find(context, source)?;
    // `--seed` is passed to both runs, but is meant only for a file that has no seed of its own.
    let seed = found.loaded.planned_seed().unwrap_or(found.case()?.seed);
    let Named { loaded, choice, .. } = found;
    choice.require_deterministic("--diff")?;
    let mut script = loaded.script.clone();
    let name = if without.is_empty() {
        format!("{} with seed {seed}", loaded.name)
    } else {
        format!("without `{}`", without.join("` and `"))
    };
    for text in without {
        let gone = leave_out(&mut script, text);
        if gone.is_empty() || text.trim().is_empty() {
            return Err(Usage(format!("--without: no line of {named} contains `{text}`")));
        }
        for line in gone {
            context.monitor.announce(&format!("without `{line}`"));
        }
    }
    let loaded = loaded.with_script(script.lenient());
    let mut trace = Vec::new();
    let probe = Probe { trace: Some(&mut trace), ..Probe::default() };
    let record = Case { scenario: &loaded, seed, choice: &choice }.run_with(probe);
    Ok(Run { name, record, trace })
}

/// Removes the statements that contain `text`, and returns them.
fn leave_out(script: &mut Script, text: &str) -> Vec<String> {
    let removed = script.lines.extract_if(.., |line| {
        line.statement.as_ref().is_some_and(|statement| statement.to_string().contains(text))
    });
    removed.filter_map(|line| Some(line.statement?.to_string())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_removed_by_substring() {
        let text = "cluster n1 n2\nstart all\nat 1s kill n1 # kill n2\nat 2s kill n2\nrun 3s\n";
        let mut script = detsim::run::Registry::BUILT_IN.parse("test", text).expect("legal");
        let gone = leave_out(&mut script, "kill n2");
        assert_eq!(script.to_string(), text.replace("at 2s kill n2\n", ""));
        assert_eq!(gone, ["at 2s kill n2"]);
        assert!(leave_out(&mut script, "kill n3").is_empty());
    }
}
