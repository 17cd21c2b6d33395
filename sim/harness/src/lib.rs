//! The harness: the scenario language, workloads, nemeses, and the runner that carries a script out
//! in a [`world::World`]. It knows no world and no server. Most users want the crate `detsim`,
//! which has all of this and the simulated world.

pub mod capability;
pub mod certainty;
pub mod fault;
pub mod language;
pub mod run;
pub mod shrink;
pub mod swarm;
pub mod workload;
pub mod world;

use detsim_judge::{check, defects, model};
use detsim_kernel::seed;
