//! Renders the tally of a command's runs, which says what was tested and what was left out.

use detsim_outcomes::tally::{GENERATED, Tally};

use super::html::{folded_list, list};
use crate::tally::{HEADING, lines, precautions, remark_line};

/// The heading of [`TallyLines::limits`].
pub const LIMITS: &str = "What was left out";

/// The lines of a tally, divided by whether they concern the user.
pub struct TallyLines {
    /// The counts of verdicts in one line, followed by the lines that a user can act on.
    pub tested: Vec<String>,
    /// The notes that require no action.
    pub limits: Vec<String>,
}

impl TallyLines {
    /// Divides a tally. The notes that require no action begin with the caller's `limits`.
    pub fn of(tally: &Tally, limits: &[String]) -> TallyLines {
        let mut limits = [limits, &precautions(&tally.accepts, &tally.avoided)].concat();
        let mut rest = tally.clone();
        rest.accepts.clear();
        rest.avoided.clear();
        // Remarks on generated scenarios need no action, because the user did not write those.
        let generated = rest.remarks.extract_if(.., |remark| remark.scenario == GENERATED);
        limits.extend(generated.map(|remark| remark_line(&remark)));
        TallyLines { tested: lines(&rest), limits }
    }
}

/// Renders a tally as a section of an HTML report. The notes that require no action are collapsed.
pub fn tally_section(tally: &Tally, limits: &[String]) -> maud::Html {
    let TallyLines { mut tested, limits } = TallyLines::of(tally, limits);
    // The first line is always there, and has the counts of verdicts.
    tested[0].insert_str(0, "runs: ");
    maud::html! { section {
        h2 { (HEADING) }
        (list(&tested))
        (folded_list(LIMITS, &limits))
    } }
}
