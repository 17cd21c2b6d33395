//! How much a run keeps in memory until it is judged, so that clients can end before that is more
//! than a machine has. An estimate, for it must be the same on every machine: it was held against
//! what processes took whose runs had between 500 and 25,000 operations.

use detsim_reports::record::{
    Body, Call, KeyValue, Operation, Outcome, Put, TxnOp, TxnOpReply, TxnReply, WatchMessage,
};

/// Clients end when a run keeps so many gigabytes.
pub const KEPT_MAX_GB: u64 = 2;

/// What an operation leaves behind in members' logs and states, in the history, and where that is
/// judged.
const OPERATION: u64 = 8 << 10;

/// Members hold a value in their logs, in their databases, and on their disks.
const COPIES: u64 = 12;

/// What a run keeps.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryUsage {
    bytes: u64,
    /// So many of its operations are counted.
    operations: usize,
}

impl MemoryUsage {
    /// Whether it is more than a run may keep.
    pub fn is_too_much(self) -> bool {
        self.bytes > KEPT_MAX_GB << 30
    }

    /// Counts operations that were asked since this was called last.
    pub fn asked(&mut self, operations: &[Operation]) {
        let new = &operations[self.operations..];
        self.bytes += new.iter().map(|it| OPERATION + COPIES * written(&it.call)).sum::<u64>();
        self.operations = operations.len();
    }

    /// Counts an answer. Its values are those that were written.
    pub fn answered(&mut self, outcome: &Outcome) {
        let Outcome::Ok(reply) = outcome else { return };
        let pairs = match &reply.body {
            Body::Range(reply) => reply.kvs.len(),
            Body::DeleteRange { prev_kvs, .. } => prev_kvs.len(),
            Body::Txn(reply) => pairs(reply),
            _ => 0,
        };
        self.bytes += (pairs * size_of::<KeyValue>()) as u64;
    }

    /// Counts a message on a watch, whose events may come with the pairs before them.
    pub fn watched(&mut self, message: &WatchMessage) {
        let events = message.events.len() * 2 * size_of::<KeyValue>();
        self.bytes += (size_of::<WatchMessage>() + events) as u64;
    }
}

/// How many bytes of values a request writes at most.
fn written(call: &Call) -> u64 {
    fn by(ops: &[TxnOp]) -> u64 {
        let of = |op: &TxnOp| match op {
            TxnOp::Put(Put { value, .. }) => value.0.len() as u64,
            TxnOp::Txn(txn) => by(&txn.success).max(by(&txn.failure)),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => 0,
        };
        ops.iter().map(of).sum()
    }
    match call {
        Call::Put(put) => put.value.0.len() as u64,
        Call::Txn(txn) => by(&txn.success).max(by(&txn.failure)),
        _ => 0,
    }
}

fn pairs(reply: &TxnReply) -> usize {
    let of = |reply: &TxnOpReply| match reply {
        TxnOpReply::Range { reply, .. } => reply.kvs.len(),
        TxnOpReply::DeleteRange { prev_kvs, .. } => prev_kvs.len(),
        TxnOpReply::Txn(reply) => pairs(reply),
        TxnOpReply::Put { .. } => 1,
    };
    reply.responses.iter().map(of).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use detsim_reports::record::{Blob, Txn};

    #[test]
    fn what_a_request_writes_is_what_its_larger_branch_does() {
        let put = |bytes: usize| Put { value: Blob::text(&"v".repeat(bytes)), ..Put::default() };
        assert_eq!(written(&Call::Put(put(7))), 7);
        let nested = Txn { success: vec![TxnOp::Put(put(30))], ..Txn::default() };
        let success = vec![TxnOp::Put(put(20))];
        let txn = Txn { success, failure: vec![TxnOp::Txn(nested)], ..Txn::default() };
        assert_eq!(written(&Call::Txn(Box::new(txn))), 30);
    }

    #[test]
    fn values_count_as_well_as_operations() {
        let mut kept = MemoryUsage { bytes: KEPT_MAX_GB << 30, operations: 0 };
        assert!(!kept.is_too_much());
        kept.watched(&WatchMessage::default());
        assert!(kept.is_too_much());
    }
}
