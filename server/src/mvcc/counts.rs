//! Counters of a store's operations, for the metrics. They are not replicated state.

use std::cell::Cell;

use crate::proto::etcdserverpb::TxnResponse;
use crate::proto::etcdserverpb::response_op::Response;

#[derive(Clone, Debug, Default)]
pub(crate) struct StoreCounts {
    pub puts: u64,
    pub deletes: u64,
    pub ranges: Cell<u64>,
    pub txns: Cell<u64>,
    pub compacted: u64,
}

impl StoreCounts {
    pub fn operations(&self) -> u64 {
        self.puts + self.deletes + self.ranges.get()
    }

    pub fn add_range(&self) {
        self.ranges.set(self.ranges.get() + 1);
    }

    pub fn add_ranges_of(&self, txn: &TxnResponse) {
        for op in &txn.responses {
            match &op.response {
                Some(Response::ResponseRange(_)) => self.add_range(),
                Some(Response::ResponseTxn(nested)) => self.add_ranges_of(nested),
                _ => {}
            }
        }
    }

    /// As in etcd, a transaction counts only if it had several operations.
    pub fn end_txn(&self, operations_before: u64) {
        self.txns.set(self.txns.get() + u64::from(self.operations() - operations_before > 1));
    }
}
