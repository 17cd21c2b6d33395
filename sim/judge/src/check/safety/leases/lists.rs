//! Infers the end of leases from lease listings. A member may lag, so a lease missing from its
//! listing has ended only if that process is known to have applied the grant.

use detsim_record::{Body, History, Operation};

use super::life::{End, Life};

/// Adds to each lease the first list that shows its end.
pub(super) fn add_ends<'a>(history: &'a History, lives: &mut [Life<'a>]) {
    let lists = history.operations.iter().filter_map(|list| match &list.reply()?.body {
        Body::LeaseLeases { ids } => Some((list, ids, last_agreement(history, list)?)),
        _ => None,
    });
    let lists: Vec<_> = lists.collect();
    for life in lives {
        let grant = life.renewals[0];
        let first = lists.iter().find(|(list, ids, agreed)| {
            (grant.id == agreed.id || grant.precedes(agreed))
                && list.completed <= life.until
                && !ids.contains(&life.id)
        });
        life.ends.extend(first.map(|it| End {
            operation: it.0,
            what: "does not list it",
            is_definite: false,
        }));
    }
}

/// The last linearizable request that the process which served a list had answered before it.
fn last_agreement<'a>(history: &'a History, list: &Operation) -> Option<&'a Operation> {
    let started = history.process_of(list)?.started;
    let earlier = history.operations[..list.id.0 as usize].iter().rev();
    earlier.take_while(|it| it.invoked >= started).find(|it| {
        it.member == list.member
            && it.call.is_linearizable()
            && it.reply().is_some()
            && it.precedes(list)
    })
}
