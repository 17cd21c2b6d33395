//! Judges histories. Knows the record of a run, but neither the server nor the simulator.

pub mod check;
pub mod import;
pub mod model;
pub mod objects;
