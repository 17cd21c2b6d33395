//! Parses systemd's time spans, such as `1min 30s`. Source: systemd.time(7).

use std::time::Duration;

/// The names of each unit, with its length in microseconds.
const UNITS: [(&[&str], f64); 9] = [
    (&["us", "usec", "µs", "μs"], 1.0),
    (&["ms", "msec"], 1e3),
    (&["", "s", "sec", "second", "seconds"], 1e6),
    (&["m", "min", "minute", "minutes"], 60e6),
    (&["h", "hr", "hour", "hours"], 3_600e6),
    (&["d", "day", "days"], 86_400e6),
    (&["w", "week", "weeks"], 604_800e6),
    (&["M", "month", "months"], 2_629_800e6),
    (&["y", "year", "years"], 31_557_600e6),
];

/// The length of a time span, or `None` if it is malformed.
pub(super) fn time_span(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    let mut microseconds = 0.0;
    loop {
        let after = rest.trim_start_matches(|next: char| next.is_ascii_digit() || next == '.');
        let number: f64 = rest[..rest.len() - after.len()].parse().ok()?;
        rest = after.trim_start();
        let after = rest.trim_start_matches(char::is_alphabetic);
        let unit = &rest[..rest.len() - after.len()];
        microseconds += number * UNITS.iter().find(|(names, _)| names.contains(&unit))?.1;
        rest = after.trim_start();
        if rest.is_empty() {
            return Some(Duration::from_micros(microseconds.round() as u64));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are those of `systemd-analyze timespan`.
    #[test]
    fn every_unit_is_read() {
        for (text, microseconds) in [
            ("3usec", 3),
            ("100msec", 100_000),
            ("1s500ms", 1_500_000),
            ("5 s", 5_000_000),
            ("1.5min", 90_000_000),
            ("1min 30", 90_000_000),
            ("1d 2h", 93_600_000_000),
            ("2w", 1_209_600_000_000),
            ("1M", 2_629_800_000_000),
            ("1y", 31_557_600_000_000),
        ] {
            assert_eq!(time_span(text), Some(Duration::from_micros(microseconds)), "{text}");
        }
        for text in ["", "1x", "s", "-1s"] {
            assert_eq!(time_span(text), None, "{text}");
        }
    }
}
