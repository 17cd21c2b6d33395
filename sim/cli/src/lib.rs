//! The `detsim` command line: runs, replays, explains, lists and formats scenarios.
//!
//! To add custom workloads, nemeses and checkers, write a program that calls [`main`] with its own
//! registry. All commands of that program can use them. A program can also call a [`sweep`], a
//! [`nightly`] run, [`rehearse`] or [`enumerate`] itself: their options are plain structs.
//!
//! Exit codes: 0 all green, 1 safety violation, 2 usage, 3 liveness, 4 crash, 5 harness error or
//! nondeterminism, 6 undecided, 7 unmet expectation, 8 unusable backup, 130 interrupted without
//! findings. With many runs, the worst `Verdict` decides.

mod args;
mod commands;
mod console;
mod help;
mod hosted;
mod output;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, FromArgMatches, Parser, Subcommand};
use detsim::run::Registry;
use detsim_campaign::worlds::{self, Provider};
use detsim_campaign::{USAGE, Usage, binary, interrupt, library};

use args::{ReportArgs, StrictArgs, WorldArgs, time};
use commands::{
    bisect, check, completions, diff, explain, list, measure::bench, measure::size, merge, planted,
    planted_sweep, replay, run, serve, shrink,
};
pub use commands::{enumerate, nightly, rehearse, sweep};
pub use hosted::hand_over;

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
    /// Run scenarios, each with several seeds.
    ///
    /// A scenario is a script that starts a cluster, sends requests and injects faults. The seed
    /// decides every random choice of a run.
    ///
    /// Without arguments, all scenarios run in the simulator for about a minute.
    Run(run::Run),
    /// Search for bugs with a random scenario for each seed.
    ///
    /// Each seed generates a cluster size, server flags, a network, workloads and faults. If you
    /// name scenarios, the sweep runs those with each seed instead.
    ///
    /// `--show N` prints the scenario of seed N. `detsim replay swarm --seed N` runs it again.
    ///
    /// The output folder gets a report (`index.html`), statistics (`sweep.json`), one line per seed
    /// (`sweep.jsonl`), and the details of each failed run.
    Sweep(sweep::Sweep),
    /// Combine the shards of a sweep or nightly run into one report.
    Merge(merge::Merge),
    /// Sweep new seeds, and compare the failures with earlier nights.
    ///
    /// An archive keeps the seeds and failures of every night. Earlier failures are replayed.
    ///
    /// Once a failure is found, every night fails until you list it in the `--acknowledged` file.
    Nightly(nightly::Nightly),
    /// Repeat one run from its seed, plan or bundle, and look inside it.
    ///
    /// A plan is a scenario with the random choices of one run written out. A bundle is one file
    /// that carries a run to another machine.
    Replay(replay::Replay),
    /// Run a cluster with faults on localhost, for your own client.
    ///
    /// The command prints the cluster's endpoints, and injects the scenario's faults in real time.
    /// It records your program's requests, and checks them after you press Ctrl-C.
    Serve(serve::Serve),
    /// Reduce a failing run to a small scenario with the same failure.
    ///
    /// Shrinking removes lines, members and flags, reduces times and numbers, and replaces short
    /// workloads with explicit requests. It keeps a change only if the same rule is still violated
    /// and the faults destroy no more data than before. Lines with the comment `# pin` stay.
    ///
    /// The result is printed and saved with its seed. `detsim replay` runs it again.
    Shrink(shrink::Shrink),
    /// Find the etcd release or commit that introduced or fixed a bug.
    ///
    /// The scenario runs in the sandbox world. A build passes only after so many seeds that the
    /// failure would have shown with a probability of 99%. A build whose runs are skipped, or fail
    /// for another reason, counts as unknown.
    Bisect(bisect::Bisect),
    /// Test detsim itself with bugs that were planted in the server.
    ///
    /// Each bug must be found. Its scenario must pass without the faults that trigger the bug.
    #[command(hide = true)]
    Planted(Planted),
    /// Crash a member at each disk operation of a scenario in turn.
    ///
    /// A first run counts the disk operations. The scenario then runs again for each operation of
    /// each member. The member crashes right after that operation or halfway through it, and
    /// restarts a little later. Every run must pass the scenario's checks.
    Enumerate(enumerate::Enumerate),
    /// Rehearse restarts, losses and upgrades with your configuration.
    ///
    /// It reads systemd units, static pod manifests, Compose files and etcd's YAML, and runs your
    /// release of etcd with them in the sandbox. It executes no command of these files, dials none
    /// of their addresses, and reads no private key.
    ///
    /// The exit code is that of the worst step, or 8 if the backup is damaged.
    Rehearse(Box<rehearse::Rehearse>),
    /// Write an HTML page with the timeline and findings of one run.
    Explain(Explain),
    /// Show two runs side by side, from the first event that differs.
    ///
    /// To see what one fault changes: `detsim diff fail-3.plan --without "kill n2"`.
    ///
    /// To see what a change of code does, compare the records (`.json`) that two builds wrote.
    Diff(diff::Diff),
    /// Check histories from detsim, etcd's tests, Jepsen or Porcupine.
    ///
    /// From detsim, it reads records and bundles. From etcd, it reads reports of robustness tests.
    ///
    /// From Jepsen, it reads EDN histories of registers (read, write, cas), sets (add, read) and
    /// Elle's transactions (append, r, w).
    ///
    /// From Porcupine, it reads JSON operations with ClientId, Input, Call, Output and Return, one
    /// per line or in an array. They may be those of etcd's robustness tests, a key-value store or
    /// a register.
    ///
    /// The inputs of a key-value store are {"Op":"get","Key":"k"},
    /// {"Op":"put","Key":"k","Value":"v"}, {"Op":"cas","Key":"k","From":"v","To":"w"} and
    /// {"Op":"delete","Key":"k"}. Op 0 also means get, and 1 means put. The output of a get is the
    /// value, or {"Value":"v"}.
    ///
    /// The inputs of a register are {"Op":true} to read and {"Op":false,"Value":5} to write.
    ///
    /// A file is undecided (exit code 6) if it has unsupported client events or nothing to check.
    Check(Check),
    /// Print a shell script that completes commands and scenario names.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Predict latency and outages for your zones, disks and timeouts.
    ///
    /// The command simulates the cluster that the options describe. It measures request latency,
    /// and how long writes stop after the loss of a leader, a host or a zone.
    ///
    /// `--world process --server etcd=PATH` measures the same with real processes.
    Size(Box<size::Size>),
    /// Measure latency, throughput and outages as clients see them.
    ///
    /// By default, it measures simulated clusters under steady load, after their leader is killed,
    /// and after a restore from a snapshot.
    ///
    /// To make `detsim run` fail on a slow result, add a line such as `expect p99 put < 20ms` to
    /// the scenario.
    Bench(Box<bench::Bench>),
    /// Print a scenario, or the plan that repeats a run.
    Show {
        /// A scenario's name or file, or the `.plan`, `.json` or `.html` file of a run.
        scenario: String,
    },
    /// List scenarios, statements, workloads, nemeses or checkers.
    List(List),
    /// Rewrite scenarios and plans in the standard format.
    Fmt(Fmt),
}

#[derive(Args, Debug)]
struct Check {
    /// History files, records or bundles of runs, or report folders of etcd's robustness tests.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Ignore this field of operations. By default, an unknown field makes a history undecided.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    ignore_field: Vec<String>,
    /// The initial value of registers and strings, as the history writes it. Default: nil for
    /// Jepsen, and Go's zero value for Porcupine.
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    initial: Option<String>,
    #[command(flatten)]
    strictness: StrictArgs,
    #[command(flatten)]
    report: ReportArgs,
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
    /// A scenario's name or file, or the `.plan` or `.json` file of a run.
    run: String,
    /// The seed, when the file does not name it.
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    world: WorldArgs,
    /// Find when the failure became inevitable, and which source of randomness decided it. The run
    /// is repeated with new random choices from different moments on. TIME limits this search.
    /// Default: one minute.
    #[arg(long, value_name = "TIME", value_parser = time, num_args = 0..=1, require_equals = true,
          default_missing_value = "1m")]
    certainty: Option<Duration>,
    /// Write the page to this file. Default: a new folder in `detsim-out/explain`
    /// (`reports/out/explain` inside detsim's repository).
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Args, Debug)]
struct List {
    /// What to list.
    #[arg(value_enum, default_value = "scenarios")]
    what: list::ListTopic,
    /// List only the scenarios that can run in this world.
    #[arg(long, value_name = "WORLD")]
    world: Option<String>,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
    /// Also list the options that only test detcd's internals.
    #[arg(long)]
    all: bool,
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
    if let Some(commit) = option_env!("DETSIM_COMMIT") {
        binary::set_commit(commit);
    }
    detsim::allocator::keep_freed_memory();
    if let Err(error) = interrupt::handle_signals() {
        eprintln!("cannot handle signals, so an interrupt will leave no report: {error}");
    }
    let matches = help::command().try_get_matches().unwrap_or_else(|error| {
        // `git bisect run` would take the usual exit code for a bad commit.
        let is_git = |it: std::ffi::OsString| it.to_string_lossy().starts_with("--git");
        if error.use_stderr() && std::env::args_os().any(is_git) {
            let _ = error.print();
            std::process::exit(bisect::GIT_ABORT.into());
        }
        error.exit()
    });
    remove_old_junit(&matches);
    execute(Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()))
}

/// A command can end before it writes its report. A CI server must not find an older one then.
fn remove_old_junit(matches: &clap::ArgMatches) {
    if let Ok(Some(file)) = matches.try_get_one::<PathBuf>("junit")
        && file.symlink_metadata().is_ok_and(|found| found.is_file())
        && std::fs::read_to_string(file).is_ok_and(|text| text.contains("<testsuite"))
    {
        // If it cannot be replaced either, the command says so.
        let _ = std::fs::remove_file(file);
    }
    if let Some((_, inner)) = matches.subcommand() {
        remove_old_junit(inner);
    }
}

fn execute(cli: Cli) -> ExitCode {
    let done = match cli.command {
        _ if cli.version => {
            println!("{}", binary::version());
            Ok(0)
        }
        None => run::run(run::Run::all(cli.how)),
        Some(Command::Run(command)) => run::run(command),
        Some(Command::Sweep(command)) => sweep::sweep(&command),
        Some(Command::Merge(command)) => merge::merge(&command),
        Some(Command::Nightly(command)) => nightly::nightly(&command),
        Some(Command::Replay(command)) => replay::replay(&command),
        Some(Command::Bisect(command)) => bisect::bisect(&command),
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
        Some(Command::Rehearse(command)) => rehearse::rehearse(&command).map(|it| it.exit_code),
        Some(Command::Size(command)) => size::size(&command),
        Some(Command::Diff(command)) => diff::diff(&command),
        Some(Command::Check(command)) => check::check(&command),
        Some(Command::Completions { shell }) => {
            print!("{}", completions::script(shell));
            Ok(0)
        }
        Some(Command::Bench(command)) => bench::bench(&command),
        Some(Command::Show { scenario }) => list::show(&scenario),
        Some(Command::List(command)) => list::list(&command),
        Some(Command::Fmt(command)) => list::format(&command.files, command.check),
    };
    interrupt::wait_if_ending();
    match done {
        Ok(code) => ExitCode::from(code),
        Err(Usage(what)) => {
            eprintln!("{what}");
            ExitCode::from(if interrupt::is_requested() { interrupt::exit_code(0) } else { USAGE })
        }
    }
}
