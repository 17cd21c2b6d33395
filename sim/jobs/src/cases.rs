//! The test cases that jobs return: a summary of each run, and of each verdict about a whole job.

use detsim::requests;
use detsim_record::{RunRecord, Verdict};
use detsim_reports::sweep::requests::RequestTable;
use detsim_results::run_summary::RunSummary;

/// Creates a test case for a verdict about the whole job, such as a missing shard, that belongs to
/// no single run.
pub fn own_case(name: &str, verdict: Verdict, explanation: String) -> RunSummary {
    let empty = RunSummary::of(&RunRecord::of(name, 0));
    RunSummary { verdict, explanation, command: String::new(), ..empty }
}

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
