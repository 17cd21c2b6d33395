//! Finds out whether an application still had its lease while it held a resource. If the lease had
//! ended, the application merely noticed too late. If the lease was alive, the locking itself has
//! failed.

use std::collections::BTreeSet;

use detsim_record::{Call, Command, History, Internals, Tenure, Time};
use detsim_spec::requests::leases_of;

/// The lease with which an application held a resource.
#[derive(Clone, Copy)]
pub(super) struct HeldLease {
    pub id: i64,
    pub is_alive: bool,
}

/// The holder's lease, and its state at `at`. If the application was using several leases when it
/// acquired the resource, a lease that has ended is preferred. `None` if it was using no live
/// lease at that time.
pub(super) fn of_holder(
    history: &History,
    internals: Option<&Internals>,
    tenure: &Tenure<'_>,
    at: Time,
) -> Option<HeldLease> {
    let mut used = BTreeSet::new();
    for operation in history.operations.iter().take_while(|it| it.invoked <= tenure.from) {
        let is_own = tenure.app.clients.contains(&operation.client);
        // Leases that earlier processes of the application used do not protect this process.
        let mut ends =
            tenure.app.host.into_iter().flat_map(|it| history.facts().processes.ends(it));
        if is_own && !ends.any(|ended| (operation.invoked..tenure.from).contains(&ended)) {
            used.extend(leases_of(&operation.call));
            used.extend(
                operation.concurrency_call().and_then(|it| it.contender()).map(|it| it.lease),
            );
        }
    }
    used.retain(|id| is_alive(history, internals, *id, tenure.from));
    used.into_iter()
        .map(|id| HeldLease { id, is_alive: is_alive(history, internals, id, at) })
        .min_by_key(|lease| lease.is_alive)
}

/// Whether a lease exists at `at` according to the raft log. If no entry is about the lease by
/// then, whether its last acknowledged TTL reaches beyond `at`. In that case a later request to
/// revoke the lease counts as its end, whatever the outcome.
fn is_alive(history: &History, internals: Option<&Internals>, lease: i64, at: Time) -> bool {
    let log = internals.iter().flat_map(|it| &it.committed).filter(|it| it.at <= at);
    let logged = log.rev().find_map(|entry| match entry.command {
        Command::Client(Call::LeaseGrant { id, .. }) if id == lease => Some(true),
        Command::Client(Call::LeaseRevoke { id }) | Command::LeaseExpired { id } if id == lease => {
            Some(false)
        }
        _ => None,
    });
    if let Some(exists) = logged {
        return exists;
    }
    for operation in history.operations.iter().rev().filter(|it| it.invoked <= at) {
        if operation.call == (Call::LeaseRevoke { id: lease }) {
            return false;
        }
        if let Some((id, ttl)) = operation.renewal()
            && id == lease
        {
            return at < operation.invoked.after(ttl);
        }
    }
    false
}
