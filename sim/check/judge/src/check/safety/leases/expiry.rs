//! Checks that a lease that is not renewed expires in time, provided that a leader can serve.

use std::collections::BTreeSet;
use std::time::Duration;

use detsim_record::{Awaited, Body, History, Operation, Rule, Time};

use super::lifetime::{Lifetime, Sighting};
use crate::check::health::{Health, Needs};
use crate::check::liveness::{self, Obligation};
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
    lifetimes: &[Lifetime<'_>],
    health: &Health<'_>,
    report: &mut Report,
) {
    for lifetime in lifetimes {
        for sighting in &lifetime.sightings {
            check_sighting(lifetime, sighting, health, report);
        }
    }
    let Some((from, operation, listed)) = last_list(history) else { return };
    let sighting = Sighting { operation, what: "still lists the lease" };
    // The list is checked for the leases that were granted before the wait, and are not known to
    // have ended.
    for lifetime in lifetimes.iter().filter(|lifetime| {
        lifetime.until == Time::NEVER
            && lifetime.grant.completed <= from
            && lifetime.ends.iter().all(|end| !end.is_definite)
    }) {
        if listed.contains(&lifetime.id) {
            check_sighting(lifetime, &sighting, health, report);
        } else {
            report.count(&[Rule::ExpiredLate], 1);
        }
    }
}

/// Checks that a lease could still exist when a response showed it alive.
fn check_sighting(
    lifetime: &Lifetime<'_>,
    sighting: &Sighting<'_>,
    health: &Health<'_>,
    report: &mut Report,
) {
    let Sighting { operation, what } = *sighting;
    let from = lifetime.last_renewal(operation.invoked, operation.id, health);
    let lasts = health.bounds.lease_life(lifetime.ttl);
    if operation.invoked <= from.after(lasts) {
        return report.count(&[Rule::ExpiredLate], 1);
    }
    let fact = format!(
        "{what}, although it was sent {} ms after the last renewal of lease {}, whose TTL is {} s",
        operation.invoked.since(from).as_millis(),
        lifetime.id,
        lifetime.ttl.as_secs()
    );
    // A new leader renews all leases, so after a recovery the lease may live for its whole time
    // again.
    let obligation = Obligation {
        rule: Rule::ExpiredLate,
        operation,
        needs: Needs::Quorum,
        from,
        until: operation.invoked,
        allowed: Some(lasts),
        grace: lasts,
        fact,
    };
    liveness::check([obligation], health, report);
}

/// The longest remaining TTL that a healthy leader can report for a lease. `None` if it is not
/// known when the TTL last began, or if the member may have been unhealthy since then.
pub(super) fn longest_remaining(
    lifetime: &Lifetime<'_>,
    answer: &Operation,
    health: &Health<'_>,
) -> Option<Duration> {
    // Any renewal that was invoked before the response arrived may have restarted the TTL.
    let renewed = lifetime.last_renewal(answer.completed, answer.id, health);
    if answer.invoked <= renewed
        || health.excuse(answer.member, Needs::Quorum, renewed, answer.completed).is_some()
    {
        return None;
    }
    Some(renewed.after(health.bounds.lease_life(lifetime.ttl)).since(answer.invoked))
}
