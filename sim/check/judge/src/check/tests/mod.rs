//! Tests of the checkers as a whole, and the builder of histories that all their tests use.

mod forced;
mod mutants;
pub(crate) mod script;

pub(crate) use super::liveness::responsiveness::tests::led;
