//! Every workspace dependency must be listed and justified in docs/dependencies.md.

use super::{Findings, Tree};

/// Reports undocumented dependencies.
pub fn check(tree: &Tree, findings: &mut Findings) {
    let (Some(manifest), Some(document)) =
        (tree.texts.get("Cargo.toml"), tree.texts.get("docs/dependencies.md"))
    else {
        return;
    };
    let mut is_inside = false;
    for (at, line) in manifest.text.lines().enumerate() {
        if line.starts_with('[') {
            is_inside = line == "[workspace.dependencies]";
        } else if is_inside && !line.contains("path =") {
            let name = line.split(['=', ' ']).next().unwrap_or_default();
            if !name.is_empty() && !document.text.contains(&format!("`{name}`")) {
                let message =
                    format!("`{name}`: give its reason in docs/dependencies.md, or remove it");
                findings.add("Cargo.toml", at + 1, "dependency", message);
            }
        }
    }
}
