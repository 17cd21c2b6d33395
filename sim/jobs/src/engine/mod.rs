//! The machinery that all of detsim's jobs share, such as sweeps, benchmarks and rehearsals.
//!
//! A job supplies the cases to run, and reads their results. A [`Campaign`] does the rest: it
//! manages the seeds, the worker threads, progress, interruption and resumption, the output
//! directory and the exit code. This module parses no arguments and prints nothing, which is left
//! to `detsim_cli`. It reads real clocks and starts threads, but each run stays on one thread.
//!
//! The type [`Job`] is not a job in that sense. It describes a single run: a scenario and a seed.
//!
//! ```
//! use detsim_jobs::engine::{Campaign, Context, Gate, Series, job};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let out = std::env::temp_dir().join(format!("detsim-example-{}", std::process::id()));
//! let context = Context { out: Some(out), ..Context::default() };
//! let campaign = Campaign::open(&context, "example", Gate::default())?;
//! let scenario = context.library().one("bootstrap/new-three")?;
//!
//! let mut passed = 0;
//! let series = [Series { case: scenario, seeds: "1..3".parse()? }];
//! campaign.run(&series, None, job::simulate, |_, record| {
//!     passed += u32::from(record.verdict.is_green());
//!     record.verdict
//! });
//! assert_eq!(passed, 3);
//! # Ok(())
//! # }
//! ```

pub mod binary;
mod campaign;
mod context;
pub mod criteria;
pub mod demands;
mod error;
pub mod header;
pub mod interrupt;
mod investigate;
pub mod job;
pub mod library;
mod memory;
mod named;
pub mod paths;
pub mod progress;
mod reporting;
pub mod seeds;
pub mod shrink;
pub mod workers;
pub mod worlds;

pub use campaign::{Campaign, Conclusion, Series};
pub use context::{Context, MakeHosted, Provider};
pub use demands::{Demands, Gate};
pub use error::{About, USAGE, Usage};
pub use investigate::{bundle, inside};
pub use job::{Job, Keep, run_in};
pub use library::Loaded;
pub use named::Named;
pub use output_directory::OutputDirectory;
pub use paths::shown;
pub use progress::Goal;
pub use reporting::{evidence, files, output_directory};
pub use seeds::Seeds;
pub use worlds::Choice;
