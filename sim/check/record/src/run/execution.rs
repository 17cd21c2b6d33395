//! Records which checks a scenario asks for (`Policy`), and how its statements went (`Execution`).
//! The runner only records these facts. `detsim_judge` decides which of them are failures.

use serde::{Deserialize, Serialize};

use crate::{
    Activity, Finding, MemberIndex, Omission, OpId, Rule, Severity, Stack, Time, Unchecked,
};

/// What the user has asked to check and to tolerate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// The names in `check` statements. `all` stands for every checker, and so does an empty list.
    pub checkers: Vec<String>,
    /// The exemptions in `option without-exemption=`.
    pub withheld: Vec<String>,
    /// The checkers and rules in `expect finding` statements.
    pub expected: Vec<String>,
    /// The checkers and rules in `allow finding` statements.
    pub allowed: Vec<String>,
    /// The texts of `expect checked` statements.
    pub expected_checks: Vec<String>,
    /// The known bugs and the reasons for an undecided verdict in `option accept=`.
    pub accepted: Vec<String>,
    /// The known bugs in `option reproduce=`.
    pub reproduced: Vec<String>,
    /// The rules of the checker `app` in `option warn=`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warned: Vec<String>,
    /// Whether the script has `option lenient`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_lenient: bool,
    /// Why the run cannot simply pass, if its plan comes from an earlier format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caveat: Option<Caveat>,
}

/// What an older plan meant beyond its statements. No statement of today can express it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Caveat {
    /// The plan is too old to have an end marker, and has no `check` line. Those lines come last,
    /// so it may pass only because it was truncated.
    MayBeTruncated,
    /// The plan names this checker, but lacks the workload that the checker was about.
    IdleChecker(String),
}

impl Policy {
    /// In `checkers`, this word selects every checker. In `reproduced`, it selects every known bug.
    pub const ALL: &str = "all";
    /// In `accepted`, this word stands for the bugs that no patch of the server's minor version
    /// fixes.
    pub const UNFIXED: &str = "unfixed";
    /// In `accepted`, this word makes the panic of an application a warning.
    pub const PANIC: &str = "panic";

    /// Whether `accepted` has this word.
    pub fn accepts(&self, word: &str) -> bool {
        self.accepted.iter().any(|accepted| accepted == word)
    }

    /// Whether the checker with this name is to examine the run.
    pub fn checks(&self, checker: &str) -> bool {
        self.checkers.is_empty()
            || self.checkers.iter().any(|name| name == checker || name == Policy::ALL)
    }

    /// Whether the known bug with this name is neither avoided nor accepted.
    pub fn reproduces(&self, defect: &str) -> bool {
        self.reproduced.iter().any(|name| name == defect || name == Policy::ALL)
    }
}

/// How a script was carried out.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Execution {
    /// When each `run` statement began.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<Time>,
    /// When each statement of the plan began, as far as the run came. The lines `seed`, `option`,
    /// `at` and `nemesis` are not counted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub statements: Vec<Time>,
    /// Whether the scenario ran to its end.
    pub ending: Ending,
    /// The failed statements and expectations, in order.
    pub deviations: Vec<Deviation>,
    /// At least one expectation was evaluated, since the first workload if there is one.
    pub has_expectations: bool,
    /// At least one workload was started.
    pub has_workloads: bool,
    /// Descriptions of the performance limits and recovery deadlines that were met.
    pub met: Vec<String>,
    /// Each performance expectation that was evaluated, in order. Each one that does not hold also
    /// has exactly one entry in `deviations`.
    #[serde(skip_serializing_if = "Vec::is_empty", rename = "budgets")]
    pub performance: Vec<PerformanceResult>,
    /// What the run cannot show because of how it was set up.
    pub limits: Vec<Unchecked>,
    /// Where the run has tested less than its scenario says.
    pub omissions: Vec<Omission>,
    /// What else the runner has seen that the user should know.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub observations: Vec<crate::Remark>,
    /// When the last statement had ended, if the run came that far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script_ended: Option<Time>,
    /// How the run differs from the same run without a crash, if the two were compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Vec<Finding>>,
    /// How the run's world, servers or files differ from those that its scenario names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub substitutions: Vec<crate::Remark>,
    /// How a repetition of the run differed from it, if one did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nondeterminism: Option<String>,
    /// The last read of all Kubernetes objects by each `expect reconciled` and `stand-in TIME quiet`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reconciled: Vec<OpId>,
}

/// A limit on latency, outages, errors or throughput, and what was measured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PerformanceResult {
    /// The expectation as the script has it: `p99 put < 20ms`.
    #[serde(rename = "budget")]
    pub expectation: String,
    /// Whether it held.
    pub holds: bool,
    /// What was measured, as a clause.
    pub measured: String,
    /// The measurement as a number that is larger for a worse result. The unit depends on the
    /// expectation.
    #[serde(default)]
    pub badness: i64,
}

/// Whether a scenario ran to its end, and if not, why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ending {
    /// The scenario ran to its end, or to the time at which the user asked it to end.
    #[default]
    Completed,
    /// The world lacks a capability that the scenario needs, so no process was started.
    NotBegun(String),
    /// A part of the scenario did not run, for this reason.
    CutShort(String),
    /// The harness failed with this error.
    HarnessError(String),
    /// The world could not be created, or the harness panicked, so nothing was observed.
    Broken(String),
    /// The run was given up for this reason, such as a signal. Its history is not checked.
    Abandoned(String),
}

/// Something that did not happen as a statement required.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deviation {
    /// When it was observed.
    pub at: Time,
    /// What happened.
    pub event: DeviationKind,
    /// A description with values, for display. No verdict depends on it.
    pub what: String,
    /// The operations that show it.
    pub operations: Vec<OpId>,
    /// The hosts of the applications that did not do what was expected of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<MemberIndex>,
    /// A detail that distinguishes the deviation from others of its kind. It becomes
    /// [`Finding::detail`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The unexpected response, written as assertions of the scenario language: `value=v count=1`.
    /// It includes the revision only if the scenario expected one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response: Option<String>,
    /// The statement that has failed, as the scenario has it. If earlier lines have the same text,
    /// `# occurrence 2` follows.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub statement: String,
    /// The goroutines of a sandboxed etcd that does not stop.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stacks: Vec<Stack>,
    /// The Kubernetes objects that it is about.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<crate::kubernetes::Difference>,
}

/// The kinds of deviations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeviationKind {
    /// A condition of the script did not hold. This is its kind: `ready`, `answer`, `latency`.
    Unmet(String),
    /// `converge` timed out, although these voters were a connected quorum with intact disks.
    NoRecovery(Vec<MemberIndex>),
    /// A process still ran when the time for a graceful stop had passed.
    StillRunning(MemberIndex),
    /// A member served after a fault had changed a record of its WAL.
    ServedFromDamagedLog(MemberIndex),
    /// A restore was killed, and the next one failed for a reason other than leftover files.
    RestoreFailedAgain(MemberIndex),
    /// Applications did not resume this activity after the faults.
    NotResumed(Activity),
    /// Kubernetes does not have the expected objects.
    OtherObjects,
    /// A Kubernetes controller kept writing, because each write made it reconcile again.
    EndlessWrites,
    /// An application repeated a failing call without a pause.
    RetryStorm,
    /// A test on turmoil or madsim panicked or returned an error.
    ApplicationFailed,
    /// A test on turmoil or madsim had not returned when the script ended.
    ApplicationUnfinished,
}

impl Deviation {
    /// A deviation without further details.
    pub fn new(at: Time, event: DeviationKind, what: String) -> Deviation {
        Deviation {
            at,
            event,
            what,
            operations: Vec::new(),
            apps: Vec::new(),
            detail: None,
            response: None,
            statement: String::new(),
            stacks: Vec::new(),
            objects: Vec::new(),
        }
    }

    /// Converts the deviation to a finding of the matching rule.
    pub fn finding(&self) -> Finding {
        let Deviation { at, event, what, operations, detail, .. } = self.clone();
        let with_evidence = |finding, members| Finding { operations, members, detail, ..finding };
        let (rule, members) = match event {
            // The kind is not looked up, because another version may have written the record.
            DeviationKind::Unmet(kind) => {
                let finding =
                    Finding::without_evidence(("expect", &kind), Severity::Unmet, what, at);
                return with_evidence(finding, Vec::new());
            }
            DeviationKind::NoRecovery(survivors) => (Rule::Stuck, survivors),
            DeviationKind::StillRunning(member) => (Rule::DoesNotStop, vec![member]),
            DeviationKind::ServedFromDamagedLog(member) => (Rule::DamageAccepted, vec![member]),
            DeviationKind::RestoreFailedAgain(member) => (Rule::RestoreRefusal, vec![member]),
            DeviationKind::NotResumed(activity) => {
                let rule = match activity {
                    Activity::Registered => Rule::NotRegistered,
                    Activity::Renewing => Rule::NotRenewing,
                    Activity::Watching => Rule::NotWatching,
                    Activity::Calling | Activity::Writing => Rule::NotCalling,
                };
                (rule, self.apps.clone())
            }
            DeviationKind::OtherObjects => (Rule::Objects, self.apps.clone()),
            DeviationKind::EndlessWrites => (Rule::EndlessWrites, self.apps.clone()),
            DeviationKind::RetryStorm => (Rule::RetryStorm, self.apps.clone()),
            DeviationKind::ApplicationFailed => (Rule::ApplicationFailed, Vec::new()),
            DeviationKind::ApplicationUnfinished => (Rule::ApplicationUnfinished, Vec::new()),
        };
        with_evidence(Finding::of(rule, what, at), members)
    }

    /// Whether the script has an `allow finding` for it, so that the runner can go on.
    pub fn is_allowed(&self, policy: &Policy) -> bool {
        policy.allowed.iter().any(|name| self.finding().is_named(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding_of(kind: &str) -> Finding {
        Deviation::new(Time::ZERO, DeviationKind::Unmet(kind.to_owned()), String::new()).finding()
    }

    #[test]
    fn a_known_kind_of_expectation_becomes_a_finding_of_its_rule() {
        for rule in Rule::of_checker("expect") {
            assert_eq!(finding_of(rule.name()), Finding::of(rule, String::new(), Time::ZERO));
        }
    }

    #[test]
    fn an_unknown_kind_of_expectation_keeps_its_name() {
        let finding = finding_of("of-a-later-version");
        assert_eq!(finding.signature(), "expect/of-a-later-version");
        assert_eq!(finding.severity, Severity::Unmet);
    }
}
