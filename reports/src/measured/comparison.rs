//! Compares the figures of two subjects of a benchmark, or of one subject and its stored baseline,
//! and decides whether there is a regression.

use std::collections::BTreeSet;

use detsim_measure::benchmark::{
    COMPARED, Change, Figure, SATURATION, Subject, Unit, by_zone, compare,
};
use detsim_measure::statistics::{Difference, Estimate};
use detsim_record::Verdict;
use detsim_record::words::and;
use serde_json::{Value, json};

use super::layout::Part;
use super::{interval, show};
use crate::cells;
use crate::render::table::{Cell, Table};

/// A comparison of the figures of subject B with those of subject A.
#[derive(Clone, Debug, Default)]
pub struct Comparison {
    /// The titles of A and B.
    titles: [String; 2],
    changes: Vec<Change>,
    /// If A is a stored baseline, the fraction by which B's medians may be worse without counting
    /// as a regression.
    tolerance: Option<f64>,
    /// The names of the figures, and of the leader's zones, that the baseline has and B lacks.
    missing: Vec<String>,
    /// If A is a baseline, the changes for each zone in which the leader was placed, each with
    /// its name. The overall medians could hide a regression that affects only one zone.
    in_zones: Vec<(String, Change)>,
}

impl Comparison {
    /// Compares two subjects of one command.
    pub fn of(a: &Subject, b: &Subject) -> Comparison {
        Comparison {
            titles: [a.title(), b.title()],
            changes: compare(&a.runs, &b.runs),
            ..Comparison::default()
        }
    }

    /// Compares a subject with a stored baseline. `tolerance` is the fraction by which a median may
    /// get worse.
    pub fn with_baseline(baseline: &Subject, current: &Subject, tolerance: f64) -> Comparison {
        let titles = [format!("{} (baseline)", baseline.title()), current.title()];
        let is_missing = |figure: &&Figure| {
            current.estimate(figure.key).is_none() && baseline.estimate(figure.key).is_some()
        };
        let figures = COMPARED.iter().filter(is_missing).map(|figure| figure.name.to_owned());
        let missing = figures.chain(missing_zones(baseline, current)).collect();
        Comparison {
            titles,
            changes: compare(&baseline.runs, &current.runs),
            tolerance: Some(tolerance),
            missing,
            in_zones: changes_in_zones(baseline, current),
        }
    }

    /// The names of the figures whose overall change is selected.
    fn names(&self, is_selected: impl Fn(&Change) -> bool) -> Vec<String> {
        self.changes
            .iter()
            .filter(|change| is_selected(change))
            .map(|change| change.figure.name.to_owned())
            .collect()
    }

    /// Like [`Self::names`], but for the changes in single zones. Each name includes its zone.
    fn names_in_zones(&self, is_selected: impl Fn(&Change) -> bool) -> Vec<String> {
        self.in_zones
            .iter()
            .filter(|(_, change)| is_selected(change))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The figures that are worse than in the baseline by more than the tolerance. Single zones are
    /// named only if the overall medians show no regression.
    fn regressions(&self) -> Vec<String> {
        let Some(tolerance) = self.tolerance else { return Vec::new() };
        let is_regression = |change: &Change| change.is_regression(tolerance);
        let overall = self.names(is_regression);
        if overall.is_empty() { self.names_in_zones(is_regression) } else { overall }
    }

    /// The figures that look like a regression in one zone, but have too few runs there to prove
    /// it. They matter only if no regression is proven.
    fn possible_regressions(&self) -> Vec<String> {
        match self.tolerance {
            Some(tolerance) if self.regressions().is_empty() => self.names_in_zones(|change| {
                change.difference == Difference::TooFewSamples
                    && change.is_worse_throughout(tolerance)
            }),
            _ => Vec::new(),
        }
    }

    /// Whether no figure has enough runs for a test. This also holds if A and B share no figure.
    fn has_too_few_runs(&self) -> bool {
        self.changes.iter().all(|change| change.difference == Difference::TooFewSamples)
    }

    /// The verdict of a comparison with a baseline, or `None` if there is no objection. If the runs
    /// are too few to reveal any regression, the verdict is undecided, so that the benchmark does
    /// not pass by default. It is also undecided if B lacks a figure or a zone of the baseline, or
    /// if a regression in one zone is possible but not proven.
    pub fn verdict(&self) -> Option<Verdict> {
        let cannot_compare = self.tolerance.is_some() && self.has_too_few_runs();
        if !self.regressions().is_empty() {
            Some(Verdict::Unmet)
        } else if cannot_compare
            || !self.missing.is_empty()
            || !self.possible_regressions().is_empty()
        {
            Some(Verdict::Undecided)
        } else {
            None
        }
    }

    /// Says in which figures B is better or worse than A.
    pub fn conclusion(&self) -> String {
        if self.has_too_few_runs() {
            return "There are too few runs to show any difference: use 10 seeds on each side."
                .to_owned();
        }
        let listings = [
            listing("B lacks the baseline's figures for", self.missing.clone()),
            listing(
                "More seeds are needed to decide whether B is worse in",
                self.possible_regressions(),
            ),
            listing("B is better in", self.names(Change::is_better)),
            listing("B is worse in", self.names(Change::is_worse)),
        ];
        let mut sentences = Vec::from_iter(listings.into_iter().flatten());
        if let Some(tolerance) = self.tolerance {
            let tolerance = show(Unit::Share, 100.0 * tolerance);
            let beginning = format!("This is a regression of more than {tolerance} in");
            sentences.extend(listing(&beginning, self.regressions()));
        }
        if sentences.is_empty() {
            return "A and B show no significant difference.".to_owned();
        }
        sentences.join(" ")
    }

    /// The comparison as a part of a report: its conclusion, and a table of all figures.
    pub(super) fn part(&self) -> Part {
        let mut table = Table::new(["median"])
            .numbers(["A", "95% interval", "B", "95% interval", "B/A"])
            .texts([""]);
        for change in &self.changes {
            let [[a, a_interval], [b, b_interval]] =
                change.estimates.map(|estimate| estimate_cells(&change.figure, &estimate));
            let ratio = change.ratio();
            // A ratio of zero or infinity says nothing, and an insignificant one would mislead.
            let ratio = if ratio.is_normal() && (change.is_worse() || change.is_better()) {
                format!("{ratio:.2}")
            } else {
                String::new()
            };
            let result = Cell::from(describe_difference(change)).class(if change.is_worse() {
                "unmet"
            } else if change.is_better() {
                "passed"
            } else {
                "skipped"
            });
            table.row(cells![change.figure.name, a, a_interval, b, b_interval, ratio, result]);
        }
        let [a, b] = &self.titles;
        Part {
            heading: "B against A".to_owned(),
            answer: vec![self.conclusion(), format!("A is {a}"), format!("B is {b}")],
            tables: vec![table],
        }
    }

    /// The comparison as an element of the JSON export.
    pub(super) fn json(&self) -> Value {
        let figures = Value::from_iter(self.changes.iter().map(|change| {
            let [a, b] = change.estimates;
            json!({
                "figure": change.figure.key, "a": a, "b": b,
                "ratio": change.ratio(), "result": describe_difference(change),
            })
        }));
        let [a, b] = &self.titles;
        json!({"a": a, "b": b, "figures": figures, "conclusion": self.conclusion()})
    }
}

/// Names the zones that held the leader in a run of `baseline`, but in no run of `current`. A
/// regression in such a zone would go unnoticed.
fn missing_zones(baseline: &Subject, current: &Subject) -> Vec<String> {
    let [before, after] = [baseline, current].map(|subject| {
        BTreeSet::from_iter(subject.runs.iter().filter_map(|run| run.leader_zone.clone()))
    });
    before.difference(&after).map(|zone| format!("the leader in {zone}")).collect()
}

/// Compares the runs that had the leader in the same zone, and names each change. The result is
/// empty if `current` has only one zone, because no other zone can then hide a regression in its
/// overall medians. A zone that only one of the subjects has is not compared: see
/// [`missing_zones`].
fn changes_in_zones(baseline: &Subject, current: &Subject) -> Vec<(String, Change)> {
    let current_zones = by_zone(&current.runs);
    let mut changes = Vec::new();
    for (zone, before) in by_zone(&baseline.runs) {
        if current_zones.len() > 1
            && let Some(after) = current_zones.get(zone)
        {
            for change in compare(&before, after) {
                changes.push((format!("{} with the leader in {zone}", change.figure.name), change));
            }
        }
    }
    changes
}

/// Completes a sentence with the names of some figures. Returns `None` if there are no names.
fn listing(beginning: &str, names: Vec<String>) -> Option<String> {
    (!names.is_empty()).then(|| format!("{beginning} {}.", and(names)))
}

fn describe_difference(change: &Change) -> &'static str {
    match change.difference {
        Difference::TooFewSamples => "too few runs",
        Difference::NotShown => "no difference shown",
        Difference::Lower | Difference::Higher if change.is_worse() => "worse",
        Difference::Lower | Difference::Higher => "better",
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
    let (low, high) = estimate.interval;
    let interval = if estimate.is_confident {
        interval(estimate, &show)
    } else if low == high {
        String::new()
    } else {
        format!("({})", interval(estimate, &show))
    };
    [show(estimate.median), interval]
}
