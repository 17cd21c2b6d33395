//! Selects checkers by their names in scenarios and command lines, and sets their search budget.

use detsim_record::{Checker, Exemption};

/// The default search budget: decides all but the most ambiguous histories in a few seconds.
pub(super) const SEARCH_STEPS: u64 = 20_000_000;

/// Whether it holds for a cluster whose processes, users and faults are unknown.
pub(super) fn needs_only_keys(checker: Checker) -> bool {
    matches!(checker, Checker::Linearizability | Checker::Watch | Checker::Reads)
}

/// Whether the checker must know every write: those that a restored cluster has inherited, and
/// those of applications.
pub(super) fn needs_all_writes(checker: Checker) -> bool {
    !matches!(
        checker,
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

/// Whether it checks a whole run, and not each of its stores.
pub(super) fn is_across_stores(checker: Checker) -> bool {
    matches!(checker, Checker::Restores | Checker::Monitoring | Checker::Process | Checker::App)
}

/// Whether it has rules that only the raft log shows.
pub(super) fn reads_log(checker: Checker) -> bool {
    matches!(checker, Checker::Linearizability | Checker::Log | Checker::Raft | Checker::Membership)
}

/// The checkers to run, how long they may search, and the exemptions that they do not grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    checkers: Vec<Checker>,
    /// The exemptions that the checkers do not grant.
    pub(super) withheld: Vec<Exemption>,
}

impl Selection {
    /// Every checker.
    pub fn all() -> Selection {
        Selection::of(Checker::ALL)
    }

    /// The given checkers.
    pub fn of(checkers: &[Checker]) -> Selection {
        Selection { checkers: checkers.to_vec(), withheld: Vec::new() }
    }

    /// Checks what these exemptions would waive, which shows whether a run needs them.
    #[must_use]
    pub fn without(self, withheld: Vec<Exemption>) -> Selection {
        Selection { withheld, ..self }
    }

    /// Whether the checker is selected.
    pub fn holds(&self, checker: Checker) -> bool {
        self.checkers.contains(&checker)
    }
}
