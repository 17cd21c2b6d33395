//! A sweep runs a generated scenario for each seed, or the user's scenarios with many seeds. Each
//! result is logged as soon as its run ends. A failed run is saved with its record, HTML report,
//! plan and generated scenario. A sweep stops when its seeds or its time budget run out, or on a
//! signal, and can be resumed.

mod apps;
mod code;
mod kubernetes;
mod recorder;
mod state;
mod suite;
mod task;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::engine::criteria::failing_on;
use crate::engine::progress::rough_duration;
use crate::engine::seeds::shard::Shard;
use crate::engine::worlds::WorldKind;
use crate::engine::{
    Campaign, Case, Conclusion, Context, Goal, Seeds, Store, Usage, budget, interrupt, shown,
};
use detsim::capability::Capability;
use detsim::check::Checker;
use detsim::language::Script;
use detsim::language::value::{show_duration, show_percent};
use detsim::swarm::goals;
use detsim::swarm::states::STATES;
use detsim_outcomes::run_summary::RunSummary;
use detsim_outcomes::sweep::Results;
use detsim_record::words::counted;
use detsim_record::{Rule, Verdict};
use detsim_reports::sweep::code::PROFILE;
use detsim_reports::sweep::swarm::{CoverageGoal, CoverageGoals};

use self::task::Task;
use crate::cases::request_table;
use crate::shrink::shrink_failures;

pub use self::apps::Apps;
pub use self::code::CodeOptions;
pub(crate) use self::recorder::SweepRecorder;
pub(crate) use self::state::{Head, ShardState};
pub(crate) use self::suite::Suite;
pub(crate) use self::task::add_expectations;

/// The name of all generated scenarios; the seed identifies each.
pub const NAME: &str = detsim_outcomes::tally::GENERATED;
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
    /// The time of the whole command. Without it, runs start for one minute, unless the seeds have
    /// an end.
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
    let _budget = budget::begin(options.budget);
    let suite = Suite::new(context, options)?;
    // Unless the user limits it, a controller meets each point of failure, and some random faults.
    let points =
        suite.scenarios.iter().filter_map(|it| Some(suite.controller(it)?.point_count())).max();
    let all = points
        .filter(|_| options.budget.is_none())
        .map(|it| Seeds::up_to((it + it / 10 + 1) as u64));
    let options = &Options { seeds: options.seeds.or(all), ..options.clone() };
    if options.repeated_per_10k > 0 {
        suite.choice.require_deterministic("--check-determinism")?;
    }
    let (mut recorder, campaign) = open(context, options, &suite, &options.extent())?;
    let sweep = Sweep { context, options, suite: &suite, campaign: &campaign, left_out: 0..0 };
    sweep.announce();
    sweep.search(&mut recorder, |_| {});
    sweep.conclude(&mut recorder, |_| true);
    let mut warned = save_warnings(&sweep, &recorder);
    shrink_failures(
        context,
        &mut warned,
        &campaign,
        (&suite.choice, suite.base.as_ref()),
        options.shrink,
    );
    recorder.results.warned = warned;
    Ok(recorder.conclude(&campaign))
}

/// For each kind of warning, repeats the shortest run that had it, treats the warning as a failure,
/// and saves that run. These runs do not affect the verdict of the sweep. Only the runs of named
/// scenarios and profiles are considered.
fn save_warnings(sweep: &Sweep<'_>, recorder: &SweepRecorder) -> Vec<RunSummary> {
    let suite = sweep.suite;
    let is_warned = |run: &&RunSummary| !run.has_finding_or_doubt() && !run.warnings.is_empty();
    let mut runs = Vec::from_iter(recorder.results.runs.iter().filter(is_warned).cloned());
    runs.sort_by_key(|run| run.operations);
    let mut seen = BTreeSet::new();
    let mut saved = Vec::new();
    for run in runs.iter().take_while(|_| !interrupt::is_requested() && !budget::is_spent()) {
        let Some(scenario) = suite.scenarios.iter().find(|scenario| scenario.name == run.scenario)
        else {
            continue;
        };
        for warning in &run.warnings {
            if !seen.insert(warning) {
                continue;
            }
            let Some(rule) = Rule::all().find(|rule| rule.to_string() == *warning) else {
                continue;
            };
            let script = failing_on(&suite.draw(scenario, run.seed).script, rule.name());
            let strict = scenario.drawn(script);
            let example = Task::Example(suite.case(&strict, run.seed));
            saved.extend(budget::attempt(true, || sweep.perform(&example, None).summary));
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
/// and the same policy.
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
    let key = serde_json::json!([key, suite.policy]).to_string();
    let spent = out.and_then(|out| Campaign::find_unfinished(out, &key));
    let resumes = options.resume || spent.is_some();
    let open = if resumes { Store::resume } else { Store::open };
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
    // A new sweep is marked as unfinished before it has a state file, so that the same command can
    // resume it after a kill at any time.
    let mut campaign = Campaign::new(context.workers(), directory.clone(), suite.policy.clone())
        .resumable(key, spent);
    campaign.after_failure = options.shrink;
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
    /// Tells the user what will run.
    pub fn announce(&self) {
        let (extent, threads) = (self.options.extent(), self.campaign.workers.threads);
        let location = shown(self.campaign.directory.path());
        self.context.monitor.note(&format!("{extent}, {threads} at a time; reports in {location}"));
    }

    /// Does the runs that `recorder` does not have yet, for as long as the budget allows.
    /// `on_failure` is called whenever a scenario has failed in a new way.
    pub fn search(&self, recorder: &mut SweepRecorder, on_failure: impl FnMut(&SweepRecorder)) {
        run(self, recorder, on_failure);
    }

    /// Ends the search, and shrinks those failed runs whose cause `is_open`.
    pub fn conclude(&self, recorder: &mut SweepRecorder, is_open: impl Fn(&RunSummary) -> bool) {
        let Sweep { context, options, suite, campaign, .. } = *self;
        recorder.add_code(suite.meter.as_ref().map(code::Meter::totals));
        // A signal during shrinking leaves no seed undone, so this is decided before it.
        let is_finished = !interrupt::is_requested();
        let runs = &mut recorder.results.runs;
        let explained =
            Vec::from_iter(runs.extract_if(.., |run| run.has_failed() && !is_open(run)));
        let worlds = (&suite.choice, suite.base.as_ref());
        shrink_failures(context, runs, campaign, worlds, options.shrink);
        runs.extend(explained);
        recorder.results.sort();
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

/// See [`Sweep::search`].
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
    let fixed: Vec<Case<'_>> = suite.fixed_cases().filter(|_| shard.is_first()).collect();
    // Before any run has been skipped, every seed has the same number of runs, so seed 0 stands for
    // all of them.
    let per_seed = (suite.cases_with_seed(0).len() + usize::from(suite.generates)) as u64;
    let runs_in_all = shard
        .count(seeds)
        .map(|count| count.saturating_mul(per_seed).saturating_add(fixed.len() as u64));
    let runs_left = runs_in_all.map(|all| all.saturating_sub(done.len() as u64));
    // Each scenario gets one run, which is undecided if it does not fit into the budget.
    let runs_min = (per_seed + fixed.len() as u64).saturating_sub(done.len() as u64);
    let goal = Goal { runs: runs_left, time: options.budget(), runs_min };
    let given =
        own_seeds().map(|seed| suite.cases_with_seed(seed)).take_while(|cases| !cases.is_empty());
    let is_case_left = |case: &Case<'_>| is_left(&case.scenario.name, case.seed);
    let fixed = fixed.into_iter().filter(is_case_left).map(Task::Given);
    let tasks = fixed.chain(interleave(given.flatten().filter(is_case_left), generated));
    let profile = options.apps.save(&recorder.directory, context.registry);
    let work = |task| {
        let swept = sweep.perform(&task, profile.as_deref());
        if let Task::Given(case) = task {
            suite.count_skips(case.scenario, swept.summary.judged_verdict());
        }
        swept
    };
    let mut failures = BTreeSet::new();
    campaign.run_each(tasks, goal, work, |swept| {
        let verdict = swept.summary.verdict;
        let failures_before = failures.len();
        if verdict > Verdict::Undecided {
            let each = swept.summary.by_failure().into_iter();
            failures.extend(each.map(|run| (run.scenario, run.signature)));
        }
        if options.announces_scenarios {
            context.monitor.announce(&swept.script);
        }
        recorder.add(swept);
        if failures.len() > failures_before {
            on_failure(recorder);
        }
        verdict
    });
    recorder.results.sort();
}

/// Interleaves the runs of named and generated scenarios, in the order of their seeds.
fn interleave<'a>(
    given: impl Iterator<Item = Case<'a>>,
    mut generated: impl Iterator<Item = u64>,
) -> impl Iterator<Item = Task<'a>> {
    let mut given = given.peekable();
    let mut last_generated = 0;
    std::iter::from_fn(move || {
        if let Some(case) = given.next_if(|case| case.seed <= last_generated) {
            return Some(Task::Given(case));
        }
        let Some(seed) = generated.next() else { return given.next().map(Task::Given) };
        last_generated = seed;
        Some(Task::Generated(seed))
    })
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
