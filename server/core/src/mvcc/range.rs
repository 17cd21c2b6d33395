//! Range reads: `limit`, filters, sorting and counting as etcd combines them
//! (contract-api.md, section 2.4).

use std::borrow::Cow;

use super::change::Change;
use super::keys::KeyRange;
use super::ranking::Sort;
use super::state::StoreState;
use crate::api::ApiError;
use crate::api::check::has_revision_filter;
use crate::planted::Defect;
use crate::proto::etcdserverpb as pb;
use crate::proto::mvccpb::KeyValue;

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
    // As in etcd, filters, sorting and the limit apply after the keys are counted.
    let (mut visited, mut fetched) = (0, 0);
    let puts = state.live_range(range, revision, &mut visited).take(fetched_max);
    let is_filtered = has_revision_filter(request);
    let puts =
        puts.inspect(|_| fetched += 1).filter(|put| !is_filtered || passes_filters(request, put));
    let found;
    (found, response.more) = sort.first(state, puts, limit, units)?;
    *units += visited;
    response.count = fetched as i64;
    // If the walk stopped early, the census supplies the total.
    if fetched == fetched_max && counting == Counting::Range {
        let count = state.count(range, revision);
        *units += count.visited;
        response.count = count.live as i64;
    }
    let is_miscounted = response.more && state.defect.is(Defect::RangeCountLimited);
    if counting == Counting::Chunk || is_miscounted {
        response.count = found.len() as i64;
    }
    response.kvs.reserve_exact(found.len());
    for change in found {
        response.kvs.push(kv_for(state, request, &change, units)?);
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
