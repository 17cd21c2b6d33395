//! Every workspace dependency must be listed and justified in docs/dependencies.md.

use super::graph::Manifest;
use super::{Findings, Tree};

/// Reports undocumented dependencies.
pub fn check(tree: &Tree, findings: &mut Findings) {
    let document = tree.text("docs/dependencies.md");
    let text = tree.text("Cargo.toml");
    let manifest: Manifest = match toml::from_str(text) {
        Ok(manifest) => manifest,
        Err(error) => return findings.add("Cargo.toml", 0, "dependency", error.message()),
    };
    for (key, value) in manifest.workspace.unwrap_or_default().dependencies {
        let name = key.get_ref();
        // Our own crates have a `path`, and need no justification.
        if value.get("path").is_none() && !document.contains(&format!("`{name}`")) {
            let line = text[..key.span().end].lines().count();
            let message =
                format!("`{name}`: give its reason in docs/dependencies.md, or remove it");
            findings.add("Cargo.toml", line, "dependency", message);
        }
    }
}
