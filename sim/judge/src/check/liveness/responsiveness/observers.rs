//! An observer of an election must learn of each proclamation that its member has acknowledged
//! (contract-api.md, section 10.3).

use std::collections::BTreeMap;

use detsim_record::{
    Blob, Body, ConcurrencyCall, History, MemberIndex, Observation, Operation, Rule,
};

use crate::check::health::{Health, Needs};
use crate::check::liveness::{self, Obligation};
use crate::check::report::Report;
use crate::check::support::concurrency::requested;

/// A leader key's create revision and mod revision. Each change of an election increases them.
type Position = (i64, i64);

/// Where an observed value is in the sequence of its election's values.
fn position(observation: &Observation) -> Position {
    (observation.kv.create_revision, observation.kv.mod_revision)
}

/// An answered `Observe` call, with the name of its election and what it received.
fn observed(operation: &Operation) -> Option<(&Operation, &Blob, &[Observation])> {
    let Body::Observed(all) = operation.body()? else { return None };
    Some((operation, requested(operation)?.name(), all))
}

/// Checks all observers that have received at least one response.
pub(super) fn check(history: &History, health: &Health<'_>, report: &mut Report) {
    let observers: Vec<_> = history.operations.iter().filter_map(observed).collect();
    if observers.is_empty() {
        return;
    }
    // The acknowledged proclamations, by the member that has applied them, and the election.
    let mut proclaimed: BTreeMap<(MemberIndex, &Blob), Vec<(&Operation, Position)>> =
        BTreeMap::new();
    for operation in &history.operations {
        if let Some(ConcurrencyCall::Proclaim { contender, create_revision, .. }) =
            requested(operation)
            && let Some(reply) = operation.reply()
        {
            let all = proclaimed.entry((operation.member, &contender.name)).or_default();
            all.push((operation, (*create_revision, reply.header.revision)));
        }
    }
    for (operation, name, all) in observers {
        let Some(first) = all.first() else { continue };
        let proclamations = proclaimed.get(&(operation.member, name)).into_iter().flatten();
        for (by, proclaimed_at) in proclamations.filter(|(by, _)| first.at <= by.invoked) {
            let from = by.completed;
            // The wait ends with the first observation of this proclamation or of a later one.
            let until = all
                .iter()
                .find(|it| position(it) >= *proclaimed_at)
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
