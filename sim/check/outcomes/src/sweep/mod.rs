//! Aggregates a sweep's results as runs finish. Only each run's summary stays in memory, because
//! its full result is ten times as large and a nightly run makes 40,000 runs per core-hour.

pub mod features;
pub mod obligations;
pub mod reached;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use self::features::FeatureCounts;
use self::obligations::{Counts, Totals};
use self::reached::Reached;
use crate::code::CodeCoverage;
use crate::run_summary::RunSummary;

/// The result of one seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedResult {
    /// The summary of the seed's run.
    #[serde(rename = "outline")]
    pub summary: RunSummary,
    /// The names of the features that the seed chose, such as `nemesis kill`.
    pub features: Vec<String>,
    /// The names of the coverage goals and states that the run reached, and of the pairs of states
    /// that overlapped.
    pub goals: Vec<String>,
    /// The names of the run's profiles, each with whether the run reached the situation that the
    /// profile is meant to test (its "subject").
    #[serde(default)]
    pub subjects: Vec<(String, bool)>,
    /// The outcomes of the run's requests, such as `put lease: is refused`.
    #[serde(default)]
    pub requests: Vec<String>,
    /// How many obligations each rule checked and exempted.
    #[serde(default)]
    pub obligations: Counts,
    /// The point of failure that the seed was to try, if it tests a Kubernetes controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<Point>,
    /// Whether the seed was run twice to check determinism.
    pub repeated: bool,
    /// The source of the generated scenario.
    pub script: String,
}

/// One of the faults that a sweep tries in turn on a Kubernetes controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// Its place among the points, from 0. `None` if the seed drew its faults at random.
    pub index: Option<usize>,
    /// The number of points.
    pub total: usize,
    /// Whether the fault has struck. The controller may not have made the request at which it aims.
    pub has_struck: bool,
}

impl SeedResult {
    /// A result with nothing but its summary.
    pub fn of(summary: RunSummary) -> SeedResult {
        SeedResult {
            summary,
            features: Vec::new(),
            goals: Vec::new(),
            subjects: Vec::new(),
            point: None,
            requests: Vec::new(),
            obligations: Counts::default(),
            repeated: false,
            script: String::new(),
        }
    }
}

/// Totals over the seeds that chose one feature.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FeatureTally {
    /// The number of seeds.
    pub seeds: u64,
    /// How many of them failed.
    pub failed: u64,
    /// Their CPU time.
    pub cpu_ns: u64,
}

/// The runs of a sweep. The sums do not depend on the order in which seeds are added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Results {
    /// All runs.
    pub runs: Vec<RunSummary>,
    /// For each kind of warning, a run that was repeated with that warning as a failure.
    pub warned: Vec<RunSummary>,
    /// The coverage goals that were reached.
    pub goals: Reached,
    /// The outcomes of requests that occurred.
    pub requests: Reached,
    /// The lines of a real server that were executed, if that was measured.
    pub code: Option<CodeCoverage>,
    /// For each profile, the number of seeds that reached its subject, and its total number of
    /// seeds. The JSON export has these pairs as they are.
    pub subjects: BTreeMap<String, (u64, u64)>,
    /// The totals of each feature that a seed chose.
    pub features: BTreeMap<String, FeatureTally>,
    /// What each rule has checked.
    pub obligations: Totals,
    /// The features of passing and of failing runs.
    pub feature_counts: FeatureCounts,
    /// How many runs were repeated and compared.
    pub repeated: u64,
    /// For each scenario that tests a Kubernetes controller, what has become of its points of failure.
    pub points: BTreeMap<String, Points>,
}

/// The points of failure of one controller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Points {
    /// How many there are.
    pub total: usize,
    /// Those that a seed has aimed at, each with whether its fault has ever struck.
    #[serde(skip)]
    pub aimed: BTreeMap<usize, bool>,
    /// How many of them have struck.
    pub tried: usize,
    /// The number of runs that drew their faults at random.
    pub random_runs: u64,
}

impl Results {
    /// Adds a run. The caller must not add the same run twice.
    pub fn add(&mut self, run: SeedResult) {
        self.feature_counts.add(&run);
        self.repeated += u64::from(run.repeated);
        if let Some(Point { index, total, has_struck }) = run.point {
            let points = self.points.entry(run.summary.scenario.clone()).or_default();
            match index {
                Some(index) => *points.aimed.entry(index).or_default() |= has_struck,
                None => points.random_runs += 1,
            }
            (points.total, points.tried) = (total, points.aimed.values().filter(|it| **it).count());
        }
        let SeedResult { summary, features, goals, subjects, requests, obligations, .. } = run;
        self.goals.add(&summary, &goals);
        self.requests.add(&summary, &requests);
        self.obligations.add(&obligations);
        for (profile, is_reached) in subjects {
            let (reached, seeds) = self.subjects.entry(profile).or_default();
            *reached += u64::from(is_reached);
            *seeds += 1;
        }
        for feature in features {
            let tally = self.features.entry(feature).or_default();
            tally.seeds += 1;
            tally.failed += u64::from(summary.has_failed());
            tally.cpu_ns += summary.cpu_ns;
        }
        // Store a clone. The original's allocations are scattered among the freed memory of its
        // run, and would keep those pages resident.
        self.runs.push(summary.clone());
    }

    /// Orders the runs by seed.
    pub fn sort(&mut self) {
        self.runs.sort_unstable_by(|one, other| one.key().cmp(&other.key()));
    }

    /// Seeds per core-hour, based on CPU time so far; `None` if none was measured.
    pub fn per_core_hour(&self) -> Option<u64> {
        let cost: u64 = self.runs.iter().map(|run| run.cpu_ns).sum();
        const HOUR_NS: u128 = 3_600_000_000_000;
        Some((HOUR_NS * self.runs.len() as u128).checked_div(cost.into())? as u64)
    }

    /// The 1-based position, in seed order, of the last run that reached a new coverage goal or
    /// request outcome. It is 0 if no run reached any.
    pub fn last_new_coverage(&self) -> usize {
        let last = self.goals.last_discovery().max(self.requests.last_discovery());
        self.runs.iter().filter(|run| Some(run.key()) <= last).count()
    }
}

impl FromIterator<SeedResult> for Results {
    fn from_iter<I: IntoIterator<Item = SeedResult>>(runs: I) -> Results {
        let mut results = Results::default();
        for run in runs {
            results.add(run);
        }
        results
    }
}
