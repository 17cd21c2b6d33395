//! Checks that a lease that is not renewed expires in time, provided that a leader can serve.

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_record::{Awaited, Body, History, Operation, Rule, Time};

use super::life::{LeaseObservation, Life};
use crate::check::health::{Health, Needs};
use crate::check::liveness::{self, Unmet};
use crate::check::report::Report;

/// The last list of leases that the runner got while it waited for expiries at the end of the run:
/// when the wait began, the request, and the listed IDs.
fn last_list(history: &History) -> Option<(Time, &Operation, BTreeSet<i64>)> {
    let wait = history.waits.iter().rfind(|it| it.what == Awaited::Expiry)?;
    let mut during = history.operations.iter().rev().filter(|it| it.invoked >= wait.from);
    during.find_map(|operation| match operation.body()? {
        Body::LeaseLeases { ids } => Some((wait.from, operation, ids.iter().copied().collect())),
        _ => None,
    })
}

/// Checks each response that shows a lease alive, and the list of leases at the end of the run.
pub(super) fn check(
    history: &History,
    lives: &[Life<'_>],
    health: &Health<'_>,
    report: &mut Report,
) {
    for life in lives {
        life.signs.iter().for_each(|sign| check_sign(life, sign, health, report));
    }
    let Some((from, operation, listed)) = last_list(history) else { return };
    let sign = LeaseObservation { operation, what: "still lists the lease" };
    for life in lives.iter().filter(|life| {
        life.until == Time::NEVER
            && life.renewals[0].completed <= from
            && life.ends.iter().all(|end| !end.is_definite)
    }) {
        match listed.contains(&life.id) {
            true => check_sign(life, &sign, health, report),
            false => report.count(&[Rule::ExpiredLate], 1),
        }
    }
}

/// Checks that a lease could still exist when a response showed it alive.
fn check_sign(
    life: &Life<'_>,
    sign: &LeaseObservation<'_>,
    health: &Health<'_>,
    report: &mut Report,
) {
    let LeaseObservation { operation, what, .. } = *sign;
    let from = life.last_renewal_before(operation, health);
    let lasts = health.bounds.lease_life(life.ttl);
    if operation.invoked <= from.after(lasts) {
        return report.count(&[Rule::ExpiredLate], 1);
    }
    let fact = format!(
        "{what}, although it was sent {} ms after the last renewal of lease {}, whose TTL is {} s",
        operation.invoked.since(from).as_millis(),
        life.id,
        life.ttl.as_secs()
    );
    // A new leader renews all leases, so after a recovery the lease may live for its whole time
    // again.
    let unmet = Unmet {
        rule: Rule::ExpiredLate,
        operation,
        needs: Needs::Quorum,
        from,
        until: operation.invoked,
        allowed: Some(lasts),
        grace: lasts,
        fact,
    };
    liveness::check([unmet], health, report);
}

/// The longest remaining TTL that a healthy leader can report for a lease. `None` if it is not
/// known when the TTL last began.
pub(super) fn longest_remaining(
    life: &Life<'_>,
    answer: &Operation,
    health: &Health<'_>,
) -> Option<Duration> {
    let at_end = Operation {
        invoked: answer.completed,
        call: answer.call.clone(),
        outcome: None,
        ..*answer
    };
    let renewed =
        Some(life.last_renewal_before(&at_end, health)).filter(|it| *it < answer.invoked)?;
    let excuse = health.excuse(answer.member, Needs::Quorum, (renewed, answer.completed));
    excuse
        .is_none()
        .then(|| renewed.after(health.bounds.lease_life(life.ttl)).since(answer.invoked))
}
