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
    outcomes: Vec<bool>,
    walked: usize,
}

impl Path {
    /// All comparisons are made against the state before the transaction.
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

    /// Whether the transaction that is entered next succeeded.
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
    all(request.compare.iter().map(|compare| holds(state, compare, units)))
}

/// Like `Iterator::all`, but also stops at the first error.
fn all(mut outcomes: impl Iterator<Item = Result<bool, ApiError>>) -> Result<bool, ApiError> {
    outcomes.find(|outcome| *outcome != Ok(true)).unwrap_or(Ok(true))
}

fn holds(state: &StoreState, compare: &pb::Compare, units: &mut u64) -> Result<bool, ApiError> {
    let holds_for = |kv: KeyValue| satisfies(compare, ordering(compare, &kv));
    let is_of_value = compare.target == i32::from(CompareTarget::Value);
    // A missing key compares as zeros, except that every comparison of its value fails.
    let missing = || Ok(!is_of_value && holds_for(KeyValue::default()));
    let mut read_units = 0;
    let mut present = |change: &Change| {
        if is_of_value {
            Ok(holds_for(state.read(change, &mut read_units)?))
        } else {
            Ok(holds_for(change.head().to_kv(Bytes::new(), Bytes::new())))
        }
    };
    let outcome = match KeyRange::new(&compare.key, &compare.range_end) {
        KeyRange::One(key) => {
            *units += 1;
            state.live(key).map_or_else(missing, present)
        }
        range => {
            let mut found = state.live_range(range, state.revision, units).peekable();
            if found.peek().is_none() {
                missing()
            } else {
                all(found.map(|change| present(&change)))
            }
        }
    };
    *units += read_units;
    outcome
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
pub(super) fn check(
    state: &StoreState,
    request: &pb::TxnRequest,
    path: &mut Path,
    lessor: &Lessor,
) -> Result<(), ApiError> {
    let mut ranges = Ok(());
    walk(request, path, &mut |operation| match operation {
        Request::RequestPut(put) => check_put(state, put, lessor),
        Request::RequestRange(range) if ranges.is_ok() => {
            ranges = range::check_in_txn(state, range);
            if state.checks_puts_first { Ok(()) } else { ranges }
        }
        _ => Ok(()),
    })?;
    ranges
}

/// Visits the puts, ranges and deletions on the taken path, until one gives an error.
fn walk(
    request: &pb::TxnRequest,
    path: &mut Path,
    visit: &mut impl FnMut(&Request) -> Result<(), ApiError>,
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

fn check_put(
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

/// Serves a read-only transaction.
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
