//! Turns the scrapes of a run into the time series that Prometheus would have stored.
//!
//! An alert waits for minutes before it fires, but a run lasts only seconds. The series are
//! therefore extrapolated for 35 minutes from the run's final state. Members stay up or down,
//! gauges keep their values, and each counter grows at its median rate of the run's second half.

use std::collections::{BTreeMap, BTreeSet};

use detsim_record::{Body, Call, History, Metrics, split_series};

use crate::statistics::Estimate;

/// The time between two samples. A step is the index of a sample in its series.
pub const STEP_SECONDS: usize = 15;
/// How far the series are extrapolated beyond the run. This is longer than any alert's window and
/// waiting time together.
const LATER_SECONDS: usize = 35 * 60;
const SECOND: u64 = 1_000_000_000;

/// A member probes each peer only twice a minute, so this histogram's median rate of growth would
/// be zero. `growth` treats it specially.
pub(super) const ROUND_TRIPS: &str = "etcd_network_peer_round_trip_time_seconds_bucket";

/// The counters and gauges that alerts read. A test compares this list with their queries.
const READ: [&str; 8] = [
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_network_peer_sent_failures_total",
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_quota_backend_bytes",
    "grpc_server_handled_total",
];

/// Identifies one time series.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub member: usize,
    /// The metric with its labels, in the form that `Metrics` uses:
    /// `grpc_server_handled_total{grpc_code=OK}`.
    text: String,
}

impl Name {
    /// The value of a label, or an empty string if the series lacks that label.
    pub fn label(&self, label: &str) -> &str {
        let mut labels = split_series(&self.text).1.filter_map(|pair| pair.split_once('='));
        labels.find(|(name, _)| *name == label).map_or("", |(_, value)| value)
    }
}

/// The series of all members. A sample is `None` while its member cannot be scraped.
#[derive(Clone, Debug)]
pub struct Series {
    /// The time of the first sample, in seconds since the run began.
    pub(super) begins_seconds: u64,
    /// There is at least one series, and all have the same number of samples.
    all: Vec<(Name, Vec<Option<f64>>)>,
}

/// One request for a member's metrics.
struct Scrape<'a> {
    /// When the request was sent, in nanoseconds since the run began.
    at: u64,
    /// The metrics, or `None` if the request failed.
    metrics: Option<&'a Metrics>,
}

/// The value of a series in a scrape. A missing series counts as zero, because `Metrics` leaves out
/// the series of gRPC that are zero.
fn value(metrics: &Metrics, series: &str) -> f64 {
    let tables = [&metrics.counters, &metrics.gauges, &metrics.buckets];
    tables.iter().find_map(|table| table.get(series)).map_or(0.0, |sample| *sample as f64)
}

/// The amount by which a series grows in each second after its last scrape.
fn growth(scrapes: &[Scrape<'_>], last: &Metrics, series: &str) -> f64 {
    if last.gauges.contains_key(series) {
        return 0.0;
    }
    if series.starts_with(ROUND_TRIPS) {
        // Each bucket grows by its last count in every second. The rate is arbitrary, but it keeps
        // the proportions between the buckets, and a quantile depends only on those.
        return value(last, series);
    }
    let rates = scrapes[scrapes.len() / 2..].windows(2).filter_map(|pair| {
        let grown = value(pair[1].metrics?, series) - value(pair[0].metrics?, series);
        Some(grown.max(0.0) * SECOND as f64 / (pair[1].at - pair[0].at).max(1) as f64)
    });
    // Without two successful scrapes in a row, no growth was observed.
    Estimate::of(&Vec::from_iter(rates)).map_or(0.0, |rate| rate.median)
}

/// The scrapes of each member, in the order of time.
fn scrapes_by_member(history: &History) -> BTreeMap<usize, Vec<Scrape<'_>>> {
    let mut members = BTreeMap::<_, Vec<_>>::new();
    for operation in &history.operations {
        if matches!(&operation.call, Call::Http { path } if path == "/metrics") {
            let metrics = match operation.body() {
                Some(Body::Metrics(metrics)) => Some(&**metrics),
                _ => None,
            };
            let scrape = Scrape { at: operation.invoked.0, metrics };
            members.entry(operation.member.0).or_default().push(scrape);
        }
    }
    members
}

/// The last of a member's scrapes up to the time `at`. The first scrape also stands for the time
/// before it, so there must be one.
fn latest<'a>(scrapes: &'a [Scrape<'a>], at: u64) -> &'a Scrape<'a> {
    &scrapes[scrapes.partition_point(|scrape| scrape.at <= at).saturating_sub(1)]
}

/// The series that alerts read, and that occur in any of the scrapes.
fn series_read<'a>(scrapes: &[Scrape<'a>]) -> BTreeSet<&'a String> {
    let mut names = BTreeSet::new();
    for metrics in scrapes.iter().filter_map(|scrape| scrape.metrics) {
        let plain = metrics.counters.keys().chain(metrics.gauges.keys());
        names.extend(plain.filter(|series| READ.contains(&split_series(series).0)));
        names.extend(metrics.buckets.keys());
    }
    names
}

/// The 99th percentile of a histogram; `None` if it has no observations. It is interpolated within
/// its bucket, as by PromQL's `histogram_quantile`. A bucket is its upper bound in seconds, and its
/// cumulative count.
fn p99(mut buckets: Vec<(f64, f64)>) -> Option<f64> {
    buckets.sort_by(|one, other| one.0.total_cmp(&other.0));
    let (_, total) = buckets.last().filter(|(_, count)| *count > 0.0)?;
    let rank = 0.99 * total;
    let within = buckets.iter().position(|(_, count)| *count >= rank)?;
    let (lower, below) = within.checked_sub(1).map_or((0.0, 0.0), |at| buckets[at]);
    let (upper, count) = buckets[within];
    let part = (rank - below) / (count - below);
    Some(if upper.is_finite() { lower + (upper - lower) * part } else { lower })
}

impl Series {
    /// Builds the series from the scrapes of `/metrics` in a history. Returns `None` if no scrape
    /// succeeded.
    pub fn of(history: &History) -> Option<Series> {
        let members = scrapes_by_member(history);
        let scrapes = || members.values().flatten();
        let begins =
            scrapes().filter(|scrape| scrape.metrics.is_some()).map(|scrape| scrape.at).min()?;
        let ends = scrapes().map(|scrape| scrape.at).max()? + LATER_SECONDS as u64 * SECOND;
        let times = (begins..=ends).step_by(STEP_SECONDS * SECOND as usize);
        let mut all = Vec::new();
        for (&member, scrapes) in &members {
            let up = times.clone().map(|at| Some(f64::from(latest(scrapes, at).metrics.is_some())));
            all.push((Name { member, text: "up".to_owned() }, up.collect()));
            let last = latest(scrapes, ends);
            for series in series_read(scrapes) {
                let per_second = last.metrics.map_or(0.0, |last| growth(scrapes, last, series));
                let samples = times.clone().map(|at| {
                    let seconds_later = at.saturating_sub(last.at) as f64 / SECOND as f64;
                    Some(value(latest(scrapes, at).metrics?, series) + per_second * seconds_later)
                });
                all.push((Name { member, text: series.clone() }, samples.collect()));
            }
        }
        Some(Series { begins_seconds: begins / SECOND, all })
    }

    /// The number of samples in each series.
    pub(super) fn steps(&self) -> usize {
        self.all[0].1.len()
    }

    /// The series of a metric, with any labels and of any member.
    fn named(&self, metric: &str) -> impl Iterator<Item = &(Name, Vec<Option<f64>>)> {
        self.all.iter().filter(move |(name, _)| split_series(&name.text).0 == metric)
    }

    /// A metric's values at a step, in the order of the members that are up.
    pub(super) fn values(&self, metric: &str, step: usize) -> impl Iterator<Item = f64> {
        self.named(metric).filter_map(move |(_, samples)| samples[step])
    }

    /// The increase of each series of a counter during the `minutes` before `step`.
    pub(super) fn increases(
        &self,
        metric: &str,
        step: usize,
        minutes: usize,
    ) -> impl Iterator<Item = (&Name, f64)> {
        self.named(metric).map(move |(name, samples)| {
            let window =
                samples[step.saturating_sub(minutes * 60 / STEP_SECONDS)..=step].iter().flatten();
            // A counter that decreases was reset to zero by a restart.
            let grown = |(before, after): (&f64, &f64)| {
                if after < before { *after } else { after - before }
            };
            (name, window.clone().zip(window.skip(1)).map(grown).sum())
        })
    }

    /// The highest 99th percentile of the last five minutes among a metric's histograms, in
    /// seconds. Streams and `Defragment` calls are left out, as in the alert on slow requests.
    pub(super) fn slowest_p99(&self, metric: &str, step: usize) -> f64 {
        let mut histograms: BTreeMap<(usize, &str), Vec<(f64, f64)>> = BTreeMap::new();
        for (name, count) in self.increases(metric, step, 5) {
            let is_excepted = name.label("grpc_type").ends_with("stream")
                || name.label("grpc_method") == "Defragment";
            // A bucket's last label is its bound `le`, so the text before it names its histogram.
            if !is_excepted
                && let Ok(bound) = name.label("le").parse()
                && let Some((labels, _)) = name.text.split_once("le=")
            {
                histograms.entry((name.member, labels)).or_default().push((bound, count));
            }
        }
        histograms.into_values().filter_map(p99).fold(0.0, f64::max)
    }

    /// Formats each series and its samples for the input of a `promtool` unit test.
    pub(super) fn for_promtool(&self) -> impl Iterator<Item = (String, String)> {
        self.all.iter().map(|(name, samples)| {
            let (metric, labels) = split_series(&name.text);
            let labels = labels.filter_map(|pair| pair.split_once('='));
            let labels: String =
                labels.map(|(label, value)| format!(", {label}={value:?}")).collect();
            let samples = samples
                .iter()
                .map(|sample| sample.map_or("stale".to_owned(), |value| format!("{value:.3}")));
            (
                format!("{metric}{{instance='{}'{labels}}}", name.member),
                Vec::from_iter(samples).join(" "),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::{evaluate, promtool_rules};

    /// Whether `etcdMembersDown` fires if each of two members fails to send to the given peer once
    /// in two minutes, which alone is below the alert's threshold.
    fn members_seem_down(peers: [&str; 2]) -> bool {
        let steps = 0..LATER_SECONDS / STEP_SECONDS;
        let samples = Vec::from_iter(steps.map(|step| Some((step * STEP_SECONDS) as f64 / 120.0)));
        let all = peers.iter().enumerate().map(|(member, peer)| {
            let text = format!("etcd_network_peer_sent_failures_total{{To={peer}}}");
            (Name { member, text }, samples.clone())
        });
        let fired = evaluate(&Series { begins_seconds: 0, all: all.collect() });
        fired.iter().any(|alert| alert.name == "etcdMembersDown")
    }

    #[test]
    fn the_series_cover_exactly_the_counters_and_gauges_of_the_queries() {
        let rules = promtool_rules();
        let words = rules.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let metrics = words
            .filter(|word| word.starts_with("etcd_") || word.starts_with("grpc_server_"))
            .filter(|metric| !metric.ends_with("_bucket"));
        assert_eq!(BTreeSet::from_iter(metrics), BTreeSet::from(READ));
    }

    #[test]
    fn failures_to_send_add_up_only_for_the_same_peer() {
        assert!(members_seem_down(["a", "a"]));
        assert!(!members_seem_down(["a", "b"]));
    }
}
