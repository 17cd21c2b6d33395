//! One run: its scenario, world, seed and results.

mod build;
mod execution;
mod label;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::build::Build;
pub use self::execution::*;
pub use self::label::Label;
use super::{
    Certainty, CheckReport, Clock, Environment, Evidence, Finding, History, Internals, MemberIndex,
    Obligations, OpId, Operation, PerMember, RaftState, Severity, Source,
};

/// A user's own checker. It gets a run's history, and the members' internals if the world records
/// them. It adds its findings to the report, and lists there what it has checked.
pub type Check = fn(&History, Option<&Internals>, &mut CheckReport);

/// The result of a run, ordered by severity; the worst of many runs determines the exit code.
/// Member failures outrank harness failures, and safety violations outrank everything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The world cannot express the scenario, and no process was started.
    Skipped,
    /// Everything that was expected was seen, and nothing else was found.
    #[default]
    Passed,
    /// The whole script ran, and every violation matches a known bug of etcd that the user has
    /// accepted.
    Accepted,
    /// Nothing was found, but a part of the script did not run, or some responses could not be
    /// checked.
    Undecided,
    /// The harness is wrong, or a run was not deterministic.
    Harness,
    /// An expectation of the scenario failed: either the scenario or a member is wrong.
    Unmet,
    /// The cluster did not recover though it could have.
    Liveness,
    /// A member crashed unexpectedly.
    Crash,
    /// A safety property was violated.
    Safety,
}

impl Verdict {
    /// Whether the run was carried out and has no violation but those that the user accepted.
    pub const fn is_green(self) -> bool {
        matches!(self, Verdict::Passed | Verdict::Accepted)
    }

    /// The exit code of the command line. The code 2 is left for errors of usage.
    pub const fn exit_code(self) -> u8 {
        match self {
            Verdict::Skipped | Verdict::Passed | Verdict::Accepted => 0,
            Verdict::Safety => 1,
            Verdict::Liveness => 3,
            Verdict::Crash => 4,
            Verdict::Harness => 5,
            Verdict::Undecided => 6,
            Verdict::Unmet => 7,
        }
    }

    /// Its name, as in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Verdict::Skipped => "skipped",
            Verdict::Passed => "passed",
            Verdict::Accepted => "accepted",
            Verdict::Undecided => "undecided",
            Verdict::Unmet => "unmet",
            Verdict::Liveness => "liveness",
            Verdict::Crash => "crash",
            Verdict::Safety => "safety",
            Verdict::Harness => "harness",
        }
    }
}

impl From<Severity> for Verdict {
    fn from(severity: Severity) -> Verdict {
        match severity {
            Severity::Safety => Verdict::Safety,
            Severity::Liveness => Verdict::Liveness,
            Severity::Crash => Verdict::Crash,
            Severity::Unmet => Verdict::Unmet,
            Severity::Harness => Verdict::Harness,
        }
    }
}

/// The complete record of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunRecord {
    /// The build of detsim that ran it, if known. This field is first, so that a file of a newer
    /// format fails with that reason and not at some later field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_by: Option<Build>,
    /// The scenario's name: `partition/leader-isolated`.
    pub scenario: String,
    /// The seed.
    pub seed: u64,
    /// The world: `loop`.
    pub world: String,
    /// The world's servers and settings, if it has real servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<Environment>,
    /// Digest of the binary that ran it; empty if unknown.
    #[serde(default)]
    pub binary: String,
    /// The verdict.
    pub verdict: Verdict,
    /// The checker and the rule of the primary finding; empty without a finding.
    pub signature: String,
    /// Unexpected findings, ordered by `diagnosis::rank`. They determine the verdict.
    pub findings: Vec<Finding>,
    /// Findings that the scenario expects.
    pub expected: Vec<Finding>,
    /// The known bugs of etcd that explain findings; one finding may have several labels. A finding
    /// of an accepted bug is listed only here. Any other is also in `findings`, and fails the run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<Label>,
    /// Sentences that say which requests the run avoided, and because of which known bug.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub avoided: Vec<String>,
    /// Whether the run tested nothing: no expectation was evaluated, and no checker had anything to
    /// check.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_vacuous: bool,
    /// Whether the run is the result of shrinking, so that its faults and maintenance requests are
    /// likely causes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shrunk: bool,
    /// Why the run was skipped or is undecided; empty otherwise.
    pub reason: String,
    /// Parts of a passing scenario that had no effect, such as a `nemesis kill` that never fired.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
    /// The violated rules that only give a warning. Each also has an item in `remarks`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The difficult situations that the run's applications were in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub situations: Vec<crate::Situation>,
    /// The names of the applications that no fault has reached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreached_apps: Vec<String>,
    /// Hash of all events; `None` in nondeterministic worlds.
    pub trace_hash: Option<u64>,
    /// Simulated time that passed, in nanoseconds.
    pub simulated_ns: u64,
    /// CPU time in nanoseconds, measured outside the run; 0 if not measured.
    pub cpu_ns: u64,
    /// How many client operations were invoked.
    pub operations: u64,
    /// What the checkers have checked, with counts.
    pub checked: Vec<String>,
    /// What was not checked, and why.
    pub not_checked: Vec<String>,
    /// The scenario with its random choices written out; replays the run.
    pub plan: String,
    /// Reports of the checkers.
    pub checks: Vec<CheckReport>,
    /// Certainty analysis of the primary finding, if requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certainty: Option<Certainty>,
    /// Set if the history was imported from a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Source>,
    /// What the script asks to check and to tolerate.
    #[serde(default)]
    pub policy: Policy,
    /// How the script was carried out.
    #[serde(default)]
    pub execution: Execution,
    /// Black-box observations.
    pub history: History,
    /// White-box observations.
    pub internals: Internals,
    /// The members' logs, and which real servers they were.
    #[serde(default)]
    pub evidence: Evidence,
}

impl RunRecord {
    /// How reports name an operation: `#78`, or where it stands in an imported file: `line 79`.
    pub fn operation_name(&self, op: OpId) -> String {
        let location = self.source.as_ref().and_then(|source| source.locations.get(op.0 as usize));
        location.cloned().unwrap_or_else(|| format!("#{}", op.0))
    }

    /// The member that an operation was sent to. An imported history may not say.
    pub fn target(&self, operation: &Operation) -> Option<&str> {
        let name = self.history.members.at(operation.member)?;
        (!name.0.is_empty()).then_some(name.0.as_str())
    }

    /// The unit of the history's times.
    pub fn clock(&self) -> Clock {
        self.source.as_ref().map_or(Clock::Nanoseconds, |source| source.clock)
    }

    /// Whether it is known when members ran and which faults were active. Other tools' histories
    /// have only the clients' side.
    pub fn has_cluster(&self) -> bool {
        self.source.is_none() || !self.history.nemesis_events.is_empty()
    }

    /// The command-line options that select its world.
    pub fn world_arguments(&self) -> Vec<String> {
        match (&self.environment, self.world.as_str()) {
            (Some(environment), _) => environment.arguments(),
            (None, "" | "loop") => Vec::new(),
            // An older record, without its servers.
            (None, world) => vec!["--world".to_owned(), world.to_owned()],
        }
    }

    /// The finding that names the run's failure.
    pub fn primary(&self) -> Option<&Finding> {
        self.findings.first()
    }

    /// How often a finding's rule was violated, including the findings that were not kept. Each
    /// violated assertion of an application is a failure of its own, and so counts as one.
    pub fn count(&self, finding: &Finding) -> u64 {
        if finding.is_assertion() {
            return 1;
        }
        let is_alike =
            |other: &&Finding| (&other.checker, &other.rule) == (&finding.checker, &finding.rule);
        let kept = self.findings.iter().chain(&self.expected).filter(is_alike).count();
        let reports = self.checks.iter().filter(|report| report.checker == finding.checker);
        kept as u64 + reports.filter_map(|report| report.omitted.get(&finding.rule)).sum::<u64>()
    }

    /// The obligations of all checkers, by `checker/rule`.
    pub fn obligations(&self) -> BTreeMap<String, &Obligations> {
        let rules = self.checks.iter().flat_map(|check| {
            check
                .obligations
                .iter()
                .map(|(rule, counts)| (format!("{}/{rule}", check.checker), counts))
        });
        rules.collect()
    }

    /// The members' raft states over time, for display: as observed in a simulation, or as real
    /// servers logged them.
    pub fn raft_states(&self) -> &[RaftState] {
        if self.internals.raft.is_empty() { &self.evidence.roles } else { &self.internals.raft }
    }

    /// Member indices by member ID, as far as they were observed inside the members. It lacks the
    /// ID 0, which stands for no member, as in a state without a leader.
    pub fn identities(&self) -> BTreeMap<u64, MemberIndex> {
        let known = self.internals.identities.indexed().map(|(index, identity)| (*identity, index));
        let seen = self.raft_states().iter().map(|state| (state.identity, state.member));
        known.chain(seen).filter(|(identity, _)| *identity != 0).collect()
    }

    /// An empty record with a passing verdict.
    pub fn of(scenario: &str, seed: u64) -> RunRecord {
        RunRecord { scenario: scenario.to_owned(), seed, ..RunRecord::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict;

    #[test]
    fn safety_is_worst_and_member_failures_outrank_harness_failures() {
        let mut verdicts = [
            Verdict::Harness,
            Verdict::Passed,
            Verdict::Safety,
            Verdict::Unmet,
            Verdict::Undecided,
            Verdict::Crash,
            Verdict::Liveness,
        ];
        verdicts.sort();
        assert_eq!(verdicts.map(Verdict::exit_code), [0, 6, 5, 7, 3, 4, 1]);
    }
}
