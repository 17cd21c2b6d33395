//! Decides when a member is healthy, and so must answer requests, deliver events and expire leases.
//!
//! At any other time the member has an excuse. An excuse begins with a recorded event, such as a
//! fault. It ends when the member has served a request that was sent after the event's effects were
//! over, and at the latest when the member has had the time to catch up. An election without such
//! an event excuses nothing.
//!
//! Without internals, the leader is unknown. Any fault then excuses all members for as long as
//! recovery may take. So does an election, because real processes have stalls that are not
//! recorded.

use std::time::Duration;

use detsim_record::{Call, Exemption, FaultKind, History, MemberIndex, PerMember, Time, Waiver};
use detsim_spec::deadlines::{DRIFT_PPM_MAX, REDIAL, TIMER_DELAY};

use super::{Health, Scope, Span, Window, load, service};

/// The parts of the cluster that must work for a member to meet an obligation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// The member, and its link to the clients.
    Member,
    /// The member, its link to the clients, its leader and a quorum.
    Quorum,
    /// The same parts as `Quorum`, but overload and operators' requests are no excuse: the member
    /// may refuse a request, but it must respond. [`Health::postponement`] decides this case.
    /// [`Health::excuse`] and [`Health::healthy_for`] treat it like `Quorum`.
    Leader,
}

/// An interval, including both ends, in which a member need not serve.
#[derive(Clone, Copy, Debug)]
struct Excuse {
    from: Time,
    until: Time,
    waiver: Waiver,
}

/// One member's excuses. In each list, the beginnings and the ends ascend.
pub(super) struct Excuses {
    /// The excuses for faults of the member itself and of its link to the clients.
    own: Vec<Excuse>,
    /// The excuses in `own`, and those for lacking a leader or a quorum.
    faults: Vec<Excuse>,
    /// The excuses for overload. They only slow the member down, and apply only if a quorum is
    /// needed.
    overloads: Vec<Excuse>,
}

/// The lists of [`Excuses`] that count for one kind of obligation.
#[derive(Default)]
struct Applicable<'a> {
    faults: &'a [Excuse],
    overloads: &'a [Excuse],
}

impl Health<'_> {
    /// Why a member was not healthy at some time in `from..=to`; `None` if it was.
    pub(in crate::check) fn excuse(
        &self,
        member: MemberIndex,
        needs: Needs,
        from: Time,
        to: Time,
    ) -> Option<Waiver> {
        let Applicable { faults, overloads } = self.excuses(member, needs);
        let first = |all| not_ended(all, from).first().filter(|excuse| excuse.from <= to);
        first(faults).or_else(|| first(overloads)).map(|excuse| excuse.waiver)
    }

    /// The earliest time by which a member has been healthy for `length` without a fault, counting
    /// from `from`. `Time::NEVER` if that never happens.
    pub(in crate::check) fn healthy_for(
        &self,
        member: MemberIndex,
        needs: Needs,
        mut from: Time,
        length: Duration,
    ) -> Time {
        let Applicable { faults, overloads } = self.excuses(member, needs);
        // A fault restarts the count, but overload only pauses it.
        for fault in not_ended(faults, from) {
            if end_despite_overloads(overloads, from, length) < fault.from {
                break;
            }
            from = fault.until;
        }
        end_despite_overloads(overloads, from, length)
    }

    /// Computes the excuses of each member.
    fn all_excuses(&self) -> Vec<Excuses> {
        let windows =
            Vec::from_iter(self.windows.iter().filter(|it| !is_harmless(self, it)).copied());
        // `self.spans` treats harmless faults as impairments, so recompute the spans if there
        // are any.
        let spans = match self.internals {
            Some(internals) if windows.len() < self.windows.len() => {
                &service::spans(self, &windows, internals)
            }
            _ => &self.spans,
        };
        let causes = causes(self, windows);
        let served =
            Vec::from_iter(self.history.members.indices().map(|it| Served::by(self.history, it)));
        let excuses_of = |own: &Served| {
            let others = match spans.at(own.member) {
                Some(spans) if self.knows_voters() && !self.leaderships.is_empty() => {
                    let mut all = without_leader(self, spans, &causes, own);
                    all.extend(despite_leader(self, &causes, own));
                    all
                }
                _ => during_any_fault(self, &causes, own, &served),
            };
            Excuses::of(self, own, &causes, others)
        };
        served.iter().map(excuses_of).collect()
    }

    /// The excuses that count for an obligation of a member.
    fn excuses(&self, member: MemberIndex, needs: Needs) -> Applicable<'_> {
        let all = self.excuses.get_or_init(|| self.all_excuses());
        let Some(Excuses { own, faults, overloads }) = all.at(member) else {
            return Applicable::default();
        };
        match needs {
            Needs::Member => Applicable { faults: own, overloads: &[] },
            Needs::Quorum | Needs::Leader => Applicable { faults, overloads },
        }
    }
}

/// When `length` has passed since `from`, if the time during `overloads` does not count.
fn end_despite_overloads(overloads: &[Excuse], from: Time, length: Duration) -> Time {
    let mut end = from.after(length);
    let mut counted = from;
    for overload in not_ended(overloads, from) {
        if end < overload.from {
            break;
        }
        end = end.after(overload.until.since(overload.from.max(counted)));
        counted = overload.until;
    }
    end
}

/// Sorts excuses, and drops each that lies within an earlier one, so that the ends ascend too.
fn ascending(mut excuses: Vec<Excuse>) -> Vec<Excuse> {
    excuses.sort_by_key(|it| it.from);
    excuses.dedup_by(|next, last| next.until <= last.until);
    excuses
}

/// The excuses that have not ended before `from`.
fn not_ended(all: &[Excuse], from: Time) -> &[Excuse] {
    &all[all.partition_point(|it| it.until < from)..]
}

impl Excuses {
    /// Collects the excuses of the member that `served` is about. `others` are the excuses that
    /// apply only if a quorum is needed.
    fn of(health: &Health<'_>, served: &Served, causes: &[Window], others: Vec<Excuse>) -> Excuses {
        let member = served.member;
        let scopes = [Scope::Member(member), Scope::link(Some(member), None)];
        let excuse = |window: &Window| {
            served.excuse(health, window.waiver(), noticeable_from(health, window), window.until)
        };
        let own =
            causes.iter().filter(|it| scopes.contains(&it.scope) || removes(health, it, member));
        let own = Vec::from_iter(own.map(excuse));
        let overloads = causes.iter().filter(|it| it.is_load()).map(excuse).collect();
        Excuses {
            faults: ascending([own.clone(), others].concat()),
            own: ascending(own),
            overloads: ascending(overloads),
        }
    }
}

/// Whether a cause is a request to remove the member. A removed member shuts down, and fails
/// requests in the meantime.
fn removes(health: &Health<'_>, cause: &Window, member: MemberIndex) -> bool {
    let call = cause.operation.map(|it| &health.history.operation(it).call);
    let Some(&Call::MemberRemove { id }) = call else { return false };
    let mut states = health.internals.iter().flat_map(|it| &it.raft);
    states.any(|it| it.member == member && it.identity == id)
}

/// The invocation and completion times of the linearizable requests that a member has served, in
/// the order of invocation.
struct Served {
    member: MemberIndex,
    times: Vec<(Time, Time)>,
}

impl Served {
    fn by(history: &History, member: MemberIndex) -> Served {
        let own =
            history.sent_to(member).filter(|it| it.has_succeeded() && it.call.is_linearizable());
        let mut times = Vec::from_iter(own.map(|it| (it.invoked, it.completed)));
        times.sort_unstable();
        Served { member, times }
    }

    /// When the member answered the first request that was sent at or after `at`. `Time::NEVER` if
    /// it has served no such request.
    fn first_answer(&self, at: Time) -> Time {
        let first = self.times.partition_point(|(invoked, _)| *invoked < at);
        self.times.get(first).map_or(Time::NEVER, |(_, completed)| *completed)
    }

    /// The excuse for a cause whose effects last from `from` until `until`. It extends beyond
    /// `until` while the member catches up.
    fn excuse(&self, health: &Health<'_>, waiver: Waiver, from: Time, until: Time) -> Excuse {
        let catch_up = match (waiver.exemption, health.internals) {
            // A new member that is ready has nothing to catch up with.
            (Exemption::Starting, Some(_)) => Duration::ZERO,
            (_, Some(_)) => health.bounds.catch_up(),
            (_, None) => recovery_time(health, until),
        };
        // End the excuse just before the response, because the next request may be sent at the same
        // instant and must not be excused.
        let served = self.first_answer(until).before(Duration::from_nanos(1));
        Excuse { from, until: until.after(catch_up).min(served).max(until), waiver }
    }
}

/// The earliest time at which clients may notice a cause. A process that exits by itself fails
/// requests before it is gone, and a run in real time records every event a little late.
fn noticeable_from(health: &Health<'_>, cause: &Window) -> Time {
    let mut exits = health.history.own_exits();
    if exits.any(|it| (it.at, Scope::Member(it.member)) == (cause.from, cause.scope)) {
        return cause.from.before(health.bounds.request_timeout());
    }
    if health.internals.is_some() { cause.from } else { cause.from.before(TIMER_DELAY) }
}

/// Whether a cause can bring about an election in `from..=to`. A member that stays down cannot.
fn can_depose(cause: &Window, from: Time, to: Time) -> bool {
    let is_recent = |at| (from..=to).contains(&at);
    match cause.exemption {
        Exemption::Starting | Exemption::MemberDown => {
            is_recent(cause.from) || is_recent(cause.until)
        }
        _ => cause.from <= to && from <= cause.until,
    }
}

/// The beginning and the end of the first part of a leaderless span in which a leader should long
/// have been elected: nothing has happened for twice the recovery time, and only a minority of the
/// voters is down.
fn overdue_period(health: &Health<'_>, causes: &[Window], span: &Span) -> Option<(Time, Time)> {
    let end = span.until.min(health.history.ended);
    let changes = causes
        .iter()
        .flat_map(|it| [it.from, it.until])
        .chain(health.history.facts().disturbances());
    let mut changes = Vec::from_iter(
        changes.chain([span.since, end]).filter(|at| (span.since..=end).contains(at)),
    );
    changes.sort_unstable();
    // The time of the configuration does not matter, because `keeps_its_quorum` is required below.
    let voters = health.configurations.iter().map(|it| it.voters.len()).max()?;
    for &[change, next] in changes.array_windows() {
        let due = change.after(recovery_time(health, change) * 2);
        // One member may have several active causes, so their number is an upper bound on the
        // voters that are down. Too high a number only leaves the excuse in force.
        let mut active = causes.iter().filter(|it| (it.from..=it.until).contains(&due));
        let is_only_minority_down = active.clone().count() * 2 < voters
            && active.all(|it| it.exemption == Exemption::MemberDown);
        if due < next && is_only_minority_down && keeps_its_quorum(health.history, causes) {
            return Some((due, next));
        }
    }
    None
}

/// Whether the run never changes data directories, flags or the membership. Any such change may
/// destroy the quorum permanently.
fn keeps_its_quorum(history: &History, causes: &[Window]) -> bool {
    let processes = &history.processes;
    history.facts().processes.data_changes.is_empty()
        && causes.iter().all(|it| it.exemption != Exemption::MembershipChange)
        && processes.iter().all(|process| {
            processes
                .iter()
                .all(|other| process.member != other.member || process.flags == other.flags)
        })
}

/// How long the cluster may take to recover from a cause at the time `at`. This is the scenario's
/// `option recovery=`, but never less than a member may take to catch up.
fn recovery_time(health: &Health<'_>, at: Time) -> Duration {
    health.history.recovery_within(at).max(health.bounds.catch_up())
}

/// The excuses for the times in which a member had no working leader, if those times began soon
/// after a cause.
fn without_leader(
    health: &Health<'_>,
    spans: &[Span],
    causes: &[Window],
    served: &Served,
) -> Vec<Excuse> {
    let cause_at = |at: Time| {
        causes.iter().rfind(|it| can_depose(it, at.before(recovery_time(health, at)), at))
    };
    let started = health.history.facts().processes.starts(served.member).next();
    // `is_excused` says that the previous span was excused for lacking a working leader. A span
    // that follows it directly continues that outage, and needs no cause of its own.
    let mut is_excused = false;
    let mut all = Vec::new();
    for span in spans.iter().filter(|it| it.until > Time::ZERO) {
        let cause = cause_at(span.since).map(Window::waiver);
        let is_before_start = started.is_some_and(|at| span.since < at);
        let waiver = match span.term {
            // One leader may follow another without a gap.
            Ok(_) => cause.filter(|_| !is_excused),
            // No fault explains that a member has no leader before its first start.
            Err(Waiver { exemption: Exemption::NoLeader, .. }) if is_before_start => None,
            Err(Waiver { exemption: Exemption::Starting, .. }) if cause.is_some() => cause,
            Err(waiver) => (is_excused || cause.is_some()).then_some(waiver),
        };
        // Of a span with a working leader, only the change of the leader is excused.
        let until = if span.term.is_ok() { span.since } else { span.until };
        is_excused = waiver.is_some() && span.term.is_err();
        let Some(waiver) = waiver else { continue };
        // Leave out the part of a long leaderless span in which an election is overdue.
        let is_leaderless = span.term.is_err_and(|it| it.exemption == Exemption::NoLeader);
        let is_long = span.since.after(recovery_time(health, span.since)) < until;
        let mut since = span.since;
        if is_leaderless
            && is_long
            && let Some((from, to)) = overdue_period(health, causes, span)
        {
            all.push(served.excuse(health, waiver, since, from));
            since = to;
        }
        all.push(served.excuse(health, waiver, since, until));
    }
    all
}

/// The excuses for events that can fail a member's requests although it has a working leader.
fn despite_leader(health: &Health<'_>, causes: &[Window], served: &Served) -> Vec<Excuse> {
    // A leadership transfer or a membership change may fail requests on every member.
    let requested = causes.iter().filter(|it| it.operation.is_some());
    let mut all =
        Vec::from_iter(requested.map(|it| served.excuse(health, it.waiver(), it.from, it.until)));
    // Peers write to the streams of a host that has lost power until those time out.
    for &(at, host) in &health.history.facts().processes.power_losses {
        let until = at.after(REDIAL);
        let leads = health
            .leaderships
            .iter()
            .any(|it| it.member == host && it.from <= until && at <= it.until);
        if (leads || host == served.member)
            && let Some(waiver) = health.grant(Exemption::ConnectionLoss, at)
        {
            all.push(served.excuse(health, waiver, at, until));
        }
    }
    all
}

/// The excuses of a member if the leader is unknown: every cause and every election, each followed
/// by the time for recovery.
fn during_any_fault(
    health: &Health<'_>,
    causes: &[Window],
    served: &Served,
    cluster: &[Served],
) -> Vec<Excuse> {
    let history = health.history;
    let recovered = |at: Time| at.after(history.recovery_within(at));

    // Once any member serves, there is a quorum that this member can follow.
    let serving_by = |at: Time| {
        cluster
            .iter()
            .map(|it| recovered(it.first_answer(at)))
            .fold(served.first_answer(at), Time::min)
    };
    let must_recover = keeps_its_quorum(history, causes);
    let of_cause = |cause: &Window| {
        let until = match cause.exemption {
            Exemption::Starting => serving_by(Time::ZERO),
            // The change may have removed this member, or made it unreachable.
            Exemption::MembershipChange => {
                served.first_answer(cause.until).max(recovered(cause.until))
            }
            // With an intact quorum, the excuse lasts between one and two recovery times.
            _ if must_recover => serving_by(cause.until)
                .clamp(recovered(cause.until), recovered(recovered(cause.until))),
            _ => serving_by(cause.until).max(recovered(cause.until)),
        };
        // Every excuse ends at the deadline of a recovery period, even if a member that the quorum
        // does not need stays down.
        let quiet = health.recovery_periods.iter().filter(|it| cause.from <= it.healed);
        let due = quiet
            .filter(|it| it.survivors.contains(&served.member))
            .map(|period| history.recovery_deadline(period));
        Excuse {
            from: noticeable_from(health, cause),
            until: due.fold(until, Time::min),
            waiver: cause.waiver(),
        }
    };
    let of_causes = causes.iter().filter(|it| !it.is_load()).map(of_cause);
    of_causes.chain(during_elections(health, served)).collect()
}

/// The excuses for the elections that clients saw. A higher term in a response shows an election
/// since the previous request.
fn during_elections(health: &Health<'_>, served: &Served) -> Vec<Excuse> {
    let mut all = Vec::new();
    let mut term = 0;
    let mut previous_sent = Time::ZERO;
    for operation in health.history.operations.iter().filter(|it| it.call.is_linearizable()) {
        let Some(reply) = operation.reply() else { continue };
        if term > 0 && reply.header.raft_term > term {
            let waiver = health.grant(Exemption::NoLeader, operation.completed);
            all.extend(
                waiver.map(|it| served.excuse(health, it, previous_sent, operation.completed)),
            );
        }
        term = term.max(reply.header.raft_term);
        previous_sent = operation.invoked;
    }
    all
}

/// Whether a fault causes no delay beyond what the deadlines allow anyway.
fn is_harmless(health: &Health<'_>, window: &Window) -> bool {
    let mut drifts =
        health.history.facts().faults.of_kind(FaultKind::Clock).filter(|it| it.from == window.from);
    match window.exemption {
        // A corrupt value makes responses wrong, but not late.
        Exemption::BitRot => true,
        Exemption::ClockDrift => {
            drifts.all(|it| it.fault.rate_ppm.is_none_or(|ppm| ppm.abs() <= DRIFT_PPM_MAX))
        }
        _ => false,
    }
}

/// Everything that can make a correct member fail a request, ordered by its beginning.
///
/// `all` has only what can make a request hang. This function adds disk errors, reset connections
/// and overload, and extends each leadership transfer over its whole duration. It then drops the
/// windows that do not concern the cluster, or whose exemption is turned off.
fn causes(health: &Health<'_>, mut all: Vec<Window>) -> Vec<Window> {
    let faults = &health.history.facts().faults;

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
        let Some(request) = transfer.operation.map(|it| health.history.operation(it)) else {
            continue;
        };
        // Raft aborts a transfer after an election timeout. The second timeout is a margin.
        let lingers =
            if request.has_succeeded() { Duration::ZERO } else { health.bounds.election() * 2 };
        transfer.until = request.completed.after(lingers);
    }
    all.extend(load::overloads(health));
    all.retain(|it| health.is_of_cluster(it) && health.grants(it.exemption));
    all.sort_by_key(|it| it.from);
    all
}
