//! Reduces failing runs to small scenarios: either one run that the user names, or the failures of
//! a whole job.

use std::path::PathBuf;
use std::time::Duration;

use crate::engine::base::Base;
use crate::engine::files::write;
use crate::engine::shrink::{Task, Tested, scenario_text};
use crate::engine::{
    Artifact, Campaign, Case, Choice, Context, FAILURES_MAX, Loaded, Named, Usage, budget,
    interrupt,
};
use detsim::language::ast::Line;
use detsim::language::steps::PIN;
use detsim_outcomes::command::Command;
use detsim_outcomes::confirmation::Confirmation;
use detsim_outcomes::groups::groups;
use detsim_outcomes::nights::Postponed;
use detsim_outcomes::run_summary::{self, RunSummary, ShrunkRun};
use detsim_record::{RunRecord, Suspect, Verdict};

use crate::source::{Source, find};

/// How many seeds are searched for a failure if none is given.
const SEARCHED_SEEDS: u64 = 100;
/// Shrinking does not begin with less time than this.
const TIME_MIN: Duration = Duration::from_secs(2);

/// What to shrink.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The failing run. If it names no seed, the first seed that fails is used.
    pub source: Source,
    /// The CPU time of all attempts. Shrinking stops earlier when it has tried every edit.
    pub budget: Duration,
    /// The lines that contain one of these texts stay as they are.
    pub pin: Vec<String>,
    /// A server that does not have the failure: `etcd=PATH`. The result must pass on it. If it is
    /// another build of the same etcd, the result also names the most suspicious functions.
    pub base: Option<String>,
    /// The unified diff from the base to the failing server. It makes their lines more exact.
    pub diff: Option<PathBuf>,
    /// Where the result is saved. `None` means a new directory.
    pub file: Option<PathBuf>,
}

/// The result of [`shrink()`].
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The small scenario.
    pub text: String,
    /// The file in which the scenario was saved.
    pub file: PathBuf,
    /// Whether time ran out, so that a smaller scenario may fail too.
    pub is_unfinished: bool,
    /// Whether the result is known to show the original's bug.
    pub confirmation: Confirmation,
    /// The changed functions that most probably cause the failure, if there was a base.
    pub suspects: Vec<Suspect>,
}

/// Shrinks the shortest run of each kind of failure, with `each` of CPU time, or with its share of the
/// command's budget if that is less. It reads the run's
/// plan from the campaign's directory, and saves the result there. A run that cannot be shrunk is
/// left as it is.
pub(crate) fn shrink_failures(
    context: &Context,
    runs: &mut [RunSummary],
    campaign: &Campaign,
    (choice, base): (&Choice, Option<&Base>),
    each: Duration,
) {
    if each.is_zero() {
        return;
    }
    let failed: Vec<RunSummary> = runs.iter().filter(|run| run.has_failed()).cloned().collect();
    let is_selected = |run: &&RunSummary| {
        run.verdict >= Verdict::Unmet && choice.of(&run.scenario).is_deterministic()
    };
    let groups = groups(&failed);
    let shortest = groups.iter().filter_map(|group| group.runs.first().copied());
    let selected = Vec::from_iter(shortest.filter(is_selected).take(FAILURES_MAX as usize));
    for (left, run) in (1..=selected.len() as u32).rev().zip(selected) {
        if interrupt::is_requested() {
            return;
        }
        let what = format!("{} of {} with seed {}", run.signature, run.scenario, run.seed);
        let time = budget::left_at_most().unwrap_or(Duration::MAX);
        if time < TIME_MIN {
            campaign.postpone(Postponed::Shrinking { failure: what });
            continue;
        }
        context.monitor.note(&format!("shrinking {what}"));
        let share = each.min((time / left).max(TIME_MIN));
        let small = match shrink_one(context, run, campaign, (choice, base), share) {
            Ok(small) => {
                if small.is_unfinished && (share < each || budget::is_spent()) {
                    campaign.postpone(Postponed::Shrinking { failure: what });
                }
                small
            }
            Err(_) if budget::is_spent() => {
                campaign.postpone(Postponed::Shrinking { failure: what });
                continue;
            }
            Err(_) if interrupt::is_requested() => return,
            Err(Usage(why)) => {
                context.monitor.note(&format!("{what} was not shrunk: {why}"));
                continue;
            }
        };
        if let Some(run) = runs.iter_mut().find(|own| **own == *run) {
            run.small = Some(small);
        }
    }
}

fn shrink_one(
    context: &Context,
    run: &RunSummary,
    campaign: &Campaign,
    (choice, base): (&Choice, Option<&Base>),
    budget: Duration,
) -> Result<ShrunkRun, Usage> {
    let directory = &campaign.directory;
    let report =
        run.html_report.as_ref().ok_or_else(|| Usage("the run was not saved".to_owned()))?;
    let plan = directory.path().join(Artifact::Plan.beside(report));
    let plan = context.library().one(&plan.to_string_lossy())?;
    let loaded = Loaded { name: run.scenario.clone(), ..plan };
    let record = Case { scenario: &loaded, seed: run.seed, choice }.run();
    if run_summary::signature(&record) != run.signature {
        return Err(Usage("replaying the run did not reproduce the failure".to_owned()));
    }
    let tested = Task { loaded: &loaded, choice, base, budget }.shrink(context, record)?;
    let shrunk = &tested.shrunk;
    let RunSummary { explanation, consequences, .. } = RunSummary::of(&shrunk.record);
    let small = ShrunkRun {
        needs: shrunk.ingredients.clone(),
        has_untested: !shrunk.is_minimal,
        is_unfinished: shrunk.is_unfinished,
        failing_seeds: shrunk.failing_seeds.unwrap_or(0),
        confirmation: tested.confirmation.clone(),
        suspects: shrunk.record.evidence.suspects.clone(),
        explanation,
        consequences,
        scenario: Artifact::Scenario.of_shrunk(report),
        html_report: Artifact::Report.of_shrunk(report),
    };
    let command = Command::new(["detsim", "replay", &small.scenario]);
    directory.put(&small.scenario, scenario_text(&loaded, &tested))?;
    directory.put_run(&small.html_report, &shrunk.record, &command)?;
    Ok(small)
}

/// Shrinks a run and saves the resulting scenario.
///
/// # Errors
///
/// If the run cannot be read or does not fail, its world is not deterministic, no line contains a
/// text to pin, or the result cannot be written.
pub fn shrink(context: &Context, options: &Options) -> Result<Shrunk, Usage> {
    let _budget = budget::begin(Some(options.budget));
    let (Named { mut loaded, seed, choice }, _) = find(context, &options.source)?;
    choice.require_deterministic("shrink")?;
    let base = Base::named(context, options.base.as_deref(), options.diff.as_deref(), &choice)?;
    for text in &options.pin {
        pin(&mut loaded, text)?;
    }
    let record = failing_run(&loaded, seed, &choice)?;
    let (seed, signature) = (record.seed, &record.signature);
    context.monitor.note(&format!("{} with seed {seed}: {signature}", loaded.name));
    interrupt::defer();
    let budget = options.budget.saturating_sub(Duration::from_nanos(record.cpu_ns));
    let task = Task { loaded: &loaded, choice: &choice, base: base.as_ref(), budget };
    let tested = task.shrink(context, record)?;
    let text = scenario_text(&loaded, &tested);
    let file = match &options.file {
        Some(file) => {
            write(file, &text)?;
            file.clone()
        }
        None => {
            let directory = context.open_directory("shrink")?;
            let name = directory.reserve_for(&loaded.name, seed);
            directory.put(&Artifact::Scenario.of(&name), &text)?
        }
    };
    let Tested { shrunk, confirmation } = tested;
    let suspects = shrunk.record.observed.evidence.suspects;
    Ok(Shrunk { text, file, is_unfinished: shrunk.is_unfinished, confirmation, suspects })
}

/// The named run, or the scenario's first failing run.
fn failing_run(loaded: &Loaded, seed: Option<u64>, choice: &Choice) -> Result<RunRecord, Usage> {
    let name = &loaded.name;
    let has_failed = |record: &RunRecord| record.verdict >= Verdict::Unmet;
    let run = |seed| Case { scenario: loaded, seed, choice }.run();
    let Some(seed) = seed else {
        let found = (1..=SEARCHED_SEEDS).map(run).find(has_failed);
        return found.ok_or_else(|| {
            Usage(format!("{name} does not fail with any of the seeds 1..{SEARCHED_SEEDS}"))
        });
    };
    let record = run(seed);
    if has_failed(&record) {
        return Ok(record);
    }
    let verdict = record.verdict.name();
    let why = if record.reason.is_empty() { String::new() } else { format!(": {}", record.reason) };
    Err(Usage(format!("{name} with seed {seed} has nothing to shrink (verdict: {verdict}{why})")))
}

/// Marks the lines that contain `text`, so that shrinking keeps them. The mark is a comment, and
/// replaces the one that a line has.
fn pin(loaded: &mut Loaded, text: &str) -> Result<(), Usage> {
    let has_text =
        |line: &&mut Line| Line { comment: None, ..(**line).clone() }.to_string().contains(text);
    let lines: Vec<&mut Line> = loaded.script.lines.iter_mut().filter(has_text).collect();
    if lines.is_empty() || text.trim().is_empty() {
        return Err(Usage(format!("--pin: no line of {} contains `{text}`", loaded.name)));
    }
    for line in lines {
        line.comment = Some(PIN.to_owned());
    }
    Ok(())
}
