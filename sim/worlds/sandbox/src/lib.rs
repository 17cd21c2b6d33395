//! The sandbox world: unmodified `etcd` binaries as guests of the simulator's kernel, in virtual
//! time, on its network and disks. A run is a function of the binaries, the script and the seed.
//!
//! `process` runs any Linux program on a host of the kernel; `world` makes a cluster of such;
//! `apps` puts users' programs beside the members of this world or of the loop world.
//! `README.md` says how, and what this world cannot see.

mod affinity;
mod apps;
mod child;
mod cpuid;
mod process;
mod symbols;
mod world;

use detsim_harness::world::WorldError;

pub use self::apps::WithApps;
pub use self::child::{Cpu, Unavailable, probe};
pub use self::world::{CAPABILITIES, SandboxWorld};

/// The world's name in records and messages.
pub const NAME: &str = "sandbox";

/// The error of a run that needs what the sandbox lacks. `what` follows "cannot".
fn cannot(what: String) -> WorldError {
    WorldError::Unsupported { world: NAME, what }
}
