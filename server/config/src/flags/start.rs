//! Turns verified flags into the member's configuration, with derived defaults and the checks that
//! etcd defers until startup. Source: contract-cluster.md, sections 1.1 and 1.4.

use std::time::Duration;

use super::DefaultHost;
use super::features::Features;
use super::settings::Settings;
use crate::quote::quote;
use crate::url::{Url, is_secure, strip_scheme};
use crate::value::{Value, parse_duration};
use crate::{
    AutoCompaction, ClusterState, CompatVersion, Config, DEFAULT_CLIENT_URL, DEFAULT_CLUSTER,
    DEFAULT_NAME, DEFAULT_PEER_URL,
};

/// The largest message that gRPC can frame. A higher `--max-request-bytes` means the same.
const REQUEST_BYTES_MAX: u64 = u32::MAX as u64;

/// Names of TLS suites up to 1.2 and of 1.3, and two short forms that etcd knows.
const SUITES: [&str; 27] = [
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// The URLs and the initial cluster after all derived defaults.
#[derive(Debug)]
pub(super) struct Derived {
    pub advertise_peer_urls: Vec<String>,
    /// `None` if `--listen-client-urls` was set without `--advertise-client-urls`.
    pub advertise_client_urls: Option<Vec<String>>,
    pub initial_cluster: String,
}

impl Derived {
    /// Clears the defaults that other flags rule out.
    pub fn of_flags(settings: &Settings) -> Derived {
        let mut derived = Derived::as_given(settings);
        let is_set = |name| !settings.text(name).is_empty();
        let may_be_proxy = matches!(settings.text("proxy"), "on" | "readonly")
            || is_set("discovery") && settings.text("discovery-fallback") == "proxy";
        if settings.is_explicit("listen-client-urls")
            && !settings.is_explicit("advertise-client-urls")
            && !may_be_proxy
        {
            derived.advertise_client_urls = None;
        }
        let is_discovering = discovers(settings) || is_set("discovery-srv-name");
        if is_discovering && !settings.is_explicit("initial-cluster") {
            derived.initial_cluster.clear();
        }
        derived
    }

    /// Like `of_flags`. A file may set the client listen URLs without the advertised ones, and may
    /// spell out the default initial cluster next to discovery.
    pub fn of_file(settings: &Settings) -> Derived {
        let mut derived = Derived::as_given(settings);
        if discovers(settings) && derived.initial_cluster == DEFAULT_CLUSTER {
            derived.initial_cluster.clear();
        }
        derived
    }

    fn as_given(settings: &Settings) -> Derived {
        Derived {
            advertise_peer_urls: settings.list("initial-advertise-peer-urls").to_vec(),
            advertise_client_urls: Some(settings.list("advertise-client-urls").to_vec()),
            initial_cluster: settings.text("initial-cluster").to_owned(),
        }
    }

    /// Derives defaults from the member's name and the host's address.
    pub fn fill_in(&mut self, settings: &Settings, host: DefaultHost) {
        let peers = settings.list("listen-peer-urls");
        replace_host(&mut self.advertise_peer_urls, DEFAULT_PEER_URL, peers, host);
        let name = settings.text("name");
        if name != DEFAULT_NAME && self.initial_cluster == DEFAULT_CLUSTER {
            let name = if name.is_empty() { DEFAULT_NAME } else { name };
            let pairs: Vec<String> =
                self.advertise_peer_urls.iter().map(|url| format!("{name}={url}")).collect();
            self.initial_cluster = pairs.join(",");
        }
        if let Some(urls) = &mut self.advertise_client_urls {
            let clients = settings.list("listen-client-urls");
            replace_host(urls, DEFAULT_CLIENT_URL, clients, host);
        }
    }
}

fn discovers(settings: &Settings) -> bool {
    ["discovery", "discovery-srv"].iter().any(|name| !settings.text(name).is_empty())
        || !settings.list("discovery-endpoints").is_empty()
}

/// If the advertised URL is the default and the member listens on 0.0.0.0, advertises the host's
/// address on its default route instead.
fn replace_host(advertised: &mut [String], default: &str, listened: &[String], host: DefaultHost) {
    let [only] = advertised else { return };
    let first = listened.first().and_then(|url| Url::parse(url).ok());
    if only == default
        && let Some(("0.0.0.0", port)) = first.as_ref().and_then(Url::host_port)
        && let Some(host) = host()
    {
        *only = format!("http://{host}:{port}");
    }
}

/// The flags of the certificate and key for outbound calls to peers.
const PEER_OUTBOUND: [&str; 2] = ["peer-client-cert-file", "peer-client-key-file"];

/// For the client side and the peer side: the flag of the serving certificate, and the flags of the
/// certificate and key for outbound calls.
const OWN_CERTIFICATES: [(&str, [&str; 2]); 2] =
    [("cert-file", ["client-cert-file", "client-key-file"]), ("peer-cert-file", PEER_OUTBOUND)];

/// etcd reads a certificate for outbound calls only if the side has a certificate of its own.
pub(super) fn clear_unused_certificates(settings: &mut Settings) {
    for (own, outbound) in OWN_CERTIFICATES {
        if settings.text(own).is_empty() {
            for name in outbound {
                settings.store(name, Value::Text(String::new()));
            }
        }
    }
}

/// Runs the checks that etcd defers until it starts listening, and returns the auto-compaction
/// policy. Parsing the policy is one of those checks, and their order decides which error is shown.
pub(super) fn check_and_parse_compaction(settings: &Settings) -> Result<AutoCompaction, String> {
    for [certificate, key] in [["peer-cert-file", "peer-key-file"], PEER_OUTBOUND] {
        if settings.text(certificate).is_empty() != settings.text(key).is_empty() {
            return Err(format!("--{certificate} and --{key} must both be present or both absent"));
        }
    }
    let suites = settings.list("cipher-suites");
    if let Some(suite) = suites.iter().find(|suite| !SUITES.contains(&suite.as_str())) {
        return Err(format!("unexpected TLS cipher suite {}", quote(suite)));
    }
    let has_certificate = settings.is_on("auto-tls")
        || !settings.text("cert-file").is_empty()
        || !settings.text("key-file").is_empty();
    let clients = settings.list("listen-client-urls");
    let http = settings.list("listen-client-http-urls");
    for url in clients.iter().chain(http) {
        if is_secure(url) && !has_certificate {
            return Err(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} \
                 with HTTPS scheme"
            ));
        }
    }
    let metrics = settings.list("listen-metrics-urls");
    if !has_certificate && metrics.iter().any(|url| is_secure(url)) {
        return Err("client TLS key/cert (--cert-file, --key-file) must be provided for metrics \
                    secure url"
            .to_owned());
    }
    if let Some(url) =
        http.iter().find(|http| clients.iter().any(|url| strip_scheme(url) == strip_scheme(http)))
    {
        return Err(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same \
             url {url}"
        ));
    }
    let compaction = retention(
        settings.text("auto-compaction-mode"),
        settings.text("auto-compaction-retention"),
    )?;
    if settings.get("max-learners").is_some() && settings.int("max-learners") < 0 {
        return Err(crate::TOO_MANY_LEARNERS.to_owned());
    }
    Ok(compaction)
}

/// Parses the retention. An integer means hours or revisions, depending on the mode. Anything else
/// is a duration; revision mode uses its nanoseconds as the number of revisions.
fn retention(mode: &str, text: &str) -> Result<AutoCompaction, String> {
    const HOUR: i64 = 3_600_000_000_000;
    let text = if text.is_empty() { "0" } else { text };
    let number: Option<i64> = text.parse().ok().filter(|number| *number >= 0);
    let amount = match (number, mode) {
        // Only 3.5 gets here without a mode.
        (Some(_), "") => 0,
        (Some(revisions), "revision") => revisions,
        // etcd multiplies in a Go `time.Duration`, which wraps above 292 years.
        (Some(hours), _) => hours.wrapping_mul(HOUR),
        (None, _) => parse_duration(text)
            .map_err(|error| format!("error parsing CompactionRetention: {error}"))?,
    };
    Ok(match (amount, mode) {
        (..=0, _) => AutoCompaction::Off,
        (_, "") => {
            return Err("unsupported compaction mode: auto-compaction-mode is not set".into());
        }
        (revisions, "revision") => AutoCompaction::Revisions(revisions),
        (nanos, _) => AutoCompaction::Periodic(Duration::from_nanos(nanos.unsigned_abs())),
    })
}

/// The member's settings.
pub(super) fn config(
    settings: Settings,
    features: &Features,
    derived: Derived,
    auto_compaction: AutoCompaction,
    compat: CompatVersion,
) -> Config {
    let mut config = Config { auto_compaction, compat, ..base_config(&settings, derived) };
    set_limits(&mut config, &settings);
    set_intervals(&mut config, &settings);
    config.fast_lease_keep_alive = features.is_on("FastLeaseKeepAlive");
    config.lease_checkpoint = features.is_on("LeaseCheckpoint");
    config.lease_checkpoint_persist = features.is_on("LeaseCheckpointPersist");
    config.initial_corrupt_check = features.is_on("InitialCorruptCheck");
    config.compact_hash_check = features.is_on("CompactHashCheck");
    config.stop_grpc_service_on_defrag = features.is_on("StopGRPCServiceOnDefrag");
    config.set_member_local_addr = features.is_on("SetMemberLocalAddr");
    config.flags = settings;
    config.flags.switched = features.switched();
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
    // The flag asks that reads never wait for the disk, so detcd keeps all values in memory.
    if settings.is_on(settings.effective_flag("memory-mlock")) {
        config.archiving = None;
    }
}

/// Sets the intervals of periodic tasks.
fn set_intervals(config: &mut Config, settings: &Settings) {
    let span = |name| non_negative(settings.nanos(settings.effective_flag(name)));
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
            config.warning_unary_request_duration = non_negative(settings.nanos(name));
        }
    }
}

/// Clamps a negative duration to zero.
fn non_negative(nanos: i64) -> Duration {
    Duration::from_nanos(nanos.max(0).unsigned_abs())
}
