//! Parses the counters and gauges of a member's `/metrics` response.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The counters and gauges of etcd and gRPC in a `/metrics` response, without their fractions. A
/// series is named as in the response, without the quotes: `grpc_calls{grpc_method=Put,...}`.
/// The count of a histogram is a counter. The hundreds of gRPC series that are zero are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metrics {
    /// The counters, by series.
    pub counters: BTreeMap<String, i64>,
    /// The gauges, by series.
    pub gauges: BTreeMap<String, i64>,
    /// The buckets of the histograms that etcd's alerts read.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub buckets: BTreeMap<String, i64>,
}

/// The series that are kept in `Metrics::buckets`.
const BUCKETS: [&str; 4] = [
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_network_peer_round_trip_time_seconds_bucket",
    "grpc_server_handling_seconds_bucket",
];

impl Metrics {
    /// Reads Prometheus' text format, version 0.0.4, as etcd writes it: a `# TYPE` line precedes
    /// each metric, and samples have no timestamps.
    ///
    /// # Errors
    ///
    /// Returns the first line that is neither a comment nor a sample.
    pub fn read(page: &str) -> Result<Metrics, &str> {
        let mut metrics = Metrics::default();
        let mut kind = "";
        for line in page.lines().filter(|line| !line.is_empty()) {
            if line.starts_with('#') {
                if let Some(rest) = line.strip_prefix("# TYPE ")
                    && let Some((_, declared)) = rest.split_once(' ')
                {
                    kind = declared;
                }
                continue;
            }
            let (series, value) = line.rsplit_once(' ').ok_or(line)?;
            let value = value.parse::<f64>().map_err(|_| line)? as i64;
            let (name, _) = split_series(series);
            let table = match kind {
                "gauge" => &mut metrics.gauges,
                "counter" => &mut metrics.counters,
                _ if name.ends_with("_count") => &mut metrics.counters,
                _ if BUCKETS.contains(&name) => &mut metrics.buckets,
                // Sums, quantiles and the buckets of other histograms are not recorded.
                _ => continue,
            };
            if series.starts_with("etcd_") || (series.starts_with("grpc_") && value != 0) {
                table.insert(series.replace('"', ""), value);
            }
        }
        Ok(metrics)
    }

    /// The sum of the series that have a selector's name and labels, as in
    /// `grpc_server_handled_total{grpc_code=OK}`; `None` if there are none.
    pub fn sum(&self, selector: &str) -> Option<i64> {
        let (name, wanted) = split_series(selector);
        let is_selected = |series: &str| {
            let (own, labels) = split_series(series);
            own == name && wanted.clone().all(|asked| labels.clone().any(|label| label == asked))
        };
        let all = self.counters.iter().chain(&self.gauges);
        all.filter(|(series, _)| is_selected(series))
            .map(|(_, value)| *value)
            .reduce(i64::saturating_add)
    }
}

/// A series' name, and its labels as `name=value`. A value that contains a comma is split there
/// too.
pub fn split_series(series: &str) -> (&str, impl Iterator<Item = &str> + Clone) {
    let (name, labels) = series.split_once('{').unwrap_or((series, ""));
    (name, labels.trim_end_matches('}').split_terminator(','))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_sorted_by_their_type_and_summed_by_their_labels() {
        let page = "# HELP etcd_size A size.\n# TYPE etcd_size gauge\netcd_size 2.147483648e+09\n\
                    # TYPE etcd_wait histogram\netcd_wait_bucket{le=\"+Inf\"} 3\n\
                    etcd_wait_sum 0.5\netcd_wait_count 3\n\
                    # TYPE go_threads gauge\ngo_threads 9\n\
                    # TYPE grpc_calls counter\ngrpc_calls{code=\"OK\",method=\"Put\"} 4\n\
                    grpc_calls{code=\"OK\",method=\"Txn\"} 1\ngrpc_calls{code=\"Aborted\"} 0\n";
        let metrics = Metrics::read(page).unwrap();
        assert_eq!(Vec::from_iter(metrics.gauges.clone()), [("etcd_size".to_owned(), 1 << 31)]);
        assert_eq!(metrics.counters.len(), 3);
        assert_eq!(metrics.sum("etcd_wait_count"), Some(3));
        assert_eq!(metrics.sum("grpc_calls{code=OK}"), Some(5));
        assert_eq!(metrics.sum("grpc_calls{method=Put,code=OK}"), Some(4));
        assert_eq!(metrics.sum("grpc_call"), None);
        assert_eq!(Metrics::read("etcd_size large\n"), Err("etcd_size large"));
    }
}
