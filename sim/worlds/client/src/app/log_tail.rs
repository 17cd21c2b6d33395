//! Keeps the end of a log, so that a record has a bounded size.

use std::collections::VecDeque;

use detsim_record::{LOG_LINES_MAX, LogEvent, MemberLog, Time};

/// The last [`LOG_LINES_MAX`] lines of all processes of a host, with their times.
#[derive(Debug)]
pub struct LogTail<L> {
    lines: VecDeque<(Time, L)>,
    dropped: u64,
    /// How many lines, dropped ones included, were written before the last process started.
    earlier: u64,
}

impl<L> Default for LogTail<L> {
    fn default() -> LogTail<L> {
        LogTail { lines: VecDeque::new(), dropped: 0, earlier: 0 }
    }
}

impl<L> LogTail<L> {
    /// Adds a line.
    pub fn write(&mut self, time: Time, line: L) {
        if self.lines.len() == LOG_LINES_MAX {
            self.lines.pop_front();
            self.dropped += 1;
        }
        self.lines.push_back((time, line));
    }

    /// Notes that a new process starts on the host.
    pub fn begin_process(&mut self) {
        self.earlier = self.dropped + self.lines.len() as u64;
    }

    /// The lines of the running process, or of the last one.
    pub fn of_last_process(&self) -> impl Iterator<Item = &L> {
        let earlier_kept = self.earlier.saturating_sub(self.dropped) as usize;
        self.lines.range(earlier_kept..).map(|(_, line)| line)
    }

    /// The log for a run's record, without the names of servers.
    pub fn into_record(self, event: fn(Time, L) -> LogEvent) -> MemberLog {
        let lines = self.lines.into_iter().map(|(at, line)| event(at, line)).collect();
        MemberLog { servers: Vec::new(), dropped: self.dropped, lines }
    }
}
