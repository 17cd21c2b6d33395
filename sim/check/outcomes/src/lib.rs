//! What becomes of a judged run. The user's [`policy`] turns it into an [`outcome`], and folds the
//! outcomes of a job into one verdict. [`nights`] does the same across nightly runs, with their
//! muted failures. [`formats`] reads all of these from files, also from those of earlier versions.
//!
//! `detsim_jobs` collects and stores these values, and `detsim_reports` renders them.

pub mod advice;
pub mod code;
pub mod command;
pub mod confirmation;
pub mod formats;
pub mod groups;
pub mod nights;
pub mod outcome;
pub mod policy;
pub mod run_summary;
pub mod sweep;
pub mod tally;
