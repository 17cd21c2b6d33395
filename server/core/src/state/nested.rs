//! Entries whose transactions are nested too deeply for `api::nesting`. This member never proposes
//! one, but etcd commits as many levels as its `--max-txn-ops` allows. They are decoded level by
//! level into a flat list and processed without recursion, so no depth can overflow the stack.
//!
//! `Entry`, `Txn` and `Op` repeat field numbers of the definitions in `server/proto`, and must stay
//! in step with them.

use std::collections::VecDeque;

use bytes::Bytes;
use prost::Message;

use crate::api::{ApiError, check};
use crate::mvcc::Store;
use crate::proto::etcdserverpb as pb;
use pb::request_op::Request;

/// An `InternalRaftRequest` whose transaction is not decoded yet.
#[derive(Message)]
struct Entry {
    #[prost(message, optional, tag = "100")]
    header: Option<pb::RequestHeader>,
    #[prost(bytes = "bytes", optional, tag = "6")]
    txn: Option<Bytes>,
}

/// A `TxnRequest` whose operations are not decoded yet.
#[derive(Message)]
struct Txn {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<pb::Compare>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    success: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    failure: Vec<Bytes>,
}

/// The nested-transaction field of a `RequestOp`.
#[derive(Message)]
struct Op {
    #[prost(bytes = "bytes", optional, tag = "4")]
    txn: Option<Bytes>,
}

/// A transaction and all that are nested in it, each after its parent.
#[derive(Clone, Debug, PartialEq)]
pub struct DeepTxn(Vec<NestedNode>);

#[derive(Clone, Debug, PartialEq)]
struct NestedNode {
    compare: Vec<pb::Compare>,
    success: Vec<Step>,
    failure: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq)]
enum Step {
    /// A range, a put or a delete.
    Leaf(pb::RequestOp),
    /// The transaction at this position of the list.
    Nested(usize),
}

impl DeepTxn {
    /// Decodes an entry, if it is a transaction.
    pub(super) fn decode(data: &Bytes) -> Option<(pb::RequestHeader, DeepTxn)> {
        let entry = Entry::decode(data.clone()).ok()?;
        let mut nodes = Vec::new();
        let mut unread = VecDeque::from([entry.txn?]);
        while let Some(data) = unread.pop_front() {
            let Txn { compare, success, failure } = Txn::decode(data).ok()?;
            let mut step = |data: Bytes| match Op::decode(data.clone()).ok()?.txn {
                Some(nested) => {
                    unread.push_back(nested);
                    // Its position follows the finished nodes, this one and those queued before it.
                    Some(Step::Nested(nodes.len() + unread.len()))
                }
                None => pb::RequestOp::decode(data).ok().map(Step::Leaf),
            };
            let success = success.into_iter().map(&mut step).collect::<Option<_>>()?;
            let failure = failure.into_iter().map(&mut step).collect::<Option<_>>()?;
            nodes.push(NestedNode { compare, success, failure });
        }
        Some((entry.header?, DeepTxn(nodes)))
    }

    /// The quota cost, computed like `check::txn_cost`.
    pub(super) fn cost(&self) -> u64 {
        let mut costs = vec![0; self.0.len()];
        for (position, node) in self.0.iter().enumerate().rev() {
            let of_step = |step: &Step| match step {
                Step::Leaf(pb::RequestOp { request: Some(Request::RequestPut(put)) }) => {
                    check::put_cost(put)
                }
                Step::Leaf(_) => 0,
                Step::Nested(child) => costs[*child],
            };
            let of_branch = |steps: &[Step]| steps.iter().map(of_step).sum::<u64>();
            costs[position] = of_branch(&node.success).max(of_branch(&node.failure));
        }
        costs[0]
    }

    /// A flat transaction that needs the same permissions: all comparisons and operations.
    pub(super) fn all_paths(&self) -> pb::TxnRequest {
        let mut flat = pb::TxnRequest::default();
        for node in &self.0 {
            flat.compare.extend_from_slice(&node.compare);
            for step in node.success.iter().chain(&node.failure) {
                if let Step::Leaf(op) = step {
                    flat.success.push(op.clone());
                }
            }
        }
        flat
    }

    /// A flat transaction with the same effect on this store. One always exists, because
    /// comparisons at all levels see the state before the first operation.
    pub(super) fn taken_path(&self, store: &Store) -> Result<pb::TxnRequest, ApiError> {
        let mut flat = pb::TxnRequest::default();
        let mut pending = vec![&Step::Nested(0)];
        while let Some(step) = pending.pop() {
            match step {
                Step::Leaf(op) => flat.success.push(op.clone()),
                Step::Nested(position) => {
                    let NestedNode { compare, success, failure } = &self.0[*position];
                    let test = pb::TxnRequest { compare: compare.clone(), ..Default::default() };
                    let holds = store.read_txn(&test)?.succeeded;
                    pending.extend(if holds { success } else { failure }.iter().rev());
                }
            }
        }
        Ok(flat)
    }
}
