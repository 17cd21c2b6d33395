//! The files that commands leave: output directories, with the pages and logs of runs.

pub mod evidence;
pub mod output_directory;
