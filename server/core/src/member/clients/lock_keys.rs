//! The keys that represent a lock or an election, and the requests that read and change them.

use bytes::Bytes;

use crate::lease::LeaseId;
use crate::proto::etcdserverpb as pb;
use crate::state::Command;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request as Op;

/// The key range of all contenders for `name`: the prefix `name/`. The byte `0` follows `/`.
pub fn keys_of(name: &[u8]) -> (Bytes, Bytes) {
    ([name, b"/"].concat().into(), [name, b"0"].concat().into())
}

/// Whether a key is in `keys_of(name)`. Called for every write, so it does not allocate.
pub fn is_key_of(name: &[u8], key: &[u8]) -> bool {
    key.strip_prefix(name).is_some_and(|rest| rest.starts_with(b"/"))
}

/// A request for the oldest key under `name`, whose owner holds the lock or leads the election.
pub fn oldest_of(name: &[u8]) -> pb::RangeRequest {
    let (key, range_end) = keys_of(name);
    pb::RangeRequest {
        key,
        range_end,
        limit: 1,
        sort_order: SortOrder::Ascend as i32,
        sort_target: SortTarget::Create as i32,
        ..pb::RangeRequest::default()
    }
}

/// A request for the newest key under `name` that was created before the revision `created`.
///
/// A `max_create_revision` of 0 would mean no limit. It does not occur, because `created` belongs
/// to a key, and the first write to a store makes revision 2.
pub fn predecessor_of(name: &[u8], created: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        sort_order: SortOrder::Descend as i32,
        max_create_revision: created - 1,
        ..oldest_of(name)
    }
}

/// Compares a key's create revision with `revision`; 0 means that the key does not exist.
pub fn compare_created(key: Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Create as i32,
        key,
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..pb::Compare::default()
    }
}

/// Wraps operations for a branch of a transaction.
pub fn ops(all: impl IntoIterator<Item = Op>) -> Vec<pb::RequestOp> {
    all.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect()
}

/// Deletes a key if its create revision is still `created`.
pub fn leave(key: Bytes, created: i64) -> Command {
    let delete = pb::DeleteRangeRequest { key: key.clone(), ..pb::DeleteRangeRequest::default() };
    Command::Txn(pb::TxnRequest {
        compare: vec![compare_created(key, created)],
        success: ops([Op::RequestDeleteRange(delete)]),
        failure: Vec::new(),
    })
}

/// Writes a new value if the key's create revision is still `created`.
pub fn proclaim(key: Bytes, created: i64, value: Bytes, lease: LeaseId) -> Command {
    let put = pb::PutRequest { key: key.clone(), value, lease, ..pb::PutRequest::default() };
    Command::Txn(pb::TxnRequest {
        compare: vec![compare_created(key, created)],
        success: ops([Op::RequestPut(put)]),
        failure: Vec::new(),
    })
}

/// The operation that reads one key.
pub fn get_op(key: Bytes) -> Op {
    Op::RequestRange(pb::RangeRequest { key, ..pb::RangeRequest::default() })
}
