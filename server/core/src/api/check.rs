//! Validation of a request before it is proposed or served. The checks run in etcd's order, so a
//! request with several faults gets the same error. None of them reads the store.
//!
//! Sources: contract-api.md, sections 2.4 to 2.10 and 4. The size of a serialised proposal is
//! checked when it is proposed; preconditions on keys and leases are checked when it is applied.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{swap, take};

use super::ApiError;
use super::nesting::NESTED_MAX;
use crate::proto::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request as Op;

#[cfg(test)]
mod tests;

/// The largest TTL that a lease may be granted, in seconds: etcd's `MaxLeaseTTL`.
pub const TTL_SECONDS_MAX: i64 = 9_000_000_000;
/// Quota cost of a lease grant, in bytes: etcd's `leaseOverhead`.
pub const LEASE_GRANT_COST: u64 = 64;

/// Quota cost of a put in addition to its key and value, in bytes: etcd's `kvOverhead`.
const PUT_OVERHEAD: u64 = 256;

/// Checks a range.
///
/// # Errors
///
/// If the key is empty, or the sort order or target is unknown.
pub fn range(request: &pb::RangeRequest) -> Result<(), ApiError> {
    require_key(&request.key)?;
    if SortOrder::try_from(request.sort_order).is_err()
        || SortTarget::try_from(request.sort_target).is_err()
    {
        return Err(ApiError::InvalidSortOption);
    }
    Ok(())
}

/// Checks a streamed range, which must have no revision filters, and no explicit sort order other
/// than ascending keys.
///
/// # Errors
///
/// If `range` refuses it, or it has another order or a revision filter.
pub fn range_stream(request: &pb::RangeRequest) -> Result<(), ApiError> {
    range(request)?;
    let by_key = request.sort_target() == SortTarget::Key;
    match request.sort_order() {
        SortOrder::None => {}
        SortOrder::Ascend if by_key => {}
        _ => return Err(ApiError::RangeStreamSort),
    }
    if has_revision_filter(request) {
        return Err(ApiError::RangeStreamFilters);
    }
    Ok(())
}

/// Whether a range limits the create or mod revisions of the keys that it returns.
pub(crate) fn has_revision_filter(request: &pb::RangeRequest) -> bool {
    request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0
}

/// Checks a put.
///
/// # Errors
///
/// If the key is empty, or a value or a lease is given that the put also says to ignore.
pub fn put(request: &pb::PutRequest) -> Result<(), ApiError> {
    require_key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(ApiError::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(ApiError::LeaseProvided);
    }
    Ok(())
}

/// Checks a deletion.
///
/// # Errors
///
/// If the key is empty.
pub fn delete_range(request: &pb::DeleteRangeRequest) -> Result<(), ApiError> {
    require_key(&request.key)
}

/// Checks a lease grant.
///
/// # Errors
///
/// If the TTL exceeds `TTL_SECONDS_MAX`.
pub fn lease_grant(request: &pb::LeaseGrantRequest) -> Result<(), ApiError> {
    if request.ttl > TTL_SECONDS_MAX {
        return Err(ApiError::LeaseTtlTooLarge);
    }
    Ok(())
}

/// Checks a transaction. Each of its lists may have up to `max_ops` items (`--max-txn-ops`).
///
/// # Errors
///
/// If it is too long or nested too deeply, has an invalid part, or changes a key twice.
pub fn txn(request: &pb::TxnRequest, max_ops: usize) -> Result<(), ApiError> {
    txn_shape(request, max_ops, NESTED_MAX)?;
    // Look for duplicate keys only once the number of operations is known to be bounded.
    Changes::of(&request.success)?;
    Changes::of(&request.failure)?;
    Ok(())
}

/// Whether a transaction is served without a log entry: no put, no deletion and no nested
/// transaction in either branch.
pub fn is_read_only(request: &pb::TxnRequest) -> bool {
    branches(request).all(|op| matches!(op.request, Some(Op::RequestRange(_))))
}

/// Whether a read-only transaction may be answered from local state: every operation of both
/// branches is a serializable range.
pub fn is_serializable(request: &pb::TxnRequest) -> bool {
    branches(request)
        .all(|op| matches!(&op.request, Some(Op::RequestRange(range)) if range.serializable))
}

/// How many comparisons and operations a transaction has, with those of nested ones.
pub fn operations(request: &pb::TxnRequest) -> u64 {
    let each = |op: &pb::RequestOp| match &op.request {
        Some(Op::RequestTxn(nested)) => 1 + operations(nested),
        _ => 1,
    };
    request.compare.len() as u64 + branches(request).map(each).sum::<u64>()
}

/// Quota cost of a put, in bytes.
pub fn put_cost(request: &pb::PutRequest) -> u64 {
    version_cost(&request.key, &request.value)
}

/// Quota cost of one version of a key, in bytes.
pub fn version_cost(key: &[u8], value: &[u8]) -> u64 {
    PUT_OVERHEAD + key.len() as u64 + value.len() as u64
}

/// Quota cost of a transaction, in bytes: the cost of its more expensive branch. Only puts count.
pub fn txn_cost(request: &pb::TxnRequest) -> u64 {
    let cost = |ops: &[pb::RequestOp]| -> u64 {
        ops.iter()
            .map(|op| match &op.request {
                Some(Op::RequestPut(put)) => put_cost(put),
                Some(Op::RequestTxn(nested)) => txn_cost(nested),
                _ => 0,
            })
            .sum()
    };
    cost(&request.success).max(cost(&request.failure))
}

fn branches(request: &pb::TxnRequest) -> impl Iterator<Item = &pb::RequestOp> {
    request.success.iter().chain(&request.failure)
}

fn require_key(key: &[u8]) -> Result<(), ApiError> {
    if key.is_empty() { Err(ApiError::EmptyKey) } else { Ok(()) }
}

/// Checks a transaction's limits, and each operation in isolation. The limit for a nested
/// transaction is `max_ops` minus the length of its parent's longest list.
fn txn_shape(request: &pb::TxnRequest, max_ops: usize, levels_left: usize) -> Result<(), ApiError> {
    let levels_left = levels_left.checked_sub(1).ok_or(ApiError::TooManyOps)?;
    let longest = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left = max_ops.checked_sub(longest).ok_or(ApiError::TooManyOps)?;
    for compare in &request.compare {
        require_key(&compare.key)?;
    }
    for op in branches(request) {
        // etcd reports an empty operation as a missing key.
        match op.request.as_ref().ok_or(ApiError::KeyNotFound)? {
            Op::RequestRange(range_request) => range(range_request)?,
            Op::RequestPut(put_request) => put(put_request)?,
            Op::RequestDeleteRange(delete_request) => delete_range(delete_request)?,
            Op::RequestTxn(nested) => txn_shape(nested, left, levels_left)?,
        }
    }
    Ok(())
}

/// The keys that one branch puts and deletes, nested transactions included.
#[derive(Debug, Default)]
struct Changes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Deletes<'a>,
}

impl<'a> Changes<'a> {
    /// Fails if a key could be put twice, or put and deleted. The order of the three passes is
    /// etcd's and is visible: a nested put is compared with deletions of its own level and of
    /// *earlier* nested transactions only.
    fn of(ops: &'a [pb::RequestOp]) -> Result<Changes<'a>, ApiError> {
        let mut changes = Changes::default();
        for op in ops {
            if let Some(Op::RequestDeleteRange(delete)) = &op.request {
                changes.deletes.add(&delete.key, &delete.range_end);
            }
        }
        for op in ops {
            if let Some(Op::RequestTxn(nested)) = &op.request {
                changes.nest(Changes::of(&nested.success)?, Changes::of(&nested.failure)?)?;
            }
        }
        for op in ops {
            if let Some(Op::RequestPut(put)) = &op.request {
                changes.put(&put.key)?;
            }
        }
        Ok(changes)
    }

    fn put(&mut self, key: &'a [u8]) -> Result<(), ApiError> {
        if self.deletes.cover(key) || !self.puts.insert(key) {
            return Err(ApiError::DuplicateKey);
        }
        Ok(())
    }

    /// Merges both branches of a nested transaction. Only one of them can run, so they may put the
    /// same key.
    fn nest(&mut self, success: Changes<'a>, failure: Changes<'a>) -> Result<(), ApiError> {
        let puts = union(success.puts, failure.puts);
        let count_if_disjoint = self.puts.len() + puts.len();
        let is_deleted = self.deletes.cover_any(&puts);
        self.puts = union(take(&mut self.puts), puts);
        let is_put_twice = self.puts.len() < count_if_disjoint;
        if is_deleted || is_put_twice {
            return Err(ApiError::DuplicateKey);
        }
        self.deletes.extend(success.deletes);
        self.deletes.extend(failure.deletes);
        Ok(())
    }
}

/// Merges the smaller set into the larger. Otherwise each level of nesting would visit all keys
/// below it.
fn union<T: Ord>(one: BTreeSet<T>, other: BTreeSet<T>) -> BTreeSet<T> {
    let (mut larger, smaller) = if one.len() < other.len() { (other, one) } else { (one, other) };
    larger.extend(smaller);
    larger
}

/// A union of deleted keys and ranges; a range with `end <= start` is empty. Range ends are
/// compared literally, even `\0`, which elsewhere means "unbounded": etcd accepts a put together
/// with such a deletion from a lower key.
#[derive(Debug, Default)]
struct Deletes<'a> {
    keys: BTreeSet<&'a [u8]>,
    /// Disjoint ranges, as a map from start to end.
    ranges: BTreeMap<&'a [u8], &'a [u8]>,
}

impl<'a> Deletes<'a> {
    fn add(&mut self, key: &'a [u8], range_end: &'a [u8]) {
        if range_end.is_empty() {
            self.keys.insert(key);
        } else if key < range_end {
            self.add_range(key, range_end);
        }
    }

    /// Inserts a nonempty range, and merges it with the ranges that it overlaps or touches.
    fn add_range(&mut self, mut start: &'a [u8], mut end: &'a [u8]) {
        while let Some((&other, &other_end)) = self.ranges.range(..=end).next_back() {
            if other_end < start {
                break;
            }
            self.ranges.remove(other);
            start = start.min(other);
            end = end.max(other_end);
        }
        self.ranges.insert(start, end);
    }

    /// Adds the other deletions. Like `union`, it visits only the smaller of two collections.
    fn extend(&mut self, mut other: Deletes<'a>) {
        self.keys = union(take(&mut self.keys), other.keys);
        if self.ranges.len() < other.ranges.len() {
            swap(&mut self.ranges, &mut other.ranges);
        }
        for (start, end) in other.ranges {
            self.add_range(start, end);
        }
    }

    /// Whether any of the keys is deleted. Both branches give the same answer. The choice between
    /// them iterates over the smaller collection, so that many nested transactions do not take
    /// quadratic time.
    fn cover_any(&self, keys: &BTreeSet<&'a [u8]>) -> bool {
        if keys.len() < self.ranges.len() {
            return keys.iter().any(|key| self.cover(key));
        }
        !self.keys.is_disjoint(keys)
            || self.ranges.iter().any(|(&start, &end)| keys.range(start..end).next().is_some())
    }

    fn cover(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
            || self.ranges.range(..=key).next_back().is_some_and(|(_, end)| key < *end)
    }
}
