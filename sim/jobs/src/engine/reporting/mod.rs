//! The files that commands write: output directories, with the HTML reports and logs of runs.

pub mod evidence;
pub mod files;
pub mod output_directory;
