//! Checks that each path between backticks in a document or comment names an existing file or
//! directory. A path may omit its leading directories, and `.rs` or `.scenario`.
//!
//! etcd keys and rule names also contain slashes. A word therefore counts as a path only if it has
//! a source file's extension or starts with one of our directories. A word with a hyphen may be a
//! rule name, so its directory must be at the repository's root.

use std::collections::BTreeSet;
use std::path::Path;

use super::documents::prose;
use super::text::SELF;
use super::tree::Source;
use super::{Findings, Tree};

/// The directory whose texts are about other software.
const FINDINGS: &str = "docs/findings/";

/// Words that look like paths in this repository but are not. Paths below them are exempt too.
const FOREIGN: &[&str] = &[
    // What our programs write.
    "reports/out",
    ".ci/results.jsonl",
    "member/snap",
    "member/wal",
    "detsim/tick",
    // Names of random streams.
    "disk/n1",
    "workload/0",
    // An example of a user's file.
    "ci/upgrade.scenario",
    // Packages in Go.
    "net/url",
    "tests/robustness",
];

/// Checks every document and comment.
pub fn check(tree: &Tree, findings: &mut Findings) {
    let scenarios: Vec<String> = tree.sizes.keys().filter_map(|path| scenario_name(path)).collect();
    let mut known: BTreeSet<&str> = tree.sizes.keys().flat_map(|path| names(path)).collect();
    known.extend(scenarios.iter().map(String::as_str));
    let directories: BTreeSet<&str> =
        tree.sizes.keys().flat_map(|path| path.rsplit('/').skip(1)).collect();
    let roots: BTreeSet<&str> =
        tree.sizes.keys().filter_map(|path| Some(path.split_once('/')?.0)).collect();
    let is_path = |word: &str| {
        let first_parts = if word.contains('-') { &roots } else { &directories };
        let is_source = [".rs", ".sh"].iter().any(|end| word.ends_with(end) && word != *end);
        is_source || word.split_once('/').is_some_and(|(first, _)| first_parts.contains(first))
    };
    for (path, source) in &tree.texts {
        if path.starts_with(SELF) || path.starts_with(FINDINGS) {
            continue;
        }
        for (line, text) in commentary(path, source) {
            for word in quoted(text) {
                if is_path(word) && !is_foreign(word) && !known.contains(word) {
                    let message = format!("`{word}` is not there: correct the path");
                    findings.add(path, line, "path", message);
                }
            }
        }
    }
}

/// Whether a word is one of [`FOREIGN`], or a path below one of them.
fn is_foreign(word: &str) -> bool {
    FOREIGN.iter().any(|foreign| Path::new(word).starts_with(foreign))
}

/// Every way to name a file or one of its directories. For `a/b.rs`, those are `a`, `a/b`, `b`,
/// `a/b.rs` and `b.rs`.
fn names(path: &str) -> impl Iterator<Item = &str> {
    let directories = path.match_indices('/').map(|(at, _)| &path[..at]);
    let stems = [".rs", ".scenario"].into_iter().filter_map(|end| path.strip_suffix(end));
    directories
        .chain(stems)
        .chain([path])
        .flat_map(|whole| whole.match_indices('/').map(|(at, _)| &whole[at + 1..]).chain([whole]))
}

/// The name by which users refer to a scenario in a subdirectory of its group: `group/name`,
/// without the subdirectory.
fn scenario_name(path: &str) -> Option<String> {
    let (group, rest) = path.strip_prefix("scenarios/")?.split_once('/')?;
    Some(format!("{group}/{}", rest.strip_suffix(".scenario")?.rsplit_once('/')?.1))
}

/// The prose of a document, or the lines of another file that are comments, numbered from 1.
fn commentary<'a>(path: &str, source: &'a Source) -> Vec<(usize, &'a str)> {
    if path.ends_with(".md") {
        return prose(&source.text);
    }
    let is_comment =
        |line: &str| ["//", "# "].iter().any(|mark| line.trim_start().starts_with(mark));
    (1..).zip(source.text.lines()).filter(|(_, line)| is_comment(line)).collect()
}

/// The first word between each pair of backticks, unless it has a character that our paths never
/// contain, such as a wildcard.
fn quoted(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split('`').skip(1).step_by(2).filter_map(|span| span.split(' ').next());
    let words = words.map(|word| word.trim_start_matches("../").trim_end_matches('/'));
    words.filter(|word| word.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)))
}
