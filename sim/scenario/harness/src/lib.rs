//! The harness executes a script in a [`detsim_world::World`] and records what happens. It has the
//! workloads, the faults and the runner, and depends on no particular world or server. Most users
//! want the crate `detsim`, which re-exports this one together with the loop world.

mod cluster;
mod faults;
mod omissions;
pub mod run;
mod stop;
pub mod workload;
