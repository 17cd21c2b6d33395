//! Request validation that does not depend on the state.

use std::collections::BTreeSet;

use detsim_record::{Blob, Call, Put, Txn, TxnOp};

use super::lease::TTL_MAX_S;
use super::{Refusal, Span};

/// Refuses requests that are invalid in any state.
pub(super) fn validate(call: &Call, max_txn_ops: usize) -> Result<(), Refusal> {
    match call {
        Call::Range(range) => require_key(&range.key),
        Call::Put(put) => check_put(put),
        Call::DeleteRange(delete) => require_key(&delete.key),
        Call::Txn(txn) => {
            check_txn(txn, max_txn_ops)?;
            check_overlaps(&txn.success)?;
            check_overlaps(&txn.failure)?;
            Ok(())
        }
        Call::LeaseGrant { ttl_s, .. } if *ttl_s > TTL_MAX_S => Err(Refusal::LeaseTtlTooLarge),
        // The model's other calls have no invalid form, and it judges no call that it does not
        // cover.
        _ => Ok(()),
    }
}

fn check_put(put: &Put) -> Result<(), Refusal> {
    require_key(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(Refusal::ValueProvided);
    }
    if put.ignore_lease && put.lease != 0 {
        return Err(Refusal::LeaseProvided);
    }
    Ok(())
}

fn require_key(key: &Blob) -> Result<(), Refusal> {
    if key.is_empty() { Err(Refusal::EmptyKey) } else { Ok(()) }
}

/// Checks the size and the operations of a transaction. A nested transaction may have only as many
/// operations as its parent has left of `limit`.
fn check_txn(txn: &Txn, limit: usize) -> Result<(), Refusal> {
    let longest = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let Some(rest) = limit.checked_sub(longest) else { return Err(Refusal::TooManyOps) };
    for compare in &txn.compare {
        require_key(&compare.key)?;
    }
    for op in txn.operations() {
        match op {
            TxnOp::Range(range) => require_key(&range.key)?,
            TxnOp::Put(put) => check_put(put)?,
            TxnOp::DeleteRange(delete) => require_key(&delete.key)?,
            TxnOp::Txn(nested) => check_txn(nested, rest)?,
        }
    }
    Ok(())
}

/// What a branch may put and delete, nested transactions included.
#[derive(Default)]
struct Touched<'a> {
    puts: BTreeSet<&'a Blob>,
    deletes: Vec<Span<'a>>,
}

impl<'a> Touched<'a> {
    /// Records a put, or refuses it if the key is already put or deleted.
    fn put(&mut self, key: &'a Blob) -> Result<(), Refusal> {
        if self.is_deleted(key) || !self.puts.insert(key) {
            return Err(Refusal::DuplicateKey);
        }
        Ok(())
    }

    /// Whether a delete covers the key. In this check, etcd takes a `range_end` of one zero byte as
    /// an ordinary key, so a delete without an upper end covers nothing.
    fn is_deleted(&self, key: &Blob) -> bool {
        self.deletes.iter().any(|span| !matches!(span, Span::From(_)) && span.holds(key))
    }
}

/// No key may be put twice, nor put and deleted. The two branches of one nested transaction may put
/// the same key. A nested transaction's deletes are checked against later nested transactions and
/// against this level's puts.
fn check_overlaps(ops: &[TxnOp]) -> Result<Touched<'_>, Refusal> {
    let mut touched = Touched::default();
    for op in ops {
        if let TxnOp::DeleteRange(delete) = op {
            touched.deletes.push(delete.span());
        }
    }
    for op in ops {
        let TxnOp::Txn(nested) = op else { continue };
        let success = check_overlaps(&nested.success)?;
        let failure = check_overlaps(&nested.failure)?;
        for key in success.puts.union(&failure.puts) {
            touched.put(key)?;
        }
        touched.deletes.extend(success.deletes);
        touched.deletes.extend(failure.deletes);
    }
    for op in ops {
        if let TxnOp::Put(put) = op {
            touched.put(&put.key)?;
        }
    }
    Ok(touched)
}
