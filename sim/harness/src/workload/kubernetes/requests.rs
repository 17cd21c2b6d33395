//! The requests that an API server of Kubernetes sends: objects are keys, their resource version is
//! the modification revision, and every write compares it.

use detsim_record::{
    Blob, Body, Call, Compare, DeleteRange, KeyValue, Operator, Outcome, Put, Range, Target, Txn,
    TxnOp, TxnOpReply,
};

use crate::workload::generator::prefix_end;

/// One object, linearizable.
pub(super) fn get(key: &Blob) -> Range {
    Range { key: key.clone(), ..Range::default() }
}

/// All objects below a prefix.
pub(super) fn all(prefix: &Blob) -> Range {
    Range { key: prefix.clone(), range_end: prefix_end(prefix), ..Range::default() }
}

/// A page of a list. The first is read at the latest revision; later ones continue after the last
/// key, at the same revision.
pub(super) fn page(prefix: &Blob, limit: i64, after: Option<(&Blob, i64)>) -> Call {
    let first = Range { limit, ..all(prefix) };
    Call::Range(match after {
        None => first,
        Some((last, revision)) => {
            let key = Blob([last.0.as_ref(), b"\0"].concat().into());
            Range { key, revision, ..first }
        }
    })
}

/// Creates an object that does not exist.
pub(super) fn create(key: &Blob, value: Blob, lease: i64) -> Call {
    let put = Put { key: key.clone(), value, lease, ..Put::default() };
    txn(Target::Mod(0), key, TxnOp::Put(put), Vec::new())
}

/// Updates an object if it is unchanged, otherwise reads it.
pub(super) fn update(key: &Blob, value: Blob, revision: i64) -> Call {
    let put = Put { key: key.clone(), value, ..Put::default() };
    txn(Target::Mod(revision), key, TxnOp::Put(put), vec![TxnOp::Range(get(key))])
}

/// Deletes an object if it is unchanged, otherwise reads it.
pub(super) fn delete(key: &Blob, revision: i64) -> Call {
    let delete = DeleteRange { key: key.clone(), ..DeleteRange::default() };
    txn(Target::Mod(revision), key, TxnOp::DeleteRange(delete), vec![TxnOp::Range(get(key))])
}

/// Writes the record of compactions, if it has this version; else reads it.
pub(super) fn record_compaction(key: &Blob, version: i64, revision: i64) -> Call {
    let value = Blob::text(&revision.to_string());
    let put = Put { key: key.clone(), value, ..Put::default() };
    txn(Target::Version(version), key, TxnOp::Put(put), vec![TxnOp::Range(get(key))])
}

fn txn(target: Target, key: &Blob, success: TxnOp, failure: Vec<TxnOp>) -> Call {
    let compare =
        Compare { key: key.clone(), range_end: Blob::default(), operator: Operator::Equal, target };
    Call::Txn(Box::new(Txn { compare: vec![compare], success: vec![success], failure }))
}

/// How a conditional write ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    /// It succeeded at this revision.
    Done(i64),
    /// The comparison failed. Holds the current object, if requested, and the response's revision.
    Conflict(Option<KeyValue>, i64),
    /// It failed, or its outcome is unknown.
    Lost,
}

/// Classifies the outcome of a conditional write.
pub(super) fn wrote(outcome: &Outcome) -> WriteOutcome {
    let Outcome::Ok(reply) = outcome else { return WriteOutcome::Lost };
    let revision = reply.header.revision;
    match &reply.body {
        Body::Txn(txn) if txn.succeeded => WriteOutcome::Done(revision),
        Body::Txn(txn) => WriteOutcome::Conflict(
            txn.responses.first().and_then(|response| match response {
                TxnOpReply::Range { reply, .. } => reply.kvs.first().cloned(),
                _ => None,
            }),
            revision,
        ),
        _ => WriteOutcome::Lost,
    }
}

/// What a get found. `None` when it failed.
pub(super) fn found(outcome: &Outcome) -> Option<Option<KeyValue>> {
    match outcome {
        Outcome::Ok(reply) => match &reply.body {
            Body::Range(body) => Some(body.kvs.first().cloned()),
            _ => None,
        },
        _ => None,
    }
}
