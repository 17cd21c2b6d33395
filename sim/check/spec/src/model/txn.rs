//! Transactions: branch selection, refusals and execution.
//!
//! All comparisons, including those of nested transactions, see the state before the transaction.
//! So do the checks that can refuse it. Each operation sees the effects of the operations before
//! it.

use detsim_record::{
    Blob, Body, Compare, KeyValue, Operator, Target, Txn, TxnOp, TxnOpReply, TxnReply,
};

use super::{Model, Refusal, Span};

/// The branch that a transaction takes, and the branches of the transactions nested in that branch.
struct Path {
    succeeded: bool,
    nested: Vec<Path>,
}

impl Model {
    /// Appends every reason to refuse the transaction on the path that it would take, in order.
    pub(super) fn add_txn_refusals(&self, txn: &Txn, refusals: &mut Vec<Refusal>) {
        for op in txn.branch(self.succeeds(txn, self.revision)) {
            match op {
                // In a transaction, etcd takes a negative revision literally.
                TxnOp::Range(range) => refusals.extend(self.revision_refusal(range.revision)),
                TxnOp::Put(put) => self.add_put_refusals(put, refusals),
                TxnOp::DeleteRange(_) => {}
                TxnOp::Txn(nested) => self.add_txn_refusals(nested, refusals),
            }
        }
    }

    /// Executes a transaction that is not refused. Changes, if any, take one revision.
    pub(super) fn execute_txn(&mut self, txn: &Txn) -> Body {
        let path = self.decide(txn);
        Body::Txn(self.execute(txn, &path))
    }

    /// The reply to a transaction that is not refused, and whose operations are all ranges.
    pub(super) fn read_txn(&self, txn: &Txn, revision: i64) -> TxnReply {
        let succeeded = self.succeeds(txn, revision);
        let taken = txn.branch(succeeded);
        let answer = |op: &TxnOp| match op {
            TxnOp::Range(range) => {
                Some(TxnOpReply::Range { revision, reply: self.range_as_of(range, revision) })
            }
            _ => None,
        };
        TxnReply { succeeded, responses: taken.iter().filter_map(answer).collect() }
    }

    /// Chooses all branches before any operation changes the keys that the comparisons read.
    fn decide(&self, txn: &Txn) -> Path {
        let succeeded = self.succeeds(txn, self.revision);
        let nested = |op: &TxnOp| match op {
            TxnOp::Txn(nested) => Some(self.decide(nested)),
            _ => None,
        };
        Path { succeeded, nested: txn.branch(succeeded).iter().filter_map(nested).collect() }
    }

    /// Whether all of the transaction's own comparisons hold at `revision`.
    fn succeeds(&self, txn: &Txn, revision: i64) -> bool {
        txn.compare.iter().all(|compare| self.holds(compare, revision))
    }

    /// Whether a comparison holds at `revision` for every key of its span.
    fn holds(&self, compare: &Compare, revision: i64) -> bool {
        let span = Span::new(&compare.key, &compare.range_end);
        if revision == self.revision {
            compare_all(compare, self.store.range(span))
        } else {
            compare_all(compare, self.store.range_at(span, revision))
        }
    }

    fn execute(&mut self, txn: &Txn, path: &Path) -> TxnReply {
        let mut nested = path.nested.iter();
        let mut responses = Vec::new();
        for op in txn.branch(path.succeeded) {
            responses.push(match op {
                TxnOp::Range(range) => TxnOpReply::Range {
                    revision: self.pending_revision(),
                    reply: self.range_in_txn(range),
                },
                TxnOp::Put(put) => {
                    let prev_kv = self.put(put);
                    TxnOpReply::Put { revision: self.pending_revision(), prev_kv }
                }
                TxnOp::DeleteRange(delete) => {
                    let (deleted, prev_kvs) = self.delete_range(delete);
                    TxnOpReply::DeleteRange { revision: self.pending_revision(), deleted, prev_kvs }
                }
                TxnOp::Txn(txn) => {
                    let path = nested.next().expect("each nested transaction has its path");
                    TxnOpReply::Txn(self.execute(txn, path))
                }
            });
        }
        TxnReply { succeeded: path.succeeded, responses }
    }
}

/// Whether a comparison holds for all these keys. If there are none, one absent key is compared.
fn compare_all<'a>(compare: &Compare, mut kvs: impl Iterator<Item = &'a KeyValue>) -> bool {
    compare_one(compare, kvs.next()) && kvs.all(|kv| compare_one(compare, Some(kv)))
}

/// Whether a comparison holds for a key. The numbers of an absent key are 0, and any comparison of
/// its value fails.
fn compare_one(compare: &Compare, kv: Option<&KeyValue>) -> bool {
    let number = |stored: fn(&KeyValue) -> i64, given: i64| kv.map_or(0, stored).cmp(&given);
    let ordering = match &compare.target {
        Target::Version(given) => number(|kv| kv.version, *given),
        Target::Create(given) => number(|kv| kv.create_revision, *given),
        Target::Mod(given) => number(|kv| kv.mod_revision, *given),
        Target::Lease(given) => number(|kv| kv.lease, *given),
        Target::Value(given) => match kv {
            Some(kv) => Blob::cmp(&kv.value, given),
            None => return false,
        },
    };
    match compare.operator {
        Operator::Equal => ordering.is_eq(),
        Operator::Greater => ordering.is_gt(),
        Operator::Less => ordering.is_lt(),
        Operator::NotEqual => ordering.is_ne(),
    }
}
