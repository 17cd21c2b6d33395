//! Records when requests were meant to be sent, and what they cost. Only measurements need this.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{MemberIndex, OpId, Operation, Time};

/// The schedule of a run's measured load.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    /// Nothing before this time is measured. It is when the first workload began, or when the last
    /// `warm-up` ended.
    pub begins: Option<Time>,
    /// Whether a workload has begun. Without one, requests have no schedule.
    pub is_paced: bool,
    /// When the workloads were stopped, if they were.
    pub ends: Option<Time>,
    /// When a rate began to ramp, and when it had reached its end.
    pub ramp: Option<(Time, Time)>,
    /// For each operation that was invoked late, the time at which it was due.
    pub late: BTreeMap<OpId, Time>,
    /// The attempts after which a client tried the same request again.
    pub retried: BTreeSet<OpId>,
    /// The requests that were never sent because no client was free. Each has the time at which it
    /// was due, and its client's last operation.
    pub unsent: Vec<(Time, OpId)>,
    /// In a simulated benchmark, the hardware's usage at `begins` and at `ends`.
    pub usage: Vec<Usage>,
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

/// The speed of the simulated hardware at one time, and how much it was used until then.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The time of the reading.
    pub at: Time,
    /// The leader at that time.
    pub leader: Option<MemberIndex>,
    /// The voters.
    pub voters: Vec<MemberIndex>,
    /// The usage of each member's host, and last that of the clients' host.
    pub hosts: Vec<HostUsage>,
}

/// One host's part of a [`Usage`]. The counters of its processor and disk restart with its process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostUsage {
    /// Its cores; 0 if computing takes no time.
    pub cores: u32,
    /// The virtual CPU time of all cores together.
    pub cpu_ns: u64,
    /// The median time of a sync that is not throttled.
    pub sync_ns: u64,
    /// How long the disk's requests so far would take at its IOPS limit.
    pub iops_ns: u64,
    /// How long the disk's bytes so far would take at its bandwidth limit.
    pub bandwidth_ns: u64,
    /// The bytes that count against the bandwidth limit. They are counted only if the disk has a
    /// limit.
    #[serde(default)]
    pub bytes: u64,
    /// The number of syncs that have written those bytes.
    #[serde(default)]
    pub syncs: u64,
    /// Its link to each of [`Usage::hosts`].
    pub links: Vec<LinkUsage>,
}

/// The usage of one direction of the link between two hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkUsage {
    /// Its mean latency.
    pub latency_ns: u64,
    /// How long the link was busy sending, if its bandwidth is limited.
    pub sending_ns: u64,
    /// The longest total time for which one connection was blocked although its TCP window had
    /// reached the maximum.
    pub window_full_ns: u64,
}
