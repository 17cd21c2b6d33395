//! What members tell those who monitor them agrees with what their clients see.
//!
//! Within a process no counter decreases, which is Prometheus' definition of one. Its counts of
//! calls and its revision lie between what clients had seen before a scrape, and what they saw
//! after it. A member that has no leader says so, and fails the health checks that need a quorum
//! (contract-api.md, sections 8.3 and 8.5).

#[cfg(test)]
mod tests;

use detsim_record::{
    Body, Call, CheckReport, History, Internals, MemberIndex, Metrics, Operation, PerMember,
    RaftRole, RaftState, Time,
};

use crate::check::Checker;
use crate::check::report::{Evidence, Report};
use crate::check::support::describe;
use crate::check::support::processes::Processes;

const REVISION: &str = "etcd_debugging_mvcc_current_revision";

/// A scrape that one process has answered.
type Scrape<'a> = (&'a Operation, &'a Metrics);

/// Checks the pages that members have served. `internals` must not be inferred.
pub(in crate::check) fn check(history: &History, internals: Option<&Internals>) -> CheckReport {
    let mut report = Report::new(Checker::Monitoring);
    for member in history.members.indices() {
        let processes = Processes::of(history, member);
        let own = || history.operations.iter().filter(|it| it.member == member);
        let calls: Vec<&Operation> = own().filter(|it| method(&it.call).is_some()).collect();
        let mut last: Option<Scrape<'_>> = None;
        for page in own().filter(|it| matches!(it.call, Call::Http { .. })) {
            let (Some(reply), Some(began)) = (page.reply(), processes.serving(page)) else {
                continue;
            };
            let roles = internals.map(|it| roles(it, member, (began, page))).unwrap_or_default();
            let Body::Metrics(metrics) = &reply.body else {
                health(page, &roles, &mut report);
                continue;
            };
            let scrape = (page, &**metrics);
            if let Some(last) = last.filter(|(it, _)| began <= it.invoked && precedes(it, page)) {
                counters(last, scrape, &mut report);
            }
            last = Some(scrape);
            counts(scrape, began, &calls, &mut report);
            let answered = calls.iter().filter(|it| processes.serving(it) == Some(began));
            revision(scrape, answered.copied(), &mut report);
            leadership(scrape, &roles, &mut report);
        }
    }
    report.summarize("calls-miscounted", "scrapes of metrics");
    report.summarize("healthy-without-leader", "passed health checks that need a leader");
    if internals.is_none() {
        report.not_checked("monitoring: who leads, because the world shows no internals");
    }
    report.finish()
}

fn precedes(one: &Operation, other: &Operation) -> bool {
    one.completed < other.invoked
}

/// The gRPC method of a call that the harness never makes without recording it.
fn method(call: &Call) -> Option<&'static str> {
    match call {
        Call::Put(_) => Some("Put"),
        Call::Txn(_) => Some("Txn"),
        Call::DeleteRange(_) => Some("DeleteRange"),
        Call::Range(range) if !range.streamed => Some("Range"),
        _ => None,
    }
}

fn counters((first, before): Scrape<'_>, (second, after): Scrape<'_>, report: &mut Report) {
    report.count(&["counter-decreased"], before.counters.len());
    for (series, was) in &before.counters {
        // A series may end, as those of a removed peer do. One of gRPC's is left out while it is 0.
        let is = after.counters.get(series).unwrap_or(if series.starts_with("grpc_") {
            &0
        } else {
            was
        });
        if is < was {
            let text = format!("{series} fell from {was} to {is} within one process");
            return report.safety("counter-decreased", Evidence::of(&[first, second]), text);
        }
    }
}

/// A process that `began` then has counted each success that it had reported, and no more than it
/// can have had.
fn counts((page, metrics): Scrape<'_>, began: Time, calls: &[&Operation], report: &mut Report) {
    report.count(&["calls-miscounted"], 1);
    for name in ["Put", "Txn", "DeleteRange", "Range"] {
        let calls = || calls.iter().filter(|it| method(&it.call) == Some(name));
        let is_certain = |it: &Operation| it.invoked >= began && precedes(it, page);
        let least = calls().filter(|it| is_certain(it) && it.reply().is_some()).count() as i64;
        let most = calls().filter(|it| it.completed >= began && !precedes(page, it)).count() as i64;
        for selector in [
            format!("grpc_server_started_total{{grpc_method={name}}}"),
            format!("grpc_server_handled_total{{grpc_method={name},grpc_code=OK}}"),
        ] {
            let counted = metrics.sum(&selector).unwrap_or(0);
            if !(least..=most).contains(&counted) {
                let text = format!(
                    "{selector} is {counted}, but clients had seen {least} such calls succeed, and \
                     had made {most}"
                );
                return report.safety("calls-miscounted", Evidence::of(&[page]), text);
            }
        }
    }
}

/// The revision lies between those in the headers of the same process.
fn revision<'a>(
    (page, metrics): Scrape<'_>,
    mut answered: impl Iterator<Item = &'a Operation>,
    report: &mut Report,
) {
    // etcd's `debugging` metrics are not promised to exist.
    let Some(shown) = metrics.sum(REVISION) else { return };
    report.count(&["revision-gauge"], 1);
    let contradicts = |it: &'a Operation| {
        let told = it.reply()?.header.revision;
        (precedes(it, page) && told > shown || precedes(page, it) && told < shown)
            .then_some((it, told))
    };
    if let Some((operation, told)) = answered.find_map(contradicts) {
        let order = if told > shown { "before" } else { "after" };
        let call = describe::operation(operation);
        let text = format!("{REVISION} is {shown}, but {call} {order} it had revision {told}");
        report.safety("revision-gauge", Evidence::of(&[page, operation]), text);
    }
}

/// The raft states that a process, which `began` then, has had at any time of an operation.
fn roles<'a>(
    internals: &'a Internals,
    member: MemberIndex,
    (began, operation): (Time, &Operation),
) -> Vec<&'a RaftState> {
    let states =
        &internals.raft[..internals.raft.partition_point(|it| it.at <= operation.completed)];
    let own = states.iter().rev().take_while(|it| it.at >= began).filter(|it| it.member == member);
    let during = own.clone().take_while(|it| it.at >= operation.invoked).count();
    own.take(during + 1).collect()
}

fn leadership((page, metrics): Scrape<'_>, roles: &[&RaftState], report: &mut Report) {
    type Holds = fn(&RaftState) -> bool;
    let gauges: [(&str, Holds); 2] = [
        ("etcd_server_has_leader", |it| it.leader != 0),
        ("etcd_server_is_leader", |it| it.role == RaftRole::Leader),
    ];
    for (name, holds) in gauges.into_iter().filter(|_| !roles.is_empty()) {
        report.count(&["leader-gauge"], 1);
        let shown = metrics.sum(name);
        if roles.iter().all(|it| shown != Some(holds(it).into())) {
            let RaftState { role, leader, term, .. } = roles[0];
            let shown = shown.map_or("missing".to_owned(), |value| value.to_string());
            let text =
                format!("{name} is {shown} in a {role:?} of term {term} with leader {leader:x}");
            report.safety("leader-gauge", Evidence::of(&[page]), text);
        }
    }
}

/// A health check has passed.
fn health(page: &Operation, roles: &[&RaftState], report: &mut Report) {
    let Call::Http { path } = &page.call else { return };
    if !needs_leader(path) || roles.is_empty() {
        return;
    }
    report.count(&["healthy-without-leader"], 1);
    if roles.iter().all(|it| it.leader == 0) {
        let text = format!("{path} passed, though the member had no leader at any time of it");
        report.safety("healthy-without-leader", Evidence::of(&[page]), text);
    }
}

/// Whether a health check includes a linearizable read.
fn needs_leader(target: &str) -> bool {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let lacks = |setting| query.split('&').all(|it| it != setting);
    match path {
        "/health" => lacks("serializable=true"),
        "/readyz" | "/readyz/linearizable_read" => lacks("exclude=linearizable_read"),
        _ => false,
    }
}
