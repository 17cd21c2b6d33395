//! Faults as time intervals, each with its cause, members, end and effects.

use std::collections::BTreeMap;

use super::timelines::MemberTimelines;
use detsim_record::{Effect, Fault, FaultKind, Incident, Mark, MemberIndex, RunRecord};

/// A fault from its beginning to its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Band {
    /// When it begins, in nanoseconds.
    pub from: u64,
    /// When it ends; `None` if it lasts to the end of the run.
    pub to: Option<u64>,
    /// `network`, `down`, `pause`, `process`, `disk`, `clock`, or `moment` for a non-fault.
    pub kind: &'static str,
    /// The position in the history of the incident that began it.
    pub incident: usize,
    /// That incident's text.
    pub what: String,
    /// The incident that ended it.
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
    for (position, incident) in run.history.incidents.iter().enumerate() {
        for mark in &incident.marks {
            match mark {
                Mark::Begins(fault) => {
                    open.insert(fault.id, bands.len());
                    bands.push(band(position, incident, fault));
                }
                Mark::Happens { fault, effect } => {
                    let (to, effect) = (Some(incident.at.0), effect.clone());
                    bands.push(Band { to, effect, ..band(position, incident, fault) });
                }
                Mark::Ends { fault, effect, .. } => {
                    let Some(index) = open.remove(fault) else { continue };
                    let band: &mut Band = &mut bands[index];
                    band.to = Some(incident.at.0);
                    band.ended_by.clone_from(&incident.what);
                    band.effect.clone_from(effect);
                }
                _ => {}
            }
        }
        bands.extend(down(position, incident, lives));
    }
    for (fault, effect) in &run.history.unended {
        if let Some(index) = open.get(fault) {
            bands[*index].effect.clone_from(effect);
        }
    }
    bands
}

fn band(position: usize, incident: &Incident, fault: &Fault) -> Band {
    let ends = fault.links.iter().flat_map(|(from, to)| [*from, *to]).flatten();
    let mut members: Vec<MemberIndex> = fault.members.iter().copied().chain(ends).collect();
    members.sort_unstable();
    members.dedup();
    Band {
        from: incident.at.0,
        to: None,
        kind: name(fault.kind),
        incident: position,
        what: incident.what.clone(),
        ended_by: String::new(),
        members,
        effect: Effect::new(),
    }
}

/// The downtime of the processes that ended in an incident, until all have restarted.
fn down(position: usize, incident: &Incident, lives: &MemberTimelines) -> Option<Band> {
    let ended = |mark: &Mark| match mark {
        Mark::Ended(member) => Some(*member),
        _ => None,
    };
    let members: Vec<MemberIndex> = incident.marks.iter().filter_map(ended).collect();
    let from = incident.at.0;
    let ups: Option<Vec<u64>> =
        members.iter().map(|member| lives.up_after(*member, from)).collect();
    let to = ups.and_then(|ups| ups.into_iter().max());
    // A restart that takes no time shows nothing, unless the host lost power in it.
    let has_lost_power = incident.marks.iter().any(|it| matches!(it, Mark::PowerLost(_)));
    if members.is_empty() || to == Some(from) && !has_lost_power {
        return None;
    }
    let ended_by = if to.is_some() { "started again".to_owned() } else { String::new() };
    let (what, effect) = (incident.what.clone(), Effect::new());
    Some(Band { from, to, kind: "down", incident: position, what, ended_by, members, effect })
}

const fn name(kind: FaultKind) -> &'static str {
    match kind {
        FaultKind::Cut | FaultKind::Link | FaultKind::Connection | FaultKind::HalfOpen => "network",
        FaultKind::Pause => "pause",
        FaultKind::Processor | FaultKind::KillToCome => "process",
        FaultKind::Hang
        | FaultKind::Disk
        | FaultKind::DiskError
        | FaultKind::Damage
        | FaultKind::BitRot => "disk",
        FaultKind::Clock => "clock",
        FaultKind::Stop | FaultKind::Operation => "moment",
    }
}
