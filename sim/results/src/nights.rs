//! The results of nightly runs ("nights"), and the status of each failure across them.
//!
//! A failure keeps every night red until a user acknowledges it, even if it does not recur. The
//! acknowledgement must be present in the night that last saw the failure, or in a later night.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::tally::Tally;
use detsim_record::words::counted;
use detsim_record::{Build, Environment, Verdict};

/// The test that consists of generated scenarios in the loop world.
pub const GENERATED: &str = "swarm";
/// The gap of a night that a signal has ended.
pub const INTERRUPTED: &str = "the night was interrupted, and is not archived";

/// The results of one nightly run. A *test* is a scenario on a kind of server: `swarm`,
/// `ci/upgrade.scenario`, `ci/upgrade.scenario on etcd`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Night {
    /// The detsim that ran it, if known. It comes first, so that a newer format is the first error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_by: Option<Build>,
    /// Sequence number, starting at 1.
    pub number: u64,
    /// Digest of the binary.
    pub binary: String,
    /// The real servers and their world, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<Environment>,
    /// The checkout's commit; empty if run outside a checkout.
    #[serde(default)]
    pub commit: String,
    /// The first seed; no other night has run it.
    pub first_seed: u64,
    /// One more than the highest seed.
    pub next_seed: u64,
    /// How many seeds were run.
    pub seeds: u64,
    /// The number of runs of each test, without skipped runs.
    pub tests: BTreeMap<String, u64>,
    /// CPU time of all runs, without that of the process world's servers.
    pub cpu_ns: u64,
    /// Failures by `failure_name`.
    pub failures: BTreeMap<String, Failure>,
    /// The acknowledged failures, with the reasons given.
    pub acknowledged: BTreeMap<String, String>,
    /// The servers, verdicts, known defects and remarks of the runs.
    #[serde(default)]
    pub tally: Tally,
    /// What the runs reached.
    #[serde(default)]
    pub coverage: Coverage,
    /// The planted defect found by the harness's self-test; empty if none was looked for.
    #[serde(default)]
    pub found_defect: String,
    /// The planted defect was missed, which fails the night.
    #[serde(default)]
    pub is_blind: bool,
    /// Why the night is incomplete, which fails it: `shard 2/4 is missing`.
    #[serde(default)]
    pub gaps: Vec<String>,
    /// What else was skipped or repaired.
    pub remarks: Vec<String>,
    /// What detsim itself left out, which asks nothing of the reader.
    #[serde(default)]
    pub limits: Vec<String>,
}

/// What the runs of a night reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The number of runs that reached each goal, including those that none reached.
    pub goals: BTreeMap<String, u64>,
    /// How many combinations of a request and its outcome occurred, and how many there are.
    pub outcomes: (u64, u64),
}

/// The runs of one test in one night that failed with the same signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The test.
    pub test: String,
    /// The worst verdict among them.
    pub verdict: Verdict,
    /// Their number; 0 if only the replay of an earlier night's run failed.
    pub runs: u64,
    /// The seed of the shortest. The other fields are about that run too.
    #[serde(default)]
    pub seed: u64,
    /// The explanation.
    pub explanation: String,
    /// What the failure requires, if it was shrunk.
    pub needs: String,
    /// The replay command.
    pub command: String,
    /// The path of its page, relative to that night's report.
    #[serde(default)]
    pub page: Option<String>,
    /// The path of its bundle, relative to that night's report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundle: Option<String>,
    /// A script that reproduces it, if its scenario was generated: another build may generate
    /// another from the same seed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub plan: String,
}

/// What tells a failure from others, and what a line of acknowledgement says. Many scenarios can
/// fail the same rule for different reasons, so each has its own failures.
pub fn failure_name(signature: &str, test: &str) -> String {
    let location = if test == GENERATED { String::new() } else { format!(" in {test}") };
    let name = format!("{signature}{location}").split_whitespace().collect::<Vec<_>>().join(" ");
    // That would begin a comment.
    name.replace(" #", " \\#")
}

/// The gap of a night whose runs were all skipped.
pub const NOTHING_RAN: &str = "no scenario could run";

/// The message for a night that missed its planted defect.
pub const BLIND: &str =
    "the harness failed its self-test: it did not find a deliberately planted defect";

impl Night {
    /// The number of runs of a test.
    pub fn runs_of(&self, test: &str) -> u64 {
        self.tests.get(test).copied().unwrap_or(0)
    }

    /// The number of runs of all tests.
    pub fn runs(&self) -> u64 {
        self.tests.values().sum()
    }

    /// The number of failed runs.
    pub fn failed_runs(&self) -> u64 {
        self.failures.values().map(Failure::runs_with_replay).sum()
    }

    /// The number of coverage goals that some run reached.
    pub fn goals_reached(&self) -> u64 {
        self.coverage.goals.values().filter(|runs| **runs > 0).count() as u64
    }

    /// The reason for which a failure was acknowledged, if it was.
    pub fn reason(&self, failure: &str) -> Option<&str> {
        self.acknowledged.get(failure).map(String::as_str)
    }

    /// Why the night is red whatever was acknowledged.
    pub fn harness_faults(&self) -> impl Iterator<Item = &str> {
        self.gaps.iter().map(String::as_str).chain(self.is_blind.then_some(BLIND))
    }

    /// Describes the build under test.
    pub fn build(&self) -> String {
        match &*self.commit {
            "" => format!("binary {}", self.binary),
            commit => format!("commit {commit}, binary {}", self.binary),
        }
    }
}

impl Failure {
    /// The number of failed runs, or 1 if only a replay failed.
    pub fn runs_with_replay(&self) -> u64 {
        self.runs.max(1)
    }
}

/// A failure's status, given the nights so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureStatus {
    /// First seen tonight.
    New,
    /// Seen again tonight after being resolved.
    Back,
    /// Seen tonight, and in more than half of the nights since it first appeared.
    Ongoing,
    /// Seen tonight, but in at most half of the nights since it first appeared.
    Rare,
    /// Not seen tonight; this many more runs must pass before it counts as resolved.
    Silent(u64),
    /// Not resolved, and its test did not run tonight.
    Untested,
    /// Had it not been fixed, it would have recurred by now with 95% confidence.
    Resolved,
}

impl FailureStatus {
    /// A short label.
    pub fn describe(self) -> String {
        match self {
            FailureStatus::New => "new".to_owned(),
            FailureStatus::Back => "back".to_owned(),
            FailureStatus::Ongoing => "ongoing".to_owned(),
            FailureStatus::Rare => "rare".to_owned(),
            FailureStatus::Silent(runs) => {
                format!("not seen tonight, counts as resolved after {}", counted(runs, "more runs"))
            }
            FailureStatus::Untested => "not run".to_owned(),
            FailureStatus::Resolved => "resolved".to_owned(),
        }
    }

    /// Whether the failure occurred tonight.
    pub fn is_seen(self) -> bool {
        self <= FailureStatus::Rare
    }
}

/// A failure over all nights.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureHistory<'a> {
    /// Its `failure_name`.
    pub name: &'a str,
    /// Its current status.
    pub state: FailureStatus,
    /// Whether it fails the last night.
    pub is_red: bool,
    /// The first night it occurred.
    pub first: u64,
    /// The last night it occurred.
    pub last: u64,
    /// Number of failed runs over all nights.
    pub runs: u64,
    /// Details from the last night it occurred.
    pub failure: &'a Failure,
}

/// All failures as of the last night: the red ones first, then by status.
pub fn failure_histories(nights: &[Night]) -> Vec<FailureHistory<'_>> {
    let mut all: BTreeMap<&str, FailureHistory<'_>> = BTreeMap::new();
    for night in nights {
        for (name, failure) in &night.failures {
            let first = night.number;
            let last = night.number;
            let state = FailureStatus::New;
            let is_red = true;
            let new = FailureHistory { name, state, is_red, first, last, runs: 0, failure };
            let history = all.entry(name).or_insert(new);
            history.runs += failure.runs;
            (history.last, history.failure) = (last, failure);
        }
    }
    let mut all: Vec<FailureHistory<'_>> = all.into_values().collect();
    for history in &mut all {
        (history.state, history.is_red) = (history.state(nights), history.is_red(nights));
    }
    all.sort_by_key(|it| (!it.is_red, it.state, std::cmp::Reverse(it.failure.verdict), it.name));
    all
}

/// The last night's verdict: that of its worst red failure, or of the harness.
pub fn verdict(nights: &[Night]) -> Verdict {
    let red = failure_histories(nights).into_iter().filter(|it| it.is_red);
    let faults = nights.last().into_iter().flat_map(Night::harness_faults);
    let of_fault = |it| if it == NOTHING_RAN { Verdict::Undecided } else { Verdict::Harness };
    let verdicts = red.map(|it| it.failure.verdict).chain(faults.map(of_fault));
    verdicts.max().unwrap_or(Verdict::Passed)
}

impl FailureHistory<'_> {
    fn state(&self, nights: &[Night]) -> FailureStatus {
        let (tonight, earlier) = nights.split_last().expect("a failure has a night");
        match self.runs_missing(nights) {
            Some(0) => return FailureStatus::Resolved,
            Some(_) if tonight.runs_of(&self.failure.test) == 0 => return FailureStatus::Untested,
            Some(missing) => return FailureStatus::Silent(missing),
            None if self.first == tonight.number => return FailureStatus::New,
            None if self.runs_missing(earlier) == Some(0) => return FailureStatus::Back,
            None => {}
        }
        let since = nights.iter().filter(|night| night.number >= self.first);
        let (with, without): (Vec<_>, Vec<_>) =
            since.partition(|night| night.failures.contains_key(self.name));
        if with.len() > without.len() { FailureStatus::Ongoing } else { FailureStatus::Rare }
    }

    fn is_red(&self, nights: &[Night]) -> bool {
        let mut since = nights.iter().filter(|night| night.number >= self.last);
        since.all(|night| night.reason(self.name).is_none())
    }

    /// How many more runs of its test must pass before it counts as resolved; `None` if it occurred
    /// in the last night, or never.
    ///
    /// A failure seen in `r` of `n` runs is resolved after `3 n / r` consecutive runs without it:
    /// had nothing changed, that would happen one time in twenty (the rule of three).
    fn runs_missing(&self, nights: &[Night]) -> Option<u64> {
        let has = |night: &Night| night.failures.contains_key(self.name);
        let first = nights.iter().position(has)?;
        let last = nights.iter().rposition(has)?;
        let runs = |of: &[Night]| of.iter().map(|it| it.runs_of(&self.failure.test)).sum::<u64>();
        let failures = nights.iter().filter_map(|night| night.failures.get(self.name));
        let failed: u64 = failures.map(|failure| failure.runs).sum();
        let expected = (3 * runs(&nights[first..=last]) / failed.max(1)).max(1);
        (last + 1 < nights.len()).then(|| expected.saturating_sub(runs(&nights[last + 1..])))
    }
}
