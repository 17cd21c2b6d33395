//! A nightly run sweeps new seeds, and compares the results with those of all earlier nightly runs.
//!
//! It has two phases. The first runs new seeds, measures performance and retries earlier failures.
//! The second totals the results, decides the verdict and archives them. On several machines, each
//! shard does the first phase, and `detsim merge` does the second.

mod archive;
mod performance;
mod retries;
mod tally;

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::process::Command;

use detsim::HAS_PLANTED_DEFECTS;
use detsim::Json;
use detsim_campaign::job::simulate;
use detsim_campaign::library::Library;
use detsim_campaign::{
    Campaign, Conclusion, Context, OutputDirectory, Seeds, Usage, binary, bundle, interrupt, shown,
};
use detsim_record::{Environment, RunRecord, Verdict};
use detsim_reports::nights::{Format, Report};
use detsim_results::code::CodeCoverage;
use detsim_results::nights::{self, Night};
use serde::{Deserialize, Serialize};

use self::archive::Archive;
use crate::sweep::{self, Suite, SweepRecorder};

pub(crate) use self::archive::find_run;

/// The scenario of a planted bug that a working harness finds within a few seeds.
const PLANTED_BUG: &str = "planted/read-local";
/// The harness counts as blind if it misses that bug with this many seeds.
const SELF_TEST_SEEDS: u64 = 20;
/// The file in which a shard saves its [`Shard`].
const SHARD: &str = "night-shard.json";
/// The HTML report that lists all runs.
const RUNS: &str = "runs.html";
/// The files that a nightly run writes in addition to those of its sweep.
pub(crate) const OWN_FILES: [&str; 5] = [SHARD, RUNS, "night.json", "night.xml", "night.md"];

/// How many of 10,000 simulated runs are repeated to check their determinism.
const REPEATED_PER_10K: u32 = 100;

/// The options of a nightly run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The sweep to run. If it names no seeds, it begins with the first seed that no earlier
    /// nightly run has used.
    pub sweep: sweep::Options,
    /// The most new seeds to run, in all shards together.
    pub count: Option<NonZeroU64>,
    /// Where the results of nightly runs are kept.
    pub archive: ArchiveOptions,
    /// Whether the bundle of a failure also has its servers, applications, libraries and files.
    pub with_files: bool,
}

/// Where the results of nightly runs are kept, and for how long.
#[derive(Clone, Debug)]
pub struct ArchiveOptions {
    /// The archive, which is created if it is missing.
    pub directory: PathBuf,
    /// For how many nightly runs the results of single seeds are kept. `None` keeps all.
    pub keep_runs: Option<NonZeroUsize>,
}

/// The result of a nightly run, or of one of its shards.
pub struct Nights {
    /// All nightly runs, oldest first. The last is the current one.
    pub nights: Vec<Night>,
    /// The shard, such as `3/8`, if the current nightly run has only the results of that shard.
    pub shard: Option<String>,
    /// The exit code and the directory.
    pub conclusion: Conclusion,
    /// The path of the file of muted failures.
    mutes_file: String,
    /// The problems with that file.
    warnings: Vec<String>,
    code: Option<CodeCoverage>,
}

impl Nights {
    /// The report, which renders itself as text, JSON, JUnit XML or HTML.
    pub fn report(&self) -> Report<'_> {
        Report {
            nights: &self.nights,
            shard: self.shard.clone(),
            file: &self.mutes_file,
            warnings: self.warnings.clone(),
            code: self.code.as_ref(),
        }
    }
}

/// What a shard saves for `detsim merge`, in addition to its sweep.
#[derive(Serialize, Deserialize)]
struct Shard {
    /// The nightly run without the results of the sweep.
    night: Night,
    /// The shard's output directory, as its replay commands spell it. The merge replaces that path.
    directory: String,
}

/// Does a nightly run, or one shard of it, and writes the reports.
///
/// # Errors
///
/// If the scenarios, the muted failures or the archive cannot be read, or the directory is not
/// empty.
pub fn nightly(context: &Context, options: &Options) -> Result<Nights, Usage> {
    // The commands in the report will be run on other machines, where detsim has another path.
    let program = context.program.rsplit('/').next().unwrap_or_default().to_owned();
    let context = &Context { program, ..context.clone() };
    let suite = Suite::new(context, &options.sweep)?;
    let location = &options.archive.directory;
    let shard = options.sweep.shard;
    // Shards run at the same time, so they only read the archive, and do not lock it.
    let archive =
        if shard.is_none() { Some(Archive::open(location, context.monitor)?) } else { None };
    let mut earlier = match &archive {
        Some(archive) => archive.nights.clone(),
        None => Archive::read(location)?,
    };
    // An interrupted nightly run is already in the archive. Resuming it replaces that entry.
    let resumes = context.out.as_ref().is_some_and(|out| out.join(Campaign::UNFINISHED).exists());
    if resumes && shard.is_none() {
        earlier.pop_if(|last| last.is_interrupted());
    }
    let mut night = next_night(&earlier);
    let first = night.first_seed;
    let last = options.count.map(|count| first.saturating_add(count.get() - 1));
    let seeds = options.sweep.seeds.unwrap_or(Seeds { first, last });
    if seeds.first < first {
        night.limits.push(format!("earlier nightly runs have already reached seed {}", first - 1));
    }
    night.remarks.clone_from(&suite.ignored);
    night.first_seed = seeds.first;
    night.next_seed = seeds.first;
    let sweep = sweep::Options {
        seeds: Some(seeds),
        repeated_per_10k: REPEATED_PER_10K,
        ..options.sweep.clone()
    };
    let (recorder, campaign) = sweep::execute(context, &sweep, &suite)?;
    // The work that does not depend on new seeds is done only once.
    if shard.unwrap_or_default().is_first() {
        test_harness(context, &suite, &mut night)?;
        performance::measure(context, &suite, &recorder, &mut night);
        retries::retry(context, &suite, &earlier, &recorder, &mut night);
    }
    save_bundles(context, &suite, &recorder, options.with_files, &mut night);
    if shard.is_some() {
        let part = Shard { night: night.clone(), directory: shown(recorder.directory.path()) };
        recorder
            .directory
            .put_or_defer(SHARD, serde_json::to_string(&part).expect("a night is plain data"));
    }
    let end = FinalPhase {
        context,
        options: &options.archive,
        campaign: &campaign,
        archive,
        shard: shard.map(|shard| shard.to_string()),
    };
    Ok(end.conclude(earlier, night, recorder))
}

/// Whether a directory holds a shard of a nightly run.
pub(crate) fn is_shard(directory: &Path) -> bool {
    directory.join(SHARD).is_file()
}

/// Archives and reports the nightly run whose shards are in `directories`. `recorder` already has
/// their merged runs.
///
/// # Errors
///
/// If no shard has finished, the archive cannot be opened, or the shards belong to different
/// nightly runs, or not to the one that the archive expects next.
pub(crate) fn merge(
    context: &Context,
    directories: &[PathBuf],
    recorder: SweepRecorder,
    options: &ArchiveOptions,
    campaign: &Campaign,
) -> Result<Nights, Usage> {
    let mut night = join(directories, &recorder.directory)?;
    let archive = Archive::open(&options.directory, context.monitor)?;
    let mut earlier = archive.nights.clone();
    // The user may merge the same nightly run again, to add a shard that finished late. The
    // failures of the first merge are kept, but their files are in another directory.
    let first_merge =
        earlier.pop_if(|last| last.number == night.number && last.first_seed == night.first_seed);
    if let Some(before) = first_merge {
        for (name, failure) in before.failures {
            night.failures.entry(name).or_insert(nights::Failure {
                html_report: None,
                bundle: None,
                ..failure
            });
        }
        night.next_seed = night.next_seed.max(before.next_seed);
    } else if next_night(&earlier).number != night.number {
        return Err(Usage(format!(
            "these are shards of nightly run {}, but the archive in {} expects nightly run {}: \
             give the shards and `merge` the same archive",
            night.number,
            shown(&options.directory),
            next_night(&earlier).number
        )));
    }
    let end = FinalPhase { context, options, campaign, archive: Some(archive), shard: None };
    Ok(end.conclude(earlier, night, recorder))
}

/// Joins the parts of a nightly run that its shards have saved. The shards' files have already been
/// copied to the directory `into`.
fn join(directories: &[PathBuf], into: &OutputDirectory) -> Result<Night, Usage> {
    let mut joined: Option<Night> = None;
    let mut gaps = Vec::new();
    for directory in directories {
        // A shard writes this file after its runs, so it is missing if the shard was killed.
        let part = std::fs::read(directory.join(SHARD)).unwrap_or_default();
        let Ok(Shard { night: mut part, directory: named }) = serde_json::from_slice(&part) else {
            gaps.push(format!("the shard in {} did not finish", shown(directory)));
            continue;
        };
        let from = format!("{named}/");
        let to = format!("{}/", shown(into.path()));
        for failure in part.failures.values_mut() {
            failure.command = failure.command.replacen(&from, &to, 1);
        }
        let Some(night) = &mut joined else {
            joined = Some(part);
            continue;
        };
        if part.number != night.number || part.first_seed != night.first_seed {
            return Err(Usage(format!(
                "{} belongs to nightly run {}, but the first shard belongs to nightly run {}: \
                 give all shards the same archive",
                shown(directory),
                part.number,
                night.number
            )));
        }
        night.failures.extend(part.failures);
        night.refuted.extend(part.refuted);
        night.measured.extend(part.measured);
        night.remarks.extend(part.remarks);
        night.limits.extend(part.limits);
        night.is_blind |= part.is_blind;
        // Only one shard tests the harness.
        if night.found_defect.is_empty() {
            night.found_defect = part.found_defect;
        }
    }
    let night = joined.ok_or_else(|| {
        Usage(format!(
            "no shard has a readable {SHARD}, so none has finished; run the shards again"
        ))
    })?;
    Ok(Night { gaps, ..night })
}

/// Creates the empty nightly run that follows those in `earlier`.
fn next_night(earlier: &[Night]) -> Night {
    let first_seed = earlier.iter().map(|night| night.next_seed).fold(1, u64::max);
    Night {
        recorded_by: Some(binary::build()),
        number: earlier.last().map_or(1, |night| night.number + 1),
        binary: binary::digest().to_owned(),
        // Outside a Git repository, a nightly run has no commit.
        commit: git(&["rev-parse", "--short", "HEAD"]).unwrap_or_default(),
        first_seed,
        next_seed: first_seed,
        ..Night::default()
    }
}

/// Runs git, and returns its output if it succeeds.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Checks that the harness finds a planted bug. Only builds with the feature `planted` can do this.
fn test_harness(context: &Context, suite: &Suite, night: &mut Night) -> Result<(), Usage> {
    if HAS_PLANTED_DEFECTS {
        let scenario = Library::embedded(context.registry).one(PLANTED_BUG)?;
        let mut runs = (1..=SELF_TEST_SEEDS).map(|seed| simulate(&scenario, seed));
        if runs.any(|record| record.verdict == Verdict::Safety) {
            PLANTED_BUG.clone_into(&mut night.found_defect);
        } else {
            night.is_blind = !interrupt::is_requested();
        }
    } else if suite.generates {
        night.limits.push(
            "detsim did not test itself with a planted bug, because that needs a build with \
             `--features planted`"
                .to_owned(),
        );
    }
    Ok(())
}

/// Writes a bundle for each kind of failure, beside its HTML report. If the user has built the
/// server, the bundle contains it, because another machine could not download it.
fn save_bundles(
    context: &Context,
    suite: &Suite,
    recorder: &SweepRecorder,
    with_files: bool,
    night: &mut Night,
) {
    let directory = &recorder.directory;
    // The sweep's failures are only copies here. When they are totalled later, each finds its
    // bundle beside its report.
    for (name, failure) in tally::failures(recorder).iter_mut().chain(&mut night.failures) {
        let Some(stem) =
            failure.html_report.as_ref().and_then(|report| report.strip_suffix(".html"))
        else {
            continue;
        };
        // Only a run that was saved and is deterministic can be bundled.
        let record = directory
            .read(&format!("{stem}.json"))
            .and_then(|json| RunRecord::from_json(&json).ok());
        let Some(record) = record.filter(|record| record.trace_hash.is_some()) else { continue };
        let file = format!("{stem}.bundle");
        let path = directory.path().join(&file);
        let has_files = with_files || record.environment.iter().any(Environment::has_custom_build);
        match bundle::save(&path, &record, &suite.choice, context.registry, has_files) {
            Ok(()) => failure.bundle = Some(file),
            Err(Usage(why)) => night.remarks.push(format!("{name} has no bundle: {why}")),
        }
    }
}

/// The second phase of a nightly run, which totals, archives and reports the results.
struct FinalPhase<'a> {
    context: &'a Context,
    options: &'a ArchiveOptions,
    campaign: &'a Campaign,
    /// `None` for a shard, which must not change the archive.
    archive: Option<Archive>,
    shard: Option<String>,
}

impl FinalPhase<'_> {
    /// Adds the results to `night`, archives it after the earlier `nights`, and writes the reports.
    fn conclude(
        self,
        mut nights: Vec<Night>,
        mut night: Night,
        mut recorder: SweepRecorder,
    ) -> Nights {
        let mutes = &self.context.criteria.mutes;
        // An untested scenario always becomes a failure here. The user can mute it like any other
        // failure, so no advice on `--accept` is added.
        recorder.head.demands.enforce(&mut recorder.results.runs, |_| Some(String::new()));
        tally::add_runs(&mut night, &recorder);
        night.remarks.extend(tally::other_servers(&night, &nights));
        night.muted = mutes.reasons();
        performance::judge(&nights, &mut night, &recorder);
        self.replay_from_bundles(&mut night, &recorder);
        night.remarks.extend(self.archive.as_ref().and_then(|archive| archive.repair.clone()));
        nights.push(night);

        // The verdict is taken before the gap of an interruption is added, so that it shows only
        // what the runs have found.
        let exit_code = nights::verdict(&nights).exit_code();
        if interrupt::is_requested() {
            let tonight = nights.last_mut().expect("it was just added");
            tonight.gaps.push(nights::INTERRUPTED.to_owned());
        }
        if let Some(archive) = &self.archive {
            let oldest =
                self.options.keep_runs.and_then(|count| nights.iter().nth_back(count.get() - 1));
            let runs = |keep: &mut dyn FnMut(_)| recorder.logged(keep);
            recorder.directory.defer_error(archive.keep(&nights[nights.len() - 1], runs, oldest));
        }

        let done = Nights {
            // A shard has seen too few runs to know which muted failures are obsolete.
            warnings: if self.shard.is_some() { Vec::new() } else { self.warnings(&nights) },
            nights,
            shard: self.shard,
            conclusion: Conclusion::default(),
            mutes_file: shown(&mutes.file),
            code: recorder.results.code.clone(),
        };
        let report = done.report();
        recorder.write_reports(&report.heading(), RUNS);
        recorder.directory.put_or_defer("night.json", report.json());
        recorder.directory.put_or_defer("night.xml", report.junit());
        recorder.directory.put_or_defer("night.md", report.text(Format::Markdown));
        recorder.directory.put_or_defer("index.html", report.html(RUNS));
        Nights { conclusion: self.campaign.finish(exit_code), ..done }
    }

    /// Makes a failure's command replay its bundle if the user has built the server, because only
    /// the bundle has that server.
    fn replay_from_bundles(&self, night: &mut Night, recorder: &SweepRecorder) {
        for failure in night.failures.values_mut() {
            let environment = recorder.head.environment_of_test(&failure.test);
            if environment.is_some_and(Environment::has_custom_build)
                && let Some(bundle) = &failure.bundle
            {
                let bundle = recorder.directory.shown_file(bundle);
                failure.command = self.context.command(&["replay", &bundle], &[]);
            }
        }
    }

    /// The problems with the file of muted failures.
    fn warnings(&self, nights: &[Night]) -> Vec<String> {
        let mutes = &self.context.criteria.mutes;
        let mut warnings = mutes.warnings(nights);
        let file = shown(&mutes.file);
        if git(&["ls-files", "--", &file]).is_some_and(|listed| listed.is_empty())
            && mutes.file.exists()
        {
            warnings.push(format!("{file} is not under version control: `git add` it"));
        }
        warnings
    }
}
