//! Repeats one run and compares it with its record. It can also write the run's HTML report or
//! a bug report, or compare the run with another.

mod certainty;
mod diff;
mod explain;
mod original;

use std::path::{Path, PathBuf};

use crate::engine::bundle::Carried;
use crate::engine::paths::is_bundle;
use crate::engine::worlds::LOOP;
use crate::engine::{Case, Files, Goal, Keep, Probe, Store, bundle, shown};
use crate::engine::{Context, Named, Usage, binary, header, inside, interrupt};
use detsim_outcomes::command::Command;
use detsim_outcomes::command::UNTESTED;
use detsim_outcomes::outcome::Outcome;
use detsim_outcomes::policy::{Purpose, UserPolicy};
use detsim_record::RunRecord;
use detsim_reports::summary;

pub use self::diff::{Difference, diff};
pub use self::explain::{Explained, explain};
use self::original::Original;
pub use crate::export::Exported;
use crate::export::Trial;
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
    /// The replay, with its verdict and the command that repeats it.
    pub outcome: Outcome,
    /// The trace, with a line for each event. It is empty unless [`Options::keeps_trace`] is set.
    pub trace: Vec<String>,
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
    let case = named.case()?;
    if options.bundle.is_some() {
        case.choice.require_deterministic("--bundle")?;
    }
    let policy = policy_of(context, &case)?;
    let (mut record, trace) = run_with_progress(context, &case, options.keeps_trace)?;
    inside::explain_hang(&case, &mut record);
    let is_as_recorded =
        original.as_ref().is_some_and(|then| then.run.trace_hash == record.trace_hash);
    let command = command(context, source, options, &case, is_as_recorded);
    let outcome = Outcome::of(record, command, &policy, detsim_reports::notes::missed)
        .alone(&policy, case.choice.test(&case.scenario.name));
    let (mut outcome, comparison) = match compare(context, &named, original.as_ref(), &outcome) {
        Comparison::Remark(sentence) => (outcome, sentence),
        Comparison::Unexpected(sentence) if outcome.summary().has_failed() => {
            (outcome, Some(sentence))
        }
        Comparison::Unexpected(sentence) => (outcome.differing(&policy, &sentence), None),
    };
    // The replay's verdict counts even if its files cannot be saved.
    if let Err(Usage(what)) = keep_replay(context, &mut outcome) {
        context.monitor.note(&what);
    }
    if let Some(file) = &options.bundle {
        let carried = if options.with_files { Carried::Everything } else { Carried::Nothing };
        bundle::save(file, outcome.record(), case.choice, context.registry, carried)?;
        context.monitor.note(&format!("the bundle is {}", shown(file)));
        let run = outcome.summary();
        if run.overruled.is_some() != run.has_tested_nothing() {
            context.monitor.note(
                "a bundle does not keep `--fail-on remarks`, `--fail-on caveats` or `--accept \
                 untested=`, so its replay needs that option for the same verdict",
            );
        }
    }
    Ok(Replayed { outcome, trace, comparison, named })
}

/// The policy for a run that is repeated alone.
fn policy_of(context: &Context, case: &Case<'_>) -> Result<UserPolicy, Usage> {
    let mut policy = context.criteria.policy([&*case.scenario.name])?;
    if context.criteria.accepted_on_command_line(UNTESTED).next().is_some() {
        policy.purpose = Purpose::Excerpt;
    }
    Ok(policy)
}

/// The command that repeats a replay, with the comparison that may decide its verdict.
fn command(
    context: &Context,
    source: &Source,
    options: &Options,
    case: &Case<'_>,
    is_as_recorded: bool,
) -> Command {
    let command = if is_as_recorded && is_bundle(Path::new(&source.name)) {
        context.command(&["replay", &source.name], &case.choice.amendments())
    } else {
        context.replay_command(case)
    };
    match &options.archive {
        Some(archive) if !is_as_recorded => command.with(["--archive", &shown(archive)]),
        _ => command,
    }
}

/// Does the run and shows its progress. A signal abandons the run instead of ending the process, so
/// that the world can still remove its files.
fn run_with_progress(
    context: &Context,
    case: &Case<'_>,
    keeps_trace: bool,
) -> Result<(RunRecord, Vec<String>), Usage> {
    let mut pool = context.workers().begin(Goal { runs: Some(1), ..Goal::default() });
    interrupt::defer();
    let run = |case: &Case<'_>| {
        let mut trace = Vec::new();
        (
            case.run_with(Probe { trace: keeps_trace.then_some(&mut trace), ..Probe::default() }),
            trace,
        )
    };
    let done = pool.map([case].into_iter(), run, |_| false).pop();
    interrupt::stop_deferring();
    done.ok_or_else(|| Usage("interrupted: the run was abandoned".to_owned()))
}

/// Saves a replay that had real servers and a finding, and tells the monitor where it is. The
/// servers' logs would otherwise be lost, and in real time the next replay would be a different
/// run.
fn keep_replay(context: &Context, outcome: &mut Outcome) -> Result<(), Usage> {
    let run = outcome.summary();
    let has_finding = run.has_finding_or_doubt() || !outcome.record().expected.is_empty();
    if run.servers.is_empty() || !has_finding {
        return Ok(());
    }
    let store = Store::open(None, "replay")?;
    store.save(outcome, &Keep::always(Files::All))?;
    let run = outcome.summary();
    let report = run.html_report.iter().map(|file| store.shown_file(file));
    let lines = report.chain(summary::evidence(run, &shown(store.path())));
    lines.for_each(|line| context.monitor.note(&line));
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
        nightly::find_run(archive, &named.loaded.name, named.case()?.seed, context.monitor)?;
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

/// How a replay compares with the original run.
enum Comparison {
    /// It is the same run, or the user has asked for another. There may be a sentence on that.
    Remark(Option<String>),
    /// It should have been the same run, but differs as this sentence says.
    Unexpected(String),
}

fn compare(
    context: &Context,
    Named { loaded, choice, .. }: &Named,
    original: Option<&Original>,
    outcome: &Outcome,
) -> Comparison {
    let replay = outcome.record();
    let cause = choice.difference.as_ref().map(|cause| format!(": {cause}"));
    let difference = match original {
        Some(original) => match original.difference(replay) {
            Some(difference) => difference,
            None => return Comparison::Remark(original.confirmation(outcome.summary())),
        },
        None if cause.is_some() => "this run may differ from the recorded one".to_owned(),
        None => {
            if detsim::run::is_plan(&loaded.script) && !outcome.summary().has_failed() {
                context.monitor.note(
                    "without this plan's record, detsim cannot tell whether this is the same \
                     run as the recorded one",
                );
            }
            return Comparison::Remark(None);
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
    if is_expected {
        Comparison::Remark(Some(difference))
    } else {
        Comparison::Unexpected(difference)
    }
}

/// Replays a run, and writes its bug report into an empty directory. If the report has a script and
/// the run had a real server, this runs the script on loopback.
///
/// # Errors
///
/// As [`replay`], and if the run does not fail or the directory cannot be written.
pub fn export(context: &Context, source: &Source, directory: &Path) -> Result<Exported, Usage> {
    // The error advises the user about `--out`, but here `--export` names the directory.
    let output = Store::open(Some(directory), "export")
        .map_err(|Usage(why)| Usage(why.replace("--out", "--export")))?;
    let Replayed { outcome, named, .. } = &replay(context, source, &Options::default())?;
    let record = outcome.record();
    let case = Case { scenario: &named.loaded, seed: record.seed, choice: &named.choice };
    crate::export::write(context, (&case, record), &output, Trial::OnLoopback)
}
