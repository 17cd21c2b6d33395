//! Rules about file names, sizes and locations.

use std::collections::{BTreeMap, BTreeSet};

use super::{Findings, Tree};

/// The size of the largest file that may be committed.
const BLOB_BYTES_MAX: u64 = 512 * 1024;
/// The most files and subdirectories that a directory may have.
const ENTRIES_MAX: usize = 22;
/// A Rust file with more lines than this must give a reason in its header.
const LINES_LONG: usize = 600;
/// A Rust file with more lines than this must be split, whatever the reason.
const LINES_MAX: usize = 1500;

/// Names too vague to be useful.
const VAGUE_NAMES: [&str; 8] =
    ["util", "utils", "common", "helper", "helpers", "manager", "managers", "misc"];

/// The only directories at the root.
const DIRECTORIES: &[&str] = &[
    "server",
    "sim",
    "scenarios",
    "reports",
    "scripts",
    "tests",
    "docs",
    "findings",
    ".cargo",
    ".ci",
    ".github",
];

/// The only files at the root besides dotfiles.
const ROOT_FILES: [&str; 8] = [
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "README.md",
    "SECURITY.md",
];

/// Checks the place, name and size of every file, and the size of every directory.
pub fn check(tree: &Tree, findings: &mut Findings) {
    for (path, bytes) in &tree.sizes {
        check_location(path, findings);
        check_name(path, findings);
        if *bytes > BLOB_BYTES_MAX {
            let message =
                format!("{bytes} bytes, {BLOB_BYTES_MAX} are allowed: make it when needed");
            findings.add(path, 0, "blob", message);
        }
    }
    check_directory_sizes(tree, findings);
    for (path, source) in tree.ending(".rs") {
        let lines = source.text.lines().count();
        let header: String =
            source.text.lines().take_while(|line| line.starts_with("//!")).collect();
        if lines > LINES_MAX {
            let message = format!(
                "{lines} lines, {LINES_MAX} are allowed even with a reason: split the file"
            );
            findings.add(path, 0, "file-length", message);
        } else if lines > LINES_LONG && !header.contains("Long because") {
            let message =
                format!("{lines} lines: split the file, or say `Long because ...` in its header");
            findings.add(path, 0, "file-length", message);
        }
    }
}

/// Reports directories that have too many files and subdirectories, besides the README that lists
/// them.
fn check_directory_sizes(tree: &Tree, findings: &mut Findings) {
    let mut directories: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for path in tree.sizes.keys() {
        for (at, _) in path.match_indices('/') {
            let entry = path[at + 1..].split('/').next().unwrap_or_default();
            directories.entry(&path[..at]).or_default().insert(entry);
        }
    }
    for (directory, entries) in directories {
        let count = entries.iter().filter(|entry| **entry != "README.md").count();
        // The groups of scenarios are part of the names that users type, and so cannot be nested.
        if count > ENTRIES_MAX && directory != "scenarios" {
            let message =
                format!("{count} entries, {ENTRIES_MAX} are allowed: make directories by subject");
            findings.add(directory, 0, "directory-size", message);
        }
    }
}

/// Reports a file that is not allowed at the root, or that is in an unknown top-level directory.
fn check_location(path: &str, findings: &mut Findings) {
    let message = match path.split_once('/') {
        Some((directory, _)) if DIRECTORIES.contains(&directory) => return,
        Some((directory, _)) => {
            format!("`{directory}/` is none of the directories of ARCHITECTURE.md")
        }
        None if path.starts_with('.') || ROOT_FILES.contains(&path) => return,
        None => "the root holds the manifest, five documents and the licence: move it".to_owned(),
    };
    findings.add(path, 0, "place", message);
}

/// Reports a vague word in a path, and a file of the wrong type among the scenarios.
fn check_name(path: &str, findings: &mut Findings) {
    let stems = path.split('/').map(|part| part.split('.').next().unwrap_or_default());
    for stem in stems {
        if let Some(word) = stem.split(['_', '-']).find(|word| VAGUE_NAMES.contains(word)) {
            let message = format!("`{word}` is too vague: name the concept");
            findings.add(path, 0, "name", message);
        }
    }
    let is_data = path.starts_with("scenarios/");
    if is_data && !(path.ends_with(".md") || path.ends_with(".scenario")) {
        findings.add(path, 0, "name", "scenarios/ holds scenarios and their documentation only");
    }
}
