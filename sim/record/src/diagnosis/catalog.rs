//! Reads `rules.txt`, which ranks the checkers' rules and has a message template for each.

use std::sync::LazyLock;

/// For a rule that the catalog lacks, such as one in a record of a later version.
const UNKNOWN: &str = "A check failed{after}: {why}";

/// Names of checkers or rules with their templates, in order of precedence.
static CATALOG: LazyLock<Vec<(&str, String)>> = LazyLock::new(|| {
    let lines = include_str!("rules.txt").lines();
    let lines: Vec<&str> = lines.filter(|it| !it.is_empty() && !it.starts_with('#')).collect();
    let entries = lines.chunk_by(|_, next| next.starts_with(' ')).flat_map(|entry| {
        let template: Vec<&str> = entry[1..].iter().map(|line| line.trim()).collect();
        entry[0].split(' ').map(move |name| (name, template.join(" ")))
    });
    entries.collect()
});

/// A rule's index in the order of precedence, from 0; `None` if the catalog lacks it.
pub fn precedence(checker: &str, rule: &str) -> Option<usize> {
    CATALOG.iter().position(|(name, _)| match name.split_once('/') {
        Some(both) => both == (checker, rule),
        None => *name == checker || *name == rule,
    })
}

/// The template of a rule's sentence.
pub fn template(checker: &str, rule: &str) -> &'static str {
    precedence(checker, rule).map_or(UNKNOWN, |index| &CATALOG[index].1)
}

/// Every name with its template.
#[cfg(test)]
pub fn all() -> &'static [(&'static str, String)] {
    &CATALOG
}
