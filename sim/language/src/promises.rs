//! Maps each server flag to the rule or the scenarios that test its effect. `detsim list flags`
//! shows this map.

/// Where a flag's effect is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// In every run, as a finding of one of these rules.
    Rules(&'static [&'static str]),
    /// In the scenarios of this folder.
    Scenarios(&'static str),
    /// In no simulation: it is about the process, whose own tests compare it with etcd.
    Process,
    /// Nowhere: it changes what something costs, and no answer.
    Tuning,
}

use Check::{Process, Rules, Scenarios, Tuning};

/// Flags, separated by spaces, and their check.
pub const PROMISES: &[(&str, Check)] = &[
    ("auth-token-ttl", Rules(&["flags/token-kept", "flags/token-dropped"])),
    (
        "auto-compaction-mode auto-compaction-retention",
        Rules(&["flags/compacted-early", "flags/compaction-missed"]),
    ),
    ("compact-hash-check-time corrupt-check-time", Rules(&["replicas/false-alarm"])),
    ("compaction-batch-limit compaction-sleep-interval", Rules(&["responsiveness/hangs"])),
    (
        "election-timeout heartbeat-interval",
        Rules(&["recovery/no-leader", "recovery/election-storm"]),
    ),
    ("max-learners", Rules(&["membership/void-change"])),
    ("max-request-bytes", Rules(&["flags/too-large", "responsiveness/not-too-large"])),
    ("max-snapshots max-wals", Rules(&["resources/files-kept", "resources/purge-missed"])),
    ("max-txn-ops", Rules(&["linearizability/wrong-reply"])),
    ("pre-vote", Rules(&["flags/no-pre-vote"])),
    (
        "quota-backend-bytes",
        Rules(&["resources/quota-exceeded", "replicas/needless-alarm", "recovery/not-serving"]),
    ),
    ("snapshot-catchup-entries", Rules(&["flags/catchup-cut", "resources/log-kept"])),
    ("snapshot-count", Rules(&["flags/snapshot-missed"])),
    ("strict-reconfig-check", Rules(&["flags/unsafe-change", "responsiveness/cannot-grow"])),
    ("watch-progress-notify-interval", Rules(&["flags/progress-missed"])),
    ("advertise-client-urls initial-advertise-peer-urls name", Rules(&["membership/wrong-list"])),
    (
        "data-dir wal-dir initial-cluster initial-cluster-state initial-cluster-token \
         listen-client-urls listen-peer-urls",
        Scenarios("bootstrap"),
    ),
    ("unsafe-no-fsync", Scenarios("disk")),
    ("force-new-cluster", Scenarios("disaster")),
    ("downgrade-check-time feature-gates", Scenarios("operations")),
    (
        "auth-token auto-tls cert-file cipher-suites client-cert-auth config-file cors discovery \
         discovery-dial-timeout discovery-endpoints discovery-fallback discovery-request-timeout \
         discovery-srv discovery-srv-name discovery-token distributed-tracing-sampling-rate \
         enable-distributed-tracing enable-grpc-gateway enable-pprof \
         grpc-keepalive-interval grpc-keepalive-min-time grpc-keepalive-timeout host-whitelist \
         key-file listen-client-http-urls listen-metrics-urls log-format log-level log-outputs \
         max-concurrent-streams memory-mlock metrics peer-auto-tls peer-cert-file \
         peer-client-cert-auth peer-key-file tls-max-version tls-min-version v2-deprecation \
         warning-apply-duration",
        Process,
    ),
    (
        "backend-batch-interval backend-batch-limit backend-bbolt-freelist-type bcrypt-cost \
         bootstrap-defrag-threshold-megabytes initial-election-tick-advance raft-read-timeout \
         raft-write-timeout",
        Tuning,
    ),
];

/// The flags among `PROMISES` that only a real process acts on.
const OF_A_PROCESS: &str = "auto-tls cert-file cipher-suites client-cert-auth discovery-srv \
    discovery-srv-name key-file listen-client-http-urls listen-metrics-urls log-format log-level \
    log-outputs memory-mlock peer-auto-tls peer-cert-file peer-client-cert-auth peer-key-file \
    tls-max-version tls-min-version";

/// The flags that act on the bytes of a client's connection.
const OF_THE_WIRE: &str = "cors grpc-keepalive-interval grpc-keepalive-min-time \
    grpc-keepalive-timeout host-whitelist max-concurrent-streams";

/// What those of a process need.
pub const REAL_SERVER: &str = "a real server, as in `--world sandbox`";

/// What a simulated detcd lacks to act on a flag, if anything. `has_bytes` says whether its
/// connections carry encoded bytes.
pub fn lacked_by_simulation(flag: &str, has_bytes: bool) -> Option<&'static str> {
    let is_among = |flags: &str| flags.split(' ').any(|it| it == flag);
    if is_among(OF_A_PROCESS) || is_among(crate::flags::OTHERS) {
        return Some(REAL_SERVER);
    }
    (!has_bytes && is_among(OF_THE_WIRE)).then_some("`option wire=bytes`")
}

/// The check of a flag; `None` if scenarios have no such flag.
pub fn check_of(flag: &str) -> Option<Check> {
    PROMISES
        .iter()
        .find(|(flags, _)| flags.split(' ').any(|it| it == flag))
        .map(|(_, check)| *check)
}

impl std::fmt::Display for Check {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Rules(rules) => write!(f, "checked by {}", rules.join(", ")),
            Scenarios(folder) => write!(f, "checked by the scenarios in {folder}/"),
            Process => f.write_str("not simulated"),
            Tuning => f.write_str("affects only performance"),
        }
    }
}
