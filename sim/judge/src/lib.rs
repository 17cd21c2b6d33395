//! Judges runs. [`judge`] is a function of a run's record, and this crate knows neither the server
//! nor the simulator.

pub mod check;
pub mod defects;
pub mod import;
pub mod invariance;
pub mod model;
pub mod objects;
mod verdict;

pub use verdict::{Check, is_allowed, judge, rules};
