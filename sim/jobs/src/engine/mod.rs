//! The machinery that all of detsim's jobs share, such as sweeps, benchmarks and rehearsals.
//!
//! A job supplies each [`Case`] to run, and folds the outcomes. A [`Campaign`] does the rest: it
//! manages the seeds, the worker threads, progress, interruption and resumption, the user's policy,
//! the [`Store`] and the exit code. This module parses no arguments and prints nothing, which is
//! left to `detsim_cli`. It reads real clocks and starts threads, but each run stays on one thread.
//!
//! ```
//! use detsim_jobs::engine::{Campaign, Case, Context, Keep, Series};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let out = std::env::temp_dir().join(format!("detsim-example-{}", std::process::id()));
//! let context = Context { out: Some(out), ..Context::default() };
//! let campaign = Campaign::open(&context, "example", context.criteria.policy([])?)?;
//! let scenario = context.library().one("bootstrap/new-three")?;
//! let choice = &context.choose(&scenario)?;
//!
//! let mut runs = Vec::new();
//! let series = [Series { case: scenario, seeds: "1..3".parse()? }];
//! let work = |scenario: &_, seed| {
//!     let case = Case { scenario, seed, choice };
//!     campaign.add(&case, case.run(), context.replay_command(&case), &Keep::default())
//! };
//! campaign.run(&series, None, work, |_, outcome| {
//!     let verdict = outcome.summary().verdict;
//!     runs.push(outcome.into_summary());
//!     verdict
//! });
//! assert!(campaign.fold(&mut runs, |run| choice.test(&run.scenario)).is_green());
//! assert_eq!(runs.len(), 3);
//! # Ok(())
//! # }
//! ```

mod acceptable;
pub mod base;
pub mod binary;
pub mod budget;
mod campaign;
pub mod case;
mod context;
pub mod criteria;
pub(crate) mod diff;
pub mod disks;
mod error;
pub mod hardware;
pub mod header;
pub mod interrupt;
mod investigate;
pub mod library;
mod memory;
mod named;
pub mod paths;
pub mod progress;
pub mod seeds;
pub(crate) mod settings;
pub mod shrink;
pub mod store;
pub mod workers;
pub mod worlds;

pub(crate) use campaign::FAILURES_MAX;
pub use campaign::{Campaign, Conclusion, Series};
pub use case::{Case, Probe};
pub use context::{Context, MakeHosted, Provider};
pub use error::{About, USAGE, Usage};
pub use investigate::{bundle, inside};
pub use library::Loaded;
pub use named::Named;
pub use paths::shown;
pub use progress::Goal;
pub use seeds::Seeds;
pub use store::{Artifact, Files, Keep, Store, evidence, files};
pub use worlds::{Choice, Generation};
