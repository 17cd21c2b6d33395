//! Per-connection counters. Except for health checks, they are merged into the metrics only on a
//! scrape and when the connection closes, so a message costs no lookup by name.

use std::collections::BTreeMap;

use detcd::report::LogLine;

use crate::sizes::PREFIX_BYTES;

/// The API version of a client that states none, or none that is fit for a label.
pub(crate) const UNKNOWN_VERSION: &str = "unknown";

/// Clients choose their version, so its length is bounded. Real ones look like `3.6`.
const VERSION_BYTES_MAX: usize = 32;

/// Messages of one method.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MessageCounts {
    pub received: u64,
    pub sent: u64,
    /// Calls that failed while receiving a message: it was malformed, cut off, too large or
    /// invalid, or its connection buffered too much. The metrics show one count for all of these.
    pub receive_failures: u64,
    /// The bytes of received messages. As in etcd, sizes are uncompressed and exclude the prefix.
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

impl MessageCounts {
    /// Counts `count` sent messages, whose total size including prefixes is `framed_bytes`.
    pub fn count_sent(&mut self, count: u64, framed_bytes: usize) {
        self.sent += count;
        self.sent_bytes += framed_bytes as u64 - count * PREFIX_BYTES as u64;
    }

    pub fn add(&mut self, other: &MessageCounts) {
        self.received += other.received;
        self.sent += other.sent;
        self.receive_failures += other.receive_failures;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
    }
}

/// Counters of one connection, or the sum of several.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    /// Keyed by the address of the path string, so a path may appear more than once.
    pub methods: Vec<(&'static str, MessageCounts)>,
    /// The results of health checks. They are collected whenever the connection's output is taken,
    /// because the metrics show the latest result.
    pub checks: Vec<CheckResult>,
    /// The log lines of failed health checks, collected together with `checks`.
    pub warnings: Vec<LogLine>,
    pub unary_calls: u64,
    pub stream_calls: u64,
    /// The API version that the first counted call stated.
    pub api_version: Option<String>,
}

impl Tally {
    /// Counts a call. A connection has one client library, so `version` is read only for the first
    /// call since the tally was last merged.
    pub fn count_call<'a>(&mut self, is_stream: bool, version: impl FnOnce() -> Option<&'a [u8]>) {
        if self.unary_calls + self.stream_calls == 0
            && let Some(version) = version()
            && version.len() <= VERSION_BYTES_MAX
            && version.iter().all(u8::is_ascii_graphic)
        {
            self.api_version = Some(String::from_utf8_lossy(version).into_owned());
        }
        if is_stream {
            self.stream_calls += 1;
        } else {
            self.unary_calls += 1;
        }
    }

    /// The counts of a method, which are added if they are missing. Comparing addresses is cheaper
    /// than comparing paths.
    pub fn entry(&mut self, path: &'static str) -> &mut MessageCounts {
        let found = self.methods.iter().position(|(known, _)| std::ptr::eq(*known, path));
        let index = found.unwrap_or_else(|| {
            self.methods.push((path, MessageCounts::default()));
            self.methods.len() - 1
        });
        let (_, counts) = &mut self.methods[index];
        counts
    }

    /// Adds everything but `api_version`, which belongs to one connection.
    pub fn add(&mut self, other: &Tally) {
        self.checks.extend(&other.checks);
        self.warnings.extend_from_slice(&other.warnings);
        self.unary_calls += other.unary_calls;
        self.stream_calls += other.stream_calls;
        for (path, counts) in &other.methods {
            self.entry(path).add(counts);
        }
    }

    /// The sums of one of the counts, with each path once.
    pub fn by_path(&self, count: fn(&MessageCounts) -> u64) -> BTreeMap<&'static str, u64> {
        let mut sums = BTreeMap::new();
        for (path, counts) in &self.methods {
            *sums.entry(*path).or_default() += count(counts);
        }
        sums
    }
}

/// A named check of `/livez` or `/readyz`. The fields are labels of the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Check {
    pub endpoint: &'static str,
    pub name: &'static str,
}

/// The result of one health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CheckResult {
    /// `None` for `/health`, which is counted as a whole.
    pub check: Option<Check>,
    pub has_passed: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_keeps_the_warnings_of_failed_health_checks() {
        let mut sum = Tally::default();
        sum.add(&Tally { warnings: vec![LogLine::warn("/health error")], ..Tally::default() });
        assert_eq!(sum.warnings.len(), 1);
    }
}
