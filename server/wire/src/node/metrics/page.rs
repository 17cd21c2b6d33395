//! Histograms, and Prometheus' text format.

use std::fmt::{Display, Write};
use std::time::Duration;

/// The default buckets of the Prometheus client libraries.
const DEFAULT_BUCKETS_MS: [u64; 11] = [5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000];

/// A histogram of durations.
#[derive(Clone, Debug)]
pub struct Histogram {
    /// Upper bounds and their cumulative counts.
    buckets: Vec<(Duration, u64)>,
    pub(super) count: u64,
    sum: Duration,
}

impl Default for Histogram {
    /// etcd's buckets for disk latency.
    fn default() -> Histogram {
        Histogram::new(Duration::from_millis(1), 14)
    }
}

impl Histogram {
    /// Creates a histogram whose bounds start at `first` and double. Callers pass the buckets of
    /// etcd's metric of the same name, so that dashboards and alerts carry over.
    pub fn new(first: Duration, buckets: usize) -> Histogram {
        Histogram::with_limits((0..buckets).map(|index| first * (1 << index)))
    }

    /// A histogram for the latency of gRPC calls.
    pub(super) fn of_calls() -> Histogram {
        Histogram::with_limits(DEFAULT_BUCKETS_MS.map(Duration::from_millis))
    }

    fn with_limits(limits: impl IntoIterator<Item = Duration>) -> Histogram {
        let buckets = limits.into_iter().map(|limit| (limit, 0)).collect();
        Histogram { buckets, count: 0, sum: Duration::ZERO }
    }

    /// Records an observation.
    pub fn add(&mut self, took: Duration) {
        for (limit, bucket) in &mut self.buckets {
            *bucket += u64::from(took <= *limit);
        }
        self.count += 1;
        self.sum = self.sum.saturating_add(took);
    }
}

/// The type of a metric.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// The text of a metrics page.
#[derive(Debug, Default)]
pub struct Page {
    pub text: String,
}

impl Page {
    /// One sample of the metric whose `family` was written last.
    ///
    /// Label values must consist of printable characters and newlines. `Debug` escapes those as
    /// Prometheus does, but uses escapes for other characters that Prometheus rejects.
    pub(super) fn line(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let labels: Vec<String> =
            labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        let labels =
            if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        writeln!(self.text, "{name}{labels} {value}").expect("a string grows");
    }

    /// The comments that introduce a metric.
    pub(super) fn family(&mut self, name: &str, kind: Kind, help: &str) {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        writeln!(self.text, "# HELP {name} {help}").expect("a string grows");
        writeln!(self.text, "# TYPE {name} {kind}").expect("a string grows");
    }

    /// A metric with labels; left out while it has no series.
    pub(super) fn table<const N: usize>(
        &mut self,
        name: &str,
        kind: Kind,
        help: &str,
        labels: [&str; N],
        rows: impl IntoIterator<Item = ([impl Display; N], u64)>,
    ) {
        for (index, (values, value)) in rows.into_iter().enumerate() {
            if index == 0 {
                self.family(name, kind, help);
            }
            let values = values.map(|value| value.to_string());
            let pairs: [_; N] = std::array::from_fn(|at| (labels[at], values[at].as_str()));
            self.line(name, &pairs, value);
        }
    }

    /// A counter without labels.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, Kind::Counter, help);
        self.line(name, &[], value);
    }

    /// A gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, Kind::Gauge, help);
        self.line(name, &[], value);
    }

    /// A histogram without labels.
    pub fn timed(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.family(name, Kind::Histogram, help);
        self.distribution(name, &[], histogram);
    }

    /// The samples of one histogram. They are in milliseconds if the name ends with that unit, and
    /// otherwise in seconds.
    pub(super) fn distribution(
        &mut self,
        name: &str,
        labels: &[(&str, &str)],
        histogram: &Histogram,
    ) {
        let bucket = format!("{name}_bucket");
        let unit_ns = if name.ends_with("_milliseconds") { 1e6 } else { 1e9 };
        let mut line = |limit: &str, count| {
            self.line(&bucket, &[labels, &[("le", limit)]].concat(), count);
        };
        for (limit, count) in &histogram.buckets {
            // The label must match etcd's exactly, and `as_secs_f64` rounds twice.
            line(&bound(limit.as_nanos() as f64 / unit_ns), *count);
        }
        line("+Inf", histogram.count);
        self.line(&format!("{name}_sum"), labels, histogram.sum.as_nanos() as f64 / unit_ns);
        self.line(&format!("{name}_count"), labels, histogram.count);
    }
}

/// Formats a bucket's bound as Go does, which uses an exponent from a million on.
fn bound(number: f64) -> String {
    match format!("{number:e}").split_once('e') {
        Some((digits, exponent)) if number >= 1e6 => format!("{digits}e+{exponent:0>2}"),
        _ => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_buckets_are_cumulative() {
        let mut histogram = Histogram::default();
        histogram.add(Duration::from_micros(1_500));
        histogram.add(Duration::from_secs(100));
        let mut page = Page::default();
        page.timed("h", "Help.", &histogram);
        for line in [
            "# TYPE h histogram",
            r#"h_bucket{le="0.001"} 0"#,
            r#"h_bucket{le="0.002"} 1"#,
            r#"h_bucket{le="8.192"} 1"#,
            r#"h_bucket{le="+Inf"} 2"#,
            "h_sum 100.0015",
            "h_count 2",
        ] {
            assert!(
                page.text.lines().any(|actual| actual == line),
                "{line} is missing:\n{}",
                page.text
            );
        }
    }
}
