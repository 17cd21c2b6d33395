//! Checks, before a run starts, that the world and its servers support every statement.

use detsim_language::ast::{Action, Flag, Statement};
use detsim_language::flags::SERVER;
use detsim_language::{Need, Script, needs};
use detsim_world::{Launch, World, WorldError};

use super::{Options, Registry};

/// Describes the first statement that the world or its servers cannot execute, with the reason.
/// Returns `None` if they can execute all.
pub fn obstacle(
    registry: &Registry,
    script: &Script,
    options: &Options,
    world: &dyn World,
) -> Option<String> {
    let is_unmet = |need: &Need<'_>| !world.capabilities().has(need.capability);
    let Some(need) = needs(script, registry.vocabulary()).find(is_unmet) else {
        return lacking_in_servers(script, options, world);
    };
    let Need { capability, line, statement } = need;
    Some(located(statement, line, &world.unsupported(capability)))
}

/// Prefixes an error with its statement. A generated statement has line 0, which is not shown.
fn located(statement: &Statement, line: u32, error: &WorldError) -> String {
    match line {
        0 => format!("`{statement}`: {error}"),
        _ => format!("`{statement}` at line {line}: {error}"),
    }
}

/// Describes the first statement that sets a flag which all of the script's servers refuse, or that
/// asks for a stall which the world refuses.
fn lacking_in_servers(script: &Script, options: &Options, world: &dyn World) -> Option<String> {
    let servers = servers(script, options);
    script.numbered_statements().find_map(|(line, statement)| {
        let error = match statement.action() {
            Some(Action::Stall(_, Some(stall))) => world.check_stall(stall).err(),
            _ => statement.flags().iter().find_map(|flag| refusal(world, &servers, flag)),
        };
        error.map(|error| located(statement, line, &error))
    })
}

/// A launch for each server and version that a member of the script may choose.
fn servers(script: &Script, options: &Options) -> Vec<Launch> {
    let mut all = vec![Launch { is_translated: options.translates_flags(), ..Launch::default() }];
    let flags = script.statements().flat_map(Statement::flags);
    for flag in flags.filter(|flag| [SERVER, "compat-version"].contains(&flag.name.as_str())) {
        for launch in with_flag(&all, flag) {
            if !all.contains(&launch) {
                all.push(launch);
            }
        }
    }
    all
}

/// Combines each of the launches with each possible value of a flag.
fn with_flag(launches: &[Launch], flag: &Flag) -> Vec<Launch> {
    let with = |launch: &Launch, value: &String| {
        let mut launch = launch.clone();
        launch.flags.retain(|(name, _)| *name != flag.name);
        launch.flags.push((flag.name.clone(), value.clone()));
        launch
    };
    launches
        .iter()
        .flat_map(|launch| flag.choices.iter().map(move |value| with(launch, value)))
        .collect()
}

/// The first error, if every server refuses every value of a flag. `None` if any combination works.
fn refusal(world: &dyn World, servers: &[Launch], flag: &Flag) -> Option<WorldError> {
    let mut first = None;
    for launch in with_flag(servers, flag) {
        let Err(error) = world.check_flags(&launch) else { return None };
        first.get_or_insert(error);
    }
    first
}
