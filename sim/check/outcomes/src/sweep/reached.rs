//! Counts the runs that have reached each coverage goal, or each outcome of a request.

use std::collections::BTreeMap;

use crate::run_summary::RunSummary;

/// The runs that reached each coverage goal, or each request outcome such as `put lease: is
/// refused`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reached(BTreeMap<String, Runs>);

/// The runs that reached one goal or outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Runs {
    /// Their number.
    pub count: u64,
    /// The seed of the first run, in the order of [`RunSummary::key`].
    pub seed: u64,
    /// The scenario of that run.
    pub scenario: String,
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

    /// The runs that reached one goal or outcome, if any did.
    pub fn runs(&self, name: &str) -> Option<&Runs> {
        self.0.get(name)
    }
}
