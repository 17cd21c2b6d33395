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
    /// In a simulated benchmark, a reading at `begins`, and one at `ends`.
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
    /// The time.
    pub at: Time,
    /// Who led.
    pub leader: Option<MemberIndex>,
    /// The voters.
    pub voters: Vec<MemberIndex>,
    /// By member, and then that of the clients.
    pub hosts: Vec<HostUsage>,
}

/// One host's part of a [`Usage`]. The counters of its processor and disk restart with its process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostUsage {
    /// Its cores; 0 if computing takes no time.
    pub cores: u32,
    /// The virtual CPU time of all cores together.
    pub cpu_ns: u64,
    /// The median time of a sync that no limit holds up.
    pub sync_ns: u64,
    /// The time in which the disk's limit on IOPS allows the requests so far.
    pub iops_ns: u64,
    /// The time in which the disk's bandwidth allows the bytes so far.
    pub bandwidth_ns: u64,
    /// Those bytes. They are counted only if the disk has a limit.
    #[serde(default)]
    pub bytes: u64,
    /// The syncs that have sent them.
    #[serde(default)]
    pub syncs: u64,
    /// Its link to each of [`Usage::hosts`].
    pub links: Vec<LinkUsage>,
}

/// One direction between two hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkUsage {
    /// Its mean latency.
    pub latency_ns: u64,
    /// For how long its bandwidth was in use, if that has a limit.
    pub sending_ns: u64,
    /// The longest that one of its connections has waited in all with TCP's largest window.
    pub window_full_ns: u64,
}
