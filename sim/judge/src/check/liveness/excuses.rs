//! The table of excuses. Each row has one cause, returns the recorded event that shows it, and
//! stops applying at one bound. A row applies to the rules that list its exemption.

use std::time::Duration;

use Exemption::{
    BusyHarness, ClientTimeout, CompactedObserver, FutureRevision, LeaderTransfer,
    MembershipChange, OvertakenProposal, Quota, SlowHardware, SlowReader, StreamLimit,
    WatcherLimit,
};
use detsim_record::{
    Call, ConcurrencyCall, Exemption, FaultKind, History, Operation, QuietPeriod, Rule, Waiver,
};
use detsim_spec::deadlines::{CLOCK_RESOLUTION, TIMER_DELAY, UNSYNCED_WAIT};
use detsim_spec::errors::{Meaning, STREAM_ENDED, error_of, is_unserved, meaning};
use detsim_spec::outcomes::TIMED_OUT;
use detsim_spec::outcomes::{NO_SPACE, is_timeout};
use detsim_spec::watches::stream_of;

use super::Unmet;
use crate::check::Health;
use crate::check::health::{Needs, Scope, Window};
use crate::check::support::concurrency::requested;
use crate::check::support::replay::compactions;

type Excuse = fn(&Health<'_>, &Unmet<'_>) -> Option<Waiver>;

/// The first row that applies is counted.
const EXCUSES: [Excuse; 21] = [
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
    |health, unmet| competing_change(health, unmet.operation),
    lost_change,
    aborted_transfer,
    overtaken_proposal,
    slow_hardware,
    full_database,
    stream_limit,
    watcher_limit,
    compacted_observer,
];

/// Why an obligation need not have been met, if there is a reason.
pub(in crate::check) fn excuse(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    EXCUSES.iter().filter_map(|excuse| excuse(health, unmet)).find(|waiver| {
        unmet.rule.exemptions().any(|own| own == waiver.exemption)
            && health.grants(waiver.exemption)
    })
}

/// The member was not healthy for long enough. `health` knows the fault or the load, and when its
/// effects end. None of them lasts beyond the deadline for recovery.
fn impairment(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let &Unmet { operation, needs, from, until, allowed, grace, .. } = unmet;
    let member = operation.member;
    let is_overdue = match allowed {
        None => is_after_recovery(health, operation),
        Some(allowed) => health.quiet_periods().iter().any(|period| {
            let within = health.history.recovery_within(period.until).max(allowed) + grace;
            let due = from.max(period.healed).after(within);
            period.survivors.contains(&member) && due < until.min(period.until)
        }),
    };
    if is_overdue || health.history.external.is_some() {
        return None;
    }
    match allowed {
        Some(allowed) if needs == Needs::Leader => health.postponement(operation, allowed, until),
        Some(allowed) if health.healthy_for(member, needs, (from, allowed)) < until => None,
        _ => health.excuse(member, needs, (from, until)),
    }
}

/// etcd passes these lease requests to its leader, which first applies its whole log. So a
/// leader that is behind after a fault fails them, although its followers already serve writes.
fn impaired_leader(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let &Unmet { operation, from, until, .. } = unmet;
    let is_forwarded =
        matches!(operation.call, Call::LeaseKeepAlive { .. } | Call::LeaseTimeToLive { .. });
    if !is_forwarded || unmet.rule != Rule::NotServing || is_after_recovery(health, operation) {
        return None;
    }
    health.history.process_of(operation)?.release?;
    let leader = health.leaderships.iter().rfind(|it| it.from <= from)?.member;
    health.excuse(leader, Needs::Member, (from, until))
}

/// Whether a request went unserved that was sent when recovery was due, and ended before any fault.
pub(super) fn is_after_recovery(health: &Health<'_>, operation: &Operation) -> bool {
    let is_due = |period: &QuietPeriod| {
        health.history.recovery_deadline(period) <= operation.invoked
            && operation.completed <= period.until
    };
    health.quiet_period(operation.member, operation.invoked).is_some_and(is_due)
        && error_of(operation).is_some_and(|text| is_unserved(&operation.call, text))
}

/// A lease was shown by a member without a working leader, which may not know that it has expired.
fn impaired_answer(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let Operation { member, invoked, completed, .. } = *unmet.operation;
    health
        .excuse(member, unmet.needs, (invoked, completed))
        .filter(|_| unmet.rule == Rule::ExpiredLate)
}

/// After a round for the watchers that are behind, etcd rests for as long as that round took. So a
/// fault that has frozen such a round delays a watch from a past revision for its length again.
fn resting_watchers(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let &Unmet { operation, from, until, allowed, .. } = unmet;
    if !matches!(&operation.call, Call::Watch(watch) if watch.start_revision > 0) {
        return None;
    }
    health.history.process_of(operation)?.release?;
    let allowed = allowed?;
    let frozen = health.history.facts().faults.lasting.iter().find(|lasting| {
        matches!(lasting.fault.kind, FaultKind::Hang | FaultKind::Pause)
            && lasting.fault.members.contains(&operation.member)
            && lasting.to <= from.after(allowed)
            && until <= lasting.to.after(lasting.to.since(lasting.from) + allowed)
    })?;
    health.excuse(operation.member, Needs::Member, (frozen.from, frozen.to))
}

/// The client lost its connection while the request was open, and may not have been told. The
/// requests that it sent on that connection later break off at the same instant.
fn lost_connection(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let Unmet { operation, until, .. } = *unmet;
    let ended = health
        .disconnection(operation)
        .filter(|window| unmet.rule == Rule::Hangs && window.from <= until);
    let oldest = health
        .history
        .sent_to(operation.member)
        .find(|other| other.completed == operation.completed);
    let oldest = oldest.filter(|_| has_error(unmet, Meaning::Connection)).unwrap_or(operation);
    let dead = || [operation, oldest].iter().find_map(|it| health.dead_connection(it, until));
    ended.map(Window::waiver).or_else(dead)
}

/// A watch joined a shared stream that had died since its last response.
fn dead_stream(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    health.dead_stream(unmet.operation)
}

/// A watch was sent while its member was down. TCP doubles its wait between attempts to connect, so
/// the next one may come as long after the start as the member was down, and a second more.
fn slow_redial(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let Unmet { operation, from, until, allowed, .. } = *unmet;
    let down = health.disconnection(operation).filter(|window| window.from <= from)?;
    let redial = down.until.since(down.from) + Duration::from_secs(1);
    (from == operation.invoked && until <= down.until.after(redial + allowed?))
        .then_some(down.waiver())
}

/// A request failed before any client had reached the process. Clients wait before they dial again,
/// and its flags may keep them out.
fn unreached_process(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let Unmet { operation, .. } = unmet;
    let has_failed = unmet.allowed.is_none() && has_error(unmet, Meaning::Connection);
    let process = health.history.process_of(operation).filter(|_| has_failed)?;
    let is_reached = health.history.sent_to(operation.member).any(|earlier| {
        earlier.reply().is_some()
            && earlier.precedes(operation)
            && health.history.process_of(earlier) == Some(process)
    });
    (!is_reached).then_some(Exemption::Starting.since(process.started))
}

/// The client gave up sooner than a healthy member has to answer.
fn impatient_client(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let Unmet { operation, .. } = unmet;
    let bounds = &health.bounds;
    let patience = match operation.call {
        _ if !has_given_up(health.history, operation) => return None,
        _ if is_after_recovery(health, operation) => bounds.patience(&operation.call),
        Call::LeaseKeepAlive { id } if is_alive(health.history, id, operation) => {
            bounds.lease_removal().max(bounds.election()) + bounds.connection_busy()
        }
        // The renewal of an expired lease waits until that is revoked.
        Call::LeaseKeepAlive { .. } => bounds.round(),
        _ => bounds.patience(&operation.call).max(bounds.election()) + bounds.connection_busy(),
    };
    (operation.completed.since(operation.invoked) < patience)
        .then_some(ClientTimeout.since(operation.completed))
}

/// Whether a request has ended at its client's deadline. A member that knows the deadline rounds
/// it, and may end the call first.
pub(super) fn has_given_up(history: &History, operation: &Operation) -> bool {
    let earliest = Duration::from_millis(history.shortest_timeout_ms.unwrap_or(0)) / 2;
    let is_timeout = error_of(operation).is_some_and(|text| {
        text.starts_with(TIMED_OUT) || meaning(&operation.call, text) == Meaning::ClientTimeout
    });
    is_timeout && earliest <= operation.completed.since(operation.invoked)
}

/// Whether a lease's last acknowledged TTL had some time left when an operation was invoked.
fn is_alive(history: &History, id: i64, operation: &Operation) -> bool {
    let earlier = history.operations[..operation.id.0 as usize].iter().rev();
    let mut renewals =
        earlier.filter(|it| it.precedes(operation)).filter_map(|it| Some((it, it.renewal()?)));
    let last = renewals.find(|(_, (renewed, _))| *renewed == id);
    last.is_some_and(|(renewal, (_, ttl))| {
        operation.invoked.after(TIMER_DELAY) < renewal.invoked.after(ttl)
    })
}

/// The clients were short of processor time while they waited.
fn busy_harness(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let mut busy = health.history.harness_busy.iter();
    let (since, _) = busy.find(|(from, until)| *from <= unmet.until && unmet.from <= *until)?;
    has_given_up(health.history, unmet.operation).then_some(BusyHarness.since(*since))
}

/// The watch is late, or has timed out, on a stream that is read slowly.
fn slow_stream(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let is_late = unmet.allowed.is_some() || has_given_up(health.history, unmet.operation);
    slow_reader(health, unmet.operation).filter(|_| is_late)
}

/// `SlowReader`, if an operation is a watch whose stream is read at a limited rate.
pub(in crate::check) fn slow_reader(health: &Health<'_>, operation: &Operation) -> Option<Waiver> {
    let is_slow = stream_of(health.history, operation).any(|watch| watch.drain_bytes_per_s > 0);
    health.grant(SlowReader, operation.invoked).filter(|_| is_slow)
}

/// A watch of the same stream waited for a revision that no client had been told of.
fn future_revision(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let newest = health.acknowledged().by(unmet.from);
    let is_ahead =
        stream_of(health.history, unmet.operation).any(|watch| newest < watch.start_revision);
    is_ahead.then_some(FutureRevision.since(unmet.operation.invoked))
}

/// Raft may have dropped a membership change for another within an election timeout of it.
pub(in crate::check) fn competing_change(
    health: &Health<'_>,
    operation: &Operation,
) -> Option<Waiver> {
    let Operation { id, ref call, invoked, .. } = *operation;
    let election = health.bounds.election();
    let near = health.during(invoked.before(election), invoked.after(election));
    let others = near.filter(|window| window.operation.is_some_and(|other| other != id));
    others
        .map(Window::waiver)
        .find(|it| it.exemption == MembershipChange && call.is_membership_change())
}

/// A membership change was sent to a member that was not healthy. Only its client ends such a call
/// if its proposal is lost.
fn lost_change(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let Unmet { operation, from, until, allowed, .. } = *unmet;
    let is_due = |period: &QuietPeriod| health.history.recovery_deadline(period) <= from;
    if !operation.call.is_membership_change()
        || health.quiet_period(operation.member, from).is_some_and(is_due)
    {
        return None;
    }
    health.postponement(operation, allowed?, until).map(|_| MembershipChange.since(from))
}

/// The leadership was to go to a member that did not reliably follow the leader. Raft then gives
/// up, but etcd waits for as long as its client does. detcd answers.
fn aborted_transfer(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let Operation { call: Call::MoveLeader { target }, invoked, .. } = *unmet.operation else {
        return None;
    };
    let waiver = LeaderTransfer.since(invoked);
    if unmet.allowed.is_none() {
        return Some(waiver);
    }
    health.history.process_of(unmet.operation)?.release?;
    let member = health.internals?.raft.iter().rfind(|state| state.identity == target)?.member;
    let span = health.spans_from(member, invoked.before(CLOCK_RESOLUTION)).first()?;
    (span.term.is_err() || invoked < span.reliable_since).then_some(waiver)
}

/// A proposal timed out, and its member had installed a snapshot within a round of it.
fn overtaken_proposal(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let Operation { ref call, member, invoked, completed, ref outcome, .. } = *unmet.operation;
    let bounds = &health.bounds;
    outcome.as_ref().filter(|outcome| call.is_proposal() && is_timeout(outcome))?;
    let installed =
        health.loaded(member, (invoked, completed.min(invoked.after(bounds.round()))))?;
    (lateness(unmet) <= bounds.lost_proposal()).then_some(OvertakenProposal.since(installed))
}

/// An answer was late by no more than a narrow `usual` link or disk takes to carry the run's data.
fn slow_hardware(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let Unmet { operation, from, until, .. } = *unmet;
    if unmet.rule != Rule::Hangs || health.bounds.carrying.is_zero() {
        return None;
    }
    // A backlog counts only the answers that have arrived.
    let may_be_arriving = operation.reply().is_none()
        && matches!(operation.call, Call::Range(_) | Call::Txn(_) | Call::Snapshot { .. });
    let backlog = health.backlogs().iter().find(|(began, ended)| *began <= until && from <= *ended);
    let since = backlog.map(|(began, _)| *began).or(may_be_arriving.then_some(from))?;
    let sooner =
        Unmet { until: until.before(health.bounds.carrying), fact: String::new(), ..*unmet };
    (lateness(&sooner).is_zero() || impairment(health, &sooner).is_some())
        .then_some(SlowHardware.since(since))
}

/// A write was refused for lack of space, and the run's puts may have filled the quota.
fn full_database(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let Unmet { operation, .. } = unmet;
    let is_full = error_of(operation) == Some(NO_SPACE)
        && health.space().may_be_full(health.history, operation);
    is_full.then_some(Quota.since(operation.invoked))
}

/// The member had as many calls open as it allows. Our clients take its refusal of another for that
/// of a connection.
fn stream_limit(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let own = Scope::Member(unmet.operation.member);
    let mut full = health.full_streams().iter().filter(|window| window.scope == own);
    let window = full.find(|window| window.from <= unmet.until && unmet.from <= window.until)?;
    has_error(unmet, Meaning::Connection).then_some(StreamLimit.since(window.from))
}

/// A watch has waited no longer than etcd may take to pick it among those that are open.
fn watcher_limit(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let Unmet { operation, from, until, .. } = *unmet;
    let watches =
        health.history.sent_to(operation.member).filter(|it| matches!(it.call, Call::Watch(_)));
    let open = watches.filter(|it| it.invoked <= until && from <= it.completed);
    let batches = open.count().div_ceil(health.history.settings.watchers_per_sync.max(1) as usize);
    (batches > 1 && until.since(from) <= UNSYNCED_WAIT * batches as u32)
        .then_some(WatcherLimit.since(from))
}

/// An observer's stream ended, and a compaction may have passed the revision at which it began.
fn compacted_observer(health: &Health<'_>, unmet: &Unmet<'_>) -> Option<Waiver> {
    let Unmet { operation, .. } = unmet;
    let is_observer = matches!(requested(operation), Some(ConcurrencyCall::Observe { .. }));
    if !is_observer || error_of(operation) != Some(STREAM_ENDED) {
        return None;
    }
    let began = health.acknowledged().by(operation.invoked);
    let mut compactions = compactions(health.history, health.internals);
    let (at, _) =
        compactions.find(|(at, revision)| *at <= operation.completed && began < *revision)?;
    Some(CompactedObserver.since(at))
}

/// By how much an obligation has exceeded the time that it is allowed.
fn lateness(unmet: &Unmet<'_>) -> Duration {
    unmet
        .allowed
        .map_or(Duration::ZERO, |allowed| unmet.until.since(unmet.from).saturating_sub(allowed))
}

fn has_error(unmet: &Unmet<'_>, kind: Meaning) -> bool {
    error_of(unmet.operation).is_some_and(|text| meaning(&unmet.operation.call, text) == kind)
}
