//! Reads a member's log: its lines, the raft roles in them, and why the process exited.
//!
//! etcd writes one JSON object per line. The Go runtime and the flag parser print plain text.

use detsim_record::{LogEvent, LogLevel, MemberIndex, RaftRole, RaftState, Time};
use serde_json::{Map, Value};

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

/// Why the process exited. In order of preference: the `error` field or message of the first fatal
/// line, the panic message, the last error, the last warning with an error, the line before a usage
/// text, the last line.
pub fn exit_reason(log: &str) -> String {
    let lines: Vec<&str> = log.lines().filter(|line| !line.trim().is_empty()).collect();
    let parsed: Vec<Value> =
        lines.iter().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let at_level = |levels: &'static [&str]| {
        parsed.iter().filter(move |line| levels.iter().any(|level| line["level"] == *level))
    };
    let field = |line: &Value, names: &[&str]| {
        names.iter().find_map(|name| line[name].as_str()).map(str::to_owned)
    };
    // etcd's job scheduler recovers from a panic, and logs it in a fatal line of its own.
    at_level(&["fatal", "panic"])
        .find_map(|line| field(line, &["error", "panic", "msg"]))
        .or_else(|| panic_message(&lines))
        .or_else(|| at_level(&["error"]).rev().find_map(|line| field(line, &["error", "msg"])))
        .or_else(|| at_level(&["warn"]).rev().find_map(|line| field(line, &["error"])))
        .or_else(|| lines.windows(2).find(|two| two[1] == "Usage:").map(|two| two[0].to_owned()))
        .or_else(|| lines.last().map(|line| (*line).to_owned()))
        .unwrap_or_default()
}

/// The message of a panic of Go or Rust, or of a fatal error of the Go runtime.
fn panic_message(lines: &[&str]) -> Option<String> {
    let after = |prefix| lines.iter().rev().find_map(|line| line.strip_prefix(prefix));
    // Go reports an unrecoverable error as "fatal error". For an invalid memory access, that
    // message is only "fault", so prefer the line with the address.
    let fault = lines.iter().copied().find(|line| line.starts_with("unexpected fault address"));
    let of_rust = lines.windows(2).find(|two| two[0].contains(" panicked at ")).map(|two| two[1]);
    let message = after("panic: ").or(of_rust).or(fault).or(after("fatal error: "))?;
    // A message of the Go runtime does not say where it occurred, so add the package.
    if message.starts_with("runtime error: ")
        && let Some(package) = panicking_package(lines)
    {
        return Some(format!("{message}, in {package}"));
    }
    Some(message.to_owned())
}

/// The Go package of the innermost function in the stack trace of the last panic: `bbolt`.
fn panicking_package<'a>(lines: &[&'a str]) -> Option<&'a str> {
    let panic = lines.iter().rposition(|line| line.starts_with("panic: "))?;
    let trace = lines[panic..].iter().skip_while(|line| !line.starts_with("goroutine ")).skip(1);
    // Skip the lines of file names, and the log lines that other threads write in between.
    let functions = trace.filter(|line| line.ends_with(')') && !line.starts_with(['{', '\t']));
    let names = functions.filter_map(|call| call.rsplit_once('(')?.0.rsplit('/').next());
    names.filter_map(|name| Some(name.split_once('.')?.0)).find(|package| *package != "runtime")
}

/// Parses a log line. The event's time is zero, and the caller must set it.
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
            head.split([' ', '\t', ':', '[', ']']).find_map(level).unwrap_or(LogLevel::Info);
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
    let level = level(&severity).unwrap_or(LogLevel::Info);
    let fields = fields.into_iter().map(|(name, value)| (name.into(), text(value))).collect();
    (time_of_day(&time), LogEvent { at, level, message, fields })
}

/// A level as zap, etcd 3.4's capnslog, a tool or the Go runtime writes it.
fn level(word: &str) -> Option<LogLevel> {
    Some(match word {
        "debug" | "D" => LogLevel::Debug,
        "info" | "INFO" | "I" | "N" => LogLevel::Info,
        "warn" | "WARN" | "WARNING" | "W" => LogLevel::Warn,
        "error" | "Error" | "ERROR" | "E" => LogLevel::Error,
        "fatal" | "panic" | "dpanic" | "C" => LogLevel::Fatal,
        _ => return None,
    })
}

/// The first `HH:MM:SS` in a text, with its fraction, in nanoseconds.
fn time_of_day(text: &str) -> Option<i64> {
    let colon = text.find(':')?;
    let clock = text.get(colon.checked_sub(2)?..)?;
    let end = clock
        .find(|character: char| !character.is_ascii_digit() && !matches!(character, ':' | '.'));
    let mut parts = clock[..end.unwrap_or(clock.len())].split(':');
    // A leap second is number 60.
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

/// The last Raft state that the log of one process reports.
pub fn last_role(log: &str, member: MemberIndex) -> Option<RaftState> {
    let changes = log.lines().filter(|line| may_tell_role(line));
    changes.fold(None, |before, line| role(&parse(line), before, member, 0).or(before))
}

/// A cheap test for whether [`role`] could find a change in a line, which avoids parsing most
/// lines.
pub fn may_tell_role(line: &str) -> bool {
    line.contains(" term ")
}

/// Returns the Raft state after a log line that reports a change of role or leader, and `None` for
/// any other line. A line about the leader does not give the whole state, so it counts only if
/// there is a state `before` it.
pub fn role(
    line: &LogEvent,
    before: Option<RaftState>,
    member: MemberIndex,
    incarnation: u32,
) -> Option<RaftState> {
    let text = &line.message;
    let (change, term) = text.rsplit_once(" at term ").or_else(|| text.rsplit_once(" [term: "))?;
    let term = term.split([' ', ']']).next()?.parse().ok()?;
    let id = |text: &str| u64::from_str_radix(text, 16).ok();
    let words: Vec<&str> = change.split_whitespace().collect();
    let (identity, role, leader) = match words[..] {
        [.., identity, "became", role] => match role {
            "follower" => {
                let known =
                    before.filter(|state| (state.role, state.term) == (RaftRole::Follower, term));
                (id(identity)?, RaftRole::Follower, known.map_or(0, |state| state.leader))
            }
            "pre-candidate" => (id(identity)?, RaftRole::PreCandidate, 0),
            "candidate" => (id(identity)?, RaftRole::Candidate, 0),
            "leader" => (id(identity)?, RaftRole::Leader, id(identity)?),
            _ => return None,
        },
        [.., "elected", "leader", leader] | [.., "changed", "leader", "from", _, "to", leader] => {
            (before?.identity, before?.role, id(leader)?)
        }
        // If the old leader is re-elected, this is the only line that names the leader of the new
        // term.
        [.., "MsgApp" | "MsgHeartbeat" | "MsgSnap", _, _, "higher", "term", "from", leader] => {
            (before?.identity, RaftRole::Follower, id(leader)?)
        }
        [.., "lost", "leader", _] => (before?.identity, before?.role, 0),
        _ => return None,
    };
    Some(RaftState {
        at: line.at,
        member,
        identity,
        incarnation,
        term,
        role,
        leader,
        // A log line does not reveal these.
        cluster: 0,
        vote: 0,
        commit: 0,
        last_index: 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOIN: &str = concat!(
        "{\"level\":\"warn\",\"msg\":\"failed to get cluster response\",\"error\":\"refused\"}\n",
        "{\"level\":\"error\",\"msg\":\"bootstrap failed\",\"error\":\"cannot fetch\"}\n",
        "{\"level\":\"fatal\",\"msg\":\"discovery failed\",\"error\":\"no \\\"peer\\\" urls\"}\n",
    );

    #[test]
    fn the_error_of_the_fatal_line_is_the_reason() {
        assert_eq!(exit_reason(JOIN), "no \"peer\" urls");
    }

    #[test]
    fn a_fatal_line_without_error_gives_its_message() {
        assert_eq!(
            exit_reason("{\"level\":\"panic\",\"msg\":\"tocommit(8)\"}\npanic: x\n"),
            "tocommit(8)"
        );
    }

    #[test]
    fn a_panic_in_a_job_has_its_own_reason() {
        let job = r#"{"level":"panic","msg":"execute job failed","panic":"failed to save"}"#;
        assert_eq!(exit_reason(job), "failed to save");
        let cause = r#"{"level":"panic","msg":"failed to save","error":"read-only file system"}"#;
        assert_eq!(exit_reason(&format!("{cause}\n{job}")), "read-only file system");
    }

    #[test]
    fn a_panic_that_no_logger_saw_is_the_reason() {
        assert_eq!(exit_reason("panic: nil map\n\ngoroutine 1 [running]:\n"), "nil map");
    }

    #[test]
    fn a_runtime_error_names_the_package_in_which_it_occurred() {
        let log = "panic: runtime error: index out of range\n\ngoroutine 7 [running]:\n\
                   panic({0x10, 0x20})\n\truntime/panic.go:1\n\
                   go.etcd.io/bbolt.(*DB).page(...)\n\tgo.etcd.io/bbolt@v1.4.4/db.go:1\n\
                   main.main()\n";
        assert_eq!(exit_reason(log), "runtime error: index out of range, in bbolt");
    }

    #[test]
    fn a_fatal_error_of_the_runtime_is_the_reason() {
        assert_eq!(exit_reason("fatal error: out of memory\n\nmain.go:1\n"), "out of memory");
        let log = "unexpected fault address 0x10\nfatal error: fault\n\nmain.go:1\n";
        assert_eq!(exit_reason(log), "unexpected fault address 0x10");
    }

    #[test]
    fn a_process_that_logged_nothing_fatal_gives_its_last_error() {
        let log = "{\"level\":\"warn\",\"msg\":\"server error\",\"error\":\"removed\"}\n\
                   {\"level\":\"warn\",\"msg\":\"data-dir must be removed\"}\n";
        assert_eq!(exit_reason(log), "removed");
        assert_eq!(
            exit_reason("flag provided but not defined: -x\nUsage:\n\n  etcd [flags]\n"),
            "flag provided but not defined: -x"
        );
        assert_eq!(exit_reason(""), "");
    }

    #[test]
    fn a_text_is_found_in_escaped_fields() {
        assert!(contains(JOIN, "no \"peer\" urls"));
        assert!(contains(JOIN, "discovery failed"));
        assert!(!contains(JOIN, "member count"));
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

    #[test]
    fn roles_and_leaders_are_followed() {
        let log = "a became follower at term 1\n\
                   a cast MsgVote for b [logterm: 1, index: 3] at term 2\n\
                   raft.node: a elected leader b at term 2\n\
                   raft.node: a changed leader from b to c at term 3\n\
                   raft.node: a lost leader c at term 3\n\
                   raft2024/10/03 23:59:59 INFO: a became leader at term 4";
        let mut states: Vec<RaftState> = Vec::new();
        for line in log.lines().map(parse) {
            states.extend(role(&line, states.last().copied(), MemberIndex(0), 0));
        }
        let seen: Vec<_> = states.iter().map(|it| (it.role, it.term, it.leader)).collect();
        let follows = |term, leader| (RaftRole::Follower, term, leader);
        let leads = (RaftRole::Leader, 4, 0xa);
        assert_eq!(seen, [follows(1, 0), follows(2, 0xb), follows(3, 0xc), follows(3, 0), leads]);
    }

    #[test]
    fn a_follower_knows_a_leader_that_was_elected_again() {
        let leader_after = |message: &str| {
            let log = format!(
                "a became follower at term 8\n\
                 raft.node: a elected leader b at term 8\n\
                 a [term: 8] received a {message} message with higher term from b [term: 9]\n\
                 a became follower at term 9"
            );
            last_role(&log, MemberIndex(0)).map(|it| (it.term, it.leader))
        };
        assert_eq!(leader_after("MsgApp"), Some((9, 0xb)));
        assert_eq!(leader_after("MsgVote"), Some((9, 0)));
    }
}
