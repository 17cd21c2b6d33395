//! The subcommands of `detsim`, and the modes of them that need a module. What they share is one
//! folder up.

pub(super) mod bench;
mod bench_process;
mod certainty;
pub(super) mod check;
pub(super) mod completions;
pub(super) mod diff;
pub(super) mod drill;
pub(super) mod enumerate;
pub(super) mod explain;
pub(super) mod list;
pub(super) mod merge;
pub(super) mod nightly;
pub(super) mod planted;
pub(super) mod planted_sweep;
pub(super) mod query;
pub(super) mod run;
pub(super) mod shrink;
pub(super) mod size;
pub(super) mod sweep;
