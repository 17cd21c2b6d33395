//! Decides when a member is healthy, and so owes answers, events and expiries.
//!
//! At any other time it has an excuse. An excuse begins with a recorded event. It ends when the
//! member has served a request that was sent after the event's effects were over, and at the latest
//! when the member has had the time to catch up. An election without such an event excuses nothing.
//!
//! Without internals, nobody knows who leads. Any fault then excuses all members, for as long as
//! recovery may take. So does an election, since real time has stalls that are not recorded.

use std::time::Duration;

use detsim_record::{
    Call, Exemption, FaultKind, History, MemberIndex, Operation, PerMember, Time, Waiver,
};

use super::{Health, Scope, Window};
use crate::check::bounds::{OVERLOAD_BYTES, OVERLOAD_REQUESTS, REDIAL, TIMER_DELAY};
use crate::check::support::steps::payloads;

/// What must work for an obligation to be met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// The member, and its link to the clients.
    Member,
    /// Also its leader, and a quorum.
    Quorum,
}

#[derive(Clone, Copy, Debug)]
struct Excuse {
    from: Time,
    until: Time,
    waiver: Waiver,
}

/// One member's excuses for each of [`Needs`]. Their beginnings and their ends ascend.
pub(super) struct Excuses([Vec<Excuse>; 2]);

impl Health<'_> {
    /// Why a member was not healthy at some time in `from..=to`; `None` if it was.
    pub(in crate::check) fn excuse(
        &self,
        member: MemberIndex,
        needs: Needs,
        (from, to): (Time, Time),
    ) -> Option<Waiver> {
        self.excuses(member, needs, from).first().filter(|it| it.from <= to).map(|it| it.waiver)
    }

    /// The end of the first stretch of this length, from a time on, in which a member is healthy.
    /// `Time::NEVER` if there is none.
    pub(in crate::check) fn healthy_for(
        &self,
        member: MemberIndex,
        needs: Needs,
        (mut from, length): (Time, Duration),
    ) -> Time {
        for excuse in self.excuses(member, needs, from) {
            if from.after(length) < excuse.from {
                break;
            }
            from = excuse.until;
        }
        from.after(length)
    }

    /// Why the shared stream that a watch has joined may have been dead: its member has not been
    /// healthy all the time since the stream's last response.
    pub(in crate::check) fn dead_stream(&self, watch: &Operation) -> Option<Waiver> {
        let History { operations, watched, .. } = self.history;
        let stream = |it: &Operation| match &it.call {
            Call::Watch(own) if own.stream > 0 => Some((it.member, own.stream, own.require_leader)),
            _ => None,
        };
        let own = Some(stream(watch)?);
        let earlier = &watched[..watched.partition_point(|it| it.at <= watch.completed)];
        let last =
            earlier.iter().rfind(|it| stream(&operations[it.op.0 as usize]) == own).map(|it| it.at);
        let since =
            last.or_else(|| Some(operations.iter().find(|it| stream(it) == own)?.invoked))?;
        self.excuse(watch.member, Needs::Member, (since, watch.invoked))
            .filter(|_| since <= watch.invoked)
    }

    /// A member's excuses that have not ended before a time.
    fn excuses(&self, member: MemberIndex, needs: Needs, from: Time) -> &[Excuse] {
        let all = self.excuses.get_or_init(|| {
            let causes = causes(self);
            self.history.members.indices().map(|it| Excuses::of(self, it, &causes)).collect()
        });
        let own = all.at(member).map_or(&[][..], |it| &it.0[needs as usize]);
        &own[own.partition_point(|it| it.until < from)..]
    }
}

impl Excuses {
    fn of(health: &Health<'_>, member: MemberIndex, causes: &[Window]) -> Excuses {
        let served = Served::by(health.history, member);
        let scopes = [Scope::Member(member), Scope::link(Some(member), None)];
        let own = causes
            .iter()
            .filter(|it| scopes.contains(&it.scope) || it.exemption == Exemption::Overload);
        let own =
            own.map(|it| served.excuse(health, it.waiver(), (noticeable(health, it), it.until)));
        let own = Vec::from_iter(own);
        let others = match health.knows_voters() && !health.leaderships.is_empty() {
            true => without_leader(health, member, causes, &served),
            false => during_any_fault(health, causes, &served),
        };
        Excuses([own.clone(), [own, others].concat()].map(|mut all| {
            all.sort_by_key(|it| it.from);
            all.dedup_by(|next, last| next.until <= last.until);
            all
        }))
    }
}

/// The linearizable requests that a member has served, in the order of their invocations.
struct Served {
    member: MemberIndex,
    times: Vec<(Time, Time)>,
}

impl Served {
    fn by(history: &History, member: MemberIndex) -> Served {
        let own =
            history.operations.iter().filter(|it| it.member == member && it.reply().is_some());
        let own = own.filter(|it| it.call.is_linearizable());
        let mut times = Vec::from_iter(own.map(|it| (it.invoked, it.completed)));
        times.sort_unstable();
        Served { member, times }
    }

    /// When the first of those that were sent from a time on was answered.
    fn after(&self, at: Time) -> Time {
        self.times.get(self.times.partition_point(|it| it.0 < at)).map_or(Time::NEVER, |it| it.1)
    }

    /// The excuse for a cause whose effects last for this interval.
    fn excuse(&self, health: &Health<'_>, waiver: Waiver, (from, until): (Time, Time)) -> Excuse {
        let catch_up = match (waiver.exemption, health.internals) {
            // A new member that is ready has nothing to catch up with.
            (Exemption::Starting, Some(_)) => Duration::ZERO,
            (_, Some(_)) => health.bounds.catch_up(),
            (_, None) => health.history.recovery_within(until).max(health.bounds.catch_up()),
        };
        // The next request may be sent at the very time of the answer.
        let served = self.after(until).before(Duration::from_nanos(1));
        Excuse { from, until: until.after(catch_up).min(served).max(until), waiver }
    }
}

/// From when clients may notice a cause. A process that exits by itself fails before it is gone,
/// and in real time every event is recorded late.
fn noticeable(health: &Health<'_>, cause: &Window) -> Time {
    let mut exits = health.history.own_exits();
    if exits.any(|it| (it.at, Scope::Member(it.member)) == (cause.from, cause.scope)) {
        return cause.from.before(health.bounds.request_timeout());
    }
    if health.internals.is_some() { cause.from } else { cause.from.before(TIMER_DELAY) }
}

/// Whether a window is that of a host on which no member ever served.
fn is_spare(window: &Window) -> bool {
    (window.exemption, window.until) == (Exemption::Starting, Time::NEVER)
}

/// The times in which a member had no working leader, if they began soon after a cause.
fn without_leader(
    health: &Health<'_>,
    member: MemberIndex,
    causes: &[Window],
    served: &Served,
) -> Vec<Excuse> {
    let cause_at = |at: Time| {
        let since = at.before(health.history.recovery_within(at).max(health.bounds.catch_up()));
        causes.iter().rfind(|it| it.from <= at && since <= it.until && !is_spare(it))
    };
    let (mut all, mut is_excused) = (Vec::new(), false);
    for span in health.spans_from(member, Time::ZERO) {
        let cause = cause_at(span.since).map(Window::waiver);
        let (waiver, until) = match span.term {
            // One leader may follow another without a gap.
            Ok(_) => (cause.filter(|_| !is_excused), span.since),
            Err(Waiver { exemption: Exemption::Starting, .. }) if cause.is_some() => {
                (cause, span.until)
            }
            Err(waiver) => ((is_excused || cause.is_some()).then_some(waiver), span.until),
        };
        all.extend(waiver.map(|waiver| served.excuse(health, waiver, (span.since, until))));
        is_excused = waiver.is_some() && span.term.is_err();
    }
    let requested = causes.iter().filter(|it| it.operation.is_some());
    all.extend(requested.map(|it| served.excuse(health, it.waiver(), (it.from, it.until))));
    // Peers write to the streams of a host that has lost power until those time out.
    for &(at, host) in &health.history.facts().processes.power_losses {
        let until = at.after(REDIAL);
        let leads = health
            .leaderships
            .iter()
            .any(|it| it.member == host && it.from <= until && at <= it.until);
        let waiver =
            health.grant(Exemption::ConnectionLoss, at).filter(|_| leads || host == member);
        all.extend(waiver.map(|waiver| served.excuse(health, waiver, (at, until))));
    }
    all
}

/// The times of all causes and elections, each with the recovery after it.
fn during_any_fault(health: &Health<'_>, causes: &[Window], served: &Served) -> Vec<Excuse> {
    let history = health.history;
    let of_cause = |cause: &Window| {
        let (from, waiver) = (noticeable(health, cause), cause.waiver());
        let until = match cause.exemption {
            Exemption::Starting => served.after(Time::ZERO),
            _ => served
                .after(cause.until)
                .max(cause.until.after(history.recovery_within(cause.until))),
        };
        // What the runner calls quiet is, even if a member that is not needed stays down.
        let quiet = health.quiet_periods().iter().filter(|it| cause.from <= it.healed);
        let due = quiet
            .filter(|it| it.survivors.contains(&served.member))
            .map(|it| it.healed.after(history.recovery_within(it.until)));
        Excuse { from, until: due.fold(until, Time::min), waiver }
    };
    let mut all = Vec::from_iter(causes.iter().map(of_cause));
    let (mut term, mut last) = (0, Time::ZERO);
    for operation in history.operations.iter().filter(|it| it.call.is_linearizable()) {
        let Some(reply) = operation.reply() else { continue };
        if term > 0 && reply.header.raft_term > term {
            let waiver = health.grant(Exemption::NoLeader, operation.completed);
            all.extend(waiver.map(|it| served.excuse(health, it, (last, operation.completed))));
        }
        (term, last) = (term.max(reply.header.raft_term), operation.invoked);
    }
    all
}

/// Everything that can make a correct member fail a request, in order. That is more than what can
/// make it hang.
fn causes(health: &Health<'_>) -> Vec<Window> {
    let faults = &health.history.facts().faults;
    let windows = health.windows.iter().filter(|it| it.exemption != Exemption::BitRot);
    let mut all = Vec::from_iter(windows.copied());
    for error in faults.of_kind(FaultKind::DiskError).chain(faults.of_kind(FaultKind::Damage)) {
        let scopes = error.fault.members.iter().map(|it| Scope::Member(*it));
        all.extend(scopes.map(|it| Window::new(Exemption::DiskError, it, error.from, error.to)));
    }
    for reset in &faults.instant {
        let scopes = reset.fault.links.iter().map(|(one, other)| Scope::link(*one, *other));
        all.extend(scopes.map(|it| Window::new(Exemption::ConnectionLoss, it, reset.at, reset.at)));
    }
    // A leader drops proposals until its transfer ends, even if the client has given up.
    for transfer in all.iter_mut().filter(|it| it.exemption == Exemption::LeaderTransfer) {
        let Some(request) = transfer.operation.map(|it| &health.history.operations[it.0 as usize])
        else {
            continue;
        };
        let lingers =
            if request.reply().is_some() { Duration::ZERO } else { health.bounds.election() * 2 };
        transfer.until = request.completed.after(lingers);
    }
    all.extend(overloads(health));
    all.retain(|it| health.is_of_cluster(it) && !health.withheld.contains(&it.exemption));
    all.sort_by_key(|it| it.from);
    all
}

/// The times in which clients had many requests, or large ones, in flight.
fn overloads(health: &Health<'_>) -> Vec<Window> {
    let is_work = |it: &&Operation| health.bounds.response(&it.call).is_some();
    let mut changes: Vec<(Time, i64)> = Vec::new();
    for operation in health.history.operations.iter().filter(is_work) {
        let bytes = payloads(&operation.call).iter().sum::<usize>();
        let weight = bytes.max(OVERLOAD_BYTES.div_ceil(OVERLOAD_REQUESTS)) as i64;
        changes.extend([(operation.invoked, weight), (operation.completed, -weight)]);
    }
    changes.sort_unstable();
    let (mut all, mut load, mut since) = (Vec::new(), 0, None);
    for (at, change) in changes {
        load += change;
        if load >= OVERLOAD_BYTES as i64 {
            since.get_or_insert(at);
        } else if let Some(from) = since.take() {
            all.push(Window::new(Exemption::Overload, Scope::Cluster, from, at));
        }
    }
    all
}
