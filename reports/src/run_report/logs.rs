//! Merges the members' logs by time for a run's HTML report, where `logs.js` draws them.
//!
//! The report has a size limit, so repeated messages are thinned out. For each kind of message it
//! keeps the first line, and then the lines nearest in time to the finding.

use std::collections::BTreeMap;

use maud::{Html, html};

use crate::render::html::{address, embedded, grouped};
use detsim_record::names::Names;
use detsim_record::words;
use detsim_record::{
    LogEvent, LogLevel, MemberIndex, MemberLog, PerMember, RunRecord, Time, file_stem,
};

/// The maximum size of all members' log lines in the report, in bytes. Members share it equally.
const BYTES_MAX: usize = 600_000;
/// The overhead of one line in addition to its text, in bytes.
const LINE_BYTES: usize = 32;
/// A message, or a list of fields, is truncated to this many characters.
const TEXT_CHARS_MAX: usize = 2_500;

/// A log line as `logs.js` reads it: time, member, level, message and fields. It is a JSON array,
/// because the names of fields would take much of the report's space.
type Row = (Time, MemberIndex, LogLevel, String, String);

/// Renders the section, which is empty if the run has no logs. `directory` is the path of the log
/// files, relative to the report.
pub fn section(run: &RunRecord, names: &Names, directory: Option<&str>) -> Html {
    let logs = &run.evidence.logs;
    if logs.is_empty() {
        return html! {};
    }
    let focus =
        run.primary().or(run.expected.first()).map_or(run.history.ended, |finding| finding.at);
    let of_member = |(member, log)| select_rows(member, log, names, focus, BYTES_MAX / logs.len());
    let mut rows: Vec<Row> = logs.indexed().flat_map(of_member).collect();
    rows.sort_by_key(|(at, ..)| *at);
    let recorded = logs.iter().map(|log| log.lines.len() as u64).sum::<u64>();
    let shown = rows.len() as u64;
    let dropped = logs.iter().map(|log| log.dropped).sum::<u64>();
    html! {
        section id="logs" {
            div.bar { h2 { "Member logs" } span.hint id="logs-count" {} }
            div.filters {
                input type="search" id="logs-text" placeholder="text" aria-label="text";
                select id="logs-member" aria-label="member" { option value="" { "all members" } }
                select id="logs-level" aria-label="level" {
                    option value="debug" { "all levels" }
                    option value="warn" { "warn and above" }
                    option value="error" { "error and above" }
                }
            }
            div.heads id="logs-heads" {
                span.n { "time (s)" } span { "member" } span { "level" } span { "message" }
            }
            div.list id="logs-list" {}
            p.v id="logs-line" hidden {}
            @if shown < recorded + dropped {
                p.cut {
                    "The logs are truncated: this report has " (grouped(shown)) " of "
                    (grouped(recorded + dropped)) " lines. "
                    @if shown < recorded {
                        "For a repeated message, the report keeps the first line and those \
                         nearest to the finding. "
                    }
                    @if dropped > 0 { "The " (grouped(dropped)) " oldest lines were not recorded." }
                }
            }
            @if let Some(directory) = directory { (files(run, directory)) }
            (embedded("logs-data", &rows))
        }
    }
}

/// Links to each member's log, and to its data directories if they were kept.
fn files(run: &RunRecord, directory: &str) -> Html {
    let members = MemberIndex::enumerate(run.history.members.iter().zip(&run.evidence.logs));
    html! {
        ul.files {
            @for (member, (name, log)) in members {
                @let stem = format!("{directory}/{}", file_stem(name, member));
                li {
                    b { (name.0) }
                    @if !log.servers.is_empty() { " (" (log.servers.join(", then ")) ")" }
                    ": " a href=(address(&format!("{stem}.log"))) { "log" }
                    @if run.evidence.directory.is_some() {
                        ", " a href=(address(&format!("{stem}/"))) { "data directories" }
                    }
                }
            }
        }
    }
}

/// Selects the lines of a member's log that fit into `capacity` bytes, and returns them in their
/// original order. Messages that differ only in digits count as repetitions. Of those, the first is
/// preferred, and then those closest to the time `focus`.
fn select_rows(
    member: MemberIndex,
    log: &MemberLog,
    names: &Names,
    focus: Time,
    mut capacity: usize,
) -> Vec<Row> {
    let distance = |index: usize| log.lines[index].at.0.abs_diff(focus.0);
    let mut kinds: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (index, line) in log.lines.iter().enumerate() {
        let kind = line.message.replace(|character: char| character.is_ascii_digit(), "");
        kinds.entry(kind).or_default().push(index);
    }
    // Each line is ranked within its kind, so that the kinds take turns and a flood of one message
    // cannot displace a rare one.
    let mut ranked = Vec::new();
    for mut indices in kinds.into_values() {
        indices[1..].sort_by_key(|index| distance(*index));
        ranked.extend(indices.into_iter().enumerate());
    }
    ranked.sort_by_key(|(rank, index)| (*rank, distance(*index)));
    let mut kept = BTreeMap::new();
    for (_, index) in ranked {
        let row = row(member, &log.lines[index], names);
        let (.., message, fields) = &row;
        let Some(left) = capacity.checked_sub(LINE_BYTES + message.len() + fields.len()) else {
            break;
        };
        capacity = left;
        kept.insert(index, row);
    }
    kept.into_values().collect()
}

fn row(member: MemberIndex, line: &LogEvent, names: &Names) -> Row {
    // Put the `error` field first, because a narrow window shows only the first fields.
    let mut sorted = Vec::from_iter(&line.fields);
    sorted.sort_by_key(|(name, _)| name != "error");
    let mut fields = String::new();
    for (name, value) in sorted {
        let is_word = !value.is_empty() && !value.contains(' ');
        let quote = if is_word { "" } else { "\"" };
        fields += &format!(" {name}={quote}{value}{quote}");
    }
    let shown = |text: &str| words::cut(&names.replace_ids(text), TEXT_CHARS_MAX);
    (line.at, member, line.level, shown(&line.message), shown(&fields))
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_record::samples::{ms, stale_read};

    fn line(at: Time, message: &str) -> LogEvent {
        let fields = vec![("from".into(), "there".to_owned())];
        LogEvent { at, level: LogLevel::Warn, message: message.to_owned(), fields }
    }

    fn shown(lines: Vec<LogEvent>, dropped: u64) -> String {
        let mut run = stale_read();
        run.evidence.logs = vec![MemberLog { lines, dropped, servers: Vec::new() }];
        section(&run, &Names::default(), Some("a b.members")).into_string()
    }

    #[test]
    fn a_flood_is_thinned_around_the_finding_and_hides_no_rare_line() {
        let mut lines: Vec<_> =
            (0..20_000).map(|at| line(ms(at), &format!("flood {at}!"))).collect();
        lines.push(line(ms(20_000), "rare"));
        let text = shown(lines, 0);
        assert!(text.len() < BYTES_MAX * 11 / 10, "{}", text.len());
        for kept in ["flood 0!", "flood 6004!", "rare", &format!("of {} lines", grouped(20_001))] {
            assert!(text.contains(kept), "{kept}");
        }
        assert!(!text.contains("flood 19000!"));
    }

    #[test]
    fn only_a_log_that_was_cut_says_so() {
        let lines = vec![line(ms(1), "</script><b>")];
        let whole = shown(lines.clone(), 0);
        assert!(!whole.contains("truncated") && !whole.contains("</script><b>"), "{whole}");
        assert!(whole.contains("a%20b.members/n1.log\">log<"), "{whole}");
        assert!(!whole.contains("data directories"));
        assert!(shown(lines, 5).contains("The 5 oldest lines were not recorded"));
    }
}
