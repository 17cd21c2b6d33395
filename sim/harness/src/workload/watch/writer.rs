//! A writer sends puts, deletes, range deletes, and transactions that change several keys in one
//! revision, not in key order.

use detsim_kernel::seed::{Draw, Stream};
use detsim_record::{Blob, Call, DeleteRange, Put, Txn, TxnOp};

use crate::workload::generator::ValueGenerator;
use crate::workload::pool::Pool;

/// Keys that a transaction changes at most.
const TXN_KEYS_MAX: u64 = 6;

#[derive(Clone, Copy)]
enum WriteKind {
    Put,
    Delete,
    DeleteFew,
    DeleteAll,
    Txn,
}

const KINDS: [(u64, WriteKind); 5] = [
    (56, WriteKind::Put),
    (14, WriteKind::Delete),
    (5, WriteKind::DeleteFew),
    (1, WriteKind::DeleteAll),
    (24, WriteKind::Txn),
];

/// A slot that writes.
pub(super) struct Writer {
    generator: ValueGenerator,
    large: usize,
}

impl Writer {
    /// Some of its values have up to `large` bytes.
    pub fn new(generator: ValueGenerator, large: usize) -> Writer {
        Writer { generator, large }
    }

    /// The next write, which is always valid.
    pub fn call(&mut self, pool: &Pool, stream: &mut Stream) -> Call {
        match stream.weigh(&KINDS) {
            WriteKind::Put => {
                let key = pool.key(stream);
                Call::Put(self.put(key, stream))
            }
            WriteKind::Delete => Call::DeleteRange(delete((pool.key(stream), Blob::default()))),
            WriteKind::DeleteFew => Call::DeleteRange(delete(pool.few(stream))),
            WriteKind::DeleteAll => Call::DeleteRange(delete(pool.all())),
            WriteKind::Txn => self.txn(pool, stream),
        }
    }

    fn put(&mut self, key: Blob, stream: &mut Stream) -> Put {
        let bytes = match stream.below(16) {
            0 => stream.within(self.large as u64 / 2..=self.large as u64) as usize,
            _ => 0,
        };
        Put { key, value: self.generator.value(bytes), ..Put::default() }
    }

    /// A transaction over distinct random keys, because it may not put a key twice.
    fn txn(&mut self, pool: &Pool, stream: &mut Stream) -> Call {
        let mut keys: Vec<Blob> = Vec::new();
        for _ in 0..stream.within(2..=TXN_KEYS_MAX) {
            let key = pool.key(stream);
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        let mut op = |key| match stream.below(10) {
            0..3 => TxnOp::DeleteRange(delete((key, Blob::default()))),
            _ => TxnOp::Put(self.put(key, stream)),
        };
        let success = keys.into_iter().map(&mut op).collect();
        Call::Txn(Box::new(Txn { success, ..Txn::default() }))
    }
}

fn delete((key, range_end): (Blob, Blob)) -> DeleteRange {
    DeleteRange { key, range_end, prev_kv: false }
}
