//! Entries whose transactions are nested deeper than `prost` reads. No client of this member gets
//! one into the log, but etcd commits as many levels as its `--max-txn-ops` says. They are read
//! level by level, so that all other messages keep the limit that guards the stack.

use bytes::Bytes;
use prost::Message;

use crate::proto::etcdserverpb as pb;

/// Four times what etcd commits unless it is told otherwise. Each level takes stack, here and
/// where it is applied.
const LEVELS_MAX: usize = 512;

/// An `InternalRaftRequest` whose transaction is not read yet.
#[derive(Message)]
struct Entry {
    #[prost(message, optional, tag = "100")]
    header: Option<pb::RequestHeader>,
    #[prost(bytes = "bytes", optional, tag = "6")]
    txn: Option<Bytes>,
}

/// A `TxnRequest` whose operations are not read yet.
#[derive(Message)]
struct Txn {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<pb::Compare>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    success: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    failure: Vec<Bytes>,
}

/// A `RequestOp`, as far as it is a transaction.
#[derive(Message)]
struct Op {
    #[prost(bytes = "bytes", optional, tag = "4")]
    txn: Option<Bytes>,
}

/// The request of an entry, if that is a transaction.
pub(super) fn decode(data: &Bytes) -> Option<pb::InternalRaftRequest> {
    let entry = Entry::decode(data.clone()).ok()?;
    let (header, txn) = (Some(entry.header?), Some(*txn(entry.txn?, LEVELS_MAX)?));
    Some(pb::InternalRaftRequest { header, txn, ..pb::InternalRaftRequest::default() })
}

fn txn(data: Bytes, levels: usize) -> Option<Box<pb::TxnRequest>> {
    let Txn { compare, success, failure } = Txn::decode(data).ok()?;
    let (success, failure) = (ops(success, levels)?, ops(failure, levels)?);
    Some(Box::new(pb::TxnRequest { compare, success, failure }))
}

fn ops(unread: Vec<Bytes>, levels: usize) -> Option<Vec<pb::RequestOp>> {
    let mut ops = Vec::new();
    for data in unread {
        ops.push(match Op::decode(data.clone()).ok()?.txn {
            Some(nested) => {
                let nested = txn(nested, levels.checked_sub(1)?)?;
                pb::RequestOp { request: Some(pb::request_op::Request::RequestTxn(nested)) }
            }
            None => pb::RequestOp::decode(data).ok()?,
        });
    }
    Some(ops)
}
