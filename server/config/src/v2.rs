//! The settings that remain of etcd's v2 API, which detcd does not serve.

use super::{CompatVersion, Config};

/// What a member does when it meets keys, users or roles of the v2 API, which it cannot keep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum V2DataPolicy {
    /// Refuse to start or continue, so that etcd can still serve the data.
    #[default]
    Refuse,
    /// Warn, and leave them out of the next raft snapshot.
    Discard,
}

impl Config {
    /// Whether `--enable-v2` is on.
    pub fn asks_for_v2_api(&self) -> bool {
        self.flags.is_on("enable-v2")
    }

    /// The policy that `--v2-deprecation` selects.
    pub fn v2_data_policy(&self) -> V2DataPolicy {
        match self.flags.text("v2-deprecation") {
            "write-only-drop-data" => V2DataPolicy::Discard,
            // With this value, etcd 3.5 keeps the data, and 3.6 loses it.
            "write-only-skip-check" if self.compat > CompatVersion::V3_5 => V2DataPolicy::Discard,
            _ => V2DataPolicy::Refuse,
        }
    }
}
