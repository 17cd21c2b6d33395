//! When the process on each host ran, and when the host's data was replaced.
//!
//! A process can end and its successor start at the same instant. So starts and ends are paired by
//! the order of their events, never by their times.

use std::collections::{BTreeMap, BTreeSet};

use crate::{FaultEvent, FaultKind, MemberIndex, NemesisEvent, Operation, Time};

/// The processes of members and applications. Each list is in the order of its beginnings.
#[derive(Clone, Debug, Default)]
pub struct Processes {
    /// One item for each start of a process.
    pub uptimes: Vec<Uptime>,
    /// One item for each end of a process. The time before a host's first start is not listed.
    pub downtimes: Vec<Downtime>,
    /// One item for each request to stop gracefully.
    pub shutdowns: Vec<Shutdown>,
    /// The time and the host of each power loss.
    pub power_losses: Vec<(Time, MemberIndex)>,
    /// Each replacement of a host's data directory.
    pub data_changes: Vec<DataChange>,
    /// For each host, the sorted times of all starts, ends and data changes. `serving` is called
    /// for every response, so it needs this index.
    changes: BTreeMap<MemberIndex, Vec<Time>>,
}

/// The lifetime of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Uptime {
    /// The host on which the process ran.
    pub host: MemberIndex,
    /// When it started.
    pub from: Time,
    /// When it ended; `Time::NEVER` if it did not.
    pub to: Time,
    /// Whether it started with `--force-new-cluster`.
    pub is_forced: bool,
}

/// The time between two processes of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Downtime {
    /// The host.
    pub host: MemberIndex,
    /// When its process ended.
    pub from: Time,
    /// When the next one started; `Time::NEVER` if none did.
    pub to: Time,
}

/// A graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shutdown {
    /// The host.
    pub host: MemberIndex,
    /// When its process was asked to stop.
    pub from: Time,
    /// When the process ended; `Time::NEVER` if it did not.
    pub to: Time,
}

/// A host's data directory was replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataChange {
    /// The host.
    pub host: MemberIndex,
    /// The time of the replacement.
    pub at: Time,
    /// The data that the host has from then on.
    pub data: NewData,
}

/// What has replaced a host's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewData {
    /// An empty disk.
    Wiped,
    /// A restored snapshot.
    Restored,
    /// Another data directory on the same disk.
    Moved,
    /// A copy of the disk of the given host.
    CopiedFrom(MemberIndex),
}

impl Processes {
    /// When a host's processes started.
    pub fn starts(&self, host: MemberIndex) -> impl DoubleEndedIterator<Item = Time> {
        self.uptimes.iter().filter(move |up| up.host == host).map(|up| up.from)
    }

    /// When a host's processes ended.
    pub fn ends(&self, host: MemberIndex) -> impl Iterator<Item = Time> {
        self.downtimes.iter().filter(move |down| down.host == host).map(|down| down.from)
    }

    /// When a host lost power.
    pub fn lost_power(&self, host: MemberIndex) -> impl Iterator<Item = Time> {
        self.power_losses.iter().filter(move |(_, own)| *own == host).map(|(at, _)| *at)
    }

    /// The times at which a host's data directory was replaced.
    pub fn data_changed(&self, host: MemberIndex) -> impl Iterator<Item = Time> {
        self.data_changes.iter().filter(move |change| change.host == host).map(|change| change.at)
    }

    /// The processes that started with `--force-new-cluster`.
    pub fn forced(&self) -> impl DoubleEndedIterator<Item = &Uptime> {
        self.uptimes.iter().filter(|up| up.is_forced)
    }

    /// The hosts whose processes run just before a time. `Time::NEVER` is the end of the run.
    pub fn running(&self, at: Time) -> BTreeSet<MemberIndex> {
        self.uptimes.iter().filter(|up| up.from < at && at <= up.to).map(|up| up.host).collect()
    }

    /// Whether a host's process had ended by `from`, and none started until after `to`. If `to` is
    /// `Time::NEVER`, the host must have stayed down for the rest of the run.
    pub fn is_down(&self, host: MemberIndex, from: Time, to: Time) -> bool {
        let lasts = |down: &Downtime| to < down.to || down.to == Time::NEVER;
        self.downtimes.iter().any(|down| down.host == host && down.from <= from && lasts(down))
    }

    /// Identifies the process and the data that served an operation, by the time of their last
    /// change. `None` if the member restarted, or its data was replaced, during the operation.
    pub fn serving(&self, operation: &Operation) -> Option<Time> {
        let changes = self.changes.get(&operation.member).map_or(&[][..], Vec::as_slice);
        let earlier = &changes[..changes.partition_point(|at| *at <= operation.completed)];
        let last = earlier.last().copied().unwrap_or(Time::ZERO);
        (last <= operation.invoked).then_some(last)
    }

    /// The host that holds a member's data at a time. That is another host if the member's disk was
    /// copied there.
    pub fn host_of_data(&self, member: MemberIndex, at: Time) -> MemberIndex {
        let earlier = self.data_changes.iter().take_while(|change| change.at <= at);
        earlier.fold(member, |host, change| {
            if change.data == NewData::CopiedFrom(host) { change.host } else { host }
        })
    }

    /// Takes in one of the `fault_events` of `event`. Events must come in the order of time.
    pub(super) fn follow(&mut self, event: &NemesisEvent, change: &FaultEvent) {
        let at = event.at;
        let mut replace = |host, data| {
            self.changes.entry(host).or_default().push(at);
            self.data_changes.push(DataChange { host, at, data });
        };
        match *change {
            FaultEvent::Wiped(host) => replace(host, NewData::Wiped),
            FaultEvent::Restored(host) => replace(host, NewData::Restored),
            FaultEvent::Elsewhere(host) => replace(host, NewData::Moved),
            FaultEvent::Copied { from, to } => replace(to, NewData::CopiedFrom(from)),
            FaultEvent::PowerLost(host) => self.power_losses.push((at, host)),
            FaultEvent::Started(host) => {
                self.changes.entry(host).or_default().push(at);
                let own = self.downtimes.iter_mut().filter(|down| down.host == host);
                close(own.map(|down| &mut down.to), at);
                let is_forced = event.fault_events.contains(&FaultEvent::Forced(host));
                self.uptimes.push(Uptime { host, from: at, to: Time::NEVER, is_forced });
            }
            FaultEvent::Ended(host) => {
                self.changes.entry(host).or_default().push(at);
                let own = self.uptimes.iter_mut().filter(|up| up.host == host);
                close(own.map(|up| &mut up.to), at);
                let own = self.shutdowns.iter_mut().filter(|shutdown| shutdown.host == host);
                close(own.map(|shutdown| &mut shutdown.to), at);
                self.downtimes.push(Downtime { host, from: at, to: Time::NEVER });
            }
            FaultEvent::Happens { ref fault, .. } if fault.kind == FaultKind::Stop => {
                for &host in &fault.members {
                    // If the same event starts the host, then `restart` found the member down and
                    // stopped nothing.
                    if !event.fault_events.contains(&FaultEvent::Started(host)) {
                        // Within one event, the end of a process is listed before its cause.
                        let has_ended = event.fault_events.contains(&FaultEvent::Ended(host));
                        let to = if has_ended { at } else { Time::NEVER };
                        self.shutdowns.push(Shutdown { host, from: at, to });
                    }
                }
            }
            // `Forced` is read together with `Started`, a tool is not the host's process, and
            // `Faults::follow` records the faults.
            FaultEvent::Forced(_)
            | FaultEvent::ToolKilled(_)
            | FaultEvent::Begins(_)
            | FaultEvent::Narrows(_)
            | FaultEvent::Ends { .. }
            | FaultEvent::Happens { .. } => {}
        }
    }
}

/// Ends the intervals that are still open. They are the last ones.
fn close<'a>(ends: impl DoubleEndedIterator<Item = &'a mut Time>, at: Time) {
    for end in ends.rev().take_while(|end| **end == Time::NEVER) {
        *end = at;
    }
}
