//! Renders the comparison of two subjects of a benchmark, or of one subject and its baseline.

use detsim_measure::benchmark::{Change, Figure, SATURATION, Unit};
use detsim_measure::comparison::Comparison;
use detsim_measure::statistics::{Difference, Estimate};
use detsim_record::words::and;
use serde_json::{Value, json};

use super::layout::Part;
use super::{interval, show};
use crate::cells;
use crate::render::table::{Cell, Table};

/// Says in which figures B is better or worse than A.
pub fn conclusion(comparison: &Comparison) -> String {
    if comparison.has_too_few_runs() {
        return "There are too few runs to show any difference: use 10 seeds on each side."
            .to_owned();
    }
    let listings = [
        listing("B lacks the baseline's figures for", comparison.missing.clone()),
        listing(
            "More seeds are needed to decide whether B is worse in",
            comparison.possible_regressions(),
        ),
        listing("B is better in", comparison.names(Change::is_better)),
        listing("B is worse in", comparison.names(Change::is_worse)),
    ];
    let mut sentences = Vec::from_iter(listings.into_iter().flatten());
    if let Some(tolerance) = comparison.tolerance {
        let tolerance = show(Unit::Share, 100.0 * tolerance);
        let beginning = format!("This is a regression of more than {tolerance} in");
        sentences.extend(listing(&beginning, comparison.regressions()));
    }
    if sentences.is_empty() {
        return "A and B show no significant difference.".to_owned();
    }
    sentences.join(" ")
}

/// The comparison as a part of a report: its conclusion, and a table of all figures.
pub(super) fn part(comparison: &Comparison) -> Part {
    let mut table = Table::new(["median"])
        .numbers(["A", "95% interval", "B", "95% interval", "B/A"])
        .texts([""]);
    for change in &comparison.changes {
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
    let [a, b] = &comparison.titles;
    Part {
        heading: "B against A".to_owned(),
        answer: vec![conclusion(comparison), format!("A is {a}"), format!("B is {b}")],
        tables: vec![table],
    }
}

/// The comparison as an element of the JSON export.
pub(super) fn json(comparison: &Comparison) -> Value {
    let figures = Value::from_iter(comparison.changes.iter().map(|change| {
        let [a, b] = change.estimates;
        json!({
            "figure": change.figure.key, "a": a, "b": b,
            "ratio": change.ratio(), "result": describe_difference(change),
        })
    }));
    let [a, b] = &comparison.titles;
    json!({"a": a, "b": b, "figures": figures, "conclusion": conclusion(comparison)})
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
