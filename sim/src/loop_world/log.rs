//! A host's log: what the `detcd` process would write, over all processes and tools of the host, at
//! every level. Members make their lines in any case, so keeping them costs a move. Lines that only
//! drivers write are not part of the trace.

use std::borrow::Cow;
use std::collections::VecDeque;

use detcd::report::{Level, LogLine};
use detsim_record::{LOG_LINES_MAX, LogEvent, LogLevel, MemberLog, Time};

/// The last `LOG_LINES_MAX` lines of a host, with their times in nanoseconds.
#[derive(Debug, Default)]
pub struct HostLog {
    lines: VecDeque<(Time, LogLine)>,
    dropped: u64,
    /// How many lines, dropped ones included, were written before the last process started.
    earlier: u64,
}

impl HostLog {
    /// Adds a line.
    pub fn write(&mut self, time: Time, line: LogLine) {
        if self.lines.len() == LOG_LINES_MAX {
            self.lines.pop_front();
            self.dropped += 1;
        }
        self.lines.push_back((time, line));
    }

    /// A process or a tool starts.
    pub fn begin_process(&mut self) {
        self.earlier = self.dropped + self.lines.len() as u64;
    }

    /// The lines of the running process, or of the last one.
    pub fn of_last_process(&self) -> impl Iterator<Item = &(Time, LogLine)> {
        self.lines.range(self.earlier.saturating_sub(self.dropped) as usize..)
    }

    /// The log for a run's record.
    pub fn into_record(self) -> MemberLog {
        let event = |(at, line): (Time, LogLine)| LogEvent {
            at,
            level: match line.level {
                Level::Debug => LogLevel::Debug,
                Level::Info => LogLevel::Info,
                Level::Warn => LogLevel::Warn,
                Level::Error => LogLevel::Error,
                Level::Fatal => LogLevel::Fatal,
            },
            message: line.message,
            fields: line.fields.into_iter().map(|(name, it)| (Cow::Borrowed(name), it)).collect(),
        };
        let lines = self.lines.into_iter().map(event).collect();
        MemberLog { servers: Vec::new(), dropped: self.dropped, lines }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_keeps_earlier_lines_apart_and_a_long_log_counts_what_it_drops() {
        let mut log = HostLog::default();
        let write = |log: &mut HostLog, count: usize| {
            (0..count).for_each(|_| log.write(Time::ZERO, LogLine::new(Level::Info, "line")));
        };
        write(&mut log, LOG_LINES_MAX - 1);
        log.begin_process();
        write(&mut log, 3);
        assert_eq!(log.of_last_process().count(), 3);
        write(&mut log, LOG_LINES_MAX);
        assert_eq!(log.of_last_process().count(), LOG_LINES_MAX);
        let record = log.into_record();
        assert_eq!((record.lines.len(), record.dropped), (LOG_LINES_MAX, LOG_LINES_MAX as u64 + 2));
    }
}
