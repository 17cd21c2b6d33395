//! Reads real servers' logs into the run's record. Each line gets its time on the run's clock, and
//! raft's lines give the members' roles.
//!
//! etcd's log formats write dates and time zones differently, and 3.4 names no zone. So only the
//! time of day is read. The zone is inferred from the line that a process logs right at its start.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use detsim_record::{Directory, Evidence, LOG_LINES_MAX, LogEvent, MemberIndex, MemberLog, Time};
use detsim_servers::log::{parse_timed, role};

use super::ProcessWorld;

const SECOND_NS: i64 = 1_000_000_000;
const DAY_NS: i64 = 86_400 * SECOND_NS;
/// Time zones differ by multiples of this.
const ZONE_NS: i64 = 900 * SECOND_NS;

impl ProcessWorld {
    /// Collects the members' logs after their processes have ended. The result keeps the run's
    /// directory from being removed.
    pub(super) fn collect_evidence(&mut self) -> Evidence {
        let directory = Arc::clone(&self.directory);
        let mut evidence =
            Evidence { directory: Some(Directory(directory)), ..Evidence::default() };
        let began = self.began;
        let time = |at: Instant| Time::ZERO.after(at.duration_since(began));
        for (index, member) in MemberIndex::enumerate(&mut self.members) {
            if let Some(app) = member.app.take() {
                evidence.logs.push(app.output.into_record());
                continue;
            }
            // Without room for the copy, the logs are still worth keeping.
            let _ = member.host.keep_disk();
            let mut lines = VecDeque::new();
            let mut dropped = 0;
            for (incarnation, (process, text)) in (0..).zip(member.host.logs()) {
                // A process has no end only if it could not be started.
                let span = (time(process.started), time(process.ended.unwrap_or(process.started)));
                let mut state = None;
                for line in events(&text, span, self.began_unix_ns) {
                    if let Some(next) = role(&line, state, index, incarnation) {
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
            let servers = member.versions.clone();
            evidence.add_log(MemberLog { servers, dropped, lines: lines.into() });
        }
        evidence.roles.sort_by_key(|state| state.at);
        evidence
    }
}

/// The lines of a process that lived from `started` to `ended`, in a run that began at this Unix
/// time. A line without a timestamp gets the time of the previous line. Such lines at the end of
/// the log get the time `ended`, because the runtime printed them as the process died.
fn events(log: &str, (started, ended): (Time, Time), began_unix_ns: i64) -> Vec<LogEvent> {
    let mut events = Vec::new();
    let mut untimed_from = 0;
    let mut last = started;
    let mut zone_ns = None;
    for line in log.lines().filter(|line| !line.trim().is_empty()) {
        let (time_of_day_ns, mut event) = parse_timed(line);
        if let Some(time_of_day_ns) = time_of_day_ns {
            // Apart from whole days, this is the zone's offset plus the time since `last`.
            let ahead = time_of_day_ns - began_unix_ns - last.0 as i64;
            // The first line is logged right after the start, so the multiple of `ZONE_NS` nearest
            // to its offset is the time zone.
            let zone = *zone_ns.get_or_insert(ahead - signed_remainder(ahead, ZONE_NS));
            // Threads take the time before they write, so lines may be slightly out of order.
            let passed = signed_remainder(ahead - zone, DAY_NS).max(0) as u64;
            // The wall clock may jump, but no line can be later than the end of its process.
            last = Time(last.0 + passed).min(ended);
            untimed_from = events.len() + 1;
        }
        event.at = last;
        events.push(event);
    }
    for event in &mut events[untimed_from..] {
        event.at = ended;
    }
    events
}

/// The number nearest to zero that differs from `value` by a multiple of `period`.
fn signed_remainder(value: i64, period: i64) -> i64 {
    (value + period / 2).rem_euclid(period) - period / 2
}

#[cfg(test)]
mod tests {
    use detsim_record::LogLevel;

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
}
