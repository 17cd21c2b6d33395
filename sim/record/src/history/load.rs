//! Records when requests were meant to be sent, which only measurements need.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{OpId, Operation, Time};

/// The schedule of a run's measured load.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    /// Nothing before this time is measured. It is when the first workload began, or when the last
    /// `warm-up` ended.
    pub begins: Option<Time>,
    /// Whether a workload has begun. Otherwise nothing is offered at a rate.
    pub is_paced: bool,
    /// When the workloads were stopped, if they were.
    pub ends: Option<Time>,
    /// When a rate began to ramp, and when it had reached its end.
    pub ramp: Option<(Time, Time)>,
    /// When operations were due that were invoked later than that.
    pub late: BTreeMap<OpId, Time>,
    /// The attempts after which a client tried the same request again.
    pub retried: BTreeSet<OpId>,
    /// When requests were due that no client was free to send, each with its client's last one.
    pub unsent: Vec<(Time, OpId)>,
}

impl Load {
    /// When an operation was due.
    pub fn due(&self, operation: &Operation) -> Time {
        self.late.get(&operation.id).copied().unwrap_or(operation.invoked)
    }

    pub(super) fn is_unmeasured(&self) -> bool {
        *self == Load::default()
    }
}
