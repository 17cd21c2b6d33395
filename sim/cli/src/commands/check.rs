//! `detsim check`: checks history files, from this or other tools.

use std::path::PathBuf;

use clap::Args;
use detsim_jobs::check::{self, Options};
use detsim_jobs::engine::{Context, Usage};

use crate::args::{CriteriaArgs, ReportArgs, configured};
use crate::output::junit;

#[derive(Args, Debug)]
pub struct Check {
    /// Histories, records or bundles, or reports of etcd's robustness tests.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// The initial value of registers and strings.
    ///
    /// Write the value as the history writes it. Default: nil for Jepsen, and Go's zero value for
    /// Porcupine.
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    initial: Option<String>,
    #[command(flatten)]
    criteria: CriteriaArgs,
    #[command(flatten)]
    report: ReportArgs,
}

pub fn check(context: &Context, command: Check) -> Result<u8, Usage> {
    // Zeroing huge pages costs more than checking a short history. If this call fails, only that
    // time is lost.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    let Check { files, initial, criteria, report } = command;
    let context = &configured(context, &[&criteria, &report])?;
    let checked = check::check(context, &Options { files, initial })?;
    report.format.write_junit(|| junit(&checked.cases, &[]))?;
    Ok(checked.exit_code)
}
