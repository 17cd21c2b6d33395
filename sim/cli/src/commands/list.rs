//! `detsim list` lists scenarios and the words of the language, and `detsim show` prints a
//! scenario.

use clap::{Args, ValueEnum};
use detsim::check::{Checker, Exemption};
use detsim::language::flags::FLAGS;
use detsim::language::promises::check_of;
use detsim::language::statements::examples;
use detsim::language::textmate_grammar;
use detsim::language::value::{Entry, Parameter, ValueType};
use detsim_jobs::engine::library::Library;
use detsim_jobs::engine::worlds::{WORLDS, WorldKind};
use detsim_jobs::engine::{About, Context, Loaded, Usage};
use detsim_record::{Definition, Rule, Verdict};
use serde_json::json;

/// The groups of built-in scenarios that test detsim and detcd themselves, and not etcd.
const OWN_TESTS: [&str; 4] = ["exemptions/", "near-miss/", "planted/", "regressions/"];

/// The options that only test detcd's internals.
const INTERNAL: [&str; 9] = [
    "wire",
    "wal-segment",
    "production",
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
    let vocabulary = registry.vocabulary();
    match command.what {
        ListTopic::Scenarios => list_scenarios(context.library().select(&[])?, command)?,
        ListTopic::Profiles => {
            list_scenarios(Library::embedded(registry).group("profiles")?, command)?
        }
        ListTopic::Statements => {
            for example in examples() {
                command.print_example(example.keyword(), example.text, example.meaning);
            }
        }
        ListTopic::Grammar => println!("{:#}", textmate_grammar(vocabulary)),
        ListTopic::Workloads => command.print_entries(vocabulary.workloads),
        ListTopic::Nemeses => command.print_entries(vocabulary.nemeses),
        ListTopic::Options => {
            for option in vocabulary.options {
                if command.all || !INTERNAL.contains(&option.name) {
                    command.print(parameter_json(option), parameter_text(option));
                }
            }
        }
        ListTopic::Flags => {
            for (name, value, meaning) in FLAGS {
                let check = check_of(name).expect("every flag has a check");
                command.print_example(
                    name,
                    &format!("{name}={value}"),
                    &format!("{meaning}; {check}"),
                );
            }
        }
        ListTopic::Checkers => {
            for checker in Checker::ALL {
                let rules: Vec<&str> = checker.rules().map(Rule::name).collect();
                command.print_checker(checker.name(), checker.description(), &rules);
            }
            for &(name, _) in registry.own_checks() {
                command.print_checker(name, "registered by this program", &[]);
            }
        }
        ListTopic::Rules => {
            for rule in Rule::all() {
                command.print_rule(rule);
            }
        }
        ListTopic::Exemptions => {
            for exemption in Exemption::ALL {
                command.print_exemption(*exemption);
            }
        }
    }
    Ok(0)
}

impl List {
    /// Prints one item in the format that the user has asked for.
    fn print(&self, json: serde_json::Value, text: String) {
        println!("{}", if self.json { json.to_string() } else { text });
    }

    fn print_checker(&self, name: &str, meaning: &str, rules: &[&str]) {
        let mut text = format!("{name:16} {meaning}");
        if !rules.is_empty() {
            text += &format!("\n{:16} rules: {}", "", rules.join(", "));
        }
        self.print(json!({"name": name, "meaning": meaning, "rules": rules}), text);
    }

    fn print_rule(&self, rule: Rule) {
        let entry = rule.entry();
        let severity = Verdict::from(entry.severity).name();
        let exemptions: Vec<&str> = rule.exemptions().map(Exemption::name).collect();
        // Every rule belongs to at least one checker, so `names` is not empty.
        let names = Vec::from_iter(
            entry.checkers.iter().map(|checker| format!("{checker}/{}", entry.name)),
        );
        let mut text =
            format!("{} ({severity}; {})\n  {}", names.join(", "), entry.source, entry.summary);
        if !exemptions.is_empty() {
            text += &format!("\n  Exemptions: {}.", exemptions.join(", "));
        }
        let json = json!({
            "name": names[0],
            "other_names": names[1..],
            "severity": severity,
            "meaning": entry.summary,
            "source": entry.source.to_string(),
            "exemptions": exemptions,
        });
        self.print(json, text);
    }

    fn print_exemption(&self, exemption: Exemption) {
        let Definition { name, cause, scope, end } = exemption.definition();
        let rules: Vec<&str> = exemption.rules().map(Rule::name).collect();
        self.print(
            json!({"name": name, "rules": rules, "cause": cause, "scope": scope, "end": end}),
            format!(
                "{name}\n  cause  {cause}\n  scope  {scope}\n  end    {end}\n  rules  {}",
                rules.join(", ")
            ),
        );
    }

    fn print_example(&self, name: &str, example: &str, meaning: &str) {
        let json = json!({"name": name, "example": example, "meaning": meaning});
        self.print(json, format!("{example:44} {meaning}"));
    }

    /// Prints workloads or nemeses with their parameters.
    fn print_entries(&self, entries: &[Entry]) {
        for Entry { name, meaning, parameters, .. } in entries {
            let mut text = format!("{name:12} {meaning}");
            text.extend(
                parameters.iter().map(|parameter| format!("\n  {}", parameter_text(parameter))),
            );
            let parameters = Vec::from_iter(parameters.iter().map(parameter_json));
            self.print(json!({"name": name, "meaning": meaning, "parameters": parameters}), text);
        }
    }
}

/// Lists all scenarios, or those that a world can run.
fn list_scenarios(scenarios: Vec<Loaded>, command: &List) -> Result<(), Usage> {
    let wanted = command.world.as_deref().map(WorldKind::named).transpose().about("--world")?;
    let mut left_out = 0;
    for scenario in scenarios {
        let needs = scenario.needs();
        let capable = WORLDS.iter().filter(|world| needs.iter().all(|need| world.has(*need)));
        let worlds: Vec<&str> = capable.map(|world| world.name).collect();
        if wanted.is_some_and(|wanted| !worlds.contains(&wanted.name)) {
            continue;
        }
        let is_own_test = OWN_TESTS.iter().any(|group| scenario.name.starts_with(group));
        if is_own_test && !command.all && scenario.is_shipped() {
            left_out += 1;
            continue;
        }
        let story = scenario.description();
        let json = json!({"name": scenario.name, "story": story, "worlds": worlds});
        command.print(json, format!("{:32} {story}", scenario.name));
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

fn parameter_text(Parameter { name, default, meaning, kind, .. }: &Parameter) -> String {
    match kind {
        ValueType::Words(words) => format!("{name}={default}: {meaning} ({})", words.join(", ")),
        _ => format!("{name}={default}: {meaning}"),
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
