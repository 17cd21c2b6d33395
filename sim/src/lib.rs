//! The simulator and its harness.

#[cfg(feature = "allocator")]
pub mod allocator;
pub mod bench;
pub mod certainty;
pub mod client;
pub mod convert;
pub mod disk;
pub mod fault;
pub mod language;
pub mod run;
pub mod shrink;
pub mod swarm;
pub mod workload;
pub mod world;

pub use detsim_checkers::{check, import, model, objects};
pub use detsim_kernel::{seed, trace};
