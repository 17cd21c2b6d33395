//! What the harness did to the cluster, and what became of it: the words are for a reader, the
//! marks for whoever needs to know which faults lasted when. A fault has a number in its run, by
//! which its end names it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Time;

/// Something the harness did, or a member's process did by itself: a fault begins or ends, a member
/// starts or exits. For the reader and for checkers that need to know when faults ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Incident {
    /// When.
    pub at: Time,
    /// Whom it concerns; empty for the whole cluster.
    pub members: Vec<usize>,
    /// What, in the scenario language's words, for a reader: nothing may follow from it.
    pub what: String,
    /// Which processes and faults begin and end with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marks: Vec<Mark>,
}

impl Incident {
    /// One that changes no process and no fault.
    pub fn plain(at: Time, members: Vec<usize>, what: &str) -> Incident {
        Incident { at, members, what: what.to_owned(), marks: Vec::new() }
    }

    /// The faults that begin with it, or happen.
    pub fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.marks.iter().filter_map(|mark| match mark {
            Mark::Begins(fault) | Mark::Happens { fault, .. } => Some(fault),
            _ => None,
        })
    }
}

/// What an incident changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mark {
    /// The process of the member at this place runs from now on.
    Started(usize),
    /// It does not run any more.
    Ended(usize),
    /// A tool that worked on its data directory was killed, or lost its power.
    ToolKilled(usize),
    /// What was on the disk of the member at this place is gone.
    Wiped(usize),
    /// Its data directory was made from a saved snapshot.
    Restored(usize),
    /// Its process has another data directory than the one before.
    Elsewhere(usize),
    /// Its host has lost its power: who was connected to it is not told.
    PowerLost(usize),
    /// What was on one member's disk is on another's: who was the one is the other from now on.
    Copied {
        /// The place of the one.
        from: usize,
        /// The place of the other.
        to: usize,
    },
    /// A fault begins, and lasts.
    Begins(Fault),
    /// A fault ends.
    Ends {
        /// Its number.
        fault: u32,
        /// Until when it is still felt, where what was asked under it takes as long as it did then;
        /// nothing of it is left when nothing is said.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        felt_until: Option<Time>,
        /// What it did.
        #[serde(default, skip_serializing_if = "Effect::is_empty")]
        effect: Effect,
    },
    /// A fault that takes no time.
    Happens {
        /// Which.
        fault: Fault,
        /// What it did.
        #[serde(default, skip_serializing_if = "Effect::is_empty")]
        effect: Effect,
    },
}

impl Mark {
    /// A fault ends, and nothing of it is left.
    pub const fn ends(fault: u32, effect: Effect) -> Mark {
        Mark::Ends { fault, felt_until: None, effect }
    }

    /// What a fault did that is over with it.
    pub fn effect(&self) -> Option<&Effect> {
        match self {
            Mark::Ends { effect, .. } | Mark::Happens { effect, .. } => Some(effect),
            Mark::Started(_)
            | Mark::Ended(_)
            | Mark::Wiped(_)
            | Mark::ToolKilled(_)
            | Mark::Restored(_)
            | Mark::Elsewhere(_)
            | Mark::PowerLost(_)
            | Mark::Copied { .. }
            | Mark::Begins(_) => None,
        }
    }
}

/// A fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// Its number in the run.
    pub id: u32,
    /// What is wrong.
    pub kind: FaultKind,
    /// With whom, by place.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<usize>,
    /// With which links, from whom to whom.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<(LinkEnd, LinkEnd)>,
    /// Of clocks at a wrong rate: how much faster the monotonic ones run, in parts per million.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_ppm: Option<i32>,
}

/// A fault that lasts.
#[derive(Clone, Copy, Debug)]
pub struct LastingFault<'a> {
    /// Which.
    pub fault: &'a Fault,
    /// Since when.
    pub from: Time,
    /// Until when; `Time::NEVER` when nothing ended it.
    pub to: Time,
    /// Until when it was felt, which is not before.
    pub felt_until: Time,
}

/// The faults that last, in the order in which they begin.
pub fn lasting_faults(incidents: &[Incident]) -> Vec<LastingFault<'_>> {
    let mut all: Vec<LastingFault<'_>> = Vec::new();
    let mut open: BTreeMap<u32, usize> = BTreeMap::new();
    for incident in incidents {
        for mark in &incident.marks {
            match mark {
                Mark::Begins(fault) => {
                    open.insert(fault.id, all.len());
                    let (from, to) = (incident.at, Time::NEVER);
                    all.push(LastingFault { fault, from, to, felt_until: to });
                }
                Mark::Ends { fault, felt_until, .. } => {
                    if let Some(place) = open.remove(fault) {
                        all[place].to = incident.at;
                        all[place].felt_until = felt_until.unwrap_or(incident.at).max(incident.at);
                    }
                }
                _ => {}
            }
        }
    }
    all
}

/// The place of a member, or nothing for all clients.
pub type LinkEnd = Option<usize>;

/// How often a fault did what, in a reader's words: `messages lost`.
pub type Effect = BTreeMap<String, u64>;

/// What is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// Messages do not pass a link.
    Cut,
    /// They pass it badly.
    Link,
    /// Connections are gone.
    Connection,
    /// They are gone, and one end is not told.
    HalfOpen,
    /// A process is frozen.
    Pause,
    /// Each of its steps takes long.
    Processor,
    /// It is to be killed at a moment to come.
    KillToCome,
    /// It was asked to stop, or to stop and to start again.
    Stop,
    /// A disk does nothing.
    Hang,
    /// A disk is slow, fails, lies, or has no space.
    Disk,
    /// What is on a disk is not what was written.
    Damage,
    /// Clocks are wrong.
    Clock,
    /// Nothing is wrong: an operation was asked for.
    Operation,
}
