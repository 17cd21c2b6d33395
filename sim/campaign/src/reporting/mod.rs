//! The output of commands that make many runs: progress, summaries and report folders.

pub mod evidence;
pub mod folder;
pub mod output;
pub mod progress;
