//! Totals over many runs, shared by all report formats: the servers tested, the verdicts, the known
//! bugs of etcd that occurred, the requests avoided because of such bugs, and remarks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{Remark, Verdict};
use serde::{Deserialize, Serialize};

use crate::run_summary::{DefectMet, RunSummary};

/// The name of all generated scenarios.
pub const GENERATED: &str = "swarm";
/// The maximum number of remarks listed per scenario. Generated scenarios have thousands.
const REMARKS_MAX: usize = 5;

/// The totals of a set of runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// The servers with their versions: `etcd 3.6.18`, `detcd 0.1.0 as etcd 3.7 (simulated)`.
    pub servers: BTreeSet<String>,
    /// The number of runs that passed.
    pub passed: u64,
    /// The number of runs whose only violations come from accepted known bugs.
    pub accepted: u64,
    /// The number of undecided runs.
    pub undecided: u64,
    /// The number of skipped runs.
    pub skipped: u64,
    /// The number of runs with any other verdict.
    pub failed: u64,
    /// The known bugs that any run was told to accept, by name, or `unfixed`.
    pub accepts: BTreeSet<String>,
    /// The known bugs of etcd that the runs hit. Bugs that failed a run come first.
    pub defects: Vec<Counted<DefectMet>>,
    /// The requests that were avoided because of known bugs, with the names of those bugs.
    pub avoided: BTreeSet<String>,
    /// Each scenario's most frequent remarks, and one more entry that counts the rest.
    pub remarks: Vec<Counted<Remark>>,
}

/// An item that occurred in some runs, with their number and the first of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counted<T> {
    /// The item, such as a remark or a known bug.
    pub item: T,
    /// The number of runs in which the item occurred.
    pub runs: u64,
    /// The scenario of the first such run.
    pub scenario: String,
    /// The seed of the first such run.
    pub seed: u64,
}

impl<T> Counted<T> {
    /// `None` if there are no runs.
    fn of(item: T, runs: &[&RunSummary]) -> Option<Counted<T>> {
        let first = runs.iter().min_by_key(|run| run.key())?;
        Some(Counted {
            item,
            runs: runs.len() as u64,
            scenario: first.scenario.clone(),
            seed: first.seed,
        })
    }
}

/// Groups runs by the items that `items` returns. A run appears under each of its items.
fn by_item<'a, T: Ord>(
    runs: &[&'a RunSummary],
    items: fn(&RunSummary) -> &[T],
) -> BTreeMap<&'a T, Vec<&'a RunSummary>> {
    let mut groups: BTreeMap<&T, Vec<&RunSummary>> = BTreeMap::new();
    for run in runs {
        for item in BTreeSet::from_iter(items(run)) {
            groups.entry(item).or_default().push(run);
        }
    }
    groups
}

/// The most frequent remarks of one scenario's runs, in descending order. If there are more than
/// `REMARKS_MAX`, a last entry says how many are left out, and counts the runs that have any of
/// those.
pub fn remarks(runs: &[&RunSummary]) -> Vec<Counted<Remark>> {
    let mut all = Vec::from_iter(by_item(runs, |run| run.remarks.as_slice()));
    all.sort_by_key(|(_, runs)| Reverse(runs.len()));
    let (shown, rest) = all.split_at(all.len().min(REMARKS_MAX));
    let is_left_out = |remark: &Remark| shown.iter().all(|(listed, _)| *listed != remark);
    let others = runs.iter().copied().filter(|run| run.remarks.iter().any(is_left_out));
    let more = Remark::More { count: rest.len() };
    let shown = shown.iter().filter_map(|(remark, runs)| Counted::of((*remark).clone(), runs));
    // If nothing is left out, `others` is empty, and so there is no last entry.
    shown.chain(Counted::of(more, &Vec::from_iter(others))).collect()
}

impl Tally {
    /// Computes the totals. The result does not depend on the order of the runs.
    pub fn of<'a>(runs: impl IntoIterator<Item = &'a RunSummary>) -> Tally {
        let runs = Vec::from_iter(runs);
        let mut tally = Tally::default();
        for run in &runs {
            match run.verdict {
                Verdict::Passed => tally.passed += 1,
                Verdict::Accepted => tally.accepted += 1,
                Verdict::Undecided => tally.undecided += 1,
                Verdict::Skipped => tally.skipped += 1,
                _ => tally.failed += 1,
            }
            tally.servers.extend(run.tested());
            tally.accepts.extend(run.accepts.iter().cloned());
            tally.avoided.extend(run.avoided.iter().cloned());
        }
        // `DefectMet` is ordered by `is_accepted` first, so the bugs that failed a run come first.
        let defects = by_item(&runs, |run| run.defects.as_slice()).into_iter();
        tally.defects =
            defects.filter_map(|(defect, runs)| Counted::of(defect.clone(), &runs)).collect();
        let scenarios = by_item(&runs, |run| std::slice::from_ref(&run.scenario));
        tally.remarks = scenarios.values().flat_map(|runs| remarks(runs)).collect();
        tally
    }

    /// The numbers of runs, with their names.
    pub fn counts(&self) -> [(&'static str, u64); 5] {
        [
            ("passed", self.passed),
            ("accepted", self.accepted),
            ("undecided", self.undecided),
            ("skipped", self.skipped),
            ("failed", self.failed),
        ]
    }
}
