//! Builds a checker's report.

use std::collections::BTreeMap;

use detsim_record::{
    CheckReport, Finding, History, MemberIndex, Obligations, OpId, Operation, Rule, Time, Unknown,
    Waived, Waiver,
};
use detsim_spec::answers::Disagreement;
use detsim_spec::describe;

use super::Checker;

/// A report under construction.
pub(super) struct Report {
    checker: Checker,
    report: CheckReport,
    /// By rule, the obligations that were checked (`None`) and exempted.
    obligations: BTreeMap<(Rule, Option<Waiver>), u64>,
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
    /// The rule that is broken.
    pub rule: Rule,
    /// The operations and members involved.
    pub evidence: Evidence,
    /// One or two sentences with values.
    pub explanation: String,
}

impl Violation {
    /// The violation that one wrong answer is.
    pub fn of(operation: &Operation, wrong: Disagreement) -> Violation {
        let explanation = format!("{operation}: {}", wrong.text);
        Violation { rule: wrong.rule, evidence: Evidence::of(&[operation]), explanation }
    }
}

impl Report {
    pub fn new(checker: Checker) -> Report {
        let report = CheckReport { checker: checker.name().to_owned(), ..CheckReport::default() };
        Report { checker, report, obligations: BTreeMap::new() }
    }

    /// Records a violation.
    pub fn violation(&mut self, violation: Violation) {
        self.find(violation.rule, violation.evidence, violation.explanation);
    }

    /// Records answers that are neither known to be right nor to be wrong. The run is then
    /// undecided.
    pub fn unknown(&mut self, cause: Unknown, what: impl Into<String>) {
        let what = what.into();
        self.report.undecided = true;
        self.report.unknown.entry(cause.name().to_owned()).or_insert_with(|| what.clone());
        if self.report.not_checked.last() != Some(&what) {
            self.report.not_checked.push(what);
        }
    }

    /// Records something that fails no run, but is shown in its summary.
    pub fn remark(&mut self, what: String) {
        self.report.remarks.push(what);
    }

    /// Records a finding.
    pub fn find(&mut self, rule: Rule, evidence: Evidence, explanation: String) {
        assert!(self.has_rule(rule), "{rule} is not among the rules of {:?}", self.checker);
        let finding = Finding {
            checker: self.checker.name().to_owned(),
            operations: evidence.operations,
            members: evidence.members,
            ..Finding::of(rule, explanation, evidence.at)
        };
        self.report.findings.push(finding);
    }

    /// Records a finding about one operation. `fact` continues a sentence that begins with it.
    pub fn blame(&mut self, rule: Rule, operation: &Operation, fact: String) {
        let explanation = format!("{operation} {fact}");
        self.find(rule, Evidence::of(&[operation]), explanation);
    }

    /// Records a finding about a member's state at a time. `fact` continues a sentence that begins
    /// with the member's name.
    pub fn blame_member(
        &mut self,
        history: &History,
        rule: Rule,
        (member, at): (MemberIndex, Time),
        fact: &str,
    ) {
        let text =
            format!("at {} ms, {} {fact}", at.0 / 1_000_000, describe::member(history, member));
        self.find(rule, Evidence::internal(vec![member], at), text);
    }

    /// Says which assertion of an application the last finding is about.
    pub fn name_assertion(&mut self, message: &str) {
        let last = self.report.findings.last_mut().expect("the finding comes first");
        last.detail = Some(message.to_owned());
    }

    /// Counts obligations that each of the rules checked.
    pub fn count(&mut self, rules: &[Rule], count: usize) {
        for &rule in rules.iter().filter(|_| count > 0) {
            *self.obligations.entry((rule, None)).or_default() += count as u64;
        }
    }

    /// Counts an obligation that is waived.
    pub fn exempt(&mut self, rule: Rule, exemption: Waiver) {
        self.is_owed(rule, Some(exemption));
    }

    /// Counts one obligation. Returns true if it has no exemption, so the caller must check it.
    pub fn is_owed(&mut self, rule: Rule, exemption: Option<Waiver>) -> bool {
        *self.obligations.entry((rule, exemption)).or_default() += 1;
        exemption.is_none()
    }

    /// Counts obligations that each of the rules checked, and says what they are: `12 leases`.
    pub fn checked(&mut self, rules: &[Rule], count: usize, what: &str) {
        self.count(rules, count);
        self.note(count, what);
    }

    /// Says what the obligations are that a rule has checked so far.
    pub fn summarize(&mut self, rule: Rule, what: &str) {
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
    pub fn cites(&self, rule: Rule, operation: &Operation) -> bool {
        self.report
            .findings
            .iter()
            .any(|finding| finding.is(rule) && finding.operations.contains(&operation.id))
    }

    /// Whether its checker has a rule.
    pub fn has_rule(&self, rule: Rule) -> bool {
        rule.entry().checkers.contains(&self.checker.name())
    }

    /// Records a rule that cannot be checked here, and why. If that leaves an answer to no checker,
    /// it is [`Report::unknown`] instead.
    pub fn not_checked(&mut self, what: impl Into<String>) {
        self.report.not_checked.push(what.into());
    }

    /// Returns the report.
    pub fn finish(mut self) -> CheckReport {
        for (&(rule, exemption), &count) in &self.obligations {
            assert!(self.has_rule(rule), "{rule} is not among the rules of {:?}", self.checker);
            let counts: &mut Obligations =
                self.report.obligations.entry(rule.name().to_owned()).or_default();
            match exemption {
                None => counts.checked = count,
                Some(Waiver { exemption, since }) => {
                    assert!(
                        rule.exemptions().any(|own| own == exemption),
                        "{exemption:?} is not for {rule}"
                    );
                    let (rule, exemption) = (rule.name().to_owned(), exemption.name().to_owned());
                    *counts.exempted.entry(exemption.clone()).or_default() += count;
                    self.report.waived.push(Waived { rule, exemption, since, count });
                }
            }
        }
        self.report
    }
}
