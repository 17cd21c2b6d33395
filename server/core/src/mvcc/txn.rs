//! Selects the branches that a transaction takes, and validates their operations before any of them
//! runs (contract-api.md, section 2.8).

use std::cmp::Ordering;

use bytes::Bytes;

use super::change::Change;
use super::keys::KeyRange;
use super::range::{self, Counting};
use super::state::StoreState;
use crate::api::ApiError;
use crate::api::check::is_read_only;
use crate::lease::Lessor;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::mvccpb::KeyValue;

/// The outcomes of a transaction and of those nested in its taken path, in execution order.
#[derive(Debug, Default)]
pub(super) struct Path {
    /// Whether the comparisons of each transaction held.
    outcomes: Vec<bool>,
    /// How many of the outcomes `enter` has returned since the last `rewind`.
    walked: usize,
}

impl Path {
    /// Decides all outcomes before any operation runs. As in etcd, even a nested transaction's
    /// comparisons see the state before the outermost one.
    pub fn evaluate(
        state: &StoreState,
        request: &pb::TxnRequest,
        units: &mut u64,
    ) -> Result<Path, ApiError> {
        let mut path = Path::default();
        path.add(state, request, units)?;
        Ok(path)
    }

    fn add(
        &mut self,
        state: &StoreState,
        request: &pb::TxnRequest,
        units: &mut u64,
    ) -> Result<(), ApiError> {
        let succeeded = succeeds(state, request, units)?;
        self.outcomes.push(succeeded);
        for op in branch(request, succeeded) {
            if let Some(Request::RequestTxn(nested)) = &op.request {
                self.add(state, nested, units)?;
            }
        }
        Ok(())
    }

    /// Advances to the next transaction on the path, and returns whether it succeeded.
    pub fn enter(&mut self) -> bool {
        self.walked += 1;
        self.outcomes[self.walked - 1]
    }

    /// Goes back to the outermost transaction.
    pub fn rewind(&mut self) {
        self.walked = 0;
    }
}

/// The operations that a transaction with this outcome executes.
pub(super) fn branch(request: &pb::TxnRequest, succeeded: bool) -> &[pb::RequestOp] {
    if succeeded { &request.success } else { &request.failure }
}

/// Whether all comparisons of a transaction hold. Fails only if a value cannot be read.
pub(super) fn succeeds(
    state: &StoreState,
    request: &pb::TxnRequest,
    units: &mut u64,
) -> Result<bool, ApiError> {
    for compare in &request.compare {
        if !holds(state, compare, units)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a comparison holds for every key of its range. A range without keys compares like a
/// missing key.
fn holds(state: &StoreState, compare: &pb::Compare, units: &mut u64) -> Result<bool, ApiError> {
    let range = KeyRange::new(&compare.key, &compare.range_end);
    if let KeyRange::One(key) = range {
        *units += 1;
        return holds_for(state, compare, state.live(key), units);
    }
    let mut visited = 0;
    // This outcome stands only if the range has no keys.
    let mut outcome = holds_for(state, compare, None, units);
    for put in state.live_range(range, state.revision, &mut visited) {
        outcome = holds_for(state, compare, Some(&put), units);
        if outcome != Ok(true) {
            break;
        }
    }
    *units += visited;
    outcome
}

/// Whether a comparison holds for a key with this current version, or for a missing key.
fn holds_for(
    state: &StoreState,
    compare: &pb::Compare,
    put: Option<&Change>,
    units: &mut u64,
) -> Result<bool, ApiError> {
    let is_of_value = compare.target() == CompareTarget::Value;
    let kv = match put {
        Some(put) if is_of_value => state.read(put, units)?,
        Some(put) => put.head().to_kv(Bytes::new(), Bytes::new()),
        // A missing key compares as zeros, except that every comparison of its value fails.
        None if is_of_value => return Ok(false),
        None => KeyValue::default(),
    };
    Ok(satisfies(compare, ordering(compare, &kv)))
}

/// Compares the stored field with the operand. An operand for another target counts as zero.
fn ordering(compare: &pb::Compare, kv: &KeyValue) -> Ordering {
    let Ok(target) = CompareTarget::try_from(compare.target) else {
        // As in etcd, an unknown target compares as equal.
        return Ordering::Equal;
    };
    match (target, &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(given))) => kv.version.cmp(given),
        (CompareTarget::Version, _) => kv.version.cmp(&0),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(given))) => {
            kv.create_revision.cmp(given)
        }
        (CompareTarget::Create, _) => kv.create_revision.cmp(&0),
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(given))) => kv.mod_revision.cmp(given),
        (CompareTarget::Mod, _) => kv.mod_revision.cmp(&0),
        (CompareTarget::Value, Some(TargetUnion::Value(given))) => kv.value.cmp(given),
        (CompareTarget::Value, _) => kv.value[..].cmp(&[]),
        (CompareTarget::Lease, Some(TargetUnion::Lease(given))) => kv.lease.cmp(given),
        (CompareTarget::Lease, _) => kv.lease.cmp(&0),
    }
}

fn satisfies(compare: &pb::Compare, ordering: Ordering) -> bool {
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering == Ordering::Equal,
        Ok(CompareResult::Greater) => ordering == Ordering::Greater,
        Ok(CompareResult::Less) => ordering == Ordering::Less,
        Ok(CompareResult::NotEqual) => ordering != Ordering::Equal,
        // As in etcd, a comparison with an unknown operator holds.
        Err(_) => true,
    }
}

/// Checks everything on the taken path that could fail, against the state before the transaction.
/// The first operation that fails gives the error, except that etcd 3.5 reports a failing put
/// before any failing range.
///
/// The check walks `path` from its start, and leaves it at its end.
pub(super) fn check(
    state: &StoreState,
    request: &pb::TxnRequest,
    path: &mut Path,
    lessor: &Lessor,
) -> Result<(), ApiError> {
    if state.checks_puts_first {
        walk(request, path, &|operation| match operation {
            Request::RequestPut(put) => check_put(state, put, lessor),
            // The second walk checks the ranges.
            _ => Ok(()),
        })?;
        path.rewind();
    }
    walk(request, path, &|operation| match operation {
        Request::RequestPut(put) => check_put(state, put, lessor),
        Request::RequestRange(range) => range::check_in_txn(state, range),
        // A deletion is valid in every state, and `walk` itself descends into transactions.
        _ => Ok(()),
    })
}

/// Visits the puts, ranges and deletions on the taken path, until one gives an error.
fn walk(
    request: &pb::TxnRequest,
    path: &mut Path,
    visit: &impl Fn(&Request) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    for op in branch(request, path.enter()) {
        match &op.request {
            Some(Request::RequestTxn(nested)) => walk(nested, path, visit)?,
            Some(operation) => visit(operation)?,
            None => {}
        }
    }
    Ok(())
}

/// Checks that the key exists if the put keeps a part of it, and then that the lease exists.
pub(super) fn check_put(
    state: &StoreState,
    request: &pb::PutRequest,
    lessor: &Lessor,
) -> Result<(), ApiError> {
    let needs_previous = request.ignore_value || request.ignore_lease;
    if needs_previous && state.live(&request.key).is_none() {
        return Err(ApiError::KeyNotFound);
    }
    if request.lease != 0 && !lessor.exists(request.lease) {
        return Err(ApiError::LeaseNotFound);
    }
    Ok(())
}

/// Serves a read-only transaction, which has only ranges and nests no other transaction.
pub(super) fn read(
    state: &StoreState,
    request: &pb::TxnRequest,
    units: &mut u64,
) -> Result<pb::TxnResponse, ApiError> {
    assert!(is_read_only(request), "the caller applies a transaction that writes");
    let succeeded = succeeds(state, request, units)?;
    let ops = branch(request, succeeded);
    let ranges = ops.iter().filter_map(|op| match &op.request {
        Some(Request::RequestRange(range)) => Some(range),
        _ => None,
    });
    for request in ranges.clone() {
        range::check_in_txn(state, request)?;
    }
    let mut responses = Vec::with_capacity(ops.len());
    for request in ranges {
        let response = range::range(state, request, Counting::Range, units)?;
        responses.push(pb::ResponseOp { response: Some(Response::ResponseRange(response)) });
    }
    Ok(pb::TxnResponse { header: state.header(), succeeded, responses })
}
