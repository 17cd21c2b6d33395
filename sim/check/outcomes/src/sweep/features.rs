//! Counts the features of passing and of failing runs. A feature is a choice of the generator, a
//! coverage goal that a run reached, or an outcome of its requests.

use std::collections::{BTreeMap, BTreeSet};

use super::SeedResult;

/// A group of runs: either all passing runs, or all runs with one signature.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The number of runs.
    pub runs: u64,
    /// How many of the runs have each feature.
    pub features: BTreeMap<String, u64>,
}

/// How often each feature occurs in passing runs, and in the runs of each failure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeatureCounts {
    /// The passing runs.
    pub passed: Group,
    /// The failing runs, by signature.
    pub failed: BTreeMap<String, Group>,
}

impl FeatureCounts {
    /// Adds a run. A skipped run neither passed nor failed, so it is ignored.
    pub fn add(&mut self, run: &SeedResult) {
        let summary = &run.summary;
        let group = if summary.has_failed() {
            self.failed.entry(summary.failure().to_owned()).or_default()
        } else if summary.was_skipped() {
            return;
        } else {
            &mut self.passed
        };
        group.runs += 1;
        let names = run.features.iter().chain(&run.goals).chain(&run.requests);
        for name in BTreeSet::from_iter(names) {
            *group.features.entry(name.clone()).or_default() += 1;
        }
    }
}
