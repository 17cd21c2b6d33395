//! `detsim nightly`: sweeps fresh seeds and compares the results with all earlier nights.
//!
//! A nightly run has two phases. The first runs new seeds and replays earlier failures. The second
//! totals the results, decides the verdict and archives them. On several machines, each shard does
//! the first phase, and `detsim merge` does the second.

mod archive;
mod tally;

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Args;
use detsim::HAS_PLANTED_DEFECTS;
use detsim::Json;
use detsim::run::planned_seed;
use detsim_campaign::folder::Folder;
use detsim_campaign::job::{run_in, simulate};
use detsim_campaign::library::{Library, Loaded, read};
use detsim_campaign::paths::shown;
use detsim_campaign::seeds::Seeds;
use detsim_campaign::{Campaign, Usage, binary, bundle, interrupt};
use detsim_record::{RunRecord, Verdict};
use detsim_reports::nights::{Format, Report};
use detsim_results::command;
use detsim_results::nights::{self, FailureStatus, Night, failure_name};
use detsim_results::run_summary::RunSummary;
use serde::{Deserialize, Serialize};

use self::archive::Archive;
pub use self::archive::find_run;
use super::sweep::{self, Suite, SuiteArgs, Sweep, SweepRecorder};
use crate::args::{CampaignArgs, FormatArgs, time};
use crate::output;

/// A planted defect that a working harness finds at once.
const DEFECT: &str = "planted/read-local";
const SELF_TEST_SEEDS: u64 = 20;
/// The file in which a shard leaves its `Shard`.
const SHARD: &str = "night-shard.json";
/// The page of the night's runs.
const RUNS: &str = "runs.html";
/// A night's own files, beside those of its sweep.
pub const OWN_FILES: [&str; 5] = [SHARD, RUNS, "night.json", "night.xml", "night.md"];

/// The command line.
#[derive(Args, Debug)]
pub struct Nightly {
    /// Time budget for fresh seeds: `8h`, `30m`. Each scenario runs at least once.
    #[arg(long, value_name = "TIME", value_parser = time, required_unless_present = "seeds")]
    pub budget: Option<Duration>,
    /// Run at most this many fresh seeds, in all shards together.
    #[arg(long, value_name = "COUNT")]
    pub seeds: Option<NonZeroU64>,
    #[command(flatten)]
    pub suite: SuiteArgs,
    #[command(flatten)]
    pub memory: ArchiveArgs,
    #[command(flatten)]
    pub campaign: CampaignArgs,
    /// Put the servers, applications, libraries and files of each failure into its bundle.
    #[arg(long)]
    pub with_files: bool,
}

impl Nightly {
    /// A night of generated scenarios with this budget.
    pub fn new(budget: Duration) -> Nightly {
        Nightly { budget: Some(budget), ..crate::args::defaults(&["--budget=1s".as_ref()]) }
    }
}

/// What is known from earlier nights.
#[derive(Args, Debug)]
pub struct ArchiveArgs {
    /// The archive of nights, created if missing. Keep it between nightly runs.
    #[arg(long, value_name = "DIR", default_value = "detsim-archive")]
    pub archive: PathBuf,
    /// Keep the results of single runs for only this many nights. They take about 60 MB per
    /// core-hour. Each night's totals and failures are always kept. Default: all nights.
    #[arg(long, value_name = "NIGHTS")]
    pub keep_runs: Option<NonZeroUsize>,
}

/// What a shard leaves for `detsim merge`, beside its sweep.
#[derive(Serialize, Deserialize)]
struct Shard {
    /// The night without the sweep's runs.
    night: Night,
    /// The folder that its commands name.
    folder: String,
}

/// Runs a night, or one shard of it, and reports the results.
///
/// # Errors
///
/// If the scenarios, the acknowledgements or the archive cannot be read, or the folder is not
/// empty.
pub fn nightly(command: &Nightly) -> Result<u8, Usage> {
    let suite = Suite::new(&command.suite)?;
    let location = &command.memory.archive;
    let shard = command.suite.shard;
    let archive = shard.is_none().then(|| Archive::open(location)).transpose()?;
    let earlier =
        archive.as_ref().map_or_else(|| Archive::read(location), |it| Ok(it.nights.clone()))?;
    let mut night = next_night(&earlier);
    let first = night.first_seed;
    let seeds =
        Seeds { first, last: command.seeds.map(|count| first.saturating_add(count.get() - 1)) };
    // The output is that of the night, and not that of its sweep.
    let mut options = command.campaign.clone();
    let format = std::mem::take(&mut options.report.format);
    let sweep = Sweep::of_a_night(&command.suite, seeds, command.budget, options);
    let (recorder, campaign) = sweep::execute(&sweep, &suite)?;
    if shard.unwrap_or_default().is_first() {
        test_harness(&suite, &mut night)?;
        replay_known(&suite, &earlier, &recorder, &mut night);
    }
    save_bundles(&suite, &recorder, command.with_files, &mut night);
    if shard.is_some() {
        let part = Shard { night: night.clone(), folder: shown(recorder.folder.path()) };
        recorder.put(SHARD, serde_json::to_string(&part).expect("a night is plain data"));
    }
    let end = End {
        memory: &command.memory,
        campaign: &campaign,
        archive,
        shard: shard.map(|it| it.to_string()),
    };
    Ok(end.conclude(earlier, night, recorder, &format))
}

/// Whether a folder holds a shard of a night.
pub fn is_shard(folder: &Path) -> bool {
    folder.join(SHARD).is_file()
}

/// Archives and reports the night whose shards are in `folders`, and whose runs `recorder` has.
///
/// # Errors
///
/// If the shards are of different nights, or not of the one that the archive expects.
pub(super) fn merge(
    folders: &[PathBuf],
    recorder: SweepRecorder,
    memory: &ArchiveArgs,
    campaign: &Campaign,
    format: &FormatArgs,
) -> Result<u8, Usage> {
    let mut night = join(folders, &recorder.folder)?;
    let archive = Archive::open(&memory.archive)?;
    let mut earlier = archive.nights.clone();
    let is_same =
        |it: &Night, night: &Night| (it.number, it.first_seed) == (night.number, night.first_seed);
    // A night may be merged again, with a shard that came late. It loses no failure by that.
    if let Some(before) = earlier.pop_if(|last| is_same(last, &night)) {
        for (name, failure) in before.failures {
            night.failures.entry(name).or_insert(nights::Failure {
                page: None,
                bundle: None,
                ..failure
            });
        }
        night.next_seed = night.next_seed.max(before.next_seed);
    } else if !is_same(&next_night(&earlier), &night) {
        return Err(Usage(format!(
            "these are shards of night {}, but the archive in {} expects night {}: give the shards \
             and `merge` the same archive",
            night.number,
            shown(&memory.archive),
            next_night(&earlier).number
        )));
    }
    let end = End { memory, campaign, archive: Some(archive), shard: None };
    Ok(end.conclude(earlier, night, recorder, format))
}

/// One night from what its shards left. Their files have been copied `into` a folder.
fn join(folders: &[PathBuf], into: &Folder) -> Result<Night, Usage> {
    let (mut joined, mut gaps): (Option<Night>, _) = (None, Vec::new());
    for folder in folders {
        let part = std::fs::read(folder.join(SHARD)).unwrap_or_default();
        let Ok(Shard { night: mut part, folder: named }) = serde_json::from_slice(&part) else {
            gaps.push(format!("{} was cut short", shown(folder)));
            continue;
        };
        for failure in part.failures.values_mut() {
            let from = format!("{named}/");
            let to = format!("{}/", shown(into.path()));
            failure.command = failure.command.replacen(&from, &to, 1);
        }
        let night = joined.get_or_insert_with(|| part.clone());
        if (part.number, part.first_seed) != (night.number, night.first_seed) {
            let what = format!(
                "belongs to night {}, but the first shard belongs to night {}",
                part.number, night.number
            );
            return Err(Usage(format!(
                "{} {what}: give all shards the same archive",
                shown(folder)
            )));
        }
        night.failures.extend(part.failures);
        night.remarks.extend(part.remarks);
        night.limits.extend(part.limits);
        night.is_blind |= part.is_blind;
        night.found_defect = part.found_defect.max(night.found_defect.clone());
    }
    let night = joined.ok_or_else(|| Usage(format!("no shard has a readable {SHARD}")))?;
    Ok(Night { gaps, ..night })
}

/// The night after `earlier`, before any run.
fn next_night(earlier: &[Night]) -> Night {
    let first_seed = earlier.iter().map(|night| night.next_seed).fold(1, u64::max);
    Night {
        recorded_by: Some(binary::build()),
        number: earlier.last().map_or(1, |night| night.number + 1),
        binary: binary::digest().to_owned(),
        commit: git(&["rev-parse", "--short", "HEAD"]).unwrap_or_default(),
        first_seed,
        next_seed: first_seed,
        ..Night::default()
    }
}

/// What git prints, if it succeeds.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Self-test: whether the harness finds a planted defect, in builds that have them.
fn test_harness(suite: &Suite, night: &mut Night) -> Result<(), Usage> {
    if HAS_PLANTED_DEFECTS {
        let scenario = Library::embedded().one(DEFECT)?;
        if (1..=SELF_TEST_SEEDS).any(|seed| simulate(&scenario, seed).verdict == Verdict::Safety) {
            DEFECT.clone_into(&mut night.found_defect);
        } else {
            night.is_blind = !interrupt::is_requested();
        }
    } else if suite.generates {
        let what = "the harness did not test itself: that needs a build with `--features planted`";
        night.limits.push(what.to_owned());
    }
    Ok(())
}

/// Replays the unresolved failures of earlier nights, and adds the runs that fail. The user's
/// scenarios run as they are now, since the fix may be in them; generated ones from their plans.
fn replay_known(suite: &Suite, earlier: &[Night], recorder: &SweepRecorder, night: &mut Night) {
    let tonight = tally::failures(recorder);
    for known in nights::failure_histories(earlier) {
        if known.state == FailureStatus::Resolved
            || tonight.contains_key(known.name)
            || interrupt::is_requested()
        {
            continue;
        }
        let failure = known.failure;
        let predicate = |name| suite.choice.test(name) == known.failure.test;
        let scenario = match suite.scenarios.iter().find(|it| predicate(&it.name)) {
            Some(it) if it.is_profile() => it.drawn(suite.draw(it, failure.seed).script),
            Some(scenario) => scenario.clone(),
            // A run that only fell short of the demands has left no plan.
            None if failure.verdict == Verdict::Undecided && failure.plan.is_empty() => continue,
            None if suite.generates && predicate(sweep::NAME) => {
                match read(known.name, &failure.plan) {
                    Ok(script) => Loaded::generated(script),
                    Err(_) => {
                        night.remarks.push(format!("this build cannot replay {}", known.name));
                        continue;
                    }
                }
            }
            None => continue,
        };
        let seed = planned_seed(&scenario.script).unwrap_or(failure.seed);
        let record = run_in(&suite.choice, &scenario, seed);
        let mut summary = RunSummary::of(&record);
        if !summary.has_failed() || interrupt::is_requested() {
            continue;
        }
        let name = recorder.folder.free(format!("replayed/{}", night.failures.len() + 1));
        let plan = shown(&recorder.folder.path().join(format!("{name}.plan")));
        let words = [vec![output::program(), "replay".to_owned(), plan], record.world_arguments()];
        summary.command = command::line(words.iter().flatten().map(String::as_str));
        let kept = recorder.folder.keep(&name, &record, &mut summary);
        recorder.folder.note(kept);
        for summary in summary.by_failure() {
            let again = tally::failure(&summary, &failure.test, 0, &recorder.folder);
            night.failures.insert(failure_name(summary.failure(), &failure.test), again);
        }
    }
}

/// Writes a bundle for each kind of failure, beside the page that shows it.
fn save_bundles(suite: &Suite, recorder: &SweepRecorder, with_files: bool, night: &mut Night) {
    let folder = &recorder.folder;
    for (name, failure) in tally::failures(recorder).iter_mut().chain(&mut night.failures) {
        let Some(stem) = failure.page.as_ref().and_then(|it| it.strip_suffix(".html")) else {
            continue;
        };
        let record =
            folder.read(&format!("{stem}.json")).and_then(|it| RunRecord::from_json(&it).ok());
        let Some(record) = record.filter(|it| it.trace_hash.is_some()) else { continue };
        let file = format!("{stem}.bundle");
        match bundle::save(&folder.path().join(&file), &record, &suite.choice, with_files) {
            Ok(()) => failure.bundle = Some(file),
            Err(Usage(why)) => night.remarks.push(format!("{name} has no bundle: {why}")),
        }
    }
}

/// The second half of a night.
struct End<'a> {
    memory: &'a ArchiveArgs,
    campaign: &'a Campaign,
    /// `None` for a shard, which changes no archive.
    archive: Option<Archive>,
    shard: Option<String>,
}

impl End<'_> {
    /// Completes, archives and reports the night. Returns the exit code.
    fn conclude(
        self,
        mut nights: Vec<Night>,
        mut night: Night,
        mut recorder: SweepRecorder,
        format: &FormatArgs,
    ) -> u8 {
        let known = &self.campaign.gate.known;
        // A night acknowledges an untested scenario as it does any failure.
        recorder.head.demands.enforce(&mut recorder.results.runs, |_| Some(String::new()));
        tally::add_runs(&mut night, &recorder);
        night.remarks.extend(tally::other_servers(&night, &nights));
        night.acknowledged = known.reasons();
        night.remarks.extend(self.archive.as_ref().and_then(|it| it.repair.clone()));
        nights.push(night);
        let exit_code = nights::verdict(&nights).exit_code();
        if interrupt::is_requested() {
            // Its seeds stay fresh, for this command to resume or for the next night.
            let tonight = nights.last_mut().expect("it was just added");
            tonight.gaps.push("the night was interrupted, and is not archived".to_owned());
        } else if let Some(archive) = &self.archive {
            let oldest = self.memory.keep_runs.and_then(|it| nights.iter().nth_back(it.get() - 1));
            let runs = |keep: &mut dyn FnMut(_)| recorder.logged(keep);
            recorder.folder.note_other(archive.keep(&nights[nights.len() - 1], runs, oldest));
        }
        let file = shown(&known.file);
        let goals = recorder.coverage().goals;
        // A shard has seen too few runs to tell what is stale.
        let warnings = if self.shard.is_some() { Vec::new() } else { self.warnings(&nights) };
        let code = recorder.results.code.clone();
        let report = Report {
            nights: &nights,
            shard: self.shard,
            file: &file,
            warnings,
            goals: &goals,
            code: code.as_ref(),
        };
        recorder.write_reports(&report.heading(), RUNS);
        recorder.put("night.json", report.json());
        recorder.put("night.xml", report.junit());
        recorder.put("night.md", report.text(Format::Markdown));
        recorder.put("index.html", report.page(RUNS));
        if format.json {
            print!("{}", report.json());
        } else {
            if std::env::var_os("GITHUB_ACTIONS").is_some() && report.shard.is_none() {
                print!("{}", report.annotations());
            }
            let page = shown(&recorder.folder.path().join("index.html"));
            println!("{}\n{page}", report.text(Format::Plain));
        }
        format.finish(self.campaign, exit_code, || report.junit())
    }

    fn warnings(&self, nights: &[Night]) -> Vec<String> {
        let known = &self.campaign.gate.known;
        let mut warnings = known.warnings(nights);
        let file = shown(&known.file);
        if git(&["ls-files", "--", &file]).is_some_and(|it| it.is_empty()) && known.file.exists() {
            warnings.push(format!("{file} is not under version control: `git add` it"));
        }
        warnings
    }
}
