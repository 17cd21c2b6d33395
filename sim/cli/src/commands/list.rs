//! Three commands that run nothing: `detsim list` lists scenarios and the words of the language,
//! `detsim show` prints a scenario, and `detsim fmt` formats scenario files.

use std::io::Read;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use detsim::check::{Checker, Exemption};
use detsim::language::flags::FLAGS;
use detsim::language::promises::check_of;
use detsim::language::statements::examples;
use detsim::language::textmate_grammar;
use detsim::language::value::{Entry, Parameter, ValueType};
use detsim_campaign::library::{Library, Loaded, canonical};
use detsim_campaign::output_directory::write;
use detsim_campaign::paths::shown;
use detsim_campaign::worlds::{WORLDS, WorldKind};
use detsim_campaign::{Context, USAGE, Usage};
use detsim_record::{Definition, Rule, Verdict};
use serde_json::json;

/// The groups of built-in scenarios that test detsim and detcd themselves, and not etcd.
const OWN_TESTS: [&str; 4] = ["exemptions/", "near-miss/", "planted/", "regressions/"];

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

#[derive(Args, Debug)]
pub struct List {
    /// What to list.
    #[arg(value_enum, default_value = "scenarios")]
    what: ListTopic,
    /// List only the scenarios that can run in this world.
    #[arg(long, value_name = "WORLD")]
    world: Option<String>,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
    /// Also list the scenarios and options that only test detsim and detcd themselves.
    #[arg(long)]
    all: bool,
}

#[derive(Args, Debug)]
pub struct Fmt {
    /// Files, directories, or `-` to format standard input to standard output. Default: all
    /// scenarios.
    files: Vec<PathBuf>,
    /// Report what would change, without changing it.
    #[arg(long)]
    check: bool,
}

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
pub fn list(context: &Context, command: &List) -> Result<u8, Usage> {
    let registry = context.registry;
    let is_json = command.json;
    match command.what {
        ListTopic::Scenarios => list_scenarios(context.library().select(&[])?, command)?,
        ListTopic::Profiles => {
            list_scenarios(Library::embedded(registry).group("profiles")?, command)?
        }
        ListTopic::Statements => {
            let rows = examples().map(|it| (it.keyword(), it.text.to_owned(), it.meaning));
            list_examples(rows, is_json);
        }
        ListTopic::Grammar => println!("{:#}", textmate_grammar(registry.vocabulary())),
        ListTopic::Workloads => list_entries(registry.vocabulary().workloads, is_json),
        ListTopic::Nemeses => list_entries(registry.vocabulary().nemeses, is_json),
        ListTopic::Options => {
            let is_listed = |option: &&Parameter| command.all || !INTERNAL.contains(&option.name);
            list_parameters("", registry.vocabulary().options.iter().filter(is_listed), is_json);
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
            for name in registry.checkers() {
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
    let names =
        Vec::from_iter(entry.checkers.iter().map(|checker| format!("{checker}/{}", entry.name)));
    if is_json {
        let line = json!({
            "name": names[0], "other_names": names[1..], "severity": severity,
            "meaning": entry.summary, "source": entry.source.to_string(), "exemptions": exemptions,
        });
        return println!("{line}");
    }
    println!("{} ({severity}; {})\n  {}", names.join(", "), entry.source, entry.summary);
    if !exemptions.is_empty() {
        println!("  Exemptions: {}.", exemptions.join(", "));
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
fn list_scenarios(mut all: Vec<Loaded>, command: &List) -> Result<(), Usage> {
    let only = command.world.as_deref().map(WorldKind::named).transpose();
    let only = only.map_err(|what| Usage(format!("--world: {what}")))?;
    let is_left_out = |scenario: &mut Loaded| {
        let is_own_test = OWN_TESTS.iter().any(|group| scenario.name.starts_with(group));
        is_own_test && !command.all && scenario.is_shipped()
    };
    let left_out = all.extract_if(.., is_left_out).count();
    for scenario in all {
        let needs = scenario.needs();
        let able = WORLDS.iter().filter(|world| needs.iter().all(|need| world.has(*need)));
        let worlds: Vec<&str> = able.map(|world| world.name).collect();
        if only.is_some_and(|only| !worlds.contains(&only.name)) {
            continue;
        }
        let story = scenario.description();
        let line = json!({"name": scenario.name, "story": story, "worlds": worlds});
        if command.json {
            println!("{line}");
        } else {
            println!("{:32} {story}", scenario.name);
        }
    }
    if left_out > 0 {
        eprintln!(
            "`--all` also lists the {left_out} scenarios that test detsim and detcd themselves"
        );
    }
    Ok(())
}

/// Prints a scenario, or the plan of a run.
pub fn show(context: &Context, named: &str) -> Result<u8, Usage> {
    print!("{}", context.library().one(named)?.text());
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

/// Formats files, or only lists those not in canonical form.
pub fn format(context: &Context, command: &Fmt) -> Result<u8, Usage> {
    let files = &command.files[..];
    if files == [PathBuf::from("-")] {
        let mut text = String::new();
        std::io::stdin()
            .read_to_string(&mut text)
            .map_err(|error| Usage(format!("standard input: {error}")))?;
        print!("{}", canonical("-", &text, context.registry)?);
        return Ok(0);
    }
    let expand = |path: &PathBuf| match path.is_dir() {
        true => Library::in_directory(path, context.registry).files(),
        false => vec![path.clone()],
    };
    let files = match files {
        [] => context.library().files(),
        some => some.iter().flat_map(expand).collect(),
    };
    let mut changed = 0;
    let mut errors = Vec::new();
    for file in &files {
        let name = shown(file);
        let fail = |error: std::io::Error| Usage(format!("{name}: {error}"));
        let text = std::fs::read_to_string(file).map_err(fail)?;
        let formatted = match canonical(&name, &text, context.registry) {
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
        if !command.check {
            write(file, formatted).map_err(fail)?;
        }
    }
    if !errors.is_empty() {
        return Err(Usage(errors.join("\n")));
    }
    Ok(if command.check && changed > 0 { USAGE } else { 0 })
}
