//! Infers the end of leases from lease listings. A member may lag, so a lease missing from its
//! listing has ended only if that process is known to have applied the grant.

use std::cmp::Reverse;

use detsim_record::{Body, History, Operation};

use super::life::{End, Life};

/// Adds to each lease the first list that shows its end.
pub(super) fn add_ends<'a>(history: &'a History, lives: &mut [Life<'a>]) {
    let mut coming = Vec::from_iter(lives);
    coming.sort_by_key(|life| Reverse(life.renewals[0].invoked));
    // Only leases that were in the last list stay here, so a list costs about its own length.
    let mut open: Vec<&mut Life<'a>> = Vec::new();
    for list in &history.operations {
        let Some(Body::LeaseLeases { ids }) = list.reply().map(|it| &it.body) else { continue };
        let Some(agreed) = last_agreement(history, list) else { continue };
        open.extend(std::iter::from_fn(|| {
            coming.pop_if(|it| it.renewals[0].invoked <= list.invoked)
        }));
        let mut ids = ids.clone();
        ids.sort_unstable();
        open.retain_mut(|life| {
            let grant = life.renewals[0];
            let is_missing = ids.binary_search(&life.id).is_err()
                && (grant.id == agreed.id || grant.precedes(agreed))
                && list.completed <= life.until;
            if is_missing {
                life.ends.push(End {
                    operation: list,
                    what: "does not list it",
                    is_definite: false,
                });
            }
            !is_missing && list.invoked <= life.until
        });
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
