//! Deliberately invalid requests. Each must be refused with a specific error, unless the state
//! happens to allow it.

use detsim_kernel::seed::Draw;
use detsim_record::{Blob, Call, Compare, DeleteRange, Put, Range, Target, Txn, TxnOp};

use super::draft::Draft;
use super::writes::TTL_MIN_S;

/// More operations than a transaction may have by default.
const TOO_MANY: usize = 129;
/// One second more than etcd's maximum TTL.
const TTL_TOO_LARGE_S: i64 = 9_000_000_001;
/// More revisions than other clients can add while a request is in flight.
const FAR_AHEAD: i64 = 100_000;

impl Draft<'_> {
    /// A request that a server must refuse, unless the state happens to allow it.
    pub fn invalid(&mut self) -> Call {
        match self.stream.below(16) {
            // These three have an empty key.
            0 => Call::Range(Range::default()),
            1 => Call::Put(Put { value: self.value(), ..Put::default() }),
            2 => Call::DeleteRange(DeleteRange::default()),
            // These two give the value or the lease that they ask to keep.
            3 => Call::Put(Put { ignore_value: true, ..self.plain_put() }),
            4 => Call::Put(Put { ignore_lease: true, lease: 1, ..self.plain_put() }),
            5 => self.put_keeping_absent_key(),
            // A fresh ID from the generator names a lease that was never granted.
            6 => Call::Put(Put { lease: self.generator.lease(), ..self.plain_put() }),
            7 => self.duplicate_put(),
            8 => self.put_of_deleted_key(),
            9 => self.too_many_ops(),
            10 => self.empty_key_in_txn(),
            11 => self.unknown_lease_in_txn(),
            12 => Call::LeaseGrant { id: self.generator.lease(), ttl_s: TTL_TOO_LARGE_S },
            // A lease that exists cannot be granted again.
            13 => match self.held() {
                Some(id) => Call::LeaseGrant { id, ttl_s: TTL_MIN_S as i64 },
                None => Call::LeaseRevoke { id: self.generator.lease() },
            },
            14 => Call::LeaseRevoke { id: self.generator.lease() },
            _ => Call::Compact { revision: self.observed.newest + FAR_AHEAD, physical: false },
        }
    }

    /// A put with `ignore_value` or `ignore_lease` on a key that never exists.
    fn put_keeping_absent_key(&mut self) -> Call {
        let key = self.pool.absent_key();
        let keeps_value = self.stream.one_in(2);
        let value = if keeps_value { Blob::default() } else { self.value() };
        Call::Put(Put {
            ignore_value: keeps_value,
            ignore_lease: !keeps_value,
            ..Put::new(key, value)
        })
    }

    /// A transaction that puts the same key twice.
    fn duplicate_put(&mut self) -> Call {
        let first = self.plain_put();
        let second = Put { value: self.value(), ..first.clone() };
        self.conflicting_txn(TxnOp::Put(first), TxnOp::Put(second))
    }

    /// A transaction that puts a key within a range that it deletes.
    fn put_of_deleted_key(&mut self) -> Call {
        let (key, range_end) = self.pool.all();
        let put = self.plain_put();
        let delete = DeleteRange { key, range_end, prev_kv: false };
        self.conflicting_txn(TxnOp::DeleteRange(delete), TxnOp::Put(put))
    }

    /// A transaction with two conflicting operations, each of which may be nested.
    fn conflicting_txn(&mut self, first: TxnOp, second: TxnOp) -> Call {
        let mut ops = Vec::new();
        for op in [first, second] {
            let is_plain = self.stream.one_in(2);
            ops.push(if is_plain { op } else { TxnOp::Txn(self.in_either_branch(vec![op])) });
        }
        self.maybe_nested_txn(ops)
    }

    /// A transaction with a branch that exceeds the default limit.
    fn too_many_ops(&mut self) -> Call {
        let ops = vec![TxnOp::Range(self.get()); TOO_MANY];
        self.maybe_nested_txn(ops)
    }

    /// A transaction that reads or compares the empty key.
    fn empty_key_in_txn(&mut self) -> Call {
        if self.stream.one_in(2) {
            return self.maybe_nested_txn(vec![TxnOp::Range(Range::default())]);
        }
        Call::txn(vec![Compare::equal(Blob::default(), Target::Version(0))], vec![], vec![])
    }

    /// A transaction with a put on a lease that does not exist. It is refused only if that branch
    /// is taken.
    fn unknown_lease_in_txn(&mut self) -> Call {
        let put = Put { lease: self.generator.lease(), ..self.plain_put() };
        let ops = vec![TxnOp::Put(self.plain_put()), TxnOp::Put(put)];
        self.maybe_nested_txn(ops)
    }

    /// A transaction with these operations in the branch that is taken, or in the other.
    fn in_either_branch(&mut self, ops: Vec<TxnOp>) -> Txn {
        match self.stream.below(2) {
            0 => Txn { success: ops, ..Txn::default() },
            _ => Txn { failure: ops, ..Txn::default() },
        }
    }

    /// Like [`Self::in_either_branch`], but one transaction in three is nested in another.
    fn maybe_nested_txn(&mut self, ops: Vec<TxnOp>) -> Call {
        let mut txn = self.in_either_branch(ops);
        if self.stream.one_in(3) {
            txn = Txn { success: vec![TxnOp::Txn(txn)], ..Txn::default() };
        }
        txn.into()
    }
}
