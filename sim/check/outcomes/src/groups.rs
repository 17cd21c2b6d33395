//! Groups failed runs by their failure. The first run of a group is the one that is shown, shrunk and
//! retried.

use std::collections::BTreeMap;

use detsim_record::Verdict;

use crate::run_summary::RunSummary;

/// Runs with the same failure.
pub struct Group<'a> {
    /// The runs' signature, or their verdict if they have no signature.
    pub name: &'a str,
    /// The worst verdict among them.
    pub verdict: Verdict,
    /// The runs, sorted by their number of operations, so that the easiest to debug comes first.
    /// Runs that fail because of a known bug of etcd come last, so that they cannot hide a new bug.
    /// There is at least one run.
    pub runs: Vec<&'a RunSummary>,
}

/// Failures grouped by signature, the worst and then the most frequent first.
pub fn groups(runs: &[RunSummary]) -> Vec<Group<'_>> {
    let mut groups: BTreeMap<&str, Group<'_>> = BTreeMap::new();
    for run in runs.iter().filter(|run| run.has_failed()) {
        let name = run.failure();
        let group =
            groups.entry(name).or_insert(Group { name, verdict: run.verdict, runs: Vec::new() });
        group.verdict = group.verdict.max(run.verdict);
        group.runs.push(run);
    }
    let mut groups: Vec<Group<'_>> = groups.into_values().collect();
    for group in &mut groups {
        group.runs.sort_by_key(|run| {
            // An accepted bug does not fail a run, so it cannot explain this failure.
            let fails_by_known_bug = run.defects.iter().any(|defect| !defect.is_accepted);
            (fails_by_known_bug, run.operations, &run.scenario, run.seed)
        });
    }
    groups.sort_by_key(|group| std::cmp::Reverse((group.verdict, group.runs.len())));
    groups
}
