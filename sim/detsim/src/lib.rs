//! Deterministic simulation of etcd clusters. A run is a function of a script and a seed:
//!
//! ```
//! use detsim::record::Verdict;
//! use detsim::run::{Registry, Setup, run};
//!
//! let text = "cluster n1 n2 n3
//!             start all
//!             workload register
//!             nemesis partition every=1s..2s for=1s
//!             nemesis power-loss every=1s..2s for=500ms
//!             run 5s
//!             heal
//!             converge
//!             check all";
//! let script = &Registry::BUILT_IN.parse("example", text).expect("it is a scenario");
//! let simulate = |seed| {
//!     run(&Setup { scenario: "example", script, seed }, &mut detsim::loop_world(script, seed))
//! };
//!
//! let record = simulate(7);
//! assert_eq!(record.verdict, Verdict::Passed, "{:?}", record.findings);
//! assert!(record.history.operations.len() > 100);
//! assert_eq!(record.trace_hash, simulate(7).trace_hash);
//! assert_ne!(record.trace_hash, simulate(8).trace_hash);
//! ```
//!
//! * [`run::Registry`] takes workloads, nemeses and checkers of your own: see docs/extending.md.
//! * [`loop_world::LoopWorld`] can be driven without a script, through the traits in [`world`].
//! * The crate `detsim_jobs` has sweeps, nightly runs and rehearsals, and its module `engine` runs
//!   many cases. `detsim_process` is the world of real servers.

pub mod invariance;
pub mod run;
mod situations;

pub use detcd::planted::IS_BUILT_IN as HAS_PLANTED_DEFECTS;
pub use detsim_client::{self as client, app, convert, requests};
pub use detsim_harness::workload;
pub use detsim_hosts::{self as hosts, backup, disk};
pub use detsim_judge::{check, defects, judge, judge_against, judge_imported};
pub use detsim_kernel::{seed, trace};
pub use detsim_language::{self as language, capability, fault};
#[cfg(feature = "allocator")]
pub use detsim_loop::allocator;
pub use detsim_loop::{self as loop_world, bench, loop_world};
pub use detsim_measure as measure;
pub use detsim_outcomes::formats::Json;
pub use detsim_record as record;
pub use detsim_search::{certainty, shrink, swarm, timeline};
pub use detsim_spec::{self as spec, model};
pub use detsim_world as world;
