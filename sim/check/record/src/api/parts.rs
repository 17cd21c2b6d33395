//! Lists what a request about keys consists of, through all its nested transactions.

use super::call::{Call, Compare, DeleteRange, Put, Range, Txn, TxnOp};

/// A comparison or an operation of a request about keys.
#[derive(Clone, Copy, Debug)]
pub enum Part<'a> {
    Compare(&'a Compare),
    Range(&'a Range),
    Put(&'a Put),
    Delete(&'a DeleteRange),
}

impl Call {
    /// Its parts, in all branches of all its transactions.
    pub fn parts(&self) -> Vec<Part<'_>> {
        match self {
            Call::Range(range) => vec![Part::Range(range)],
            Call::Put(put) => vec![Part::Put(put)],
            Call::DeleteRange(delete) => vec![Part::Delete(delete)],
            Call::Txn(txn) => txn.parts(),
            _ => Vec::new(),
        }
    }
}

impl Txn {
    fn parts(&self) -> Vec<Part<'_>> {
        let mut parts = Vec::from_iter(self.compare.iter().map(Part::Compare));
        for op in self.operations() {
            match op {
                TxnOp::Range(range) => parts.push(Part::Range(range)),
                TxnOp::Put(put) => parts.push(Part::Put(put)),
                TxnOp::DeleteRange(delete) => parts.push(Part::Delete(delete)),
                TxnOp::Txn(nested) => parts.extend(nested.parts()),
            }
        }
        parts
    }
}
