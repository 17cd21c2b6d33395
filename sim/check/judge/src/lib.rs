//! The checkers, and the verdict on a run. [`judge`] reads only the run's record. This crate
//! depends on neither the server nor the simulator.

pub mod check;
pub mod defects;
mod omissions;
mod refusals;
mod verdict;

pub use verdict::{judge, judge_against, judge_imported};
