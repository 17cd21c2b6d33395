//! The keys of the configuration file. etcd decodes the file into its Go structures, so a key is a
//! field's JSON tag or, if it has none, its name. Most tags are the names of flags.
//!
//! Source: `embed.Config` of each version. The process tests compare this list with the binaries.

use self::Effect::{Sets, Unsupported, Unused};
use self::Shape::{
    Any, Bool, Function, Int, List, Map, Nanos, Section, Text, Texts, Uint, UrlParts,
};
use super::table::TABLE;
use crate::CompatVersion::{self, V3_5, V3_6};
use crate::value::ValueKind;

/// A key of the file.
#[derive(Clone, Debug)]
pub struct Key {
    /// The name, after those of its sections: `peer-transport-security.cert-file`.
    pub path: String,
    /// The type that the value must have, unless it is null.
    pub shape: Shape,
    /// The effect of the value.
    pub effect: Effect,
}

/// The type of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// `true` or `false`.
    Bool,
    /// A signed 64-bit number.
    Int,
    /// A number from zero to this one.
    Uint(u64),
    /// A duration, as a signed number of nanoseconds.
    Nanos,
    /// A string.
    Text,
    /// A list of strings.
    Texts,
    /// A list of maps with the fields of Go's `url.URL`.
    UrlParts,
    /// A list of anything.
    List,
    /// A map of anything.
    Map,
    /// A map of further keys.
    Section,
    /// A Go function, which a file can only set to null.
    Function,
    /// Anything.
    Any,
}

/// The effect of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The value is assigned to this setting. If a file has two keys for one setting, the one that
    /// `file_keys` lists later wins, whatever their order in the file.
    Sets(&'static str),
    /// The value has no effect, because etcd overwrites it or does not use it.
    Unused,
    /// The value changes how etcd uses TLS, in a way that no flag does. Only its zero value is
    /// accepted.
    Unsupported,
}

/// Flags that are not keys at the top of the file, besides those that sections set.
const NOT_AT_THE_TOP: [&str; 6] = [
    "compat-version",
    "config-file",
    "experimental-snapshot-catchup-entries",
    "raft-read-timeout",
    "raft-write-timeout",
    "version",
];

/// A set of ports with TLS settings of its own. It indexes the pairs of settings below.
#[derive(Clone, Copy)]
enum Side {
    Client,
    Peer,
}

/// The name of a key within its section, its type and its effect.
type Row = (&'static str, Shape, Effect);

/// Fields without a tag. A file that a Go program has marshalled contains them all.
const UNTAGGED: [Row; 11] = [
    ("ListenPeerUrls", UrlParts, Sets("listen-peer-urls")),
    ("ListenClientUrls", UrlParts, Sets("listen-client-urls")),
    ("ListenClientHttpUrls", UrlParts, Sets("listen-client-http-urls")),
    ("AdvertisePeerUrls", UrlParts, Sets("initial-advertise-peer-urls")),
    ("AdvertiseClientUrls", UrlParts, Sets("advertise-client-urls")),
    ("ListenMetricsUrls", UrlParts, Sets("listen-metrics-urls")),
    ("ClientAutoTLS", Bool, Unused),
    ("PeerAutoTLS", Bool, Unused),
    // These two add to a default that allows everything.
    ("CORS", Map, Unused),
    ("HostWhitelist", Map, Unused),
    ("ZapLoggerBuilder", Function, Unused),
];

const SOCKET_OPTIONS: [Row; 2] = [
    ("reuse-address", Bool, Sets("socket-reuse-address")),
    ("reuse-port", Bool, Sets("socket-reuse-port")),
];

const DISCOVERY: [Row; 19] = [
    ("token", Text, Sets("discovery-token")),
    ("client", Section, Unused),
    ("client.dial-timeout", Nanos, Sets("discovery-dial-timeout")),
    ("client.endpoints", Texts, Sets("discovery-endpoints")),
    ("client.keepalive-time", Nanos, Sets("discovery-keepalive-time")),
    ("client.keepalive-timeout", Nanos, Sets("discovery-keepalive-timeout")),
    ("client.max-recv-bytes", Int, Unused),
    ("client.max-request-bytes", Int, Unused),
    ("client.request-timeout", Nanos, Sets("discovery-request-timeout")),
    ("client.auth", Section, Unused),
    ("client.auth.password", Text, Sets("discovery-password")),
    ("client.auth.username", Text, Sets("discovery-user")),
    ("client.secure", Section, Unused),
    ("client.secure.cacert", Text, Sets("discovery-cacert")),
    ("client.secure.cert", Text, Sets("discovery-cert")),
    ("client.secure.insecure-skip-tls-verify", Bool, Sets("discovery-insecure-skip-tls-verify")),
    ("client.secure.insecure-transport", Bool, Sets("discovery-insecure-transport")),
    ("client.secure.key", Text, Sets("discovery-key")),
    ("client.secure.server-name", Text, Unsupported),
];

/// The keys of `client-transport-security` and `peer-transport-security`, with the setting of each.
/// The client port's common names and its address check have no flags.
const SECURITY: [(&str, Shape, [&str; 2]); 10] = [
    ("allowed-cn", Texts, ALLOWED_CN),
    ("allowed-hostname", Texts, ALLOWED_HOSTNAME),
    ("auto-tls", Bool, ["auto-tls", "peer-auto-tls"]),
    ("cert-file", Text, ["cert-file", "peer-cert-file"]),
    ("client-cert-auth", Bool, ["client-cert-auth", "peer-client-cert-auth"]),
    ("client-cert-file", Text, ["client-cert-file", "peer-client-cert-file"]),
    ("client-key-file", Text, ["client-key-file", "peer-client-key-file"]),
    ("key-file", Text, ["key-file", "peer-key-file"]),
    ("trusted-ca-file", Text, ["trusted-ca-file", "peer-trusted-ca-file"]),
    (SKIP_SAN, Bool, ["client-skip-client-san-verification", "peer-skip-client-san-verification"]),
];

const ALLOWED_CN: [&str; 2] = ["client-cert-allowed-cn", "peer-cert-allowed-cn"];
const ALLOWED_HOSTNAME: [&str; 2] = ["client-cert-allowed-hostname", "peer-cert-allowed-hostname"];
const SKIP_SAN: &str = "skip-client-san-verification";

/// The fields of `ClientTLSInfo` and `PeerTLSInfo` that are alike for both.
const TLS_INFO: [Row; 16] = [
    ("AllowedCNs", Texts, Unused),
    ("AllowedHostnames", Texts, Unused),
    ("CertFile", Text, Unused),
    ("CipherSuites", List, Unsupported),
    ("ClientCertAuth", Bool, Unused),
    ("ClientCertFile", Text, Unused),
    ("ClientKeyFile", Text, Unused),
    ("EmptyCN", Bool, Unsupported),
    ("HandshakeFailure", Function, Unused),
    ("InsecureSkipVerify", Bool, Unsupported),
    ("KeyFile", Text, Unused),
    ("Logger", Map, Unused),
    ("MaxVersion", Uint(u16::MAX as u64), Unused),
    ("MinVersion", Uint(u16::MAX as u64), Unused),
    ("ServerName", Text, Unsupported),
    ("TrustedCAFile", Text, Unused),
];

/// All keys of an etcd version. Where names differ only in case, etcd prefers the first.
pub fn file_keys(compat: CompatVersion) -> Vec<Key> {
    let mut keys = Vec::new();
    let mut add = |section: &str, rows: &[Row]| {
        if !section.is_empty() {
            keys.push(Key { path: section.to_owned(), shape: Section, effect: Unused });
        }
        for &(name, shape, effect) in rows {
            let path = if section.is_empty() { name.into() } else { format!("{section}.{name}") };
            keys.push(Key { path, shape, effect });
        }
    };
    add("", &UNTAGGED);
    add("", &top_of_version(compat));
    add("socket-options", &SOCKET_OPTIONS);
    add("ClientTLSInfo", &tls_info(Side::Client, compat));
    add("PeerTLSInfo", &tls_info(Side::Peer, compat));
    add("client-transport-security", &security(Side::Client, compat));
    add("peer-transport-security", &security(Side::Peer, compat));
    if compat > V3_5 {
        let token = (compat > V3_6).then_some(("client.auth.token", Text, Unsupported));
        add("discovery-config", &Vec::from_iter(DISCOVERY.into_iter().chain(token)));
    }
    // Every other flag is a key of its own name at the top.
    for flag in TABLE.iter().filter(|flag| flag.is_in(compat)) {
        let effect = Sets(flag.name);
        let is_nested = keys.iter().any(|key| key.effect == effect && key.path.contains('.'));
        // Only the v2 proxy of 3.5 reads `discovery-fallback` from a file.
        let is_only_flag = NOT_AT_THE_TOP.contains(&flag.name)
            || flag.name == "discovery-fallback" && compat > V3_5;
        if !is_nested
            && !is_only_flag
            && let Some(shape) = shape_of(flag.name, flag.kind)
        {
            keys.push(Key { path: flag.name.to_owned(), shape, effect });
        }
    }
    keys
}

/// The top-level keys that only some etcd versions have, and that are not named after a flag.
fn top_of_version(compat: CompatVersion) -> Vec<Row> {
    let catchup = Sets("experimental-snapshot-catchup-entries");
    let mut rows = Vec::new();
    if compat == V3_5 {
        rows.extend([("Fallback", Any, Unused), ("Proxy", Any, Unused)]);
    } else {
        rows.extend([
            ("FlagsExplicitlySet", Map, Unused),
            ("ServerFeatureGate", Map, Unused),
            ("grpc-additional-server-options", List, Unused),
        ]);
    }
    if compat <= V3_6 {
        rows.push(("experimental-snapshot-catch-up-entries", Uint(u64::MAX), catchup));
    }
    if compat == V3_6 {
        // A key that is spelled like the flag counts as given, but etcd does not read its value.
        rows.push(("experimental-snapshot-catchup-entries", Any, catchup));
    }
    rows
}

/// The keys of a transport security section.
fn security(side: Side, compat: CompatVersion) -> Vec<Row> {
    let rows = SECURITY.iter().filter(|(name, ..)| *name != SKIP_SAN || compat > V3_5);
    rows.map(|&(name, shape, settings)| (name, shape, Sets(settings[side as usize]))).collect()
}

/// The fields of a `TLSInfo`. A file has no other way to name a revocation list.
fn tls_info(side: Side, compat: CompatVersion) -> Vec<Row> {
    let sets = |settings: [&'static str; 2]| Sets(settings[side as usize]);
    let mut rows = TLS_INFO.to_vec();
    rows.extend([
        ("CRLFile", Text, sets(["client-crl-file", "peer-crl-file"])),
        ("AllowedCN", Text, sets(ALLOWED_CN)),
        ("AllowedHostname", Text, sets(ALLOWED_HOSTNAME)),
    ]);
    if compat == V3_5 {
        let client = "client-skip-client-san-verification";
        let peer = "experimental-peer-skip-client-san-verification";
        rows.push(("SkipClientSANVerify", Bool, sets([client, peer])));
    } else {
        rows.extend([("SkipClientSANVerify", Bool, Unused), ("LocalAddr", Text, Unused)]);
    }
    rows
}

/// The type that a flag has as a key. Flags that etcd ignores are no keys.
fn shape_of(name: &str, kind: ValueKind) -> Option<Shape> {
    Some(match kind {
        ValueKind::Ignored => return None,
        ValueKind::Bool => Bool,
        ValueKind::Int => Int,
        ValueKind::Uint => Uint(u64::MAX),
        ValueKind::Uint32 => Uint(u32::MAX.into()),
        ValueKind::Duration => Nanos,
        // In a file, `host-whitelist` is one string with commas, unlike the other lists.
        ValueKind::List | ValueKind::Set if name != "host-whitelist" => Texts,
        _ => Text,
    })
}
