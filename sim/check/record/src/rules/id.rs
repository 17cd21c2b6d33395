//! Identifies the rule that a finding violates, whether it is built in or not.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Checker, Rule};

/// A rule, with the checker that has reported it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Names", into = "Names")]
pub enum RuleId {
    /// A rule of the table. It has no checker if the runner or the harness observes it.
    BuiltIn(Rule, Option<Checker>),
    /// A rule of a user's own checker, or of another version of detsim.
    Other {
        /// The checker's name.
        checker: String,
        /// The rule's name.
        rule: String,
    },
}

/// The stored form of a [`RuleId`].
#[derive(Serialize, Deserialize)]
struct Names {
    checker: String,
    rule: String,
}

impl From<Names> for RuleId {
    fn from(names: Names) -> RuleId {
        RuleId::named(&names.checker, &names.rule)
    }
}

impl From<RuleId> for Names {
    fn from(id: RuleId) -> Names {
        Names { checker: id.checker_name().to_owned(), rule: id.name().to_owned() }
    }
}

/// The rule, as its first checker reports it.
impl From<Rule> for RuleId {
    fn from(rule: Rule) -> RuleId {
        RuleId::BuiltIn(rule, Checker::named(rule.entry().checkers[0]))
    }
}

impl RuleId {
    /// The rule with these names.
    pub fn named(checker: &str, rule: &str) -> RuleId {
        match Rule::of_checker(checker).find(|known| known.name() == rule) {
            Some(known) => RuleId::BuiltIn(known, Checker::named(checker)),
            None => RuleId::Other { checker: checker.to_owned(), rule: rule.to_owned() },
        }
    }

    /// The built-in checker that has reported the rule, if any.
    pub fn checker(&self) -> Option<Checker> {
        match self {
            RuleId::BuiltIn(_, checker) => *checker,
            RuleId::Other { checker, .. } => Checker::named(checker),
        }
    }

    /// The name before the slash: `linearizability`.
    pub fn checker_name(&self) -> &str {
        match self {
            RuleId::BuiltIn(_, Some(checker)) => checker.name(),
            RuleId::BuiltIn(rule, None) => rule.entry().checkers[0],
            RuleId::Other { checker, .. } => checker,
        }
    }

    /// The name after the slash: `stale-read`.
    pub fn name(&self) -> &str {
        match self {
            RuleId::BuiltIn(rule, _) => rule.name(),
            RuleId::Other { rule, .. } => rule,
        }
    }
}

/// `checker/rule`.
impl fmt::Display for RuleId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.checker_name(), self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_keeps_its_names_under_each_of_its_checkers() {
        for rule in Rule::all() {
            assert_eq!(RuleId::from(rule).to_string(), rule.to_string());
            for checker in rule.entry().checkers {
                let id = RuleId::named(checker, rule.name());
                assert!(matches!(id, RuleId::BuiltIn(found, _) if found == rule), "{id}");
                assert_eq!(id.checker_name(), *checker);
            }
        }
        assert_eq!(RuleId::named("counter", "stale-read").to_string(), "counter/stale-read");
    }
}
