//! Recognizes a scenario whose file has another name, so that a directory does not silently leave
//! it out.

use std::collections::BTreeSet;
use std::path::Path;

use detsim::language::nearest;
use detsim::language::statements::keywords;
use detsim_record::text;

use crate::engine::Usage;
use crate::engine::paths::{shown, tidy_path};

/// `--accept file=PATH` says that a file is no scenario, although it looks like one.
pub const FILE: &str = "file";
const EXTENSION: &str = "scenario";

/// Whether a file without the extension of a scenario has a similar one, or has the content of a
/// scenario. A backup copy of a scenario that still exists does not count.
pub(super) fn is_misnamed(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_similar = |part: &str| part == EXTENSION || nearest(part, [EXTENSION]).is_some();
    // Editors add a prefix or a suffix to the name of the original.
    let original = name.trim_start_matches(['.', '#']).split_inclusive(".scenario").next();
    let is_copy = original.is_some_and(|original| {
        original.ends_with(".scenario") && path.with_file_name(original).is_file()
    });
    !is_copy && (name.split('.').skip(1).any(is_similar) || has_statements(path))
}

/// Whether a file begins with a statement, and declares a cluster.
fn has_statements(path: &Path) -> bool {
    let head = text::head(path);
    let head = String::from_utf8_lossy(&head);
    let lines = head.trim_start_matches('\u{feff}').lines();
    let words = lines.filter_map(|line| line.split_whitespace().next());
    let mut words = words.filter(|word| !word.starts_with('#')).peekable();
    words.peek().is_some_and(|first| keywords().any(|keyword| keyword == *first))
        && words.any(|word| word == "cluster")
}

/// The error for a misnamed file, unless the `accepted` words name it.
pub(super) fn refusal(path: &Path, accepted: &BTreeSet<String>) -> Option<Usage> {
    let file = tidy_path(&shown(path));
    let mut named = accepted.iter().filter_map(|word| word.strip_prefix(FILE)?.strip_prefix('='));
    let why = format!(
        "{file} looks like a scenario, but would not run, because its name does not end in \
         `.{EXTENSION}`. Rename it, or pass `--accept {FILE}={file}`"
    );
    named.all(|name| tidy_path(name) != file).then_some(Usage(why))
}
