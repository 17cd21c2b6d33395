//! An observer of an election must learn of each proclamation that its member has acknowledged
//! (contract-api.md, section 10.3).

use std::collections::BTreeMap;

use detsim_record::{
    Blob, Body, ConcurrencyCall, History, MemberIndex, Observation, Operation, Outcome, Reply, Rule,
};

use crate::check::health::Health;
use crate::check::report::{Evidence, Report};
use crate::check::support::concurrency::requested;
use detsim_spec::describe;

/// A leader key's create revision and mod revision. Each change of an election increases them.
type Position = (i64, i64);

fn position(observation: &Observation) -> Position {
    (observation.kv.create_revision, observation.kv.mod_revision)
}

fn observed(operation: &Operation) -> Option<(&Operation, &Blob, &[Observation])> {
    match &operation.outcome {
        Some(Outcome::Ok(Reply { body: Body::Observed(all), .. })) => {
            Some((operation, requested(operation)?.name(), all))
        }
        _ => None,
    }
}

/// Checks all observers that were told anything.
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
            && let Some(Outcome::Ok(reply)) = &operation.outcome
        {
            let all = proclaimed.entry((operation.member, &contender.name)).or_default();
            all.push((operation, (*create_revision, reply.header.revision)));
        }
    }
    for (operation, name, all) in observers {
        for (by, own) in proclaimed.get(&(operation.member, name)).into_iter().flatten() {
            let due = by.completed.after(health.bounds.round());
            if all.first().is_none_or(|first| by.invoked < first.at) || due > operation.completed {
                continue;
            }
            let exemption = (health.delay(operation.member, by.invoked, due))
                .or_else(|| health.dead_connection(operation, due));
            if report.is_owed(Rule::Unobserved, exemption)
                && !all.iter().any(|it| it.at <= due && position(it) >= *own)
            {
                let (what, change) = (describe::operation(operation), describe::operation(by));
                let text = format!(
                    "{what} has not been notified of {change}, which the same member has \
                     acknowledged"
                );
                report.find(Rule::Unobserved, Evidence::of(&[by, operation]), text);
            }
        }
    }
}
