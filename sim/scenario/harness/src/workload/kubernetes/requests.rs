//! The requests that an API server of Kubernetes sends: objects are keys, their resource version is
//! the modification revision, and every write compares it.

use detsim_record::{
    Blob, Body, Call, Compare, DeleteRange, KeyValue, Outcome, Put, Range, Reply, Target, TxnOp,
    TxnOpReply,
};

use crate::workload::write_or_read;

/// The position of a list between two of its pages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub last_key: Blob,
    /// The revision of the first page, at which all later pages are read.
    pub revision: i64,
}

/// A page of a list. Without a cursor it is the first, which is read at the latest revision.
pub fn page(prefix: &Blob, limit: i64, cursor: Option<&Cursor>) -> Call {
    let mut range = Range { limit, ..Range::with_prefix(prefix) };
    if let Some(cursor) = cursor {
        range.key = Blob([cursor.last_key.0.as_ref(), b"\0"].concat().into());
        range.revision = cursor.revision;
    }
    Call::Range(range)
}

/// Creates an object that does not exist.
pub fn create(key: &Blob, value: Blob, lease: i64) -> Call {
    let put = Put { key: key.clone(), value, lease, ..Put::default() };
    Call::txn(vec![Compare::equal(key.clone(), Target::Mod(0))], vec![TxnOp::Put(put)], Vec::new())
}

/// Updates an object if it is unchanged, otherwise reads it.
pub fn update(key: &Blob, value: Blob, revision: i64) -> Call {
    write_or_read(key, Target::Mod(revision), TxnOp::Put(Put::new(key.clone(), value)))
}

/// Deletes an object if it is unchanged, otherwise reads it.
pub fn delete(key: &Blob, revision: i64) -> Call {
    write_or_read(key, Target::Mod(revision), TxnOp::DeleteRange(DeleteRange::key(key.clone())))
}

/// Writes the record of compactions if it has this version, and otherwise reads it.
pub fn record_compaction(key: &Blob, version: i64, revision: i64) -> Call {
    let value = Blob::text(&revision.to_string());
    write_or_read(key, Target::Version(version), TxnOp::Put(Put::new(key.clone(), value)))
}

/// How a conditional write ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write succeeded at this revision.
    Done(i64),
    /// The comparison failed. `current` is `None` if the object does not exist, or if the write was
    /// a creation, which does not read it.
    Conflict { current: Option<KeyValue>, revision: i64 },
    /// The write failed, or its outcome is unknown.
    Lost,
}

/// Classifies the outcome of a conditional write.
pub fn wrote(outcome: &Outcome) -> WriteOutcome {
    let Outcome::Ok(reply) = outcome else { return WriteOutcome::Lost };
    let revision = reply.header.revision;
    match &reply.body {
        Body::Txn(txn) if txn.succeeded => WriteOutcome::Done(revision),
        Body::Txn(txn) => {
            let current = match txn.responses.first() {
                Some(TxnOpReply::Range { reply, .. }) => reply.kvs.first().cloned(),
                _ => None,
            };
            WriteOutcome::Conflict { current, revision }
        }
        // Every conditional write is a transaction, so any other reply says nothing about it.
        _ => WriteOutcome::Lost,
    }
}

/// The keys that a read has found. `None` if the read failed.
pub fn found(outcome: &Outcome) -> Option<&[KeyValue]> {
    let Outcome::Ok(Reply { body: Body::Range(range), .. }) = outcome else { return None };
    Some(&range.kvs)
}
