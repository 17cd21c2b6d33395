//! When a failure became certain, as branches of its run tell: the run done again, the same until a
//! moment and left to chance from there on.

use serde::{Deserialize, Serialize};

/// How likely a failure still was at moments of its run, and what decided it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certainty {
    /// The failure.
    pub signature: String,
    /// When it showed, in nanoseconds since the run's beginning.
    #[serde(default)]
    pub at: u64,
    /// From each of these moments on, in their order.
    pub moments: Vec<BranchOutcomes>,
    /// Between which two of them its likelihood rose most; nothing if it never rose by much.
    pub decided: Option<(u64, u64)>,
    /// From the first of the two on, with one kind of chance left to itself and all others as they
    /// were.
    pub kinds: Vec<(String, BranchOutcomes)>,
    /// Kinds that there was no time for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub untried: Vec<String>,
}

/// How many branches from a moment fail alike.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchOutcomes {
    /// The moment, in nanoseconds since the run's beginning.
    pub at: u64,
    /// So many of them.
    pub failed: u32,
    /// Of so many.
    pub runs: u32,
}

impl BranchOutcomes {
    /// In thousandths; none of none are none.
    pub const fn per_mille(self) -> u32 {
        self.failed * 1_000 / if self.runs == 0 { 1 } else { self.runs }
    }
}

impl Certainty {
    /// From which moment on every branch fails.
    pub fn certain_from(&self) -> Option<u64> {
        let certain = self.moments.iter().rev().take_while(|odds| odds.failed == odds.runs);
        certain.last().map(|odds| odds.at)
    }
}
