//! Scenarios that demonstrate a violation with `expect finding`. They pass when the violation
//! occurs, so the verdict `passed` alone would hide it. Each therefore gets an HTML report and a
//! paragraph in the output.

use crate::engine::Loaded;
use detsim_record::RunRecord;
use detsim_record::diagnosis::Diagnosis;

/// A run that has passed by causing the violation which its scenario expects.
#[derive(Clone, Debug)]
pub struct Demonstration {
    /// The seed of the run.
    pub seed: u64,
    /// The checker and the rule of the violation.
    pub signature: String,
    /// A sentence that describes the violation.
    pub sentence: String,
    /// The path of the run's HTML report, relative to the job's directory.
    pub html_report: String,
    /// The command that replays the run.
    pub command: String,
}

/// The violation that a run demonstrates, if it does.
pub(super) fn violation<'a>(scenario: &Loaded, record: &'a RunRecord) -> Option<Diagnosis<'a>> {
    if record.verdict.is_green() && scenario.expects_finding() {
        Diagnosis::expected(record)
    } else {
        None
    }
}
