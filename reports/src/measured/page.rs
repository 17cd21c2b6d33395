//! The page of `detsim bench`: budgets and tables first, then the plots.

use detsim_measure::benchmark::Subject;
use maud::{Markup, html};

use super::bench::{Report, alerts, budgets, medians, requests};
use super::{STYLE, causes, notes, plots};
use crate::render::html::{address, document};

fn summary(subject: &Subject) -> Markup {
    let tables = [
        budgets(subject),
        requests(subject),
        medians(subject),
        causes::zones(subject),
        causes::parts(subject),
    ];
    html! {
        section.summary {
            h2 { (subject.title()) }
            @for table in tables.iter().filter(|it| !it.is_empty()) { (table) }
            @for sentence in causes::conclusions(subject) { p.advice { (sentence) } }
            @for sentence in alerts(subject) { p { (sentence) } }
        }
    }
}

impl Report {
    /// The page, which shows the command line.
    pub fn page(&self, command: &str) -> String {
        let runs = || self.subjects.iter().flat_map(|it| &it.runs).filter(|it| it.alerts.is_some());
        let evaluator = match runs().all(|it| it.is_by_promtool) {
            true => "Prometheus' promtool has evaluated them.",
            false => {
                "detsim has evaluated them; it uses Prometheus' promtool where that is installed."
            }
        };
        let body = html! {
            header { h1 { "detsim bench" } p.command { code { (command) } } }
            main {
                @for note in notes(&self.subjects) { p.advice { (note) } }
                @for subject in &self.subjects { (summary(subject)) }
                @for comparison in &self.comparisons {
                    section.summary {
                        h2 { "B against A" }
                        p.rest { "A is " (comparison.titles[0]) br; "B is " (comparison.titles[1]) }
                        (comparison.table())
                        p.advice { (comparison.conclusion()) }
                    }
                }
                p.rest {
                    "Latency counts from when a request was due, and a request without an answer "
                    "ranks as the slowest. "
                    @if runs().next().is_some() { "The alerts are those of etcd's monitoring mixin. " (evaluator) }
                }
                section { h2 { "Percentiles, all seeds together" } (plots::of_requests(&self.subjects, Subject::title)) }
                (plots::against_throughput(&self.subjects))
                section {
                    h2 { "Latency over time" }
                    p.rest { "Each line is the p99 latency of one seed, by when requests were due. Dashed lines are faults." }
                    @for subject in &self.subjects {
                        h3 {
                            (subject.title())
                            @if let Some(page) = &subject.page { " · " a href=(address(page)) { "the first run in detail" } }
                        }
                        (plots::over_time(subject))
                    }
                }
                (crate::summary::tally_section(&self.tally, &[]))
            }
        };
        document("detsim bench", STYLE, &body)
    }
}
