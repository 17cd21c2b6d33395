//! What checkers report: findings, and how much each rule checked.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{MemberIndex, OpId, Rule, Time};
use crate::{Checker, Remark, RuleId, Severity, Unchecked};

/// One violation of a rule, with its evidence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    /// The violated rule, with its checker.
    #[serde(flatten)]
    pub rule: RuleId,
    /// The severity.
    pub severity: Severity,
    /// One or two sentences with the values that prove it.
    pub explanation: String,
    /// The operations that prove it.
    pub operations: Vec<OpId>,
    /// The members concerned.
    pub members: Vec<MemberIndex>,
    /// When the violation became visible.
    pub at: Time,
    /// A detail that distinguishes the finding from others of its rule, such as an assertion's
    /// message.
    #[serde(default, rename = "assertion", skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

impl Finding {
    /// Separates the alternatives in a name that a script expects or allows.
    pub const OR: &str = "|";

    /// A violation of a built-in rule that cites no operation and no member.
    pub fn of(rule: Rule, explanation: String, at: Time) -> Finding {
        Finding::new(rule.into(), rule.entry().severity, explanation, at)
    }

    /// Like [`Finding::of`], for a rule that is not built in, such as one of a user's own checker.
    pub fn without_evidence(
        (checker, rule): (&str, &str),
        severity: Severity,
        explanation: String,
        at: Time,
    ) -> Finding {
        Finding::new(RuleId::named(checker, rule), severity, explanation, at)
    }

    fn new(rule: RuleId, severity: Severity, explanation: String, at: Time) -> Finding {
        Finding {
            rule,
            severity,
            explanation,
            operations: Vec::new(),
            members: Vec::new(),
            at,
            detail: None,
        }
    }

    /// The built-in rule that the finding names, as [`Rule::named`] finds it. Unlike
    /// [`Finding::is`], this also recognizes a standard name that a user's checker reports.
    pub fn known_rule(&self) -> Option<Rule> {
        match &self.rule {
            RuleId::BuiltIn(rule, _) => Some(*rule),
            RuleId::Other { checker, rule } => Rule::named(checker, rule),
        }
    }

    /// Whether this is a finding of that built-in rule.
    pub fn is(&self, rule: Rule) -> bool {
        matches!(self.rule, RuleId::BuiltIn(own, _) if own == rule)
    }

    /// Whether that built-in checker has reported the finding.
    pub fn is_of(&self, checker: Checker) -> bool {
        self.rule.checker() == Some(checker)
    }

    /// Whether the finding is a violated assertion of an application. Each of those counts as a
    /// separate failure, and never as a repetition or a consequence of another.
    pub fn is_assertion(&self) -> bool {
        self.is(Rule::Always) || self.is(Rule::Unreachable)
    }

    /// Whether the finding is a failed expectation of the scenario.
    pub fn is_expectation(&self) -> bool {
        self.rule.checker_name() == "expect"
    }

    /// Whether `name`, or one of its alternatives, is this finding's checker, its rule or
    /// `checker/rule`.
    pub fn is_named(&self, name: &str) -> bool {
        let own = (self.rule.checker_name(), self.rule.name());
        name.split(Finding::OR).any(|name| match name.split_once('/') {
            Some(names) => names == own,
            None => name == own.0 || name == own.1,
        })
    }

    /// `checker/rule`, which identifies a failure and is preserved by shrinking.
    pub fn signature(&self) -> String {
        self.rule.to_string()
    }
}

/// How many obligations a rule checked, and how many were waived. An obligation is one thing that
/// had to hold: one request's deadline, one event's place in its watch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Obligations {
    /// The number of obligations that were checked.
    pub checked: u64,
    /// The number that were waived, by the name of the exemption.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub exempted: BTreeMap<String, u64>,
}

impl Obligations {
    /// Adds the counts of another part of the run, or of another run.
    pub fn add(&mut self, other: &Obligations) {
        self.checked += other.checked;
        for (exemption, count) in &other.exempted {
            *self.exempted.entry(exemption.clone()).or_default() += count;
        }
    }

    /// The exemptions with their counts, the most used first: `31 no-leader, 2 partition`.
    pub fn exemptions(&self) -> String {
        let mut used = Vec::from_iter(&self.exempted);
        used.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        Vec::from_iter(used.iter().map(|(name, count)| format!("{count} {name}"))).join(", ")
    }
}

impl fmt::Display for Obligations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} checked", self.checked)?;
        if !self.exempted.is_empty() {
            write!(f, "; exempted: {}", self.exemptions())?;
        }
        Ok(())
    }
}

/// The obligations of one rule that were waived because of one event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waived {
    /// The rule's name.
    pub rule: String,
    /// The exemption's name.
    pub exemption: String,
    /// When the event happened.
    pub since: Time,
    /// How many obligations.
    pub count: u64,
}

/// A checker's result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CheckReport {
    /// The checker: `linearizability`.
    pub checker: String,
    /// The earliest few findings of each rule.
    pub findings: Vec<Finding>,
    /// How many more findings each rule had.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub omitted: BTreeMap<String, u64>,
    /// What the checker has checked, with counts: `4211 operations by witness`.
    pub checked: Vec<String>,
    /// The obligations of each rule that had any, over the whole run.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub obligations: BTreeMap<String, Obligations>,
    /// The waived obligations, by the event that caused each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waived: Vec<Waived>,
    /// What it could not check, and why.
    pub not_checked: Vec<Unchecked>,
    /// For each [`Unknown`](crate::Unknown) cause by name, the first responses that could not be
    /// checked because of it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unknown: BTreeMap<String, String>,
    /// What the user should know even if the run passes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<Remark>,
    /// Whether some responses could not be checked, for a cause that the user has not accepted.
    pub undecided: bool,
}

impl CheckReport {
    /// Adds a finding. Only the earliest few of a rule are kept, and the others are counted.
    /// Applications' assertions are all kept.
    pub fn add(&mut self, finding: Finding) {
        /// One bug can violate a rule thousands of times, and a few examples explain it.
        const KEPT_MAX: usize = 5;
        let alike =
            Vec::from_iter(self.findings.iter_mut().filter(|kept| kept.rule == finding.rule));
        if alike.len() < KEPT_MAX || finding.is_assertion() {
            self.findings.push(finding);
            return;
        }
        *self.omitted.entry(finding.rule.name().to_owned()).or_default() += 1;
        let latest = alike.into_iter().max_by_key(|kept| kept.at);
        if let Some(latest) = latest
            && finding.at < latest.at
        {
            *latest = finding;
        }
    }

    /// Keeps only the findings that `add` would have kept.
    pub fn abridge(&mut self) {
        for finding in std::mem::take(&mut self.findings) {
            self.add(finding);
        }
    }

    /// Adds the same checker's report on another part of the run. All its findings are kept, until
    /// [`CheckReport::abridge`] is called.
    pub fn append(&mut self, other: CheckReport) {
        self.findings.extend(other.findings);
        for (rule, count) in other.omitted {
            *self.omitted.entry(rule).or_default() += count;
        }
        self.checked.extend(other.checked);
        for (rule, obligations) in other.obligations {
            self.obligations.entry(rule).or_default().add(&obligations);
        }
        self.not_checked.extend(other.not_checked);
        self.waived.extend(other.waived);
        self.remarks.extend(other.remarks);
        for (cause, what) in other.unknown {
            self.unknown.entry(cause).or_insert(what);
        }
        self.undecided |= other.undecided;
    }

    /// Prefixes a `checked` or `not_checked` line with the checker's name, unless already there.
    pub fn named(&self, line: &str) -> String {
        let prefix = format!("{}: ", self.checker);
        if line.starts_with(&prefix) { line.to_owned() } else { prefix + line }
    }
}
