//! Arranges the reports of benchmarks in a common order: the conclusions, the caveats, the plots,
//! and then the tables.

use detsim_measure::benchmark::Subject;
use detsim_outcomes::tally::Tally;
use maud::{Html, html};

use super::STYLE;
use crate::render::html::{COPY, command, document, prose, script, titled_list};
use crate::render::table::Table;

/// The heading of the caveats.
const TRUST: &str = "How far to trust this";

/// What a report says about one subject or one comparison.
pub(super) struct Part {
    pub heading: String,
    /// The conclusions, with the most important sentence first.
    pub answer: Vec<String>,
    pub tables: Vec<Table>,
}

/// A report without its plots.
pub(super) struct Layout<'a> {
    parts: Vec<Part>,
    notes: Vec<String>,
    tally: &'a Tally,
}

impl<'a> Layout<'a> {
    /// Builds the layout. It drops parts without conclusions, empty tables, and duplicate notes.
    pub fn new(mut parts: Vec<Part>, subjects: &[Subject], tally: &'a Tally) -> Layout<'a> {
        parts.retain(|part| !part.answer.is_empty());
        for part in &mut parts {
            part.tables.retain(|table| !table.is_empty());
        }
        let mut notes = Vec::new();
        for note in subjects.iter().flat_map(|subject| &subject.notes) {
            if !notes.contains(note) {
                notes.push(note.clone());
            }
        }
        Layout { parts, notes, tally }
    }

    fn with_tables(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|part| !part.tables.is_empty())
    }

    /// Renders the report for a terminal.
    pub fn text(&self) -> String {
        let list =
            |heading: &str, lines: &[String]| format!("{heading}\n  {}\n", lines.join("\n  "));
        let mut blocks =
            Vec::from_iter(self.parts.iter().map(|part| list(&part.heading, &part.answer)));
        if !self.notes.is_empty() {
            blocks.push(list(TRUST, &self.notes));
        }
        for Part { heading, tables, .. } in self.with_tables() {
            if self.with_tables().count() > 1 {
                blocks.push(format!("{heading}\n"));
            }
            blocks.extend(tables.iter().map(Table::text));
        }
        blocks.push(crate::tally::lines(self.tally).into_iter().map(|line| line + "\n").collect());
        blocks.join("\n")
    }

    /// Renders the HTML report, with `plots` after the tables.
    pub fn html(&self, command_line: &str, plots: &Html) -> String {
        let body = html! {
            header { h1 { "Benchmark" } (command(command_line)) }
            main {
                @for Part { heading, answer, .. } in &self.parts { article.finding.expected {
                    h2 { span { (heading) } }
                    p.sentence { (prose(&answer[0])) }
                    @for sentence in &answer[1..] { p.explanation { (prose(sentence)) } }
                } }
                (titled_list(TRUST, &self.notes))
                @for Part { heading, tables, .. } in self.with_tables() {
                    section.summary { h2 { (heading) } @for table in tables { (table) } }
                }
                (plots)
                (crate::render::tally::tally_section(self.tally, &[]))
            }
            (script(&[COPY]))
        };
        document("detsim bench", STYLE, &body)
    }
}
