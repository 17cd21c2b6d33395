//! Shows how many runs saw each kind of request end with each outcome. A combination that no run
//! saw is untested.

use maud::Html;

use crate::render::table::{Cell, Table};
use detsim_outcomes::sweep::reached::{Reached, Runs};

/// The kinds of request and their possible outcomes, which together define what could be covered.
#[derive(Clone, Debug, Default)]
pub struct RequestTable<'a> {
    /// The rows: request kinds, in display order.
    pub requests: Vec<&'a str>,
    /// The columns: possible outcomes.
    pub endings: Vec<&'a str>,
}

impl RequestTable<'_> {
    /// Says in one terminal line how many cells of the table were reached. The result is empty if
    /// the table has no cells. `reached` must hold outcomes of requests and not coverage goals,
    /// because each of its entries counts as a cell.
    pub fn summary(&self, reached: &Reached) -> String {
        match self.requests.len() * self.endings.len() {
            0 => String::new(),
            all => {
                format!("{} of {all} request outcomes covered\n", reached.counts().len())
            }
        }
    }

    /// Renders the table as a section of the HTML report.
    pub fn section(&self, reached: &Reached) -> Html {
        let mut shown = Table::new(["request"]).numbers(self.endings.iter().copied());
        for request in &self.requests {
            let cell = |ending: &&str| cell(reached, &format!("{request}: {ending}"));
            shown.labelled_row(*request, self.endings.iter().map(cell));
        }
        shown.section(
            "Requests",
            "Each cell counts the runs in which a request had that outcome, and its tooltip names \
             the first such run. An outcome that never occurred was not tested.",
        )
    }
}

/// How many runs reached a cell, with the first of them as a tooltip.
pub(super) fn cell(reached: &Reached, name: &str) -> Cell {
    match reached.runs(name) {
        Some(Runs { count, seed, scenario }) => {
            Cell::from(*count).tooltip(format!("{scenario} with seed {seed}"))
        }
        None => Cell::from("never").class("rest"),
    }
}
