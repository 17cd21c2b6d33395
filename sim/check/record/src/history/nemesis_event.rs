//! Nemesis events: the harness's actions on the cluster, and their effects. An event's text is only
//! for display. `Facts` reads its `fault_events` to learn which faults were active when. Each fault
//! has an ID, unique in its run, that links its end to its start.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{MemberIndex, Time};

/// Something that the harness did, or that a process did by itself: a fault begins or ends, or a
/// member starts or exits. Reports show these events, and checkers learn from them when faults were
/// active.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NemesisEvent {
    /// The time of the event.
    pub at: Time,
    /// The affected members; empty for the whole cluster.
    pub members: Vec<MemberIndex>,
    /// A description in the scenario language. For display only: no logic may depend on it.
    pub what: String,
    /// The processes and faults that begin or end with this event.
    #[serde(default, skip_serializing_if = "Vec::is_empty", rename = "marks")]
    pub fault_events: Vec<FaultEvent>,
}

impl NemesisEvent {
    /// A nemesis event without fault events.
    pub fn plain(at: Time, members: Vec<MemberIndex>, what: &str) -> NemesisEvent {
        NemesisEvent { at, members, what: what.to_owned(), fault_events: Vec::new() }
    }

    /// The faults that begin with this nemesis event, including instantaneous ones.
    pub fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.fault_events.iter().filter_map(|fault_event| match fault_event {
            FaultEvent::Begins(fault) | FaultEvent::Happens { fault, .. } => Some(fault),
            _ => None,
        })
    }
}

/// One change that a nemesis event makes to a process, a disk or a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultEvent {
    /// The process of the member with this index started.
    Started(MemberIndex),
    /// The member's process ended.
    Ended(MemberIndex),
    /// A tool working on the member's data directory was killed or lost power.
    ToolKilled(MemberIndex),
    /// The member's disk was wiped.
    Wiped(MemberIndex),
    /// The member's data directory was restored from a snapshot.
    Restored(MemberIndex),
    /// The member's process uses a different data directory than before.
    Elsewhere(MemberIndex),
    /// The member started with `--force-new-cluster`: its log is all that the cluster has.
    Forced(MemberIndex),
    /// The member's host lost power; the remote ends of its connections are not notified.
    PowerLost(MemberIndex),
    /// One member's disk was copied to another, which takes over its identity.
    Copied {
        /// The source member's index.
        from: MemberIndex,
        /// The destination member's index.
        to: MemberIndex,
    },
    /// A lasting fault begins.
    Begins(Fault),
    /// A fault ends on some of its members or links, as in a partial heal. The value lists the
    /// members and links on which the fault continues.
    Narrows(Fault),
    /// A fault ends.
    Ends {
        /// The fault's ID.
        fault: u32,
        /// When its after-effects end, if operations started under the fault stay delayed; `None`
        /// if there are none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        felt_until: Option<Time>,
        /// Its effects.
        #[serde(default, skip_serializing_if = "Effect::is_empty")]
        effect: Effect,
    },
    /// An instantaneous fault.
    Happens {
        /// The fault.
        fault: Fault,
        /// Its effects.
        #[serde(default, skip_serializing_if = "Effect::is_empty")]
        effect: Effect,
    },
}

impl FaultEvent {
    /// The end of a fault without after-effects.
    pub const fn ends(fault: u32, effect: Effect) -> FaultEvent {
        FaultEvent::Ends { fault, felt_until: None, effect }
    }

    /// The effects of the fault that this event ends, if any.
    pub fn effect(&self) -> Option<&Effect> {
        match self {
            FaultEvent::Ends { effect, .. } | FaultEvent::Happens { effect, .. } => Some(effect),
            _ => None,
        }
    }
}

/// A fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// Its ID, unique in the run.
    pub id: u32,
    /// Its kind.
    pub kind: FaultKind,
    /// Indices of the affected members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<MemberIndex>,
    /// The affected links, as (from, to).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<(LinkEnd, LinkEnd)>,
    /// For clock drift: how much faster the monotonic clocks run, in parts per million.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_ppm: Option<i32>,
}

impl Fault {
    /// The members that it affects, directly or through their links.
    pub fn affected(&self) -> BTreeSet<MemberIndex> {
        let ends = self.links.iter().flat_map(|(from, to)| [*from, *to]).flatten();
        self.members.iter().copied().chain(ends).collect()
    }
}

/// A member index, or `None` for all clients.
pub type LinkEnd = Option<MemberIndex>;

/// Counts of a fault's effects, by description: `messages lost`.
pub type Effect = BTreeMap<String, u64>;

/// The kind of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// Messages do not pass a link.
    #[serde(rename = "cut")]
    Partition,
    /// A link is degraded.
    Link,
    /// Connections are reset.
    Connection,
    /// Connections are dropped without one end being notified.
    HalfOpen,
    /// A TLS handshake on a link would fail, because a certificate is expired or not trusted.
    Certificate,
    /// A process is frozen.
    Pause,
    /// Each step of a process is slow.
    Processor,
    /// Single threads of a process are delayed.
    Stall,
    /// A process is set to be killed later.
    CrashPoint,
    /// A process was asked to stop or restart.
    Stop,
    /// A disk hangs.
    Hang,
    /// A disk is slow, full or read-only.
    Disk,
    /// A disk's next operation fails, or it loses writes at the next power loss.
    DiskError,
    /// Data on a disk is lost, or corrupted where a checksum or its structure shows it.
    Damage,
    /// A value in a database is corrupted silently: no checksum or structural check detects it.
    BitRot,
    /// Clocks are wrong.
    Clock,
    /// A controller's requests to Kubernetes are intercepted.
    Api,
    /// Not a fault: an operation was requested.
    Operation,
}

impl FaultKind {
    /// Whether it loses or corrupts data on a disk.
    pub const fn is_damage(self) -> bool {
        matches!(self, FaultKind::Damage | FaultKind::BitRot)
    }

    /// The kind's group in the HTML report, which has one colour for each group.
    pub const fn group(self) -> &'static str {
        match self {
            FaultKind::Partition
            | FaultKind::Link
            | FaultKind::Connection
            | FaultKind::HalfOpen
            | FaultKind::Api
            | FaultKind::Certificate => "network",
            FaultKind::Pause => "pause",
            FaultKind::Processor | FaultKind::Stall | FaultKind::CrashPoint => "process",
            FaultKind::Hang
            | FaultKind::Disk
            | FaultKind::DiskError
            | FaultKind::Damage
            | FaultKind::BitRot => "disk",
            FaultKind::Clock => "clock",
            FaultKind::Stop => "stop",
            FaultKind::Operation => "moment",
        }
    }
}
