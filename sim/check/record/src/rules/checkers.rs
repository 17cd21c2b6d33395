//! The checkers, by the names that scenarios and reports use. A checker is a group of rules.

use std::str::FromStr;

use thiserror::Error;

use crate::Rule;

macro_rules! checkers {
    ($(#[doc = $doc:literal] $checker:ident $name:literal;)*) => {
        /// A checker.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Checker { $(#[doc = $doc] $checker,)* }

        impl Checker {
            /// All checkers, in the order in which they run.
            pub const ALL: &'static [Checker] = &[$(Checker::$checker,)*];

            /// The checker's name in scenarios, reports and signatures.
            pub const fn name(self) -> &'static str {
                match self { $(Checker::$checker => $name,)* }
            }

            /// What the checker checks, in one sentence.
            pub const fn description(self) -> &'static str {
                match self { $(Checker::$checker => $doc.trim_ascii(),)* }
            }
        }
    };
}

// Users see these doc comments: each is the text of `Checker::description`.
checkers! {
    /// Each operation took effect once, between its request and response, with the right result.
    Linearizability "linearizability";
    /// Responses about alarms, leases, versions and locks agree with the Raft log.
    Log "log";
    /// Watches meet etcd's watch guarantees.
    Watch "watch";
    /// Serializable reads return a committed state.
    Reads "reads";
    /// Leases expire neither early nor late, delete all their keys, and never come back.
    Leases "leases";
    /// Response headers have the right IDs, and a process's revision and term never decrease.
    Headers "headers";
    /// Error messages, and the fields that no other checker covers, match the member's state.
    Answers "answers";
    /// Requests are served or denied according to their users' permissions.
    Authorization "authorization";
    /// All members have the same state at the same log index, and it matches a model of etcd.
    Replicas "replicas";
    /// Healthy members serve requests, and the whole cluster recovers after the faults have ended.
    Recovery "recovery";
    /// Healthy members answer in time, even during unrelated faults.
    Responsiveness "responsiveness";
    /// The members' internal state obeys the invariants of Raft.
    Raft "raft";
    /// Each member's list of members matches the configuration changes in the Raft log.
    Membership "membership";
    /// Members leak no memory or files, and stay within their limits.
    Resources "resources";
    /// Members behave as their flags require.
    Flags "flags";
    /// Snapshots are complete, and revisions do not decrease across a restore.
    Restores "restores";
    /// Metrics and health checks agree with what clients see, and with the actual leader.
    Monitoring "monitoring";
    /// No process panics, or exits without a cause.
    Process "process";
    /// Your applications keep their assertions, never share an exclusive resource, and do not fail.
    App "app";
}

impl Checker {
    /// The checker with this name.
    pub fn named(name: &str) -> Option<Checker> {
        Checker::ALL.iter().copied().find(|checker| checker.name() == name)
    }

    /// The rules that the checker applies to a simulated or real run.
    pub fn rules(self) -> impl Iterator<Item = Rule> {
        // `does-not-stop` is named after the checker `process`, but the runner observes it, because
        // only the runner can wait for a process to stop.
        Rule::of_checker(self.name())
            .filter(|rule| *rule != Rule::DoesNotStop && !rule.is_foreign())
    }

    /// Whether the checker needs the members' internal state for all its rules.
    pub fn is_white_box(self) -> bool {
        use Checker::{Flags, Log, Membership, Raft, Resources};
        matches!(self, Log | Raft | Membership | Resources | Flags)
    }

    /// Whether the checker needs the members' internal state for this rule.
    pub fn needs_internals_for(self, rule: Rule) -> bool {
        self.is_white_box() || matches!(rule, Rule::ModelDivergence | Rule::ReplicaDivergence)
    }
}

/// No checker has the given name.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("no checker is called {name:?}: choose from {known}")]
pub struct UnknownChecker {
    /// The requested name.
    pub name: String,
    /// The valid names, separated by commas.
    pub known: String,
}

impl FromStr for Checker {
    type Err = UnknownChecker;

    fn from_str(name: &str) -> Result<Checker, UnknownChecker> {
        Checker::named(name).ok_or_else(|| {
            let known: Vec<&str> = Checker::ALL.iter().map(|checker| checker.name()).collect();
            UnknownChecker { name: name.to_owned(), known: known.join(", ") }
        })
    }
}

/// Every built-in rule that a script can expect or allow, as `(checker, rule)`.
pub fn nameable_rules() -> impl Iterator<Item = (&'static str, &'static str)> {
    /// The groups of rules whose violations the runner observes, and no `Checker`.
    const OF_THE_RUNNER: [&str; 5] = ["expect", "converge", "disk", "restore", "application"];
    let checkers = Checker::ALL.iter().map(|checker| checker.name()).chain(OF_THE_RUNNER);
    let all = checkers.flat_map(|name| Rule::of_checker(name).map(move |rule| (name, rule)));
    // No scenario can allow the failure of its own `expect finding` or `expect checked`.
    all.filter(|(_, rule)| {
        !rule.is_foreign() && !matches!(rule, Rule::ExpectFinding | Rule::ExpectChecked)
    })
    .map(|(checker, rule)| (checker, rule.name()))
}
