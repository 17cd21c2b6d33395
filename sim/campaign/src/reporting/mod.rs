//! The files that commands leave: output folders, with the pages and logs of runs.

pub mod evidence;
pub mod folder;
