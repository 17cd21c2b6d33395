//! Searches that read the verdicts of runs and choose the next run: `swarm` generates scenarios,
//! `shrink` minimizes a failing plan, and `certainty` finds when a failure became inevitable.
//!
//! This crate does no I/O. It is separate from `detsim_jobs::engine` because it reads every history
//! of a sweep, and so must be compiled with optimization.

pub mod certainty;
pub mod shrink;
pub mod swarm;
pub mod timeline;
