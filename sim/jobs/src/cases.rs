//! What the reports of several jobs have in common.

use detsim::requests;
use detsim_outcomes::run_summary::RunSummary;
use detsim_reports::sweep::requests::RequestTable;

/// One line that says how a run has failed.
pub fn failure_line(summary: &RunSummary) -> String {
    let RunSummary { scenario, seed, signature, explanation, .. } = summary;
    let failure = format!("{} {signature}", summary.verdict.name());
    format!("{} in {scenario} with seed {seed}: {explanation}", failure.trim_end())
}

/// The table of all kinds of requests and all of their outcomes. Reports mark which combinations
/// have occurred.
pub(crate) fn request_table() -> RequestTable<'static> {
    RequestTable { requests: requests::kinds(), endings: requests::ENDINGS.to_vec() }
}
