//! The reports that are rendered from run records (`detsim_record`).
//!
//! `page` shows one run, `sweep` many. `summary` is the digest kept for each of many runs;
//! `summary` renders summaries for a terminal and `junit` for a CI server. Nothing here touches a
//! live cluster, reads a clock or writes a file: a report is a function of the records.

pub mod command;
pub mod drill;
pub mod junit;
pub mod nights;
pub mod obligations;
pub mod page;
mod render;
pub mod run_summary;
pub mod servers;
pub mod sizing;
pub mod story;
pub mod summary;
pub mod sweep;
pub mod tally;

pub use maud::Markup;
pub use render::table;
