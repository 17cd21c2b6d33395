//! What the processes of a host have printed, line by line, each at its virtual time.

use std::collections::VecDeque;

use detsim_record::{LOG_LINES_MAX, LogEvent, LogLevel, MemberLog, Time};
use detsim_servers::log;

#[derive(Debug, Default)]
pub struct HostLog {
    /// The last `LOG_LINES_MAX` lines.
    lines: VecDeque<(Time, String)>,
    dropped: u64,
    /// How many lines, dropped ones included, were written before the last process started.
    earlier: u64,
    /// The world's own lines about the last `LOG_LINES_MAX` stalls. They displace no others.
    stalls: VecDeque<(Time, String)>,
    /// The beginning of the next line.
    partial: Vec<u8>,
}

impl HostLog {
    /// Takes bytes, and returns the lines that they complete, for `push`.
    pub fn split(&mut self, bytes: &[u8]) -> Vec<String> {
        self.partial.extend(bytes);
        let end = self.partial.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let whole: Vec<u8> = self.partial.drain(..end).collect();
        let text = String::from_utf8_lossy(&whole);
        text.lines().filter(|line| !line.trim().is_empty()).map(str::to_owned).collect()
    }

    pub fn push(&mut self, at: Time, line: String) {
        if self.lines.len() == LOG_LINES_MAX {
            self.lines.pop_front();
            self.dropped += 1;
        }
        self.lines.push_back((at, line));
    }

    pub fn push_stall(&mut self, at: Time, line: String) {
        if self.stalls.len() == LOG_LINES_MAX {
            self.stalls.pop_front();
        }
        self.stalls.push_back((at, line));
    }

    /// A server or a tool starts.
    pub fn begin_process(&mut self) {
        self.earlier = self.dropped + self.lines.len() as u64;
    }

    /// A server or a tool has ended, perhaps within a line.
    pub fn end_process(&mut self, at: Time) {
        self.split(b"\n").into_iter().for_each(|line| self.push(at, line));
    }

    /// The lines of the running process, or of the last one.
    pub fn of_last_process(&self) -> impl Iterator<Item = &str> {
        let lines = self.lines.range(self.earlier.saturating_sub(self.dropped) as usize..);
        lines.map(|(_, line)| &**line)
    }

    /// The log for a run's record.
    pub fn into_record(self, servers: Vec<String>) -> MemberLog {
        let lines = self.lines.into_iter().map(|(at, line)| LogEvent { at, ..log::parse(&line) });
        let stall =
            |(at, message)| LogEvent { at, level: LogLevel::Debug, message, fields: Vec::new() };
        let mut lines: Vec<LogEvent> = lines.chain(self.stalls.into_iter().map(stall)).collect();
        lines.sort_by_key(|line| line.at);
        MemberLog { servers, dropped: self.dropped, lines }
    }
}
