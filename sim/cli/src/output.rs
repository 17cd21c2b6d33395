//! What the output of several commands has in common: colours, failure lines and replay commands.

use std::collections::BTreeSet;
use std::io::IsTerminal;

use clap::{Args, ValueEnum};
use detsim::requests;
use detsim_campaign::interrupt;
use detsim_campaign::library::Loaded;
use detsim_campaign::worlds::Choice;
use detsim_record::{RunRecord, Verdict};
use detsim_reports::junit;
use detsim_reports::summary::Colours;
use detsim_reports::sweep::requests::Table;
use detsim_results::command;
use detsim_results::run_summary::RunSummary;

/// What the summary of an interrupted command says.
pub const INTERRUPTED: &str = "interrupted: only the runs that had ended are reported";

/// Colour options.
#[derive(Args, Clone, Copy, Debug)]
pub struct ColourArgs {
    /// Colours: `auto` uses them in a terminal, unless `NO_COLOR` is set.
    #[arg(
        long,
        visible_alias = "color",
        value_name = "WHEN",
        num_args = 0..=1,
        require_equals = true,
        default_value = "auto",
        default_missing_value = "always"
    )]
    colour: When,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum When {
    Auto,
    Always,
    Never,
}

impl ColourArgs {
    /// The colour mode for standard output.
    pub fn colours(self) -> Colours {
        let is_plain = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let is_shown = match self.colour {
            When::Always => true,
            When::Never => false,
            When::Auto => std::io::stdout().is_terminal() && !is_plain("NO_COLOR"),
        };
        if is_shown { Colours::Ansi } else { Colours::None }
    }
}

/// A line for each scenario with runs that fall short of their command's demands.
pub fn overruled(runs: &[RunSummary]) -> String {
    let mut told = BTreeSet::new();
    let firsts = runs.iter().filter(|run| run.overruled.is_some() && told.insert(&run.scenario));
    firsts.map(|run| at_once(run) + "\n").collect()
}

/// All requests by all outcomes.
pub fn request_table() -> Table<'static> {
    Table { requests: requests::kinds(), endings: requests::ENDINGS.to_vec() }
}

/// The line printed as soon as a failure occurs.
pub fn at_once(summary: &RunSummary) -> String {
    let verdict = summary.verdict.name();
    let seed = summary.seed;
    let signature = match summary.signature.as_str() {
        "" => String::new(),
        signature => format!(" {signature}"),
    };
    format!(
        "{verdict}{signature} in {} with seed {seed}: {}",
        summary.scenario, summary.explanation
    )
}

/// A test case for a verdict that is the whole command's, and no single run's.
pub fn own_case(name: &str, verdict: Verdict, explanation: String) -> RunSummary {
    let empty = RunSummary::of(&RunRecord::of(name, 0));
    RunSummary { verdict, explanation, command: String::new(), ..empty }
}

/// A command's runs and its [own cases](own_case) as JUnit XML. A CI server may read nothing else,
/// so an interrupted command has a case that fails.
pub fn junit(runs: &[RunSummary], own: &[RunSummary]) -> String {
    let interrupted = interrupt::is_requested()
        .then(|| own_case("interrupted", Verdict::Undecided, INTERRUPTED.to_owned()));
    junit::xml(&[runs, own, interrupted.as_slice()].concat())
}

/// The name this program was invoked by, so that printed commands work in the same shell.
pub fn program() -> String {
    std::env::args().next().unwrap_or_else(|| "detsim".to_owned())
}

/// The command that replays a run.
pub fn replay_command(loaded: &Loaded, record: &RunRecord, choice: &Choice) -> String {
    command_on_run("replay", loaded, record, choice)
}

/// The command line that gives a run to the subcommand with this name.
pub fn command_on_run(name: &str, loaded: &Loaded, record: &RunRecord, choice: &Choice) -> String {
    if choice.endpoints().is_some() {
        // Nothing replays a run on somebody else's cluster. It can only be repeated.
        return crate::args::own_command();
    }
    command_with(name, loaded, record, &choice.arguments_for(loaded))
}

/// The same with these arguments for the world.
pub fn command_with(name: &str, loaded: &Loaded, record: &RunRecord, world: &[String]) -> String {
    let seed = record.seed.to_string();
    let program = program();
    let mut words = vec![program.as_str(), name, &loaded.name];
    // A generated scenario contains its seed, but `--seed` is needed to generate it again.
    let is_drawn = matches!(loaded.form, detsim_campaign::library::Form::Drawn);
    if is_drawn || detsim::run::planned_seed(&loaded.script) != Some(record.seed) {
        words.extend(["--seed", &seed]);
    }
    words.extend(world.iter().map(String::as_str));
    command::line(words)
}
