//! Turns the faults of a record into bands: intervals of time, each with its members and effects.
//!
//! Bands are derived from the record's `FaultEvent`s, and the text of a nemesis event serves only
//! as a label. A fault that is partly healed has one band before the heal and another after it.

use std::collections::BTreeMap;

use super::events::member_names;
use super::timelines::MemberTimelines;
use detsim_record::{
    Effect, Fault, FaultEvent, FaultKind, LinkEnd, MemberIndex, NemesisEvent, RunRecord,
};

/// A fault from its beginning to its end.
pub struct Band {
    /// The start time, in nanoseconds.
    pub from: u64,
    /// The end time, or `None` if the fault lasts to the end of the run.
    pub to: Option<u64>,
    /// The fault's `FaultKind::group`, or [`Band::DOWN`]. The report's scripts get this word as it
    /// is, so a new group of faults needs no change here.
    pub kind: &'static str,
    /// The index, in the history, of the nemesis event that began the fault.
    pub event: usize,
    /// The label that is drawn on the band.
    pub what: String,
    /// The text of the nemesis event that ended the fault.
    pub ended_by: String,
    /// The affected members; empty for the whole cluster.
    pub members: Vec<MemberIndex>,
    /// What the fault did, such as the number of messages that it dropped.
    pub effect: Effect,
}

/// A run's faults, ordered by start time.
pub fn bands(run: &RunRecord, timelines: &MemberTimelines) -> Vec<Band> {
    let mut builder = BandsBuilder { run, bands: Vec::new(), active: BTreeMap::new() };
    for (position, event) in run.history.nemesis_events.iter().enumerate() {
        let count_before = builder.bands.len();
        for fault_event in &event.fault_events {
            builder.follow(position, fault_event);
        }
        builder.add_downtime(position, timelines);
        // An event that changed a disk without beginning a band is drawn as an instant.
        let members: Vec<_> = event.fault_events.iter().filter_map(disturbed_disk).collect();
        if builder.bands.len() == count_before && !members.is_empty() {
            builder.bands.push(Band {
                to: Some(event.at.0),
                ..builder.band(position, FaultKind::Disk.group(), members)
            });
        }
    }
    for (fault, effect) in &run.history.unended {
        if let Some((index, _)) = builder.active.get(fault) {
            builder.bands[*index].effect.clone_from(effect);
        }
    }
    builder.bands
}

/// Collects bands while the nemesis events are read in order. In the methods, `position` is the
/// index of a nemesis event in the history.
struct BandsBuilder<'a> {
    run: &'a RunRecord,
    bands: Vec<Band>,
    /// For the ID of each active fault: the index of its latest band, and its first band's label.
    active: BTreeMap<u32, (usize, &'a str)>,
}

impl BandsBuilder<'_> {
    /// A band that begins with a nemesis event, and has not ended yet.
    fn band(&self, position: usize, kind: &'static str, members: Vec<MemberIndex>) -> Band {
        let event = &self.run.history.nemesis_events[position];
        Band {
            from: event.at.0,
            to: None,
            kind,
            event: position,
            what: event.what.clone(),
            ended_by: String::new(),
            members,
            effect: Effect::new(),
        }
    }

    /// Like `band`, for the members that a fault affects directly or through their links.
    fn fault_band(&self, position: usize, fault: &Fault) -> Band {
        self.band(position, fault.kind.group(), Vec::from_iter(fault.affected()))
    }

    /// Begins, narrows or ends the bands that one change of a fault concerns.
    fn follow(&mut self, position: usize, fault_event: &FaultEvent) {
        let event = &self.run.history.nemesis_events[position];
        match fault_event {
            FaultEvent::Begins(fault) => {
                self.active.insert(fault.id, (self.bands.len(), &event.what));
                self.bands.push(self.fault_band(position, fault));
            }
            FaultEvent::Narrows(rest) => self.narrow(position, rest),
            FaultEvent::Ends { fault, effect, .. } => {
                // If the history lacks the fault's beginning, there is no band to end.
                let Some((index, _)) = self.active.remove(fault) else { return };
                self.bands[index].end(event);
                self.bands[index].effect.clone_from(effect);
            }
            // The request to stop is instantaneous, but the shutdown lasts until the process ends.
            FaultEvent::Happens { fault, .. } if fault.kind == FaultKind::Stop => {
                for &member in &fault.members {
                    let mut band = self.band(position, fault.kind.group(), vec![member]);
                    if event.fault_events.contains(&FaultEvent::Started(member)) {
                        // The member stopped and started within one event, so there is no shutdown
                        // to draw.
                        band.make_instant();
                    } else {
                        band.what += &format!(": {} shuts down", member_names(self.run, &[member]));
                    }
                    self.bands.push(band);
                }
            }
            FaultEvent::Happens { fault, effect } => {
                self.bands.push(Band {
                    to: Some(event.at.0),
                    effect: effect.clone(),
                    ..self.fault_band(position, fault)
                });
            }
            // The other events concern a process or its data, and name no fault. Those that are
            // drawn as bands are found by `add_downtime` and `disturbed_disk`.
            _ => {}
        }
    }

    /// Ends a fault's band, and begins one for the members and links that are still affected.
    fn narrow(&mut self, position: usize, rest: &Fault) {
        let events = &self.run.history.nemesis_events[position..];
        // `heal` ends a fault one member at a time, so a fault can narrow several times in one
        // instant. Drawing each step would give bands without a length, so skip this change unless
        // it is the fault's last one in that instant.
        let simultaneous = events.iter().take_while(|event| event.at == events[0].at);
        let changes =
            simultaneous.flat_map(|event| &event.fault_events).filter(|change| match change {
                FaultEvent::Narrows(fault) => fault.id == rest.id,
                FaultEvent::Ends { fault, .. } => *fault == rest.id,
                _ => false,
            });
        if !matches!(changes.last(), Some(FaultEvent::Narrows(last)) if last == rest) {
            return;
        }
        let Some((index, label)) = self.active.get_mut(&rest.id) else { return };
        self.bands[*index].end(&events[0]);
        *index = self.bands.len();
        let what = format!("{} remains of {label}", targets(self.run, rest));
        self.bands.push(Band { what, ..self.fault_band(position, rest) });
    }

    /// Handles the processes that exited in a nemesis event. It ends their shutdown bands, and adds
    /// a `down` band that lasts until all of them run again. An application that has finished its
    /// work is not down, so its exit is drawn as an instant.
    fn add_downtime(&mut self, position: usize, timelines: &MemberTimelines) {
        let event = &self.run.history.nemesis_events[position];
        let ended = |fault_event: &FaultEvent| match fault_event {
            FaultEvent::Ended(member) => Some(*member),
            _ => None,
        };
        let members: Vec<MemberIndex> = event.fault_events.iter().filter_map(ended).collect();
        if members.is_empty() {
            return;
        }
        // These are the processes that exited without having been asked to stop.
        let mut unasked = members.clone();
        for band in &mut self.bands {
            // `follow` gives each member that is asked to stop a band of its own, so a shutdown
            // band has exactly one member.
            let is_shutting_down = band.kind == FaultKind::Stop.group() && band.to.is_none();
            if is_shutting_down && members.contains(&band.members[0]) {
                band.end(event);
                unasked.retain(|member| *member != band.members[0]);
            }
        }
        let mut down = self.band(position, Band::DOWN, members);
        // This is `None` if any of the members never runs again.
        let restarts: Option<Vec<u64>> =
            down.members.iter().map(|member| timelines.up_after(*member, down.from)).collect();
        down.to = restarts.and_then(|times| times.into_iter().max());
        if down.to.is_some() {
            down.ended_by = "started again".to_owned();
        }
        if down.members.iter().all(|host| self.run.history.is_app_done(*host, event.at)) {
            down.make_instant();
        } else if unasked.is_empty() && down.to == Some(down.from) {
            // A graceful restart without downtime needs only the band of its shutdown.
            return;
        }
        self.bands.push(down);
    }
}

impl Band {
    /// The kind of a band during which a process is not running.
    pub const DOWN: &str = "down";
    /// The kind of a band that only marks an instant.
    pub const MOMENT: &str = FaultKind::Operation.group();

    /// Whether the fault is active at this time, in nanoseconds.
    pub fn lasts_at(&self, at: u64) -> bool {
        self.from <= at && self.to.is_none_or(|to| to > at)
    }

    fn make_instant(&mut self) {
        self.kind = Band::MOMENT;
        self.to = Some(self.from);
    }

    fn end(&mut self, event: &NemesisEvent) {
        self.to = Some(event.at.0);
        self.ended_by.clone_from(&event.what);
    }
}

/// The member whose data an event may change, for the events that have no `Fault` of their own.
/// A wiped, restored or copied disk is left out, because the timeline has a separate mark for it.
fn disturbed_disk(fault_event: &FaultEvent) -> Option<MemberIndex> {
    use FaultEvent::{Elsewhere, Forced, PowerLost, ToolKilled};
    match fault_event {
        Elsewhere(member) | Forced(member) | PowerLost(member) | ToolKilled(member) => {
            Some(*member)
        }
        _ => None,
    }
}

/// A fault's members and links, as the scenario language writes them: `n1 | n3, n2 -> n3`.
fn targets(run: &RunRecord, fault: &Fault) -> String {
    let name =
        |end: LinkEnd| end.map_or("clients".to_owned(), |member| member_names(run, &[member]));
    let links = fault.links.iter().filter_map(|&(from, to)| {
        if fault.links.contains(&(to, from)) {
            // A link that is affected in both directions is listed once.
            (from < to).then(|| format!("{} | {}", name(from), name(to)))
        } else {
            Some(format!("{} -> {}", name(from), name(to)))
        }
    });
    let members = fault.members.iter().map(|member| name(Some(*member)));
    Vec::from_iter(members.chain(links)).join(", ")
}
