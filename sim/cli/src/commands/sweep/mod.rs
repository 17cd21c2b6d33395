//! `detsim sweep`: swarm testing, or the user's scenarios over many seeds. Each result is logged as
//! it finishes. Failed runs are saved with record, page, plan and generated scenario. A sweep stops
//! when its seeds or budget run out or it is interrupted, and can be resumed.

mod apps;
mod base;
mod code;
mod recorder;
mod state;
mod suite;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use detsim::capability::Capability;
use detsim::check::Checker;
use detsim::language::ast::Statement;
use detsim::language::value::{show_duration, show_percent};
use detsim::requests;
use detsim::seed::{Draw, Streams};
use detsim::swarm::goals;
use detsim::swarm::profiles::Subject;
use detsim_campaign::job::{Job, run_in, run_within};
use detsim_campaign::library::{Form, Loaded};
use detsim_campaign::paths::shown;
use detsim_campaign::progress::{Goal, rough_duration};
use detsim_campaign::seeds::Seeds;
use detsim_campaign::worlds::{Choice, WorldKind};
use detsim_campaign::{Campaign, Usage, interrupt};
use detsim_record::words::counted;
use detsim_record::{Finding, Rule, RunRecord, Verdict};
use detsim_reports::obligations::Counts;
use detsim_reports::sweep::code::PROFILE;
use detsim_reports::sweep::results::SeedResult;
use detsim_reports::sweep::swarm::{CoverageGoal, CoverageGoals};
use detsim_results::run_summary::{RunSummary, json_line};

pub use self::recorder::SweepRecorder;
use self::state::Head;
pub use self::suite::{Suite, SuiteArgs};
use crate::args::{CampaignArgs, share, time};
use crate::commands::run::determinism::fresh;
use crate::console;
use crate::output::{self, ColourArgs, replay_command};

/// The name of all generated scenarios; the seed identifies each.
pub const NAME: &str = detsim_results::nights::GENERATED;
/// The sweep's own files. All others in its folder belong to failed runs.
pub const OWN_FILES: [&str; 6] =
    [Campaign::UNFINISHED, state::NAME, code::NAME, PROFILE, "sweep.json", "index.html"];
/// The default budget for an unbounded seed range.
const BUDGET: Duration = Duration::from_secs(60);

/// The built-in scenarios get one part in so many of the budget for a patched server.
const BUILT_IN_ONE_IN: u32 = 3;

/// How to sweep.
#[derive(Args, Clone, Debug)]
pub struct Sweep {
    /// An inclusive or open range of seeds: `1..500`, `1000..`.
    #[arg(long, value_name = "A..B")]
    pub seeds: Option<Seeds>,
    /// Time budget: `10m`, `90s`, `8h`. Default: one minute, unless the seed range has an end.
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub budget: Option<Duration>,
    #[command(flatten)]
    pub suite: SuiteArgs,
    /// Run this share of the seeds a second time in a fresh process, and compare the traces.
    #[arg(
        long,
        value_name = "SHARE",
        value_parser = share,
        num_args = 0..=1,
        require_equals = true,
        default_value = "0%",
        default_missing_value = "1%"
    )]
    pub check_determinism: u32,
    /// Resume the latest sweep, or the one in `--out`, skipping finished seeds. An unfinished sweep
    /// in `--out` goes on without this flag too, if the options are the same.
    #[arg(long)]
    pub resume: bool,
    /// Print this seed's generated scenario without running it.
    #[arg(long, value_name = "SEED", conflicts_with_all = ["seeds", "budget", "resume", "json"])]
    pub show: Option<u64>,
    /// Print each seed's generated scenario when it finishes.
    #[arg(long, conflicts_with = "json")]
    pub print: bool,
    #[command(flatten)]
    pub campaign: CampaignArgs,
    #[command(flatten)]
    pub look: ColourArgs,
}

impl Default for Sweep {
    fn default() -> Sweep {
        crate::args::defaults(&[])
    }
}

impl Sweep {
    /// The sweep of a night, in which 1% of the simulated runs are checked for determinism.
    pub fn of_a_night(
        suite: &SuiteArgs,
        seeds: Seeds,
        budget: Option<Duration>,
        campaign: CampaignArgs,
    ) -> Sweep {
        let defaults: Sweep = crate::args::defaults(&["--check-determinism".as_ref()]);
        Sweep { seeds: Some(seeds), budget, suite: suite.clone(), campaign, ..defaults }
    }

    fn seeds(&self) -> Seeds {
        self.seeds.unwrap_or(Seeds { first: 1, last: None })
    }

    fn budget(&self) -> Option<Duration> {
        self.budget.or(self.seeds().last.is_none().then_some(BUDGET))
    }

    /// `seeds 1.., shard 3/8 for 10m`.
    fn extent(&self) -> String {
        let shard = self.suite.shard.map(|shard| format!(", shard {shard}")).unwrap_or_default();
        let budget = self.budget().map(|budget| format!(" for {}", rough_duration(budget)));
        format!("seeds {}{shard}{}", self.seeds(), budget.unwrap_or_default())
    }
}

/// Runs a sweep and reports the results.
///
/// # Errors
///
/// As [`Suite::new`] and [`execute`], and if runs in real time are to be repeated.
pub fn sweep(command: &Sweep) -> Result<u8, Usage> {
    let suite = Suite::new(&command.suite)?;
    if let Some(seed) = command.show {
        let named = suite.scenarios.iter().map(|it| suite.draw(it, seed));
        let all = suite.generates.then(|| suite.swarm.draw(seed)).into_iter().chain(named);
        print!("{}", Vec::from_iter(all.map(|it| it.script.to_string())).join("\n"));
        return Ok(0);
    }
    if command.check_determinism > 0 {
        suite.choice.require_deterministic("--check-determinism")?;
    }
    let (recorder, campaign) = execute(command, &suite)?;
    let code = recorder.conclude(&campaign, command.campaign.format(), command.look);
    if interrupt::is_requested() {
        eprintln!("interrupted: not all seeds were run; add `--resume` to the command to continue");
    }
    Ok(code)
}

/// Runs the seeds and shrinks the failures.
///
/// # Errors
///
/// If the shard is empty, the folder cannot be used, or the sweep in it has other options.
pub fn execute(command: &Sweep, suite: &Suite) -> Result<(SweepRecorder, Campaign), Usage> {
    let options = &command.suite;
    let shard = options.shard.unwrap_or_default();
    if let Some(seeds) = command.seeds.filter(|seeds| shard.count(*seeds) == Some(0)) {
        return Err(Usage(format!("shard {shard} of the seeds {seeds} is empty")));
    }
    let repeated = show_percent(command.check_determinism);
    let head = Head::new(show_duration(suite.swarm.faults), repeated, shard).of(suite);
    let gate = suite.demands.clone().less(options.world.defects.file.path())?;
    let out = command.campaign.report.out.as_deref();
    let extent = command.extent();
    let key = format!("{extent}; {:?}", suite.demands);
    let spent = out.and_then(|out| Campaign::find_unfinished(out, &key));
    let mut recorder = if command.resume || spent.is_some() {
        let recorder = SweepRecorder::resume(head, out)?;
        eprintln!("resuming after {}", counted(recorder.results.runs.len(), "runs"));
        recorder
    } else {
        SweepRecorder::begin(head, out)?
    };
    let workers = command.campaign.workers.get();
    let folder = recorder.folder.clone();
    eprintln!("{extent}, {} at a time; reports in {}", workers.threads, shown(folder.path()));
    // With `--resume`, the user grants the budget anew.
    let spent = spent.filter(|_| !command.resume).unwrap_or_default();
    let campaign = Campaign::new(workers, folder, gate).resumable(key, spent);
    run(command, suite, &mut recorder, &campaign);
    recorder.add_code(suite.meter.as_ref().map(code::Meter::totals));
    let is_finished = !interrupt::is_requested();
    options.afterwards.shrink(&mut recorder.results.runs, &campaign, &suite.choice);
    recorder.log_shrunk_runs();
    if is_finished {
        recorder.finish();
    }
    Ok((recorder, campaign))
}

/// One run of a sweep.
enum Task<'a> {
    /// The scenario that this seed generates.
    Generated(u64),
    Given(Job<'a>),
    /// A built-in scenario, on a patched server.
    BuiltIn(Job<'a>),
}

/// Does the runs that `recorder` does not have yet.
fn run(command: &Sweep, suite: &Suite, recorder: &mut SweepRecorder, campaign: &Campaign) {
    let seeds = command.seeds();
    let shard = command.suite.shard.unwrap_or_default();
    let is_json = command.campaign.format().json;
    let done = recorder.results.runs.iter().map(|run| (run.scenario.clone(), run.seed));
    let done: BTreeSet<(String, u64)> = done.collect();
    let is_left = |scenario: &str, seed| !done.contains(&(scenario.to_owned(), seed));
    let own_seeds = || seeds.iter().filter(|seed| shard.has(*seed));
    let generated = own_seeds().take_while(|_| suite.generates).filter(|seed| is_left(NAME, *seed));
    let fixed: Vec<Job<'_>> = suite.fixed().filter(|_| shard.is_first()).collect();
    let per_seed = (suite.with_seed(0).len() + usize::from(suite.generates)) as u64;
    let all =
        shard.count(seeds).map(|it| it.saturating_mul(per_seed).saturating_add(fixed.len() as u64));
    // The number of built-in scenarios is not known in advance.
    let runs = all.filter(|_| suite.base.is_none()).map(|it| it.saturating_sub(done.len() as u64));
    // Each scenario runs once, whatever the budget.
    let goal = Goal { runs, time: command.budget(), least: per_seed + fixed.len() as u64 };
    let given = own_seeds().map(|seed| suite.with_seed(seed)).take_while(|jobs| !jobs.is_empty());
    let left = |job: &Job<'_>| is_left(&job.scenario.name, job.seed);
    let mut tasks = in_turns(given.flatten().filter(left), generated);
    let base = suite.base.as_ref().filter(|_| suite.generates && shard.is_first());
    let share = command.budget().map_or(Duration::MAX, |it| it / BUILT_IN_ONE_IN);
    let built_in =
        base.into_iter().flat_map(|it| it.jobs(seeds.first, share)).filter(left).map(Task::BuiltIn);
    // The first seed precedes the built-in scenarios, so that it runs whatever they take.
    let first = Vec::from_iter(tasks.by_ref().take(base.map_or(0, |_| per_seed as usize)));
    let fixed = fixed.into_iter().filter(left).map(Task::Given);
    let tasks = fixed.chain(first).chain(built_in).chain(tasks);
    let profile = command.suite.apps.save(&recorder.folder);
    let work = |task| {
        let (swept, record) =
            sweep_one(&task, suite, profile.as_deref(), command.check_determinism);
        let counts = observe(&task, &record, suite);
        let selected = swept.summary.has_failed() || is_json;
        counts.then(|| (swept, selected.then(|| Box::new(record))))
    };
    campaign.run_each(tasks, goal, work, |done| {
        let Some((swept, record)) = done else { return Verdict::Skipped };
        let verdict = swept.summary.verdict;
        if command.print {
            console::suspend(|| println!("{}", swept.script));
        }
        let again = recorder.add(swept, record.as_deref());
        if let Some(record) = record.filter(|_| is_json) {
            let demanded = campaign.gate.as_demanded(&record, &suite.choice);
            console::suspend(|| println!("{}", json_line(&demanded, again)));
        }
        verdict
    });
    recorder.head.left_out.extend(base.and_then(|it| it.left_out(&recorder.results.runs)));
    recorder.results.sort();
}

/// Takes note of a run for the choice of later ones. Returns whether it belongs in the results.
fn observe(task: &Task<'_>, record: &RunRecord, suite: &Suite) -> bool {
    match task {
        Task::Generated(_) => {}
        Task::Given(job) => suite.observe(job.scenario, record.verdict),
        Task::BuiltIn(job) => return suite.base.iter().all(|it| it.counts(job.scenario, record)),
    }
    true
}

/// Both kinds of runs, in the order of their seeds.
fn in_turns<'a>(
    given: impl Iterator<Item = Job<'a>>,
    mut generated: impl Iterator<Item = u64>,
) -> impl Iterator<Item = Task<'a>> {
    let mut given = given.peekable();
    let mut reached = 0;
    std::iter::from_fn(move || {
        if let Some(job) = given.next_if(|job| job.seed <= reached) {
            return Some(Task::Given(job));
        }
        let Some(seed) = generated.next() else { return given.next().map(Task::Given) };
        reached = seed;
        Some(Task::Generated(seed))
    })
}

/// Does one run. Of 10,000 seeds, `check_per_10k` run twice if they are simulated.
/// `profile` is the file that stands for `--app`.
fn sweep_one(
    task: &Task<'_>,
    suite: &Suite,
    profile: Option<&str>,
    check_per_10k: u32,
) -> (SeedResult, RunRecord) {
    let generated;
    let (job, (features, profiles), mut script) = match task {
        Task::Given(job) if job.scenario.is_profile() => {
            let drawn = suite.draw(job.scenario, job.seed);
            generated = job.scenario.drawn(drawn.script);
            let job = Job { scenario: &generated, ..*job };
            (job, (drawn.features, drawn.profiles), generated.text())
        }
        Task::Given(job) if matches!(job.scenario.form, Form::Drawn) => {
            (*job, Default::default(), job.scenario.text())
        }
        Task::Given(job) => (*job, Default::default(), String::new()),
        Task::BuiltIn(job) => {
            let script = job.scenario.script.before_cluster(Statement::Seed(job.seed));
            (*job, Default::default(), script.to_string())
        }
        Task::Generated(seed) => {
            let drawn = suite.swarm.draw(*seed);
            generated = Loaded::generated(drawn.script);
            let job = Job { scenario: &generated, seed: *seed };
            (job, (drawn.features, drawn.profiles), generated.text())
        }
    };
    let choice = suite.choice.of(&job.scenario.name);
    let repeated = choice.is_deterministic()
        && Streams::new(job.seed).stream("check-determinism").chance_per_10k(check_per_10k);
    let choice = if repeated { &choice.hashing_memory() } else { choice };
    let covered = suite.meter.as_ref().map(code::Meter::begin_run);
    let covering = covered.clone().map(|it| choice.covering(it));
    let measured = covering.as_ref().unwrap_or(choice);
    let mut record = match task {
        Task::BuiltIn(_) => run_within(&job, measured, None, base::CPU_TIME_MAX),
        _ => run_in(measured, job.scenario, job.seed),
    };
    let regression =
        suite.base.as_ref().and_then(|it| it.regression(choice, job.scenario, &record));
    if let Some((why, strict)) = &regression {
        (record, script) = (run_in(choice, strict, job.seed), strict.text());
        record.remarks.push(why.clone());
    }
    apps::note_unconnected(&mut record);
    let lines = covered.map(|it| it.lines()).unwrap_or_default();
    let repeated = repeated && record.trace_hash.is_some() && record.verdict != Verdict::Skipped;
    if repeated && !interrupt::is_requested() {
        compare(&mut record, job.scenario, choice);
    }
    detsim_campaign::inside::explain_hang(&job, choice, &mut record);
    let mut summary = RunSummary::of(&record);
    summary.explanation.extend(regression.map(|(why, _)| format!(" {why}")));
    summary.command = replay_command(&apps::as_file(job.scenario, profile), &record, choice);
    let mut swept = SeedResult { features, repeated, script, ..SeedResult::of(summary) };
    swept.goals = goals::reached(&record).iter().map(|(name, _)| name.to_string()).collect();
    swept.requests = requests::reached(&record).iter().map(ToString::to_string).collect();
    swept.obligations = Counts::of(&record);
    let reached = |(name, it): (String, Subject)| {
        Some((name.replace(' ', "-"), has_reached(&it, suite, &swept.goals, &lines)?))
    };
    swept.subjects = profiles.into_iter().filter_map(reached).collect();
    (swept, record)
}

/// Whether a run has reached what a profile exists for. `None` if the world does not show that.
fn has_reached(
    subject: &Subject,
    suite: &Suite,
    goals: &[String],
    lines: &[usize],
) -> Option<bool> {
    let by_function = || suite.meter.as_ref()?.has_entered(lines, subject.enters.as_ref()?);
    let by_goal = || {
        let goal = goals::GOALS.iter().find(|it| Some(it.name) == subject.goal)?;
        let is_visible = goal.needs.iter().all(|need| suite.swarm.capabilities.has(*need));
        is_visible.then(|| goals.iter().any(|it| it == goal.name))
    };
    by_function().or_else(by_goal)
}

/// All that runs could reach in a world.
fn coverage(world: &WorldKind) -> CoverageGoals<'static> {
    let goals = goals::GOALS.iter().filter(|it| it.needs.iter().all(|need| world.has(*need)));
    let goals = goals.map(|it| CoverageGoal { name: it.name, meaning: it.meaning });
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
        goals: goals.collect(),
        requested: output::request_table(),
        rules: rules.collect(),
        left_out: Vec::new(),
    }
}

/// Repeats a run in a fresh process. A different trace is a harness error.
fn compare(record: &mut RunRecord, scenario: &Loaded, choice: &Choice) {
    let here = record.trace_hash.map(|hash| format!("{hash:016x}")).unwrap_or_default();
    let explanation = match again(scenario, record.seed, choice) {
        Ok(there) if there == here => return,
        Ok(there) => format!("the trace hash was {here} here, but {there} in a fresh process"),
        Err(what) => format!("the run could not be repeated in a fresh process: {what}"),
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

/// The trace hash of a run in a fresh process.
fn again(scenario: &Loaded, seed: u64, choice: &Choice) -> Result<String, String> {
    let run = || {
        let folder = detsim_process::Scratch::create()?;
        let file = folder.join("again.scenario");
        std::fs::write(&file, scenario.text())?;
        let options = ["--json", "--seed", &seed.to_string()];
        let mut replay = fresh(&std::env::current_exe()?);
        replay.arg("replay").arg(&file).args(options).args(choice.arguments()).output()
    };
    let output = run().map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line: Option<serde_json::Value> =
        text.lines().last().and_then(|it| serde_json::from_str(it).ok());
    let hash = line.as_ref().and_then(|line| line.get("trace_hash")?.as_str());
    let stderr = || String::from_utf8_lossy(&output.stderr).trim().to_owned();
    hash.map(str::to_owned).ok_or_else(stderr)
}
