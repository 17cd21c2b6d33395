//! Faults as time intervals, each with its cause, members, end and effects.

use std::collections::{BTreeMap, BTreeSet};

use super::timelines::MemberTimelines;
use detsim_record::{Effect, Fault, FaultEvent, FaultKind, MemberIndex, NemesisEvent, RunRecord};

/// A fault from its beginning to its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Band {
    /// When it begins, in nanoseconds.
    pub from: u64,
    /// When it ends; `None` if it lasts to the end of the run.
    pub to: Option<u64>,
    /// `network`, `down`, `pause`, `process`, `disk`, `clock`, or `moment` for a non-fault.
    pub kind: &'static str,
    /// The position in the history of the nemesis event that began it.
    pub event: usize,
    /// That nemesis event's text.
    pub what: String,
    /// The nemesis event that ended it.
    pub ended_by: String,
    /// The affected members; empty for the whole cluster.
    pub members: Vec<MemberIndex>,
    /// Its effects.
    pub effect: Effect,
}

/// A run's faults, ordered by start time.
pub fn bands(run: &RunRecord, lives: &MemberTimelines) -> Vec<Band> {
    let mut bands = Vec::new();
    // Band indices of the active faults, by fault ID.
    let mut open: BTreeMap<u32, usize> = BTreeMap::new();
    // The members that were asked to stop, and have not yet.
    let mut stopping: BTreeSet<MemberIndex> = BTreeSet::new();
    for (position, event) in run.history.nemesis_events.iter().enumerate() {
        for fault_event in &event.fault_events {
            match fault_event {
                FaultEvent::Begins(fault) => {
                    open.insert(fault.id, bands.len());
                    bands.push(band(position, event, fault));
                }
                FaultEvent::Happens { fault, effect } => {
                    stopping.extend(fault.members.iter().filter(|_| fault.kind == FaultKind::Stop));
                    let (to, effect) = (Some(event.at.0), effect.clone());
                    bands.push(Band { to, effect, ..band(position, event, fault) });
                }
                FaultEvent::Ends { fault, effect, .. } => {
                    let Some(index) = open.remove(fault) else { continue };
                    let band: &mut Band = &mut bands[index];
                    band.to = Some(event.at.0);
                    band.ended_by.clone_from(&event.what);
                    band.effect.clone_from(effect);
                }
                _ => {}
            }
        }
        let Some(down) = down(position, event, lives) else { continue };
        if down.members.iter().all(|host| run.history.is_app_done(*host, event.at)) {
            bands.push(Band { to: Some(down.from), kind: "moment", ..down });
            continue;
        }
        let asked = down.members.iter().filter(|member| stopping.remove(member)).count();
        // A graceful restart that takes no time has its band already.
        if asked < down.members.len() || down.to != Some(down.from) {
            bands.push(down);
        }
    }
    for (fault, effect) in &run.history.unended {
        if let Some(index) = open.get(fault) {
            bands[*index].effect.clone_from(effect);
        }
    }
    bands
}

fn band(position: usize, event: &NemesisEvent, fault: &Fault) -> Band {
    let ends = fault.links.iter().flat_map(|(from, to)| [*from, *to]).flatten();
    let mut members: Vec<MemberIndex> = fault.members.iter().copied().chain(ends).collect();
    members.sort_unstable();
    members.dedup();
    Band {
        from: event.at.0,
        to: None,
        kind: name(fault.kind),
        event: position,
        what: event.what.clone(),
        ended_by: String::new(),
        members,
        effect: Effect::new(),
    }
}

/// The downtime of the processes that ended in a nemesis event, until all have restarted.
fn down(position: usize, event: &NemesisEvent, lives: &MemberTimelines) -> Option<Band> {
    let ended = |fault_event: &FaultEvent| match fault_event {
        FaultEvent::Ended(member) => Some(*member),
        _ => None,
    };
    let members: Vec<MemberIndex> = event.fault_events.iter().filter_map(ended).collect();
    let from = event.at.0;
    let ups: Option<Vec<u64>> =
        members.iter().map(|member| lives.up_after(*member, from)).collect();
    let to = ups.and_then(|ups| ups.into_iter().max());
    if members.is_empty() {
        return None;
    }
    let ended_by = if to.is_some() { "started again".to_owned() } else { String::new() };
    let (what, effect) = (event.what.clone(), Effect::new());
    Some(Band { from, to, kind: "down", event: position, what, ended_by, members, effect })
}

const fn name(kind: FaultKind) -> &'static str {
    match kind {
        FaultKind::Cut | FaultKind::Link | FaultKind::Connection | FaultKind::HalfOpen => "network",
        FaultKind::Pause => "pause",
        FaultKind::Processor | FaultKind::Stall | FaultKind::CrashPoint => "process",
        FaultKind::Hang
        | FaultKind::Disk
        | FaultKind::DiskError
        | FaultKind::Damage
        | FaultKind::BitRot => "disk",
        FaultKind::Clock => "clock",
        FaultKind::Stop | FaultKind::Operation => "moment",
    }
}
