//! Turns faults, exits and operators' requests into windows: the interval in which an exemption is
//! in force for one member, one link or the cluster.

use std::time::Duration;

use detsim_record::{
    Call, FaultKind, History, Incident, Internals, LastingFault, LinkEnd, Mark, MemberIndex, OpId,
    Outcome, PerMember, Time, lasting_faults,
};

use crate::check::bounds::{IN_FLIGHT, REDIAL, RETRANSMISSION, STOP};
use crate::check::exemptions::Exemption;

/// What a window covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Member(MemberIndex),
    /// Both directions; the smaller end comes first.
    Link(LinkEnd, LinkEnd),
    Cluster,
}

impl Scope {
    /// The link between two ends, in both directions.
    pub fn link(one: LinkEnd, other: LinkEnd) -> Scope {
        Scope::Link(one.min(other), one.max(other))
    }
}

/// An interval in which an exemption is in force. It is empty for an instantaneous cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    pub exemption: Exemption,
    pub scope: Scope,
    pub from: Time,
    /// When the cause ended.
    ended: Time,
    /// When its effects are over.
    pub until: Time,
    /// The operator's request that is the cause, if it is one.
    pub operation: Option<OpId>,
}

impl Window {
    fn new(exemption: Exemption, scope: Scope, from: Time, until: Time) -> Window {
        Window { exemption, scope, from, ended: until, until, operation: None }
    }

    /// Whether the cause is active at this time.
    pub fn has_cause_at(&self, at: Time) -> bool {
        (self.from..self.ended).contains(&at)
    }

    /// Whether it keeps requests within its scope from being answered.
    pub fn impairs(&self) -> bool {
        !matches!(self.exemption, Exemption::BitRot | Exemption::MembershipChange)
    }

    /// Whether the member's clients lose their connections.
    pub fn disconnects(&self, member: MemberIndex) -> bool {
        match self.exemption {
            Exemption::MemberDown => self.scope == Scope::Member(member),
            Exemption::DeadConnection => self.scope == Scope::link(Some(member), None),
            _ => false,
        }
    }
}

/// All windows of a run, ordered by their beginnings.
pub(super) fn all(history: &History, internals: Option<&Internals>) -> Vec<Window> {
    let mut windows = Vec::new();
    for member in history.members.indices() {
        downtimes(history, internals, member, &mut windows);
    }
    lasting(history, &mut windows);
    history.incidents.iter().for_each(|incident| instantaneous(incident, &mut windows));
    requests(history, &mut windows);
    windows.sort_by_key(|window| window.from);
    windows
}

/// A member is down until it is ready, which only internals show, or else until it is started; and
/// again from the request to stop.
fn downtimes(
    history: &History,
    internals: Option<&Internals>,
    member: MemberIndex,
    windows: &mut Vec<Window>,
) {
    let mut add = |from, until| {
        windows.push(Window::new(Exemption::MemberDown, Scope::Member(member), from, until));
    };
    // Several things may happen at one time, so their order decides.
    let marks = history.incidents.iter().flat_map(|it| it.marks.iter().map(move |mark| (it, mark)));
    let marks: Vec<(&Incident, &Mark)> = marks.collect();
    let next = |wanted: Mark, position: usize| {
        let found = marks[position..].iter().find(|(_, mark)| **mark == wanted);
        found.map_or(Time::NEVER, |(incident, _)| incident.at)
    };
    let up = |position: usize| {
        let started = next(Mark::Started(member), position);
        let Some(internals) = internals else { return started };
        let ready = internals.ready.iter().find(|it| it.member == member && it.at >= started);
        ready.map_or(Time::NEVER, |ready| ready.at)
    };
    add(Time::ZERO, up(0));
    for (position, (incident, mark)) in marks.iter().enumerate() {
        match mark {
            Mark::Ended(ended) if *ended == member => add(incident.at, up(position)),
            // `restart` only starts a member that is down.
            Mark::Happens { fault, .. }
                if fault.kind == FaultKind::Stop
                    && fault.members.contains(&member)
                    && !incident.marks.contains(&Mark::Started(member)) =>
            {
                add(incident.at, next(Mark::Ended(member), position).min(incident.at.after(STOP)));
            }
            _ => {}
        }
    }
}

fn lasting(history: &History, windows: &mut Vec<Window>) {
    let mut cuts: Vec<(Time, Time)> = Vec::new();
    for LastingFault { fault, from, to, felt_until } in lasting_faults(&history.incidents) {
        let (exemption, until) = match fault.kind {
            // The backoff goes on over cuts that overlap.
            FaultKind::Cut => {
                let overlapping = cuts.iter().filter(|(_, until)| *until >= from);
                let since = overlapping.map(|(since, _)| *since).fold(from, Time::min);
                cuts.push((since, to));
                (Exemption::Partition, to.after(to.since(since)).after(RETRANSMISSION))
            }
            FaultKind::Link => (Exemption::DegradedLink, to.after(IN_FLIGHT)),
            FaultKind::Pause => (Exemption::Paused, to),
            FaultKind::Processor => (Exemption::SlowProcessor, to),
            FaultKind::Hang | FaultKind::Disk => (Exemption::SlowDisk, felt_until),
            FaultKind::Clock if fault.rate_ppm.is_some() => (Exemption::ClockDrift, to),
            FaultKind::BitRot => (Exemption::BitRot, to),
            // These end a process or leave it alone.
            FaultKind::Clock | FaultKind::DiskError | FaultKind::Damage | FaultKind::KillToCome => {
                continue;
            }
            FaultKind::Connection
            | FaultKind::HalfOpen
            | FaultKind::Stop
            | FaultKind::Operation => {
                unreachable!("{:?} is instantaneous", fault.kind)
            }
        };
        let members = fault.members.iter().map(|member| Scope::Member(*member));
        let links = fault.links.iter().map(|(one, other)| Scope::link(*one, *other));
        let window = |scope| Window { ended: to, ..Window::new(exemption, scope, from, until) };
        windows.extend(members.chain(links).map(window));
    }
}

fn instantaneous(incident: &Incident, windows: &mut Vec<Window>) {
    let mut add = |exemption, (one, other), lingers: Duration| {
        let window = Window::new(exemption, Scope::link(one, other), incident.at, incident.at);
        windows.push(Window { until: incident.at.after(lingers), ..window });
    };
    for mark in &incident.marks {
        if let Mark::PowerLost(member) = mark {
            add(Exemption::DeadConnection, (None, Some(*member)), Duration::ZERO);
        }
    }
    for fault in incident.faults() {
        for &link in &fault.links {
            match (fault.kind, link) {
                (FaultKind::Connection, (Some(_), Some(_))) => {
                    add(Exemption::ConnectionLoss, link, Duration::ZERO);
                }
                (FaultKind::HalfOpen, (Some(_), Some(_))) => {
                    add(Exemption::ConnectionLoss, link, REDIAL);
                }
                (FaultKind::HalfOpen, (None, Some(_))) => {
                    add(Exemption::DeadConnection, link, Duration::ZERO);
                }
                // A client that sees its connection close ends its requests, and dials again.
                _ => {}
            }
        }
    }
}

/// A request to move the leader counts at both of its ends, so that it has a deadline itself.
fn requests(history: &History, windows: &mut Vec<Window>) {
    for operation in &history.operations {
        let mut add = |exemption, from, until| {
            let window = Window::new(exemption, Scope::Cluster, from, until);
            windows.push(Window { operation: Some(operation.id), ..window });
        };
        match (&operation.call, &operation.outcome) {
            (_, Some(Outcome::Fail(_))) => {}
            (Call::MoveLeader { .. }, _) => {
                add(Exemption::LeaderTransfer, operation.invoked, operation.invoked);
                add(Exemption::LeaderTransfer, operation.completed, operation.completed);
            }
            (call, _) if call.is_membership_change() => {
                add(Exemption::MembershipChange, operation.invoked, operation.completed);
            }
            _ => {}
        }
    }
}
