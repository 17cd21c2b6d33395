//! Selects checkers by their names in scenarios and command lines, and sets their search budget.

use std::str::FromStr;

use detsim_record::{Exemption, Rule, current_name};
use thiserror::Error;

/// The default search budget: decides all but the most ambiguous histories in a few seconds.
const SEARCH_STEPS: u64 = 20_000_000;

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

checkers! {
    /// Every acknowledged operation took effect once, in its interval, with the right reply.
    Linearizability "linearizability";
    /// White box: answers about alarms, leases, versions and locks agree with the raft log.
    Log "log";
    /// Watches meet etcd's watch guarantees.
    Watch "watch";
    /// Serializable reads return a committed state.
    Reads "reads";
    /// Leases end neither early nor late, with all their keys, and stay ended.
    Leases "leases";
    /// A member's IDs are its own, and its revision and term never decrease in a process.
    Headers "headers";
    /// Every other field of a response, and every error that asserts something, fits its member.
    Answers "answers";
    /// Requests are served or denied according to their users' permissions.
    Authorization "authorization";
    /// All members hold the same state at the same index, and it is the model's.
    Replicas "replicas";
    /// Healthy members serve, and the cluster does again once faults are over.
    Recovery "recovery";
    /// White box: members that have a working leader answer, even during unrelated faults.
    Responsiveness "responsiveness";
    /// White box: raft's invariants.
    Raft "raft";
    /// White box: membership matches the log's configuration changes.
    Membership "membership";
    /// White box: members' resource use stays within bounds.
    Resources "resources";
    /// White box: members do what their flags promise.
    Flags "flags";
    /// Snapshots are complete, and revisions do not decrease across a restore.
    Restores "restores";
    /// Metrics and health checks agree with what clients see, and with who leads.
    Monitoring "monitoring";
    /// No process panics, or exits without a cause.
    Process "process";
    /// What applications assert holds, nothing exclusive has two holders, and none of them fails.
    App "app";
}

impl Checker {
    /// The rules that it checks in a run.
    pub fn rules(self) -> impl Iterator<Item = Rule> {
        // Only the runner can wait for a process to stop.
        Rule::of_checker(self.name())
            .filter(|rule| *rule != Rule::DoesNotStop && !rule.is_foreign())
    }

    /// Whether it checks nothing without the members' internals.
    pub fn is_white_box(self) -> bool {
        use Checker::{Flags, Log, Membership, Raft, Resources, Responsiveness};
        matches!(self, Log | Responsiveness | Raft | Membership | Resources | Flags)
    }

    /// Whether one of its rules checks nothing without them.
    pub fn needs_internals_for(self, rule: Rule) -> bool {
        self.is_white_box() || matches!(rule, Rule::ModelDivergence | Rule::ReplicaDivergence)
    }

    /// Whether it holds for a cluster whose processes, users and faults are unknown.
    pub(super) fn needs_only_keys(self) -> bool {
        matches!(self, Checker::Linearizability | Checker::Watch | Checker::Reads)
    }

    /// Whether the checker must know every write: those that a restored cluster has inherited, and
    /// those of applications.
    pub(super) fn needs_all_writes(self) -> bool {
        !matches!(
            self,
            Checker::Headers
                | Checker::Recovery
                | Checker::Responsiveness
                | Checker::Raft
                | Checker::Membership
                | Checker::Resources
                | Checker::Monitoring
                | Checker::Process
                | Checker::Restores
                | Checker::App
        )
    }
}

/// No checker has the given name.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("no checker is called {name:?}: there are {known}")]
pub struct UnknownChecker {
    /// The requested name.
    pub name: String,
    /// The valid names, separated by commas.
    pub known: String,
}

impl FromStr for Checker {
    type Err = UnknownChecker;

    fn from_str(name: &str) -> Result<Checker, UnknownChecker> {
        Checker::ALL
            .iter()
            .copied()
            .find(|checker| checker.name() == current_name(name))
            .ok_or_else(|| {
                let known: Vec<&str> = Checker::ALL.iter().map(|checker| checker.name()).collect();
                UnknownChecker { name: name.to_owned(), known: known.join(", ") }
            })
    }
}

/// The checkers to run, how long they may search, and the exemptions that they do not grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    checkers: Vec<Checker>,
    search_steps: u64,
    withheld: Vec<Exemption>,
}

impl Selection {
    /// Every checker.
    pub fn all() -> Selection {
        Selection::of(Checker::ALL)
    }

    /// The given checkers.
    pub fn of(checkers: &[Checker]) -> Selection {
        Selection { checkers: checkers.to_vec(), search_steps: SEARCH_STEPS, withheld: Vec::new() }
    }

    /// The checkers with these names; `all` selects every one.
    ///
    /// # Errors
    ///
    /// With the first name that is no checker's.
    pub fn named<'a>(
        names: impl IntoIterator<Item = &'a str>,
    ) -> Result<Selection, UnknownChecker> {
        let mut checkers = Vec::new();
        for name in names {
            match name {
                "all" => checkers.extend_from_slice(Checker::ALL),
                name => checkers.push(name.parse()?),
            }
        }
        Ok(Selection::of(&checkers))
    }

    /// Sets the step budget of the linearizability search.
    #[must_use]
    pub fn search_steps(self, search_steps: u64) -> Selection {
        Selection { search_steps, ..self }
    }

    /// Checks what these exemptions would waive, which shows whether a run needs them.
    #[must_use]
    pub fn without(self, withheld: Vec<Exemption>) -> Selection {
        Selection { withheld, ..self }
    }

    /// The exemptions that are not granted.
    pub(super) fn withheld(&self) -> &[Exemption] {
        &self.withheld
    }

    /// Those of the selected checkers that pass a test.
    pub(super) fn only(&self, is_selected: impl Fn(Checker) -> bool) -> Selection {
        let checkers = self.checkers.iter().copied().filter(|it| is_selected(*it)).collect();
        Selection { checkers, ..self.clone() }
    }

    /// The step budget of the linearizability search.
    pub(super) fn steps(&self) -> u64 {
        self.search_steps
    }

    /// Whether the checker is selected.
    pub fn holds(&self, checker: Checker) -> bool {
        self.checkers.contains(&checker)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkers_are_found_by_name_and_all_means_every_one() {
        assert_eq!(Selection::named(["all"]), Ok(Selection::all()));
        assert_eq!(Selection::named(["replicas"]), Ok(Selection::of(&[Checker::Replicas])));
        let error = Selection::named(["replica"]).expect_err("no such checker");
        assert!(error.to_string().starts_with("no checker is called \"replica\": there are "));
    }
}
