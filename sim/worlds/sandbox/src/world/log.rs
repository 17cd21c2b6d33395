//! Keeps the lines that a host's processes print, each with its virtual time.

use std::collections::VecDeque;

use detsim_client::app::LogTail;
use detsim_record::{LOG_LINES_MAX, LogEvent, LogLevel, MemberLog, Time};
use detsim_servers::log;

#[derive(Debug, Default)]
pub struct HostLog {
    pub lines: LogTail<String>,
    /// The world's own lines about the last `LOG_LINES_MAX` stalls. They are kept separately, so
    /// that they do not displace the server's lines.
    stalls: VecDeque<(Time, String)>,
    /// The beginning of the next line.
    partial: Vec<u8>,
}

impl HostLog {
    /// The lines of the last process that are still kept.
    pub fn last_output(&self) -> String {
        Vec::from_iter(self.lines.of_last_process().map(String::as_str)).join("\n")
    }

    /// Appends printed bytes, and returns the non-empty lines that they complete.
    pub fn complete_lines(&mut self, bytes: &[u8]) -> Vec<String> {
        self.partial.extend(bytes);
        let end = self.partial.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let whole: Vec<u8> = self.partial.drain(..end).collect();
        let text = String::from_utf8_lossy(&whole);
        text.lines().filter(|line| !line.trim().is_empty()).map(str::to_owned).collect()
    }

    pub fn push_stall(&mut self, at: Time, line: String) {
        if self.stalls.len() == LOG_LINES_MAX {
            self.stalls.pop_front();
        }
        self.stalls.push_back((at, line));
    }

    /// Logs the unfinished last line of a server or a tool that has ended.
    pub fn end_process(&mut self, at: Time) {
        for line in self.complete_lines(b"\n") {
            self.lines.write(at, line);
        }
    }

    /// The log for a run's record.
    pub fn into_record(self, servers: Vec<String>) -> MemberLog {
        let mut record = self.lines.into_record(|at, line| LogEvent { at, ..log::parse(&line) });
        let stall =
            |(at, message)| LogEvent { at, level: LogLevel::Debug, message, fields: Vec::new() };
        record.lines.extend(self.stalls.into_iter().map(stall));
        record.lines.sort_by_key(|line| line.at);
        MemberLog { servers, ..record }
    }
}
