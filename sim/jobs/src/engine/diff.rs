//! Finds the lines of a server's binary that a unified diff has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use detsim_record::text::{self, bytes_max};
use detsim_sandbox::{Code, Line};

use crate::engine::{About, Usage};

/// The indices of the lines that satisfy a test.
pub fn lines_where(code: &Code, is_changed: impl Fn(&Line) -> bool) -> Vec<usize> {
    (0..code.lines.len()).filter(|index| is_changed(&code.lines[*index])).collect()
}

/// The indices of the lines that a diff changes. Adds to `unmatched` the diff's files that the
/// server may be built from, but that match none of its lines.
pub fn changed_by(
    diff: &Path,
    code: &Code,
    unmatched: &mut BTreeSet<String>,
) -> Result<Vec<usize>, Usage> {
    let patch = text::read(diff, bytes_max::SCRIPT).in_file(diff)?;
    let files = BTreeSet::from_iter(code.lines.iter().map(|line| &*line.file));
    let mut changed = BTreeSet::new();
    for (path, lines) in read_diff(&patch).in_file(diff)? {
        // Go's import paths contain `/v3/`, which most paths in etcd's repository do not.
        let end = format!("/{path}").replace("/v3/", "/");
        let candidates = files.iter().filter(|file| file.replace("/v3/", "/").ends_with(&end));
        // Several files may end like the path. The shortest has the fewest other directories.
        let file = candidates.min_by_key(|file| file.len());
        let own =
            lines_where(code, |line| lines.contains(&line.number) && Some(&&*line.file) == file);
        let is_built =
            path.ends_with("go.mod") || (path.ends_with(".go") && !path.ends_with("_test.go"));
        if own.is_empty() && is_built {
            unmatched.insert(path.to_owned());
        }
        changed.extend(own);
    }
    Ok(changed.into_iter().collect())
}

/// The path in the text after `+++`, without its timestamp and git's prefix. That prefix is `b/`,
/// or another letter with `diff.mnemonicPrefix`.
fn changed_path(header: &str) -> &str {
    let path = header.split('\t').next().unwrap_or(header);
    match path.split_once('/') {
        Some((prefix, rest)) if prefix.len() == 1 => rest,
        _ => path,
    }
}

/// The number of a hunk's first line in the new file: 5 for the header `-3,4 +5,6 @@`. The limit
/// leaves room for counting the hunk's lines without an overflow.
fn hunk_start(header: &str) -> Option<u32> {
    let (_, new) = header.split_once('+')?;
    new.split([',', ' ']).next()?.parse().ok().filter(|start| *start < 1 << 31)
}

/// The changed line numbers of each file in a unified diff, as they are after the change. Where
/// lines were only removed, the two lines on either side count as changed, because the nearest line
/// is often just a brace.
fn read_diff(text: &str) -> Result<BTreeMap<&str, BTreeSet<u32>>, String> {
    let mut files: BTreeMap<&str, BTreeSet<u32>> = BTreeMap::new();
    let mut path = "";
    // Within a hunk, the number that the next line has after the change.
    let mut next = None;
    let mut lines = text.lines().zip(1..).peekable();
    while let Some((line, number)) = lines.next() {
        let following = lines.peek().map_or("", |(line, _)| line);
        if line.starts_with("--- ")
            && let Some(header) = following.strip_prefix("+++ ")
        {
            path = changed_path(header);
            next = None;
            files.entry(path).or_default();
        } else if let Some(hunk) = line.strip_prefix("@@ ") {
            next =
                Some(hunk_start(hunk).ok_or(format!("line {number} is not a valid hunk header"))?);
        } else if line == "-- " {
            // This line begins the signature that `git format-patch` appends.
            next = None;
        } else if let Some(at) = &mut next {
            let changed = files.entry(path).or_default();
            match line.chars().next() {
                // A removed line is ignored if the next line is removed or added, because that line
                // marks the same place. `--- ` begins the next file instead.
                Some('-')
                    if following.starts_with(['-', '+']) && !following.starts_with("--- ") => {}
                // `at` is the line after the removal, so these are two lines on either side.
                Some('-') => changed.extend(at.saturating_sub(2)..*at + 2),
                Some('+') => {
                    changed.insert(*at);
                    *at += 1;
                }
                // An empty line is a line of context that has lost its leading space.
                Some(' ') | None => *at += 1,
                Some(_) => {}
            }
        }
    }
    if files.is_empty()
        && !text.is_empty()
        && !text.lines().any(|line| line.starts_with("diff --git "))
    {
        Err("expected a unified diff, as `git diff --no-color` prints it".to_owned())
    } else {
        Ok(files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diff_gives_added_lines_and_the_neighbours_of_removed_ones() {
        let diff = "diff --git a/x.go b/x.go\n--- a/x.go\n+++ b/x.go\n\
                    @@ -4,3 +4,4 @@ func f(a +1) {\n a\n-b\n+c\n+d\n e\n\
                    @@ -20,3 +21 @@\n a\n-b\n-c\n\
                    --- /dev/null\n+++ w/y/z.go\t2026-01-01\n@@ -0,0 +1 @@\n+a\n-- \n2.39\n";
        let expected = [("x.go", [5, 6, 20, 21, 22, 23].into()), ("y/z.go", [1].into())];
        assert_eq!(read_diff(diff), Ok(expected.into()));
        assert!(read_diff("package main\n").is_err() && read_diff("\x1b[1mdiff --git a").is_err());
        assert!(read_diff("--- a\n+++ b\n@@ -1 +x @@\n").unwrap_err().contains("line 3"));
    }
}
