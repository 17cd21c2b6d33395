//! Request coverage over many runs: a table of requests by outcome. Empty cells are untested.

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::html::{escape, grouped};
use crate::outline::Outline;

/// The table's rows and columns.
#[derive(Clone, Debug, Default)]
pub struct Table<'a> {
    /// The rows: request kinds, in display order.
    pub requests: Vec<&'a str>,
    /// The columns: possible outcomes.
    pub endings: Vec<&'a str>,
}

/// The covered cells (`put lease: is refused`), each with its run count and lowest-seed run.
#[derive(Clone, Debug, Default)]
pub struct RequestCoverage(BTreeMap<String, (u64, (u64, String))>);

impl RequestCoverage {
    /// Adds what a run reached.
    pub fn add(&mut self, run: &Outline, cells: &[impl ToString]) {
        for cell in cells {
            let this = || (run.seed, run.scenario.clone());
            let (many, first) = self.0.entry(cell.to_string()).or_insert_with(|| (0, this()));
            *many += 1;
            if (run.seed, &run.scenario) < (first.0, &first.1) {
                *first = this();
            }
        }
    }

    /// How many runs reached each cell.
    pub fn counts(&self) -> BTreeMap<&str, u64> {
        self.0.iter().map(|(cell, (many, _))| (cell.as_str(), *many)).collect()
    }

    /// One line for the terminal; empty if the table is.
    pub fn summary(&self, table: &Table<'_>) -> String {
        match table.requests.len() * table.endings.len() {
            0 => String::new(),
            all => {
                format!("{} of {all} request outcomes covered\n", self.0.len())
            }
        }
    }

    /// The table for a page.
    pub fn section(&self, table: &Table<'_>) -> String {
        if table.requests.is_empty() {
            return String::new();
        }
        let mut text =
            "<section>\n<h2>Requests</h2>\n<p class=\"rest\">Requests by outcome: the number of \
                        runs, and the first such run. An outcome that never occurred was not \
                        tested.</p>\n<table><thead><tr><th>request"
                .to_owned();
        for ending in &table.endings {
            let _ = write!(text, "<th class=\"n\">{}", escape(ending));
        }
        text.push_str("</tr></thead><tbody>\n");
        for request in &table.requests {
            let _ = write!(text, "<tr><td>{}", escape(request));
            for ending in &table.endings {
                match self.0.get(&format!("{request}: {ending}")) {
                    Some((many, (seed, scenario))) => {
                        let (many, first) = (grouped(*many), escape(scenario));
                        let _ = write!(
                            text,
                            "<td class=\"n\" title=\"{first} with seed {seed}\">{many}"
                        );
                    }
                    None => text.push_str("<td class=\"n rest\">never"),
                }
            }
            text.push_str("</tr>\n");
        }
        text.push_str("</tbody></table>\n</section>\n");
        text
    }
}
