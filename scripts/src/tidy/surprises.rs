//! Checks the form of the scripts in `docs/findings/`, which CI cannot run. Each script must be in a
//! subject's directory, source the shared code, describe its finding in a header, and be in the
//! index.
//!
//! Each script shows a surprising behaviour of other software. The rule is named after that, since
//! a [`Finding`](super::Finding) here means a violation of a style rule.

use super::documents::links;
use super::{Findings, Tree};

const DIRECTORY: &str = "docs/findings/";
const LIST: &str = "docs/findings/README.md";

/// Shared helper code, not a finding.
const SHARED: &str = "docs/findings/lib.sh";

/// The required header fields.
const HEADER_FIELDS: [&str; 3] = ["# Expected: ", "# Instead: ", "# Why it matters: "];

/// Checks the scripts and their index.
pub fn check(tree: &Tree, findings: &mut Findings) {
    let mut report = |path: &str, message| findings.add(path, 0, "surprise", message);
    let list = tree.text(LIST);
    for path in tree.sizes.keys().filter(|path| ![LIST, SHARED].contains(&path.as_str())) {
        let Some(name) = path.strip_prefix(DIRECTORY) else { continue };
        if !name.ends_with(".sh") {
            report(path, "docs/findings/ holds scripts and their list only".to_owned());
            continue;
        }
        if !list.contains(&format!("({name})")) {
            report(path, format!("list it in {LIST}"));
        }
        let text = tree.text(path);
        let depth = name.matches('/').count();
        let source_line = format!("source \"$(dirname \"$0\")/{}lib.sh\"", "../".repeat(depth));
        if depth == 0 {
            report(path, "move it into the directory of its subject".to_owned());
        } else if !text.lines().any(|line| line == source_line) {
            report(path, format!("get its temporary directory with `{source_line}`"));
        }
        let header: Vec<&str> = text.lines().take_while(|line| line.starts_with('#')).collect();
        for field in HEADER_FIELDS {
            if !header.iter().any(|line| line.starts_with(field)) {
                report(path, format!("say it in the header: `{}`", field.trim_end()));
            }
        }
    }
    for name in links(list) {
        if name.ends_with(".sh") && !tree.sizes.contains_key(&format!("{DIRECTORY}{name}")) {
            report(LIST, format!("`{name}` is not there: remove it from the list"));
        }
    }
}
