//! Reads real servers' logs for a run's record: each line at its time on the run's clock, and the
//! roles that raft logged.
//!
//! etcd's formats differ in how they write dates and time zones, and 3.4 names no zone. Only the
//! time of day is read. A process's first line comes right after its start, which tells the zone.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use detsim_record::{
    Directory, Evidence, LOG_LINES_MAX, LogEvent, LogLevel, MemberIndex, MemberLog, RaftRole,
    RaftState, Time,
};
use serde_json::{Map, Value};

use super::ProcessWorld;

const SECOND_NS: i64 = 1_000_000_000;
const DAY_NS: i64 = 86_400 * SECOND_NS;
/// Time zones differ by multiples of this.
const ZONE_NS: i64 = 900 * SECOND_NS;

/// The characters at the start of a line in which its time and level are looked for.
const HEAD_CHARS: usize = 64;

impl ProcessWorld {
    /// Reads what the members left, which have ended. The directory lives as long as the result.
    pub(super) fn collect_evidence(&mut self) -> Evidence {
        let mut evidence = Evidence::default();
        let began = self.began;
        let time = |at: Instant| Time::ZERO.after(at.duration_since(began));
        for (index, member) in MemberIndex::enumerate(&mut self.members) {
            // Without room for the copy, the logs are still worth keeping.
            let _ = member.host.keep_disk();
            let (mut lines, mut dropped) = (VecDeque::new(), 0);
            for (incarnation, (process, text)) in (0..).zip(member.host.logs()) {
                let span = (time(process.started), time(process.ended.unwrap_or(process.started)));
                let mut state = None;
                for line in events(&text, span, self.began_unix_ns) {
                    if let Some(next) = role(&line, state, (index, incarnation)) {
                        state = Some(next);
                        evidence.roles.push(next);
                    }
                    lines.push_back(line);
                    if lines.len() > LOG_LINES_MAX {
                        lines.pop_front();
                        dropped += 1;
                    }
                }
            }
            let servers = member.servers.clone();
            servers.iter().for_each(|server| add_once(&mut evidence.servers, server));
            evidence.logs.push(MemberLog { servers, dropped, lines: lines.into() });
        }
        evidence.roles.sort_by_key(|state| state.at);
        let directory = Arc::clone(&self.directory);
        Evidence { directory: Some(Directory(directory)), ..evidence }
    }
}

/// Appends a name unless it is there.
pub fn add_once(names: &mut Vec<String>, name: &str) {
    if !names.iter().any(|known| known == name) {
        names.push(name.to_owned());
    }
}

/// The lines of a process that lived from `started` to `ended`, in a run that began at this Unix
/// time. A line without a time has that of the line before it. Those at the end are what the
/// runtime printed as the process died.
fn events(log: &str, (started, ended): (Time, Time), began_unix_ns: i64) -> Vec<LogEvent> {
    let (mut events, mut timed) = (Vec::new(), 0);
    let (mut last, mut zone_ns) = (started, None);
    for line in log.lines().filter(|line| !line.trim().is_empty()) {
        let (time_of_day_ns, mut event) = parse(line);
        if let Some(time_of_day_ns) = time_of_day_ns {
            let ahead = time_of_day_ns - began_unix_ns - last.0 as i64;
            let zone = *zone_ns.get_or_insert(ahead - nearest(ahead, ZONE_NS));
            // Threads take the time before they write, so lines may be slightly out of order.
            let passed = nearest(ahead - zone, DAY_NS).max(0) as u64;
            last = Time(last.0 + passed).min(ended);
            timed = events.len() + 1;
        }
        event.at = last;
        events.push(event);
    }
    events[timed..].iter_mut().for_each(|event| event.at = ended);
    events
}

/// The number nearest to zero that differs from `value` by a multiple of `period`.
fn nearest(value: i64, period: i64) -> i64 {
    (value + period / 2).rem_euclid(period) - period / 2
}

/// A line, yet without its time on the run's clock, and its time of day in nanoseconds.
fn parse(line: &str) -> (Option<i64>, LogEvent) {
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
    // The logger and the caller say nothing about the cluster; the file has them.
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
    let end = clock.find(|it: char| !it.is_ascii_digit() && !matches!(it, ':' | '.'));
    let mut parts = clock[..end.unwrap_or(clock.len())].split(':');
    let mut part = || parts.next()?.parse::<f64>().ok().filter(|it| *it < 61.0);
    let seconds = part()? * 3_600.0 + part()? * 60.0 + part()?;
    Some((seconds * 1e9).round() as i64)
}

/// The last raft state that the log of one process tells.
pub fn last_role(log: &str, member: MemberIndex) -> Option<RaftState> {
    let changes = log.lines().filter(|line| line.contains(" at term "));
    changes.fold(None, |before, line| role(&parse(line).1, before, (member, 0)).or(before))
}

/// The raft state after a line that tells a change of role or leader.
fn role(
    line: &LogEvent,
    before: Option<RaftState>,
    (member, incarnation): (MemberIndex, u32),
) -> Option<RaftState> {
    let (change, term) = line.message.rsplit_once(" at term ")?;
    let term = term.split_whitespace().next()?.parse().ok()?;
    let id = |text: &str| u64::from_str_radix(text, 16).ok();
    let words: Vec<&str> = change.split_whitespace().collect();
    let (identity, role, leader) = match words[..] {
        [.., identity, "became", role] => match role {
            "follower" => (id(identity)?, RaftRole::Follower, 0),
            "pre-candidate" => (id(identity)?, RaftRole::PreCandidate, 0),
            "candidate" => (id(identity)?, RaftRole::Candidate, 0),
            "leader" => (id(identity)?, RaftRole::Leader, id(identity)?),
            _ => return None,
        },
        [.., "elected", "leader", leader] | [.., "changed", "leader", "from", _, "to", leader] => {
            (before?.identity, before?.role, id(leader)?)
        }
        [.., "lost", "leader", _] => (before?.identity, before?.role, 0),
        _ => return None,
    };
    let (at, cluster, vote, commit, last_index) = (line.at, 0, 0, 0, 0);
    Some(RaftState {
        at,
        cluster,
        member,
        identity,
        incarnation,
        term,
        vote,
        role,
        leader,
        commit,
        last_index,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of a process from second 1 to 9 of a run that began at 23:59:58 UTC.
    fn read(log: &str) -> Vec<LogEvent> {
        let span = (Time(1_000_000_000), Time(9_000_000_000));
        events(log, span, 20_000 * DAY_NS - 2 * SECOND_NS)
    }

    fn millis(log: &str) -> Vec<u64> {
        read(log).iter().map(|line| line.at.0 / 1_000_000).collect()
    }

    #[test]
    fn times_are_those_of_the_run_in_every_format_and_zone_and_past_midnight() {
        let json = |ts: &str| format!("{{\"level\":\"info\",\"ts\":\"{ts}\",\"msg\":\"m\"}}\n");
        for log in [
            json("2024-10-03T23:59:59.250000Z") + &json("2024-10-04T00:00:01.500000Z"),
            json("2024-10-04T05:44:59.250+0545") + &json("2024-10-04T05:45:01.500+0545"),
            "2024-10-03T16:59:59.25-0700\tinfo\tm\n2024-10-03T17:00:01.5-0700\twarn\tm".to_owned(),
            "2024-10-04 01:59:59.250000 I | m\n2024-10-04 02:00:01.500000 W | m".to_owned(),
        ] {
            assert_eq!(millis(&log), [1_250, 3_500], "{log}");
        }
    }

    #[test]
    fn what_the_runtime_prints_last_is_at_the_exit() {
        let log =
            "[WARNING] old flag\n2024-10-03 23:59:59.5 I | up\npanic: why\n\n\tmain.go:12 +0x1";
        assert_eq!(millis(log), [1_000, 1_500, 9_000, 9_000]);
        assert_eq!(read(log)[2].level, LogLevel::Fatal);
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
        for line in read(log) {
            states.extend(role(&line, states.last().copied(), (MemberIndex(0), 0)));
        }
        let seen: Vec<_> = states.iter().map(|it| (it.role, it.term, it.leader)).collect();
        let follows = |term, leader| (RaftRole::Follower, term, leader);
        let leads = (RaftRole::Leader, 4, 0xa);
        assert_eq!(seen, [follows(1, 0), follows(2, 0xb), follows(3, 0xc), follows(3, 0), leads]);
    }
}
