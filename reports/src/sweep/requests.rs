//! Counts how many runs saw each kind of request end with each outcome. A combination that no run
//! saw is untested. [`Reached`] does the counting, and a sweep uses it for coverage goals as well.

use std::collections::BTreeMap;

use maud::Markup;

use crate::render::table::{Cell, Table};
use detsim_results::run_summary::RunSummary;

/// The kinds of request and their possible outcomes, which together define what could be covered.
#[derive(Clone, Debug, Default)]
pub struct RequestTable<'a> {
    /// The rows: request kinds, in display order.
    pub requests: Vec<&'a str>,
    /// The columns: possible outcomes.
    pub endings: Vec<&'a str>,
}

/// The runs that reached each coverage goal, or each request outcome such as `put lease: is
/// refused`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reached(BTreeMap<String, Runs>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Runs {
    count: u64,
    /// The seed and scenario of the first run, in the order of [`RunSummary::key`].
    seed: u64,
    scenario: String,
}

impl Reached {
    /// Adds what a run reached. `cells` has the names of those goals or outcomes, each once.
    pub fn add(&mut self, run: &RunSummary, cells: &[impl ToString]) {
        for cell in cells {
            let runs = self.0.entry(cell.to_string()).or_default();
            if runs.count == 0 || run.key() < (runs.seed, &runs.scenario) {
                runs.seed = run.seed;
                runs.scenario = run.scenario.clone();
            }
            runs.count += 1;
        }
    }

    /// How many runs reached each goal or outcome.
    pub fn counts(&self) -> BTreeMap<&str, u64> {
        self.0.iter().map(|(cell, runs)| (cell.as_str(), runs.count)).collect()
    }

    /// The seed and scenario of the last run, in seed order, that reached something new.
    pub(super) fn last_discovery(&self) -> Option<(u64, &str)> {
        self.0.values().map(|runs| (runs.seed, runs.scenario.as_str())).max()
    }

    /// Says in one terminal line how many cells of the table were reached. The result is empty if
    /// the table has no cells. `self` must hold outcomes of requests and not coverage goals,
    /// because each of its entries counts as a cell.
    pub fn summary(&self, table: &RequestTable<'_>) -> String {
        match table.requests.len() * table.endings.len() {
            0 => String::new(),
            all => {
                format!("{} of {all} request outcomes covered\n", self.0.len())
            }
        }
    }

    /// How many runs reached a cell, with the first of them as a tooltip.
    pub(super) fn cell(&self, name: &str) -> Cell {
        match self.0.get(name) {
            Some(Runs { count, seed, scenario }) => {
                Cell::from(*count).tooltip(format!("{scenario} with seed {seed}"))
            }
            None => Cell::from("never").class("rest"),
        }
    }

    /// Renders the table as a section of the HTML report.
    pub fn section(&self, table: &RequestTable<'_>) -> Markup {
        let mut shown = Table::new(["request"]).numbers(table.endings.iter().copied());
        for request in &table.requests {
            let cell = |ending: &&str| self.cell(&format!("{request}: {ending}"));
            shown.labelled_row(*request, table.endings.iter().map(cell));
        }
        shown.section(
            "Requests",
            "Each cell counts the runs in which a request had that outcome, and its tooltip names \
             the first such run. An outcome that never occurred was not tested.",
        )
    }
}
