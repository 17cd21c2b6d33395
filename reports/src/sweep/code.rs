//! Renders the line coverage of a real server for the terminal, as HTML, as JSON, and for `go tool
//! cover`.

use std::collections::BTreeMap;

use detsim_outcomes::code::{CodeCoverage, Lines, Share, is_core, package};
use maud::{Html, html};

use crate::cells;
use crate::render::table::Table;

/// The name of the Go coverage profile in a sweep's output directory.
pub const PROFILE: &str = "cover.out";

/// The coverage of the files that `has_file` selects.
fn share(lines: &Lines<'_>, has_file: impl Fn(&str) -> bool) -> Share {
    lines.iter().filter(|((file, _), _)| has_file(file)).map(|(_, has_run)| *has_run).collect()
}

/// Formats a percentage. It is rounded down, so that 100% means that every line ran. A share of no
/// lines is 0%.
fn percent(share: Share) -> String {
    format!("{}%", share.executed * 100 / share.lines.max(1))
}

/// The coverage of each Go package.
fn packages<'a>(lines: &Lines<'a>) -> BTreeMap<&'a str, Share> {
    let mut all: BTreeMap<&str, Vec<bool>> = BTreeMap::new();
    for ((file, _), has_run) in lines {
        all.entry(package(file)).or_default().push(*has_run);
    }
    all.into_iter().map(|(package, lines)| (package, lines.into_iter().collect())).collect()
}

/// Returns the coverage of the lines that a patch changed, and for each file the changed lines that
/// never ran, as in `lease/lessor.go:12-14,20`. The lines that a changed condition guards count as
/// changed. Returns `None` if no patch was given.
fn patch_coverage(code: &CodeCoverage, lines: &Lines<'_>) -> Option<(Share, Vec<String>)> {
    let mut all = Vec::new();
    let mut missed = Vec::new();
    for (file, changed) in code.changed.as_ref()? {
        let has_run = |line: &u32| lines.get(&(file.as_str(), *line)) == Some(&true);
        all.extend(changed.iter().map(has_run));
        let never = Vec::from_iter(changed.iter().filter(|line| !has_run(line)));
        let spans = never.chunk_by(|one, next| **one + 1 == **next).map(|span| match span {
            [first, .., last] => format!("{first}-{last}"),
            _ => span[0].to_string(),
        });
        if !never.is_empty() {
            missed.push(format!("{file}:{}", Vec::from_iter(spans).join(",")));
        }
    }
    Some((all.into_iter().collect(), missed))
}

/// Summarizes the coverage for a terminal.
pub fn summary(code: &CodeCoverage) -> String {
    let lines = code.lines();
    let core = share(&lines, is_core);
    // Raft's import path is `go.etcd.io/raft` since etcd 3.6, and `go.etcd.io/etcd/raft` before.
    // The slashes exclude etcd's own `rafthttp` and `raft.go`.
    let raft = share(&lines, |file| file.contains("/raft/"));
    let mut text = format!(
        "line coverage: {} of etcdserver, storage and lease ({} of {}), {} of raft; see {PROFILE}\n",
        percent(core),
        core.executed,
        core.lines,
        percent(raft)
    );
    match patch_coverage(code, &lines) {
        Some((Share { lines: 0, .. }, _)) => {
            text += "no changed line was found in the server\n";
        }
        Some((Share { executed, lines }, missed)) => {
            text += &format!("changed and guarded lines that ran: {executed} of {lines}\n");
            for gap in missed {
                text += &format!("  never ran: {gap}\n");
            }
        }
        None => {}
    }
    for file in &code.unmatched {
        text += &format!("  the changed lines of {file} contain no measured code; try --base\n");
    }
    text
}

/// The totals, as a part of a sweep's JSON.
pub fn json(code: &CodeCoverage) -> serde_json::Value {
    let lines = code.lines();
    let (changed, missed) = patch_coverage(code, &lines).unzip();
    serde_json::json!({
        "core": share(&lines, is_core),
        "packages": packages(&lines),
        "changed": changed,
        "changed_files_not_measured": code.unmatched,
        "changed_lines_never_run": missed,
    })
}

/// A profile for `go tool cover`, in which each line is a block of one statement.
pub fn profile(code: &CodeCoverage) -> String {
    let mut text = "mode: set\n".to_owned();
    for ((file, line), has_run) in code.lines() {
        // Go's line table has no columns. Column 1000 makes the tool extend the block to the end of
        // the line.
        text += &format!("{file}:{line}.1,{line}.1000 1 {}\n", u8::from(has_run));
    }
    text
}

/// Tabulates the functions of a package, those with the most unexecuted lines first. The number
/// of runs that entered a function is a lower bound, because the measurement stops counting early.
fn functions(code: &CodeCoverage, package: &str) -> Table {
    let mut rows = Vec::new();
    for (name, function) in &code.functions {
        if function.package == package {
            let share: Share =
                function.lines.values().flat_map(BTreeMap::values).copied().collect();
            rows.push((name, function.runs, share));
        }
    }
    rows.sort_by_key(|(.., share)| std::cmp::Reverse(share.lines - share.executed));
    let mut table = Table::new(["function"]).numbers(["runs at least", "lines", "never executed"]);
    for (name, runs, Share { lines, executed }) in rows {
        let name = name.trim_start_matches(package).trim_start_matches('.');
        table.row_with_class(
            (runs == 0).then_some("never"),
            cells![name, runs, lines, lines - executed],
        );
    }
    table
}

/// Renders the HTML section, with a collapsed table for each package.
pub fn section(code: &CodeCoverage) -> Html {
    html! {
        section {
            h2 { "Line coverage" }
            pre.scrolls { (summary(code)) }
            details {
                summary { "By package and function" }
                @for (package, share) in packages(&code.lines()) {
                    details {
                        summary { (package) ": " (percent(share)) " of " (share.lines) " lines" }
                        (functions(code, package))
                    }
                }
            }
        }
    }
}
