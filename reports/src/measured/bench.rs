//! The report of `detsim bench`: performance expectations, latencies, alerts and comparisons, as
//! tables and exports.

use std::collections::BTreeMap;

use detsim_measure::benchmark::{COMPARED, Change, Figure, SATURATION, Subject, Unit, compare};
use detsim_measure::statistics::{Difference, Estimate};
use detsim_record::words::{and, counted};
use detsim_record::{PerformanceResult, Verdict};
use detsim_results::tally::Tally;
use maud::html;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::layout::{Layout, Part};
use super::{answer, causes, interval, plots, show};
use crate::cells;
use crate::render::html::address;
use crate::render::table::{Cell, Table};

/// The format name in the JSON export. `read_baseline` refuses files with any other name.
const FORMAT: &str = "detsim bench 1";

/// The results of a benchmark.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Sentences about the CPU speed that was fitted to the user's measurements. This is empty if
    /// no speed was fitted.
    pub fit: Vec<String>,
    /// The measurements of each combination of scenario, server and setting.
    pub subjects: Vec<Subject>,
    /// The comparisons of subjects with each other, or with a baseline.
    pub comparisons: Vec<Comparison>,
    /// The servers and the verdicts of all runs.
    pub tally: Tally,
}

/// A comparison of the figures of subject B with those of subject A.
#[derive(Clone, Debug, Default)]
pub struct Comparison {
    /// The titles of A and B.
    titles: [String; 2],
    changes: Vec<Change>,
    /// If A is a stored baseline, the fraction by which B's medians may be worse without counting
    /// as a regression.
    tolerance: Option<f64>,
    /// The names of the figures that the baseline has and B lacks.
    missing: Vec<String>,
    /// If A is a baseline, the changes for each zone in which the leader was placed. The overall
    /// medians could hide a regression that affects only one zone.
    in_zones: Vec<(String, Change)>,
}

impl Comparison {
    /// Compares two subjects of one command.
    pub fn of(a: &Subject, b: &Subject) -> Comparison {
        Comparison {
            titles: [a.title(), b.title()],
            changes: compare(a, b),
            ..Comparison::default()
        }
    }

    /// Compares a subject with a stored baseline. `tolerance` is the fraction by which a median may
    /// get worse.
    pub fn with_baseline(then: &Subject, now: &Subject, tolerance: f64) -> Comparison {
        let titles = [format!("{} (baseline)", then.title()), now.title()];
        let is_missing = |figure: &&Figure| {
            now.estimate(figure.key).is_none() && then.estimate(figure.key).is_some()
        };
        let missing =
            COMPARED.iter().filter(is_missing).map(|figure| figure.name.to_owned()).collect();
        let zones_now = now.by_zone();
        let mut in_zones = Vec::new();
        for (zone, then) in then.by_zone() {
            let Some(now) = zones_now.get(zone).filter(|_| zones_now.len() > 1) else { continue };
            let named = |change: Change| {
                (format!("{} with the leader in {zone}", change.figure.name), change)
            };
            in_zones.extend(compare(&then, now).into_iter().map(named));
        }
        Comparison {
            titles,
            changes: compare(then, now),
            tolerance: Some(tolerance),
            missing,
            in_zones,
        }
    }

    fn names(&self, is_selected: impl Fn(&Change) -> bool) -> Vec<String> {
        self.changes
            .iter()
            .filter(|change| is_selected(change))
            .map(|change| change.figure.name.to_owned())
            .collect()
    }

    fn names_in_zones(&self, is_selected: impl Fn(&Change) -> bool) -> Vec<String> {
        self.in_zones
            .iter()
            .filter(|(_, change)| is_selected(change))
            .map(|(name, _)| name.clone())
            .collect()
    }

    fn regressions(&self) -> Vec<String> {
        let is_selected = |change: &Change| {
            self.tolerance.is_some_and(|tolerance| change.is_regression(tolerance))
        };
        let overall = self.names(is_selected);
        if overall.is_empty() { self.names_in_zones(is_selected) } else { overall }
    }

    /// The figures that look like a regression in one zone, but have too few runs there to prove
    /// it.
    fn possible_regressions(&self) -> Vec<String> {
        let Some(tolerance) = self.tolerance.filter(|_| self.regressions().is_empty()) else {
            return Vec::new();
        };
        self.names_in_zones(|change| {
            change.difference == Difference::TooFewSamples && change.is_worse_throughout(tolerance)
        })
    }

    fn has_too_few_runs(&self) -> bool {
        self.changes.iter().all(|change| change.difference == Difference::TooFewSamples)
    }

    /// The verdict of a comparison with a baseline, or `None` if there is no objection. If the runs
    /// are too few to reveal any regression, the verdict is undecided, so that the benchmark does
    /// not pass by default.
    pub fn verdict(&self) -> Option<Verdict> {
        let undecided = (self.tolerance.is_some() && self.has_too_few_runs()
            || !self.missing.is_empty()
            || !self.possible_regressions().is_empty())
        .then_some(Verdict::Undecided);
        (!self.regressions().is_empty()).then_some(Verdict::Unmet).or(undecided)
    }

    /// Says in which figures B is better or worse than A.
    pub fn conclusion(&self) -> String {
        let sentence = |begins: &str, names: Vec<String>| {
            (!names.is_empty()).then(|| format!("{begins} {}.", and(names)))
        };
        let tolerance = show(Unit::Share, 100.0 * self.tolerance.unwrap_or(0.0));
        let sentences = [
            sentence("B lacks the baseline's figures for", self.missing.clone()),
            sentence(
                "More seeds are needed to decide whether B is worse in",
                self.possible_regressions(),
            ),
            sentence("B is better in", self.names(|change| change.is_worse() == Some(false))),
            sentence("B is worse in", self.names(|change| change.is_worse() == Some(true))),
            sentence(
                &format!("This is a regression of more than {tolerance} in"),
                self.regressions(),
            ),
        ];
        match Vec::from_iter(sentences.into_iter().flatten()).join(" ") {
            _ if self.has_too_few_runs() => {
                "There are too few runs to show any difference: use 10 seeds on each side."
                    .to_owned()
            }
            text if text.is_empty() => "A and B show no significant difference.".to_owned(),
            text => text,
        }
    }

    fn table(&self) -> Table {
        let mut table = Table::new(["median"])
            .numbers(["A", "95% interval", "B", "95% interval", "B/A"])
            .texts([""]);
        for change in &self.changes {
            let [[a, a_reach], [b, b_reach]] =
                change.estimates.map(|estimate| estimate_cells(&change.figure, &estimate));
            let is_worse = change.is_worse();
            let ratio = change.ratio();
            let ratio = if ratio.is_normal() && is_worse.is_some() {
                format!("{ratio:.2}")
            } else {
                String::new()
            };
            let class = match is_worse {
                Some(true) => "unmet",
                Some(false) => "passed",
                None => "skipped",
            };
            table.row(cells![
                change.figure.name,
                a,
                a_reach,
                b,
                b_reach,
                ratio,
                Cell::from(result(change)).class(class)
            ]);
        }
        table
    }
}

fn result(change: &Change) -> &'static str {
    match change.is_worse() {
        Some(true) => "worse",
        Some(false) => "better",
        None if change.difference == Difference::TooFewSamples => "too few runs",
        None => "no difference shown",
    }
}

/// Formats a median and its confidence interval. If there are too few runs for an interval, the
/// range of the samples is shown in parentheses instead.
fn estimate_cells(figure: &Figure, estimate: &Estimate) -> [String; 2] {
    let show = |value: f64| match value {
        0.0 if figure.unit == Unit::Time => "none".to_owned(),
        0.0 if figure.key == SATURATION => "below the ramp".to_owned(),
        _ => show(figure.unit, value),
    };
    if estimate.interval.0 == estimate.interval.1 && !estimate.is_confident {
        return [show(estimate.median), String::new()];
    }
    let reach = interval(estimate, &show);
    [show(estimate.median), if estimate.is_confident { reach } else { format!("({reach})") }]
}

/// In how many runs each performance expectation held, and what was measured in the worst run that
/// broke it.
fn expectations(subject: &Subject) -> Table {
    let mut table = Table::new(["expectation", "result", ""]);
    let mut groups: Vec<Vec<(u64, &PerformanceResult)>> = Vec::new();
    for run in &subject.runs {
        for result in &run.performance {
            match groups.iter_mut().find(|group| group[0].1.expectation == result.expectation) {
                Some(group) => group.push((run.seed, result)),
                None => groups.push(vec![(run.seed, result)]),
            }
        }
    }
    for own in groups {
        let worst = own.iter().min_by_key(|(_, result)| (result.holds, -result.badness));
        let (seed, shown) = worst.expect("no group is empty");
        let result = match own.iter().filter(|(_, result)| !result.holds).count() {
            0 => Cell::from("held").class("verdict passed"),
            broken => {
                Cell::from(format!("broken {broken} of {} times", own.len())).class("verdict unmet")
            }
        };
        let measured = (!shown.holds).then(|| format!("seed {seed}: {}", shown.measured));
        // A scenario forbids all errors with `< 0%`, which would read as impossible.
        let name = shown.expectation.replace(" < 0%", " = 0");
        table.row(cells![name, result, measured.unwrap_or_default()]);
    }
    table
}

/// A table with a row for each kind of request. Each figure is the median over the runs.
pub(super) fn requests(subject: &Subject) -> Table {
    let figures = [
        ("achieved", "achieved_per_s", Unit::Rate),
        ("mean", "mean_ns", Unit::Time),
        ("p50", "p50_ns", Unit::Time),
        ("p99", "p99_ns", Unit::Time),
        ("p99.9", "p999_ns", Unit::Time),
        ("max", "max_ns", Unit::Time),
        ("errors", "errors_percent", Unit::Share),
    ];
    let first = format!("median of {}", counted(subject.samples("all.count").len(), "runs"));
    let mut table = Table::new([first]).numbers(figures.map(|(name, ..)| name));
    let mut outages = Vec::new();
    for (index, (kind, requests)) in subject.requests.iter().enumerate() {
        // Skip an aggregate kind (`write` or `all`) that only repeats an earlier row.
        if subject.requests[..index].iter().any(|(_, earlier)| earlier == requests) {
            continue;
        }
        let medians = figures.map(|(_, key, unit)| {
            subject
                .median(&format!("{kind}.{key}"))
                .map_or("-".to_owned(), |median| show(unit, median))
        });
        table.labelled_row(*kind, medians);
        let samples = subject.samples(&format!("{kind}.outage_ns"));
        if !samples.is_empty() {
            outages.push((kind, samples));
        }
    }
    if outages.iter().flat_map(|(_, runs)| runs).any(|nanos| *nanos > 0.0) {
        let shown = outages.iter().map(|(kind, runs)| format!("{kind} {}", longest_outage(runs)));
        table.note(format!("Longest outages: {}.", Vec::from_iter(shown).join(", ")));
    }
    table
}

/// Formats the longest outage of all runs. Each sample is in nanoseconds, and is infinite if the
/// outage never ended.
fn longest_outage(runs: &[f64]) -> String {
    let open = runs.iter().filter(|nanos| nanos.is_infinite()).count();
    match runs.iter().copied().fold(0.0, f64::max) {
        0.0 => "none".to_owned(),
        f64::INFINITY => format!("never ended in {open} of {}", counted(runs.len(), "runs")),
        nanos => show(Unit::Time, nanos),
    }
}

/// Says which of etcd's standard Prometheus alerts would fire, and which outages would raise none.
fn alerts(subject: &Subject) -> Vec<String> {
    let scraped = Vec::from_iter(subject.runs.iter().filter_map(|run| run.alerts.as_ref()));
    let of_all = |count: usize| format!("{count} of {}", counted(scraped.len(), "runs"));
    let mut fired: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for alert in scraped.iter().copied().flatten() {
        fired.entry(alert.name).or_default().push(alert.at_seconds);
    }
    let mut sentences = Vec::new();
    for (name, times) in fired {
        let minutes = times.iter().min().map_or(0, |seconds| seconds / 60);
        sentences.push(format!(
    "The alert {name} would fire after {minutes} min if the run's final state persisted ({}).",
    of_all(times.len())
    ));
    }
    let silent = Vec::from_iter(subject.runs.iter().filter(|run| run.has_silent_outage()));
    if let Some(longest) = silent.iter().filter_map(|run| Some(run.outage?.lasts)).max() {
        sentences.push(format!(
            "An outage of up to {} raised no alert ({}).",
            show(Unit::Time, longest.as_nanos() as f64),
            of_all(silent.len())
        ));
    }
    if sentences.is_empty() && !scraped.is_empty() {
        sentences.push("None of etcd's standard alerts would fire.".to_owned());
    }
    sentences
}

/// Renders CSV with a row for each figure of each run. The latency of a request that was not served
/// is `inf`.
pub fn csv(subjects: &[Subject]) -> String {
    let mut table =
        Table::new(["scenario", "variant", "server", "world", "leader", "seed", "figure", "value"]);
    for Subject { scenario, variant, server, world, runs, .. } in subjects {
        for run in runs {
            for (figure, value) in &run.figures {
                table.row(cells![
                    scenario,
                    variant,
                    server,
                    world,
                    run.leader_zone.as_deref().unwrap_or(""),
                    run.seed,
                    figure,
                    value.unwrap_or(f64::INFINITY).to_string()
                ]);
            }
        }
    }
    table.csv()
}

/// Reads the subjects from a file that [`Report::json`] wrote.
///
/// # Errors
///
/// Fails if the text is not JSON in that format.
pub fn read_baseline(text: &str) -> Result<Vec<Subject>, String> {
    #[derive(Deserialize)]
    struct Stored {
        format: String,
        subjects: Vec<Subject>,
    }
    let wrong = |why: String| format!("the file was not written by `detsim bench --json`: {why}");
    let stored: Stored = serde_json::from_str(text).map_err(|error| wrong(error.to_string()))?;
    if stored.format != FORMAT {
        return Err(wrong(format!("its format is `{}`", stored.format)));
    }
    Ok(stored.subjects)
}

impl Report {
    fn layout(&self) -> Layout<'_> {
        let heading = "The processor".to_owned();
        let mut parts = vec![Part { heading, answer: self.fit.clone(), tables: Vec::new() }];
        parts.extend(self.comparisons.iter().map(|comparison| {
            let [a, b] = &comparison.titles;
            Part {
                heading: "B against A".to_owned(),
                answer: vec![comparison.conclusion(), format!("A is {a}"), format!("B is {b}")],
                tables: vec![comparison.table()],
            }
        }));
        parts.extend(self.subjects.iter().map(|subject| {
            Part {
                heading: subject.title(),
                answer: [answer::sentences(subject), alerts(subject)].concat(),
                tables: [requests, causes::zones, causes::parts, expectations]
                    .map(|table_of| table_of(subject))
                    .into(),
            }
        }));
        Layout::new(parts, &self.subjects, &self.tally)
    }

    /// Renders the report for a terminal.
    pub fn text(&self) -> String {
        self.layout().text()
    }

    /// Renders the HTML report. `command` is the command line that produced the results.
    pub fn html(&self, command: &str) -> String {
        let plots = html! {
            (plots::against_throughput(&self.subjects))
            (plots::of_requests(&self.subjects, Subject::title))
            section {
                h2 { "Latency over time" }
                p.rest { "Each line shows the p99 latency of one seed over time. Dashed lines mark \
                    faults." }
                @for subject in &self.subjects {
                    h3 {
                        (subject.title())
                        @if let Some(path) = &subject.html_report {
                            " · " a href=(address(path)) { "the first run in detail" }
                        }
                    }
                    (plots::over_time(subject))
                }
            }
        };
        self.layout().html(command, &plots)
    }

    /// Renders the figures of every run, their medians and the comparisons as JSON. The latency of
    /// a request that was not served is `null`.
    pub fn json(&self) -> String {
        let of_subject = |subject: &Subject| {
            let median = |figure: &Figure| {
                Some((figure.key.to_owned(), json!(subject.estimate(figure.key)?)))
            };
            let mut value = json!(subject);
            value["medians"] = Map::from_iter(COMPARED.iter().filter_map(median)).into();
            value
        };
        let of_change = |change: &Change| {
            let [a, b] = change.estimates;
            json!({
                "figure": change.figure.key, "a": a, "b": b,
                "ratio": change.ratio(), "result": result(change),
            })
        };
        let of_comparison = |comparison: &Comparison| {
            let figures = Value::from_iter(comparison.changes.iter().map(of_change));
            let [a, b] = &comparison.titles;
            json!({"a": a, "b": b, "figures": figures, "conclusion": comparison.conclusion()})
        };
        let subjects = Value::from_iter(self.subjects.iter().map(of_subject));
        let comparisons = Value::from_iter(self.comparisons.iter().map(of_comparison));
        format!(
            "{:#}\n",
            json!({"format": FORMAT, "subjects": subjects, "comparisons": comparisons})
        )
    }
}

#[cfg(test)]
mod tests {
    use detsim_measure::benchmark::Run;

    use super::*;

    /// Builds a subject whose writes take about the given number of microseconds.
    fn subject(micros: u64, runs: u64) -> Subject {
        let figures =
            |seed| [("write.p50_ns".to_owned(), Some(((micros + seed) * 1_000) as f64))].into();
        let runs = (0..runs).map(|seed| Run { seed, figures: figures(seed), ..Run::default() });
        Subject { runs: runs.collect(), ..Subject::default() }
    }

    #[test]
    fn other_zones_do_not_hide_a_regression_in_one() {
        let in_zones = |micros: [u64; 3], count| {
            let runs = ["a", "b", "c"].into_iter().zip(micros).flat_map(|(zone, micros)| {
                let place = move |run| Run { leader_zone: Some(zone.to_owned()), ..run };
                subject(micros, count).runs.into_iter().map(place)
            });
            Subject { runs: runs.collect(), ..Subject::default() }
        };
        let verdict = |(micros, count)| {
            let [then, now] = [3_000, micros].map(|last| in_zones([1_000, 2_000, last], count));
            Comparison::with_baseline(&then, &now, 0.05).verdict()
        };
        let verdicts = [(3_010, 3), (6_000, 3), (6_000, 10)].map(verdict);
        assert_eq!(verdicts, [None, Some(Verdict::Undecided), Some(Verdict::Unmet)]);
    }

    #[test]
    fn a_stored_baseline_fails_only_what_is_shown_to_be_worse_than_its_tolerance() {
        let stored = Report { subjects: vec![subject(1_000, 10)], ..Report::default() }.json();
        let then = &read_baseline(&stored).unwrap()[0];
        let verdict = |(micros, runs)| {
            Comparison::with_baseline(then, &subject(micros, runs), 0.05).verdict()
        };
        let verdicts =
            [(1_001, 10), (1_030, 10), (500, 10), (1_100, 10), (2_000, 1), (1_000, 0)].map(verdict);
        let unmet = Some(Verdict::Unmet);
        let undecided = Some(Verdict::Undecided);
        assert_eq!(verdicts, [None, None, None, unmet, undecided, undecided]);
        assert_eq!(
            Comparison::of(then, &subject(1_001, 10)).conclusion(),
            "A and B show no significant difference."
        );
        assert!(read_baseline("{}").unwrap_err().contains("--json"));
    }
}
