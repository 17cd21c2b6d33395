//! `detsim planted`: tests the harness on bugs that are deliberately switched on in detcd.

use std::num::NonZeroUsize;
use std::time::Duration;

use clap::Args;
use detsim_jobs::engine::{Context, Seeds, Usage};
use detsim_jobs::planted;

use crate::args::time;

#[derive(Args, Debug)]
pub struct Planted {
    /// Scenarios with planted bugs. Default: the whole group `planted`.
    scenarios: Vec<String>,
    /// Time budget per scenario: `10m`, `90s`.
    #[arg(long, default_value = "2m", value_parser = time, conflicts_with = "sweep")]
    budget: Duration,
    /// Look for the bugs with generated scenarios instead, within this total time.
    #[arg(long, value_name = "TIME", value_parser = time)]
    sweep: Option<Duration>,
    /// The seeds of `--sweep`.
    #[arg(long, value_name = "A..B", default_value = "1..", requires = "sweep")]
    seeds: Seeds,
    /// Measure how far `detsim shrink` reduces each failing run, with this time budget per run.
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "sweep")]
    shrink: Option<Duration>,
    /// Measure whether each bug always gets the same signature (the name of its failure). This
    /// compares up to N failing seeds of each bug, within `--budget`.
    #[arg(long, value_name = "N", conflicts_with_all = ["sweep", "shrink"])]
    signatures: Option<NonZeroUsize>,
}

/// Returns the exit code 1 if the harness has failed a test. `--signatures` and `--sweep` only
/// measure, and cannot fail.
pub fn planted(context: &Context, command: &Planted) -> Result<u8, Usage> {
    let Planted { ref scenarios, budget, seeds, .. } = *command;
    let has_passed = if let Some(count) = command.signatures {
        planted::signatures(context, scenarios, budget, count.get())?;
        true
    } else if let Some(total) = command.sweep {
        planted::sweep(context, scenarios, total, seeds)?;
        true
    } else if let Some(each) = command.shrink {
        planted::shrink(context, scenarios, budget, each)?
    } else {
        planted::test(context, scenarios, budget)?
    };
    Ok(u8::from(!has_passed))
}
