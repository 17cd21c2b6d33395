//! Transactions of the `mixed` workload: compare-and-swap, multi-operation, nested and read-only.
//! None puts a key twice, or both puts and deletes it, because etcd would refuse that.

use detsim_kernel::seed::Draw;
use detsim_record::{Blob, Compare, KeyValue, Operator, Put, Range, Target, Txn, TxnOp};
use detsim_spec::model::Span;

use super::draft::Draft;

/// How many operations a branch has at most.
const BRANCH_LEN_MAX: u64 = 5;

/// The weights of the operators that compare a key with its last observed state.
const OPERATORS: [(u64, Operator); 4] = [
    (70, Operator::Equal),
    (10, Operator::Greater),
    (10, Operator::Less),
    (10, Operator::NotEqual),
];

/// The keys that a branch already puts or deletes.
#[derive(Clone, Default)]
struct Claims {
    puts: Vec<Blob>,
    /// The `key` and `range_end` of each delete.
    deletes: Vec<(Blob, Blob)>,
}

impl Claims {
    /// Claims a key for a put. Returns false on a conflict.
    fn try_put(&mut self, key: &Blob) -> bool {
        let is_free = !self.puts.contains(key)
            && !self.deletes.iter().any(|(start, end)| Span::new(start, end).holds(key));
        if is_free {
            self.puts.push(key.clone());
        }
        is_free
    }

    /// Claims a span for a delete. Returns false on a conflict.
    fn try_delete(&mut self, key: &Blob, range_end: &Blob) -> bool {
        let span = Span::new(key, range_end);
        // Open-ended ranges are never deleted in a transaction, because etcd's check for overlaps
        // misses them.
        let is_free =
            !matches!(span, Span::From(_)) && !self.puts.iter().any(|key| span.holds(key));
        if is_free {
            self.deletes.push((key.clone(), range_end.clone()));
        }
        is_free
    }
}

impl Draft<'_> {
    /// A compare-and-swap: puts the key if it is as the slot last saw it, and otherwise reads it.
    pub fn swap(&mut self, key: Blob) -> Txn {
        let compare = self.compare_with_seen(key.clone());
        let mut put = Put::new(key.clone(), self.value());
        put.prev_kv = self.stream.one_in(4);
        if self.stream.one_in(16) {
            put.lease = self.held_or_none();
        }
        Txn {
            compare: vec![compare],
            success: vec![TxnOp::Put(put)],
            failure: vec![TxnOp::Range(Range::get(key))],
        }
    }

    /// Compares a key with what the slot last saw, and reads it twice in either branch. If the
    /// transaction is not atomic, a concurrent write makes its parts contradict each other.
    pub fn confirm(&mut self, key: Blob) -> Txn {
        let compare = vec![self.compare_with_seen(key.clone())];
        let reads = vec![TxnOp::Range(Range::get(key)); 2];
        Txn { compare, success: reads.clone(), failure: reads }
    }

    /// A transaction of several operations, usually with comparisons.
    pub fn multi_op_txn(&mut self) -> Txn {
        self.txn(0, &mut Claims::default())
    }

    /// A transaction of several operations, including nested transactions.
    pub fn nested_txn(&mut self) -> Txn {
        let depth = 1 + self.stream.below(2);
        self.txn(depth, &mut Claims::default())
    }

    /// A read-only transaction, which is serializable if all of its ranges are.
    pub fn read_only_txn(&mut self) -> Txn {
        let may_be_serializable = self.stream.one_in(2);
        let success = self.ranges(3, may_be_serializable);
        let failure = self.ranges(2, may_be_serializable);
        Txn { compare: self.compares(), success, failure }
    }

    /// Up to `most` reads. With `may_be_serializable`, five in six of them are serializable.
    fn ranges(&mut self, most: u64, may_be_serializable: bool) -> Vec<TxnOp> {
        let mut ops = Vec::new();
        for _ in 0..self.stream.below(most + 1) {
            let serializable = may_be_serializable && !self.stream.one_in(6);
            ops.push(TxnOp::Range(Range { serializable, ..self.inner_range() }));
        }
        ops
    }

    /// A transaction with `depth` levels of transactions within it. Its writes are added to
    /// `claims`.
    fn txn(&mut self, depth: u64, claims: &mut Claims) -> Txn {
        let compare = self.compares();
        // The branches exclude each other, so both may put the same keys.
        let mut failure_claims = claims.clone();
        let success = self.branch(depth, claims);
        let failure = match self.stream.below(3) {
            0 => Vec::new(),
            _ => self.branch(depth, &mut failure_claims),
        };
        claims.puts.append(&mut failure_claims.puts);
        claims.deletes.append(&mut failure_claims.deletes);
        Txn { compare, success, failure }
    }

    /// The operations of one branch, with `depth` levels of transactions within them.
    fn branch(&mut self, depth: u64, claims: &mut Claims) -> Vec<TxnOp> {
        let len = 1 + self.stream.below(BRANCH_LEN_MAX);
        if depth == 0 {
            return (0..len).map(|_| self.op(claims)).collect();
        }
        // At least one operation is a transaction.
        let nested_at = self.stream.below(len);
        let mut ops = Vec::new();
        for index in 0..len {
            let is_nested = index == nested_at || self.stream.one_in(6);
            ops.push(if is_nested {
                TxnOp::Txn(self.txn(depth - 1, claims))
            } else {
                self.op(claims)
            });
        }
        ops
    }

    /// A put, a delete or a read. A write that conflicts with the claims becomes a read.
    fn op(&mut self, claims: &mut Claims) -> TxnOp {
        match self.stream.below(100) {
            0..50 => {
                let put = self.inner_put();
                if claims.try_put(&put.key) {
                    return TxnOp::Put(put);
                }
            }
            drawn @ 50..66 => {
                let delete = if drawn < 60 { self.delete() } else { self.delete_several() };
                if claims.try_delete(&delete.key, &delete.range_end) {
                    return TxnOp::DeleteRange(delete);
                }
            }
            _ => {}
        }
        TxnOp::Range(self.inner_range())
    }

    /// Usually a plain put, because a refused put would fail the whole transaction.
    fn inner_put(&mut self) -> Put {
        match self.stream.below(16) {
            0 => self.put(),
            1 => self.attach(),
            _ => self.plain_put(),
        }
    }

    fn compares(&mut self) -> Vec<Compare> {
        let len = match self.stream.below(8) {
            0..3 => 0,
            3..6 => 1,
            6 => 2,
            _ => 3,
        };
        (0..len).map(|_| self.compare()).collect()
    }

    /// Usually compares one key with its last observed state, and otherwise a range of keys.
    fn compare(&mut self) -> Compare {
        if !self.stream.one_in(4) {
            let key = self.known_key();
            return self.compare_with_seen(key);
        }
        let (key, range_end) = self.pool.span(self.stream);
        let (operator, target) = match self.stream.below(6) {
            // All keys of the range must satisfy a comparison, so these two bounds are moved away
            // from the recent revision in the lenient direction. The amounts are arbitrary.
            0 => (Operator::Less, Target::Mod(self.observed.recent_revision(self.stream) + 5)),
            1 => {
                (Operator::Greater, Target::Create(self.observed.recent_revision(self.stream) - 40))
            }
            2 => (Operator::Greater, Target::Version(0)),
            3 => (Operator::Equal, Target::Lease(0)),
            4 => (Operator::NotEqual, Target::Lease(self.held_or_none())),
            _ => (Operator::NotEqual, Target::Value(self.value())),
        };
        Compare { key, range_end, operator, target }
    }

    /// Compares a key with its last observed state. A key that was not seen counts as absent.
    fn compare_with_seen(&mut self, key: Blob) -> Compare {
        let absent = KeyValue::default();
        let kv = self.observed.get(&key).unwrap_or(&absent);
        let target = match self.stream.below(8) {
            0..3 => Target::Mod(kv.mod_revision),
            3 | 4 => Target::Version(kv.version),
            5 => Target::Create(kv.create_revision),
            6 => Target::Lease(kv.lease),
            _ => Target::Value(kv.value.clone()),
        };
        let operator = *self.stream.weigh(&OPERATORS);
        Compare { key, range_end: Blob::default(), operator, target }
    }
}
