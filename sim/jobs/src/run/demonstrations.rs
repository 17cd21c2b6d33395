//! Scenarios that demonstrate a failure with `expect finding`. They pass when the failure occurs,
//! and `passed` alone would hide it. Each therefore gets an HTML report and a paragraph.

use detsim_campaign::Loaded;
use detsim_record::RunRecord;
use detsim_record::diagnosis::Diagnosis;

/// A run that has passed by causing the violation which its scenario expects.
#[derive(Clone, Debug)]
pub struct Demonstration {
    /// Its seed.
    pub seed: u64,
    /// The checker and the rule of the violation.
    pub signature: String,
    /// What has happened.
    pub sentence: String,
    /// The path of its HTML report within the job's directory.
    pub html_report: String,
    /// The command that replays it.
    pub command: String,
}

/// The violation that a run demonstrates, if it does.
pub(super) fn violation<'a>(scenario: &Loaded, record: &'a RunRecord) -> Option<Diagnosis<'a>> {
    (record.verdict.is_green() && scenario.expects_finding())
        .then(|| Diagnosis::expected(record))?
}
