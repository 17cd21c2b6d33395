//! Results of certainty analysis, which finds when a failure became certain by running branches:
//! reruns that are identical up to some time and reseeded from there.

use serde::{Deserialize, Serialize};

/// How the probability of a failure rose over the course of its run, and which random choices
/// decided it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certainty {
    /// The failure's signature.
    pub signature: String,
    /// When it occurred, in nanoseconds since the run began.
    #[serde(default)]
    pub at: u64,
    /// Outcomes by branch time, ascending.
    pub moments: Vec<BranchOutcomes>,
    /// The two branch times between which the probability rose most; `None` without a sharp rise.
    pub decided: Option<(u64, u64)>,
    /// Outcomes of reseeding only one source of randomness, at the first of those two times.
    pub kinds: Vec<(String, BranchOutcomes)>,
    /// Sources skipped for lack of time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub untried: Vec<String>,
}

/// How many branches from one point in time reproduce the failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchOutcomes {
    /// The branch time, in nanoseconds since the run began.
    pub at: u64,
    /// Branches with the same failure.
    pub failed: u32,
    /// Branches run.
    pub runs: u32,
}

impl BranchOutcomes {
    /// The failure rate in thousandths; 0 if no branch was run.
    pub const fn per_mille(self) -> u32 {
        match self.runs {
            0 => 0,
            runs => self.failed * 1_000 / runs,
        }
    }
}

impl Certainty {
    /// The earliest branch time from which every branch that was run has failed; `None` if one from
    /// the last branch time has not.
    pub fn certain_from(&self) -> Option<u64> {
        let certain = self.moments.iter().rev().take_while(|moment| moment.failed == moment.runs);
        certain.last().map(|outcomes| outcomes.at)
    }
}
