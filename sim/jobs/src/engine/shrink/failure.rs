//! Decides from its findings whether a run has the same failure as the original.

use std::collections::BTreeSet;

use detsim_outcomes::run_summary;
use detsim_record::{Finding, RunRecord, Severity, Verdict};

/// The result of one run under a control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trial {
    Passed,
    /// It has the failure, or another one of its violations.
    Failed,
    /// It was not carried out or decided, or it has an unrelated failure.
    Void,
}

/// The properties of a failed run that shrinking must preserve.
pub struct Failure {
    verdict: Verdict,
    /// The `checker/rule` of the primary finding, and for some rules a detail, such as the message
    /// of a crash. [`Finding::signature`] is the same without the detail.
    detailed_name: String,
    primary: Option<Finding>,
    /// The rule of each finding, as `checker/rule`, and its severity.
    rules: BTreeSet<(String, Severity)>,
    /// The known bugs of etcd that explain findings and are not accepted.
    defects: BTreeSet<String>,
    /// Those of the `defects` that explain the primary finding.
    pub labels: BTreeSet<String>,
    /// The error of the last operation that the primary finding cites, if that was refused.
    error: Option<String>,
    /// Part of the run was undecided.
    is_undecided: bool,
    /// A correct build is known, which will expose another bug that violates a related rule.
    pub has_base: bool,
}

impl Failure {
    pub fn of(record: &RunRecord) -> Failure {
        let labels = record.labels.iter().filter(|label| !label.is_accepted);
        let own = labels.clone().filter(|label| Some(&label.finding) == record.primary());
        let last = record.primary().and_then(|finding| finding.operations.last());
        let last = last.and_then(|id| record.history.find_operation(*id));
        Failure {
            labels: own.map(|label| label.defect.clone()).collect(),
            error: last.and_then(|operation| operation.failure()).map(str::to_owned),
            verdict: record.verdict,
            detailed_name: run_summary::signature(record),
            primary: record.primary().cloned(),
            rules: record
                .findings
                .iter()
                .map(|finding| (finding.signature(), finding.severity))
                .collect(),
            defects: labels.map(|label| label.defect.clone()).collect(),
            has_base: false,
            is_undecided: !record.reason.is_empty(),
        }
    }

    /// Whether another run has this failure, and no further problem that would remain once the bug
    /// is fixed. The other run may violate more safety rules, because one wrong state violates many
    /// of them.
    pub fn is_repeated_by(&self, record: &RunRecord) -> bool {
        let other = Failure::of(record);
        other.verdict == self.verdict
            && (self.is_undecided || !other.is_undecided)
            && other
                .rules
                .difference(&self.rules)
                .all(|(_, severity)| *severity == Severity::Safety)
            && other.labels == self.labels
            && other.defects.is_subset(&self.defects)
            && if other.detailed_name == self.detailed_name {
                other.error == self.error
            } else {
                self.has_same_cause(&other)
            }
    }

    /// What a run on a control says about it. A known bug that the original does not have is no
    /// evidence against the control.
    pub fn trial(&self, record: &RunRecord) -> Trial {
        let is_other_bug = |finding: &Finding| {
            let mut own = record.labels.iter().filter(|label| label.finding == *finding).peekable();
            own.peek().is_some() && own.all(|label| !self.defects.contains(&label.defect))
        };
        let has_only_other_bugs =
            !record.findings.is_empty() && record.findings.iter().all(is_other_bug);
        if (record.verdict.is_green() && !record.is_vacuous) || has_only_other_bugs {
            Trial::Passed
        } else if record.primary().is_some_and(|primary| self.has_rule_of(primary))
            && record.verdict != Verdict::Unmet
            || self.is_repeated_by(record)
        {
            Trial::Failed
        } else {
            Trial::Void
        }
    }

    fn has_rule_of(&self, finding: &Finding) -> bool {
        self.rules.contains(&(finding.signature(), finding.severity))
    }

    /// Whether another run's violation of a different safety rule probably has the same cause. One
    /// run must violate the other's primary rule, or with a base only a related rule. An
    /// assertion is never exchanged for another finding. Nor is a finding exchanged for one of the
    /// same rule, because a different detail, such as a crash's message, marks a different failure.
    ///
    /// A finding that cites operations is never exchanged for one that cites none, because a wrong
    /// response is better evidence than a broken invariant that no client sees.
    fn has_same_cause(&self, other: &Failure) -> bool {
        let Some((original, found)) = self.primary.as_ref().zip(other.primary.as_ref()) else {
            return false;
        };
        let is_related = original.rule.checker_name() == found.rule.checker_name()
            || !self.rules.is_disjoint(&other.rules);
        original.severity == Severity::Safety
            && original.signature() != found.signature()
            && !original.is_assertion()
            && (self.has_rule_of(found)
                || other.has_rule_of(original)
                || (self.has_base && is_related))
            && (original.operations.is_empty() || !found.operations.is_empty())
    }
}
