//! `detsim enumerate`: crashes a member at each disk operation of a scenario in turn. Operations
//! are those that modify or sync any of a member's files, in device order. A crash point is one
//! operation of one member with one kind of crash: a kill after it, a power loss after it, or a
//! power loss halfway through it, which may tear a write.
//!
//! Each point runs the same script with a `kill-at` line added before anything starts, so a failure
//! is saved as an ordinary plan. Up to the crash, the run is identical to the crash-free run. Data
//! loss is detected by the script's checkers and by comparison with the crash-free run. A plan
//! replay lacks that comparison; to reproduce its findings, enumerate the single point.
#![allow(clippy::disallowed_types, reason = "points per second are of real time")]

mod scripts;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use detsim::check::{self, Uninterrupted};
use detsim::fault::{CrashPoint, CrashTrigger, Side};
use detsim::language::Script;
use detsim::language::ast::{Action, Line, Statement, Target};
use detsim::language::value::{duration, show_duration};
use detsim_campaign::folder::Folder;
use detsim_campaign::job::{Job, Keep, draw, inspect, run_in};
use detsim_campaign::library::{Library, Loaded};
use detsim_campaign::paths::shown;
use detsim_campaign::progress::Goal;
use detsim_campaign::worlds::Choice;
use detsim_campaign::{Usage, interrupt};
use detsim_record::words::counted;
use detsim_record::{FaultKind, LastingFault, MemberIndex, RunRecord, Time, Verdict};
use detsim_results::command;
use detsim_results::run_summary::{RunSummary, json_line};
use detsim_results::tally::Tally;

use self::scripts::ScriptOperations;
use crate::args::{CampaignArgs, DemandArgs, WorldArgs};
use crate::console;
use crate::output::{junit, overruled, own_case, program};

/// Maximum number of points listed per kind of failure.
const SHOWN_MAX: usize = 10;

/// What to enumerate.
#[derive(Args, Debug)]
pub struct Enumerate {
    /// A scenario's name or file.
    pub scenario: String,
    /// The seed.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    #[command(flatten)]
    pub world: WorldArgs,
    #[command(flatten)]
    pub demands: DemandArgs,
    /// Members or applications to crash, each at its own disk operations. A member brings the
    /// applications on its host. Default: all.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub members: Vec<String>,
    /// How a member crashes.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = CrashKind::ALL)]
    pub ending: Vec<CrashKind>,
    /// Crash only at every nth operation.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub every: u64,
    /// Crash only at the operation with this number.
    #[arg(long, value_name = "N", conflicts_with = "every")]
    pub at: Option<u32>,
    /// Time budget: `10m`. The renames, removals and syncs of scripts are tried first.
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub budget: Option<Duration>,
    /// How long a member stays down.
    #[arg(long, value_name = "DURATION", default_value = "200ms", value_parser = time)]
    pub back: Duration,
    #[command(flatten)]
    pub campaign: CampaignArgs,
}

impl Enumerate {
    /// Every crash point of a scenario, with seed 1.
    pub fn new(scenario: &str) -> Enumerate {
        crate::args::defaults(&["--".as_ref(), scenario.as_ref()])
    }
}

/// The result of an enumeration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Enumerated {
    /// How many crash points were run.
    pub points: usize,
    /// How many of them failed.
    pub failed: usize,
    /// That of the worst run.
    pub exit_code: u8,
}

/// How a member crashes at an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CrashKind {
    /// The process is killed after the operation.
    Kill,
    /// The host loses power after the operation.
    Power,
    /// The host loses power halfway through the operation.
    Torn,
    /// Only for applications: like `power`, but all names survive, and no unsynced data.
    Names,
}

impl CrashKind {
    const ALL: [CrashKind; 4] =
        [CrashKind::Kill, CrashKind::Power, CrashKind::Torn, CrashKind::Names];

    fn name(self) -> &'static str {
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

    /// The crash point that crashes a member at disk operation `count`, counted from 1.
    fn crash_point(self, count: u32, back: Duration) -> CrashPoint {
        let side = if self == CrashKind::Torn { Side::Within } else { Side::After };
        let power = self != CrashKind::Kill;
        let names_only = self == CrashKind::Names;
        CrashPoint {
            side,
            occasion: CrashTrigger::Disk,
            count,
            power,
            names_only,
            back: Some(back),
        }
    }
}

/// A crash point: a member, a disk operation and a kind of crash.
struct Point<'a> {
    member: &'a str,
    at: u32,
    ending: CrashKind,
    /// The scenario with the `kill-at` line added.
    scenario: Loaded,
}

impl Point<'_> {
    /// The command that runs only this point.
    fn command(&self, command: &Enumerate, choice: &Choice) -> String {
        let seed = command.seed.to_string();
        let at = self.at.to_string();
        let back = show_duration(command.back);
        let program = program();
        let world = choice.arguments_for(&self.scenario);
        let words = [
            program.as_str(),
            "enumerate",
            &command.scenario,
            "--seed",
            &seed,
            "--members",
            self.member,
            "--ending",
            self.ending.name(),
            "--at",
            &at,
            "--back",
            &back,
        ];
        command::line(words.into_iter().chain(world.iter().map(String::as_str)))
    }
}

fn time(text: &str) -> Result<Duration, String> {
    duration(text)
        .ok_or_else(|| format!("expected a duration like `200ms` or `1s`, found `{text}`"))
}

/// Runs a scenario once for every point.
///
/// # Errors
///
/// If the scenario cannot be read or does not pass unmodified, or an option names nothing in it.
pub fn enumerate(command: &Enumerate) -> Result<Enumerated, Usage> {
    let scenario = Library::find().one(&command.scenario)?;
    if command.every == 0 {
        return Err(Usage("--every: expected a positive number".to_owned()));
    }
    let choice = command.world.choose(&scenario)?;
    choice.require_deterministic("enumerate")?;
    let choice = choice.of(&scenario.name).with_checkpoints();
    let scenario = draw(&choice, &scenario, command.seed)?.into_owned();
    let gate = command.demands.gate(&scenario, &command.world.defects.file)?;
    let whole = uninterrupted(&scenario, command, &choice)?;
    let scenario = with_heal(scenario, &whole);
    let operations = operations(&scenario, command, &choice)?;
    let listed: Vec<String> =
        operations.iter().map(|(name, count)| format!("{name} {count}")).collect();
    let format = command.campaign.format();
    let name = &scenario.name;
    format.say(&format!(
        "{name} with seed {}: disk operations of {}",
        command.seed,
        listed.join(", ")
    ));
    let mut points = points(&scenario, &operations, command);
    let scripted = ScriptOperations::of(&whole);
    points.sort_by_key(|point| scripted.rank(point.member, point.at));
    if let (Some(at), true) = (command.at, points.is_empty()) {
        return Err(Usage(format!("--at: there is no disk operation {at}")));
    }

    let campaign = command.campaign.open("enumerate", gate)?;
    let mut results = Results { folder: &campaign.folder, runs: Vec::new(), healed: 0 };
    let began = Instant::now();
    let reference = Uninterrupted::new(&whole);
    let compared = |point: &Point<'_>| {
        let mut record = run_in(&choice, &point.scenario, command.seed);
        compare(&reference, &mut record);
        record
    };
    let goal = Goal { runs: Some(points.len() as u64), time: command.budget, least: 1 };
    campaign.run_each(
        points.iter(),
        goal,
        |point| (point, compared(point)),
        |(point, record)| {
            let interrupted = scripted
                .describe(point.member, point.at)
                .map(|what| format!("{} {what}. ", point.ending.sentence()));
            let again = results.add(&record, point.command(command, &choice), interrupted);
            if format.json {
                let demanded = campaign.gate.as_demanded(&record, &choice);
                console::suspend(|| println!("{}", json_line(&demanded, again)));
            }
            record.verdict
        },
    );
    let seconds = began.elapsed().as_secs_f64().max(0.001);
    // What is demanded, is demanded of the scenario and not of each point.
    let renamed = |run: &RunSummary| RunSummary { scenario: name.clone(), ..run.clone() };
    let mut judged = Vec::from_iter(results.runs.iter().map(renamed));
    let worst = campaign.gate.judge(&mut judged, &choice);
    let nothing = "No crash point was selected.".to_owned();
    let own = points.is_empty().then(|| own_case(name, Verdict::Undecided, nothing));
    if format.json {
        eprint!("{}", overruled(&judged));
    } else {
        results.print(&judged, points.len(), seconds);
    }
    for (case, run) in judged.iter_mut().zip(&results.runs) {
        case.scenario.clone_from(&run.scenario);
    }
    let code = own.as_ref().map_or(worst, |case| case.verdict).exit_code();
    let exit_code = format.finish(&campaign, code, || junit(&judged, own.as_slice()));
    Ok(Enumerated { points: judged.len(), failed: results.failed().count(), exit_code })
}

fn print_summary(runs: &[RunSummary], seconds: f64) {
    let tally = Tally::of(runs);
    let rate = runs.len() as f64 / seconds;
    println!("{}{}", overruled(runs), tally.lines().join("\n"));
    if let Some(run) = runs.iter().find(|run| run.verdict == Verdict::Skipped) {
        println!("{} skipped, the first because {}", tally.skipped, run.explanation);
    }
    let all = counted(runs.len(), "crash points");
    let digits = usize::from(rate < 10.0);
    println!("{} of {all} passed, {rate:.digits$} per second", tally.passed);
}

/// The enumerated crash point. The scenario's own ones come after it.
fn crash_point(record: &RunRecord) -> Option<&LastingFault> {
    record.history.facts().faults.of_kind(FaultKind::CrashPoint).next()
}

/// Whether the point's crash happened.
fn has_crashed(record: &RunRecord) -> bool {
    crash_point(record).is_some_and(|point| point.ended_in_crash)
}

/// Compares a point's run with the crash-free run, and adds any findings.
fn compare(reference: &Uninterrupted<'_>, record: &mut RunRecord) {
    if matches!(record.verdict, Verdict::Harness | Verdict::Skipped) {
        return;
    }
    let until = crash_point(record).map_or(Time::NEVER, |point| point.to);
    let found = reference.compare(record, until);
    // The comparison is a check, also of a script that has none.
    record.is_vacuous = false;
    record.findings.extend(found);
    detsim_record::diagnosis::rank(record);
}

/// Runs the unmodified scenario, which must pass.
fn uninterrupted(
    scenario: &Loaded,
    command: &Enumerate,
    choice: &Choice,
) -> Result<RunRecord, Usage> {
    let record = run_in(choice, scenario, command.seed);
    if !record.verdict.is_green() {
        let why = match record.reason.as_str() {
            "" => record.signature.clone(),
            reason => reason.to_owned(),
        };
        let what =
            format!("{} with seed {} must pass without a crash", scenario.name, command.seed);
        return Err(Usage(format!("{what}: {} {why}", record.verdict.name())));
    }
    Ok(record)
}

/// Adds a `heal` before the closing `converge` of a scenario whose run had no fault. It has no use
/// for one by itself, but a crash point must be disarmed before recovery can be checked.
fn with_heal(mut scenario: Loaded, whole: &RunRecord) -> Loaded {
    let heal = Some(Statement::Do(Action::Heal(None)));
    let facts = whole.history.facts();
    let lines = &mut scenario.script.lines;
    let is_step = |line: &Line| {
        !matches!(line.statement, None | Some(Statement::Check { .. })) || line.repeat.is_some()
    };
    if let Some(last) = lines.iter().rposition(is_step)
        && matches!(lines[last].statement, Some(Statement::Converge { .. }))
        && lines.iter().all(|line| line.statement != heal)
        && facts.faults.lasting.is_empty()
        && facts.processes.downtimes.is_empty()
    {
        lines.insert(last, Line { statement: heal, ..Line::default() });
    }
    scenario
}

/// Counts each member's disk operations up to the first `heal`, which disarms all crash points.
fn operations(
    scenario: &Loaded,
    command: &Enumerate,
    choice: &Choice,
) -> Result<Vec<(String, u64)>, Usage> {
    let lines = &scenario.script.lines;
    let heals = |line: &Line| line.statement == Some(Statement::Do(Action::Heal(None)));
    let healed = lines.iter().position(heals).unwrap_or(lines.len());
    let until_healed = Loaded::new(&scenario.name, Script { lines: lines[..healed].to_vec() });
    let job = Job { scenario: &until_healed, seed: command.seed };
    let (record, counts): (_, Vec<u64>) = inspect(&job, choice, Keep::Nothing, |world, members| {
        (0..members).map(|member| world.disk(MemberIndex(member)).changes).collect()
    });
    let names: Vec<String> = record.history.members.into_iter().map(|name| name.0).collect();
    if let Some(unknown) = command.members.iter().find(|name| !names.contains(name)) {
        let meant = detsim::language::did_you_mean(unknown, names.iter().map(String::as_str));
        return Err(Usage(format!("--members: there is no member `{unknown}`{meant}")));
    }
    let counted = names.into_iter().zip(counts);
    let is_named = |name: &str| command.members.iter().any(|it| it == name);
    // The number of `--at` is that of one process's operation.
    let is_brought = |app: &String| {
        command.at.is_none()
            && scenario.script.statements().any(|(_, it)| {
                matches!(it, Statement::App { name, settings }
                if name == app && settings.text("on").is_some_and(is_named))
            })
    };
    let is_selected = |it: &String| command.members.is_empty() || is_named(it) || is_brought(it);
    Ok(counted.filter(|(name, _)| is_selected(name)).collect())
}

/// The crash points that the command selects.
fn points<'a>(
    scenario: &Loaded,
    operations: &'a [(String, u64)],
    command: &Enumerate,
) -> Vec<Point<'a>> {
    let mut points = Vec::new();
    for (member, count) in operations {
        // A script renames a file once, so a random loss would often miss that. A server does it
        // again and again.
        let mut statements = scenario.script.statements();
        let is_app =
            statements.any(|it| matches!(it.1, Statement::App { name, .. } if name == member));
        let endings = command.ending.iter().filter(|it| is_app || **it != CrashKind::Names);
        let all = (1..=*count as u32).step_by(command.every as usize);
        for at in all.filter(|at| command.at.is_none_or(|only| only == *at)) {
            points.extend(endings.clone().map(|&ending| {
                let scenario = with_end(scenario, member, at, ending, command.back);
                Point { member, at, ending, scenario }
            }));
        }
    }
    points
}

/// The scenario with a point's `kill-at` line.
fn with_end(scenario: &Loaded, member: &str, at: u32, ending: CrashKind, back: Duration) -> Loaded {
    let crash_point =
        Action::KillAt(vec![Target::Name(member.to_owned())], Some(ending.crash_point(at, back)));
    let mut script = scenario.script.clone();
    let declares = |line: &Line| {
        matches!(&line.statement, Some(Statement::App { name, .. } | Statement::Member { name, .. })
            if name == member)
    };
    let declared = script.lines.iter().position(declares).unwrap_or(0);
    let rest = Script { lines: script.lines.split_off(declared) };
    script.lines.extend(rest.with(Statement::Do(crash_point), |line| !is_before_all(line)).lines);
    let base = scenario.name.trim_end_matches(".scenario").trim_end_matches(".plan");
    let name = format!("{base}@{member}-{at}-{}", ending.name());
    Loaded { name, script, ..scenario.clone() }
}

/// Whether a line comes before any process is started.
fn is_before_all(line: &Line) -> bool {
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

/// The runs of the points so far.
struct Results<'a> {
    folder: &'a Folder,
    runs: Vec<RunSummary>,
    /// How many points came after the script had healed all faults.
    healed: usize,
}

impl Results<'_> {
    /// Adds a run, and saves it if it failed. Returns the command that repeats it. `alone` is the
    /// one that enumerates only its point.
    fn add(&mut self, record: &RunRecord, alone: String, interrupted: Option<String>) -> &str {
        self.healed += usize::from(record.verdict != Verdict::Skipped && !has_crashed(record));
        let mut summary = RunSummary { command: alone, ..RunSummary::of(record) };
        if summary.has_failed() {
            summary.explanation.insert_str(0, &interrupted.unwrap_or_default());
            let name = self.folder.name(record);
            if record.findings.iter().any(|finding| finding.checker != check::UNINTERRUPTED) {
                let plan = self.folder.path().join(format!("{name}.plan"));
                summary.command = command::line([program().as_str(), "replay", &shown(&plan)]);
            }
            self.folder.note(self.folder.keep(&name, record, &mut summary));
        }
        &self.runs.push_mut(summary).command
    }

    fn failed(&self) -> impl Iterator<Item = &RunSummary> {
        self.runs.iter().filter(|run| run.has_failed())
    }

    /// Prints the failures by kind, a summary of the `judged` runs, and a command to replay.
    fn print(&self, judged: &[RunSummary], points: usize, seconds: f64) {
        let mut by_kind: BTreeMap<&str, Vec<&RunSummary>> = BTreeMap::new();
        self.failed().for_each(|run| by_kind.entry(run.failure()).or_default().push(run));
        for (kind, runs) in by_kind {
            println!("\n{kind}: {}", counted(runs.len(), "points"));
            for run in runs.iter().take(SHOWN_MAX) {
                println!("  {}: {}", run.scenario, run.explanation);
            }
        }
        print_summary(judged, seconds);
        if interrupt::is_requested() {
            println!("interrupted: the scenario has {}", counted(points, "points"));
        } else if judged.len() < points {
            println!(
                "the budget left {} of {} untried",
                points - judged.len(),
                counted(points, "points")
            );
        }
        if self.healed > 0 {
            let why = "the script had healed all faults by then";
            println!("{} of the crash points had no effect: {why}", self.healed);
        }
        let order = |run: &&RunSummary| (std::cmp::Reverse(run.verdict), run.operations);
        if let Some(first) = self.failed().min_by_key(order) {
            println!("{}\n{}", shown(self.folder.path()), first.command);
        }
    }
}

#[cfg(test)]
mod tests;
