//! Every workspace dependency must be listed and justified in docs/dependencies.md.

use super::{Findings, Tree};

/// Reports undocumented dependencies.
pub fn check(tree: &Tree, findings: &mut Findings) {
    let document = tree.text("docs/dependencies.md");
    let mut is_in_section = false;
    for (at, line) in tree.text("Cargo.toml").lines().enumerate() {
        if line.starts_with('[') {
            is_in_section = line == "[workspace.dependencies]";
        } else if is_in_section && !line.contains("path =") {
            // Our own crates have a `path`, and need no justification.
            let Some((name, _)) = line.split_once(" = ") else { continue };
            if !name.starts_with('#') && !document.contains(&format!("`{name}`")) {
                let message =
                    format!("`{name}`: give its reason in docs/dependencies.md, or remove it");
                findings.add("Cargo.toml", at + 1, "dependency", message);
            }
        }
    }
}
