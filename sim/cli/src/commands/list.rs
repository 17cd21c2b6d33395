//! Three commands that run nothing: `detsim list` lists scenarios and the words of the language,
//! `detsim show` prints a scenario, and `detsim fmt` formats scenario files.

use std::io::Read;
use std::path::PathBuf;

use clap::ValueEnum;
use detsim::check::{Checker, Exemption};
use detsim::language::flags::FLAGS;
use detsim::language::promises::check_of;
use detsim::language::statements::examples;
use detsim::language::textmate_grammar;
use detsim::language::value::{Entry, Parameter, ValueType};
use detsim_campaign::folder::write;
use detsim_campaign::library::{Library, Loaded, canonical, registry};
use detsim_campaign::paths::shown;
use detsim_campaign::worlds::{WORLDS, WorldKind};
use detsim_campaign::{USAGE, Usage};
use detsim_record::{Definition, Rule, Verdict};
use serde_json::json;

use crate::List;

/// The options that only test detcd's internals.
const INTERNAL: [&str; 10] = [
    "wire",
    "wal-segment",
    "production",
    "database",
    "mmap",
    "stored-values",
    "small-steps",
    "follower-reads",
    "read-rounds",
    "planted",
];

/// What can be listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ListTopic {
    /// The available scenarios.
    Scenarios,
    /// The built-in profiles, around which a sweep generates scenarios.
    Profiles,
    /// Statements of the scenario language, with examples.
    Statements,
    /// Client workloads and their parameters.
    Workloads,
    /// Fault generators and their parameters.
    Nemeses,
    /// The settings of the `option` statement.
    Options,
    /// The etcd flags that a scenario can set, each with an example and how it is tested.
    Flags,
    /// The available checkers, with their rules.
    Checkers,
    /// Every rule, with its severity, what it finds, its source and its exemptions.
    Rules,
    /// The situations in which a checker does not apply a rule, such as during a fault.
    Exemptions,
    /// A TextMate grammar in JSON, with which editors highlight scenario files.
    Grammar,
}

/// Lists scenarios, or the vocabulary of the scenario language.
pub(crate) fn list(command: &List) -> Result<u8, Usage> {
    let world = command.world.as_deref();
    let is_json = command.json;
    match command.what {
        ListTopic::Scenarios => list_scenarios(Library::find().select(&[])?, world, is_json)?,
        ListTopic::Profiles => list_scenarios(Library::built_in("profiles")?, world, is_json)?,
        ListTopic::Statements => {
            let rows = examples().map(|it| (it.keyword(), it.text.to_owned(), it.meaning));
            list_examples(rows, is_json);
        }
        ListTopic::Grammar => println!("{:#}", textmate_grammar(registry().vocabulary())),
        ListTopic::Workloads => list_entries(registry().vocabulary().workloads, is_json),
        ListTopic::Nemeses => list_entries(registry().vocabulary().nemeses, is_json),
        ListTopic::Options => {
            let is_listed = |option: &&Parameter| command.all || !INTERNAL.contains(&option.name);
            list_parameters("", registry().vocabulary().options.iter().filter(is_listed), is_json);
        }
        ListTopic::Flags => {
            let example = |name: &str, value: &str| format!("{name}={value}");
            let meaning = |name, it| format!("{it}; {}", check_of(name).expect("all have one"));
            let meanings = FLAGS.map(|(name, _, it)| meaning(name, it));
            let rows = FLAGS.iter().zip(&meanings);
            list_examples(
                rows.map(|(it, meaning)| (it.0, example(it.0, it.1), &**meaning)),
                is_json,
            );
        }
        ListTopic::Checkers => {
            for checker in Checker::ALL {
                let rules: Vec<&str> = checker.rules().map(Rule::name).collect();
                list_checker(checker.name(), checker.description(), &rules, is_json);
            }
            for name in registry().checkers() {
                list_checker(name, "registered by this program", &[], is_json);
            }
        }
        ListTopic::Rules => Rule::all().for_each(|rule| list_rule(rule, is_json)),
        ListTopic::Exemptions => {
            Exemption::ALL.iter().for_each(|exemption| list_exemption(*exemption, is_json))
        }
    }
    Ok(0)
}

fn list_checker(name: &str, meaning: &str, rules: &[&str], is_json: bool) {
    if is_json {
        return println!("{}", json!({"name": name, "meaning": meaning, "rules": rules}));
    }
    println!("{name:16} {meaning}");
    if !rules.is_empty() {
        println!("{:16} rules: {}", "", rules.join(", "));
    }
}

fn list_rule(rule: Rule, is_json: bool) {
    let entry = rule.entry();
    let severity = Verdict::from(entry.severity).name();
    let exemptions: Vec<&str> = rule.exemptions().map(Exemption::name).collect();
    for checker in entry.checkers {
        let name = format!("{checker}/{}", entry.name);
        if is_json {
            let line = json!({
                "name": name, "severity": severity, "meaning": entry.summary,
                "source": entry.source.to_string(), "exemptions": exemptions,
            });
            println!("{line}");
            continue;
        }
        println!("{name} ({severity}; {})\n  {}", entry.source, entry.summary);
        if !exemptions.is_empty() {
            println!("  Exemptions: {}.", exemptions.join(", "));
        }
    }
}

fn list_exemption(exemption: Exemption, is_json: bool) {
    let Definition { name, cause, scope, end } = exemption.definition();
    let rules: Vec<&str> = exemption.rules().map(Rule::name).collect();
    if is_json {
        let line =
            json!({"name": name, "rules": rules, "cause": cause, "scope": scope, "end": end});
        return println!("{line}");
    }
    let rules = rules.join(", ");
    println!("{name}\n  cause  {cause}\n  scope  {scope}\n  end    {end}\n  rules  {rules}");
}

/// Lists all scenarios, or those that a world can run.
fn list_scenarios(all: Vec<Loaded>, world: Option<&str>, is_json: bool) -> Result<(), Usage> {
    let only = world.map(WorldKind::named).transpose();
    let only = only.map_err(|what| Usage(format!("--world: {what}")))?;
    for scenario in all {
        let needs = scenario.needs();
        let able = WORLDS.iter().filter(|world| needs.iter().all(|need| world.has(*need)));
        let worlds: Vec<&str> = able.map(|world| world.name).collect();
        if only.is_some_and(|only| !worlds.contains(&only.name)) {
            continue;
        }
        let story = scenario.description();
        let line = json!({"name": scenario.name, "story": story, "worlds": worlds});
        if is_json {
            println!("{line}");
        } else {
            println!("{:32} {story}", scenario.name);
        }
    }
    Ok(())
}

/// Prints a scenario, or the plan of a run.
pub(crate) fn show(named: &str) -> Result<u8, Usage> {
    print!("{}", Library::find().one(named)?.text());
    Ok(0)
}

/// Names with an example and what it means.
fn list_examples<'a>(rows: impl Iterator<Item = (&'a str, String, &'a str)>, is_json: bool) {
    for (name, example, meaning) in rows {
        if is_json {
            println!("{}", json!({"name": name, "example": example, "meaning": meaning}));
        } else {
            println!("{example:44} {meaning}");
        }
    }
}

fn list_entries(entries: &[Entry], is_json: bool) {
    for entry in entries {
        match is_json {
            true => {
                let parameters: Vec<_> = entry.parameters.iter().map(parameter_json).collect();
                let line = json!({
                    "name": entry.name, "meaning": entry.meaning, "parameters": parameters
                });
                println!("{line}");
            }
            false => {
                println!("{:12} {}", entry.name, entry.meaning);
                list_parameters("  ", entry.parameters, false);
            }
        }
    }
}

fn list_parameters<'a>(
    indent: &str,
    parameters: impl IntoIterator<Item = &'a Parameter>,
    is_json: bool,
) {
    for parameter in parameters {
        match is_json {
            true => println!("{}", parameter_json(parameter)),
            false => {
                let kind = match parameter.kind {
                    ValueType::Words(words) => format!(" ({})", words.join(", ")),
                    _ => String::new(),
                };
                let name = parameter.name;
                let default = parameter.default;
                println!("{indent}{name}={default}: {}{kind}", parameter.meaning);
            }
        }
    }
}

fn parameter_json(parameter: &Parameter) -> serde_json::Value {
    json!({
        "name": parameter.name,
        "default": parameter.default,
        "takes": parameter.kind.describe(),
        "meaning": parameter.meaning,
    })
}

/// Formats files, or with `is_check` only lists those not in canonical form.
pub(crate) fn format(files: &[PathBuf], is_check: bool) -> Result<u8, Usage> {
    if files == [PathBuf::from("-")] {
        let mut text = String::new();
        std::io::stdin()
            .read_to_string(&mut text)
            .map_err(|error| Usage(format!("standard input: {error}")))?;
        print!("{}", canonical("-", &text)?);
        return Ok(0);
    }
    let expand = |path: &PathBuf| match path.is_dir() {
        true => Library::in_folder(path).files(),
        false => vec![path.clone()],
    };
    let files = match files {
        [] => Library::find().files(),
        some => some.iter().flat_map(expand).collect(),
    };
    let mut changed = 0;
    let mut errors = Vec::new();
    for file in &files {
        let name = shown(file);
        let fail = |error: std::io::Error| Usage(format!("{name}: {error}"));
        let text = std::fs::read_to_string(file).map_err(fail)?;
        let formatted = match canonical(&name, &text) {
            Ok(formatted) => formatted,
            Err(Usage(what)) => {
                errors.push(what);
                continue;
            }
        };
        if formatted == text {
            continue;
        }
        changed += 1;
        println!("{name}");
        if !is_check {
            write(file, formatted).map_err(fail)?;
        }
    }
    if !errors.is_empty() {
        return Err(Usage(errors.join("\n")));
    }
    Ok(if is_check && changed > 0 { USAGE } else { 0 })
}
