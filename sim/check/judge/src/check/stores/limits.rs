//! Handles members with limits of their own: a different `--max-txn-ops`, or those that only detcd
//! has. The model has one set of limits, so operations that a member answered by another limit are
//! rewritten for the model.

use detsim_record::{Body, Call, History, Operation, Outcome, Reply};
use detsim_spec::limits::exceeds_own_limit;
use detsim_spec::model::{Model, Refusal};
use detsim_spec::outcomes::{Completion, completion};

use super::Store;
use super::view::blank;

/// Rewrites a store's effects as if every process had the model's limits.
pub(super) fn unify(store: &mut Store<'_>) {
    let history = &store.effects().history;
    for operation in
        Vec::from_iter(history.operations.iter().filter_map(|it| translated(history, it)))
    {
        let history = store.effects_mut().history.to_mut();
        let position = history.position(operation.id);
        history.operations[position] = operation;
    }
}

/// The replacement for an operation whose outcome followed from its process's own limit. `None` if
/// the operation needs no replacement.
fn translated(history: &History, operation: &Operation) -> Option<Operation> {
    let own = || history.process_of(operation).map(|it| &it.settings);
    match (&operation.call, completion(operation)) {
        (call, Completion::Refused(Refusal::TooManyOps)) => {
            let process = history.process_of(operation)?;
            let is_lower = process.settings.max_txn_ops < history.settings.max_txn_ops;
            let is_right = exceeds_own_limit(process, call)
                || (is_lower
                    && Model::new(&process.settings).refusals(call).contains(&Refusal::TooManyOps));
            if !is_right {
                return None;
            }
            // The model would accept the transaction, so it must not see the refusal.
            let mut blanked = operation.clone();
            blank(&mut blanked);
            Some(blanked)
        }
        (&Call::LeaseGrant { ttl_s: requested, .. }, Completion::Answered(reply)) => {
            let Body::LeaseGrant { id, ttl_s: granted } = reply.body else { return None };
            let ttl_s = requested.max(history.settings.lease_ttl_min_s);
            if granted <= ttl_s || granted != own()?.lease_ttl_min_s {
                return None;
            }
            // The process raised the TTL to its own minimum, so put in the model's TTL.
            let reply = Reply { header: reply.header, body: Body::LeaseGrant { id, ttl_s } };
            Some(Operation { outcome: Some(Outcome::Ok(reply)), ..operation.clone() })
        }
        _ => None,
    }
}

/// Whether a process may report `known_s` as the TTL of a lease that was granted with `granted_s`.
/// Each process raises a TTL to its own minimum, when it applies the grant and when it starts.
pub(in crate::check) fn may_have_ttl(history: &History, granted_s: i64, known_s: i64) -> bool {
    let mut minima = history.processes.iter().map(|it| it.settings.lease_ttl_min_s);
    known_s == granted_s || known_s > granted_s && minima.any(|it| it == known_s)
}
