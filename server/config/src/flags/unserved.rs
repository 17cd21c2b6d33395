//! Flags that etcd implements and this server does not. None is ignored silently: tuning flags are
//! logged, and flags that other systems would rely on are rejected.

use crate::Config;

/// Flags that are accepted but have no effect, with or without an `experimental-` prefix.
const IGNORED: &[&str] = &[
    "backend-bbolt-freelist-type",
    "discovery-fallback",
    "discovery-keepalive-time",
    "discovery-keepalive-timeout",
    "discovery-proxy",
    "enable-v2v3",
    "proxy-dial-timeout",
    "proxy-failure-wait",
    "proxy-read-timeout",
    "proxy-refresh-interval",
    "proxy-write-timeout",
    "socket-reuse-address",
];

/// Feature gates that are accepted but have no effect.
const IGNORED_GATES: [&str; 2] = ["PriorityRequest", "TxnModeWriteWithSharedBuffer"];

impl Config {
    /// The flags and gates that were set but have no effect.
    pub fn ignored_flags(&self) -> impl Iterator<Item = &'static str> {
        // Flags without a value are legacy flags that etcd ignores too.
        let is_idle = |flag: &&str| {
            IGNORED.contains(&flag.trim_start_matches("experimental-"))
                || self.flags.get(flag).is_none()
        };
        let gates = IGNORED_GATES.into_iter().filter(|gate| self.flags.is_switched(gate));
        self.flags.explicit().filter(is_idle).chain(gates)
    }

    /// Whether the flags ask for the v2 proxy of etcd 3.5, which is not implemented.
    pub fn wants_v2_proxy(&self) -> bool {
        matches!(self.flags.text("proxy"), "on" | "readonly")
    }
}
