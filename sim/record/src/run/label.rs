//! A label marks a finding as matching a known etcd defect.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Finding;

/// A known defect that explains a finding. The finding fails the run unless the user accepted the
/// defect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Label {
    /// The defect's name, as in `option accept=`: `13766`.
    pub defect: String,
    /// What goes wrong, with etcd's issue.
    pub what: String,
    /// The release that fixes it, if any: `3.5.3`.
    pub fixed_in: Option<String>,
    /// Whether the user accepted the defect.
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
