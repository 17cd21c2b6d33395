//! Repeats one run and compares it with its record. It can also write the run's HTML report or
//! a bug report, or compare the run with another.

mod certainty;
mod diff;
mod explain;
mod export;
mod original;

use std::path::{Path, PathBuf};

use crate::engine::job::run_one;
use crate::engine::paths::is_bundle;
use crate::engine::worlds::LOOP;
use crate::engine::{Choice, Gate, Goal, Job, Keep, OutputDirectory, bundle, shown};
use crate::engine::{Context, Named, Usage, binary, evidence, header, inside, interrupt};
use detsim_record::{RunRecord, Verdict};
use detsim_reports::summary;
use detsim_results::run_summary::RunSummary;

pub use self::diff::{Difference, diff};
pub use self::explain::{Explained, explain};
pub use self::export::{Exported, export};
use self::original::Original;
use crate::nightly;
pub use crate::source::Source;
use crate::source::{find, is_record, read_record};

/// The options of a replay.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// An archive of nightly runs. The replay is compared with the archived run of the same
    /// scenario and seed.
    pub archive: Option<PathBuf>,
    /// Whether to keep the trace, which has a line for each event.
    pub keeps_trace: bool,
    /// Where to save the run as a bundle.
    pub bundle: Option<PathBuf>,
    /// Whether that bundle also has the run's servers, applications, libraries and files.
    pub with_files: bool,
}

/// The result of [`replay()`].
#[derive(Debug)]
pub struct Replayed {
    /// The record of the replay, with its verdict.
    pub record: RunRecord,
    /// The trace, with a line for each event. It is empty unless [`Options::keeps_trace`] is set.
    pub trace: Vec<String>,
    /// The command that repeats this replay.
    pub command: String,
    /// A sentence on how the replay compares with the recorded run, if there is anything to say.
    pub comparison: Option<String>,
    /// The scenario and the world, with which `crate::engine::inside` can inspect the run.
    pub named: Named,
}

/// Repeats a run.
///
/// # Errors
///
/// If the run cannot be found or read, its bundle cannot be written, or a signal arrives.
pub fn replay(context: &Context, source: &Source, options: &Options) -> Result<Replayed, Usage> {
    let (mut named, recorded) = find(context, source)?;
    let original = match &options.archive {
        Some(archive) => Some(adopt_archived_run(context, archive, &mut named)?),
        None => recorded.map(Original::of_record),
    };
    warn_of_other_version(context, &mut named, original.as_ref());
    let job = named.job()?;
    let choice = &named.choice;
    if options.bundle.is_some() {
        choice.require_deterministic("--bundle")?;
    }
    let keep = if options.keeps_trace { Keep::Trace } else { Keep::Nothing };
    let gate = Gate::of(&context.criteria, Some(job.scenario))?;
    let (mut record, trace) = run_with_progress(context, &job, choice, keep)?;
    inside::explain_hang(&job, choice, &mut record);
    let is_as_recorded =
        original.as_ref().is_some_and(|then| then.run.trace_hash == record.trace_hash);
    let command = if is_as_recorded && is_bundle(Path::new(&source.name)) {
        context.command(&["replay", &source.name], &choice.criteria.arguments())
    } else {
        context.replay_command(job.scenario, &record, choice)
    };
    // The replay's verdict counts even if its files cannot be saved.
    if let Err(Usage(what)) = keep_replay(context, &record, &command) {
        context.monitor.note(&what);
    }
    if let Some(file) = &options.bundle {
        bundle::save(file, &record, choice, context.registry, options.with_files)?;
        context.monitor.note(&format!("the bundle is {}", shown(file)));
    }
    gate.judge_one(&mut record, choice);
    let comparison = judge_against_original(context, &named, original.as_ref(), &mut record);
    Ok(Replayed { record, trace, command, comparison, named })
}

/// Does the run and shows its progress. A signal abandons the run instead of ending the process, so
/// that the world can still remove its files.
fn run_with_progress(
    context: &Context,
    job: &Job<'_>,
    choice: &Choice,
    keep: Keep,
) -> Result<(RunRecord, Vec<String>), Usage> {
    let mut pool = context.workers().begin(Goal { runs: Some(1), ..Goal::default() });
    interrupt::defer();
    let done = pool.map([job].into_iter(), |job| run_one(job, choice, keep), |_| false).pop();
    interrupt::stop_deferring();
    done.ok_or_else(|| Usage("interrupted: the run was abandoned".to_owned()))
}

/// Saves a replay that had real servers and a finding, and tells the monitor where it is. The
/// servers' logs would otherwise be lost, and in real time the next replay would be a different
/// run.
fn keep_replay(context: &Context, record: &RunRecord, command: &str) -> Result<(), Usage> {
    let mut run_summary = RunSummary { command: command.to_owned(), ..RunSummary::of(record) };
    let has_finding = run_summary.has_failed() || !record.expected.is_empty();
    if run_summary.servers.is_empty() || !has_finding {
        return Ok(());
    }
    let directory = OutputDirectory::open(None, "replay")?;
    context.monitor.note(&evidence::keep_run(&directory, record, &mut run_summary)?);
    let location = shown(directory.path());
    summary::evidence(&run_summary, &location).iter().for_each(|line| context.monitor.note(line));
    Ok(())
}

/// Finds the archived run of the named scenario and seed. If that run's trace hash covered the
/// servers' memory, the replay is set up to cover it too.
fn adopt_archived_run(
    context: &Context,
    archive: &Path,
    named: &mut Named,
) -> Result<Original, Usage> {
    named.choice.require_deterministic("--archive")?;
    let (night, result) =
        nightly::find_run(archive, &named.loaded.name, named.job()?.seed, context.monitor)?;
    let run = result.summary;
    let refuse =
        |what| Err(Usage(format!("--archive: in nightly run {}, this seed {what}", night.number)));
    if run.world != named.choice.kind().name {
        return refuse(format!("ran in the {} world, as `{}`", run.world, run.command));
    }
    if run.trace_hash.is_none() {
        return refuse(format!("left no trace hash: {}", run.explanation));
    }
    if result.repeated {
        named.choice = named.choice.hashing_memory();
    }
    Ok(Original::of_night(night, run))
}

/// Warns if the run was recorded with another simulation version, because the replay may then
/// differ. It also keeps that reason in `named`, for the comparison after the replay.
fn warn_of_other_version(context: &Context, named: &mut Named, original: Option<&Original>) {
    let (recorder, seed) = match original {
        Some(original) => (original.recorded_by.clone(), Some(original.run.seed)),
        None => (named.loaded.recorded_by.clone(), named.loaded.planned_seed()),
    };
    if seed == named.seed
        && named.choice.is_deterministic()
        && let Some(recorder) = recorder
        && let Some(change) = binary::build().change_since(&recorder)
    {
        context.monitor.note(&format!("this run may differ from the recorded one: {change}"));
        named.choice.difference.get_or_insert(change);
    }
}

/// Compares a replay with the original run, and returns a sentence for the user. If the replay
/// passes but is a different run, it becomes undecided, because it has not shown that the failure
/// is gone. The sentence is then the replay's `reason`, and is not returned.
fn judge_against_original(
    context: &Context,
    Named { loaded, choice, .. }: &Named,
    original: Option<&Original>,
    replay: &mut RunRecord,
) -> Option<String> {
    let has_passed = replay.verdict <= Verdict::Accepted;
    let cause = choice.difference.as_ref().map(|cause| format!(": {cause}"));
    let difference = match original {
        Some(original) => match original.difference(replay) {
            Some(difference) => difference,
            None => return original.confirmation(replay),
        },
        None if cause.is_some() => "this run may differ from the recorded one".to_owned(),
        None => {
            if detsim::run::is_plan(&loaded.script) && has_passed {
                context.monitor.note(
                    "without this plan's record, detsim cannot tell whether this is the same \
                     run as the recorded one",
                );
            }
            return None;
        }
    };
    let difference = difference + &cause.unwrap_or_default();
    // A plan whose header names no world was recorded in the loop world.
    let has_left_loop = header::read(&loaded.story) == Ok(None) && replay.world != LOOP;
    let has_other_world = choice.replacement.is_some()
        || original.map_or(has_left_loop, |then| then.run.world != replay.world);
    // A user who names another release, world or seed expects a different run.
    let names_world = context.world.is_some() || !context.server.is_empty();
    let names_other_seed = original.is_some_and(|then| then.run.seed != replay.seed);
    let is_expected = (has_other_world && names_world) || names_other_seed;
    if is_expected || !has_passed {
        return Some(difference);
    }
    replay.verdict = Verdict::Undecided;
    replay.reason = format!("nothing failed, but {difference}");
    None
}
