//! The HTML report of a nightly run: its verdict, trend, changes and failures.

use maud::{Markup, html};

use super::Report;
use super::changes::changes;
use crate::cells;
use crate::render::html::{address, document};
use crate::render::plot::{Line, Plot, Point};
use crate::render::table::{Column, Table};
use detsim_record::Verdict;
use detsim_record::words::seconds;
use detsim_results::nights::{FailureHistory, Night, failure_histories, verdict};

/// Maximum number of failures with a line of their own in the plot.
const LINES_MAX: usize = 5;

impl Report<'_> {
    /// The self-contained page. `runs` is the relative path of the page of the night's runs.
    pub fn page(&self, runs: &str) -> String {
        let heading = self.heading();
        let recent = self.recent();
        let nights: Vec<&Night> = recent.iter().map(|(night, _)| *night).collect();
        let (tally, limits) = self.tally_and_limits();
        let body = html! {
            header {
                h1 class=(class(verdict(self.nights))) { (heading) }
                p.rest { (self.extent()) }
            }
            main {
                (crate::summary::tally_section(&tally))
                section {
                    h2 { "Failed runs by night" }
                    (self.failures_plot(&nights))
                    p.nights { "Verdicts " @for (night, verdict) in &recent {
                        span class=(class(*verdict)) title=(colour(*verdict)) { (night.number) } " "
                    } }
                }
                (list("What changed", &changes(self.nights)))
                (self.failures())
                (list("Warnings", &self.warnings))
                (list("Remarks", &self.tonight().remarks))
                (list(super::report::LIMITS, &limits))
                section {
                    h2 { "Coverage" }
                    p.explanation { (self.coverage()) ". " a href=(address(runs)) { "All runs" } }
                    @for (title, table) in self.details() {
                        details { summary { (title) } (table) }
                    }
                }
                @if let Some(code) = self.code { (crate::sweep::code::section(code)) }
                (self.history(&recent, &nights))
            }
        };
        document(&heading, crate::sweep::STYLE, &body)
    }

    fn failures_plot(&self, nights: &[&Night]) -> Markup {
        let mut failures = failure_histories(self.nights);
        failures.retain(|it| it.last >= nights[0].number);
        let mut series = Vec::new();
        if failures.is_empty() || failures.len() > LINES_MAX {
            series.push(("all failures", nights.iter().map(|it| it.failed_runs()).collect()));
        }
        for history in failures.iter().take(LINES_MAX) {
            let failures = nights.iter().map(|night| night.failures.get(history.name));
            series.push((
                history.name,
                failures
                    .map(|failure| failure.map_or(0, |failure| failure.runs_with_replay()))
                    .collect(),
            ));
        }
        plot("failed runs by night", nights, &series)
    }

    fn failures(&self) -> Markup {
        let open = self.open();
        html! { @if !open.is_empty() { section {
            h2 { "Failures" }
            @for history in &open { (self.failure(history)) }
            @if let Some((how, lines)) = self.remedy() {
                p.explanation { (how) }
                pre.scrolls { (lines.join("\n")) }
            }
        } } }
    }

    fn failure(&self, it: &FailureHistory<'_>) -> Markup {
        // The page of an earlier night is in that night's folder.
        let page = it.failure.page.as_deref().filter(|_| it.state.is_seen());
        html! { article.failure.acknowledged[!it.is_red] {
            h3 { a href=[page.map(address)] { (it.name) } }
            p.explanation { (it.failure.explanation) }
            p.rest { (self.status(it)) }
            @if !it.failure.needs.is_empty() { p.rest { "needs " (it.failure.needs) } }
            p.command { code { (it.failure.command) } }
            @if let Some(bundle) = it.failure.bundle.as_deref().filter(|_| it.state.is_seen()) {
                p.rest { "On another machine, replay " a href=(address(bundle)) { (bundle) } "." }
            }
        } }
    }

    fn history(&self, recent: &[(&Night, Verdict)], nights: &[&Night]) -> Markup {
        let text = Column::text;
        let number = Column::number;
        let mut table = Table::new([
            number("night"),
            text("verdict"),
            number("runs"),
            number("failed"),
            number("cpu s per run"),
            text("build"),
        ]);
        for (night, verdict) in recent.iter().rev() {
            let runs = night.runs();
            let failed = night.failed_runs();
            let cost = seconds(night.cpu_ns / runs.max(1), 2);
            table.row(cells![night.number, colour(*verdict), runs, failed, cost, night.build()]);
        }
        let mut failures =
            Table::new([text("failure"), text("status"), number("nights"), number("runs")]);
        for history in failure_histories(self.nights) {
            let nights = format!("{}..{}", history.first, history.last);
            failures.row(cells![history.name, history.state.describe(), nights, history.runs]);
        }
        let of = |what, figure: fn(&Night) -> u64| {
            plot(what, nights, &[(what, nights.iter().map(|night| figure(night)).collect())])
        };
        html! { section {
            h2 { "History" }
            details {
                summary { "Nights" }
                (of("runs", Night::runs)) (of("goals reached", Night::goals_reached)) (table)
            }
            @if !failures.is_empty() { details { summary { "All failures so far" } (failures) } }
        } }
    }
}

fn colour(verdict: Verdict) -> &'static str {
    if verdict == Verdict::Passed { "green" } else { "red" }
}

fn class(verdict: Verdict) -> &'static str {
    if verdict == Verdict::Passed { "passed" } else { "safety" }
}

fn list(heading: &str, items: &[String]) -> Markup {
    html! { @if !items.is_empty() {
        section { h2 { (heading) } ul { @for item in items { li { (item) } } } }
    } }
}

/// A line for each named series, which has a value for each night.
fn plot(label: &str, nights: &[&Night], series: &[(&str, Vec<u64>)]) -> Markup {
    let most = series.iter().flat_map(|(_, values)| values).fold(1, |most, it| most.max(*it));
    let x = |at: usize| (at as f64 + 0.5) / nights.len() as f64;
    let line = |(name, values): &(&str, Vec<u64>)| {
        let points = values.iter().zip(nights).enumerate().map(|(at, (value, night))| {
            let tooltip = format!("night {}, {}: {value}", night.number, night.build());
            Point { at: (x(at), *value as f64 / most as f64), tooltip }
        });
        Line { name: (*name).to_owned(), points: points.collect() }
    };
    let x_labels = nights.iter().enumerate().map(|(at, night)| (x(at), night.number.to_string()));
    let y_labels = vec![(0.0, "0".to_owned()), (1.0, most.to_string())];
    let lines = series.iter().map(line).collect();
    Plot { label, x_labels: x_labels.collect(), y_labels, lines, ..Plot::default() }.svg()
}
