//! The report of a nightly run, as text, Markdown, JSON, JUnit and a report. Each begins with what
//! is new and what to do about it, and then shows the trends.

mod html;
mod machines;
mod news;
#[cfg(test)]
mod tests;
mod text;
mod trends;

use detsim_results::code::CodeCoverage;
use detsim_results::nights::Night;

pub use self::text::Format;
pub use self::trends::{describe_change, subject};

/// The last of some nights.
#[derive(Clone, Debug)]
pub struct Report<'a> {
    /// All nights, oldest first; at least one.
    pub nights: &'a [Night],
    /// The shard, `3/8`, if the last night has only its runs so far.
    pub shard: Option<String>,
    /// The path of the file of muted failures.
    pub file: &'a str,
    /// What is wrong with that file: its typos and stale lines.
    pub warnings: Vec<String>,
    /// The line coverage of a real server, if tonight's runs have measured it.
    pub code: Option<&'a CodeCoverage>,
}

impl<'a> Report<'a> {
    fn tonight(&self) -> &'a Night {
        self.nights.last().expect("a report has at least one nightly run")
    }
}
