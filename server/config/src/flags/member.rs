//! Turns settings that have passed all checks into the member's configuration.

use std::time::Duration;

use super::{Derived, Settings};
use crate::{AutoCompaction, ClusterState, Config};

/// The largest message that gRPC can frame. A higher `--max-request-bytes` means the same.
const REQUEST_BYTES_MAX: u64 = u32::MAX as u64;

/// Builds the configuration. It may panic unless the settings have passed `verify` and the checks
/// of `start`.
pub(super) fn config(
    settings: Settings,
    derived: Derived,
    auto_compaction: AutoCompaction,
) -> Config {
    let mut config =
        Config { auto_compaction, compat: settings.compat, ..base_config(&settings, derived) };
    set_limits(&mut config, &settings);
    set_intervals(&mut config, &settings);
    config.fast_lease_keep_alive = settings.has_feature("FastLeaseKeepAlive");
    config.lease_checkpoint = settings.has_feature("LeaseCheckpoint");
    config.lease_checkpoint_persist = settings.has_feature("LeaseCheckpointPersist");
    config.initial_corrupt_check = settings.has_feature("InitialCorruptCheck");
    config.compact_hash_check = settings.has_feature("CompactHashCheck");
    config.stop_grpc_service_on_defrag = settings.has_feature("StopGRPCServiceOnDefrag");
    config.set_member_local_addr = settings.has_feature("SetMemberLocalAddr");
    config.flags = settings;
    config
}

/// A configuration with the member's identity, URLs, bootstrap, election and auth settings, and
/// with defaults for the rest.
fn base_config(settings: &Settings, derived: Derived) -> Config {
    let name = settings.text("name").to_owned();
    let data_dir = match settings.text("data-dir") {
        "" => format!("{name}.etcd"),
        dir => dir.to_owned(),
    };
    let state = match settings.text("initial-cluster-state") {
        "existing" => ClusterState::Existing,
        _ => ClusterState::New,
    };
    Config {
        name,
        data_dir,
        wal_dir: settings.text("wal-dir").to_owned(),
        initial_cluster: derived.initial_cluster,
        initial_cluster_state: state,
        initial_cluster_token: settings.text("initial-cluster-token").to_owned(),
        initial_advertise_peer_urls: derived.advertise_peer_urls,
        listen_peer_urls: settings.list("listen-peer-urls").to_vec(),
        advertise_client_urls: derived.advertise_client_urls.expect("`verify` has required them"),
        listen_client_urls: settings.list("listen-client-urls").to_vec(),
        discovery: settings.text("discovery").to_owned(),
        discovery_endpoints: settings.list("discovery-endpoints").to_vec(),
        discovery_token: settings.text("discovery-token").to_owned(),
        discovery_srv: settings.text("discovery-srv").to_owned(),
        force_new_cluster: settings.is_on("force-new-cluster"),
        heartbeat_interval_ms: settings.uint("heartbeat-interval"),
        election_timeout_ms: settings.uint("election-timeout"),
        initial_election_tick_advance: settings.is_on("initial-election-tick-advance"),
        pre_vote: settings.is_on("pre-vote"),
        strict_reconfig_check: settings.is_on("strict-reconfig-check"),
        auth_token: settings.text("auth-token").to_owned(),
        auth_token_ttl: match settings.uint("auth-token-ttl") {
            0 => Config::default().auth_token_ttl,
            seconds => Duration::from_secs(seconds),
        },
        bcrypt_cost: settings.uint("bcrypt-cost"),
        unsafe_no_fsync: settings.is_on("unsafe-no-fsync"),
        ..Config::default()
    }
}

/// Sets the limits on sizes, counts and memory. For most of them, zero keeps the default.
fn set_limits(config: &mut Config, settings: &Settings) {
    if settings.get("max-learners").is_some() {
        config.max_learners =
            usize::try_from(settings.int("max-learners")).expect("a negative number was refused");
    }
    config.max_txn_ops = settings.uint("max-txn-ops") as usize;
    config.max_request_bytes = settings.uint("max-request-bytes").min(REQUEST_BYTES_MAX) as usize;
    config.quota_backend_bytes = settings.int("quota-backend-bytes");
    config.snapshot_count = match settings.uint("snapshot-count") {
        0 => Settings::defaults(config.compat).uint("snapshot-count"),
        count => count,
    };
    let catchup = settings.effective_flag("snapshot-catchup-entries");
    if settings.uint(catchup) > 0 {
        config.snapshot_catchup_entries = settings.uint(catchup);
    }
    config.max_snapshots = settings.uint("max-snapshots") as usize;
    config.max_wals = settings.uint("max-wals") as usize;
    let defrag = settings.effective_flag("bootstrap-defrag-threshold-megabytes");
    // The product wraps, as Go's unsigned arithmetic does in etcd.
    config.bootstrap_defrag_bytes = settings.uint(defrag).wrapping_mul(1 << 20);
    let batch = settings.int(settings.effective_flag("compaction-batch-limit"));
    if let Ok(limit @ 1..) = usize::try_from(batch) {
        config.compaction_batch_limit = limit;
    }
    if let Ok(limit @ 1..) = usize::try_from(settings.int("backend-batch-limit")) {
        config.backend_batch_limit = limit;
    }
    // The flag asks that reads never wait for the disk. So all values stay in memory, which the
    // process locks.
    if settings.is_on(settings.effective_flag("memory-mlock")) {
        config.archiving = None;
    }
}

/// Sets the intervals of periodic tasks.
fn set_intervals(config: &mut Config, settings: &Settings) {
    let span = |name| settings.duration(settings.effective_flag(name));
    // Zero keeps the default.
    for (name, interval) in [
        ("watch-progress-notify-interval", &mut config.watch_progress_notify_interval),
        ("compaction-sleep-interval", &mut config.compaction_sleep_interval),
        ("backend-batch-interval", &mut config.backend_batch_interval),
    ] {
        if !span(name).is_zero() {
            *interval = span(name);
        }
    }
    // As in etcd, the default timeouts are also the minimum.
    config.raft_read_timeout = config.raft_read_timeout.max(span("raft-read-timeout"));
    config.raft_write_timeout = config.raft_write_timeout.max(span("raft-write-timeout"));
    config.corrupt_check_time = span("corrupt-check-time");
    config.compact_hash_check_time = span("compact-hash-check-time");
    config.downgrade_check_time = span("downgrade-check-time");
    config.warning_apply_duration = span("warning-apply-duration");
    // 0 selects the default, and `verify` allows only one of these flags to be nonzero. 3.5 has
    // neither flag.
    for name in ["warning-unary-request-duration", "experimental-warning-unary-request-duration"] {
        if settings.get(name).is_some() && settings.nanos(name) != 0 {
            config.warning_unary_request_duration = settings.duration(name);
        }
    }
}
