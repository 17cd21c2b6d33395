//! Renders the section of a run's report for `replay --certainty`. It plots the probability of the
//! failure over time, names the source of randomness that decided it, and lists the events around
//! that moment.

use maud::{Html, html};

use super::sections::event;
use crate::cells;
use crate::render::plot::{Line, Plot, Point};
use crate::render::table::Table;
use crate::story::{Story, certainty};
use detsim_record::words::seconds;
use detsim_record::{Certainty, RunRecord};

/// The HTML section; empty if the analysis was not run.
pub fn section(run: &RunRecord, story: &Story) -> Html {
    let Some(found) = &run.certainty else { return Html::default() };
    let around = certainty::around(story, found);
    html! {
        section.certainty {
            h2 { "When did the failure become certain?" }
            @for line in certainty::verdict(found) { p { (line) } }
            (plot(found))
            div.why {
                (sources(found))
                @if !around.is_empty() {
                    div.story {
                        h3 { "What happened around that moment" }
                        ol { @for nearby in around { (event(nearby)) } }
                    }
                }
            }
        }
    }
}

/// Plots the percentage of failing branches against the time of branching. A branch repeats the run
/// up to that time, and then continues with new random choices.
fn plot(found: &Certainty) -> Html {
    // The axis ends at the last time of branching. That time is a divisor, so it must not be 0.
    let ended = found.moments.last().map_or(1, |outcomes| outcomes.at).max(1);
    let position = |at: u64| at as f64 / ended as f64;
    let points = found.moments.iter().map(|outcomes| Point {
        x: position(outcomes.at),
        y: f64::from(outcomes.per_mille()) / 1_000.0,
        tooltip: format!(
            "branching at {} s, {} fail",
            seconds(outcomes.at, 3),
            certainty::share(*outcomes)
        ),
    });
    let quarters = (0..=4).map(|quarter| ended / 4 * quarter);
    Plot {
        label: "share of reruns that fail, by the time at which they get a new seed",
        x_labels: quarters.map(|at| (position(at), format!("{} s", seconds(at, 1)))).collect(),
        y_labels: vec![(0.0, "0 %".into()), (0.5, "50 %".into()), (1.0, "100 %".into())],
        lines: vec![Line { name: String::new(), points: points.collect() }],
        marked: found.decided.map(|(from, to)| (position(from), position(to))),
        events: Vec::new(),
    }
    .svg()
}

/// Tabulates how often the failure recurs when only one source of randomness is reseeded.
fn sources(found: &Certainty) -> Html {
    // The branches of all sources begin at the same time, so the first one gives the heading.
    let Some((_, first)) = found.kinds.first() else { return Html::default() };
    let mut table = Table::new(["source"]).numbers(["same failure"]).texts([""]);
    for (source, outcomes) in &found.kinds {
        table.row(cells![source, certainty::share(*outcomes), certainty::meaning(source)]);
    }
    html! { div { h3 { "Branches that reseed only one source of randomness, \
    at " (seconds(first.at, 3)) " s" } (table) } }
}
