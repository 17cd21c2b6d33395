//! `--feature-gates`, and the `experimental-` flags that became gates.
//! Source: contract-cluster.md, section 1.3.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::settings::Settings;
use crate::CompatVersion::{self, V3_5, V3_6, V3_7};
use crate::Config;
use crate::url::{Url, parse_ip};
use crate::value::parse_bool;

/// How mature a feature is.
#[derive(Clone, Copy)]
struct Stage {
    name: &'static str,
    /// The special gate that sets every gate of this stage that is not set yet.
    all: &'static str,
    is_on_by_default: bool,
}

const ALPHA: Stage = Stage { name: "ALPHA", all: "AllAlpha", is_on_by_default: false };
const BETA: Stage = Stage { name: "BETA", all: "AllBeta", is_on_by_default: true };

struct Gate {
    name: &'static str,
    stage: Stage,
    /// The first etcd version that has this gate.
    first: CompatVersion,
    /// The `experimental-` flag that this gate replaces, if there is one.
    forerunner: Option<&'static str>,
}

const fn gate(
    name: &'static str,
    stage: Stage,
    first: CompatVersion,
    forerunner: Option<&'static str>,
) -> Gate {
    Gate { name, stage, first, forerunner }
}

const GATES: [Gate; 9] = [
    gate("CompactHashCheck", ALPHA, V3_6, Some("experimental-compact-hash-check-enabled")),
    gate("FastLeaseKeepAlive", BETA, V3_7, None),
    gate("InitialCorruptCheck", ALPHA, V3_6, Some("experimental-initial-corrupt-check")),
    gate("LeaseCheckpoint", ALPHA, V3_6, Some("experimental-enable-lease-checkpoint")),
    gate(
        "LeaseCheckpointPersist",
        ALPHA,
        V3_6,
        Some("experimental-enable-lease-checkpoint-persist"),
    ),
    gate("PriorityRequest", ALPHA, V3_7, None),
    gate("SetMemberLocalAddr", ALPHA, V3_6, None),
    gate("StopGRPCServiceOnDefrag", ALPHA, V3_6, Some("experimental-stop-grpc-service-on-defrag")),
    gate(
        "TxnModeWriteWithSharedBuffer",
        BETA,
        V3_6,
        Some("experimental-txn-mode-write-with-shared-buffer"),
    ),
];

/// The gate that replaces a flag.
pub(super) fn gate_replacing(flag: &str) -> Option<&'static str> {
    GATES.iter().find(|gate| gate.forerunner == Some(flag)).map(|gate| gate.name)
}

impl Config {
    /// The feature gates of the configured version, as (name, stage, enabled).
    pub fn feature_gates(&self) -> impl Iterator<Item = (&str, &str, bool)> {
        GATES
            .iter()
            .filter(|gate| gate.first <= self.compat)
            .map(|gate| (gate.name, gate.stage.name, self.flags.has_feature(gate.name)))
    }

    /// The source address of connections to peers. With `SetMemberLocalAddr` it is the first
    /// advertised peer address that is neither loopback nor a wildcard; names are not resolved.
    pub fn local_address(&self) -> Option<IpAddr> {
        if !self.set_member_local_addr {
            return None;
        }
        let mut addresses = self.initial_advertise_peer_urls.iter().filter_map(|url| {
            let url = Url::parse(url).ok()?;
            let (host, _) = url.host_port()?;
            parse_ip(host)
        });
        addresses.find(|ip| !ip.to_canonical().is_loopback() && !ip.is_unspecified())
    }
}

impl Settings {
    /// Whether a feature is on.
    ///
    /// # Panics
    ///
    /// If no etcd version has a gate of this name.
    pub(super) fn has_feature(&self, name: &str) -> bool {
        let gate = GATES.iter().find(|gate| gate.name == name).expect("callers name known gates");
        self.gates.get(name).copied().unwrap_or(gate.stage.is_on_by_default)
    }

    /// Whether a gate differs from its default.
    pub(super) fn is_switched(&self, name: &str) -> bool {
        self.has_feature(name) != Settings::default().has_feature(name)
    }

    /// The gates that were set, in the syntax of the flag.
    pub(super) fn gates_text(&self) -> String {
        let pairs: Vec<String> =
            self.gates.iter().map(|(name, on)| format!("{name}={on}")).collect();
        pairs.join(",")
    }

    /// Applies one `--feature-gates` value. Repeated flags accumulate.
    pub(super) fn set_gates(&mut self, text: &str) -> Result<(), String> {
        let mut requested = BTreeMap::new();
        for item in text.split(',').filter(|item| !item.is_empty()) {
            let Some((name, value)) = item.split_once('=') else {
                return Err(format!("missing bool value for {}", item.trim()));
            };
            let name = name.trim();
            let value = value.trim();
            let on = parse_bool(value).ok_or_else(|| {
                let why = format!("strconv.ParseBool: parsing \"{value}\": invalid syntax");
                format!("invalid value of {name}={value}, err: {why}")
            })?;
            requested.insert(name, on);
        }
        // A gate's own value overrides `AllAlpha` and `AllBeta` in any order, because those set
        // only the gates that have no value yet. Every known name leaves an entry in `gates`, which
        // is how an unknown name is detected.
        for (name, on) in requested {
            for gate in GATES.iter().filter(|gate| gate.first <= self.compat) {
                if name == gate.name {
                    self.gates.insert(gate.name, on);
                } else if name == gate.stage.all {
                    self.gates.insert(gate.stage.all, on);
                    self.gates.entry(gate.name).or_insert(on);
                }
            }
            if !self.gates.contains_key(name) {
                return Err(format!("unrecognized feature gate: {name}"));
            }
        }
        Ok(())
    }

    /// Applies the `experimental-` flags. Setting both a gate and its flag is an error.
    pub(super) fn apply_experimental_flags(&mut self) -> Result<(), String> {
        for Gate { name, forerunner, .. } in &GATES {
            let Some(forerunner) = forerunner else { continue };
            // 3.5 has no `--feature-gates`, so there even the flag's default applies.
            if self.compat != V3_5 && !self.is_explicit(forerunner) {
                continue;
            }
            let on = self.is_on(forerunner);
            // As in etcd, this searches text, so `LeaseCheckpoint` also matches
            // `LeaseCheckpointPersist`.
            if self.text("feature-gates").contains(name) {
                let gate = format!("--feature-gates={name}={}", self.has_feature(name));
                return Err(format!(
                    "cannot specify both flags: --{forerunner}={on} and {gate} at the same time, \
                     please just use {gate}"
                ));
            }
            self.gates.insert(name, on);
        }
        Ok(())
    }
}
