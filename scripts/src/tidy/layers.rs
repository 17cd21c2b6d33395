//! Module layering within a crate or a folder: a module may use only those listed before it, so no
//! two of them import each other. Tests are exempt.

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
        let prefixes = prefixes(folder, file);
        let mut is_test = false;
        for (at, line) in source.code.lines().enumerate() {
            if std::mem::replace(&mut is_test, line == "#[cfg(test)]") {
                // A test module runs to the end of the file; other test items take one line.
                if line.ends_with('{') {
                    break;
                }
                continue;
            }
            let used = prefixes.iter().flat_map(|prefix| line.split(prefix).skip(1)).map(|rest| {
                rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
            });
            for behind in used.filter(|used| order[index + 1..].contains(used)) {
                let message = format!(
                    "`{name}` uses `{behind}`, which is in a higher layer: move what both need"
                );
                finding(at + 1, message);
            }
        }
    }
}

/// The absolute and the relative path by which `file` names the module of `folder`.
fn prefixes(folder: &str, file: &str) -> [String; 2] {
    let module = folder.rsplit("src/").next().unwrap_or_default().replace('/', "::");
    let depth = file.trim_end_matches("/mod.rs").split('/').count();
    [format!("crate::{module}"), "super::".repeat(depth)]
}
