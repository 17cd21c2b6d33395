//! etcd's flags, and the valid values of the simple ones. A script may set any flag. The parser
//! uses this list to reject a misspelt one before any member starts. The source is
//! `docs/contracts/contract-cluster.md`, sections 1.2 and 1.3.

use std::net::IpAddr;

use crate::value::value_for;

/// Short names that scripts use for long flags.
pub const SHORT: [(&str, &str); 2] =
    [("state", "initial-cluster-state"), ("token", "initial-cluster-token")];

/// Expands a short name such as `state`. Any other name is returned unchanged.
pub fn long(name: &str) -> &str {
    value_for(&SHORT, name).unwrap_or(name)
}

/// The name that scripts use for a flag.
pub fn short(flag: &str) -> &str {
    SHORT.iter().find(|(_, long)| *long == flag).map_or(flag, |(short, _)| short)
}

/// A pseudo-flag that selects a member's server binary, by its 1-based position on the command
/// line.
pub const SERVER: &str = "server";

/// The flag of detcd that selects the version of etcd to emulate.
pub const COMPAT_VERSION: &str = "compat-version";

/// The flag that names a configuration file. etcd then ignores all other flags and variables.
pub const CONFIG_FILE: &str = "config-file";

/// In a flag's value, the name of the member that is started.
pub const OWN_NAME: &str = "${name}";

/// A URL's host in lower case, if it is a name that needs a DNS lookup. `None` for an IP address or
/// `localhost`, and for a URL that does not have the form `http[s]://host:port`.
pub fn host_name(url: &str) -> Option<String> {
    let (host, _) =
        url.strip_prefix("http://").or(url.strip_prefix("https://"))?.rsplit_once(':')?;
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let is_name = !["", "localhost"].contains(&host.as_str())
        && host.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter))
        && host.parse::<IpAddr>().is_err();
    is_name.then_some(host)
}

/// Whether the harness or some version of etcd has this flag. Every name that begins with
/// `experimental-` is accepted, because those are not listed.
pub fn is_flag(name: &str) -> bool {
    let is_ours = matches!(name, COMPAT_VERSION | SERVER);
    names().any(|known| known == name) || name.starts_with("experimental-") || is_ours
}

/// Whether a name among a member's flags is that of an environment variable: `ETCD_VERIFY`.
pub fn is_variable(name: &str) -> bool {
    name.starts_with(|character: char| character.is_ascii_uppercase())
        && name
            .chars()
            .all(|letter| letter.is_ascii_uppercase() || letter.is_ascii_digit() || letter == '_')
}

/// The flag that etcd would set from an environment variable: `data-dir` for `ETCD_DATA_DIR`.
/// Returns `None` if the variable belongs to no flag of a server.
pub fn set_by(variable: &str) -> Option<String> {
    meant_by(variable).filter(|flag| is_flag(flag) && flag != SERVER)
}

/// The flag that a variable is meant to set, whether or not any server has that flag.
pub fn meant_by(variable: &str) -> Option<String> {
    // etcd reads these although they set no flag, and container images set the last one.
    const OTHERS: [&str; 4] = ["VERIFY", "UNSUPPORTED_ARCH", "CLIENT_DEBUG", "VERSION"];
    let name = variable.strip_prefix("ETCD_").filter(|name| !OTHERS.contains(name))?;
    Some(name.to_ascii_lowercase().replace('_', "-"))
}

/// The variable that a name such as `ECTD_NAME` is a misspelling of, if only its prefix is wrong.
pub fn with_right_prefix(variable: &str) -> Option<String> {
    let (prefix, rest) = variable.split_once('_')?;
    let right = format!("ETCD_{rest}");
    (crate::error::nearest(prefix, ["ETCD"]).is_some() && set_by(&right).is_some()).then_some(right)
}

/// The flag that a setting affects: `data-dir` for both `data-dir` and `ETCD_DATA_DIR`.
pub fn setting(name: &str) -> String {
    set_by(name).unwrap_or_else(|| name.to_owned())
}

/// The values that etcd accepts for a flag. Without this check, a typo would only show when a
/// member starts. Source: contract-cluster.md, sections 1.2, 1.3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Values {
    /// The parser accepts any value.
    Any,
    /// The value must be one of these words.
    Words(&'static [&'static str]),
    /// A whole number that fits into an `i64`. The flag's own range is left to the server.
    Number,
}

/// The legal values of a flag. For a Boolean flag these are only `true` and `false`, although etcd
/// accepts more spellings. A script can still pass any value in quotes.
pub fn values(name: &str) -> Values {
    match name {
        "initial-cluster-state" => Values::Words(&["new", "existing"]),
        "auto-compaction-mode" => Values::Words(&["periodic", "revision"]),
        "backend-bbolt-freelist-type" => Values::Words(&["array", "map"]),
        "discovery-fallback" => Values::Words(&["exit", "proxy"]),
        "log-format" => Values::Words(&["json", "console"]),
        "log-level" => Values::Words(&["debug", "info", "warn", "error", "panic", "fatal"]),
        "metrics" => Values::Words(&["basic", "extensive"]),
        "auto-tls"
        | "client-cert-auth"
        | "enable-distributed-tracing"
        | "enable-grpc-gateway"
        | "enable-pprof"
        | "force-new-cluster"
        | "initial-election-tick-advance"
        | "memory-mlock"
        | "peer-auto-tls"
        | "peer-client-cert-auth"
        | "pre-vote"
        | "strict-reconfig-check"
        | "unsafe-no-fsync" => Values::Words(&["true", "false"]),
        SERVER
        | "auth-token-ttl"
        | "backend-batch-limit"
        | "bcrypt-cost"
        | "compaction-batch-limit"
        | "distributed-tracing-sampling-rate"
        | "election-timeout"
        | "heartbeat-interval"
        | "max-concurrent-streams"
        | "max-learners"
        | "max-request-bytes"
        | "max-snapshots"
        | "max-txn-ops"
        | "max-wals"
        | "quota-backend-bytes"
        | "snapshot-catchup-entries"
        | "snapshot-count" => Values::Number,
        _ => Values::Any,
    }
}

impl Values {
    /// Whether `value` is legal.
    pub fn accepts(self, value: &str) -> bool {
        match self {
            Values::Any => true,
            Values::Words(words) => words.contains(&value),
            Values::Number => value.parse::<i64>().is_ok(),
        }
    }

    /// A description for error messages.
    pub fn describe(self) -> String {
        match self {
            Values::Any => "a value".to_owned(),
            Values::Words(words) => {
                words.iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(" or ")
            }
            Values::Number => "a whole number".to_owned(),
        }
    }
}

/// The most used flags of etcd 3.5 to 3.8, each with an example value and a description.
pub const FLAGS: [(&str, &str, &str); 82] = [
    ("advertise-client-urls", "${n1.client}", "client URLs to advertise"),
    ("auth-token", "simple", "auth token type and options"),
    ("auth-token-ttl", "300", "TTL of simple tokens, in seconds"),
    ("auto-compaction-mode", "revision", "whether history is compacted by time or by revisions"),
    ("auto-compaction-retention", "1000", "how much history is kept; 0 for all"),
    ("auto-tls", "false", "self-signed certificates for the client port"),
    ("backend-batch-interval", "100ms", "maximum delay of a database commit"),
    ("backend-batch-limit", "10000", "maximum operations per commit"),
    ("backend-bbolt-freelist-type", "map", "freelist type"),
    ("bcrypt-cost", "10", "cost of password hashing"),
    ("bootstrap-defrag-threshold-megabytes", "100", "defragments at startup if this much is free"),
    ("cert-file", "server.crt", "the certificate for clients"),
    ("cipher-suites", "TLS_AES_128_GCM_SHA256", "which ciphers are allowed"),
    ("client-cert-auth", "false", "whether clients need certificates"),
    ("compact-hash-check-time", "1m", "interval of the compaction hash check"),
    ("compaction-batch-limit", "1000", "revisions deleted per compaction batch"),
    ("compaction-sleep-interval", "10ms", "pause between compaction batches"),
    ("config-file", "etcd.yaml", "a configuration file that replaces all flags"),
    ("corrupt-check-time", "10s", "interval of the leader's corruption check"),
    ("cors", "*", "allowed CORS origins"),
    ("data-dir", "other", "data directory"),
    ("discovery", "http://10.0.0.9/token", "a discovery service, version 2"),
    ("discovery-dial-timeout", "2s", "discovery dial timeout"),
    (
        "discovery-endpoints",
        "http://10.0.0.9:2379",
        "a cluster through which members find each other",
    ),
    ("discovery-fallback", "exit", "what to do when the cluster is full already"),
    ("discovery-request-timeout", "5s", "discovery request timeout"),
    ("discovery-srv", "example.com", "domain for DNS SRV discovery"),
    ("discovery-srv-name", "blue", "service name suffix for DNS SRV discovery"),
    ("discovery-token", "one", "the cluster's discovery token"),
    ("distributed-tracing-sampling-rate", "1000", "calls traced per million, since 3.6"),
    ("downgrade-check-time", "5s", "interval of the downgrade check"),
    ("election-timeout", "1000", "election timeout in ms; at least five heartbeat intervals"),
    ("enable-distributed-tracing", "false", "exports traces, since 3.6"),
    ("enable-grpc-gateway", "true", "enables the JSON gateway"),
    ("enable-pprof", "false", "enables profiling"),
    ("feature-gates", "LeaseCheckpoint=true", "features that are on or off, since 3.6"),
    ("force-new-cluster", "true", "removes all other members from the cluster at startup"),
    ("grpc-keepalive-interval", "2h", "keepalive ping interval"),
    ("grpc-keepalive-min-time", "5s", "minimum interval between client pings"),
    ("grpc-keepalive-timeout", "20s", "keepalive ping timeout"),
    ("heartbeat-interval", "100", "time between the leader's heartbeats, in ms"),
    ("host-whitelist", "*", "allowed host names"),
    ("initial-advertise-peer-urls", "${n1.peer}", "peer URLs to advertise"),
    ("initial-cluster", "n1=${n1.peer},n2=${n2.peer}", "the initial members"),
    (
        "initial-cluster-state",
        "existing",
        "whether the cluster is `new` or `existing`; `state` for short",
    ),
    ("initial-cluster-token", "second", "distinguishes clusters; `token` for short"),
    ("initial-election-tick-advance", "false", "fast-forwards election ticks at startup"),
    ("key-file", "server.key", "the key for clients"),
    ("listen-client-http-urls", "http://10.0.0.1:2381", "URLs to listen on for HTTP-only clients"),
    ("listen-client-urls", "${n1.client}", "URLs to listen on for clients"),
    ("listen-metrics-urls", "http://10.0.0.1:2381", "URLs to serve metrics on"),
    ("listen-peer-urls", "${n1.peer}", "URLs to listen on for peers"),
    ("log-format", "json", "log format"),
    ("log-level", "debug", "log level"),
    ("log-outputs", "stderr", "log destinations"),
    ("max-concurrent-streams", "1000", "maximum concurrent streams per connection"),
    ("max-learners", "2", "maximum learners in the cluster"),
    ("max-request-bytes", "1572864", "maximum request size"),
    ("max-snapshots", "5", "snapshot files to retain"),
    ("max-txn-ops", "128", "maximum operations per transaction"),
    ("max-wals", "5", "WAL files to retain"),
    ("memory-mlock", "false", "keeps the database in memory"),
    ("metrics", "basic", "level of detail of metrics"),
    ("name", "other", "the member's name"),
    ("peer-auto-tls", "false", "self-signed certificates for the peer port"),
    ("peer-cert-file", "peer.crt", "the certificate for peers"),
    ("peer-client-cert-auth", "false", "whether peers need certificates"),
    ("peer-key-file", "peer.key", "the key for peers"),
    ("pre-vote", "false", "enables raft's pre-vote phase"),
    ("quota-backend-bytes", "16777216", "database size above which writes are refused"),
    ("raft-read-timeout", "5s", "read timeout of peer connections"),
    ("raft-write-timeout", "5s", "write timeout of peer connections"),
    ("snapshot-catchup-entries", "5000", "entries kept behind a snapshot for slow peers"),
    ("snapshot-count", "1000", "number of raft entries between two snapshots"),
    ("strict-reconfig-check", "false", "whether changes that endanger the quorum are refused"),
    ("tls-max-version", "TLS1.3", "maximum TLS version"),
    ("tls-min-version", "TLS1.2", "minimum TLS version"),
    ("unsafe-no-fsync", "true", "writes are not synced"),
    ("v2-deprecation", "write-only", "deprecation stage of the v2 API"),
    ("wal-dir", "log", "separate WAL directory"),
    ("warning-apply-duration", "100ms", "requests slower than this are logged"),
    ("watch-progress-notify-interval", "10m", "interval of watch progress notifications"),
];

/// etcd's remaining flags, separated by spaces. They affect only real servers.
pub const OTHERS: &str = "client-cert-allowed-hostname client-cert-file client-crl-file \
    client-key-file discovery-cacert discovery-cert discovery-insecure-skip-tls-verify \
    discovery-insecure-transport discovery-keepalive-time discovery-keepalive-timeout \
    discovery-key discovery-password discovery-proxy discovery-user distributed-tracing-address \
    distributed-tracing-instance-id distributed-tracing-service-name enable-log-rotation enable-v2 \
    log-rotation-config-json logger peer-cert-allowed-cn peer-cert-allowed-hostname \
    peer-client-cert-file peer-client-key-file peer-crl-file peer-skip-client-san-verification \
    peer-trusted-ca-file proxy proxy-dial-timeout proxy-failure-wait proxy-read-timeout \
    proxy-refresh-interval proxy-write-timeout self-signed-cert-validity socket-reuse-address \
    socket-reuse-port trusted-ca-file warning-unary-request-duration";

/// The names in [`FLAGS`] and [`OTHERS`]. [`is_flag`] accepts a few more.
pub fn names() -> impl Iterator<Item = &'static str> {
    FLAGS.iter().map(|(name, _, _)| *name).chain(OTHERS.split(' '))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_example_is_a_legal_value() {
        for (name, example, _) in FLAGS {
            assert!(values(name).accepts(example), "{name}={example}");
        }
    }

    #[test]
    fn a_host_is_normalized_before_it_counts_as_a_name() {
        assert_eq!(host_name("https://DB1.test.:2379").as_deref(), Some("db1.test"));
        for host in ["LocalHost", "localhost.", ".", "10.0.0.1"] {
            assert_eq!(host_name(&format!("http://{host}:2379")), None, "{host}");
        }
    }
}
