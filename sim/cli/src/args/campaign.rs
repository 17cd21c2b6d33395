//! The options of every command that runs cases: how many at a time, what is demanded of them, and
//! where their results go.

use std::path::PathBuf;

use clap::Args;
use detsim_campaign::demands::{Demands, Gate};
use detsim_campaign::folder::{self, Folder};
use detsim_campaign::library::Loaded;
use detsim_campaign::paths::shown;
use detsim_campaign::workers::Workers;
use detsim_campaign::{Campaign, Usage};

use super::FileArgs;
use crate::console::Console;

/// The options of a campaign.
#[derive(Args, Clone, Debug, Default)]
pub struct CampaignArgs {
    #[command(flatten)]
    pub workers: WorkerArgs,
    #[command(flatten)]
    pub report: ReportArgs,
}

impl CampaignArgs {
    /// Begins the campaign of the command with this name, in a new folder.
    pub(crate) fn open(&self, command: &str, gate: Gate) -> Result<Campaign, Usage> {
        Ok(Campaign::new(self.workers.get(), self.report.folder(command)?, gate))
    }

    pub(crate) fn format(&self) -> &FormatArgs {
        &self.report.format
    }
}

/// How many runs are done at a time.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct WorkerArgs {
    /// Number of parallel runs. Default: one per core, or 1 for measurements in real time.
    #[arg(long, short)]
    pub jobs: Option<usize>,
}

impl WorkerArgs {
    /// The workers, which show their progress on standard error.
    pub(crate) fn get(self) -> Workers {
        let threads = self.jobs.unwrap_or_else(|| Workers::default().threads).max(1);
        Workers { threads, monitor: Some(&Console) }
    }
}

/// Where the results go.
#[derive(Args, Clone, Debug, Default)]
pub struct ReportArgs {
    /// Write the report to this folder, which must be empty. Default: a new folder below
    /// `detsim-out` (`reports/out` inside detsim's repository).
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    #[command(flatten)]
    pub format: FormatArgs,
}

impl ReportArgs {
    pub(crate) fn folder(&self, command: &str) -> Result<Folder, Usage> {
        Folder::open(self.out.as_deref(), command)
    }
}

/// The results for programs.
#[derive(Args, Clone, Debug, Default)]
pub struct FormatArgs {
    /// Print the results as JSON instead of text.
    #[arg(long)]
    pub json: bool,
    /// Write the verdicts to this file as JUnit XML.
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
}

impl FormatArgs {
    /// Prints a line that is for people. With `--json`, it goes to standard error.
    pub(crate) fn say(&self, line: &str) {
        if self.json { eprintln!("{line}") } else { println!("{line}") }
    }

    /// Writes the JUnit report, if one is asked for.
    pub(crate) fn write_junit(&self, xml: impl FnOnce() -> String) -> Result<(), Usage> {
        let Some(file) = &self.junit else { return Ok(()) };
        folder::write(file, xml()).map_err(|error| Usage(format!("{}: {error}", shown(file))))
    }

    /// Writes the JUnit report, and returns the exit code of [`Campaign::finish`].
    pub(crate) fn finish(&self, campaign: &Campaign, code: u8, xml: impl FnOnce() -> String) -> u8 {
        campaign.folder.note_other(self.write_junit(xml));
        let code = campaign.finish(code);
        if let Some(error) = campaign.folder.write_error() {
            eprintln!("reports could not be saved: {error}");
        }
        code
    }
}

/// What is demanded of each run.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct StrictArgs {
    /// Report a run as undecided (exit code 6) if it was skipped, hit an accepted defect, or has a
    /// remark or a warning in its report.
    #[arg(long)]
    pub strict: bool,
    /// Like --strict, but only for a run that has a remark.
    #[arg(long)]
    pub fail_on_remarks: bool,
}

impl StrictArgs {
    pub(crate) fn demands(self) -> Demands {
        Demands::new(self.strict, self.fail_on_remarks)
    }
}

/// What is demanded of the runs of the user's scenarios.
#[derive(Args, Clone, Debug, Default)]
pub struct DemandArgs {
    #[command(flatten)]
    pub strictness: StrictArgs,
    /// Allow these scenarios to be skipped or to check nothing. By default, such a scenario is
    /// undecided (exit code 6) if you named it or its folder.
    #[arg(long, value_name = "SCENARIOS", value_delimiter = ',')]
    pub allow_untested: Vec<String>,
}

impl DemandArgs {
    /// The demands on the scenarios with these names.
    pub(crate) fn on<'a>(
        &self,
        names: impl IntoIterator<Item = &'a String>,
    ) -> Result<Demands, Usage> {
        self.strictness.demands().excusing(&self.allow_untested, names)
    }

    /// The demands on the scenarios that the words in `sought` have selected.
    pub(crate) fn on_selected(&self, all: &[Loaded], sought: &[String]) -> Result<Demands, Usage> {
        Ok(self.on(all.iter().map(|scenario| &scenario.name))?.excusing_shipped(all, sought))
    }

    /// The gate of a command with one scenario.
    pub(crate) fn gate(&self, scenario: &Loaded, file: &FileArgs) -> Result<Gate, Usage> {
        self.on([&scenario.name])?.less(file.path())
    }
}
