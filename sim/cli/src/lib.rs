//! The `detsim` command line: runs, replays, explains, lists and formats scenarios.
//!
//! A program that calls [`main`] with a registry of its own is a `detsim` that also knows its
//! workloads, nemeses and checkers, in every command.
//!
//! Exit codes: 0 all green, 1 safety violation, 2 usage, 3 liveness, 4 crash, 5 harness error or
//! nondeterminism, 6 undecided, 7 unmet expectation, 8 unusable backup, 130 interrupted without
//! findings. With many runs, the worst `Verdict` decides.

mod commands;
mod hosted;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use detsim::run::Registry;
use detsim_campaign::campaign;
use detsim_campaign::demands::{DemandArgs, Demands};
use detsim_campaign::worlds::{self, Provider, WorldArgs};
use detsim_campaign::{
    Named, USAGE, Usage, binary, drill, enumerate, evidence, interrupt, library, merge, nightly,
    output, shrink, sweep, time,
};
use detsim_record::{RunRecord, Verdict};
use detsim_reports::run_summary::json_line;
use detsim_reports::story;

use commands::{
    bench, check, completions, diff, explain, list, planted, planted_sweep, run, serve, size,
};
pub use hosted::hand_over;

/// A deterministic simulator and Jepsen-style harness for etcd clusters.
///
/// Without a command, runs every scenario with a few fixed seeds in the loop world, for about a
/// minute. It takes the options of `detsim run`.
#[derive(Debug, Parser)]
#[command(name = "detsim", max_term_width = 100, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    /// Print the version and build ID.
    #[arg(long, short = 'V')]
    version: bool,
    #[command(flatten)]
    how: run::RunArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run scenarios with seeds.
    Run(run::Run),
    /// Swarm testing: run a random configuration for each seed, within a seed or time budget.
    ///
    /// Each seed generates a scenario (cluster size, flags, links, workloads and nemeses), which
    /// `--show` prints and `detsim replay swarm --seed N` reruns. The output folder gets one line
    /// per seed (`sweep.jsonl`), statistics (`sweep.json`), a page (`index.html`), and the details
    /// of each failed run. Given scenarios or a folder of them, it runs those with each seed.
    Sweep(sweep::Sweep),
    /// Merge the shards of a sweep or a night into one report and one exit code.
    Merge(merge::Merge),
    /// Sweep fresh seeds within a time budget, and compare the failures with earlier nights.
    ///
    /// An archive keeps the seeds and failures of every night, and earlier failures are replayed.
    /// A failure makes every night red until the file of acknowledgements names it.
    Nightly(nightly::Nightly),
    /// Replay one run: a plan, or a scenario with its seed.
    Replay(Replay),
    /// Serve a scenario's cluster on loopback, and play its faults in real time until Ctrl-C.
    ///
    /// It prints the endpoints, for any program of yours, and each fault. The calls of such
    /// programs are recorded where they cross the network, and are checked at the end.
    Serve(serve::Serve),
    /// Shrink a failing run to the fewest members, faults, operations and lines.
    ///
    /// The result is a scenario with its seed, which is printed and saved; `detsim replay` reruns
    /// it. As long as the same rule is violated, shrinking removes lines, members and flags,
    /// reduces times and numbers, and replaces short workloads with explicit requests. It never
    /// destroys more data than the original did, and leaves lines with the comment `# pin` alone.
    Shrink(shrink::Shrink),
    /// Test the harness: find every planted defect, and nothing when its trigger is off.
    Planted(Planted),
    /// Kill a member, or cut its power, at every disk operation of a scenario in turn.
    ///
    /// The scenario runs once unmodified to count its disk operations, then once per operation of
    /// each member. The member crashes right after the operation or halfway through it, and
    /// restarts a little later. Every run must pass the scenario's checkers.
    Enumerate(enumerate::Enumerate),
    /// Run a disaster recovery drill with your own snapshot.
    ///
    /// Simulated clusters are restored from it, destroyed and restored again, under load and
    /// faults. All the usual checks apply. The last lines say whether the backup is usable. Exit
    /// code 8: it is truncated, compressed, foreign or damaged.
    Drill(drill::Drill),
    /// Generate the HTML page of one run, from its record or by replaying it.
    Explain(Explain),
    /// Show two runs side by side, from the first event that differs.
    ///
    /// Two plans, or one with and without a fault: `detsim diff fail-3.plan --without "kill n2"`.
    /// Records may come from different builds: before and after a change.
    Diff(diff::Diff),
    /// Check history files: run records, reports of etcd's robustness tests, Jepsen's EDN,
    /// Porcupine's JSON.
    ///
    /// Jepsen: registers (read, write, cas), sets (add, read) and Elle's transactions (append, r,
    /// w) are supported. Porcupine: operations with ClientId, Input, Call, Output and Return, one
    /// per line or in an array: those of etcd's robustness tests, those of key-value stores
    /// ({"Op":"get","Key":"k"}, {"Op":"put","Key":"k","Value":"v"}, also 0 and 1,
    /// {"Op":"cas","Key":"k","From":"v","To":"w"}, {"Op":"delete","Key":"k"}; a get's output is the
    /// value, or {"Value":"v"}), and those of registers ({"Op":true} reads, {"Op":false,"Value":5}
    /// writes). A file with no checkable operation, or with unsupported client events, is
    /// undecided: exit code 6.
    Check(Check),
    /// Print shell completions, including the current scenario names.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Size a cluster: measure request latency, and the write outage after losing a leader, a host
    /// or a zone.
    ///
    /// `--world process --server etcd=PATH` measures the same with real processes.
    Size(size::Size),
    /// Measure a cluster's latency, throughput and outages, as its clients see them.
    ///
    /// Without arguments: simulated clusters under steady load, with their leaders killed, and
    /// restored from snapshots. `expect p99 put < 20ms` in a scenario holds a figure to a budget.
    Bench(bench::Bench),
    /// Print a scenario, also one that is built into this program, or the plan of a run.
    Show {
        /// A scenario's name or file, or a plan, a record or a page of a run.
        scenario: String,
    },
    /// List scenarios, or the vocabulary of the scenario language.
    List(List),
    /// Format scenarios and plans canonically.
    Fmt(Fmt),
}

#[derive(Args, Debug)]
struct Replay {
    /// A plan, a record or a page of a run, or a scenario's name or file.
    plan: String,
    /// The seed, when the file does not name it.
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    world: WorldArgs,
    #[command(flatten)]
    demands: DemandArgs,
    /// Also explain every consequence, and list what was and was not checked.
    #[arg(long, short, conflicts_with = "json")]
    verbose: bool,
    /// Print one JSON object instead of the summary.
    #[arg(long)]
    json: bool,
    /// Write the event trace to this file, one event per line.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
}

#[derive(Args, Debug)]
struct Check {
    /// Records, histories, or folders of reports.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// An unknown field that changes no operation's meaning. Any other makes a history undecided.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    ignore_field: Vec<String>,
    /// The initial value of registers and strings, as the history writes it. Default: nil for
    /// Jepsen, and Go's zero value for Porcupine.
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    initial: Option<String>,
    /// Treat the record of a run that met an accepted defect or has a remark as undecided.
    #[arg(long)]
    strict: bool,
    /// Where pages of failures go: an empty folder. Default: a new one under `reports/out/check` in
    /// the project, and `detsim-out/check` elsewhere.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Args, Debug)]
struct Planted {
    /// Scenarios with planted defects. Default: all of `planted`.
    scenarios: Vec<String>,
    /// Time budget per scenario: `10m`, `90s`.
    #[arg(long, default_value = "2m", value_parser = time)]
    budget: Duration,
    /// Look for the defects with a sweep instead, within this total time.
    #[arg(long, value_name = "TIME", value_parser = time)]
    sweep: Option<Duration>,
    #[command(flatten)]
    search: planted_sweep::SearchArgs,
    /// Measure how far `detsim shrink` reduces each failing run, with this time budget per run.
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "sweep")]
    shrink: Option<Duration>,
    /// Measure whether one bug has one signature: compare this many failing seeds of each defect,
    /// or as many as `--budget` allows.
    #[arg(long, value_name = "SEEDS", conflicts_with_all = ["sweep", "shrink"])]
    signatures: Option<std::num::NonZeroUsize>,
}

#[derive(Args, Debug)]
struct Explain {
    /// A record (`.json`), a plan, or a scenario's name or file.
    run: String,
    /// The seed, when the file does not name it.
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    world: WorldArgs,
    /// Find when the failure became certain, and which source of randomness decided it. Runs
    /// branches (identical up to some moment, reseeded from there) for this long, or for a minute.
    #[arg(long, value_name = "TIME", value_parser = time, num_args = 0..=1, require_equals = true,
          default_missing_value = "1m")]
    certainty: Option<Duration>,
    /// The page's file. Default: in a new folder under `reports/out/explain` in the project, and
    /// `detsim-out/explain` elsewhere.
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Args, Debug)]
struct List {
    /// What to list.
    #[arg(value_enum, default_value = "scenarios")]
    what: list::ListTopic,
    /// Only the scenarios whose needs this world meets.
    #[arg(long, value_name = "WORLD")]
    world: Option<String>,
    /// One JSON object per line.
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
struct Fmt {
    /// Files, folders, or `-` to format standard input to standard output. Default: all scenarios.
    files: Vec<PathBuf>,
    /// Report what would change, without changing it.
    #[arg(long)]
    check: bool,
}

/// Parses and executes the process's command line. Scripts may name what the registry has.
///
/// # Panics
///
/// If the process has already read a script.
pub fn main(registry: Registry) -> ExitCode {
    main_with(registry, hand_over)
}

/// Like [`main`], for a program that has a world on another simulator. Its provider can leave the
/// other such worlds to [`hand_over`].
///
/// # Panics
///
/// As [`main`].
pub fn main_with(registry: Registry, provider: Provider) -> ExitCode {
    library::register(registry);
    worlds::provide(provider);
    detsim::allocator::keep_freed_memory();
    interrupt::exit_on_broken_pipe();
    execute(Cli::parse())
}

fn execute(cli: Cli) -> ExitCode {
    let done = match cli.command {
        _ if cli.version => {
            println!("detsim {}", binary::version());
            Ok(0)
        }
        None => run::run(run::Run::all(cli.how)),
        Some(Command::Run(command)) => run::run(command),
        Some(Command::Sweep(command)) => sweep::sweep(&command),
        Some(Command::Merge(command)) => merge::merge(&command),
        Some(Command::Nightly(command)) => nightly::nightly(&command),
        Some(Command::Replay(command)) => replay(command),
        Some(Command::Serve(command)) => serve::serve(command),
        Some(Command::Shrink(command)) => shrink::shrink(&command),
        Some(Command::Enumerate(command)) => enumerate::enumerate(&command).map(|it| it.exit_code),
        Some(Command::Planted(Planted { scenarios, budget, signatures: Some(seeds), .. })) => {
            planted::signatures(&scenarios, budget, seeds.get())
        }
        Some(Command::Planted(command)) => match (command.sweep, command.shrink) {
            (Some(budget), _) => planted_sweep::test(&command.scenarios, budget, &command.search),
            (None, Some(budget)) => planted::shrink(&command.scenarios, command.budget, budget),
            (None, None) => planted::test(&command.scenarios, command.budget),
        },
        Some(Command::Explain(command)) => explain::explain(&command),
        Some(Command::Drill(command)) => drill::drill(&command).map(|it| it.exit_code),
        Some(Command::Size(command)) => size::size(&command),
        Some(Command::Diff(command)) => diff::diff(&command),
        Some(Command::Check(command)) => check::check(&command),
        Some(Command::Completions { shell }) => {
            print!("{}", completions::script(shell));
            Ok(0)
        }
        Some(Command::Bench(command)) => bench::bench(&command),
        Some(Command::Show { scenario }) => list::show(&scenario),
        Some(Command::List(command)) => {
            list::list(command.what, command.world.as_deref(), command.json)
        }
        Some(Command::Fmt(command)) => list::format(&command.files, command.check),
    };
    match done {
        Ok(code) => ExitCode::from(code),
        Err(Usage(what)) => {
            eprintln!("{what}");
            ExitCode::from(USAGE)
        }
    }
}

/// A warning if the replay diverged from the recorded run; otherwise empty.
fn unlike(before: &RunRecord, now: &RunRecord) -> String {
    if before.trace_hash == now.trace_hash {
        return String::new();
    }
    let found = |record: &RunRecord| match record.signature.as_str() {
        "" => record.verdict.name().to_owned(),
        signature => format!("{} {signature}", record.verdict.name()),
    };
    let build = if before.binary == now.binary { "this build" } else { "another build" };
    let environments = now.environment.as_ref().zip(before.environment.as_ref());
    let change = environments.and_then(|(now, before)| now.change_since(before));
    let why = change.map(|change| format!("; {change}")).unwrap_or_default();
    format!("the run differs from when {build} recorded it: {} then{why}\n", found(before))
}

fn replay(command: Replay) -> Result<u8, Usage> {
    let named = Named::find(&command.plan, command.seed, &command.world)?;
    let (job, choice) = (named.job()?, &named.choice);
    let keep = match command.trace {
        Some(_) => campaign::Keep::Trace,
        None => campaign::Keep::Nothing,
    };
    let gate =
        Demands::new(&command.demands, [&job.scenario.name])?.less(&command.world.defects.file)?;
    let (mut record, trace) = campaign::run_one(&job, choice, keep);
    if let Some(file) = &command.trace {
        run::write_trace(file, &trace)?;
    }
    let again = output::replay_command(job.scenario, &record, choice);
    if let Err(Usage(what)) = evidence::keep_replay(&record, &again) {
        eprintln!("{what}");
    }
    gate.judge_one(&mut record, choice);
    if command.json {
        println!("{}", json_line(&record, &again));
        return Ok(record.verdict.exit_code());
    }
    let detail = if command.verbose { story::Detail::Verbose } else { story::Detail::Brief };
    print!("{}", story::render(&record, detail));
    let named = Path::new(&command.plan);
    if explain::is_record(named) {
        print!("{}", unlike(&explain::read_record(named)?, &record));
    }
    if record.verdict > Verdict::Accepted {
        println!("{again}");
    }
    Ok(record.verdict.exit_code())
}
