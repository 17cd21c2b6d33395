//! The sandbox world. It runs unmodified `etcd` binaries in virtual time, on the simulated network
//! and disks. A run is a function of the binaries, the script and the seed.
//!
//! The module `process` runs any Linux program, called a guest, on a simulated host. `world` builds
//! an etcd cluster from guests. `apps` adds users' programs to this world or to the loop world. The
//! crate's `README.md` says how this works, and what it cannot test.

mod affinity;
mod apps;
mod checkpoints;
mod child;
mod code;
mod inputs;
mod instructions;
mod pclntab;
mod process;
mod symbols;
mod world;

use std::sync::{Mutex, MutexGuard, PoisonError};

use detsim_world::WorldError;
use litemap::LiteMap;

pub use self::apps::WithApps;
pub use self::checkpoints::Checkpoints;
pub use self::child::{Cpu, Unavailable, probe};
pub use self::code::changes::{Change, Changes, Side};
pub use self::code::coverage::{Coverage, RunCoverage};
pub use self::code::graft::{Graft, Reverted};
pub use self::code::source::Effect;
pub use self::code::{Code, Function, Line};
pub use self::inputs::{Input, Inputs};
pub use self::symbols::{has_variable, source_name};
pub use self::world::{CAPABILITIES, SandboxWorld};

/// The world's name in records and messages.
pub const NAME: &str = "sandbox";

/// Locks a mutex even if it is poisoned, so that a panic in one run does not fail the others.
fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the value for a key from a cache that all runs share. Calls `find` the first time.
fn cached<K: Ord, V: Clone>(cache: &Mutex<LiteMap<K, V>>, key: K, find: impl FnOnce() -> V) -> V {
    lock(cache).entry(key).or_insert_with(find).clone()
}

/// The error of a run that needs what the sandbox lacks. `what` follows "cannot".
fn cannot(what: String) -> WorldError {
    WorldError::Unsupported { world: NAME, what }
}
