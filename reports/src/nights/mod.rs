//! The report of a nightly run, as text, Markdown, JSON, JUnit and a page.

mod changes;
mod page;
mod report;
#[cfg(test)]
mod tests;

pub use report::{Format, Report};
