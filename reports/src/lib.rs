//! The reports that are rendered from run records (`detsim_record`).
//!
//! `run_report` renders one run as HTML, and `sweep` renders many runs. `summary` renders results
//! for a terminal, and `junit` for a CI server. A report depends only on the records: this crate
//! contacts no cluster, reads no clock and writes no file.

mod annotations;
pub mod json_line;
pub mod junit;
pub mod markdown;
pub mod measured;
pub mod nights;
pub mod notes;
mod obligations;
pub mod rehearsal;
mod render;
pub mod run_report;
pub mod shrinking;
pub mod story;
pub mod summary;
pub mod sweep;
pub mod tally;

pub use maud::Html;
use render::table::cells;
