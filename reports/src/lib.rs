//! Run records, and the reports rendered from them.
//!
//! `record` holds the types that the harness fills and that checkers and renderers read. `page`
//! shows one run, `sweep` many. `outline` is the digest kept for each of many runs; `summary`
//! renders outlines for a terminal and `junit` for a CI server. Nothing here touches a live
//! cluster, reads a clock or writes a file: a report is a function of the records.

pub mod command;
pub mod diagnosis;
pub mod drill;
pub mod junit;
pub mod names;
pub mod nights;
pub mod obligations;
pub mod outline;
pub mod page;
pub mod record;
mod render;
pub mod servers;
pub mod sizing;
pub mod story;
pub mod summary;
pub mod sweep;
#[cfg(test)]
mod tests;
pub mod words;

pub use maud::Markup;
pub use render::table;
