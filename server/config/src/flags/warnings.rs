//! The warnings that etcd logs at startup about deprecated flags and questionable settings.

use super::features::gate_replacing;
use crate::json::list;
use crate::report::LogLine;
use crate::{CompatVersion, Config, DEFAULT_NAME};

/// The warnings and notes that etcd logs at startup for this configuration.
pub fn warnings(config: &Config) -> Vec<LogLine> {
    let deprecated = config.flags.explicit().filter_map(|flag| deprecation(flag, config.compat));
    let mut lines: Vec<LogLine> = deprecated.map(|text| LogLine::warn(text)).collect();
    if config.flags.list("listen-client-http-urls").is_empty() {
        lines.push(LogLine::warn(
            "Running http and grpc server on single port. \
             This is not recommended for production.",
        ));
    }
    if config.lease_checkpoint && !config.lease_checkpoint_persist {
        let what = match config.compat {
            CompatVersion::V3_5 => "experimental-enable-lease-checkpoint-persist",
            CompatVersion::V3_6 | CompatVersion::V3_7 => "feature gate LeaseCheckpointPersist",
        };
        lines.push(LogLine::warn(format!(
            "Detected that checkpointing is enabled without persistence. Consider enabling {what}"
        )));
    }
    if config.name == DEFAULT_NAME && config.compat > CompatVersion::V3_5 {
        lines.push(
            LogLine::warn(
                "it isn't recommended to use default name, please set a value for --name. Note \
                 that etcd might run into issue when multiple members have the same default name",
            )
            .with("name", DEFAULT_NAME),
        );
    }
    if config.set_member_local_addr {
        lines.push(match config.local_address() {
            Some(address) => {
                LogLine::info("setting member local address").with("LocalAddr", address)
            }
            None => LogLine::warn(
                "unable to set a member local address due to lack of suitable local addresses",
            )
            .with("advertise-peer-urls", list(&config.initial_advertise_peer_urls)),
        });
    }
    if config.flags.text("data-dir").is_empty() {
        let line = LogLine::warn("'data-dir' was empty; using default");
        lines.push(line.with("data-dir", &config.data_dir));
    }
    lines
}

/// The warning that an etcd of this version logs when a deprecated flag is given. The wording
/// varies from flag to flag, and is kept for those who search their logs for it.
fn deprecation(flag: &str, compat: CompatVersion) -> Option<String> {
    let is_for_v2_api =
        flag.starts_with("proxy") || matches!(flag, "enable-v2" | "experimental-enable-v2v3");
    let rest = match (compat, flag) {
        (CompatVersion::V3_5, _) if is_for_v2_api => schedule("3.5", "3.6"),
        (CompatVersion::V3_5, _) => return None,
        (_, "max-snapshots") => schedule("3.6", "3.8"),
        (_, "v2-deprecation") => " and scheduled for removal in v3.8. \
                                  The default value is enforced, ignoring user input."
            .to_owned(),
        _ => experimental(flag)?,
    };
    Some(format!("--{flag} is deprecated{rest}"))
}

fn schedule(since: &str, until: &str) -> String {
    format!(" in {since} and will be decommissioned in {until}.")
}

/// The end of the warning about an `experimental-` flag, which names its removal schedule and its
/// replacement. Returns `None` for other flags, and for those about which etcd does not warn. The
/// special cases reproduce etcd's inconsistent quotes, dashes and version prefixes.
fn experimental(flag: &str) -> Option<String> {
    let name = flag.strip_prefix("experimental-")?;
    let is_tracing = name.contains("distributed-tracing");
    let replacement = match (name, gate_replacing(flag)) {
        (_, Some(gate @ ("CompactHashCheck" | "TxnModeWriteWithSharedBuffer"))) => {
            format!("'--feature-gates={gate}=true'")
        }
        (_, Some(_)) | ("peer-skip-client-san-verification", _) => return None,
        ("warning-unary-request-duration", _) => {
            return Some(format!(", and will be decommissioned in v3.7. Use --{name} instead."));
        }
        ("compaction-sleep-interval", _) => format!("'{name}'"),
        _ if is_tracing => format!("--{name}"),
        _ => format!("'--{name}'"),
    };
    let schedule = if is_tracing || name.starts_with("compact-hash-check") {
        schedule("3.6", "3.7")
    } else {
        schedule("v3.6", "v3.7")
    };
    Some(format!("{schedule} Use {replacement} instead."))
}
