//! Rules about lines of text: width, headers, blanks, machine paths, Markdown titles.

use super::documents::prose;
use super::mask::LITERAL;
use super::tree::Source;
use super::{Findings, Tree};

const WIDTH: usize = 100;
/// The most lines that a Rust file's `//!` header may have, not counting examples.
const HEADER_MAX: usize = 15;

/// The rules' own directory, whose fixture contains deliberate violations.
pub const SELF: &str = "scripts/src/tidy/";

/// Prefixes of machine-specific paths.
const MACHINE_PATHS: [&str; 4] = ["/home/", "/root/", "/work/", "/Users/"];

/// Checks every line.
pub fn check(tree: &Tree, findings: &mut Findings) {
    for (path, source) in &tree.texts {
        if path.ends_with(".rs") {
            check_header(path, source, findings);
        }
        if path.ends_with(".rs") || path.ends_with(".sh") || path.starts_with(".ci/") {
            check_width(path, source, findings);
        }
        if path.ends_with(".md") {
            check_title(path, source, findings);
        }
        if !path.starts_with(SELF) && path != "Cargo.lock" {
            check_blanks(path, source, findings);
            check_machine_paths(path, source, findings);
        }
    }
}

fn check_header(path: &str, source: &Source, findings: &mut Findings) {
    let header: Vec<&str> =
        source.text.lines().take_while(|line| line.starts_with("//!")).collect();
    // Splitting at the code fences yields prose and examples in turn. Only the prose counts.
    let lines: usize =
        header.split(|line| line.starts_with("//! ```")).step_by(2).map(<[_]>::len).sum();
    if lines == 0 {
        let message = "open the file with `//!`: what it is, its invariants, what it does not do";
        findings.add(path, 1, "header", message);
    } else if lines > HEADER_MAX {
        let message =
            format!("{lines} lines, {HEADER_MAX} are allowed: move the rest to where it holds");
        findings.add(path, 1, "header", message);
    }
}

/// Checks line width. Unbreakable text is exempt: the contents of Rust string literals, and any
/// line with a URL.
fn check_width(path: &str, source: &Source, findings: &mut Findings) {
    let code: Vec<&str> = source.code.lines().collect();
    for (at, line) in source.text.lines().enumerate() {
        let columns = line.chars().count();
        let literals = code.get(at).map_or(0, |code| code.matches(LITERAL).count());
        // `literals` can exceed `columns`, because it includes a carriage return in a literal.
        if columns > WIDTH + literals && !line.contains("://") {
            let message = format!("{columns} columns, {WIDTH} are allowed: break the line");
            findings.add(path, at + 1, "width", message);
        }
    }
}

fn check_title(path: &str, source: &Source, findings: &mut Findings) {
    let lines = prose(&source.text).into_iter().filter(|(_, line)| line.starts_with("# "));
    let titles = Vec::from_iter(lines.map(|(number, _)| number));
    if titles.first() != Some(&1) {
        findings.add(path, 1, "title", "open the document with its title, `# Title`");
    }
    for line in titles.iter().skip(1) {
        findings.add(path, *line, "title", "one title for each document: begin sections with `##`");
    }
}

fn check_blanks(path: &str, source: &Source, findings: &mut Findings) {
    // `lines` would strip the carriage returns.
    for (at, line) in source.text.split('\n').enumerate() {
        if line.ends_with([' ', '\t', '\r']) {
            findings.add(path, at + 1, "blanks", "remove the blanks at the end of the line");
        }
    }
    if !source.text.is_empty() && !source.text.ends_with('\n') {
        let line = source.text.lines().count();
        findings.add(path, line, "blanks", "end the file with a line break");
    }
}

fn check_machine_paths(path: &str, source: &Source, findings: &mut Findings) {
    for (at, line) in source.text.lines().enumerate() {
        let found = MACHINE_PATHS.iter().find(|machine| {
            // Ignore a match in the middle of a longer path or URL.
            let is_inside = |c: char| c.is_alphanumeric() || "._-}*".contains(c);
            line.match_indices(*machine).any(|(at, _)| !line[..at].ends_with(is_inside))
        });
        if let Some(found) = found {
            let message =
                format!("`{found}` is a machine-specific path: take it from the environment");
            findings.add(path, at + 1, "machine-path", message);
        }
    }
}
