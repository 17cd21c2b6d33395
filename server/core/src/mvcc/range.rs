//! Range reads: `limit`, filters, sorting and counting as etcd combines them
//! (contract-api.md, section 2.4).

use std::borrow::Cow;

use super::change::Change;
use super::keys::KeyRange;
use super::state::StoreState;
use crate::api::ApiError;
use crate::api::check::has_revision_filter;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::mvccpb::KeyValue;

/// How a request wants its keys ordered.
#[derive(Clone, Copy)]
struct Sort {
    order: SortOrder,
    target: SortTarget,
}

impl Sort {
    fn of(request: &pb::RangeRequest) -> Result<Sort, ApiError> {
        let order = SortOrder::try_from(request.sort_order);
        let target = SortTarget::try_from(request.sort_target);
        let (Ok(order), Ok(target)) = (order, target) else {
            return Err(ApiError::InvalidSortOption);
        };
        Ok(Sort { order, target })
    }

    /// Whether `limit` applies before sorting. For compatibility with etcd, it also does when there
    /// is a sort target but no order; only the resulting page is sorted then.
    fn limits_first(self) -> bool {
        self.order == SortOrder::None || self.is_by_key_ascending()
    }

    /// Whether the index already yields the keys in the requested order.
    fn is_by_key_ascending(self) -> bool {
        self.target == SortTarget::Key && self.order != SortOrder::Descend
    }

    /// Sorts `found`, which must be in key order. Ties keep that order. Only the first `wanted`
    /// items are guaranteed to be sorted.
    fn apply(
        self,
        state: &StoreState,
        found: &mut Vec<&Change>,
        wanted: usize,
        units: &mut u64,
    ) -> Result<(), ApiError> {
        match self.target {
            _ if self.is_by_key_ascending() => {}
            // Only a descending order reaches this arm. Keys are unique, so there are no ties.
            SortTarget::Key => self.sort_by_fields(found, wanted, |put| (put.key(), put.key())),
            SortTarget::Version => {
                self.sort_by_fields(found, wanted, |put| (put.head().version, put.key()))
            }
            SortTarget::Create => {
                self.sort_by_fields(found, wanted, |put| (put.head().create_revision, put.key()))
            }
            SortTarget::Mod => {
                self.sort_by_fields(found, wanted, |put| (put.head().mod_revision, put.key()))
            }
            SortTarget::Value => {
                let read = found.iter().map(|put| Ok((state.read(put, units)?.value, *put)));
                let mut read = read.collect::<Result<Vec<_>, ApiError>>()?;
                self.sort_by_fields(&mut read, wanted, |(value, put)| (value.clone(), put.key()));
                *found = read.into_iter().map(|(_, change)| change).collect();
            }
        }
        Ok(())
    }

    /// Moves the first `wanted` items of the order to the front, sorted. `fields` gives an item's
    /// sort target and its key. The key breaks ties, and ascends even if the order descends.
    fn sort_by_fields<'k, T, F: Ord>(
        self,
        found: &mut [T],
        wanted: usize,
        fields: impl Fn(&T) -> (F, &'k [u8]),
    ) {
        let compare = |a: &T, b: &T| {
            let (a, a_key) = fields(a);
            let (b, b_key) = fields(b);
            let by_target = if self.order == SortOrder::Descend { b.cmp(&a) } else { a.cmp(&b) };
            by_target.then_with(|| a_key.cmp(b_key))
        };
        if wanted >= found.len() {
            found.sort_by(compare);
        } else if wanted == 1 {
            // Locks and elections want one key of many.
            let first = (0..found.len()).min_by(|a, b| compare(&found[*a], &found[*b]));
            found.swap(0, first.expect("there are more than are wanted"));
        } else {
            let (first, ..) = found.select_nth_unstable_by(wanted, compare);
            first.sort_by(compare);
        }
    }
}

/// Whether a put is within the request's bounds on revisions. A bound of 0 means none.
fn passes_filters(request: &pb::RangeRequest, change: &Change) -> bool {
    let within =
        |value: i64, min: i64, max: i64| (min == 0 || value >= min) && (max == 0 || value <= max);
    let head = change.head();
    within(head.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && within(head.create_revision, request.min_create_revision, request.max_create_revision)
}

/// Which keys the `count` of a response includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Counting {
    /// The number of keys in the range, whatever the limit and the filters.
    Range,
    /// The number of keys in the response, for a chunk of a stream.
    Chunk,
}

/// The most keys that a request takes from the index before it sorts them. The limit cannot end the
/// walk if a revision filter may drop keys, or if the sort may move later keys to the front.
pub(super) fn fetched_max(request: &pb::RangeRequest) -> usize {
    let limits_first =
        Sort::of(request).is_ok_and(Sort::limits_first) && !has_revision_filter(request);
    match usize::try_from(request.limit) {
        // The census counts the keys without a walk.
        _ if request.count_only => 0,
        // One extra key shows whether the response must set `more`.
        Ok(limit @ 1..) if limits_first => limit.saturating_add(1),
        _ => usize::MAX,
    }
}

/// Answers a range request. Adds its cost in visited keys and file reads to `units` (see `cost`).
pub(super) fn range(
    state: &StoreState,
    request: &pb::RangeRequest,
    counting: Counting,
    units: &mut u64,
) -> Result<pb::RangeResponse, ApiError> {
    if request.range_end.is_empty() {
        *units += 1;
        let Lookup { mut response, put } = look_up(state, request)?;
        if let Some(put) = put {
            response.kvs = vec![kv_for(state, request, &put, units)?];
        }
        return Ok(response);
    }
    let sort = Sort::of(request)?;
    let revision = state.readable(request.revision)?;
    let range = KeyRange::new(&request.key, &request.range_end);
    let mut response = pb::RangeResponse { header: state.header(), ..Default::default() };

    let limit = if request.limit > 0 { request.limit as usize } else { usize::MAX };
    let fetched_max = fetched_max(request);
    let fetched: Vec<_> = state.live_range(range, revision, units).take(fetched_max).collect();
    let mut found: Vec<&Change> = fetched.iter().map(|change| &**change).collect();
    response.count = found.len() as i64;
    // If the walk stopped early, the census supplies the total.
    if found.len() == fetched_max && counting == Counting::Range {
        let count = state.count(range, revision);
        *units += count.visited;
        response.count = count.live as i64;
    }

    // As in etcd, filters, sorting and the limit apply after the keys are counted.
    if has_revision_filter(request) {
        found.retain(|change| passes_filters(request, change));
    }
    sort.apply(state, &mut found, limit, units)?;
    if found.len() > limit {
        found.truncate(limit);
        response.more = true;
    }
    let is_miscounted = response.more && state.defect.is(Defect::RangeCountLimited);
    if counting == Counting::Chunk || is_miscounted {
        response.count = found.len() as i64;
    }
    response.kvs.reserve_exact(found.len());
    for change in found {
        response.kvs.push(kv_for(state, request, change, units)?);
    }
    Ok(response)
}

/// The answer to a range request for one key, before any value is read.
pub(super) struct Lookup<'a> {
    /// The response, still without its key-value pair.
    pub response: pb::RangeResponse,
    /// The put whose pair the response must return, if any.
    pub put: Option<Cow<'a, Change>>,
}

/// Looks up the one key of a range request.
pub(super) fn look_up<'a>(
    state: &'a StoreState,
    request: &pb::RangeRequest,
) -> Result<Lookup<'a>, ApiError> {
    // One key needs no sorting, but an unknown sort option is still an error.
    Sort::of(request)?;
    let put = state.live_at(&request.key, state.readable(request.revision)?);
    let count = put.is_some().into();
    Ok(Lookup {
        response: pb::RangeResponse { header: state.header(), count, ..Default::default() },
        put: put.filter(|put| !request.count_only && passes_filters(request, put)),
    })
}

/// A put's key-value pair, without the value if the request wants only keys.
#[inline]
fn kv_for(
    state: &StoreState,
    request: &pb::RangeRequest,
    change: &Change,
    units: &mut u64,
) -> Result<KeyValue, ApiError> {
    if !request.keys_only {
        return state.read(change, units);
    }
    let mut kv = change.key_only();
    if state.defect.is(Defect::RangeKeysOnlyLease) {
        kv.lease = 0;
    }
    Ok(kv)
}

/// Checks a range in a transaction before anything is executed. A standalone range takes every
/// negative revision for the current one. Here, as in etcd, a negative revision fails as compacted
/// if it is below the compacted revision, which is -1 before the first compaction.
pub(super) fn check_in_txn(state: &StoreState, request: &pb::RangeRequest) -> Result<(), ApiError> {
    Sort::of(request)?;
    match request.revision {
        0 => Ok(()),
        revision if revision > state.revision => Err(ApiError::FutureRevision),
        revision if revision < state.compact_revision => Err(ApiError::Compacted),
        _ => Ok(()),
    }
}
