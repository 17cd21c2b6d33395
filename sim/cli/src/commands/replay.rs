//! `detsim replay`: repeats one run, and reports on it or compares it with another.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use detsim_jobs::engine::files::write;
use detsim_jobs::engine::{About, Context, Generation, Store, Usage, inside, interrupt, shown};
use detsim_jobs::replay::{self, Difference, Options, Replayed, Source};
use detsim_record::Time;
use detsim_record::words::{counted, seconds};
use detsim_reports::json_line::json_line;
use detsim_reports::story;

use crate::args::{CriteriaArgs, FormatArgs, HardwareArgs, WorldArgs, configured, time};
use crate::output;

/// How many stacks of each host are printed without `--verbose`.
const STACKS_MAX: usize = 8;

const SECURITY_NOTICE: &str = "A member exited unexpectedly or hung, which an attacker may be \
    able to use. Unless its settings were wrong, report this privately to security@etcd.io.";

/// The options of a plain replay. They conflict with those that write a report or compare two runs.
const PLAIN: [&str; 7] = ["archive", "verbose", "json", "junit", "trace", "stop_at", "bundle"];

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("report").multiple(true).conflicts_with_all(PLAIN))]
#[command(group = ArgGroup::new("comparison")
    .multiple(true)
    .conflicts_with_all(PLAIN)
    .conflicts_with("report"))]
pub struct Replay {
    /// A scenario, `swarm`, or a run's bundle, plan, record or report.
    run: Option<String>,
    /// The second run, for `--diff`.
    #[arg(requires = "diff", conflicts_with = "without")]
    other: Option<String>,
    /// The seed. It overrides the one that the file names.
    #[arg(long)]
    seed: Option<u64>,
    /// For a generated scenario: the `--faults` of its sweep.
    #[arg(long, value_name = "TIME", value_parser = time)]
    faults: Option<Duration>,
    /// For a generated scenario: the `--reproduce` of its sweep.
    #[arg(long, value_name = "DEFECTS")]
    reproduce: Option<String>,
    /// Write an HTML report, and print only its path.
    ///
    /// The report shows the timeline and the findings. If you name a record (`.json`), it is read
    /// and not run again. The exit code is 0, whatever the verdict.
    #[arg(long, group = "report")]
    explain: bool,
    /// Like `--explain`, and also find when the failure became inevitable, and which source of
    /// randomness decided it. The run is repeated with new random choices from different moments
    /// on. TIME limits this search. Default: one minute.
    #[arg(long, value_name = "TIME", value_parser = time, num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "1m", group = "report")]
    certainty: Option<Duration>,
    /// Like `--explain`, but write the report to this file. Default: a new directory in
    /// `detsim-out/explain` (`reports/out/explain` inside detsim's repository).
    #[arg(long = "out", short = 'o', value_name = "FILE", group = "report")]
    report_file: Option<PathBuf>,
    /// Write a bug report for etcd's maintainers.
    ///
    /// The directory must be empty. detsim writes `issue.md` into it. If possible, it adds a script
    /// that shows the bug without detsim, and tries that script on real processes, on loopback.
    #[arg(long, value_name = "DIR", conflicts_with_all = PLAIN)]
    #[arg(conflicts_with_all = ["report", "comparison"])]
    export: Option<PathBuf>,
    /// Show where the run and OTHER begin to differ.
    ///
    /// If you name a record (`.json`), it is read and not run again. The exit code is 0, whether or
    /// not the runs differ.
    #[arg(long, group = "comparison")]
    diff: bool,
    /// Show what changes without the lines that have TEXT.
    ///
    /// Every statement that contains the text is left out. The option can be repeated.
    #[arg(long, value_name = "TEXT", group = "comparison")]
    without: Vec<String>,
    /// Look inside the run at `2.5s`, or its `finding`.
    ///
    /// This prints the members' goroutines, and saves their disks for `etcdutl` and `bbolt`.
    #[arg(long, value_name = "TIME", value_parser = moment, conflicts_with = "json")]
    stop_at: Option<Moment>,
    /// With --stop-at: attach gdb to this member or application instead, and let the run go on.
    #[arg(long, value_name = "MEMBER", requires = "stop_at")]
    gdb: Option<String>,
    /// Save the run, to replay it on another machine.
    #[arg(long, value_name = "FILE", value_parser = bundle)]
    bundle: Option<PathBuf>,
    /// Put the run's servers, applications, libraries and files into the bundle too.
    #[arg(long, requires = "bundle")]
    with_files: bool,
    /// Run the programs of a bundle without asking.
    #[arg(long, short)]
    yes: bool,
    /// Look up the scenario and seed in this archive of `detsim nightly`, and say whether the
    /// replay reproduces the archived run.
    #[arg(long, value_name = "DIR")]
    archive: Option<PathBuf>,
    /// Also explain the violations that follow from the main one, and list what was checked. With
    /// --stop-at, list all goroutines.
    #[arg(long, short, conflicts_with = "json")]
    verbose: bool,
    /// Write the event trace to this file, one event per line.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    criteria: CriteriaArgs,
    #[command(flatten)]
    format: FormatArgs,
    #[command(flatten)]
    hardware: HardwareArgs,
}

#[derive(Clone, Copy, Debug)]
enum Moment {
    At(Time),
    Finding,
}

fn moment(text: &str) -> Result<Moment, &'static str> {
    match time(text) {
        Ok(time) => Ok(Moment::At(Time::ZERO.after(time))),
        Err(_) if text == "finding" => Ok(Moment::Finding),
        Err(_) => Err("expected `finding`, or a time above zero like `2.5s`"),
    }
}

fn bundle(text: &str) -> Result<PathBuf, &'static str> {
    if text.ends_with(".bundle") { Ok(text.into()) } else { Err("the name must end in .bundle") }
}

pub fn replay(context: &Context, command: &Replay) -> Result<u8, Usage> {
    let context = &configured(context, &[&command.world, &command.hardware, &command.criteria])?;
    let Some(name) = command.run.clone() else {
        let seed = command.seed.map_or("N".to_owned(), |seed| seed.to_string());
        let example = context.command(&["replay", "swarm", "--seed", &seed], &[]);
        return Err(Usage(format!(
            "name a scenario or a file to replay. For a seed of a sweep or a nightly run, use \
             `{example}`"
        )));
    };
    let generation = Generation { faults: command.faults, reproduce: command.reproduce.clone() };
    let source = &Source { name, seed: command.seed, generation, is_trusted: command.yes };
    if command.diff || !command.without.is_empty() {
        let other = command.other.as_deref();
        print_difference(&replay::diff(context, source, other, &command.without)?);
    } else if command.explain || command.certainty.is_some() || command.report_file.is_some() {
        let file = command.report_file.as_deref();
        let explained = replay::explain(context, source, command.certainty, file)?;
        if command.certainty.is_some() {
            println!("{}", story::certainty::render(&explained.record));
        }
        println!("{}", shown(&explained.file));
    } else if let Some(directory) = &command.export {
        let exported = replay::export(context, source, directory)?;
        println!("{}", exported.reproduction);
        if exported.is_sensitive {
            println!("{SECURITY_NOTICE}");
        }
        for file in &exported.files {
            println!("{}", shown(file));
        }
    } else {
        return replay_and_print(context, source, command);
    }
    Ok(interrupt::exit_code(0))
}

/// Replays the run, prints what happened, and returns the exit code of its verdict.
fn replay_and_print(context: &Context, source: &Source, command: &Replay) -> Result<u8, Usage> {
    let format = &command.format;
    let options = Options {
        archive: command.archive.clone(),
        keeps_trace: command.trace.is_some(),
        bundle: command.bundle.clone(),
        with_files: command.with_files,
    };
    let replayed = replay::replay(context, source, &options);
    // An interrupt ends the replay with an error. The JUnit report then has one case that says so.
    if replayed.is_err() && interrupt::is_requested() {
        format.write_junit(|| output::junit(&[], &[]))?;
    }
    let replayed = &replayed?;
    let Replayed { outcome, trace, comparison, .. } = replayed;
    let (record, summary) = (outcome.record(), outcome.summary());
    if let Some(file) = &command.trace {
        write(file, trace.join("\n") + "\n")?;
    }
    format.write_junit(|| output::junit(std::slice::from_ref(summary), &[]))?;
    if !format.json {
        let detail = if command.verbose { story::Detail::Verbose } else { story::Detail::Brief };
        print!("{}", story::render(record, detail));
    }
    if let Some(line) = comparison {
        format.say(line);
    }
    match command.stop_at {
        Some(moment) => inspect(command, moment, replayed)?,
        None if format.json => println!("{}", json_line(summary, &outcome.details())),
        None if summary.has_failed() => println!("{}", summary.command),
        None if !record.expected.is_empty() => {
            println!("With `--fail-on findings`, the expected violation fails the run.");
        }
        None => {}
    }
    Ok(record.verdict.exit_code())
}

/// Prints the hosts' goroutines and saves their disks, or starts gdb.
fn inspect(command: &Replay, moment: Moment, replayed: &Replayed) -> Result<(), Usage> {
    let case = &replayed.named.case()?;
    let at = match moment {
        Moment::At(time) => time,
        Moment::Finding => inside::time_of_finding(replayed.outcome.record())
            .ok_or("the run has no finding; name a time instead, such as `2.5s`")
            .about("--stop-at")?,
    };
    if let Some(host) = &command.gdb {
        return inside::debug(case, at, host);
    }
    let hosts = inside::hosts_at(case, at)?;
    let directory = Store::open(None, "replay")?;
    let stacks_max = if command.verbose { usize::MAX } else { STACKS_MAX };
    for host in &hosts {
        host.save(&directory)?;
        println!("\n{} at {} s", host.name.0, seconds(at.0, 6));
        print_host(host, &directory.shown_file(&host.stem), stacks_max);
    }
    if !case.choice.servers().is_empty()
        && let Some(host) = hosts.first()
    {
        println!("\nTo debug a member from this moment on, add `--gdb {}`.", host.name.0);
    }
    Ok(())
}

/// Prints where a host's state was saved, and the first of its goroutines' stacks.
fn print_host(host: &inside::Host, path: &str, stacks_max: usize) {
    println!("  disk: {}", if host.files.is_empty() { "empty" } else { path });
    let stacks = host.goroutines();
    if !stacks.is_empty() {
        println!("  goroutines: {path}.goroutines");
    }
    for stack in stacks.iter().take(stacks_max) {
        println!("  {:>4}  {:<20} {}", stack.count, stack.state, stack.place);
    }
    if stacks.len() > stacks_max {
        println!("        and {}", counted(stacks.len() - stacks_max, "more stacks"));
    }
}

fn print_difference(Difference { names, records: [one, other], first_event }: &Difference) {
    let environments = other.environment.as_ref().zip(one.environment.as_ref());
    if let Some(change) = environments.and_then(|(other, one)| other.change_since(one)) {
        println!("from the first run to the second, {change}");
    }
    print!("{}", story::compare::render([one, other], names.each_ref().map(String::as_str)));
    let Some((number, [left, right])) = first_event else { return };
    println!("\nthe first difference is internal event {number}, which clients cannot see");
    if left == right {
        println!("  {left}, with different content");
    } else {
        println!("  {left}\n  {right}");
    }
    println!("`detsim replay --trace FILE` writes every such event in full");
}
