//! Estimates the memory that a run retains until it is checked, so that the clients can stop before
//! the machine runs out. The real usage cannot be used, because a run must behave the same on every
//! machine.

use detsim_record::{
    Body, Call, KeyValue, Operation, Outcome, Txn, TxnOp, TxnOpReply, TxnReply, WatchMessage,
};

/// A run is ended early when it retains this many gigabytes.
pub const KEPT_MAX_GB: u64 = 4;
/// The higher limit, in gigabytes, for a run whose performance is measured.
pub const MEASURED_MAX_GB: u64 = 8;

/// Bytes retained per operation, in members' logs and states, the history, and the checkers. That
/// includes the report of a failure. The record of a run at either limit must still be readable.
const OPERATION: u64 = 3 << 10;

/// Copies of each value across members' logs, databases and disks.
const COPIES: u64 = 12;

/// A run's estimated memory usage.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryUsage {
    bytes: u64,
    /// The number of operations counted so far.
    operations: usize,
}

impl MemoryUsage {
    /// Whether the usage exceeds so many gigabytes.
    pub fn exceeds(self, gigabytes: u64) -> bool {
        self.bytes > gigabytes << 30
    }

    /// Counts the operations invoked since the last call.
    pub fn count_requests(&mut self, operations: &[Operation]) {
        let new = &operations[self.operations..];
        self.bytes +=
            new.iter().map(|operation| OPERATION + COPIES * written(&operation.call)).sum::<u64>();
        self.operations = operations.len();
    }

    /// Counts a response. Its values were already counted when they were written.
    pub fn count_response(&mut self, outcome: &Outcome) {
        let Outcome::Ok(reply) = outcome else { return };
        // Lease IDs and metrics are converted to pairs of about the same total size.
        let pairs = match &reply.body {
            Body::Range(reply) => reply.kvs.len(),
            Body::DeleteRange { prev_kvs, .. } => prev_kvs.len(),
            Body::Txn(reply) => pairs_in(reply),
            Body::LeaseLeases { ids } => size_of_val(&ids[..]) / size_of::<KeyValue>(),
            Body::Metrics(page) => page.counters.len() + page.gauges.len() + page.buckets.len(),
            _ => 0,
        };
        self.bytes += (pairs * size_of::<KeyValue>()) as u64;
    }

    /// Counts a watch message, whose events may include previous key-value pairs.
    pub fn count_watch_message(&mut self, message: &WatchMessage) {
        let events = message.events.len() * 2 * size_of::<KeyValue>();
        self.bytes += (size_of::<WatchMessage>() + events) as u64;
    }
}

/// How many bytes of values a request writes at most.
fn written(call: &Call) -> u64 {
    match call {
        Call::Put(put) => put.value.0.len() as u64,
        Call::Txn(txn) => written_by_txn(txn),
        _ => 0,
    }
}

fn written_by_txn(txn: &Txn) -> u64 {
    let bytes = |op: &TxnOp| match op {
        TxnOp::Put(put) => put.value.0.len() as u64,
        TxnOp::Txn(nested) => written_by_txn(nested),
        TxnOp::Range(_) | TxnOp::DeleteRange(_) => 0,
    };
    u64::max(txn.success.iter().map(bytes).sum(), txn.failure.iter().map(bytes).sum())
}

/// How many key-value pairs the response of a transaction holds at most.
fn pairs_in(reply: &TxnReply) -> usize {
    let of = |reply: &TxnOpReply| match reply {
        TxnOpReply::Range { reply, .. } => reply.kvs.len(),
        TxnOpReply::DeleteRange { prev_kvs, .. } => prev_kvs.len(),
        TxnOpReply::Txn(reply) => pairs_in(reply),
        TxnOpReply::Put { .. } => 1,
    };
    reply.responses.iter().map(of).sum()
}

#[cfg(test)]
mod tests {
    use detsim_record::{Blob, Put};

    use super::*;

    #[test]
    fn a_transaction_counts_the_writes_of_its_larger_branch() {
        let put = |bytes: usize| Put { value: Blob::text(&"v".repeat(bytes)), ..Put::default() };
        assert_eq!(written(&Call::Put(put(7))), 7);
        let nested = Txn { success: vec![TxnOp::Put(put(30))], ..Txn::default() };
        let success = vec![TxnOp::Put(put(20))];
        let txn = Txn { success, failure: vec![TxnOp::Txn(nested)], ..Txn::default() };
        assert_eq!(written(&txn.into()), 30);
    }

    #[test]
    fn watch_messages_count_towards_the_limit() {
        let mut memory = MemoryUsage { bytes: KEPT_MAX_GB << 30, operations: 0 };
        assert!(!memory.exceeds(KEPT_MAX_GB));
        memory.count_watch_message(&WatchMessage::default());
        assert!(memory.exceeds(KEPT_MAX_GB));
    }
}
