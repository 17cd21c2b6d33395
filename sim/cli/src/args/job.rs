//! The options of every job: what counts as a failure, how many runs are done at a time, and where
//! the results go.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use detsim_jobs::engine::criteria::Criteria;
use detsim_jobs::engine::files::write;
use detsim_jobs::engine::{Conclusion, Context, Usage};
use detsim_record::Verdict;

use super::{Configure, time_or_zero};
use crate::console::Console;

/// Runs in real time mostly wait, so a core can serve this many. More would only use up memory.
const THREADS_PER_CORE_MAX: usize = 32;

/// The options of a job that does many runs.
#[derive(Args, Debug)]
pub struct JobArgs {
    #[command(flatten)]
    workers: WorkerArgs,
    #[command(flatten)]
    report: ReportArgs,
    #[command(flatten)]
    criteria: CriteriaArgs,
}

impl JobArgs {
    pub fn format(&self) -> &FormatArgs {
        &self.report.format
    }
}

impl Configure for JobArgs {
    fn configure(&self, context: &mut Context) -> Result<(), Usage> {
        self.workers.configure(context)?;
        self.report.configure(context)?;
        self.criteria.configure(context)
    }
}

/// What counts as a failure.
#[derive(Args, Debug)]
pub struct CriteriaArgs {
    /// Do not fail for these known problems.
    ///
    /// A number such as `15247` is a known bug of etcd, named by its GitHub issue. `unfixed` means
    /// all known bugs that no patch release of the server's minor version fixes. Generated
    /// scenarios accept `unfixed` unless you pass `none`.
    ///
    /// An undecided run names the word that accepts its cause, such as `no-effect`,
    /// `variable=NAME` or `undecoded-calls`. `untested=SCENARIO` lets a scenario be skipped or check
    /// nothing, and `panic` lets an application panic.
    ///
    /// `file=PATH` says that a file is no scenario, and `placeholder=NAME` that `${NAME}` is plain
    /// text. `step=NAME` lets a step of a rehearsal fail. `field=NAME` ignores an unknown field in
    /// a history.
    #[arg(long, value_name = "WORDS", value_delimiter = ',')]
    accept: Vec<String>,
    /// Also fail for remarks, warnings and more.
    ///
    /// `remarks` makes a run undecided (exit code 6) if it has a remark, such as one about a key
    /// that a workload shares. `caveats` also makes a run undecided if it was
    /// skipped, hit an accepted bug or has a warning.
    ///
    /// `warnings` fails a run that has a warning about an application, and a step of a rehearsal
    /// that has a warning. You can also name a single warning, such as `watch-gap`.
    ///
    /// `findings` ignores the lines `expect finding` and `allow finding`, so that a violation
    /// which a scenario causes on purpose fails the run.
    #[arg(long, value_name = "WORDS", value_delimiter = ',')]
    fail_on: Vec<String>,
    /// The file of muted failures.
    ///
    /// A line such as `accept 15247` or `fail-on remarks` acts like the option with that name.
    /// Any other line names a failure that must not fail `nightly`. Keep the file under version
    /// control. Default: `detsim-muted.txt`, if it exists.
    #[arg(long, value_name = "FILE")]
    muted: Option<PathBuf>,
}

impl Configure for CriteriaArgs {
    fn configure(&self, context: &mut Context) -> Result<(), Usage> {
        context.criteria = Criteria::new(&self.accept, &self.fail_on, self.muted.as_deref())?;
        Ok(())
    }
}

/// How many runs are done at a time.
#[derive(Args, Debug)]
pub struct WorkerArgs {
    /// Number of parallel runs.
    ///
    /// Default: one per core, or 1 for measurements in real time.
    #[arg(long, short, value_name = "N")]
    jobs: Option<usize>,
}

impl Configure for WorkerArgs {
    fn configure(&self, context: &mut Context) -> Result<(), Usage> {
        // `context.threads` is not set yet, so the workers have one thread for each core.
        let limit = context.workers().threads * THREADS_PER_CORE_MAX;
        if self.jobs.is_some_and(|jobs| jobs > limit) {
            eprintln!(
                "--jobs: limited to {limit}, because this machine can do at most that many runs \
                 at a time"
            );
        }
        context.threads = self.jobs.map(|jobs| jobs.min(limit));
        Ok(())
    }
}

/// Where the results go.
#[derive(Args, Debug)]
pub struct ReportArgs {
    /// Write the report to this empty directory.
    ///
    /// Default: a new directory below `detsim-out` (`reports/out` inside detsim's repository).
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    pub format: FormatArgs,
}

impl Configure for ReportArgs {
    fn configure(&self, context: &mut Context) -> Result<(), Usage> {
        context.out.clone_from(&self.out);
        self.format.configure(context)
    }
}

/// The options that ask for machine-readable results.
#[derive(Args, Debug)]
pub struct FormatArgs {
    /// Print the results as JSON instead of text.
    #[arg(long)]
    pub json: bool,
    /// Write the verdicts to this file as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
}

impl Configure for FormatArgs {
    fn configure(&self, context: &mut Context) -> Result<(), Usage> {
        context.monitor = if self.json { &Console::JsonLines } else { &Console::Text };
        Ok(())
    }
}

impl FormatArgs {
    /// Prints a line for human readers. With `--json`, the line goes to standard error.
    pub fn say(&self, line: &str) {
        if self.json { eprintln!("{line}") } else { println!("{line}") }
    }

    /// Writes the JUnit report, if one is asked for.
    pub fn write_junit(&self, xml: impl FnOnce() -> String) -> Result<(), Usage> {
        match &self.junit {
            Some(file) => write(file, xml()),
            None => Ok(()),
        }
    }

    /// Writes the JUnit report, and returns the exit code. A job fails if one of its reports could
    /// not be written, even if all runs passed.
    pub fn finish(&self, conclusion: &Conclusion, xml: impl FnOnce() -> String) -> u8 {
        let unwritten = self.write_junit(xml).err().map(|Usage(why)| why);
        let Some(why) = conclusion.write_error.clone().or(unwritten) else {
            return conclusion.exit_code;
        };
        eprintln!("reports could not be saved: {why}");
        if conclusion.exit_code == 0 { Verdict::Harness.exit_code() } else { conclusion.exit_code }
    }
}

/// The option that shrinks failures after a job's runs have ended.
#[derive(Args, Debug)]
pub struct ShrinkArgs {
    /// The CPU time for shrinking each kind of failure.
    ///
    /// The shortest run of each kind of failure is reduced to a small scenario, as `detsim shrink`
    /// does. `0s` turns shrinking off.
    #[arg(long, value_name = "TIME", value_parser = time_or_zero, default_value = "1m")]
    pub shrink: Duration,
}
