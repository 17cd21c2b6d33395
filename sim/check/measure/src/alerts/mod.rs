//! Determines which alerts of etcd's monitoring mixin a run would have raised.
//!
//! The names, thresholds and waiting times are those of `contrib/mixin` in etcd's repository. Its
//! alert on the database's growth is left out, because it needs four hours of history.

mod series;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;

pub use self::series::{STEP_SECONDS, Series};

/// An alert that fires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fired {
    /// The alert's name in the mixin.
    pub name: String,
    /// The time at which the alert first fires, in seconds since the run began.
    pub at_seconds: u64,
}

/// One alerting rule of the mixin. detsim evaluates `holds`, and `promtool` evaluates `query`.
struct Alert {
    name: &'static str,
    /// How long the condition must hold before the alert fires.
    minutes: usize,
    /// The condition in PromQL, for the members of one cluster.
    query: &'static str,
    /// Evaluates the condition at one step of the series. Where it differs from `query`, a comment
    /// in the entry says so.
    holds: fn(&Series, usize) -> bool,
}

/// The status codes that count as failures of the server.
const FAILURES: [&str; 7] = [
    "DataLoss",
    "DeadlineExceeded",
    "FailedPrecondition",
    "Internal",
    "ResourceExhausted",
    "Unavailable",
    "Unknown",
];

/// The gauge of the database's size. Two alerts pair its values with those of the quota or of the
/// size in use, by their positions. That matches the members, because `Series::values` keeps their
/// order, and every member that is up reports all three gauges.
const SIZE: &str = "etcd_mvcc_db_total_size_in_bytes";

/// Each threshold appears in both `query` and `holds`. The test
/// `promtool_and_detsim_find_the_same_alerts` compares the two. An alert has two entries if its
/// thresholds have different waiting times, because either may then fire first. `failed_calls` in a
/// query is a rule that [`promtool_rules`] records.
const ALERTS: [Alert; 13] = [
    Alert {
        name: "etcdMembersDown",
        minutes: 20,
        query: "min(up) == 0 or \
                max(sum by (To) (rate(etcd_network_peer_sent_failures_total[2m]))) > 0.01",
        holds: |series, step| {
            let mut by_peer: BTreeMap<&str, f64> = BTreeMap::new();
            for (name, increase) in
                series.increases("etcd_network_peer_sent_failures_total", step, 2)
            {
                *by_peer.entry(name.label("To")).or_default() += increase;
            }
            // The threshold is 0.01 failures a second, over the window of 120 seconds.
            series.values("up", step).any(|up| up == 0.0)
                || by_peer.values().any(|failures| *failures > 0.01 * 120.0)
        },
    },
    Alert {
        name: "etcdInsufficientMembers",
        minutes: 3,
        query: "2 * sum(up) <= count(up)",
        holds: |series, step| {
            2.0 * series.values("up", step).sum::<f64>() <= series.values("up", step).count() as f64
        },
    },
    Alert {
        name: "etcdNoLeader",
        minutes: 1,
        query: "min(etcd_server_has_leader) == 0",
        holds: |series, step| {
            series.values("etcd_server_has_leader", step).any(|has_leader| has_leader == 0.0)
        },
    },
    Alert {
        name: "etcdHighNumberOfLeaderChanges",
        minutes: 5,
        query: "max(etcd_server_leader_changes_seen_total - \
                min_over_time(etcd_server_leader_changes_seen_total[15m])) >= 4",
        holds: |series, step| {
            // Unlike the query, this also counts the changes from before a member's restart.
            series
                .increases("etcd_server_leader_changes_seen_total", step, 15)
                .any(|(_, increase)| increase >= 4.0)
        },
    },
    Alert {
        name: "etcdHighNumberOfFailedGRPCRequests",
        minutes: 5,
        query: "max(failed_calls) > 0.05",
        holds: |series, step| failed_calls(series, step) > 0.05,
    },
    Alert {
        name: "etcdHighNumberOfFailedGRPCRequests",
        minutes: 10,
        query: "max(failed_calls) > 0.01",
        holds: |series, step| failed_calls(series, step) > 0.01,
    },
    Alert {
        name: "etcdGRPCRequestsSlow",
        minutes: 10,
        query: "max(histogram_quantile(0.99, rate(grpc_server_handling_seconds_bucket\
                {grpc_type='unary', grpc_method!='Defragment'}[5m])) > 0.15)",
        holds: |series, step| {
            series.slowest_p99("grpc_server_handling_seconds_bucket", step) > 0.15
        },
    },
    Alert {
        name: "etcdMemberCommunicationSlow",
        minutes: 10,
        query: "max(histogram_quantile(0.99, \
                rate(etcd_network_peer_round_trip_time_seconds_bucket[5m])) > 0.15)",
        holds: |series, step| series.slowest_p99(series::ROUND_TRIPS, step) > 0.15,
    },
    Alert {
        name: "etcdHighNumberOfFailedProposals",
        minutes: 15,
        query: "max(rate(etcd_server_proposals_failed_total[15m])) > 5",
        holds: |series, step| {
            // The threshold is 5 failures a second, over the window of 900 seconds.
            series
                .increases("etcd_server_proposals_failed_total", step, 15)
                .any(|(_, increase)| increase > 5.0 * 900.0)
        },
    },
    Alert {
        name: "etcdHighFsyncDurations",
        minutes: 10,
        query: "max(histogram_quantile(0.99, \
                rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5)",
        holds: |series, step| {
            series.slowest_p99("etcd_disk_wal_fsync_duration_seconds_bucket", step) > 0.5
        },
    },
    Alert {
        name: "etcdHighCommitDurations",
        minutes: 10,
        query: "max(histogram_quantile(0.99, \
                rate(etcd_disk_backend_commit_duration_seconds_bucket[5m])) > 0.25)",
        holds: |series, step| {
            series.slowest_p99("etcd_disk_backend_commit_duration_seconds_bucket", step) > 0.25
        },
    },
    Alert {
        name: "etcdDatabaseQuotaLowSpace",
        minutes: 10,
        query: "max(etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes) > 0.95",
        holds: |series, step| {
            let quotas = series.values("etcd_server_quota_backend_bytes", step);
            series.values(SIZE, step).zip(quotas).any(|(size, quota)| size / quota > 0.95)
        },
    },
    Alert {
        name: "etcdDatabaseHighFragmentationRatio",
        minutes: 10,
        query: "max((etcd_mvcc_db_total_size_in_use_in_bytes > 104857600) / \
                etcd_mvcc_db_total_size_in_bytes < 0.5)",
        holds: |series, step| {
            let used = series.values("etcd_mvcc_db_total_size_in_use_in_bytes", step);
            series
                .values(SIZE, step)
                .zip(used)
                .any(|(size, used)| used > 104_857_600.0 && used < size / 2.0)
        },
    },
];

/// The largest share of failures among the calls of one method at one member, during the five
/// minutes before `step`.
fn failed_calls(series: &Series, step: usize) -> f64 {
    let mut calls: BTreeMap<(usize, &str), (f64, f64)> = BTreeMap::new();
    for (name, increase) in series.increases("grpc_server_handled_total", step, 5) {
        let (failed, all) = calls.entry((name.member, name.label("grpc_method"))).or_default();
        if FAILURES.contains(&name.label("grpc_code")) {
            *failed += increase;
        }
        *all += increase;
    }
    // A method without calls yields NaN, which `f64::max` ignores.
    calls.values().map(|(failed, all)| failed / all).fold(0.0, f64::max)
}

/// Keeps only the earliest firing of each alert, and sorts the result by time.
fn earliest(mut fired: Vec<Fired>) -> Vec<Fired> {
    fired.sort_by_key(|alert| (alert.name.clone(), alert.at_seconds));
    fired.dedup_by(|one, other| one.name == other.name);
    fired.sort_by_key(|alert| alert.at_seconds);
    fired
}

impl Alert {
    /// The first firing of the alert, if its condition ever holds for long enough.
    fn first_firing(&self, series: &Series) -> Option<Fired> {
        let mut held_samples = 0;
        for step in 0..series.steps() {
            held_samples = if (self.holds)(series, step) { held_samples + 1 } else { 0 };
            // A waiting time of n steps spans n + 1 samples.
            if held_samples > self.minutes * 60 / STEP_SECONDS {
                let at_seconds = series.begins_seconds + (step * STEP_SECONDS) as u64;
                return Some(Fired { name: self.name.to_owned(), at_seconds });
            }
        }
        None
    }
}

/// Returns the alerts that fire, in the order of their first firing.
pub fn evaluate(series: &Series) -> Vec<Fired> {
    earliest(ALERTS.iter().filter_map(|alert| alert.first_firing(series)).collect())
}

/// The file name under which [`promtool_test`] refers to the output of [`promtool_rules`].
pub const RULES_FILE: &str = "rules.yml";

/// Renders the alerts as a Prometheus rule file. The text is JSON, which is also valid YAML.
pub fn promtool_rules() -> String {
    let calls = |codes: &str| {
        format!(
            "sum by (instance, grpc_method) \
             (rate(grpc_server_handled_total{{grpc_code=~'{codes}'}}[5m]))"
        )
    };
    let failed = format!("{} / ({} > 0)", calls(&FAILURES.join("|")), calls(".*"));
    let rule = |alert: &Alert| {
        let waits = format!("{}m", alert.minutes);
        json!({"alert": alert.name, "expr": alert.query, "for": waits, "labels": {"waits": waits}})
    };
    let rules = [json!({"record": "failed_calls", "expr": failed})]
        .into_iter()
        .chain(ALERTS.iter().map(rule));
    json!({"groups": [{"name": "etcd", "rules": Vec::from_iter(rules)}]}).to_string()
}

/// Renders a test file for `promtool test rules`. The test expects no alert, so promtool's failure
/// message lists the alerts that fire.
pub fn promtool_test(series: &Series) -> String {
    let step = format!("{STEP_SECONDS}s");
    let all = format!("{}s", series.steps() * STEP_SECONDS);
    let query = format!("min_over_time(timestamp(ALERTS{{alertstate='firing'}})[{all}:{step}])");
    let input =
        series.for_promtool().map(|(series, values)| json!({"series": series, "values": values}));
    let check = json!({"expr": query, "eval_time": all, "exp_samples": []});
    let test = json!({
        "interval": step, "input_series": Vec::from_iter(input), "promql_expr_test": [check],
    });
    json!({"rule_files": [RULES_FILE], "evaluation_interval": step, "tests": [test]}).to_string()
}

/// Reads the alerts from the output of `promtool test rules`. Returns `None` if promtool did not
/// evaluate the test, or if its output cannot be parsed.
pub fn read_promtool(series: &Series, printed: &str) -> Option<Vec<Fired>> {
    let Some((_, got)) = printed.split_once("got:") else {
        return printed.contains("SUCCESS").then(Vec::new);
    };
    let mut fired = Vec::new();
    for sample in got.split("alertname=\"").skip(1) {
        // A sample ends with its other labels and its value: `etcdNoLeader", waits="1m"} 75`.
        let (printed_name, _) = sample.split_once('"')?;
        let name = ALERTS.iter().find(|alert| alert.name == printed_name)?.name.to_owned();
        let (_, value) = sample.split_once('}')?;
        let seconds: f64 = value.split([',', '\n']).next()?.trim().parse().ok()?;
        fired.push(Fired { name, at_seconds: series.begins_seconds + seconds as u64 });
    }
    Some(earliest(fired))
}
