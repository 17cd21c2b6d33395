//! Prints two runs side by side, starting at their first difference.

use super::moments::moments;
use super::{Event, Story};
use crate::render::html::grouped;
use detsim_record::RunRecord;
use detsim_record::words::{self, seconds};
use detsim_results::run_summary::why_not_failed;

/// Maximum numbers of rows shown from the first difference, and of later story events.
const ROWS_MAX: usize = 10;
const EVENTS_MAX: usize = 24;
/// Column width in characters.
const WIDTH: usize = 58;
/// Equal events of the two runs share a row if they are this close, in nanoseconds.
const SAME_NS: u64 = 1_000_000;

/// Renders two runs side by side under the given headings.
pub fn render([one, other]: [&RunRecord; 2], [first, second]: [&str; 2]) -> String {
    let left = moments(one);
    let right = moments(other);
    let longest = left.len().max(right.len());
    let mut text = String::new();
    row(&mut text, "", first, second);
    row(&mut text, "", &verdict(one), &verdict(other));
    let Some(at) = (0..longest).find(|&at| left.get(at) != right.get(at)) else {
        let count = grouped(longest as u64);
        text += &format!("\nall {count} client, fault and member events are identical\n");
        return text;
    };
    let times = [left.get(at), right.get(at)].into_iter().flatten().map(|(time, _)| *time);
    let parted = times.min().expect("one of the runs has the event that differs");
    let count = grouped(at as u64);
    let when = seconds(parted, 6);
    text += &format!("\nidentical until {when} s: {count} client, fault and member events\n");
    for at in at..(at + ROWS_MAX).min(longest) {
        let rendered = |moments: &[(u64, String)]| {
            let moment = moments.get(at);
            moment.map_or_else(String::new, |(at, what)| format!("{} {what}", seconds(*at, 6)))
        };
        row(&mut text, "", &rendered(&left), &rendered(&right));
    }
    let stories = [Story::of(one), Story::of(other)];
    later(&mut text, stories.each_ref().map(|story| &story.events[..]), parted);
    text
}

/// Lists both runs' events since `from`, in chronological order.
fn later(text: &mut String, [one, other]: [&[Event]; 2], from: u64) {
    let is_later = |event: &&Event| event.to.unwrap_or(u64::MAX) >= from;
    let mut left = one.iter().filter(is_later).peekable();
    let mut right = other.iter().filter(is_later).peekable();
    text.push_str("\nwhat happened then\n");
    for _ in 0..EVENTS_MAX {
        if left.peek().is_none() && right.peek().is_none() {
            return;
        }
        let [left_at, right_at] =
            [left.peek(), right.peek()].map(|next| next.map_or(u64::MAX, |event| event.from));
        let is_same = left_at.abs_diff(right_at) < SAME_NS
            && left.peek().map(|event| event.describe())
                == right.peek().map(|event| event.describe());
        let one = if is_same || left_at <= right_at { left.next() } else { None };
        let other = if is_same || one.is_none() { right.next() } else { None };
        let rendered = |event: Option<&Event>| event.map_or_else(String::new, Event::describe);
        row(
            text,
            &format!("{} s", seconds(left_at.min(right_at), 3)),
            &rendered(one),
            &rendered(other),
        );
    }
    let more = left.count() + right.count();
    if more > 0 {
        *text += &format!("and {more} more\n");
    }
}

fn row(text: &mut String, head: &str, one: &str, other: &str) {
    let cut = |text: &str| words::cut(text.lines().next().unwrap_or_default(), WIDTH - 1);
    *text += &format!("{head:>11} {:<WIDTH$} | {}\n", cut(one), cut(other));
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
