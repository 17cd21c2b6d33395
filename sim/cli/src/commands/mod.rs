//! The subcommands of `detsim`. Each one turns its arguments into the options of a job, calls the
//! job, and prints the result.

pub mod bench;
pub mod bisect;
pub mod check;
pub mod completions;
pub mod enumerate;
pub mod format;
pub mod list;
pub mod planted;
pub mod rehearse;
pub mod replay;
pub mod run;
pub mod serve;
pub mod shrink;
pub mod sweep;
mod tour;
