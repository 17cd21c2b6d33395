//! Counts two habits that make code dense, and holds each count at its limit in `limits.toml`.
//!
//! A count must equal its limit, so that an improvement leaves no room for a new occurrence.
//! Comments and literals count too, which lets a plain search find every place.

use super::code::is_in_word;
use super::{Findings, Tree};

const LIMITS: &str = "scripts/src/tidy/limits.toml";

/// A way of writing that we want less of.
struct Habit {
    /// The name of the rule, and of its limit.
    rule: &'static str,
    /// A word that each occurrence contains.
    word: &'static str,
    /// Whether the text before and after that word makes it an occurrence.
    is_occurrence: fn(&str, &str) -> bool,
    /// A pattern for `grep -E` that finds the occurrences.
    pattern: &'static str,
    /// The advice that a finding gives.
    instead: &'static str,
}

const HABITS: [Habit; 2] = [
    Habit {
        rule: "unnamed-value",
        word: "it",
        is_occurrence: is_unnamed_value,
        pattern: r"for &?it in|\|&?it(\| \{|: )",
        instead: "in a loop, a block or a typed closure, replace `it` by a name that says what \
                  the value is",
    },
    Habit {
        rule: "tuple-binding",
        word: "let",
        is_occurrence: is_tuple_binding,
        pattern: r"let \(.*\) =( \(|$)",
        instead: "give each value its own `let`, and join conditions with `&&`",
    },
];

/// Compares each habit's count with its limit, which is zero unless the file gives one.
pub fn check(tree: &Tree, findings: &mut Findings) {
    let limits = tree.text(LIMITS);
    for habit in &HABITS {
        let Habit { rule, pattern, instead, .. } = *habit;
        let limit = limits
            .lines()
            .find_map(|line| line.strip_prefix(rule)?.strip_prefix(" = ")?.parse().ok())
            .unwrap_or(0);
        let count: usize = tree.ending(".rs").map(|(_, source)| habit.count(&source.text)).sum();
        let message = if count > limit {
            format!(
                "{count} places, {limit} are allowed: {instead}. To find the new ones, run \
                 `git diff main | grep -E '^\\+(\\+\\+|.*({pattern}))'`"
            )
        } else if count < limit {
            format!("only {count} places are left: lower the limit from {limit} to {count}")
        } else {
            continue;
        };
        findings.add(LIMITS, 0, rule, message);
    }
}

impl Habit {
    /// The number of occurrences in a file's text.
    fn count(&self, text: &str) -> usize {
        text.match_indices(self.word)
            .filter(|(at, word)| (self.is_occurrence)(&text[..*at], &text[at + word.len()..]))
            .count()
    }
}

/// Whether `it` is the variable of a loop, or the parameter of a closure with a block or a type.
fn is_unnamed_value(before: &str, after: &str) -> bool {
    let before = before.strip_suffix('&').unwrap_or(before);
    let is_of_loop = before.strip_suffix("for ").is_some_and(|rest| !rest.ends_with(is_in_word))
        && after.strip_prefix(" in").is_some_and(|rest| !rest.starts_with(is_in_word));
    is_of_loop || before.ends_with('|') && (after.starts_with("| {") || after.starts_with(": "))
}

/// Whether a `let` has parentheses on both sides of its `=`.
fn is_tuple_binding(before: &str, after: &str) -> bool {
    !before.ends_with(is_in_word)
        && after.starts_with(" (")
        && after.split_once('=').is_some_and(|(pattern, value)| {
            pattern.ends_with(") ") && !pattern.contains(';') && value.trim_start().starts_with('(')
        })
}
