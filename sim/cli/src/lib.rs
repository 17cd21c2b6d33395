//! The `detsim` command line. It parses arguments, calls a job of `detsim_jobs`, and prints the
//! result.
//!
//! To add custom workloads, nemeses and checkers, write a program that calls [`main`] with its own
//! registry. All commands of that program can use them.
//!
//! Exit codes: 0 passed, 1 safety violation, 2 usage error, 3 liveness violation, 4 crash, 5
//! harness error or nondeterminism, 6 undecided, 7 failed expectation, 8 unusable backup, 130
//! interrupted without findings. With many runs, the worst `Verdict` decides.

mod args;
mod commands;
mod console;
mod help;
mod hosted;
mod output;
mod overwriting;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use detsim::run::Registry;
use detsim_jobs::engine::{Context, Provider, USAGE, Usage, binary, interrupt};

use commands::{
    bench, bisect, check, completions, enumerate, format, list, planted, rehearse, replay, run,
    serve, shrink, sweep,
};
use console::Console;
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
    run_args: run::RunArgs,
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
    /// `--dry-run` prints the scenarios. `detsim replay swarm --seed N` runs one of them again.
    ///
    /// The output directory gets a report (`index.html`), statistics (`sweep.json`), one line per
    /// seed (`sweep.jsonl`), and the details of each failed run.
    Sweep(sweep::Sweep),
    /// Combine the shards of a sweep or nightly run into one report.
    Merge(sweep::Merge),
    /// Sweep new seeds, and compare failures with earlier nightly runs.
    ///
    /// An archive keeps the seeds and failures of every nightly run. The command fails if a failure
    /// occurs that is not listed in the `--muted` file. It also retries earlier failures, and
    /// compares the performance of measured scenarios with earlier results.
    Nightly(sweep::Nightly),
    /// Repeat one run from its seed, plan or bundle, and look inside it.
    ///
    /// A plan is a scenario with the random choices of one run written out. A bundle is one file
    /// that carries a run to another machine.
    ///
    /// To see what one fault changes, use `--without "kill n2"`. To see what a change of code does,
    /// compare the records that two builds wrote: `detsim replay old.json --diff new.json`.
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
    /// The scenario runs in the sandbox, which simulates real binaries. A build counts as passing
    /// only after so many seeds that the failure would have appeared with a probability of 99%. A
    /// build whose runs are skipped, or fail for another reason, counts as unknown.
    Bisect(bisect::Bisect),
    /// Test detsim itself with bugs that were planted in the server.
    ///
    /// Each bug must be found. Its scenario must pass without the faults that trigger the bug.
    #[command(hide = true)]
    Planted(planted::Planted),
    /// Crash a member at each disk operation of a scenario in turn.
    ///
    /// A first run counts the disk operations. The scenario then runs again for each operation of
    /// each member. The member crashes right after that operation or halfway through it, and
    /// restarts a little later. Every run must pass the scenario's checks.
    Enumerate(enumerate::Enumerate),
    /// Rehearse restarts, losses and upgrades with your configuration.
    ///
    /// detsim reads systemd units, static pod manifests, Compose files and etcd's YAML, and runs
    /// your release of etcd with them in the sandbox. It executes no command from these files,
    /// connects to none of their addresses, and reads no private key.
    ///
    /// The exit code is that of the worst step, or 8 if the backup is damaged.
    Rehearse(Box<rehearse::Rehearse>),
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
    Check(check::Check),
    /// Print a shell script that completes commands and scenario names.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Measure latency, throughput and outages as clients see them.
    ///
    /// By default, it measures simulated clusters under steady load, after their leader is killed,
    /// and after a restore from a snapshot. Options can describe your own cluster and load instead.
    ///
    /// With `--outages`, it measures how long writes stop after the loss of a leader, a host or a
    /// zone, and compares election timeouts.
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
    List(list::List),
    /// Rewrite scenarios and plans in the standard format.
    Fmt(format::Fmt),
}

/// Parses and executes the process's command line. Scenarios can use the workloads, nemeses and
/// checkers in `registry`.
pub fn main(registry: Registry) -> ExitCode {
    main_with(registry, hand_over)
}

/// Like [`main`], for a program that contains the world `turmoil` or `madsim`. `hosted` creates
/// that world, and can delegate the other one to [`hand_over`].
pub fn main_with(registry: Registry, hosted: Provider) -> ExitCode {
    if let Some(commit) = option_env!("DETSIM_COMMIT") {
        binary::set_commit(commit);
    }
    detsim::allocator::keep_freed_memory();
    if let Err(error) = interrupt::handle_signals() {
        eprintln!("cannot handle signals, so an interrupt will leave no report: {error}");
    }
    let words = Vec::from_iter(std::env::args_os());
    let command_line = args::own_command(&words);
    // `git bisect run` would read the usual exit code of a usage error, 2, as "bad commit". The
    // options below belong to the mode of `detsim bisect` that git calls.
    // The words are searched as text, because the code is also needed if they cannot be parsed.
    let is_for_git = words
        .iter()
        .filter_map(|word| word.to_str()?.split('=').next())
        .any(|option| ["--failure-rate", "--find-fix"].contains(&option));
    let error_code = if is_for_git { bisect::GIT_ABORT } else { USAGE };
    let matches = match help::command(Cli::command(), &words).try_get_matches_from(&words) {
        Ok(matches) => matches,
        Err(error) => {
            // Nothing more can be said if the terminal is gone.
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { error_code } else { 0 });
        }
    };
    let context = Context {
        registry,
        hosted,
        monitor: &Console::Text,
        // Printed commands name the program as it was called, so that they work in the same shell.
        program: words.first().map_or("detsim".to_owned(), |word| word.display().to_string()),
        command_line,
        executable: std::env::current_exe().ok(),
        ..Context::default()
    };
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let done = overwriting::check_outputs(&context, &matches).and_then(|()| {
        overwriting::remove_old_junit(&matches);
        execute(&context, cli)
    });
    interrupt::wait_if_ending();
    ExitCode::from(done.unwrap_or_else(|Usage(what)| {
        eprintln!("{what}");
        if interrupt::is_requested() { interrupt::exit_code(0) } else { error_code }
    }))
}

/// Returns the command's exit code.
fn execute(context: &Context, cli: Cli) -> Result<u8, Usage> {
    if cli.version {
        println!("{}", binary::version());
        return Ok(0);
    }
    let Some(command) = cli.command else { return run::default_command(context, &cli.run_args) };
    match command {
        Command::Run(command) => run::run(context, command),
        Command::Sweep(command) => sweep::sweep(context, command),
        Command::Merge(command) => sweep::merge(context, command),
        Command::Nightly(command) => sweep::nightly(context, command),
        Command::Replay(command) => replay::replay(context, &command),
        Command::Bisect(command) => bisect::bisect(context, command),
        Command::Serve(command) => serve::serve(context, command),
        Command::Shrink(command) => shrink::shrink(context, command),
        Command::Enumerate(command) => enumerate::enumerate(context, command),
        Command::Planted(command) => planted::planted(context, &command),
        Command::Rehearse(command) => rehearse::rehearse(context, *command),
        Command::Check(command) => check::check(context, command),
        Command::Bench(command) => bench::bench(context, *command),
        Command::Show { scenario } => list::show(context, &scenario),
        Command::List(command) => list::list(context, &command),
        Command::Fmt(command) => format::format(context, &command),
        Command::Completions { shell } => {
            print!("{}", completions::script(Cli::command(), &context.library(), shell));
            Ok(0)
        }
    }
}
