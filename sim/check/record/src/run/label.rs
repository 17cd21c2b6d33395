//! A label marks a finding as matching a known bug of etcd.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Finding;

/// A known bug of etcd that explains a finding. The finding fails the run unless the user has
/// accepted that bug.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Label {
    /// The bug's name, as in `option accept=`: `13766`.
    pub defect: String,
    /// A description of the bug, with its issue number.
    pub what: String,
    /// The release that fixes it, if any: `3.5.3`.
    pub fixed_in: Option<String>,
    /// Whether the user has accepted the bug.
    pub is_accepted: bool,
    /// The finding that it explains.
    pub finding: Finding,
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "This matches the known bug {}: {}. ", self.defect, self.what)?;
        match &self.fixed_in {
            Some(release) => write!(f, "It is fixed in etcd {release}."),
            None => write!(f, "No release fixes it yet."),
        }
    }
}
