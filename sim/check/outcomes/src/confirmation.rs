//! Whether a control experiment has confirmed that a shrunk scenario shows the original bug.

use serde::{Deserialize, Serialize};

/// A correct server that passes the original scenario.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reference {
    /// The build that `--base` names.
    Base,
    /// A release that has the fix of the known bug: `etcd 3.7.5`.
    Fixed(String),
    /// The other implementation: `detcd`, or a release of etcd.
    Other(String),
    /// detcd without its planted bug.
    Unplanted,
}

/// The result of running a shrunk scenario on correct servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Confirmation {
    /// This server passes the original, and the shrunk scenario with so many seeds that chance
    /// does not explain it.
    Confirmed {
        /// The server.
        on: Reference,
        /// The number of seeds.
        seeds: u64,
    },
    /// No server is at hand that passes the original and can run the shrunk scenario.
    #[default]
    NoReference,
    /// The base does not pass the original, and no other server confirms the result.
    BaseFails,
    /// This server passes the original, but not the shrunk scenario.
    FailsOn(Reference),
    /// The shrunk scenario fails so rarely that a correct server's passes prove nothing.
    TooRare,
    /// Time ran out.
    OutOfTime,
}

impl Confirmation {
    /// Whether the shrunk scenario may stand for the original.
    pub fn is_confirmed(&self) -> bool {
        matches!(self, Confirmation::Confirmed { .. })
    }
}
