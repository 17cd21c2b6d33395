//! Maps each server flag to the rule or the scenarios that test its effect. `detsim list flags`
//! shows this map.

use detsim_record::Rule;

/// Where a flag's effect is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// These rules check the flag in every run.
    Rules(&'static [Rule]),
    /// The scenarios in this directory check the flag.
    Scenarios(&'static str),
    /// No simulation checks the flag. The tests of the detcd process compare its effect with
    /// etcd's.
    Process,
    /// Nothing checks the flag, because it affects only performance.
    Tuning,
}

use Check::{Process, Rules, Scenarios, Tuning};

/// Groups of flags, separated by spaces, and where each group is checked.
pub const PROMISES: &[(&str, Check)] = &[
    ("auth-token-ttl", Rules(&[Rule::TokenKept, Rule::TokenDropped])),
    (
        "auto-compaction-mode auto-compaction-retention",
        Rules(&[Rule::CompactedEarly, Rule::CompactionMissed]),
    ),
    ("compact-hash-check-time corrupt-check-time", Rules(&[Rule::FalseAlarm])),
    ("compaction-batch-limit compaction-sleep-interval", Rules(&[Rule::Hangs])),
    ("election-timeout heartbeat-interval", Rules(&[Rule::NoLeader, Rule::ElectionStorm])),
    ("max-learners", Rules(&[Rule::VoidChange])),
    ("max-request-bytes", Rules(&[Rule::TooLarge, Rule::FalseRefusal])),
    ("max-snapshots max-wals", Rules(&[Rule::FilesKept])),
    ("max-txn-ops", Rules(&[Rule::WrongReply])),
    ("pre-vote", Rules(&[Rule::NoPreVote])),
    ("quota-backend-bytes", Rules(&[Rule::QuotaExceeded, Rule::FalseAlarm, Rule::NotServing])),
    ("snapshot-catchup-entries", Rules(&[Rule::CatchupCut, Rule::LogKept])),
    ("snapshot-count", Rules(&[Rule::SnapshotMissed])),
    ("strict-reconfig-check", Rules(&[Rule::UnsafeChange, Rule::CannotGrow])),
    ("watch-progress-notify-interval", Rules(&[Rule::ProgressMissed])),
    ("advertise-client-urls initial-advertise-peer-urls name", Rules(&[Rule::WrongList])),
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

/// The flags that a simulated detcd ignores, whatever the options of the run. They are only some of
/// the flags with [`Check::Process`], which only says where a flag's effect is tested.
const PROCESS_FLAGS: &str = "auto-tls cert-file cipher-suites client-cert-auth discovery-srv \
    discovery-srv-name key-file listen-client-http-urls listen-metrics-urls log-format log-level \
    log-outputs memory-mlock peer-auto-tls peer-cert-file peer-client-cert-auth peer-key-file \
    tls-max-version tls-min-version";

/// The flags that act on the bytes of a client's connection. A simulated detcd ignores them unless
/// its connections carry encoded bytes.
const WIRE_FLAGS: &str = "cors grpc-keepalive-interval grpc-keepalive-min-time \
    grpc-keepalive-timeout host-whitelist max-concurrent-streams";

/// What a user needs for the flags that only a real process acts on.
pub const REAL_SERVER: &str = "a real server, as in `--world sandbox`";

/// If a simulated detcd ignores this flag, says what the user needs for it to take effect.
/// `has_bytes` says whether the simulated connections carry encoded bytes.
pub fn lacked_by_simulation(flag: &str, has_bytes: bool) -> Option<&'static str> {
    if is_among(PROCESS_FLAGS, flag) || is_among(crate::flags::OTHERS, flag) {
        Some(REAL_SERVER)
    } else if !has_bytes && is_among(WIRE_FLAGS, flag) {
        Some("`option wire=bytes`")
    } else {
        None
    }
}

fn is_among(flags: &str, flag: &str) -> bool {
    flags.split(' ').any(|known| known == flag)
}

/// Where a flag is checked; `None` if it is not in `PROMISES`.
pub fn check_of(flag: &str) -> Option<Check> {
    PROMISES.iter().find(|(flags, _)| is_among(flags, flag)).map(|(_, check)| *check)
}

impl std::fmt::Display for Check {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Rules(rules) => {
                let names: Vec<String> = rules.iter().map(Rule::to_string).collect();
                write!(f, "checked by {}", names.join(", "))
            }
            Scenarios(directory) => write!(f, "checked by the scenarios in {directory}/"),
            Process => f.write_str("not simulated"),
            Tuning => f.write_str("affects only performance"),
        }
    }
}
