//! `--load kubernetes`: the requests, the watches and the database of a Kubernetes cluster.

use std::time::Duration;

use detsim::language::value::{Settings, Value, ValueType, show_duration, show_size};
use detsim::workload::control_plane::{Cluster, LEASES, OBJECT_BYTES, WATCHES};
use detsim::world::preloaded_key;
use detsim_record::words::counted;

use crate::engine::Usage;
use crate::engine::settings::{self, ANY, Legal};

/// The name of the load.
pub(super) const NAME: &str = "kubernetes";
/// The setting for the time after which an API server restarts.
pub(super) const RESTART: &str = "restart";
/// The pods on each node, unless their number is given.
const PODS_PER_NODE: u64 = 30;
/// The largest database that `preload` generates.
const DATABASE_MAX: u64 = 2 << 30;

const SETTINGS: [Legal; 8] = [
    ("p99", ValueType::Duration, ANY),
    ("nodes", ValueType::Count, 1..=100_000),
    ("pods", ValueType::Count, 0..=1_000_000),
    ("pod-life", ValueType::Duration, ANY),
    ("api-servers", ValueType::Count, 1..=9),
    (RESTART, ValueType::Duration, ANY),
    ("warm-up", ValueType::Duration, ANY),
    ("zone", ValueType::Text, ANY),
];

/// Reads the words of `--load`. Also returns their settings.
pub(super) fn read(words: &[String]) -> Result<(Cluster, Settings), Usage> {
    let wrong = |why: &str| Usage(format!("--load {NAME}: {why}"));
    let (_, mut settings) = settings::read("--load", words, &SETTINGS)?;
    let nodes =
        settings.number("nodes").ok_or(wrong("add the number of nodes, as in `nodes=500`"))?;
    if !settings.has("pods") {
        settings.set("pods", Value::Count(PODS_PER_NODE * nodes));
    }
    let cluster = Cluster::of(&settings);
    if cluster.pod_life < Duration::from_secs(60) {
        return Err(wrong("`pod-life=` must be at least 1m"));
    }
    if cluster.database_bytes() > DATABASE_MAX {
        let [needed, most] = [cluster.database_bytes() >> 20 << 20, DATABASE_MAX].map(show_size);
        return Err(wrong(&format!(
            "this cluster has a database of about {needed}, and detsim simulates at most {most}, which \
             is also etcd's default quota. Measure a smaller one, and read its headroom"
        )));
    }
    Ok((cluster, settings))
}

pub(super) fn name(cluster: &Cluster) -> String {
    format!("of {} and {}", counted(cluster.nodes, "nodes"), counted(cluster.pods, "pods"))
}

/// Says what the load assumes.
pub(super) fn note(cluster: &Cluster) -> String {
    format!(
        "The load assumes {}, and that a pod is replaced after {} on average (`pod-life=`). Most of it \
         comes from those replacements. It has no operators, custom resources, Secrets or ConfigMaps.",
        counted(cluster.api_servers, "API servers"),
        show_duration(cluster.pod_life)
    )
}

/// The statements that start the load at a rate, on a generated database of `bytes` whose values have
/// [`OBJECT_BYTES`]. An API server restarts after the time `restart`.
pub(super) fn workloads(
    cluster: &Cluster,
    rate: &Value,
    bytes: u64,
    restart: Option<Duration>,
) -> Vec<String> {
    // A page may be half empty.
    let objects = cluster.objects().min(if bytes < cluster.database_bytes() {
        bytes / OBJECT_BYTES / 2
    } else {
        u64::MAX
    });
    let Cluster { nodes, pods, pod_life, api_servers } = *cluster;
    let restart = String::from_iter(restart.map(|it| format!(" restart={}", show_duration(it))));
    let (life, idle) = (show_duration(pod_life), (WATCHES - 2) * api_servers);
    let [first, end] = [0, objects].map(preloaded_key);
    vec![
        format!(
            "workload control-plane nodes={nodes} pods={pods} pod-life={life} \
             api-servers={api_servers} objects={objects} rate={rate}"
        ),
        format!("workload caches key={first} to={end} copies={api_servers} prev-kv{restart}"),
        format!("workload caches key={LEASES} copies={api_servers} idle={idle} prev-kv{restart}"),
    ]
}
