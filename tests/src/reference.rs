//! Generates the tables of the language's reference from the entries that `detsim list` prints.
//! After a change to an entry, run this test with `DETCD_BLESS=1`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use detsim::check::Checker;
use detsim::language::statements::examples;
use detsim::language::value::Entry;
use detsim::run::VOCABULARY;
use detsim_record::{Authority, Definition, Exemption, Rule, Verdict};

const BEGINS: &str = "<!-- generated: ";
const ENDS: &str = "<!-- end -->";

fn file(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn table<const N: usize>(heads: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut text = format!("| {} |\n|{}\n", heads.join(" | "), "---|".repeat(N));
    for row in rows {
        text += &format!("| {} |\n", row.map(|cell| cell.replace('|', "\\|")).join(" | "));
    }
    text
}

fn code(name: &str) -> String {
    format!("`{name}`")
}

fn entries(kind: &str, entries: &[Entry]) -> String {
    let row = |entry: &Entry| [code(entry.name), entry.meaning.to_owned()];
    table([kind, "what happens"], entries.iter().map(row))
}

/// A section for each checker, and then for each other name that findings begin with.
fn rules() -> String {
    let row = |rule: Rule| {
        let entry = rule.entry();
        [
            code(entry.name),
            Verdict::from(entry.severity).name().to_owned(),
            entry.summary.to_owned(),
        ]
    };
    let section = |name: &str| {
        let about = name.parse().map(|checker: Checker| format!("{}\n\n", checker.description()));
        let heads = ["rule", "severity", "violation"];
        let rules = table(heads, Rule::of_checker(name).map(row));
        format!("### {name}\n\n{}{rules}", about.unwrap_or_default())
    };
    let checkers = Checker::ALL.iter().map(|checker| checker.name());
    let others = Rule::all().flat_map(|rule| rule.entry().checkers).copied();
    let mut seen = BTreeSet::new();
    Vec::from_iter(checkers.chain(others).filter(|name| seen.insert(*name)).map(section)).join("\n")
}

fn generate(topic: &str) -> String {
    match topic {
        "rules" => rules(),
        "workloads" => entries("workload", VOCABULARY.workloads),
        "nemeses" => entries("nemesis", VOCABULARY.nemeses),
        "exemptions" => {
            let row = |exemption: &Exemption| {
                let Definition { name, cause, scope, end } = exemption.definition();
                [&code(name), cause, scope, end].map(str::to_owned)
            };
            table(["exemption", "cause", "what it waives", "ends"], Exemption::ALL.iter().map(row))
        }
        _ => panic!("no table is called {topic}"),
    }
}

#[test]
fn the_generated_tables_are_current() {
    for path in ["scenarios/reference.md", "scenarios/rules.md"] {
        let old = std::fs::read_to_string(file(path)).unwrap();
        let (start, tables) = old.split_once(BEGINS).expect("it has a generated table");
        let mut new = start.to_owned();
        for part in tables.split(BEGINS) {
            let (topic, rest) = part.split_once(" -->").expect("the comment ends");
            let (_, after) = rest.split_once(ENDS).expect("the table ends");
            new += &format!("{BEGINS}{topic} -->\n\n{}\n{ENDS}{after}", generate(topic));
        }
        if std::env::var_os("DETCD_BLESS").is_some() {
            std::fs::write(file(path), new).unwrap();
        } else {
            assert!(new == old, "{path} is out of date: run this test with DETCD_BLESS=1");
        }
    }
}

#[test]
fn the_reference_explains_every_statement() {
    let text = std::fs::read_to_string(file("scenarios/reference.md")).unwrap();
    let is_shown =
        |word: &&str| [' ', '`'].iter().any(|next| text.contains(&format!("`{word}{next}")));
    let keywords = examples().map(|example| example.keyword());
    assert_eq!(Vec::from_iter(keywords.filter(|word| !is_shown(word))), [""; 0]);
}

#[test]
fn rules_cite_sections_that_exist() {
    for rule in Rule::all() {
        let (path, section) = match rule.entry().source {
            Authority::Api(section) => ("docs/contracts/contract-api.md", section),
            Authority::Cluster(section) => ("docs/contracts/contract-cluster.md", section),
            _ => continue,
        };
        let text = std::fs::read_to_string(file(path)).unwrap();
        let headings = [format!("# {section} "), format!("# {section}. ")];
        assert!(headings.iter().any(|heading| text.contains(heading)), "{rule}: {path} {section}");
    }
}
