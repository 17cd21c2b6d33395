//! Infers the end of leases from lists of leases. A member may lag, so a lease that is missing from
//! its list has ended only if that process is known to have applied the grant.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use detsim_record::{Body, History, Operation};

use super::lifetime::{End, Lifetime};
use crate::check::support::sorted;

/// Adds to each lease the first list that shows that it has ended.
///
/// The lists are read in order, and each lease is in one of three collections meanwhile. It waits
/// in `not_yet_granted` until its grant is invoked. It is then in `listed` if the last list had its
/// ID, and in `unlisted` otherwise. It is dropped once it has an end, or its ID is granted again.
pub(super) fn add_ends<'a>(history: &'a History, lifetimes: &mut [Lifetime<'a>]) {
    let mut not_yet_granted = Vec::from_iter(lifetimes);
    not_yet_granted.sort_by_key(|lifetime| Reverse(lifetime.grant.invoked));
    // To save time, a lease that was in the last list is examined again only when a list lacks it.
    let mut listed = BTreeMap::<i64, Vec<&mut Lifetime<'a>>>::new();
    let mut unlisted = Vec::new();
    let mut last = Cow::Borrowed(&[][..]);
    for list in &history.operations {
        let Some(Body::LeaseLeases { ids }) = list.body() else { continue };
        // The process has applied `applied`, and everything that was acknowledged before it.
        let Some(applied) = last_linearizable(history, list) else { continue };
        while let Some(granted) = not_yet_granted.pop_if(|it| it.grant.invoked <= list.invoked) {
            unlisted.push(granted);
        }
        let ids = sorted(ids);
        unlisted.extend(dropped(&last, &ids).iter().filter_map(|id| listed.remove(id)).flatten());
        for lifetime in
            std::mem::take(&mut unlisted).into_iter().filter(|it| list.invoked <= it.until)
        {
            let grant = lifetime.grant;
            if ids.binary_search(&lifetime.id).is_ok() {
                listed.entry(lifetime.id).or_default().push(lifetime);
            } else if (grant.id == applied.id || grant.precedes(applied))
                && list.completed <= lifetime.until
            {
                lifetime.ends.push(End {
                    operation: list,
                    what: "does not list the lease",
                    is_definite: false,
                });
            } else {
                unlisted.push(lifetime);
            }
        }
        last = ids;
    }
}

/// The last linearizable request that the same process had answered before it served `list`.
fn last_linearizable<'a>(history: &'a History, list: &Operation) -> Option<&'a Operation> {
    let started = history.process_of(list)?.started;
    let earlier = history.operations_before(list.id).iter().rev();
    earlier.take_while(|it| it.invoked >= started).find(|earlier_call| {
        earlier_call.member == list.member
            && earlier_call.call.is_linearizable()
            && earlier_call.has_succeeded()
            && earlier_call.precedes(list)
    })
}

/// The IDs that are in `last` but not in `next`. Both lists are sorted, long and nearly equal, so
/// equal halves are skipped.
fn dropped(last: &[i64], next: &[i64]) -> Vec<i64> {
    match last {
        _ if last == next => Vec::new(),
        [] | [_] => last.iter().copied().filter(|id| next.binary_search(id).is_err()).collect(),
        _ => {
            let (low, high) = last.split_at(last.len() / 2);
            let (below, above) = next.split_at(next.partition_point(|id| *id < high[0]));
            [dropped(low, below), dropped(high, above)].concat()
        }
    }
}
