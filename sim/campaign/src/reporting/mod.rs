//! The files that commands leave: output directories, with the reports and logs of runs.

pub mod evidence;
pub mod output_directory;
