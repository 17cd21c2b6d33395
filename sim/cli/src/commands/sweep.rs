//! `detsim sweep` and `detsim nightly`, and `detsim merge` for the shards of either.

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use detsim_jobs::engine::seeds::shard::Shard;
use detsim_jobs::engine::{Context, Seeds, Usage, interrupt, shown};
use detsim_jobs::merge::{self, Merged};
use detsim_jobs::nightly::{self, ArchiveOptions, Nights};
use detsim_jobs::sweep::{self, Apps, CodeOptions, Options, Swept};
use detsim_outcomes::groups::groups;
use detsim_reports::nights::Format;
use detsim_reports::summary;
use detsim_reports::sweep::{situations, swarm};

use crate::args::{
    CriteriaArgs, FormatArgs, HardwareArgs, JobArgs, ReportArgs, ShrinkArgs, WorldArgs, configured,
    configured_for_document, share, time,
};
use crate::output::{self, ColourArgs};

#[derive(Args, Debug)]
pub struct Sweep {
    /// Run only this seed.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// A range of seeds: `1..500` or `1000..`.
    #[arg(long, value_name = "A..B")]
    seeds: Option<Seeds>,
    /// The time of the whole command: `10m`, `8h`.
    ///
    /// Shrinking fits inside it. A scenario of which no run fits is undecided. By default, runs
    /// start for one minute, unless the range of seeds has an end.
    #[arg(long, value_name = "TIME", value_parser = time)]
    budget: Option<Duration>,
    /// Run this share of the seeds a second time in a fresh process, and check that the traces are
    /// equal.
    #[arg(long, value_name = "SHARE", value_parser = share, num_args = 0..=1)]
    #[arg(require_equals = true, default_value = "0%", default_missing_value = "1%")]
    check_determinism: u32,
    /// Resume the latest sweep, or the sweep in `--out`, and skip its finished seeds. An unfinished
    /// sweep in `--out` is also resumed without this flag, if the options are the same.
    #[arg(long)]
    resume: bool,
    /// Print the seeds' scenarios, and run nothing.
    ///
    /// If the range of seeds has no end, only the first seed that would run is printed.
    #[arg(long, conflicts_with_all = ["budget", "resume", "json"])]
    dry_run: bool,
    /// Print each seed's generated scenario when it finishes.
    #[arg(long, short, conflicts_with = "json")]
    verbose: bool,
    #[command(flatten)]
    colour_args: ColourArgs,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    job: JobArgs,
    #[command(flatten)]
    suite: SuiteArgs,
    #[command(flatten)]
    hardware: HardwareArgs,
}

#[derive(Args, Debug)]
pub struct Nightly {
    /// The time of the whole command: `30m`, `8h`.
    ///
    /// Retries, measurements and shrinking fit inside it. A scenario of which no run fits is
    /// undecided, and a failure that was not retried stays red.
    #[arg(long, value_name = "TIME", value_parser = time, required_unless_present = "seeds")]
    budget: Option<Duration>,
    /// Run this many new seeds, or a range.
    ///
    /// A number such as `500` counts the seeds of all shards together. A range such as `1..500`
    /// names the seeds, even if earlier nightly runs have already used them.
    #[arg(long, value_name = "N|A..B", value_parser = night_seeds)]
    seeds: Option<NightSeeds>,
    /// Add to the nightly run with this ID, or begin it. Use the ID of your CI's pipeline.
    ///
    /// All shards with this ID belong to one nightly run, whenever they start. An unfinished
    /// nightly run in `--out` is also resumed without this option.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    #[arg(require_equals = true)]
    resume: Option<String>,
    #[command(flatten)]
    archive_args: ArchiveArgs,
    /// Put the servers, applications, libraries and files of each failure into its bundle. A server
    /// that you have built yourself is always included.
    #[arg(long)]
    with_files: bool,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    job: JobArgs,
    #[command(flatten)]
    suite: SuiteArgs,
    #[command(flatten)]
    hardware: HardwareArgs,
}

/// The value of `nightly --seeds`.
#[derive(Clone, Copy, Debug)]
enum NightSeeds {
    Count(NonZeroU64),
    Range(Seeds),
}

fn night_seeds(text: &str) -> Result<NightSeeds, &'static str> {
    let count = text.parse().map(NightSeeds::Count);
    let either = count.or_else(|_| text.parse().map(NightSeeds::Range));
    either.map_err(|_| "expected a count like `500`, or a range like `1..500`")
}

#[derive(Args, Debug)]
pub struct Merge {
    /// The output directories of the shards.
    ///
    /// `--archive` and `--keep-runs` apply only to the shards of a nightly run.
    #[arg(required = true)]
    directories: Vec<PathBuf>,
    #[command(flatten)]
    report: ReportArgs,
    #[command(flatten)]
    colour_args: ColourArgs,
    #[command(flatten)]
    criteria: CriteriaArgs,
    #[command(flatten)]
    archive_args: ArchiveArgs,
}

/// The options that `sweep` and `nightly` have in common.
#[derive(Args, Debug)]
struct SuiteArgs {
    /// Scenarios, directories, or your etcd's deployment files. Default: `swarm`.
    ///
    /// A scenario runs with every seed, or only once if it names its own seed. A profile is a
    /// template from which each seed generates a scenario. `swarm` rotates through the built-in
    /// profiles (`detsim list profiles`).
    ///
    /// Deployment files are those that `detsim rehearse` reads, such as a unit or manifests. Each
    /// seed runs that cluster with another load and other faults. A scenario without a `cluster`
    /// line runs on that cluster too.
    scenarios: Vec<String>,
    /// Run part I of N of the seeds here: `3/8`.
    ///
    /// `auto` takes I and N from a Slurm array. `auto/8` also takes I from an indexed Kubernetes
    /// job. `detsim merge` combines the results.
    #[arg(long, value_name = "I/N")]
    shard: Option<Shard>,
    /// How long faults are injected in a generated scenario, unless a profile needs more.
    /// Default: 8s, or 4s for real servers in simulated time. Applications get at least 30s.
    #[arg(long, value_name = "TIME", value_parser = time)]
    faults: Option<Duration>,
    /// Let generated scenarios trigger these known bugs of etcd, which they otherwise avoid:
    /// `14370,18667`, or `all`.
    #[arg(long, value_name = "DEFECTS")]
    reproduce: Option<String>,
    #[command(flatten)]
    shrinking: ShrinkArgs,
    /// List the lines of this unified diff that no run executed, including the branches of changed
    /// conditions. The server must be built with the patch.
    #[arg(long, value_name = "FILE")]
    diff: Option<PathBuf>,
    /// The server without your patch: `etcd=PATH`. A known bug then fails a run if only the patched
    /// server shows it. Without `--diff`, all functions that differ between the two binaries count
    /// as changed, so build both with the same Go version and settings. Shrinking confirms each
    /// failure against it, and lists the most suspicious functions.
    #[arg(long, value_name = "NAME=PATH")]
    base: Option<String>,
    /// Do not measure which lines of a sandboxed etcd are executed. The runs stay the same.
    #[arg(long, conflicts_with_all = ["diff", "base"])]
    no_coverage: bool,
    #[command(flatten)]
    apps: AppArgs,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "Your own program")]
struct AppArgs {
    /// Test this program, with faults aimed at it.
    ///
    /// In single quotes, `${endpoints}` stands for the members' URLs, and `${name}` for a1, a2 and
    /// so on. Repeat the option for programs that work together.
    #[arg(long, value_name = "COMMAND")]
    app: Vec<String>,
    /// Run this many copies of each program.
    ///
    /// Each has its own host. Default: 1.
    #[arg(long, value_name = "N", requires = "app")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=20))]
    copies: Option<u8>,
    /// The programs are Kubernetes controllers. This directory has `kube-apiserver` and `kubectl`,
    /// as envtest's `KUBEBUILDER_ASSETS` does. If it has `kube-controller-manager`, that runs too.
    #[arg(long, value_name = "DIR", requires_all = ["app", "apply"])]
    kubernetes: Option<PathBuf>,
    /// The manifests to apply: the controller's CRDs, and some objects for it to work on.
    ///
    /// The paths are files or directories, separated by commas. detsim later changes and deletes those
    /// objects. To choose the steps yourself, repeat the option: `--apply v2.yaml` applies more
    /// manifests, and `--apply delete=v2.yaml` deletes their objects.
    #[arg(long, value_name = "PATHS", requires = "kubernetes")]
    apply: Vec<String>,
    /// The files and directories that the programs read, separated by commas.
    #[arg(long, value_name = "PATHS", requires = "app")]
    files: Option<String>,
    /// Restart a program this long after it exits. No exit then fails a run, not even a crash.
    #[arg(long, value_name = "TIME", value_parser = time, requires = "app")]
    restart: Option<Duration>,
    /// The number of processors that each program sees.
    #[arg(long, value_name = "N", requires = "app")]
    cores: Option<u64>,
    /// Also restore the cluster from a snapshot, which loses the latest writes.
    #[arg(long, requires = "app")]
    restore: bool,
    /// Leave out these nemeses: `lease-timeout,kill`.
    ///
    /// With `--kubernetes`, `built-in` leaves out the built-in controllers. A kind or a field is left out
    /// of the comparison: `Job,ConfigMap.data.time`.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "app")]
    without: Vec<String>,
}

impl SuiteArgs {
    fn options(self, seeds: Option<Seeds>, budget: Option<Duration>) -> Options {
        let SuiteArgs { scenarios, shard, faults, reproduce, diff, base, no_coverage, .. } = self;
        let AppArgs { app, copies, files, restart, cores, restore, without, kubernetes, apply } =
            self.apps;
        Options {
            scenarios,
            apps: Apps {
                commands: app,
                copies: copies.unwrap_or(1),
                files,
                restart,
                cores,
                restore,
                kubernetes,
                steps: apply,
                without,
            },
            seeds,
            budget,
            shard,
            faults,
            reproduce,
            code: CodeOptions { diff, base, no_coverage },
            shrink: self.shrinking.shrink,
            ..Options::default()
        }
    }
}

#[derive(Args, Debug)]
struct ArchiveArgs {
    /// The directory that keeps the history.
    ///
    /// It holds the seeds and failures of all earlier nightly runs, so keep it between them. It is
    /// created if it is missing.
    #[arg(long, value_name = "DIR", default_value = "detsim-archive")]
    archive: PathBuf,
    /// Keep the result of each seed only for this many nightly runs. These results take about 60 MB
    /// per core-hour. Totals and failures are always kept. Default: keep everything.
    #[arg(long, value_name = "NIGHTS")]
    keep_runs: Option<NonZeroUsize>,
}

impl ArchiveArgs {
    fn options(self) -> ArchiveOptions {
        ArchiveOptions { directory: self.archive, keep_runs: self.keep_runs }
    }
}

pub fn sweep(context: &Context, command: Sweep) -> Result<u8, Usage> {
    let context = &configured(context, &[&command.world, &command.hardware, &command.job])?;
    let options = Options {
        repeated_per_10k: command.check_determinism,
        resume: command.resume,
        announces_scenarios: command.verbose,
        ..command.suite.options(command.seed.map(Seeds::one).or(command.seeds), command.budget)
    };
    if command.dry_run {
        for (index, script) in sweep::scripts(context, &options)?.enumerate() {
            print!("{}{script}", if index > 0 { "\n" } else { "" });
        }
        return Ok(0);
    }
    let code =
        print_sweep(&sweep::sweep(context, &options)?, command.job.format(), command.colour_args);
    if interrupt::is_requested() {
        eprintln!("interrupted: not all seeds were run; add `--resume` to the command to continue");
    }
    Ok(code)
}

pub fn nightly(context: &Context, command: Nightly) -> Result<u8, Usage> {
    let context =
        configured_for_document(context, &[&command.world, &command.hardware, &command.job])?;
    let format = command.job.format();
    let (count, seeds) = match command.seeds {
        Some(NightSeeds::Count(count)) => (Some(count), None),
        Some(NightSeeds::Range(seeds)) => (None, Some(seeds)),
        None => (None, None),
    };
    let options = nightly::Options {
        sweep: command.suite.options(seeds, command.budget),
        count,
        id: command.resume,
        archive: command.archive_args.options(),
        with_files: command.with_files,
    };
    Ok(print_night(&nightly::nightly(&context, &options)?, format))
}

pub fn merge(context: &Context, command: Merge) -> Result<u8, Usage> {
    let context = &configured(context, &[&command.report, &command.criteria])?;
    let format = &command.report.format;
    Ok(match merge::merge(context, &command.directories, &command.archive_args.options())? {
        Merged::Sweep(swept) => print_sweep(&swept, format, command.colour_args),
        Merged::Night(nights) => print_night(&nights, format),
    })
}

/// Prints the result of a sweep, and returns the exit code.
fn print_sweep(swept: &Swept, format: &FormatArgs, colour_args: ColourArgs) -> u8 {
    let Swept { results, goals, incomplete, json, conclusion } = swept;
    let runs = &results.runs;
    if let Some(case) = incomplete {
        eprintln!("{}", case.explanation);
    }
    let code = format.finish(conclusion, || output::junit(runs, incomplete.as_slice()));
    if format.json {
        eprint!("{}", output::overruled(runs));
        println!("{json}");
        return code;
    }
    print!("{}", summary::short_table(runs, colour_args.colours()));
    let directory = shown(&conclusion.directory);
    let failures = summary::failures(runs, &directory);
    if !failures.is_empty() {
        println!("\n{failures}");
    }
    let warnings = summary::failures(&results.warned, &directory);
    if !warnings.is_empty() {
        println!("\n{}\n{warnings}", summary::WARNINGS);
    }
    // The coverage goals are meant for generated scenarios. For other scenarios, only the HTML
    // report shows them.
    if runs.iter().any(|run| run.scenario == sweep::NAME) {
        print!("{}", swarm::summary(results, goals));
    }
    print!("{}{}", situations::text(results), swarm::caveats_and_line_coverage(results, goals));
    println!("\n{}", output::main_report(conclusion).unwrap_or_default());
    if let Some(worst) = groups(runs).first().and_then(|group| group.runs.first()) {
        println!("{}", worst.command);
    }
    code
}

/// Prints the result of a nightly run, and returns the exit code.
fn print_night(nights: &Nights, format: &FormatArgs) -> u8 {
    let report = nights.report();
    if format.json {
        print!("{}", report.json());
    } else {
        // A shard has only part of the results, so the annotations are left to `detsim merge`.
        if std::env::var_os("GITHUB_ACTIONS").is_some() && nights.shard.is_none() {
            print!("{}", report.annotations());
        }
        let html_report = output::main_report(&nights.conclusion).unwrap_or_default();
        println!("{}\n{html_report}", report.text(Format::Plain));
    }
    format.finish(&nights.conclusion, || report.junit())
}
