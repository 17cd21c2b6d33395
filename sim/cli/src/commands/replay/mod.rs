//! `detsim replay`: repeats one run, compares it with its record, and looks inside it.

mod original;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;
use detsim::run::planned_seed;
use detsim_campaign::bundle::{self, Bundle};
use detsim_campaign::folder::Folder;
use detsim_campaign::job::{Job, Keep, run_one};
use detsim_campaign::paths::{is_bundle, shown};
use detsim_campaign::progress::Goal;
use detsim_campaign::worlds::{Choice, LOOP};
use detsim_campaign::{Named, Usage, binary, evidence, header, inside, interrupt};
use detsim_record::words::{counted, seconds};
use detsim_record::{RunRecord, Time, Verdict};
use detsim_reports::{story, summary};
use detsim_results::run_summary::{RunSummary, json_line};

use self::original::Original;
use super::{explain, run};
use crate::args::{DemandArgs, FormatArgs, WorkerArgs, WorldArgs, time};
use crate::commands::nightly;
use crate::{console, output};

/// How many stacks of each host are printed without `--verbose`.
const STACKS: usize = 8;

#[derive(Args, Debug)]
pub struct Replay {
    /// A scenario's name or file, or the `.bundle`, `.plan`, `.json` or `.html` file of a run.
    plan: String,
    /// The seed, when the file does not name it.
    #[arg(long)]
    seed: Option<u64>,
    /// Look the scenario and seed up in this archive of `detsim nightly`, and say whether the
    /// replay has reproduced that night's run.
    #[arg(long, value_name = "DIR")]
    archive: Option<PathBuf>,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    demands: DemandArgs,
    /// Ignore the scenario's `expect finding` and `allow finding` lines, so that a violation which
    /// it causes on purpose fails the run.
    #[arg(long)]
    fail_on_findings: bool,
    /// Also explain the violations that follow from the main one, and list what was checked. With
    /// --stop-at, list all goroutines.
    #[arg(long, short, conflicts_with = "json")]
    verbose: bool,
    #[command(flatten)]
    format: FormatArgs,
    /// Write the event trace to this file, one event per line.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Look inside the run at this simulated time (`2.5s`), or at its `finding`. This prints the
    /// members' goroutines, and saves their disks for `etcdutl` and `bbolt`.
    #[arg(long, value_name = "TIME", value_parser = moment, conflicts_with = "json")]
    stop_at: Option<Moment>,
    /// With --stop-at: attach gdb to this member or application instead, and let the run go on.
    #[arg(long, value_name = "MEMBER", requires = "stop_at")]
    gdb: Option<String>,
    /// Save the run as a bundle, which replays on another machine.
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    /// Put the run's servers, applications, libraries and files into that bundle.
    #[arg(long, requires = "bundle")]
    with_files: bool,
    /// Run the programs of a bundle without asking.
    #[arg(long, short)]
    yes: bool,
}

#[derive(Clone, Copy, Debug)]
enum Moment {
    At(Time),
    Finding,
}

fn moment(text: &str) -> Result<Moment, String> {
    match time(text) {
        Ok(time) => Ok(Moment::At(Time::ZERO.after(time))),
        Err(_) if text == "finding" => Ok(Moment::Finding),
        Err(_) => Err("expected `finding`, or a time above zero like `2.5s`".to_owned()),
    }
}

pub(crate) fn replay(command: &Replay) -> Result<u8, Usage> {
    if let Some(file) =
        command.bundle.as_ref().filter(|it| it.extension() != Some("bundle".as_ref()))
    {
        return Err(Usage(format!("--bundle: the name {} must end in .bundle", shown(file))));
    }
    let (mut named, recorded) = find(command)?;
    let original = match &command.archive {
        Some(archive) => Some(look_up(archive, &mut named)?),
        None => recorded.map(Original::of_record),
    };
    warn_of_other_version(&mut named, original.as_ref());
    if command.fail_on_findings {
        named.loaded.forbid_findings();
    }
    let job = named.job()?;
    let choice = &named.choice;
    if command.stop_at.is_some() || command.bundle.is_some() {
        choice.require_deterministic("--stop-at and --bundle")?;
    }
    let keep = if command.trace.is_some() { Keep::Trace } else { Keep::Nothing };
    let gate = command.demands.gate(job.scenario, &command.world.defects.file)?;
    let (mut record, trace) = run_with_progress(&job, choice, keep, &command.format)?;
    inside::explain_hang(&job, choice, &mut record);
    if let Some(file) = &command.trace {
        run::write_trace(file, &trace)?;
    }
    let is_as_recorded =
        original.as_ref().is_some_and(|then| then.run.trace_hash == record.trace_hash);
    let mut again = match is_as_recorded && is_bundle(Path::new(&command.plan)) {
        true => detsim_results::command::line([&*output::program(), "replay", &command.plan]),
        false => output::replay_command(job.scenario, &record, choice),
    };
    again.extend(command.fail_on_findings.then_some(" --fail-on-findings"));
    if let Err(Usage(what)) = keep_replay(&record, &again) {
        eprintln!("{what}");
    }
    if let Some(file) = &command.bundle {
        bundle::save(file, &record, choice, command.with_files)?;
        eprintln!("the bundle is {}", shown(file));
    }
    gate.judge_one(&mut record, choice);
    let comparison = compare(command, &named, original.as_ref(), &mut record);
    let summary = || RunSummary { command: again.clone(), ..RunSummary::of(&record) };
    command.format.write_junit(|| output::junit(&[summary()], &[]))?;
    if command.format.json {
        comparison.iter().for_each(|line| eprintln!("{line}"));
        println!("{}", json_line(&record, &again));
        return Ok(record.verdict.exit_code());
    }
    let detail = if command.verbose { story::Detail::Verbose } else { story::Detail::Brief };
    print!("{}", story::render(&record, detail));
    comparison.iter().for_each(|line| println!("{line}"));
    match command.stop_at {
        Some(moment) => look(command, moment, &job, choice, &record)?,
        None if record.verdict > Verdict::Accepted => println!("{again}"),
        None if !record.expected.is_empty() => {
            println!("With `--fail-on-findings`, the expected violation fails the run.");
        }
        None => {}
    }
    Ok(record.verdict.exit_code())
}

/// Does the run, unless a signal arrives. Its world can then still remove its files.
fn run_with_progress(
    job: &Job<'_>,
    choice: &Choice,
    keep: Keep,
    format: &FormatArgs,
) -> Result<(RunRecord, Vec<String>), Usage> {
    let worker = WorkerArgs { jobs: Some(1) }.get();
    let mut pool = worker.begin(Goal { runs: Some(1), ..Goal::default() });
    let mut done = None;
    interrupt::defer();
    pool.run([job].into_iter(), |job| run_one(job, choice, keep), |run, _| done = Some(run));
    interrupt::stop_deferring();
    if done.is_none() {
        format.write_junit(|| output::junit(&[], &[]))?;
    }
    done.ok_or_else(|| Usage("interrupted: the run was abandoned".to_owned()))
}

/// Keeps a replay with real servers that found something, for their logs, and because in real time
/// the next one would be another run. Says on standard error where it is.
fn keep_replay(record: &RunRecord, command: &str) -> Result<(), Usage> {
    let mut run_summary = RunSummary { command: command.to_owned(), ..RunSummary::of(record) };
    if run_summary.servers.is_empty() || !run_summary.has_failed() && record.expected.is_empty() {
        return Ok(());
    }
    let folder = Folder::open(None, "replay")?;
    eprintln!("{}", evidence::keep_run(&folder, record, &mut run_summary)?);
    let location = shown(folder.path());
    summary::evidence(&run_summary, &location).iter().for_each(|line| eprintln!("{line}"));
    Ok(())
}

/// The run that the command names, and its earlier record if there is one.
fn find(command: &Replay) -> Result<(Named, Option<RunRecord>), Usage> {
    let path = Path::new(&command.plan);
    if is_bundle(path) {
        let bundle = Bundle::read(path)?;
        confirm(path, &bundle.programs(), command.yes)?;
        let folder = Folder::open(None, "replay")?;
        eprintln!("the bundle's plan is {}", shown(&folder.path().join(Bundle::PLAN)));
        let named = bundle.unpack(&folder, &command.world.options()?)?;
        console::warn(&named.choice);
        return Ok((Named { seed: command.seed.or(named.seed), ..named }, Some(bundle.record)));
    }
    let named = command.world.find_run(&command.plan, command.seed)?;
    if explain::is_record(path) {
        return Ok((named, Some(explain::read_record(path)?)));
    }
    // A report keeps a record beside its plan and its page. An edited plan is another run.
    let beside = explain::read_record(&path.with_extension("json")).ok();
    let statements = |plan: &str| String::from_iter(plan.lines().filter(|it| !it.starts_with('#')));
    let beside = beside.filter(|it| statements(&it.plan) == statements(&named.loaded.text()));
    Ok((named, beside))
}

/// Lists the programs of a bundle, and asks whether they may run, unless it `is_trusted`.
fn confirm(file: &Path, programs: &[String], is_trusted: bool) -> Result<(), Usage> {
    if programs.is_empty() {
        return Ok(());
    }
    eprintln!("{} runs these programs, with your permissions:", shown(file));
    programs.iter().for_each(|it| eprintln!("  {}", it.replace(char::is_control, "?")));
    let mut answer = String::new();
    if !is_trusted && io::stdin().is_terminal() {
        eprint!("Run them? [y/N] ");
        io::stdin().read_line(&mut answer).map_err(|error| Usage(error.to_string()))?;
    }
    if !is_trusted && !matches!(&*answer.trim().to_lowercase(), "y" | "yes") {
        return Err(Usage("Nothing was run. If you trust the bundle, add --yes.".to_owned()));
    }
    Ok(())
}

/// Finds the archive's run of what the command names, and has the replay hash what that has hashed.
fn look_up(archive: &Path, named: &mut Named) -> Result<Original, Usage> {
    named.choice.require_deterministic("--archive")?;
    let (night, result) = nightly::find_run(archive, &named.loaded.name, named.job()?.seed)?;
    let run = result.summary;
    let refuse =
        |what| Err(Usage(format!("--archive: in night {}, this seed {what}", night.number)));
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

/// Says so before the run if it was recorded with another simulation version.
fn warn_of_other_version(named: &mut Named, original: Option<&Original>) {
    let (recorder, seed) = match original {
        Some(original) => (original.recorded_by.clone(), Some(original.run.seed)),
        None => (named.loaded.recorded_by.clone(), planned_seed(&named.loaded.script)),
    };
    let recorder = recorder.filter(|_| seed == named.seed && named.choice.is_deterministic());
    if let Some(change) = recorder.and_then(|recorder| binary::build().change_since(&recorder)) {
        eprintln!("this run may differ from the recorded one: {change}");
        named.choice.difference.get_or_insert(change);
    }
}

/// Compares a replay with its original, and returns what to say of that. A replay that passes as
/// another run becomes undecided, because it has not shown that the failure is gone.
fn compare(
    command: &Replay,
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
                eprintln!(
                    "without this plan's record, detsim cannot tell whether this is the same run"
                );
            }
            return None;
        }
    };
    let difference = difference + &cause.unwrap_or_default();
    // Whoever names another release, world or seed asks for another run.
    let WorldArgs { world, server, .. } = &command.world;
    // A plan of the loop world names no world.
    let has_left_loop = header::read(&loaded.story) == Ok(None) && replay.world != LOOP;
    let is_elsewhere = choice.replacement.is_some()
        || original.map_or(has_left_loop, |then| then.run.world != replay.world);
    let is_meant = is_elsewhere && (world.is_some() || !server.is_empty())
        || original.is_some_and(|then| then.run.seed != replay.seed);
    if is_meant || !has_passed {
        return Some(difference);
    }
    replay.verdict = Verdict::Undecided;
    replay.reason = format!("nothing failed, but {difference}");
    None
}

/// Prints the hosts' goroutines and saves their disks, or starts gdb.
fn look(
    command: &Replay,
    moment: Moment,
    job: &Job<'_>,
    choice: &Choice,
    record: &RunRecord,
) -> Result<(), Usage> {
    let at = match moment {
        Moment::At(time) => Some(time),
        Moment::Finding => inside::time_of_finding(record),
    };
    let at =
        at.ok_or_else(|| Usage("--stop-at: the run has no finding; name a time".to_owned()))?;
    if let Some(host) = &command.gdb {
        return inside::debug(job, choice, at, host);
    }
    let hosts = inside::hosts_at(job, choice, at)?;
    let folder = Folder::open(None, "replay")?;
    for host in &hosts {
        let path = shown(&folder.path().join(&host.stem));
        host.save(&folder).map_err(|error| Usage(format!("{path}: {error}")))?;
        println!("\n{} at {} s", host.name.0, seconds(at.0, 6));
        println!("  disk: {}", if host.files.is_empty() { "empty" } else { &path });
        let stacks = host.goroutines();
        if !stacks.is_empty() {
            println!("  goroutines: {path}.goroutines");
        }
        let listed = if command.verbose { stacks.len() } else { STACKS.min(stacks.len()) };
        stacks[..listed]
            .iter()
            .for_each(|it| println!("  {:>4}  {:<20} {}", it.count, it.state, it.place));
        if listed < stacks.len() {
            println!("        and {}", counted(stacks.len() - listed, "more stacks"));
        }
    }
    if let Some(host) = hosts.first().filter(|_| !choice.servers().is_empty()) {
        println!("\nTo debug a member from this moment on, add `--gdb {}`.", host.name.0);
    }
    Ok(())
}
