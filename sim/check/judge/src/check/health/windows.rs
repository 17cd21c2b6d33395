//! Turns faults, process exits and operators' requests into time windows. During a window, an
//! exemption waives checks for one member, one link or the whole cluster.

use std::time::Duration;

use detsim_record::{
    Call, Exemption, FaultKind, History, InstantFault, Internals, LastingFault, LinkEnd,
    MemberIndex, OpId, Outcome, PerMember, Time, Waiver,
};
use detsim_spec::deadlines::{IN_FLIGHT, READ_INDEX_RETRY, REDIAL, RETRANSMISSION, stop};

/// What a window covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Member(MemberIndex),
    /// A link in both directions. The smaller end comes first.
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
    /// When the effects of the cause are over.
    pub until: Time,
    /// The operator's request that caused the window, if a request did.
    pub operation: Option<OpId>,
}

impl Window {
    pub(super) fn new(exemption: Exemption, scope: Scope, from: Time, until: Time) -> Window {
        Window { exemption, scope, from, until, operation: None }
    }

    /// The window's exemption, with the time of its cause.
    pub fn waiver(&self) -> Waiver {
        self.exemption.since(self.from)
    }

    /// Whether the window's cause only slows members down.
    pub fn is_load(&self) -> bool {
        matches!(
            self.exemption,
            Exemption::Overload | Exemption::SlowHardware | Exemption::BusyHarness
        )
    }

    /// Whether the window's cause keeps requests within its scope from being answered.
    pub fn impairs(&self) -> bool {
        !matches!(self.exemption, Exemption::BitRot | Exemption::MembershipChange)
    }

    /// Whether the member's clients lose their connections.
    pub fn disconnects(&self, member: MemberIndex) -> bool {
        match self.exemption {
            Exemption::Starting | Exemption::MemberDown => self.scope == Scope::Member(member),
            Exemption::DeadConnection => self.scope == Scope::link(Some(member), None),
            _ => false,
        }
    }
}

/// All windows of a run, ordered by their beginnings.
pub(super) fn all(history: &History, internals: Option<&Internals>) -> Vec<Window> {
    let mut windows = Vec::new();
    for member in history.members.indices() {
        add_downtimes(history, internals, member, &mut windows);
    }
    add_lasting_faults(history, &mut windows);
    add_broken_connections(history, &mut windows);
    add_operator_requests(history, &mut windows);
    windows.sort_by_key(|window| window.from);
    windows
}

/// Adds the windows in which a member is down. A window begins with the request to stop or the
/// crash. It ends when the member is ready, or when it is started if readiness is not recorded.
fn add_downtimes(
    history: &History,
    internals: Option<&Internals>,
    member: MemberIndex,
    windows: &mut Vec<Window>,
) {
    let mut add = |exemption, from, until| {
        windows.push(Window::new(exemption, Scope::Member(member), from, until));
    };
    let ready_after = |started: Time| {
        let Some(internals) = internals else { return started };
        let mut own = internals.ready.iter().filter(|ready| ready.member == member);
        own.find(|ready| started <= ready.at).map_or(Time::NEVER, |ready| ready.at)
    };
    let processes = &history.facts().processes;
    let first_start = processes.starts(member).next().unwrap_or(Time::NEVER);
    add(Exemption::Starting, Time::ZERO, ready_after(first_start));
    // A shutdown is an excuse only for as long as it may take.
    let allowed = stop(Duration::from_millis(history.settings.election_timeout_ms));
    for shutdown in processes.shutdowns.iter().filter(|shutdown| shutdown.host == member) {
        add(Exemption::MemberDown, shutdown.from, shutdown.to.min(shutdown.from.after(allowed)));
    }
    for downtime in processes.downtimes.iter().filter(|downtime| downtime.host == member) {
        add(Exemption::MemberDown, downtime.from, ready_after(downtime.to));
    }
}

/// Adds the windows of faults that have a duration. Most windows outlast their fault, because its
/// effects linger.
fn add_lasting_faults(history: &History, windows: &mut Vec<Window>) {
    // For each partition so far: when the first partition that it overlaps began, and its own end.
    let mut partitions: Vec<(Time, Time)> = Vec::new();
    for &LastingFault { ref fault, from, to, felt_until, .. } in &history.facts().faults.lasting {
        let (exemption, until) = match fault.kind {
            // A bad certificate cuts a link as a partition does. TCP keeps backing off across
            // partitions that overlap, so they count as one.
            FaultKind::Partition | FaultKind::Certificate => {
                let overlapping = partitions.iter().filter(|(_, until)| *until >= from);
                let since = overlapping.map(|(since, _)| *since).fold(from, Time::min);
                partitions.push((since, to));
                // TCP doubles its timeout, so the next retransmission may come as long after the
                // partition as the partition has lasted.
                let retransmitted = to.after(to.since(since)).after(RETRANSMISSION);
                (Exemption::Partition, retransmitted.max(felt_until))
            }
            FaultKind::Link => (Exemption::DegradedLink, to.after(IN_FLIGHT)),
            FaultKind::Pause => (Exemption::Paused, to),
            FaultKind::Processor | FaultKind::Stall => (Exemption::SlowProcessor, to),
            FaultKind::Hang | FaultKind::Disk => (Exemption::SlowDisk, felt_until),
            FaultKind::Clock if fault.rate_ppm.is_some() => (Exemption::ClockDrift, to),
            FaultKind::BitRot => (Exemption::BitRot, to),
            // These faults either end a process, which is a downtime, or do not delay it at all.
            FaultKind::Clock | FaultKind::DiskError | FaultKind::Damage | FaultKind::CrashPoint => {
                continue;
            }
            // No member notices this fault.
            FaultKind::Api => continue,
            FaultKind::Connection
            | FaultKind::HalfOpen
            | FaultKind::Stop
            | FaultKind::Operation => {
                unreachable!("{:?} is instantaneous", fault.kind)
            }
        };
        let members = fault.members.iter().map(|member| Scope::Member(*member));
        let links = fault.links.iter().map(|(one, other)| Scope::link(*one, *other));
        let window = |scope| Window::new(exemption, scope, from, until);
        windows.extend(members.chain(links).map(window));
    }
}

/// Adds the windows of broken connections.
fn add_broken_connections(history: &History, windows: &mut Vec<Window>) {
    let facts = history.facts();
    let mut add = |exemption, (one, other), at: Time, lingers: Duration| {
        windows.push(Window::new(exemption, Scope::link(one, other), at, at.after(lingers)));
    };
    // A client closes a connection whose data it cannot decode. The run is then undecided.
    let undecoded = history.undecoded.iter().filter_map(|(op, _)| history.find_operation(*op));
    let closed = undecoded.map(|operation| (operation.completed, operation.member));
    let timed_out = history.tcp_timeouts.iter().copied();
    for (at, member) in facts.unnoticed_disconnections().chain(timed_out).chain(closed) {
        add(Exemption::DeadConnection, (None, Some(member)), at, Duration::ZERO);
    }
    for &InstantFault { ref fault, at } in &facts.faults.instant {
        let lingers = match fault.kind {
            FaultKind::Connection => READ_INDEX_RETRY,
            FaultKind::HalfOpen => REDIAL,
            _ => continue,
        };
        for &link in &fault.links {
            // A client that sees its connection close fails its requests at once and dials again,
            // so nothing hangs. The loop above covers the clients that do not see it.
            let is_between_hosts = matches!(link, (Some(_), Some(_)));
            if is_between_hosts {
                add(Exemption::ConnectionLoss, link, at, lingers);
            }
        }
    }
}

/// Adds the windows of operators' requests. A leadership transfer gets one instantaneous window at
/// each end, because a window over its whole duration would excuse the transfer from its own
/// deadline.
fn add_operator_requests(history: &History, windows: &mut Vec<Window>) {
    for operation in &history.operations {
        let mut add = |exemption, from, until| {
            let window = Window::new(exemption, Scope::Cluster, from, until);
            windows.push(Window { operation: Some(operation.id), ..window });
        };
        match (&operation.call, &operation.outcome) {
            // A request that has definitely failed had no effect, so it excuses nothing.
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
