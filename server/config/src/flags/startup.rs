//! The line `starting an etcd server`, which lists the settings in force under etcd's field names.

use std::time::Duration;

use crate::CompatVersion::{V3_5, V3_6, V3_7};
use crate::json::list;
use crate::quote::{duration, span};
use crate::report::LogLine;
use crate::value::Value;
use crate::{AutoCompaction, Config};

/// Flags that are shown as given, if the version has them.
const AS_GIVEN: [&str; 31] = [
    "name",
    "wal-dir",
    "force-new-cluster",
    "initial-election-tick-advance",
    "snapshot-count",
    "max-wals",
    "max-snapshots",
    "listen-peer-urls",
    "listen-client-urls",
    "listen-metrics-urls",
    "cors",
    "host-whitelist",
    "initial-cluster-state",
    "max-request-bytes",
    "max-concurrent-streams",
    "max-learners",
    "pre-vote",
    "feature-gates",
    "auto-compaction-mode",
    "discovery-proxy",
    "discovery-token",
    "discovery-dial-timeout",
    "discovery-request-timeout",
    "discovery-keepalive-time",
    "discovery-keepalive-timeout",
    "discovery-insecure-transport",
    "discovery-insecure-skip-tls-verify",
    "discovery-cert",
    "discovery-key",
    "discovery-cacert",
    "discovery-user",
];

impl Config {
    /// The line that etcd logs once it listens.
    ///
    /// # Panics
    ///
    /// If the configuration was not built from flags or a file, and so has no `flags`.
    pub fn startup_line(&self) -> LogLine {
        let mut line = LogLine::info("starting an etcd server")
            .with("etcd-version", self.compat.server_version());
        let given = AS_GIVEN.into_iter();
        line.fields.extend(given.filter_map(|name| Some((name, shown(self.flags.get(name)?)))));
        line.fields.extend(self.identity_fields());
        line.fields.extend(self.tuning_fields());
        line
    }

    fn identity_fields(&self) -> Vec<(&'static str, String)> {
        // A discovery URL or token takes the place of the cluster token.
        let token = [&self.discovery, &self.discovery_token, &self.initial_cluster_token];
        let token = token.into_iter().find(|token| !token.is_empty());
        let mut members: Vec<&str> = self.initial_cluster.split(',').collect();
        members.retain(|member| !member.is_empty());
        members.sort_unstable();
        let mut fields = vec![
            ("data-dir", self.data_dir.clone()),
            ("initial-advertise-peer-urls", list(&self.initial_advertise_peer_urls)),
            ("advertise-client-urls", list(&self.advertise_client_urls)),
            ("initial-cluster", members.join(",")),
            ("initial-cluster-token", token.cloned().unwrap_or_default()),
        ];
        let local = self.local_address().map(|address| address.to_string()).unwrap_or_default();
        let url = ("discovery-url", self.discovery.clone());
        let endpoints = ("discovery-endpoints", self.discovery_endpoints.join(","));
        fields.extend(match self.compat {
            V3_5 => vec![url],
            V3_6 => vec![url, endpoints, ("experimental-local-address", local)],
            V3_7 => vec![endpoints, ("local-address", local)],
        });
        fields
    }

    fn tuning_fields(&self) -> Vec<(&'static str, String)> {
        let flags = &self.flags;
        let of_flag = |name| duration(flags.nanos(flags.effective_flag(name)));
        let millis = |ms: u64| span(Duration::from_millis(ms));
        // The election timeout in effect is a whole number of heartbeats.
        let ticks = self.election_timeout_ms / self.heartbeat_interval_ms;
        let retention = match self.auto_compaction {
            AutoCompaction::Off => duration(0),
            AutoCompaction::Periodic(time) => span(time),
            // etcd keeps a number of revisions in a duration, and prints it as nanoseconds.
            AutoCompaction::Revisions(count) => duration(count),
        };
        let quota = self.quota_or_default();
        let catchup = flags.uint(flags.effective_flag("snapshot-catchup-entries"));
        vec![
            ("heartbeat-interval", millis(self.heartbeat_interval_ms)),
            ("election-timeout", millis(ticks * self.heartbeat_interval_ms)),
            ("snapshot-catchup-entries", catchup.to_string()),
            ("quota-backend-bytes", quota.to_string()),
            ("initial-corrupt-check", self.initial_corrupt_check.to_string()),
            ("corrupt-check-time-interval", of_flag("corrupt-check-time")),
            ("compact-check-time-enabled", self.compact_hash_check.to_string()),
            ("compact-check-time-interval", of_flag("compact-hash-check-time")),
            ("auto-compaction-retention", retention.clone()),
            ("auto-compaction-interval", retention),
            ("downgrade-check-interval", of_flag("downgrade-check-time")),
        ]
    }
}

fn shown(value: &Value) -> String {
    match value {
        Value::Text(text) => text.clone(),
        Value::Bool(is_on) => is_on.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Uint(number) => number.to_string(),
        Value::Duration(nanos) => duration(*nanos),
        Value::List(texts) => list(texts),
    }
}
