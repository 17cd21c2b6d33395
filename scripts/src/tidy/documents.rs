//! Rules about documents: the README stays short, every guide is in the index, and every link leads
//! somewhere.

use super::{Findings, Tree};

const README: &str = "README.md";
const README_LINES_MAX: usize = 150;
const GUIDES: &str = "docs/";
const INDEX: &str = "docs/README.md";

/// Checks every Markdown file.
pub fn check(tree: &Tree, findings: &mut Findings) {
    let index = tree.text(INDEX);
    for (path, source) in tree.ending(".md") {
        let lines = source.text.lines().count();
        if path == README && lines > README_LINES_MAX {
            let message =
                format!("{lines} lines, {README_LINES_MAX} are allowed: move detail into a guide");
            findings.add(path, 0, "readme", message);
        }
        if let Some(name) = path.strip_prefix(GUIDES)
            && path != INDEX
            && !index.contains(&format!("]({name}"))
        {
            findings.add(path, 0, "guide", format!("list it in {INDEX}"));
        }
        for (line, text) in prose(&source.text) {
            for target in links(text).filter(|target| !exists(tree, path, target)) {
                findings.add(
                    path,
                    line,
                    "link",
                    format!("`{target}` is not there: correct the link"),
                );
            }
        }
    }
}

/// The lines outside code blocks and their fences, numbered from 1.
pub fn prose(text: &str) -> Vec<(usize, &str)> {
    let mut lines = Vec::new();
    let mut is_fenced = false;
    for (number, line) in (1..).zip(text.lines()) {
        if line.starts_with("```") {
            is_fenced = !is_fenced;
        } else if !is_fenced {
            lines.push((number, line));
        }
    }
    lines
}

/// The lines that are headings.
pub fn headings(text: &str) -> impl Iterator<Item = &str> {
    prose(text).into_iter().map(|(_, line)| line).filter(|line| line.starts_with('#'))
}

/// The targets of a text's links and images within the repository.
pub fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

/// Whether a link in the document `from` names a file, a directory or a heading.
fn exists(tree: &Tree, from: &str, target: &str) -> bool {
    let (file, heading) = target.split_once('#').unwrap_or((target, ""));
    let path = if file.is_empty() { Some(from.to_owned()) } else { resolve(from, file) };
    let Some(path) = path else { return false };
    if heading.is_empty() {
        let directory = format!("{path}/");
        return tree.sizes.keys().any(|known| *known == path || known.starts_with(&directory));
    }
    let text = tree.text(&path);
    headings(text).any(|line| anchor(line) == heading)
}

/// The path from the repository's root of a link that is relative to the document `from`.
/// `None` if the link leaves the repository.
fn resolve(from: &str, relative: &str) -> Option<String> {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in relative.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// The anchor that GitHub gives a heading.
pub fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    words.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
}
