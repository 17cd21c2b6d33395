//! Flags that etcd acts on and this server does not. None passes in silence: what only tunes is
//! said in the log, and what others would rely on is refused.

use crate::config::Config;

/// Flags that are taken and change nothing, also with `experimental-` before them.
const IDLE: &[&str] = &[
    "backend-batch-interval",
    "backend-batch-limit",
    "backend-bbolt-freelist-type",
    "discovery-fallback",
    "discovery-keepalive-time",
    "discovery-keepalive-timeout",
    "discovery-proxy",
    "memory-mlock",
    "proxy-dial-timeout",
    "proxy-failure-wait",
    "proxy-read-timeout",
    "proxy-refresh-interval",
    "proxy-write-timeout",
    "raft-read-timeout",
    "raft-write-timeout",
    "socket-reuse-address",
    "unsafe-no-fsync",
    "v2-deprecation",
    "warning-apply-duration",
    "warning-unary-request-duration",
];

/// The same of feature gates.
const IDLE_GATES: [&str; 2] = ["PriorityRequest", "TxnModeWriteWithSharedBuffer"];

/// Gates that firewalls and balancers rely on.
const MISSING_GATES: [&str; 2] = ["SetMemberLocalAddr", "StopGRPCServiceOnDefrag"];

impl Config {
    /// The flags and gates that were given and change nothing.
    pub fn idle_flags(&self) -> impl Iterator<Item = &'static str> {
        // Those that have no value are left over from etcd's own past.
        let is_idle = |flag: &&str| {
            IDLE.contains(&flag.trim_start_matches("experimental-"))
                || self.flags.get(flag).is_none()
        };
        let gates = IDLE_GATES.into_iter().filter(|gate| self.flags.switched.contains(gate));
        self.flags.explicit().filter(is_idle).chain(gates)
    }

    /// A part of etcd that is not there, and the flag or gate that asks for it.
    pub fn missing_part(&self) -> Option<(&'static str, &'static str)> {
        let flags = &self.flags;
        if flags.is_on("enable-v2") {
            return Some(("the v2 API", "--enable-v2"));
        }
        if !flags.text("experimental-enable-v2v3").is_empty() {
            return Some(("the v2 API", "--experimental-enable-v2v3"));
        }
        if matches!(flags.text("proxy"), "on" | "readonly") {
            return Some(("the v2 proxy", "--proxy"));
        }
        let gate = MISSING_GATES.into_iter().find(|gate| flags.switched.contains(gate));
        gate.map(|gate| ("this feature gate", gate))
    }
}
