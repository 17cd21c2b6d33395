//! The dependencies among our crates must be those that ARCHITECTURE.md draws.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use toml::{Spanned, Value};

use super::{Findings, Tree};

const DOCUMENT: &str = "ARCHITECTURE.md";
const HEADING: &str = "## The crate graph";

/// One crate's use of another.
#[derive(PartialEq)]
struct Edge {
    to: String,
    is_for_tests: bool,
}

/// A line of the drawing.
struct Row {
    line: usize,
    edges: Vec<Edge>,
}

/// The parts of a `Cargo.toml`, or of its `[workspace]` or `[target]` tables, that tidy reads.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Manifest {
    package: toml::Table,
    pub workspace: Option<Box<Manifest>>,
    pub dependencies: Dependencies,
    build_dependencies: Dependencies,
    dev_dependencies: Dependencies,
    target: BTreeMap<String, Manifest>,
}

type Dependencies = BTreeMap<Spanned<String>, Value>;

/// A crate of the workspace.
struct Crate<'a> {
    /// The path of its manifest.
    path: &'a str,
    /// Each dependency, with its line in the manifest.
    edges: Vec<(usize, Edge)>,
}

/// Reports each difference between the drawing and the manifests, and each crate that lies in the
/// directory of a crate that uses it.
pub fn check(tree: &Tree, findings: &mut Findings) {
    let crates = crates(tree, findings);
    let rows = drawing(tree.text(DOCUMENT));
    let production = production_edges(&rows);
    let mut report = |path: &str, line, message| findings.add(path, line, "graph", message);
    for (name, row) in rows.iter().filter(|(name, _)| !crates.contains_key(**name)) {
        report(DOCUMENT, row.line, format!("`{name}` is not a crate: remove its line"));
    }
    for (name, Crate { path, edges }) in &crates {
        let Some(row) = rows.get(name.as_str()) else {
            report(path, 0, format!("add `{name}` to the crate graph in {DOCUMENT}"));
            continue;
        };

        // Each edge of the drawing must be a dependency.
        for drawn in &row.edges {
            if !edges.iter().any(|(_, edge)| edge == drawn) {
                let message = format!("`{name}` does not use `{}`: remove that edge", drawn.to);
                report(DOCUMENT, row.line, message);
            }
        }

        // The drawing must lead to each dependency on one of our crates, directly or not.
        let mut used = reachable(name, &production);
        for (line, Edge { to, is_for_tests }) in edges {
            let is_drawn = *is_for_tests && row.edges.iter().any(|edge| edge.to == *to);
            if crates.contains_key(to) && !used.contains(to.as_str()) && !is_drawn {
                let what = format!("the crate graph in {DOCUMENT} does not lead to `{to}`");
                report(path, *line, format!("{what}: move what both need to a lower crate"));
            }
        }

        // A crate in the directory of its user would look like a private part of that user.
        used.extend(row.edges.iter().map(|edge| edge.to.as_str()));
        for inner in used.into_iter().filter_map(|to| crates.get(to)) {
            if inner.path.starts_with(path.trim_end_matches("Cargo.toml")) {
                let message = format!("`{name}` uses this crate: move it out of that directory");
                report(inner.path, 0, message);
            }
        }
    }
}

/// Reads lines such as `a -> b, c, (d)`, where only the tests of `a` use `d`. `#` begins a caption.
fn drawing(document: &str) -> BTreeMap<&str, Row> {
    let section = (1..).zip(document.lines()).skip_while(|(_, text)| *text != HEADING);
    let block = section.skip_while(|(_, text)| !text.starts_with("```")).skip(1);
    let mut rows = BTreeMap::new();
    for (line, text) in block.take_while(|(_, text)| *text != "```") {
        let mut words = text.split([' ', ',']).filter(|word| !["", "->"].contains(word));
        let Some(name) = words.next().filter(|word| *word != "#") else { continue };
        let edges = words.map(|word| Edge {
            to: word.trim_matches(['(', ')']).to_owned(),
            is_for_tests: word.starts_with('('),
        });
        rows.insert(name, Row { line, edges: edges.collect() });
    }
    rows
}

/// The crates of the workspace, by name. Reports each manifest that cannot be parsed.
fn crates<'a>(tree: &'a Tree, findings: &mut Findings) -> BTreeMap<String, Crate<'a>> {
    let mut crates = BTreeMap::new();
    for (path, source) in tree.ending("/Cargo.toml") {
        match toml::from_str::<Manifest>(&source.text) {
            Err(error) => findings.add(path, 0, "graph", error.message()),
            // A manifest with its own `[workspace]` is not a member of ours.
            Ok(manifest) if manifest.workspace.is_some() => {}
            Ok(manifest) => {
                let name = manifest.package.get("name").and_then(Value::as_str).unwrap_or(path);
                crates.insert(name.to_owned(), Crate { path, edges: manifest.edges(&source.text) });
            }
        }
    }
    crates
}

impl Manifest {
    /// The dependencies for all targets, each with its line in the manifest's `text`.
    fn edges(&self, text: &str) -> Vec<(usize, Edge)> {
        let mut edges = Vec::from_iter(self.target.values().flat_map(|target| target.edges(text)));
        for (table, is_for_tests) in [
            (&self.dependencies, false),
            (&self.build_dependencies, false),
            (&self.dev_dependencies, true),
        ] {
            for (key, value) in table {
                // A renamed dependency has its real name in `package`.
                let to = value.get("package").and_then(Value::as_str).unwrap_or(key.get_ref());
                let line = text[..key.span().end].lines().count();
                edges.push((line, Edge { to: to.to_owned(), is_for_tests }));
            }
        }
        edges
    }
}

/// The edges of the drawing as (user, used) pairs, without those of tests.
fn production_edges<'a>(rows: &'a BTreeMap<&str, Row>) -> Vec<(&'a str, &'a str)> {
    let mut pairs = Vec::new();
    for (name, row) in rows {
        let edges = row.edges.iter().filter(|edge| !edge.is_for_tests);
        pairs.extend(edges.map(|edge| (*name, edge.to.as_str())));
    }
    pairs
}

/// The nodes that one or more (from, to) edges lead to from `start`.
pub fn reachable<'a>(start: &'a str, edges: &[(&'a str, &'a str)]) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![start];
    while let Some(node) = pending.pop() {
        for &(from, to) in edges {
            if from == node && reached.insert(to) {
                pending.push(to);
            }
        }
    }
    reached
}
