//! Builds a checker's report.

use std::collections::BTreeMap;

use detsim_record::{
    CheckReport, Finding, MemberIndex, Obligations, OpId, Operation, Severity, Time,
};

use super::Checker;
use super::exemptions::Exemption;

/// A report under construction.
pub(super) struct Report {
    checker: Checker,
    report: CheckReport,
    /// By rule, the obligations that were checked (`None`) and exempted.
    obligations: BTreeMap<(&'static str, Option<Exemption>), u64>,
}

/// The operations, members and time of a finding.
#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    pub operations: Vec<OpId>,
    pub members: Vec<MemberIndex>,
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
    pub fn internal(members: Vec<MemberIndex>, at: Time) -> Evidence {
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
        Report { checker, report, obligations: BTreeMap::new() }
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

    /// Records a finding.
    pub fn find(
        &mut self,
        severity: Severity,
        rule: &str,
        evidence: Evidence,
        explanation: String,
    ) {
        assert!(self.has_rule(rule), "{rule} is not among the rules of {:?}", self.checker);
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

    /// Counts obligations that each of the rules checked.
    pub fn count(&mut self, rules: &[&'static str], count: usize) {
        for rule in rules.iter().filter(|_| count > 0) {
            *self.obligations.entry((rule, None)).or_default() += count as u64;
        }
    }

    /// Counts an obligation that is waived.
    pub fn exempt(&mut self, rule: &'static str, exemption: Exemption) {
        *self.obligations.entry((rule, Some(exemption))).or_default() += 1;
    }

    /// Counts one obligation. Returns true if it has no exemption, so the caller must check it.
    pub fn is_owed(&mut self, rule: &'static str, exemption: Option<Exemption>) -> bool {
        *self.obligations.entry((rule, exemption)).or_default() += 1;
        exemption.is_none()
    }

    /// Counts obligations that each of the rules checked, and says what they are: `12 leases`.
    pub fn checked(&mut self, rules: &[&'static str], count: usize, what: &str) {
        self.count(rules, count);
        self.note(count, what);
    }

    /// Says what the obligations are that a rule has checked so far.
    pub fn summarize(&mut self, rule: &'static str, what: &str) {
        self.note(self.obligations.get(&(rule, None)).map_or(0, |count| *count as usize), what);
    }

    /// Records a figure of what was checked. A count of zero is omitted. The words stay in the
    /// plural, in which `expect checked` looks for them.
    pub fn note(&mut self, count: usize, what: &str) {
        match count {
            0 => {}
            1 => self.report.checked.push(format!("{what}: 1")),
            count => self.report.checked.push(format!("{count} {what}")),
        }
    }

    /// Whether a finding of a rule cites the operation.
    pub fn cites(&self, rule: &str, operation: &Operation) -> bool {
        self.report
            .findings
            .iter()
            .any(|it| it.rule == rule && it.operations.contains(&operation.id))
    }

    fn has_rule(&self, rule: &str) -> bool {
        self.checker.rules().any(|known| known == rule)
    }

    /// Records what was not checked, and why.
    pub fn not_checked(&mut self, what: impl Into<String>) {
        self.report.not_checked.push(what.into());
    }

    /// Returns the report.
    pub fn finish(mut self) -> CheckReport {
        for (&(rule, exemption), &count) in &self.obligations {
            assert!(self.has_rule(rule), "{rule} is not among the rules of {:?}", self.checker);
            let counts: &mut Obligations =
                self.report.obligations.entry(rule.to_owned()).or_default();
            match exemption.map(Exemption::definition) {
                None => counts.checked = count,
                Some(exemption) => {
                    assert!(exemption.rules.contains(&rule), "{exemption:?} is not for {rule}");
                    counts.exempted.insert(exemption.name.to_owned(), count);
                }
            }
        }
        self.report
    }
}
