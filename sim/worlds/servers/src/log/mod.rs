//! Reads a member's log: its lines, and the events that single lines report.
//!
//! etcd writes one JSON object per line. The Go runtime and the flag parser print plain text.

mod exit;
mod roles;

use detsim_record::{LogEvent, LogLevel, Time};
use serde_json::{Map, Value};

pub use self::exit::exit_reason;
pub(crate) use self::exit::panic_message;
pub use self::roles::{last_role, may_tell_role, role};

/// The time and level of a plain-text line are searched for in this many leading characters.
const HEAD_CHARS: usize = 64;

/// Whether any line of the log contains `text`, either literally or in an unescaped JSON field.
pub fn contains(log: &str, text: &str) -> bool {
    log.lines().any(|line| {
        line.contains(text)
            || serde_json::from_str::<Value>(line).is_ok_and(|fields| has_text(&fields, text))
    })
}

fn has_text(value: &Value, text: &str) -> bool {
    match value {
        Value::String(field) => field.contains(text),
        Value::Array(items) => items.iter().any(|item| has_text(item, text)),
        Value::Object(fields) => fields.values().any(|field| has_text(field, text)),
        _ => false,
    }
}

/// Parses a log line. The event's time is zero, and the caller must set it. A line without a known
/// level counts as `Info`.
pub fn parse(line: &str) -> LogEvent {
    let (_, event) = parse_timed(line);
    event
}

/// Like [`parse`], but also returns the time of day in the line, in nanoseconds since midnight.
pub fn parse_timed(line: &str) -> (Option<i64>, LogEvent) {
    let at = Time::ZERO;
    let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(line) else {
        let head = line.char_indices().nth(HEAD_CHARS).map_or(line, |(end, _)| &line[..end]);
        let level =
            head.split([' ', '\t', ':', '[', ']']).find_map(level_of).unwrap_or(LogLevel::Info);
        let message = line.to_owned();
        return (time_of_day(head), LogEvent { at, level, message, fields: Vec::new() });
    };
    let text = |value: Value| match value {
        Value::String(text) => text,
        other => other.to_string(),
    };
    // Drop `logger` and `caller`, which say nothing about the cluster. They remain in the log file.
    let [time, severity, message, _, _] = ["ts", "level", "msg", "logger", "caller"]
        .map(|name| fields.remove(name).map(text).unwrap_or_default());
    let level = level_of(&severity).unwrap_or(LogLevel::Info);
    let fields = fields.into_iter().map(|(name, value)| (name.into(), text(value))).collect();
    (time_of_day(&time), LogEvent { at, level, message, fields })
}

/// A level as zap, etcd 3.4's capnslog, a tool or the Go runtime writes it. The single letters are
/// capnslog's, where `N` means notice and `C` means critical.
fn level_of(word: &str) -> Option<LogLevel> {
    Some(match word {
        "debug" | "D" => LogLevel::Debug,
        "info" | "INFO" | "I" | "N" => LogLevel::Info,
        "warn" | "WARN" | "WARNING" | "W" => LogLevel::Warn,
        "error" | "Error" | "ERROR" | "E" => LogLevel::Error,
        "fatal" | "panic" | "dpanic" | "C" => LogLevel::Fatal,
        _ => return None,
    })
}

/// The time `HH:MM:SS` around the first colon of a text, with its fraction, in nanoseconds.
fn time_of_day(text: &str) -> Option<i64> {
    let colon = text.find(':')?;
    let clock = text.get(colon.checked_sub(2)?..)?;
    let end = clock
        .find(|character: char| !character.is_ascii_digit() && !matches!(character, ':' | '.'));
    let mut parts = clock[..end.unwrap_or(clock.len())].split(':');
    // No part of a time reaches 61, because a leap second is number 60.
    let mut part = || parts.next()?.parse::<f64>().ok().filter(|number| *number < 61.0);
    let seconds = part()? * 3_600.0 + part()? * 60.0 + part()?;
    Some((seconds * 1e9).round() as i64)
}

/// What has happened to a transfer of a snapshot to a peer.
#[derive(Debug, PartialEq)]
pub enum Transfer {
    /// The member has begun to send.
    Begun,
    /// The peer has answered, or the transfer has failed.
    Ended,
}

/// What the line says about a transfer of a snapshot to a peer, if anything.
pub fn transfer_change(line: &str) -> Option<Transfer> {
    // The three messages end in the same words. The verb is the text between a message's opening
    // quote and those words. The closing quote excludes "sent database snapshot to writer".
    match line.split_once(" database snapshot\"")?.0.rsplit('"').next()? {
        "sending" => Some(Transfer::Begun),
        "sent" | "failed to send" => Some(Transfer::Ended),
        _ => None,
    }
}

/// The index of a leader's snapshot, if the line says that one has been applied.
pub fn installed_snapshot(line: &str) -> Option<u64> {
    if !line.contains("\"applied snapshot\"") {
        return None;
    }
    let event = parse(line);
    let (_, index) =
        event.fields.iter().find(|(name, _)| name == "incoming-leader-snapshot-index")?;
    index.parse().ok()
}

/// Whether the line says that its member has applied its own removal, and so is shutting down.
pub fn is_own_removal(line: &str) -> bool {
    line.contains("\"removed member\"")
        && serde_json::from_str::<Value>(line).is_ok_and(|fields| {
            fields.get("removed-remote-peer-id") == Some(&fields["local-member-id"])
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_in_escaped_fields() {
        let log = concat!(
            r#"{"level":"warn","msg":"failed to get cluster response","error":"refused"}"#,
            "\n",
            r#"{"level":"fatal","msg":"discovery failed","error":"no \"peer\" urls"}"#,
        );
        assert!(contains(log, "no \"peer\" urls"));
        assert!(contains(log, "discovery failed"));
        assert!(!contains(log, "member count"));
    }

    #[test]
    fn the_removal_of_a_peer_is_not_the_members_own() {
        let line = |message, id| {
            format!(
                r#"{{"msg":"{message}","local-member-id":"a","removed-remote-peer-id":"{id}"}}"#
            )
        };
        assert!(is_own_removal(&line("removed member", "a")));
        assert!(!is_own_removal(&line("removed member", "b")));
        assert!(!is_own_removal(&line("skipped removing already removed member", "a")));
    }

    #[test]
    fn a_transfer_lasts_until_the_peer_has_answered() {
        let change = |message| transfer_change(&format!(r#"{{"msg":"{message}","bytes":1}}"#));
        assert_eq!(change("sending database snapshot"), Some(Transfer::Begun));
        assert_eq!(change("sent database snapshot to writer"), None);
        assert_eq!(change("receiving database snapshot"), None);
        assert_eq!(change("sent database snapshot"), Some(Transfer::Ended));
        assert_eq!(change("failed to send database snapshot"), Some(Transfer::Ended));
    }

    #[test]
    fn a_snapshot_counts_once_it_is_applied() {
        let line = r#"{"msg":"applied snapshot","incoming-leader-snapshot-index":110}"#;
        assert_eq!(installed_snapshot(line), Some(110));
        assert_eq!(installed_snapshot(&line.replace("applied", "applying")), None);
    }
}
