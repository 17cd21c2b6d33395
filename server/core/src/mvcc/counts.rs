//! Counters of a store's operations, for the metrics. They are not replicated state.

use std::cell::Cell;

use crate::proto::etcdserverpb::TxnResponse;

/// The operations since the process began. Reads borrow the store immutably, so their counters are
/// cells.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreCounts {
    pub puts: u64,
    /// The total size of the keys and values that were put.
    pub put_bytes: u64,
    pub deletes: u64,
    pub ranges: Cell<u64>,
    pub txns: Cell<u64>,
    /// The number of versions that compactions have removed.
    pub compacted: u64,
}

impl StoreCounts {
    /// The number of puts, deletes and ranges.
    pub fn operations(&self) -> u64 {
        self.puts + self.deletes + self.ranges.get()
    }

    /// Adds the operations of a fork. A fork never compacts.
    pub fn add(&mut self, fork: &StoreCounts) {
        self.puts += fork.puts;
        self.put_bytes += fork.put_bytes;
        self.deletes += fork.deletes;
        *self.ranges.get_mut() += fork.ranges.get();
        *self.txns.get_mut() += fork.txns.get();
    }

    pub fn add_range(&self) {
        self.ranges.update(|ranges| ranges + 1);
    }

    /// Counts a read-only transaction, all of whose operations are ranges.
    pub fn add_read(&self, txn: &TxnResponse) {
        let before = self.operations();
        self.ranges.update(|ranges| ranges + txn.responses.len() as u64);
        self.end_txn(before);
    }

    /// Counts a transaction that began when `operations` was `operations_before`. As in etcd, a
    /// transaction counts only if it had several operations.
    pub fn end_txn(&self, operations_before: u64) {
        if self.operations() - operations_before > 1 {
            self.txns.update(|txns| txns + 1);
        }
    }
}
