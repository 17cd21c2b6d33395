//! Tests of the scenario language that need the built-in workloads, nemeses and options.

mod flags;
mod idle;
mod needs;
mod promises;
mod stalls;
mod statements;
