//! The harness executes a script in a [`world::World`] and records what happens. It has the
//! workloads, the faults and the runner, and depends on no particular world or server. Most users
//! want the crate `detsim`, which re-exports this one together with the loop world.

mod cluster;
pub mod configuration;
mod faults;
pub mod interner;
mod omissions;
pub mod run;
mod stop;
pub mod workload;
pub mod world;
