//! Prints two runs side by side, starting at their first difference.

use super::moments::moments;
use super::{Event, Story};
use crate::render::html::grouped;
use detsim_outcomes::run_summary::why_not_failed;
use detsim_record::RunRecord;
use detsim_record::words::{self, seconds};

/// Maximum numbers of rows shown from the first difference, and of later story events.
const ROWS_MAX: usize = 10;
const EVENTS_MAX: usize = 24;
/// Column width in characters.
const WIDTH: usize = 58;
/// Equal events of the two runs share a row if they are this close, in nanoseconds.
const SAME_NS: u64 = 1_000_000;

/// Renders two runs side by side under the given headings.
pub fn render(runs: [&RunRecord; 2], headings: [&str; 2]) -> String {
    let [left, right] = runs.map(moments);
    let longest = left.len().max(right.len());
    let mut text = row("", headings.map(str::to_owned)) + &row("", runs.map(verdict));
    let both = |index| [left.get(index), right.get(index)];
    let Some(identical) = (0..longest).find(|&index| left.get(index) != right.get(index)) else {
        let count = grouped(longest as u64);
        return text + &format!("\nall {count} client, fault and member events are identical\n");
    };
    let times = both(identical).into_iter().flatten().map(|(time, _)| *time);
    let parted = times.min().expect("one of the runs has the event that differs");
    let count = grouped(identical as u64);
    let when = seconds(parted, 6);
    text += &format!("\nidentical until {when} s: {count} client, fault and member events\n");
    for index in (identical..longest).take(ROWS_MAX) {
        let cells = both(index).map(|moment| {
            moment.map_or_else(String::new, |(time, what)| format!("{} {what}", seconds(*time, 6)))
        });
        text += &row("", cells);
    }
    text + &later_events(runs, parted)
}

/// Merges the events of both runs that had not ended before the time `from`, in chronological
/// order.
fn later_events(runs: [&RunRecord; 2], from: u64) -> String {
    let [mut left, mut right] = runs.map(|run| {
        let events = Story::of(run).events.into_iter();
        events.filter(move |event| event.to.is_none_or(|to| to >= from)).peekable()
    });
    let mut text = "\nwhat happened then\n".to_owned();
    for _ in 0..EVENTS_MAX {
        let events = match (left.peek(), right.peek()) {
            (Some(one), Some(other)) if is_same(one, other) => [left.next(), right.next()],
            (Some(one), Some(other)) if one.from > other.from => [None, right.next()],
            (Some(_), _) => [left.next(), None],
            (None, _) => [None, right.next()],
        };
        let Some(time) = events.iter().flatten().map(|event| event.from).min() else { break };
        let cells = events.map(|event| event.as_ref().map_or_else(String::new, Event::describe));
        text += &row(&format!("{} s", seconds(time, 3)), cells);
    }
    let more = left.count() + right.count();
    if more > 0 {
        text += &format!("and {more} more\n");
    }
    text
}

/// Whether two events of different runs share a row.
fn is_same(one: &Event, other: &Event) -> bool {
    one.from.abs_diff(other.from) < SAME_NS && one.describe() == other.describe()
}

/// Formats a line with a cell for each run. A cell shows as much of its first line as fits.
fn row(label: &str, cells: [String; 2]) -> String {
    let [left, right] =
        cells.map(|cell| words::cut(cell.lines().next().unwrap_or_default(), WIDTH - 1));
    format!("{label:>11} {left:<WIDTH$} | {right}\n")
}

fn verdict(run: &RunRecord) -> String {
    if why_not_failed(run).is_some() {
        return format!("{}, with a violation that the scenario expects", run.verdict.name());
    }
    match run.signature.as_str() {
        "" => run.verdict.name().to_owned(),
        signature => format!("{}: {signature}", run.verdict.name()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::samples::{RecordBuilder, stale_read};

    #[test]
    fn equal_runs_are_reported_as_identical() {
        let run = stale_read();
        let text = render([&run, &run], ["before", "after"]);
        assert!(text.contains("events are identical"), "{text}");
    }

    #[test]
    fn runs_are_shown_from_their_first_difference() {
        let run = |value: &str| {
            let mut history = RecordBuilder::new(1);
            history.put(1, 1_000, "k", "same");
            history.put(1, 2_000, "k", value);
            history.run
        };
        let text = render([&run("one"), &run("other")], ["before", "after"]);
        let line = |what: &str| {
            let line = text.lines().find(|line| line.contains(what));
            line.unwrap_or_else(|| panic!("no {what} in {text}"))
        };
        assert!(line("identical until").starts_with("identical until 2.000000 s"), "{text}");
        assert!(line("put k = one").contains("put k = other"), "{text}");
        assert!(!text.contains("same"), "{text}");
    }
}
