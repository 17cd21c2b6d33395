//! Keeps the log lines of all processes and tools that have run on a host, at every log level. That
//! is cheap, because members build the lines anyway.

use std::borrow::Cow;

use detcd::report::{Level, LogLine};
use detsim_client::app::LogTail;
use detsim_record::{LogEvent, LogLevel, Time};

pub type HostLog = LogTail<LogLine>;

/// A line for a run's record.
pub fn event(at: Time, line: LogLine) -> LogEvent {
    LogEvent {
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
    }
}

#[cfg(test)]
mod tests {
    use detsim_record::LOG_LINES_MAX;

    use super::*;

    #[test]
    fn a_restart_keeps_earlier_lines_apart_and_a_long_log_counts_what_it_drops() {
        let mut log = HostLog::default();
        let write = |log: &mut HostLog, count: usize| {
            (0..count).for_each(|_| log.write(Time::ZERO, LogLine::info("line")));
        };
        write(&mut log, LOG_LINES_MAX - 1);
        log.begin_process();
        write(&mut log, 3);
        assert_eq!(log.of_last_process().count(), 3);
        write(&mut log, LOG_LINES_MAX);
        assert_eq!(log.of_last_process().count(), LOG_LINES_MAX);
        let record = log.into_record(event);
        assert_eq!((record.lines.len(), record.dropped), (LOG_LINES_MAX, LOG_LINES_MAX as u64 + 2));
    }
}
