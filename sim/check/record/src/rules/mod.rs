//! The rules that a run can violate, and the exemptions that can waive them. Each is one entry of a
//! table. Checkers, diagnoses, `detsim list` and the reference read those entries.

mod checkers;
mod exemptions;
mod id;
mod table;
mod unknown;

use std::fmt;

pub use self::checkers::{Checker, UnknownChecker, nameable_rules};
pub use self::exemptions::{Definition, Exemption, Waiver};
pub use self::id::RuleId;
use self::table::ENTRIES;
pub use self::table::Rule;
pub use self::unknown::Unknown;
use serde::{Deserialize, Serialize};

/// The kind of failure that a finding shows. It decides the exit code. The order of the variants is
/// not their rank: to find the worse of two, convert them to [`Verdict`](crate::Verdict)s.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// A safety property was violated.
    Safety,
    /// The cluster did not recover though it could have.
    Liveness,
    /// A member crashed unexpectedly.
    Crash,
    /// An expectation of the scenario failed: either the scenario or a member is wrong.
    Unmet,
    /// The harness is wrong, or a run was not deterministic.
    Harness,
}

/// A rule's entry in the table.
#[derive(Debug)]
pub struct Entry {
    rule: Rule,
    /// The checkers that report it. Most rules have one.
    pub checkers: &'static [&'static str],
    /// Its name, which is unique within a checker: `stale-read`.
    pub name: &'static str,
    /// The severity of its findings.
    pub severity: Severity,
    /// A description of a violation, in whole sentences.
    pub summary: &'static str,
    /// The document or the paper that requires the rule.
    pub source: Authority,
    exemptions: &'static [&'static [Exemption]],
    /// What a violation means to the user, with these placeholders:
    ///
    /// * `[A client|# clients]`, only at the start: the first form if the rule has one finding, and
    ///   otherwise the second, with the number of findings in place of `#`.
    /// * `{who}`: the members concerned.
    /// * `{first}`, `{last}`: the first and the last operation of the evidence.
    /// * `{revisions}`: how the revision changed from the first to the last.
    /// * `{exit}`: the error message with which the process exited.
    /// * `{why}`: the checker's explanation.
    ///
    /// If the run also shows actual harm, such as a lost write, that replaces the words up to
    /// `at risk:`.
    pub sentence: &'static str,
}

/// The source of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authority {
    /// A section of `docs/contracts/contract-api.md`.
    Api(&'static str),
    /// A section of `docs/contracts/contract-cluster.md`.
    Cluster(&'static str),
    /// A part of the Raft paper (Ongaro and Ousterhout 2014).
    Raft(&'static str),
    /// A part of Ongaro's thesis (2014).
    Thesis(&'static str),
    /// The definition of linearizability.
    Linearizability,
    /// The phenomena of Adya's thesis.
    Adya,
    /// The anomalies that Jepsen's Elle adds to those.
    Elle,
    /// Jepsen's checker of sets.
    SetFull,
    /// The user's scenario or application.
    User,
    /// Our own requirement, which etcd does not promise.
    Detsim,
}

impl fmt::Display for Authority {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Authority::Api(section) => write!(out, "API contract, section {section}"),
            Authority::Cluster(section) => write!(out, "cluster contract, section {section}"),
            Authority::Raft(part) => write!(out, "Raft paper, {part}"),
            Authority::Thesis(part) => write!(out, "Ongaro's thesis, {part}"),
            Authority::Linearizability => out.write_str("Herlihy and Wing 1990"),
            Authority::Adya => out.write_str("Adya 1999"),
            Authority::Elle => out.write_str("Kingsbury and Alvaro 2020"),
            Authority::SetFull => out.write_str("Jepsen's set-full"),
            Authority::User => out.write_str("your test"),
            Authority::Detsim => out.write_str("detsim"),
        }
    }
}

impl Rule {
    /// All rules, in order of precedence.
    pub fn all() -> impl Iterator<Item = Rule> {
        ENTRIES.iter().map(|entry| entry.rule)
    }

    /// The rules of the checker with this name.
    pub fn of_checker(checker: &str) -> impl Iterator<Item = Rule> {
        Rule::all().filter(move |rule| rule.entry().checkers.contains(&checker))
    }

    /// The rule that a finding names, or `None` if this version has no such rule.
    ///
    /// If `checker` has no rule with this name, the rules of `linearizability` are searched too.
    /// Names such as `stale-read` are standard terms, which mean the same in a user's checker.
    pub fn named(checker: &str, name: &str) -> Option<Rule> {
        [checker, "linearizability"]
            .into_iter()
            .flat_map(Rule::of_checker)
            .find(|rule| rule.name() == name)
    }

    /// Its entry in the table.
    pub fn entry(self) -> &'static Entry {
        &ENTRIES[self as usize]
    }

    /// Its name without its checker's: `stale-read`.
    pub fn name(self) -> &'static str {
        self.entry().name
    }

    /// The exemptions that may waive it.
    pub fn exemptions(self) -> impl Iterator<Item = Exemption> {
        self.entry().exemptions.iter().copied().flatten().copied()
    }

    /// Whether the rule is checked only in the histories of other tools.
    pub fn is_foreign(self) -> bool {
        // The table keeps Jepsen's anomalies together, between these two rules.
        self == Rule::NoOrder || (Rule::LostElement..=Rule::G2ItemRealtime).contains(&self)
    }

    /// The rule's rank for choosing a primary finding; the lowest comes first. All failed
    /// expectations share one rank, so that the earliest is primary. The same holds for crashes,
    /// and for failures of the harness.
    pub fn precedence(self) -> usize {
        let first_alike = match (self.entry().checkers, self.entry().severity) {
            ([checker @ ("expect" | "process" | "harness")], severity) => {
                Rule::of_checker(checker).find(|rule| rule.entry().severity == severity)
            }
            _ => None,
        };
        first_alike.unwrap_or(self) as usize
    }
}

/// Its name with that of its first checker: `linearizability/stale-read`.
impl fmt::Display for Rule {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.entry().checkers[0], self.name())
    }
}
