//! Selects the checkers to run and the exemptions to grant, and says what each checker needs.

use detsim_record::{Checker, Exemption};

/// Whether the checker works on an external cluster, whose processes, users and faults are unknown.
pub(super) fn needs_only_keys(checker: Checker) -> bool {
    matches!(checker, Checker::Linearizability | Checker::Watch | Checker::Reads)
}

/// Whether the checker must know every write: those that a restored cluster has inherited, and
/// those of applications.
pub(super) fn needs_all_writes(checker: Checker) -> bool {
    !is_across_stores(checker)
        && !matches!(
            checker,
            Checker::Headers
                | Checker::Recovery
                | Checker::Responsiveness
                | Checker::Raft
                | Checker::Membership
                | Checker::Resources
        )
}

/// Whether the checker looks at a whole run, and not at each of its stores separately.
pub(super) fn is_across_stores(checker: Checker) -> bool {
    matches!(checker, Checker::Restores | Checker::Monitoring | Checker::Process | Checker::App)
}

/// Whether the checker has rules that need the raft log.
pub(super) fn reads_log(checker: Checker) -> bool {
    matches!(checker, Checker::Linearizability | Checker::Log | Checker::Raft | Checker::Membership)
}

/// The checkers to run, and the exemptions that they do not grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    checkers: Vec<Checker>,
    /// The exemptions that the checkers do not grant.
    pub(super) withheld: Vec<Exemption>,
}

impl Selection {
    /// Selects every checker.
    pub fn all() -> Selection {
        Selection::of(Checker::ALL)
    }

    /// Selects the given checkers.
    pub fn of(checkers: &[Checker]) -> Selection {
        Selection { checkers: checkers.to_vec(), withheld: Vec::new() }
    }

    /// Turns exactly these exemptions off, which shows whether a run needs them. The list replaces
    /// that of an earlier call.
    #[must_use]
    pub fn without(self, withheld: Vec<Exemption>) -> Selection {
        Selection { withheld, ..self }
    }

    /// Whether the checker is selected.
    pub fn holds(&self, checker: Checker) -> bool {
        self.checkers.contains(&checker)
    }
}
