//! What campaigns show and leave behind: progress, summaries, and folders of reports.

mod demonstrations;
pub mod evidence;
pub mod folder;
pub mod output;
pub mod progress;
