//! Counts how many cases ("obligations") each rule has checked and exempted, in one run and in many.

use std::collections::BTreeMap;

use detsim_record::{Obligations, RunRecord};
use serde::{Deserialize, Serialize};

/// The counts of one run. The key `checker/rule` has the number of checked cases, and the key
/// `checker/rule exemption` has the number of cases that this exemption skipped. No name contains a
/// space. The counts are flat pairs because they are serialized in this form, as part of each
/// seed's result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts(Vec<(String, u64)>);

impl Counts {
    /// The counts of a run.
    pub fn of(run: &RunRecord) -> Counts {
        let mut counts = Vec::new();
        for (rule, obligations) in run.obligations() {
            for (exemption, count) in &obligations.exempted {
                counts.push((format!("{rule} {exemption}"), *count));
            }
            counts.push((rule, obligations.checked));
        }
        Counts(counts)
    }
}

/// The sums for each `checker/rule` of many runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals(BTreeMap<String, Obligations>);

impl Totals {
    /// Adds a run.
    pub fn add(&mut self, run: &Counts) {
        for (label, count) in &run.0 {
            match label.split_once(' ') {
                None => self.0.entry(label.clone()).or_default().checked += count,
                Some((rule, exemption)) => {
                    let exempted = &mut self.0.entry(rule.to_owned()).or_default().exempted;
                    *exempted.entry(exemption.to_owned()).or_default() += count;
                }
            }
        }
    }

    /// Returns these sums with an entry for each of `rules`, including rules that no run counted.
    pub fn with_rules(&self, rules: &[String]) -> Totals {
        let untested = rules.iter().map(|rule| (rule.clone(), Obligations::default()));
        Totals(untested.chain(self.0.clone()).collect())
    }

    /// The sums by `checker/rule`.
    pub fn by_rule(&self) -> &BTreeMap<String, Obligations> {
        &self.0
    }

    /// The rules that checked nothing.
    pub fn untested(&self) -> Vec<&str> {
        self.0
            .iter()
            .filter(|(_, counts)| counts.checked == 0)
            .map(|(rule, _)| rule.as_str())
            .collect()
    }
}
