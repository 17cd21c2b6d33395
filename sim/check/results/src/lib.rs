//! The results of many runs: a summary of each run, their totals, and the status of each failure
//! across nightly runs. `detsim_jobs::engine` collects these results, and `detsim_reports` renders
//! them.

pub mod code;
pub mod command;
pub mod json_line;
pub mod nights;
pub mod run_summary;
pub mod tally;
