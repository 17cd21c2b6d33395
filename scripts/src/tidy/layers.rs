//! Module layering within a crate: a module may use only those listed before it. Tests are exempt.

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
        "sim/judge/src/",
        &["model", "objects", "check", "defects", "verdict", "invariance", "import"],
    ),
    ("sim/harness/src/", &["workload", "world", "stop", "omissions", "cluster", "faults", "run"]),
    ("sim/campaign/search/src/", &["swarm", "shrink", "certainty"]),
    // The library only re-exports the other crates.
    ("sim/src/", &[]),
    (
        "sim/worlds/sandbox/src/",
        &["affinity", "child", "symbols", "cpuid", "process", "world", "apps"],
    ),
];

/// Reports modules that use a higher layer or are not listed.
pub fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    for (path, source) in tree.ending(".rs") {
        let Some((folder, order)) = LAYERS.iter().find(|(folder, _)| path.starts_with(folder))
        else {
            continue;
        };
        let name = path[folder.len()..].split(['/', '.']).next().unwrap_or_default();
        if matches!(name, "lib" | "main") || path.contains("test") {
            continue;
        }
        let mut finding = |line, message| {
            findings.push(Finding { path: path.to_owned(), line, rule: "layer", message });
        };
        let Some(index) = order.iter().position(|known| *known == name) else {
            finding(0, format!("`{name}` has no layer: add it to `scripts/src/tidy/layers.rs`"));
            continue;
        };
        let mut is_test = false;
        for (at, line) in source.code.lines().enumerate() {
            if std::mem::replace(&mut is_test, line == "#[cfg(test)]") {
                // A test module runs to the end of the file; other test items take one line.
                if line.ends_with('{') {
                    break;
                }
                continue;
            }
            let used = line.split("crate::").skip(1).map(|rest| {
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
