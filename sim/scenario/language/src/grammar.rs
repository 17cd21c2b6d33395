//! Generates a TextMate grammar, with which editors highlight scenarios, plans and profiles.
//! Its words come from the tables of statements and from the vocabulary. The units of numbers and
//! the marks of choices are written out here, and must follow `value` and `choices`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::Vocabulary;
use crate::statements::{forms, keywords};
use crate::syntax::Syntax;

/// Matches at the start of a word, of a setting's value, or of an alternative.
const START: &str = r"(?<![^\s;=,{|])";
/// Matches at the end of a word, of a setting's value, or of an alternative.
const END: &str = r"(?![^\s;,}|])";
/// Matches a number with an optional unit of time, share, rate, size or clock drift.
const NUMBER: &str = r"[+-]?\d+(?:\.\d+)?(?:ns|us|ms|s|m|h|d|%|/s|[KMG]B|ppm)?";
/// Matches the marks of random choices before a statement: `?`, `20x`, `either`, `or`, `and` and
/// `{`.
const PREFIX: &str = r"^\s*(?:(?:\?|\d+x|either|or|and)\s+)*[{|]*";

/// The grammar, as the content of a `.tmLanguage.json` file.
pub fn textmate_grammar(vocabulary: Vocabulary) -> Value {
    let entries = || vocabulary.workloads.iter().chain(vocabulary.nemeses);
    let kinds =
        any_of(entries().map(|entry| entry.name).chain(vocabulary.checkers.iter().copied()));
    let values =
        entries().flat_map(|entry| entry.parameters.words()).chain(vocabulary.options.words());
    let words = any_of(forms().flat_map(|form| (form.words)()).chain(values));
    let keyword = any_of(keywords().chain(["profile"]));

    let scope = |name: &str| json!({"name": format!("{name}.detsim")});
    let rule = |name: &str, regex: &str| json!({"name": format!("{name}.detsim"), "match": regex});
    let variable = rule("variable.other", r"\$\{[^}]*\}");
    let number = rule("constant.numeric", &format!(r"{START}{NUMBER}(?:\.\.{NUMBER})?{END}"));
    let choice = scope("keyword.operator.choice");
    let control = scope("keyword.control");
    json!({
        "name": "detsim scenario",
        "scopeName": "source.detsim",
        "fileTypes": ["scenario", "plan"],
        "patterns": [
            // As in the lexer, a `#` begins a comment only where a token can begin.
            rule("comment.line.number-sign", r#"(?<![^\s;"])#.*"#),
            {
                "name": "string.quoted.double.detsim", "begin": "\"", "end": "\"|$",
                "patterns": [rule("constant.character.escape", r"\\."), variable],
            },
            // The groups are the marks of choices, `at`, its time, and the statement's keyword.
            {
                "match": format!(r"({PREFIX})(?:(at)\s+({NUMBER})\s+)?({keyword})"),
                "captures": {
                    "1": choice, "2": control, "3": scope("constant.numeric"), "4": control,
                },
            },
            rule("keyword.control", r";\s*expect\b"),
            variable,
            // A `|` between spaces separates the sides of a link. Any other belongs to a choice.
            rule("keyword.operator", r"(?<=\S\s)(?:->|!=|[|=<>()])(?=\s|$)"),
            rule("keyword.operator.choice", "[{|}]"),
            rule("entity.other.attribute-name", &format!("{START}[A-Za-z][A-Za-z0-9-]*(?==)")),
            number,
            rule("support.type", &kinds),
            rule("support.constant", &words),
        ],
    })
}

/// A regular expression for any of these words. It leaves out operators, which have their own rule.
fn any_of(words: impl Iterator<Item = &'static str>) -> String {
    let is_word =
        |word: &&str| word.chars().all(|letter| letter.is_alphanumeric() || "-_".contains(letter));
    let words: BTreeSet<&str> = words.filter(is_word).collect();
    format!("{START}(?:{}){END}", Vec::from_iter(words).join("|"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_may_have_every_unit_of_time() {
        let units = Vec::from_iter(NUMBER.split(['|', ':']));
        for unit in ["ns", "us", "ms", "s", "m", "h", "d"] {
            assert!(units.contains(&unit), "{unit}");
        }
    }
}
