//! Runs a scenario's cluster in real time, so that a user's program can connect.

use std::time::Duration;

use crate::engine::case::draw;
use crate::engine::worlds::Audience;
use crate::engine::{Case, Context, Files, Keep, Loaded, Usage, interrupt};
use detsim::language::ast::Statement;
use detsim::language::value::Value;
use detsim_outcomes::outcome::Outcome;
use detsim_record::Time;

/// How long the cluster keeps running after the scenario's last line, unless a signal arrives.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// The result of [`serve`].
#[derive(Debug)]
pub struct Served {
    /// Everything that happened, with its verdict.
    pub outcome: Outcome,
    /// The path of the HTML report, or `None` if the scenario was skipped.
    pub report: Option<String>,
}

/// Runs a scenario on real processes until a signal arrives, and then checks the history.
/// `announce` gets the cluster's endpoints, and each fault as it begins.
///
/// # Errors
///
/// If the scenario cannot be read, there is no server, or the report cannot be written.
pub fn serve(
    context: &Context,
    scenario: &str,
    seed: u64,
    announce: fn(Time, &str),
) -> Result<Served, Usage> {
    let context = &Context { world: Some("process".to_owned()), ..context.clone() };
    let scenario = context.library().one(scenario)?;
    let choice = context.choose(&scenario)?;
    let scenario = endless(draw(&choice, &scenario, seed)?.into_owned());
    let policy = context.criteria.policy([&*scenario.name])?;
    let directory = context.open_directory("serve")?;
    interrupt::defer();
    let name = &scenario.name;
    context
        .monitor
        .note(&format!("serving {name} with seed {seed}; Ctrl-C stops it and checks the history"));
    let watched = choice.watched_by(Audience { announce, interrupt: interrupt::flag() });
    let record = Case { scenario: &scenario, seed, choice: &watched }.run();
    // `detsim serve` has no `--world` option, so the printed command must not contain one.
    let arguments = choice.arguments();
    let implied = ["--world", choice.kind().name].map(str::to_owned);
    let arguments = arguments.strip_prefix(&implied).unwrap_or(&arguments);
    let command = context.command_on_run("serve", &scenario, seed, arguments);
    let mut outcome = Outcome::of(record, command, &policy, detsim_reports::notes::missed)
        .alone(&policy, choice.test(name));
    if !outcome.summary().was_skipped() {
        directory.save(&mut outcome, &Keep::always(Files::All))?;
    }
    context.monitor.run_ended(outcome.summary(), &outcome.details());
    let report = outcome.summary().html_report.as_ref().map(|file| directory.shown_file(file));
    Ok(Served { outcome, report })
}

/// Makes a scenario wait at its end, and adds `check all` unless it has a `check` line.
fn endless(mut scenario: Loaded) -> Loaded {
    let script = &mut scenario.script;
    // The wait goes before the final checks, because a check stops the applications.
    let end = script.last_step().map_or(0, |last| last + 1);
    script.lines.insert(end, Statement::Wait(FOREVER).into());
    // Without `fail-fast`, a cluster that has failed an expectation would be served until a signal.
    *script = script.with_option("fail-fast", Value::Switch).lenient();
    scenario
}
