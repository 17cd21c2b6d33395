//! `detsim serve`: runs a scenario's cluster in real time, so that a user's program can connect.

use std::time::Duration;

use clap::Args;
use detsim::language::ast::{Line, Statement};
use detsim_campaign::evidence::keep_run;
use detsim_campaign::job::{draw, run_in};
use detsim_campaign::library::{Library, Loaded};
use detsim_campaign::worlds::Audience;
use detsim_campaign::{Usage, interrupt};
use detsim_record::words::seconds;
use detsim_record::{Time, Verdict};
use detsim_reports::{junit, story};
use detsim_results::run_summary::{RunSummary, json_line};

use crate::args::{AcceptArgs, DemandArgs, ReportArgs, WorldArgs};
use crate::output::{command_with, overruled};

/// How long the cluster stays after the scenario's last line, unless it is interrupted.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// What to serve.
#[derive(Args, Debug)]
pub struct Serve {
    /// A scenario's name or file.
    scenario: String,
    /// The seed, which decides the random faults and requests.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The server: `etcd=3.7`, `etcd=PATH` or `detcd=PATH`. Default: the one that the file names,
    /// or else the `detcd` beside `detsim`.
    #[arg(long, value_name = "NAME=PATH")]
    server: Vec<String>,
    /// Use mutual TLS on all connections.
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    defects: AcceptArgs,
    #[command(flatten)]
    demands: DemandArgs,
    #[command(flatten)]
    report: ReportArgs,
}

/// Plays the scenario until an interrupt, and checks what has happened until then.
pub(crate) fn serve(command: Serve) -> Result<u8, Usage> {
    let Serve { scenario, seed, server, tls, defects, demands, report } = command;
    let world =
        WorldArgs { world: Some("process".to_owned()), server, tls, hash_memory: false, defects };
    let scenario = Library::find().one(&scenario)?;
    let choice = world.choose(&scenario)?;
    let scenario = endless(draw(&choice, &scenario, seed)?.into_owned());
    let gate = demands.gate(&scenario, &world.defects.file)?;
    let folder = report.folder("serve")?;
    let format = &report.format;
    let announce: fn(Time, &str) = if format.json {
        |at, what| eprintln!("{}", event_line(at, what))
    } else {
        |at, what| println!("{}", event_line(at, what))
    };
    interrupt::defer();
    eprintln!("serving {} with seed {seed}; Ctrl-C stops it and checks the history", scenario.name);
    let watched = choice.watched_by(Audience { announce, interrupt: interrupt::flag() });
    let record = run_in(&watched, &scenario, seed);
    format.say(&format!("\n{}", story::render(&record, story::Detail::Brief).trim_end()));
    // This command has only one world, and no option for it.
    let arguments = choice.arguments();
    let implied = ["--world", choice.kind().name].map(str::to_owned);
    let arguments = arguments.strip_prefix(&implied).unwrap_or(&arguments);
    let command = command_with("serve", &scenario, &record, arguments);
    let mut summary = RunSummary { command, ..RunSummary::of(&record) };
    if record.verdict != Verdict::Skipped {
        format.say(&keep_run(&folder, &record, &mut summary)?);
    }
    if format.json {
        println!("{}", json_line(&gate.as_demanded(&record, &choice), &summary.command));
    }
    let runs = &mut [summary];
    let verdict = gate.judge(runs, &choice);
    overruled(runs).lines().for_each(|line| format.say(line));
    format.write_junit(|| junit::xml(runs))?;
    Ok(verdict.exit_code())
}

fn event_line(at: Time, what: &str) -> String {
    format!("{:>8} s  {what}", seconds(at.0, 3))
}

/// The scenario with a wait at its end, and with all checkers unless it names some.
fn endless(mut scenario: Loaded) -> Loaded {
    let script = &mut scenario.script;
    let has_check = script.statements().any(|(_, it)| matches!(it, Statement::Check { .. }));
    let check = (!has_check).then(|| Statement::Check { checkers: vec!["all".to_owned()] });
    let line = |statement| Line { statement: Some(statement), ..Line::default() };
    script.lines.extend(check.map(line));
    // Before the last checks, which would end the applications.
    let acts = |it: &Line| {
        !matches!(it.statement, None | Some(Statement::Check { .. })) || it.repeat.is_some()
    };
    let end = script.lines.iter().rposition(acts).map_or(0, |last| last + 1);
    script.lines.insert(end, line(Statement::Wait(FOREVER)));
    scenario
}
