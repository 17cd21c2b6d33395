//! Maintenance requests: downgrades and alarms.

use serde::{Deserialize, Serialize};

/// The action of a downgrade request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DowngradeAction {
    /// Checks whether a downgrade could start.
    Validate,
    /// Starts a downgrade.
    Enable,
    /// Cancels a downgrade.
    Cancel,
}

impl DowngradeAction {
    /// The action's keyword in a scenario. etcd's name is the same word in upper case.
    pub fn word(self) -> &'static str {
        match self {
            DowngradeAction::Validate => "validate",
            DowngradeAction::Enable => "enable",
            DowngradeAction::Cancel => "cancel",
        }
    }
}

/// Why a cluster refuses changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Alarm {
    /// A member has no space left.
    NoSpace,
    /// A member's data differs from its peers'.
    Corrupt,
}

impl Alarm {
    /// All variants in the order of their declaration, with their etcd names.
    pub const NAMES: [(Alarm, &'static str); 2] =
        [(Alarm::NoSpace, "NOSPACE"), (Alarm::Corrupt, "CORRUPT")];

    /// Its name in etcd.
    pub fn name(self) -> &'static str {
        let (_, name) = Alarm::NAMES[self as usize];
        name
    }
}

/// An alarm and the member it was raised for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmEntry {
    pub member: u64,
    pub alarm: Alarm,
}
