//! Crashes a member at each disk operation of a scenario in turn. Operations are those that modify
//! or sync any of a member's files, in device order. A crash point is one operation of one member
//! with one [`CrashKind`].
//!
//! Each crash point runs the same script with an extra `kill-at` line, so a failure is saved as an
//! ordinary plan. Up to the crash, the run is identical to the run without a crash. Data loss is
//! detected by the script's checkers, and by a comparison with that crash-free run. Replaying a
//! plan does not repeat the comparison. To reproduce its findings, enumerate the single crash
//! point.
#![allow(clippy::disallowed_types, reason = "points per second are of real time")]

mod scripts;

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use crate::engine::case::draw;
use crate::engine::{
    Artifact, Campaign, Case, Choice, Conclusion, Context, Goal, Keep, Loaded, Probe, Usage, budget,
};
use detsim::check::{self, Uninterrupted};
use detsim::fault::{CrashPoint, CrashTrigger, Side};
use detsim::language::Script;
use detsim::language::ast::{Action, Line, Statement, Target};
use detsim::language::value::{Settings, show_duration};
use detsim::world::World;
use detsim_outcomes::command::Command;
use detsim_outcomes::policy::worst;
use detsim_outcomes::run_summary::RunSummary;
use detsim_record::{FaultKind, LastingFault, MemberIndex, PerMember, RunRecord, Time, Verdict};

use self::scripts::ScriptOperations;

/// What to enumerate.
#[derive(Clone, Debug)]
pub struct Options {
    /// A scenario's name or file.
    pub scenario: String,
    /// The seed of all runs.
    pub seed: u64,
    /// The members or applications to crash. Naming a member also selects the applications on its
    /// host. An empty list selects all.
    pub members: Vec<String>,
    /// The kinds of crash to try. The field is named after the flag `--ending`.
    pub ending: Vec<CrashKind>,
    /// The disk operations at which a member crashes.
    pub at: Operations,
    /// No run starts after this time. The operations at which the user's scripts rename, remove or
    /// sync a file are tried first.
    pub budget: Option<Duration>,
    /// How long a member stays down.
    pub restart: Duration,
}

impl Options {
    /// Whether the member or application with this name is to be crashed.
    fn selects(&self, name: &str, script: &Script) -> bool {
        let is_named = |name: &str| self.members.iter().any(|member| member == name);
        let host = app_settings(script, name).and_then(|settings| settings.text("on"));
        // `--at N` means one operation of one process, so it does not select a member's
        // applications.
        let includes_apps = matches!(self.at, Operations::Every(_));
        self.members.is_empty() || is_named(name) || (includes_apps && host.is_some_and(is_named))
    }
}

/// A selection of a member's disk operations, which are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operations {
    /// The first operation, and every nth after it.
    Every(NonZeroU32),
    /// Only the operation with this number.
    Only(u32),
}

/// The result of an enumeration.
#[derive(Debug, Default)]
pub struct Enumerated {
    /// The run of each crash point that was tried.
    pub runs: Vec<RunSummary>,
    /// How many crash points were selected.
    pub points: usize,
    /// How many crash points had no effect, because the scenario had already healed all faults.
    pub healed: usize,
    /// The real time that the runs took.
    pub took: Duration,
    /// An undecided test case, if no crash point was selected.
    pub empty: Option<RunSummary>,
    /// The exit code and the directory.
    pub conclusion: Conclusion,
}

/// How a member crashes at an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashKind {
    /// The process is killed after the operation.
    Kill,
    /// The host loses power after the operation.
    Power,
    /// The host loses power halfway through the operation.
    Torn,
    /// Like `Power`, but all file names survive, and all unsynced data is lost. It applies only to
    /// applications.
    Names,
}

impl CrashKind {
    /// All kinds.
    pub const ALL: [CrashKind; 4] =
        [CrashKind::Kill, CrashKind::Power, CrashKind::Torn, CrashKind::Names];

    /// The kind's name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            CrashKind::Kill => "kill",
            CrashKind::Power => "power",
            CrashKind::Torn => "torn",
            CrashKind::Names => "names",
        }
    }

    /// How a sentence about the interrupted operation begins.
    fn sentence(self) -> &'static str {
        match self {
            CrashKind::Kill => "The script was killed after",
            CrashKind::Power | CrashKind::Names => "The power failed after",
            CrashKind::Torn => "The power failed during",
        }
    }

    /// The crash point that crashes a member at disk operation `count`, counted from 1. The member
    /// starts again after `downtime`.
    fn crash_point(self, count: u32, downtime: Duration) -> CrashPoint {
        CrashPoint {
            side: if self == CrashKind::Torn { Side::Within } else { Side::After },
            occasion: CrashTrigger::Disk,
            count,
            power: self != CrashKind::Kill,
            names_only: self == CrashKind::Names,
            back: Some(downtime),
        }
    }
}

/// A crash point: a member, a disk operation and a kind of crash.
struct Point<'a> {
    member: &'a str,
    at: u32,
    kind: CrashKind,
    /// The scenario with the `kill-at` line added.
    scenario: Loaded,
}

impl Point<'_> {
    /// The command that runs only this point.
    fn command(&self, context: &Context, options: &Options, choice: &Choice) -> Command {
        let settings = [
            ("--seed", options.seed.to_string()),
            ("--members", self.member.to_owned()),
            ("--ending", self.kind.name().to_owned()),
            ("--at", self.at.to_string()),
            ("--restart", show_duration(options.restart)),
        ];
        let words = settings.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
        let words = Vec::from_iter(words.chain(choice.arguments_for(&self.scenario)));
        context.command(&["enumerate", &options.scenario], &words)
    }
}

/// Runs a scenario once for every point.
///
/// # Errors
///
/// If the scenario cannot be read or does not pass unmodified, an option names nothing in it, its
/// world is not deterministic, or the output directory cannot be opened.
pub fn enumerate(context: &Context, options: &Options) -> Result<Enumerated, Usage> {
    let _budget = budget::begin(options.budget);
    let seed = options.seed;
    let scenario = context.library().one(&options.scenario)?;
    let choice = context.choose(&scenario)?;
    choice.require_deterministic("enumerate")?;
    let choice = choice.of(&scenario.name).with_checkpoints();
    let scenario = draw(&choice, &scenario, seed)?.into_owned();
    let policy = context.criteria.policy([&*scenario.name])?;
    let crash_free = run_crash_free(context, &scenario, options, &choice)?;
    let scenario = with_heal(scenario, &crash_free);
    let operations = count_operations(&scenario, options, &choice)?;
    let mut points = select_points(context, &scenario, &operations, options)?;
    let scripted = ScriptOperations::of(&crash_free);
    points.sort_by_key(|point| scripted.rank(point.member, point.at));

    let campaign = Campaign::open(context, "enumerate", policy)?;
    let mut done = Enumerated { points: points.len(), ..Enumerated::default() };
    let began = Instant::now();
    let reference = Uninterrupted::new(&crash_free);
    let goal = Goal { runs: Some(points.len() as u64), time: options.budget, runs_min: 1 };
    let work = |point: &Point<'_>| {
        let case = Case { scenario: &point.scenario, seed, choice: &choice };
        let record = compare(&reference, case.run(), point.member);
        let is_healed = record.verdict != Verdict::Skipped && !has_crashed(&record, point.member);
        // A replay of the plan does not repeat the comparison with the crash-free run.
        let is_replayed =
            record.primary().is_some_and(|it| it.rule.checker_name() != check::UNINTERRUPTED);
        let keep = Keep { replay_from: is_replayed.then_some(Artifact::Plan), ..Keep::default() };
        let command = point.command(context, options, &choice);
        let mut summary = campaign.add(&case, record, command, &keep).into_summary();
        if summary.has_finding_or_doubt()
            && let Some(what) = scripted.describe(point.member, point.at)
        {
            summary.explanation.insert_str(0, &format!("{} {what}. ", point.kind.sentence()));
        }
        (summary, is_healed)
    };
    campaign.run_each(points.iter(), goal, work, |(summary, is_healed)| {
        done.healed += usize::from(is_healed);
        let verdict = summary.verdict;
        done.runs.push(summary);
        verdict
    });
    done.took = began.elapsed();

    let name = &scenario.name;
    // The scenario as a whole must test something, and it is what the user can excuse.
    campaign.fold(&mut done.runs, |_| choice.test(name));
    for run in done.runs.iter_mut().filter(|run| run.overruled.is_some()) {
        run.scenario.clone_from(name);
    }
    // An enumeration without points has tested nothing, so it must not pass.
    let nothing = "No crash point was selected.".to_owned();
    done.empty = points.is_empty().then(|| RunSummary::of_job(name, Verdict::Undecided, nothing));
    let code = worst(done.runs.iter().chain(&done.empty)).exit_code();
    Ok(Enumerated { conclusion: campaign.finish(code), ..done })
}

/// Announces how many disk `operations` each member has, and returns the selected crash points.
///
/// # Errors
///
/// If `--at` names an operation that none of these members reaches.
fn select_points<'a>(
    context: &Context,
    scenario: &Loaded,
    operations: &'a [(String, u64)],
    options: &Options,
) -> Result<Vec<Point<'a>>, Usage> {
    let listed =
        Vec::from_iter(operations.iter().map(|(name, count)| format!("{name} {count}"))).join(", ");
    context.monitor.announce(&format!(
        "{} with seed {}: disk operations of {listed}",
        scenario.name, options.seed
    ));
    if let Operations::Only(at) = options.at
        && !operations.iter().any(|(_, count)| (1..=*count).contains(&u64::from(at)))
    {
        return Err(Usage(format!(
            "--at: there is no disk operation {at} in the selected members; choose a lower number"
        )));
    }
    Ok(points(scenario, operations, options))
}

/// The crash point that the enumeration has added to a member. It is that member's first, because
/// [`with_crash_point`] puts it right after the member's declaration. The scenario may have armed
/// crash points on other members before that.
fn added_fault<'a>(record: &'a RunRecord, member: &str) -> Option<&'a LastingFault> {
    let index = record.history.members.index_where(|name| name.0 == member)?;
    let mut armed = record.history.facts().faults.of_kind(FaultKind::CrashPoint);
    armed.find(|point| point.fault.members.contains(&index))
}

/// Whether the crash point that was added to a member has crashed it.
fn has_crashed(record: &RunRecord, member: &str) -> bool {
    added_fault(record, member).is_some_and(|point| point.ended_in_crash)
}

/// Has the judge compare the run of a point on `member` with the crash-free run.
fn compare(reference: &Uninterrupted<'_>, record: RunRecord, member: &str) -> RunRecord {
    // The two runs are alike until the crash point ends, which it does by its crash or by a `heal`.
    let until = added_fault(&record, member).map_or(Time::NEVER, |point| point.to);
    // After the script, only a run without an armed crash point waits for recovery.
    let until = until.min(record.execution.script_ended.unwrap_or(Time::NEVER));
    detsim::judge_against(record, reference, until)
}

/// Runs the unmodified scenario, which must pass.
fn run_crash_free(
    context: &Context,
    scenario: &Loaded,
    options: &Options,
    choice: &Choice,
) -> Result<RunRecord, Usage> {
    let case = Case { scenario, seed: options.seed, choice };
    let mut record = case.run();
    // A `heal` may be there only for the crash points, and then has nothing to do in this run.
    if record.verdict == Verdict::Undecided && scenario.script.lines.iter().any(heals_all) {
        let run = |script| Case { scenario: &scenario.with_script(script), ..case }.run();
        let lines = scenario.script.lines.iter().filter(|line| !heals_all(line));
        if run(Script { lines: lines.cloned().collect() }).verdict.is_green() {
            record = run(scenario.script.lenient());
        }
    }
    if !record.verdict.is_green() {
        let why = if record.reason.is_empty() { &record.signature } else { &record.reason };
        return Err(Usage(format!(
            "{} with seed {} must pass without a crash: {} {why}\n{}",
            scenario.name,
            options.seed,
            record.verdict.name(),
            context.replay_command(&case)
        )));
    }
    Ok(record)
}

/// Adds a `heal` before the final `converge` of a scenario that injects no fault. Such a scenario
/// needs no `heal` itself, but the added crash point must be disarmed before recovery can be
/// checked.
fn with_heal(mut scenario: Loaded, crash_free: &RunRecord) -> Loaded {
    let facts = crash_free.history.facts();
    let scenario_end = scenario.script.last_step();
    let lines = &mut scenario.script.lines;
    if let Some(last) = scenario_end
        && matches!(lines[last].statement, Some(Statement::Converge { .. }))
        && !lines.iter().any(heals_all)
        && facts.faults.lasting.is_empty()
        && facts.processes.downtimes.is_empty()
    {
        lines.insert(last, Statement::Do(Action::Heal(None)).into());
    }
    scenario
}

/// Whether a line is a plain `heal`, which ends all faults.
fn heals_all(line: &Line) -> bool {
    line.statement == Some(Statement::Do(Action::Heal(None)))
}

/// Counts each member's disk operations up to the first `heal`, which disarms all crash points.
/// Returns the name and the count of each selected member or application.
fn count_operations(
    scenario: &Loaded,
    options: &Options,
    choice: &Choice,
) -> Result<Vec<(String, u64)>, Usage> {
    let lines = &scenario.script.lines;
    let healed = lines.iter().position(heals_all).unwrap_or(lines.len());
    let until_healed = scenario.with_script(Script { lines: lines[..healed].to_vec() });
    let mut counts = Vec::new();
    let mut count = |world: &mut dyn World| {
        let simulation = world.simulation().expect("the world is deterministic");
        let members = (0..world.members().len()).map(MemberIndex);
        counts.extend(members.map(|member| simulation.disk(member).changes));
    };
    let case = Case { scenario: &until_healed, seed: options.seed, choice };
    let record = case.run_with(Probe { at_end: Some(&mut count), ..Probe::default() });
    let names: Vec<String> = record.history.members.iter().map(|name| name.0.clone()).collect();
    if let Some(unknown) = options.members.iter().find(|name| !names.contains(name)) {
        let meant = detsim::language::did_you_mean(unknown, names.iter().map(String::as_str));
        return Err(Usage(format!("--members: there is no member `{unknown}`{meant}")));
    }
    let counted = names.into_iter().zip(counts);
    Ok(counted.filter(|(name, _)| options.selects(name, &scenario.script)).collect())
}

/// The settings of the application with this name, or `None` if the script has no such application.
fn app_settings<'a>(script: &'a Script, app: &str) -> Option<&'a Settings> {
    script.statements().find_map(|statement| match statement {
        Statement::App { name, settings } if name == app => Some(settings),
        _ => None,
    })
}

/// The crash points that the command selects.
fn points<'a>(
    scenario: &Loaded,
    operations: &'a [(String, u64)],
    options: &Options,
) -> Vec<Point<'a>> {
    let mut points = Vec::new();
    for (member, count) in operations {
        // A script renames a file only once, so a random loss of unsynced data would often miss the
        // worst case, which `Names` forces. A server repeats its operations, and does not need
        // that.
        let is_app = app_settings(&scenario.script, member).is_some();
        let kinds = options.ending.iter().filter(|kind| is_app || **kind != CrashKind::Names);
        let is_selected = |at: &u32| match options.at {
            Operations::Every(step) => (at - 1) % step == 0,
            Operations::Only(only) => *at == only,
        };
        for at in (1..=*count as u32).filter(is_selected) {
            for &kind in kinds.clone() {
                let scenario = with_crash_point(scenario, member, at, kind, options.restart);
                points.push(Point { member, at, kind, scenario });
            }
        }
    }
    points
}

/// The scenario with a point's `kill-at` line. The line follows the member's declaration, and
/// precedes the next statement that may start a process.
fn with_crash_point(
    scenario: &Loaded,
    member: &str,
    at: u32,
    kind: CrashKind,
    downtime: Duration,
) -> Loaded {
    let crash_point =
        Action::KillAt(vec![Target::Name(member.to_owned())], Some(kind.crash_point(at, downtime)));
    let mut script = scenario.script.clone();
    let declares = |line: &Line| {
        matches!(&line.statement, Some(Statement::App { name, .. } | Statement::Member { name, .. })
            if name == member)
    };
    // A member of the `cluster` statement has no declaration of its own.
    let declared = script.lines.iter().position(declares).unwrap_or(0);
    let rest = Script { lines: script.lines.split_off(declared) };
    script
        .lines
        .extend(rest.with_above(Statement::Do(crash_point), |line| !is_declaration(line)).lines);
    let base = scenario.name.trim_end_matches(".scenario").trim_end_matches(".plan");
    let name = format!("{base}@{member}-{at}-{}", kind.name());
    Loaded { name, script: script.lenient(), ..scenario.clone() }
}

/// Whether a line only describes the run, and so cannot start a process.
fn is_declaration(line: &Line) -> bool {
    matches!(
        line.statement,
        None | Some(
            Statement::Needs(_)
                | Statement::Seed(_)
                | Statement::From(_)
                | Statement::Option(_)
                | Statement::Cluster { .. }
                | Statement::Member { .. }
                | Statement::App { .. }
        )
    )
}

#[cfg(test)]
mod tests;
