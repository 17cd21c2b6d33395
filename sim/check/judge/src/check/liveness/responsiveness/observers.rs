//! An observer of an election must learn of each proclamation that its member has acknowledged
//! (contract-api.md, section 10.3).

use std::collections::BTreeMap;

use detsim_record::{Blob, Body, ConcurrencyCall, History, MemberIndex, Operation, Rule};

use crate::check::health::{Health, Needs};
use crate::check::liveness::{self, Obligation};
use crate::check::report::Report;

/// The place of a value among those of its election, as `Observation::position` returns it.
type Position = (i64, i64);

/// Checks all observers that have received at least one response.
pub(super) fn check(history: &History, health: &Health<'_>, report: &mut Report) {
    // The acknowledged proclamations, by the member that has applied them, and the election.
    let mut proclaimed: BTreeMap<(MemberIndex, &Blob), Vec<(&Operation, Position)>> =
        BTreeMap::new();
    for operation in &history.operations {
        if let Some(ConcurrencyCall::Proclaim { contender, create_revision, .. }) =
            operation.concurrency_call()
            && let Some(reply) = operation.reply()
        {
            let all = proclaimed.entry((operation.member, &contender.name)).or_default();
            all.push((operation, (*create_revision, reply.header.revision)));
        }
    }
    for operation in &history.operations {
        let Some(Body::Observed(all)) = operation.body() else { continue };
        let Some((call, first)) = operation.concurrency_call().zip(all.first()) else { continue };
        let proclamations = proclaimed.get(&(operation.member, call.name())).into_iter().flatten();
        // Only the first response proves that the observer was registered.
        for (by, position) in proclamations.filter(|(by, _)| first.at <= by.invoked) {
            let from = by.completed;
            // The wait ends with the first observation of this proclamation or of a later one.
            let until = all
                .iter()
                .find(|it| it.position() >= *position)
                .map_or(operation.completed, |it| it.at);
            let allowed = health.bounds.round();
            if until <= from.after(allowed) {
                report.count(&[Rule::Unobserved], 1);
                continue;
            }
            let fact = format!(
                "has not been notified of {by}, although the same member has acknowledged that \
                 proclamation"
            );
            let obligation = Obligation {
                rule: Rule::Unobserved,
                operation,
                needs: Needs::Member,
                from,
                until,
                allowed: Some(allowed),
                grace: allowed,
                fact,
            };
            liveness::check([obligation], health, report);
        }
    }
}
