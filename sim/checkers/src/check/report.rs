//! Builds a checker's report.

use detsim_reports::record::{CheckReport, Finding, OpId, Operation, Severity, Time};

use super::Checker;

/// Further findings of the same rule are only counted.
const FINDINGS_PER_RULE_MAX: usize = 5;

/// A report under construction.
pub(super) struct Report {
    checker: Checker,
    report: CheckReport,
    withheld: usize,
}

/// The operations, members and time of a finding.
#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    pub operations: Vec<OpId>,
    pub members: Vec<usize>,
    pub at: Time,
}

impl Evidence {
    /// These operations, on their members, at the end of the last one.
    pub fn of(operations: &[&Operation]) -> Evidence {
        let mut members = Vec::new();
        for operation in operations {
            if !members.contains(&operation.member) {
                members.push(operation.member);
            }
        }
        let end = |operation: &&Operation| match operation.completed {
            Time::NEVER => operation.invoked,
            completed => completed,
        };
        Evidence {
            operations: operations.iter().map(|operation| operation.id).collect(),
            members,
            at: operations.iter().map(end).max().unwrap_or_default(),
        }
    }

    /// White-box evidence: members and a time, with no operation.
    pub fn internal(members: Vec<usize>, at: Time) -> Evidence {
        Evidence { operations: Vec::new(), members, at }
    }
}

/// A safety violation not yet assigned to a report.
#[derive(Clone, Debug)]
pub(super) struct Violation {
    /// The rule that is broken: `stale-read`.
    pub rule: &'static str,
    /// The operations and members involved.
    pub evidence: Evidence,
    /// One or two sentences with values.
    pub explanation: String,
}

impl Report {
    pub fn new(checker: Checker) -> Report {
        let report = CheckReport { checker: checker.name().to_owned(), ..CheckReport::default() };
        Report { checker, report, withheld: 0 }
    }

    /// Records a safety finding.
    pub fn safety(&mut self, rule: &str, evidence: Evidence, explanation: String) {
        self.find(Severity::Safety, rule, evidence, explanation);
    }

    /// Records a violation.
    pub fn violation(&mut self, violation: Violation) {
        self.safety(violation.rule, violation.evidence, violation.explanation);
    }

    /// Marks the report as undecided, with the reason.
    pub fn undecided(&mut self, what: String) {
        self.report.undecided = true;
        self.report.not_checked.push(what);
    }

    /// Records a finding; of one rule, only the first few are kept.
    pub fn find(
        &mut self,
        severity: Severity,
        rule: &str,
        evidence: Evidence,
        explanation: String,
    ) {
        let alike = self.report.findings.iter().filter(|finding| finding.rule == rule).count();
        if alike >= FINDINGS_PER_RULE_MAX {
            self.withheld += 1;
            return;
        }
        self.report.findings.push(Finding {
            checker: self.checker.name().to_owned(),
            rule: rule.to_owned(),
            severity,
            explanation,
            operations: evidence.operations,
            members: evidence.members,
            at: evidence.at,
        });
    }

    /// Records what was checked, such as `12 leases`. A count of zero is omitted.
    pub fn checked(&mut self, count: usize, what: &str) {
        if count > 0 {
            self.report.checked.push(format!("{count} {what}"));
        }
    }

    /// Records what was not checked, and why.
    pub fn not_checked(&mut self, what: impl Into<String>) {
        self.report.not_checked.push(what.into());
    }

    /// Returns the report, with a count of the omitted findings.
    pub fn finish(mut self) -> CheckReport {
        if self.withheld > 0 {
            self.report.checked.push(format!("{} more findings of the same rules", self.withheld));
        }
        self.report
    }
}
