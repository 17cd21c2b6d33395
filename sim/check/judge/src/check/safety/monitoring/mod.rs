//! Checks that members' metrics and health endpoints agree with what clients saw.
//!
//! No counter may decrease while a process runs. A scraped call count or revision must lie between
//! the values that clients saw before and after the scrape. A member without a leader must report
//! that, and must fail the health checks that need a quorum (contract-api.md, sections 8.3 and
//! 8.5).

mod pages;
pub(in crate::check) mod renewals;
mod tallies;
#[cfg(test)]
mod tests;

use detsim_record::{
    Body, Call, CheckReport, FaultKind, History, Internals, MemberIndex, Metrics, Operation,
    PerMember, RaftRole, RaftState, Reason, Rule, Time,
};
use detsim_spec::deadlines::TIMER_DELAY;

use self::pages::{check_exclusions, check_health};
use self::tallies::Tallies;
use crate::check::Checker;
use crate::check::report::Report;

const WATCHERS: &str = "etcd_debugging_mvcc_watcher_total";
const REVISION: &str = "etcd_debugging_mvcc_current_revision";

/// A request for `/metrics`, with the metrics in its response.
type Scrape<'a> = (&'a Operation, &'a Metrics);

/// Checks the metrics and health checks that members have served.
pub(in crate::check) fn check(history: &History, internals: Option<&Internals>) -> CheckReport {
    let mut report = Report::new(Checker::Monitoring);
    for member in history.members.indices() {
        check_member(history, internals, member, &mut report);
    }
    report.list_rule_total(Rule::CallsMiscounted, "scrapes of metrics");
    report.list_rule_total(
        Rule::HealthyWithoutLeader,
        "successful health checks verified against the member having a leader",
    );
    if internals.is_none() {
        report.not_checked(
            Reason::NotRecorded,
            "monitoring: metrics and health checks that depend on the leader, because this world \
             records no internal state",
        );
    }
    report.finish()
}

/// Checks each HTTP request that was sent to one member.
fn check_member(
    history: &History,
    internals: Option<&Internals>,
    member: MemberIndex,
    report: &mut Report,
) {
    // The state is exact if the simulator has recorded it from detcd's code, and has not inferred
    // it from the logs of a real server.
    let has_exact_state = internals.is_some_and(|it| !it.is_inferred);
    let processes = &history.facts().processes;
    let own = history.sent_to(member);
    let mut requests = own.clone().filter(|it| matches!(it.call, Call::Http { .. })).peekable();
    if requests.peek().is_none() {
        return;
    }
    let calls = own.filter(|operation| is_unary_key_call(&operation.call));
    let calls: Vec<_> = calls.map(|call| (call, processes.serving(call))).collect();
    let tallies = Tallies::of(history, member);
    let mut last_scrape: Option<Scrape<'_>> = None;
    for request in requests {
        check_exclusions(request, report);
        let (Some(reply), Some(began)) = (request.reply(), processes.serving(request)) else {
            check_health(request, &[], report);
            continue;
        };
        let states =
            internals.map(|it| possible_states(history, it, began, request)).unwrap_or_default();
        let Body::Metrics(metrics) = &reply.body else {
            check_health(request, &states, report);
            continue;
        };
        let scrape = (request, &**metrics);
        // Counters begin again with each process.
        if let Some(earlier) =
            last_scrape.filter(|(it, _)| began <= it.invoked && it.precedes(request))
        {
            check_counters(earlier, scrape, report);
        }
        last_scrape = Some(scrape);
        tallies.check(scrape, began, has_exact_state, report);
        // The states are sorted newest first, and leader 0 means that there is none.
        if let Some(state) = states.first().filter(|it| it.leader != 0) {
            renewals::check(history, scrape, began, state.at, report);
        }
        check_not_negative(scrape, report);
        let answered = calls.iter().filter(|(_, process)| *process == Some(began));
        if internals.is_some_and(|it| may_show_reset_store(history, it, scrape)) {
            let what = "monitoring: a revision of 1, shown while the member loaded a snapshot";
            report.not_checked(Reason::NotSpecified, what);
        } else {
            check_revision(scrape, answered.map(|(call, _)| *call), report);
        }
        check_leadership(scrape, &states, report);
        // A real server keeps running while it writes its metrics, so they need not agree with
        // each other. The oldest state is a lower bound only if it preceded the scrape.
        if has_exact_state
            && let Some(state) = states.last()
            && state.at < request.invoked
        {
            check_gauges(scrape, state, report);
        }
    }
}

/// Whether a call is a request about keys with a single response. The header of that response has
/// the member's own revision, so the revision gauge can be compared with it.
fn is_unary_key_call(call: &Call) -> bool {
    matches!(call, Call::Put(_) | Call::Txn(_) | Call::DeleteRange(_))
        || matches!(call, Call::Range(range) if !range.streamed)
}

/// Checks that gauges which count things are not negative, as they become if an item is subtracted
/// twice.
fn check_not_negative((request, metrics): Scrape<'_>, report: &mut Report) {
    for name in
        [WATCHERS, "etcd_debugging_mvcc_watch_stream_total", "etcd_server_proposals_pending"]
    {
        report.count(&[Rule::WrongGauge], 1);
        if let Some(value @ ..0) = metrics.gauges.get(name) {
            report.find_in(Rule::WrongGauge, &[request], format!("{name} is {value}"));
        }
    }
}

/// Checks that no counter falls between two scrapes of one process. Reports only the first.
fn check_counters((first, before): Scrape<'_>, (second, after): Scrape<'_>, report: &mut Report) {
    report.count(&[Rule::CallsMiscounted], before.counters.len());
    for (series, was) in &before.counters {
        // A series may disappear, as those of a removed peer do. But a missing series of gRPC means
        // 0.
        let is = match after.counters.get(series) {
            Some(value) => value,
            None if series.starts_with("grpc_") => &0,
            None => continue,
        };
        if is < was {
            let text = format!("{series} fell from {was} to {is} within one process");
            return report.find_in(Rule::CallsMiscounted, &[first, second], text);
        }
    }
}

/// Whether a scrape shows the revision of an empty store, while etcd may have been loading a leader's
/// snapshot. It resets the gauge first, and logs the snapshot when it is done.
fn may_show_reset_store(
    history: &History,
    internals: &Internals,
    (request, metrics): Scrape<'_>,
) -> bool {
    let faults = history.facts().faults.lasting.iter();
    // Only these can hold a member up between the two steps.
    let is_delay = |kind| {
        use FaultKind::{Disk, Hang, Pause, Processor, Stall};
        matches!(kind, Disk | Hang | Pause | Processor | Stall)
    };
    let delays = faults.filter(|it| {
        is_delay(it.fault.kind)
            && it.fault.members.contains(&request.member)
            && it.from <= request.completed
    });
    let until =
        delays.map(|it| it.felt_until).fold(request.completed, Time::max).after(TIMER_DELAY);
    let is_during = |&(member, at): &(MemberIndex, Time)| {
        member == request.member && (request.invoked..=until).contains(&at)
    };
    metrics.sum(REVISION) == Some(1) && internals.installs.iter().any(is_during)
}

/// Checks that the revision gauge lies between the revisions that the same process returned before
/// and after the scrape.
fn check_revision<'a>(
    (request, metrics): Scrape<'_>,
    mut answered: impl Iterator<Item = &'a Operation>,
    report: &mut Report,
) {
    // etcd's `debugging` metrics are not promised to exist.
    let Some(shown) = metrics.sum(REVISION) else { return };
    report.count(&[Rule::WrongGauge], 1);
    let contradicts = |operation: &'a Operation| {
        let reported = operation.revision()?;
        let is_behind = operation.precedes(request) && reported > shown;
        let is_ahead = request.precedes(operation) && reported < shown;
        (is_behind || is_ahead).then_some((operation, reported))
    };
    if let Some((operation, reported)) = answered.find_map(contradicts) {
        let order = if reported > shown { "before" } else { "after" };
        let text = format!(
            "{REVISION} is {shown}, but {operation} {order} the scrape returned revision {reported}"
        );
        report.find_in(Rule::WrongGauge, &[request, operation], text);
    }
}

/// The raft states that a process can have acted on during an operation, newest first. `began` is
/// when the process started. A real server acts on a state some time after it has logged the state,
/// and much later if a fault delays it.
pub(super) fn possible_states<'a>(
    history: &History,
    internals: &'a Internals,
    began: Time,
    operation: &Operation,
) -> Vec<&'a RaftState> {
    let member = operation.member;
    let mut from = operation.invoked;
    if internals.is_inferred {
        from = from.before(TIMER_DELAY);
        // Going from the newest fault to the oldest extends the period across overlapping faults.
        for lasting in history.facts().faults.lasting.iter().rev() {
            if lasting.fault.members.contains(&member) && from <= lasting.felt_until {
                from = from.min(lasting.from.before(TIMER_DELAY));
            }
        }
    }
    let states =
        &internals.raft[..internals.raft.partition_point(|it| it.at <= operation.completed)];
    let (before, since) = states.split_at(states.partition_point(|it| it.at < began));
    // The last state of the previous process is recorded when that process ends, which may be the
    // instant at which this one starts.
    let ended = before.iter().rfind(|it| it.member == member).map(|it| it.incarnation);
    let own = since.iter().rev().filter(|it| it.member == member && Some(it.incarnation) != ended);
    // The state before the first one of the operation was in effect when the operation began.
    let during = own.clone().take_while(|it| it.at >= from).count();
    own.take(during + 1).collect()
}

/// Checks the gauges about the leader against the raft states that the member can have had.
fn check_leadership((request, metrics): Scrape<'_>, states: &[&RaftState], report: &mut Report) {
    type Holds = fn(&RaftState) -> bool;
    let gauges: [(&str, Holds); 2] = [
        ("etcd_server_has_leader", |it| it.leader != 0),
        ("etcd_server_is_leader", |it| it.role == RaftRole::Leader),
    ];
    let Some(RaftState { role, leader, term, .. }) = states.first() else { return };
    for (name, holds) in gauges {
        report.count(&[Rule::WrongGauge], 1);
        let shown = metrics.sum(name);
        if states.iter().all(|it| shown != Some(holds(it).into())) {
            let shown = shown.map_or("missing".to_owned(), |value| value.to_string());
            let text = format!(
                "{name} is {shown}, but the member has the role {role:?} in term {term} with \
                 leader {leader:x}"
            );
            report.find_in(Rule::WrongGauge, &[request], text);
        }
    }
}

/// Checks that gauges agree with each other, and with the member's raft `state` before the scrape.
fn check_gauges((request, metrics): Scrape<'_>, state: &RaftState, report: &mut Report) {
    const COMMITTED: &str = "etcd_server_proposals_committed_total";
    // A series that is missing counts as 0.
    let shown = |name: &str| (name.to_owned(), metrics.sum(name).unwrap_or(0));
    let known = |what: &str, value: u64| (what.to_owned(), value as i64);
    let has_other_leader = ![0, state.identity].contains(&state.leader);
    // In each pair of named values, the first must not exceed the second.
    let ascending = [
        (known("the member's commit index", state.commit), shown(COMMITTED)),
        (shown("etcd_server_proposals_applied_total"), shown(COMMITTED)),
        (shown("etcd_debugging_mvcc_compact_revision"), shown(REVISION)),
        (
            shown("etcd_mvcc_db_total_size_in_use_in_bytes"),
            shown("etcd_mvcc_db_total_size_in_bytes"),
        ),
        (shown("etcd_debugging_mvcc_slow_watcher_total"), shown(WATCHERS)),
        (shown("grpc_server_handled_total"), shown("grpc_server_started_total")),
        (shown("etcd_server_has_leader"), shown("etcd_server_leader_changes_seen_total")),
        (
            known("the expected value for the member's own ID", 1),
            shown(&format!("etcd_server_id{{server_id={:x}}}", state.identity)),
        ),
        (
            known("the minimum for a follower of that peer", has_other_leader.into()),
            shown(&format!("etcd_network_peer_received_bytes_total{{From={:x}}}", state.leader)),
        ),
    ];
    report.count(&[Rule::WrongGauge], ascending.len());
    if let Some(((low, least), (high, value))) =
        ascending.iter().find(|((_, least), (_, value))| least > value)
    {
        let text = format!("{high} is {value}, but must be at least {low}, which is {least}");
        report.find_in(Rule::WrongGauge, &[request], text);
    }
}
