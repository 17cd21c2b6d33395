//! A writer sends puts, deletes, range deletes, and transactions that change several keys in one
//! revision, not in key order.

use detsim_kernel::seed::{Draw, Stream};
use detsim_record::{Blob, Call, DeleteRange, Put, TxnOp};

use crate::workload::generator::ValueGenerator;
use crate::workload::pool::Pool;

/// The most keys that a transaction changes.
const TXN_KEYS_MAX: u64 = 6;

/// A slot that writes.
pub struct Writer {
    pub generator: ValueGenerator,
    /// The greatest size of a large value.
    pub large_bytes: usize,
}

impl Writer {
    /// The next write, which is always valid.
    pub fn call(&mut self, pool: &Pool, stream: &mut Stream) -> Call {
        match stream.below(100) {
            0..56 => {
                let key = pool.key(stream);
                Call::Put(self.put(key, stream))
            }
            56..70 => Call::DeleteRange(DeleteRange::key(pool.key(stream))),
            70..75 => Call::DeleteRange(delete(pool.few(stream))),
            75 => Call::DeleteRange(delete(pool.all())),
            _ => self.txn(pool, stream),
        }
    }

    fn put(&mut self, key: Blob, stream: &mut Stream) -> Put {
        let bytes = match stream.below(16) {
            0 => stream.within(self.large_bytes as u64 / 2..=self.large_bytes as u64) as usize,
            _ => 0,
        };
        Put::new(key, self.generator.value(bytes))
    }

    /// A transaction over distinct random keys, because it may not put a key twice.
    fn txn(&mut self, pool: &Pool, stream: &mut Stream) -> Call {
        let keys = pool.distinct_keys(stream.within(2..=TXN_KEYS_MAX), stream);
        let op = |key| match stream.below(10) {
            0..3 => TxnOp::DeleteRange(DeleteRange::key(key)),
            _ => TxnOp::Put(self.put(key, stream)),
        };
        Call::txn(vec![], keys.into_iter().map(op).collect(), vec![])
    }
}

fn delete((key, range_end): (Blob, Blob)) -> DeleteRange {
    DeleteRange { key, range_end, prev_kv: false }
}
