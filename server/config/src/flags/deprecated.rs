//! etcd's warnings about deprecated flags. Their wording varies from flag to flag, and is kept for
//! those who search their logs for it.

use super::features::gate_replacing;
use crate::CompatVersion;

/// The warning that an etcd of this version logs when a flag is given.
pub(super) fn deprecation(flag: &str, compat: CompatVersion) -> Option<String> {
    let rest = match (compat, flag) {
        (CompatVersion::V3_5, _) if flag.starts_with("proxy") || flag.contains("enable-v2") => {
            schedule("3.5", "3.6")
        }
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

/// The removal schedule and replacement of an `experimental-` flag. Some have no warning.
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
