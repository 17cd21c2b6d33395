//! Scenarios that demonstrate a violation with `expect finding`. They pass when the violation
//! occurs, so the verdict `passed` alone would hide it. Each therefore gets an HTML report and a
//! paragraph in the output.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::engine::Loaded;
use crate::engine::workers::lock;
use detsim_outcomes::command::Command;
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
    pub command: Command,
}

/// For each scenario, the lowest seed so far that demonstrates its violation.
#[derive(Default)]
pub(super) struct Demonstrated(Mutex<BTreeMap<String, u64>>);

impl Demonstrated {
    /// Whether a run demonstrates a violation, and no run with a lower seed has done so yet.
    pub fn is_lowest(&self, scenario: &Loaded, record: &RunRecord) -> bool {
        if violation(scenario, record).is_none() {
            return false;
        }
        let mut seeds = lock(&self.0);
        let lowest = seeds.entry(scenario.name.clone()).or_insert(record.seed);
        *lowest = record.seed.min(*lowest);
        *lowest == record.seed
    }
}

/// The violation that a run demonstrates, if it does.
pub(super) fn violation<'a>(scenario: &Loaded, record: &'a RunRecord) -> Option<Diagnosis<'a>> {
    if record.verdict.is_green() && scenario.expects_finding() {
        Diagnosis::expected(record)
    } else {
        None
    }
}
