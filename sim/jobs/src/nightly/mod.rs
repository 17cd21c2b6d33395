//! A nightly run sweeps new seeds, and compares the results with those of all earlier nightly runs.
//!
//! It has two phases. The first runs new seeds, measures performance and retries earlier failures.
//! The second totals the results, decides the verdict and archives them. On several machines, each
//! shard does the first phase, and `detsim merge` does the second.
//!
//! A nightly run gets its identity before its first seed, and keeps it in its output directory.
//! Every command finds its entry in the archive by that identity, and only adds to that entry.

mod archive;
mod change;
mod database;
mod defaults;
mod entry;
mod files;
mod performance;
mod retries;
pub(crate) mod shards;
mod start;
mod tally;

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;

use crate::engine::library::Library;
use crate::engine::{
    Artifact, Campaign, Case, Conclusion, Context, Usage, budget, bundle, interrupt, shown,
};
use detsim::HAS_PLANTED_DEFECTS;
use detsim_outcomes::code::CodeCoverage;
use detsim_outcomes::nights::{self, Gap, Night, Warning, failure_name};
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::{Environment, Verdict};
use detsim_reports::nights::{Format, Report};

use self::archive::Archive;
use self::entry::Entry;
use self::shards::Shards;
use crate::rehearse::gate::ask_git;
use crate::sweep::{self, ShardState, Suite, Sweep, SweepRecorder};

pub(crate) use self::archive::find_run;

/// The scenario of a planted bug that a working harness finds within a few seeds.
const PLANTED_BUG: &str = "planted/read-local";
/// The harness counts as blind if it misses that bug with this many seeds.
const SELF_TEST_SEEDS: u64 = 20;
/// The HTML report that lists all runs.
const RUNS: &str = "runs.html";
/// The files that a nightly run writes in addition to those of its sweep.
pub(crate) const OWN_FILES: [&str; 5] =
    [start::OF_SHARD, RUNS, "night.json", "night.xml", "night.md"];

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
    /// Identifies the nightly run. A command with the ID, the scenarios and the options of an
    /// archived one adds to that one. `None` begins a new one, unless the command is resumed.
    pub id: Option<String>,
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
    /// The nightly runs up to the current one, in the order in which they began.
    pub nights: Vec<Night>,
    /// The shard, such as `3/8`, if the current nightly run has only the results of that shard.
    pub shard: Option<String>,
    /// The exit code and the directory.
    pub conclusion: Conclusion,
    /// The path of the file of muted failures.
    mutes_file: String,
    /// The problems with that file, and advice on an incomplete or late merge.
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
    let _budget = budget::begin(options.sweep.budget);
    let mut suite = Suite::new(context, &options.sweep)?;
    // An untested scenario always becomes a failure here, which the user can mute like any other.
    suite.policy.muted = None;
    let location = &options.archive.directory;
    let shard = options.sweep.shard;
    // Shards run at the same time, so they only read the archive, and do not lock it.
    let (archive, archived) = match shard {
        None => Archive::open(location, context.monitor).map(|(open, all)| (Some(open), all))?,
        Some(_) => (None, Archive::read(location)?),
    };
    let (mut start, mut recorder, campaign) = start::open(context, options, &suite, &archived)?;
    let left_out = start.seeds_of_others(options, &archived);
    let entry = Entry::find(archive, archived, &start.night);
    let mut night = Night { number: entry.number, ..start.night.clone() };
    night.muted = context.criteria.mutes.reasons();
    let state = |gap: Option<Gap>| [(shard.unwrap_or_default(), gap)];

    // The entry exists from the start, and gets each failure at once, in case of a kill.
    let save_progress = |recorder: &SweepRecorder, night: &Night| {
        entry.save_progress(night, recorder, &state(Some(Gap::Unfinished)))
    };
    save_progress(&recorder, &night)?;
    let sweep = &start.sweep_options(options);
    let sweep = Sweep { context, options: sweep, suite: &suite, campaign: &campaign, left_out };
    let cpu_of_seeds =
        |recorder: &SweepRecorder| recorder.results.runs.iter().map(|run| run.cpu_ns).sum::<u64>();
    let cpu_before = cpu_of_seeds(&recorder);
    work(&sweep, &entry.earlier, &mut recorder, &mut night, &save_progress)?;
    save_bundles(context, &suite, &recorder, options.with_files, &mut night);
    night.remarks.extend(campaign.postponed().into_iter().map(Warning::Postponed));
    night.add_findings(start.night.clone());
    let other_cpu = (campaign.cpu_time().as_nanos() as u64)
        .saturating_sub(cpu_of_seeds(&recorder) - cpu_before);
    *night.other_cpu_ns.entry(shard.unwrap_or_default().to_string()).or_default() += other_cpu;

    let end = FinalPhase { context, options: &options.archive, campaign: &campaign, entry };
    let state = state(interrupt::is_requested().then_some(Gap::Interrupted));
    let tonight = end.decide(night.clone(), &mut recorder, &state);
    if shard.is_some() {
        start.add_results(night, &tonight);
        recorder.directory.defer_error(start.save(options, &recorder.directory));
    }
    Ok(end.conclude(tonight, &recorder, shard.map(|shard| shard.to_string())))
}

/// Does the first phase, with the most valuable work first. Each part gets a share of the time that
/// is left, and what it does not need goes to the later ones.
fn work(
    sweep: &Sweep<'_>,
    earlier: &[Night],
    recorder: &mut SweepRecorder,
    night: &mut Night,
    save_progress: &dyn Fn(&SweepRecorder, &Night) -> Result<(), Usage>,
) -> Result<(), Usage> {
    let mut has_searched = false;
    let search = &mut |recorder: &mut SweepRecorder, night: &Night| {
        // Without a budget, the first search runs all seeds.
        if std::mem::replace(&mut has_searched, true) && budget::left().is_none() {
            return;
        }
        sweep.search(recorder, |recorder| {
            recorder.directory.defer_error(save_progress(recorder, night));
        });
    };
    sweep.announce();
    // The work that does not depend on new seeds is done only once.
    if sweep.options.shard.unwrap_or_default().is_first() {
        files::check(sweep, earlier, night);
        let changed = change::find(sweep, earlier, night);
        // A failure that these first seeds show needs no retry.
        let first = budget::keeping(90);
        search(recorder, night);
        drop(first);
        test_harness(sweep.context, sweep.suite, night)?;
        let half = budget::share(50);
        retries::retry(sweep, earlier, recorder, night);
        drop(half);
        let share = budget::share(if changed.is_empty() { 70 } else { 30 });
        performance::measure(sweep, earlier, recorder, night);
        drop(share);
        if !changed.is_empty() && !interrupt::is_requested() {
            change::judge(&changed, (sweep, earlier), (recorder, night), search)?;
        }
    }
    // After a harmful change, further seeds would only show more of its effects.
    if night
        .failures
        .iter()
        .all(|(name, it)| !name.starts_with(nights::CHANGE) || it.lines.is_empty() || it.is_carried)
    {
        search(recorder, night);
    }
    let test = |run: &RunSummary| sweep.suite.choice.test_name(&run.scenario);
    sweep.conclude(recorder, |run| {
        !night.caused.contains_key(&failure_name(run.failure(), &test(run)))
    });
    defaults::compare(sweep, recorder, night);
    Ok(())
}

/// Archives and reports the nightly run of these shards. `recorder` already has their merged runs.
///
/// # Errors
///
/// If the archive cannot be opened, or the shards belong to different nightly runs or to another
/// archive.
pub(crate) fn merge(
    context: &Context,
    shards: Shards,
    mut recorder: SweepRecorder,
    options: &ArchiveOptions,
    campaign: &Campaign,
) -> Result<Nights, Usage> {
    let (archive, archived) = Archive::open(&options.directory, context.monitor)?;
    let mut night = shards.join(&recorder, &archived, &options.directory)?;
    let entry = Entry::find(Some(archive), archived, &night);
    night.number = entry.number;
    night.muted = context.criteria.mutes.reasons();
    let end = FinalPhase { context, options, campaign, entry };
    let states = recorder.shards.clone();
    let tonight = end.decide(night, &mut recorder, &states);
    recorder.gaps.retain(|gap| tonight.gaps.contains(gap));
    Ok(end.conclude(tonight, &recorder, None))
}

/// Checks that the harness finds a planted bug. Only builds with the feature `planted` can do this.
fn test_harness(context: &Context, suite: &Suite, night: &mut Night) -> Result<(), Usage> {
    if HAS_PLANTED_DEFECTS {
        let scenario = Library::embedded(context.registry).one(PLANTED_BUG)?;
        let mut runs = (1..=SELF_TEST_SEEDS).map(|seed| Case::in_loop(&scenario, seed).run());
        if runs.any(|record| record.verdict == Verdict::Safety) {
            PLANTED_BUG.clone_into(&mut night.found_defect);
        } else {
            night.is_blind = !interrupt::is_requested() && !budget::is_spent();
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
        // Only a run that was saved and is deterministic can be bundled.
        let Some(report) = failure.html_report.as_ref().filter(|_| !files::is_of_files(name))
        else {
            continue;
        };
        let record = match directory.record_of(report) {
            Ok(record) if record.trace_hash.is_none() => continue,
            Ok(record) => record,
            Err(Usage(why)) => {
                night.remarks.push(Warning::NoBundle { failure: name.clone(), why });
                continue;
            }
        };
        let file = Artifact::Bundle.beside(report);
        let path = directory.path().join(&file);
        let carried = if with_files {
            bundle::Carried::Everything
        } else if record.environment.iter().any(Environment::has_custom_build) {
            // No other machine can download that server.
            bundle::Carried::Servers
        } else {
            bundle::Carried::Nothing
        };
        match bundle::save(&path, &record, &suite.choice, context.registry, carried) {
            Ok(()) => failure.bundle = Some(file),
            Err(Usage(why)) => night.remarks.push(Warning::NoBundle { failure: name.clone(), why }),
        }
    }
}

/// The second phase of a nightly run, which totals, archives and reports the results.
struct FinalPhase<'a> {
    context: &'a Context,
    options: &'a ArchiveOptions,
    campaign: &'a Campaign,
    entry: Entry,
}

impl FinalPhase<'_> {
    /// Completes `night` with the runs of these `shards`, with the results of earlier attempts, and
    /// with its performance regressions.
    fn decide(&self, night: Night, recorder: &mut SweepRecorder, shards: &[ShardState]) -> Night {
        self.campaign.fold(&mut recorder.results.runs, |run| recorder.head.test(run));
        let mut night = self.entry.combine(night, recorder, shards);
        night.remarks.extend(tally::other_servers(&night, &self.entry.earlier));
        performance::judge(&self.entry.earlier, &mut night, recorder);
        self.replay_from_bundles(&mut night, recorder);
        night.total();
        night
    }

    /// Archives `night`, and writes the reports.
    fn conclude(self, night: Night, recorder: &SweepRecorder, shard: Option<String>) -> Nights {
        recorder.directory.defer_error(self.entry.save(&night, recorder, self.options.keep_runs));
        let mut nights = self.entry.earlier.clone();
        nights.push(night);
        let exit_code = nights::verdict_so_far(&nights).exit_code();

        let done = Nights {
            // A shard has seen too few runs to know which muted failures are obsolete.
            warnings: if shard.is_some() { Vec::new() } else { self.warnings(&nights) },
            nights,
            shard,
            conclusion: Conclusion::default(),
            mutes_file: shown(&self.context.criteria.mutes.file),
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

    /// The problems with the file of muted failures, and advice on the merge.
    fn warnings(&self, nights: &[Night]) -> Vec<String> {
        let mutes = &self.context.criteria.mutes;
        // A line may be meant for a failure of a newer nightly run.
        let mut warnings = mutes.warnings(&[nights, &self.entry.later].concat());
        warnings.extend(nights.last().into_iter().flat_map(shards::advice));
        let file = shown(&mutes.file);
        if ask_git(&["ls-files", "--", &file]).is_some_and(|listed| listed.is_empty())
            && mutes.file.exists()
        {
            warnings.push(format!("{file} is not under version control: `git add` it"));
        }
        warnings
    }
}
