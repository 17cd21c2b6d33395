//! Reports across nightly sweeps: which failures are new, ongoing or resolved.

use std::collections::BTreeMap;
use std::fmt::Write;

use maud::{Markup, PreEscaped, Render};
use serde::{Deserialize, Serialize};

use crate::html::{grouped, seconds};
use crate::junit;
use crate::plot::{Line, Plot, Point};
use crate::record::Verdict;

/// Maximum number of nights shown as table columns.
const COLUMNS_MAX: usize = 21;
/// Maximum number of failures in the trend plot.
const TRENDS_MAX: usize = 6;

/// The results of one nightly run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Night {
    /// Sequence number, starting at 1.
    pub number: u64,
    /// Digest of the binary.
    pub binary: String,
    /// The checkout's commit; empty if run outside a checkout.
    #[serde(default)]
    pub commit: String,
    /// The first seed; no other night has run it.
    pub first_seed: u64,
    /// How many seeds were run.
    pub seeds: u64,
    /// CPU time of all seeds.
    pub cpu_ns: u64,
    /// Failures by signature.
    pub failures: BTreeMap<String, Failure>,
    /// The planted defect found by the harness's self-test; empty if none was looked for.
    #[serde(default)]
    pub found_defect: String,
    /// The planted defect was missed, which fails the night.
    #[serde(default)]
    pub is_blind: bool,
    /// Skipped steps, with reasons.
    pub remarks: Vec<String>,
}

/// The message for a night that missed its planted defect.
const BLIND: &str = "the harness did not find its planted defect";

impl Night {
    /// Describes the build under test.
    fn build(&self) -> String {
        match &*self.commit {
            "" => format!("binary {}", self.binary),
            commit => format!("commit {commit}, binary {}", self.binary),
        }
    }
}

fn is_blind(nights: &[Night]) -> bool {
    nights.last().is_some_and(|night| night.is_blind)
}

/// The runs of one night that failed with the same signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The worst verdict among them.
    pub verdict: Verdict,
    /// Number of failing seeds; 0 if only a run saved by an earlier night failed.
    pub runs: u64,
    /// The explanation of the shortest failing run.
    pub explanation: String,
    /// What the failure requires, if it was shrunk.
    pub needs: String,
    /// The replay command.
    pub command: String,
}

/// A failure's status, given the nights so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// First seen tonight.
    New,
    /// Seen again tonight after being resolved.
    Back,
    /// Seen tonight, and in more than half of the nights since it first appeared.
    Ongoing,
    /// Seen tonight, but in at most half of the nights since it first appeared.
    Rare,
    /// Not seen tonight; this many more seeds must pass before it counts as resolved.
    Silent(u64),
    /// Had it not been fixed, it would have recurred by now with 95% confidence.
    Resolved,
}

/// A failure over all nights.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureHistory<'a> {
    /// Its [`signature`](crate::outline::signature).
    pub signature: &'a str,
    /// Its current status.
    pub state: State,
    /// The first night it occurred.
    pub first: u64,
    /// The last night it occurred.
    pub last: u64,
    /// Number of failing seeds over all nights.
    pub runs: u64,
    /// Details from the last night it occurred.
    pub failure: &'a Failure,
}

/// All failures, sorted by their status as of the last night.
///
/// A failure seen in `r` of `n` seeds is resolved after `3 n / r` consecutive seeds without it: had
/// nothing changed, that would happen one time in twenty (the rule of three).
pub fn failure_histories(nights: &[Night]) -> Vec<FailureHistory<'_>> {
    let Some(tonight) = nights.last() else { return Vec::new() };
    let mut all: BTreeMap<&str, FailureHistory<'_>> = BTreeMap::new();
    for night in nights {
        for (signature, failure) in &night.failures {
            let (first, state) = (night.number, State::New);
            let new = FailureHistory { signature, state, first, last: first, runs: 0, failure };
            let standing = all.entry(signature).or_insert(new);
            standing.runs += failure.runs;
            (standing.last, standing.failure) = (night.number, failure);
        }
    }
    let mut all: Vec<FailureHistory<'_>> = all.into_values().collect();
    for standing in &mut all {
        standing.state = state(standing, nights, tonight);
    }
    all.sort_by_key(|it| (it.state, std::cmp::Reverse(it.failure.verdict), it.signature));
    all
}

fn state(standing: &FailureHistory<'_>, nights: &[Night], tonight: &Night) -> State {
    match seeds_missing(standing.signature, nights) {
        Some(0) => return State::Resolved,
        Some(missing) => return State::Silent(missing),
        None if standing.first == tonight.number => return State::New,
        None => {}
    }
    if seeds_missing(standing.signature, &nights[..nights.len() - 1]) == Some(0) {
        return State::Back;
    }
    let since = nights.iter().filter(|night| night.number >= standing.first);
    let (with, without): (Vec<_>, Vec<_>) =
        since.partition(|night| night.failures.contains_key(standing.signature));
    if with.len() > without.len() { State::Ongoing } else { State::Rare }
}

/// How many more seeds must pass before a failure counts as resolved; `None` if it occurred in the
/// last night, or never.
fn seeds_missing(signature: &str, nights: &[Night]) -> Option<u64> {
    let has = |night: &Night| night.failures.contains_key(signature);
    let (first, last) = (nights.iter().position(has)?, nights.iter().rposition(has)?);
    if last + 1 == nights.len() {
        return None;
    }
    let seeds = |nights: &[Night]| nights.iter().map(|night| night.seeds).sum::<u64>();
    let failures = nights.iter().filter_map(|night| night.failures.get(signature));
    let runs: u64 = failures.map(|failure| failure.runs).sum();
    let wanted = 3 * seeds(&nights[first..=last]) / runs.max(1);
    Some(wanted.saturating_sub(seeds(&nights[last + 1..])))
}

impl State {
    /// Whether it fails the night.
    pub const fn is_regression(self) -> bool {
        matches!(self, State::New | State::Back)
    }

    /// A short label.
    pub fn describe(self) -> String {
        match self {
            State::New => "new".to_owned(),
            State::Back => "back".to_owned(),
            State::Ongoing => "ongoing".to_owned(),
            State::Rare => "rare".to_owned(),
            State::Silent(missing) => format!("silent, resolved after {missing} more seeds"),
            State::Resolved => "resolved".to_owned(),
        }
    }
}

/// A one-line summary of the last night.
pub fn heading(nights: &[Night]) -> String {
    let number = nights.last().map_or(0, |night| night.number);
    match failure_histories(nights).iter().filter(|it| it.state.is_regression()).count() {
        0 if is_blind(nights) => format!("Night {number}: {BLIND}"),
        0 => format!("Night {number}: nothing new"),
        1 => format!("Night {number}: 1 new failure"),
        many => format!("Night {number}: {many} new failures"),
    }
}

/// The last night as Markdown, readable both in a terminal and in an issue.
pub fn markdown(nights: &[Night]) -> String {
    let Some(tonight) = nights.last() else { return String::new() };
    let failure_histories = failure_histories(nights);
    let last = tonight.first_seed + tonight.seeds.max(1) - 1;
    let mut text = format!(
        "# {}\n\n{} seeds from {} to {last}, {} s of CPU time, {}\n",
        heading(nights),
        tonight.seeds,
        tonight.first_seed,
        seconds(tonight.cpu_ns, 0),
        tonight.build()
    );
    if !tonight.found_defect.is_empty() {
        let _ = writeln!(text, "\nThe harness found its planted defect: {}", tonight.found_defect);
    }
    if !failure_histories.is_empty() {
        text.push_str("\n| failure | status | nights | seeds | needs |\n|---|---|---|---|---|\n");
    }
    for it in &failure_histories {
        let nights = if it.first == it.last {
            it.first.to_string()
        } else {
            format!("{} to {}", it.first, it.last)
        };
        let needs = &it.failure.needs;
        let state = it.state.describe();
        let _ = writeln!(text, "| {} | {state} | {nights} | {} | {needs} |", it.signature, it.runs);
    }
    for it in failure_histories.iter().filter(|it| it.last == tonight.number) {
        let (signature, failure) = (it.signature, it.failure);
        let _ = write!(
            text,
            "\n## {signature} ({})\n\n{}\n\n    {}\n",
            it.state.describe(),
            failure.explanation,
            failure.command
        );
    }
    if !tonight.remarks.is_empty() {
        text.push_str("\n## Not checked\n\n");
    }
    for remark in &tonight.remarks {
        let _ = writeln!(text, "* {remark}");
    }
    text
}

/// The last night as JSON: its statistics and each failure's status.
pub fn json(nights: &[Night]) -> String {
    let failures = failure_histories(nights).into_iter().map(|it| {
        serde_json::json!({
            "signature": it.signature,
            "state": it.state.describe(),
            "fails_the_night": it.state.is_regression(),
            "first_night": it.first,
            "last_night": it.last,
            "seeds": it.runs,
            "failure": it.failure,
        })
    });
    let failures: Vec<serde_json::Value> = failures.collect();
    let text = serde_json::json!({ "night": nights.last(), "failures": failures });
    format!("{text:#}\n")
}

/// The last night as JUnit XML, with one case per failure. Only regressions count as failed.
pub fn junit(nights: &[Night]) -> String {
    let failure_histories = failure_histories(nights);
    let seeds = nights.last().map_or(0, |night| night.seeds);
    let cases = failure_histories.iter().map(|it| {
        let state = match it.state {
            state if state.is_regression() => junit::State::Failed(&it.failure.explanation),
            State::Resolved => junit::State::Passed,
            _ => junit::State::Skipped(it.state.describe()),
        };
        junit::Case { name: it.signature, state, text: &it.failure.command }
    });
    let blind =
        junit::Case { name: "planted defect", state: junit::State::Failed(BLIND), text: "" };
    let cases = cases.chain(is_blind(nights).then_some(blind));
    junit::suite("detsim nightly", &format!("{seeds} seeds"), &cases.collect::<Vec<_>>())
}

/// The last night's failures as GitHub Actions annotations, one per line.
pub fn annotations(nights: &[Night]) -> String {
    let tonight = nights.last().map_or(0, |night| night.number);
    let escaped = |text: &str| text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A");
    let mut text = String::new();
    for it in failure_histories(nights).iter().filter(|it| it.last == tonight) {
        let kind = if it.state.is_regression() { "error" } else { "warning" };
        let title = escaped(&format!("{} ({})", it.signature, it.state.describe()));
        let title = title.replace(':', "%3A").replace(',', "%2C");
        let message = escaped(&format!("{}\n{}", it.failure.explanation, it.failure.command));
        let _ = writeln!(text, "::{kind} title={title}::{message}");
    }
    text.extend(is_blind(nights).then(|| format!("::error::{BLIND}\n")));
    text
}

/// A table of failing seed counts by failure and night, newest night last.
fn failures_by_night(text: &mut String, nights: &[Night]) {
    let failure_histories = failure_histories(nights);
    if failure_histories.is_empty() {
        return;
    }
    let shown = &nights[nights.len().saturating_sub(COLUMNS_MAX)..];
    text.push_str("<h2>Failures by night</h2>\n<table><thead><tr><th>failure<th>status");
    for night in shown {
        let _ = write!(text, "<th class=\"n\">{}", night.number);
    }
    text.push_str("</tr></thead><tbody>\n");
    for it in failure_histories {
        let _ = write!(text, "<tr><td>{}<td>{}", escape(it.signature), it.state.describe());
        for night in shown {
            let runs = night.failures.get(it.signature).map(|failure| failure.runs);
            // A failure that only a saved run reproduced has a seed count of 0.
            let cell = runs.map_or_else(String::new, |runs| grouped(runs.max(1)));
            let _ = write!(text, "<td class=\"n\">{cell}");
        }
        text.push_str("</tr>\n");
    }
    text.push_str("</tbody></table>\n");
}

/// Plots, by night, the rates of current and recent failures and the CPU cost per seed.
fn trends(text: &mut String, nights: &[Night]) {
    if nights.len() < 2 {
        return;
    }
    let mut failures: Vec<Line> = Vec::new();
    for it in failure_histories(nights).iter().take(TRENDS_MAX) {
        let share = |night: &Night| {
            let runs = night.failures.get(it.signature).map_or(0, |failure| failure.runs);
            runs as f64 * 1_000.0 / night.seeds.max(1) as f64
        };
        failures.push(line(it.signature, nights, share));
    }
    let cost = |night: &Night| night.cpu_ns as f64 / night.seeds.max(1) as f64 / 1e9;
    for (what, lines) in [
        ("failures per 1000 seeds, by night", failures),
        ("CPU seconds per seed, by night", vec![line("", nights, cost)]),
    ] {
        if !lines.is_empty() {
            let _ = writeln!(text, "<h2>{what}</h2>\n{}", trend(what, nights, lines).svg().0);
        }
    }
}

/// A line with one point per night. The y values are not yet normalized.
fn line(name: &str, nights: &[Night], figure: impl Fn(&Night) -> f64) -> Line {
    let last = nights.len().saturating_sub(1).max(1) as f64;
    let points = nights.iter().enumerate().map(|(place, night)| {
        let value = figure(night);
        let tooltip = format!("night {}, {}: {value:.2}", night.number, night.build());
        Point { at: (place as f64 / last, value), tooltip }
    });
    Line { name: name.to_owned(), points: points.collect() }
}

fn trend<'a>(label: &'a str, nights: &[Night], mut lines: Vec<Line>) -> Plot<'a> {
    let points = lines.iter().flat_map(|line| &line.points);
    let highest = points.map(|point| point.at.1).fold(0.0, f64::max).max(f64::MIN_POSITIVE);
    for point in lines.iter_mut().flat_map(|line| &mut line.points) {
        point.at.1 /= highest;
    }
    let last = nights.len() - 1;
    let step = last.div_ceil(COLUMNS_MAX).max(1);
    let x_labels = (0..=last).step_by(step);
    Plot {
        label,
        x_labels: x_labels
            .map(|place| (place as f64 / last as f64, nights[place].number.to_string()))
            .collect(),
        y_labels: vec![(0.0, "0".to_owned()), (1.0, format!("{highest:.2}"))],
        lines,
        marked: None,
    }
}

/// The nights as tables for a page, the newest first.
pub fn section(nights: &[Night]) -> Markup {
    let mut text = "<section>\n<h2>Nights</h2>\n<table><thead><tr><th class=\"n\">night<th>build\
                    <th class=\"n\">seeds<th class=\"n\">cpu s per seed<th>failures \
                    (seeds)</tr></thead><tbody>\n"
        .to_owned();
    for night in nights.iter().rev() {
        let failures = night.failures.iter().map(|(name, it)| format!("{name} ({})", it.runs));
        let failures: Vec<String> = failures.collect();
        let _ = writeln!(
            text,
            "<tr><td class=\"n\">{}<td>{}<td class=\"n\">{}<td class=\"n\">{}<td>{}</tr>",
            night.number,
            escape(&night.build()),
            grouped(night.seeds),
            seconds(night.cpu_ns / night.seeds.max(1), 2),
            escape(&failures.join(", "))
        );
    }
    text.push_str("</tbody></table>\n");
    failures_by_night(&mut text, nights);
    trends(&mut text, nights);
    if let Some(tonight) = nights.last().filter(|night| !night.remarks.is_empty()) {
        text.push_str("<h2>Not checked</h2>\n");
        text.extend(tonight.remarks.iter().map(|it| format!("<p>{}</p>\n", escape(it))));
    }
    text.push_str("</section>\n");
    PreEscaped(text)
}

fn escape(text: &str) -> String {
    text.render().0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(runs: u64) -> Failure {
        Failure {
            verdict: Verdict::Safety,
            runs,
            explanation: "it was told what was overwritten".to_owned(),
            needs: "3 members".to_owned(),
            command: "detsim replay swarm --seed 7".to_owned(),
        }
    }

    /// Nights of 1000 seeds each, given as signatures with their numbers of failing seeds.
    fn nights(failed: &[&[(&str, u64)]]) -> Vec<Night> {
        let night = |(at, failed): (usize, &&[(&str, u64)])| Night {
            number: at as u64 + 1,
            first_seed: at as u64 * 1_000 + 1,
            seeds: 1_000,
            failures: failed.iter().map(|(it, runs)| ((*it).to_owned(), failure(*runs))).collect(),
            ..Night::default()
        };
        failed.iter().enumerate().map(night).collect()
    }

    #[test]
    fn a_night_that_misses_its_planted_defect_is_red_in_every_report() {
        let mut nights = nights(&[&[]]);
        nights[0].is_blind = true;
        for report in [heading, junit, annotations] {
            assert!(report(&nights).contains(BLIND));
        }
        assert!(junit(&nights).contains("failures=\"1\""));
    }

    #[test]
    fn the_page_names_commits_and_what_was_not_checked() {
        let mut nights = nights(&[&[]]);
        (nights[0].commit, nights[0].remarks) = ("abc123".to_owned(), vec!["a <plan>".to_owned()]);
        let page = section(&nights).0;
        assert!(page.contains("commit abc123") && page.contains("<p>a &lt;plan&gt;</p>"), "{page}");
    }

    #[test]
    fn a_failure_is_new_once_and_resolved_by_the_rule_of_three() {
        let nights = nights(&[
            &[("often", 10), ("once", 1), ("seldom", 1)],
            &[("often", 10)],
            &[("often", 10)],
            &[("seldom", 1), ("new", 1)],
        ]);
        let states = |until: usize| -> Vec<(&str, State)> {
            failure_histories(&nights[..until]).iter().map(|it| (it.signature, it.state)).collect()
        };
        assert_eq!(
            states(1),
            [("often", State::New), ("once", State::New), ("seldom", State::New)]
        );
        assert_eq!(
            states(2),
            [
                ("often", State::Ongoing),
                ("once", State::Silent(2_000)),
                ("seldom", State::Silent(2_000))
            ]
        );
        // A rate of 10 in 1000 is resolved after 300 clean seeds; 1 in 1000 after 3000.
        assert_eq!(
            states(4),
            [
                ("new", State::New),
                ("seldom", State::Rare),
                ("often", State::Resolved),
                ("once", State::Resolved)
            ]
        );
    }

    #[test]
    fn a_resolved_failure_that_recurs_fails_the_night() {
        let nights = nights(&[&[("often", 10)], &[], &[], &[("often", 1)], &[("often", 1)]]);
        let state = |until: usize| failure_histories(&nights[..until])[0].state;
        assert_eq!(
            [1, 2, 3, 4].map(state),
            [State::New, State::Resolved, State::Resolved, State::Back]
        );
        assert!(!state(5).is_regression());
    }

    #[test]
    fn statuses_are_computed_over_a_year_of_nights() {
        let night: &[(&str, u64)] = &[("one", 1), ("two", 2), ("three", 3)];
        let year = nights(&[night; 365]);
        assert!(
            failure_histories(&year).iter().all(|it| it.state == State::Ongoing && it.first == 1)
        );
    }

    #[test]
    fn ci_reports_distinguish_new_from_known_failures() {
        let nights = nights(&[&[("old", 500)], &[("old", 500), ("new", 1)]]);
        let message = annotations(&nights);
        assert_eq!(
            message,
            "::error title=new (new)::it was told what was overwritten%0Adetsim replay swarm --seed 7\n\
             ::warning title=old (ongoing)::it was told what was overwritten%0Adetsim replay swarm \
             --seed 7\n"
        );
        let xml = junit(&nights);
        assert!(xml.contains("tests=\"3\" failures=\"1\" errors=\"0\" skipped=\"1\""), "{xml}");
        let line: serde_json::Value = serde_json::from_str(&json(&nights)).unwrap();
        assert_eq!(line["night"]["seeds"], 1_000);
        assert_eq!(line["failures"][0]["fails_the_night"], true);
        let section = section(&nights).0;
        assert!(section.contains("<td>old<td>ongoing<td class=\"n\">500<td class=\"n\">500"));
        assert!(section.contains("<title>night 2, binary : 500.00</title>"), "{section}");
        assert_eq!(section.matches("<svg").count(), 2);
    }

    #[test]
    fn markdown_lists_new_failures_first() {
        let mut nights = nights(&[&[("old", 2)], &[("new", 1)]]);
        nights[1].remarks.push("the tester".to_owned());
        let message = markdown(&nights);
        assert!(message.starts_with("# Night 2: 1 new failure\n\n1000 seeds from 1001 to 2000, "));
        let place =
            |text: &str| message.find(text).unwrap_or_else(|| panic!("no {text} in {message}"));
        assert!(
            place("| new | new | 2 | 1 |")
                < place("| old | silent, resolved after 500 more seeds |")
        );
        assert!(message.contains("    detsim replay swarm --seed 7\n"));
        assert!(!message.contains("## old"));
        assert!(message.ends_with("## Not checked\n\n* the tester\n"));
    }
}
