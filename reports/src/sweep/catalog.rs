//! Describes the scenarios in the HTML report of many runs. Each row of that report gets the
//! scenario's description, and a link to a second HTML file with the scenario's source.

use std::collections::BTreeMap;

use detsim_outcomes::nights::test_title;
use maud::{Html, html};

use super::STYLE;
use crate::render::html::{address, document};

/// The name of the HTML file with the scenarios' sources. It is written next to `index.html`.
pub const FILE: &str = "scenarios.html";

/// The scenarios that were run.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// The scenarios, by name.
    pub scenarios: BTreeMap<String, Entry>,
    /// The violations that scenarios caused on purpose.
    pub found: Vec<Found>,
}

/// What is shown of one scenario.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// The scenario's header comment, as one paragraph.
    pub description: String,
    /// The scenario's source.
    pub text: String,
    /// The command that writes the HTML report of one of the scenario's runs.
    pub explain: String,
}

/// A finding that a scenario expects.
#[derive(Clone, Debug)]
pub struct Found {
    /// The scenario's name.
    pub scenario: String,
    /// What happened, in one sentence.
    pub sentence: String,
    /// The relative path of the run's report.
    pub html_report: String,
}

impl Catalog {
    /// Renders the HTML file with the sources of all scenarios.
    pub fn html(&self) -> String {
        let body = html! {
            header { h1 { "Scenarios" } p { a href="index.html" { "Back to the runs" } } }
            main { @for (number, (name, entry)) in self.scenarios.iter().enumerate() {
                section id={ "s" (number) } {
                    h2 { (name) }
                    pre.script { (entry.text) }
                    p.command { "To get the report of a run: " code { (entry.explain) } }
                }
            } }
        };
        document("scenarios", STYLE, &body)
    }

    /// Renders a scenario's name as a link to its source, followed by its description. A
    /// scenario that is not in the catalog, such as a generated one, gets only its title.
    pub(super) fn describe(&self, name: &str) -> Html {
        let known = self.scenarios.iter().enumerate().find(|(_, (known, _))| *known == name);
        let Some((number, (_, entry))) = known else { return html! { (test_title(name)) } };
        html! {
            a href={ (FILE) "#s" (number) } { (name) }
            p.description { (crate::render::html::prose(&entry.description)) }
        }
    }

    /// Lists the findings that scenarios expect, and says how to get the report of any other run.
    pub(super) fn demonstrations(&self) -> Html {
        html! {
            @if !self.found.is_empty() {
                section {
                    h2 { "Failures that scenarios cause on purpose" }
                    p.rest { "Each of these scenarios passes only if its violation is found." }
                    @for found in &self.found {
                        p.explanation {
                            a href=(address(&found.html_report)) { (found.scenario) }
                            ": " (found.sentence)
                        }
                    }
                }
            }
            p.rest {
                "A run that passed without a finding has no report until "
                code { "detsim replay NAME --seed N --explain" } " writes it."
            }
        }
    }
}
