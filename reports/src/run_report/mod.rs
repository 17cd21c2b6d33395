//! Renders the report of one run as a self-contained HTML file. The findings and their evidence
//! come first. They are followed by a timeline of members, faults and clients, the list of events,
//! each key's history, what was and was not checked, and the plan.
//!
//! Static text is rendered here. The scripts in this directory draw the interactive parts from the
//! data in `View`.

mod certainty;
mod goroutines;
mod keys;
mod lanes;
mod logs;
mod observed;
mod order;
mod sections;
#[cfg(test)]
mod tests;
mod view;

use std::collections::BTreeSet;

use maud::{Html, html};

use crate::render::html::{document, embedded, script};
use crate::story::Story;
use detsim_record::{OpId, RunRecord};

pub use sections::plan_of;

/// The scripts share one scope and run in this order, so each may use only earlier ones while
/// loading.
const SCRIPTS: [&str; 9] = [
    include_str!("data.js"),
    include_str!("scroll.js"),
    include_str!("latency.js"),
    include_str!("lanes.js"),
    include_str!("timeline.js"),
    include_str!("lists.js"),
    crate::render::html::COPY,
    include_str!("start.js"),
    include_str!("logs.js"),
];
const STYLE: &str = concat!(
    include_str!("../render/base.css"),
    include_str!("../render/verdict.css"),
    include_str!("run.css"),
    include_str!("logs.css")
);

/// Renders the HTML report of a run. `command` replays the run. If the members' logs are saved,
/// `directory` is their path relative to the report, and the report links to them.
pub fn html(run: &RunRecord, command: &str, directory: Option<&str>) -> String {
    let story = Story::of(run);
    let findings = run.findings.iter().chain(&run.expected);
    let cited_ids: BTreeSet<OpId> =
        findings.flat_map(|finding| finding.operations.clone()).collect();
    let keys = keys::keys(run, &cited_ids);
    let view = view::View::of(run, &story, &keys, &cited_ids);
    let body = html! {
        (sections::header(run, command))
        main {
            div.first {
                (sections::findings(run, &story))
                @if run.has_cluster() { (sections::story(&story)) }
            }
            (crate::story::objects::sections(run, &story))
            (order::section(run, &story.names))
            (certainty::section(run, &story))
            (Html::from_already_escaped_const(include_str!("frame.html")))
            (logs::section(run, &story.names, directory))
            (goroutines::section(run))
            (sections::checks(run))
            @if run.source.is_none() { (sections::plan(run)) }
        }
        (embedded("run", &view))
        (script(&SCRIPTS))
    };
    let seed = if run.source.is_some() { String::new() } else { format!(" seed {}", run.seed) };
    let title = format!("{} {}{seed}", run.verdict.name(), run.scenario);
    document(&title, STYLE, &body)
}
