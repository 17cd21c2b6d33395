//! A changed function that may be the cause of a failure, with the observations that point to it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// A function that differs between a failing server and its base.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspect {
    /// Its name after its package's: `lease.(*lessor).Grant`.
    pub function: String,
    /// Its file, after the import path of its package.
    pub file: String,
    /// The lines to read first, as they are numbered in the failing server's source.
    pub lines: BTreeSet<u32>,
    /// What points to it, besides that it has changed and was executed.
    pub signs: BTreeSet<Sign>,
}

/// An observation about a changed function, the strongest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Sign {
    /// With this function reverted to the base's code, many seeds pass. An inlined function is
    /// reverted with its callers.
    Causes,
    /// With this function reverted, the seeds pass that are known to fail.
    Matters,
    /// The failure stays if this function is reverted.
    Cleared,
    /// The failure needs a thread to stall in it.
    Stalled,
    /// It is on the stack of the goroutine that has crashed.
    Crashed,
    /// In the same scenario, it makes other calls or writes than in the base.
    Diverges,
    /// Some similar runs that pass do not execute its change.
    Specific,
}
