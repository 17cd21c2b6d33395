//! Module layering within a crate or a folder: a module may use only those listed before it, so no
//! two of them import each other. Tests are exempt.

use std::collections::BTreeMap;

use super::{Finding, Tree};

/// Each source directory with its modules, lowest layer first.
const LAYERS: &[(&str, &[&str])] = &[
    (
        "server/src/",
        &[
            "digest",
            "id",
            "planted",
            "proto",
            "report",
            "stored",
            "time",
            "version",
            "message",
            "api",
            "membership",
            "config",
            "lease",
            "mvcc",
            "auth",
            "storage",
            "state",
            "member",
            "backup",
            "driver",
        ],
    ),
    (
        "server/src/member/",
        &[
            "identity",
            "shutdown",
            "events",
            "work",
            "io",
            "part",
            "bootstrap",
            "watch",
            "leases",
            "cluster",
            "maintenance",
            "raft",
            "persistence",
            "clients",
            "auth",
            "server",
            "metrics",
            "stats",
        ],
    ),
    (
        "sim/judge/src/",
        &["model", "objects", "check", "defects", "refusals", "verdict", "invariance", "import"],
    ),
    (
        "sim/harness/src/",
        &[
            "configuration",
            "interner",
            "workload",
            "world",
            "stop",
            "omissions",
            "cluster",
            "faults",
            "run",
        ],
    ),
    (
        "sim/campaign/src/",
        &[
            "binary",
            "header",
            "paths",
            "interrupt",
            "progress",
            "workers",
            "seeds",
            "accept",
            "library",
            "worlds",
            "demands",
            "reporting",
            "job",
            "campaign",
            "named",
            "shrink",
            "investigate",
        ],
    ),
    ("sim/cli/src/", &["console", "args", "output", "help", "hosted", "commands"]),
    ("sim/campaign/search/src/", &["swarm", "shrink", "certainty"]),
    // The library only re-exports the other crates.
    ("sim/src/", &[]),
    (
        "sim/worlds/sandbox/src/",
        &[
            "affinity",
            "pclntab",
            "symbols",
            "instructions",
            "code",
            "child",
            "checkpoints",
            "inputs",
            "process",
            "world",
            "apps",
        ],
    ),
];

/// Reports modules that use a higher layer or are not listed.
pub fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let files = tree.ending(".rs").flat_map(|file| LAYERS.iter().map(move |layers| (file, layers)));
    for ((path, source), (folder, order)) in files {
        let Some(file) = path.strip_prefix(folder) else { continue };
        let name = file.split(['/', '.']).next().unwrap_or_default();
        if matches!(name, "lib" | "main" | "mod") || path.contains("test") {
            continue;
        }
        let mut finding = |line, message| {
            findings.push(Finding { path: path.to_owned(), line, rule: "layer", message });
        };
        let Some(index) = order.iter().position(|known| *known == name) else {
            finding(0, format!("`{name}` has no layer: add it to `scripts/src/tidy/layers.rs`"));
            continue;
        };
        let reexported = reexported(tree, folder);
        for (line, used) in uses(&source.code, &prefixes(folder, file)) {
            let is_module = order.contains(&used);
            let module = reexported.get(used).filter(|_| !is_module).unwrap_or(&used);
            if order[index + 1..].contains(module) {
                let message = format!(
                    "`{name}` uses `{module}`, which is in a higher layer: move what both need"
                );
                finding(line, message);
            }
        }
    }
}

/// The names that follow one of these prefixes outside of tests, with the prefix's line.
fn uses<'a>(code: &'a str, prefixes: &[String]) -> Vec<(usize, &'a str)> {
    let mut uses = Vec::new();
    let mut rest = code;
    let mut is_test = false;
    for (number, line) in (1..).zip(code.split_inclusive('\n')) {
        if !is_test {
            for (at, prefix) in prefixes.iter().flat_map(|prefix| line.match_indices(prefix)) {
                uses.extend(
                    heads(&rest[at + prefix.len()..]).into_iter().map(|name| (number, name)),
                );
            }
        } else if line.ends_with("{\n") {
            // A test module runs to the end of the file; other test items take one line.
            break;
        }
        is_test = line == "#[cfg(test)]\n";
        rest = &rest[line.len()..];
    }
    uses
}

/// The first name of the path that a text begins with, or of each path in a group: `{a, b::c}`.
fn heads(text: &str) -> Vec<&str> {
    if !text.starts_with('{') {
        return names(text).take(1).collect();
    }
    let mut heads = Vec::new();
    let mut depth = 0;
    for part in text.split_inclusive(['{', ',', '}']) {
        heads.extend(names(part).next().filter(|_| depth == 1));
        depth += i32::from(part.ends_with('{')) - i32::from(part.ends_with('}'));
        if depth == 0 {
            break;
        }
    }
    heads
}

fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|name| !name.is_empty())
}

/// For each name that the root of a folder re-exports, the module that it comes from.
fn reexported<'a>(tree: &'a Tree, folder: &str) -> BTreeMap<&'a str, &'a str> {
    let roots = ["lib.rs", "mod.rs"].map(|root| tree.texts.get(&format!("{folder}{root}")));
    let mut modules = BTreeMap::new();
    for rest in roots.into_iter().flatten().flat_map(|root| root.code.split(" use ").skip(1)) {
        let paths = rest.split(';').next().unwrap_or_default();
        let mut names = names(paths).filter(|name| !matches!(*name, "self" | "crate"));
        if let Some(module) = names.next() {
            modules.extend(names.map(|name| (name, module)));
        }
    }
    modules
}

/// The absolute and the relative path by which `file` names the module of `folder`.
fn prefixes(folder: &str, file: &str) -> [String; 2] {
    let module = folder.rsplit("src/").next().unwrap_or_default().replace('/', "::");
    let depth = file.trim_end_matches("/mod.rs").split('/').count();
    [format!("crate::{module}"), "super::".repeat(depth)]
}
