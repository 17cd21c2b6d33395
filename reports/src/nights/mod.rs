//! Renders the report of a nightly run as text, Markdown, JSON, JUnit XML and HTML. The readable
//! formats begin with the failures and what to do about them, and then show the trends.

mod html;
mod machines;
mod news;
#[cfg(test)]
mod tests;
mod text;
mod trends;

use detsim_outcomes::code::CodeCoverage;
use detsim_outcomes::nights::Night;

pub use self::text::Format;
pub use self::trends::{describe_change, subject};

/// The report of the latest nightly run, in the context of the earlier ones.
#[derive(Clone, Debug)]
pub struct Report<'a> {
    /// All nightly runs, oldest first. There must be at least one.
    pub nights: &'a [Night],
    /// The shard, such as `3/8`, if the latest nightly run so far contains only that shard's runs.
    pub shard: Option<String>,
    /// The path of the file of muted failures.
    pub file: &'a str,
    /// Warnings about typos and stale lines in the file of muted failures.
    pub warnings: Vec<String>,
    /// The line coverage of a real server, if tonight's runs have measured it.
    pub code: Option<&'a CodeCoverage>,
}

impl<'a> Report<'a> {
    /// The report's own warnings, and those of the latest nightly run.
    fn all_warnings(&self) -> Vec<String> {
        let of_night = self.tonight().remarks.iter().map(crate::notes::warning);
        self.warnings.iter().cloned().chain(of_night).collect()
    }

    fn tonight(&self) -> &'a Night {
        self.nights.last().expect("a report has at least one nightly run")
    }
}
