//! A sweep runs a generated scenario for each seed, or the user's scenarios with many seeds. Each
//! result is logged as soon as its run ends. A failed run is saved with its record, HTML report,
//! plan and generated scenario. A sweep stops when its seeds or its time budget run out, or on a
//! signal, and can be resumed.

mod apps;
mod base;
mod code;
mod recorder;
mod state;
mod suite;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::engine::criteria::failing_on;
use crate::engine::library::Form;
use crate::engine::progress::rough_duration;
use crate::engine::seeds::shard::Shard;
use crate::engine::worlds::WorldKind;
use crate::engine::{
    Campaign, Choice, Conclusion, Context, Gate, Goal, Job, Keep, Loaded, OutputDirectory, Seeds,
    Usage, interrupt, run_in, shown,
};
use detsim::capability::Capability;
use detsim::check::Checker;
use detsim::language::Script;
use detsim::language::value::{show_duration, show_percent};
use detsim::requests;
use detsim::seed::{Draw, Streams};
use detsim::swarm::profiles::Subject;
use detsim::swarm::states::{STATES, overlaps};
use detsim::swarm::{Drawn, goals};
use detsim_record::words::counted;
use detsim_record::{Ending, Finding, Rule, RunRecord, Verdict};
use detsim_reports::obligations::Counts;
use detsim_reports::sweep::code::PROFILE;
use detsim_reports::sweep::results::{Results, SeedResult};
use detsim_reports::sweep::swarm::{CoverageGoal, CoverageGoals};
use detsim_results::run_summary::{RunSummary, Unmet};

use crate::cases::request_table;
use crate::repeat::{repeat, show_hash};
use crate::shrink::shrink_failures;

pub use self::apps::Apps;
pub use self::code::CodeOptions;
pub(crate) use self::recorder::SweepRecorder;
pub(crate) use self::state::{Head, ShardState};
pub(crate) use self::suite::Suite;

/// The name of all generated scenarios; the seed identifies each.
pub const NAME: &str = detsim_results::tally::GENERATED;
/// The file with a sweep's statistics.
const JSON_FILE: &str = "sweep.json";
/// The report of all runs.
const HTML_FILE: &str = "index.html";
/// The sweep's own files. All others in its directory belong to failed runs.
pub(crate) const OWN_FILES: [&str; 6] =
    [Campaign::UNFINISHED, state::NAME, code::NAME, PROFILE, JSON_FILE, HTML_FILE];
/// The default budget for an unbounded seed range.
const DEFAULT_BUDGET: Duration = Duration::from_secs(60);

/// What to sweep. By default, generated scenarios run for a minute, and no failure is shrunk.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Files, directories or names of scenarios and profiles. [`NAME`] stands for the generated
    /// scenarios, which run if nothing else is named.
    pub scenarios: Vec<String>,
    /// The user's programs.
    pub apps: Apps,
    /// The seeds. `None` means all from 1 on.
    pub seeds: Option<Seeds>,
    /// No run starts after this time. `None` means one minute, unless the seeds have an end.
    pub budget: Option<Duration>,
    /// The part of the seeds that runs here.
    pub shard: Option<Shard>,
    /// For how long a generated scenario injects faults. `None` means the world's default.
    pub faults: Option<Duration>,
    /// The known bugs of etcd that generated scenarios may trigger, separated by commas.
    pub reproduce: Option<String>,
    /// Line coverage, and the patch of the server.
    pub code: CodeOptions,
    /// For how long each kind of failure is shrunk.
    pub shrink: Duration,
    /// How many of 10,000 simulated runs are repeated to check their determinism.
    pub repeated_per_10k: u32,
    /// Whether to continue the latest sweep, or the one in the context's directory.
    pub resume: bool,
    /// Whether the monitor gets each generated scenario when its run has ended.
    pub announces_scenarios: bool,
}

/// The result of a sweep.
pub struct Swept {
    /// The runs, and the coverage goals that they reached.
    pub results: Results,
    /// The coverage goals that runs could reach in this world.
    pub goals: CoverageGoals<'static>,
    /// A failed test case, if shards are missing or unfinished.
    pub incomplete: Option<RunSummary>,
    /// The statistics, which are also in `sweep.json`.
    pub json: String,
    /// The exit code and the directory.
    pub conclusion: Conclusion,
}

impl Options {
    fn seeds(&self) -> Seeds {
        self.seeds.unwrap_or(Seeds::ALL)
    }

    fn budget(&self) -> Option<Duration> {
        self.budget.or(self.seeds().last.is_none().then_some(DEFAULT_BUDGET))
    }

    /// Describes the seeds and the budget, as in `seeds 1.., shard 3/8 for 10m`.
    pub(crate) fn extent(&self) -> String {
        let shard = self.shard.map(|shard| format!(", shard {shard}")).unwrap_or_default();
        let budget = self.budget().map(|budget| format!(" for {}", rough_duration(budget)));
        format!("seeds {}{shard}{}", self.seeds(), budget.unwrap_or_default())
    }

    /// The header of the state file.
    pub(crate) fn head(&self, suite: &Suite) -> Head {
        let repeated = show_percent(self.repeated_per_10k);
        Head::new(show_duration(suite.swarm.faults), repeated, self.shard.unwrap_or_default())
            .with_suite(suite)
    }
}

/// Runs a sweep, shrinks its failures, and writes the reports.
///
/// # Errors
///
/// If a scenario cannot be read, the options do not fit the world, or the directory cannot be used.
pub fn sweep(context: &Context, options: &Options) -> Result<Swept, Usage> {
    let suite = Suite::new(context, options)?;
    if options.repeated_per_10k > 0 {
        suite.choice.require_deterministic("--check-determinism")?;
    }
    let (mut recorder, campaign) = open(context, options, &suite, &options.extent())?;
    let sweep = Sweep { context, options, suite: &suite, campaign: &campaign, left_out: 0..0 };
    sweep.execute(&mut recorder, |_| {});
    let mut warned = save_warnings(context, &suite, &mut recorder);
    shrink_failures(context, &mut warned, &campaign, &suite.choice, options.shrink);
    recorder.results.warned = warned;
    Ok(recorder.conclude(&campaign))
}

/// For each kind of warning, repeats the shortest run that had it, treats the warning as a failure,
/// and saves that run. These runs do not affect the verdict of the sweep. Only the runs of named
/// scenarios and profiles are considered.
fn save_warnings(
    context: &Context,
    suite: &Suite,
    recorder: &mut SweepRecorder,
) -> Vec<RunSummary> {
    let is_warned = |run: &&RunSummary| !run.has_failed() && !run.warnings.is_empty();
    let mut runs = Vec::from_iter(recorder.results.runs.iter().filter(is_warned).cloned());
    runs.sort_by_key(|run| run.operations);
    let mut seen = BTreeSet::new();
    let mut saved = Vec::new();
    for run in runs.iter().take_while(|_| !interrupt::is_requested()) {
        let Some(scenario) = suite.scenarios.iter().find(|scenario| scenario.name == run.scenario)
        else {
            continue;
        };
        for warning in &run.warnings {
            if !seen.insert(warning) {
                continue;
            }
            // The name of a warning includes its checker, but `failing_on` takes only the rule.
            let rule = warning.trim_start_matches("app/");
            let strict = scenario.drawn(failing_on(&suite.draw(scenario, run.seed).script, rule));
            let task = Task::Given(Job { scenario: &strict, seed: run.seed });
            let (mut swept, record) = sweep_one(context, &task, suite, None, 0);
            let written = recorder.save(context, &mut swept, &record);
            recorder.directory.defer_error(written);
            saved.push(swept.summary);
        }
    }
    saved
}

/// Generates the scripts that a sweep would run. If the range of seeds has no end, only the
/// shard's first seed is used.
///
/// # Errors
///
/// If a scenario cannot be read, or the options do not fit the world.
pub fn scripts(
    context: &Context,
    options: &Options,
) -> Result<impl Iterator<Item = Script>, Usage> {
    let suite = Suite::new(context, options)?;
    let seeds = options.seeds();
    let shard = options.shard.unwrap_or_default();
    let limit = if seeds.last.is_some() { usize::MAX } else { 1 };
    let own_seeds = seeds.iter().filter(move |seed| shard.has(*seed)).take(limit);
    Ok(own_seeds.flat_map(move |seed| {
        let named = suite.scenarios.iter().map(|scenario| suite.draw(scenario, seed));
        let all = suite.generates.then(|| suite.swarm.draw(seed)).into_iter().chain(named);
        Vec::from_iter(all.map(|drawn| drawn.script))
    }))
}

/// Begins a sweep, or resumes the unfinished one in `--out` if that was opened with the same `key`
/// and the same demands.
///
/// # Errors
///
/// If the shard is empty, the directory cannot be used, or the sweep in it has other options.
pub(crate) fn open(
    context: &Context,
    options: &Options,
    suite: &Suite,
    key: &str,
) -> Result<(SweepRecorder, Campaign), Usage> {
    let shard = options.shard.unwrap_or_default();
    let seeds = options.seeds();
    if shard.count(seeds) == Some(0) {
        return Err(Usage(format!(
            "shard {shard} of the seeds {seeds} is empty; use more seeds or fewer shards"
        )));
    }
    let head = options.head(suite);
    let out = context.out.as_deref();
    let key = format!("{key}; {:?}", suite.demands);
    let spent = out.and_then(|out| Campaign::find_unfinished(out, &key));
    let resumes = options.resume || spent.is_some();
    let open = if resumes { OutputDirectory::resume } else { OutputDirectory::open };
    let directory = Arc::new(open(out, "sweep")?);
    let resumed = if options.resume || directory.path().join(state::NAME).exists() {
        let recorder = SweepRecorder::resume(head.clone(), directory.clone())?;
        let runs = counted(recorder.results.runs.len(), "runs");
        context.monitor.note(&format!("resuming after {runs}"));
        Some(recorder)
    } else {
        None
    };
    // With an explicit `--resume`, the sweep gets its whole time budget again.
    let spent = if options.resume { Duration::ZERO } else { spent.unwrap_or_default() };
    let gate = Gate::new(suite.demands.clone(), &context.criteria);
    // A new sweep is marked as unfinished before it has a state file, so that the same command can
    // resume it after a kill at any time.
    let campaign = Campaign::new(context.workers(), directory.clone(), gate).resumable(key, spent);
    Ok((resumed.map_or_else(|| SweepRecorder::begin(head, directory), Ok)?, campaign))
}

/// A sweep that [`open`] has begun or resumed.
pub(crate) struct Sweep<'a> {
    pub context: &'a Context,
    pub options: &'a Options,
    pub suite: &'a Suite,
    pub campaign: &'a Campaign,
    /// Seeds that are not run. It must be empty if the options have a last seed.
    pub left_out: Range<u64>,
}

impl Sweep<'_> {
    /// Runs the seeds and shrinks the failures. `on_failure` is called whenever a scenario has
    /// failed in a new way.
    pub fn execute(&self, recorder: &mut SweepRecorder, on_failure: impl FnMut(&SweepRecorder)) {
        let Sweep { context, options, suite, campaign, .. } = *self;
        let extent = options.extent();
        let threads = campaign.workers.threads;
        let location = shown(campaign.directory.path());
        context.monitor.note(&format!("{extent}, {threads} at a time; reports in {location}"));
        run(self, recorder, on_failure);
        recorder.add_code(suite.meter.as_ref().map(code::Meter::totals));
        // A signal during shrinking leaves no seed undone, so this is decided before it.
        let is_finished = !interrupt::is_requested();
        let runs = &mut recorder.results.runs;
        shrink_failures(context, runs, campaign, &suite.choice, options.shrink);
        recorder.log_shrunk_runs();
        if is_finished {
            recorder.finish();
        }
    }

    /// The seeds of this shard, in ascending order.
    fn own_seeds(&self) -> impl Iterator<Item = u64> + Send + use<> {
        let seeds = self.options.seeds();
        let shard = self.options.shard.unwrap_or_default();
        let Range { start, end } = self.left_out;
        let rest = Seeds { first: seeds.first.max(end), ..seeds };
        (seeds.first..start).chain(rest.iter()).filter(move |seed| shard.has(*seed))
    }
}

/// One run of a sweep.
enum Task<'a> {
    /// The scenario that this seed generates.
    Generated(u64),
    Given(Job<'a>),
}

/// Does the runs that `recorder` does not have yet.
fn run(
    sweep: &Sweep<'_>,
    recorder: &mut SweepRecorder,
    mut on_failure: impl FnMut(&SweepRecorder),
) {
    let Sweep { context, options, suite, campaign, .. } = *sweep;
    let seeds = options.seeds();
    let shard = options.shard.unwrap_or_default();
    let done = BTreeSet::from_iter(
        recorder.results.runs.iter().map(|run| (run.scenario.clone(), run.seed)),
    );
    let is_left = |scenario: &str, seed| !done.contains(&(scenario.to_owned(), seed));
    let own_seeds = || sweep.own_seeds();
    let generated = own_seeds().take_while(|_| suite.generates).filter(|seed| is_left(NAME, *seed));
    // A scenario with a `seed` line has only one run, so only the first shard does it.
    let fixed: Vec<Job<'_>> = suite.fixed_jobs().filter(|_| shard.is_first()).collect();
    // Before any run has been skipped, every seed has the same number of runs, so seed 0 stands for
    // all of them.
    let per_seed = (suite.jobs_with_seed(0).len() + usize::from(suite.generates)) as u64;
    let runs_in_all = shard
        .count(seeds)
        .map(|count| count.saturating_mul(per_seed).saturating_add(fixed.len() as u64));
    let runs_left = runs_in_all.map(|all| all.saturating_sub(done.len() as u64));
    // Each scenario runs once, whatever the budget.
    let goal =
        Goal { runs: runs_left, time: options.budget(), runs_min: per_seed + fixed.len() as u64 };
    let given =
        own_seeds().map(|seed| suite.jobs_with_seed(seed)).take_while(|jobs| !jobs.is_empty());
    let is_job_left = |job: &Job<'_>| is_left(&job.scenario.name, job.seed);
    let fixed = fixed.into_iter().filter(is_job_left).map(Task::Given);
    let tasks = fixed.chain(interleave(given.flatten().filter(is_job_left), generated));
    let profile = options.apps.save(&recorder.directory, context.registry);
    let work = |task| {
        let (swept, record) =
            sweep_one(context, &task, suite, profile.as_deref(), options.repeated_per_10k);
        if let Task::Given(job) = task {
            suite.count_skips(job.scenario, record.verdict);
        }
        let needs_record = swept.summary.has_failed() || context.monitor.wants_runs();
        (swept, needs_record.then(|| Box::new(record)))
    };
    let mut failures = BTreeSet::new();
    campaign.run_each(tasks, goal, work, |(swept, record)| {
        let verdict = swept.summary.verdict;
        let failures_before = failures.len();
        if verdict > Verdict::Undecided {
            let each = swept.summary.by_failure().into_iter();
            failures.extend(each.map(|run| (run.scenario, run.signature)));
        }
        if options.announces_scenarios {
            context.monitor.announce(&swept.script);
        }
        let replay_command = recorder.add(context, swept, record.as_deref());
        if let Some(record) = record {
            campaign.show_run(&record, &suite.choice, replay_command);
        }
        if failures.len() > failures_before {
            on_failure(recorder);
        }
        verdict
    });
    recorder.results.sort();
}

/// Interleaves the runs of named and generated scenarios, in the order of their seeds.
fn interleave<'a>(
    given: impl Iterator<Item = Job<'a>>,
    mut generated: impl Iterator<Item = u64>,
) -> impl Iterator<Item = Task<'a>> {
    let mut given = given.peekable();
    let mut last_generated = 0;
    std::iter::from_fn(move || {
        if let Some(job) = given.next_if(|job| job.seed <= last_generated) {
            return Some(Task::Given(job));
        }
        let Some(seed) = generated.next() else { return given.next().map(Task::Given) };
        last_generated = seed;
        Some(Task::Generated(seed))
    })
}

/// Generates a task's scenario if necessary, runs it with [`run_job`], and notes which coverage
/// goals, states, requests and obligations the run has reached.
fn sweep_one(
    context: &Context,
    task: &Task<'_>,
    suite: &Suite,
    profile: Option<&str>,
    check_per_10k: u32,
) -> (SeedResult, RunRecord) {
    let (scenario, seed, features, profiles) = match *task {
        Task::Given(Job { scenario, seed }) if !scenario.is_generator() => {
            (Cow::Borrowed(scenario), seed, Vec::new(), Vec::new())
        }
        Task::Given(Job { scenario, seed }) => {
            let Drawn { script, features, profiles } = suite.draw(scenario, seed);
            (Cow::Owned(scenario.drawn(script)), seed, features, profiles)
        }
        Task::Generated(seed) => {
            let Drawn { script, features, profiles } = suite.swarm.draw(seed);
            (Cow::Owned(Loaded::generated(script, context.registry)), seed, features, profiles)
        }
    };
    let Finished { record, summary, script, repeated, lines } =
        run_job(context, &scenario, seed, suite, profile, check_per_10k);
    let mut goals =
        Vec::from_iter(goals::reached(&record).iter().map(|(name, _)| name.to_string()));
    goals.extend(overlaps(&record));
    let reached = |(name, subject): (String, Subject)| {
        Some((name.replace(' ', "-"), has_reached(&subject, suite, &goals, &lines)?))
    };
    let swept = SeedResult {
        summary,
        features,
        subjects: profiles.into_iter().filter_map(reached).collect(),
        goals,
        requests: requests::reached(&record).iter().map(ToString::to_string).collect(),
        obligations: Counts::of(&record),
        repeated,
        script,
    };
    (swept, record)
}

/// The result of [`run_job`].
struct Finished {
    record: RunRecord,
    summary: RunSummary,
    /// The text of the scenario if it was generated, and otherwise empty.
    script: String,
    /// Whether the run was repeated to check its determinism.
    repeated: bool,
    /// The executed lines of the server's code, for [`code::Meter::has_entered`].
    lines: Vec<usize>,
}

/// Does one run of a sweep. In a simulated world, `check_per_10k` of 10,000 seeds run twice to
/// check their determinism. `profile` is the saved profile of `--app`, which replay commands name.
fn run_job(
    context: &Context,
    scenario: &Loaded,
    seed: u64,
    suite: &Suite,
    profile: Option<&str>,
    check_per_10k: u32,
) -> Finished {
    let job = Job { scenario, seed };
    let choice = suite.choice.of(&scenario.name);
    // Only a generated script is saved. The criteria are written into it, so that it fails without
    // the sweep's options.
    let mut script = if scenario.is_drawn() {
        choice.criteria.apply(&scenario.script).to_string()
    } else {
        String::new()
    };

    let is_sampled = choice.is_deterministic()
        && Streams::new(seed).stream("check-determinism").chance_per_10k(check_per_10k);
    let choice = if is_sampled { &choice.hashing_memory() } else { choice };
    let line_coverage = suite.meter.as_ref().map(code::Meter::begin_run);
    let metered_choice = line_coverage.clone().map(|coverage| choice.covering(coverage));
    let mut record = run_in(metered_choice.as_ref().unwrap_or(choice), scenario, seed);
    let lines = line_coverage.map(|coverage| coverage.lines()).unwrap_or_default();

    // If the patch seems to cause an accepted bug, the run is repeated without accepting it.
    let regression =
        suite.base.as_ref().and_then(|base| base.regression(choice, scenario, &record));
    if let Some((why, strict)) = &regression {
        record = run_in(choice, strict, seed);
        script = strict.text();
        record.remarks.push(why.clone());
    }
    let repeated = is_sampled && record.trace_hash.is_some() && record.verdict != Verdict::Skipped;
    if repeated && !interrupt::is_requested() {
        check_determinism(context, &mut record, &job, choice);
    }
    crate::engine::inside::explain_hang(&job, choice, &mut record);

    let mut summary = summary(scenario, &record);
    // `replay swarm --seed N` generates the scenario with default options. If this sweep has
    // others, the command stays empty, and the recorder later points it at the saved scenario.
    let is_altered = regression.is_some()
        || !record.history.apps.is_empty()
        || suite.swarm.reproduce.is_some()
        || suite.swarm.faults != suite.swarm.scale.faults;
    summary.command = if is_altered && !script.is_empty() && summary.has_failed() {
        String::new()
    } else {
        context.replay_command(&apps::as_file(scenario, profile), &record, choice)
    };
    summary.explanation.extend(regression.map(|(why, _)| format!(" {why}")));
    Finished { record, summary, script, repeated, lines }
}

/// Summarizes a run. For a user's scenario, the summary also says which expectations failed, and
/// whether the rest of the scenario was skipped. A nightly run needs that, so that a muted failure
/// does not hide a new one.
pub(crate) fn summary(scenario: &Loaded, record: &RunRecord) -> RunSummary {
    let mut summary = RunSummary::of(record);
    if matches!(scenario.form, Form::Fixed) && record.verdict >= Verdict::Unmet {
        summary.unmet = Unmet::all(record);
        if let Ending::CutShort(why) = &record.execution.ending {
            summary.remarks.push(format!("the rest of the scenario was not checked: {why}"));
        }
    }
    summary
}

/// Whether a run reached the function or the coverage goal that its profile aims at. `None` if this
/// world cannot observe that.
fn has_reached(
    subject: &Subject,
    suite: &Suite,
    goals: &[String],
    lines: &[usize],
) -> Option<bool> {
    let by_function = || suite.meter.as_ref()?.has_entered(lines, subject.enters.as_ref()?);
    let by_goal = || {
        let states = STATES.iter().map(|state| (state.name, state.needs));
        let mut all = goals::GOALS.iter().map(|goal| (goal.name, goal.needs)).chain(states);
        let (name, needs) = all.find(|(name, _)| Some(*name) == subject.goal)?;
        let is_visible = needs.iter().all(|need| suite.swarm.capabilities.has(*need));
        is_visible.then(|| goals.iter().any(|goal| goal == name))
    };
    by_function().or_else(by_goal)
}

/// The coverage goals, states, requests and rules that runs can reach in a world.
fn coverage(world: &WorldKind) -> CoverageGoals<'static> {
    let visible = |(name, meaning, needs): (_, _, &[Capability])| {
        needs.iter().all(|need| world.has(*need)).then_some(CoverageGoal { name, meaning })
    };
    let goals = goals::GOALS.iter().map(|goal| (goal.name, goal.meaning, goal.needs));
    let states = STATES.iter().map(|state| (state.name, state.meaning, state.needs));
    let rules = Checker::ALL
        .iter()
        // No generated scenario has an application.
        .filter(|checker| **checker != Checker::App)
        .flat_map(|checker| checker.rules().map(move |rule| (checker, rule)))
        .filter(|(checker, rule)| {
            world.has(Capability::Internals) || !checker.needs_internals_for(*rule)
        })
        .map(|(checker, rule)| format!("{}/{}", checker.name(), rule.name()));
    CoverageGoals {
        goals: goals.filter_map(visible).collect(),
        states: states.filter_map(visible).collect(),
        requested: request_table(),
        rules: rules.collect(),
        ..CoverageGoals::default()
    }
}

/// Repeats a run, and adds a harness error to its record if the trace hash differs.
fn check_determinism(context: &Context, record: &mut RunRecord, job: &Job<'_>, choice: &Choice) {
    let explanation = match repeat(context, job, choice, Keep::Nothing) {
        Ok((again, _)) if again.trace_hash == record.trace_hash => return,
        Ok((again, _)) => {
            let [here, there] = [record.trace_hash, again.trace_hash].map(show_hash);
            format!("the trace hash was {here} here, but {there} in a fresh process")
        }
        Err(why) => format!("the run could not be repeated in a fresh process: {why}"),
    };
    add_determinism_finding(record, explanation);
}

/// Records a failed determinism check. More severe findings keep the verdict and the signature.
fn add_determinism_finding(record: &mut RunRecord, explanation: String) {
    let finding =
        Finding::of(Rule::TraceHash, explanation, detsim_record::Time(record.simulated_ns));
    record.findings.push(finding);
    detsim_record::diagnosis::rank(record);
}
