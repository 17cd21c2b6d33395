//! The table of excuses for a late or failed response. Each row is a function that tests for one
//! cause. It returns the exemption with the time of the recorded event that shows the cause. A row
//! applies only to the rules that list its exemption.

use std::time::Duration;

use detsim_record::{
    Call, ConcurrencyCall, Exemption, FaultKind, History, Leadership, Operation, QuietPeriod, Rule,
    Waiver,
};
use detsim_spec::deadlines::{CLOCK_RESOLUTION, TIMER_DELAY, UNSYNCED_WAIT};
use detsim_spec::errors::{CONNECTION_LOST, Meaning, STREAM_ENDED, error_of, is_unserved, meaning};
use detsim_spec::exits::is_storage_error;
use detsim_spec::outcomes::{NO_SPACE, TIMED_OUT, is_timeout};
use detsim_spec::watches::stream_of;

use super::Obligation;
use crate::check::Health;
use crate::check::health::{Needs, Scope, Window};
use crate::check::support::replay::compactions;
use Exemption::{
    BusyHarness, ClientTimeout, CompactedObserver, FutureRevision, LeaderTransfer,
    MembershipChange, OvertakenProposal, Quota, SlowHardware, SlowReader, Starting, StreamLimit,
    WatcherLimit,
};

/// A row of the table.
type Row = fn(&Health<'_>, &Obligation<'_>) -> Option<Waiver>;

/// The report counts the exemption of the first row that applies.
const EXCUSES: [Row; 23] = [
    impairment,
    impaired_leader,
    impaired_answer,
    resting_watchers,
    lost_connection,
    dead_stream,
    slow_redial,
    unreached_process,
    impatient_client,
    busy_harness,
    slow_stream,
    future_revision,
    |health, obligation| competing_change(health, obligation.operation),
    lost_change,
    aborted_transfer,
    overtaken_proposal,
    full_pipeline,
    slow_hardware,
    full_database,
    stream_limit,
    watcher_limit,
    compacted_observer,
    refused_copy,
];

/// Why an obligation need not have been met, if there is a reason.
pub(in crate::check) fn excuse(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    EXCUSES.iter().filter_map(|row| row(health, obligation)).find(|waiver| {
        obligation.rule.exemptions().any(|own| own == waiver.exemption)
            && health.grants(waiver.exemption)
    })
}

/// Excuses a member that was not healthy for long enough, because of a fault or overload. This
/// excuse never lasts beyond the deadline for recovery.
fn impairment(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let &Obligation { operation, needs, from, until, allowed, .. } = obligation;
    let member = operation.member;
    // The faults of an external cluster are not recorded, so its health is unknown.
    if is_overdue(health, obligation) || health.history.external.is_some() {
        return None;
    }
    match allowed {
        Some(allowed) if needs == Needs::Leader => health.postponement(operation, allowed, until),
        // The member was healthy for the whole allowed time before the wait ended.
        Some(allowed) if health.healthy_for(member, needs, from, allowed) < until => None,
        _ => health.excuse(member, needs, from, until),
    }
}

/// Whether an obligation was still unmet after its member had to have recovered from all faults.
fn is_overdue(health: &Health<'_>, obligation: &Obligation<'_>) -> bool {
    let &Obligation { operation, from, until, allowed, grace, .. } = obligation;
    let Some(allowed) = allowed else { return is_after_recovery(health, operation) };
    health.recovery_periods.iter().any(|period| {
        // The time counts from the later of the healing and the beginning of the wait. A short
        // deadline for recovery must not demand more than is demanded of a healthy member.
        // A proposal to a leader that is gone ends only by a timeout, which grows with the election's.
        let lost = if operation.call.is_proposal() {
            health.bounds.lost_proposal()
        } else {
            Duration::ZERO
        };
        let within = health.history.recovery_within(period.until).max(allowed + lost) + grace;
        let due = from.max(period.healed).after(within);
        period.survivors.contains(&operation.member) && due < until.min(period.until)
    })
}

/// Excuses a keep-alive or a request for a TTL while the leader is not healthy. etcd forwards these
/// requests to the leader, which first applies its whole log. So a leader that is behind after a
/// fault fails them, although its followers already serve writes.
fn impaired_leader(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let &Obligation { operation, from, until, .. } = obligation;
    let is_forwarded =
        matches!(operation.call, Call::LeaseKeepAlive { .. } | Call::LeaseTimeToLive { .. });
    if !is_forwarded
        || obligation.rule != Rule::NotServing
        || is_after_recovery(health, operation)
        || !health.is_served_by_etcd(operation)
    {
        return None;
    }
    let leader = health.leaderships.iter().rfind(|it| it.from <= from)?.member;
    health.excuse(leader, Needs::Member, from, until)
}

/// Whether a request failed although it was sent after the deadline for recovery, and ended before
/// the next fault.
pub(super) fn is_after_recovery(health: &Health<'_>, operation: &Operation) -> bool {
    let is_due = |period: &QuietPeriod| {
        health.history.recovery_deadline(period) <= operation.invoked
            && operation.completed <= period.until
    };
    health.recovery_period(operation.member, operation.invoked).is_some_and(is_due)
        && error_of(operation).is_some_and(|text| is_unserved(&operation.call, text))
}

/// Excuses a member without a working leader for showing an expired lease, because it may not know
/// of the expiry.
fn impaired_answer(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let Operation { member, invoked, completed, .. } = *obligation.operation;
    if obligation.rule != Rule::ExpiredLate {
        return None;
    }
    health.excuse(member, obligation.needs, invoked, completed)
}

/// Excuses a member that refuses to copy its database, for a backup or a defragmentation, because a
/// value in it is damaged.
fn refused_copy(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let operation = obligation.operation;
    let is_copy = matches!(operation.call, Call::Snapshot { .. } | Call::Defragment);
    if !is_copy || !error_of(operation).is_some_and(is_storage_error) {
        return None;
    }
    health.bit_rot(operation.member, operation.invoked, operation.completed)
}

/// Excuses a watch from a past revision after a pause or a hung disk. After etcd has synced the
/// watchers that are behind, it sleeps for as long as the sync took. So a fault that froze a sync
/// delays those watchers once more by its own length.
fn resting_watchers(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let &Obligation { operation, from, until, allowed, .. } = obligation;
    let is_from_the_past =
        matches!(&operation.call, Call::Watch(watch) if watch.start_revision > 0);
    if !is_from_the_past || !health.is_served_by_etcd(operation) {
        return None;
    }
    let allowed = allowed?;
    let frozen = health.history.facts().faults.lasting.iter().find(|lasting| {
        matches!(lasting.fault.kind, FaultKind::Hang | FaultKind::Pause)
            && lasting.fault.members.contains(&operation.member)
            && lasting.to <= from.after(allowed)
            && until <= lasting.to.after(lasting.to.since(lasting.from) + allowed)
    })?;
    health.excuse(operation.member, Needs::Member, frozen.from, frozen.to)
}

/// Excuses a request whose client lost its connection while the request was open, perhaps without
/// noticing. Later requests on the same connection fail at the same instant, and are excused too.
fn lost_connection(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let Obligation { operation, until, .. } = *obligation;
    let ended = health
        .disconnection(operation)
        .filter(|window| obligation.rule == Rule::Hangs && window.from <= until);
    let waiver = ended.map(Window::waiver).or_else(|| health.dead_connection(operation, until));
    if waiver.is_some() || !has_error(obligation, Meaning::Connection) {
        return waiver;
    }
    // The requests that ended at the same instant shared the connection. The oldest of them shows
    // since when it was open.
    let mut requests = health.history.sent_to(operation.member);
    let oldest = requests.find(|other| other.completed == operation.completed)?;
    health.dead_connection(oldest, until)
}

/// Excuses a watch that joined a shared stream which may already have been dead: since the stream's
/// last response, its member was down or the member's link to the clients had a fault.
fn dead_stream(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let watch = obligation.operation;
    let History { operations, watched, .. } = health.history;
    let stream = |operation: &Operation| {
        let own = operation.watch().filter(|own| own.stream > 0)?;
        Some((operation.member, own.stream, own.require_leader))
    };
    let joined = Some(stream(watch)?);
    let earlier = &watched[..watched.partition_point(|it| it.at <= watch.completed)];
    // A later watch may have opened the stream again, on another connection.
    let mut earlier = earlier.iter().filter(|it| it.op <= watch.id);
    let last_response = earlier.rfind(|it| stream(health.history.operation(it.op)) == joined);
    let since = match last_response {
        Some(response) => response.at,
        None => operations.iter().find(|it| stream(it) == joined)?.invoked,
    };
    // A response after the watch had joined shows that the stream was alive.
    if watch.invoked < since {
        return None;
    }
    let breaks = |window: &&Window| {
        window.disconnects(watch.member) || window.scope == Scope::link(Some(watch.member), None)
    };
    health.during(since, watch.invoked).find(breaks).map(Window::waiver)
}

/// Excuses a call, such as a watch, that was sent while its member was down. TCP doubles its wait
/// between attempts to connect, beginning with one second. So after the member has started, the
/// next attempt may take as long as the downtime plus that second.
fn slow_redial(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let Obligation { operation, from, until, allowed, .. } = *obligation;
    let down = health.disconnection(operation).filter(|window| window.from <= from)?;
    let redial = down.until.since(down.from) + Duration::from_secs(1);
    let due = down.until.after(redial + allowed?);
    // Only a wait that began with the request includes the time to connect.
    (from == operation.invoked && until <= due).then_some(down.waiver())
}

/// Excuses a connection error before any client has reached the process. Clients back off before
/// they dial again, and the process's flags may keep them out.
fn unreached_process(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let Obligation { operation, .. } = obligation;
    let has_failed = obligation.allowed.is_none() && has_error(obligation, Meaning::Connection);
    if !has_failed {
        return None;
    }
    let process = health.history.process_of(operation)?;
    // A connection that is lost had been established, so it has reached a process. Unless the member
    // had an earlier one, that was this process.
    let first = health.history.processes.iter().find(|it| it.member == operation.member);
    if error_of(operation) == Some(CONNECTION_LOST) && first == Some(process) {
        return None;
    }
    let is_reached = health.history.sent_to(operation.member).any(|earlier| {
        earlier.has_succeeded()
            && earlier.precedes(operation)
            && health.history.process_of(earlier) == Some(process)
    });
    (!is_reached).then_some(Starting.since(process.started))
}

/// Excuses a timeout if the client gave up sooner than a healthy member has to answer.
fn impatient_client(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let Obligation { operation, .. } = obligation;
    let bounds = &health.bounds;
    if !has_given_up(health.history, operation) {
        return None;
    }
    // Before recovery is due, a client must wait for at least an election timeout, and for as long
    // as other responses may block its connection.
    let patience = match operation.call {
        _ if is_after_recovery(health, operation) => bounds.patience(&operation.call),
        // The lease may expire while the renewal is on its way, which then waits for its removal.
        Call::LeaseKeepAlive { id } if is_alive(health.history, id, operation) => {
            bounds.lease_removal().max(bounds.election()) + bounds.connection_busy()
        }
        // The renewal of an expired lease waits until the lease is revoked.
        Call::LeaseKeepAlive { .. } => bounds.round(),
        _ => bounds.patience(&operation.call).max(bounds.election()) + bounds.connection_busy(),
    };
    (operation.completed.since(operation.invoked) < patience)
        .then_some(ClientTimeout.since(operation.completed))
}

/// Whether a request has ended at its client's deadline. A member that knows the deadline rounds
/// it, and may end the call first.
pub(super) fn has_given_up(history: &History, operation: &Operation) -> bool {
    // A call that ends after less than half of the shortest deadline has not reached its own. A
    // record without that deadline sets no such limit.
    let earliest = Duration::from_millis(history.shortest_timeout_ms.unwrap_or(0)) / 2;
    let has_timed_out = error_of(operation).is_some_and(|text| {
        text.starts_with(TIMED_OUT) || meaning(&operation.call, text) == Meaning::ClientTimeout
    });
    has_timed_out && earliest <= operation.completed.since(operation.invoked)
}

/// Whether a lease's last acknowledged TTL had more than `TIMER_DELAY` left when an operation was
/// invoked. The TTL counts from the invocation of its renewal, which is the earliest that it can
/// have begun.
fn is_alive(history: &History, id: i64, operation: &Operation) -> bool {
    for earlier in history.operations_before(operation.id).iter().rev() {
        if let Some((renewed, ttl)) = earlier.renewal()
            && renewed == id
            && earlier.precedes(operation)
        {
            return operation.invoked.after(TIMER_DELAY) < earlier.invoked.after(ttl);
        }
    }
    false
}

/// Excuses a timeout if detsim's clients were short of processor time while they waited.
fn busy_harness(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let mut busy = health.history.harness_busy.iter();
    let (since, _) =
        busy.find(|(from, until)| *from <= obligation.until && obligation.from <= *until)?;
    has_given_up(health.history, obligation.operation).then_some(BusyHarness.since(*since))
}

/// Excuses a watch that is late or has timed out, if its client reads the stream slowly.
fn slow_stream(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let is_late =
        obligation.allowed.is_some() || has_given_up(health.history, obligation.operation);
    if is_late { slow_reader(health, obligation.operation) } else { None }
}

/// `SlowReader`, if an operation is a watch whose stream is read at a limited rate.
pub(in crate::check) fn slow_reader(health: &Health<'_>, operation: &Operation) -> Option<Waiver> {
    let is_slow = stream_of(health.history, operation).any(|watch| watch.drain_bytes_per_s > 0);
    health.grant(SlowReader, operation.invoked).filter(|_| is_slow)
}

/// Excuses a watch if a watch on the same stream starts at a revision that no client had seen yet.
fn future_revision(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let newest = health.acknowledged.by(obligation.from);
    let is_ahead =
        stream_of(health.history, obligation.operation).any(|watch| newest < watch.start_revision);
    is_ahead.then_some(FutureRevision.since(obligation.operation.invoked))
}

/// Excuses a membership change if another one was requested within an election timeout of it. Raft
/// drops a change while another is pending.
pub(in crate::check) fn competing_change(
    health: &Health<'_>,
    operation: &Operation,
) -> Option<Waiver> {
    let Operation { id, ref call, invoked, .. } = *operation;
    if !call.is_membership_change() {
        return None;
    }
    let election = health.bounds.election();
    let near = health.during(invoked.before(election), invoked.after(election));
    let others = near.filter(|window| window.operation.is_some_and(|other| other != id));
    others.map(Window::waiver).find(|it| it.exemption == MembershipChange)
}

/// Excuses a membership change that was sent to a member that was not healthy. If its proposal is
/// lost, the call hangs until its client gives up.
fn lost_change(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let Obligation { operation, from, until, allowed, .. } = *obligation;
    let is_due = |period: &QuietPeriod| health.history.recovery_deadline(period) <= from;
    if !operation.call.is_membership_change()
        || health.recovery_period(operation.member, from).is_some_and(is_due)
    {
        return None;
    }
    health.postponement(operation, allowed?, until).map(|_| MembershipChange.since(from))
}

/// Excuses a leadership transfer that failed, or that hangs because its target did not reliably
/// follow the leader. Raft then aborts the transfer, but etcd keeps the call open until its client
/// gives up. detcd must respond.
fn aborted_transfer(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let Operation { call: Call::MoveLeader { target }, invoked, .. } = *obligation.operation else {
        return None;
    };
    let waiver = LeaderTransfer.since(invoked);
    if obligation.allowed.is_none() {
        return Some(waiver);
    }
    if !health.is_served_by_etcd(obligation.operation) {
        return None;
    }
    let member = health.internals?.raft.iter().rfind(|state| state.identity == target)?.member;
    // The transfer's own window begins a new span at `invoked`, so take the span just before that.
    let span = health.spans_from(member, invoked.before(CLOCK_RESOLUTION)).first()?;
    (span.term.is_err() || invoked < span.reliable_since).then_some(waiver)
}

/// Excuses a proposal that timed out, if its member installed a snapshot, or loaded its state at a
/// start, within a raft round after the request. That state may contain the proposal's entry, which
/// the member then never applies.
fn overtaken_proposal(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let Operation { ref call, member, invoked, completed, ref outcome, .. } = *obligation.operation;
    let bounds = &health.bounds;
    if !call.is_proposal() || !outcome.as_ref().is_some_and(is_timeout) {
        return None;
    }
    let installed = health.start_or_install_time(
        member,
        invoked,
        completed.min(invoked.after(bounds.round())),
    )?;
    (lateness(obligation) <= bounds.lost_proposal()).then_some(OvertakenProposal.since(installed))
}

/// Excuses a proposal that timed out, if it was part of a burst just after its member had started.
/// Until the leader has dialed its stream again, a follower posts its messages, and drops those
/// that its queue cannot take.
fn full_pipeline(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    /// Twice etcd's `DialRetryFrequency`.
    const REDIALED: Duration = Duration::from_millis(200);
    /// Half of etcd's `pipelineBufSize`, because a follower acknowledges the entry of any member's
    /// proposal, and then its commit.
    const BURST: usize = 32;
    let Operation { ref call, member, invoked, completed, .. } = *obligation.operation;
    let has_timed_out = obligation.operation.outcome.as_ref().is_some_and(is_timeout)
        || has_given_up(health.history, obligation.operation);
    if !call.is_proposal() || !has_timed_out {
        return None;
    }
    let started = health.history.process_of(obligation.operation)?.started;
    let is_in_burst = |other: &&Operation| {
        (started..=invoked).contains(&other.invoked) && other.call.is_proposal()
    };
    let has_led =
        |it: &Leadership| it.member == member && it.from < completed && started < it.until;
    let is_dropped = invoked <= started.after(REDIALED)
        && !health.leaderships.iter().any(has_led)
        && lateness(obligation) <= health.bounds.lost_proposal()
        && health.history.operations.iter().filter(is_in_burst).count() > BURST;
    is_dropped.then_some(Starting.since(started))
}

/// Excuses a response that was late by no more than a slow `usual` link or disk takes to carry the
/// run's data.
fn slow_hardware(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let Obligation { operation, from, until, .. } = *obligation;
    if obligation.rule != Rule::Hangs || health.bounds.carrying.is_zero() {
        return None;
    }
    // A backlog counts only the responses that have arrived, so it misses a large response that is
    // still on its way.
    let may_be_arriving = !operation.has_succeeded()
        && matches!(operation.call, Call::Range(_) | Call::Txn(_) | Call::Snapshot { .. });
    let backlog = health.backlogs().iter().find(|(began, ended)| *began <= until && from <= *ended);
    let since = backlog.map(|(began, _)| *began).or(may_be_arriving.then_some(from))?;
    // Decide the obligation again as if the response had not spent any time in transit.
    let sooner = Obligation {
        until: until.before(health.bounds.carrying),
        fact: String::new(),
        ..*obligation
    };
    (lateness(&sooner).is_zero() || impairment(health, &sooner).is_some())
        .then_some(SlowHardware.since(since))
}

/// Excuses a write that was refused for lack of space, if the run's puts may have filled the quota.
fn full_database(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let Obligation { operation, .. } = obligation;
    let is_full = error_of(operation) == Some(NO_SPACE)
        && health.space().may_be_full(health.history, operation);
    is_full.then_some(Quota.since(operation.invoked))
}

/// Excuses a connection error while the member had more calls open than it allows, counting the
/// refused one. detsim's clients report a refused stream as a refused connection.
fn stream_limit(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let own = Scope::Member(obligation.operation.member);
    let mut full = health.full_streams().iter().filter(|window| window.scope == own);
    let window =
        full.find(|window| window.from <= obligation.until && obligation.from <= window.until)?;
    has_error(obligation, Meaning::Connection).then_some(StreamLimit.since(window.from))
}

/// Excuses a late watch if the member has more watches than it syncs at once, for as long as etcd
/// may take to pick this watch.
fn watcher_limit(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let Obligation { operation, from, until, .. } = *obligation;
    let watches =
        health.history.sent_to(operation.member).filter(|it| matches!(it.call, Call::Watch(_)));
    let open = watches.filter(|it| it.invoked <= until && from <= it.completed);
    let batches = open.count().div_ceil(health.history.settings.watchers_per_sync.max(1) as usize);
    (batches > 1 && until.since(from) <= UNSYNCED_WAIT * batches as u32)
        .then_some(WatcherLimit.since(from))
}

/// Excuses an election observer whose stream ended, if a compaction may have passed the revision at
/// which the observer began.
fn compacted_observer(health: &Health<'_>, obligation: &Obligation<'_>) -> Option<Waiver> {
    let Obligation { operation, .. } = obligation;
    let is_observer = matches!(operation.concurrency_call(), Some(ConcurrencyCall::Observe { .. }));
    if !is_observer || error_of(operation) != Some(STREAM_ENDED) {
        return None;
    }
    let began = health.acknowledged.by(operation.invoked);
    let mut compactions = compactions(health.history, health.internals);
    let (at, _) =
        compactions.find(|(at, revision)| *at <= operation.completed && began < *revision)?;
    Some(CompactedObserver.since(at))
}

/// By how much an obligation has exceeded the time that it is allowed.
fn lateness(obligation: &Obligation<'_>) -> Duration {
    obligation.allowed.map_or(Duration::ZERO, |allowed| {
        obligation.until.since(obligation.from).saturating_sub(allowed)
    })
}

/// Whether the operation failed with an error of this kind.
fn has_error(obligation: &Obligation<'_>, kind: Meaning) -> bool {
    error_of(obligation.operation)
        .is_some_and(|text| meaning(&obligation.operation.call, text) == kind)
}
