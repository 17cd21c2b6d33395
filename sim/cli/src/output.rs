//! What the output of several commands has in common: colours, failure lines and JUnit XML.

use std::collections::BTreeSet;
use std::io::IsTerminal;

use clap::{Args, ColorChoice};
use detsim_jobs::cases::failure_line;
use detsim_jobs::engine::{Conclusion, interrupt, shown};
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::Verdict;
use detsim_reports::junit;
use detsim_reports::summary::Colours;

/// What the summary of an interrupted command says.
pub const INTERRUPTED: &str = "interrupted: only the runs that had ended are reported";

/// Colour options.
#[derive(Args, Clone, Copy, Debug)]
pub struct ColourArgs {
    /// Colours: `auto` uses them in a terminal, unless `NO_COLOR` is set.
    #[arg(
        long,
        alias = "color",
        value_name = "WHEN",
        num_args = 0..=1,
        require_equals = true,
        default_value = "auto",
        default_missing_value = "always"
    )]
    colour: ColorChoice,
}

impl ColourArgs {
    /// The colour mode for standard output.
    pub fn colours(self) -> Colours {
        let is_disabled = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let is_shown = match self.colour {
            ColorChoice::Auto => std::io::stdout().is_terminal() && !is_disabled,
            choice => choice == ColorChoice::Always,
        };
        if is_shown { Colours::Ansi } else { Colours::None }
    }
}

/// Returns a line for each scenario with runs that became undecided because the command demands
/// more than the checkers do. For example, a scenario must not always be skipped, and with
/// `--fail-on remarks` a run must have no remark.
pub fn overruled(runs: &[RunSummary]) -> String {
    let mut reported = BTreeSet::new();
    let mut lines = String::new();
    for run in runs.iter().filter(|run| run.overruled.is_some()) {
        if reported.insert(&run.scenario) {
            lines += &(failure_line(run) + "\n");
        }
    }
    lines
}

/// Renders a command's runs, and its verdicts about the whole job ([`RunSummary::of_job`]), as JUnit XML. A
/// CI server may read nothing else, so an interrupted command gets an extra case that fails.
pub fn junit(runs: &[RunSummary], own: &[RunSummary]) -> String {
    let interrupted = interrupt::is_requested()
        .then(|| RunSummary::of_job("interrupted", Verdict::Undecided, INTERRUPTED.to_owned()));
    junit::xml(&[runs, own, interrupted.as_slice()].concat())
}

/// The path of a job's main report, if that file was written.
pub fn main_report(conclusion: &Conclusion) -> Option<String> {
    let file = conclusion.directory.join("index.html");
    file.is_file().then(|| shown(&file))
}
