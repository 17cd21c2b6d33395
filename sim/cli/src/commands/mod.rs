//! The subcommands of `detsim`. One that makes many runs gives its cases to a
//! [`detsim_campaign::Campaign`], and reads the results.

pub(super) mod bisect;
mod certainty;
pub(super) mod check;
pub(super) mod completions;
pub(super) mod diff;
pub mod enumerate;
pub(super) mod explain;
pub(super) mod list;
pub(super) mod measure;
pub(super) mod merge;
pub mod nightly;
pub(super) mod planted;
pub(super) mod planted_sweep;
pub mod rehearse;
pub(super) mod replay;
pub(super) mod run;
pub(super) mod serve;
pub(super) mod shrink;
pub mod sweep;
