//! The report of `detsim bench`: performance expectations, latencies, alerts and comparisons, as
//! tables and exports.

use std::collections::BTreeMap;

use detsim_measure::benchmark::{COMPARED, Figure, Subject, Unit};
use detsim_outcomes::tally::Tally;
use detsim_record::PerformanceResult;
use detsim_record::words::counted;
use maud::html;
use serde_json::{Map, Value, json};

pub use super::comparison::conclusion;
use super::layout::{Layout, Part};
use super::{answer, causes, comparison, headroom, largest, plots, scraped, show};
use crate::cells;
use crate::render::html::address;
use crate::render::table::{Cell, Table};
use detsim_measure::comparison::Comparison;
use detsim_measure::headroom::Headroom;
use detsim_outcomes::formats::baseline::FORMAT;

/// The results of a benchmark.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Sentences about the CPU speed that was fitted to the user's measurements. This is empty if
    /// no speed was fitted.
    pub fit: Vec<String>,
    /// The measurements of each combination of scenario, server and setting.
    pub subjects: Vec<Subject>,
    /// How far the load can grow, by the index of each subject for which that was searched.
    pub headroom: BTreeMap<usize, Headroom>,
    /// The comparisons of subjects with each other, or with a baseline.
    pub comparisons: Vec<Comparison>,
    /// The servers and the verdicts of all runs.
    pub tally: Tally,
}

/// In how many runs each performance expectation held, and what was measured in the worst run that
/// broke it.
fn expectations(subject: &Subject) -> Table {
    let mut table = Table::new(["expectation", "result", ""]);
    // The results of each expectation with their seeds, in the scenario's order.
    let mut groups: Vec<(&str, Vec<(u64, &PerformanceResult)>)> = Vec::new();
    for run in &subject.runs {
        for result in &run.performance {
            match groups.iter_mut().find(|(name, _)| *name == result.expectation) {
                Some((_, results)) => results.push((run.seed, result)),
                None => groups.push((&result.expectation, vec![(run.seed, result)])),
            }
        }
    }
    for (name, results) in groups {
        // A scenario forbids all errors with `< 0%`, which would read as impossible.
        let name = name.replace(" < 0%", " = 0");
        let broken = results.iter().filter(|(_, result)| !result.holds);
        // Unlike `max_by_key`, this picks the lowest seed among equally bad results.
        let worst = broken.clone().min_by_key(|(_, result)| -result.badness);
        table.row(match worst {
            None => cells![name, Cell::from("held").class("verdict passed"), ""],
            Some((seed, worst)) => cells![
                name,
                Cell::from(format!("broken {} of {} times", broken.count(), results.len()))
                    .class("verdict unmet"),
                format!("seed {seed}: {}", worst.measured)
            ],
        });
    }
    table
}

/// A table with a row for each kind of request. Each figure is the median over the runs. If there
/// was an outage, a note lists the longest one of each kind.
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
    let heading = format!("median of {}", counted(subject.samples("all.count").len(), "runs"));
    let mut table = Table::new([heading]).numbers(figures.map(|(name, ..)| name));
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
    if outages.iter().flat_map(|(_, samples)| samples).any(|nanos| *nanos > 0.0) {
        let shown =
            outages.iter().map(|(kind, samples)| format!("{kind} {}", longest_outage(samples)));
        table.note(format!("Longest outages: {}.", Vec::from_iter(shown).join(", ")));
    }
    table
}

/// Formats the longest outage of all runs. Each sample is in nanoseconds, and is infinite if the
/// outage never ended.
fn longest_outage(samples: &[f64]) -> String {
    let open = samples.iter().filter(|nanos| nanos.is_infinite()).count();
    match largest(samples) {
        0.0 => "none".to_owned(),
        f64::INFINITY => format!("never ended in {open} of {}", counted(samples.len(), "runs")),
        nanos => show(Unit::Time, nanos),
    }
}

/// Says which of etcd's standard Prometheus alerts would fire, and which outages would raise none.
fn alerts(subject: &Subject) -> Vec<String> {
    let scraped = Vec::from_iter(subject.runs.iter().filter_map(|run| run.alerts.as_ref()));
    let of_scraped = |count: usize| format!("{count} of {}", counted(scraped.len(), "runs"));
    // For each alert, the second at which it would fire in each run.
    let mut fired: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for alert in scraped.iter().copied().flatten() {
        fired.entry(&alert.name).or_default().push(alert.at_seconds);
    }
    let mut sentences = Vec::new();
    for (name, times) in fired {
        let minutes = times.iter().min().expect("the alert fired") / 60;
        sentences.push(format!(
            "The alert {name} would fire after {minutes} min if the run's final state persisted \
             ({}).",
            of_scraped(times.len())
        ));
    }
    let silent = Vec::from_iter(subject.runs.iter().filter(|run| run.has_silent_outage()));
    if let Some(longest) = silent.iter().filter_map(|run| Some(run.outage?.lasts)).max() {
        sentences.push(format!(
            "An outage of up to {} raised no alert ({}).",
            show(Unit::Time, longest.as_nanos() as f64),
            of_scraped(silent.len())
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

impl Report {
    fn layout(&self) -> Layout<'_> {
        let mut parts = vec![Part {
            heading: "The processor".to_owned(),
            answer: self.fit.clone(),
            tables: Vec::new(),
        }];
        let headroom_of = |title: &String| {
            self.headroom.get(&self.subjects.iter().position(|it| it.title() == *title)?)
        };
        for compared in &self.comparisons {
            let (mut part, [a, b]) = (comparison::part(compared), &compared.titles);
            if self.comparisons.len() > 1 {
                part.heading += &format!(": {b}");
            }
            let both = headroom_of(a).zip(headroom_of(b)).filter(|_| a != b);
            part.answer.splice(1..1, both.and_then(|pair| headroom::compared(pair.into())));
            parts.push(part);
        }
        parts.extend(self.subjects.iter().enumerate().map(|(index, subject)| {
            Part {
                heading: subject.title(),
                answer: [
                    self.headroom.get(&index).map(headroom::sentences).unwrap_or_default(),
                    answer::sentences(subject),
                    scraped::sentences(subject),
                    alerts(subject),
                ]
                .concat(),
                tables: vec![
                    requests(subject),
                    headroom::table(self.headroom.get(&index)),
                    causes::zones(subject),
                    causes::parts(subject),
                    expectations(subject),
                ],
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
        let of_subject = |(index, subject): (usize, &Subject)| {
            let median = |figure: &Figure| {
                Some((figure.key.to_owned(), json!(subject.estimate(figure.key)?)))
            };
            let mut value = json!(subject);
            value["medians"] = Map::from_iter(COMPARED.iter().filter_map(median)).into();
            if let Some(found) = self.headroom.get(&index) {
                value["headroom"] = headroom::json(found);
            }
            value
        };
        let subjects = Value::from_iter(self.subjects.iter().enumerate().map(of_subject));
        let comparisons = Value::from_iter(self.comparisons.iter().map(comparison::json));
        format!(
            "{:#}\n",
            json!({"format": FORMAT, "subjects": subjects, "comparisons": comparisons})
        )
    }
}

#[cfg(test)]
mod tests {
    use detsim_measure::benchmark::Run;
    use detsim_outcomes::formats::baseline::read_baseline;
    use detsim_record::Verdict;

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
    fn a_zone_that_only_the_baseline_measured_leaves_the_verdict_undecided() {
        let unplaced = subject(1_000, 10);
        let mut in_one_zone = unplaced.clone();
        for run in &mut in_one_zone.runs {
            run.leader_zone = Some("a".to_owned());
        }
        let mut in_two_zones = in_one_zone.clone();
        in_two_zones.runs[0].leader_zone = Some("b".to_owned());
        let comparison = Comparison::with_baseline(&in_two_zones, &in_one_zone, 0.05);
        assert_eq!(comparison.verdict(), Some(Verdict::Undecided));
        assert_eq!(conclusion(&comparison), "B lacks the baseline's figures for the leader in b.");
        assert_eq!(Comparison::with_baseline(&unplaced, &in_two_zones, 0.05).verdict(), None);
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
            conclusion(&Comparison::of(then, &subject(1_001, 10))),
            "A and B show no significant difference."
        );
        assert!(read_baseline("{}").unwrap_err().contains("--json"));
    }
}
