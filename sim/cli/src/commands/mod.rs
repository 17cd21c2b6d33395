//! The subcommands of `detsim`. `sweep`, `nightly`, `merge`, `shrink`, `bisect`, `enumerate` and
//! `rehearse` are in the crate `detsim_campaign`.

mod certainty;
pub(super) mod check;
pub(super) mod completions;
pub(super) mod diff;
pub(super) mod explain;
pub(super) mod list;
pub(super) mod measure;
pub(super) mod planted;
pub(super) mod planted_sweep;
pub(super) mod replay;
pub(super) mod run;
pub(super) mod serve;
