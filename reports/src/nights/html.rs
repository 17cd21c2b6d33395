//! The HTML report of a nightly run.

use maud::{Html, html};

use detsim_outcomes::nights::{FailureHistory, failure_histories, test_title};
use detsim_record::words::{counted, seconds};

use super::Report;
use super::news::{Label, explanation, title};
use super::trends::{Colour, full_name, largest_finite};
use crate::cells;
use crate::measured::show;
use crate::render::html::{
    COPY, address, command, document, measurements, prose, script, titled_list,
};
use crate::render::plot::{Line, Plot, Point};
use crate::render::table::Table;
use crate::render::tally::tally_section;

impl Report<'_> {
    /// Renders the self-contained HTML report. `runs_path` is the relative path of the report that
    /// lists the individual runs.
    pub fn html(&self, runs_path: &str) -> String {
        let night = self.tonight();
        let (red, muted): (Vec<_>, Vec<_>) =
            self.failures().into_iter().partition(|history| history.is_red);
        let mut figures = self.run_figures();
        figures.extend(night.tally.servers.iter().map(|server| ("server", server.clone())));
        let colour = Colour::of(self.nights);
        let body = html! {
            header {
                span class={ "verdict " (class(colour)) } { (colour.name()) }
                h1 { (self.name()) ": " (self.outcome()) }
                (measurements(&figures))
            }
            main {
                @for history in &red { (self.failure(history)) }
                @if let Some(remedy) = self.remedy() {
                    section {
                        p { (remedy.instructions) }
                        @for line in remedy.lines { (command(&line)) }
                    }
                }
                @for history in &muted { (self.failure(history)) }
                (titled_list("What else has changed", &self.other_news()))
                (titled_list("Warnings", &self.all_warnings()))
                (self.plots())
                (tally_section(&night.tally, &night.limits))
                (self.tables())
                details {
                    summary { "Coverage" }
                    p.explanation { (self.coverage()) }
                    @if let Some(code) = self.code { (crate::sweep::code::section(code)) }
                }
                p.explanation { a href=(address(runs_path)) { "All of tonight's runs" } }
            }
            (script(&[COPY]))
        };
        document(&self.heading(), crate::sweep::STYLE, &body)
    }

    fn failure(&self, history: &FailureHistory<'_>) -> Html {
        let failure = history.failure;
        html! { article.finding.expected[!history.is_red] {
            h2 { (Label::of(history).name()) ": " span { (title(history)) } }
            p.sentence { (prose(&explanation(history))) }
            p.what { (prose(&self.status(history))) }
            (command(&failure.command.to_string()))
            p {
                @if let Some(path) = &failure.html_report {
                    a href=(address(path)) { "Report of the run" }
                }
                @if let Some(bundle) = &failure.bundle {
                    " · " a href=(address(bundle)) { "Bundle for another machine" }
                }
            }
        } }
    }

    /// Renders the trends: the colour of each night, its number of failures, and its measurements.
    fn plots(&self) -> Html {
        let nights = self.recent();
        let failed = self.failure_counts();
        html! { section {
            h2 { "Trends" }
            p.nights { "Nights " @for (night, colour) in nights.iter().zip(self.colours()) {
                span class=(class(colour)) title=(colour.name()) { (night.number) } " "
            } }
            @if failed.iter().flatten().any(|count| *count > 0.0) && nights.len() > 1 {
                (self.plot("Failures", &failed, &|count| count.to_string()))
            }
            @for test in self.tonight().measured.keys() {
                h3 { "Performance of " (test_title(test)) ": the median of each nightly run" }
                div.figures { @for series in self.series(test) {
                    @let with_unit = |value| show(series.figure.unit, value);
                    (self.plot(&full_name(series.figure), &series.medians, &with_unit))
                } }
            }
        } }
    }

    /// Plots one value for each recent nightly run, on an axis that begins at zero. An infinite
    /// value stands for requests without an answer, and is counted in a note instead.
    fn plot(&self, name: &str, values: &[Option<f64>], show: &dyn Fn(f64) -> String) -> Html {
        let nights = self.recent();
        let most = largest_finite(values, 0.0);
        let x = |index: usize| (index as f64 + 0.5) / nights.len() as f64;
        let points = values.iter().zip(nights).enumerate().filter_map(|(index, (value, night))| {
            let value = value.filter(|number| number.is_finite())?;
            let tooltip = format!("night {}: {}", night.number, show(value));
            Some(Point { x: x(index), y: value / most, tooltip })
        });
        let plot = Plot {
            label: name,
            x_labels: nights
                .iter()
                .enumerate()
                .map(|(index, night)| (x(index), night.number.to_string()))
                .collect(),
            y_labels: vec![(0.0, "0".to_owned()), (1.0, show(most))],
            lines: vec![Line { name: String::new(), points: points.collect() }],
            ..Plot::default()
        };
        let tonight = values.last().copied().flatten().map_or("not measured".to_owned(), show);
        let unanswered = values.iter().flatten().filter(|value| value.is_infinite()).count();
        html! { div {
            p.rest { (name) ": " b { (tonight) } " tonight" }
            @if most > 0.0 { (plot.svg()) }
            @if unanswered > 0 { p.rest {
                "In " (counted(unanswered, "nightly runs")) ", too many requests got no answer to \
                    measure this."
            } }
        } }
    }

    /// Renders the collapsed tables of tonight's scenarios, the recent nights, and all failures.
    fn tables(&self) -> Html {
        let mut tests = Table::new(["scenario"]).numbers(["runs"]);
        for (test, runs) in &self.tonight().tests {
            tests.row(cells![test_title(test), *runs]);
        }
        let mut nights = Table::default()
            .numbers(["night"])
            .texts(["verdict"])
            .numbers(["runs", "failures", "CPU s"])
            .texts(["commit"]);
        for (night, colour) in self.recent().iter().zip(self.colours()).rev() {
            nights.row(cells![
                night.number,
                colour.name(),
                night.runs(),
                night.failures.len() as u64,
                seconds(night.cpu_ns, 0),
                &night.commit
            ]);
        }
        let mut failures = Table::new(["failure", "status"]).numbers(["nights", "runs"]);
        for history in failure_histories(self.nights) {
            let seen = format!("{}..{}", history.first, history.last);
            failures.row(cells![title(&history), history.status.describe(), seen, history.runs]);
        }
        let tables = [("Scenarios", tests), ("Nights", nights), ("All failures so far", failures)];
        html! { @for (name, table) in tables {
            @if !table.is_empty() { details { summary { (name) } (table) } }
        } }
    }
}

/// The CSS class of a verdict that has this colour.
fn class(colour: Colour) -> &'static str {
    if colour == Colour::Green { "passed" } else { "safety" }
}
