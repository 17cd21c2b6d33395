//! The dependencies among our crates must be those that ARCHITECTURE.md draws.

use std::collections::{BTreeMap, BTreeSet};

use super::{Findings, Tree};

const DOCUMENT: &str = "ARCHITECTURE.md";
const HEADING: &str = "## The crate graph";

/// One crate's use of another.
#[derive(Clone, Copy)]
struct Edge<'a> {
    to: &'a str,
    is_for_tests: bool,
}

/// A line of the drawing.
struct Row<'a> {
    line: usize,
    edges: Vec<Edge<'a>>,
}

struct Manifest<'a> {
    path: &'a str,
    /// Each dependency with its line.
    edges: Vec<(usize, Edge<'a>)>,
}

/// Reports each difference between the drawing and the manifests, and each misplaced crate.
pub fn check(tree: &Tree, findings: &mut Findings) {
    let mut report = |path: &str, line, message| findings.add(path, line, "graph", message);
    let rows = tree.texts.get(DOCUMENT).map(|source| drawing(&source.text)).unwrap_or_default();
    let manifests = tree.ending("/Cargo.toml");
    let crates: BTreeMap<_, _> =
        manifests.filter_map(|(path, source)| manifest(path, &source.text)).collect();
    for (name, row) in rows.iter().filter(|(name, _)| !crates.contains_key(*name)) {
        report(DOCUMENT, row.line, format!("`{name}` is not a crate: remove its line"));
    }
    for (name, Manifest { path, edges }) in &crates {
        let Some(row) = rows.get(name) else {
            report(path, 0, format!("add `{name}` to the crate graph in {DOCUMENT}"));
            continue;
        };
        for Edge { to, is_for_tests } in &row.edges {
            if !edges.iter().any(|(_, edge)| edge.to == *to && edge.is_for_tests == *is_for_tests) {
                report(
                    DOCUMENT,
                    row.line,
                    format!("`{name}` does not use `{to}`: remove that edge"),
                );
            }
        }
        let below = below(&rows, name);
        for (line, Edge { to, is_for_tests }) in edges {
            let is_drawn = *is_for_tests && row.edges.iter().any(|edge| edge.to == *to);
            if crates.contains_key(to) && !below.contains(to) && !is_drawn {
                let what = format!("the crate graph in {DOCUMENT} does not lead to `{to}`");
                report(path, *line, format!("{what}: move what both need to a lower crate"));
            }
        }
        let used = below.iter().copied().chain(row.edges.iter().map(|edge| edge.to));
        for inner in BTreeSet::from_iter(used).into_iter().filter_map(|to| crates.get(to)) {
            if inner.path.starts_with(path.trim_end_matches("Cargo.toml")) {
                let message = format!("`{name}` uses this crate: move it out of that directory");
                report(inner.path, 0, message);
            }
        }
    }
}

/// Reads lines such as `a -> b, c, (d)`, where only the tests of `a` use `d`. `#` begins a caption.
fn drawing(document: &str) -> BTreeMap<&str, Row<'_>> {
    let section = (1..).zip(document.lines()).skip_while(|(_, text)| *text != HEADING);
    let block = section.skip_while(|(_, text)| !text.starts_with("```")).skip(1);
    let mut rows = BTreeMap::new();
    for (line, text) in block.take_while(|(_, text)| *text != "```") {
        let mut words = text.split([' ', ',']).filter(|word| !["", "->"].contains(word));
        let Some(name) = words.next().filter(|word| *word != "#") else { continue };
        let edges = words.map(|word| Edge {
            to: word.trim_matches(['(', ')']),
            is_for_tests: word.starts_with('('),
        });
        rows.insert(name, Row { line, edges: edges.collect() });
    }
    rows
}

/// A crate's name and dependencies, unless it is a workspace of its own.
fn manifest<'a>(path: &'a str, text: &'a str) -> Option<(&'a str, Manifest<'a>)> {
    let mut name = None;
    let mut section = "";
    let mut edges = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        let key = text.split(['=', '.', ' ']).next()?;
        match section {
            _ if text == "[workspace]" => return None,
            _ if text.starts_with('[') => section = text,
            "[package]" if key == "name" => name = text.split('"').nth(1),
            _ if section.ends_with("dependencies]") => {
                edges.push((line, Edge { to: key, is_for_tests: section.contains("dev-") }));
            }
            _ => {}
        }
    }
    Some((name?, Manifest { path, edges }))
}

/// The crates to which the drawing leads from `name`, without the edges of tests.
fn below<'a>(rows: &BTreeMap<&'a str, Row<'a>>, name: &'a str) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![name];
    while let Some(user) = pending.pop() {
        let edges = rows.get(user).into_iter().flat_map(|row| &row.edges);
        let used = edges.filter(|edge| !edge.is_for_tests).map(|edge| edge.to);
        pending.extend(used.filter(|to| reached.insert(*to)));
    }
    reached
}
