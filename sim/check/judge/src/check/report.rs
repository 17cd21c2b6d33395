//! Builds a checker's report.
//!
//! A report says in two ways what was checked. The methods that *count* add to a rule's number of
//! obligations. The methods that *list* add a line for people to read.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{
    CheckReport, Exemption, Finding, History, MemberIndex, OpId, Operation, Reason, Rule, Time,
    Unchecked, Unknown, Waived, Waiver, words,
};
use detsim_spec::answers::Disagreement;

use super::Checker;
use super::gaps::Gap;

/// A report under construction.
pub(super) struct Report {
    checker: Checker,
    report: CheckReport,
    /// The number of obligations, by rule and by waiver. `None` stands for obligations that were
    /// checked.
    obligations: BTreeMap<(Rule, Option<Waiver>), u64>,
    /// The gaps that apply to this run.
    gaps: BTreeSet<Gap>,
    /// The exemptions that have excused a delay or an error.
    excuses: BTreeSet<Exemption>,
}

/// The operations, members and time of a finding.
#[derive(Clone, Debug)]
pub(super) struct Evidence {
    pub operations: Vec<OpId>,
    pub members: Vec<MemberIndex>,
    pub at: Time,
}

impl Evidence {
    /// Evidence that cites these operations and their members, at the time when the last operation
    /// ended.
    pub fn of(operations: &[&Operation]) -> Evidence {
        let mut members = Vec::new();
        for operation in operations {
            if !members.contains(&operation.member) {
                members.push(operation.member);
            }
        }
        // An operation that never completed counts from its invocation.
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
    /// The violation for an operation whose response is `wrong`.
    pub fn of(operation: &Operation, wrong: Disagreement) -> Violation {
        let explanation = format!("{operation}: {}", wrong.text);
        Violation { rule: wrong.rule, evidence: Evidence::of(&[operation]), explanation }
    }
}

impl Report {
    pub fn new(checker: Checker) -> Report {
        let report = CheckReport { checker: checker.name().to_owned(), ..CheckReport::default() };
        let (gaps, excuses) = Default::default();
        Report { checker, report, obligations: BTreeMap::new(), gaps, excuses }
    }

    /// Records a violation.
    pub fn violation(&mut self, violation: Violation) {
        self.find(violation.rule, violation.evidence, violation.explanation);
    }

    /// Records responses that can be shown neither right nor wrong. The run is then undecided.
    pub fn unknown(&mut self, cause: Unknown, what: impl Into<String>) {
        let what = what.into();
        self.report.undecided = true;
        self.report.unknown.entry(cause.name().to_owned()).or_insert_with(|| what.clone());
        let reason = match cause {
            Unknown::UndecodedCalls | Unknown::UndecodedData => Reason::NotDecoded,
            Unknown::UnreadSetting => Reason::NotRead,
            _ => Reason::Undecidable,
        };
        self.not_checked(reason, what);
    }

    /// Records something that is shown in the run's summary. It fails the run only with
    /// `--fail-on remarks`.
    pub fn remark(&mut self, what: detsim_record::Remark) {
        self.report.remarks.push(what);
    }

    /// Records a finding. Panics if the rule does not belong to the checker.
    pub fn find(&mut self, rule: Rule, evidence: Evidence, explanation: String) {
        assert!(self.has_rule(rule), "{rule} is not among the rules of {:?}", self.checker);
        let finding = Finding {
            rule: detsim_record::RuleId::BuiltIn(rule, Some(self.checker)),
            operations: evidence.operations,
            members: evidence.members,
            ..Finding::of(rule, explanation, evidence.at)
        };
        self.report.findings.push(finding);
    }

    /// Records a finding that cites these operations, at the time when the last of them ended.
    pub fn find_in(&mut self, rule: Rule, operations: &[&Operation], explanation: String) {
        self.find(rule, Evidence::of(operations), explanation);
    }

    /// Records a finding that cites one operation, but has its own time, such as that of a watch's
    /// response or of a log entry.
    pub fn find_timed(&mut self, rule: Rule, operation: &Operation, at: Time, explanation: String) {
        self.find(rule, Evidence { at, ..Evidence::of(&[operation]) }, explanation);
    }

    /// Records a finding about the cluster at a time, which cites no operation and no member.
    pub fn find_at(&mut self, rule: Rule, at: Time, explanation: String) {
        self.find(rule, Evidence::internal(Vec::new(), at), explanation);
    }

    /// Records a finding about a member at a time, which cites no operation.
    pub fn find_on(&mut self, rule: Rule, member: MemberIndex, at: Time, explanation: String) {
        self.find(rule, Evidence::internal(vec![member], at), explanation);
    }

    /// Records a finding about one operation. `fact` continues a sentence that begins with the
    /// operation.
    pub fn blame(&mut self, rule: Rule, operation: &Operation, fact: String) {
        self.find_in(rule, &[operation], format!("{operation} {fact}"));
    }

    /// Records a finding about a member's state at a time. `fact` continues a sentence that begins
    /// with the member's name.
    pub fn blame_member(
        &mut self,
        history: &History,
        rule: Rule,
        member: MemberIndex,
        at: Time,
        fact: &str,
    ) {
        let at_ms = at.since(Time::ZERO).as_millis();
        let text = format!("at {at_ms} ms, {} {fact}", history.member_name(member));
        self.find_on(rule, member, at, text);
    }

    /// Names the assertion of an application that the last finding is about. Panics if there is
    /// no finding yet.
    pub fn name_assertion(&mut self, message: &str) {
        let last = self.report.findings.last_mut().expect("the finding comes first");
        last.detail = Some(message.to_owned());
    }

    /// Adds `count` checked obligations to each of the rules.
    pub fn count(&mut self, rules: &[Rule], count: usize) {
        // A rule without obligations must not appear in the report.
        if count == 0 {
            return;
        }
        for &rule in rules {
            self.add_obligations(rule, None, count as u64);
        }
    }

    /// Counts an obligation that is waived.
    pub fn exempt(&mut self, rule: Rule, waiver: Waiver) {
        self.add_obligations(rule, Some(waiver), 1);
    }

    /// Counts one obligation as checked or as waived, so call it exactly once for each. Returns
    /// true if the obligation has no waiver, and the caller must then check it.
    pub fn count_obligation(&mut self, rule: Rule, waiver: Option<Waiver>) -> bool {
        self.add_obligations(rule, waiver, 1);
        waiver.is_none()
    }

    fn add_obligations(&mut self, rule: Rule, waiver: Option<Waiver>, count: u64) {
        *self.obligations.entry((rule, waiver)).or_default() += count;
    }

    /// Adds `count` checked obligations to each of the rules, and lists what they are: `12 leases`.
    pub fn count_and_list(&mut self, rules: &[Rule], count: usize, what: &str) {
        self.count(rules, count);
        self.list_checked(count, what);
    }

    /// Lists how many obligations a rule has checked so far, and `what` they are.
    pub fn list_rule_total(&mut self, rule: Rule, what: &str) {
        let total = self.obligations.get(&(rule, None)).map_or(0, |count| *count as usize);
        self.list_checked(total, what);
    }

    /// Adds a line to the list of what was checked, unless `count` is zero. `what` stays in the
    /// plural even for one item, because `expect checked` searches for these words.
    pub fn list_checked(&mut self, count: usize, what: &str) {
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

    /// Whether the rule belongs to this report's checker.
    pub fn has_rule(&self, rule: Rule) -> bool {
        rule.entry().checkers.contains(&self.checker.name())
    }

    /// Records a rule that cannot be checked in this run, and why. If no other checker covers the
    /// affected responses, call [`Report::unknown`] instead. The line does not change the verdict,
    /// and is listed only once.
    pub fn not_checked(&mut self, reason: Reason, what: impl Into<String>) {
        let what = Unchecked::new(reason, what);
        if !self.report.not_checked.contains(&what) {
            self.report.not_checked.push(what);
        }
    }

    /// Lists a known gap as not checked, once.
    pub fn gap(&mut self, gap: Gap) {
        self.gaps.insert(gap);
    }

    /// Notes that an exemption has excused a delay or an error. The cause of an exemption may be
    /// too slight to explain that, so it is listed as not checked.
    pub fn note_excuse(&mut self, exemption: Exemption) {
        self.excuses.insert(exemption);
    }

    /// Adds the counts of obligations to the report and returns it. Panics if a counted rule does
    /// not belong to the checker, or an exemption does not belong to its rule.
    pub fn finish(mut self) -> CheckReport {
        for (reason, text) in std::mem::take(&mut self.gaps).into_iter().map(Gap::note) {
            self.not_checked(reason, text);
        }
        if !self.excuses.is_empty() {
            let names = Vec::from_iter(self.excuses.iter().map(|it| format!("`{}`", it.name())));
            let what = format!(
                "whether the delays and errors that are exempted as {} were due to those causes",
                words::and(names)
            );
            self.not_checked(Reason::Undecidable, what);
        }
        for (&(rule, waiver), &count) in &self.obligations {
            assert!(self.has_rule(rule), "{rule} is not among the rules of {:?}", self.checker);
            let counts = self.report.obligations.entry(rule.name().to_owned()).or_default();
            match waiver {
                None => counts.checked = count,
                Some(Waiver { exemption, since }) => {
                    assert!(
                        rule.exemptions().any(|own| own == exemption),
                        "{exemption:?} is not for {rule}"
                    );
                    let exemption = exemption.name().to_owned();
                    *counts.exempted.entry(exemption.clone()).or_default() += count;
                    self.report.waived.push(Waived {
                        rule: rule.name().to_owned(),
                        exemption,
                        since,
                        count,
                    });
                }
            }
        }
        self.report
    }
}
